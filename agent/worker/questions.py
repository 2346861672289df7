"""The attempts that ask a person, and those that read the decision (docs/design/approval.md)."""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec.structs import replace

from agent.jobspec.errors import SpecError
from agent.jobspec.given import result_of
from agent.jobspec.instances import tasks_of
from agent.rendering.renderer import Renderer
from agent.rendering.task_outputs import outputs_of_run
from agent.replication.replica import Replica
from agent.runtable.rows.audit import because
from agent.runtable.rows.model import Reason
from agent.runtable.rows.question_rows import Answer, Question
from agent.runtable.runs import approvals
from agent.util.timestamps import timestamp
from agent.worker.attempt import EndNote, LocalAttempt
from prime._contract import APPROVE, REJECT

TESTER: Final = "test"  # who decides in a test


class Questions:
    """The questions of one worker's attempts."""

    def __init__(self, replica: Replica, renderer: Renderer) -> None:
        self._replica, self._renderer = replica, renderer

    async def run_approval(self, attempt: LocalAttempt) -> EndNote:
        """Ask for the approval of a step, or end as was decided. It can be repeated. Raises ValueError, BlobError."""
        run = self._replica.table.rows.runs[attempt.run_id]
        instance = run.instance(attempt.instance)
        assert instance is not None
        note = EndNote(None, None, "", None, self._replica.clock_ms(), {}, None)
        if instance.question is None:
            question = await self._question(attempt, approvals.step_of(instance.plan))
            return replace(note, reason=Reason.APPROVAL, question=question)
        if (answer := instance.question.answer) is None:
            return replace(note, reason=Reason.TIMEOUT, message="nobody has decided in time; a retry asks again")
        if answer.options != (APPROVE,):
            return replace(note, reason=Reason.REJECTED, message=because(f"rejected by {answer.by}", answer.reason))
        outputs = {"by": answer.by, "at": timestamp(answer.at_ms), "reason": answer.reason}
        return replace(note, outputs=msgspec.json.encode(outputs))

    async def _question(self, attempt: LocalAttempt, step: str) -> Question:
        table, renderer = self._replica.table, self._renderer
        run = table.rows.runs[attempt.run_id]
        bundle = await renderer.in_thread(run.project, renderer.bundle, run.bundle)
        approval = tasks_of(bundle.job)[step].approval
        assert approval
        if table.is_test(run.project):  # its earlier steps may have done nothing, so the text is not rendered
            option = REJECT if result_of(bundle.given.get(attempt.instance, ()), 1).exit_code else APPROVE
            return Question(approval.text, 0, answer=Answer((option,), TESTER, self._replica.clock_ms()))
        try:
            text = await renderer.in_thread(run.project, renderer.question, run, step, outputs_of_run(run))
        except SpecError as error:
            raise ValueError("\n".join(f"{one.key}: {one.message}" for one in error.problems)) from error
        return Question(text, round(approval.within_s * 1000), approval.by)
