"""The check of the job with an approval. It knows decisions from the log alone."""

from __future__ import annotations

from collections.abc import Sequence

from agent.runtable import commands as c
from tests.chaos.machine import Step
from tests.simulator.invariants import Violation


class ApprovalChecks:
    """decided: by run, the attempt and the options of its last decision. started: the runs whose task has begun."""

    def __init__(self) -> None:
        self.decided: dict[str, tuple[int, tuple[str, ...]]] = {}
        self.started: set[str] = set()

    def look(self, done: c.Command | None, steps: Sequence[Step]) -> None:
        """A question gets one decision, an approval is not lost, and the task has attempts only after one."""
        if isinstance(done, c.Decide):
            if done.number <= self.decided.get(done.run_id, (0, ()))[0]:
                raise Violation(f"a question of {done.run_id} is decided twice")
            self.decided[done.run_id] = done.number, done.options
        for run in (step.new for step in steps if step.new.job == "publish"):
            approval, task = run.instances
            number, options = self.decided.get(run.id, (0, ()))
            if task.attempts and options != ("Approve",):
                raise Violation(f"the task of {run.id} has started without an approval")
            if approval.asks and number > approval.clears:
                raise Violation(f"{run.id} has lost its decision, and asks again")
            if task.attempts:
                self.started.add(run.id)
