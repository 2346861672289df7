"""A backfill, repair or replay as a grid of jobs by days. Each tick is on the last day of its data."""

from __future__ import annotations

from collections import Counter, defaultdict
from datetime import date, datetime
from typing import Final

import msgspec

from agent.errors import Refusal
from agent.jobspec.data_windows import DataWindows
from agent.migrations.blobs import load_bundle
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.replay_rows import Replay, ReplayJob
from agent.runtable.runs.replays import parts_of
from agent.runtable.ticks.replay_ticks import is_ahead, key_of
from agent.runtable.ticks.tick_runs import run_state, tick_run
from agent.runtable.views.run_progress import progress_of
from agent.service.auth.reach import Reach
from agent.service.context import Context
from agent.service.job_groups import by_family
from agent.service.replays.replays import Replays
from agent.service.submit.gates import replayed_link
from agent.util.pacing import in_slices
from agent.util.recent import Recent
from agent.util.timestamps import milliseconds, moment

KEPT_TICKS_MAX: Final = 300_000  # whose days are kept between requests
URGENCY: Final = (
    *("failed", "upstream_failed", "approval", "running", "late", "queued", "waiting", "pending"),
    *("cancelled", "not_run", "skipped", "forgotten", "success"),
)

_Days = dict[date, list[int]]  # the ticks of a job, by the last day of their data


class ReplayCell(msgspec.Struct, frozen=True):
    """The ticks of a job in a replay whose data ends on `day`.

    - `counts`: their number by the state of the replay's run, the most urgent state first. Without a run a tick is
      `pending` while it can get one, and then `not_run`. It is `forgotten` if its run may have ended long ago.
      `approval` means that its run is waiting for approval.
    - `run`: the first run with the most urgent state, null if that has none.
    - `last`: the last of the ticks.
    """

    day: date
    counts: dict[str, int]
    run: str | None
    last: datetime


class ReplayRow(msgspec.Struct, frozen=True):
    """A job of a replay, with a cell for each day of the page on which it has ticks."""

    project: str
    job: str
    cells: list[ReplayCell]


class ReplayGrid(msgspec.Struct, frozen=True):
    """A page of the grid. `days`: of the `days_total` on which its jobs have ticks, oldest first."""

    days: list[date]
    days_total: int
    jobs: list[ReplayRow]
    jobs_total: int


class ReplayGrids:
    """The use case."""

    def __init__(self, context: Context, replays: Replays) -> None:
        self._context = context
        self._replays = replays
        self._kept = Recent[tuple[str, int], _Days](KEPT_TICKS_MAX)  # by replay and position; a plan does not change

    async def page(
        self, replay_id: str, reach: Reach, jobs: slice, days: slice, *, grouped: bool = False
    ) -> ReplayGrid:
        """Return some jobs and days of a replay, or of all replays of its repair. Raises Refusal, BlobError."""
        parts = parts_of(self._context.replica.table, self._replays.find(replay_id, reach))
        readable = [(part, position) for part in parts for position in self._replays.parts.positions(part, reach)]
        groups = [(_job_at(place), [place]) for place in readable]
        if grouped:
            groups = list(by_family(self._context.replica.table, readable, _job_at).items())
        places = in_slices([place for _key, members in groups[jobs] for place in members])
        laid_out = {(part.id, position): await self._days(part, position) async for part, position in places}
        every = sorted({day for by_day in laid_out.values() for day in by_day})
        rows = []
        for key, members in groups[jobs]:
            own = [
                await self._row(part, at, laid_out[part.id, at], every[days]) async for part, at in in_slices(members)
            ]
            rows.append(own[0] if len(own) == 1 else ReplayRow(*key, await _merged_cells(own)))
        return ReplayGrid(every[days], len(every), rows, len(groups))

    async def _days(self, replay: Replay, position: int) -> _Days:
        found = self._kept.get((replay.id, position))
        job = replay.plan.jobs[position]
        if found is None:
            try:
                found = await self._by_day(job)
            except ValueError as error:
                raise Refusal("invalid", f"cannot compute the days of {job.job}: {error}", 422) from error
            self._kept.put((replay.id, position), found, weight=job.total)
        return found

    async def _by_day(self, job: ReplayJob) -> _Days:
        bundle = load_bundle(await self._context.load(job.bundle))
        windows = DataWindows.of(bundle, replayed_link(job, bundle).timeline)
        found = defaultdict(list)
        ticks = (tick for first, last in job.stretches for tick in windows.timeline.within(first - 1, last))
        async for tick_ms in in_slices(ticks):
            found[windows.days(tick_ms)[1]].append(tick_ms)
        return dict(found)

    async def _row(self, replay: Replay, position: int, by_day: _Days, days: list[date]) -> ReplayRow:
        job = replay.plan.jobs[position]
        progress = replay.progress[position]
        ticks = (tick_ms for some in by_day.values() for tick_ms in some)
        runs = {at: run async for at in in_slices(ticks) if (run := self._run(replay, position, at))}

        def without_run(tick_ms: int) -> tuple[str, None]:
            if progress.counts.get("success") == job.total:
                return "success", None
            if len(runs) < progress.made and tick_run(self._context.replica.table, job.project, job.job, tick_ms):
                return "forgotten", None
            return "pending" if replay.goes_on and is_ahead(replay, (position, tick_ms)) else "not_run", None

        cells = [
            _cell(day, [runs.get(at) or without_run(at) for at in by_day[day]], by_day[day][-1])
            async for day in in_slices(days)
            if day in by_day
        ]
        return ReplayRow(job.project, job.job, cells)

    def _run(self, replay: Replay, position: int, tick_ms: int) -> tuple[str, str] | None:
        """Return the state and the id of the replay's run of a tick; None = the table has none."""
        table = self._context.replica.table
        run_id = table.rows.ticks.get(key_of(replay, position, tick_ms), "")
        if (run := table.rows.runs.get(run_id)) is not None and not run.final:
            return progress_of(run, self._context.now_ms()).value, run_id
        state = run_state(table, run_id)
        return None if state is None else (state.value, run_id)


def _job_at(place: tuple[Replay, int]) -> JobKey:
    replay, position = place
    return replay.plan.jobs[position].project, replay.plan.jobs[position].job


async def _merged_cells(rows: list[ReplayRow]) -> list[ReplayCell]:
    """Add up the cells of a family's members. Each day leads to its most urgent run."""
    ticks: dict[date, list[tuple[str, str | None]]] = defaultdict(list)
    last = {}
    async for cell in in_slices(cell for row in rows for cell in row.cells):
        for state, count in cell.counts.items():
            ticks[cell.day] += [(state, cell.run)] * count
        last[cell.day] = cell.last
    return [_cell(day, ticks[day], milliseconds(last[day])) async for day in in_slices(sorted(ticks))]


def _cell(day: date, ticks: list[tuple[str, str | None]], last_ms: int) -> ReplayCell:
    urgent = sorted(ticks, key=lambda tick: URGENCY.index(tick[0]))
    return ReplayCell(day, dict(Counter(state for state, _run in urgent)), urgent[0][1], moment(last_ms))
