"""The last line that a failed run has written: it often says why, where an exit code does not."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Iterable
from typing import Final, Literal

from aiohttp import web

from agent.api.context import ApiContext
from agent.api.routes.logs import last_lines
from agent.errors import Refusal
from agent.runtable.rows.model import Run
from agent.service.board.overview import first_failed
from agent.store.errors import LogsError

log = logging.getLogger(__name__)

PATIENCE_S: Final = 0.5  # a response waits no longer for the output of other agents
READ_S: Final = 20.0
KEPT_MAX: Final = 2000  # lines in memory
LENGTH_MAX: Final = 300  # characters
AT_ONCE: Final = 4
Key = tuple[str, int | None]  # a run and its end: it may run again
_ESCAPE: Final = re.compile(r"\x1b\[[0-9;?]*[ -/]*[@-~]|\x1b.|[\x00-\x08\x0b-\x1f\x7f]")


class LastLines:
    """The lines. Each is read once, because the output of an ended attempt does not change."""

    def __init__(self, context: ApiContext) -> None:
        self._context = context
        self._known: dict[Key, str] = {}
        self._reading: dict[Key, asyncio.Task[None]] = {}
        self._places = asyncio.Semaphore(AT_ONCE)

    async def of(self, runs: Iterable[Run]) -> dict[str, str]:
        """Return the known lines by run. Those that are not read in PATIENCE_S are there next time."""
        wanted = {(run.id, run.finished_at_ms): run for run in runs}
        for key, run in wanted.items():
            if key not in self._reading and key not in self._known:
                self._reading[key] = asyncio.create_task(self._read(key, run), name=f"last line of {run.id}")
        reading = [self._reading[key] for key in wanted if key in self._reading]
        if reading:
            await asyncio.wait(reading, timeout=PATIENCE_S)
        return {key[0]: self._known[key] for key in wanted if key in self._known}

    async def _read(self, key: Key, run: Run) -> None:
        line, failed = "", first_failed(run)
        try:
            if failed is not None and failed.last is not None:
                async with self._places, asyncio.timeout(READ_S):
                    line = await self._line(run, failed.plan.name, failed.last.number)
        except (Refusal, LogsError, OSError, TimeoutError) as error:
            log.debug("a last line is not available", extra={"run": run.id, "error": str(error)})
        finally:
            del self._reading[key]
        while len(self._known) >= KEPT_MAX:
            del self._known[next(iter(self._known))]
        self._known[key] = line

    async def _line(self, run: Run, instance: str, number: int) -> str:
        streams: tuple[Literal["stderr", "stdout"], ...] = ("stderr", "stdout")
        for stream in streams:
            text = await last_lines(self._context, run, instance, number, stream)
            lines = [_ESCAPE.sub("", line).strip() for line in text.splitlines()]
            if found := next(filter(None, reversed(lines)), ""):
                return found[:LENGTH_MAX]
        return ""


LAST_LINES: Final = web.AppKey("last_lines", LastLines)
