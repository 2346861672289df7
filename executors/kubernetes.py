"""The executor for pods of a Kubernetes cluster: one bare Pod per attempt, never restarted, on any node with room.

The Pod's name follows from the attempt's, so every agent that knows the attempt finds it. A finalizer keeps the Pod,
and with it the container's result, until an agent has read that and calls `remove`.

**Why an attempt starts at most once, and never late (P3).** A Pod begins only after two requests. The first creates the
Pod, which waits for a Secret with a unique name. The second creates that Secret, and only the caller that created the
Pod knows its content. For both names, the API server accepts only the first request. Therefore:

- If `attach` finds a Pod that has not begun, it tries to create its Secret, empty. If this is refused, the Pod already
  has its real Secret and will begin. Otherwise it never can: a request for the real Secret that is still under way is
  refused, and the Pod is removed.
- If `attach` finds no Pod, a request for one may still be under way. That Pod never gets a Secret, because the agent
  that would have created it is dead or got an error for its request.
- A slow agent that is still alive checks the clock right before each request (`not_after_s`).

**Why two agents do not run one attempt.** `adopt` works like `attach`, for an agent that was lost and may still be
alive. If a start is on record, `adopt` looks for the Pod with that UID and creates none. Otherwise it reserves the
name, if it is free, with a Pod that can never run (`tombstone`). A request for the name that is still under way is then
refused, for a day.

**A namespace that denies access**, such as a deleted one, delays only the attempts that may be there. If an attempt's
namespace is not known and its Pod is not found elsewhere, nothing is decided (P3).

**No pod is polled.** It is read when the watch reports a change (`kubernetes_watch.py`). The event itself decides
nothing, because it may be about an earlier Pod of the same name.
"""

from __future__ import annotations

import asyncio
import json
import logging
import secrets
import time
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, ParamSpec, TypeVar
from weakref import WeakValueDictionary

from executors.base import AttemptSpec, LogLine, Outcome, Started
from executors.errors import (
    Busy,
    Denied,
    EngineUnreachable,
    ExecutorError,
    ImageError,
    NoRoom,
    StartRefused,
    StillRunning,
    Unsettled,
)
from executors.exit_waiters import pause
from executors.pods.kubernetes_check import problems
from executors.pods.kubernetes_files import bring_outputs, read_manifests
from executors.pods.kubernetes_keep import keeping
from executors.pods.kubernetes_logs import LOG_THREADS, PodLogs
from executors.pods.kubernetes_manifest import CONTAINER, TOMBSTONE, object_name, selector, tombstone, whole_seconds
from executors.pods.kubernetes_parse import REMOVED, Pod, assumed_outcome, outcome_of, outputs_of, returned_outputs
from executors.pods.kubernetes_quota import QuotaQueue
from executors.pods.kubernetes_templates import read_templates

if TYPE_CHECKING:
    from executors.pods.kubernetes_client import KubernetesClient
    from executors.pods.kubernetes_watch import PodWatch

TIMEOUT_S: Final = 60.0  # for one response of the API server
THREADS: Final = 8  # concurrent requests
OUTPUTS_TRIES: Final = 5  # to read the log of the sidecar for outputs
# between tries to reach an API server that is away; doubled after each
AGAIN_S = 2.0
AGAIN_S_MAX = 30.0
PULL_LOOK_S: Final = 30.0  # between checks of a pod that lacks its image
BEGIN_S: Final = 30.0  # how long a start waits to see the container begin
KILL_S: Final = 75.0  # time for SIGKILL and the node's report: old nodes clean up once a minute
UNREPORTED_S: Final = 25.0  # how long to wait for the report of a node that Kubernetes itself no longer waits for
PULL_S: Final = 300.0  # how long a node may try to get an image that its registry does not refuse
TOMBSTONE_MS: Final = 24 * 3600 * 1000

