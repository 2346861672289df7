"""The past ticks that a member gains or loses when its key's dates change (docs/design/partitions.md#history)."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from msgspec.structs import replace

from agent.runtable.rows.base_row import FOR_EVER, NEVER
from agent.runtable.rows.schedule_rows import OnStale, TickLimits
from agent.runtable.rows.tick_rows import Span, StaleEdit, TickRecord, TickState
from agent.runtable.table import Table
from agent.runtable.ticks import job_names, schedule_ticks, stale_ticks, tick_record
from agent.util.time_sets import Periods, common, union, without

_UNWANTED: Final = frozenset({TickState.NONE, TickState.DISABLED, TickState.FORGOTTEN})


class History(NamedTuple):
    """The ticks that a family's existing keys have, and that a new key therefore lacks.

    Attributes:
        recorded: the spans in which any member ran, should have run or is being backfilled.
        undecided: the time that their schedules have yet to process. A tick may have become due a moment ago.
    """

    recorded: Periods
    undecided: Periods


def of_members(table: Table, project: str, names: Iterable[str]) -> History:
    """Return the combined history of some members."""
    rows = table.rows
    paths = {name: f"{project}/{name}" for name in names if f"{project}/{name}" in rows.records}
    distinct = {rows.records[path].states for path in paths.values()}
    spans = {span[:2] for states in distinct for span in states.within() if span.state not in _UNWANTED}
    marks = []
    for name, path in paths.items():
        for replay_id, position in table.replaying.of_jobs.get((project, name), {}).items():
            stretches = rows.replays[replay_id].plan.jobs[position].stretches
            spans.update((first_ms - 1, last_ms) for first_ms, last_ms in stretches)
        schedule = rows.schedules[path]
        has_own_clock = schedule.runs and not schedule.catches_up and not schedule.terms.after
        if has_own_clock and schedule.terms.has_tick(rows.time_ms):
            marks.append(schedule_ticks.mark_ms(rows, project, name))
    return History(union(spans), union([(max(marks, default=FOR_EVER), rows.time_ms)]))


def gain(table: Table, path: str, before: TickLimits | None, history: History, needed_after_ms: int) -> None:
    """Record the past ticks that a member has just gained. `before` has its previous limits, or None if it is new."""
    rows = table.rows
    schedule = rows.schedules[path]
    gained = common(union([schedule.terms.ticks]), ((NEVER, rows.time_ms),))
    needed_after_ms = min(needed_after_ms, schedule.terms.ticks.through_ms - 1)  # a removed key's last rebuild
    needs_rebuild = needed_after_ms > NEVER and history.recorded  # even if the other keys have ended since
    wanted = union(*history, [(needed_after_ms, rows.time_ms)] if needs_rebuild else ())
    if before is not None:
        last_ms = schedule.terms.ticks.through_ms
        lost_rebuild = needs_rebuild and last_ms < before.through_ms and last_success_ms(rows.records[path]) == NEVER
        gained = without(gained, union([(before.after_ms, last_ms - 1) if lost_rebuild else before]))
        wanted = union(wanted, [(max(before.through_ms, schedule.since_ms), rows.time_ms)])  # while it was removed
    is_withheld = schedule.terms.on_stale is OnStale.IGNORE
    unloaded = gained if is_withheld else common(gained, wanted)
    for span in unloaded:
        record = rows.records[path]
        history_ticks = record.key_history.put(Span(*span, TickState.NEW_PARTITION)).bounded()
        table.put_record(path, replace(record, key_history=history_ticks))
    if is_withheld:
        return
    missing = common(unloaded, union([(needed_after_ms, _passed_ms(table, path))]))
    for span in common(missing, history.undecided):  # the members' followers have no state there either
        tick_record.put(table, path, Span(*span, TickState.NEW_PARTITION), {TickState.NONE})
    for span in missing:
        tick_record.store(table, path, Span(*span, TickState.NEW_PARTITION), {TickState.NONE})


def _passed_ms(table: Table, path: str) -> int:
    """Return the time up to which no schedule will run a member's ticks. `catch_up` runs the later ones."""
    followed = job_names.followed_jobs(table, path)
    if not followed:
        return schedule_ticks.mark_ms(table.rows, *path.split("/", 1))
    return max(schedule_ticks.mark_ms(table.rows, *followed[-1].split("/", 1)), table.rows.records[path].begun_ms)


def lose(table: Table, path: str) -> None:
    """Erase everything that is recorded or pending after a member's last tick."""
    schedule = table.rows.schedules[path]
    later = Span(schedule.terms.ticks.through_ms, FOR_EVER, TickState.NONE)
    table.put_schedule(path, replace(schedule, pending=tuple(filter(schedule.terms.has_tick, schedule.pending))))
    record = stale_ticks.edited(table.rows.records[path], StaleEdit(path, later.after_ms, FOR_EVER))
    table.put_record(path, replace(record, states=record.states.put(later), dismissed=record.dismissed.put(later)))


def last_success_ms(record: TickRecord) -> int:
    """Return the end of the last span that has had a success, even if it ran again since, or NEVER."""
    ends = (span.through_ms for span in record.states.back_from(FOR_EVER) if span.state is TickState.SUCCESS)
    return max((next(ends, NEVER), *record.repeated[-1:]))
