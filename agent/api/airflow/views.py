"""The objects of responses. Each has the keys that the OpenAPI files of both versions require."""

from __future__ import annotations

import uuid
import zlib
from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Any, Final

import msgspec

from agent.api.airflow.selection import Item
from agent.api.views import maybe
from agent.errors import Refusal
from agent.jobspec.files.pools import DEFAULT_POOL, DEFAULT_QUEUE, QUEUE_LABEL
from agent.jobspec.timing import duration
from agent.runtable.rows.model import Instance, Run
from agent.service.dags.dag_runs import DagRun
from agent.service.dags.dags import Dag
from agent.service.dags.external_assets import ExternalAsset, PostedEvent
from agent.service.dags.task_instances import TaskInstance, tries
from agent.util.timestamps import moment
from prime._dag_contract import FROM_REST_API
from prime._dag_runs import AWAITS_INPUT, BY_OPERATOR, ON_ASSETS, Dates, run_state

_NULL_IN_DAGS: Final = ("allowed_run_types", "bundle_name", "bundle_version", "last_expired", "last_parse_duration")
_NULL_IN_RUNS: Final = ("bundle_version", "last_scheduling_decision", "partition_date")
_NULL_IN_TASKS: Final = (
    "dag_version",
    "executor",
    "note",
    "pid",
    "rendered_map_index",
    "scheduled_when",
    "trigger",
    "triggerer_job",
)


def dag(one: Dag, *, is_paused: bool) -> Item:
    """Return a DAG, without the keys of `next_run`."""
    return {
        "dag_id": one.id,
        "dag_display_name": one.id,
        "description": one.description or None,
        "owners": [one.row.owner],
        "tags": [{"name": tag, "dag_id": one.id, "dag_display_name": one.id} for tag in one.tags],
        "is_paused": is_paused,
        "is_active": True,
        "is_stale": False,
        "is_subdag": False,
        "has_import_errors": False,
        "has_task_concurrency_limits": one.limits_tasks,
        **dict.fromkeys(_NULL_IN_DAGS),
        "fileloc": one.file,
        "relative_fileloc": one.file,
        "file_token": "",
        "last_parsed_time": moment(one.row.updated_at_ms),
        "max_active_runs": one.max_active_runs,
        "max_active_tasks": one.max_active_tasks,
        "max_consecutive_failed_dag_runs": one.disable_after,
        "schedule_interval": _schedule_interval(one.row.interval),
        "timetable_summary": one.row.interval or None,
        "timetable_description": one.row.interval or None,
        "timetable_partitioned": one.partitioned in ("cron", "assets"),
        "timetable_periodic": one.row.interval not in {"", "@once"},
        "is_backfillable": one.row.interval not in {"", "@once"},
    }


def _schedule_interval(interval: str) -> Item | None:
    if not interval.startswith("@every "):
        return {"__type": "CronExpression", "value": interval} if interval else None
    every: timedelta = duration.parse(interval.removeprefix("@every "))
    return {"__type": "TimeDelta", "days": every.days, "seconds": every.seconds, "microseconds": every.microseconds}


def next_run(dates: Dates | None) -> Item:
    """Return the keys of a DAG about its next tick."""
    names = {"next_dagrun": "logical_date", "next_dagrun_create_after": "run_after"}
    names |= {f"next_dagrun_{name}": name for name in Dates._fields}
    return {key: getattr(dates, name, None) for key, name in names.items()}


def dag_run(one: Dag, run: DagRun, version: int) -> Item:
    """Return a run, without `conf` and `note`."""
    summary = run.summary
    identity = run.identity
    return {
        **_of_run(one, run, version),
        **_period(summary.started_at_ms, summary.finished_at_ms),
        "data_interval_start": identity.dates.data_interval_start,
        "data_interval_end": identity.dates.data_interval_end,
        "queued_at": moment(summary.created_at_ms),
        "state": run_state(summary.state),
        "run_type": _run_type(identity.run_type, version),
        "triggered_by": identity.triggered_by,
        "external_trigger": identity.run_type in ("manual", BY_OPERATOR),
        "partition_key": identity.partition_key,
        **dict.fromkeys(_NULL_IN_RUNS),
        "dag_versions": [],
        "prime_run_id": summary.run_id,
    }


def _run_type(run_type: str, version: int) -> str:
    if run_type in ON_ASSETS:
        return ON_ASSETS[version == 1]
    return "manual" if (run_type, version) == (BY_OPERATOR, 1) else run_type


