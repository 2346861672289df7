"""How the batches of microbatch models run: in turn if dbt could hang, and on PostgreSQL with a deletion."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, Final

from ..reporting import say, warn
from .refresh_flag import ParsedProject, before_linking

REPLACE_KEY: Final = "REPLACE_BATCHES"
MERGING_ADAPTER: Final = "postgres"  # it merges a batch by `unique_key`, and deletes nothing
_Values = Mapping[str, Any]
_DAY: Final = timedelta(days=1)
_OWN_FILTER: Final = re.compile(r"\bis_incremental\b")


def is_microbatch(node: Any) -> bool:
    """Return whether a node of the manifest is built in batches."""
    strategy = getattr(node.config, "incremental_strategy", None)
    return strategy == "microbatch" and node.config.materialized == "incremental"


def avoid_deadlock(manifest: Any, selected: Collection[str]) -> None:
    """Let batches run in turn if their models could occupy all threads. Concurrent ones would then never start."""
    from dbt.adapters.factory import get_adapter_by_type

    models = [node for node_id, node in manifest.nodes.items() if node_id in selected and is_microbatch(node)]
    threads = get_adapter_by_type(manifest.metadata.adapter_type).config.threads
    if len(models) < threads:
        return
    if threads == 1 or not _keeps_threads_for_batches():
        for node in models:
            node.config.concurrent_batches = False


def _keeps_threads_for_batches() -> bool:
    """Return whether dbt limits the microbatch models that run at once, as it does since 1.11.3."""
    try:
        from dbt.graph.thread_pool import DbtThreadPool
    except ImportError:
        return False
    with DbtThreadPool(1) as pool:
        return hasattr(pool, "max_microbatch_models")


def has_own_strategy(project: ParsedProject) -> bool:
    """Return whether a macro of the project or of a package writes the batches."""
    return any(macro.name.endswith("get_incremental_microbatch_sql") for macro in project.own_macros)


def why_incomplete(project: ParsedProject, node_id: str) -> str:
    """Return why a batch of a model can lack rows that its source has and a refresh would give it; "" = it cannot."""
    for one in (node_id, *sorted(project.parents_of([node_id]))):
        if project.reads_flag(one):
            return f"{project.nodes[one].name} reads flags.FULL_REFRESH, so a batch can miss rows in its period"
    if _OWN_FILTER.search(project.nodes[node_id].raw_code):
        return "the model calls is_incremental(), so a batch can miss rows in its period"
    return ""


class Replacement:
    """The config `REPLACE_BATCHES`: a batch of a reloaded day deletes its period before it merges its rows.

    Args:
        reloaded: for each model, the event times of the days that were loaded late or again, in milliseconds.
        from_nothing: the models whose first build or refresh has begun. They have no old rows.
    """

    def __init__(self, reloaded: Mapping[str, Sequence[Sequence[int]]], from_nothing: Collection[str]) -> None:
        self._reloaded = reloaded
        self._from_nothing = from_nothing
        self._obstacles: dict[str, str] = {}  # why a model's batches must delete nothing, as the parse shows
        self._unsafe: set[str] = set()  # the models that have got a warning, and delete nothing from then on

    def watch(self) -> None:
        """Wrap the function by which a materialization finds the macro that writes a batch."""
        from dbt.adapters.base.impl import BaseAdapter

        original = BaseAdapter.get_incremental_strategy_macro

        def get_incremental_strategy_macro(adapter: Any, context: _Values, strategy: str) -> Callable[[_Values], str]:
            merge: Callable[[_Values], str] = original(adapter, context, strategy)
            if adapter.type() != MERGING_ADAPTER or not self._is_reloaded(context["model"]):
                return merge
            # dbt runs this text as its main statement, inside the transaction of the batch.
            return lambda relations: self._deletion(adapter, context, relations) + merge(relations)

        BaseAdapter.get_incremental_strategy_macro = get_incremental_strategy_macro
        before_linking(self._find_obstacles)

    def _find_obstacles(self, project: ParsedProject) -> None:
        of_all = "the project defines its own microbatch strategy" if has_own_strategy(project) else ""
        for node_id in self._reloaded.keys() & project.nodes.keys():
            self._obstacles[node_id] = of_all or why_incomplete(project, node_id)

    def _is_reloaded(self, model: _Values) -> bool:
        """Return whether a model is building a batch that has a reloaded day."""
        if not model.get("batch") or model["unique_id"] in self._from_nothing:
            return False
        start_ms, end_ms = (round(time.timestamp() * 1000) for time in _period(model))
        days = self._reloaded.get(model["unique_id"], ())
        return any(first_ms < end_ms and start_ms < last_ms for first_ms, last_ms in days)

    def _deletion(self, adapter: Any, context: _Values, relations: _Values) -> str:
        """Return the statement that deletes the period of a batch; "" if that could delete rows of other batches."""
        model = context["model"]
        if model["unique_id"] in self._unsafe:
            return ""
        start, end = _period(model)
        column = model["config"]["event_time"]
        in_period = f"{column} >= '{start}' and {column} < '{end}'"  # as dbt filters the parents
        if obstacle := self._obstacles.get(model["unique_id"]) or _obstacle(adapter, context, relations, in_period):
            self._unsafe.add(model["unique_id"])
            warn(f"warning: {REPLACE_KEY} cannot replace the batches of {model['name']}: {obstacle}; stale rows remain")
            return ""
        say(f"replacing the rows of {model['name']} from {start:%Y-%m-%d %H:%M} until {end:%Y-%m-%d %H:%M}")
        return f"delete from {relations['target_relation']} where {in_period};\n"  # noqa: S608  the project's own SQL


def _period(model: _Values) -> tuple[datetime, datetime]:
    batch = model["batch"]
    return datetime.fromisoformat(str(batch["event_time_start"])), datetime.fromisoformat(str(batch["event_time_end"]))


def _obstacle(adapter: Any, context: _Values, relations: _Values, in_period: str) -> str:
    """Return why a batch may not own all rows in its period; "" = it does."""
    model = context["model"]
    column = model["config"]["event_time"]
    types = {one.name.lower(): one.dtype for one in relations["dest_columns"]}
    column_type = types.get(column.strip('"').lower())
    if column_type is None:
        return f"the event_time column {column} does not exist"
    if not column_type.startswith(("date", "timestamp")):
        return f"the event_time column {column} has type {column_type}"
    start, end = _period(model)
    if column_type == "date" and end - start < _DAY:
        return f"the event_time column {column} is a date, but a batch covers only part of a day"
    is_filtered = f"{start:%Y-%m-%d}" in model["compiled_code"]
    if not is_filtered:  # no parent has an `event_time`, so each batch has all rows
        return ""
    outside = f"select 1 from {relations['temp_relation']} where not ({in_period}) limit 1"  # noqa: S608
    if adapter.execute(outside, fetch=True)[1]:
        return f"a batch has rows whose {column} is outside its period"
    for query in _queries_of_neighbours(model):  # a batch with few rows can hide that its model shifts times
        inside = f"select 1 from (\n{query}\n) as neighbour where {in_period} limit 1"  # noqa: S608
        if adapter.execute(inside, fetch=True)[1]:
            return f"a batch has rows whose {column} is in another batch's period"
    return ""


def _queries_of_neighbours(model: _Values) -> list[str]:
    """Return the SQL of a batch for the day before its period, and for the day after. A time zone shifts no further."""
    start, end = _period(model)
    parts = [part.split(f"'{end}'") for part in model["compiled_code"].split(f"'{start}'")]
    has_filter_of_dbt = len(parts) > 1 and any(len(part) > 1 for part in parts)
    periods = [(start - _DAY, start), (end, end + _DAY)] if has_filter_of_dbt else []
    return [f"'{first}'".join(f"'{last}'".join(part) for part in parts) for first, last in periods]
