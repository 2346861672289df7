"""What the tasks of a story do. A task reads when it starts, and writes when it ends."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import Any

from tests.days.compared import report_of
from tests.days.data import DAY, Rows, Table, from_output, to_output
from tests.days.project import hours
from tests.days.search import conditions
from tests.days.search.alarms import Alarms
from tests.days.search.day_states import LOST
from tests.days.search.oracle import Code, Warehouse
from tests.days.search.simulation import Simulation
from tests.days.search.stories import HOOKS, ITEMS, MINUTE, SKIP_EXIT_CODE, Action, Broken, Job, date_of
from tests.days.warehouse.tasks import Attempt
from tests.days.warehouse.timetables import HOUR

LONG = 10  # hours of a task after which the runs that wait for it may give up


class Tasks:
    """All work.

    Attributes:
        failures: the actions that make tasks fail while they last.
        delays: the actions that each make the next matching task slow.
        failed_at: when a task last failed.
        manual_hours: how long the tasks of manual runs take; 0 = as usual.
    """

    simulation: Simulation

    def __init__(self, warehouse: Warehouse, alarms: Alarms) -> None:
        self._warehouse = warehouse
        self._alarms = alarms
        self.failures: list[Action] = []
        self.delays: list[Action] = []
        self.failed_at = 0.0
        self.manual_hours = 0.0
        self._done_items: dict[tuple[str, float], set[str]] = {}
        self._staged: set[tuple[str, float]] = set()  # the jobs and ticks whose staging folder contains rows

    def begin(self, environment: Mapping[str, str]) -> Attempt:
        """Start an attempt, which knows only its environment."""
        name, revisions, edit, role = environment["WORK"].split(",")
        self._judge(lambda: conditions.check_start(environment))
        if role == conditions.AUDIT:
            return Attempt(1000, 0)
        code = Code(*json.loads(environment["FETCHED_BY"])) if role == "store" else Code(int(revisions), edit)
        job = self._warehouse.jobs[name]
        tick = job.tick_of(int(environment["NUMBER"])) if job.kind == "event" else hours(environment["SCHEDULED_AT"])
        now = self.simulation.now
        if self.simulation.is_manual(environment["PRIME_RUN_ID"]):
            return self._by_hand(job, tick, role, code)
        if role in HOOKS:
            return self._hook(job, tick, role)
        if job.days_of(tick)[0] in job.skips:
            return self._skip(job, tick)
        rows = self._read(job, tick, code, environment)
        failures = (one for one in self.failures if now < one.at + one.hours and self._matches(one, job, tick, role))
        planned_exit_code = next((failure.exit_code for failure in failures), 0)
        takes = self._duration(job, tick, role)
        subject = f"{name} {date_of(int(tick // DAY) - 1)}{'' if role == 'task' else ' ' + role}"
        self.simulation.note(f"{subject} starts")
        self.simulation.record("started", name, tick, role)
        self._judge(lambda: self._alarms.started(job, tick))
        if takes > MINUTE:  # it can overlap any reload
            self._alarms.changed |= set(self._warehouse.jobs)
        elif self._changes_rows(job, _item(role), rows) and role != "fetch":
            self._alarms.changed.add(name)
        if job.deletes and role != "fetch":
            self._warehouse.tables[name].delete(rows, _item(role))

        def ended(exit_code: int | None) -> None:
            if exit_code != 0:
                self.simulation.note(f"{subject} {'is lost' if exit_code is None else 'fails'}")
                self._alarms.trouble(now, self.simulation.now)
                self._judge(lambda: self._alarms.failed(job, tick, now))
                self.simulation.record("failed", name, tick, role, f"exit code {exit_code}" if exit_code else LOST)
                self.failed_at = self.simulation.now
                return
            self.simulation.record("succeeded", name, tick, role, code.revisions < self._warehouse.code(job).revisions)
            if role == "fetch":
                self._staged.add((name, tick))
            else:
                self.simulation.note(f"{subject} writes {', '.join(rows.values())}")
                self._write(job, tick, _item(role), rows, code)

        outputs: dict[str, Any] = {"rows": json.dumps(to_output(rows))}
        if role == "fetch":
            outputs["code"] = json.dumps(code)
            outputs["odd"] = conditions.is_odd(outputs["rows"])
        if job.kind == "cursor":
            outputs["_state"] = {"last": max(_days(rows), default=int(environment["LAST"]))}
        attempt = Attempt(round(takes * HOUR), planned_exit_code, outputs, ended, error=exception_of(name))
        return replace(attempt, data_report=report_of(f"w.{name}", rows)) if job.compares else attempt

    def _by_hand(self, job: Job, tick: float, role: str, code: Code) -> Attempt:
        """Start an instance of a load's manual run. It never fails, and reads the source when it writes its rows."""
        (day,) = job.days_of(tick)
        subject = f"the manual run of {job.name} {date_of(day)} {role}"

        def ended(exit_code: int | None) -> None:
            if exit_code != 0:
                return
            present = self._warehouse.code(job)
            rows = {day * DAY: self._warehouse.row(job, present, day, ())}
            self.simulation.note(f"{subject} writes {', '.join(rows.values())}")
            self.simulation.record("rewritten", job.name, tick)
            self._alarms.changed.add(job.name)
            self._store(job, _item(role), rows, present)

        if role in (*HOOKS, "fetch"):
            return Attempt(1000, 0, {"rows": "{}", "code": json.dumps(code), "odd": conditions.is_odd("{}")})
        return Attempt(round((self.manual_hours or MINUTE) * HOUR), 0, {}, ended)

    def _hook(self, job: Job, tick: float, role: str) -> Attempt:
        """Start a setup or teardown hook. A teardown removes the staged rows immediately."""
        if role == "teardown":
            self._staged.discard((job.name, tick))
        self.simulation.note(f"{job.name} {date_of(int(tick // DAY) - 1)} runs its {role} hook")
        return Attempt(1000, 0, {}, lambda _exit_code: None)

    def _skip(self, job: Job, tick: float) -> Attempt:
        """Start a load that finds no data. No job has rows for that day."""
        (day,) = job.days_of(tick)
        self.simulation.note(f"{job.name} {date_of(day)} skips")
        self.simulation.record("skipped", job.name, tick)
        self._warehouse.excused.add((job.name, day))
        return Attempt(1000, SKIP_EXIT_CODE)

    def _changes_rows(self, job: Job, item: str, rows: Rows) -> bool:
        """Return whether a task replaces some rows by other ones."""
        table = self._warehouse.tables[job.name]
        written = (time for time in rows if (job.name, time // DAY) in self._warehouse.written_by)
        return any(table.copies(time).get(item) != rows[time] for time in written)

    def _judge(self, check: Callable[[], None]) -> None:
        try:
            check()
        except Broken as broken:  # the worker would take it for an error of its own
            self.simulation.cluster.broke(broken)

    def _matches(self, action: Action, job: Job, tick: float, role: str) -> bool:
        """Return whether an action is about a task. Its `how` can name a step or item, and `new` or `old` ticks."""
        age = "old" if self.simulation.now - tick >= DAY - 1 else "new"
        is_of_day = action.day is None or action.day in job.days_of(tick)
        return action.job == job.name and is_of_day and set(action.how.split()) <= {age, role}

    def _duration(self, job: Job, tick: float, role: str) -> float:
        """Return the hours that a task takes. A delay without hours lasts until just after the job's next tick."""
        now = self.simulation.now
        delay = next((one for one in self.delays if self._matches(one, job, tick, role)), None)
        if delay is None:
            return MINUTE
        self.delays.remove(delay)
        takes = delay.hours or (job.at - now) % DAY + MINUTE / 2
        if takes > LONG:
            self._alarms.trouble(now, now + takes)
        return takes

    def _read(self, job: Job, tick: float, code: Code, environment: Mapping[str, str]) -> Rows:
        """Return the rows that a task is going to write."""
        if "FETCHED" in environment:
            is_removed = job.stages and (job.name, tick) not in self._staged
            return {} if is_removed else _decoded(environment["FETCHED"])
        above = [self._warehouse.tables[name] for name in job.above]
        if job.values:
            above = [_table_of(json.loads(environment["INPUTS"])[name]) for name in job.above]
        if job.has_days:
            days = [*job.reloaded_with(job.days_of(tick)[0]), *job.days_of(tick)]
        elif job.kind == "cursor":
            days = list(range(int(environment["LAST"]) + 1, int(self.simulation.now // DAY)))
        else:
            days = sorted({day for table in above for day in _days(table.times())})
        return {day * DAY: self._warehouse.row(job, code, day, above) for day in days}

    def _write(self, job: Job, tick: float, item: str, rows: Rows, code: Code) -> None:
        done = self._done_items.setdefault((job.name, tick), set())
        done.add(item)
        if not item or done == set(ITEMS):
            self._alarms.succeeded(job, tick, self.simulation.now)
            self._warehouse.succeeded[job.name].add(tick)
        for day in _days(rows):
            self._warehouse.ran_with.setdefault((job.name, day), {})[item] = code
        self._store(job, item, rows, code)

    def _store(self, job: Job, item: str, rows: Rows, code: Code) -> None:
        warehouse = self._warehouse
        table = warehouse.tables[job.name]
        if job.kind == "build":
            table.overwrite(rows)
        else:
            table.upsert(rows, item)
        for day in _days(rows):
            warehouse.written_by.setdefault((job.name, day), {})[item] = code
        for one in warehouse.jobs.values():
            if one is job or job.name in one.above:
                self.simulation.record("compared", one.name, warehouse.outdated(one, _days(rows)))


def exception_of(job: str) -> str:
    """Return the exception with which the tasks of a job fail."""
    return "PermissionError: access denied" if job == "load" else "KeyError: 'amount'"


def _item(role: str) -> str:
    return role if role in ITEMS else ""


def _days(times: Iterable[float]) -> list[int]:
    return [int(time // DAY) for time in times]


def _decoded(text: str) -> Rows:
    return from_output(json.loads(text))


def _table_of(values: list[dict[str, Any]]) -> Table:
    """Return the values of some upstream ticks as one table."""
    return Table({time: row for value in values for time, row in _decoded(value["outputs"]["rows"]).items()})
