"""The rule that a run loads no other version of a file than its event's.

A run is skipped if the file changed before any of its tasks succeeded, because the new version gets a run of its own.
It fails if the file changes while it works, because it may have loaded or archived a part of that version.
If this host cannot see the file, only its watcher notices a change (`prime/_replaced_files.py`).
"""

from __future__ import annotations

import asyncio
import logging
import os
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from agent.jobspec.bundle import Bundle
from agent.jobspec.changed_files import changed_message
from agent.jobspec.check_names import Check, is_allowed
from agent.jobspec.file_patterns import event_path, is_remote
from agent.jobspec.jobspec import EVENT
from agent.runtable.rows.messages import joined, message_of
from agent.runtable.rows.model import Attempt, AttemptState, InstanceKind, InstanceState, Origin, Reason, Run
from agent.util.ids import AttemptKey
from agent.util.threads import Threads
from agent.worker.attempt import EndNote, LocalAttempt
from agent.worker.file_traces import FileTraces, Trace
from executors.base import Mount
from prime._file_events import event_body
from prime._file_listing import File, local_file
from prime._file_warnings import shown

log: Final = logging.getLogger(__name__)

LOOK_S: Final = 10.0  # a network drive can hang. The task then hangs too, but can be stopped
_THREADS: Final = 4
_FACT: Final = "event_file"  # among the facts of an attempt
_GONE: Final = "gone"  # it has moved or deleted the file
_REPLACED: Final = "replaced"  # it was skipped
_FINAL: Final = {"result": "unknown"}  # which is never retried automatically
_CHECKED: Final = frozenset({InstanceKind.PRE, InstanceKind.TASK, InstanceKind.POST})


class Obstacle(NamedTuple):
    """Why an attempt must not start."""

    reason: Reason
    message: str
    facts: dict[str, str]


class _Followed(NamedTuple):
    """The file of a running attempt. path: on this host."""

    path: str
    trace: Trace | None = None


class EventFiles:
    """The files of the events whose attempts run on this host."""

    def __init__(self) -> None:
        self._threads = Threads(_THREADS, "event-files")
        self._traces = FileTraces()
        self._followed: dict[AttemptKey, _Followed] = {}

    async def begin(
        self, attempt: LocalAttempt, run: Run, bundle: Bundle, mounts: Sequence[Mount], *, has_later: bool
    ) -> Obstacle | None:
        """Return why an attempt must not start, or else follow its file until `end`.

        has_later: the watcher has submitted the file's next version.
        """
        await self.forget(attempt)
        path = _checked_path(attempt, run, bundle)
        if not path:
            return None
        if any(earlier.facts.get(_FACT) == _REPLACED for earlier in _attempts(run)):
            return _skip(path)
        own_path = "" if is_remote(path) else path
        if own_path and attempt.executor != "process":
            own_path = await self._call(lambda: _on_host(path, mounts)) or ""
        if not own_path:  # a run that has begun may have moved its file, so it goes on
            return _skip(path) if has_later and not _has_begun(run) else None
        may_fail = not is_allowed(bundle.job, Check.CHANGED_FILE)
        if may_fail:
            self._followed[attempt.key] = _Followed(own_path, await self._call(lambda: self._traces.begin(own_path)))
        file = await self._call(lambda: look_at(own_path))
        if file is None or not _differs(file, bundle):  # the task reports a missing file itself
            return None
        if _is_later(file, bundle) and not _has_done_work(run):
            return _skip(path)
        return Obstacle(Reason.EXECUTOR_ERROR, changed_message(shown(path)), _FINAL) if may_fail else None

    async def end(self, attempt: LocalAttempt, run: Run, bundle: Bundle, note: EndNote) -> EndNote:
        """Return the end of an attempt, which has failed if its file changed meanwhile."""
        followed = await self.forget(attempt)
        path = _checked_path(attempt, run, bundle)
        if not path or note.started_at_ms is None or is_allowed(bundle.job, Check.CHANGED_FILE):
            return note
        if followed is None and (attempt.executor != "process" or is_remote(path)):
            return note
        own_path, trace = followed or _Followed(path)  # an earlier process of this agent has started it
        file = await self._call(lambda: look_at(own_path))
        has_left = file is None or (trace is not None and trace.has_left)
        is_changed = (trace is not None and trace.is_changed) or (not has_left and file and _differs(file, bundle))
        if has_left:
            note = msgspec.structs.replace(note, facts=note.facts | {_FACT: _GONE})
        if not is_changed:
            return note
        if note.reason is None or (note.reason == Reason.EXIT_CODE and has_left):
            note = msgspec.structs.replace(note, reason=Reason.EXECUTOR_ERROR, facts=note.facts | _FINAL)
        return note.with_message(joined(changed_message(shown(path)), message_of(note)))

    async def forget(self, attempt: LocalAttempt) -> _Followed | None:
        """Stop following an attempt's file."""
        followed = self._followed.pop(attempt.key, None)
        if followed is not None and (trace := followed.trace) is not None:
            await self._call(lambda: self._traces.end(trace))
        return followed

    async def _call[T](self, work: Callable[[], T]) -> T | None:
        try:
            async with asyncio.timeout(LOOK_S):
                return await self._threads.call(work)
        except TimeoutError:
            log.warning("cannot check the file of an event, because its drive does not respond")
            return None


