"""The bodies and queries of both versions. As everywhere, an unknown key is refused, so no filter is ignored."""

from __future__ import annotations

from datetime import datetime
from typing import Annotated, Any, Literal

import msgspec

from agent.api.schemas.schema import Moment, ReadQuery, Request, Words

Flag = Literal["true", "false", "True", "False"]
Number = Annotated[int, msgspec.Meta(ge=0)]
Pattern = Annotated[str, msgspec.Meta(max_length=250)]
PartitionKey = Annotated[str, msgspec.Meta(max_length=250, pattern=r"\S")]
RunState = Literal["queued", "running", "success", "failed"]
TaskState = Literal[
    "none",
    "scheduled",
    "queued",
    "running",
    "deferred",
    "awaiting_input",
    "up_for_retry",
    "up_for_reschedule",
    "success",
    "failed",
    "skipped",
    "upstream_failed",
    "restarting",
    "removed",
]


class LoginBody(Request, frozen=True):
    """The password is a token of prime, and the name has no effect."""

    password: str
    username: str = ""


class PauseBody(Request, frozen=True):
    """The only field of a DAG that can be changed."""

    is_paused: bool


class PauseQuery(Request, frozen=True):
    """The fields to change."""

    update_mask: Literal["is_paused"] = "is_paused"


class TriggerBody(Request, frozen=True):
    """A request for a run. `execution_date` is the earlier name of `logical_date`."""

    dag_run_id: str | None = None
    logical_date: Moment | None = None
    execution_date: Moment | None = None
    run_after: datetime | None = None
    data_interval_start: Moment | None = None
    data_interval_end: Moment | None = None
    conf: dict[str, Any] | None = None
    note: Words | None = None
    partition_key: PartitionKey | None = None


class AssetEventBody(Request, frozen=True):
    """An update of an asset. prime has none of Airflow's teams, so `access_control` must be null."""

    asset_id: int
    extra: dict[str, Any] | None = None
    partition_key: PartitionKey | None = None
    access_control: None = None


class DatasetEventBody(Request, frozen=True):
    """An update of an asset in version 1."""

    dataset_uri: str
    extra: dict[str, Any] | None = None


class OneQuery(ReadQuery, frozen=True):
    """`fields` limits the keys of each object."""

    fields: tuple[str, ...] = ()


class ListQuery(OneQuery, frozen=True):
    """A page of a list. A key of `order_by` can begin with `-`."""

    limit: Number = 0
    offset: Number = 0
    order_by: tuple[str, ...] = ()


class DagsQuery(ListQuery, frozen=True):
    """A list of DAGs. A deleted DAG is gone, so `only_active` and `exclude_stale` leave out nothing."""

    paused: Flag | None = None
    tags: tuple[str, ...] = ()
    tags_match_mode: Literal["any", "all"] = "any"
    owners: tuple[str, ...] = ()
    dag_id_pattern: Pattern = ""
    only_active: Flag = "true"
    exclude_stale: Flag = "true"


class AssetsQuery(ListQuery, frozen=True):
    """A list of assets. All of them are active, so `only_active` leaves out nothing."""

    uri: tuple[str, ...] = ()
    name_pattern: Pattern = ""
    name_prefix_pattern: Pattern = ""
    uri_pattern: Pattern = ""
    uri_prefix_pattern: Pattern = ""
    dag_ids: tuple[str, ...] = ()
    only_active: Flag = "true"


class PeriodQuery(ListQuery, frozen=True):
    """Limits for the times of runs or task instances. A time without a zone is in UTC."""

    start_date_gte: datetime | None = None
    start_date_gt: datetime | None = None
    start_date_lte: datetime | None = None
    start_date_lt: datetime | None = None
    end_date_gte: datetime | None = None
    end_date_gt: datetime | None = None
    end_date_lte: datetime | None = None
    end_date_lt: datetime | None = None
    logical_date_gte: datetime | None = None
    logical_date_gt: datetime | None = None
    logical_date_lte: datetime | None = None
    logical_date_lt: datetime | None = None
    run_after_gte: datetime | None = None
    run_after_gt: datetime | None = None
    run_after_lte: datetime | None = None
    run_after_lt: datetime | None = None
    execution_date_gte: datetime | None = None
    execution_date_lte: datetime | None = None


class DagRunsQuery(PeriodQuery, frozen=True):
    """A list of a DAG's runs."""

    state: tuple[RunState, ...] = ()
    run_type: tuple[Literal["manual", "scheduled", "asset_triggered", "backfill", "operator_triggered"], ...] = ()
    run_id_pattern: Pattern = ""


class TaskInstancesQuery(PeriodQuery, frozen=True):
    """A list of a run's task instances."""

    state: tuple[TaskState, ...] = ()
    task_id: tuple[str, ...] = ()
    map_index: tuple[int, ...] = ()
    pool: tuple[str, ...] = ()