_log = logging.getLogger(__name__)
P = ParamSpec("P")
T = TypeVar("T")


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The settings of the Kubernetes executor, see `agent/config/settings.py`.

    Attributes:
        context: of the kubeconfig; "" = its current one.
        namespaces: the allowed ones, separated by commas and equal on all agents of a cluster. The first is the default
            for jobs that name none.
        callback_host: an address of this host that pods reach; "" = the one by which it reaches the API server.
        fetch_image: an image with a shell, wget and tar, for pods whose files do not fit into a Secret.
        pod_template: a YAML file with a Pod, whose additional fields all pods get.
        pod_templates: more such files by name, as a JSON object. A job may choose one of them.
    """

    context: str = ""
    namespaces: str
    callback_host: str = ""
    fetch_image: str
    pod_template: str = ""
    pod_templates: str = "{}"


def create(config: Mapping[str, str]) -> KubernetesExecutor:
    """Create the executor. config: has the keys of `Settings`. Raises ExecutorError for an invalid one."""
    names = Settings.__slots__
    unknown = sorted(config.keys() - set(names))
    if unknown:
        raise ExecutorError(f"kubernetes executor: unknown setting {unknown[0]!r}; expected one of {', '.join(names)}")
    return KubernetesExecutor(Settings(**config))


class KubernetesExecutor:
    """See `executors.base.Executor` and its extensions. For use in one event loop, after `open`."""

    kind = "kubernetes"
    fenceable = False  # a pod needs no agent, and only the API server can end it
    captures_logs = False
    start_window_s = 60.0  # for two requests: a node fetches the image later
    absence_is_proof = True  # see the module's docstring
    log_drain_s = 1800.0  # the logs of pods that end together wait for each other

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._namespaces = tuple(name.strip() for name in self._settings.namespaces.split(",") if name.strip())
        if not self._namespaces:
            raise ExecutorError("kubernetes executor: at least one namespace is required")
        self._templates = read_templates(settings.pod_template, json.loads(settings.pod_templates))
        self.keeping_templates = keeping(self._templates, CONTAINER)
        self._refusal = ""
        self.engine_id = ""
        self._pool = ThreadPoolExecutor(THREADS, thread_name_prefix="kubernetes")
        self._quotas = QuotaQueue(self._try_pod, THREADS)
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._waits: dict[str, str] = {}  # name -> why the attempt has not begun
        self._homes: dict[str, str] = {}  # name -> the namespace that its pod has, or would have; "" = it never had one
        self._unreported: dict[str, float] = {}  # UID of a pod -> since when its node has been silent
        self._pulls: dict[str, float] = {}  # UID of a pod -> since when its node has failed to get an image
        self._deleted: dict[str, int] = {}  # UID of a pod -> time of the first request to delete it
        self._client_or_none: KubernetesClient | None = None
        self._watch_or_none: PodWatch | None = None
        self._logs_or_none: PodLogs | None = None

    async def open(self) -> None:
        """Connect. Raises EngineUnreachable."""

        def connect() -> tuple[KubernetesClient, str]:
            from executors.pods.kubernetes_client import KubernetesClient

            client = KubernetesClient(self._settings.context, timeout_s=TIMEOUT_S, connections=THREADS + LOG_THREADS)
            try:
                uids = sorted(_namespace_uids(client, self._namespaces))
            except ExecutorError as error:
                client.close()
                raise EngineUnreachable(str(error)) from error
            return client, f"kubernetes-{sha256(''.join(uids).encode()).hexdigest()[:16]}"

        client, self.engine_id = await self._call(connect)
        from executors.pods.kubernetes_watch import PodWatch

        self._watch_or_none = PodWatch(client, self._namespaces, self._quotas)
        self._client_or_none = client
        self._logs_or_none = PodLogs(client, self._watch, self._find, self._pool)

    async def close(self) -> None:
        """Close the threads and connections after the pending requests. Running pods continue."""
        if self._watch_or_none is not None:
            await self._watch_or_none.close()
        if self._logs_or_none is not None:
            await self._logs_or_none.close()
        await asyncio.to_thread(self._pool.shutdown)
        if self._client_or_none is not None:
            self._client_or_none.close()

    async def refusal(self) -> str:
        """See `Authenticated.refusal`. After a denied request, such as the watch's, check whether pods can be read."""
        client = self._client
        if client.denied or self._refusal:
            client.denied = False
            try:
                await asyncio.to_thread(_where_allowed, self._namespaces, client.version)
            except Denied as error:
                self._refusal = str(error)
            except ExecutorError:  # no verdict: check again next time
                client.denied = True
            else:
                self._refusal = ""
        return self._refusal

    async def check(self) -> list[str]:
        """See `Checkable.check`: permissions, and a dry run of each template in each namespace."""
        found = problems(self._client, self._namespaces, self._templates, self._settings.fetch_image)
        return await self._call(lambda: list(found))

    async def check_user(self, user: str) -> str:  # noqa: ARG002  by contract
        """See `Confining.check_user`. Its Kubernetes namespace confines a pod, and its template chooses its user."""
        return ""

    # ---- start and attach

    async def fetch(self, spec: AttemptSpec) -> None:
        """Only check that there is an image: the node fetches it."""
        if not spec.image:
            raise ImageError(f"attempt {spec.name} has no image, which the kubernetes executor needs")

    async def start(self, spec: AttemptSpec) -> Started:
        """Create the Pod and its Secret, or return the existing attempt of that name.

        Returns once the container is running, or is known to wait for a node with room or for its image. `waits_for`
        then returns the reason, and `wait` the result.
        """
        if spec.workspace is not None:
            raise ExecutorError("a pod cannot mount a workspace; remove behavior.workspace, and use a pod template")
        namespace = spec.pod.namespace or self._namespaces[0]
        if namespace not in self._namespaces:
            names = ", ".join(self._namespaces)
            error = ExecutorError if spec.confinement is None else NoRoom  # the policy has chosen it, not the job
            raise error(f"this agent may not use namespace {namespace!r}, only {names}: --kubernetes-namespace")
        try:
            async with self._lock(spec.name):
                for _ in range(3):  # another agent may take the name
                    pod = await self._find_before_start(spec, namespace) or await self._make(spec, namespace)
                    if pod is not None:
                        break
                else:
                    raise ExecutorError(f"attempt {spec.name}: another program creates and removes pods of this name")
        except Unsettled as error:
            self._waits[spec.name] = str(error)  # until `attach` finds out more
            raise
        await self._begin(pod)
        return pod.started

    async def _find_before_start(self, spec: AttemptSpec, namespace: str) -> Pod | None:
        """Return as `_find_started`. Raises NoRoom if the namespace of a policy denies the first request."""
        is_first = not self._homes.get(spec.name)
        if is_first:
            self._homes[spec.name] = namespace
        try:
            pod = await self._find(spec.name)
        except Denied as error:
            if not is_first or spec.confinement is None:
                raise
            self._homes[spec.name] = ""
            raise NoRoom(f"{error}; check that {namespace} exists and has the Role of executor-rbac.yaml") from error
        return await self._if_started(pod)

    async def _make(self, spec: AttemptSpec, namespace: str) -> Pod | None:
        """Create the Pod, then let it begin. Returns None if the name is taken. Raises StartRefused."""
        secret = f"{object_name(spec.name)}-{secrets.token_hex(4)}"
        template = self._templates.get(spec.pod.template)
        if template is None:  # this agent was restarted without it: another agent can get the next attempt
            raise NoRoom(f"this agent no longer offers the pod template {spec.pod.template!r}")
        wanted = await self._call(read_manifests, spec, secret, self._settings.fetch_image, template)
        async with self._quotas.creating(spec.name, namespace, wanted.pod):
            pod = await self._call(self._client.create_pod, namespace, wanted.pod, spec.not_after_s)
        if pod is None:
            found = await self._find(spec.name)
            if found is not None and found.tombstone:
                raise StartRefused(f"attempt {spec.name}: another agent has adopted it, so this start came too late")
            return None
        values = wanted.values_with_room(pod.room_bytes)
        try:
            allowed = await self._call(self._client.create_secret, pod, values, spec.not_after_s)
        except Unsettled:
            raise  # the Secret may have been created
        except ExecutorError:
            await self._call(self._client.remove_pod, pod)
            raise
        if not allowed:
            raise StartRefused(f"attempt {spec.name}: another agent has decided that it does not start")
        return pod

    async def _begin(self, pod: Pod) -> None:
        """Wait until the container begins, so that one that cannot begin is a failed start. Raises ExecutorError."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + BEGIN_S
        with self._watch.waiting(pod.name) as wake_up:
            while (left := deadline - loop.time()) > 0:
                wake_up.clear()
                try:
                    current, outcome = await self._look(pod.name)
                except Unsettled as error:  # the Pod exists: `wait` will find out its state
                    context = {"attempt": pod.name, "error": str(error)}
                    _log.info("the API server does not report yet whether an attempt has begun", extra=context)
                    return
                if current is None:
                    raise StartRefused(f"the pod of attempt {pod.name} was removed before it was seen running")
                if current.refused:  # it is new, so nothing of it has run
                    raise NoRoom(assumed_outcome(current).message)
                if outcome is not None and outcome.exit_code is None and outcome.reason in ("image", "executor_error"):
                    raise (ImageError if outcome.reason == "image" else ExecutorError)(outcome.message)
                if outcome is not None or current.running or (current.wait_reason and not current.missing_image):
                    return
                await self._news(wake_up, current, left)

    async def next_with_room(self, is_waiting: Callable[[str], bool]) -> str:
        """See `Rationed.next_with_room`."""
        return await self._quotas.next_with_room(is_waiting)

    async def _try_pod(self, namespace: str, manifest: Mapping[str, Any]) -> None:
        await self._call(self._client.try_pod, namespace, manifest, strict=False)

    async def attach(self, name: str, directory: Path) -> Started | None:  # noqa: ARG002  by contract; the name is enough
        """Find an attempt started earlier. None = it has not started and never will: see the module's docstring."""
        async with self._lock(name):
            pod = await self._find_started(name)
        self._waits.pop(name, None)
        return None if pod is None else pod.started

    async def _find_started(self, name: str) -> Pod | None:
        """Return the Pod that has begun under this name, or will. A Pod that cannot begin is removed."""
        return await self._if_started(await self._find(name))

    async def _if_started(self, pod: Pod | None) -> Pod | None:
        if pod is None or pod.tombstone:
            return None
        if pod.begun or not await self._call(self._client.create_secret, pod, {}):
            return pod
        await self._call(self._client.remove_pod, pod)
        return None

    async def adopt(self, name: str, directory: Path, facts: Mapping[str, str] | None) -> Started | None:  # noqa: ARG002  as above
        """See `Adoptable.adopt` and the module's docstring."""
        if facts is not None:
            pod = await self._find(name)
            return pod.started if pod is not None and pod.uid == facts.get("pod_uid") else None
        async with self._lock(name):
            while True:
                pod = await self._find_started(name)
                if pod is not None:
                    return pod.started
                if await self._reserve_name(name):
                    return None

    async def _reserve_name(self, name: str) -> bool:
        """Reserve the name in each namespace, for good. Returns False if a Pod has got it in the meantime."""
        await self._remove_old_tombstones()
        for namespace in self._namespaces:
            if await self._call(self._create_tombstone, namespace, name) is None:
                found = await self._call(self._client.pod, namespace, object_name(name))
                if found is None or not found.tombstone:
                    return False
        return True

    def _create_tombstone(self, namespace: str, name: str) -> Pod | None:
        """Create a tombstone. Returns None if the name is taken. Raises Unsettled if none is allowed (P3)."""
        for amounts in (True, False):
            try:
                manifest = tombstone(name, self._settings.fetch_image, self._templates[""], amounts=amounts)
                return self._client.create_pod(namespace, manifest)
            except Unsettled:
                raise
            except ExecutorError as error:
                refused = error
        raise Unsettled(f"attempt {name} may still begin: {refused}")

    async def _remove_old_tombstones(self) -> None:
        """Remove tombstones so old that no request can still be under way."""
        now_ms = time.time_ns() // 10**6
        for namespace in self._namespaces:
            for pod in await self._call(self._client.pods, namespace, selector({}, TOMBSTONE)):
                if now_ms - pod.created_ms > TOMBSTONE_MS:
                    await self._call(self._client.remove_pod, pod)

    # ---- the end

    async def wait(self, name: str, directory: Path) -> Outcome:
        """Return when the container is seen to have ended, however long the API server is away in between."""
        again_s = AGAIN_S
        with self._watch.waiting(name) as wake_up:
            while True:
                wake_up.clear()
                try:
                    pod, outcome = await self._look(name)
                    if outcome is not None:
                        return outcome if pod is None else await self._with_outputs(pod, outcome, directory)
                except Unsettled as error:
                    context = {"attempt": name, "error": str(error)}
                    _log.info(
                        "the API server does not report yet whether an attempt has ended; trying again", extra=context
                    )
                    await pause(wake_up, again_s)
                    again_s = min(2 * again_s, AGAIN_S_MAX)
                else:
                    assert pod is not None
                    again_s = AGAIN_S
                    await self._news(wake_up, pod)

    async def _news(self, wake_up: asyncio.Event, pod: Pod, within_s: float = float("inf")) -> None:
        """Wait until a Pod has changed, or until time alone can change the result of `_look`."""
        if pod.unreported:
            within_s = min(within_s, UNREPORTED_S)
        elif pod.missing_image:
            within_s = min(within_s, PULL_LOOK_S)
        await self._watch.news(wake_up, pod, within_s)

    async def _with_outputs(self, pod: Pod, outcome: Outcome, directory: Path) -> Outcome:
        """Bring the outputs of a Pod that has ended to the directory, and return its outcome. Raises Unsettled."""
        data, lost = await self._returned(pod, outcome) if pod.has_returner else outputs_of(pod)
        return await asyncio.to_thread(bring_outputs, pod, data, lost, outcome, directory)

    async def _returned(self, pod: Pod, outcome: Outcome) -> tuple[bytes | None, str]:
        """Return the outputs in the log of the sidecar, or None and why they are lost."""
        is_deleted = pod.deleted_ms is not None  # a node removes the logs of such a Pod
        if pod.end is None or (is_deleted and not outcome.succeeded):
            return None, ""
        tries = 1 if is_deleted else OUTPUTS_TRIES
        for number in range(tries):
            if number:
                await asyncio.sleep(AGAIN_S * 2 ** (number - 1))
            try:
                return returned_outputs(await self._logs.of_returner(pod)), ""
            except (ExecutorError, ValueError) as error:
                why = "its pod was deleted before they were read" if is_deleted else str(error)
            await self._look(pod.name)  # raises while the API server is down, and the agent then waits again
        return None, f"its outputs did not come back: {why}"

    async def _look(self, name: str) -> tuple[Pod | None, Outcome | None]:
        """Return the Pod, and its outcome if it has ended. A Pod whose image cannot be fetched is ended."""
        pod = await self._find(name)
        if pod is None or pod.tombstone:
            self._waits.pop(name, None)
            return None, Outcome(None, "executor_error", REMOVED)
        pod = self._with_first_deletion(pod)
        outcome = outcome_of(pod) or self._assumed_outcome(pod)
        if outcome is None and self._has_no_image_for_long(pod) and pod.deleted_ms is None:
            await self._call(
                self._client.end_pod, pod, f"image {pod.missing_image} cannot be used: {pod.wait_reason}", 1
            )
        if outcome is None and not pod.running:
            own = f"pod {pod.namespace}/{pod.object_name}"
            reason = (
                pod.wait_reason
                or f"ContainerCreating: `kubectl describe pod` shows what node {pod.node} is waiting for"
            )
            self._waits[name] = f"{own}: {reason}"
        else:
            self._waits.pop(name, None)
        return pod, outcome

    def _with_first_deletion(self, pod: Pod) -> Pod:
        """Return the Pod with the time of the first request to delete it. Kubernetes keeps that of the last."""
        if pod.deleted_ms is None:
            return pod
        if pod.grace_s:
            self._deleted.setdefault(pod.uid, pod.deleted_ms)
        first_ms = self._deleted.get(pod.uid)
        return pod if first_ms is None else replace(pod, deleted_ms=first_ms, deletion_reported=False)

    def _assumed_outcome(self, pod: Pod) -> Outcome | None:
        """Return the assumed outcome of a Pod whose node has been silent for long enough."""
        if not pod.unreported:
            self._unreported.pop(pod.uid, None)
            return None
        now_s = time.monotonic()
        return assumed_outcome(pod) if now_s - self._unreported.setdefault(pod.uid, now_s) >= UNREPORTED_S else None

    def _has_no_image_for_long(self, pod: Pod) -> bool:
        """Return whether to stop waiting for the image. A registry that is away or throttles gets some time."""
        if not pod.missing_image:
            self._pulls.pop(pod.uid, None)
            return False
        now_s = time.monotonic()
        return pod.image_refused or now_s - self._pulls.setdefault(pod.uid, now_s) > PULL_S

    def waits_for(self, name: str) -> str:
        """Return why a started attempt has not begun, as far as this agent knows; "" = it is not waiting."""
        return self._waits.get(name, "")

    async def stop(self, name: str, directory: Path, grace_s: float) -> None:  # noqa: ARG002  as above
        """Send SIGTERM, and SIGKILL after grace_s seconds (at least one). A Pod that has not begun never does (P3)."""
        loop = asyncio.get_running_loop()
        with self._watch.waiting(name) as wake_up:
            async with self._lock(name):
                pod = await self._find_started(name)
            if pod is None or outcome_of(pod) is not None:
                return
            seconds = whole_seconds(grace_s)
            await self._logs.catch_up(name)  # a node removes the log of a deleted Pod
            await self._call(self._client.end_pod, pod, "", seconds)
            deadline = loop.time() + seconds + KILL_S
            while True:
                wake_up.clear()
                current, outcome = await self._look(name)
                if current is None or outcome is not None:
                    return
                if loop.time() >= deadline:
                    raise StillRunning(
                        f"pod {pod.namespace}/{pod.object_name}: node {pod.node} did not confirm the stop within "
                        f"{KILL_S:g} s. If the node will not return, remove it from Kubernetes"
                    )
                await self._news(wake_up, current, deadline - loop.time())

    async def remove(self, name: str, directory: Path) -> None:
        """Remove the Pod, and its Secret with it. A running Pod is stopped first."""
        await self.stop(name, directory, 0)
        pod = await self._find(name)
        if pod is not None and not pod.tombstone:
            await self._call(self._client.remove_pod, pod)
            self._unreported.pop(pod.uid, None)
            self._pulls.pop(pod.uid, None)
            self._deleted.pop(pod.uid, None)
        self._homes.pop(name, None)
        self._waits.pop(name, None)

    async def list_names(self, labels: Mapping[str, str]) -> frozenset[str]:
        """Return the names of all attempts with these labels: waiting, running and ended ones."""
        pods_of = partial(self._client.pods, labels=selector(labels))
        found = await self._call(_where_allowed, self._namespaces, pods_of)
        return frozenset(pod.name for pods in found.values() for pod in pods)

    async def callback_host(self) -> str | None:
        """Return this host's address as pods see it; None = unknown."""
        return self._settings.callback_host or await self._call(self._client.own_address)

    # ---- output

    def logs(
        self,
        name: str,
        directory: Path,  # noqa: ARG002  as above
        since_ns: int = 0,
        *,
        follow: bool = False,
    ) -> AsyncGenerator[LogLine]:
        """See `PodLogs.lines`."""
        return self._logs.lines(name, since_ns, follow=follow)

    # ---- inside

    @property
    def _client(self) -> KubernetesClient:
        return _once_open(self._client_or_none)

    @property
    def _watch(self) -> PodWatch:
        return _once_open(self._watch_or_none)

    @property
    def _logs(self) -> PodLogs:
        return _once_open(self._logs_or_none)

    async def _find(self, name: str) -> Pod | None:
        """Return the Pod of that attempt, or else a tombstone. A known one costs one request, in any namespace."""
        home = self._homes.get(name)
        reserved = None
        denied = None
        for namespace in sorted(self._namespaces, key=lambda namespace: namespace != home):
            try:
                pod = await self._call(self._client.pod, namespace, object_name(name))
            except Denied as error:
                if namespace == home:
                    raise
                denied = error
                continue
            if pod is not None and not pod.tombstone:
                self._homes[name] = namespace
                return pod
            reserved = reserved or pod
        if denied is not None and home is None:
            raise denied
        return reserved

    def _lock(self, name: str) -> asyncio.Lock:
        return self._locks.setdefault(name, asyncio.Lock())

    async def _call(self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a blocking call in the pool. If the API server was overloaded and did nothing, repeat it.

        A cancelled call that has begun continues there, and its result is dropped.
        """
        loop = asyncio.get_running_loop()
        while True:
            try:
                return await loop.run_in_executor(self._pool, lambda: function(*args, **kwargs))
            except Busy as error:
                await asyncio.sleep(error.after_s)


def _once_open[T](part: T | None) -> T:
    """Return a part of the executor that `open` makes. Raises EngineUnreachable."""
    if part is None:
        raise EngineUnreachable("the API server has not responded since this agent started")
    return part


def _where_allowed[T](namespaces: Sequence[str], read: Callable[[str], T]) -> dict[str, T]:
    """Return what is read in each namespace that does not deny it. Blocks; raises Denied if all do."""
    found = {}
    for namespace in namespaces:
        try:
            found[namespace] = read(namespace)
        except Denied:
            if not found and namespace == namespaces[-1]:
                raise
    return found


def _namespace_uids(client: KubernetesClient, namespaces: Sequence[str]) -> list[str]:
    """Return the UID of each namespace, or its name if it cannot be read. Blocks; raises ExecutorError if none can."""
    uids = []
    errors = dict[str, ExecutorError]()
    for namespace in namespaces:
        try:
            uids.append(client.namespace_uid(namespace))
        except ExecutorError as error:
            if isinstance(error, Unsettled) and not isinstance(error, Denied):
                raise
            errors[namespace] = error
    if not uids:
        raise errors[namespaces[0]]
    for namespace, why in errors.items():
        _log.warning("a Kubernetes namespace cannot be used", extra={"namespace": namespace, "error": str(why)})
    return [*uids, *errors]
