"""What editing each field of a job does: to its code version, to the work that a repair keeps, and to its watcher.

`python -m tests.jobspec.key_roles` rewrites the record of these effects.
"""

from __future__ import annotations

import json
from dataclasses import fields, replace
from functools import cache
from pathlib import Path
from typing import NamedTuple

from agent.days.repair.reuse.kept_work import kept_instances
from agent.jobspec import jobspec as spec
from agent.jobspec.bundle import Bundle, plan, used_plugins
from agent.jobspec.files.params import defaults
from agent.jobspec.instances import tasks_of
from agent.jobspec.jobspec import HookSpec, JobSpec, StepSpec, TaskSpec
from agent.jobspec.watchers import watcher_spec
from agent.plugins import shipped
from agent.runtable.rows.model import InstanceKind, InstancePlan, Reason
from agent.service.jobs.code.fingerprints import Fingerprinter
from agent.service.jobs.code.python_modules import ModuleParser
from agent.service.jobs.code.sources import FileSet, Source, Sources
from agent.service.jobs.code.versions import Version
from agent.service.jobs.code.work import Edits
from prime._contract import CALL, VALUES, call_text
from tests.jobspec.specs import job
from tests.runtable.builders import Driver

RECORD = Path(__file__).parent / "data" / "key_roles.txt"

_OF_INSTANCES = {
    "name": "sql",
    "version": "2",
    "config": {"TABLE": "orders"},
    "env": {"REGION": "eu"},
    "secrets": ("TOKEN",),
    "requirements": "requirements.txt",
    "artifacts": ("*.csv",),
    "inherits_artifacts": True,
    "executor": "kubernetes",
    "timeout_s": 60.0,
    "allow_failure": True,
    "skip_exit_code": (99,),
    "latest_only": True,
    "alert": spec.AlertSpec(sla_miss=(spec.SlaMissAlert(duration_threshold_s=60.0),)),
}
_OF_STEPS_AND_HOOKS = {
    "instance": "renamed",
    "trigger_rule": spec.TriggerRule.ALL_DONE,
    "retry": spec.HookRetrySpec(count=7),
    "when": "{{ true }}",
}
_OF_TASKS = _OF_INSTANCES | {
    "window": spec.WindowSpec(size="2d"),
    "for_each": spec.ForEachSpec(values=("a", "b")),
    "approval": spec.ApprovalSpec(text="Go on?"),
}
SAMPLES = {
    TaskSpec: _OF_TASKS,
    StepSpec: {
        **_OF_TASKS,
        **_OF_STEPS_AND_HOOKS,
        "after": ("first",),
        "decides": False,
        "upstream_failed_exit_code": 98,
        "pool": "database",
        "priority_weight": 5,
        "pool_slots": 2,
        "queue": "large",
        "max_active": 2,
        "memory": "1Gi",
        "memory_limit": "2Gi",
        "reads": ("orders",),
        "writes": ("revenue",),
    },
    HookSpec: {
        **_OF_INSTANCES,
        **_OF_STEPS_AND_HOOKS,
        "after": ("earlier",),
        "hooktype": spec.HookType.TEARDOWN,
        "discards_steps": True,
    },
    JobSpec: {
        "version": 2,
        "name": "renamed",
        "owner": "you",
        "description": "Loads the orders",
        "schedule": spec.ScheduleSpec(start_date="2026-01-01", interval="0 2 * * *"),
        "behavior": spec.BehaviorSpec(timeout_s=60.0),
        "labels": {"team": "data"},
        "dependencies": (spec.DependencySpec(type=spec.DependencyType.INTRA, job="rates"),),
        "metadata": spec.MetadataSpec(scheduler=spec.SchedulerSpec(queue="large")),
        "params": {"shop": spec.ParamSpec(default="berlin")},
        "files": ("extract",),
        "env": {"REGION": "eu"},
        "secrets": ("TOKEN",),
        "artifacts": ("*.csv",),
        "inherits_artifacts": True,
        "workdir": "shared",
        "keep": ("prices.db",),
        "inherits_workdir": True,
        "volumes": ("archive:/archive",),
        "revision": 2,
        "revision_since": "2026-01-01",
        "trigger": spec.TriggerSpec(files=spec.FilesTriggerSpec(pattern="/drop")),
        "inputs": ("rates",),
        "api": True,
        "reads": ("orders",),
        "writes": ("revenue",),
        "requires_prime": "0.23",
        "state": {"last": 0},
        "partitions": ("berlin", "paris"),
        "partition": "berlin",
        "feeds": spec.FeedSpec(job="orders", source="/drop"),
        "run_name": "orders",
        "edition": "2030",
        "level": 30,
        "allow": ("unquoted",),
    },
}
"""A value for each field, which differs from the one in the jobs below. Add one for each new field."""

