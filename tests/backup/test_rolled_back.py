"""The state that a restore names, because applying the project's files does not bring it back."""

from __future__ import annotations

from msgspec.structs import replace

from agent.backup.rolled_back import rolled_back
from agent.runtable.rows.catalog_rows import PoolSize
from agent.runtable.rows.partition_rows import KeyDates, PartitionSet
from agent.runtable.rows.schedule_rows import Off, OffReason, Starts
from agent.runtable.rows.state_rows import StoredState
from agent.runtable.rows.triggered_rows import Triggered
from tests.leader.scheduling import Timeline, at


def test_it_names_the_sets_pools_and_applied_jobs_that_have_such_state() -> None:
    line = Timeline(at("03-01 12:00"))
    for job in ("active", "paused", "deleted"):
        assert line.apply(job, "0 2 * * *", start_date="2026-03-01").ok
    rows = line.driver.table.rows
    assert [state.names for state in rolled_back(rows)] == [[]] * 5

    rows.partition_sets["p/n/customers"] = PartitionSet({"acme": KeyDates()})
    rows.projects["p"].sizes["warehouse"] = PoolSize(2, 0, "me")
    for path in ("p/paused", "p/deleted"):
        rows.schedules[path] = replace(rows.schedules[path], off=Off(OffReason.OPERATOR, 0))
        rows.states[path] = StoredState()
    del rows.jobs["p"]["deleted"]
    rows.kept_files["p/n"] = "digest"
    assert {state.kind: state.names for state in rolled_back(rows)} == {
        "partition keys": ["p/n/customers"],
        "pool size overrides": ["p/warehouse"],
        "disabled jobs": ["p/paused"],
        "job state": ["p/paused"],
        "kept files": ["p/n"],
    }


def test_it_names_disabled_triggered_jobs_and_the_jobs_of_disabled_watchers() -> None:
    rows = Timeline(at("03-01 12:00")).driver.table.rows
    off = Off(OffReason.OPERATOR, 0)
    rows.triggered["p/active"] = Triggered(Starts(continuous=True))
    rows.triggered["p/report"] = Triggered(Starts(success=("load",)), off)
    rows.triggered["p/load.watch"] = Triggered(Starts(continuous=True, target="load"), off)
    assert {state.kind: state.names for state in rolled_back(rows)}["disabled jobs"] == ["p/load", "p/report"]