def task_instance(one: Dag, run: DagRun, task: TaskInstance, worked: Instance, version: int) -> Item:
    """Return a task instance. worked: the instance with its attempts, which a repair has left in an earlier run."""
    plan = task.instance.plan
    firsts = tries(worked)
    last = worked.last if firsts else None
    return {
        **_of_run(one, run, version),
        **_period(firsts[-1].started_at_ms if firsts else None, last.finished_at_ms if last else None),
        "id": str(uuid.uuid5(uuid.NAMESPACE_URL, f"{run.summary.run_id}/{plan.name}/{max(0, len(firsts) - 1)}")),
        "task_id": task.task_id,
        "task_display_name": task.task_id,
        "map_index": task.map_index,
        "state": "deferred" if (task.state, version) == (AWAITS_INPUT, 1) else task.state,
        "try_number": len(firsts),
        "max_tries": plan.retry.count,
        "operator": one.operators.get(task.task_id),
        "operator_name": one.operators.get(task.task_id),
        "hostname": last.agent if last else "",
        "queued_when": moment(firsts[-1].assigned_at_ms) if firsts else None,
        "pool": plan.pool or DEFAULT_POOL,
        "pool_slots": plan.pool_slots,
        "priority_weight": plan.priority_weight,
        "executor_config": "{}",
        "queue": dict(plan.constraints).get(QUEUE_LABEL, DEFAULT_QUEUE),
        "unixname": "",
        **dict.fromkeys(_NULL_IN_TASKS),
    }


def asset(one: ExternalAsset, version: int) -> Item:
    """Return an asset. Both of its times are when its receiver was last applied."""
    times = dict.fromkeys(("created_at", "updated_at"), moment(one.row.updated_at_ms))
    consumers = [as_sent({"dag_id": dag_id, **times}, version) for dag_id in one.consumers]
    return {
        "id": one.id,
        "name": one.name,
        "uri": one.uri,
        "group": one.group,
        "extra": one.extra,
        **times,
        "consuming_dags" if version == 1 else "scheduled_dags": consumers,
        **{key: [] for key in ("producing_tasks", "consuming_tasks", "aliases", "watchers")},
        "last_asset_event": None,
        "prime_namespace": one.row.namespace,
    }


def asset_event(one: ExternalAsset, event: PostedEvent, run: Run) -> Item:
    """Return an accepted event. run: the one that publishes it."""
    return {
        "id": zlib.crc32(run.id.encode()) >> 1,
        **dict.fromkeys(("asset_id", "dataset_id"), one.id),
        **dict.fromkeys(("uri", "dataset_uri"), one.uri),
        "name": one.name,
        "group": one.group,
        "extra": {} if event.extra is None else {**event.extra, **FROM_REST_API},
        **dict.fromkeys(("source_dag_id", "source_run_id", "source_task_id")),
        "source_map_index": -1,
        "created_dagruns": [],
        "timestamp": moment(run.created_at_ms),
        "partition_key": event.partition_key,
        "prime_run_id": run.id,
    }


def _of_run(one: Dag, run: DagRun, version: int) -> Item:
    dates = run.identity.dates
    date = dates.logical_date or (dates.run_after if version == 1 else None)
    named = {"dag_id": one.id, "dag_display_name": one.id, "dag_run_id": run.identity.run_id}
    return {**named, "logical_date": date, "execution_date": date, "run_after": dates.run_after}


def _period(start_ms: int | None, end_ms: int | None) -> Item:
    took = None if start_ms is None or end_ms is None else (end_ms - start_ms) / 1000
    return {"start_date": maybe(start_ms), "end_date": maybe(end_ms), "duration": took}


def as_sent(item: Item, version: int, fields: Sequence[str] = ()) -> Item:
    """Return some or all keys of an object, with its times as a version writes them. Raises Refusal("invalid")."""
    names = [name for text in fields for name in text.split(",")]
    if unknown := [name for name in names if name not in item]:
        raise Refusal("invalid", f"fields: expected one or more of {', '.join(item)}, got {unknown[0]!r}", 400)
    return {name: _text(item[name], version) for name in names or item}


def _text(value: Any, version: int) -> Any:
    if not isinstance(value, datetime):
        return value
    return value.isoformat() if version == 1 else msgspec.to_builtins(value)
