"""The jobs that are generated for `trigger.watch` and `trigger.files` (docs/design/watchers.md)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import fields, replace
from typing import Any, Final

import msgspec
from msgspec import UNSET

from agent.jobspec.file_patterns import is_remote, packages_for, variables_in
from agent.jobspec.files.channels import EVENTS
from agent.jobspec.jobspec import (
    EVENT,
    HEADERS,
    BehaviorSpec,
    FeedSpec,
    FilesTriggerSpec,
    JobSpec,
    MetadataSpec,
    RetryAction,
    RetryRule,
    RetrySpec,
    SchedulerSpec,
    ScheduleSpec,
    TaskSpec,
    WatchArgument,
    WatcherSpec,
    WatchTriggerSpec,
)
from agent.jobspec.key_roles import for_watcher
from agent.jobspec.python_calls import Kind, has_sources, is_publisher
from agent.jobspec.template.reads import fields_read, paths_read
from prime._contract import (
    CALL,
    DAG_ROLE,
    IMPORTS,
    NO_RETRY,
    SECRET,
    SKIPPED,
    STORE,
    TASK_MODULE,
    VALUES,
    WARM_START,
    call_text,
)

SUFFIX: Final = "--watch"
EPOCH: Final = "_prime_epoch"  # in a watcher's state, beside the keys that it declares
START_WITHIN_S: Final = 600.0
_RETRY: Final = RetrySpec(  # three to six minutes, with the jitter
    count=5, delay_s=6.0, exponential_backoff=True, rules=(RetryRule(exit_code=NO_RETRY, action=RetryAction.FAIL),)
)
_ALERTS: Final = ("failure", "problem")
_MODULE: Final = "prime._watch_task"
_OF_ONE_CALL: Final = (CALL, VALUES, STORE, IMPORTS)
_OF_STORES: Final = ("AWS_", "AZURE_", "GOOGLE_", "FSSPEC_", "UV_", "PIP_")  # prefixes of config keys
_OF_PYTHON: Final = ("IMAGE", "INSTALL", "PYTHON")
_OF_ONE_RUN: Final = frozenset({"state", "item", "tasks", "inputs"})  # values that a watcher's templates lack
_OF_ONE_EVENT: Final = frozenset({EVENT, HEADERS})  # params


def watcher_spec(job: JobSpec, version: str = "") -> JobSpec | None:
    """Return the watcher that a job needs, or None. `version` identifies the job's content."""
    trigger = job.trigger.watcher if job.trigger else None
    if trigger is None:
        return None
    settings = {key.name: getattr(trigger, key.name) for key in fields(WatcherSpec)}
    source = trigger.pattern if isinstance(trigger, FilesTriggerSpec) else trigger.function
    state = trigger.state if isinstance(trigger, WatchTriggerSpec) else {}
    settings["variables"] = (isinstance(trigger, FilesTriggerSpec) and variables_in(trigger)) or UNSET
    of_asset = is_publisher(job)
    behavior = replace(
        BehaviorSpec(**for_watcher(job.behavior)),
        retry=_RETRY,
        queue_timeout_s=trigger.patience_s or START_WITHIN_S,
        notify=tuple(one for one in job.behavior.notify if EVENTS.get(one.on) in _ALERTS),
        webhook=tuple(one for one in job.behavior.webhook if EVENTS.get(one.on) in _ALERTS),
        starts_disabled=job.behavior.starts_disabled or of_asset,  # the leader enables it with its DAGs
    )
    task = _trigger_task(job) if of_asset else _watching_task(job, trigger)
    return replace(
        _with_task(job, replace(task, skip_exit_code=(SKIPPED,))),
        name=job.name + SUFFIX,
        description=f"Starts {job.name} for each event from {source}",
        schedule=ScheduleSpec(continuous=True),
        behavior=behavior,
        api=True,
        feeds=FeedSpec(job=job.name, source=source, state=state, version=version, of_asset=of_asset, **settings),
    )


def rejecting_spec(job: JobSpec, reason: str) -> JobSpec:
    """Return a job whose run only fails with a reason, and alerts as the job does."""
    task = _function_task(job, "reject", {"reason": {"value": reason}})
    alerts = {"notify": job.behavior.notify, "webhook": job.behavior.webhook}
    return replace(_with_task(job, task), behavior=BehaviorSpec(**alerts))  # type: ignore[arg-type]


def is_rejecting(job: JobSpec) -> bool:
    """Return whether `rejecting_spec` has made a job."""
    return f'"{_MODULE}:reject"' in job.task.config.get(CALL, "")


def reads_remote(job: JobSpec) -> bool:
    """Return whether a job's watcher can read anything but this machine's files."""
    trigger = job.trigger.watcher if job.trigger else None
    return isinstance(trigger, WatchTriggerSpec) or (trigger is not None and is_remote(trigger.pattern))


def secrets_of(trigger: WatchTriggerSpec) -> dict[str, str]:
    """Return the names of the secrets that a watcher's function receives, by argument."""
    return {name: name.upper() for name, kind in trigger.arguments.items() if kind is WatchArgument.SECRET}


