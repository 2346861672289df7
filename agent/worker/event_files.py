"""The warning about a local file that has changed between its event and the start of a task.

The watcher reports such changes too, but it cannot see a file that the job archives before the next listing.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.file_patterns import is_remote
from agent.jobspec.jobspec import EVENT
from agent.util.threads import Threads
from prime._file_events import event_body
from prime._file_listing import File, local_file

LOOK_S: Final = 2.0  # a network drive can hang, and a warning must not hold up the attempt
_THREADS: Final = 4


class EventFiles:
    """The files of the events whose tasks run as processes on this host."""

    def __init__(self) -> None:
        self._threads = Threads(_THREADS, "event-files")

    async def warnings(self, bundle: Bundle) -> tuple[str, ...]:
        """Return a warning if the file of a run's event no longer has the event's size and time. Raises nothing."""
        files = bundle.job.trigger and bundle.job.trigger.files
        event = bundle.params.get(EVENT)
        if not files or is_remote(files.pattern) or not isinstance(event, dict):
            return ()
        if event.keys() != {"path", "size", "modified"}:  # the job's webhook has sent it
            return ()
        file = await self._look_at(str(event["path"]))
        if file is None or event_body(file) == event:
            return ()
        path = file.path if file.path.isprintable() else ascii(file.path)
        problem = f"{path} has changed since its event, so this run may read a newer or incomplete version"
        return (f"{problem}; check the run's data, and give each delivery a name of its own",)

    async def _look_at(self, path: str) -> File | None:
        """Return a file as it is now, or None if this agent cannot see it. The task reports a missing file itself."""
        with suppress(OSError, ValueError):  # TimeoutError is an OSError
            async with asyncio.timeout(LOOK_S):
                return await self._threads.call(lambda: local_file(path))
        return None
