"""One attempt of a step: its DAG, its record, and the exit code with which it reports a state to prime."""

from __future__ import annotations

import json
import os
import re
from contextlib import suppress
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Final

from prime._contract import DAG_INDEX, DAG_ROLE, LEFT_FILE, WARNING_KEY
from prime._dag_contract import ASKS, DAG_FILE, VALUES_FILE, TaskQuestion, described
from prime._dag_runs import traits_of

from ..reporting import Failure, job_folder, warn
from . import human_input, record
from .record import Record
from .runs import Runs, now, time_of

WAITING: Final = "waiting"
RETRY: Final = "up_for_retry"


class Attempt:
    """This attempt.

    Attributes:
        role: `task`, `expand`, `sets`, `callbacks`, `deadline`, `partitions`, `publish` or `watch`.
        dag, task: what the reader has found.
        secrets: its Variables and Connections.
        hidden: its secrets, except plain Variables. prime would drop an output that contains one.
        named_secrets: those that its config and its secret files name.
        is_stopped: prime has asked it to stop.
        warning: a text that its run shows.
        record: that of the attempt before, or a new one if that has ended its try.
        event: the decision or the time-out with which its task resumes, if it has asked a person.
    """

    def __init__(self) -> None:
        inputs = job_folder("in")
        self.dag = described(json.loads((inputs / DAG_FILE).read_bytes()))
        values = json.loads((inputs / VALUES_FILE).read_bytes())
        self.variables: dict[str, str] = values["variables"]
        self.secrets: dict[str, str] = {name: value for found in values["secrets"] for name, value in found.items()}
        self.role, _, task_id = os.environ[DAG_ROLE].partition(" ")
        self.task_id: str = task_id or self.dag["leaves"][-1]
        self.task = self.dag["tasks"][self.task_id]
        self.index = int(os.environ.get(DAG_INDEX, "-1"))
        found = (pair for pair in self.secrets.items() if re.search(self.dag["sensitive"], "=".join(pair)))
        self.hidden = {**dict(found), **values["hidden"], "PRIME_API": os.environ.get("PRIME_API", "")}
        self.named_secrets: dict[str, str] = values["hidden"]
        self.is_stopped = False
        self.warning = ""
        self._warned: set[str] = set()
        self.runs = Runs(self.dag["dag_id"], traits_of(self.dag), self.hidden)
        left = inputs / LEFT_FILE
        self.record = record.decode(json.loads(left.read_bytes()), self.hidden) if left.exists() else Record()
        if self.record.state == RETRY:
            self.record = self.record.next_try()
        asked = self.record.deferral.get("asked")
        self.event = human_input.event_for(asked) if asked else None
        if asked and self.event is None:
            self.record.deferral = {}

    @property
    def may_retry(self) -> bool:
        """Whether another try follows a failure of this one."""
        return bool(self.record.failures < self.task["retries"])

    def warn(self, text: str) -> None:
        """Write a warning to the log, once. The run shows the first one."""
        if text not in self._warned:
            self._warned.add(text)
            self.warning = self.warning or text
            warn(f"warning: {text}")

    def save(self, state: str) -> None:
        """Write the record. Raises Failure."""
        self.record.state = state
        own = self.record.result() if state in ("success", "skipped") else self.record
        record.write(own, self.hidden)
        if self.warning and self.runs.has_agent:
            with suppress(Failure):  # it is in the log too, and must not fail the task
                record.write(replace(own, xcom={**own.xcom, WARNING_KEY: self.warning}), self.hidden)

    def end(self, state: str) -> int:
        """Write the record, and return the exit code for a state. Raises Failure."""
        self.save(state)
        return int(self.dag["exit_codes"][state])

    def wait(self, until: datetime) -> int:
        """Write the record, and return the exit code with the longest pause that ends before a time."""
        self.record.not_before = until.isoformat()
        self.save(WAITING)
        pauses = self.dag["pauses"]
        left_s = (until - now()).total_seconds() + 1
        return next((code for pause_s, code in reversed(pauses) if pause_s <= left_s), pauses[0][1])

    def ask(self, question: TaskQuestion) -> int:
        """Write the record with a question, and return the exit code that waits for a person. Raises Failure."""
        self.record.state = WAITING
        self.record.not_before = ""
        record.write(self.record, self.hidden, question)
        return ASKS

    def next_look(self) -> datetime:
        """Return when to look again at something that is not ready. The pause is a tenth of the wait so far."""
        self.record.since = self.record.since or now().isoformat()
        return now() + min((now() - time_of(self.record.since)) / 10, timedelta(seconds=self.dag["pauses"][-1][0]))

    def result_of_run(self) -> str:
        """Return `success` or `failure`. As in Airflow, the last tasks of the DAG decide."""
        states = {state for leaf in self.dag["leaves"] for state in self.runs.own.states(leaf).values()}
        return "success" if states <= {"success", "skipped"} else "failure"

    def begin_callbacks(self) -> dict[str, str]:
        """Show the run as ended, and take the place of its last task with that state. Return result and reason."""
        run = self.runs.own
        result = self.result_of_run()
        run.state = "success" if result == "success" else "failed"
        run.detail["run"]["finished_at"] = now().isoformat()
        rows = (row for task_id in self.dag["tasks"] for row in run.rows(task_id))
        if ended := [row for row in rows if row["state"] == run.state and row["end_date"]]:
            last = max(ended, key=lambda row: time_of(row["end_date"]))
            self.task_id = last["task_id"]
            self.index = last["map_index"]
            self.task = self.dag["tasks"][self.task_id]
            self.record.failures = max(0, last["try_number"] - 1)
        cause = "timed_out" if run.detail["run"].get("reason") == "timeout" else "task_failure"
        return {"result": result, "reason": "success" if result == "success" else cause}
