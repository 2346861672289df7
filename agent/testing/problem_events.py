"""The `problem` events that a test's runs would cause if they were scheduled.

The leader sends these events, so they are not among a run's own notifications. Only a `has` or `lacks` that names the
event sees them, which keeps an exact list of notifications valid when its job subscribes to `problem`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any

from agent.jobspec.render.notifications import targets_of
from agent.jobspec.yaml_document import MappingNode, Node, Scalar, Sequence
from agent.runtable.rows.model import RUN_UNSUCCESSFUL
from agent.runtable.rows.notification_rows import EventKind
from agent.testing.job_index import JobIndex


def problem_events(index: JobIndex, runs: Iterable[Mapping[str, Any]]) -> list[dict[str, str | None]]:
    """Return one event for each endpoint that subscribes to the problems of a failed or blocked job."""
    from agent.service.notifications import endpoint_name  # loads much of the agent, which few tests need

    endpoints = set[str]()
    for run in runs:
        spec = index.job(run["job"]).spec
        if run["state"] in RUN_UNSUCCESSFUL and (spec.schedule.interval or spec.schedule.after):
            targets = (target for target in targets_of(spec) if target.on == EventKind.PROBLEM)
            endpoints.update(endpoint_name(run["project"], run["namespace"], target) for target in targets)
    return [{"event": EventKind.PROBLEM, "endpoint": endpoint, "instance": None} for endpoint in sorted(endpoints)]


def conditions(expected: Node) -> Iterator[tuple[Node, bool]]:
    """Split expected notifications into single conditions. Yield each with whether it sees `problem` events."""
    if not isinstance(expected, MappingNode) or not expected.entries.keys() & {"has", "lacks"}:
        yield expected, False
        return
    for operator, entry in expected.entries.items():
        items = entry.value.items if isinstance(entry.value, Sequence) else ()
        for item in items or [entry.value]:
            yield replace(expected, entries={operator: replace(entry, value=item)}), _names_problem(item)


def _names_problem(item: Node) -> bool:
    """Return whether an item is `problem`, `{event: problem}` or `{event: {has: problem}}`."""
    if isinstance(item, MappingNode):
        return any(_names_problem(entry.value) for key, entry in item.entries.items() if key in ("event", "has"))
    return isinstance(item, Scalar) and item.text == EventKind.PROBLEM
