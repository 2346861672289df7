"""Which ticks of a job each of its codes has written."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

import msgspec

from agent.jobspec.bundle import preset_of
from agent.jobspec.data_windows import DataDays, DataWindows, data_of
from agent.jobspec.instances import tasks_of
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.needed_ticks import PastKind, past_kind
from agent.jobspec.timeline import Timeline
from agent.lineage.times import Stretch, joined_ranges
from agent.runtable.rows.code_rows import Codes
from agent.runtable.rows.tick_rows import TickRecord
from agent.runtable.ticks.codes import successes
from agent.service.jobs.code.versions import DBT
from agent.util.text import listed

RANGES_MAX: Final = 32  # in one view, the newest (P12)
_LABELS_MAX: Final = 3


class WrittenDays(msgspec.Struct, frozen=True):
    """Some successful ticks of a job.

    - `ticks`: their number.
    - `unit`: what people call them: `day` if each has a day of its own, else `tick`.
    - `label`: their data for people, such as `2026-03-01..2026-03-04`; "" if there are none.
    - `data`: the days of each range of successive ticks, oldest first; of the newest 32 ranges.
    """

    ticks: int
    unit: str
    label: str
    data: list[DataDays]


def has_own_days(job: JobSpec, presets: Mapping[str, Mapping[str, str]]) -> bool:
    """Return whether each run of a job writes its own period. Rebuilds, dbt jobs and jobs with state do not."""
    if job.state or any(task.name == DBT for task in tasks_of(job).values()):
        return False
    return not kind_of(job, presets).closes_earlier


def kind_of(job: JobSpec, presets: Mapping[str, Mapping[str, str]]) -> PastKind:
    """Return how a job treats its past. presets: those of its project."""
    return past_kind(job, preset_of(job, presets))


def written_ticks(record: TickRecord, codes: Codes, timeline: Timeline) -> Iterator[tuple[int, Stretch]]:
    """Yield each range of successful ticks with the number of its code, oldest first. Raises ValueError."""
    for span in codes.spans():
        for after_ms, through_ms, number in successes(record, span):
            if (bounds := timeline.bounds(after_ms, through_ms)) is not None:
                yield number, Stretch(*bounds)


def old_ticks(record: TickRecord, codes: Codes, timeline: Timeline) -> list[Stretch]:
    """Return the ranges of successful ticks that the present code has not written. Raises ValueError."""
    return [ticks for number, ticks in written_ticks(record, codes, timeline) if number != codes.present]


def days_of(ranges: Iterable[Stretch], timeline: Timeline, windows: DataWindows | None) -> WrittenDays:
    """Return some ranges of ticks as users read them. Raises ValueError."""
    joined = joined_ranges(ranges, timeline)
    count = sum(timeline.count(first_ms - 1, last_ms) for first_ms, last_ms in joined)
    newest = joined[-RANGES_MAX:]
    data = [days for ticks in newest if (days := data_of(windows, *ticks)) is not None]
    labels = [days.label for days in data]
    label = listed(labels, _LABELS_MAX)
    if len(labels) > _LABELS_MAX and (whole := data_of(windows, joined[0].first_ms, joined[-1].last_ms)):
        label = f"{len(joined)} ranges in {whole.label}"
    is_daily = bool(newest) and all(_are_days(ticks, timeline, windows) for ticks in newest)
    return WrittenDays(count, "day" if is_daily else "tick", label, data)


def _are_days(ticks: Stretch, timeline: Timeline, windows: DataWindows | None) -> bool:
    """Return whether each tick of a range has a day of its own. After a change of schedule, two can share a day."""
    days = data_of(windows, *ticks)
    if days is None or not all(_is_one_day(data_of(windows, end_ms)) for end_ms in ticks):
        return False
    day_count = (days.last - days.first).days + 1
    return timeline.count(ticks.first_ms - 1, ticks.last_ms) <= day_count


def _is_one_day(data: DataDays | None) -> bool:
    return data is not None and data.label == data.first.isoformat()
