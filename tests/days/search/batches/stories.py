"""A story about batches as plain data. It imports nothing from prime, and counts time as `..stories` does."""

from __future__ import annotations

import random
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

from tests.days.data import DAY
from tests.days.search.stories import MINUTE, NOON, Plain, without

WRONG_BATCH: Final = "wrong batch"
JOBS: Final = ("load", "clean", "report")  # each copies its window from the one before
SIZES: Final = (1, 2, 3, 5, 8, 30)
_ACTIONS: Final = (
    *("fail", "slow", "late_rows", "reload") * 3,
    *("mark", "repair") * 2,
    *("failover", "cancel", "resize", "reschedule"),
)


@dataclass(frozen=True, repr=False)
class BatchAction(Plain):
    """Something that happens at a time. The `BatchPlayer` method named `what` explains the other fields."""

    at: float
    what: str
    job: str = "load"
    day: int = 0
    number: int = 1


@dataclass(frozen=True, repr=False)
class BatchStory(Plain):
    """A project that is applied at noon on the day `begin`. Its user loads all earlier days, and `nights` pass.

    Attributes:
        sizes: the batch size of each of JOBS.
        keys: the partition keys of all jobs.
        lookback: the load's, in days.
        absent: the days without source data, which the load skips.
        has_steps: the load stages its window in one step and publishes it in another.
        follows: `clean` runs after the load instead of on a schedule.
        reruns: the downstream jobs have `on_stale: run`.
        repairs_all: the user runs `prime repair --all` instead of each problem's command.
        grows: later days take longer, so the inputs of a batch finish at different times.
    """

    sizes: tuple[int, ...]
    actions: tuple[BatchAction, ...] = ()
    begin: int = 6
    nights: int = 1
    keys: tuple[str, ...] = ()
    lookback: int = 0
    absent: tuple[int, ...] = ()
    has_steps: bool = False
    follows: bool = False
    reruns: bool = False
    repairs_all: bool = False
    grows: bool = False

    def smaller(self) -> Iterator[BatchStory]:
        """Yield the stories that lack one part of this one."""
        yield from (replace(self, actions=without(self.actions, action)) for action in self.actions)
        yield from self.with_defaults("keys", "lookback", "absent", "has_steps", "follows", "reruns")
        yield from self.with_defaults("repairs_all", "grows")
        for position, size in enumerate(self.sizes):
            if size > 1:
                yield replace(self, sizes=(*self.sizes[:position], 1, *self.sizes[position + 1 :]))


def _openings(at: float, day: int) -> list[list[BatchAction]]:
    """Return what can happen during the first backfill. Independent draws would rarely combine these actions."""
    return [
        [],
        [],
        [BatchAction(at, "fail", day=day)],
        [BatchAction(at, "slow", number=8), BatchAction(at + 1, "late_rows")],
        [BatchAction(at, "slow", "clean", number=8), BatchAction(at + 1, "late_rows")],
    ]


def batch_story_of(seed: int) -> BatchStory:
    """Return the story of a seed."""
    draw = random.Random(f"batches {seed}")
    begin, nights = draw.randint(5, 10), draw.randint(1, 3)
    bursts = [begin * DAY + NOON, *((begin + night + 1) * DAY + draw.choice((1, 1.95, 10)) for night in range(nights))]
    actions = draw.choice(_openings(begin * DAY + NOON, draw.randrange(begin)))
    opening = {action.what for action in actions}
    is_overnight = "late_rows" in opening
    for _ in range(draw.choice((0, 0, 3, 5, 8, 12))):
        at = round(draw.choice(bursts) + draw.choice((0, 0, 0.5, 1.5, 2.5, 4, 30)) * MINUTE, 3)
        job = draw.choice(("load", *JOBS))
        actions.append(BatchAction(at, draw.choice(_ACTIONS), job, draw.randrange(begin), draw.choice(SIZES)))
    absent = (draw.randrange(begin),) if draw.random() < 0.3 else ()
    load_size = 1 if absent and draw.random() < 0.5 else draw.choice(SIZES)  # only a single tick can be skipped
    return BatchStory(
        sizes=(load_size, draw.choice(SIZES), draw.choice(SIZES)),
        actions=tuple(sorted(actions, key=lambda action: action.at)),
        begin=begin,
        nights=nights,
        keys=("a", "b") if draw.random() < 0.25 else (),
        lookback=draw.choice((3, 4) if is_overnight else (0, 3, 4)),
        absent=absent,
        has_steps=draw.random() < (0.7 if "fail" in opening else 0.3),
        follows=draw.random() < 0.4,
        reruns=draw.random() < (0.8 if is_overnight else 0.4),  # else the next lookback hides a missed reload
        repairs_all=draw.random() < 0.3,
        grows=draw.random() < 0.7,
    )
