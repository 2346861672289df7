"""What the run of a dbt job in a repair does for its incremental models (docs/design/reads.md)."""

from __future__ import annotations

from collections.abc import Iterator
from enum import StrEnum
from typing import NamedTuple

from msgspec.structs import replace

from agent.jobspec.tables.dbt_models import Incremental, Model
from agent.lineage import periods
from agent.lineage.ledger_rows import OutdatedCause
from agent.lineage.standing import Outdated, Standing
from agent.util.time_sets import Periods, common, union, without


class ModelAction(StrEnum):
    """What a repair does for an incremental dbt model."""

    REFRESH = "refresh"  # it is built from nothing
    BATCHES = "batches"  # the rows of some days are replaced
    NONE = "none"  # it is out of date afterwards


class ModelWork(NamedTuple):
    """An incremental model in a plan.

    Attributes:
        cause: why it is out of date, once the loads of the plan have run; None = it is not.
        days: the batches that it gets, or else the days that it lacks; () = all.
        refreshable: `--full-refresh` can mend it.
    """

    model: Model
    action: ModelAction
    cause: OutdatedCause | None
    days: Periods
    refreshable: bool


def corrected_tables(standing: Standing, *, full_refresh: bool) -> dict[str, Outdated]:
    """Return the out-of-date models that one successful run corrects, each with what it corrects of them.

    `--full-refresh` corrects all that prime may refresh, and `INCREMENTAL: refresh` all but advisory gaps. Otherwise
    `INCREMENTAL: repair` corrects those that lack only batches, unless a model above them stays out of date.
    """
    if full_refresh:
        return standing.mendable
    outdated = standing.binding
    if standing.mode is Incremental.REFRESH:
        return {table: model for table, model in outdated.items() if model.refreshable}
    if standing.mode is Incremental.SHOW:  # prime only reports such models
        return {}
    remaining = [table for table, model in outdated.items() if model.needs_refresh]
    still_wrong = standing.job.listing.flow.below(remaining)
    return {table: model for table, model in outdated.items() if table not in still_wrong}


def work_of_run(standing: Standing, now_ms: int, *, full_refresh: bool) -> Iterator[ModelWork]:
    """Yield the models that a run refreshes, those whose past batches it replaces, and those that it leaves wrong."""
    corrected = corrected_tables(standing, full_refresh=full_refresh)
    flow = standing.job.listing.flow
    for table, model in flow.keeping.items():
        outdated = standing.outdated.get(table)
        cause = None if outdated is None else outdated.cause
        mended = corrected.get(table)
        is_refreshed = mended is not None and mended.needs_refresh
        if mended is not None and is_refreshed:
            yield ModelWork(model, ModelAction.REFRESH, mended.cause, (), refreshable=True)
        may_refresh = flow.may_refresh(table)
        # With `INCREMENTAL: show`, only `--full-refresh` adds batches.
        adds_batches = standing.mode is not Incremental.SHOW or (full_refresh and may_refresh)
        batches = () if is_refreshed else _batches_to_show(standing, table, now_ms)
        built = batches if adds_batches else ()
        if not is_refreshed:
            built = union(built, _merged_reloads(standing, table, now_ms))
        if built:
            shown = replace(model, removed_rows="") if flow.is_shared(table) else model  # prime deletes none of them
            yield ModelWork(shown, ModelAction.BATCHES, cause, built, may_refresh)
        if outdated is not None and outdated != mended:  # it stays out of date, if only by an advisory gap
            yield ModelWork(model, ModelAction.NONE, cause, outdated.days, outdated.refreshable)
        elif batches and not adds_batches:  # it becomes out of date, because the run leaves out needed batches
            yield ModelWork(model, ModelAction.NONE, OutdatedCause.LATE, batches, may_refresh)


def _batches_to_show(standing: Standing, table: str, now_ms: int) -> Periods:
    """Return the batches that a model needs, as far as they are older than dbt's usual ones or have wrong data.

    On 10 March, a daily model needs 3, 9 and 10 March. dbt builds the last two anyway, so the result is 3 March. A
    yearly model that lacks late rows of 3 March shows the current year, although dbt builds that anyway too.
    """
    needed = standing.batches.get(table, ())
    older = _beyond_usual(standing.model(table), needed, now_ms)
    outdated = standing.binding.get(table)
    if outdated is None:
        return older
    return union(older, common(needed, outdated.days))


def _merged_reloads(standing: Standing, table: str, now_ms: int) -> Periods:
    """Return those of dbt's usual batches that have a reloaded day, if they keep the rows that the reload removes."""
    model = standing.model(table)
    if model.removed_rows != "kept":
        return ()
    reloaded = standing.reloaded(table)
    return without(reloaded, _beyond_usual(model, reloaded, now_ms))


def work_without_run(standing: Standing) -> Iterator[ModelWork]:
    """Yield the models that stay out of date because their job does not run."""
    for outdated in standing.outdated.values():
        yield ModelWork(outdated.model, ModelAction.NONE, outdated.cause, outdated.days, outdated.refreshable)


def _beyond_usual(model: Model, batches: Periods, now_ms: int) -> Periods:
    """Return those of some batches that dbt would not build by itself. On March 10 it builds March 9 and 10."""
    if not batches:
        return ()
    usual_from_ms = periods.batch_start(now_ms, model.batching.size, -model.batching.lookback)
    return periods.before(batches, usual_from_ms)
