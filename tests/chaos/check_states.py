"""The check of the job with state, whose task adds the id of its run to a list."""

from __future__ import annotations

import json

from agent.runtable.apply import Applied
from agent.runtable.table import Table
from tests.simulator.invariants import Violation


class StateChecks:
    """runs: the list as it was after the last entry."""

    def __init__(self) -> None:
        self.runs: list[str] = []

    def look(self, table: Table, applied: Applied) -> None:
        """The list grows only by a run whose task has succeeded, and has each successful run once."""
        row = table.rows.states.get("p/cursor")
        runs = json.loads(row.value)["runs"] if row is not None else []
        if runs != self.runs:
            if runs[:-1] != self.runs or runs[-1] in self.runs:
                raise Violation(f"a change of the state is lost or doubled: {self.runs} became {runs}")
            task = table.rows.runs[runs[-1]].instance("container")
            if task is None or task.state != "success":
                raise Violation(f"the state has moved without the success of {runs[-1]}")
            self.runs = runs
        for run in (one.run for one in applied.finished):
            if (run.job, run.state) == ("cursor", "success") and run.id not in runs:
                raise Violation(f"{run.id} has succeeded, and its change of the state is lost")
