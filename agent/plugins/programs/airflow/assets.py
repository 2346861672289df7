"""The updates of assets, and the runs that they start (docs/design/dags.md).

An update is one success of a task with outlets. It has an event for each outlet, and any number for an alias.
"""

from __future__ import annotations

import json
import os
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta, timezone
from itertools import chain, groupby
from operator import itemgetter
from typing import Any, Final

from prime._dag_assets import QUEUED, holds, newest_that_fit, param_size
from prime._dag_contract import ALIAS, job_name, partitions_job

from ..reporting import Failure, say, warn
from . import past_events, record
from .attempt import Attempt
from .names import Event, names_of
from .runs import EVENTS, now, time_of
from .shelves import Row, Shelf

UPDATE_BYTES_MAX: Final = 64 * 1024
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=timezone.utc)

Update = dict[str, Any]
"""`events`, the data `interval` of its task in Airflow 2, and for each DAG that needs sets whether it `counts`."""
Stamped = tuple[int, Update]
"""An update with the time of the run table at which its task has succeeded, in milliseconds."""


def update_of(attempt: Attempt, reported: Sequence[Mapping[str, Any]]) -> Update:
    """Return the `events` of a task's success on which a DAG runs, and `all` its events. Raises Failure.

    reported: by Airflow.
    """
    if not attempt.task["consumers"] and not attempt.task["histories"]:
        return {"events": [], "all": []}
    direct = [*_of_outlets(attempt, reported)]
    aliased = [*_through_aliases(attempt, reported)]
    if not attempt.task["consumers"]:
        return {"events": [], "all": direct + aliased}
    wanted = {name for one in attempt.dag["consumers"].values() for name in one["assets"]}
    events = direct + [event for event in aliased if wanted & names_of(event)]
    _check(attempt, events)
    return {"events": events, "all": direct + aliased}


def _consumers(attempt: Attempt) -> list[dict[str, Any]]:
    return [attempt.dag["consumers"][dag_id] for dag_id in attempt.task["consumers"]]


def _has_alias(consumer: Mapping[str, Any]) -> bool:
    return any(name.startswith(ALIAS) for name in consumer["assets"])


def _of_outlets(attempt: Attempt, reported: Sequence[Mapping[str, Any]]) -> Iterator[Event]:
    """Yield an event for each outlet. Airflow reports one for each key of `add_partitions`, with the same extra."""
    direct = [one for one in reported if "source_alias_name" not in one]
    extras = {one["dest_asset_key"]["uri"]: one["extra"] for one in direct}
    for uri in (uri for uri, extra in extras.items() if extra and uri not in attempt.task["outlets"]):
        found = ", ".join(attempt.task["outlets"])
        warn(f"warning: dropped the `extra` of {uri}, because `prime job apply` found only the outlets {found}")
    defined = {one["uri"]: one for one in attempt.task["assets"]}  # Airflow 2 has only the URI
    for uri in attempt.task["outlets"]:
        keys = [key for one in direct if one["dest_asset_key"]["uri"] == uri and (key := one.get("partition_key"))]
        yield _event(attempt, defined.get(uri, {"uri": uri}), extras.get(uri) or {}, keys)


def _through_aliases(attempt: Attempt, reported: Sequence[Mapping[str, Any]]) -> Iterator[Event]:
    """Yield the events through a task's aliases. Equal ones count once."""
    found: dict[str, Event] = {}
    for one in (one for one in reported if one.get("source_alias_name") in attempt.task["aliases"]):
        asset = {**one["dest_asset_key"], "extra": one.get("dest_asset_extra")}
        extra = one["extra"] or {}
        event = found.setdefault(repr((asset, extra)), _event(attempt, asset, extra, ()))
        event["aliases"] = sorted({*event.get("aliases", ()), one["source_alias_name"]})
    yield from found.values()


