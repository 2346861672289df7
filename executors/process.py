"""The executor for local processes, each under a supervisor that outlives the agent.

The agent keeps no essential state in memory. Everything about an attempt is in files next to the attempts' directories
(`process_state.py`), which are found by the attempt's name. An agent that was killed therefore continues where it was
(P3).

If those files are lost or damaged, marks still identify the attempt's processes (`procfs.py`). They can be killed, and
the attempt counts as ended only when they are gone.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import logging
import os
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path

from executors import procfs
from executors.base import AttemptSpec, Outcome, Started
from executors.errors import (
    DiskFull,
    EngineUnreachable,
    ExecutorError,
    LaterFormat,
    NoSupervisor,
    NoUser,
    StateLost,
)
from executors.exit_waiters import Waiters, readable
from executors.host import boot_id
from executors.local import confinement, memory_guard
from executors.local.cgroups import CgroupParent, NoCgroups, find_parent, remove_cgroup
from executors.local.executor import LocalExecutor, remove_state, start_of, write_stop_file
from executors.local.fork_servers import remove_left_folders
from executors.local.process_records import End, Record, as_executor_errors, load, load_if_valid
from executors.local.python_tools import PythonCache
from executors.local.supervisor_checks import CHECK_S, connection, until_hung
from executors.local.supervisor_order import Order
from executors.privileges import User, check_capabilities, look_up, share, user_of_namespace
from executors.process_state import RECORD, STOP, UNWATCHED
from executors.supervisor import DECIDED, DISK_FULL, UNABLE
from executors.supervisor_client import SupervisorClient

_log = logging.getLogger(__name__)

_STARTS_IN_FLIGHT_MAX = 32
_STOP_SLACK_S = 10.0  # a supervisor that has not ended its attempt this long after the grace is stuck and is killed too


class ProcessExecutor(LocalExecutor):
    """`executors.base.Executor`, `Confining` and `Troubled` for local processes.

    An attempt's environment is the one of its spec, with defaults for PATH, HOME, LANG and those of `environment`, and
    JOB_DIR, its directory. Its memory limit holds for all its processes together (`memory_limit.py`). `cpu_cores`,
    `image` and `pull` have no effect here. When an attempt ends, all processes that it started are ended.

    Args:
        attempts_root: the directory above all attempts' directories. The state of the attempts is in its sibling with
            the same name and the suffix `-state`.
        user: the user that attempts run as, unless their namespace has one; None = the agent's own. The user of an
            attempt owns its directory.
        environment: variables for all attempts. The usual folders of programs follow those of its PATH.
        python: the cache for Python environments. With it, attempts get the variables of `PythonCache.variables`.
        nice: by how much the CPU priority of attempts is lower than the agent's.
        warm_starts: whether attempts may start as copies of fork servers, if their specs allow that.
        guards_memory: whether the largest attempt is killed when memory is short (`memory_guard.py`).
    """

    check_s = CHECK_S
    absence_is_proof = False  # a supervisor may have an order and not have written its record yet

    def __init__(
        self,
        attempts_root: Path,
        user: User | None = None,
        environment: Mapping[str, str] | None = None,
        python: PythonCache | None = None,
        nice: int = 0,
        *,
        warm_starts: bool = True,
        guards_memory: bool = False,
    ) -> None:
        super().__init__(attempts_root, user, environment, python, nice)
        self._warm_starts = warm_starts
        self._guards_memory = guards_memory
        # By the user of a namespace. A supervisor counts an orphan without marks as part of each of its attempts.
        self._supervisors: defaultdict[str, SupervisorClient] = defaultdict(SupervisorClient)
        self._cgroups: CgroupParent | None = None
        self._given_up = Waiters()  # for attempts whose supervisor does not respond
        self._stopped = Waiters()  # for attempts whose files are in a later format
        self._troubles: dict[str, str] = {}
        self._starts = asyncio.Semaphore(_STARTS_IN_FLIGHT_MAX)

    async def open(self) -> None:
        """Create the state directory. The first start launches the supervisor. Raises EngineUnreachable."""
        await super().open()
        await asyncio.to_thread(remove_left_folders, self._root)
        if procfs.limit_mark(0) == procfs.NO_LIMIT_MARK:
            _log.info("RLIMIT_RTTIME is too small to mark local tasks; their session and JOB_DIR identify them")
        try:
            self._cgroups = await asyncio.to_thread(find_parent)
        except NoCgroups as error:
            _log.info("memory limits of local tasks are enforced by their supervisors", extra={"why": str(error)})
        else:
            _log.info("memory limits of local tasks are enforced by cgroups", extra={"below": self._cgroups.directory})

    async def check_user(self, user: str) -> str:
        """See `Confining.check_user`."""
        try:
            await asyncio.to_thread(self._admit, user)
        except NoUser as error:
            return str(error)
        return ""

    def _admit(self, name: str) -> User:
        """Return the user of a namespace, who can then reach the attempts. Blocks; raises NoUser."""
        user = user_of_namespace(name)
        try:
            check_capabilities(name)
            self._let_through(user)
        except (ValueError, EngineUnreachable, OSError) as error:
            raise NoUser(str(error)) from error
        return user

    # -- start and attach --------------------------------------------------------------------------------------------

    async def start(self, spec: AttemptSpec) -> Started:
        """See `Executor.start`. An attempt that did not start raises the same refusal or failure again."""
        try:
            with as_executor_errors(spec.name):
                return await self._start(spec)
        except StateLost as error:
            # It may be running, and its state is lost. An error promises that it does not run, so kill it first.
            await asyncio.to_thread(procfs.end_marked, self.marks(spec.name, spec.directory))
            raise ExecutorError(f"{error}; its processes have been stopped") from error

    async def _start(self, spec: AttemptSpec) -> Started:
        found = self._find(spec.name)
        if found is not None:
            return found
        own_user = spec.confinement.user if spec.confinement is not None else ""
        supervisors = self._supervisors[own_user]
        try:
            order = (await asyncio.to_thread(self._prepare, spec) if own_user else self._prepare(spec)).encode()
        except ValueError as error:
            raise ExecutorError(f"{spec.name}: {error}") from error
        async with self._starts:
            response = await self._request_start(supervisors, spec.name, order)
            found = self._find(spec.name)
            if not response and found is None:
                # The process that had the order died without a record, most likely the supervisor. So nothing has
                # begun, and nothing can begin any more. A dying process still accepts orders, so start a new one.
                await supervisors.close()
                response = await self._request_start(supervisors, spec.name, order)
                found = self._find(spec.name)
        if found is not None:
            return found
        if response == DECIDED:
            raise StateLost(f"{spec.name}: its state in {self.state(spec.name)} disappeared during the start")
        if response.startswith(DISK_FULL):
            raise DiskFull(f"{spec.name}: {response.decode(errors='replace')}")
        if not response:
            raise NoSupervisor("two supervisors died before they could start it; see the agent's log")
        if response.startswith(UNABLE):
            supervisors.leave()  # a new one may be able to
            why = response.removeprefix(UNABLE).decode(errors="replace")
            raise NoSupervisor(f"the agent's supervisor cannot start tasks: {why}")
        raise ExecutorError(f"{spec.name}: {response.decode(errors='replace')}")

    def _prepare(self, spec: AttemptSpec) -> Order:
        """Give the attempt's user what it needs beside its directory, and return the order. Raises NoUser."""
        own_user = spec.confinement.user if spec.confinement is not None else ""
        user = self._admit(own_user) if own_user else self._user
        if own_user and self._python is not None:
            self._python.create(user)
        if user is not None and spec.workspace is not None and not spec.workspace.is_relative_to(spec.directory):
            share(spec.workspace, user, alone=bool(own_user))
        if user is not None and spec.keep is not None:
            share(spec.keep, user, alone=bool(own_user))
        order = replace(
            self._order(spec, user),
            limit_us=self.marks(spec.name, spec.directory).limit_us,
            cgroups=self._cgroups,
            warm=spec.warm if self._warm_starts else None,
            memory_guard=self._guards_memory,
        )
        return replace(order, umask=confinement.UMASK, processes_max=confinement.processes_max()) if own_user else order

    async def _request_start(self, supervisors: SupervisorClient, name: str, order: bytes) -> bytes:
        try:
            async with asyncio.timeout(self.start_window_s):
                return await supervisors.ask(order)
        except TimeoutError:
            supervisors.leave()
            raise EngineUnreachable(f"{name}: its supervisor did not respond within {self.start_window_s} s") from None

    def marks(self, name: str, directory: Path, record: Record | None = None) -> procfs.Marks:
        """Return the marks of the attempt's processes. Without a record they follow from its name and directory.

        Raises ExecutorError for an invalid name.
        """
        if record is not None:
            task = record.task(self.state(name))
            return procfs.Marks(record.directory, record.limit_us, task, record.pid)
        digest = hashlib.sha256(os.fsencode(self.state(name))).digest()
        return procfs.Marks(str(directory.absolute()), procfs.limit_mark(int.from_bytes(digest[:8])))

    async def attach(self, name: str, directory: Path) -> Started | None:
        """See `Executor.attach`. Also None if the start was refused. `wait` reports a command that could not be run."""
        with as_executor_errors(name):
            try:
                end, record = self._load(name)
            except LaterFormat:  # the files prove a start, and `wait` handles the rest
                return Started(name, self.state(name).stat().st_mtime_ns // 10**6)
            if end is None and record is None:
                pids = await asyncio.to_thread(procfs.marked, self.marks(name, directory))
                end, record = self._load(name)  # it may have been started during the search
                if pids and end is None and record is None:
                    raise StateLost(f"{name}: it is running, but its state in {self.state(name)} is missing")
            return None if end is not None and end.refused else start_of(end, record)

    # -- the end -----------------------------------------------------------------------------------------------------

    async def wait(self, name: str, directory: Path) -> Outcome:
        """See `Executor.wait`. Raises StateLost if no start is on record."""
        with as_executor_errors(name):
            try:
                end, record = self._load(name)
            except LaterFormat as error:
                return await self._hold(name, directory, error)
            if end is None:
                if record is None:
                    raise StateLost(f"{name}: it was never started, or {self.state(name)} is missing")
                self._watch_again(record)
                what = "ended before its attempt" if await self._follow(record) else "did not respond"
                end = load(End, self.state(name), name) or await self._end(
                    record,
                    self.marks(name, directory, record),
                    f"the supervisor {what}; the remaining processes have been killed",
                )
            return memory_guard.explained(end.outcome(), self.state(name))

    def _watch_again(self, record: Record) -> None:
        """Note that an attempt has survived an orderly stop of its agent, which therefore explains no later loss."""
        unwatched = self.state(record.name) / UNWATCHED
        if unwatched.exists() and self._is_supervised(record):
            unwatched.unlink(missing_ok=True)

    def trouble_with(self, name: str) -> str:
        """See `Troubled.trouble_with`."""
        return self._troubles.get(name, "")

    def _report(self, name: str, trouble: str) -> None:
        if trouble:
            self._troubles[name] = trouble
        else:
            self._troubles.pop(name, None)

    async def _follow(self, record: Record) -> bool:
        """Wait as `_attempt_end` does, and check the supervisor meanwhile. Returns False if it hangs."""

        async def check() -> None:
            await until_hung(record, self.state(record.name), partial(self._report, record.name), self.check_s)
            self._given_up.wake(record.name)

        checking = asyncio.create_task(check())
        try:
            await self._attempt_end(record)
            return not checking.done()
        finally:
            checking.cancel()

    async def _hold(self, name: str, directory: Path, error: LaterFormat) -> Outcome:
        """Wait until an attempt of a later release is stopped. Until then that release can get its result."""
        _log.warning("the result of an attempt needs a later release", extra={"attempt": name, "error": str(error)})
        self._report(name, f"{error}; start the agent with the release that began the attempt, or cancel the run")
        try:
            with self._stopped.waiting(name) as stopped:
                if not (self.state(name) / STOP).exists():
                    await stopped.wait()
        finally:
            self._report(name, "")
        await asyncio.to_thread(procfs.end_marked, self.marks(name, directory))
        return Outcome(None, "agent_lost", f"it was stopped, and its result is unknown: {error}")

    async def _end(self, record: Record, marks: procfs.Marks, message: str) -> End:
        """Kill what a supervisor has left, and record the end unless it is recorded already."""
        if record.boot_id == boot_id():
            await asyncio.to_thread(procfs.end_marked, marks)
        else:
            message = "the machine was restarted while it ran"
        remove_cgroup(record.cgroup)
        return self._record_lost(record, message)

    async def stop(self, name: str, directory: Path, grace_s: float) -> None:
        """See `Executor.stop`. For an attempt that was never started, the stop file prevents any later start.

        Raises Unsettled if one of its processes does not end, or if the stop file cannot be written now.
        """
        with as_executor_errors(name):
            state = self.state(name)
            if load_if_valid(End, state, name) is not None:
                return
            write_error = write_stop_file(state, name, grace_s)
            record = load_if_valid(Record, state, name)  # read after writing the stop file; a start does the reverse
            if record is not None:
                await self._end_supervised(record, self.marks(name, directory, record), grace_s)
                if load_if_valid(End, state, name) is not None:
                    return
            await asyncio.to_thread(procfs.end_marked, self.marks(name, directory, record))
            self._stopped.wake(name)
            if write_error is not None and not (state / RECORD).exists():
                raise write_error  # without the stop file, a start under way would go ahead

    async def _end_supervised(self, record: Record, marks: procfs.Marks, grace_s: float) -> None:
        """Return when the supervisor is gone. Raises OSError while it only waits for space on a full disk.

        Only the supervisor knows how its task has ended. If it were killed before recording that, the result would be
        lost.
        """
        try:
            async with asyncio.timeout(grace_s + _STOP_SLACK_S):
                await self._attempt_end(record, stop_s=grace_s)
        except TimeoutError:
            write_error = write_stop_file(self.state(record.name), record.name, grace_s)
            if write_error is not None and set(await asyncio.to_thread(procfs.marked, marks)) <= {record.pid}:
                raise write_error from None
            await self._end(record, marks, "its supervisor did not respond; its processes have been killed")
            self._given_up.wake(record.name)

    async def _attempt_end(self, record: Record, *, stop_s: float | None = None) -> None:
        """Return when the attempt's end is on record, or when its supervisor has died or was given up.

        stop_s: request a stop with this grace first.
        """
        with self._given_up.waiting(record.name) as ended, connection(self.state(record.name)) as sock:
            if sock is not None:
                if stop_s is not None:
                    with contextlib.suppress(ConnectionError):  # it has just ended
                        sock.send(str(stop_s).encode())
                await readable(sock.fileno(), ended)

    async def remove(self, name: str, directory: Path) -> None:
        """See `Executor.remove`. Raises ExecutorError while the attempt is running: stop it first."""
        with as_executor_errors(name):
            state = self.state(name)
            if load_if_valid(End, state, name) is None:
                record = load_if_valid(Record, state, name)
                if await asyncio.to_thread(self._is_running, record, self.marks(name, directory, record)):
                    raise ExecutorError(f"{name} is running; stop it before it is removed")
            await asyncio.to_thread(remove_state, state)

    def _is_supervised(self, record: Record) -> bool:
        with connection(self.state(record.name)) as sock:
            return sock is not None

    def _is_running(self, record: Record | None, marks: procfs.Marks) -> bool:
        if record is not None:
            if self._is_supervised(record):
                return True
            if record.boot_id != boot_id():
                return False
        return bool(procfs.marked(marks))

    async def close(self) -> None:
        """Leave the supervisors. Running attempts continue, unless the agent's container ends with the agent."""
        try:
            await asyncio.to_thread(self._mark_unwatched)
        except (OSError, ExecutorError) as error:
            _log.warning("the orderly stop could not be recorded", extra={"error": str(error)})
        await asyncio.gather(*(supervisors.close() for supervisors in self._supervisors.values()))

    def _mark_unwatched(self) -> None:
        for file in self._states.glob(f"[!.]*/{RECORD}"):
            record = load_if_valid(Record, file.parent, file.parent.name)
            if record is not None and self._is_supervised(record):
                file.with_name(UNWATCHED).touch()


def create(config: Mapping[str, str]) -> ProcessExecutor:
    """Create the executor; the entry point.

    config: {"attempts_root": path}, and optionally "run_as", the name of the user that attempts run as,
    "environment", a JSON object, "nice", "warm_starts", "memory_guard", and "python_cache" with "python_cache_bytes".
    Raises ExecutorError if the path is missing or that user cannot be used.
    """
    if "attempts_root" not in config:
        raise ExecutorError("executor process: attempts_root is missing; set it to the directory for attempts")
    try:
        user = look_up(config["run_as"]) if config.get("run_as") else None
    except ValueError as error:
        raise ExecutorError(f"executor process: {error}") from error
    cache = config.get("python_cache")
    python = PythonCache(Path(cache).absolute(), int(config["python_cache_bytes"])) if cache else None
    environment = json.loads(config.get("environment", "{}"))
    nice = int(config.get("nice", 0))
    warm_starts = config.get("warm_starts") != "false"
    guards_memory = config.get("memory_guard") == "true"
    root = Path(config["attempts_root"])
    return ProcessExecutor(root, user, environment, python, nice, warm_starts=warm_starts, guards_memory=guards_memory)
