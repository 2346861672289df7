"""The database among several agents: whoever leads writes it, and the others keep what it has not got (P5)."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest

from agent.maintenance.mirror_sync import Mirroring
from agent.runtable import commands as c
from agent.store.history.history import START
from agent.store.mirror.mirror import Mirror
from agent.store.run_records import run_of as decode
from tests.cluster.replicas import Cluster, Member, cluster, drop_log, finish
from tests.framework.virtual_time import in_virtual_time
from tests.framework.waiting import async_until
from tests.store.mirrors import query, url, writer

pytestmark = pytest.mark.system


__all__ = ["url"]  # a fixture: each test runs against SQLite and PostgreSQL


def mirroring(one: Cluster, url: str) -> dict[int, Mirroring]:
    """Give each member the database."""
    return {member.node: watch(member, url) for member in one.up}


def watch(member: Member, url: str) -> Mirroring:
    made = Mirroring(member.replica, Mirror(url, decode), check_s=0.02)
    member.go(made.run_forever())
    return made


def is_at(mirror: Mirroring, position: tuple[int, int]) -> bool:
    return mirror.mirrored() == position


def in_database(url: str) -> list[tuple[int, int, str]]:
    rows = query(url, "SELECT log_index, ordinal, run_id FROM prime_runs ORDER BY log_index, ordinal")
    return [(int(index), int(ordinal), str(run)) for index, ordinal, run in rows]


@in_virtual_time
async def test_p5_leaders_in_turn_write_every_run_once(tmp_path: Path, url: str) -> None:
    async with cluster(tmp_path) as one:
        mirrors = mirroring(one, url)
        for turn in range(3):
            leader = await one.leader()
            leader = await finish(leader, *(f"t{turn}n{n}" for n in range(5)))
            last = leader.history.last()
            await async_until(partial(is_at, mirrors[leader.node], last))
            to = next(member.node for member in one.up if member is not leader)
            leader.replica.driver.transfer(to)
            await one.leader([to])
        assert in_database(url) == leader.ended()
        assert len(in_database(url)) == 15
        assert query(url, "SELECT gaps FROM prime_fence") == [(0,)]


@in_virtual_time
async def test_p5_a_cluster_that_was_restored_with_a_fast_clock_keeps_its_mirror(tmp_path: Path, url: str) -> None:
    async with cluster(tmp_path, 1) as one:
        leader = await one.leader()
        rows = leader.replica.table.rows
        rows.generation = 2
        rows.generation_ms = rows.time_ms = leader.replica.clock_ms() + 86_400_000  # as such a restore leaves them
        mirror = watch(leader, url)
        await finish(leader, "before")
        await async_until(partial(is_at, mirror, leader.history.last()))
        assert (await leader.replica.propose(c.AcceptClock(leader.replica.clock_ms()))).ok
        assert rows.generation_ms <= leader.replica.clock_ms()
        await finish(leader, "after")
        await async_until(lambda: is_at(mirror, leader.history.last()) or bool(mirror.status().last_error))
        assert mirror.status().last_error is None
        assert query(url, "SELECT generation, run_id FROM prime_runs ORDER BY log_index") == [
            (2, "before"),
            (2, "after"),
        ]


@in_virtual_time
async def test_p5_followers_know_how_far_the_database_is_and_keep_the_rest(tmp_path: Path, url: str) -> None:
    async with cluster(tmp_path) as one:
        leader = await one.leader()
        follower = next(member for member in one.up if member is not leader)
        looking = watch(follower, url)
        await finish(leader, "a", "b")
        await follower.until(lambda: len(follower.ended()) == 2)
        await async_until(lambda: looking.status().watermark == START)
        await async_until(lambda: looking.status().behind == 2)
        assert follower.history.prune(2**60, 1, mirrored=looking.mirrored()) == 0
        watch(leader, url)
        await async_until(lambda: looking.mirrored() == leader.history.last())
        await async_until(lambda: looking.status().behind == 0)
        assert follower.history.prune(2**60, 1, mirrored=looking.mirrored()) == 2


@in_virtual_time
async def test_p5_what_ends_after_a_followers_look_is_not_told_as_missing(tmp_path: Path, url: str) -> None:
    async with cluster(tmp_path) as one:
        leader = await one.leader()
        follower = next(member for member in one.up if member is not leader)
        looking = Mirroring(follower.replica, Mirror(url, decode), check_s=3600)
        follower.go(looking.run_forever())
        await async_until(lambda: looking.status().behind == 0)
        await finish(leader, "a")
        await follower.until(lambda: len(follower.ended()) == 1)
        assert looking.status().behind == 0


@in_virtual_time
async def test_p5_a_leader_fetches_what_it_misses_before_it_mirrors_past_it(tmp_path: Path, url: str) -> None:
    async with cluster(tmp_path) as one:
        leader = await one.leader()
        away = next(member for member in one.up if member is not leader)
        await away.stop()
        leader = await finish(leader, *(f"r{n}" for n in range(8)))
        await drop_log(leader)
        index = leader.replica.applied_index
        away.start(backfill=False)
        await away.until(lambda: away.replica.applied_index >= index)
        (third,) = (member for member in one.up if member not in (leader, away))
        mirror = watch(away, url)
        leader.replica.driver.transfer(away.node)
        assert await one.leader([away.node]) is away
        await finish(away, "new")
        await async_until(lambda: (mirror.status().last_error or "").startswith("waiting to fetch"))
        assert in_database(url) == []
        await leader.stop()  # the third one has it as well
        away.go(away.backfill.run_forever())
        await async_until(lambda: mirror.mirrored() == away.history.last())
        await third.until(lambda: len(third.ended()) == 9)
        assert in_database(url) == third.ended()
        assert query(url, "SELECT gaps FROM prime_fence") == [(0,)]


@in_virtual_time
async def test_p5_a_leader_that_was_cut_off_writes_nothing_after_the_next_one(tmp_path: Path, url: str) -> None:
    async with cluster(tmp_path) as one:
        mirrors = mirroring(one, url)
        old = await one.leader()
        await finish(old, "before")
        await async_until(lambda: mirrors[old.node].mirrored() == old.history.last())
        others = [member.node for member in one.up if member is not old]
        one.cut([old.node], others)
        new = await one.leader(others)
        await finish(new, "after")
        await async_until(lambda: mirrors[new.node].mirrored() == new.history.last())
        one.cut()
        await old.until(lambda: old.ended() == new.ended())
        assert in_database(url) == new.ended()
        assert query(url, "SELECT term, gaps FROM prime_fence") == [(new.replica.term, 0)]


@in_virtual_time
async def test_p5_a_database_in_use_by_a_later_writer_is_left_alone_and_tried_again(tmp_path: Path, url: str) -> None:
    async with cluster(tmp_path, size=1) as one:
        (leader,) = one.up
        later = writer(cluster=leader.replica.table.rows.cluster, generation=9, term=9)
        Mirror(url, decode).step(leader.history, later)
        mirror = watch(leader, url)
        await finish(leader, "r")
        await async_until(lambda: "was written by generation 9" in (mirror.status().last_error or ""))
        query(url, "UPDATE prime_fence SET generation = 0")
        await async_until(lambda: in_database(url) == leader.ended())


@in_virtual_time
async def test_p5_a_mirror_ends_with_its_agent_whatever_the_database_does(tmp_path: Path) -> None:
    async with cluster(tmp_path, size=1) as one:
        (leader,) = one.up
        mirror = watch(leader, f"sqlite:///{tmp_path}/none/mirror.db")
        await finish(leader, "r")
        await async_until(lambda: mirror.status().last_error)
