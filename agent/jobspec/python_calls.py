"""What agents know of a task that calls a Python function, or runs a task of Airflow (docs/design/tasks.md)."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any, Final

import msgspec

from agent.jobspec import file_params
from agent.jobspec.jobspec import JobSpec, ParamSpec, ParamType, RetryAction, RetryRule, RetrySpec, TaskSpec
from agent.jobspec.partitions import rendered_key, split_member
from prime._contract import (
    ANNOTATED,
    CALL,
    DAG_ROLE,
    IDLE,
    NO_RETRY,
    VALUES,
    call_has_source,
    call_head,
    call_tick_inputs,
)


class Kind(StrEnum):
    """What a task, a step or a hook does. The values for DAGs are the roles in the config DAG_ROLE."""

    OTHER = "other"
    FUNCTION = "function"
    SPLIT = "split"  # a generated step, which splits a list into the items of a `for_each`
    DAG_TASK = "task"
    DAG_EXPAND = "expand"  # counts the items of a mapped task
    DAG_SETS = "sets"  # starts the DAGs for which a task completes `A & B`
    DAG_CALLBACKS = "callbacks"
    DAG_DEADLINE = "deadline"  # the only step of the generated job that calls the callback of a missed deadline
    DAG_PARTITIONS = "partitions"  # the only step of the generated job that starts a DAG for its partitions
    DAG_PUBLISH = "publish"  # the step of the generated job that updates an asset for an event of its watcher
    DAG_WATCH = "watch"  # the task of that job's watcher
    DAG_IMPORT = "import"  # the only task of a one-off run that reads the DAG files for an apply


_ROLES: Final = {kind.value: kind for kind in Kind if kind.name.startswith("DAG_")}


@dataclass(frozen=True, slots=True)
class StepKind:
    """The kind of a task, a step or a hook.

    Attributes:
        function: `module:name` of the function that it imports.
        task_id: of the DAG's task that it belongs to.
        values: which values it reads, as JSON. None = it gets none, like a function that 0.22.0 has applied.
    """

    kind: Kind = Kind.OTHER
    function: str = ""
    task_id: str = ""
    values: str | None = None

    @property
    def of_dag(self) -> bool:
        """Whether it is a part of a DAG."""
        return self.kind in _ROLES


def step_kind(config: Mapping[str, str]) -> StepKind:
    """Return the kind of the task, step or hook with this config, which can be rendered or not."""
    if CALL in config or VALUES in config:
        function, split = call_head(config.get(CALL, ""))
        return StepKind(Kind.SPLIT if split else Kind.FUNCTION, function, values=config.get(VALUES))
    role, _, task_id = config.get(DAG_ROLE, "").partition(" ")
    return StepKind(_ROLES.get(role, Kind.OTHER), task_id=task_id)


class _Call(msgspec.Struct):
    """The rendered config CALL. split: of a generated step, which imports the function and does not call it."""

    function: str
    sources: dict[str, dict[str, Any]]
    split: str = ""


def has_sources(job: JobSpec) -> bool:
    """Return whether a job calls functions whose arguments the agent resolves. Those of 0.22.0 keep their call."""
    return VALUES in (job.steps[-1] if job.steps else job.task).config


def jobs_read_by_tick(job: JobSpec) -> set[str]:
    """Return the upstream jobs that a function of a job reads with `prime.Ticks`."""
    named = {name for task in job.steps or (job.task,) for name in call_tick_inputs(task.config.get(CALL, ""))}
    families = named.difference(job.inputs or ())  # `with_members` has replaced them in `inputs`
    return named.union(name for name in job.inputs or () if split_member(name, families)) if families else named


def has_argument(job: JobSpec, source: Mapping[str, object], name: str = "") -> bool:
    """Return whether an argument of a job's functions, by default any, has a source."""
    calls = (task.config[CALL] for task in job.steps or (job.task,) if CALL in task.config)
    return any(call_has_source(call, json.dumps(source), name) for call in calls)


def _reads_annotations(job: JobSpec) -> bool:
    """Return whether a job's tasks convert a param or the partition key by its annotation."""
    return has_argument(job, {"param": ANNOTATED}) or has_argument(job, {"partition": ANNOTATED})


def converts_items(job: JobSpec) -> bool:
    """Return whether a job's tasks convert `item` by its annotation."""
    return any(has_argument(job, {"item": form, ANNOTATED: True}) for form in ("plain", "tagged", "split"))