def _watching_task(job: JobSpec, trigger: FilesTriggerSpec | WatchTriggerSpec) -> TaskSpec:
    """Return the task of a watcher.

    Its function gets `values` as they are, the state in the arguments that `state` names, and the loop in `watcher`.
    """
    described: dict[str, Any] = {"values": {}, "state": [], "watcher": []}
    secrets: dict[str, str] = {}
    if isinstance(trigger, FilesTriggerSpec):
        values = _file_settings(trigger)
        described |= {"function": "prime._file_events:check", "values": values, "watcher": ["watcher"]}
    else:
        secrets = secrets_of(trigger)
        described |= {"function": trigger.function, "state": [one for one in trigger.arguments if one not in secrets]}
    sources = {"prime_watch": {"value": described}, **{name: {"secret": secret} for name, secret in secrets.items()}}
    if isinstance(trigger, FilesTriggerSpec):
        return _for_listing(_function_task(job, "watch", sources, variables_in(trigger)), job, trigger.pattern)
    task = _function_task(job, "watch", sources)
    rendered = {SECRET + name: f"{{{{ toJson .secret.{secret} }}}}" for name, secret in secrets.items()}
    return replace(task, config=task.config | rendered)


def _file_settings(trigger: FilesTriggerSpec) -> dict[str, object]:
    """Return the arguments of `file_events`. Unused ones are left out, so that stored jobs keep their watchers."""
    optional = {"exclude": trigger.exclude, "host_keys": trigger.host_key}
    used: dict[str, object] = {name: value for name, value in optional.items() if value}
    used["ignores_temporary"] = True  # a 0.30.0 worker does so only if it is told to
    return {"pattern": trigger.pattern, "settle_s": trigger.settle_s, "since": trigger.since, **used}


def _trigger_task(publisher: JobSpec) -> TaskSpec:
    """Return the task that runs the trigger of an Airflow asset."""
    assert publisher.steps
    own = publisher.steps[0]
    config = own.config | {DAG_ROLE: Kind.DAG_WATCH.value, WARM_START: "false"}
    return TaskSpec(
        name=own.name, version=own.version, config=config, env=own.env, secrets=own.secrets, executor=own.executor
    )


def _for_listing(task: TaskSpec, job: JobSpec, pattern: str) -> TaskSpec:
    """Return a watcher's task with the settings of its store, whatever the job's own task is.

    A driver gets an environment of its own, because its versions could conflict with the job's packages.
    """
    own = job.steps[-1] if job.steps else job.task
    prefixes = (*_OF_STORES, *_OF_PYTHON) if own.name == task.name else _OF_STORES
    config = _for_any_run({key: text for key, text in own.config.items() if key.startswith(prefixes)}) | task.config
    if packages := packages_for(pattern):
        config = {key: text for key, text in config.items() if key != "REQUIREMENTS"} | {"PACKAGES": " ".join(packages)}
    return replace(task, config=config)


def function_plugin(job: JobSpec) -> str:
    """Return the plugin that runs one of prime's functions for a job: that of the job's own function, if it has one."""
    own = job.steps[-1] if job.steps else job.task
    return own.name if has_sources(job) else "python"


def _function_task(
    job: JobSpec, function: str, sources: Mapping[str, object], variables: Sequence[str] = ()
) -> TaskSpec:
    """Return a task that calls one of prime's functions, with the packages and variables of the job's own function.

    variables: the project variables whose values the function gets in an argument of that name.
    """
    own = job.steps[-1] if job.steps else job.task
    task = TaskSpec(
        name=function_plugin(job), env=_for_any_run(own.env or {}) or UNSET, secrets=own.secrets, executor=own.executor
    )
    if has_sources(job):
        kept = {key: text for key, text in own.config.items() if key not in _OF_ONE_CALL and not key.startswith(SECRET)}
        task = replace(task, version=own.version, config=_for_any_run(kept))
    arguments = [(_literal(name), _literal(one)) for name, one in sources.items()]
    if variables:
        values = ", ".join(f'"{name}": {{{{ toJson .proj.{name} }}}}' for name in variables)
        arguments.append((_literal("variables"), f'{{"value": {{ {values} }} }}'))
    call = call_text(f"{_MODULE}:{function}", "", arguments)
    config = {"FILE": f"-m {TASK_MODULE}", CALL: call, VALUES: "{}", WARM_START: "false"}
    return replace(task, config=task.config | config)


def _with_task(job: JobSpec, task: TaskSpec) -> JobSpec:
    """Return a job that runs another task where a job's own tasks run, but reserves no pool or memory."""
    scheduler = SchedulerSpec(**for_watcher(job.metadata.scheduler))
    return replace(
        JobSpec(task=task, **for_watcher(job)),
        metadata=replace(MetadataSpec(**for_watcher(job.metadata)), scheduler=scheduler),
        params={name: param for name, param in job.params.items() if not param.must_be_set},
        env=_for_any_run(job.env or {}) or UNSET,
    )


def _for_any_run(values: Mapping[str, str]) -> dict[str, str]:
    return {key: text for key, text in values.items() if not _needs_run(text)}


def _needs_run(template: str) -> bool:
    """Return whether only a run of the job itself can render a template, because it reads the event, for example."""
    paths = fields_read(template)
    if any(path[0] in _OF_ONE_RUN for path in paths):
        return True
    params = {path[1] for path in paths if path[0] == "params" and len(path) > 1}
    if ("params",) in paths:  # as in `index .params "event"` or `with .params`
        params.update(path[0] for path in paths_read(template))
    return not _OF_ONE_EVENT.isdisjoint(params)


def _literal(value: object) -> str:
    """Return a value as JSON that a template leaves as it is."""
    return msgspec.json.encode(value).decode().replace("{{", "{\\u007b")
