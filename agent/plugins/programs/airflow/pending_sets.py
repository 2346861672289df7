"""The job `DAG--partitions`, which starts a DAG for each complete partition (docs/design/dags.md, "Partitions").

It runs in the process that has imported the DAG, so Airflow's own mappers, windows and wait policies decide.
"""

from __future__ import annotations

import hashlib
import json
import os
import traceback
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from prime._dag_assets import EMPTY_SET, PENDING, PendingSet, holds, names_in, with_events
from prime._dag_contract import PARTITION_KEY, partitions_job
from prime._dag_runs import Traits

from ..reporting import Failure, say, warn
from .attempt import Attempt
from .names import AssetNames, Event
from .partition_keys import check_key
from .runs import EVENTS, Runs, time_of
from .shelves import Row, Shelf, code_of

MAPPERS: Final = "mappers"  # the row with a digest of the mappers that have filled the sets
DONE: Final = "done:"  # and the name of an update whose run failed: the row that lists what it had processed by then
NAMED_MAX: Final = 30  # missing keys in one line of the log


def order_of(attempt: Attempt, names: AssetNames) -> dict[str, Any]:
    """Return what the process with Airflow needs to know. Raises Failure."""
    own = attempt.runs.own
    dag_id = attempt.dag["dag_id"]
    if not attempt.runs.has_agent:
        raise Failure(f"this job starts runs of {dag_id}, and `prime job exec` has no agent; use `prime dev`")
    return {
        "job": partitions_job(dag_id),
        "condition": attempt.dag["consumers"][dag_id]["condition"],
        "update": own.param(EVENTS).get("update", ""),
        "events": own.param(EVENTS).get("events", []),
        "is_repeated": os.environ["PRIME_ATTEMPT"] != "1" or not own.by_task,
        "paths": names.fixed,
        "final_code": attempt.dag["exit_codes"]["failed"],
    }