_FUNCTION = {CALL: call_text("jobs:load", "", []), VALUES: "{}"}
_COMMON = {
    "version": 3,
    "name": "orders",
    "owner": "me",
    "trigger": {"watch": "jobs:changes"},
    "hooks": [
        {"name": "shell", "instance": "pre", "hooktype": "pre", "config": {"SCRIPT": "fetch"}},
        {"name": "shell", "instance": "post", "hooktype": "post", "config": {"SCRIPT": "tell"}},
    ],
}
_STEPS = {
    "first": {"task": "shell", "config": {"SCRIPT": "prepare"}},
    "shell": {"task": "shell", "config": {"SCRIPT": "extract"}},
    "container": {"task": "container", "config": {"IMAGE": "etl"}},
    "python": {"task": "python", "executor": "process", "config": _FUNCTION},
}
WITH_STEPS = job(json.dumps(_COMMON | {"steps": _STEPS}))
WITH_TASK = job(json.dumps(_COMMON | {"task": {"name": "python", "config": _FUNCTION}}))


def edits():
    """Yield `(place, type, field, job, edited job)` for each sample value, at each place where it can be set."""
    for name, value in SAMPLES[JobSpec].items():
        yield "job", JobSpec, name, WITH_STEPS, replace(WITH_STEPS, **{name: value})
    for name, value in SAMPLES[TaskSpec].items():
        yield "task", TaskSpec, name, WITH_TASK, replace(WITH_TASK, task=_edited(WITH_TASK.task, name, value))
    for step in WITH_STEPS.steps[1:]:
        for name, value in SAMPLES[StepSpec].items():
            steps = tuple(_edited(other, name, value) if other is step else other for other in WITH_STEPS.steps)
            yield f"{step.instance}_step", StepSpec, name, WITH_STEPS, replace(WITH_STEPS, steps=steps)
    for hook in WITH_STEPS.hooks:
        earlier = replace(hook, instance="earlier")
        before = replace(WITH_STEPS, hooks=(earlier, *WITH_STEPS.hooks))
        for name, value in SAMPLES[HookSpec].items():
            hooks = tuple(_edited(other, name, value) if other is hook else other for other in before.hooks)
            yield f"{hook.instance}_hook", HookSpec, name, before, replace(before, hooks=hooks)


def _edited(instance, name, value):
    return replace(instance, **{name: instance.config | value if name == "config" else value})


def effects(old, new):
    """Return what an edit does: `code` is a new version, `rerun` repeats work, and `watcher` changes the watcher."""
    found = set()
    if _code(old) != _code(new):
        found.add("code")
    if _kept(old, new) != _kept(old, old):
        found.add("rerun")
    if watcher_spec(old) != watcher_spec(new):
        found.add("watcher")
    return found


def bundle(job):
    plugins = used_plugins(job, shipped())
    return Bundle(job=job, project="p", namespace="n", plugins=plugins, params=defaults(job.params))


def _code(job):
    files = [Source(path, "0", b"def load(): pass", is_template=False) for path in ("jobs.py", *(job.files or ()))]
    fingerprinter = Fingerprinter(Sources(FileSet(files), FileSet([])), ModuleParser())
    return fingerprinter.of(Version.of_bundle(bundle(job)), None).digest


def _plans(job):
    instances = {hook.instance: hook for hook in job.hooks} | tasks_of(job)
    return tuple(
        InstancePlan(
            planned.name,
            InstanceKind(planned.place.value),
            planned.plugin,
            planned.after,
            "mock",
            conditional=bool(getattr(instances[planned.name], "when", "")),
        )
        for planned in plan(bundle(job))
        if planned.name in instances  # a command dependency does no work that a repair could keep
    )


@cache
def _failed_run(plans):
    """Return a run in which everything succeeded except the last hook."""
    driver = Driver().found()
    driver.submit(*plans)
    for instance in plans[:-1]:
        driver.go(instance.name)
    driver.go(plans[-1].name, Reason.EXIT_CODE, exit_code=1)
    return driver.run()


def _kept(old, new):
    changed_files = Edits(set(old.files or ()) ^ set(new.files or ()))
    kept = kept_instances(_failed_run(_plans(old)), bundle(old), bundle(new), _plans(new), changed_files)
    return {instance.name for instance in kept}


class ObservedEdit(NamedTuple):
    place: str
    spec_type: type
    field: str
    old: JobSpec
    new: JobSpec
    effects: set[str]

    @property
    def label(self):
        return f"{self.place}.{self.field}"


@cache
def observed_edits():
    """Return every edit with its effects."""
    return [ObservedEdit(*edit, effects(*edit[-2:])) for edit in edits()]


def describe_edits():
    """Return a line with the effects of each edit, such as `task.env: code rerun watcher`."""
    return sorted(f"{edit.label}: {' '.join(sorted(edit.effects)) or '-'}" for edit in observed_edits())


def fields_without_sample():
    """Return the fields that lack a sample value, apart from those that contain the task, the steps and the hooks."""
    missing = {
        f"{kind.__name__}.{key.name}" for kind in SAMPLES for key in fields(kind) if key.name not in SAMPLES[kind]
    }
    return missing - {"JobSpec.task", "JobSpec.steps", "JobSpec.hooks"}


if __name__ == "__main__":
    RECORD.write_text("".join(f"{line}\n" for line in describe_edits()))
