"""Stories in which schedules change or pause, so that time can be left without a run. It imports nothing of prime."""

from __future__ import annotations

import random
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

from tests.days.data import DAY
from tests.days.search.stories import FILES, Plain, without

BEGIN: Final = 20 * DAY + 10.2  # a Sunday, one week before Berlin's clocks change
ZONES: Final = ("UTC", "Europe/Berlin", "America/New_York")


@dataclass(frozen=True)
class Timetable:
    """A schedule with its window. lookback: a length that the apply accepts for them, "" = there is none."""

    interval: str
    window: dict[str, str]
    lookback: str = ""


_ONE_DAY: Final = {"size": "1d"}
_INCREMENTAL: Final = {"preset": "incremental"}
FITTING: Final = {  # whose windows leave no time out
    "daily": Timetable("0 2 * * *", _ONE_DAY, "1d"),
    "mornings": Timetable("30 7 * * *", _ONE_DAY, "2d"),
    "twice a day": Timetable("0 */12 * * *", {"size": "12h"}, "12h"),
    "weekly": Timetable("0 2 * * MON", {"size": "1w"}, "1w"),
    "three days": Timetable("0 2 * * *", {"size": "3d"}),
    "a day later": Timetable("0 2 * * *", _ONE_DAY | {"shift_by": "-1d"}, "1d"),
    "incremental": Timetable("0 2 * * *", _INCREMENTAL, "1d"),
    "incremental on weekdays": Timetable("0 2 * * MON-FRI", _INCREMENTAL, "1d"),
    "24 hours": Timetable("0 2 * * *", {"size": "24h"}),
}
ODD: Final = {
    "weekdays": Timetable("0 2 * * MON-FRI", _ONE_DAY, "1d"),
    "today": Timetable("0 */12 * * *", _ONE_DAY | {"shift_by": "1d"}, "12h"),
    "tonight": Timetable("59 23 * * *", _ONE_DAY | {"shift_by": "1d"}),
    "every other day": Timetable("0 3 */2 * *", _ONE_DAY),
    "office hours": Timetable("0 9,17 * * *", {"size": "8h"}),
}
TIMETABLES: Final = FITTING | ODD
ONE_RUN_PER_DAY: Final = ("daily", "mornings")


@dataclass(frozen=True, repr=False)
class Event(Plain):
    """Something that happens some hours after the previous event. `gap_play.GapPlayer` has a method for each `what`.

    Attributes:
        how: a job, a timetable or a zone.
        hours: how long it lasts.
        revises: the edit of a timetable or zone also raises the load's revision.
    """

    after: float
    what: str
    how: str = ""
    hours: float = 0
    revises: bool = False


@dataclass(frozen=True, repr=False)
class GapStory(Plain):
    """A load and its report.

    Attributes:
        reader: the report is `daily` or `weekly`, runs `after` the load, or takes the `batches` of a cursor.
        lookback: the load has one whenever its timetable allows that, and the report has `on_stale: run`.
        repairs_all: as in `Story`.
        daily_files: the load overwrites one file per `run.day`, instead of the rows in its window.
        files: as in `Story`.
        extra_rounds: how many more rounds of advice it may need than usual.
    """

    timetable: str
    reader: str
    events: tuple[Event, ...]
    zone: str = "UTC"
    lookback: bool = False
    repairs_all: bool = False
    on_call: bool = False
    daily_files: bool = False
    files: str = ""
    extra_rounds: int = 0

    @property
    def has_weeks(self) -> bool:
        """Whether any job is weekly at some time."""
        return "weekly" in (self.timetable, self.reader, *(event.how for event in self.events))

    def smaller(self) -> Iterator[GapStory]:
        """Yield the stories that lack one part of this one."""
        for position, event in enumerate(self.events):
            later = [
                replace(one, after=one.after + event.after + event.hours) for one in self.events[position + 1 :][:1]
            ]
            yield replace(self, events=(*self.events[:position], *later, *self.events[position + 2 :]))
            if later:
                yield replace(self, events=without(self.events, event))
        yield from self.with_defaults("zone", "lookback", "repairs_all", "daily_files", "files")
        if self.timetable != "daily":
            yield replace(self, timetable="daily")
        if self.reader == "weekly":
            yield replace(self, reader="daily")


def gap_story_of(seed: int) -> GapStory:
    """Return the story of a seed."""
    return replace(_story(random.Random(seed)), files=random.Random(f"defaults {seed}").choice(("", "", *FILES)))


def _story(luck: random.Random) -> GapStory:
    if luck.random() < 0.15:
        return _story_with_daily_files(luck)
    timetable = luck.choice([*ODD] if luck.random() < 0.15 else ["daily", "weekly", *FITTING])
    reader = luck.choice(("weekly", "daily", "daily", "after", "after", "batches"))
    events = tuple(_event(luck, reader) for _ in range(luck.choice((1, 2, 2, 3))))
    zone = luck.choice(("UTC", *ZONES))
    return GapStory(timetable, reader, events, zone, lookback=luck.random() < 0.3, repairs_all=luck.random() < 0.4)


def _story_with_daily_files(luck: random.Random) -> GapStory:
    """Return a story in which the load's time zone changes once. Its window always spans one day."""
    zone, new_zone = luck.sample(ZONES, 2)
    events = [
        Event(luck.randrange(18, 54), "zone", new_zone, revises=luck.random() < 0.3),
        Event(luck.randrange(1, 30), "timetable", luck.choice(ONE_RUN_PER_DAY)),
        Event(luck.randrange(18, 54), luck.choice(("fail", "disable", "slow")), "load", 30),
    ][: luck.choice((1, 2, 3, 3))]
    luck.shuffle(events)
    timetable, reader = luck.choice(ONE_RUN_PER_DAY), luck.choice(("daily", "after"))
    return GapStory(timetable, reader, tuple(events), zone, repairs_all=luck.random() < 0.4, daily_files=True)


def _event(luck: random.Random, reader: str) -> Event:
    kinds = ["disable", "disable", "slow", "fail", "timetable", "outage"]
    if reader != "batches":
        kinds += ["fail", "timetable", "timetable", "zone", "end", "start_later", "old_backfill", "delete", "revise"]
    what = luck.choice(kinds)
    after = luck.randrange(18, 54)
    jobs = ("load", "report", "report") if reader == "batches" else ("load", "load", "report")
    if what in ("disable", "slow", "fail"):
        return Event(after, what, luck.choice(jobs), luck.choice((30, 30, 54)))
    if what in ("end", "start_later", "delete", "outage"):
        return Event(after, what, hours=luck.choice((30, 30, 54)))
    can_revise = what in ("timetable", "zone") and reader != "batches"
    choices = {"timetable": ("daily", *FITTING), "zone": ZONES}.get(what, ("",))
    return Event(after, what, luck.choice(choices), revises=can_revise and luck.random() < 0.4)
