"""The record of a story, and what must be true of it. It imports nothing from prime. Times are seconds."""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from dataclasses import dataclass, field
from typing import Final

from tests.chaos.watchers.stories import MINUTE, SETTLE_S, Fault, Source, Story

SILENCE_S: Final = 10 * MINUTE
BLOCKED_S: Final = 60 * MINUTE
RETRIES_S: Final = 6 * MINUTE  # five retries after an exception
REPORT_S: Final = 2 * MINUTE  # for a watcher to notice its limit, and for the problem to appear
FAILURES_MAX: Final = 20
ALARM_LAG_S: Final = 8 * MINUTE  # the longest pause after a failure, and a healthy minute

LOST: Final = "lost event"
DOUBLED: Final = "doubled event"
EARLY_ACKNOWLEDGEMENT: Final = "acknowledged before its run"
UNSETTLED: Final = "unsettled file"
BACKLOG: Final = "backlog exceeded"
ORDER: Final = "out of order"
FALSE_GREEN: Final = "false green"
FALSE_RECOVERY: Final = "false recovery"
FALSE_ALARM: Final = "false alarm"
POISON: Final = "poison message"
UNSTOPPED: Final = "read on for a broken job"

# A watcher must take these in its stride.
_ROUTINE: Final = {Fault.LOST_ANSWER, Fault.DRAIN, Fault.DEPLOY, Fault.RENAME, Fault.DISABLE, Fault.REWIND}


class Broken(Exception):
    """A rule that a story has broken."""

    def __init__(self, check: str, detail: str) -> None:
        super().__init__(f"{check}: {detail}")
        self.check = check


@dataclass
class Run:
    """A run of the watched job.

    Attributes:
        event: what its task wrote beside the run's ID; None = no task has run.
        changes: each time at which it became "unfinished", "success", "failed", "skipped" or "dismissed".
    """

    changes: list[tuple[float, str]]
    event: str | None = None
    started_s: float | None = None

    @property
    def stored_s(self) -> float:
        """The time of its commit."""
        return self.changes[0][0]

    def state_at(self, at_s: float) -> str:
        """Return its state at a time, or "" before it existed."""
        return next((state for since_s, state in reversed(self.changes) if since_s <= at_s), "")


@dataclass
class Record:
    """What the source, the tasks and the operator saw.

    Attributes:
        required: the events that must get a run. A file's version is dropped when it changes or vanishes.
        lasted_s: how long each of those dropped versions existed.
        rejected: the poison messages after which a watcher exited by itself.
        idle_reads: when the source answered and had nothing new, or may have had nothing.
        taken: when the watcher's function went on after an event.
        runs: by ID, in the order of their commits.
        looks: each time at which the operator looked, and whether the watcher was reported.
        disabled: the periods in which the job was disabled.
    """

    required: set[str] = field(default_factory=set)
    lasted_s: dict[str, float] = field(default_factory=dict)
    poison: set[str] = field(default_factory=set)
    rejected: set[str] = field(default_factory=set)
    acknowledged: dict[str, float] = field(default_factory=dict)
    idle_reads: list[float] = field(default_factory=list)
    taken: list[float] = field(default_factory=list)
    runs: dict[str, Run] = field(default_factory=dict)
    rewinds: list[float] = field(default_factory=list)
    looks: list[tuple[float, bool]] = field(default_factory=list)
    disabled: list[tuple[float, float]] = field(default_factory=list)


def judge(story: Story, record: Record) -> None:
    """Raise Broken unless a finished story has kept all the rules."""
    _acknowledged_after_commit(record)
    _one_run_each(record)
    _poison_is_kept(record)
    _files_had_settled(record)
    _backlog_is_kept(story, record)
    _broken_job_stops_reading(story, record)
    _order_is_kept(story, record)
    _starvation_is_reported(story, record)
    _recoveries_are_real(record)
    _alarms_have_causes(story, record)


def _acknowledged_after_commit(record: Record) -> None:
    for event, at_s in record.acknowledged.items():
        if not any(run.event == event and run.stored_s <= at_s for run in record.runs.values()):
            raise Broken(EARLY_ACKNOWLEDGEMENT, f"{event} was acknowledged at {at_s:.3f}")


def _one_run_each(record: Record) -> None:
    """Each event has one run. After a rewind, all that are still in the source run once more."""
    runs = [run for run in record.runs.values() if run.event is not None]
    counts = Counter((run.event, bisect_right(record.rewinds, run.stored_s)) for run in runs)
    if doubled := sorted({str(event) for (event, _rewinds), count in counts.items() if count > 1}):
        raise Broken(DOUBLED, ", ".join(doubled))
    if missing := lost(record):
        raise Broken(LOST, ", ".join(missing))


def lost(record: Record) -> list[str]:
    """Return the events that have had no run since the last rewind."""
    since_s = max(record.rewinds, default=0.0)
    return sorted(record.required - {run.event for run in record.runs.values() if run.stored_s >= since_s})


def _poison_is_kept(record: Record) -> None:
    """A poison message leaves one failed run without a task, however often it is delivered."""
    without_task = [run for run in record.runs.values() if run.event is None and not _is_replaced(record, run)]
    most = len(record.poison) * (1 + len(record.rewinds))
    if not len(record.rejected) <= len(without_task) <= most:
        raise Broken(POISON, f"{len(without_task)} runs have no task, after {sorted(record.rejected)} were rejected")
    if any(run.changes[-1][1] not in ("failed", "dismissed") for run in without_task):
        raise Broken(POISON, "a run without a task has not failed")


