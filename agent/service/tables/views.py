"""What clients receive about tables. Names, fields and docstrings are part of the API."""

from __future__ import annotations

from datetime import date, datetime

import msgspec

from agent.jobspec.data_windows import DataDays
from agent.service.tables.progress import TableState


class TableView(msgspec.Struct, frozen=True, kw_only=True):
    """A table, or another resource that jobs write or read.

    - `name`: the whole name, as its writer spells it.
    - `writers`, `readers`: as `project/job`. Readers of other teams are listed only for a table that the caller writes.
    - `state`: the first that applies: `open` (a writer has a missing tick), `stale`, `complete`, `empty` (no tick has
      succeeded yet), `unscheduled` (no writer has a schedule), `external` (no job writes it).
    - `complete_through`: the newest successful tick such that no tick up to it is open, stale or in its first run. Of
      several writers, the earliest. Null if there is none.
    - `complete_until`: the end of that tick's window, or the tick if the job has no window.
    - `complete_day`: the last day of that window, if it ends at midnight in its time zone.
    - `complete_data`: the data of that tick.
    - `rows`: the output `rows` of the newest successful tick, summed over items and writers. Null if a writer has
      several tables or belongs to another team, or if its run is deleted.
    """

    name: str
    writers: list[str]
    readers: list[str]
    state: TableState
    complete_through: datetime | None
    complete_until: datetime | None
    complete_day: date | None
    rows: int | None
    complete_data: DataDays | None = None


class TableTickView(msgspec.Struct, frozen=True, kw_only=True):
    """A tick of a writer (`project/job`).

    - `until`, `day`: the end of its window, as `complete_until` and `complete_day`.
    - `state`: as in the job's tick record. `cell`: as a day of the grid of days.
    - `run`, `seconds`, `rows`: of the run that stands for it, null if there is none.
    - `why`: the cause if it has no success. `output`: the last line of its failed attempt.
    """

    job: str
    scheduled_at: datetime
    until: datetime | None
    day: date | None
    state: str
    cell: str
    run: str | None
    seconds: float | None
    rows: int | None
    why: str
    output: str
    data: DataDays | None = None


class TableLinkView(msgspec.Struct, frozen=True, kw_only=True):
    """A table directly above or below another, and the job (`project/job`) that makes one from the other."""

    table: str
    state: TableState
    job: str


class TableJobView(msgspec.Struct, frozen=True, kw_only=True):
    """A writer or reader of a table (`project/job`). `state`: that of its own data, as for a table."""

    job: str
    namespace: str
    owner: str
    state: TableState


class ModelView(msgspec.Struct, frozen=True, kw_only=True):
    """The dbt model of a table in the newest attempt. `result`: `built`, `failed`, `skipped` or `unknown`."""

    id: str
    result: str
    failed_tests: list[str]


class TableDetails(TableView, frozen=True, kw_only=True):
    """A table with its lineage and its newest ticks. It has the keys of `TableView`, and these:

    - `upstream`, `downstream`: what its writers read, and what its readers write.
    - `above`, `below`: the same with their jobs and states, at most 200 of each, the most urgent first.
    - `jobs`: its writers, its first 200 readers, and the jobs of `below`.
    - `ticks`: the newest 20 of each writer that the caller may read, the newest first; of at most 10 writers.
    - `model`: null unless it is a model of a dbt job.
    """

    upstream: list[str]
    downstream: list[str]
    above: list[TableLinkView]
    below: list[TableLinkView]
    jobs: list[TableJobView]
    ticks: list[TableTickView]
    model: ModelView | None
