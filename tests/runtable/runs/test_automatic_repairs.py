"""What the table records of automatic repairs, and of `on_stale: ignore`."""

from __future__ import annotations

import pytest

from agent.runtable import commands as c
from agent.runtable.rows.model import Reason
from agent.runtable.rows.schedule_rows import OnStale
from agent.runtable.rows.tick_rows import StaleEdit
from agent.runtable.runs import automatic_repairs, replays
from tests.runtable.hourly import at
from tests.runtable.repairing import Repairing, repaired


@pytest.fixture
def d() -> Repairing:
    return Repairing().begin("a", "b")


def test_the_part_of_a_job_ends_with_its_last_run_whatever_the_result(d: Repairing) -> None:
    planned = d.table.rows.index
    d.repair(repaired("a", 0, 1), repaired("b", 0), automatic=True)
    d.lead()
    d.finish("a0")
    assert d.record("a").refreshed_index == 0
    d.finish("a1", Reason.EXIT_CODE)
    assert (d.record("a").refreshed_index, d.record("a").covered_index) == (d.table.rows.index, planned)
    assert d.record("b").refreshed_index == 0


def test_a_cancel_covers_all_changes_so_far(d: Repairing) -> None:
    d.repair(repaired("a", 0), automatic=True)
    d.stop()
    assert d.record("a").refreshed_index == d.record("a").covered_index == d.table.rows.index


def test_a_job_that_has_left_its_name_gets_no_new_record(d: Repairing) -> None:
    d.repair(repaired("a", 0), automatic=True)
    d.stop()
    other = Repairing().begin("b").table
    automatic_repairs.note_progress(other, d.replay(), 0)
    assert "p/a" not in other.rows.records


def test_automatic_repairs_are_audited_and_displace_no_other(d: Repairing, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replays, "KEPT_MAX", 2)
    for hour, name in enumerate(("manual-", "first-", "second-")):
        assert d.say(d.command([repaired("a", hour)], name=name, automatic=hour > 0)).ok
        d.work()
    assert list(d.table.rows.replays) == ["manual-1", "second-1"]
    assert len(d.table.rows.overrides) == 2


def test_a_job_that_begins_to_ignore_changes_has_no_stale_ticks(d: Repairing) -> None:
    d.ran("b", 1)
    assert d.say(c.FoundStale(d.now_ms, 0, 1, (StaleEdit("p/b", at(0), at(1), "p/a", stale=True),))).ok
    d.put("b", on_stale=OnStale.RUN)
    assert d.record("b").stale_by
    d.put("b", on_stale=OnStale.IGNORE)
    assert (d.record("b").stale.ends, d.record("b").stale_by) == ((), ())
