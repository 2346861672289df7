"""Warnings about instances that did not fail, but whose result is probably not what their author expects."""

from __future__ import annotations

from typing import Final

from agent.runtable.rows.messages import display_text
from agent.runtable.rows.model import Instance, InstanceKind, InstanceState, Run
from agent.runtable.views.steps import written_steps
from agent.util.text import listed
from prime._contract import DROPPED, OUTPUTS_FACT, VALUE_FACT

_BEFORE_STEPS: Final = frozenset({InstanceKind.SENSOR, InstanceKind.SETUP, InstanceKind.PRE})


def skip_warning(run: Run, instance: Instance) -> str:
    """Return a warning if a job's function was skipped only because of steps whose results it does not use, or ""."""
    plan = instance.plan
    if not plan.side_steps or not _is_skipped_by_rule(run, instance):
        return ""
    skipped = [one.plan for one in run.instances if one.state is InstanceState.SKIPPED and not one.skipped_by_condition]
    if any(one.kind in _BEFORE_STEPS for one in skipped):
        return ""
    awaited = written_steps(run)[plan.name].after
    causes = [one.name for one in skipped if one.name in awaited]
    if not causes or not set(causes).issubset(plan.side_steps):
        return ""
    return (
        f"the job's function was skipped only because it waits for {listed(causes)}, whose result it does not use; "
        'make optional steps conditional with `when`, or give the function trigger_rule="none_failed"'
    )


def _is_skipped_by_rule(run: Run, instance: Instance) -> bool:
    """Return whether the instances before this one skipped it, rather than a dependency or its own exit code."""
    return instance.state is InstanceState.SKIPPED and not instance.message and run.shut_by is None


def discarded_result(instance: Instance) -> str:
    """Return why a successful instance lacks its return value or some outputs, such as a secret in them, or ""."""
    last = instance.last
    if last is None or instance.state is not InstanceState.SUCCESS:
        return ""
    is_discarded = DROPPED in (last.facts.get(VALUE_FACT), last.facts.get(OUTPUTS_FACT))
    return display_text(last) if is_discarded else ""


def warnings_of(run: Run) -> list[str]:
    """Return both kinds of warning for a run, each preceded by the name of its instance."""
    found = ((one.plan.name, skip_warning(run, one) or discarded_result(one)) for one in run.instances)
    return [f"{name}: {warning}" for name, warning in found if warning]
