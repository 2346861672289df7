"""The examination of the queued results of ticks. It decides which ticks become stale, and which are fresh again.

Results are examined in their order. A tick is stale if its inputs are stale, or have changed since its run read them
(`run_inputs.py`). If the run has changed data, the downstream ticks with data become stale. A downstream tick is
skipped if its own result comes later in the queue, so a delay of the examination does not change the outcome.

The *roots* of a stale tick are the jobs whose changes have made it stale. It has one *cause* for each of them. A
revision or a lookback replaces the earlier cause, so the newer of the two decides whether the tick waits for an
operator.

A new mark is *inherited* at first. `make_final` follows if more than a stale input is its reason
(`inherited_marks.py`).
"""

from __future__ import annotations

import logging
from functools import partial

from msgspec.structs import replace

from agent.days.stale import lookback
from agent.days.stale.candidates import Candidates
from agent.days.stale.draft import Roots, StaleDraft
from agent.days.stale.inherited_marks import InheritedMarks
from agent.days.stale.run_inputs import RunInputs
from agent.days.stale.tick_links import Cause, JobSpan, ReadJob, TickLinks, parts
from agent.jobspec.revisions import kept_through_ms
from agent.lineage import corrections, job_links
from agent.lineage.builds import newest_tick
from agent.lineage.changes import ignores_changes
from agent.lineage.job_keys import has_record, present_key, record_of
from agent.lineage.ledger_rows import Correction
from agent.lineage.times import TimeSpan
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import Ranges, Span, StaleCause, StaleEdit, TickResult, TickState
from agent.runtable.table import Table
from agent.util.time_sets import Periods, union

log = logging.getLogger("agent.service.stale.examination")


