"""The keys of `expect` and the form of their values, which are checked before a test runs."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Final

from agent.jobspec.errors import Severity
from agent.jobspec.yaml_document import (
    MappingNode,
    Node,
    Problems,
    Scalar,
    Sequence,
    is_null,
    kind_of,
    nearest,
    shorten,
)
from agent.runtable.rows.model import INSTANCE_FINAL, RUN_FINAL, Reason
from agent.runtable.rows.notification_rows import EventKind
from agent.testing.comparison import NUMBER, OPERATORS, TIME, on_scale

Check = Callable[[Node, str, Problems], None]
"""Reports the problems of an expected value at a key."""


def check_text(node: Node, key: str, problems: Problems) -> None:
    """Check a text, or operators on a text."""
    if isinstance(node, Scalar):
        return
    if isinstance(node, Sequence):
        problems.add(node.position, key, "expected a string, or a mapping such as {has: TEXT}, got a list")
        return
    if not node.entries:
        problems.add(node.position, key, "checks nothing; use a string, or `null` to expect no value")
    for name, entry in node.entries.items():
        path = f"{key}.{name}"
        if name not in OPERATORS:
            problems.add(entry.position, path, f"unknown key {shorten(name)}{nearest(name, OPERATORS)}")
        values = entry.value.items if isinstance(entry.value, Sequence) and name != "text" else [entry.value]
        if not values or not all(isinstance(value, Scalar) and not is_null(value) for value in values):
            problems.add(entry.value.position, path, f"expected a string, got {kind_of(entry.value)}")


def _one_of(words: Collection[str]) -> Check:
    def check(node: Node, key: str, problems: Problems) -> None:
        if not isinstance(node, Scalar):
            problems.add(node.position, key, f"expected one of {', '.join(sorted(words))}, got {kind_of(node)}")
        elif not is_null(node) and node.text not in words:
            problems.add(node.position, key, f"{shorten(node.text)} is not valid here{nearest(node.text, words)}")

    return check


def _check_number(node: Node, key: str, problems: Problems) -> None:
    if is_null(node) or (isinstance(node, Scalar) and node.plain and on_scale(node.text, NUMBER)):
        return
    problems.add(node.position, key, f"expected a number, or a range such as 1..3, got {kind_of(node)}")


def _check_time(node: Node, key: str, problems: Problems) -> None:
    if is_null(node) or (isinstance(node, Scalar) and on_scale(node.text, TIME)):
        return
    problems.add(node.position, key, f"expected a time such as 2026-03-01T00:00:00Z, got {kind_of(node)}")


def _check_any(_node: Node, _key: str, _problems: Problems) -> None:
    """Accept any value."""


def _mapping_of(check: Check, keys: Collection[str] = ()) -> Check:
    """Return the check of a mapping. keys: the possible ones, () = any."""

    def check_mapping(node: Node, key: str, problems: Problems) -> None:
        if is_null(node):
            return
        if not isinstance(node, MappingNode):
            problems.add(node.position, key, f"expected a mapping, got {kind_of(node)}")
            return
        if not node.entries:
            problems.add(node.position, key, "checks nothing; add a key, or use `null` to expect no values")
        for name, entry in node.entries.items():
            path = f"{key}.{name}"
            if keys and name not in keys:
                problems.add(entry.position, path, f"unknown key {shorten(name)}{nearest(name, keys)}")
            else:
                check(entry.value, path, problems)

    return check_mapping


def _list_of(check: Check) -> Check:
    """Return the check of a list. A single value counts as a list of one."""

    def check_list(node: Node, key: str, problems: Problems) -> None:
        if isinstance(node, Sequence):
            for index, item in enumerate(node.items):
                check(item, f"{key}[{index}]", problems)
        if not isinstance(node, Sequence) and not is_null(node):
            check(node, key, problems)

    return check_list


def _check_order(node: Node, key: str, problems: Problems) -> None:
    items = node.items if isinstance(node, Sequence) else [node]
    if not items:
        problems.add(node.position, key, "checks nothing; list the instances in their expected start order")
    for item in items:
        if not isinstance(item, Scalar):
            problems.add(item.position, key, f"expected an address such as /INSTANCE, got {kind_of(item)}")


def _check_notifications(node: Node, key: str, problems: Problems) -> None:
    """Check notifications, also behind operators: one with a wrong key or event would be lacking in every run."""
    if isinstance(node, Sequence):
        for index, item in enumerate(node.items):
            _check_notifications(item, f"{key}[{index}]", problems)
    elif isinstance(node, MappingNode) and node.entries and node.entries.keys() <= set(OPERATORS):
        for name, entry in node.entries.items():
            _check_notifications(entry.value, f"{key}.{name}", problems)
    elif isinstance(node, MappingNode):
        _mapping_of(check_text, ("event", "endpoint", "instance"))(node, key, problems)
        if "event" in node.entries and isinstance(event := node.entries["event"].value, Scalar):
            _one_of(frozenset(map(str, EventKind)))(event, f"{key}.event", problems)
            _warn_of_unseen_event(event, f"{key}.event", problems)
    else:
        _warn_of_unseen_event(node, key, problems)


def _warn_of_unseen_event(event: Scalar, key: str, problems: Problems) -> None:
    if event.text in (EventKind.STALE, EventKind.DOUBTFUL):
        message = f"tests never see `{event.text}` events, because they depend on earlier runs; remove this expectation"
        problems.add(event.position, key, message, Severity.WARNING)


_STATE_OF_RUN: Final = _one_of(frozenset(map(str, RUN_FINAL)))
_REASON: Final = _one_of(frozenset(map(str, Reason)))

COMPILED: Final[Mapping[str, Check]] = {
    "window": _mapping_of(_check_time, ("start", "end")),
    "ticks": _list_of(_check_time),
    "awaits": _mapping_of(_list_of(_check_time)),
    "sources": _list_of(check_text),
    "destination": check_text,
    "problems": _list_of(check_text),
}
"""What a test of a job can expect without a run."""
OF_RUN: Final[Mapping[str, Check]] = {"state": _STATE_OF_RUN, "reason": _REASON}
OF_TEST: Final[Mapping[str, Check]] = {
    **OF_RUN,
    **COMPILED,
    "new_state": _mapping_of(_check_any),
    "order": _check_order,
    "notifications": _check_notifications,
}
COMPILED_INSTANCE: Final[Mapping[str, Check]] = {
    "config": _mapping_of(check_text),
    "assets": _mapping_of(check_text),
}
OF_INSTANCE: Final[Mapping[str, Check]] = {
    "state": _one_of(frozenset(map(str, INSTANCE_FINAL))),
    "reason": _REASON,
    "exit_code": _check_number,
    "attempts": _check_number,
    "outputs": _mapping_of(_check_any),
    "output": check_text,
    "errors": check_text,
    "artifacts": _list_of(check_text),
    **COMPILED_INSTANCE,
}
