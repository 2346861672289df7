"""Why a run has failed, as far as its record says."""

from __future__ import annotations

from typing import Final

import msgspec

from agent.days.problems.survey.causes import Cause
from agent.runtable.rows.messages import message_of, sentence_of
from agent.runtable.rows.model import Instance, InstanceKind, InstanceState, Reason, Run
from agent.runtable.views.explain_gates import gate_sentence
from agent.runtable.views.tick_names import in_wording
from agent.util.phrases import Sentence
from agent.util.wording import is_plain
from prime._contract import EDITED_FACT, IDLE, RUN_IS_DONE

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


def why_failed_at(run: Run) -> Sentence:
    """Return `why_failed`, preceded by the name of the failed instance if there is one."""
    failed = first_failed(run)
    if failed is None and run.shut_by is not None and is_plain():  # the usual sentence names the kind of gate
        return gate_sentence(run.shut_by, in_wording)
    why = why_failed(run)
    return why if failed is None else Cause.WITH_MESSAGE.fill(what=failed.plan.name, message=why)


def why_failed(run: Run) -> Sentence:
    """Return what made a run fail. The sentence is empty if nothing has failed."""
    failed = first_failed(run)
    if failed is not None:
        return _with_item(run, failed)
    shut_by = run.shut_by
    if shut_by is not None:  # a gate has ended the run
        return Cause.DEPENDENCY.fill(kind=shut_by.plan.kind, message=shut_by.message or shut_by.state)
    return Cause.RECORDED.fill(reason=run.reason or "")


def _with_item(run: Run, failed: Instance) -> Sentence:
    """Return how an instance failed. An item is named too, as in `for berlin and 2 more: exit code 1`."""
    how = how_it_failed(failed)
    task = failed.plan.item_of
    if not task:
        return how
    shown = _item_text(failed.plan.item)
    items = (one for one in run.instances if one.plan.item_of == task and not one.dropped)
    others = sum(one.state is InstanceState.FAILED for one in items) - 1
    phrase = Cause.ITEMS_FAILED if others else Cause.ITEM_FAILED
    return phrase.fill(item=shown, count=others, how=how)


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


def failed_for_edits(instance: Instance) -> bool:
    """Return whether an instance has done its work, and failed only because it changed the job's files."""
    last = instance.last
    return instance.state is InstanceState.FAILED and last is not None and EDITED_FACT in last.facts


def has_finished_its_run(instance: Instance) -> bool:
    """Return whether the files that an instance has left are all that is wrong with its run."""
    return instance.last is not None and instance.last.facts.get(EDITED_FACT) == RUN_IS_DONE


def how_it_failed(instance: Instance) -> Sentence:
    """Return what has happened to a failed instance, such as `exit code 2`."""
    message = sentence_of(message_of(instance))
    if is_unapproved(instance):
        return Cause.NOT_APPROVED.fill(message=message if instance.message else instance.reason)
    exit_code = None if instance.last is None else instance.last.exit_code
    what = Cause.RECORDED.fill(reason=(instance.reason or "failed").replace("_", " "))
    if instance.reason == Reason.EXIT_CODE and exit_code is not None:
        what = Cause.EXIT_CODE.fill(code=exit_code)
    if instance.message and instance.message != what.key:  # container executors store the exit code as the message
        return Cause.WITH_MESSAGE.fill(what=what, message=message)
    return what
