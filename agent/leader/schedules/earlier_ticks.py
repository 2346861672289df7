"""What the runs that are older than a job's tick record say about its ticks and its earlier timetables.

These are pure functions. `record_fills.py` reads the runs and proposes the results.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from agent.jobspec.jobspec import ScheduleSpec
from agent.jobspec.timeline import Part, Timeline
from agent.leader.schedules.due_ticks import spec_of
from agent.runtable.handlers.record_fills import replaced_by
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.schedule_rows import SETTLED_ELSEWHERE, OffReason, Schedule, Timetable
from agent.runtable.rows.tick_rows import RANGES_MAX, WITHOUT_RUN, Period, Ranges, Span, TickRecord, TickState
from agent.runtable.ticks.tick_record import OF_FOLLOWER

_NONE: Final = TickState.NONE
_FORGOTTEN: Final = TickState.FORGOTTEN
_DISPLACED: Final = frozenset({TickState.STARTED_LATE, TickState.OVERLAP_SKIPPED, TickState.OVERLAP_CANCELLED})
_OF_FOLLOWER: Final = {**OF_FOLLOWER, TickState.SUCCESS: _FORGOTTEN, _FORGOTTEN: _FORGOTTEN}
"""The state of a tick of which no run is known, by that of the tick which it follows."""


class Result(NamedTuple):
    """The end of a run of a tick. The greater one is the newer one."""

    ended_ms: int
    log_index: int
    state: TickState


@dataclass(slots=True)
class EarlierRuns:
    """The runs of one job, by tick.

    Attributes:
        results: the newest end of a run of each tick.
        bundles: the bundle of the run that the schedule gave a tick.
    """

    results: dict[int, Result] = field(default_factory=dict)
    bundles: dict[int, str] = field(default_factory=dict)
    _repeated: set[int] = field(default_factory=set)

    def add(self, tick_ms: int, result: Result) -> None:
        """Add the end of a run. Each run must be added only once."""
        known = self.results.get(tick_ms)
        if known is not None:
            self._repeated.add(tick_ms)
        self.results[tick_ms] = result if known is None else max(known, result)

    def state(self, tick_ms: int) -> TickState:
        """Return the state of a tick that has a result, by the rules of `tick_results.result_of`."""
        state = self.results[tick_ms].state
        return TickState.CANCELLED if state in _DISPLACED and tick_ms in self._repeated else state


@dataclass(frozen=True, slots=True)
class Known:
    """What the table knows about a job.

    Attributes:
        followed: the states of the job that it runs after; None = it runs after none.
        replayed: times (after, through) whose ticks an unfinished replay includes.
    """

    row: Schedule
    mark_ms: int
    record: TickRecord
    timeline: Timeline
    now_ms: int
    followed: Ranges | None = None
    replayed: Sequence[tuple[int, int]] = ()


# -- timetables --------------------------------------------------------------------------------------------------------


def earlier_periods(known: Known, given: Mapping[int, ScheduleSpec]) -> tuple[Period, ...]:
    """Return the timetables that a job had before those of its record. Raises ValueError if one is not valid.

    A run has the job as it was applied when the run was created, which can be after its tick. So its timetable only
    counts if it has that tick, and if the later timetable does not explain the run. The time of the apply is unknown. A
    period ends as soon as possible without giving the next one a tick before its first run.

    Args:
        given: for ticks that the schedule gave a run, the schedule in the bundle of that run.
    """
    periods = known.record.periods
    terms = known.row.terms
    later_ms = periods[0].until_ms if periods else known.mark_ms + 1
    timetable, follows = (periods[0].timetable, periods[0].after) if periods else (terms.timetable, terms.after)
    spec = spec_of(timetable)
    timeline = known.timeline
    specs = {tick_ms: one for tick_ms, one in given.items() if tick_ms < later_ms}
    if not follows and all(spec_of(_timetable(one)) == spec for one in set(specs.values())):
        return ()
    found: list[Period] = []
    for tick_ms in sorted(specs, reverse=True):
        before_ms = timeline.latest_ms(later_ms - 1)
        own = _timetable(specs[tick_ms])
        same = spec_of(own) == spec or bool(follows and specs[tick_ms].after)
        if before_ms != tick_ms and not (same and timeline.latest_ms(tick_ms) == tick_ms):
            part = Part(spec_of(own))
            if not own.interval or part.last_ms(tick_ms) != tick_ms:
                continue
            found.append(Period(own, "", max(tick_ms, before_ms or NEVER)))
            spec = part.spec
            timeline = Timeline((part,))
            follows = ""
        later_ms = tick_ms
    return tuple(reversed(found))


def _timetable(spec: ScheduleSpec) -> Timetable:
    return Timetable(spec.interval, spec.location, spec.start_date, spec.end_date)


# -- states ------------------------------------------------------------------------------------------------------------


def earlier_spans(known: Known, runs: EarlierRuns) -> list[Span]:
    """Return the spans that a record lacks, oldest first. Raises ValueError if a timetable is not valid."""
    states = known.record.states
    found = []

    def enter(spans: Iterable[Span]) -> None:
        nonlocal states
        for span in list(spans):
            over = replaced_by(span.state)
            for after_ms, through_ms, state in list(states.within(span.after_ms, span.through_ms)):
                if state in over:
                    found.append(Span(after_ms, through_ms, span.state))
                    states = states.put(found[-1])

    enter(_of_runs(known, runs))
    enter(_span(known, tick_ms, tick_ms, TickState.DUE) for tick_ms in known.row.pending)
    missed = (ticks for ticks in known.row.missed if ticks.reason not in SETTLED_ELSEWHERE)
    enter(_span(known, ticks.first_ms, ticks.last_ms, TickState(ticks.reason)) for ticks in missed)
    enter(_without_runs(known, states))
    return sorted(found)


def _of_runs(known: Known, runs: EarlierRuns) -> list[Span]:
    """Return the merged spans of the ticks that have a result. Those beyond the limit of a record are forgotten."""
    spans: list[Span] = []
    for tick_ms in sorted(runs.results):
        state = runs.state(tick_ms)
        recorded = known.record.states.at(tick_ms)
        if recorded not in WITHOUT_RUN and recorded is not state:  # it has a newer run
            continue
        previous_ms = known.timeline.previous_ms(tick_ms) if tick_ms <= known.now_ms else None
        after_ms = max(tick_ms - 1 if previous_ms is None else previous_ms, spans[-1].through_ms if spans else NEVER)
        if spans and spans[-1].through_ms == after_ms and spans[-1].state is state:
            after_ms = spans.pop().after_ms
        if after_ms < tick_ms:
            spans.append(Span(after_ms, tick_ms, state))
    if len(spans) > RANGES_MAX:
        spans[:-RANGES_MAX] = [Span(NEVER, spans[-RANGES_MAX - 1].through_ms, _FORGOTTEN)]
    return spans


def _span(known: Known, first_ms: int, last_ms: int, state: TickState) -> Span:
    previous_ms = known.timeline.previous_ms(first_ms)
    return Span(first_ms - 1 if previous_ms is None else previous_ms, last_ms, state)


def _without_runs(known: Known, states: Ranges) -> Iterator[Span]:
    """Yield the spans of the ticks that the schedule is done with, and that have no state yet.

    Ticks from before the schedule began here keep none, and so do those that a replay or another scheduler may run.
    """
    row = known.row
    begun_ms = known.record.begun_ms
    if row.off is not None and row.off.reason is OffReason.NOT_TAKEN_OVER:
        return
    passed_ms = known.mark_ms if known.followed is None else min(known.mark_ms, begun_ms)
    decided = [Span(row.since_ms, passed_ms, _FORGOTTEN)]
    if known.followed is not None:
        spans = known.followed.within(max(row.since_ms, begun_ms))
        decided += (span._replace(state=_OF_FOLLOWER[span.state]) for span in spans if span.state is not _NONE)
    for after_ms, through_ms in known.replayed:
        states = states.put(Span(after_ms, through_ms, TickState.RUNNING))
    for span in decided:
        for after_ms, through_ms, state in states.within(span.after_ms, span.through_ms):
            first_ms = known.timeline.next_ms(after_ms) if state is _NONE else None
            if first_ms is not None and first_ms <= through_ms:
                yield _span(known, first_ms, known.timeline.latest_ms(through_ms) or first_ms, span.state)
