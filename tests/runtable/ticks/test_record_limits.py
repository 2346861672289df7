"""What a full tick record forgets. Forgetting never hides a missing tick (P12, P13)."""

from __future__ import annotations

import random
from itertools import groupby

import pytest
from msgspec.structs import replace

from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import Doubt, Ranges, Span, TickRecord, TickState
from agent.runtable.ticks import record_limits
from agent.runtable.ticks.record_limits import forgotten_through, trimmed, unvouched_ms, with_joined_dismissals

STATES = {
    ".": TickState.NONE,
    "?": TickState.FORGOTTEN,
    "+": TickState.SUCCESS,
    "-": TickState.SKIPPED,
    "X": TickState.FAILED,
    "o": TickState.OVERLAP_SKIPPED,
    ">": TickState.RUNNING,
    "d": TickState.DISMISSED,
    "s": TickState.STALE,
}
SYMBOLS = {state: symbol for symbol, state in STATES.items()}


def ranges(text: str) -> Ranges:
    """Return the ranges for the ticks at the times 0, 1, 2 and so on, each given by its symbol."""
    found = Ranges()
    for tick_ms, symbol in enumerate(text):
        found = found.put(Span(tick_ms - 1, tick_ms, STATES[symbol]))
    return found


def shown(some: Ranges) -> str:
    return "".join(SYMBOLS[some.at(tick_ms)] for tick_ms in range(some.ends[-1] + 1 if some.ends else 0))


@pytest.fixture(autouse=True)
def _tiny_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(record_limits, "RANGES_MAX", 2)
    monkeypatch.setattr(record_limits, "OLDER_MAX", 5)
    monkeypatch.setattr(record_limits, "TRIMMED_ABOVE", 4)


@pytest.mark.parametrize(
    ("before", "after", "missing"),
    [
        ("+-+-", "+-+-", ""),
        ("+-+-+-", "????+-", ""),
        ("..+-X+-+-+", "..??X???-+", ""),
        ("X+X+X-+", "X+X+X-+", ""),
        ("+->+-+-", "??>??+-", ""),
        ("-+-+-X-X", "???+-X-X", ""),
        ("-X-X-X", "-X-X-X", ""),
        ("+o+oX+o+o+-", "????X????+-", ".oooooooo"),
        ("X+X+X+X+X+-", "?????+X+X+-", "XXXXX"),
        ("X>X+X+X+X+-", "?>???+X+X+-", "XXXXX"),
        (".+.+.+.+.+-", "?????+.+.+-", ""),
    ],
)
def test_successes_and_skips_are_forgotten_first(before: str, after: str, missing: str) -> None:
    record = trimmed(TickRecord(ranges(before)))
    assert (shown(record.states), shown(record.forgotten_missing)) == (after, missing)
    assert record.states == ranges(after)
    assert record.at_limit == ("?" in after)


def test_stale_and_doubtful_successes_are_kept() -> None:
    doubts = (Doubt(6, "t", 0, 10), Doubt(8, "t", 0, 10, dismissed=True))
    record = TickRecord(ranges("+-+-+-+-+-+-"), stale=ranges("..s"), doubts=doubts)
    assert shown(trimmed(record).states) == "??+???+???+-"


def test_dismissed_failures_make_room_for_missing_ones() -> None:
    record = trimmed(TickRecord(ranges("X+X+X+X+X+-"), dismissed=ranges("..d.d.d")))
    assert (shown(record.states), shown(record.forgotten_missing)) == ("X???????X+-", "")


def test_ticks_that_were_left_out_on_purpose_never_hide_a_forgotten_failure() -> None:
    record = TickRecord(ranges("o?o+"), forgotten_missing=ranges(".X"))
    assert shown(forgotten_through(record, 3).forgotten_missing) == "oXo"


def test_a_record_cannot_vouch_for_any_part_of_its_oldest_forgotten_range() -> None:
    oldest = Span(NEVER, 1, TickState.FORGOTTEN)
    split = TickRecord(ranges("??+??X??+").put(oldest))
    assert unvouched_ms(split) == 7
    assert unvouched_ms(replace(split, trimmed=True)) == 1
    assert unvouched_ms(replace(split, trimmed=True, unvouched_ms=4)) == 4
    assert unvouched_ms(TickRecord(ranges(".??+"), trimmed=True)) == NEVER


def test_too_many_periods_with_forgotten_failures_are_joined() -> None:
    record = TickRecord(ranges("???????+"), forgotten_missing=ranges("X.X.X.X"))
    assert shown(forgotten_through(record, 7).forgotten_missing) == "XXXXXXX"


@pytest.mark.parametrize(
    ("states", "missing", "joined"),
    [
        ("???????X", "", "ddddddd"),
        (".???X??X", "", ".ddd.dd"),
        ("???????X", "..XXX", "dd.d.dd"),
    ],
)
def test_dismissals_are_joined_across_forgotten_ticks_that_cannot_be_missing(
    states: str, missing: str, joined: str
) -> None:
    record = TickRecord(ranges(states), dismissed=ranges(".d.d.d"), forgotten_missing=ranges(missing))
    assert shown(with_joined_dismissals(record).dismissed) == joined


@pytest.mark.parametrize("seed", range(20))
def test_a_growing_record_stays_bounded_and_accounts_for_every_failure(seed: int) -> None:
    history = "".join(random.Random(seed).choices("+-Xo", (5, 5, 1, 1), k=200))
    record = TickRecord()
    for tick_ms, symbol in enumerate(history):
        record = trimmed(replace(record, states=record.states.put(Span(tick_ms - 1, tick_ms, STATES[symbol]))))
        assert len(record.states.ends) <= 2 + 5
    for tick_ms, (real, known) in enumerate(zip(history, shown(record.states), strict=True)):
        assert known in {real, "?"}
        if (real, known) == ("X", "?"):
            assert record.forgotten_missing.at(tick_ms) is TickState.FAILED
    assert len(list(groupby(shown(record.forgotten_missing)))) <= 5 + 3