class Matcher:
    """Adds the events of one update to the pending sets of a DAG. timetable: in the form of Airflow's scheduler."""

    def __init__(self, dag_id: str, timetable: Any, order: Mapping[str, Any]) -> None:
        self._dag_id = dag_id
        self._timetable = timetable
        self._order = order
        self._names = AssetNames(order["paths"])
        self._runs = Runs(order["job"], Traits((3, 3), has_partition_ticks=False), {})  # partitions need 3.3
        self._shelf = Shelf(self._runs, "job")
        self._errors: list[str] = []
        self._reset = f"discard the pending partitions with `prime job state {order['job']} --reset --reason TEXT`"

    def run(self) -> None:
        """Process the update, or list the pending sets if there is none. Raises Failure."""
        self._check_mappers()
        if not self._order["events"]:
            self._list()
            return
        row = self._shelf.get(DONE + self._order["update"])
        done = {*(row.value or ())}
        try:
            self._process(done)
        except Failure:
            with suppress(Failure):  # later updates may consume these events, so a retry must not add them again
                self._shelf.put(row, sorted(done) or None)
            raise
        if row.value:
            self._shelf.put(row, None)

    def _process(self, done: set[str]) -> None:
        """Add the events to their sets. done: the `_pair` of each that has been added. Raises Failure."""
        for key, run_id, mapped in self._groups(done):
            try:
                self._add(key, run_id, mapped)
                done.update(_pair(event, key) for event, _date in mapped)
            except _MapperError as error:  # noqa: PERF203  the other keys still count
                self._errors.append(str(error))
        for text in self._errors[1:]:
            warn(text)
        if self._errors:
            raise self._final(f"{self._errors[0]}; {self._cure_for_mapper()}")

    def _cure_for_mapper(self) -> str:
        cure = "rerun the producer with a valid key, or fix the mapper, apply the DAGs and retry this run with --latest"
        if self._shelf.all(PENDING):
            cure += f"; to change the mapper's arguments, first {self._reset}, and later rerun their producers"
        return cure

    def _final(self, text: str) -> Failure:
        """Return a failure that a retry would only repeat."""
        return Failure(text, self._order["final_code"])

    def _check_mappers(self) -> None:
        """Raise Failure if other mappers have filled the pending sets, whose keys may then never recur."""
        from airflow.timetables.base import compute_rollup_fingerprint

        described = canonical(compute_rollup_fingerprint(self._timetable))
        digest = _digest(self._names.stored(described))
        row = self._shelf.get(MAPPERS)
        if row.value == digest:
            return
        pending = [one.name.removeprefix(PENDING) for one in self._shelf.all(PENDING)]
        if pending and row.value is not None:  # sets from Airflow are there before the first run
            text = f"the assets or mappers of {self._dag_id} changed while partitions were pending ({_named(pending)})"
            cure = f"restore them, or {self._reset}; then retry this run with --latest"
            raise self._final(f"{text}; {cure}")
        self._shelf.put(row, digest)

    def _list(self) -> None:
        """Start the DAG for the complete sets, which an import can leave, and list the others."""
        rows = []
        for row in self._shelf.all(PENDING):
            if self._is_complete(key := row.name.removeprefix(PENDING), row.value):
                self._start(key, row.value)
                self._shelf.put(row, None)
            else:
                rows.append(row)
        say(f"pending partitions of {self._dag_id}: {len(rows)}")
        for row in rows:
            self._say_missing(row.name.removeprefix(PENDING), row.value)

    # -- mapping -------------------------------------------------------------------------------------------------------

    def _mapper(self, name: str, uri: str) -> Any:
        return self._timetable.get_partition_mapper(name=self._names.local(name), uri=self._names.local(uri))

    def _groups(self, done: Collection[str]) -> Iterator[tuple[str, str, list[tuple[Event, str | None]]]]:
        """Yield each key of the consumer, the ID of its run, and its new events with their carried dates.

        Without `batch_asset_events`, each event gets its own run.
        """
        is_batched = getattr(self._timetable, "batch_asset_events", True)  # Airflow 3.3 always batches
        groups: dict[tuple[str, int], list[tuple[Event, str | None]]] = {}
        for position, event in enumerate(_single(self._order["events"])):
            keys, date = self._map(event)
            for key in (key for key in keys if _pair(event, key) not in done):
                groups.setdefault((key, 0 if is_batched else position), []).append((event, date))
        for (key, _position), mapped in sorted(groups.items()):
            digest = _digest(" ".join(_pair(event, key) for event, _date in mapped))
            yield key, f"asset_triggered__{self._order['update']}_{digest}", mapped

    def _map(self, event: Event) -> tuple[list[str], str | None]:
        """Return the consumer's keys for an event with one key, and the date that it carries over."""
        uri = event["asset"]["uri"]
        ((source, date),) = event["partitions"].items()
        mapper = self._mapper(event["asset"].get("name", uri), uri)
        try:
            keys = _downstream(mapper, source)
            carried = mapper.carry_partition_date(date and time_of(date))
        except Exception as error:  # of the project's code, too
            if _is_filter(error):
                say(f"ignored the key {source!r} of {uri}, which AllowedKeyMapper does not allow")
            else:
                self._errors.append(f"{type(mapper).__name__} cannot map the key {source!r} of {uri}: {error}")
            return [], None
        return keys, carried and time_of(carried).isoformat()

    # -- sets ----------------------------------------------------------------------------------------------------------

    def _add(self, key: str, run_id: str, mapped: Sequence[tuple[Event, str | None]]) -> None:
        """Add events to the set of a key, and start the DAG if that completes it. Any step can be repeated."""
        row = self._shelf.get(PENDING + key)
        if row.value and self._is_complete(key, row.value):  # an attempt ended before it could delete the set
            self._start(key, row.value)
            row = self._shelf.put(row, None)
        pending = with_events(row.value or EMPTY_SET, mapped, run_id)
        is_complete = self._is_complete(key, pending)
        if is_complete and not row.value:
            self._start(key, pending)
            return
        if self._order["is_repeated"] and self._runs.with_id(self._dag_id, run_id) is not None:
            say(f"partition {key}: an earlier attempt started {self._dag_id}")
            return
        row = self._store(row, pending)
        if is_complete:
            self._start(key, pending)
            self._shelf.put(row, None)
        else:
            self._say_missing(key, pending)

    def _store(self, row: Row, pending: PendingSet) -> Row:
        try:
            return self._shelf.put(row, pending)
        except Failure as failure:
            if code_of(failure) not in ("shelf_full", "invalid"):
                raise
            text = f"there is no room for the pending partition {row.name.removeprefix(PENDING)} ({failure})"
            raise self._final(f"{text}; {self._reset}, and retry this run") from failure

    def _missing(self, key: str, uri: str, asset: Mapping[str, Any]) -> list[str] | None:
        """Return the keys for which a rollup still waits; None if the asset is ready. Raises _MapperError."""
        mapper = self._mapper(asset["name"], uri)
        if not mapper.is_rollup:
            return None
        try:
            expected = mapper.to_upstream(key)
            verdict = mapper.wait_policy.is_satisfied_by_keys(matched={*asset["keys"]}, expected=expected)
        except Exception as error:  # of the project's code, too
            raise _MapperError(f"the rollup of {uri} cannot evaluate the partition {key!r}: {error}") from error
        if verdict.unreachable:
            raise _MapperError(f"the rollup of {uri} can never complete {key!r}: {verdict.unreachable_reason}")
        return None if verdict.satisfied else sorted({*expected} - {*asset["keys"]})

    def _is_complete(self, key: str, pending: PendingSet) -> bool:
        ready = (asset for uri, asset in pending["assets"].items() if self._missing(key, uri, asset) is None)
        return holds(self._order["condition"], {name for asset in ready for name in asset["names"]})

    def _say_missing(self, key: str, pending: PendingSet) -> None:
        present = {name for asset in pending["assets"].values() for name in asset["names"]}
        awaited = [name for name in dict.fromkeys(names_in(self._order["condition"])) if name not in present]
        for uri, asset in pending["assets"].items():
            if missing := self._missing(key, uri, asset):
                awaited.append(f"{uri} ({_named(missing)})")
        say(f"partition {key}: waiting for {', '.join(awaited)}")

    def _start(self, key: str, pending: PendingSet) -> None:
        events = {"events": pending["events"], "omitted": pending["omitted"]}
        params = {"run_id": pending["run_id"], PARTITION_KEY: key}
        params[EVENTS] = {**events, "partition_date": self._date(key, pending)}
        self._runs.start(self._dag_id, {"params": params, "reason": f"partition {key} is ready"}, pending["run_id"])
        say(f"partition {key}: {self._dag_id} has the run {pending['run_id']}")

    def _date(self, key: str, pending: PendingSet) -> str | None:
        """Return the date on which the mappers agree, or else the one that the events have carried over."""
        try:
            mappers = (self._mapper(asset["name"], uri) for uri, asset in pending["assets"].items())
            anchors = {time_of(at).isoformat() for mapper in mappers if (at := mapper.to_partition_date(key))}
        except Exception as error:  # as in Airflow, the run still starts
            warn(f"warning: partition {key} has no partition_date, because a mapper failed: {error}")
            return None
        dates = anchors or {*pending["dates"]}
        if len(dates) > 1:
            warn(f"warning: partition {key} has no partition_date, because its assets have {_named(sorted(dates))}")
        return dates.pop() if len(dates) == 1 else None


