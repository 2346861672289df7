"""Warnings about settings of incremental dbt models that have no effect (docs/design/reads.md)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.environment import written_config
from agent.jobspec.errors import Problem
from agent.jobspec.instances import task_path
from agent.jobspec.jobspec import JobSpec, NeedsTicks, TaskSpec
from agent.jobspec.tables.dbt_models import EXEMPTION_KEY, KEY, MICROBATCH, MODE_KEY, Graph, Incremental, written_mode
from agent.util.text import listed
from prime._dbt_contract import needing_dbt_1

_NAMED_MAX: Final = 5
_EVENT_TIMES: Final = "--event-time-start {{ .DSTART }} --event-time-end {{ .DEND }}"


def keeps_ledger(job: JobSpec) -> bool:
    """Return whether prime follows the incremental models of a job with `MODELS`."""
    is_scheduled = bool(job.schedule.interval or job.schedule.after)
    return is_scheduled and job.behavior.needs_ticks is NeedsTicks.LATEST and not job.state


def incremental_warnings(job: JobSpec, tasks: Mapping[str, TaskSpec], graph: Graph) -> Iterator[tuple[str, str]]:
    """Yield the key and the text of each warning. tasks: those that run dbt, by name. graph: their models."""
    for name, task in tasks.items():
        config = f"{task_path(task)}.config"
        if why := _why_without_effect(job, task, graph):
            yield f"{config}.{MODE_KEY}", f"has no effect on incremental models, because {why}"
        if any(model.dbt2 for model in graph.models if model.instance == name):
            for key, text in needing_dbt_1(task.config):
                yield f"{config}.{key}", f"the task will fail: {text}"
        for model in graph.models:
            if model.instance == name and model.late_rows_period and model.looks_back is None:
                wrong = f"expected a period such as 3d, or true, got {model.late_rows_period!r}"
                yield f"{config}.{KEY}", f"`{EXEMPTION_KEY}` has no effect on model {model.name}: {wrong}"


def unbuilt_days(job: JobSpec, tasks: Mapping[str, TaskSpec], graph: Graph) -> Iterator[Problem]:
    """Yield a problem for each task that builds today's batches for every tick of a job that needs all its ticks."""
    for name, task in tasks.items():
        microbatch = [model.name for model in graph.models if model.instance == name and model.kind == MICROBATCH]
        if microbatch and not _has_event_times(job, task):
            text = f"dbt always builds today's batches of the microbatch models {listed(microbatch, _NAMED_MAX)}"
            cure = f"set `needs_ticks: latest`, or add {_EVENT_TIMES}"
            message = f"{text}, so a repair or backfill does not build the requested days"
            yield warning_of(Check.LOST_TICKS, f"{task_path(task)}.config.ARGS", message, cure)


def _why_without_effect(job: JobSpec, task: TaskSpec, graph: Graph) -> str:
    written = task.config.get(MODE_KEY, Incremental.SHOW)
    if written == Incremental.SHOW:
        return ""
    if written_mode(task) is None:
        matters = keeps_ledger(job) and any(model.is_incremental for model in graph.models)
        return "the value must be `show`, `repair` or `refresh`" if matters else ""
    if not graph.models:
        return 'this setting requires `MODELS: "true"`'
    if not keeps_ledger(job):
        return "this setting requires a scheduled job with `needs_ticks: latest` and no `state`"
    return ""


def _has_event_times(job: JobSpec, task: TaskSpec) -> bool:
    has_variable = any(key.endswith("EVENT_TIME_START") for key in written_config(job, task))
    return has_variable or "--event-time-start" in task.config.get("ARGS", "")
