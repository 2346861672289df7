"""Refreshes single models and adds batches in one invocation of dbt, and notes what was built (docs/design/reads.md).

dbt's command line cannot do that. `--full-refresh` applies to all selected models, and event times replace the
batches of all microbatch models, also in their first build. Two invocations would run the hooks twice.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterable
from datetime import datetime, timezone
from typing import Any, Final

from prime._contract import WRONG_CONFIG
from prime._dbt_contract import ORDERS, REFRESH

from .. import environment
from ..reporting import Failure, job_folder, say
from .batches import REPLACE_KEY, Replacement
from .refresh_flag import Refreshes

_Batch = tuple[datetime, datetime]
_SELF_REFRESHING: Final = ("materialized_view", "dynamic_table")  # they keep their SQL until dbt replaces them


class IncrementalModels:
    """The orders of the agent, and the observations for it. Models are known by their ids.

    Attributes:
        refreshes: the models to build from nothing.
        from_nothing: the incremental models and materialized views whose first build or refresh has begun.
        batches: the event times that each microbatch model was to build, as periods in milliseconds.
    """

    def __init__(self) -> None:
        file = job_folder("in") / ORDERS
        if file.exists():
            orders = json.loads(file.read_bytes())
        else:  # the job keeps no ledger
            orders = {"refresh": json.loads(os.environ.get(REFRESH) or "[]"), "batches": {}, "reloaded": {}}
        self.refreshes = Refreshes(orders["refresh"])
        self._days: dict[str, list[list[int]]] = orders["batches"]
        self._reloaded: dict[str, list[list[int]]] = orders["reloaded"]
        self._is_wanted = file.exists() or bool(self.refreshes.ordered)
        self.from_nothing: set[str] = set()
        self.batches: dict[str, list[list[int]]] = {}

    def watch(self) -> None:
        """Wrap the functions of dbt. Raises Failure if it lacks one that the orders need."""
        if self._is_wanted:
            self._watch_models()
            self._watch_batches()
        self.refreshes.watch()
        if environment.flag(REPLACE_KEY, default=False) and self._reloaded:
            Replacement(self._reloaded, self.from_nothing).watch()

    def _watch_models(self) -> None:
        from dbt.task.run import ModelRunner

        original = ModelRunner.execute

        def execute(runner: Any, model: Any, *arguments: Any, **named: Any) -> Any:
            keeps_rows = model.config.materialized in ("incremental", *_SELF_REFRESHING)
            if keeps_rows and model.unique_id not in self.batches and _begins_empty(runner, model):
                self.from_nothing.add(model.unique_id)
            return original(runner, model, *arguments, **named)

        ModelRunner.execute = execute

    def _watch_batches(self) -> None:
        try:
            from dbt.materializations.incremental.microbatch import MicrobatchBuilder

            original = MicrobatchBuilder.build_batches
        except (ImportError, AttributeError):
            if self._days:
                text = "this version of dbt cannot be given further batches; set the config INCREMENTAL to show"
                raise Failure(text, WRONG_CONFIG) from None
            return

        def build_batches(builder: Any, start: datetime, end: datetime) -> list[_Batch]:
            return self._batches(builder, original, start, end)

        MicrobatchBuilder.build_batches = build_batches

    def _batches(
        self, builder: Any, split: Callable[..., list[_Batch]], start: datetime, end: datetime
    ) -> list[_Batch]:
        """Return dbt's own batches of a model with the ordered ones. split: dbt's function for a period."""
        model = builder.model
        size = model.config.batch_size
        begin = builder.truncate_timestamp(model.config.begin, size)
        if model.unique_id in self.refreshes.begun:  # with event times in ARGS, all other days would be lost
            start = begin
            end = max(end, builder.ceiling_timestamp(builder.default_end_time, size))
        own = set(split(builder, start, end))
        added: set[_Batch] = set()
        if builder.is_incremental:
            for start_ms, end_ms in self._days.get(model.unique_id, ()):
                first = max(begin, builder.truncate_timestamp(_time(start_ms), size))
                last = min(start, builder.ceiling_timestamp(_time(end_ms), size))
                if first < last:
                    added.update(split(builder, first, last))
        else:
            self.from_nothing.add(model.unique_id)
        if added:
            say(f"extra batches for {model.name}: {len(added)}, starting on {min(added)[0]:%Y-%m-%d}")
        batches = sorted(own | added)
        self.batches[model.unique_id] = _periods([(_time(0), begin), *batches])  # nothing is due before `begin`
        return batches


def _begins_empty(runner: Any, model: Any) -> bool:
    """Return whether a model gets a first build or a refresh. The adapter has its relations cached."""
    refreshes = model.config.full_refresh
    if refreshes is None:
        refreshes = getattr(runner.config.args, "FULL_REFRESH", False)
    if refreshes:
        return True
    named = runner.adapter.Relation.create_from(runner.config, model)
    relation = runner.adapter.get_relation(named.database, named.schema, named.identifier)
    if relation is None:
        return True
    kind = model.config.materialized
    return bool(relation.type != kind if kind in _SELF_REFRESHING else relation.is_view)


def _time(at_ms: int) -> datetime:
    return datetime.fromtimestamp(at_ms / 1000, timezone.utc)


def _periods(batches: Iterable[_Batch]) -> list[list[int]]:
    """Return batches in milliseconds. Successive ones become one period."""
    return joined_periods([round(time.timestamp() * 1000) for time in batch] for batch in batches)


def joined_periods(periods: Iterable[list[int]]) -> list[list[int]]:
    """Return periods that are in order, with each run of successive ones as one period."""
    found: list[list[int]] = []
    for start_ms, end_ms in periods:
        if found and start_ms <= found[-1][1]:
            found[-1][1] = max(found[-1][1], end_ms)
        else:
            found.append([start_ms, end_ms])
    return found
