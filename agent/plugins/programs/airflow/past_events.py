"""The newest events of the assets and aliases that tasks list as inlets (docs/design/dags.md, "Past events").

Each history is one row with its `events`, oldest first, and the time until which older ones were `dropped`.
Each update is later than all that the row already has, so a reader with a cursor misses none.
An event that could not be stored leaves a placeholder, which says why it was `lost`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Any, Final

from prime._dag_assets import HISTORY_BYTES_MAX, HISTORY_EVENTS_MAX
from prime._dag_contract import ALIAS

from ..reporting import Failure, warn
from . import record
from .attempt import Attempt
from .names import Event, names_of, source_fields
from .runs import now, time_of
from .shelves import Row, Shelf, code_of

EVENT_BYTES_MAX: Final = 64 * 1024
TRIES_MAX: Final = 200  # of a write that other tasks overtake
_MICROSECOND: Final = timedelta(microseconds=1)

History = dict[str, Any]
_EMPTY: Final[History] = {"events": [], "dropped": None}


# -- writing -----------------------------------------------------------------------------------------------------------


def add(attempt: Attempt, events: Sequence[Event], update: str) -> None:
    """Add a task's events to the histories that it writes, and set each event's `at` to its time there.

    update: the same for each try of one success.
    """
    shelf = Shelf(attempt.runs, "events")
    for name in attempt.task["histories"]:
        own = [event for event in events if name in names_of(event)]
        entries = [entry for event in own for entry in _entries(event, update, attempt)]
        if not entries:
            continue
        if why := next((entry["lost"] for entry in entries if "lost" in entry), ""):
            _warn_of_loss(attempt, name, why)
        try:
            history = _append(shelf, name, entries)
        except Failure as failure:
            _warn_of_loss(attempt, name, str(failure))
            with suppress(Failure):  # the run has the warning
                _append(shelf, name, [_placeholder(entries[0], "prime could not store it")], may_grow=False)
        else:
            _copy_times([one for one in history["events"] if one["update"] == update and "lost" not in one], own)


def _copy_times(entries: Sequence[Event], events: Sequence[Event]) -> None:
    """Give events the times of their entries, so that a consumer can compare its own event with the history."""
    times = {(entry["asset"]["uri"], entry["extra"]): entry["at"] for entry in entries}
    for event in events:
        event["at"] = times.get((event["asset"]["uri"], event["extra"]), event["at"])


def _warn_of_loss(attempt: Attempt, name: str, why: str) -> None:
    attempt.warn(f"an event of {name} was not recorded, so tasks that read it from inlet_events will fail: {why}")


def _entries(event: Event, update: str, attempt: Attempt) -> Iterator[Event]:
    """Yield an event as a history stores it: once for each partition key."""
    common = {field: event[field] for field in ("asset", "extra", "source")} | {
        "at": now().isoformat(),
        "update": update,
    }
    keys = list(event.get("partitions", [None]))
    if secret := record.secret_in([common["asset"], json.loads(common["extra"]), keys], attempt.hidden):
        yield _placeholder(common, f"it contains the secret {secret}")
    elif (size := _size(common)) > EVENT_BYTES_MAX:
        yield _placeholder(common, f"it has {size} bytes, and the limit is {EVENT_BYTES_MAX}")
    else:
        yield from ({**common, "key": key} for key in keys)


def _placeholder(entry: Event, why: str) -> Event:
    return {"lost": why, **{field: entry[field] for field in ("source", "at", "update")}}


def _append(shelf: Shelf, name: str, entries: Sequence[Event], *, may_grow: bool = True) -> History:
    """Add the entries of one update to a history, once, and return that history. Raises Failure."""
    for _ in range(TRIES_MAX):
        row = shelf.get(name)
        history = row.value or _EMPTY
        room = HISTORY_BYTES_MAX if may_grow else _size(history)
        if (longer := with_entries(history, entries, room)) == history:
            return history
        try:
            shelf.put(row, longer)
        except Failure as failure:
            has_room = code_of(failure) == "shelf_full" and _make_room(shelf)
            if not has_room and code_of(failure) != "state_moved":
                raise
        else:
            return longer
    raise Failure("too many tasks update it at once")


def with_entries(history: History, entries: Sequence[Event], bytes_max: int = HISTORY_BYTES_MAX) -> History:
    """Return a history that ends with the entries of one update.

    They replace the placeholders of the same task instance, and different entries from an earlier try of the update.
    """
    first = entries[0]
    kept = [one for one in history["events"] if not ("lost" in one and _is_same_instance(one, first))]
    earlier = [one for one in kept if one["update"] == first["update"]]
    if earlier and ("lost" in first or _without_times(earlier) == _without_times(entries)):
        return history
    others = (one for one in kept if one["update"] != first["update"])
    events = [*others, *_after_newest(history, entries)]
    count = 1  # the newest always stays
    size = _size({"events": events[-1:], "dropped": events[-1]["at"]})
    for event in reversed(events[-HISTORY_EVENTS_MAX:-1]):
        if (size := size + _size(event) + 1) > bytes_max:
            break
        count += 1
    return _newest({**history, "events": events}, count)


def _after_newest(history: History, entries: Sequence[Event]) -> list[Event]:
    """Return entries in order, delayed if another task has overtaken theirs or its host's clock is ahead."""
    ordered = sorted(entries, key=lambda entry: time_of(entry["at"]))
    if not history["events"]:
        return ordered
    earliest = time_of(history["events"][-1]["at"]) + _MICROSECOND
    delay = max(timedelta(), earliest - time_of(ordered[0]["at"]))
    return [{**entry, "at": (time_of(entry["at"]) + delay).isoformat()} for entry in ordered]