def _event(attempt: Attempt, asset: Mapping[str, Any], extra: object, keys: Sequence[str]) -> Event:
    """Return an event of this task. Without keys of its own, it has that of the run."""
    uri = asset["uri"]
    known = {key: asset[key] for key in ("name", "extra") if asset.get(key) not in (None, {}, uri)}
    own_key, own_date = attempt.record.partition or (None, None)
    partitions = {key: own_date if key == own_key else None for key in sorted(keys) or filter(None, [own_key])}
    return {
        "asset": {"uri": uri, **known},
        "extra": json.dumps(extra),  # a param would sort its keys, and refuse NaN
        "source": [attempt.dag["dag_id"], attempt.runs.own.run_id, attempt.task_id, attempt.index],
        "at": now().isoformat(),
        **({"partitions": partitions} if partitions else {}),
        **({"copy_of": attempt.task["copy_of"]} if attempt.task["copy_of"] else {}),
    }


def _check(attempt: Attempt, events: Sequence[Event]) -> None:
    """Raise Failure unless the events can be passed to other runs. Only partitioned consumers need the keys."""
    keyed = {name for one in _consumers(attempt) if one.get("partitioned") for name in one["assets"]}
    needed = [event if keyed & names_of(event) else _without(event, "partitions", "aliases") for event in events]
    for event in needed:
        uri = event["asset"]["uri"]
        record.refuse_secrets(f"the extra of the event of {uri}", json.loads(event["extra"]), attempt.hidden)
        record.refuse_secrets(f"a partition key of {uri}", [*event.get("partitions", ())], attempt.hidden)
    if (size := param_size(needed)) > UPDATE_BYTES_MAX:
        cure = "store the data elsewhere, and pass its path in extra"
        cure += ", or divide the partition keys among mapped tasks" if keyed else ""
        raise Failure(f"the events of this task have {size} bytes, and prime passes on {UPDATE_BYTES_MAX}; {cure}")


def _without(event: Event, *fields: str) -> Event:
    return {field: value for field, value in event.items() if field not in fields}


def publish(attempt: Attempt, update: Update, paused: Collection[str] | None = None) -> None:
    """Start the DAGs for which one update is enough, and note it in the record for the others. Raises Failure.

    A task starts a DAG once, and once more after each clear. paused: the paused consumers, if the caller knows them.
    """

    def is_paused(dag_id: str) -> bool:
        if found := attempt.runs.is_paused(dag_id) if paused is None else dag_id in paused:
            say(f"DAG {dag_id} is paused, so it ignores this asset update")
        return found

    run = attempt.runs.own
    instance = os.environ["PRIME_INSTANCE"]
    source = f"{run.id}_{instance}_{run.successes(attempt.task_id, attempt.index) + 1}"
    reason = f"{run.dag_id}/{instance} has written an asset"
    past_events.add(attempt, update.get("all") or update["events"], source)
    whole = {"events": [*_unpartitioned(attempt, update["events"])], "interval": update["interval"]}
    varies = bool(attempt.task["aliases"] or attempt.dag["partitioned"])
    counts = {}
    for dag_id in attempt.task["consumers"]:
        consumer = attempt.dag["consumers"][dag_id]
        events = [event for event in update["events"] if names_of(event).intersection(consumer["assets"])]
        if consumer.get("partitioned"):
            if events and not is_paused(dag_id):
                _start_partitions(attempt, dag_id, events, source, reason)
            continue
        is_due = not (varies and _assets_of([whole]).isdisjoint(consumer["assets"]))
        is_due = is_due and not is_paused(dag_id)
        _explain_keys(attempt, dag_id, events, is_due=is_due)
        if consumer["producers"]:
            counts[dag_id] = is_due
        elif is_due:
            _start(attempt, dag_id, [whole], source, reason)
    if counts:
        attempt.record.update = {**whole, "counts": counts, **({"varies": True} if varies else {})}


def _unpartitioned(attempt: Attempt, events: Sequence[Event]) -> Iterator[Event]:
    """Yield the events for DAGs without partitions. Airflow gives them none with keys.

    0.28.0 did so if the producer has no partitions either. That event stands for all its keys, and names a single one.
    """
    for event in events:
        keys = [*event.get("partitions", ())]
        if not keys:
            yield event
        elif not attempt.dag["partitioned"]:
            has_one_key = len(keys) == 1 and not record.secret_in(keys, attempt.hidden)
            yield event if has_one_key else _without(event, "partitions")


