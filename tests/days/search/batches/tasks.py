"""The jobs and tasks of a story about batches. A task reads when it starts, and writes when it ends."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Mapping
from typing import Any, Final

from tests.days.data import DAY
from tests.days.project import hours
from tests.days.search.batches.stories import JOBS, WRONG_BATCH, BatchAction, BatchStory
from tests.days.search.batches.warehouse import BatchWarehouse, Rows
from tests.days.search.simulation import Simulation
from tests.days.search.stories import MINUTE, Broken, date_of
from tests.days.warehouse.tasks import Attempt
from tests.days.warehouse.timetables import HOUR

SKIPPED: Final = 99  # an exit code


def file_of(story: BatchStory, job: str, size: int, minute: int) -> dict[str, str]:
    """Return a job's file. The load is due at `minute` past two, and each later job an hour later."""
    position = JOBS.index(job)
    spec: dict[str, Any] = {
        "version": 3,
        "name": job,
        "owner": "me",
        "schedule": {"interval": f"{minute} {2 + position} * * *", "start_date": date_of(0)},
        "behavior": {"needs_ticks": "all"} if size == 1 else {"batch_size": size},
    }
    if job == "load" and story.has_steps:
        spec["window"] = {"size": "1d"}
        spec["steps"] = {
            "stage": {"task": "container", **_task(job, "stage")},
            "publish": {"task": "container", "after": ["stage"], **_task(job, "publish")},
        }
    else:
        spec["task"] = {"name": "container", "window": {"size": "1d"}, **_task(job, "copy")}
    if position:
        spec["dependencies"] = [{"job": JOBS[position - 1]}]
        spec["behavior"] |= {"on_stale": "run" if story.reruns else "wait"}
    elif story.lookback:
        spec["behavior"]["lookback"] = f"{story.lookback}d"
    if job == "clean" and story.follows:
        spec["schedule"] = {"after": "load"}
    if story.keys:
        spec["partitions"] = story.keys
    return {"path": f"{job}/job.yaml", "yaml": json.dumps(spec)}


def _task(job: str, step: str) -> dict[str, Any]:
    config = {"IMAGE": "none", "WORK": f"{job},{step}"}
    return {"executor": "sim", "config": config, "skip_exit_code": [SKIPPED]}


class BatchTasks:
    """All work.

    Attributes:
        failures: the actions that make tasks fail while they last.
        delays: by job, how many hours its next task takes.
        executions: how often each job has written its table, by job and key.
    """

    simulation: Simulation

    def __init__(self, warehouse: BatchWarehouse, *, grows: bool) -> None:
        self._grows = grows
        self._warehouse = warehouse
        self._staged: dict[tuple[str, range], Rows] = {}
        self.failures: list[BatchAction] = []
        self.delays: dict[str, float] = {}
        self.executions: Counter[tuple[str, str]] = Counter()

    def begin(self, environment: Mapping[str, str]) -> Attempt:
        """Start an attempt, which knows only its environment."""
        try:
            return self._attempt(environment)
        except Broken as broken:  # the worker would treat it as its own error
            self.simulation.cluster.broke(broken)
            return Attempt(0, 1)

    def _attempt(self, environment: Mapping[str, str]) -> Attempt:
        job, step = environment["WORK"].split(",")
        key = environment.get("PRIME_PARTITION", "")
        days = range(int(hours(environment["DSTART"]) // DAY), int(hours(environment["DEND"]) // DAY))
        name = f"{job} {key} {step} {date_of(days[0])} to {date_of(days[-1])}"
        self.simulation.note(f"{name} starts")
        if len(days) != int(environment.get("PRIME_BATCH_TICKS", "1")):
            raise Broken(WRONG_BATCH, f"{name} covers days outside its batch")
        rows = self._staged.get((key, days), {}) if step == "publish" else self._warehouse.read(job, key, days)

        def end(exit_code: int | None) -> None:
            self.simulation.note(f"{name} exits with {exit_code}: {list(rows.values())}")
            if exit_code == 0 and step == "stage":
                self._staged[key, days] = rows
            elif exit_code == 0:
                self._warehouse.tables[job, key].update(rows)
                self.executions[job, key] += 1

        skips = step != "publish" and len(rows) < len(days)
        exit_code = SKIPPED if skips else int(step != "stage" and self._fails(job, days))
        usual = MINUTE * (1 + days[-1] / 10) if self._grows else MINUTE
        return Attempt(round(self.delays.pop(job, usual) * HOUR), exit_code, ended=end)

    def _fails(self, job: str, days: range) -> bool:
        now = self.simulation.now
        return any(one.job == job and one.day in days and now < one.at + one.number for one in self.failures)
