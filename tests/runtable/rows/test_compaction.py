"""Finished runs and replays share their equal parts in memory, and keep their content and their encoding."""

import msgspec
import pytest
from msgspec.structs import replace

from agent.runtable.rows import compaction
from agent.runtable.rows.compaction import Compactor
from agent.runtable.rows.model import FinishedRow, Origin, RunState
from agent.runtable.rows.replay_rows import Progress, Replay, ReplayPlan, ReplayState
from agent.runtable.table import Table
from tests.runtable.replaying import Replaying, job_of


def decoded(row):
    """Return a copy that shares nothing with the row."""
    return msgspec.msgpack.decode(msgspec.msgpack.encode(row), type=type(row))


def finished_row(job):
    return decoded(FinishedRow("shop", job, 10**12, Origin.REPLAY, RunState.SUCCESS, 7, 10**12, replay="r-1"))


@pytest.mark.parametrize("is_loaded", [False, True])
def test_two_replays_of_a_job_and_their_runs_share_what_is_equal(is_loaded):
    driver = Replaying()
    driver.found(slots=8)
    for replay_id in ("r-1", "r-2"):
        assert driver.create(replay_id=replay_id).ok
        for _ in range(3):
            driver.lead()
            (run,) = driver.table.rows.runs
            driver.go("bq2bq", run_id=run)
        driver.lead()
    table = Table.load([driver.table.dump()]) if is_loaded else driver.table
    assert table.dump() == driver.table.dump()
    first, second = table.rows.replays.values()
    assert first.state is second.state is ReplayState.SUCCESS
    assert first.progress[0] is second.progress[0]
    for name in ("run", "bundle", "interval", "stretches"):
        assert getattr(first.plan.jobs[0], name) is getattr(second.plan.jobs[0], name), name
    rows = table.rows.finished.values()
    assert len(rows) == 6
    assert len({id(row.replay) for row in rows}) == 2
    assert len({id(row.scheduled_at_ms) for row in rows}) == 3
    assert {id(run_id) for run_id in table.rows.ticks.values()} == {id(run_id) for run_id in table.rows.finished}


def test_a_loaded_table_keeps_its_spared_runs_under_the_same_ids():
    table = Table()
    table.add_finished("spared", finished_row("orders"))
    table.rows.spared["spared"] = 7
    rows = Table.load([table.dump()]).rows
    assert rows.spared == {"spared": 7}
    assert next(iter(rows.spared)) is next(iter(rows.finished))


def test_counts_keep_their_order_because_replicas_compare_their_bytes():
    orders = ({"success": 1, "failed": 2}, {"failed": 2, "success": 1})
    plan = ReplayPlan((job_of(job="a"), job_of(job="b")))
    replay = Replay("r-1", plan, "me", "a1", 1, tuple(Progress(counts=each) for each in orders), ReplayState.FAILED)
    assert msgspec.msgpack.encode(Compactor().replay(decoded(replay))) == msgspec.msgpack.encode(replay)


def test_an_unfinished_replay_is_not_copied():
    replay = Replay("r-1", ReplayPlan((job_of(),)), "me", "a1", 1, (Progress(),))
    assert Compactor().replay(replay) is replay


def test_p12_old_values_are_forgotten_at_the_limit(monkeypatch):
    monkeypatch.setattr(compaction, "REMEMBERED_BYTES_MAX", 2000)
    compactor = Compactor()
    first = compactor.finished(finished_row("orders"))
    assert compactor.finished(finished_row("orders")).job is first.job
    for number in range(100):
        compactor.finished(replace(first, job=f"job-{number}"))
    later = compactor.finished(finished_row("orders"))
    assert later == first
    assert later.job is not first.job
