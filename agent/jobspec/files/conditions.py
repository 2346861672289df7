"""The reader of the `when` key of a step or a hook."""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from agent.jobspec.files.node_reader import Reader
from agent.jobspec.instances import has_conditions
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.python_calls import has_sources
from agent.jobspec.yaml_document import shorten

_EXAMPLE = '"{{ not .params.dry_run }}"'


def read_when(instance: Reader) -> str | UnsetType:
    """Read a condition. An empty value is an error, because the instance would always run."""
    text = instance.string("when", "", expected=f"a template in quotes, such as {_EXAMPLE}").strip()
    if "when" in instance.names() and (not instance.has("when") or instance.is_blank("when")):
        instance.problem("when", "is empty", hint=f"write a template such as {_EXAMPLE}, or remove the key")
    if text.lower() in ("true", "false"):
        return text.lower()
    if text and "{{" not in text:
        message = f"expected true, false or a template, got {shorten(text)}"
        instance.problem("when", message, hint=f"write a template such as {_EXAMPLE}")
        return UNSET
    return text or UNSET


def reject_when(task: Reader) -> None:
    """Report a condition on a job's only task."""
    if task.has("when"):
        task.problem("when", "only steps and hooks can be conditional", hint="to exit early, use `skip_exit_code`")


def check_conditions(job: JobSpec, reader: Reader) -> None:
    """Report the conditions that conflict with the rest of their job."""
    if not has_conditions(job):
        return
    if job.steps and job.steps[-1].when and has_sources(job):
        function = reader.child("steps").child(job.steps[-1].instance)
        function.problem("when", "the job's own function cannot be conditional", hint="to exit early, raise prime.Skip")
    if job.state:
        message = "cannot be combined with `when`, because the state would advance past the skipped work"
        reader.problem("state", message, hint="check the condition in the step's code instead")
    if job.behavior.batch_size:
        message = "cannot be combined with `when`, because one condition would decide for all days of a batch"
        reader.child("behavior").problem("batch_size", message, hint="remove one of the two keys")
