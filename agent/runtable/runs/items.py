"""Tasks with an instance for each value of a list (`task.for_each`).

The first attempt of such a task only finds the list, on the agent that it is assigned to. Its items are then instances
of their own, `TASK.0`, `TASK.1` and so on, and the task runs until the last of them has ended. A retry or clear runs
items again.

If an instance before the task was cleared, it may give other values. The task's next attempt then makes the list again.
An item keeps its name, its value and its attempts for ever (P4): a new value gets the next free number, and the item of
a value that is gone is *dropped*.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Sequence

from msgspec.structs import replace

from agent.runtable.rows.messages import AnyMessage, Message
from agent.runtable.rows.model import (
    INSTANCE_UNSUCCESSFUL,
    Instance,
    InstanceKind,
    InstancePlan,
    InstanceState,
    Reason,
    Run,
)
from agent.util.text import listed

SHOWN = 5  # names of items in one message
KEPT_MAX = 3_000  # items of one task, with the dropped ones (P12)
DROPPED = "its value is no longer in the list"
TOO_MANY = f"the lists of this task have had more than {KEPT_MAX} values; use `prime run retry --latest`"
_BEFORE_TASK = frozenset({InstanceKind.SENSOR, InstanceKind.SETUP, InstanceKind.PRE})


def put(run: Run, task: Instance, values: Sequence[str], now_ms: int) -> bool:
    """Give a task an item for each value, in their order. Return False, and change nothing, if they are too many.

    values: each as JSON.
    """
    known = [instance for instance in run.instances if instance.plan.item_of == task.plan.name]
    unused: dict[str, deque[Instance]] = {}
    for item in run.items_of(task):
        unused.setdefault(item.plan.item, deque()).append(item)
    items = []
    number = len(known)
    for value in values:
        if unused.get(value):
            items.append(unused[value].popleft())
        else:
            items.append(_new(task, number, value, now_ms))
            number += 1
    if number > KEPT_MAX:
        return False
    for left in unused.values():
        for item in left:
            item.dropped = True
    task.items = len(values)
    task.relist = False
    place = next(place for place, instance in enumerate(run.instances) if instance is task) + 1
    run.instances[place : place + len(known)] = [*items, *(item for item in known if item.dropped)]
    return True


def _new(task: Instance, number: int, value: str, now_ms: int) -> Instance:
    return Instance(plan_of(task, f"{task.plan.name}.{number}", value), since_ms=now_ms)


def plan_of(task: Instance, name: str, value: str) -> InstancePlan:
    """Return the plan of an item. value: as JSON."""
    plan = replace(task.plan, after=(), latest_only=False, conditional=False, side_steps=(), at_once=None)
    return replace(plan, name=name, item_of=task.plan.name, item=value)


def cleared(run: Run, instances: Collection[Instance]) -> None:
    """Note that instances run again. Those before a task may give it another list."""
    before_all = any(instance.plan.kind in _BEFORE_TASK for instance in instances)
    changing = {instance.plan.in_job for instance in instances}
    for task in run.instances:
        if before_all or not changing.isdisjoint(task.plan.after):
            changing.add(task.plan.name)
            task.relist |= task.items is not None


def started(run: Run, instance: Instance, at_ms: int) -> None:
    """Note the start of an instance. The time of a task counts from that of its first item."""
    task = run.instance(instance.plan.item_of) if instance.plan.item_of else None
    if task is not None and task.items_began_ms is None:
        task.items_began_ms = at_ms


def room(task: Instance, active: int) -> int:
    """Return how many more items of a running task may start beside its active ones."""
    return max(0, task.plan.at_once - active) if task.plan.at_once else KEPT_MAX


def result(
    task: Instance, items: Sequence[Instance], states: Sequence[InstanceState]
) -> tuple[InstanceState, Reason | None, AnyMessage]:
    """Return the state of a task whose items have ended, with reason and message.

    states: of the items, as later instances see them.
    """
    if task.mark is not None:
        return task.mark, Reason.MARKED, ""
    if not items:
        return InstanceState.SKIPPED, None, Message.NO_ITEMS.coded()
    failed = [item for item, state in zip(items, states, strict=True) if state in INSTANCE_UNSUCCESSFUL]
    if failed:
        ends = {item.state for item in failed}
        names = listed([item.plan.name for item in failed], SHOWN)
        message = f"{len(failed)} of {len(items)} items did not succeed: {names}"
        return ends.pop() if len(ends) == 1 else InstanceState.FAILED, failed[0].reason, message
    skipped = all(state is InstanceState.SKIPPED for state in states)
    return (InstanceState.SKIPPED if skipped else InstanceState.SUCCESS), None, ""
