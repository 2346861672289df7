"""Pools and queues: their definition in a project's config, and their use in a job's `metadata.scheduler`.

A *pool* is a number of slots in the project's config, as `pool.NAME`. A *queue* is like one of Airflow's Celery
executor: only workers that listen to it take its work. Here an agent listens to it by its label `queue=NAME`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from agent.jobspec.yaml_document import shorten

if TYPE_CHECKING:
    from agent.jobspec.jobspec import SchedulerSpec, StepSpec

POOL_PREFIX: Final = "pool."
DEFAULT_POOL: Final = "default_pool"  # always exists in Airflow; it has no limit unless the project's config sets one
QUEUE_LABEL: Final = "queue"
DEFAULT_QUEUE: Final = "default"  # Airflow's name for the queue of work that names none
_SLOTS = re.compile(r"[0-9]{1,9}")


def pools_of(config: Mapping[str, str]) -> tuple[dict[str, int], dict[str, str]]:
    """Return the slots of the pools in a project's config by name, and the problems by key."""
    pools = {}
    wrong = {}
    for key, text in config.items():
        if not key.startswith(POOL_PREFIX):
            continue
        name = key.removeprefix(POOL_PREFIX)
        if not name.strip():
            wrong[key] = "the pool name is missing; use pool.NAME"
        elif not _SLOTS.fullmatch(text.strip()):
            wrong[key] = f"expected a whole number of slots, up to 999999999, got {shorten(text)}"
        else:
            pools[name] = int(text)
    return pools, wrong


def of_step(scheduler: SchedulerSpec, step: StepSpec) -> SchedulerSpec:
    """Return the settings of a job with those that a step has of its own."""
    return replace(
        scheduler,
        pool=step.pool or scheduler.pool,
        pool_slots=step.pool_slots or scheduler.pool_slots,
        queue=step.queue or scheduler.queue,
        priority_weight=scheduler.priority_weight if step.priority_weight is None else step.priority_weight,
    )


def pool_of(scheduler: SchedulerSpec, pools: Mapping[str, int]) -> str:
    """Return the pool that a job's instances need; "" = none. pools: those of the project."""
    return "" if scheduler.pool == DEFAULT_POOL and DEFAULT_POOL not in pools else scheduler.pool


def labels_of(scheduler: SchedulerSpec) -> tuple[tuple[str, str], ...]:
    """Return the labels (name, value) that an agent needs to run a job's instances, sorted."""
    labels = set(scheduler.constraints.items())
    if scheduler.queue not in ("", DEFAULT_QUEUE):
        labels.add((QUEUE_LABEL, scheduler.queue))
    return tuple(sorted(labels))
