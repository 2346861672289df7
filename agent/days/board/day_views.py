"""What clients receive about the grid of jobs by days. Names, fields and docstrings are part of the API."""

from __future__ import annotations

from datetime import date, datetime
from typing import Final

import msgspec

from agent.days.board.build_days import DayData
from agent.days.board.code_marks import CodeStep
from agent.service.job_groups import KeyCounts

SOURCES_MAX: Final = 500  # P12: that a row names


class Day(msgspec.Struct, frozen=True):
    """A column of the grid. By ticks, it has those from `since` and before `until`."""

    day: date
    since: datetime
    until: datetime


class DayCell(msgspec.Struct, frozen=True):
    """The past ticks of a job on one day.

    - `state`: the first that applies: `missing` (a tick needs a repair), `stale`, `running` (also if a backfill has
      queued it), `gap` (a tick has no data and needs no repair), `complete`, `none` (the job had no tick here).
    - `ticks`: the number of all ticks. `open`, `stale`: how many of them are missing, and stale.
    - `unloaded`: how many are from before the schedule began here and have had no run, although the job needs all its
      ticks. They count as a `gap`, and a backfill loads them. For a job whose schedule has ended, only `by=data` counts
      ticks from before the schedule began here.
    - `first`, `last`: the first and the last tick, null if there is none.
    - `asking`: how many are waiting for approval. They count as `running`, unless they are missing.
    - `data`: for a job with `needs_ticks: latest` and `by=data`, the state of this day's data, whichever tick has built
      it. It is `complete` if the day is so in the job's sources, and a successful run began after that. Else null.
    - `outdated`: `data` is `stale` because an out-of-date dbt model covers this day.
    - `awaits_load`: `data` describes only a part of the sources, because no tick of the day's load has been due.
    - `doubtful`: how many have far fewer rows than usual. They count as `complete`, unless they are stale.
    - `old_code`: how many have succeeded with other code than the applied one. That does not change their state.
    - `code_change`: the last change of code that follows one of its successes; null if there is none.
    - `uncovered`: no run has covered some of this day's data. That does not change its state.
    - `blocked`: the day is missing only because upstream data is missing. The job itself has not failed.
    - `shown_as`: the summary that the web UI and `prime days` show: `complete`, `missing`, `blocked`, `stale`,
      `doubtful`, `running`, `approval`, `uncovered`, `unloaded`, `gap` or `none`.
    - `keys`: in a family's row, the number of keys by `shown_as`. The cell is the worst key's, with all keys' counts.
    """

    state: str
    ticks: int
    open: int
    stale: int
    unloaded: int
    first: datetime | None
    last: datetime | None
    asking: int = 0
    doubtful: int = 0
    data: DayData | None = None
    outdated: bool = False
    old_code: int = 0
    code_change: CodeStep | None = None
    uncovered: bool = False
    awaits_load: bool = False
    blocked: bool = False
    shown_as: str = ""
    keys: dict[str, int] | msgspec.UnsetType = msgspec.UNSET


class JobDays(msgspec.Struct, frozen=True):
    """A row of the grid, with a cell for each day. `note`: why its window is unknown, so that it is by ticks.

    `sources`: the caller's jobs (`project/job`) from which the `data` of its cells is built, at most 500.
    `family`, `partition`: as in `JobView`. `keys`: only in a family's row, for the keys that have ticks on these days.
    """

    project: str
    namespace: str
    job: str
    cells: list[DayCell]
    note: str = ""
    sources: list[str] = []
    family: str | None = None
    partition: str | None = None
    keys: KeyCounts | None = None