def has_typed_arguments(job: JobSpec) -> bool:
    """Return whether a job's functions need a `python` plugin that converts params and keys."""
    return _reads_annotations(job) or (has_sources(job) and any(map(_is_typed, job.params.values())))


def _is_typed(param: ParamSpec) -> bool:
    return bool(param.multiple) or param.type in (ParamType.DATETIME, ParamType.FILE)


def is_dag(job: JobSpec) -> bool:
    """Return whether a job runs a DAG of Airflow. The jobs that prime generates beside a DAG do not count."""
    return any(step_kind(step.config).kind is Kind.DAG_TASK for step in job.steps or ())


def is_from_airflow(job: JobSpec) -> bool:
    """Return whether a job runs a DAG, or is one of those that prime generates beside a DAG."""
    return any(step_kind(step.config).of_dag for step in job.steps or ())


def is_publisher(job: JobSpec) -> bool:
    """Return whether a job publishes the events of one of Airflow's asset watchers."""
    return any(step_kind(step.config).kind is Kind.DAG_PUBLISH for step in job.steps or ())


def module_files(task: TaskSpec) -> tuple[str, ...]:
    """Return the paths in `in/` that the module of a task's function can have."""
    step = step_kind(task.config)
    stem = step.function.partition(":")[0].replace(".", "/") if step.kind is Kind.FUNCTION else ""
    return tuple(f"{base}{stem}{end}" for base in ("", "src/") for end in (".py", "/__init__.py") if stem)


def with_no_retry(task: TaskSpec, retry: RetrySpec) -> RetrySpec:
    """Return the retries of a task or a step. `prime.Fail` ends a function's, also if they come from the project."""
    if CALL not in task.config or any(rule.exit_code == NO_RETRY for rule in retry.rules):
        return retry
    return replace(retry, rules=(*retry.rules, RetryRule(exit_code=NO_RETRY, action=RetryAction.FAIL)))


def call_file(text: str, job: JobSpec, params: Mapping[str, object], item: object, ticks: int | None = None) -> bytes:
    """Return the content of CALL_FILE. An argument that it lacks gets Python's default. Raises ValueError.

    Args:
        text: the rendered config CALL.
        params: those that have a value in the run.
        item: the instance's value of `for_each`, or None.
        ticks: how many ticks the run covers, or None if the task should take that from its environment.
    """
    call = msgspec.json.decode(text, type=_Call)
    arguments = dict(_arguments(call, job, params, item))
    if ticks is not None and arguments.get("run") == {"run": True}:
        arguments["run"] = {"run": {"ticks": ticks}}
    role = {"idle": True} if item == IDLE else {"split": call.split} if call.split else {}
    converts = {"converts_item": True} if ANNOTATED in call.sources.get("item", ()) else {}
    return msgspec.json.encode({"function": call.function, **role, **converts, "arguments": arguments})


def _arguments(call: _Call, job: JobSpec, params: Mapping[str, object], item: object) -> Iterator[tuple[str, object]]:
    """Yield the source of each argument. A param and an item become values, and the task reads the other sources."""
    for name, source in call.sources.items():
        match source:
            case {"param": kind} if kind == ANNOTATED or (name in params and _is_typed(job.params[name])):
                yield name, _typed_param(job, name, params, annotated=kind == ANNOTATED)
            case {"partition": form} if form == ANNOTATED:
                yield name, {"typed": {"type": "key", "value": rendered_key(job), "annotated": True}}
            case {"param": kind} if name in params:
                kind = job.params[name].type if kind == "any" else kind
                yield name, {str(kind) if kind in (ParamType.DATE, ParamType.NUMBER) else "value": params[name]}
            case {"param": _}:
                pass
            case {"partition": _}:
                yield name, {"value": rendered_key(job)}
            case {"partition_secret": secret}:
                yield name, {"secret": secret}
            case {"item": "split"} if isinstance(item, dict) and item.keys() == IDLE.keys():
                yield name, {"element": item["position"]}
            case {"item": form}:  # `job exec --item` gives the element of a split list itself
                yield name, {"tagged" if form == "tagged" else "value": item}
            case _:
                yield name, source


def _typed_param(job: JobSpec, name: str, params: Mapping[str, object], *, annotated: bool) -> dict[str, object]:
    """Return the source of a param that the task converts. The value of a file is its path in `in/`."""
    file = file_params.files_in(job.params, params).get(name)
    value = params.get(name) if file is None else file_params.path_of(name, file)
    return {"typed": {"type": job.params[name].type, "value": value, "annotated": annotated}}
