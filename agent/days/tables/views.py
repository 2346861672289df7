"""What clients receive about tables. Names, fields and docstrings are part of the API."""

from __future__ import annotations

from datetime import date, datetime

import msgspec

from agent.days.tables.progress import TableState
from agent.jobspec.data_windows import DataDays
from agent.lineage.ledger_rows import OutdatedCause
from agent.service.job_groups import JobGroup


class TableView(msgspec.Struct, frozen=True, kw_only=True):
    """A table, or another resource that jobs write or read.

    - `name`: the whole name, as its writer spells it.
    - `writers`, `readers`: as `project/job`. Readers of other teams are listed only for a table that the caller writes.
    - `state`: the first that applies: `open` (a writer has a missing tick), `stale`, `complete`, `empty` (no tick has
      succeeded yet), `unscheduled` (no writer has a schedule), `external` (no job writes it). For the table of a
      job with `needs_ticks: latest`, the jobs from which it is built count too, also in `complete_through`.
    - `complete_through`: the newest successful tick such that no tick up to it is open, stale or in its first run. Of
      several writers, the earliest. Null if there is none.
    - `complete_until`: the end of that tick's window, or the tick if the job has no window.
    - `complete_day`: the last day of that window, if it ends at midnight in its time zone.
    - `complete_data`: the data of that tick.
    - `rows`: what the newest successful tick has reported, summed over items and writers. Of a dbt model, those of its
      last build. Null if a writer belongs to another team, or if its run is deleted.
    - `result`: that of its dbt model, as in `ModelView`. Null for other tables, and for those of other teams.
    - `matched_columns`: at most 5 columns by which a search has found it.
    - `kind`: how its dbt model is materialized, such as `view`, `table`, `incremental`, `microbatch`, `snapshot` or
      `seed`. Null like `result`.
    - `outdated`: why that model is out of date, or null. The state of such a table is `stale`, as is that of all below.
    - `total_rows`: the size of that model's table after its last build. Null if it was not counted.
    - `uncovered_since`: the start of the first gap of its writers, or of what they have read; null without one. A gap
      is time that no run has covered. It changes neither `state` nor the keys `complete_*`.
    - `uncovered_day`: the day of that start, in the time zone of the job with the gap.
    - `blocked`: the state is `open` only because an upstream job or dbt model lacks data.
    - `grouped_writers`, `grouped_readers`: the first jobs, with one entry per family. Empty unless that merges jobs.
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
    result: str | None = None
    matched_columns: list[str] = []
    kind: str | None = None
    outdated: OutdatedCause | None = None
    total_rows: int | None = None
    uncovered_since: datetime | None = None
    uncovered_day: date | None = None
    blocked: bool = False
    grouped_writers: list[JobGroup] = []
    grouped_readers: list[JobGroup] = []


class TableTickView(msgspec.Struct, frozen=True, kw_only=True):
    """A tick of a writer (`project/job`).

    - `until`, `day`: the end of its window, as `complete_until` and `complete_day`.
    - `state`: as in the job's tick record. `cell`: as a day of the grid of days.
    - `run`, `seconds`, `rows`: of the run that stands for it, null if there is none.
    - `why`: the cause if it has no success. `output`: the last line of its failed attempt.
    - `exception`: the Python exception that ended that attempt, "" if none did.
    - `why_text`: `why` for display.
    - `asking`: its run is waiting for approval.
    - `doubt`: why the tick is doubtful, "" if it is not. It can name another table of the job.
    - `blocked`: the tick is missing only because an upstream job or dbt model lacks data.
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
    asking: bool = False
    doubt: str = ""
    exception: str = ""
    blocked: bool = False
    why_text: str = ""


class TableLinkView(msgspec.Struct, frozen=True, kw_only=True):
    """A table directly above or below another, and the job (`project/job`) that makes one from the other."""

    table: str
    state: TableState
    job: str
    blocked: bool = False


class TableJobView(msgspec.Struct, frozen=True, kw_only=True):
    """A writer or reader of a table (`project/job`). `state`: that of its own data, as for a table."""

    job: str
    namespace: str
    owner: str
    state: TableState


class ModelTestView(msgspec.Struct, frozen=True, kw_only=True):
    """A test of a model. `result`: `pass`, `warn`, `fail`, `error`, `skipped` or `unknown`. `failures`: its rows."""

    id: str
    result: str
    failures: int | None


class ModelBuildView(msgspec.Struct, frozen=True, kw_only=True):
    """A model in one attempt. `finished_at`: the end of the attempt. Unknown numbers are null."""

    run: str
    finished_at: datetime
    result: str
    seconds: float | None
    rows: int | None


class ModelView(msgspec.Struct, frozen=True, kw_only=True):
    """The dbt model of a table. Each result is from the newest attempt that ran or skipped the node, in 50 runs.

    - `job`: its writer, as `project/job`.
    - `result`: `built`, `failed`, `skipped` or `unknown`.
    - `tests`: the worst first. `builds`: the last 30, the newest first.
    - `old_code`: its rows were built before a change of a macro or a parent model. That is no problem.
    """

    id: str
    job: str
    result: str
    failed_tests: list[str]
    tests: list[ModelTestView]
    builds: list[ModelBuildView]
    old_code: bool = False


class TableSqlView(msgspec.Struct, frozen=True, kw_only=True):
    """The newest compiled SQL of a model or a test, with masked secrets. `cut`: it had more than 64 KiB."""

    sql: str
    run: str
    cut: bool


class TableColumnView(msgspec.Struct, frozen=True, kw_only=True):
    """A column of a table. `type` and `description` are "" if unknown."""

    name: str
    type: str
    description: str


class LineageTableView(msgspec.Struct, frozen=True, kw_only=True):
    """A table in a lineage."""

    name: str
    state: TableState
    blocked: bool = False


class LineageEdgeView(msgspec.Struct, frozen=True, kw_only=True):
    """A job (`project/job`) makes the table `to` from the table `from`."""

    source: str = msgspec.field(name="from")
    to: str
    job: str


class LineageView(msgspec.Struct, frozen=True, kw_only=True):
    """A table with all its ancestors and descendants. `cut`: it has only the nearest 500 tables, or 5,000 edges."""

    tables: list[LineageTableView]
    edges: list[LineageEdgeView]
    cut: bool


class TableDetails(TableView, frozen=True, kw_only=True):
    """A table with its lineage and its newest ticks. It has the keys of `TableView`, and these:

    - `upstream`, `downstream`: what its writers read, and what its readers write.
    - `above`, `below`: the same with their jobs and states, at most 200 of each, the most urgent first.
    - `jobs`: its writers, its first 200 readers, and the jobs of `below` and `causes`.
    - `causes`: the jobs whose missing or stale ticks count for it: writers, and the caller's jobs above a build.
    - `grouped_causes`: the same jobs, grouped like `grouped_writers`.
    - `ticks`: the newest 20 of each writer that the caller may read, the newest first; of at most 10 writers.
      Only the worst member represents a family.
    - `model`: null unless it is a model of a dbt job.
    - `description`: what a dbt project says about it, at most 1,000 characters.
    - `columns`: the actual ones if a run has reported them, else the declared ones. `columns_cut`: it has over 1,000.
    - `lineage`: null unless the request asks for it.
    """

    upstream: list[str]
    downstream: list[str]
    above: list[TableLinkView]
    below: list[TableLinkView]
    jobs: list[TableJobView]
    ticks: list[TableTickView]
    model: ModelView | None
    causes: list[str]
    description: str
    columns: list[TableColumnView]
    columns_cut: bool
    lineage: LineageView | None
    grouped_causes: list[JobGroup] = []
