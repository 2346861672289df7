"""The ticks of a job that a plan examines: the selected ones, and those that may read a tick of the plan."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain, islice
from typing import Final

from agent.days.repair.planning.dbt_jobs import DbtJobs
from agent.days.repair.planning.plan import PlannedJob, stretches
from agent.days.repair.planning.planning import Planning
from agent.errors import Refusal
from agent.jobspec.reads import Reader, readers
from agent.lineage.job_keys import path_of
from agent.lineage.times import Stretch, TimeSpan, intersection, merge_overlapping
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.replay_rows import TICKS_MAX
from agent.runtable.rows.tick_rows import WITHOUT_RUN, TickState
from agent.runtable.runs import past
from agent.util.pacing import in_slices

SUCCESSES_MAX: Final = 1000  # of one job, which a plan without `stale` lists as left out (P12)


@dataclass(slots=True)
class FoundTicks:
    """The times of the ticks of one job that a plan examines.

    Attributes:
        selected: the request selects them.
        open_below: they may read a tick of the plan, and are missing or stale now.
        others_below: they may read a tick of the plan, and are no problem now.
        for_readers_ms: the tick of a build that runs only if one of its readers needs that.
    """

    selected: set[int]
    open_below: set[int] = field(default_factory=set)
    others_below: set[int] = field(default_factory=set)
    for_readers_ms: int | None = None

    def times(self) -> set[int]:
        """Return the times of all these ticks."""
        times = self.selected | self.open_below | self.others_below
        if self.for_readers_ms:
            times.add(self.for_readers_ms)
        return times

    def is_open(self, tick_ms: int) -> bool:
        """Return whether a tick needs a run whatever else the plan runs: it is selected, missing or stale."""
        return tick_ms in self.selected or tick_ms in self.open_below

    def is_below(self, tick_ms: int) -> bool:
        """Return whether a tick was found because it may read a tick of the plan."""
        return tick_ms in self.open_below or tick_ms in self.others_below


class TickSearch:
    """Finds the ticks of one plan, job by job. Raises Refusal("too_many_ticks") if they exceed `TICKS_MAX` in all."""

    def __init__(self, planning: Planning, dbt: DbtJobs) -> None:
        self._dbt = dbt
        self._planning = planning
        self._finder = planning.finder
        self._count = 0

    async def selected(self, key: JobKey) -> set[int]:
        """Return the selected ticks of a job. A backfill takes all in its periods, and a repair only the open ones."""
        selection = self._planning.selection
        periods = selection.periods.get(key, [])
        ticks_in = self._all_ticks if self._planning.rules.is_backfill else self._open_ticks
        named = selection.named_ticks.get(key, ())
        extra = selection.extra.get(key, ())
        ticks = self._counted(chain(named, extra, ticks_in(key, periods)))
        return {tick_ms async for tick_ms in in_slices(ticks)}

    async def add_below(self, found: FoundTicks, job: PlannedJob, reader: Reader, above: Sequence[PlannedJob]) -> None:
        """Add to `found` the ticks of a job that may read a tick of the planned jobs `above` it.

        Those that are missing or stale go into `open_below`, and the others into `others_below`.
        """
        now_ms = self._finder.now_ms
        periods = self._reading_periods(job, reader, above, found.selected)
        # A job that rebuilds all its data has read every earlier day, so the plan can outdate its newest success.
        success_ms = self._outdated_success_ms(job, reader, above)
        if success_ms != NEVER:
            periods = merge_overlapping([*periods, Stretch(success_ms, now_ms)])

        # The repair of a build helps the ticks of any day that the build has held up.
        repairs_build = any(upstream.repairs_selected_tick and upstream.key in reader.builds for upstream in above)
        open_periods = [Stretch(NEVER, now_ms)] if repairs_build else periods
        async for tick_ms in in_slices(self._new(self._open_ticks(job.key, open_periods), found)):
            found.open_below.add(tick_ms)

        others = self._concerned_ticks(job, periods)
        if success_ms != NEVER:
            others = chain(others, [success_ms])
        async for tick_ms in in_slices(self._new(others, found)):
            found.others_below.add(tick_ms)

    def _reading_periods(
        self, job: PlannedJob, reader: Reader, above: Sequence[PlannedJob], selected: set[int]
    ) -> list[Stretch]:
        """Return the periods in which the past ticks of a job may read a tick of the plan, oldest first.

        With `depends_on_past`, each tick reads the one before it. If the plan affects March 3, the result is then one
        period from March 3 until now.
        """
        now_ms = self._finder.now_ms
        periods: list[Stretch] = []
        for upstream in above:
            if not reader.reads_job(upstream.key):
                continue
            timeline = self._planning.timeline(upstream.key)
            for planned in stretches(timeline, upstream.ticks.values()):
                reading = readers(reader, upstream.key, *planned.as_span(), now_ms)
                periods += map(Stretch._make, reading)
        if not self._planning.rules.is_backfill:  # a backfill stays within its days
            periods += self._dbt.corrected_periods(job.key, reader)
        affected = [*selected, *job.ticks]
        affected += (period.first_ms for period in periods)
        if affected and past.job_depends_on_past(self._planning.table, job.path):
            return [Stretch(min(affected), now_ms)]
        return merge_overlapping(periods)

    def _outdated_success_ms(self, job: PlannedJob, reader: Reader, above: Sequence[PlannedJob]) -> int:
        """Return the newest success of a job that reads all earlier days, if the plan writes one of them; else NEVER.

        A new load of March 3 outdates the build of March 10, because that build has read March 3 too.
        """
        if reader.reads_all_earlier and any(upstream.writing_ticks for upstream in above):
            return self._finder.succeeded_ms(job.path)
        return NEVER

    def _all_ticks(self, key: JobKey, periods: list[Stretch]) -> Iterator[int]:
        """Yield every tick of a job in some periods."""
        timeline = self._planning.timeline(key)
        for period in periods:
            yield from timeline.within(*period.as_span())

    def _open_ticks(self, key: JobKey, periods: list[Stretch]) -> Iterator[int]:
        """Yield the missing, queued and stale ticks of a job in some periods."""
        if not periods:
            return
        lacking = [Stretch(ticks.first_ms, ticks.last_ms) for ticks in self._finder.lacking_ticks(path_of(key))]
        for period in periods:
            yield from self._all_ticks(key, intersection([period], lacking))

    def _concerned_ticks(self, job: PlannedJob, periods: list[Stretch]) -> Iterator[int]:
        """Yield the ticks in some periods that new input can concern, even if they are no problem now.

        These are the ticks that have had a run: a new load of March 3 concerns the successful report of March 3. Of a
        job with `schedule.after` the others count too, because new input starts them.

        The successes come last. Without `--stale` they would only be listed as left out, so their number is limited.
        """
        states = self._planning.table.rows.records[job.path].states
        timeline = self._planning.timeline(job.key)
        is_follower = self._planning.is_follower(job.key)
        spans = [span for period in periods for span in states.within(*period.as_span())]
        successful = []
        for after_ms, through_ms, state in spans:
            if state is TickState.SUCCESS:
                successful.append(TimeSpan(after_ms, through_ms))
            elif is_follower or state not in WITHOUT_RUN:
                yield from timeline.within(after_ms, through_ms)
        successes = chain.from_iterable(timeline.within(*span) for span in successful)
        yield from islice(successes, self._successes_max())

    def _successes_max(self) -> int | None:
        """Return how many successful ticks of a job the plan examines, or None for all.

        With `--stale` they may run again, so all count. Otherwise a repair only lists some as left out, and a retry
        lists none.
        """
        rules = self._planning.rules
        if rules.stale:
            return None
        return 0 if rules.is_retry else SUCCESSES_MAX

    def _new(self, ticks: Iterable[int], found: FoundTicks) -> Iterator[int]:
        """Yield and count the ticks that have not been found before."""
        return self._counted(at_ms for at_ms in ticks if at_ms not in found.selected and not found.is_below(at_ms))

    def _counted(self, ticks: Iterable[int]) -> Iterator[int]:
        """Yield the ticks, and refuse the request once the plan has examined too many."""
        for tick_ms in ticks:
            self._count += 1
            if self._count > TICKS_MAX:
                text = f"a repair or backfill can have at most {TICKS_MAX} runs"
                raise Refusal("too_many_ticks", f"{text}; choose fewer jobs, or a shorter period", 422)
            yield tick_ms
