"""The check of a run's instances, so that one pass can decide them (`lifecycle.settle`)."""

from __future__ import annotations

from typing import Final

from agent.runtable.rows.model import InstanceKind, InstancePlan

ORDER: Final = {
    InstanceKind.SENSOR: -1,
    InstanceKind.SETUP: 0,
    InstanceKind.FAIL: 2,
    InstanceKind.TEARDOWN: 3,
}  # all others: 1


def well_formed(plans: tuple[InstancePlan, ...]) -> bool:
    """Return whether the instances are valid.

    There must be at least one, with unique names, `after` naming earlier instances, and the kinds in order. Exactly the
    sensors say how they wait.
    """
    earlier: set[str] = set()
    for plan in plans:
        if plan.name in earlier or not earlier.issuperset(plan.after):
            return False
        if (plan.kind is InstanceKind.SENSOR) is not (plan.sensor is not None):
            return False
        earlier.add(plan.name)
    order = [ORDER.get(plan.kind, 1) for plan in plans]
    return bool(earlier) and order == sorted(order)
