"""What the instances of the model's jobs do: they take their time, fail now and then, and write into the model."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final

from tests.days.warehouse.model import Load, Model
from tests.days.warehouse.specs import COMMAND, FATAL, FIXED, LISTER, NOT_YET, SKIP, TASK
from tests.days.warehouse.timetables import HOUR, MINUTE, SECOND, ms_of

FILES: Final = ("a", "b", "c")  # of a tick; they arrive one after the other


@dataclass(frozen=True)
class Attempt:
    """How an attempt will go unless it is stopped.

    Attributes:
        ended: takes its exit code, None if it was lost.
        data_report: the JSON of `prime/_data_report.py`, for a task that stands for a function or for `sql`.
        log: the lines that the worker has added.
        error: the exception that it reports if it fails, as a function does.
    """

    takes_ms: int
    exit_code: int
    outputs: Mapping[str, object] | None = None
    ended: Callable[[int | None], None] = lambda _code: None
    data_report: bytes = b""
    log: list[str] = field(default_factory=list)
    error: str = ""


class Tasks:
    """All work.

    Attributes:
        failing: the share of attempts that fail or are slow.
        started: called at each start of a task, with whether it is the first of its run.
    """

    def __init__(self, model: Model, seed: int, failing: float) -> None:
        self._model, self._seed = model, seed
        self.failing = failing
        self.started: Callable[[Load, bool], None] = lambda _load, _first: None
        self._tries: Counter[tuple[object, ...]] = Counter()

    def calm(self) -> None:
        """From now on no attempt fails or is slow, and all commands and HTTP dependencies are met."""
        self.failing = 0

    def _luck(self, *key: object) -> random.Random:
        """Return chances that do not depend on the order of other work, so that a seed survives most changes."""
        return random.Random(repr((self._seed, *key)))

    def begin(self, environment: Mapping[str, str]) -> Attempt:
        """Start an attempt, which knows only its environment."""
        table, version, role = environment["WORK"].split()
        load = self._model.load(environment["PRIME_RUN_ID"], table, ms_of(environment["SCHEDULED_AT"]))
        load.spec = self._model.specs[table, int(version)]
        key = (table, load.tick, role, environment.get("ITEM", ""))
        self._tries[key] += 1
        luck = self._luck(*key, self._tries[key])
        if role == TASK:
            load.window = ms_of(environment["DSTART"]), ms_of(environment["DEND"])
            return self._task(load, environment.get("ITEM", ""), luck)
        if role == COMMAND:
            return self._command(load)
        if role == LISTER:
            return self._list(load, self._tries[key])
        failed = luck.random() < self.failing / 3
        return Attempt(MINUTE, 1 if failed else SKIP if role == "branch" and luck.random() < 0.5 else 0)

    def _task(self, load: Load, item: str, luck: random.Random) -> Attempt:
        model, spec, first = self._model, load.spec, load.began > self._model.now()
        assert spec is not None
        load.began, load.complete = min(load.began, model.now()), False
        load.working += 1
        load.loaded.discard(item)
        inputs = [(need.table, tick) for need in spec.needs for tick in model.inputs(load, need.table)]
        if spec.past and (before := model.before(load.table, load.tick)) is not None:
            inputs.append((load.table, before))
        load.read[item] = {key: model.partition(*key).written for key in inputs}
        load.versions[item] = spec.version
        model.touch(load)
        model.unchecked[load.run] = None
        model.tell(load.table, f"{load} starts {item or 'its task'}, version {spec.version}")
        model.counts["tasks"] += 1
        self.started(load, first)

        def ended(exit_code: int | None) -> None:
            load.working -= 1
            model.partition(load.table, load.tick).skipped |= exit_code == SKIP and load.run not in model.manual
            if exit_code == 0:
                load.loaded.add(item)
                load.complete = load.loaded >= set({"fixed": FIXED, "listed": load.listed}.get(spec.for_each, ("",)))
                model.touch(load, written=load.complete)
            result = {0: "is written", SKIP: "is skipped", None: "is lost"}.get(exit_code, f"fails with {exit_code}")
            model.tell(load.table, f"{load} {item + ' ' if item else ''}{result}")

        slow = luck.random() < self.failing * self._luck(load.table, "slow").choice([0.3, 0.3, 2])
        takes_ms = luck.randint(7, 30) * HOUR if slow else luck.randint(2, 50) * MINUTE
        exit_code = luck.choice([1, 1, FATAL, NOT_YET]) if luck.random() < self.failing else 0
        skipped = spec.skips and luck.random() < 2 * self.failing
        return Attempt(takes_ms, SKIP if skipped else exit_code, None, ended)

    def _command(self, load: Load) -> Attempt:
        model = self._model
        assert load.spec is not None
        if load.spec.command == "file":
            met = self._has_arrived(load.table, load.tick)
        else:
            previous = model.partition(load.table, model.before(load.table, load.tick) or 0)
            met = previous.is_there or previous.last is None
        met = met or not self.failing
        load.ready |= met
        return Attempt(SECOND, 0 if met else 1)

    def _list(self, load: Load, tries: int) -> Attempt:
        values = FILES[: tries + self._luck(load.table, load.tick).choice([-1, 0, 0, 0, 0, 1, 1])]

        def ended(exit_code: int | None) -> None:
            if exit_code == 0:
                load.listed = values
                self._model.tell(load.table, f"{load} lists {', '.join(values) or 'nothing'}")

        return Attempt(MINUTE, 0, {"values": list(values)}, ended)

    def _has_arrived(self, table: str, tick: int) -> bool:
        return self._model.now() >= tick + self._luck(table, tick, "arrival").choice([0, 0, 0, 2, 5, 20]) * HOUR

    def door(self, table: str, tick: str) -> bool:
        """Return whether the HTTP dependency of a tick is met."""
        met = self._has_arrived(table, ms_of(tick)) or not self.failing
        if met:
            self._model.opened.setdefault((table, ms_of(tick)), self._model.now())
        return met