def look_at(path: str) -> File | None:
    """Return a file as it is now, or None if this agent cannot see it."""
    with suppress(OSError, ValueError):
        if local_file(path):
            with suppress(PermissionError):
                os.close(os.open(path, os.O_RDONLY | os.O_NONBLOCK))  # NFS refreshes its cached size and time
            return local_file(path)
    return None


def _on_host(path: str, mounts: Sequence[Mount]) -> str:
    """Return where this host has a container's file, or "". Elsewhere than on Linux, a VM may round its time."""
    holders = [mount for mount in mounts if Path(path).is_relative_to(mount.target)]
    if not holders or sys.platform != "linux":
        return ""
    mount = max(holders, key=lambda one: len(one.target))
    own = mount.source / Path(path).relative_to(mount.target)
    return str(own) if own.resolve().is_relative_to(mount.source.resolve()) else ""  # links mean something else here


def _checked_path(attempt: LocalAttempt, run: Run, bundle: Bundle) -> str:
    """Return the path of the file that an attempt works on, or ""."""
    instance = run.instance(attempt.instance)
    path = event_path(bundle.job, bundle.params)
    if run.origin is not Origin.EVENT or instance is None or instance.plan.kind not in _CHECKED:
        return ""
    is_consumed = any(one.state is AttemptState.SUCCESS and one.facts.get(_FACT) == _GONE for one in _attempts(run))
    return "" if is_consumed else path


def _attempts(run: Run) -> Iterator[Attempt]:
    return (attempt for instance in run.instances for attempt in instance.current)


def _has_begun(run: Run) -> bool:
    checked = (instance for instance in run.instances if instance.plan.kind in _CHECKED)
    return any(attempt.started_at_ms is not None for instance in checked for attempt in instance.current)


def _has_done_work(run: Run) -> bool:
    """Return whether a skip would hide a half-finished run: a task has succeeded, or has taken the file away."""
    if any(one.facts.get(_FACT) == _GONE for one in _attempts(run)):
        return True
    return any(one.plan.kind is InstanceKind.TASK and one.state is InstanceState.SUCCESS for one in run.instances)


def _differs(file: File, bundle: Bundle) -> bool:
    event = bundle.params[EVENT]
    assert isinstance(event, dict)
    return event_body(file) | {"path": event["path"]} != event


def _is_later(file: File, bundle: Bundle) -> bool:
    """Return whether a file can be a later version than the event's, and not some other file on another host."""
    event = bundle.params[EVENT]
    assert isinstance(event, dict)
    with suppress(TypeError, ValueError):
        return file.unchanged_since_s >= datetime.fromisoformat(event["modified"]).timestamp() - 0.001
    return False


def _skip(path: str) -> Obstacle:
    message = f"{shown(path)} has changed since its event; the new version gets a run of its own"
    return Obstacle(Reason.CONDITION, message, {_FACT: _REPLACED})