def _explain_keys(attempt: Attempt, dag_id: str, events: Sequence[Event], *, is_due: bool) -> None:
    """Say what events with partition keys do to a DAG without partitions."""
    if not (uris := ", ".join(sorted({event["asset"]["uri"] for event in events if "partitions" in event}))):
        return
    if attempt.dag["partitioned"]:
        say(f"DAG {dag_id} is not partitioned, so it ignores the partitions of {uris}")
    elif is_due:
        cure = f"schedule {dag_id} with PartitionedAssetTimetable, or this DAG with PartitionedAtRuntime"
        attempt.warn(f"{dag_id} treats a partition of {uris} as a whole update, but Airflow ignores it; {cure}")


def _start_partitions(attempt: Attempt, dag_id: str, events: Sequence[Event], name: str, reason: str) -> None:
    """Pass the events with keys to the job that starts a partitioned DAG. Raises Failure."""
    keyed = [event for event in events if "partitions" in event]
    if uris := ", ".join(sorted({event["asset"]["uri"] for event in events if "partitions" not in event})):
        cure = "call add_partitions, or start the run with a partition_key"
        attempt.warn(f"the partitioned DAG {dag_id} ignores this update of {uris}, which has no partition key; {cure}")
    if keyed:
        body = {"params": {EVENTS: {"events": keyed, "update": name}}, "reason": reason}
        attempt.runs.start(partitions_job(dag_id), body, name)


def _start(attempt: Attempt, dag_id: str, updates: Sequence[Update], name: str, reason: str, **more: int) -> bool:
    """Start a DAG with the events of some updates. Return False if a run has this name already. Raises Failure."""
    consumer = attempt.dag["consumers"][dag_id]
    events = [one for update in updates for one in update["events"] if names_of(one).intersection(consumer["assets"])]
    if not _has_alias(consumer):  # `triggering_asset_events` lists an event once more for each alias
        events = [_without(event, "aliases") for event in events]
    kept = newest_that_fit(events)
    run_id = f"{'dataset' if attempt.dag['major'] == 2 else 'asset'}_triggered__{name}"
    params: dict[str, Any] = {"run_id": run_id}
    if times := [time_of(at) for update in updates for at in update["interval"]]:
        params["data_interval"] = f"{min(times).isoformat()}/{max(times).isoformat()}"
    passed = {EVENTS: {"events": kept, "omitted": len(events) - len(kept), **more}}
    try:
        if events:
            return attempt.runs.start(dag_id, {"params": params | passed, "reason": reason}, name)
    except Failure as failure:
        if more or f"params.{EVENTS}" not in str(failure):
            raise
    warn(f"the run of {dag_id} gets no events, because one of the DAGs was applied by an older release; apply both")
    return attempt.runs.start(dag_id, {"params": params, "reason": reason}, name)


def complete_sets(condition: Any, updates: Iterable[Stamped]) -> Iterator[tuple[int, list[Update]]]:
    """Yield each complete set with the time of its last update. The updates of one millisecond stay together."""
    pending: list[Update] = []
    updated: set[str] = set()
    for at_ms, group in groupby(sorted(updates, key=itemgetter(0)), itemgetter(0)):
        pending += (together := [update for _, update in group])
        updated |= _assets_of(together)
        if holds(condition, updated):
            yield at_ms, pending
            pending = []
            updated = set()


def _assets_of(updates: Iterable[Update]) -> set[str]:
    return {name for update in updates for event in update["events"] for name in names_of(event)}


