"""The one writer of the run table: durable before answered, applied in order, found again after a crash."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import count
from pathlib import Path

import pytest

from agent.cluster.gossip import GossipService
from agent.errors import AgentStopped, Refusal
from agent.leader.dispatcher import lead
from agent.replication import log_maintenance
from agent.replication import replica as replica_module
from agent.replication.peers import Peers
from agent.replication.pending import PROPOSALS_MAX
from agent.replication.replica import Replica
from agent.replication.replica import found as found_log
from agent.runtable import codec, levels
from agent.runtable import commands as c
from agent.runtable.levels import NEWEST
from agent.runtable.rows.access_rows import Access, Policy
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.rows.model import RunState
from agent.store.history.history import History
from consensus.disk.durable_log import DurableLog
from consensus.disk.filesystem import RealFileSystem
from consensus.disk.wal_identity import Identity
from consensus.messages import ConfState, SnapshotMeta
from tests.framework.refusals import refused
from tests.runtable.builders import HOUR_MS, START_MS, Driver, task
from transport.gossip import Metadata

SEGMENT_BYTES = 256 * 1024

Body = Callable[[Replica], Awaitable[None]]


def opened(directory: Path, *, io: RealFileSystem | None = None, snapshot_bytes: int = 2**30) -> Replica:
    durable = DurableLog.open(
        directory / "log", Identity("c1", 1, 1), segment_bytes=SEGMENT_BYTES, io=io or RealFileSystem()
    )
    found_log(durable)
    history = History.open(directory / "history.db")
    try:
        return Replica(durable, Peers(1), history, clock_ms=lambda: START_MS, snapshot_bytes=snapshot_bytes)
    except AgentStopped:
        history.close()
        raise


def drive(directory: Path, body: Body, *, snapshot_bytes: int = 2**30, leading: bool = False) -> None:
    """Open a replica, run `body` on it, and close it."""

    async def main() -> None:
        replica = opened(directory, snapshot_bytes=snapshot_bytes)
        loops = [asyncio.create_task(replica.run_forever())]
        await replica.caught_up()
        if leading:
            loops.append(asyncio.create_task(lead(replica)))
        try:
            await body(replica)
        finally:
            for loop in reversed(loops):
                loop.cancel()
            await asyncio.gather(*loops, return_exceptions=True)
            await replica.close()

    asyncio.run(main())


def submit(run_id: str, request: str = "") -> c.SubmitRun:
    driver = Driver()
    driver.submit(task(), run_id=run_id, request=request)
    command = codec.decode(driver.log[-1])
    assert isinstance(command, c.SubmitRun)
    return command


async def refusal_of(replica: Replica, command: codec.AnyCommand) -> Refusal | None:
    """Propose it. Returns the refusal; None = it was taken."""
    try:
        assert (await replica.propose(command)).ok
    except Refusal as refusal:
        return refusal
    return None


async def found(replica: Replica) -> None:
    await replica.propose(c.Found(START_MS, "c1", 1))
    await replica.propose(c.AgentUp(START_MS, Agent("a1", 0, "", "", 4, ("mock",), "0", level=NEWEST)))
    await replica.propose(c.PutProject(START_MS, "p"))


async def finish(replica: Replica, run_id: str) -> None:
    await replica.propose(c.Assign(START_MS, run_id, "bq2bq", 1, "a1", 1))
    ended = c.InstanceEnded(START_MS, run_id, "bq2bq", 1, "a1", 1, 1, None, 0, "", START_MS, START_MS, None, {})
    assert (await replica.propose(ended)).ok


def test_what_was_accepted_is_there_after_a_restart_p1(tmp_path: Path) -> None:
    async def first(replica: Replica) -> None:
        await found(replica)
        answers = await asyncio.gather(*(replica.propose(submit(f"r{n}")) for n in range(50)))
        assert [answer.index for answer in answers] == list(
            range(6, 56)
        )  # after the log's beginning, its term, and three others

    async def second(replica: Replica) -> None:
        assert set(replica.table.rows.runs) == {f"r{n}" for n in range(50)}
        assert (await replica.propose(submit("r7"))).code == "exists"

    drive(tmp_path, first)
    drive(tmp_path, second)


def test_a_finished_run_is_in_the_history_once_however_often_the_log_is_read_p4(tmp_path: Path) -> None:
    async def first(replica: Replica) -> None:
        await found(replica)
        for n in range(3):
            await replica.propose(submit(f"r{n}"))
            await finish(replica, f"r{n}")
            assert replica.run(f"r{n}") is not None or replica.history.get(f"r{n}") is not None
        await replica.history_settled()

    async def again(replica: Replica) -> None:
        await replica.history_settled()
        assert [row.run_id for row in replica.history.after(0, 0, 10)] == ["r0", "r1", "r2"]
        assert replica.run("r0") is None

    drive(tmp_path, first)
    (tmp_path / "history.db").unlink()  # as if the crash had come before any of it was written
    for suffix in ("-wal", "-shm"):
        (tmp_path / f"history.db{suffix}").unlink(missing_ok=True)
    drive(tmp_path, again)
    drive(tmp_path, again)


def test_a_snapshot_takes_the_place_of_the_log_it_covers(tmp_path: Path) -> None:
    async def first(replica: Replica) -> None:
        await found(replica)
        for n in range(60):
            await replica.propose(submit(f"r{n}"))
            await finish(replica, f"r{n}")
        await replica.propose(submit("open"))
        while replica.snapshots <= 1:  # they are late where the disk is slow
            await replica.propose(c.PutProject(START_MS, "p"))
        assert 0 < replica.history.covered_index <= replica.applied_index

    async def second(replica: Replica) -> None:
        await replica.history_settled()
        assert set(replica.table.rows.runs) == {"open"}
        assert len(replica.table.rows.finished) == 60
        assert len(replica.history.after(0, 0, 100)) == 60

    drive(tmp_path, first, snapshot_bytes=4096)
    drive(tmp_path, second)


def test_many_small_entries_make_a_snapshot_due_so_that_a_start_is_short(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replica_module, "SNAPSHOT_ENTRIES", 20)

    async def body(replica: Replica) -> None:
        await found(replica)
        for n in count():
            await replica.propose(submit(f"r{n}"))
            if replica.snapshots >= 2:
                break

    drive(tmp_path, body)


LATER = levels.NEWEST + 1


def test_a_table_of_a_later_release_stops_the_agent_before_anything_is_done_with_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def first(replica: Replica) -> None:
        await replica.propose(c.AgentUp(START_MS, Agent("a1", 0, "", "", 4, ("mock",), "0", level=LATER)))
        await replica.driver.snapshot()

    async def second(_replica: Replica) -> None:
        raise AssertionError("it runs")

    with monkeypatch.context() as later:
        later.setattr(levels, "NEWEST", LATER)
        drive(tmp_path, first)
    with pytest.raises(AgentStopped, match=f"feature level {LATER}"):
        drive(tmp_path, second)


def test_one_fdatasync_serves_all_that_waits(tmp_path: Path) -> None:
    syncs = 0

    class Counting(RealFileSystem):
        def fdatasync(self, file: int) -> None:
            nonlocal syncs
            syncs += 1
            super().fdatasync(file)

    async def main() -> None:
        replica = opened(tmp_path, io=Counting())
        loop = asyncio.create_task(replica.run_forever())
        await replica.caught_up()
        await found(replica)
        before = syncs
        await asyncio.gather(*(replica.propose(submit(f"r{n}")) for n in range(500)))
        assert syncs - before < 50
        loop.cancel()
        await asyncio.gather(loop, return_exceptions=True)
        await replica.close()

    asyncio.run(main())


def test_a_failed_fsync_stops_the_agent_and_nothing_is_acknowledged_p9(tmp_path: Path) -> None:
    class Failing(RealFileSystem):
        broken = False

        def fdatasync(self, file: int) -> None:
            if self.broken:
                raise OSError(5, "Input/output error")
            super().fdatasync(file)

    async def main() -> None:
        disk = Failing()
        replica = opened(tmp_path, io=disk)
        loop = asyncio.create_task(replica.run_forever())
        await replica.caught_up()
        await found(replica)
        disk.broken = True
        with pytest.raises(AgentStopped):
            await replica.propose(submit("r1"))
        assert "r1" not in replica.table.rows.runs
        with pytest.raises(AgentStopped):
            await loop
        with pytest.raises(AgentStopped):
            await replica.propose(submit("r2"))
        disk.broken = False
        await replica.close()

    asyncio.run(main())


def test_a_full_disk_refuses_and_the_agent_goes_on_when_there_is_room_p9(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_maintenance, "FULL_WAIT_S", 0.01)

    class Filling(RealFileSystem):
        full = False

        def fallocate(self, file: int, size: int) -> None:
            if self.full:
                raise OSError(28, "No space left on device")
            super().fallocate(file, size)

    async def main() -> None:
        disk = Filling()
        replica = opened(tmp_path, io=disk)
        loop = asyncio.create_task(replica.run_forever())
        await replica.caught_up()
        await found(replica)
        disk.full = True
        filler = c.PutProject(START_MS, "p", {"filler": "x" * 4096})
        accepted = 0
        while (refusal := await refusal_of(replica, filler)) is None:  # the log has room ahead
            accepted += 1
        assert (refusal.code, refusal.status) == ("disk_full", 507)
        assert accepted > 10
        assert "r1" not in replica.table.rows.runs
        disk.full = False
        while (refusal := await refusal_of(replica, submit("r1"))) is not None:
            assert refusal.code == "disk_full"
            await asyncio.sleep(0.01)  # it looks again by itself
        loop.cancel()
        await asyncio.gather(loop, return_exceptions=True)
        await replica.close()

    asyncio.run(main())


def test_new_work_is_refused_while_no_agent_has_room_for_it(tmp_path: Path) -> None:
    async def body(replica: Replica) -> None:
        await replica.propose(c.Found(START_MS, "c1", 1))
        await replica.propose(c.AgentUp(START_MS, Agent("a1", 0, "", "", 4, ("mock",), "0", node=1, level=NEWEST)))
        await replica.propose(c.PutProject(START_MS, "p"))
        assert await refusal_of(replica, submit("r1", "key")) is None
        replica.has_room = lambda: False
        refusal = await refusal_of(replica, submit("r2"))
        assert refusal is not None
        assert (refusal.code, refusal.status) == ("disk_full", 507)
        assert (await replica.propose(submit("r3", "key"))).run_id == "r1"  # it was accepted before (P2)
        await finish(replica, "r1")
        other = Agent("a2", 0, "", "", 4, ("mock",), "0", node=2, level=NEWEST)
        await replica.propose(c.AgentUp(START_MS, other))
        assert await refusal_of(replica, submit("r2")) is None  # which the other one can do

    drive(tmp_path, body)


def test_a_disk_that_is_full_in_the_middle_of_a_write_is_waited_for_p9(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_maintenance, "FULL_WAIT_S", 0.01)

    class Filling(RealFileSystem):
        full = False

        def pwrite(self, file: int, data: bytes, offset: int) -> None:
            if self.full:
                raise OSError(28, "No space left on device")
            super().pwrite(file, data, offset)

    async def main() -> None:
        disk = Filling()
        replica = opened(tmp_path, io=disk)
        loop = asyncio.create_task(replica.run_forever())
        await replica.caught_up()
        await found(replica)
        disk.full = True
        first = asyncio.create_task(replica.propose(submit("r1")))
        while not replica.driver.disk_full:  # noqa: ASYNC110  nothing tells
            await asyncio.sleep(0)
        with refused("disk_full"):
            await replica.propose(submit("r2"))
        assert not first.done()
        disk.full = False
        assert (await first).ok
        loop.cancel()
        await asyncio.gather(loop, return_exceptions=True)
        await replica.close()

    asyncio.run(main())


def test_an_access_file_in_the_log_is_known_before_it_is_applied_again_p8(tmp_path: Path) -> None:
    async def put(replica: Replica, access: Access) -> None:
        assert not replica.access_is_pending
        await replica.propose(c.AgentUp(START_MS, Agent("a1", 0, "", "", 1, (), "1", node=1, level=levels.NEWEST)))
        assert (await replica.propose(c.PutAccess(START_MS, access))).ok

    async def is_pending() -> bool:
        replica = opened(tmp_path)
        pending = replica.access_is_pending
        assert replica.table.rows.access == Access()
        await replica.close()
        return pending

    for access, pending in ((Access(namespaces={"*": Policy()}), True), (Access(revision=1), False)):
        drive(tmp_path, partial(put, access=access))
        assert asyncio.run(is_pending()) is pending


def test_a_full_queue_asks_the_client_to_come_again_p12(tmp_path: Path) -> None:
    async def main() -> None:
        replica = opened(tmp_path)  # it has not started: nothing is taken from the queue
        waiting = [asyncio.create_task(replica.propose(submit(f"r{n}"))) for n in range(PROPOSALS_MAX)]
        await asyncio.sleep(0)
        with pytest.raises(Refusal) as caught:
            await replica.propose(submit("more"))
        assert (caught.value.code, caught.value.status) == ("overloaded", 429)
        for one in waiting:
            one.cancel()
        await asyncio.gather(*waiting, return_exceptions=True)
        await replica.close()

    asyncio.run(main())


def test_how_old_a_table_is_nobody_knows_before_the_first_command_p6(tmp_path: Path) -> None:
    async def body(replica: Replica) -> None:
        assert replica.age_ms() == 0  # it leads

    async def unheard() -> None:
        replica = opened(tmp_path)
        assert replica.age_ms() is None
        await replica.close()

    asyncio.run(unheard())
    drive(tmp_path, body)


def test_whoever_waits_for_an_index_is_woken_by_it_p6(tmp_path: Path) -> None:
    async def body(replica: Replica) -> None:
        await found(replica)
        waiting = asyncio.create_task(replica.wait_applied(replica.applied_index + 1, 10))
        await asyncio.sleep(0)
        await replica.propose(submit("r1"))
        assert await waiting
        assert not await replica.wait_applied(10_000, 0.01)

    drive(tmp_path, body)


def test_whoever_waits_for_an_end_is_woken_by_it_and_by_a_table_that_comes_from_elsewhere(tmp_path: Path) -> None:
    async def body(replica: Replica) -> None:
        await found(replica)
        for run in ("r1", "r2"):
            await replica.propose(submit(run))
        one, other = replica.ended("r1"), replica.ended("r2")
        await finish(replica, "r1")
        assert one.done()
        assert not other.done()
        loader = replica.loader()
        loader.feed(replica.table.dump())
        for _part in replica.restore(SnapshotMeta(replica.applied_index, 1, ConfState((1,))), loader.finish()):
            assert other.done()

    drive(tmp_path, body)


def test_the_leader_assigns_what_is_ready_and_fires_what_is_due(tmp_path: Path) -> None:
    async def body(replica: Replica) -> None:
        await found(replica)
        await replica.propose(submit("r1"))
        while replica.table.rows.runs["r1"].state is not RunState.RUNNING:
            await replica.changed()
        replica.clock_ms = replica.clock.host_ms = lambda: START_MS + 80 * HOUR_MS
        await replica.propose(submit("r2"))
        run = replica.table.rows.runs["r1"]
        while (attempt := run.instances[0].last) is None or attempt.stop_wanted is None:
            await replica.changed()

    drive(tmp_path, body, leading=True)


def test_a_rumor_wakes_only_the_loops_to_which_it_matters(tmp_path: Path) -> None:
    async def body(replica: Replica) -> None:
        gossip = GossipService(replica, Peers(1), Metadata("127.0.0.1:9101", "127.0.0.1:9100", "1.2.3", {}))
        every, concerned, other = replica.changed(), replica.changed_if(lambda: gossip.count), replica.changed_if()
        gossip.broadcast(c.InstanceStarted(START_MS, "r1", "task", 1, "a1", 1, 1, START_MS, None, {}))
        assert (every.done(), concerned.done(), other.done()) == (True, True, False)

    drive(tmp_path, body)


def test_a_heartbeat_that_applies_nothing_wakes_the_loops_only_at_intervals(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def body(replica: Replica) -> None:
        monkeypatch.setattr(replica_module, "IDLE_WAKE_S", float("inf"))
        changed = replica.changed()
        await found(replica)
        assert changed.done()

        changed = replica.changed()
        replica.applied()
        assert not changed.done()

        monkeypatch.setattr(replica_module, "IDLE_WAKE_S", 0.0)
        replica.applied()
        assert changed.done()

    drive(tmp_path, body)
