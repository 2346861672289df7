"""The rendering and the checks of `run_name`. A name is only a label, so no run ever fails because of it."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any, Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.intervals import interval_of
from agent.jobspec.jobspec import JobSpec, ParamType
from agent.jobspec.partitions import rendered_key
from agent.jobspec.render.compile import spec_file
from agent.jobspec.render.template_context import params_context, reads_params, system_variables
from agent.jobspec.template import Budget, TemplateError, parse
from agent.jobspec.template.dialects import RUN_NAME, Absent
from agent.jobspec.template.reads import paths_read
from agent.jobspec.template_lookups import SECRET_ROOTS
from agent.jobspec.yaml_document import nearest
from agent.util.text import printable

KEY: Final = "run_name"
STEPS_MAX: Final = 1000
CHARACTERS_MAX: Final = 200
_READABLE: Final = "use .params.NAME, .partition, or a date such as .START_DATE"


class _NoFile(Absent):
    """An omitted file param. It is false, and its fields print nothing."""

    def __getitem__(self, name: str) -> Any:
        return None


def _files(job: JobSpec) -> list[str]:
    return [name for name, param in job.params.items() if param.type is ParamType.FILE]


def run_name(bundle: Bundle, scheduled_at: datetime) -> str | None:
    """Return a run's name as one line. None if its job has no `run_name`, or that is empty or cannot be rendered."""
    if not bundle.job.run_name:
        return None
    try:
        text = _rendered(bundle.unbatched, bundle.job.run_name, scheduled_at)
    except TemplateError, ValueError:
        return None
    line = " ".join(printable(text).split())
    return f"{line[: CHARACTERS_MAX - 1]}…" if len(line) > CHARACTERS_MAX else line or None


def _rendered(bundle: Bundle, template: str, scheduled_at: datetime) -> str:
    """Raises TemplateError, and ValueError if the run has no window."""
    job = bundle.job
    at = scheduled_at.astimezone(UTC)
    context: dict[str, object] = {
        **system_variables(job.version, interval_of(bundle, at), scheduled_at=at, started_at=at),
        "params": {**dict.fromkeys(job.params), **dict.fromkeys(_files(job), _NoFile()), **params_context(bundle)},
    }
    if job.partitions:
        context["partition"] = rendered_key(job)
    budget = Budget(STEPS_MAX)
    return parse(template, KEY, budget).render(context, budget=budget, dialect=RUN_NAME)


def run_name_problems(bundle: Bundle, at: datetime) -> Iterator[Problem]:
    """Yield errors for a template that can never work, or a warning if it fails with the bundle's values."""
    template = bundle.job.run_name
    if not template:
        return
    file = spec_file(bundle.job)
    if mistake := _mistake(bundle, template):
        yield Problem(file, 1, 1, KEY, mistake)
        return
    unset = bundle.job.params.keys() - params_context(bundle).keys()
    try:
        _rendered(bundle, template, at)
    except TemplateError as error:
        if not reads_params(paths_read(template), unset):
            yield Problem(file, 1, 1, KEY, f"the run will have no name: {error}", Severity.WARNING, hint=_READABLE)
    except ValueError:  # the checks of the window report it
        return


def _mistake(bundle: Bundle, template: str) -> str:
    try:
        parse(template, KEY, Budget(STEPS_MAX))
    except TemplateError as error:
        return f"{error}{error.hint}"
    for root, *fields in sorted(paths_read(template)):
        if root in (*SECRET_ROOTS, "tasks") and f".{root}" in template:  # a string such as "secret" is a path too
            return f"cannot read .{root}; {_READABLE}"
        if root == "params" and fields and fields[0] not in bundle.job.params:
            return f"the job has no param {fields[0]!r}{nearest(fields[0], bundle.job.params)}"
        if root == "params" and fields[1:] == ["path"] and fields[0] in _files(bundle.job):
            return f"a file has a path only inside a task; use .params.{fields[0]}.name"
    return ""
