"""What a plan advises if a tick cannot run because of one of its inputs."""

from __future__ import annotations

from typing import Final, NamedTuple

from agent.days.repair.planning.plan import Exclusion, LeftOut, PlannedTick, RepairPlan
from agent.days.repair.planning.planning import Planning
from agent.days.repair.selection.cursors import needs_first_load
from agent.jobspec.data_windows import DataWindows, data_of
from agent.lineage.job_keys import relative_name
from agent.lineage.times import Tick
from agent.runtable.rows.tick_rows import UNDER_WAY, TickState
from agent.runtable.ticks.tick_record import state_of
from agent.service.auth.reach import ask_owner

_WAITED_FOR_INPUT: Final = UNDER_WAY | {TickState.UPSTREAM_FAILED, TickState.BLOCKED}


class _Obstacle(NamedTuple):
    """What is wrong with an input, as words that follow "which", and what to type instead."""

    state: str
    advice: str = ""
    is_dismissed: bool = False


def below_input(planning: Planning, reader: PlannedTick, upstream: Tick, relation: str) -> Exclusion:
    """Return the reason to leave out a tick because of an upstream tick that gets no fresh data.

    relation: the first words of the sentence, as in "it needs" load for 2026-03-02, which is left out.
    """
    obstacle = _obstacle(planning, reader, upstream)
    cause = f"{relation} {name_of_input(planning.plan, reader, upstream)}, which {obstacle.state}"
    return Exclusion(
        LeftOut.BELOW,
        cause,
        obstacle.advice,
        topic=f"{relation} {upstream.path}, which {obstacle.state}",
        dismissed_input=upstream if obstacle.is_dismissed else None,
    )


def name_of_input(plan: RepairPlan, reader: PlannedTick, upstream: Tick) -> str:
    """Return the job and the day of an upstream tick. Its project is named only if the reader has another one."""
    name = relative_name(reader.project, upstream.key)
    return f"{name} for {plan.day_in_words(upstream.key, upstream.tick_ms)}"


def _obstacle(planning: Planning, reader: PlannedTick, upstream: Tick) -> _Obstacle:
    """Return why an upstream tick of `reader` gets no fresh data, and what the operator can do."""
    key = upstream.key
    path = upstream.path
    tick_ms = upstream.tick_ms
    if not planning.caller_may_run(key):
        return _Obstacle(f"you may not run; {ask_owner(planning.table, key)}")
    if planning.finder.records.is_superseded(path, tick_ms):  # a later success of its job has closed it
        return _Obstacle("can no longer run; `prime problems` shows how to continue without it")
    planned = planning.plan.find(*upstream)
    if planned is not None:  # the plan has it: it runs on stale input, or does not run
        return _Obstacle("will be stale" if planned.gets_result else "is left out")
    if planning.rules.is_backfill:
        # A job with state needs a first load if it has never run.
        state = "has never run" if needs_first_load(planning.table, key) else "is not in this backfill"
        return _Obstacle(state, _wider_backfill(planning, reader, upstream))
    option = planning.plan.option_for(key, tick_ms)
    if planning.finder.records.is_dismissed(path, tick_ms):
        return _Obstacle("was dismissed", f"add {option}, or mark it as successful", is_dismissed=True)
    if state_of(planning.table, *upstream) in _WAITED_FOR_INPUT:
        return _Obstacle("is also blocked", f"see `prime problems --job {path}`")
    return _Obstacle("is not in this repair", f"add {option}, or see `prime problems --job {path}`")


def _wider_backfill(planning: Planning, reader: PlannedTick, upstream: Tick) -> str:
    """Return the options with which a backfill would load the input of one of its ticks.

    A backfill of March 4 has the weekly report of March 2 to 8. The result then names both ends of that week.
    """
    days = planning.rules.backfill
    assert days is not None
    if upstream.key not in planning.selection.periods:  # the backfill does not have the upstream job
        return "add --upstream"
    windows = planning.plan.windows
    needed = data_of(windows.get(upstream.key), upstream.tick_ms)
    if needed is None:  # the days of the upstream tick are unknown
        return "choose more days"
    of_reader = data_of(windows.get(reader.key), reader.tick_ms) or needed
    first = min(days.first, needed.first)
    last = max(days.last, needed.last, of_reader.last)
    if (first, last) == (days.first, days.last):  # the backfill has these days already
        return f"see `prime problems --job {upstream.path}`"
    if _is_rolling(windows.get(reader.key), reader.tick_ms):  # more days would bring in more such ticks, without end
        last = max(last, days.last + (of_reader.last - of_reader.first))
        return f"first run `prime backfill {upstream.path} --from {first} --to {last}`"
    return f"use --from {first} --to {last}"


def _is_rolling(windows: DataWindows | None, tick_ms: int) -> bool:
    """Return whether a tick shares some of its days with the next one, as in a nightly sum of seven days."""
    next_ms = windows.timeline.next_ms(tick_ms) if windows else None
    if next_ms is None:
        return False
    own, following = data_of(windows, tick_ms), data_of(windows, next_ms)
    return own is not None and following is not None and own.first < following.first <= own.last
