"""The rows and runs that the asset events in a capture of Airflow become (docs/design/capture.md, "Assets")."""

from __future__ import annotations

import hashlib
import json
from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Any, Final

from agent.project.airflow.capture.events import CapturedConsumer, CapturedEvent, CapturedHistory, CapturedPartition
from prime._dag_assets import (
    EMPTY_SET,
    HISTORY_BYTES_MAX,
    HISTORY_EVENTS_MAX,
    Event,
    PendingSet,
    holds,
    names_in,
    names_of,
    with_events,
)
from prime._dag_contract import ALIAS
from prime._dag_runs import time_of

Events = Sequence[CapturedEvent]
_NO_SOURCE: Final = (None, None, None, -1)
_FROM_AIRFLOW: Final = "airflow_"  # begins the result of `name_of`


def sets_of(consumer: CapturedConsumer) -> tuple[list[Events], Events]:
    """Divide a DAG's queued events as prime would have on their arrival. Return the complete sets, and the rest."""
    awaited = set(names_in(consumer.condition))
    complete: list[Events] = []
    pending: list[CapturedEvent] = []
    updated: set[str] = set()
    for update in _updates([event for event in consumer.queued if awaited & names_of(event.stored())]):
        pending += update
        updated.update(*(names_of(event.stored()) for event in update))
        if holds(consumer.condition, updated):
            complete.append(pending)
            pending = []
            updated = set()
    return complete, pending


def _updates(events: Events) -> Iterator[Events]:
    """Yield the events of each success of a task together. A task that repeats an asset was cleared in between."""
    repeats = Counter[object]()
    updates: dict[object, list[CapturedEvent]] = {}
    for event in events:
        cause = event.id if event.source[0] is None else event.source
        repeats[cause, event.uri] += 1
        updates.setdefault((cause, repeats[cause, event.uri]), []).append(event)
    yield from updates.values()


def as_update(events: Events, condition: Any) -> dict[str, Any]:
    """Return events with the data `interval` that spans their producers. Only a schedule on an alias sees aliases."""
    sees_aliases = any(name.startswith(ALIAS) for name in names_in(condition))
    stored = [event.stored() for event in events]
    times = [at for event in events for at in event.interval]
    return {
        "events": [{key: one for key, one in event.items() if sees_aliases or key != "aliases"} for event in stored],
        "interval": [min(times).isoformat(), max(times).isoformat()] if times else [],
    }


def name_of(events: Events, key: str = "") -> str:
    """Return the end of the ID of the run for some events and a partition key. Every capture gives the same one."""
    text = json.dumps([key, *((event.id, event.at.timestamp()) for event in events)])
    return f"{_FROM_AIRFLOW}{hashlib.sha256(text.encode()).hexdigest()[:16]}"


def is_imported(run_id: str) -> bool:
    """Return whether a partition's run has only Airflow's events. An update on prime gives its set another ID."""
    return run_id.startswith(f"asset_triggered__{_FROM_AIRFLOW}")


def pending_set(key: str, partition: CapturedPartition) -> PendingSet:
    """Return a partition as `DAG--partitions` keeps it."""
    date = None if partition.date is None else partition.date.isoformat()
    mapped = [(event.stored(), date) for event in partition.events if event.key is not None]
    return with_events(EMPTY_SET, mapped, f"asset_triggered__{name_of(partition.events, key)}")


def merged_history(own: dict[str, Any] | None, captured: CapturedHistory) -> dict[str, Any]:
    """Return a stored history with those of Airflow's events that it neither has nor has dropped."""
    own = own or {"events": [], "dropped": None}
    forgotten = own["dropped"] and time_of(own["dropped"])
    known = {entry["update"] for entry in own["events"]}
    entries = (_entry(event) for event in captured.events if not forgotten or event.at > forgotten)
    events = sorted([*own["events"], *(one for one in entries if one["update"] not in known)], key=_time)
    first = _first_that_fits(events)
    times = [at for at in (forgotten, captured.dropped, *map(_time, events[:first])) if at]
    return {"events": events[first:], "dropped": max(times).isoformat() if times else None}


def _entry(event: CapturedEvent) -> Event:
    """Return an event as a history stores it. No task on prime can replace a placeholder, so it names none."""
    common = {"id": event.id, "at": event.at.isoformat(), "update": name_of([event])}
    if event.lost:
        return {**common, "lost": event.lost, "source": list(_NO_SOURCE)}
    stored = event.stored()
    return {**common, "key": event.key, **{field: stored[field] for field in ("asset", "extra", "source")}}


def _time(entry: Event) -> datetime:
    return time_of(entry["at"])


def _first_that_fits(entries: Sequence[Event]) -> int:
    """Return the position of the oldest entry that a history keeps."""
    room = HISTORY_BYTES_MAX
    oldest = max(0, len(entries) - HISTORY_EVENTS_MAX)
    for position in reversed(range(oldest, len(entries))):
        room -= len(json.dumps(entries[position], separators=(",", ":"))) + 1
        if room < 0:
            return position + 1
    return oldest
