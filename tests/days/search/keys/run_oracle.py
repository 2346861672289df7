"""The oracle for which tasks may start, and which must. It imports nothing from prime."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from math import inf
from typing import NamedTuple

from tests.days.data import DAY
from tests.days.search.keys.stories import BLOCKED, WRONG_KEYS, WRONG_RUN, KeyJob
from tests.days.search.keys.warehouse import KeyWarehouse
from tests.days.search.stories import NEEDLESS_WORK, Broken, date_of


class Tick(NamedTuple):
    """One tick of a member or a shared job."""

    job: KeyJob
    key: str
    at: float

    @property
    def days(self) -> range:
        return self.job.days_of(self.at)

    def __str__(self) -> str:
        return f"{self.job.name}{'.' if self.key else ''}{self.key} {date_of(self.days[-1])}"


class RunOracle:
    """The task log.

    Attributes:
        succeeded: the ticks that have ever succeeded. `started` and `failed` are similar.
        touched: the keys that an action has affected. Any other key's ticks have no reason to run twice.
    """

    def __init__(self, warehouse: KeyWarehouse) -> None:
        self._warehouse = warehouse
        self._keys = warehouse.keys
        self.started: set[Tick] = set()
        self.succeeded: set[Tick] = set()
        self.failed: set[Tick] = set()
        self.touched: set[str] = set()
        self._starts: list[tuple[Tick, float]] = []

    def forget(self, key: str) -> None:
        for ticks in (self.started, self.succeeded, self.failed):
            ticks.difference_update([tick for tick in ticks if tick.key == key])

    def start(self, tick: Tick, now: float) -> None:
        """Note that a task starts. Raises Broken if it should not."""
        job = tick.job
        self.started.add(tick)
        if job.kind == "build":
            return
        self._starts.append((tick, now))
        if not self._keys.has_tick(*tick):
            raise Broken(WRONG_RUN, f"{tick} starts outside its key's dates")
        if job.kind == "mail" and tick in self.succeeded:
            raise Broken(WRONG_RUN, f"{tick} is sent again")
        if job.kind == "mail" and self._is_history(tick):
            raise Broken(WRONG_RUN, f"{tick} is sent for a new key's history")
        if tick in self.succeeded and tick.key not in self.touched and self._is_independent(job):
            raise Broken(NEEDLESS_WORK, f"{tick} runs again, although nothing happened to its key")
        for upstream in self._inputs(tick, only_awaited=True):
            if upstream not in self.succeeded and not self._may_omit(tick, upstream):
                raise Broken(WRONG_RUN, f"{tick} starts before {upstream} has succeeded")
            if job.kind == "mail" and upstream not in self.succeeded and self._is_history(upstream):
                raise Broken(WRONG_RUN, f"{tick} is sent without data")

    def check_night(self, now: float) -> None:
        """Raise Broken if one of last night's ticks has its inputs, but never started."""
        for job in self._warehouse.jobs.values():
            for key in self._keys.of(job):
                tick = Tick(job, key, job.tick_of(int(now // DAY) - 1))
                if tick.at < now and tick not in self.started and self._must_start(tick):
                    raise Broken(BLOCKED, f"{tick} has not started, although it has nothing to wait for")

    def check_single_runs(self, since: float) -> None:
        """Raise Broken if a tick ran twice in one quiet night, as a fan-in would if it reran for each key."""
        nights = Counter((tick, at // DAY) for tick, at in self._starts if at > since)
        for (tick, _night), count in nights.items():
            if count > 1:
                raise Broken(NEEDLESS_WORK, f"{tick} runs {count} times in a quiet night")

    def check_refreshed(self, since: float, succeeded: set[Tick]) -> None:
        """Raise Broken if a refresh reran one of these ticks on a model that it has not corrected."""
        for tick in (tick for tick, at in self._starts if at >= since and tick in succeeded):
            for model in (job for job in self._warehouse.upstream(tick.job) if job.incremental):
                if any(self._warehouse.is_behind(model, tick.key, day) for day in tick.days):
                    raise Broken(WRONG_RUN, f"{tick} runs again on the out-of-date model of {model.name}")

    def last_successful_day(self, job: KeyJob, key: str) -> float:
        return max((tick.days[-1] for tick in self.succeeded if (tick.job, tick.key) == (job, key)), default=-inf)

    def check_last_day(self, key: str, asked: int, last: float) -> None:
        """Raise Broken unless a key ends on the requested day, or later to keep its successful ticks."""
        needed = [tick.days[0] for tick in self.succeeded if tick.key == key and tick.job.kind != "build"]
        expected = max([asked, *needed])
        if last != expected:
            raise Broken(WRONG_KEYS, f"{key} ends on day {last}, not {expected}")

    def _inputs(self, tick: Tick, *, only_awaited: bool = False) -> Iterator[Tick]:
        """Yield the upstream ticks that overlap a tick's window and their key's dates, looking through builds.

        No job waits for the sources of a build that accepts failures. It becomes stale when they arrive.
        """
        for job in self._warehouse.upstream(tick.job):
            if only_awaited and job.kind == "build" and job.all_done:
                continue
            keys = self._keys.of(job) if job.shared or tick.job.shared else [tick.key]
            ticks = [Tick(job, key, job.tick_of(day)) for key in keys for day in tick.days]
            for upstream in ticks:
                if not self._keys.has_tick(*upstream):
                    continue
                if job.kind == "build":
                    yield from (
                        source for source in self._inputs(upstream) if tick.job.shared or source.key == tick.key
                    )
                else:
                    yield upstream

    def _is_history(self, tick: Tick) -> bool:
        """Return whether a tick or one of its key's inputs was already due when the key gained that day."""
        if any((tick.job.name, tick.key, day) in self._keys.history for day in tick.days):
            return True
        return tick.job.kind != "mail" and any(
            self._is_history(one) for one in self._inputs(tick) if one.key == tick.key
        )

    def _has_no_data(self, tick: Tick) -> bool:
        warehouse = self._warehouse
        return any(
            (tick.key, day) in warehouse.empty or warehouse.is_excused(tick.job, tick.key, day) for day in tick.days
        )

    def _may_omit(self, tick: Tick, upstream: Tick) -> bool:
        if self._has_no_data(upstream):
            return True
        return tick.job.fans_in and (tick.job.all_done or self._is_history(upstream))

    def _must_start(self, tick: Tick) -> bool:
        if not self._keys.has_tick(*tick) or self._is_history(tick) or self._has_no_data(tick):
            return False
        if any(job.kind == "build" for job in (tick.job, *self._warehouse.upstream(tick.job))):
            return False  # a build also depends on earlier days
        awaited = [upstream for upstream in self._inputs(tick) if not self._must_omit(tick, upstream)]
        if tick.job.above and all(map(self._is_history, awaited)):
            return False  # it may have been skipped for lack of keys, and is then stale instead
        return all(upstream in self.succeeded and not self._has_failed(upstream) for upstream in awaited)

    def _must_omit(self, tick: Tick, upstream: Tick) -> bool:
        if not tick.job.fans_in or upstream in self.succeeded:
            return False
        if self._has_failed(upstream):
            return tick.job.all_done and self._has_ended(upstream)
        day = upstream.days[0]
        is_optional = (upstream.job.name, upstream.key, day) in self._keys.optional
        return is_optional or self._is_history(upstream) or (upstream.key, day) in self._warehouse.empty

    def _has_failed(self, tick: Tick) -> bool:
        return tick in self.failed or any(map(self._has_failed, self._inputs(tick)))

    def _has_ended(self, tick: Tick) -> bool:
        """Return whether a tick failed, or follows one that did. With its own schedule, it would still be waiting."""
        return tick in self.failed or (tick.job.after and all(map(self._has_ended, self._inputs(tick))))

    def _is_independent(self, job: KeyJob) -> bool:
        """Return whether only actions on a member's own key can make it run again."""
        if job.shared or job.lookback or job.kind == "build":
            return False
        return all(map(self._is_independent, self._warehouse.upstream(job)))
