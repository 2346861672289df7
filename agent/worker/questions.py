"""The attempts that ask a person, and those that read the decision (docs/design/tasks.md#approval)."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec
from msgspec.structs import replace

from agent.jobspec.errors import SpecError
from agent.jobspec.given import result_of
from agent.jobspec.instances import tasks_of
from agent.jobspec.python_calls import Kind, step_kind
from agent.jobspec.task_outputs import decode_outputs, encode_outputs
from agent.rendering.renderer import Renderer
from agent.rendering.task_outputs import outputs_of_run
from agent.replication.replica import Replica
from agent.runtable.rows.audit import because
from agent.runtable.rows.messages import Message
from agent.runtable.rows.model import Reason, Run
from agent.runtable.rows.question_rows import Answer, Question
from agent.runtable.runs import approvals
from agent.util.timestamps import timestamp
from agent.worker.attempt import EndNote, LocalAttempt
from executors.masking import mask_text
from prime._contract import APPROVE, REJECT
from prime._dag_contract import QUESTION_KEY, TaskQuestion, check_question, default_choice

TESTER: Final = "test"  # who decides in a test
WITHIN_MAX_S: Final = 100 * 365 * 86_400


class Questions:
    """The questions of one worker's attempts."""

    def __init__(self, replica: Replica, renderer: Renderer) -> None:
        self._replica = replica
        self._renderer = renderer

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
            return replace(note, reason=Reason.TIMEOUT).with_message(Message.APPROVAL_EXPIRED.coded())
        if answer.options != (APPROVE,):
            return replace(note, reason=Reason.REJECTED, message=because(f"rejected by {answer.by}", answer.reason))
        outputs = {"by": answer.by, "at": timestamp(answer.at_ms), "reason": answer.reason}
        return replace(note, outputs=msgspec.json.encode(outputs))

    async def of_task(self, attempt: LocalAttempt, run: Run, note: EndNote) -> EndNote:
        """Return the end of an attempt that has exited with ASKS. Only the task of a DAG asks by that.

        Raises ValueError, BlobError.
        """
        job = (await self._renderer.in_thread(run.project, self._renderer.bundle, run.bundle)).job
        instance = run.instance(attempt.instance)
        table = self._replica.table
        task = None if instance is None else tasks_of(job).get(instance.plan.in_job)
        if task is None or step_kind(task.config).kind is not Kind.DAG_TASK:
            return note
        if note.reason != Reason.EXIT_CODE:  # it was stopped, so the next attempt repeats its work
            return replace(note, outputs=None)
        if attempt.masked is None:
            raise ValueError("the secrets to mask in it cannot be read; retry the task")
        asked, outputs = await self._renderer.in_thread(run.project, split_question, note.outputs, attempt.masked)
        question = _as_row(asked, job.behavior.timeout_s)
        if table.is_test(run.project):
            options, params = default_choice(asked)
            answer = Answer(tuple(options), TESTER, self._replica.clock_ms(), params=msgspec.json.encode(params))
            question = replace(question, within_ms=0, answer=answer)
        return replace(note, reason=Reason.APPROVAL, exit_code=None, outputs=outputs, question=question)

    async def _question(self, attempt: LocalAttempt, step: str) -> Question:
        table = self._replica.table
        renderer = self._renderer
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


def split_question(outputs: bytes | None, secrets: Iterable[str]) -> tuple[TaskQuestion, bytes]:
    """Return the question that a task has written, masked as its log is, and its other outputs. Raises ValueError."""
    others = decode_outputs(outputs or b"{}")
    if QUESTION_KEY not in others:
        raise ValueError("it is not among the outputs")
    asked = msgspec.convert(others.pop(QUESTION_KEY), TaskQuestion)
    asked["text"] = mask_text(asked["text"], secrets)
    check_question(asked)
    return asked, encode_outputs(others)


def _as_row(asked: TaskQuestion, run_timeout_s: float) -> Question:
    within_s = run_timeout_s if asked["within_s"] is None else asked["within_s"]
    return Question(
        asked["text"],
        round(min(max(0, within_s), WITHIN_MAX_S) * 1000),
        by=tuple(dict.fromkeys(asked["by"])),
        options=tuple(dict.fromkeys(asked["options"])),
        any_issuer=True,
        multiple=asked["multiple"],
        defaults=tuple(asked["defaults"]),
        params=msgspec.json.encode(asked["params"]),
    )
