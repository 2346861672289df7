"""The rules of the ledger, without dbt. `tests/e2e/incremental` compares them with real builds."""

from __future__ import annotations

import random
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import pytest

from agent.jobspec.tables.dbt_models import Batching, Model
from agent.lineage import ledger_rows, periods
from agent.lineage.ledger import Change, Draft, Work
from agent.lineage.ledger_rows import CORRECTIONS_MAX, Correction, Entry, Gap, Ledger, OpenAttempt, OutdatedCause
from agent.lineage.ledger_sources import late_ticks
from agent.lineage.model_flow import Flow
from agent.lineage.periods import DAY_MS, HOUR_MS
from agent.util.time_sets import Periods
from agent.util.timestamps import milliseconds

LATE = OutdatedCause.LATE
KEY = ("run", "dbt", 1)


def days(first: int, last: int | None = None) -> Periods:
    return ((first * DAY_MS, ((last or first) + 1) * DAY_MS),)


class Chain:
    """Models a, b, c, ... below the table `raw`, each of which reads the one before. They were built on day 10."""

    def __init__(self, *kinds: str, **fields: Any) -> None:
        names = "abcdef"[: len(kinds)]
        self.models = {
            name: Model(name, name, "", kind=kind, code="1", **fields) for name, kind in zip(names, kinds, strict=True)
        }
        above = {name: [parent] for parent, name in zip(("raw", *names), names, strict=False)}
        self.flow = Flow({name: [model] for name, model in self.models.items()}, above)
        self.draft = Draft(Ledger(), self.flow, DAY_MS)
        self.build(10)

    def load(self, day: int, cause: OutdatedCause | None = None) -> None:
        self.draft.add([Change({"raw"}, Gap(cause, days(day)))])

    def begin(self, day: int) -> None:
        stored = ledger_rows.decode(ledger_rows.encode(self.draft.ledger()))
        self.draft = Draft(stored, self.flow, DAY_MS)
        self.draft.begin(OpenAttempt(KEY, 0, day * DAY_MS + 3 * HOUR_MS), self.models)
        self.draft.add_time(day * DAY_MS + 3 * HOUR_MS)

    def build(self, day: int, only: str = "abcdef", **work: Any) -> dict[str, Gap]:
        self.begin(day)
        built = {name: model for name, model in self.models.items() if name in only}
        return self.draft.end(
            KEY, replace(Work(built, not_passed=self.models.keys() - built, can_fill_gaps=True), **work)
        )

    @property
    def gaps(self) -> dict[str, Gap]:
        return {name: entry.gap for name, entry in self.draft.tables.items() if entry.gap}


@pytest.mark.parametrize("batching", [Batching(), Batching(lookback=3), Batching("hour", 30), Batching("month")])
def test_loads_in_order_cause_nothing(batching: Batching) -> None:
    chain = Chain("table", "microbatch", "incremental", "microbatch", batching=batching)
    for day in range(10, 70):
        chain.load(day)
        assert (chain.build(day + 1), chain.gaps) == ({}, {})


def test_a_late_load_outdates_the_models_above_a_snapshot_unless_they_handle_it() -> None:
    chain = Chain("view", "incremental", "microbatch", "snapshot", "incremental")
    careful = Chain("incremental", handles_late_rows=True)
    chain.load(5, LATE)
    careful.load(5, LATE)
    assert (chain.gaps, careful.gaps) == (dict.fromkeys("bc", Gap(LATE, days(5))), {})


def test_missed_nights_are_late_until_their_batches_are_built() -> None:
    chain = Chain("microbatch", "incremental")
    chain.build(14)
    chain.build(15)
    missed = Gap(LATE, days(10, 12))
    assert chain.gaps == {"a": missed, "b": missed}
    assert chain.build(15, batches={"a": days(10, 15)}) == {"a": missed}
    assert chain.gaps == {"b": missed}


