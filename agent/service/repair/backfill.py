"""The ticks that a backfill selects: those with the data of some days."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from datetime import date

from agent.errors import Refusal
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.needed_ticks import needed_ticks
from agent.jobspec.state import why_not_repeated
from agent.runtable.indexes.dependencies import JobKey
from agent.service.auth.reach import Reach
from agent.service.jobs.catalog import Catalog
from agent.service.repair.request import Backfill, RepairRequest, Selection, Times
from agent.util.pacing import in_slices
from agent.util.text import listed


async def select_days(catalog: Catalog, request: RepairRequest, now_ms: int, reach: Reach) -> Selection:
    """Return what a backfill selects. reach: the jobs that may run. Raises Refusal, BlobError."""
    table = catalog.table
    choice = request.choice
    days = request.backfill
    readable = Reach.of(request.rights)
    assert days is not None
    if days.first > days.last:
        raise Refusal("invalid", f"the first day {days.first} is after the last day {days.last}", 422)
    selection = Selection(excepted={*choice.called(table, readable, choice.excepted)}, reach=reach)
    ticks = _DayTicks(days, now_ms)
    async for key in in_slices(choice.with_excepted(table, readable, reach)):
        if "/".join(key) in table.rows.records:
            try:
                selection.times[key] = ticks.of(key, DataWindows.of(await catalog.timing(*key)))
            except ValueError as error:
                if key in selection.excepted:
                    continue
                raise Refusal("invalid", f"the window of {key[1]}: {error}; leave it out with --except", 422) from error
        elif choice.jobs:
            ticks.lacking["these jobs have no schedule; run them with `prime job run`"].append(key)
    for what, keys in ticks.lacking.items():
        if names := [name for project, name in keys if (project, name) not in selection.excepted]:
            selection.notes.append(f"{what}: {listed(names)}")
    return selection


@dataclass(slots=True)
class _DayTicks:
    """Finds the ticks of one job after another. lacking: the jobs that lack some of the days, by the reason."""

    days: Backfill
    now_ms: int
    lacking: dict[str, list[JobKey]] = field(default_factory=lambda: defaultdict(list))

    def of(self, key: JobKey, windows: DataWindows) -> Times:
        """Return the due ticks with data of the days. Of a job that needs only its latest tick, return that one."""
        timeline = windows.timeline
        if windows.bundle.job.state:
            self.lacking[f"a job with state is left out, because {why_not_repeated('JOB')}"].append(key)
            return []
        if windows.latest and not needed_ticks(windows.bundle.job, windows.bundle.preset).dated:
            latest_ms = timeline.latest_ms(self.now_ms)
            if latest_ms is None:
                self.lacking["no tick is due yet"].append(key)
            return [] if latest_ms is None else [(latest_ms, latest_ms)]
        start_ms, end_ms = windows.period(self.days.first, self.days.last)
        first_ms = timeline.next_ms(-1)
        last_ms = timeline.latest_ms(self.now_ms)
        if first_ms is not None and _begins_later(windows, first_ms, start_ms, self.days.first):
            what = f"the days before {windows.days(first_ms)[0]} have no ticks; set an earlier schedule.start_date"
            self.lacking[what].append(key)
        next_ms = timeline.next_ms(self.now_ms)
        if next_ms is not None and windows.at(next_ms)[0] < end_ms:
            self.lacking[f"the ticks with the data from {windows.days(next_ms)[0]} on are not due yet"].append(key)
        elif next_ms is None and last_ms is not None and windows.days(last_ms)[1] < self.days.last:
            self.lacking[f"the days after {windows.days(last_ms)[1]} have no ticks, as the schedule ends"].append(key)
        return list(filter(None, [windows.overlapping(start_ms, end_ms, self.now_ms)]))


def _begins_later(windows: DataWindows, first_ms: int, start_ms: int, day: date) -> bool:
    """Return whether the first tick of a job lacks data from the start of a day."""
    return windows.at(first_ms)[0] > start_ms if windows.has_length else windows.days(first_ms)[0] > day
