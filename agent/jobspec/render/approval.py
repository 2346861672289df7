"""The text with which an approval asks."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime

from agent.jobspec.bundle import Bundle, Precedence
from agent.jobspec.errors import Code, Problem, SpecError
from agent.jobspec.instances import task_called, task_path
from agent.jobspec.render.compile import spec_file
from agent.jobspec.render.open_context import open_context
from agent.jobspec.render.template_context import partition_context, reads_params
from agent.jobspec.template import Budget, TemplateError, render
from agent.jobspec.template.literals import printable
from agent.jobspec.template.reads import paths_read
from agent.jobspec.template_lookups import Masked, TaskOutputs
from prime._contract import QUESTION_BYTES_MAX


def question_text(
    bundle: Bundle,
    name: str,
    *,
    scheduled_at: datetime,
    started_at: datetime,
    outputs: Mapping[str, TaskOutputs] | None = None,
    budget: Budget | None = None,
    precedence: Precedence | None = None,
) -> str:
    """Return the question before a step, with `***` for each secret. The arguments are those of `open_context`.

    Without a run, a text that needs one may stay unrendered. Raises SpecError.
    """
    task = task_called(bundle.job, name)
    assert task is not None
    assert task.approval
    text = task.approval.text
    key = f"{task_path(task)}.approval.text"

    def refused(message: str, code: Code = Code.OTHER) -> SpecError:
        return SpecError([Problem(spec_file(bundle.job), 1, 1, key, message, code=code)])

    context, tasks = open_context(bundle, name, scheduled_at, started_at, outputs, precedence)
    context |= partition_context(bundle.job, Masked())
    try:
        text = printable(render(text, {**context, "secret": Masked()}, name=key, budget=budget))
    except TemplateError as error:
        needs_outputs = tasks.reads.guessed and tasks.reads.instance is None
        if not (needs_outputs or reads_params(paths_read(text), bundle.open_params)):
            raise refused(f"{error}{error.hint}{tasks.why(error.key)}", tasks.code(error.key)) from error
    if (size := len(text.encode())) > QUESTION_BYTES_MAX:
        raise refused(f"has {size} bytes, and the limit is {QUESTION_BYTES_MAX}; give a link to the details")
    return text or (f"Run {name} of {bundle.job.name}?" if bundle.job.steps else f"Run {bundle.job.name}?")
