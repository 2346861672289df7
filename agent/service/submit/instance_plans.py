"""The instances of a run, as its job describes them, in the form of the run table."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import UNSET

from agent.jobspec.bundle import Bundle, Place, Planned, SensorSpec, spec_of
from agent.jobspec.files.pools import labels_of, of_step, pool_of
from agent.jobspec.instances import condition_of
from agent.jobspec.jobspec import (
    WAIT_S_MIN,
    HookSpec,
    JobSpec,
    OnFailure,
    RetryAction,
    RetrySpec,
    SchedulerSpec,
    StepSpec,
    TaskSpec,
)
from agent.jobspec.jobspec import RetryRule as RetryRuleSpec
from agent.jobspec.python_calls import has_sources, is_dag, with_no_retry
from agent.jobspec.volumes import volume_names
from agent.migrations.old_repairs import with_old_repairs
from agent.runtable.rows.model import (
    InstanceKind,
    InstancePlan,
    RetryPolicy,
    RetryRule,
    SensorPlan,
)
from agent.service.jobs.job_validation import Scope
from agent.service.jobs.memory_requests import reserved_bytes
from agent.service.jobs.pod_templates import EXECUTOR, template_of
from agent.util import docker_volumes
from agent.util.kept_names import KEEP, folder_label, volume_label
from agent.util.pod_templates import label_of


def without_sensors(plans: Sequence[InstancePlan]) -> tuple[InstancePlan, ...]:
    """Return the instances of a run that does not wait for its job's dependencies."""
    return tuple(plan for plan in plans if plan.sensor is None)


def instance_plan(scope: Scope, bundle: Bundle, planned: Planned) -> InstancePlan:
    """Return the row of an instance. scope: decides about executors and pools."""
    scheduler = bundle.job.metadata.scheduler
    spec = spec_of(bundle.job, planned.name)
    scheduler = of_step(scheduler, spec) if isinstance(spec, StepSpec) else scheduler
    labels = _labels(bundle.job, scheduler, scope.executor_of(planned))
    if KEEP in spec.config:
        labels = tuple(sorted({*labels, _keep_label(bundle, scope.executor_of(planned))}))
    if isinstance(spec, SensorSpec):
        return InstancePlan(
            planned.name,
            InstanceKind.SENSOR,
            planned.plugin,
            executor=scope.executor_of(planned),
            constraints=labels,
            priority_weight=scheduler.priority_weight,
            sensor=_sensor(bundle.job, spec.position),
        )
    return InstancePlan(
        planned.name,
        InstanceKind(planned.place.value),
        planned.plugin,
        planned.after,
        scope.executor_of(planned),
        _retry(_retry_of(bundle.job, spec)),
        None if planned.timeout_s is None else whole_ms(planned.timeout_s),
        bundle.job.behavior.on_agent_lost,
        labels,
        planned.rule,
        planned.allow_failure,
        planned.skip_exit_codes,
        pool_of(scheduler, scope.pools),
        scheduler.pool_slots,
        scheduler.priority_weight,
        latest_only=planned.latest_only,
        at_once=_at_once(spec),
        decides=planned.decides,
        active_max=bundle.job.behavior.max_active_steps or 0,
        upstream_failed_exit_code=spec.upstream_failed_exit_code if isinstance(spec, StepSpec) else None,
        is_result=_is_result(bundle.job, planned),
        max_active=(spec.max_active or 0) if isinstance(spec, StepSpec) else 0,
        memory_bytes=reserved_bytes(bundle.job, spec, scope.executor_of(planned)),
        discards_steps=_discards_steps(bundle.job, planned),
        conditional=bool(condition_of(spec)),
    )


def _discards_steps(job: JobSpec, planned: Planned) -> bool | None:
    """Return whether a teardown hook may remove the steps' output. The one that runs a DAG's callbacks never does."""
    if planned.place is not Place.TEARDOWN or is_dag(job):
        return None
    hook = spec_of(with_old_repairs(job), planned.name)
    assert isinstance(hook, HookSpec)
    return hook.discards_steps is UNSET or hook.discards_steps


def _is_result(job: JobSpec, planned: Planned) -> bool:
    """Return whether an instance calls the own function of a job with steps, and that decides the run."""
    is_last = planned.name == job.steps[-1].instance if job.steps else False
    return is_last and planned.decides and has_sources(job)


def _labels(job: JobSpec, scheduler: SchedulerSpec, executor: str) -> tuple[tuple[str, str], ...]:
    """Return the labels that an agent needs to run an instance with this executor, sorted."""
    labels = labels_of(scheduler)
    if volumes := volume_names(job, [executor]):
        return tuple(sorted({*labels, *map(docker_volumes.label_of, volumes)}))
    template = template_of(job, executor)
    return tuple(sorted({*labels, label_of(template)})) if template else labels


def _keep_label(bundle: Bundle, executor: str) -> tuple[str, str]:
    """Return the label of the agents that can give an instance the kept folder of its namespace."""
    if executor == EXECUTOR:
        return volume_label(template_of(bundle.job, executor))
    return folder_label(f"{bundle.project}/{bundle.namespace}")


def _at_once(spec: TaskSpec | HookSpec) -> int | None:
    """Return how many instances of a task with `for_each` may run at once; 0 = any number, None = it has none."""
    if not isinstance(spec, TaskSpec) or spec.for_each is None:
        return None
    return spec.for_each.at_once or 0


def _sensor(job: JobSpec, position: int) -> SensorPlan:
    dependency = job.dependencies[position]
    assert dependency.command is not None
    skips = dependency.on_failure is OnFailure.SKIP
    return SensorPlan(whole_ms(dependency.command.every_s), whole_ms(dependency.timeout_s), skips)


def _retry_of(job: JobSpec, spec: TaskSpec | HookSpec) -> RetrySpec:
    retry = job.retry_of(spec)
    return retry if isinstance(spec, HookSpec) else with_no_retry(spec, retry)


def _retry(spec: RetrySpec) -> RetryPolicy:
    return RetryPolicy(
        spec.count, spec.delay_s, spec.exponential_backoff, spec.max_delay_s, tuple(_rule(spec, r) for r in spec.rules)
    )


def _rule(spec: RetrySpec, rule: RetryRuleSpec) -> RetryRule:
    if rule.action is not RetryAction.WAIT:
        return RetryRule(rule.exit_code, rule.action is RetryAction.RETRY, rule.delay_s)
    delay_s = max(WAIT_S_MIN, spec.delay_s) if rule.delay_s is None else rule.delay_s
    return RetryRule(rule.exit_code, retry=True, delay_s=delay_s, wait=True)


def whole_ms(seconds: float) -> int:
    """Return a duration of a job file in milliseconds, at least 1."""
    return max(1, int(seconds * 1000))
