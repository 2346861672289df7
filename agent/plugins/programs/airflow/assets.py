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

from ..reporting import Failure, say, warn
from . import record
from .attempt import Attempt
from .runs import EVENTS, now, time_of

BYTES_MAX: Final = 96 * 1024  # of the events of a run: its params are one environment variable
UPDATE_BYTES_MAX: Final = 64 * 1024
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=timezone.utc)

Update = dict[str, Any]
"""`events`, the data `interval` of its task in Airflow 2, and for each DAG that needs sets whether it `counts`."""
Stamped = tuple[int, Update]
"""An update with the time of the run table at which its task has succeeded, in milliseconds."""


def events_of(attempt: Attempt, reported: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Return the events of a task's success, if a DAG runs on them. reported: by Airflow. Raises Failure."""
    try:
        return _events(attempt, reported)
    except Failure as failure:
        if attempt.dag["mounts"]:
            raise
        events = _events(attempt, [one for one in reported if "source_alias_name" not in one])  # as in 0.23.0
        attempt.warn(f"the events through aliases start no DAG: {failure}")
        return events


def _events(attempt: Attempt, reported: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    if not attempt.task["consumers"]:
        return []
    extras = {one["dest_asset_key"]["uri"]: one["extra"] for one in reported if "source_alias_name" not in one}
    for uri in (uri for uri, extra in extras.items() if extra and uri not in attempt.task["outlets"]):
        found = ", ".join(attempt.task["outlets"])
        warn(f"warning: dropped the `extra` of {uri}, because `prime job apply` found only the outlets {found}")
    defined = {one["uri"]: one for one in attempt.task["assets"]}  # Airflow 2 has only the URI
    source = [attempt.dag["dag_id"], attempt.runs.own.run_id, attempt.task_id, attempt.index]
    events: list[dict[str, Any]] = []
    updated = [(defined.get(uri, {"uri": uri}), extras.get(uri) or {}) for uri in attempt.task["outlets"]]
    for asset, extra in (*updated, *_through_aliases(attempt, reported)):
        uri = asset["uri"]
        record.refuse_secrets(f"the extra of the event of {uri}", extra, attempt.hidden)
        known = {key: asset[key] for key in ("name", "extra") if asset.get(key) not in (None, {}, uri)}
        text = json.dumps(extra)  # a param would sort its keys, and refuse NaN
        events.append({"asset": {"uri": uri, **known}, "extra": text, "source": source, "at": now().isoformat()})
    if (size := _size(events)) > UPDATE_BYTES_MAX:
        cure = "store the data elsewhere, and pass its path in extra"
        raise Failure(f"the events of this task have {size} bytes, and prime passes on {UPDATE_BYTES_MAX}; {cure}")
    return events


def _through_aliases(attempt: Attempt, reported: Sequence[Mapping[str, Any]]) -> Iterable[tuple[Any, Any]]:
    """Return asset and extra of the events through a task's aliases on which a DAG runs. Equal ones count once."""
    wanted = {uri for one in attempt.dag["consumers"].values() for uri in one["assets"]}
    own = (one for one in reported if one.get("source_alias_name") in attempt.task["aliases"])
    found = (({**one["dest_asset_key"], "extra": one.get("dest_asset_extra")}, one["extra"] or {}) for one in own)
    return {repr(pair): pair for pair in found if pair[0]["uri"] in wanted}.values()


def _size(value: object) -> int:
    """Return at least the bytes that a value has in the params of a task. `toJson` escapes the characters of HTML."""
    text = json.dumps(value, separators=(",", ":"))
    return len(text) + 5 * sum(map(text.count, "<>&"))


def publish(attempt: Attempt, update: Update) -> None:
    """Start the DAGs for which one update is enough, and note it in the record for the others. Raises Failure.

    A task starts a DAG once, and once more after each clear.
    """
    run = attempt.runs.own
    instance = os.environ["PRIME_INSTANCE"]
    counts = {}
    for dag_id in attempt.task["consumers"]:
        consumer = attempt.dag["consumers"][dag_id]
        is_due = not (attempt.task["aliases"] and _assets_of([update]).isdisjoint(consumer["assets"]))
        if is_due and attempt.runs.is_paused(dag_id):
            say(f"DAG {dag_id} is paused, so it ignores this asset update")
            is_due = False
        if consumer["producers"]:
            counts[dag_id] = is_due
        elif is_due:
            source = f"{run.id}_{instance}_{run.successes(attempt.task_id, attempt.index) + 1}"
            _start(attempt, dag_id, [update], source, f"{run.dag_id}/{instance} has written an asset")
    if counts:
        attempt.record.update = {**update, "counts": counts, **({"varies": True} if attempt.task["aliases"] else {})}


def _start(attempt: Attempt, dag_id: str, updates: Sequence[Update], name: str, reason: str, **more: int) -> bool:
    """Start a DAG with the events of some updates. Return False if a run has this name already. Raises Failure."""
    wanted = attempt.dag["consumers"][dag_id]["assets"]
    events = [event for update in updates for event in update["events"] if event["asset"]["uri"] in wanted]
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


def newest_that_fit(events: Sequence[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the events that fit into a param, in their order. The newest event of each asset goes first."""
    newest = {event["asset"]["uri"]: at for at, event in enumerate(events)}.values()
    room = BYTES_MAX
    kept = []
    for at in dict.fromkeys((*newest, *reversed(range(len(events))))):
        if (room := room - _size(events[at]) - 1) < 0:
            break
        kept.append(at)
    return [events[at] for at in sorted(kept)]


def holds(condition: Any, updated: Collection[str]) -> bool:
    """Return whether a condition holds for the updated assets. It is a URI, or `all` or `any` with conditions."""
    if isinstance(condition, str):
        return condition in updated
    return (all if condition[0] == "all" else any)(holds(part, updated) for part in condition[1:])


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
    return {event["asset"]["uri"] for update in updates for event in update["events"]}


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
        after_ms = _last_set_ms(attempt, dag_id)
        while (taken_ms := _start_sets(attempt, dag_id, after_ms, listed.read_ms)) is not None:
            if (after_ms := _last_set_ms(attempt, dag_id)) <= taken_ms:
                raise Failure(f"another run of the DAG {dag_id} has the id of its next set, or is not listed yet")
    return attempt.end("success")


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


def _start_sets(attempt: Attempt, dag_id: str, after_ms: int, before_ms: int) -> int | None:
    """Start a run for each complete set between two times. If another step was faster, return where that set begins."""
    consumer = attempt.dag["consumers"][dag_id]
    span = range(after_ms + 1, before_ms)
    sources = [_updates(attempt, dag_id, producer, task_id, span) for producer, task_id in consumer["producers"]]
    firsts: list[Stamped] = []
    for source in sources:  # the newest update of a task has all its assets, unless it has an alias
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