def test_the_days_of_a_load_reach_back_by_the_lookback_but_not_before_begin() -> None:
    chain = Chain("microbatch", batching=Batching(lookback=3, begin_ms=2 * DAY_MS))
    chain.load(3, LATE)
    chain.load(8, LATE)
    assert chain.draft.tables["a"].days == days(2, 3) + days(6, 8)


def test_a_refresh_counts_once_the_nodes_below_are_done() -> None:
    chain = Chain("incremental", "table")
    chain.load(5, LATE)
    assert chain.build(10, only="a", from_nothing={"a"}) == {}
    assert chain.build(10) == {"a": Gap(LATE, days(5))}
    assert chain.build(10) == {}


@pytest.mark.parametrize(("parent", "is_mended"), [("view", True), ("table", False), ("incremental", False)])
def test_a_refresh_mends_nothing_while_a_parent_lacks_the_data(parent: str, is_mended: bool) -> None:
    chain = Chain(parent, "incremental")
    chain.load(5, LATE)
    assert bool(chain.build(10, only="b", from_nothing={"b"})) == is_mended
    assert ("b" not in chain.gaps) == is_mended


def test_a_failed_or_lost_refresh_interrupts_only_a_microbatch_model() -> None:
    failed = Chain("incremental", "microbatch")
    failed.build(10, only="", failed={"a", "b"}, from_nothing={"a", "b"})
    lost = Chain("incremental", "microbatch")
    lost.begin(10)
    lost.draft.will_refresh(KEY, "ab")
    lost.draft.lose(KEY)
    for chain in (failed, lost):
        chain.build(11)
        assert chain.gaps == {"b": Gap(OutdatedCause.INTERRUPTED)}


def test_a_first_build_with_event_times_leaves_the_earlier_days_late() -> None:
    chain = Chain("microbatch", batching=Batching(begin_ms=2 * DAY_MS))
    chain.build(10, from_nothing={"a"}, batches={"a": days(9)})
    assert chain.gaps == {"a": Gap(LATE, days(2, 8))}


def test_the_backfill_of_a_built_day_is_a_correction_and_is_late_for_the_models_below() -> None:
    chain = Chain("microbatch", "incremental")
    chain.draft.add_backfill({"a": days(5)})
    assert chain.build(10, batches={"a": days(5) + days(9, 10)}) == {"a": Gap(LATE, days(5))}
    assert chain.gaps == {"b": Gap(LATE, days(5))}


def test_a_tick_is_late_if_a_build_can_have_read_a_later_one_before() -> None:
    changed = {1: 50, 4: 51, 3: 52}
    assert late_ticks(changed, seen_ms=2, last_read_index=49) == {1: True, 3: False, 4: False}
    assert late_ticks(changed, seen_ms=2, last_read_index=51) == {1: True, 3: True, 4: False}


def test_p12_a_ledger_beyond_its_limit_outdates_all_models() -> None:
    chain = Chain("incremental", "microbatch")
    data = ledger_rows.encode(Ledger(tables={"a": Entry(random.Random(1).randbytes(600_000).hex())}))
    chain.draft = Draft(ledger_rows.decode(data), chain.flow, DAY_MS)
    chain.build(11)
    assert chain.gaps == dict.fromkeys("ab", Gap(LATE))


def test_p12_the_oldest_corrections_are_merged() -> None:
    ledger = Ledger()
    for number in range(1, CORRECTIONS_MAX + 3):
        ledger = ledger_rows.with_correction(ledger, Correction(number, days(number), ("a",), ()))
    found = ledger_rows.head_of(ledger_rows.encode(ledger)).restated
    assert (len(found), found[0]) == (CORRECTIONS_MAX, Correction(3, days(1, 3)))


@pytest.mark.parametrize(("size", "start"), [("month", (2025, 12, 1)), ("year", (2023, 1, 1)), ("day", (2026, 3, 12))])
def test_batches_follow_the_calendar(size: str, start: tuple[int, int, int]) -> None:
    at_ms = milliseconds(datetime(2026, 3, 15, 12, tzinfo=UTC))
    assert periods.batch_start(at_ms, size, -3) == milliseconds(datetime(*start, tzinfo=UTC))
