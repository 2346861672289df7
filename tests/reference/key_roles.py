"""The tables of the keys that count as code, and of those that make a repair rerun a step."""

from __future__ import annotations

from agent.jobspec.jobspec import HookSpec, JobSpec, StepSpec
from agent.jobspec.key_roles import Edit, field_names
from agent.schema.keys import keys_of

_PREFIXES = {JobSpec: "", StepSpec: "steps.NAME.", HookSpec: "hooks[]."}


def _keys(spec_type, *edits):
    """Return a type's keys that have one of these effects, as Markdown. Fields that no file can set are omitted."""
    prefix = _PREFIXES[spec_type]
    paths = (path.removeprefix(prefix) for path in keys_of("job") if path.startswith(prefix))
    written = {path.partition(".")[0].removesuffix("[]") for path in paths}
    names = (name.removesuffix("_s") for name in field_names(spec_type, *edits))
    return ", ".join(f"`{name}`" for name in sorted(names) if name in written)


def code(_text):
    return f"""
| where | keys that count as code |
|---|---|
| the job | {_keys(JobSpec, Edit.CODE)} |
| the task or a step | its plugin, {_keys(StepSpec, Edit.CODE)} |
| a hook that runs before the task | {_keys(HookSpec, Edit.CODE)} |
"""


def reruns(_text):
    return f"""
| keys of | an edit reruns the step | an edit does not |
|---|---|---|
| the job | {_keys(JobSpec, Edit.CODE, Edit.WORK)} | all others, except the window and `revision` |
| the step | its plugin, {_keys(StepSpec, Edit.CODE, Edit.WORK)} | {_keys(StepSpec, Edit.NONE)} |
"""
