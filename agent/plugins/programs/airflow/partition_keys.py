"""The partition of a run: the key that it was given, or the one that Airflow's timetable derives from its tick."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

from prime._dag_contract import PARTITION_KEY, DagDescription
from prime._dag_runs import DATES

from .runs import EVENTS, Run, time_of

if TYPE_CHECKING:
    from .attempt import Attempt

KEY_LENGTH_MAX: Final = 250  # as in Airflow


def request_of(attempt: Attempt) -> dict[str, Any] | None:
    """Return what the process of a task needs for `partition_of`; None unless it is in a run of a partitioned DAG."""
    return request_for(attempt.dag, attempt.runs.own) if attempt.role in ("task", "callbacks") else None


def request_for(dag: DagDescription, run: Run) -> dict[str, Any] | None:
    """Return the argument of `partition_of` for a run of a DAG; None if the DAG is not partitioned."""
    if not dag["partitioned"]:
        return None
    is_requested_in_airflow = run.by_task or bool(run.param(DATES))
    has_tick = dag["partitioned"] == "cron" and not (run.is_manual and is_requested_in_airflow)
    return {
        "key": run.param(PARTITION_KEY) or None,
        "is_mapped": bool(run.param(EVENTS)),
        "mapped_date": run.param(EVENTS).get("partition_date"),
        "tick": run.scheduled_at.isoformat() if has_tick else None,
        "is_manual": run.is_manual,
    }


def partition_of(timetable: Any, request: Mapping[str, Any]) -> tuple[str | None, datetime | None]:
    """Return `partition_key` and `partition_date`. Raises ValueError for a key that the timetable rejects."""
    import pendulum
    from airflow.timetables.base import TimeRestriction

    if (key := request["key"]) is not None:
        check_key(key)
        if request["is_mapped"]:
            return key, request["mapped_date"] and pendulum.instance(time_of(request["mapped_date"]))
        return key, timetable.resolve_partition_date(key)
    if request["tick"] is None:
        return None, None
    tick = pendulum.instance(time_of(request["tick"]))
    only_tick = TimeRestriction(earliest=tick, latest=tick, catchup=True)
    if request["is_manual"] and timetable.next_dagrun_info_v2(last_dagrun_info=None, restriction=only_tick) is None:
        return None, None
    date, key = timetable._get_partition_info(run_date=tick)  # noqa: SLF001  a past tick may be off the cron
    return key, date


def check_key(key: object) -> None:
    """Raise ValueError for a partition key that Airflow rejects."""
    if not isinstance(key, str) or not key.strip() or len(key) > KEY_LENGTH_MAX:
        raise ValueError(f"a partition key must be a text of 1 to {KEY_LENGTH_MAX} characters, got {key!r:.300}")
