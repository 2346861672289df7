"""`schedule.times` as the text of an interval. The tick record keeps replaced lists, so the text has differences.

@times 1799211600 86400 28 28 35 final     the first time in seconds, a unit, each distance in that unit, and `final`
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from functools import lru_cache
from itertools import accumulate, pairwise
from math import gcd
from typing import Final

from agent.util.timestamps import milliseconds, moment, timestamp

WORD: Final = "@times"
_FINAL: Final = " final"


@dataclass(frozen=True, slots=True)
class TimeList:
    """At least one time, in order, in UTC and in whole seconds. final: no further times will follow."""

    times: tuple[datetime, ...]
    final: bool

    @property
    def interval(self) -> str:
        """Its stored form."""
        seconds = [milliseconds(at) // 1000 for at in self.times]
        gaps = [later - earlier for earlier, later in pairwise(seconds)]
        unit = gcd(*gaps)
        return " ".join(map(str, (WORD, seconds[0], unit, *(gap // unit for gap in gaps)))) + _FINAL * self.final


def is_list(interval: str) -> bool:
    """Return whether an interval is a list of times."""
    return interval.startswith(WORD)


@lru_cache(maxsize=256)
def list_of(interval: str) -> TimeList:
    """Return the list with this stored form."""
    first, unit, *gaps = map(int, interval.removesuffix(_FINAL).split()[1:])
    seconds = accumulate((gap * unit for gap in gaps), initial=first)
    return TimeList(tuple(moment(1000 * at) for at in seconds), interval.endswith(_FINAL))


def shown(interval: str) -> str:
    """Return any interval for people."""
    if not is_list(interval):
        return interval
    times = list_of(interval).times
    return f"{f'{len(times)} times until' if times[1:] else 'once at'} {timestamp(milliseconds(times[-1]))}"
