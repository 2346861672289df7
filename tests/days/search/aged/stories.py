"""Stories with tiny bounds and short retention. It imports nothing from prime."""

from __future__ import annotations

import random
from collections.abc import Iterator
from dataclasses import dataclass, fields, replace
from typing import Any

from tests.days.data import DAY
from tests.days.search.draw import conditional_story_of, story_of
from tests.days.search.stories import Action, Plain, Story


@dataclass(frozen=True, repr=False)
class Bounds(Plain):
    """The limits of a cluster. None keeps prime's default.

    Attributes:
        tick_ranges: the newest ranges of a tick record, which it keeps in full.
        older_ranges: the earlier ranges that it keeps, because their ticks are missing or stale.
        history_hours, log_hours: how long finished runs with their values, and logs, are kept.
        finished: the finished runs in the run table.
        replays: the finished repairs and backfills.
        request_hours: how long an idempotency key is kept.
        events: the queued notifications of one endpoint. If it is set, every run also notifies the alerts' channel.
    """

    tick_ranges: int | None = None
    older_ranges: int | None = None
    history_hours: int | None = None
    log_hours: int | None = None
    finished: int | None = None
    replays: int | None = None
    request_hours: int | None = None
    events: int | None = None


@dataclass(frozen=True, repr=False)
class AgedStory(Story):
    """A story whose cluster forgets early. Its actions can also be methods of `AgedPlayer`."""

    bounds: Bounds = Bounds()

    def smaller(self) -> Iterator[Story]:
        """Yield the stories that lack one part or one bound of this one."""
        yield from super().smaller()
        for bounds in self.bounds.with_defaults(*(field.name for field in fields(Bounds))):
            yield replace(self, bounds=bounds)


def aged_story_of(seed: int) -> AgedStory:
    """Return the story of a seed. In odd seeds, the load has a longer past and often skips a day.

    Half of the others have conditional steps.
    """
    luck = random.Random(f"{seed} aged")
    draw = conditional_story_of if seed % 4 == 2 else story_of
    story = _with_skips(luck) if seed % 2 else draw(luck.getrandbits(32))
    parts: dict[str, Any] = {field.name: getattr(story, field.name) for field in fields(Story)}
    aged = AgedStory(**parts | {"on_call": luck.random() < 0.4}, bounds=_bounds(luck))
    if aged.alerts or aged.on_call:  # the alert oracle knows single days, and no periods of forgotten ones
        aged = replace(aged, bounds=replace(aged.bounds, older_ranges=None))
    if _has_unrepeatable_values(story):
        return replace(aged, bounds=replace(aged.bounds, history_hours=None))
    restores = [Action(_evening(luck, story), "restore")] if luck.random() < 0.35 else []
    return replace(aged, actions=tuple(sorted((*story.actions, *restores), key=lambda action: action.at)))


def _has_unrepeatable_values(story: Story) -> bool:
    """Return whether a job reads the values of a cursor or a rebuild, which never run an old tick again."""
    producers = {job.above[0] for job in story.jobs if job.values}
    return any(job.name in producers and job.kind in ("cursor", "build") for job in story.jobs)


def _bounds(luck: random.Random) -> Bounds:
    return Bounds(
        tick_ranges=luck.choice((None, 4, 4, 5, 6)),
        older_ranges=luck.choice((None, None, 2, 3)),
        history_hours=luck.choice((None, 1, 1, 30)),
        log_hours=luck.choice((None, 1, 30)),
        finished=luck.choice((None, 2, 8)),
        replays=luck.choice((None, 1)),
        request_hours=luck.choice((None, 1)),
        events=luck.choice((None, None, 3)),
    )


def _evening(luck: random.Random, story: Story) -> float:
    return (story.begin + luck.randrange(story.nights + 1)) * DAY + 22.5


def _with_skips(luck: random.Random) -> Story:
    """Return a chain of daily jobs whose load has no data on some days, and may fail early in its first backfill."""
    story = story_of(luck.getrandbits(32))
    while not _is_daily_chain(story):
        story = story_of(luck.getrandbits(32))
    story = _later(story, days=luck.choice((4, 5, 6)))
    load, *others = story.jobs
    skips = tuple(day for day in range(story.begin - 1) if luck.random() < (0.85 if day % 2 else 0.15))
    actions = list(story.actions)
    for _failure in range(luck.choice((0, 1, 1, 2))):
        job = luck.choice((load, *story.jobs))
        actions.append(Action(story.backfill_at - 0.5, "fail", job.name, luck.randrange(3), hours=2))
    others = [replace(job, values=job.values or _can_take_values(story, job.name, luck)) for job in others]
    return replace(story, jobs=(replace(load, skips=skips), *others), actions=tuple(actions))


def _can_take_values(story: Story, name: str, luck: random.Random) -> bool:
    return name == "report" and story.jobs[1].namespace == "main" and luck.random() < 0.4


def _is_daily_chain(story: Story) -> bool:
    load, *others = story.jobs
    is_chain = all(job.has_days and not job.weekly and len(job.above) == 1 for job in others)
    return is_chain and load.kind == "load" and load.shape == "task"


def _later(story: Story, days: int) -> Story:
    """Return a story that begins some days later, so that its first backfill is longer."""
    actions = (
        replace(action, at=round(action.at + days * DAY, 3), day=None if action.day is None else action.day + days)
        for action in story.actions
    )
    return replace(story, begin=story.begin + days, actions=tuple(actions))
