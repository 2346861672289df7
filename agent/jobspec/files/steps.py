"""The `steps` of a job as written in its file. A step is a task with a name, and with a place among the others."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from graphlib import CycleError, TopologicalSorter
from typing import Final

from msgspec import UNSET

from agent.jobspec.files.conditions import read_when
from agent.jobspec.files.instance import (
    INSTANCE_NAME,
    OF_JOB,
    read_memory,
    read_tables,
    read_task,
    task_keys,
    task_window,
)
from agent.jobspec.files.keywords import INSTANCE_KEYWORDS, JOB_KEYWORDS
from agent.jobspec.files.node_reader import CHARACTERS, Reader
from agent.jobspec.files.retry import read_hook_retry
from agent.jobspec.jobspec import STEPS_MAX, StepSpec, TaskSpec, TriggerRule
from agent.jobspec.yaml_document import MappingNode, nearest
from prime._habits import habits

_MOVED: Final = dict.fromkeys((*JOB_KEYWORDS, *OF_JOB), "the top level of the job")
_HABITS: Final = habits("task key", "step key")
_OF_ITEM: Final = re.compile(r"(.+)\.[0-9]+")


def read_work(job: Reader, version: int, freed: Collection[str]) -> tuple[TaskSpec, tuple[StepSpec, ...]]:
    """Read the `task` of a job, or its `steps`. The task of a job with steps has only the job's `window`."""
    if not job.has("steps"):
        return read_task(job.child("task"), version, freed), ()
    if job.has("task"):
        job.problem("task", "conflicts with `steps`; move the task into `steps`")
    readers = job.named("steps")
    if isinstance(job.find("steps"), MappingNode) and not 0 < len(readers) <= STEPS_MAX:
        job.problem("steps", f"expected 1 to {STEPS_MAX} steps keyed by name, got {len(readers)}")
        readers = []
    steps = tuple(_step(name, reader, freed) for name, reader in readers)
    _check_graph(job, steps, [reader for _name, reader in readers])
    return TaskSpec(name="", window=task_window(job, version)), steps


def _step(name: str, reader: Reader, freed: Collection[str]) -> StepSpec:
    if not INSTANCE_NAME.fullmatch(name):
        reader.problem("", f"expected a step name of 1 to 100 {CHARACTERS}")
    step = StepSpec(
        **task_keys(reader, "task", freed),
        instance=name,
        after=tuple(dict.fromkeys(reader.strings("after"))),
        trigger_rule=reader.choice("trigger_rule", TriggerRule, None),
        retry=read_hook_retry(reader),
        decides=reader.boolean("decides", True),
        upstream_failed_exit_code=reader.integer("upstream_failed_exit_code", None, minimum=1, maximum=255),
        pool=reader.string("pool", ""),
        priority_weight=reader.integer("priority_weight", None, minimum=-(2**31)),
        pool_slots=reader.integer("pool_slots", UNSET, minimum=1),
        queue=reader.string("queue", "") or UNSET,
        max_active=reader.integer("max_active", UNSET, minimum=1),
        when=read_when(reader),
        memory=read_memory(reader, "memory") or UNSET,
        memory_limit=read_memory(reader, "memory_limit") or UNSET,
        reads=read_tables(reader, "reads"),
        writes=read_tables(reader, "writes"),
    )
    if step.trigger_rule is not None and not step.after:
        reader.problem("trigger_rule", "requires upstream steps; list them in `after`")
    reader.close(_MOVED, _HABITS, INSTANCE_KEYWORDS)
    return step


def _check_graph(job: Reader, steps: Sequence[StepSpec], readers: Sequence[Reader]) -> None:
    by_name = {step.instance: (step, reader) for step, reader in zip(steps, readers, strict=True)}
    for name, (step, reader) in by_name.items():
        for unknown in (each for each in step.after if each not in by_name):
            reader.problem("after", f"unknown step {unknown!r}{nearest(unknown, by_name)}")
        item = _OF_ITEM.fullmatch(name)
        if item and item[1] in by_name and by_name[item[1]][0].for_each is not None:
            reader.problem("", f"{name} conflicts with the for_each item names of {item[1]}; rename it")
    try:
        TopologicalSorter({step.instance: step.after for step in steps}).prepare()
    except CycleError as error:
        circle = error.args[1][::-1]
        by_name[circle[0]][1].problem("after", f"the steps form a dependency cycle: {' -> '.join(circle)}")
    if steps and not any(step.decides for step in steps):
        job.problem("steps", "every step has `decides: false`, so failures are hidden; remove it from the last one")
