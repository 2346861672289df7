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
    deciding = [one for one in failed if one.plan.decides]
    first = deciding[0] if deciding else failed[0]
    its_items = (one for one in failed if one.plan.item_of == first.plan.name)
    return next(its_items, first)


def cause(run: Run) -> tuple[str, str]:
    """Return the instance because of which a run has failed, and what happened; ("", "") if nothing has failed."""
    failed = first_failed(run)
    if failed is not None:
        return failed.plan.name, _which_item(run, failed) + how_it_failed(failed)
    shut_by = run.shut_by
    if shut_by is not None:  # a gate has ended the run
        return "", f"{shut_by.plan.kind} dependency: {shut_by.message or shut_by.state}"
    return "", run.reason or ""


def _which_item(run: Run, failed: Instance) -> str:
    """Return words such as `for berlin and 2 more: ` for a failed item of a task, or "" for another instance."""
    task = failed.plan.item_of
    if not task:
        return ""
    shown = _item_text(failed.plan.item)
    items = (one for one in run.instances if one.plan.item_of == task and not one.dropped)
    others = sum(one.state is InstanceState.FAILED for one in items) - 1
    return f"for {shown} and {others} more: " if others else f"for {shown}: "


def _item_text(item_json: str) -> str:
    """Return the value of an item for a message: a text without its quotes, other values as JSON, and both cut."""
    value = msgspec.json.decode(item_json)
    # A placeholder for an element of the value that a step has returned; show its label.
    if isinstance(value, dict) and value.keys() == IDLE.keys():
        value = value["label"]
    text = value if isinstance(value, str) and value else item_json
    if len(text) > VALUE_MAX:
        return f"{text[: VALUE_MAX - 1]}…"
    return text


def is_unapproved(failed: Instance) -> bool:
    """Return whether a failed instance is an approval that was rejected or has timed out."""
    return failed.plan.kind is InstanceKind.APPROVAL and failed.reason in {Reason.REJECTED, Reason.TIMEOUT}


def how_it_failed(instance: Instance) -> str:
    """Return what has happened to a failed instance, such as `exit code 2`."""
    if is_unapproved(instance):
        return f"not approved: {instance.message or instance.reason}"
    exit_code = None if instance.last is None else instance.last.exit_code
    what = (instance.reason or "failed").replace("_", " ")
    if instance.reason == Reason.EXIT_CODE and exit_code is not None:
        what = f"exit code {exit_code}"
    if instance.message and instance.message != what:
        return f"{what}: {instance.message}"
    return what
