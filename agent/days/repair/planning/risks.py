"""The risks of a finished plan: what its runs can damage, and which option accepts each risk."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from agent.days.repair.planning.model_work import ModelAction
from agent.days.repair.planning.plan import Including, PlannedTick, PlanRisk
from agent.days.repair.planning.planning import Planning
from agent.days.risk_kinds import RiskKind
from agent.lineage.changes import needs_older
from agent.lineage.times import Tick
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import TickState

NAMED_MAX: Final = 20  # ticks of one risk that a command names (P12)


def risks_of(planning: Planning) -> list[PlanRisk]:
    """Return the risks of the runs that a plan has, and of those that it leaves out until an option accepts them."""
    running = planning.plan.ticks
    left_out = _in_the_way(planning.plan.left_out)
    risks = [
        _doubled_rows(planning, running),
        _older_days(planning, running, left_out),
        _refreshed_models(planning),
        *_named_ticks(running, left_out),
    ]
    return [risk for risk in risks if risk.jobs]


def _in_the_way(left_out: list[PlannedTick]) -> list[PlannedTick]:
    """Return those of some left-out ticks that are listed or will be stale, and those that these need.

    A plan also meets closed ticks, such as a dismissed mail below a reload. No printed command may run these.
    """
    queue = [tick for tick in left_out if tick.is_open or tick.state is TickState.STALE]
    needed = {(tick.key, tick.tick_ms) for tick in queue}
    for tick in queue:  # grows in the loop
        for upstream in tick.inputs:
            if not upstream.runs and (upstream.key, upstream.tick_ms) not in needed:
                needed.add((upstream.key, upstream.tick_ms))
                queue.append(upstream)
    return [tick for tick in left_out if (tick.key, tick.tick_ms) in needed]


def _doubled_rows(planning: Planning, running: list[PlannedTick]) -> PlanRisk:
    """Return the risk of the runs that write loaded time again. A rebuild is safe, because it replaces all data."""
    repeated = []
    for tick in running:
        added = planning.selection.additions.get((tick.key, tick.tick_ms))  # for a gap
        has_loaded_time = tick.repeats_success or (added is not None and added.repeats)
        if has_loaded_time and not planning.plan.jobs[tick.key].is_build:
            repeated.append(tick.key)
    return PlanRisk(RiskKind.DUPLICATES, _each_once(repeated))


def _older_days(planning: Planning, running: list[PlannedTick], left_out: list[PlannedTick]) -> PlanRisk:
    """Return the risk of the ticks that run after a later one, or would with `--older`."""
    if not planning.rules.older:
        waiting = [tick.key for tick in left_out if _needs(tick, Including.OLDER)]
        return PlanRisk(RiskKind.OLDER, _each_once(waiting), Including.OLDER)
    first_ticks = {tick.key: tick for tick in reversed(running)}  # if any tick of a job is older, its first one is
    older = []
    for key, tick in first_ticks.items():
        kind = planning.finder.needs(tick.path).kind
        if needs_older(planning.table, kind, Tick(*key, tick.tick_ms)):
            older.append(key)
    return PlanRisk(RiskKind.OLDER, older[::-1])


def _refreshed_models(planning: Planning) -> PlanRisk:
    """Return the risk of the dbt jobs whose models `--full-refresh` would mend, or else of those that are refreshed."""
    mendable = []
    refreshed = []
    for key, models in planning.plan.models.items():
        if key in planning.selection.excepted:
            continue
        if any(model.action is ModelAction.NONE and model.refreshable for model in models):
            mendable.append(key)
        elif any(model.action is ModelAction.REFRESH for model in models):
            refreshed.append(key)
    if mendable and not planning.rules.full_refresh:
        return PlanRisk(RiskKind.REFRESH, mendable + refreshed, Including.FULL_REFRESH)
    return PlanRisk(RiskKind.REFRESH, refreshed)


def _named_ticks(running: list[PlannedTick], left_out: list[PlannedTick]) -> Iterator[PlanRisk]:
    """Yield the risks of the ticks that run only by name: first of those that are named, then of those left out."""
    named: dict[RiskKind, list[JobKey]] = {}
    for tick in running:
        if tick.why_only_if_named:
            named.setdefault(tick.why_only_if_named, []).append(tick.key)
    for kind, jobs in named.items():
        yield PlanRisk(kind, _each_once(jobs))

    unnamed: dict[RiskKind, list[Tick]] = {}
    for tick in left_out:
        assert tick.exclusion is not None
        if tick.why_only_if_named and _needs(tick, Including.NAME):
            unnamed.setdefault(tick.why_only_if_named, []).append(Tick(*tick.key, tick.tick_ms))
        elif tick.exclusion.dismissed_input is not None:
            unnamed.setdefault(RiskKind.DISMISSED, []).append(tick.exclusion.dismissed_input)
    for kind, with_repeats in unnamed.items():
        ticks = list(dict.fromkeys(with_repeats))  # several readers can wait for one dismissed tick
        jobs = _each_once(tick.key for tick in ticks)
        yield PlanRisk(kind, jobs, Including.NAME, ticks[:NAMED_MAX], len(ticks))


def _needs(tick: PlannedTick, option: Including) -> bool:
    """Return whether an option is among those that together would include a left-out tick."""
    return tick.exclusion is not None and option in tick.exclusion.options


def _each_once(jobs: Iterable[JobKey]) -> list[JobKey]:
    """Return some jobs in their order, without repetitions."""
    return list(dict.fromkeys(jobs))