class Examination:
    """One pass over the queue of results. It changes no row.

    Attributes:
        through: the number of the last result that was examined.
    """

    def __init__(self, table: Table, read: ReadJob, after: int) -> None:
        """Begin after the result with this number."""
        self._table = table
        self._present_links = TickLinks(table, read)
        self._links_without_builds = TickLinks(table, read, all_rules=False)
        self._links = self._present_links  # those that hold for the result under examination
        self._draft = StaleDraft(table)
        self._candidates = Candidates(table, after)
        self._inherited = InheritedMarks(table, self._present_links, self._draft, self._candidates)
        self._has_made_stale = False
        self.through = after

    @property
    def edits(self) -> list[StaleEdit]:
        """The changes of the stale ticks that follow from the examined results, in order."""
        return self._draft.edits

    @property
    def has_touched_stale_ticks(self) -> bool:
        """Whether a result has touched stale ticks, even ticks that were stale already.

        Such a result must leave the queue. A second examination would undo an operator's dismissal of these ticks.
        """
        return self._has_made_stale or bool(self.edits)

    async def examine_next(self) -> bool:
        """Examine one more result. Return False if there is none, or another agent was faster. Raises BlobError."""
        number = self.through + 1
        result = self._table.rows.results.get(number)
        if result is None:
            return False
        key = present_key(self._table, result.key, result.at_ms)

        # A result from before an upgrade is judged by the earlier rules, so that the upgrade makes no tick stale.
        predates_builds = result.is_first is None  # only earlier releases leave this field unset
        self._links = self._links_without_builds if predates_builds else self._present_links

        self._candidates.advance_to(number, key, result)
        try:
            if result.tick_ms == NEVER and result.outdated_since is not None:  # no run, but a new revision
                await self.outdate(key, result.outdated_since, result.at_ms)
            elif result.restated:  # no run, but a dbt job has corrected models
                await self._examine_corrections(key, result)
            elif result.lost_input:  # no run, but a key that these ticks read was forgotten
                await self._outdate_own(JobSpan(key, result.after_ms, result.tick_ms), StaleCause.FORGOTTEN_KEY)
            elif result.half_written:  # a manual run that has failed
                await self._outdate_own(JobSpan(key, result.after_ms, result.tick_ms), StaleCause.FAILED_RUN)
            elif result.rewritten:  # a run without a tick, such as a manual one
                await self._outdate_rewritten(JobSpan(key, result.after_ms, result.tick_ms))
            else:
                await self._examine_run(key, result)
            await self._inherited.end_result()
        except ValueError as error:  # such as a former time zone that this host does not know
            details = {"job": result.key, "error": str(error)}
            log.warning("the stale downstream ticks of a job cannot be computed", extra=details)
        self.through = number
        return True

    # -- a new revision ----------------------------------------------------------------------------------------------

    async def outdate(self, key: JobKey, since: str, through_ms: int) -> dict[JobKey, Periods]:
        """Make the ticks stale that a new revision of a job outdates, and all ticks that have read them.

        Args:
            key: the job. If it is a build, the revision also outdates its readers' ticks of the same period.
            since: the date of the first outdated tick, or "" for all ticks.
            through_ms: the time of the revision.

        Returns:
            These ticks by job, including those that were stale before.
        """
        job = await self._links.job(key)
        if job is None:
            return {}
        is_future_key = job.own.timeline.limits is not None and job.own.timeline.latest_ms(through_ms) is None
        if is_future_key and not record_of(self._table, key).builds:  # nobody has read its data
            return {}
        found: dict[JobKey, Periods] = {}

        async def visit(span: JobSpan) -> list[TimeSpan]:
            """Make the ticks with data in a span stale, add them to `found`, and return them."""
            with_data = await self._candidates_in(span)
            for ticks in with_data:
                await self._make_stale(ticks, {key: StaleCause.REVISION}, replaces=True)
                # `found` omits the ticks whose data a later success has replaced.
                after_ms = max(ticks.after_ms, await self._superseded_ms(span.key))
                if after_ms < ticks.through_ms:
                    found[span.key] = union(found.get(span.key, ()), [(after_ms, ticks.through_ms)])
            return [ticks.times for ticks in with_data]

        revised_jobs = {key: job} | await self._links.readers_of_build(key)
        starts: list[JobSpan] = []
        for revised_key, revised in revised_jobs.items():
            kept_ms = kept_through_ms(revised.own.timeline, since)
            outdated = await visit(JobSpan(revised_key, kept_ms, through_ms))
            starts += [JobSpan(revised_key, *times) for times in outdated]
            self._draft.make_final(revised_key, kept_ms, through_ms)
        await self._links.walk(starts, self._candidates.any_after, visit)
        return found

    async def _outdate_own(self, span: JobSpan, cause: StaleCause) -> None:
        """Make some ticks and their readers stale, with their own job as the root."""
        if await self._links.job(span.key) is not None:
            await self._outdate_with_readers([span], {span.key: cause})

    async def _outdate_rewritten(self, span: JobSpan) -> None:
        """Make the readers of some ticks stale. The ticks themselves stay as fresh or stale as they are."""
        visit = partial(self._make_candidates_stale, roots={span.key: StaleCause.INPUT})
        await self._links.walk([span], self._candidates.any_after, visit, Cause.CHANGED)
        await self._inherited.make_readers_final(span, Cause.CHANGED)

    async def _outdate_with_readers(self, spans: list[JobSpan], roots: Roots) -> None:
        """Give some ticks a final stale mark, and make their readers stale."""
        visit = partial(self._make_candidates_stale, roots=roots)
        starts = []
        for span in spans:
            starts += [JobSpan(span.key, *times) for times in await visit(span)]
            self._draft.make_final(*span)
        await self._links.walk(starts, self._candidates.any_after, visit)

    # -- corrected dbt models ----------------------------------------------------------------------------------------

    async def _examine_corrections(self, key: JobKey, result: TickResult) -> None:
        """Make the ticks stale that have read the models which a dbt job has corrected, and their readers."""
        # `restated` is the log index of the corrections that this result announces.
        in_ledger = corrections.corrections_of(self._table, key)
        since_then = [one for one in in_ledger if one.index >= result.restated]
        # Take the oldest of these. Their index is higher if the ledger has merged them into later ones.
        announced = [one for one in since_then if one.index == since_then[0].index]
        readers = [span for correction in announced for span in await self._readers_of(key, correction, result.at_ms)]
        await self._outdate_with_readers(readers, {key: StaleCause.CORRECTION})

    async def _readers_of(self, key: JobKey, correction: Correction, until_ms: int) -> list[JobSpan]:
        """Return the ticks that read the tables and days of a correction, directly or through builds."""
        readers = {}
        for below in job_links.downstreams(self._table, key):
            job = await self._links.job(below)
            if job is not None and corrections.concerns(self._table, correction, below):
                readers[below] = job
                readers |= await self._links.readers_of_build(below)  # empty unless that job is a build
        spans = []
        for reader_key, job in readers.items():
            for after_ms, through_ms in corrections.spans_of_days(job.own, correction.days, until_ms):
                spans.append(JobSpan(reader_key, after_ms, through_ms))
        return spans

    # -- the end of a run --------------------------------------------------------------------------------------------

    async def _examine_run(self, key: JobKey, result: TickResult) -> None:
        """Decide whether the tick of a finished run is stale, and make the ticks stale that have read its old data.

        The roots of a stale tick are the jobs whose changes have made it stale.
        """
        old_roots = self._draft.roots(key, (result.tick_ms,))
        new_roots = await self._judge_own_tick(key, result, old_roots)
        if result.unchanged_since:
            await self._follow_unchanged(key, result, old_roots, new_roots)
            return
        roots = _roots_for_readers(key, result, old_roots, new_roots)
        was_stale = bool(old_roots)
        if roots:  # the run has changed data, or its tick has a new root
            await self._outdate_readers(key, result, roots, was_stale=was_stale)
        tick = JobSpan(key, result.tick_ms - 1, result.tick_ms)
        if result.changed:
            await self._inherited.make_readers_final(tick, self._cause(key, result, was_stale=was_stale))
        elif result.fresh:  # it now skips, and may have had rows
            await self._inherited.make_readers_final(tick, Cause.RENEWED)
        # In a job with `lookback`, the first data or skip of a tick also outdates the ticks just before it.
        if lookback.looks_back(self._table, key, result, was_stale=was_stale):
            await self._outdate_lookback(key, result.tick_ms)

    async def _follow_unchanged(self, key: JobKey, result: TickResult, old_roots: Roots, new_roots: Roots) -> None:
        """Make the readers stale that have overlapped an unchanged run, and clear the others if its tick is fresh."""
        as_before = replace(result, changed=False)
        if roots := _roots_for_readers(key, as_before, old_roots, new_roots):
            await self._outdate_readers(key, as_before, roots, was_stale=bool(old_roots))
        if result.changed:  # it has written its data again, which a mere skip has not
            overlapping = await self._inherited.overlapping_readers(key, result)
            await self._outdate_with_readers(overlapping, _roots_for_readers(key, result, old_roots, new_roots))
        if not new_roots:
            await self._inherited.clear_below(JobSpan(key, result.tick_ms - 1, result.tick_ms))

    async def _outdate_readers(self, key: JobKey, result: TickResult, roots: Roots, *, was_stale: bool) -> None:
        """Make the ticks that have read the tick of a result stale, because of the jobs `roots`."""
        # An import outdates no other import, because the order of two imports says nothing about that of their runs.
        is_import = result.changed and result.fresh  # the result comes from another scheduler
        visit = partial(self._make_candidates_stale, roots=roots, skip_imported=is_import)
        tick = JobSpan(key, result.tick_ms - 1, result.tick_ms)
        cause = self._cause(key, result, was_stale=was_stale)
        await self._links.walk([tick], self._candidates.any_after, visit, cause)

    async def _outdate_lookback(self, key: JobKey, tick_ms: int) -> None:
        """Make the ticks in the lookback of a new tick stale, and their readers. Their root is the job itself.

        With a lookback of three days, the tick of 6 March outdates those of 3 to 5 March, so that they load their late
        rows.
        """
        job = await self._links.job(key)
        if job is None:  # it is no longer applied
            return
        visit = partial(self._make_candidates_stale, roots={key: StaleCause.LOOKBACK}, replaces=True)
        outdated = []
        for earlier_ms in lookback.ticks_to_reload(self._table, key, job.own.timeline, tick_ms):
            newly_stale = await visit(JobSpan(key, earlier_ms - 1, earlier_ms))
            outdated += [JobSpan(key, *times) for times in newly_stale]
            self._draft.make_final(key, job.own.timeline.previous_ms(earlier_ms) or earlier_ms - 1, earlier_ms)
        await self._links.walk(outdated, self._candidates.any_after, visit)

    def _cause(self, key: JobKey, result: TickResult, *, was_stale: bool) -> Cause:
        """Return what a run has done to the data of its tick. That decides which readers it concerns."""
        if not result.changed:  # the data is as before, and has only turned out to be stale
            return Cause.STALE
        if result.is_first:  # the first end of a scheduled run
            return Cause.NEW
        record = record_of(self._table, key)
        if record.states.at(result.tick_ms) is TickState.MARKED_FAILED:  # an operator has declared the data bad
            return Cause.CHANGED
        return Cause.RENEWED if was_stale else Cause.CHANGED  # another run of a stale tick, or of a fresh one

    async def _judge_own_tick(self, key: JobKey, result: TickResult, old_roots: Roots) -> Roots:
        """Make the tick of a finished run stale or fresh, by what the run has read.

        `old_roots` are the jobs because of which it was stale before. Return those because of which this run is stale.
        """
        # A job without ticks, or with `on_stale: ignore`, is never stale.
        if not has_record(self._table, key) or ignores_changes(self._table, key):
            return {}
        has_read = result.read_index > 0  # 0 = its task has done no work, as after a mark
        roots: Roots = {}
        inputs = self._inputs_of(key, result)
        if has_read:
            roots = await inputs.stale_roots(was_stale=bool(old_roots))
        elif result.had_no_key:
            roots = await inputs.overlooked_keys()
        needs_reload = await self._needs_reload(key, result)
        if needs_reload:
            roots[key] = StaleCause.LOOKBACK
        elif await self._is_overtaken(key, result):
            roots.setdefault(key, StaleCause.INPUT)
        if not roots and not self._draft.has_stale_ticks(key):  # nothing can become stale or fresh
            return {}

        span = await self._span_of(key, result)
        has_rewritten = result.changed and has_read
        is_old_data_gone = has_rewritten or result.fresh  # `fresh`: it was skipped, or another scheduler ran it
        settled_roots = old_roots.items() - roots.items()
        if is_old_data_gone and settled_roots:
            # Drops all roots; the remaining ones return below.
            self._draft.make_fresh(key, span.after_ms, span.through_ms)
        await self._make_stale(span, roots)
        if inputs.is_final or needs_reload:
            self._draft.make_final(*span)

        if result.changed:  # if the job needs only its latest tick, the earlier ones no longer count
            superseded_ms = await self._superseded_ms(key)
            for stale in self._draft.stale_parts(key, superseded_ms):
                self._inherited.note_superseded(stale)
            self._draft.make_fresh(key, NEVER, superseded_ms)
        # With `needs_ticks: latest`, the run of an older tick also rebuilds the data of the newest one.
        if has_rewritten and job_links.is_written_build(self._table, key):
            await self._refresh_newest_build(key, result)
        return roots

    async def _needs_reload(self, key: JobKey, result: TickResult) -> bool:
        """Return whether a run of a job with `lookback` began too early to count as the reload for a newer tick."""
        if not result.read_ms or not lookback.length_ms(self._table, key):
            return False
        job = await self._links.job(key)
        if job is None:  # it is no longer applied
            return False
        return lookback.has_outdated(self._table, key, job.own.timeline, result.tick_ms, result.read_ms)

    async def _is_overtaken(self, key: JobKey, result: TickResult) -> bool:
        """Return whether a run has overwritten days that a later tick of its rolling window has loaded since."""
        if not (result.changed and result.read_ms):
            return False
        since_ms = max(result.tick_ms, result.read_ms)
        if not self._table.past.within(key, since_ms, result.at_ms):  # the usual case, which loads no spec
            return False
        job = await self._links.job(key)
        return job is not None and lookback.is_overtaken(self._table, key, job.own, result.tick_ms, result.read_ms)

    async def _refresh_newest_build(self, key: JobKey, result: TickResult) -> None:
        """Make a build's newest tick fresh, if the run of an older tick has rebuilt the tables from current inputs.

        On 6 March, a replay of the build of 1 March does the same work as another run of the build of 6 March.
        """
        job = await self._links.job(key)
        if job is None:  # it is no longer applied
            return
        if record_of(self._table, key).states.at(result.tick_ms) is not TickState.SUCCESS:
            return
        newest_ms = newest_tick(self._table, key, job.own.timeline)
        if newest_ms is None or newest_ms <= result.tick_ms:  # no later tick has succeeded
            return
        as_newest = replace(result, tick_ms=newest_ms)  # judge what it has read as if it were a run of that tick
        outdated_by = await self._inputs_of(key, as_newest).stale_roots(was_stale=True)
        if not outdated_by:
            self._draft.make_fresh(key, NEVER, newest_ms)

    def _inputs_of(self, key: JobKey, result: TickResult) -> RunInputs:
        """Return the check of what a finished run has read. It sees the edits of this examination."""
        return RunInputs(self._table, self._links, self._draft, key, result)

    async def _span_of(self, key: JobKey, result: TickResult) -> JobSpan:
        """Return the span that stands for the tick of a result: the time since the previous tick of its job."""
        job = await self._links.job(key)
        previous_ms = None if job is None else job.own.timeline.previous_ms(result.tick_ms)
        if previous_ms is None:  # the job or its tick no longer exists
            previous_ms = result.after_ms
        return JobSpan(key, previous_ms, result.tick_ms)

    # -- making ticks stale ------------------------------------------------------------------------------------------

    async def _candidates_in(self, span: JobSpan, *, skip_imported: bool = False) -> list[JobSpan]:
        """Return the ticks in a span of an applied job that have data, and so can become stale."""
        job = await self._links.job(span.key)
        assert job is not None
        return self._candidates.within(span, job.own.timeline, skip_imported=skip_imported)

    async def _make_candidates_stale(
        self, span: JobSpan, roots: Roots, *, skip_imported: bool = False, replaces: bool = False
    ) -> list[TimeSpan]:
        """Make the ticks with data in a span stale, as `_make_stale` does. Return those that have changed."""
        newly_stale = []
        for ticks in await self._candidates_in(span, skip_imported=skip_imported):
            newly_stale += await self._make_stale(ticks, roots, replaces=replaces)
        return newly_stale

    async def _make_stale(self, span: JobSpan, roots: Roots, *, replaces: bool = False) -> list[TimeSpan]:
        """Make a span of ticks stale because of the jobs `roots`. Return the parts that get a new root or cause.

        Ticks whose data a later success has replaced stay fresh. They are returned too, because of their readers.

        Args:
            replaces: ticks that have one of these roots already get its new cause. Else they keep theirs.
        """
        if not roots:
            return []
        self._has_made_stale = True
        superseded_ms = await self._superseded_ms(span.key)
        inherited = self._inherited.are_kept_by(span.key)
        self._inherited.note_superseded(span._replace(through_ms=min(span.through_ms, superseded_ms)))
        newly_stale = Ranges()
        for root, cause in roots.items():
            already_stale = self._draft.stale_because_of(span.key, root, cause if replaces else None)
            for after_ms, through_ms in parts(already_stale, span.after_ms, span.through_ms, inside=False):
                newly_stale = newly_stale.put(Span(after_ms, through_ms, TickState.STALE))
                marked = JobSpan(span.key, max(after_ms, superseded_ms), through_ms)
                self._draft.make_stale(marked, root, cause, inherited=inherited)
        return list(parts(newly_stale, span.after_ms, span.through_ms))

    async def _superseded_ms(self, key: JobKey) -> int:
        """Return the last tick of a job whose data a later success has replaced, or NEVER.

        If a daily job with `needs_ticks: latest` has succeeded on 6 March, that is the tick of 5 March.
        """
        job = await self._links.job(key)
        if job is None or not job.own.latest:
            return NEVER
        newest_ms = newest_tick(self._table, key, job.own.timeline)
        if not newest_ms:
            return NEVER
        return job.own.timeline.previous_ms(newest_ms) or NEVER


def _roots_for_readers(key: JobKey, result: TickResult, old_roots: Roots, new_roots: Roots) -> Roots:
    """Return the jobs because of which the readers of a tick become stale, now that a run of it has ended.

    Args:
        key: the job of the tick.
        result: the end of the run.
        old_roots: the jobs because of which the tick was stale before the run.
        new_roots: the jobs because of which the run itself is stale.
    """
    if not result.changed:  # the data is as before, and the readers have the old roots already
        return {root: cause for root, cause in new_roots.items() if root not in old_roots}
    # The index is 0 if no task has worked, as after a mark.
    is_repair_of_stale_tick = bool(old_roots) and result.read_index > 0
    if is_repair_of_stale_tick:  # it only passes an earlier change on
        return old_roots | new_roots
    return {key: StaleCause.INPUT} | new_roots
