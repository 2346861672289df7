"""What happens in one seed: a watched job, the events of its source, and the faults. Times are seconds."""

from __future__ import annotations

import random
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

MINUTE: Final = 60.0
SETTLE_S: Final = 60.0


class Source(StrEnum):
    """How a job's events are read."""

    QUEUE = "queue"  # each message is deleted after its `yield`, and redelivered otherwise
    LOG = "log"  # an endless consumer, which commits its position when idle and when it is closed
    CURSOR = "cursor"  # the function advances its state, and then returns a list
    FOLDER = "folder"


class Fault(StrEnum):
    """Something that happens to the cluster, the job or its source."""

    KILL = "kill"  # of the watcher's process
    KILL_IN_HAND = "kill in hand"  # of the same, around the commit of its next event
    LOST_ANSWER = "lost answer"  # the next event is committed, and its request is repeated
    RESTART = "restart"  # of the watcher's agent, whose tasks carry on
    POWER_CUT = "power cut"
    FAILOVER = "failover"
    DRAIN = "drain"
    DEPLOY = "deploy"
    RENAME = "rename"
    DISABLE = "disable"
    REWIND = "rewind"  # `prime job state --reset`
    STUCK_TARGET = "stuck target"  # the job's tasks do not end, so the backlog fills
    BROKEN_TARGET = "broken target"
    POISON = "poison"
    OUTAGE = "outage"  # the source raises errors
    HANG = "hang"  # the source does not answer


@dataclass(frozen=True)
class Strike:
    """One fault. lasts_s: until it is mended, for those that last."""

    at_s: float
    fault: Fault
    lasts_s: float


@dataclass(frozen=True)
class Story:
    """One seed.

    Attributes:
        serial: the job has `max_active_runs: 1`.
        lifetime_s: after which a watcher's attempt ends by itself, in place of a day.
        arrivals: the times at which a message arrives, or the folder changes.
    """

    seed: int
    source: Source
    every_s: float
    backlog: int
    ordered: bool
    serial: bool
    patience_s: float | None
    lifetime_s: float | None
    arrivals: tuple[float, ...]
    strikes: tuple[Strike, ...]

    @property
    def end_s(self) -> float:
        """The time by which all events have arrived and all faults are mended."""
        return max((*self.arrivals, *(strike.at_s + strike.lasts_s for strike in self.strikes)))


def story_of(seed: int) -> Story:
    """Draw a story. Most have a short `patience`, because an hour of waiting costs as much as all the rest."""
    rng = random.Random(f"{seed} story")
    source = list(Source)[seed % len(Source)]
    patience_s = rng.choice((None, 2 * MINUTE, 2 * MINUTE, 4 * MINUTE))
    ordered = rng.random() < 0.2
    strikes = _strikes(rng, source, patience_s)
    return Story(
        seed=seed,
        source=source,
        every_s=rng.choice((10.0, 30.0)),
        backlog=1 if ordered else rng.choice((2, 5, 100)),
        ordered=ordered,
        serial=rng.random() < 0.3,
        patience_s=patience_s,
        lifetime_s=rng.choice((None, None, 7 * MINUTE)),
        arrivals=_arrivals(rng, strikes),
        strikes=strikes,
    )


def _strikes(rng: random.Random, source: Source, patience_s: float | None) -> tuple[Strike, ...]:
    """Draw faults that overlap now and then. Some outlast the watcher's limits while nothing else happens."""
    can_rewind = source in (Source.CURSOR, Source.FOLDER)
    excluded = {Fault.POISON} if source is Source.FOLDER else set()
    excluded |= set() if can_rewind else {Fault.REWIND}
    faults = [fault for fault in Fault if fault not in excluded] + [Fault.KILL_IN_HAND, Fault.STUCK_TARGET]
    strikes, at_s = [], 20.0
    for _ in range(rng.randint(4, 8)):
        fault = rng.choice(faults)
        lasts_s = rng.uniform(5, 150)
        gap_s = rng.uniform(0, 120)
        if fault in _STARVING and rng.random() < 0.4:
            lasts_s = 14 * MINUTE if patience_s or fault is not Fault.STUCK_TARGET else rng.choice((14, 66)) * MINUTE
            gap_s = rng.choice((gap_s, lasts_s - gap_s))
        strikes.append(Strike(round(at_s, 3), fault, round(lasts_s, 3)))
        at_s += gap_s
    return tuple(strikes)


_STARVING: Final = (Fault.STUCK_TARGET, Fault.BROKEN_TARGET, Fault.POISON, Fault.OUTAGE, Fault.HANG)


def _arrivals(rng: random.Random, strikes: tuple[Strike, ...]) -> tuple[float, ...]:
    """Draw bursts around the faults. One on a broken target can be long enough to stop the watcher."""
    times = [rng.uniform(0, 20) for _ in range(2)]
    for strike in strikes:
        count = 24 if strike.fault is Fault.BROKEN_TARGET and rng.random() < 0.5 else rng.randint(1, 7)
        first_s = strike.at_s + rng.uniform(-10, 10)
        times += [first_s + rng.uniform(0, 5) for _ in range(count)]
    return tuple(sorted(round(at_s, 3) for at_s in times))
