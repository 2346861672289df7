"""The story of a seed for a wide project: a load for each customer, and a shared report. It imports nothing from prime.

The cost of a story grows with its jobs, so most projects have only a few customers.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Final

from tests.days.data import DAY
from tests.days.search.stories import ITEMS, MINUTE, Action, Job, Story

CUSTOMERS: Final = {2: 30, 3: 40, 4: 16, 6: 8, 12: 4, 30: 2}  # the percentage of projects with so many
EVENT_JOB: Final = Job("order", "event", 0)


def wide_story_of(seed: int) -> Story:
    """Return the story of a seed."""
    luck = random.Random(f"wide {seed}")
    (count,) = luck.choices(list(CUSTOMERS), list(CUSTOMERS.values()))
    nights = luck.choice((2, 2, 3)) if count < 6 else luck.choice((1, 2))
    channel = luck.choice(("slack", "webhook"))
    story = Story(tuple(_jobs(luck, count)), (), nights=nights, on_call=True, channel=channel)
    actions = sorted(_Plots(luck, story).actions(), key=lambda action: action.at)
    if any(action.job == EVENT_JOB.name for action in actions):
        story = replace(story, jobs=(*story.jobs, EVENT_JOB))
    return replace(story, actions=tuple(replace(action, at=round(action.at, 3)) for action in actions))


def _jobs(luck: random.Random, count: int) -> Iterator[Job]:
    """Yield the loads, which are due together or minutes apart, then any totals per customer, and the report."""
    spacing = luck.choice((0, 0, 1, 3))
    inputs = [Job(f"load{number}", "load", 2 + number * spacing * MINUTE) for number in range(count)]
    if luck.random() < 0.4:
        inputs[0] = replace(inputs[0], shape=luck.choice(("steps", "steps", "items")), lookback=luck.choice((1, 1, 2)))
    yield from inputs
    on_stale = luck.choice(("", "", "run"))
    if count <= 3 and luck.random() < 0.25:
        inputs = [Job(f"{load.name}_total", "report", 3, (load.name,), on_stale=on_stale) for load in inputs]
        yield from inputs
    yield Job("report", "report", 4, tuple(job.name for job in inputs), on_stale=on_stale)


class _Plots:
    """Draws the actions of a story. A plot takes the midnight that begins its night."""

    def __init__(self, luck: random.Random, story: Story) -> None:
        self._luck = luck
        self._loads = [job for job in story.jobs if job.kind == "load"]
        self._midnights = [(story.begin + night + 1) * DAY for night in range(story.nights)]
        self._events = 0

    def actions(self) -> Iterator[Action]:
        """Yield the actions, in any order."""
        luck = self._luck
        plots: dict[Callable[[int], Iterator[Action]], int] = {
            self._staggered_failures: 4,
            self._shared_revision: 3,
            self._customer_leaves: 2,
            self._slow_backfill: 2,
            self._unrelated_backfill: 2,
            self._retried_events: 2,
            self._failover: 2,
        }
        for plot in luck.choices(list(plots), list(plots.values()), k=luck.choice((1, 2, 2, 3))):
            yield from plot(luck.choice(self._midnights))
        first = self._loads[0]
        if first.lookback and luck.random() < 0.6:
            role = luck.choice(ITEMS if first.shape == "items" else ("fetch", "store", "store"))
            yield Action(self._midnights[0], "fail", first.name, hours=luck.choice((32, 56)), how=role)

    def _several_loads(self) -> list[Job]:
        count = len(self._loads)
        return self._luck.sample(self._loads, self._luck.choice((2, count, self._luck.randint(2, count))))

    def _daytime(self, midnight: int) -> float:
        return midnight + self._luck.randrange(9, 20) + self._luck.randrange(6) / 10

    def _maybe_repair(self, at: float) -> Iterator[Action]:
        if self._luck.random() < 0.5:
            yield Action(at, "repair", how=self._luck.choice(("", "first")))

    def _staggered_failures(self, midnight: int) -> Iterator[Action]:
        """Yield failures that begin in the same night or in different ones, mostly with the same error."""
        luck = self._luck
        loads = self._several_loads()
        nights = luck.choice(([midnight], self._midnights, self._midnights))
        for load in loads:
            exit_code = 2 if luck.random() < 0.15 else 1
            yield Action(luck.choice(nights), "fail", load.name, hours=luck.choice((8, 32, 96)), exit_code=exit_code)
        yield from self._maybe_repair(self._daytime(midnight))
        if luck.random() < 0.3:
            yield Action(self._daytime(midnight), luck.choice(("dismiss", "repair_job")), loads[0].name)

    def _shared_revision(self, midnight: int) -> Iterator[Action]:
        at = self._daytime(midnight)
        names = " ".join(sorted(load.name for load in self._several_loads()))
        yield Action(at, "revise", names, self._luck.choice((None, midnight // DAY)))
        yield from self._maybe_repair(at + 1)

    def _customer_leaves(self, midnight: int) -> Iterator[Action]:
        name = self._loads[-1].name
        if self._luck.random() < 0.8:
            yield Action(midnight, "fail", name, hours=96)
        yield Action(self._daytime(midnight), "prune", name)

    def _slow_backfill(self, midnight: int) -> Iterator[Action]:
        """Yield a slow backfill of one day, during which another day becomes stale."""
        luck = self._luck
        at, load = self._daytime(midnight), luck.choice(self._loads).name
        slow = luck.choice(("report", "report", load))
        yield Action(at, "slow", slow, 0, hours=luck.choice((1, 3, 8)))
        yield Action(at, "reload_equal", slow, 0)
        yield Action(at + 0.2, "reload", load, luck.choice((1, 2)))

    def _unrelated_backfill(self, midnight: int) -> Iterator[Action]:
        """Yield a correction that leaves one day stale, and then a complete backfill of another day."""
        at, load = self._daytime(midnight), self._luck.choice(self._loads).name
        yield Action(at, "reload", load, 0)
        yield Action(at + 1, "reload_equal", load, 1, how="--downstream")

    def _retried_events(self, midnight: int) -> Iterator[Action]:
        """Yield events that fail, and a slow retry that may fail again."""
        luck = self._luck
        at = self._daytime(midnight)
        yield Action(at, "fail", EVENT_JOB.name, hours=luck.choice((0.5, 2)))
        for position in range(luck.choice((1, 1, 2))):
            yield Action(at + position / 5, "event", EVENT_JOB.name, self._events)
            self._events += 1
        yield Action(at + 1, "slow", EVENT_JOB.name, hours=0.1)
        yield Action(at + 1, "repair")

    def _failover(self, midnight: int) -> Iterator[Action]:
        at = self._luck.choice((midnight + 2 + self._luck.uniform(0, 8) * MINUTE, self._daytime(midnight)))
        yield Action(at, "failover")
