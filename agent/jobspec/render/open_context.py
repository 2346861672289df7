"""What the texts can read that everybody sees before a step starts: its `when`, `for_each` and question."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from functools import partial

from agent.jobspec import state
from agent.jobspec.bundle import Bundle, Precedence, plan
from agent.jobspec.instances import has_items
from agent.jobspec.intervals import interval_of
from agent.jobspec.render.template_context import fixed_context, system_variables
from agent.jobspec.template_lookups import TaskOutputs, Tasks


def open_context(
    bundle: Bundle,
    name: str,
    scheduled_at: datetime,
    started_at: datetime,
    outputs: Mapping[str, TaskOutputs] | None,
    precedence: Precedence | None,
) -> tuple[dict[str, object], Tasks]:
    """Return the context of a step without any secret, and its `.tasks`. See `compile_instance` for the arguments.

    precedence: the order of the instances, if the caller has already planned the job.
    """
    job = bundle.job
    at = scheduled_at.astimezone(UTC)
    tasks = Tasks(name, lambda: precedence or Precedence(plan(bundle)), outputs, partial(has_items, job))
    interval = interval_of(bundle, at)
    system = system_variables(job.version, interval, scheduled_at=at, started_at=started_at.astimezone(UTC))
    context = {**fixed_context(bundle, {}), **system, "inst": system, "tasks": tasks}
    return {**context, **state.for_templates(job, outputs)}, tasks
