"""When the row count of a successful tick is doubtful, and which earlier ticks it is compared with."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import timedelta
from itertools import islice, pairwise
from typing import Final

from msgspec.structs import replace

from agent.jobspec.timeline import Timeline
from agent.jobspec.timing.cron import load_location
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import Doubt
from agent.util.timestamps import milliseconds, moment

COMPARED: Final = 4  # earlier ticks
USUAL_MIN: Final = 10  # rows; smaller counts vary too much
FACTOR: Final = 5  # a doubtful count is less than a fifth of the usual one
_HOUR_MS: Final = 3_600_000
_LONGEST_WEEK_MS: Final = (7 * 24 + 1) * _HOUR_MS  # when the clocks go back

Counts = Mapping[str, int]
"""The rows that one tick has written to each table of its job. It lacks the tables whose count is unknown."""


def comparable_ticks(timeline: Timeline, tick_ms: int) -> list[int]:
    """Return the earlier ticks with which a tick is compared. Raises ValueError for an unknown time zone.

    For Monday, 30 March at 02:00 these are the Mondays of 2 to 23 March at 02:00 on the schedule's clock, so a quiet
    weekend is compared with weekends. A monthly job uses its last four ticks. A job that is due more often than hourly
    has none.
    """
    previous = _previous_ticks(timeline, tick_ms)
    if not _are_hours_apart(tick_ms, previous):
        return []
    if (tick_ms - previous[-1]) / len(previous) > _LONGEST_WEEK_MS:  # it is due less often than weekly
        return previous

    local_time = moment(tick_ms).astimezone(load_location(timeline.location))
    ticks = []
    for weeks in range(1, COMPARED + 1):
        earlier_ms = milliseconds(local_time - timedelta(weeks=weeks))
        if timeline.latest_ms(earlier_ms) == earlier_ms:  # the job had a tick at that time
            ticks.append(earlier_ms)
    return ticks


def is_comparable(timeline: Timeline, tick_ms: int) -> bool:
    """Return whether a tick would be compared with earlier ones, given enough history."""
    return _are_hours_apart(tick_ms, _previous_ticks(timeline, tick_ms))


def _previous_ticks(timeline: Timeline, tick_ms: int) -> list[int]:
    return list(islice(timeline.within(NEVER, tick_ms - 1, reverse=True), COMPARED))


def _are_hours_apart(tick_ms: int, previous: Sequence[int]) -> bool:
    return bool(previous) and all(later - earlier >= _HOUR_MS for later, earlier in pairwise((tick_ms, *previous)))


def _baseline(table: str, earlier: Sequence[Counts]) -> int:
    """Return the lowest of a table's earlier counts, or 0 if it has none."""
    return min((of_tick[table] for of_tick in earlier if table in of_tick), default=0)


def batch_doubts(ticks: Sequence[int], counts: Counts, earlier: Sequence[Sequence[Counts]]) -> list[Doubt]:
    """Return a doubt for every tick of a batch whose total is below a fifth of the sum of its ticks' baselines."""
    usual = {table: sum(_baseline(table, of_tick) for of_tick in earlier) for table in counts}
    doubt = doubt_about(ticks[-1], counts, [usual])
    return [replace(doubt, tick_ms=tick_ms, batch=len(ticks)) for tick_ms in ticks] if doubt else []


def doubt_about(tick_ms: int, counts: Counts, earlier: Sequence[Counts]) -> Doubt | None:
    """Return a doubt if a table got less than a fifth of its lowest earlier count.

    After 1,000 and 900 rows, 179 are doubtful and 180 are not. Of several such tables, the emptiest is named.
    """
    doubts = []
    for table, rows in counts.items():
        usual = _baseline(table, earlier)
        if usual >= USUAL_MIN and rows * FACTOR < usual:  # small counts vary too much to be judged
            doubts.append(Doubt(tick_ms, table, rows, usual))
    return min(doubts, key=lambda doubt: doubt.rows / doubt.usual, default=None)
