"""The tasks of a story about families. A task reads when it starts, and writes when it ends."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import replace

from tests.days.compared import report_of
from tests.days.data import DAY
from tests.days.project import hours
from tests.days.search.keys import models
from tests.days.search.keys.run_oracle import RunOracle, Tick
from tests.days.search.keys.specs import SKIPPED
from tests.days.search.keys.stories import NO_KEY, KeyAction
from tests.days.search.keys.warehouse import KeyRows, KeyWarehouse
from tests.days.search.simulation import Simulation
from tests.days.search.stories import MINUTE, Broken
from tests.days.warehouse.tasks import Attempt
from tests.days.warehouse.timetables import HOUR


class KeyTasks:
    """All work.

    Attributes:
        failures: the actions that make tasks fail while they last.
        delays: the actions that each make the next matching task slow.
        failed_at: when a task last failed.
    """

    simulation: Simulation

    def __init__(self, warehouse: KeyWarehouse, runs: RunOracle) -> None:
        self._warehouse = warehouse
        self._runs = runs
        self.failures: list[KeyAction] = []
        self.delays: list[KeyAction] = []
        self.failed_at = 0.0

    def begin(self, environment: Mapping[str, str]) -> Attempt:
        """Start an attempt, which knows only its environment."""
        simulation, warehouse = self.simulation, self._warehouse
        name, revision = environment["WORK"].split(",")
        job = warehouse.jobs[name]
        tick = Tick(job, environment.get("PRIME_PARTITION", NO_KEY), hours(environment["SCHEDULED_AT"]))
        simulation.note(f"{tick} starts")
        try:
            self._runs.start(tick, simulation.now)
        except Broken as broken:  # the worker would treat it as its own error
            simulation.cluster.broke(broken)
        days = range(int(simulation.now // DAY)) if job.kind == "build" else tick.days
        tables = _tables_of(environment["INPUTS"]) if job.reads == "values" else warehouse.tables
        rows = warehouse.compute(job, tick.key, days, int(revision), tables)
        exit_code = self._exit_code(tick, rows)
        outputs = {"rows": json.dumps(list(rows.items()))}
        if job.incremental:
            from_nothing = models.is_refresh(environment) or not warehouse.tables[name]
            outputs = models.outputs_of(job, succeeds=exit_code == 0, from_nothing=from_nothing)
            rows = rows if from_nothing else warehouse.appended(job, rows)
        takes_ms = round(self._duration(tick) * HOUR)
        attempt = Attempt(takes_ms, exit_code, outputs, lambda code: self._end(tick, days, rows, code))
        if not job.compares:
            return attempt
        return replace(attempt, data_report=report_of(f"w.{name}", {tick.at: outputs["rows"]}))

    def _end(self, tick: Tick, days: range, rows: KeyRows, exit_code: int | None) -> None:
        if exit_code == 0:
            written = ", ".join(f"{key}/{day}={row}" for (key, day), row in rows.items())
            self.simulation.note(f"{tick} writes {written}")
            self._warehouse.write(tick.job, tick.key, days, rows)
            self._runs.succeeded.add(tick)
        elif exit_code == SKIPPED:
            self.simulation.note(f"{tick} skips")
            self._warehouse.skipped.update((tick.key, day) for day in days)
        else:
            self.simulation.note(f"{tick} {'fails' if exit_code == 1 else 'is stopped'}")
            self._runs.failed.add(tick)
            self.failed_at = self.simulation.now

    def _exit_code(self, tick: Tick, rows: KeyRows) -> int:
        if any(self.simulation.now < one.at + one.hours and self._matches(one, tick) for one in self.failures):
            return 1
        if tick.job.kind == "load" and tick.key in self._warehouse.gone:
            return 1
        return SKIPPED if tick.job.kind == "load" and not rows else 0

    def _duration(self, tick: Tick) -> float:
        for delay in self.delays:
            if self._matches(delay, tick):
                self.delays.remove(delay)
                return delay.hours
        return MINUTE

    def _matches(self, action: KeyAction, tick: Tick) -> bool:
        """Return whether an action affects a task. Its `how` can select `new` or `old` ticks."""
        age = "old" if self.simulation.now - tick.at >= DAY - 1 else "new"
        has_key = tick.job.shared or action.key in ("", tick.key)
        return action.job == tick.job.name and has_key and action.how in ("", age)


def _tables_of(inputs: str) -> dict[str, KeyRows]:
    """Return the values in `.inputs.json` as one table per job or family."""
    tables: dict[str, KeyRows] = defaultdict(dict)
    for name, ticks in json.loads(inputs).items():
        for tick in ticks:
            for (key, day), row in json.loads(tick["outputs"].get("rows", "[]")):
                tables[name.partition(".")[0]][key, day] = row
    return tables
