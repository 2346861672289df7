"""Keeps the stale ticks in the tick records up to date.

The leader does that all the time. Any agent does it before it shows stale ticks, so it never has to ask how far the
leader has come. If two propose the same, the run table takes the first.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from typing import Final
from weakref import ref

from agent.errors import Refusal
from agent.runtable import commands as c
from agent.runtable.handlers.tick_commands import SPANS_MAX
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import Ranges, StaleEdit, TickRecord
from agent.runtable.table import Table
from agent.runtable.ticks import job_names
from agent.runtable.ticks.stale_ticks import examined
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.stale.examination import Examination
from agent.service.stale.tick_links import Cause, JobSpan, TickLinks, parts
from agent.store.errors import BlobError

log = logging.getLogger(__name__)

EDITS_MAX: Final = SPANS_MAX // 20  # in one command, so that applying it takes milliseconds
SLICE: Final = 100  # results before other requests get their turn
KEPT_MAX: Final = 2000  # results without consequence that stay in the queue, which spares entries in the log
KEPT_MS: Final = 600_000
PAUSE_S: Final = 0.5  # between two passes of the leader
RETRY_S: Final = 10.0
CATCH_UP_S: Final = 10.0  # how long a request waits


class StaleTicks:
    """The use cases."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._passed: tuple[ref[Table], int] | None = None  # the results up to this one have no consequence
        self._examining = asyncio.Lock()
        self._failed = False

    async def catch_up(self) -> bool:
        """Let the stale ticks reflect every result that this agent knows. Return False if that fails or takes long."""
        try:
            async with asyncio.timeout(CATCH_UP_S):
                await self._catch_up()
        except (TimeoutError, Refusal, BlobError) as error:
            log.warning("stale ticks are not up to date", extra={"error": str(error) or "it takes too long"})
            return False
        return True

    async def below(self, root: str, after_ms: int, through_ms: int) -> dict[str, list[tuple[int, int]]]:
        """Return the ticks that are stale because of a span of a job, as spans by job. Raises Refusal, BlobError."""
        table = self._context.replica.table
        found = dict[str, Ranges]()

        async def visit(span: JobSpan) -> list[tuple[int, int]]:
            for each in table.rows.records.get(span.key, TickRecord()).stale_by:
                if job_names.meant(table, each.root) != root:
                    continue
                for part in each.ticks.within(*span[1:]):
                    found[span.key] = found.get(span.key, Ranges()).put(part)
            return [span[1:]]

        starts = [JobSpan(root, after_ms, through_ms)]
        links = TickLinks(table, self._catalog.readers().of_job)
        if table.rows.records.get(root, TickRecord()).revisions:  # it can be the root of its own ticks
            starts += (JobSpan(key, after_ms, through_ms) for key in await links.readers_of_build(root))
            for span in starts:
                await visit(span)
        await links.walk(starts, lambda *_span: True, visit, Cause.CHANGED)
        return {key: list(parts(ticks, NEVER, ticks.ends[-1])) for key, ticks in found.items() if ticks.ends}

    async def run_forever(self) -> None:
        """Examine the results of ticks while this agent leads. Ends when cancelled."""
        replica = self._context.replica

        def has_work() -> bool:
            return replica.leads_in_time and self._last() != replica.table.rows.results_count

        while True:
            changed = replica.changed_if(has_work)
            if not has_work():
                await asyncio.shield(changed)
                continue
            await asyncio.sleep(PAUSE_S)
            self._failed = False
            await self.hurry()
            if self._failed:
                await asyncio.wait((replica.leader_changed(),), timeout=RETRY_S)

    async def hurry(self) -> int:
        """Examine the results now, and return the number of the last one that is examined.

        After a failure only `run_forever` tries again.
        """
        try:
            if not self._failed:
                await self._catch_up()
        except (Refusal, BlobError) as error:
            self._failed = True
            log.warning("stale ticks are not up to date", extra={"error": str(error)})
        except Exception:  # the next leader would meet the same result, so it must not stop the agent
            self._failed = True
            log.exception("stale ticks cannot be found")
        return self._last()

    def _last(self) -> int:
        """Return the number of the last result that needs no examination."""
        table = self._context.replica.table
        passed = self._passed[1] if self._passed is not None and self._passed[0]() is table else 0
        return max(passed, examined(table))

    async def _catch_up(self) -> None:
        count = self._context.replica.table.rows.results_count
        while self._last() < min(count, self._context.replica.table.rows.results_count):
            async with self._examining:
                await self._examine(count)

    async def _examine(self, count: int) -> None:
        """Examine results up to a number, or enough for one command, and propose what follows from them."""
        table = self._context.replica.table
        after = examined(table)
        jobs = table.job_changes
        found = Examination(table, self._catalog.readers().of_job, self._last())
        through = found.through
        edits = 0
        while through < count and await found.examine_next() and not (edits and len(found.edits) > EDITS_MAX):
            through = found.through
            edits = len(found.edits)
            if through % SLICE == 0:
                await asyncio.sleep(0)
        oldest = table.rows.results.get(after + 1)
        if oldest is None or (found.matters and table.job_changes != jobs):  # the next pass knows better
            return
        crowded = through - after >= KEPT_MAX or oldest.at_ms < table.rows.time_ms - KEPT_MS
        if found.matters or (crowded and self._context.replica.leads):
            await self._propose(after, through, found.edits[:edits])
        else:
            self._passed = (ref(table), through)

    async def _propose(self, after: int, through: int, edits: Sequence[StaleEdit]) -> None:
        """Propose edits. Only those of a single result can need several commands.

        Its last edits go first. An examination does not go on below a tick that is stale already, so after a failure
        the next one still finds all that are left.
        """
        for first in reversed(range(0, len(edits) or 1, EDITS_MAX)):
            part = tuple(edits[first : first + EDITS_MAX])
            command = c.FoundStale(self._context.now_ms(), after, after if first else through, part)
            applied = await self._context.replica.propose(command)
            if applied.code == "stale":
                return
            if not applied.ok:
                raise Refusal(applied.code, "the run table refuses the stale ticks", 500)