class _MapperError(Exception):
    """A mapper failed for one key of the consumer. The other keys are still processed."""


def canonical(mappers: Mapping[str, Any]) -> str:
    """Return serialized mappers as text. Allowed keys are sorted, because a set's order differs between processes."""

    def ordered(fields: dict[str, Any]) -> dict[str, Any]:
        keys = fields.get("allowed_keys")
        return {**fields, "allowed_keys": sorted(keys, key=str)} if isinstance(keys, list) else fields

    text = json.dumps(mappers, default=lambda one: sorted(one, key=str) if isinstance(one, set) else str(one))
    return json.dumps(json.loads(text, object_hook=ordered), sort_keys=True)


def _single(events: Sequence[Event]) -> Iterator[Event]:
    """Yield an event for each partition key, as Airflow has them."""
    for event in events:
        yield from ({**event, "partitions": {key: date}} for key, date in sorted(event["partitions"].items()))


def _pair(event: Event, key: str) -> str:
    """Return an ID for the mapping of an update's event to one key of the consumer."""
    return _digest(json.dumps([event, key], sort_keys=True))


def _downstream(mapper: Any, source: str) -> list[str]:
    """Return the keys to which a key maps. Raises ValueError, and whatever the mapper raises."""
    from airflow.configuration import conf

    mapped = mapper.to_downstream(source)
    keys = [mapped] if isinstance(mapped, str) else list(dict.fromkeys(mapped))
    keys_max = mapper.max_downstream_keys or conf.getint("scheduler", "partition_mapper_max_downstream_keys")
    if len(keys) > keys_max:
        raise ValueError(f"it maps to {len(keys)} keys, and max_downstream_keys is {keys_max}")
    for key in keys:
        check_key(key)
    return keys


def _is_filter(error: Exception) -> bool:
    """Return whether an AllowedKeyMapper has rejected a key. It can be part of another mapper."""
    from airflow.partition_mappers.allowed_key import AllowedKeyMapper

    *_outer, (frame, _line) = traceback.walk_tb(error.__traceback__)
    return isinstance(error, ValueError) and frame.f_code is AllowedKeyMapper.to_downstream.__code__


def _named(keys: Sequence[str]) -> str:
    return ", ".join(keys[:NAMED_MAX]) + (f" and {len(keys) - NAMED_MAX} more" if len(keys) > NAMED_MAX else "")


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:16]
