"""A story about job families as plain data. It imports nothing from prime, and counts time as `..stories` does."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

from tests.days.data import DAY
from tests.days.search.stories import Plain, without

WRONG_KEYS, WRONG_RUN, BLOCKED = "wrong keys", "wrong run", "blocked"
SET: Final = "customers"
NO_KEY: Final = ""  # the key of an unpartitioned job


@dataclass(frozen=True, repr=False)
class KeyJob(Plain):
    """A family or a shared job. It is due at the hour `at`, or `after` its first upstream job.

    Attributes:
        kind: a `load` copies a day from its source, a `report` its window of the upstream tables, and a `build` all
            their days. A `mail` is a report with `on_stale: ignore`. A build without upstream jobs is a full copy of
            its source, whose rows are not checked.
        shared: it has no partitions. Downstream of a family, it is a fan-in.
        period: the days in its window and between its ticks.
        reads: `tables` with declared dependencies, tables with `inferred` ones, or return `values`.
        lookback: in days.
        compares: it has `compare_data`, and reports its rows.
        incremental: it is a dbt build, whose model adds only each key's newer days unless it is refreshed.
    """

    name: str
    kind: str
    at: int
    above: tuple[str, ...] = ()
    shared: bool = False
    after: bool = False
    period: int = 1
    reads: str = "tables"
    all_done: bool = False
    lookback: int = 0
    on_stale: str = ""
    compares: bool = False
    incremental: bool = False

    @property
    def fans_in(self) -> bool:
        return self.shared and bool(self.above)

    def days_of(self, tick: float) -> range:
        """Return the days in a tick's window. For a build, that is the day that the tick adds."""
        end = int(tick // DAY)
        return range(end - self.period, end)

    def tick_of(self, day: int) -> float:
        return (day // self.period + 1) * self.period * DAY + self.at

    def due_days(self, now: float) -> list[int]:
        return [day for day in range(int(now // DAY)) if self.tick_of(day) <= now]


@dataclass(frozen=True, repr=False)
class KeyAction(Plain):
    """Something that happens at a time. The `KeyPlayer` method named `what` explains it.

    Attributes:
        key: the key that it affects. The default is all keys.
        day: the day of data that it affects. The default is all days.
        hours: how long it lasts.
        how: a variant, such as the options of a command.
    """

    at: float
    what: str
    key: str = ""
    job: str = ""
    day: int | None = None
    hours: float = 0
    how: str = ""


@dataclass(frozen=True, repr=False)
class KeyStory(Plain):
    """A project that is applied at noon on the day `begin`. Its user loads all earlier days, and `nights` pass.

    Attributes:
        keys: how many it starts with. They are named `k0`, `k1` and so on.
        listed: the families have a fixed list instead of a named set.
        catches_up: the scheduled jobs have `catch_up`, which replaces the first backfill.
        repairs_all: at the end, the user runs `prime repair --all` instead of each problem's command.
        on_call: the user acts only on the notifications that reach `channel`.
    """

    jobs: tuple[KeyJob, ...]
    actions: tuple[KeyAction, ...]
    keys: int = 2
    begin: int = 1
    nights: int = 1
    listed: bool = False
    catches_up: bool = False
    repairs_all: bool = False
    on_call: bool = False
    channel: str = "slack"

    @property
    def first_keys(self) -> list[str]:
        return [f"k{number}" for number in range(self.keys)]

    def smaller(self) -> Iterator[KeyStory]:
        """Yield the stories that lack one part of this one, largest parts first."""
        if self.keys > 3:
            yield replace(self, keys=3)
        if self.nights > 1:
            end = (self.begin + self.nights) * DAY
            yield replace(self, nights=self.nights - 1, actions=tuple(one for one in self.actions if one.at < end))
        needed = {"load"} | {job.above[0] for job in self.jobs if job.above}
        yield from (self._without_job(job.name) for job in self.jobs if job.name not in needed)
        for action in self.actions:
            yield replace(self, actions=without(self.actions, action))
        if 1 < self.keys <= 3:
            yield replace(self, keys=self.keys - 1)
        yield from self.with_defaults("listed", "catches_up", "repairs_all", "on_call", "channel")
        for job in self.jobs:
            for plainer in job.with_defaults("period", "reads", "all_done", "lookback", "on_stale", "compares"):
                yield replace(self, jobs=tuple(plainer if one is job else one for one in self.jobs))

    def _without_job(self, name: str) -> KeyStory:
        kept = [job for job in self.jobs if job.name != name]
        jobs = tuple(replace(job, above=tuple(other for other in job.above if other != name)) for job in kept)
        return replace(self, jobs=jobs, actions=tuple(action for action in self.actions if action.job != name))
