"""Airflow's view of a run: its id, its dates, and the states and tries of its tasks (docs/design/dags.md).

The agent's API, the tasks and `prime job exec` all call these functions. They take only what belongs to the run
itself, so no later apply moves an id.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime, timezone
from typing import Any, Final, NamedTuple

from prime._dag_contract import DagDescription

DATES: Final = "dates"  # the param with the `Dates` that Airflow's API has given a run
ON_ASSETS: Final = ("asset_triggered", "dataset_triggered")  # the type of a run in Airflow 3 and in 2
BY_OPERATOR: Final = "operator_triggered"  # the type of a run that a task has started, since Airflow 3.3
AWAITS_INPUT: Final = "awaiting_input"  # the state of a task that asks a person, since Airflow 3.3
_RUN_STATES: Final = {"skipped": "success", "cancelled": "failed", "upstream_failed": "failed", "waiting": "queued"}
_TASK_STATES: Final = {"pending": None, "cancelled": "failed", "unknown": "running"}

Period = tuple[datetime, datetime]


class Dates(NamedTuple):
    """The dates of a run, by Airflow's names. With Airflow 3, a manual run can have only `run_after`."""

    run_after: datetime
    logical_date: datetime | None = None
    data_interval_start: datetime | None = None
    data_interval_end: datetime | None = None


class Identity(NamedTuple):
    """A run as Airflow knows it. infers: its timetable decides its data interval, for which its window stands in."""

    run_id: str
    run_type: str
    triggered_by: str
    dates: Dates
    infers: bool = False
    partition_key: str | None = None  # if it was passed; only tasks derive one from a tick


class Traits(NamedTuple):
    """What decides the types and dates of a DAG's runs. has_partition_ticks: it has a `CronPartitionTimetable`."""

    release: tuple[int, ...]  # of Airflow
    has_partition_ticks: bool


def time_of(value: datetime | str) -> datetime:
    """Return a time of a message or a response, in UTC."""
    at = datetime.fromisoformat(value.replace("Z", "+00:00")) if isinstance(value, str) else value
    return at.astimezone(timezone.utc)


def logical_date(at: datetime, window: Period, *, is_given: bool) -> datetime:
    """Return the logical date of the run at a scheduled time. is_given: a task or Airflow's API has named it."""
    return time_of(at if is_given or window[0] < at < window[1] else window[0])


def is_dated(params: Mapping[str, Any]) -> bool:
    """Return whether Airflow's API has given a run all its dates. A task passes only `run_after`, to hold the run."""
    given = params.get(DATES)
    return bool(given) and not (isinstance(given, dict) and given.keys() == {"run_after"})


def identity(
    major: int, at: datetime, window: Period, params: Mapping[str, Any], *, is_manual: bool, by_task: bool = False
) -> Identity:
    """Return the identity of a run. Raises ValueError if a user has put other values than dates into its params.

    Args:
        major: the version of Airflow with which its job was applied then.
        at: its scheduled time.
    """
    at = time_of(at)
    given = params.get(DATES)
    dated = is_dated(params)
    interval = params.get("data_interval")
    date = logical_date(at, window, is_given=by_task or dated)
    try:
        start, end = map(time_of, interval.split("/") if interval else window)
        own = {name: text and time_of(text) for name, text in (given or {}).items()}
        dates = Dates(at, date, start, end)._replace(**own)
    except (AttributeError, TypeError, OverflowError) as error:
        raise ValueError(f"the params {DATES} and data_interval must have times: {error}") from error
    kind = "manual" if is_manual else "scheduled"
    run_id = str((is_manual and params.get("run_id")) or f"{kind}__{(date if major == 2 else at).isoformat()}")
    trigger = "timetable" if not is_manual else "rest_api" if dated else "operator" if by_task else "cli"
    if run_id.startswith(tuple(f"{one}__" for one in ON_ASSETS)):
        kind = run_id.partition("__")[0]
        trigger = "asset"
    return Identity(
        run_id, kind, trigger, dates, is_manual and not (dated or interval), params.get("partition_key") or None
    )


def traits_of(dag: DagDescription) -> Traits:
    """Return what `exact` needs to know of a DAG."""
    return Traits(tuple(dag["release"]), dag["partitioned"] == "cron")


def exact(found: Identity, initiator: str | None, dag: Traits) -> Identity:
    """Return an identity with Airflow's own type and dates. The id stays.

    initiator: that of the run. A repair or retry keeps it, just as a clear keeps the type in Airflow.
    """
    is_undated = found.run_type in ON_ASSETS or (dag.has_partition_ticks and found.run_type == "scheduled")
    if is_undated and dag.release >= (3, 0):
        found = found._replace(dates=Dates(found.dates.run_after), infers=False)
    if initiator == "backfill":
        return found._replace(run_type="backfill", triggered_by="backfill")
    if initiator == "task" and found.run_type == "manual":
        return found._replace(run_type=BY_OPERATOR if dag.release >= (3, 3) else "manual", triggered_by="operator")
    return found


def run_state(state: str) -> str:
    """Return the state of a run in Airflow's words."""
    return _RUN_STATES.get(state, state)


def task_state(
    state: str, reason: str | None = None, *, waited: bool = False, is_open: bool = False, lends_pool: bool = False
) -> str | None:
    """Return the state of an instance in Airflow's words. The keywords describe its last attempt."""
    if state == "up_for_retry" and waited:
        return AWAITS_INPUT if reason == "approval" else "up_for_reschedule"
    if is_open and lends_pool:
        return "deferred"
    return "queued" if is_open and state == "scheduled" else _TASK_STATES.get(state, state)


def try_starts(state: str, waited: Sequence[bool]) -> list[int]:
    """Return the positions of the attempts that begin a try. An attempt after a wait continues its try.

    waited: for each attempt since the last clear, whether it has ended with a wait.
    """
    if state in ("pending", "upstream_failed"):
        return []
    return [at for at in range(len(waited)) if at == 0 or not waited[at - 1]]
