"""The rows by which each past tick keeps its period (docs/design/gaps.md). The table only stores and compares them."""

from __future__ import annotations

from typing import Final

from agent.runtable.rows.base_row import Count, FrozenRow

WINDOWS_MAX: Final = 100  # former windows of one job; the time of older ones is no longer judged (P12)
ADDED_MAX: Final = 2000  # added ticks of one job (P12)


class WindowTerms(FrozenRow, frozen=True):
    """A window as in the job file or its preset, with the version of that file. lookback_ms: 0 = it has none."""

    version: Count
    size: str = ""
    offset: str = ""
    shift_by: str = ""
    truncate_to: str = ""
    location: str = ""
    lookback_ms: Count = 0


class WindowUntil(FrozenRow, frozen=True):
    """The window of a job's ticks up to `until_ms`, since the row before. terms: None = they had none that is known."""

    until_ms: int
    terms: WindowTerms | None


class ReplacedWindow(FrozenRow, frozen=True):
    """The window with which the ticks after one time and up to another had succeeded, before runs corrected it."""

    after_ms: int
    through_ms: int
    terms: WindowTerms


class Added(FrozenRow, frozen=True):
    """A tick that a backfill has added to those of the timetables. `AddedTick` in `jobspec` explains the fields."""

    tick_ms: Count
    usual_ms: Count
    start_ms: int
    end_ms: int
    location: str


class NewTick(FrozenRow, frozen=True):
    """A tick that a backfill adds to a job (`project/job`). after_ms: where its span begins."""

    key: str
    after_ms: int
    tick: Added
