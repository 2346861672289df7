"""A story as plain data: a project, and what happens to it. It imports nothing of prime.

Times are hours since Monday, 2 March 2026, and days are counted from it. The tick of day 3 has the data of day 2.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import MISSING, dataclass, fields, replace
from datetime import date, timedelta
from typing import Any, Final, Self

from tests.days.data import DAY

MINUTE: Final = 1 / 60
FALSE_GREEN, FALSE_ALARM, ADVICE = "false green", "false alarm", "useless advice"
NO_NEWS, SILENCE, RESOLUTION, NEEDLESS_WORK = "no news", "silence", "wrong resolution", "needless work"
FORGETFUL: Final = "forgets too much"
NOON: Final = 12
ITEMS: Final = ("de", "fr")
HOOKS: Final = ("setup", "teardown")
SKIP_EXIT_CODE: Final = 99
FILES: Final = ("job.yaml", "this.yaml", "prime.yaml", "jobs.py")


class Broken(AssertionError):
    """A failed check. check: its name, such as FALSE_GREEN."""

    def __init__(self, check: str, what: str) -> None:
        super().__init__(f"{check}: {what}")
        self.check = check


def date_of(day: int) -> str:
    """Return a day as commands take it."""
    return str(date(2026, 3, 2) + timedelta(days=day))


@dataclass(frozen=True, repr=False)
class Plain:
    """Data that prints as the shortest Python which creates it."""

    def __repr__(self) -> str:
        words = []
        for field in fields(self):
            value = getattr(self, field.name)
            if field.default is MISSING:
                words.append(repr(value))
            elif value != field.default:
                words.append(f"{field.name}={value!r}")
        return f"{type(self).__name__}({', '.join(words)})"

    def with_defaults(self, *names: str) -> Iterator[Self]:
        """Yield a copy for each of these fields that is set, with its default."""
        for field in fields(self):
            if field.name in names and getattr(self, field.name) != field.default:
                changes: dict[str, Any] = {field.name: field.default}
                yield replace(self, **changes)


@dataclass(frozen=True, repr=False)
class Job(Plain):
    """A job that is due each night at the hour `at`, or `after` its first upstream job.

    Attributes:
        kind: a `load` copies one day of its source, and a `report` its window of the tables above. A `build` copies
            all days. A `mail` is a report with `on_stale: ignore`. A `cursor` returns the rows that are new, and a
            `batch` stores the value of the job above. An `event` job has a webhook instead of a schedule.
        shape: `task`, or `steps` that fetch and then store, or two `items`.
        values: it reads the value of the job above, and not its table.
        lookback: in days.
        deletes: it deletes its day when it starts, so other tasks can find that day half written.
        conditional: its steps have `when` (`conditions.py`).
        compares: it has `compare_data`, and reports its rows.
        stages: its steps pass their rows through a folder that a setup hook creates and a teardown hook removes.
        skips: the days for which the source of a load has no data, so that its task skips them.
        rolls: how many earlier days the rolling window of a load also covers.
    """

    name: str
    kind: str
    at: float
    above: tuple[str, ...] = ()
    after: bool = False
    weekly: bool = False
    shape: str = "task"
    values: bool = False
    lookback: int = 0
    on_stale: str = ""
    deletes: bool = False
    namespace: str = "main"
    conditional: bool = False
    compares: bool = False
    stages: bool = False
    skips: tuple[int, ...] = ()
    rolls: int = 0

    @property
    def has_days(self) -> bool:
        """Whether each tick has the data of its own days."""
        return self.kind in ("load", "report", "mail")

    def without_inputs(self, names: Collection[str]) -> Job:
        """Return the job without its dependencies on some others."""
        return replace(self, above=tuple(name for name in self.above if name not in names))

    def days_of(self, tick: float) -> range:
        """Return the days in the window of a tick, without those that a rolling window loads again."""
        end = int(tick // DAY)
        return range(end - (7 if self.weekly else 1), end)

    def reloaded_with(self, day: int) -> range:
        """Return the earlier days that the tick of a day loads again."""
        return range(max(0, day - self.rolls), day)

    def reloading(self, day: int) -> range:
        """Return the later days whose ticks load a day again."""
        return range(day + 1, day + 1 + self.rolls)

    def tick_of(self, day: int) -> float:
        """Return the tick that has the data of a day."""
        end = day // 7 * 7 + 7 if self.weekly else day + 1
        return end * DAY + self.at

    def due_days(self, now: float) -> list[int]:
        """Return the days whose tick is due."""
        if self.kind == "event":
            return []
        return [day for day in range(int(now // DAY)) if self.tick_of(day) <= now]


@dataclass(frozen=True, repr=False)
class Action(Plain):
    """Something that happens at a time. The method of `play.Player` with the name `what` explains it.

    Attributes:
        job: its name. A revision can list several, separated by spaces.
        day: the day of data that it is about, or the number of an event. None = all.
        hours: how long it lasts.
        how: a variant, such as a step or the options of a command.
        exit_code: the error of a failure.
    """

    at: float
    what: str
    job: str = ""
    day: int | None = None
    hours: float = 0
    how: str = ""
    exit_code: int = 1


@dataclass(frozen=True, repr=False)
class Story(Plain):
    """A project that is applied at noon of the day `begin`. Its user loads all earlier days, and `nights` pass.

    Attributes:
        alerts: all jobs notify of problems.
        spares_mail: the first backfill leaves out the mail.
        repairs_all: at the end, the user types `prime repair --all` instead of the command of each problem.
        on_call: the user acts only on notifications.
        channel: where the on-call user gets them, `slack` or `webhook`.
        files: the jobs set only the required keys, in one of FILES. "" = they spell out what they need.
    """

    jobs: tuple[Job, ...]
    actions: tuple[Action, ...]
    begin: int = 2
    nights: int = 1
    alerts: bool = False
    spares_mail: bool = False
    repairs_all: bool = False
    on_call: bool = False
    channel: str = "slack"
    files: str = ""

    @property
    def backfill_at(self) -> float:
        """When the user loads the earlier days."""
        return self.begin * DAY + NOON + MINUTE

    def smaller(self) -> Iterator[Story]:
        """Yield the stories that lack one part of this one, the largest parts first."""
        if self.nights > 1:
            end = (self.begin + self.nights) * DAY
            yield replace(self, nights=self.nights - 1, actions=tuple(one for one in self.actions if one.at < end))
        needed = {job.above[0] for job in self.jobs if job.after or len(job.above) == 1}
        for job in self.jobs:
            if job.name not in needed and len(self.jobs) > 1:
                yield self._without_job(job.name)
        for action in self.actions:
            yield replace(self, actions=without(self.actions, action))
        yield from self.with_defaults("alerts", "spares_mail", "repairs_all", "channel", "files")
        for job in self.jobs:
            keys = ("stages", "shape", "lookback", "on_stale", "deletes", "namespace", "compares", "skips", "rolls")
            for plainer in job.with_defaults("conditional", *keys):
                yield replace(self, jobs=tuple(plainer if one is job else one for one in self.jobs))

    def _without_job(self, name: str) -> Story:
        jobs = tuple(job.without_inputs([name]) for job in self.jobs if job.name != name)
        actions = (action for action in self.actions if action.job != name)
        renamed = (replace(one, job=" ".join(job for job in one.job.split() if job != name)) for one in actions)
        return replace(self, jobs=jobs, actions=tuple(renamed))


def without(parts: tuple[Any, ...], left_out: object) -> tuple[Any, ...]:
    """Return the parts without one."""
    return tuple(part for part in parts if part is not left_out)
