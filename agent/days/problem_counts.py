"""Cached counts for the metrics, of the kinds of problems that a census does not have."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Mapping
from typing import Final

from agent.days.findings import Findings
from agent.days.problems.problems import PATIENCE_S, Basis, Kept
from agent.service.context import Context
from agent.util.clock import loop_time

log: Final = logging.getLogger("agent.service.problem_counts")

REUSE_FACTOR: Final = 100  # counting takes at most 1 % of a processor
AGE_MAX_S: Final = 600.0  # the end of a schedule comes closer even if the table does not change


class ProblemCounts:
    """The counts of one agent. An agent that nobody scrapes never counts."""

    def __init__(self, context: Context, findings: Findings) -> None:
        self._context = context
        self._findings = findings
        self._kept: Kept[Mapping[str, int]] | None = None
        self._counting: asyncio.Task[None] | None = None

    async def read(self) -> Mapping[str, int]:
        """Return the latest counts by kind. A slow recount continues in the background, for a later call."""
        is_counting = self._counting is not None and not self._counting.done()
        if not is_counting and self._is_outdated():
            self._counting = asyncio.create_task(self._count(), name="problem counts")
            await asyncio.wait([self._counting], timeout=PATIENCE_S)
        return {} if self._kept is None else self._kept.result

    def _is_outdated(self) -> bool:
        kept = self._kept
        if kept is None:
            return True
        age_s = loop_time() - kept.at_s
        has_changed = kept.basis.log_index != self._context.replica.applied_index
        return age_s > AGE_MAX_S or (has_changed and age_s >= REUSE_FACTOR * kept.took_s)

    async def _count(self) -> None:
        index = self._context.replica.applied_index
        began_s = time.thread_time()
        try:
            counts = await self._findings.counts_beyond_census(index)
        except Exception:  # the other metrics must still be served
            log.exception("problems cannot be counted")
            self._kept = None
        else:
            self._kept = Kept(counts, Basis(index), loop_time(), time.thread_time() - began_s)