def start_sets(attempt: Attempt) -> int:
    """Run the step after a task whose updates belong to sets, and return its exit code. Raises Failure."""
    runs = attempt.runs
    own = attempt.runs.own
    updates = [one.update for one in own.records(attempt.task_id).values() if one.update]
    if not (consumers := sorted({dag_id for one in updates for dag_id, counts in one["counts"].items() if counts})):
        say(f"skipped: {attempt.task_id} updated no assets for a DAG that is scheduled on several assets")
        return attempt.end("skipped")
    span = {"since": own.scheduled_at, "until": own.scheduled_at + timedelta(seconds=1), "ended_since": _EPOCH}
    listed = next(run for run in runs.listed(own.dag_id, **span) if run.id == own.id)
    if max(listed.succeeded_ms(attempt.task_id).values(), default=0) >= listed.read_ms:
        say("waiting for the cluster clock to pass the time of the asset update")
        return attempt.wait(now())
    for dag_id in (one for one in consumers if one in attempt.dag["consumers"]):  # a repair keeps older updates
        imported = _imported_set(attempt, dag_id)
        after_ms = _last_set_ms(attempt, dag_id)
        while (taken_ms := _start_sets(attempt, dag_id, imported, after_ms, listed.read_ms)) is not None:
            if (after_ms := _last_set_ms(attempt, dag_id)) <= taken_ms:
                raise Failure(f"another run of the DAG {dag_id} has the id of its next set, or is not listed yet")
        if imported.value and imported.at_ms <= _last_set_ms(attempt, dag_id):  # it would outlast the run that used it
            Shelf(runs, "imports").put(imported, None)
    return attempt.end("success")


def _imported_set(attempt: Attempt, dag_id: str) -> Row:
    """Return the row with the incomplete set that Airflow had for a DAG. It counts as one update. Raises Failure."""
    return Shelf(attempt.runs, "imports").get(QUEUED + job_name(dag_id))


def _last_set_ms(attempt: Attempt, dag_id: str) -> int:
    """Return the time of the last update that a run of a DAG has consumed; 0 = it has had no set."""
    for run in (run for run in attempt.runs.listed(dag_id, ended_since=_EPOCH) if run.by_task):
        if (params := run.detail["params"]) is None:
            raise Failure(f"the params of the run {run.id} of {dag_id} are not available now")
        if EVENTS not in params:  # the job did not run on assets then
            break
        if "until_ms" in params[EVENTS]:
            return int(params[EVENTS]["until_ms"])
    return 0


def _start_sets(attempt: Attempt, dag_id: str, imported: Row, after_ms: int, before_ms: int) -> int | None:
    """Start a run for each complete set between two times. If another step was faster, return where that set begins."""
    consumer = attempt.dag["consumers"][dag_id]
    span = range(after_ms + 1, before_ms)
    sources = [_updates(attempt, dag_id, producer, task_id, span) for producer, task_id in consumer["producers"]]
    firsts: list[Stamped] = [(imported.at_ms, imported.value)] if imported.value and imported.at_ms in span else []
    for source in sources:  # the newest update of a task has all its assets, unless they vary
        if first := next(source, None):
            firsts += (first, *(source if first[1].get("varies") else ()))
    if not holds(consumer["condition"], updated := _assets_of(update for _, update in firsts)):
        say(f"DAG {dag_id} is still waiting for updates to {', '.join(sorted({*consumer['assets']} - updated))}")
        return None
    pending = [*chain(firsts, *sources)]
    for until_ms, updates in complete_sets(consumer["condition"], pending):
        name = f"set_after_{after_ms or min(at_ms for at_ms, _ in pending) - 1}"  # a key can outlast the last run
        if not _start(attempt, dag_id, updates, name, "its assets have been updated", until_ms=until_ms):
            return after_ms
        say(f"DAG {dag_id} has a run for the updates to {', '.join(sorted(_assets_of(updates)))}")
        after_ms = until_ms
    return None


def _updates(attempt: Attempt, consumer: str, dag_id: str, task_id: str, span: range) -> Iterator[Stamped]:
    """Yield the updates of a task that count for a DAG, from the newest run on. span: of their times."""
    try:
        for run in attempt.runs.listed(dag_id, ended_since=_EPOCH + timedelta(milliseconds=span.start)):
            times = {index: at_ms for index, at_ms in run.succeeded_ms(task_id).items() if at_ms in span}
            if times and not run.has_sets(task_id):
                return  # this run and the earlier ones are from before the consumer
            if not times:
                continue
            for index, found in run.records(task_id).items():
                if index not in times or not found.update:
                    continue
                if consumer not in found.update["counts"]:
                    return  # likewise
                if found.update["counts"][consumer]:
                    yield times[index], found.update
    except Failure as failure:
        if getattr(failure.__cause__, "code", "") != "unknown_job":
            raise
        warn(f"the DAG {dag_id} is not applied, so its asset updates are ignored")
