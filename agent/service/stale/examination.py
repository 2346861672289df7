"""The examination of the queued results of ticks. It decides which ticks become stale, and which are fresh again.

Results are examined in their order. A tick is stale if its inputs are stale, or have changed since its run read them
(`tick_links.py`). If the run has changed data, the downstream ticks with data become stale. A downstream tick is
skipped if its own result comes later in the queue, so a delay of the examination does not change the outcome.

The *roots* of a stale tick are the jobs whose changes have made it stale.
"""

from __future__ import annotations

import logging
from bisect import bisect_right
from collections.abc import Collection, Iterator, Sequence
from functools import partial
from itertools import takewhile
from typing import Final

from msgspec.structs import replace

from agent.jobspec.reads import reads
from agent.jobspec.revisions import kept_through_ms
from agent.lineage import job_links
from agent.lineage.builds import changed_inputs, newest_tick
from agent.lineage.changes import (
    PARTLY_WRITTEN,
    can_be_stale,
    has_data,
    is_undated,
    may_have_forgotten,
)
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import NEVER, FinishedRow, Origin
from agent.runtable.rows.tick_rows import FOR_EVER, WROTE, Ranges, Span, StaleEdit, TickRecord, TickResult, TickState
from agent.runtable.runs import past
from agent.runtable.runs.gates import TICKS_MAX
from agent.runtable.table import Table
from agent.runtable.ticks import job_names, stale_ticks
from agent.runtable.ticks.tick_data import changed_at
from agent.runtable.ticks.tick_runs import counting_run
from agent.service.stale.tick_links import Cause, JobSpan, ReadJob, TickLinks, job_of, parts

log = logging.getLogger(__name__)

_NO_RECORD: Final = TickRecord()


