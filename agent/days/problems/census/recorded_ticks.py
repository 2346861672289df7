"""What the tick record of a job says: which ticks have no success, which are closed, and which are stale.

A tick without a success is *closed* if it needs no repair. Either an operator has dismissed it, or a later success has
superseded it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from agent.days.problems.census.job_needs import Needs
from agent.days.problems.census.open_kinds import KIND_BY_ENDED_STATE, OpenKind, OpenTicks, as_open
from agent.days.problems.tick_ranges import FIRST_MS, UNFINISHED, Ticks, Timelines, one_tick
from agent.days.stale.tick_links import parts
from agent.lineage.changes import repeats_skips
from agent.lineage.job_keys import applied_job, job_of
from agent.lineage.times import TimeSpan
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import FOR_EVER, MISSED, ON_PURPOSE, WROTE, Doubt, Ranges, TickRecord, TickState
from agent.runtable.table import Table
from agent.runtable.ticks import job_names
from agent.service.schedules.undecided_ticks import UNINTENDED, stopped

UNFINISHED_MAX: Final = 5000  # ticks of one range that are looked at, the newest (P12)
_WITHOUT_SUCCESS: Final = UNFINISHED | KIND_BY_ENDED_STATE.keys()
_NEVER_STARTED: Final = MISSED | {TickState.FOLLOWED_FAILED}
_MAY_HAVE_SAVED: Final = WROTE | UNFINISHED | {TickState.MARKED_FAILED, TickState.FORGOTTEN}  # the state of its job
_DEFAULT_NEEDS: Final = Needs()
_EMPTY_RECORD: Final = TickRecord()


class RecordedTicks:
    """The tick records of all jobs, for one request."""

    def __init__(self, table: Table, timelines: Timelines, needs: Mapping[str, Needs]) -> None:
        self._table = table
        self._timelines = timelines
        self._needs = needs
        self._last_success_ms: dict[str, int] = {}

    def needs(self, path: str) -> Needs:
        """Return whether a job needs a success of each tick or only of its latest. With an unread spec, of each."""
        return self._needs.get(path, _DEFAULT_NEEDS)

    def of_applied_job(self, path: str) -> TickRecord | None:
        """Return the record of a job, or None if the job is deleted or has never had a schedule."""
        return None if applied_job(self._table, job_of(path)) is None else self._table.rows.records.get(path)

    def succeeded_ms(self, path: str) -> int:
        """Return the time of the latest successful tick of a job, or NEVER."""
        if path not in self._last_success_ms:
            self._last_success_ms[path] = self._find_last_success(path)
        return self._last_success_ms[path]

    def _find_last_success(self, path: str) -> int:
        """Search the record backwards for a successful tick. A range of the record can be without any tick."""
        ranges = self._table.rows.records.get(path, _EMPTY_RECORD).states
        if TickState.SUCCESS not in ranges.states:
            return NEVER
        for span in ranges.back_from(FOR_EVER):
            if span.state is not TickState.SUCCESS:
                continue
            ticks = self._timelines.within(path, *span)
            if ticks is not None:
                return ticks.last_ms
        return NEVER

    def superseding_ms(self, path: str) -> int:
        """Return the latest tick of a job that has had a success, even if it has run again since; or NEVER."""
        repeated = self._table.rows.records.get(path, _EMPTY_RECORD).repeated
        return max(self.succeeded_ms(path), repeated[-1] if repeated else NEVER)

    def is_dismissed(self, path: str, tick_ms: int) -> bool:
        """Return whether an operator has dismissed a tick."""
        return self._table.rows.records.get(path, _EMPTY_RECORD).dismissed.covers(tick_ms)

    def is_superseded(self, path: str, tick_ms: int) -> bool:
        """Return whether a later success has closed a tick.

        If a job needs only its latest tick, the success of 5 March closes the failure of 4 March. A DAG that uses its
        dates needs all ticks since feature level 20, but what was closed before that upgrade stays closed.
        """
        needs = self._needs.get(path, _DEFAULT_NEEDS)
        if needs.kind.is_dated:
            closed_at_upgrade = self._table.rows.records.get(path, _EMPTY_RECORD).closed
            if closed_at_upgrade.covers(tick_ms):
                return True
        return needs.kind.closes_earlier and tick_ms < self.superseding_ms(path)

    def is_closed(self, path: str, tick_ms: int) -> bool:
        """Return whether a tick needs no repair, because it is dismissed or superseded, or its job is deleted."""
        if self.of_applied_job(path) is None:
            return True
        return self.is_dismissed(path, tick_ms) or self.is_superseded(path, tick_ms)

    def is_only_dismissed(self, path: str, tick_ms: int) -> bool:
        """Return whether nothing but a dismissal has closed a tick. A repair runs such a tick if it is named."""
        return self.is_dismissed(path, tick_ms) and not self.is_superseded(path, tick_ms)

    def effective_state(self, path: str, recorded: TickState) -> TickState:
        """Return the state that a tick counts as, which is usually the recorded one.

        A due tick gets no run while its schedule has stopped itself. Its state is then the reason for that stop.
        """
        if recorded is not TickState.DUE:  # DUE: the tick that it runs after has succeeded
            return recorded
        reason = stopped(self._table.rows.schedules[path])
        if reason is not None and reason in UNINTENDED:  # too many failures, or an invalid job
            return reason
        return recorded

    def still_needed(self, path: str, record: TickRecord) -> tuple[list[OpenTicks], list[Ticks]]:
        """Return the recorded ticks of a job that have no success and are not closed, oldest first.

        The first list has the ranges that have ended. The second has the unfinished ticks, one by one.
        """
        ended = self._forgotten_missing(path, record)
        unfinished: list[Ticks] = []
        states = record.states.states
        if _WITHOUT_SUCCESS.isdisjoint(states):
            return ended, unfinished

        ends = record.states.ends
        needs = self.needs(path)
        last_success = _index_of_last_success(states)
        for index, recorded in enumerate(states):
            if recorded not in _WITHOUT_SUCCESS:
                continue
            # A disabled schedule or `overlap: skip` has left it out. It is missing only if no other run covers its
            # time.
            if recorded in ON_PURPOSE and not needs.incremental:
                continue
            after_ms = ends[index - 1] if index else NEVER
            through_ms = ends[index]
            may_be_superseded = needs.kind.closes_earlier and index < last_success
            if may_be_superseded and through_ms < self.succeeded_ms(path):
                continue

            state = self.effective_state(path, recorded)
            if record.repeated and needs.kind.closes_earlier:  # a success still closes them when it runs again
                after_ms = max(after_ms, record.repeated[-1] - 1)
            needed = _unclosed_parts(record, needs, after_ms, through_ms) if after_ms < through_ms else []
            # A job that only processes another job's value misses nothing at a tick that never had a value.
            if needs.takes_only_followed_value and recorded in _NEVER_STARTED:
                needed = self._without_fetched_later(path, needed)
            for part in needed:
                ticks = self._timelines.within(path, *part, state)
                if ticks is None:  # no tick falls into this time
                    continue
                if state in UNFINISHED:
                    unfinished += reversed(self._one_by_one(ticks))
                else:
                    ended.append(as_open(ticks, KIND_BY_ENDED_STATE[state]))
        if record.forgotten_missing.ends:
            ended.sort(key=FIRST_MS)
        return ended, unfinished

    def _forgotten_missing(self, path: str, record: TickRecord) -> list[OpenTicks]:
        """Return the forgotten ticks of which some were missing. A full record no longer knows which ones."""
        found: list[OpenTicks] = []
        if record.forgotten_missing.is_empty:
            return found
        needs = self.needs(path)
        closed_ms = self.superseding_ms(path) if needs.kind.closes_earlier else NEVER
        for period in record.forgotten_missing.within(closed_ms):
            if period.state is TickState.NONE or (period.state in ON_PURPOSE and not needs.incremental):
                continue
            for span in record.states.within(period.after_ms, period.through_ms):
                if span.state is not TickState.FORGOTTEN:
                    continue
                needed = _unclosed_parts(record, needs, span.after_ms, span.through_ms)
                ranges = (self._timelines.within(path, *part, span.state) for part in needed)
                found += (as_open(ticks, OpenKind.MISSED) for ticks in ranges if ticks is not None)
        return found

    def _without_fetched_later(self, path: str, needed: list[TimeSpan]) -> list[TimeSpan]:
        """Return some periods of a job that runs after a job with state, without the ticks that never get rows.

        If the job with state fails on 4 March, its success on 5 March fetches those rows too. The jobs after it then
        miss nothing on 4 March. The periods of any other job stay as they are.
        """
        rows = self._table.rows
        chain = [job for job in job_names.followed_jobs(self._table, path) if job in rows.records]
        with_state = next((job for job in chain if rows.schedules[job].terms.has_state), None)
        if with_state is None:
            return needed
        found = []
        for part in needed:
            for span in rows.records[with_state].states.within(*part):
                # A tick that may have saved the state has rows of its own, which no later run fetches.
                may_have_own_rows = span.state in _MAY_HAVE_SAVED
                was_fetched_later = not may_have_own_rows and span.through_ms < self.succeeded_ms(with_state)
                if not was_fetched_later:
                    found.append(TimeSpan(span.after_ms, span.through_ms))
        return found

    def unsuccessful(self, path: str, first_ms: int, last_ms: int) -> list[Ticks]:
        """Return the ticks of a job from one time to another that have no success, closed ones included.

        Ended ticks come as ranges, and unfinished ones one by one.
        """
        record = self._table.rows.records.get(path, _EMPTY_RECORD)
        found = []
        for span in record.states.within(first_ms - 1, last_ms):
            if span.state not in _WITHOUT_SUCCESS:
                continue
            ticks = self._timelines.within(path, *span)
            if ticks is None:
                continue
            if span.state in UNFINISHED:
                found += self._one_by_one(ticks)
            else:
                found.append(ticks)
        return found

    def followed(self, ticks: Ticks) -> list[Ticks]:
        """For ticks of a job with `schedule.after`, return the unsuccessful ticks of that other job at these times."""
        schedule = self._table.rows.schedules.get(ticks.path)
        if schedule is None or not schedule.terms.after:
            return []
        followed_job = job_names.meant(self._table, schedule.terms.after)
        return self.unsuccessful(followed_job, ticks.first_ms, ticks.last_ms)

    def successes_within(self, path: str, record: TickRecord, marks: Ranges) -> list[Ticks]:
        """Return the successful ticks of a job that have a mark, such as `record.stale`, unless they are superseded.

        In a job that runs its stale ticks by itself, a skip counts as a success without rows.
        """
        found = []
        for marked in parts(marks):
            for span in record.states.within(marked.after_ms, marked.through_ms):
                is_empty_day = span.state is TickState.SKIPPED and repeats_skips(self._table, job_of(path))
                if span.state is not TickState.SUCCESS and not is_empty_day:
                    continue
                ticks = self._timelines.within(path, span.after_ms, span.through_ms, TickState.STALE)
                if ticks is not None and not self.is_superseded(path, ticks.last_ms):
                    found.append(ticks)
        return found

    def doubts(self, path: str) -> list[Doubt]:
        """Return the doubts about a job, without those whose tick is dismissed, superseded or running again.

        A doubt says that a successful tick has written far fewer rows than usual. A deleted job has none, and neither
        has one with `check_rows: false`.
        """
        record = self.of_applied_job(path)
        if record is None or not self.needs(path).checks_rows:
            return []
        doubts = []
        for doubt in record.doubts:
            is_success = record.states.at(doubt.tick_ms) is TickState.SUCCESS
            if is_success and not doubt.dismissed and not self.is_superseded(path, doubt.tick_ms):
                doubts.append(doubt)
        return doubts

    def _one_by_one(self, ticks: Ticks) -> list[Ticks]:
        """Return the newest ticks of a range as single ticks, the newest first."""
        times = self._timelines.newest(ticks, UNFINISHED_MAX)
        return [one_tick(ticks.path, tick_ms, ticks.state) for tick_ms in times]


def _unclosed_parts(record: TickRecord, needs: Needs, after_ms: int, through_ms: int) -> list[TimeSpan]:
    """Return the parts of a period whose ticks are not dismissed.

    A DAG whose logical dates count like windows needed only its latest tick before feature level 20. Its
    ticks that a later success had closed by that upgrade are left out too.
    """
    undismissed = list(parts(record.dismissed, after_ms, through_ms, inside=False))
    if not needs.kind.is_dated:
        return undismissed
    return [part for span in undismissed for part in parts(record.closed, *span, inside=False)]


def _index_of_last_success(states: tuple[TickState, ...]) -> int:
    """Return the index of the last success among some states, or -1 if there is none."""
    if TickState.SUCCESS not in states:
        return -1
    from_end = states[::-1].index(TickState.SUCCESS)
    return len(states) - 1 - from_end
