"""The rows of tick records: the timetables that a job has had, and the state of each tick (docs/design/ticks.md).

A tick stands for its *span*: the time after the tick before it, up to itself. Spans of successive ticks meet, so those
with the same state merge into one range, and no tick has to be computed for that.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from enum import IntEnum, StrEnum
from typing import Final, NamedTuple

from agent.runtable.rows.base_row import FOR_EVER as FOR_EVER
from agent.runtable.rows.base_row import NEVER, Count, FrozenRow
from agent.runtable.rows.schedule_rows import Timetable
from agent.runtable.rows.window_rows import Added, ReplacedWindow, WindowUntil

RANGES_MAX: Final = 2000  # the newest of one job; `record_limits.py` says which older ones are forgotten (P12)
PERIODS_MAX: Final = 100  # replaced timetables of one job; older ticks are forgotten (P12)
NAMES_MAX: Final = 10  # former names of one job (P12)
DISMISSED_MAX: Final = 2 * RANGES_MAX  # ranges of one job, with those between the dismissed ones (P12)
REVISIONS_MAX: Final = 20  # former revisions of one job; the work of an older one is always stale (P12)
BUILDS_MAX: Final = 64  # successes of a build whose start is known (P12)
ROOTS_MAX: Final = 20  # jobs because of which the ticks of one job are stale (P12)
RESULTS_MAX: Final = 100_000  # that are not examined yet; older ones are dropped (P12)
LEDGER_BYTES_MAX: Final = 512 * 1024  # of one job (P12)
BATCH_DOUBTS_MAX: Final = 1000  # doubtful ticks of one job that ran in batches
DOUBTS_MAX: Final = 32  # doubtful ticks of one job, the newest (P12)
REWRITES_MAX: Final = 100  # of one job, the newest. They matter only to runs that overlap them (P12)
REPEATED_MAX: Final = 1000  # ticks of one job that are known to have had a success, the newest (P12)


class TickState(StrEnum):
    """What is known of a tick."""

    NONE = "none"  # it is not decided yet, or nothing is known of it
    FORGOTTEN = "forgotten"  # the record has reached a limit, or the tick's run was gone before the upgrade

    # The newest run of the tick.
    RUNNING = "running"  # has not ended; it may still wait
    SUCCESS = "success"
    SKIPPED = "skipped"
    FAILED = "failed"
    CANCELLED = "cancelled"
    UPSTREAM_FAILED = "upstream_failed"  # could not start because of a dependency or its past
    FAILED_AFTER_TASK = "failed_after_task"  # its task has done its work
    CANCELLED_AFTER_TASK = "cancelled_after_task"
    FAILED_ELSEWHERE = "failed_elsewhere"  # another scheduler has reported it
    MARKED_FAILED = "marked_failed"  # it had succeeded, and an operator has found its data to be bad
    LOST = "lost"  # failed with work of unknown result, which its job forbids to repeat automatically
    STARTED_LATE = "started_late"  # `start_within` ended it
    OVERLAP_SKIPPED = "overlap_skipped"
    OVERLAP_CANCELLED = "overlap_cancelled"
    INPUT_SKIPPED = "input_skipped"  # skipped because of some ticks of a dependency, although others have data

    # It got no run, for the `MissedReason` of the same name.
    OUTAGE = "outage"
    LATE = "late"
    DISABLED = "disabled"
    RESTORED = "restored"
    INVALID = "invalid"
    FAILURES = "failures"

    NEW_PARTITION = "new_partition"  # it was due before its partition key was added
    BLOCKED = "blocked"  # it has never had a run, and a backfill or repair could not start one

    # Of a job with `schedule.after`, by the tick that it follows.
    FOLLOWING = "following"  # that one is unfinished
    DUE = "due"  # that one has succeeded, and the run is about to be created
    FOLLOWED_FAILED = "followed_failed"
    FOLLOWED_SKIPPED = "followed_skipped"

    # Never stored.
    EARLIER = "earlier"  # it has no state, and its schedule began later

    # Only in the ranges of the same name.
    DISMISSED = "dismissed"
    STALE = "stale"


MISSED: Final = frozenset(
    {
        TickState.OUTAGE,
        TickState.LATE,
        TickState.DISABLED,
        TickState.RESTORED,
        TickState.INVALID,
        TickState.FAILURES,
        TickState.NEW_PARTITION,
    }
)
FOLLOWED: Final = frozenset({TickState.FOLLOWING, TickState.DUE, TickState.FOLLOWED_FAILED, TickState.FOLLOWED_SKIPPED})
WITHOUT_RUN: Final = MISSED | FOLLOWED | {TickState.NONE, TickState.BLOCKED}
UNDER_WAY: Final = frozenset({TickState.RUNNING, TickState.FOLLOWING, TickState.DUE})
ON_PURPOSE: Final = frozenset({TickState.DISABLED, TickState.OVERLAP_SKIPPED})  # open only with an incremental window
WROTE: Final = frozenset({TickState.SUCCESS, TickState.FAILED_AFTER_TASK, TickState.CANCELLED_AFTER_TASK})


class Span(NamedTuple):
    """The ticks after one time and up to another, which all have one state."""

    after_ms: int
    through_ms: int
    state: TickState


class Ranges(FrozenRow, frozen=True):
    """A state for every time. Range n has the times after `ends[n - 1]` and up to `ends[n]`; later ones are NONE.

    Neighbours differ in their state, and the last one is not NONE. So equal content has equal rows.
    """

    ends: tuple[int, ...] = ()
    states: tuple[TickState, ...] = ()

    def at(self, at_ms: int) -> TickState:
        """Return the state of a time."""
        place = bisect_left(self.ends, at_ms)
        return self.states[place] if place < len(self.ends) else TickState.NONE

    @property
    def is_empty(self) -> bool:
        """Whether all times have the state NONE."""
        return not self.ends

    def covers(self, at_ms: int) -> bool:
        """Return whether a time has any state but NONE."""
        return self.at(at_ms) is not TickState.NONE

    def within(self, after_ms: int = NEVER, through_ms: int = FOR_EVER) -> Iterator[Span]:
        """Yield the ranges after one time and up to another, oldest first, cut to these times and without gaps."""
        place = bisect_right(self.ends, after_ms)
        while after_ms < through_ms:
            known = place < len(self.ends)
            end_ms = min(self.ends[place], through_ms) if known else through_ms
            yield Span(after_ms, end_ms, self.states[place] if known else TickState.NONE)
            after_ms = end_ms
            place = place + 1

    def back_from(self, through_ms: int) -> Iterator[Span]:
        """Yield the ranges up to a time, newest first, cut to that time."""
        for place in range(min(bisect_left(self.ends, through_ms), len(self.ends) - 1), -1, -1):
            yield Span(self.ends[place - 1] if place else NEVER, min(self.ends[place], through_ms), self.states[place])

    def bounded(self) -> Ranges:
        """Return the ranges without the oldest ones beyond RANGES_MAX, whose times are NONE (P12)."""
        return self if len(self.ends) <= RANGES_MAX else self.put(Span(NEVER, self.ends[-RANGES_MAX], TickState.NONE))

    def put(self, span: Span) -> Ranges:
        """Return the ranges with a new state for the times of a span, which must not be empty."""
        first = max(0, bisect_left(self.ends, span.after_ms) - 1)  # a neighbour on each side, to merge with
        last = bisect_right(self.ends, span.through_ms) + 1
        start_ms = self.ends[first - 1] if first else NEVER
        end_ms = self.ends[last - 1] if last <= len(self.ends) else span.through_ms
        ends: list[int] = []
        states: list[TickState] = []
        for _after_ms, through_ms, state in (
            *self.within(start_ms, span.after_ms),
            span,
            *self.within(span.through_ms, end_ms),
        ):
            if states and states[-1] is state:
                del ends[-1], states[-1]
            ends.append(through_ms)
            states.append(state)
        if last >= len(self.ends) and states[-1] is TickState.NONE:
            del ends[-1], states[-1]
        return Ranges(
            (*self.ends[:first], *ends, *self.ends[last:]), (*self.states[:first], *states, *self.states[last:])
        )


class Period(FrozenRow, frozen=True):
    """What gave a job its ticks up to `until_ms`, since the period before. The first one has no beginning.

    Attributes:
        timetable: its `catch_up` is always False.
        after: the job (`project/job`) whose ticks it had, by its name at `until_ms`; "" = it had the timetable.
    """

    timetable: Timetable
    after: str
    until_ms: int


class FormerName(FrozenRow, frozen=True):
    """A name that a job had up to a time."""

    name: str
    until_ms: int


class FormerRevision(FrozenRow, frozen=True):
    """A revision that a job had up to a time.

    Attributes:
        since: the date from which its ticks are wrong, by all later revisions; "" = all are.
        index: the log index at which the next one replaced it; 0 = that was before feature level 22.
    """

    revision: Count
    since: str
    until_ms: int
    index: Count = 0


class StaleCause(IntEnum):
    """What has happened in a job, and has made its own ticks or those of its readers stale."""

    UNKNOWN = 0  # a release before feature level 22 has stored it (`lineage/stale_causes.py`)
    INPUT = 1  # a tick has got other data, or was marked as failed
    REVISION = 2  # it has a new `revision`
    LOOKBACK = 3  # a new tick loads earlier ones again
    CORRECTION = 4  # it has corrected dbt models
    FORGOTTEN_KEY = 5  # it read a partition key that was later forgotten
    FAILED_RUN = 6  # a manual run for the tick's window has ended halfway


class StaleBy(FrozenRow, frozen=True):
    """The ticks of a job that are stale because of one job and one cause. A tick has one cause for each root.

    Attributes:
        root: the job itself or one above it, as `project/job`.
    """

    root: str
    ticks: Ranges
    cause: StaleCause = StaleCause.UNKNOWN


class StaleEdit(FrozenRow, frozen=True):
    """A change of the ticks of a job (`project/job`) after one time and up to another.

    Attributes:
        stale: they are stale because of `root`. Else they no longer are, and the root "" stands for all.
        cause: of stale ticks. It replaces the cause that they had for this root.
        inherited: they are stale only because an input is. Ticks that were stale before keep their final marks.
    """

    key: str
    after_ms: int
    through_ms: int
    root: str = ""
    stale: bool = False
    cause: StaleCause = StaleCause.UNKNOWN
    inherited: bool = False


class TickResult(FrozenRow, frozen=True):
    """The end of a run of a tick, which can make ticks stale or fresh, or a new revision. That has the tick NEVER.

    Attributes:
        key: `project/job` at `at_ms`, the time of the end.
        changed: the tick has other data now, or its data was declared bad.
        read_index: the log index at which its task began to read; 0 = it has not done so, or only a mark says so.
        fresh: the tick cannot be stale, because it was skipped or another scheduler has run it.
        resumed: some of its work is from before an earlier end of this run, or before a change of an awaited tick.
        outdated_since: the date from which a revision has outdated the work of the run, or all earlier work.
        is_first: it is the first end of a scheduled run. None = the rules of 0.23.0 or earlier have queued it.
        restated: with the tick NEVER: a dbt job has corrected models. It is the `index` of these corrections.
        read_ms: as in `FinishedRow`.
        end_index: the log index of the end; 0 = that was before feature level 22.
        unchanged_since: of an unchanged run: the log index at which it began. `changed` then says that it has written.
        lost_input: no run ended, but the ticks of this span read a member whose key was forgotten.
        had_no_key: the run was skipped, and none of the members that it had gates for has data.
        rewritten: a run without a tick has changed the data of the ticks of this span.
        half_written: that run may have destroyed their data, because its task began and did not succeed.
    """

    key: str
    after_ms: int
    tick_ms: int
    at_ms: int
    changed: bool
    read_index: Count
    fresh: bool
    resumed: bool = False
    outdated_since: str | None = None
    is_first: bool | None = None
    restated: Count = 0
    read_ms: Count = 0
    end_index: Count = 0
    unchanged_since: Count = 0
    lost_input: bool = False
    had_no_key: bool = False
    rewritten: bool = False
    half_written: bool = False


class Rewrite(FrozenRow, frozen=True):
    """The ticks after one time and up to another, whose data a run without a tick changed at a log index."""

    after_ms: int
    through_ms: int
    index: Count


class Doubt(FrozenRow, frozen=True):
    """A successful tick that has written far fewer rows to a table than earlier ticks did.

    Attributes:
        usual: the lowest count of the ticks that it was compared with.
        dismissed: an operator has accepted its count.
        batch: the number of ticks in its batch, whose totals `rows` and `usual` are; 0 = it ran alone.
    """

    tick_ms: int
    table: str
    rows: Count
    usual: Count
    dismissed: bool = False
    batch: Count = 0


class TickRecord(FrozenRow, frozen=True):
    """The record of a job that has a schedule or had one. It moves with a rename, and stays as long as the schedule.

    Attributes:
        periods: oldest first. The terms of the job's schedule are in force since the last one.
        names: oldest first.
        filled: False = the job may have runs that are older than the record, and the leader has yet to enter them.
        dismissed: ticks that need no repair, whatever their state, until it changes.
        stale: ticks that have read data which has changed since.
        stale_by: the same ticks by their roots and causes, the oldest root first.
        unfollowed: of a job with `after`: ticks that only replays or another scheduler have run. They are `due`.
        revisions: oldest first.
        builds: of a job that can be a build: the log indexes at which its last successes began and ended.
        revised_index: the log index of its last new revision.
        closed: ticks that were older than a success at the upgrade to level 20, until their state changes.
        refreshed_index: the log index at which the job's part of an automatic repair last ended.
        covered_index: the log index up to which that repair knew the changes of data, or at which it was cancelled.
        ledger: of a dbt job: what its incremental models lack. Only `agent/lineage` reads these bytes.
        doubts: oldest first, each until its tick has a new result.
        repeated: the ticks that had succeeded and have run again, until their next success; oldest first.
        codes: the packed `Codes`; empty = the job's code has never changed.
        windows: the former windows of its ticks, oldest first. Later ticks have the present one.
        known_periods: how many of the newest `periods` have ended since `windows` are recorded.
        added: the ticks that backfills have added, oldest first.
        without_input: skipped ticks whose input `overlap: skip` had skipped, until their state changes.
        dismissed_gaps: the time of data that no run needs to cover. Its ranges are periods, and no spans of ticks.
        inherited: the stale ticks that have only stale inputs, and no changed one (docs/design/unchanged.md).
        distrusted_index: the hash of a run that began before this log index may no longer describe its data.
        replaced_windows: those with which ticks had succeeded before a correction, oldest first.
        excluded: missed ticks that `backfill --except` left out, until they get a run.
        key_history: of a member: the ticks that it gained after they were due (`key_history.py`).
        lacked_keys: a run was once skipped because a key had no data, so skipped ticks can become stale.
        trimmed: it has forgotten old ticks that needed no work.
        forgotten_missing: the periods in which missing ticks were forgotten, until their state changes. They are
            `overlap_skipped` if these were all left out on purpose, and otherwise `failed`.
        unvouched_ms: forgotten ticks up to this time may never have been loaded (`record_limits.unvouched_ms`).
        rewrites: oldest first.
    """

    states: Ranges = Ranges()
    periods: tuple[Period, ...] = ()
    names: tuple[FormerName, ...] = ()
    filled: bool = True
    dismissed: Ranges = Ranges()
    stale: Ranges = Ranges()
    stale_by: tuple[StaleBy, ...] = ()
    unfollowed: Ranges = Ranges()
    revisions: tuple[FormerRevision, ...] = ()
    builds: tuple[tuple[Count, Count], ...] = ()
    revised_index: Count = 0
    closed: Ranges = Ranges()
    refreshed_index: Count = 0
    covered_index: Count = 0
    ledger: bytes = b""
    doubts: tuple[Doubt, ...] = ()
    repeated: tuple[int, ...] = ()
    codes: bytes = b""
    windows: tuple[WindowUntil, ...] = ()
    known_periods: Count = 0
    added: tuple[Added, ...] = ()
    without_input: Ranges = Ranges()
    dismissed_gaps: Ranges = Ranges()
    inherited: Ranges = Ranges()
    distrusted_index: Count = 0
    replaced_windows: tuple[ReplacedWindow, ...] = ()
    excluded: Ranges = Ranges()
    key_history: Ranges = Ranges()
    lacked_keys: bool = False
    trimmed: bool = False
    forgotten_missing: Ranges = Ranges()
    unvouched_ms: int = NEVER
    rewrites: tuple[Rewrite, ...] = ()

    @property
    def at_limit(self) -> bool:
        """Whether a limit has made it forget some ticks. Else `FORGOTTEN` ticks are older than the record."""
        return self.trimmed or self.states.states[:1] == (TickState.FORGOTTEN,)

    @property
    def begun_ms(self) -> int:
        """The time after which the present terms are in force."""
        return self.periods[-1].until_ms if self.periods else NEVER