class Examination:
    """One pass over the queue. It changes no row.

    Attributes:
        through: the number of the last result that was examined.
        edits: the changes to the stale ticks, in order.
        matters: whether a result has touched stale ticks. If so, a second examination could undo a dismissal.
    """

    def __init__(self, table: Table, read: ReadJob, after: int) -> None:
        """Begin after the result with this number."""
        self._table = table
        self._links = TickLinks(table, read)
        self._present = self._links
        self._released = TickLinks(table, read, all_rules=False)
        self.through = self._listed = after
        self.edits: list[StaleEdit] = []
        self.matters = False
        self._edited: dict[str, TickRecord] = {}  # only their stale ticks count
        self._later: dict[str, dict[int, TickResult]] = {}  # results that will be judged, by job and number
        self._bare_ms: dict[str, int] = {}  # after this time a job has no data, except what `_later` will judge

    async def examine_next(self) -> bool:
        """Examine one more result. Return False if there is none, or another agent was faster. Raises BlobError."""
        result = self._table.rows.results.get(self.through + 1)
        if result is None:
            return False
        key = self._key(result)
        # A result from before an upgrade is judged by the earlier rules, so that the upgrade makes no tick stale.
        self._links = self._released if result.is_first is None else self._present
        self._list_results()
        self._later.get(key, {}).pop(self.through + 1, None)
        self._bare_ms[key] = max(self._bare_ms.get(key, FOR_EVER), result.tick_ms)
        try:
            await self._examine(key, result)
        except ValueError as error:  # such as a former time zone that this host does not know
            log.warning(
                "the stale downstream ticks of a job cannot be computed", extra={"job": key, "error": str(error)}
            )
        self.through += 1
        return True

    async def _examine(self, key: str, result: TickResult) -> None:
        if result.tick_ms == NEVER and result.outdated_since is not None:
            await self.outdate(key, result.outdated_since, result.at_ms)
            return
        before = self._roots(key, (result.tick_ms,))
        now = await self._judge(key, result, before) if key in self._table.rows.records else []
        if not result.changed:
            roots = [root for root in now if root not in before]
        else:  # the repair of a stale tick is no new cause
            roots = [*(before if before and result.read_index else (key,)), *now]
        if roots:
            visit = partial(self._reach, list(dict.fromkeys(roots)), imported=result.changed and result.fresh)
            span = JobSpan(key, result.tick_ms - 1, result.tick_ms)
            await self._links.walk([span], self._has_data_after, visit, self._cause(key, result, stale=bool(before)))

    def _cause(self, key: str, result: TickResult, *, stale: bool) -> Cause:
        if not result.changed:
            return Cause.STALE
        if result.is_first:
            return Cause.NEW
        is_marked = self._table.rows.records.get(key, _NO_RECORD).states.at(result.tick_ms) is TickState.MARKED_FAILED
        return Cause.RENEWED if stale and not is_marked else Cause.CHANGED

    def _key(self, result: TickResult) -> str:
        return job_names.known_as(self._table, result.key, result.at_ms)

    def _list_results(self) -> None:
        """Note the results that have been queued meanwhile."""
        rows = self._table.rows
        for number in range(self._listed + 1, rows.results_count + 1):
            result = rows.results.get(number)
            if result is not None and (result.read_index or result.fresh):
                self._later.setdefault(self._key(result), {})[number] = result
        self._listed = rows.results_count

    # -- a new revision ----------------------------------------------------------------------------------------------

    async def outdate(self, key: str, since: str, through_ms: int) -> dict[str, Ranges]:
        """Make a job's ticks since a date and their readers stale. Return all by job, including those already stale."""
        found: dict[str, Ranges] = {}

        async def visit(span: JobSpan) -> list[tuple[int, int]]:
            reached = await self._reached(span)
            for ticks in reached:
                await self._mark(ticks, [key])
                if (first_ms := max(ticks.after_ms, await self._superseded_ms(span.key))) < ticks.through_ms:
                    stale = Span(first_ms, ticks.through_ms, TickState.STALE)
                    found[span.key] = found.get(span.key, Ranges()).put(stale)
            return [ticks[1:] for ticks in reached]

        if (job := await self._links.job(key)) is not None:
            starts: list[JobSpan] = []
            for name, each in {key: job, **await self._links.readers_of_build(key)}.items():
                reached = await visit(JobSpan(name, kept_through_ms(each.own.timeline, since), through_ms))
                starts += (JobSpan(name, *span) for span in reached)
            await self._links.walk(starts, self._has_data_after, visit)
        return found

    async def _is_outdated(self, key: str, result: TickResult) -> bool:
        """Return whether the run of a result has another revision than its tick needs."""
        if result.outdated_since is None or (job := await self._links.job(key)) is None:
            return False
        return result.tick_ms > kept_through_ms(job.own.timeline, result.outdated_since)

    # -- the tick of a result ----------------------------------------------------------------------------------------

    async def _judge(self, key: str, result: TickResult, before: Collection[str]) -> list[str]:
        """Decide whether the tick of a result is stale. Return the roots that the inputs of its run give it."""
        roots = await self._causes(key, result, stale=bool(before)) if result.read_index else []
        has_run = result.fresh or (result.changed and result.read_index > 0)
        if not roots and not self._stale(key).stale.ends:
            return roots
        job = await self._links.job(key)
        previous_ms = None if job is None else job.own.timeline.previous_ms(result.tick_ms)
        span = JobSpan(key, result.after_ms if previous_ms is None else previous_ms, result.tick_ms)
        if has_run and set(before) - set(roots):
            self._edit(StaleEdit(*span))
        await self._mark(span, roots)
        if result.changed:
            self._edit(StaleEdit(key, NEVER, await self._superseded_ms(key)))
        if result.changed and result.read_index and job_links.is_written_build(self._table, job_of(key)):
            await self._refresh_newest(key, result)
        return roots

    async def _refresh_newest(self, key: str, result: TickResult) -> None:
        """Make a build's newest tick fresh, if the run of an older tick has rebuilt the tables from current inputs."""
        job = await self._links.job(key)
        states = self._table.rows.records[key].states
        newest_ms = (job and newest_tick(self._table, job_of(key), job.own.timeline)) or NEVER
        is_older = newest_ms > result.tick_ms and states.at(result.tick_ms) is TickState.SUCCESS
        if is_older and not await self._causes(key, replace(result, tick_ms=newest_ms), stale=True):
            self._edit(StaleEdit(key, NEVER, newest_ms))

    async def _causes(self, key: str, result: TickResult, *, stale: bool) -> list[str]:
        """Return the roots of a result's stale inputs, and the jobs whose data has changed since its run read it."""
        table = self._table
        roots = [key] if await self._is_outdated(key, result) else []
        in_doubt = result.resumed and result.changed and may_have_forgotten(table, result.read_index, stale=stale)
        inputs: list[tuple[JobKey, Sequence[int]]] = []
        changed: list[JobKey] = []
        if (in_doubt or self._may_be_stale(key, result)) and (job := await self._links.job(key)) is not None:
            jobs = {one for one in (*job.links, *job.behind) if in_doubt or self._stale("/".join(one)).stale.ends}
            found = reads(job, result.tick_ms, TICKS_MAX, jobs - job.builds.keys()) if jobs else ()
            inputs += ((read.job, read.ticks) for read in found)
            changed += changed_inputs(table, job, result.tick_ms, result.read_index)
        if before := await self._past(key, result):
            inputs.append((job_of(key), before))
            changed += [job_of(key)] if changed_at(table, job_of(key), before) > result.read_index else []
        for upstream, ticks in inputs:
            roots += self._roots("/".join(upstream), ticks)
            if in_doubt and any(is_undated(table, upstream, tick_ms) for tick_ms in ticks):
                changed.append(upstream)  # the time of its last change is unknown, so assume that it was later
        return list(dict.fromkeys((*roots, *map("/".join, changed))))

    def _may_be_stale(self, key: str, result: TickResult) -> bool:
        """Return whether an input of a result can be stale or changed. This quick check reads no spec."""
        table = self._table
        return any(
            table.changed.get(upstream, 0) > result.read_index
            or self._stale("/".join(upstream)).stale.ends
            or job_links.may_be_build(table, upstream)
            for upstream in job_links.upstreams(table, job_of(key))
        )

    async def _past(self, key: str, result: TickResult) -> tuple[int, ...]:
        """Return the earlier tick of its own job that the tick of a result builds on, if there is one."""
        previous_ms: int | None = result.after_ms
        if previous_ms == result.tick_ms - 1 and past.is_needed(self._table, key):  # its run knew no tick before it
            job = await self._links.job(key)
            previous_ms = None if job is None else job.own.timeline.previous_ms(result.tick_ms)
        return tuple(gate.ticks_ms[0] for gate in past.as_input(self._table, *job_of(key), previous_ms))

    # -- the ticks below it ------------------------------------------------------------------------------------------

    def _has_data_after(self, key: str, after_ms: int) -> bool:
        """Return whether a job has ticks with data after a time. Usually it has none."""
        if after_ms >= self._bare_ms.get(key, FOR_EVER):
            return False
        states = self._table.rows.records.get(key, _NO_RECORD).states
        spans = takewhile(lambda span: span.through_ms > after_ms, states.back_from(FOR_EVER))
        if any(self._with_data(JobSpan(key, max(after_ms, span.after_ms), span.through_ms)).ends for span in spans):
            return True
        self._bare_ms[key] = after_ms
        return False

    def _with_data(self, span: JobSpan) -> Ranges:
        """Return the ticks whose task has done work, and that no later result will judge."""
        table = self._table
        found = Ranges()
        job = job_of(span.key)
        for after_ms, through_ms, state in table.rows.records.get(span.key, _NO_RECORD).states.within(*span[1:]):
            if not can_be_stale(table, span.key, state):
                continue
            if state in WROTE:
                found = found.put(Span(after_ms, through_ms, TickState.STALE))
            if state not in PARTLY_WRITTEN:
                continue
            for at_ms in table.past.within(job, after_ms, through_ms):
                if has_data(table, job, at_ms, state):
                    found = found.put(Span(at_ms - 1, at_ms, TickState.STALE))
        self._list_results()
        if found.ends:
            for result in self._later.get(span.key, {}).values():
                if result.tick_ms > span.after_ms and result.after_ms < span.through_ms:
                    found = found.put(Span(result.after_ms, result.tick_ms, TickState.NONE))
        return found

    def _ended(self, span: JobSpan) -> Iterator[tuple[Span, FinishedRow]]:
        """Yield the ticks whose newest run has ended and is known, each with the millisecond of the tick."""
        job = job_of(span.key)
        for tick_ms in self._table.past.within(job, span.after_ms, span.through_ms):
            _run_id, row = counting_run(self._table, *job, tick_ms) or ("", None)
            if isinstance(row, FinishedRow):
                yield Span(tick_ms - 1, tick_ms, TickState.STALE), row

    async def _reach(self, roots: Sequence[str], span: JobSpan, *, imported: bool) -> list[tuple[int, int]]:
        """Make the ticks with data in a span stale. Return the spans that these roots had not made stale before."""
        return [new for ticks in await self._reached(span, imported=imported) for new in await self._mark(ticks, roots)]

    async def _reached(self, span: JobSpan, *, imported: bool = False) -> list[JobSpan]:
        """Return the ticks with data in a span. Each returned span begins right after the previous tick.

        imported: the cause is an import. The order of two imports says nothing about that of their runs.
        """
        job = await self._links.job(span.key)
        assert job is not None
        timeline = job.own.timeline
        ticks = self._with_data(span)
        if imported:
            for own, row in self._ended(span):
                ticks = ticks.put(own._replace(state=TickState.NONE)) if row.origin is Origin.EXTERNAL else ticks
        return [
            JobSpan(span.key, timeline.previous_ms(bounds[0]) or part[0], bounds[1])
            for part in parts(ticks, span.after_ms, span.through_ms)
            if (bounds := timeline.bounds(*part)) is not None
        ]

    async def _mark(self, span: JobSpan, roots: Sequence[str]) -> list[tuple[int, int]]:
        """Make ticks stale, except those that a later success has replaced. Return the spans that get a new root."""
        if not roots:
            return []
        self.matters = True
        first_ms = max(span.after_ms, await self._superseded_ms(span.key))
        new = Ranges()
        for root in roots:
            known = next((each.ticks for each in self._stale(span.key).stale_by if each.root == root), Ranges())
            for part in parts(known, span.after_ms, span.through_ms, inside=False):
                new = new.put(Span(*part, TickState.STALE))
            self._edit(StaleEdit(span.key, first_ms, span.through_ms, root, stale=True))
        return list(parts(new, span.after_ms, span.through_ms))

    async def _superseded_ms(self, key: str) -> int:
        """Return the time up to which a later success has replaced the data of a job; NEVER = it needs all ticks."""
        job = await self._links.job(key)
        if job is None or not job.own.latest:
            return NEVER
        newest_ms = newest_tick(self._table, job_of(key), job.own.timeline)
        return (newest_ms and job.own.timeline.previous_ms(newest_ms)) or NEVER

    # -- stale ticks, with the edits so far --------------------------------------------------------------------------

    def _stale(self, key: str) -> TickRecord:
        return self._edited.get(key) or self._table.rows.records.get(key, _NO_RECORD)

    def _roots(self, key: str, ticks: Sequence[int]) -> list[str]:
        """Return the jobs because of which any of these ticks is stale. ticks: in order."""

        def has_any(ranges: Ranges) -> bool:
            spans = parts(ranges, ticks[0] - 1, ticks[-1])
            return any(bisect_right(ticks, after_ms) < bisect_right(ticks, last_ms) for after_ms, last_ms in spans)

        return [each.root for each in self._stale(key).stale_by if ticks and has_any(each.ticks)]

    def _edit(self, edit: StaleEdit) -> None:
        old = self._stale(edit.key)
        if edit.after_ms < edit.through_ms and (new := stale_ticks.edited(old, edit)).stale_by != old.stale_by:
            self._edited[edit.key] = new
            self.matters = True
            self.edits.append(edit)