def _is_replaced(record: Record, run: Run) -> bool:
    """Return whether a run was skipped for a newer version of its file. `lost` notices if that one has no run."""
    return run.changes[-1][1] == "skipped" and bool(record.lasted_s or record.rewinds)


def _files_had_settled(record: Record) -> None:
    for run in record.runs.values():
        if (lasted_s := record.lasted_s.get(run.event or "", SETTLE_S)) < SETTLE_S:
            raise Broken(UNSETTLED, f"{run.event} has a run, but changed after {lasted_s:.0f} s")


def _backlog_is_kept(story: Story, record: Record) -> None:
    """A run is stored only while there is room. With `ordered`, a failed event takes up the only place."""
    in_the_way = {"unfinished", "failed"} if story.ordered else {"unfinished"}
    runs = [run for run in record.runs.values() if run.event is not None]
    for position, run in enumerate(runs):
        ahead = sum(other.state_at(run.stored_s) in in_the_way for other in runs[:position])
        if ahead >= story.backlog:
            raise Broken(BACKLOG, f"{run.event} was stored at {run.stored_s:.3f}, behind {ahead} runs")


def _broken_job_stops_reading(story: Story, record: Record) -> None:
    """No event follows 20 that have all failed, unless the job has been applied since."""
    runs = list(record.runs.values())
    applies = [strike.at_s for strike in story.strikes if strike.fault in (Fault.DEPLOY, Fault.RENAME)]
    for position in range(FAILURES_MAX, len(runs)):
        run, earlier = runs[position], runs[position - FAILURES_MAX : position]
        have_failed = all(
            other.state_at(run.stored_s - 1) == "failed" == other.state_at(run.stored_s) for other in earlier
        )
        if have_failed and not any(earlier[0].stored_s - MINUTE <= at_s <= run.stored_s for at_s in applies):
            raise Broken(UNSTOPPED, f"{run.event} was stored at {run.stored_s:.3f}")


def _order_is_kept(story: Story, record: Record) -> None:
    """A serial job starts its runs in order. An ordered log is also stored in its own order."""
    started = [run for run in record.runs.values() if run.started_s is not None]
    if story.serial and started != sorted(started, key=lambda run: run.started_s or 0):
        raise Broken(ORDER, "the runs of a serial job did not start in the order of their commits")
    if story.source is Source.LOG:
        numbers = [int((run.event or "")[1:]) for run in started]
        if numbers != sorted(numbers):
            raise Broken(ORDER, f"the log's messages were stored as {numbers}")


def _starvation_is_reported(story: Story, record: Record) -> None:
    """A watcher that has read nothing for longer than its limit is a problem. Each fault can restart its clocks."""
    faults = [at_s for strike in story.strikes for at_s in (strike.at_s, strike.at_s + strike.lasts_s)]
    beginnings = sorted([0.0, *record.idle_reads, *record.taken, *faults])
    for at_s, is_reported in record.looks:
        if is_reported or any(start_s <= at_s <= end_s for start_s, end_s in record.disabled):
            continue
        since_s = beginnings[bisect_right(beginnings, at_s) - 1]
        if at_s - since_s > _limit_s(story, record, since_s, at_s) + REPORT_S:
            raise Broken(FALSE_GREEN, f"nothing was read from {since_s:.0f} to {at_s:.0f}, and nothing is reported")


def _recoveries_are_real(record: Record) -> None:
    """A problem ends only when the watcher has read its source again, or has been disabled."""
    reads = [*record.idle_reads, *record.taken, *(run.stored_s for run in record.runs.values())]
    signs = [*reads, *(at_s for period in record.disabled for at_s in period)]
    clear_s, was_reported = 0.0, False
    for at_s, is_reported in record.looks:
        if was_reported and not is_reported and not any(clear_s <= one_s <= at_s for one_s in signs):
            raise Broken(FALSE_RECOVERY, f"the problem has ended by {at_s:.0f}, but nothing was read")
        clear_s, was_reported = clear_s if is_reported else at_s, is_reported


def _limit_s(story: Story, record: Record, since_s: float, at_s: float) -> float:
    if story.patience_s is not None:
        return max(story.patience_s, RETRIES_S)
    states = {run.state_at(one_s) for run in record.runs.values() for one_s in (since_s, at_s)}
    can_be_blocked = "unfinished" in states or (story.ordered and "failed" in states)
    return BLOCKED_S if can_be_blocked else SILENCE_S


def _alarms_have_causes(story: Story, record: Record) -> None:
    """A watcher is reported only during a real fault or soon after it, and never once all is mended."""
    real = [strike for strike in story.strikes if strike.fault not in _ROUTINE]
    for at_s, is_reported in record.looks:
        awake_s = max((end_s for start_s, end_s in record.disabled if start_s <= at_s), default=0.0)
        has_cause = any(one.at_s <= at_s <= max(one.at_s + one.lasts_s, awake_s) + ALARM_LAG_S for one in real)
        if is_reported and not has_cause:
            raise Broken(FALSE_ALARM, f"the watcher is reported at {at_s:.0f}")
    if record.looks[-1][1]:
        raise Broken(FALSE_ALARM, "the watcher is still reported at the end")
