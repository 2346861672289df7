"""The executor for containers of a Docker engine.

The container has the attempt's name, so the engine knows everything that the agent forgets. It also holds the attempt's
output and exit code until the worker has copied both; neither passes through the agent before.

**Why an attempt starts at most once, and never late (P3).** A container runs only after two requests: create, then
start. The start names the container by the id that create returned. Only the caller that created a container can
therefore start it, and only while it exists. Nothing else starts a container: there is no restart policy, and a
container that was found is never started again. `attach` removes a container that was created and has not started, and
only then returns None. After that:

- A start that is still under way finds no such id. The engine takes the container's lock for both requests. Either the
  removal comes first and the start fails, or the start comes first and `attach` sees it.
- A create request that was under way when its agent died may still create a container. Its id is unknown, because the
  agent that would have received it is dead. The container stays `created` until it is removed; `list_names` includes
  it.
- A slow agent that is still alive checks the clock right before the start request. After `not_after_s` it removes its
  container instead of starting it.

The removal is the proof; the check of the clock only makes late containers rare. A caller that needs certainty after
`not_after_s` calls `attach`, `stop` or `remove`.

**Ends** are reported by one stream of events for all containers (`docker_events.py`). **Output** is fetched by short
reads (`container_common.Position`). Neither needs a thread or a connection per attempt (P10, P12).
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import AsyncGenerator, Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar
from weakref import WeakValueDictionary

from executors.base import PULL_POLICIES, AttemptSpec, LogLine, Outcome, Started
from executors.container_common import REORDER_NS, Reader, ReadPosition
from executors.container_paths import DATA_DIRECTORY
from executors.docker_engine.docker_parse import REMOVED, Container, Frames, Image, outcome_of
from executors.docker_engine.docker_usage import with_usage
from executors.errors import (
    EngineUnreachable,
    ExecutorError,
    ImageError,
    NoUser,
    RegistryAway,
    StartRefused,
    StillRunning,
    Unsettled,
)
from executors.exit_waiters import pause
from executors.interruption import as_interrupted
from executors.privileges import user_of_namespace

if TYPE_CHECKING:
    import requests

    from executors.docker_engine.docker_client import DockerClient
    from executors.docker_engine.docker_events import EndWatch

NAME_TAKEN_S = 0.5  # another caller took the name: wait so long for its start before the next check
NAME_TRIES = 60  # a busy engine shows a container only seconds after it has reserved the name
THREADS_MIN = 3
PULLS_MAX = 8  # at a time
SAMPLES_MAX = 2  # at a time, because an engine before 25.0 keeps the thread waiting for up to a second
REGISTRY_S = 300.0  # how long to retry a pull that the registry has not refused
# between tries
AGAIN_S_MIN = 1.0
AGAIN_S_MAX = 30.0
LOOK_S = 1.0  # a stop checks this often by itself, in case there are no events
KILL_S = 30.0  # how long SIGKILL may take before it is an error
REMOVAL_S = 30.0
OOM_REPORT_S = 0.25  # the engine may know of the end before it knows the reason
POLL_S_MIN = 0.05
POLL_S_MAX = 1.0
POLL_GROWTH = 1.6
TAILS = (16, 256, 4096)  # records requested from the log's end; one of these nearly always reaches back far enough
OUT_OF_MEMORY_CODE = 137
RESTART_CODES = frozenset({137, 143, 255})  # of a container that a daemon has killed, stopped or lost
RESTARTED = "the Docker daemon was restarted while it ran"

_log = logging.getLogger(__name__)
P = ParamSpec("P")
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Settings:
    """The settings of the Docker executor.

    Attributes:
        base_url: the engine, such as unix:///var/run/docker.sock; None = from DOCKER_HOST.
        network: the network of the containers; "" = the engine's default.
        timeout_s: for one response of the engine.
        threads: concurrent requests.
        pids_limit: processes of an attempt.
    """

    base_url: str | None = None
    network: str = ""
    timeout_s: float = 60.0
    threads: int = 8
    pids_limit: int = 4096


def create(config: Mapping[str, str]) -> DockerExecutor:
    """Create the executor. config: has the keys of `Settings`. Raises ExecutorError for an invalid one."""
    kinds: dict[str, Callable[[str], object]] = {
        "base_url": str, "network": str, "timeout_s": float, "threads": int, "pids_limit": int,
    }  # fmt: skip
    values: dict[str, object] = {}
    for key, text in config.items():
        if key not in kinds:
            raise ExecutorError(f"docker executor: unknown setting {key!r}; expected one of {', '.join(kinds)}")
        try:
            values[key] = kinds[key](text)
        except ValueError:
            raise ExecutorError(f"docker executor: {key} must be a number, not {text!r}") from None
    settings = Settings(**values)  # type: ignore[arg-type]  # each value was converted to its key's type
    if settings.threads < THREADS_MIN or settings.timeout_s < 1:
        raise ExecutorError(f"docker executor: threads must be at least {THREADS_MIN}, and timeout_s at least 1")
    return DockerExecutor(settings)


class DockerExecutor:
    """See `executors.base.Executor`, `Confining`, `Queueing`, `Privileged` and `ReadsOutputs`. For one event loop."""

    kind = "docker"
    fenceable = True
    captures_logs = False
    start_window_s = 900.0  # includes fetching the image
    absence_is_proof = True  # see the module's docstring

    def __init__(self, settings: Settings | None = None) -> None:
        self._settings = settings or Settings()
        self._pool = ThreadPoolExecutor(self._settings.threads, thread_name_prefix="docker")
        self._pulls = asyncio.Semaphore(PULLS_MAX)
        self._samples = asyncio.Semaphore(SAMPLES_MAX)
        self._waits: dict[str, str] = {}  # name -> why the attempt has not begun
        self._fetched: set[str] = set()  # attempts whose image was fetched: their start needs no registry
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._client_or_none: DockerClient | None = None
        self._watch_or_none: EndWatch | None = None
        self._closing = False

    async def open(self) -> None:
        """Connect. Raises EngineUnreachable, also without the network; earlier attempts can be followed then."""
        if self._client_or_none is None:
            await self._connect()
        try:
            await self.callback_host()
        except ExecutorError as error:
            raise EngineUnreachable(str(error)) from error

    async def _connect(self) -> None:
        settings = self._settings

        def connect() -> DockerClient:
            from executors.docker_engine.docker_client import DockerClient

            return DockerClient(settings.base_url, timeout_s=settings.timeout_s, connections=settings.threads + 1)

        self._client_or_none = await self._call(connect)
        from executors.docker_engine.docker_events import EndWatch

        self._watch_or_none = EndWatch(self._client_or_none)

    async def close(self) -> None:
        """Close the threads and connections after the pending requests. Running containers continue."""
        self._closing = True
        if self._watch_or_none is not None:
            await self._watch_or_none.close()
        await asyncio.to_thread(self._pool.shutdown)
        if self._client_or_none is not None:
            self._client_or_none.close()

    async def check_user(self, user: str) -> str:
        """See `Confining.check_user`. The user is one of this host, and the agent needs no privileges for it."""
        try:
            await asyncio.to_thread(user_of_namespace, user)
        except NoUser as error:
            return str(error)
        return ""

    # ---- start and attach

    async def fetch(self, spec: AttemptSpec) -> None:
        """Fetch the image. If the registry does not answer, throttles or fails, retry for `REGISTRY_S`."""
        loop = asyncio.get_running_loop()
        pause_s = AGAIN_S_MIN
        until_s = None
        self._waits[spec.name] = f"image {spec.image} is being pulled"
        try:
            while True:
                try:
                    await self._image(spec)
                    break
                except RegistryAway as error:
                    until_s = until_s or loop.time() + REGISTRY_S
                    if loop.time() >= until_s:
                        raise
                    self._waits[spec.name] = str(error)
                await asyncio.sleep(pause_s)
                pause_s = min(pause_s * 2, AGAIN_S_MAX)
        finally:
            del self._waits[spec.name]
        self._fetched.add(spec.name)

    def waits_for(self, name: str) -> str:
        """See `Queueing.waits_for`: an attempt waits for its image."""
        return self._waits.get(name, "")

    async def start(self, spec: AttemptSpec) -> Started:
        """Create and start the container, or return the existing one if it has run.

        A container of that name that never started is left from a caller that died. It is removed first.
        """
        try:
            return await self._start_once(spec)
        except ExecutorError as error:
            if type(error) is ExecutorError and self._settings.network:
                with suppress(Unsettled):  # it is certain that nothing has started
                    await self.callback_host()  # raises NoNetwork if that is the cause
            raise

    async def _start_once(self, spec: AttemptSpec) -> Started:
        async with self._lock(spec.name):
            for _ in range(NAME_TRIES):  # another agent, or an earlier call that timed out, may take the name
                started = await self._find_started(spec.name)
                if started is not None:
                    return started
                container_id = await self._create(spec, await self._image(spec))
                if container_id is not None:
                    return await self._start(spec, container_id)
                await asyncio.sleep(NAME_TAKEN_S)
        raise ExecutorError(f"container {spec.name}: another program creates and removes containers of this name")

    async def _start(self, spec: AttemptSpec, container_id: str) -> Started:
        started = await self._call(self._client.start, container_id, spec.not_after_s)
        found = await self._call(self._client.find_id, container_id) if started else None
        if found is not None:
            return _started(found)
        raise StartRefused(f"container {spec.name} was removed by another program before it was seen running")

    async def attach(self, name: str, directory: Path) -> Started | None:  # noqa: ARG002  by contract; the name is enough
        """Find an attempt started earlier. None = it has not started and never will: see the module's docstring."""
        async with self._lock(name):
            return await self._find_started(name)

    async def _find_started(self, name: str) -> Started | None:
        """Return the attempt that has started under this name. A container that has not started is removed for good."""
        found = await self._call(self._client.find, name)
        if found is None:
            return None
        if not found.never_started:
            return _started(found)
        started_ns = await self._call(self._client.discard, found)
        return None if started_ns is None else Started(name, started_ns // 1_000_000, found.facts)

    async def _create(self, spec: AttemptSpec, image: Image) -> str | None:
        from executors.docker_engine.docker_client import NameTaken

        settings = self._settings
        try:
            return await self._call(
                self._client.create, spec, image, network=settings.network, pids_limit=settings.pids_limit
            )
        except NameTaken:
            return None

    async def _image(self, spec: AttemptSpec) -> Image:
        """Return the image, fetched according to the pull policy. Raises ImageError."""
        if not spec.image:
            raise ImageError(f"attempt {spec.name} has no image, which the docker executor needs")
        if spec.pull not in PULL_POLICIES:
            raise ImageError(f"attempt {spec.name}: pull must be one of {', '.join(PULL_POLICIES)}, not {spec.pull!r}")
        name = spec.image
        policy = spec.pull
        if policy == "always" and spec.name in self._fetched:
            policy = "missing"
        image = None if policy == "always" else await self._call(self._client.image, name)
        if image is not None:
            return image
        if policy == "never":
            raise ImageError(f"image {name} is not on this engine and pull policy is never")
        async with self._lock(f"image {name}"):
            image = None if policy == "always" else await self._call(self._client.image, name)
            if image is None:  # no other call pulled it while this one waited
                await self._pull(name)
                image = await self._call(self._client.image, name)
        if image is None:
            raise ImageError(f"image {name} was pulled but is not on this engine; another program may have removed it")
        return image

    async def _pull(self, name: str) -> None:
        """Pull an image in a thread of its own, so that a silent registry delays neither other work nor `close`.

        A cancelled pull ends at the engine's next message, and counts towards `PULLS_MAX` until then.
        """
        await self._pulls.acquire()
        loop = asyncio.get_running_loop()
        cancelled = threading.Event()
        pulling: asyncio.Future[None] = loop.create_future()

        def pull() -> None:
            error = None
            try:
                self._client.pull(name, lambda: self._closing or cancelled.is_set())
            except Exception as raised:
                error = raised
            with suppress(RuntimeError):  # the loop is closed: the agent has ended
                loop.call_soon_threadsafe(self._pulled, pulling, error)

        threading.Thread(target=pull, name="docker-pull", daemon=True).start()
        try:
            await pulling
        finally:
            cancelled.set()

    def _pulled(self, pulling: asyncio.Future[None], error: Exception | None) -> None:
        self._pulls.release()
        if pulling.done():  # the waiting task was cancelled
            return
        if error is None:
            pulling.set_result(None)
        else:
            pulling.set_exception(error)

    # ---- the end

    async def wait(self, name: str, directory: Path) -> Outcome:  # noqa: ARG002  as above
        """Return when the container has ended, however long the engine is away in between."""
        return await with_usage(self._end_of(name), lambda: self._stats(name))

    async def _stats(self, name: str) -> dict[str, Any]:
        async with self._samples:
            return await self._call(self._client.stats, name)

    async def _end_of(self, name: str) -> Outcome:
        watched = False
        with self._watch.waiting(name) as wake_up:
            while True:
                wake_up.clear()
                try:
                    outcome = await self._outcome(name, watched=watched)
                except EngineUnreachable as error:
                    context = {"attempt": name, "error": str(error)}
                    _log.info("the engine does not respond; an attempt may have ended", extra=context)
                else:
                    if outcome is not None:
                        return outcome
                    watched = True
                await wake_up.wait()

    async def _outcome(self, name: str, *, watched: bool) -> Outcome | None:
        """Return how a container has ended, or None.

        watched: it was followed while it ran, so an end before a restart of the daemon would be known already.
        """
        found = await self._call(self._client.find, name)
        if found is None:
            return Outcome(None, "executor_error", REMOVED)
        if found.exit_code == OUT_OF_MEMORY_CODE and found.memory_bytes and not (found.oom_killed or found.alive):
            await asyncio.sleep(OOM_REPORT_S)
            found = await self._call(self._client.find_id, found.id) or found
        outcome = outcome_of(found)
        if outcome is None or not self._may_be_interrupted(found, outcome, watched=watched):
            return outcome
        if not await self._call(self._client.restarted_since, found):
            return outcome
        return as_interrupted(outcome, RESTARTED)

    def _may_be_interrupted(self, container: Container, outcome: Outcome, *, watched: bool) -> bool:
        """Return whether a daemon restart would explain an outcome.

        A program may handle SIGTERM and exit with 0. Without evidence of a signal, that code means finished work.
        """
        if outcome.succeeded:
            return self._watch.was_signalled(container.id)
        return outcome.reason == "exit_code" and (watched or container.exit_code in RESTART_CODES)

    async def stop(self, name: str, directory: Path, grace_s: float) -> None:  # noqa: ARG002  as above
        """Send the image's stop signal (SIGTERM by default), and SIGKILL after grace_s seconds.

        A container that has not started is removed, so that it never does (P3).
        """
        with self._watch.waiting(name) as wake_up:
            if await self._find_started(name) is None:
                return
            found = await self._call(self._client.find, name)
            if found is None or not found.alive:
                return
            if grace_s > 0:
                await self._call(self._client.kill, found.id, found.stop_signal)
                if await self._ends_within(grace_s, found.id, wake_up):
                    return
            await self._call(self._client.kill, found.id, "SIGKILL")
            if not await self._ends_within(KILL_S, found.id, wake_up):
                raise StillRunning(f"container {name} is still running {KILL_S:g} s after SIGKILL; see Docker's log")

    async def _ends_within(self, seconds: float, container_id: str, wake_up: asyncio.Event) -> bool:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + seconds
        while True:
            wake_up.clear()
            found = await self._call(self._client.find_id, container_id)
            if found is None or not found.alive:
                return True
            left = deadline - loop.time()
            if left <= 0:
                return False
            await pause(wake_up, min(left, LOOK_S))

    async def remove(self, name: str, directory: Path) -> None:  # noqa: ARG002  as above
        """Remove the container and its anonymous volumes, by force."""
        with self._watch.waiting(name) as wake_up:
            loop = asyncio.get_running_loop()
            deadline = loop.time() + REMOVAL_S
            self._fetched.discard(name)
            while not await self._call(self._client.remove, name):  # another removal is under way
                if loop.time() > deadline:
                    raise Unsettled(f"container {name} is still being removed; see the engine's log")
                wake_up.clear()
                await pause(wake_up, LOOK_S)

    async def drop_folder(self, folder: Path) -> None:
        """See `Privileged.drop_folder`."""
        await self._call(self._client.drop_folder, folder)

    async def read_output(self, name: str, file: str, bytes_max: int) -> bytes | None:
        """See `ReadsOutputs.read_output`."""
        return await self._call(self._client.read_file, name, f"{DATA_DIRECTORY}/out/{file}", bytes_max)

    async def list_names(self, labels: Mapping[str, str]) -> frozenset[str]:
        """Return the names of all attempts with these labels: created, running and ended ones."""
        return await self._call(self._client.names, labels)

    async def callback_host(self) -> str | None:
        """Return this host's address on the containers' network; None if the engine is on another host."""
        return await self._call(self._client.gateway, self._settings.network)

    # ---- output

    async def logs(
        self,
        name: str,
        directory: Path,  # noqa: ARG002  as above
        since_ns: int = 0,
        *,
        follow: bool = False,
    ) -> AsyncGenerator[LogLine]:
        """Yield the lines with the engine's times, in the engine's order. Times never go back.

        A second call with since_ns = the last time seen returns the lines of that time again, in the same order, and
        all later ones. If the engine's rotation has removed unread lines, a line on stderr reports it. With follow, the
        engine may be away for a while. Raises ExecutorError if there is no such container.
        """
        position = ReadPosition(since_ns)
        pause_s = POLL_S_MIN
        need = None
        total = 0 if since_ns == 0 else TAILS[-1]
        with self._watch.waiting(name) as wake_up:
            while True:
                count = 0
                try:
                    wake_up.clear()
                    ended = not follow or await self._has_ended(name)  # checked first: the read is then the last
                    async with aclosing(self._unread(name, position, need, total)) as batches:
                        async for batch in batches:
                            count += len(batch)
                            for line in batch:
                                yield line
                except EngineUnreachable:
                    if not follow:
                        raise
                    ended = False
                if ended:
                    return
                need = count
                total = total + count
                pause_s = POLL_S_MIN if count else min(pause_s * POLL_GROWTH, POLL_S_MAX)
                await pause(wake_up, pause_s)

    async def _has_ended(self, name: str) -> bool:
        found = await self._call(self._client.find, name)
        return found is None or not found.alive

    async def _unread(
        self, name: str, position: ReadPosition, need: int | None, total: int
    ) -> AsyncGenerator[list[LogLine]]:
        """Read the log once, from `position` to its present end, in batches.

        The engine reads the whole file to find `since`, but finds the last n records at once. `need` is about the
        number of new records. With it, request only the last few, and more if those do not reach back to before
        `position`, up to the `total` number of records.
        """
        tails = () if need is None else (tail for tail in TAILS if 2 * need < tail <= total)
        for tail in (*tails, None):
            since_ns = position.filter_ns if tail is None else 0
            async with aclosing(self._read(name, since_ns, tail)) as batches:
                reader = None
                async for batch in batches:
                    if reader is None:
                        if tail is not None and batch[0].time_ns >= position.time_ns - REORDER_NS:
                            break  # may not reach back far enough
                        reader = Reader(position)
                    yield reader.take(batch)
                else:
                    return

    async def _read(self, name: str, since_ns: int, tail: int | None) -> AsyncGenerator[list[LogLine]]:
        response: requests.Response = await self._call(self._client.logs, name, since_ns, tail)
        try:
            frames = Frames()
            while chunk := await self._call(self._client.read_some, response):
                if records := frames.feed(chunk):
                    yield records
        finally:
            if self._closing:
                response.close()
            else:
                self._pool.submit(response.close)  # in the pool, because it waits until a cancelled read returns

    # ---- inside

    @property
    def _client(self) -> DockerClient:
        if self._client_or_none is None:
            raise EngineUnreachable("the engine has not responded since this agent started")
        return self._client_or_none

    @property
    def _watch(self) -> EndWatch:
        if self._watch_or_none is None:
            raise EngineUnreachable("the engine has not responded since this agent started")
        return self._watch_or_none

    def _lock(self, name: str) -> asyncio.Lock:
        return self._locks.setdefault(name, asyncio.Lock())

    async def _call(self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a blocking call in the pool. A cancelled call that has begun continues there; its result is dropped."""
        loop = asyncio.get_running_loop()
        return await loop.run_in_executor(self._pool, lambda: function(*args, **kwargs))


def _started(container: Container) -> Started:
    started_ns = container.started_ns or container.created_ns
    return Started(container.name, started_ns // 1_000_000, container.facts)