def _without_times(entries: Sequence[Event]) -> list[Event]:
    return [{**entry, "at": None} for entry in entries]


def _is_same_instance(one: Event, other: Event) -> bool:
    return _is_of_task(one) and one["source"] == other["source"]


def _is_of_task(event: Event) -> bool:
    """Return whether a task caused an event, and not a watcher."""
    return event["source"][0] is not None


def _newest(history: History, count: int) -> History:
    """Return a history with only its newest events."""
    events = history["events"]
    times = [history["dropped"], *(event["at"] for event in events[:-count])]
    return {"events": events[-count:], "dropped": max(filter(None, times), key=time_of, default=None)}


def _make_room(shelf: Shelf) -> bool:
    """Drop the older half of the largest history. Return False if each has only its newest event."""
    rows = [row for row in shelf.all() if len(row.value["events"]) > 1]
    if not rows:
        return False
    largest = max(rows, key=lambda row: _size(row.value))
    _put_unless_moved(shelf, largest, _newest(largest.value, len(largest.value["events"]) // 2))
    return True


def _put_unless_moved(shelf: Shelf, row: Row, history: History) -> None:
    try:
        shelf.put(row, history)
    except Failure as failure:
        if code_of(failure) != "state_moved":
            raise


def _size(value: object) -> int:
    return len(json.dumps(value, separators=(",", ":")))


# -- reading -----------------------------------------------------------------------------------------------------------


def read(attempt: Attempt, query: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the events for a request of `inlet_events`, as Airflow has them. Raises Failure."""
    name = _name_in(query, attempt)
    if not attempt.runs.has_agent:
        warn(f"{name} has no past events here, because `prime job exec` has no agent")
        return []
    history = _history(Shelf(attempt.runs, "events"), name)
    events, is_complete = selected(history, query)
    if lost := next((event for event in events if "lost" in event), None):
        dag_id, run_id, task_id, _index = lost["source"]
        cure = f"fix and clear {task_id} in the run {run_id} of {dag_id}, or " if _is_of_task(lost) else ""
        cure += "read only later events with after()"
        raise Failure(f"the event of {name} at {lost['at']} was not recorded, because {lost['lost']}; {cure}")
    if not is_complete:
        cure = "narrow the query with after(), or with ascending(False) and limit()"
        attempt.warn(f"prime keeps only the newest events of {name}, so inlet_events omits older ones; {cure}")
    groups = {asset["uri"]: asset["group"] for asset in attempt.task["assets"]}
    return [_response(event, groups) for event in events]


def _name_in(query: Mapping[str, Any], attempt: Attempt) -> str:
    """Return the history that a request asks for. Raises Failure unless it is one of the task's inlets."""
    if alias := query.get("alias_name"):
        name = ALIAS + alias
    else:
        uris = {asset["name"]: asset["uri"] for asset in attempt.task["assets"]}
        name = query["uri"] or uris.get(query["name"], query["name"])
    if name not in attempt.task["inlets"]:
        raise Failure(f"prime keeps no past events of {name} for this task; list it in inlets, and apply the DAGs")
    return str(name)


def _history(shelf: Shelf, name: str) -> History:
    """Return a history. If there is no room to create a missing one, its producers had none either."""
    row = shelf.get(name)
    if row.value is None:
        try:
            _put_unless_moved(shelf, row, _EMPTY)
        except Failure as failure:
            if code_of(failure) != "shelf_full" or not _make_room(shelf):
                raise Failure(f"the events of {name} cannot be recorded: {failure}") from failure
    return row.value or _EMPTY


def selected(history: History, query: Mapping[str, Any]) -> tuple[list[Event], bool]:
    """Return the events that match a request, and whether no dropped event could be among them. Raises Failure."""
    after, before = (query.get(name) and time_of(query[name]) for name in ("after", "before"))
    events = [one for one in _numbered(history["events"]) if _is_within(time_of(one["at"]), after, before)]
    events = [one for one in events if "lost" in one or _matches(one, query)]
    is_ascending = query.get("ascending", True)
    limit = query.get("limit") or None
    starts_later = history["dropped"] is None or (after and after > time_of(history["dropped"]))
    has_enough = not is_ascending and limit is not None and len(events) >= limit
    return (events if is_ascending else events[::-1])[:limit], bool(starts_later or has_enough)


def _numbered(events: Sequence[Event]) -> Iterator[Event]:
    """Yield events with increasing IDs: their times in microseconds, unless an earlier event has that ID.

    An imported event keeps Airflow's ID, which a cursor may hold.
    """
    number = 0
    for event in events:
        number = max(number + 1, round(time_of(event["at"]).timestamp() * 1e6))
        yield {"id": number, **event}


def _is_within(at: datetime, after: datetime | None, before: datetime | None) -> bool:
    return (after or at) <= at <= (before or at)


def _matches(event: Event, query: Mapping[str, Any]) -> bool:
    key = event["key"]
    if query.get("partition_key") not in (None, key):
        return False
    if pattern := query.get("partition_key_regexp_pattern"):
        try:
            if key is None or not re.search(pattern, key):
                return False
        except re.error as error:
            raise Failure(f"partition_key_regexp_pattern {pattern!r} is invalid: {error}") from error
    extra = json.loads(event["extra"])
    return all(extra.get(name) == value for name, value in (query.get("extra") or {}).items())


def _response(event: Event, groups: Mapping[str, str]) -> dict[str, Any]:
    uri = event["asset"]["uri"]
    return {
        "id": event["id"],
        "timestamp": event["at"],
        "extra": json.loads(event["extra"]),
        "asset": {"name": uri, "extra": {}, "group": groups.get(uri, "asset"), **event["asset"]},
        "created_dagruns": [],
        "partition_key": event["key"],
        **source_fields(event),
    }
