"""Stored asset events, and the rules for them that tasks share with an import from Airflow (docs/design/dags.md)."""

from __future__ import annotations

import json
from collections.abc import Collection, Sequence
from typing import Any, Final

from prime._dag_contract import ALIAS

RUN_BYTES_MAX: Final = 96 * 1024  # of the events of a run: its params are one environment variable
HISTORY_EVENTS_MAX: Final = 100
HISTORY_BYTES_MAX: Final = 240 * 1024  # a row holds 256 KiB
PENDING: Final = "set:"  # and the consumer's key: a row on the shelf of `DAG--partitions`
QUEUED: Final = "queued:"  # and a job: the row on the shelf `imports` with the incomplete set that Airflow had for it

Event = dict[str, Any]
"""The `asset`, its `extra` as JSON, the `source` task instance and the time `at`.

It can also have the `aliases` through which it came, and `partitions`: its keys, each with a date or None.
If its source is a task's copy in a loop, `copy_of` has that task's ID in Airflow.
"""

PendingSet = dict[str, Any]
"""The events for one key of a partitioned DAG.

- `assets`: by URI, the `name` of each asset with events, its source `keys`, and its `names` in a condition.
- `events`: the newest that fit into a run, and how many others were `omitted`.
- `dates`: the partition dates that the mappers have carried over.
- `run_id`: of the run that it starts if it is complete. Each update changes it.
"""
EMPTY_SET: Final[PendingSet] = {"assets": {}, "events": [], "omitted": 0, "dates": [], "run_id": ""}


def names_of(event: Event) -> set[str]:
    """Return the names in a condition that an event updates: the URI of its asset, and its aliases."""
    return {event["asset"]["uri"], *(ALIAS + alias for alias in event.get("aliases", ()))}


def holds(condition: Any, updated: Collection[str]) -> bool:
    """Return whether a condition holds for the updated assets. It is a name, or `all` or `any` with conditions."""
    if isinstance(condition, str):
        return condition in updated
    return (all if condition[0] == "all" else any)(holds(part, updated) for part in condition[1:])


def names_in(condition: Any) -> list[str]:
    """Return the URIs and aliases in a condition."""
    return [condition] if isinstance(condition, str) else [name for part in condition[1:] for name in names_in(part)]


def param_size(value: object) -> int:
    """Return at least the bytes that a value has in the params of a task. `toJson` escapes the characters of HTML."""
    text = json.dumps(value, separators=(",", ":"))
    return len(text) + 5 * sum(map(text.count, "<>&"))


def newest_that_fit(events: Sequence[Event]) -> list[Event]:
    """Return the events that fit into a param, in their order. The newest event of each asset goes first."""
    newest = {event["asset"]["uri"]: at for at, event in enumerate(events)}.values()
    room = RUN_BYTES_MAX
    kept = []
    for at in dict.fromkeys((*newest, *reversed(range(len(events))))):
        if (room := room - param_size(events[at]) - 1) < 0:
            break
        kept.append(at)
    return [events[at] for at in sorted(kept)]


def with_events(pending: PendingSet, mapped: Sequence[tuple[Event, str | None]], run_id: str) -> PendingSet:
    """Return a set with further events, each with one key. It is unchanged if it already has them."""
    new = [event for event, _date in mapped if event not in pending["events"]]
    if not new or pending["run_id"] == run_id:
        return pending
    assets = dict(pending["assets"])
    for event in new:
        uri = event["asset"]["uri"]
        known = assets.get(uri, {"keys": [], "names": []})
        assets[uri] = {
            "name": event["asset"].get("name", uri),
            "keys": sorted({*known["keys"], *event["partitions"]}),
            "names": sorted({*known["names"], *names_of(event)}),
        }
    kept = newest_that_fit(events := [*pending["events"], *new])
    return {
        "assets": assets,
        "events": kept,
        "omitted": pending["omitted"] + len(events) - len(kept),
        "dates": sorted({*pending["dates"], *(date for _event, date in mapped if date)}),
        "run_id": run_id,
    }
