"""Keeps the stale ticks in the tick records up to date.

The leader does that all the time. Any agent does it before it shows stale ticks, so it never has to ask how far the
leader has come. If two propose the same, the run table takes the first.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from typing import Final, NamedTuple
from weakref import ref

from agent.days.stale.examination import Examination
from agent.days.stale.tick_links import Cause, JobSpan, TickLinks, parts
from agent.errors import Refusal
from agent.lineage.changes import depends_on_past
from agent.lineage.job_keys import job_of, key_meant, path_of, record_of
from agent.lineage.times import TimeSpan
from agent.runtable import commands as c
from agent.runtable.handlers.tick_commands import SPANS_MAX
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import Ranges, StaleEdit, TickState
from agent.runtable.table import Table
from agent.runtable.ticks.stale_ticks import examined
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.store.errors import BlobError

log = logging.getLogger("agent.service.stale.stale_ticks")

EDITS_MAX: Final = SPANS_MAX // 20  # in one command, so that applying it takes milliseconds
SLICE: Final = 100  # results before other requests get their turn
KEPT_MAX: Final = 2000  # results without consequence that stay in the queue, which spares entries in the log
KEPT_MS: Final = 600_000
PAUSE_S: Final = 0.5  # between two passes of the leader
RETRY_S: Final = 10.0
CATCH_UP_S: Final = 10.0  # how long a request waits


class _WithoutEffect(NamedTuple):
    """The number of a result up to which all are examined and had no effect. It holds only for this table object."""

    table: ref[Table]
    through: int


class StaleTicks:
    """The examination of queued results on this agent, as a loop of the leader and on request."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._without_effect: _WithoutEffect | None = None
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

    async def below(self, root_path: str, after_ms: int, through_ms: int) -> dict[str, list[TimeSpan]]:
        """Return by path the ticks that are stale because of a span of one job. Raises Refusal, BlobError.

        A tick record says which job has made a tick stale, but not which of that job's ticks. So if the loads of 3 and
        4 March have changed, only a walk down from 3 March shows which stale reports belong to that day.
        """
        table = self._context.replica.table
        root = job_of(root_path)
        links = TickLinks(table, self._catalog.readers().of_job)
        found: dict[JobKey, Ranges] = {}

        async def collect(span: JobSpan) -> list[TimeSpan]:
            """Add the ticks in a span that `root` has made stale to `found`. The walk continues below all of it."""
            for entry in record_of(table, span.key).stale_by:
                if key_meant(table, entry.root) != root:
                    continue
                for part in entry.ticks.within(span.after_ms, span.through_ms):
                    if part.state is not TickState.NONE:  # a renamed root has an entry for each name
                        found[span.key] = found.get(span.key, Ranges()).put(part)
            return [span.times]

        starts = [JobSpan(root, after_ms, through_ms)]
        if record_of(table, root).revisions:
            # A revision outdates the job's own ticks, and those of its readers if it is a build.
            starts += [JobSpan(key, after_ms, through_ms) for key in await links.readers_of_build(root)]
            for span in starts:
                await collect(span)
        # Only a lookback can have outdated its own ticks. With `depends_on_past`, the walk visits these anyway.
        elif not depends_on_past(table, root):
            await collect(starts[0])
        await links.walk(starts, matters_after=lambda _key, _after_ms: True, visit=collect, cause=Cause.CHANGED)
        return {path_of(key): list(parts(ticks)) for key, ticks in found.items() if not ticks.is_empty}

    async def run_forever(self) -> None:
        """Examine the results of ticks while this agent leads. Ends when cancelled."""
        replica = self._context.replica

        def has_work() -> bool:
            """Return whether this agent leads with a checked clock, and a queued result is not examined yet."""
            return replica.leads_in_time and self._last_examined() != replica.table.rows.results_count

        while True:
            changed = replica.changed_if(has_work)
            if not has_work():
                await asyncio.shield(changed)
                continue
            await asyncio.sleep(PAUSE_S)  # lets results gather for one pass
            self._failed = False
            await self.hurry()
            if self._failed:  # set by `hurry`; wait before the next try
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
        return self._last_examined()

    def _last_examined(self) -> int:
        """Return the number of the last result that has left the queue, or that this agent found to have no effect."""
        table = self._context.replica.table
        known = self._without_effect
        if known is None or known.table() is not table:  # a weak reference; a snapshot can replace the table
            return examined(table)
        return max(known.through, examined(table))

    async def _catch_up(self) -> None:
        """Examine all results that are queued at the time of the call. Raises Refusal, BlobError."""
        replica = self._context.replica
        target = replica.table.rows.results_count
        # A table that is restored meanwhile can have fewer results.
        while self._last_examined() < min(target, replica.table.rows.results_count):
            async with self._examining:
                await self._examine(target)

    async def _examine(self, target: int) -> None:
        """Examine one batch of the results up to the number `target`, and propose the edits that follow from it.

        Results without an effect stay in the queue until they are many or old, which saves entries in the log.
        """
        replica = self._context.replica
        table = replica.table
        after = examined(table)  # the number of the last result that has left the queue
        job_changes_before = table.job_changes
        examination = Examination(table, self._catalog.readers().of_job, self._last_examined())
        through, edits = await _examine_batch(examination, target)

        oldest = table.rows.results.get(after + 1)
        if oldest is None:  # another agent was faster
            return
        # A job was applied meanwhile, so the edits may be wrong. The next pass reads the new jobs.
        if examination.has_touched_stale_ticks and table.job_changes != job_changes_before:
            return

        is_queue_long = through - after >= KEPT_MAX
        is_queue_old = oldest.at_ms < table.rows.time_ms - KEPT_MS
        trims_queue = (is_queue_long or is_queue_old) and replica.leads
        if examination.has_touched_stale_ticks or trims_queue:
            await self._propose(after, through, edits)
        else:
            self._without_effect = _WithoutEffect(ref(table), through)  # only this agent remembers that

    async def _propose(self, after: int, through: int, edits: Sequence[StaleEdit]) -> None:
        """Store the edits that follow from the results numbered `after + 1` to `through`, and dequeue these results.

        The edits of one result can need several commands. The edits furthest downstream then go first, and only the
        last command dequeues the result. After a crash in between, the next examination still finds the remaining
        ticks, although it stops at ticks that are stale already.
        """
        offsets = range(0, max(len(edits), 1), EDITS_MAX)
        for offset in reversed(offsets):
            chunk = tuple(edits[offset : offset + EDITS_MAX])
            dequeue_through = through if offset == 0 else after
            command = c.FoundStale(self._context.now_ms(), after, dequeue_through, chunk)
            applied = await self._context.replica.propose(command)
            if applied.code == "stale":  # another agent was faster
                return
            if not applied.ok:
                raise Refusal(applied.code, "the run table rejected the stale ticks", 500)


async def _examine_batch(examination: Examination, target: int) -> tuple[int, list[StaleEdit]]:
    """Examine results up to the number `target`, while their edits fit into one command.

    Return the number of the last result of the batch, and the edits. The first result with edits always belongs to
    the batch, however many it has.
    """
    through = examination.through
    edit_count = 0
    while through < target:
        if not await examination.examine_next():  # the queue no longer has that result
            break
        if edit_count > 0 and len(examination.edits) > EDITS_MAX:
            break
        through = examination.through
        edit_count = len(examination.edits)
        if through % SLICE == 0:
            await asyncio.sleep(0)  # lets other requests run
    return through, examination.edits[:edit_count]
