"""Why a run has failed, as far as its record says."""

from __future__ import annotations

from typing import Final

import msgspec

from agent.runtable.rows.model import Instance, InstanceKind, InstanceState, Reason, Run
from prime._contract import IDLE

VALUE_MAX: Final = 120  # characters of an item's value


def first_failed(run: Run) -> Instance | None:
    """Return the first instance that has failed. For a task with `for_each`, that is its first failed item.

    Steps that do not decide the run come last.
    """
    failed = [one for one in run.instances if one.state is InstanceState.FAILED and not one.dropped]
    if not failed:
        return None
    first = min(failed, key=lambda one: not one.plan.decides)
    return next((one for one in failed if one.plan.item_of == first.plan.name), first)


def cause(run: Run) -> tuple[str, str]:
    """Return the instance because of which a run has failed, and what happened; ("", "") if nothing has failed."""
    failed = first_failed(run)
    if failed is not None:
        return failed.plan.name, _which_item(run, failed) + how_it_failed(failed)
    shut_by = run.shut_by
    if shut_by is not None:
        return "", f"{shut_by.plan.kind} dependency: {shut_by.message or shut_by.state}"
    return "", run.reason or ""


def _which_item(run: Run, failed: Instance) -> str:
    """Return the value of a failed item and how many others have failed; "" for another instance."""
    task = failed.plan.item_of
    if not task:
        return ""
    value = msgspec.json.decode(failed.plan.item)
    if isinstance(value, dict) and value.keys() == IDLE.keys():  # it stands for an element of a step's value
        value = value["label"]
    text = value if isinstance(value, str) and value else failed.plan.item
    shown = text if len(text) <= VALUE_MAX else f"{text[: VALUE_MAX - 1]}…"
    items = (one for one in run.instances if one.plan.item_of == task and not one.dropped)
    others = sum(one.state is InstanceState.FAILED for one in items) - 1
    return f"for {shown} and {others} more: " if others else f"for {shown}: "


def is_unapproved(failed: Instance) -> bool:
    """Return whether a failed instance is an approval that was rejected or has timed out."""
    return failed.plan.kind is InstanceKind.APPROVAL and failed.reason in {Reason.REJECTED, Reason.TIMEOUT}


def how_it_failed(instance: Instance) -> str:
    """Return what has happened to a failed instance, such as `exit code 2`."""
    if is_unapproved(instance):
        return f"not approved: {instance.message or instance.reason}"
    last = instance.last
    what = (instance.reason or "failed").replace("_", " ")
    if last is not None and last.exit_code is not None and instance.reason == "exit_code":
        what = f"exit code {last.exit_code}"
    return f"{what}: {instance.message}" if instance.message and instance.message != what else what
