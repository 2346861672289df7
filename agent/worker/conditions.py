"""The evaluation of an instance's `when` condition, before its attempt does anything else."""

from __future__ import annotations

from typing import Final

from agent.jobspec.errors import Code, SpecError
from agent.rendering.renderer import Renderer
from agent.rendering.task_outputs import outputs_of_run
from agent.replication.replica import Replica
from agent.runtable.rows.model import Reason
from agent.runtable.runs import conditions
from agent.worker.attempt import MESSAGE_MAX, EndNote, LocalAttempt

_IN_TEST: Final = "if that step is mocked, set its outputs in `given`"


class Conditions:
    """The conditions of one worker's attempts."""

    def __init__(self, replica: Replica, renderer: Renderer) -> None:
        self._replica = replica
        self._renderer = renderer

    def applies_to(self, attempt: LocalAttempt) -> bool:
        """Return whether an attempt that has not started depends on a condition."""
        run = self._replica.table.rows.runs.get(attempt.run_id)
        instance = None if run is None else run.instance(attempt.instance)
        return instance is not None and conditions.is_undecided(instance)

    async def evaluate(self, attempt: LocalAttempt) -> EndNote | bool:
        """Return True if the attempt may proceed, or else how it ends. Can be repeated. Raises BlobError."""
        table = self._replica.table
        run = table.rows.runs[attempt.run_id]
        renderer = self._renderer
        try:
            unmet = await renderer.in_thread(
                run.project, renderer.unmet_condition, run, attempt.instance, outputs_of_run(run)
            )
        except SpecError as error:
            (problem,) = error.problems
            hint = f"; {_IN_TEST}" if problem.code is Code.NO_OUTPUT and table.is_test(run.project) else ""
            return self._end(Reason.INVALID_CONDITION, f"{problem.key}: {problem.message}{hint}")
        if unmet:
            return self._end(Reason.CONDITION, f"`when` is false: {' '.join(unmet.split())}")
        return True

    def _end(self, reason: Reason, message: str) -> EndNote:
        return EndNote(reason, None, message[:MESSAGE_MAX], None, self._replica.clock_ms(), {}, None)
