"""Blobs on a majority before they are named (P1), and fetched where they are missing or damaged (P9)."""

from __future__ import annotations

import asyncio
import errno
import hashlib
import itertools
import logging
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, closing
from functools import partial
from pathlib import Path

import pytest

from agent.cluster import blob_replication as module
from agent.cluster.blob_confirmations import HELD_MAX, HELD_S, Confirmations
from agent.cluster.blob_replication import PIECE_BYTES, BlobReplication, GetBlob, Held, HoldBlobs, Piece
from agent.cluster.rpc import Sender
from agent.errors import Refusal
from agent.runtable import commands as c
from agent.runtable.rows.agent_rows import Agent
from agent.store.blobs import BlobStore
from agent.store.errors import BlobDamaged, BlobError, BlobLost, BlobMissing
from tests.cluster.replicas import Cluster, Member, cluster
from tests.framework.blobs import damage, lose
from tests.framework.refusals import refused
from tests.framework.virtual_time import in_virtual_time
from tests.runtable.builders import START_MS

pytestmark = pytest.mark.system


LARGE = bytes(range(256)) * (PIECE_BYTES // 256 * 5) + b"end"


def named_in(kind: str, data: bytes) -> Iterable[str]:
    """A list's lines are digests."""
    return data.decode().split() if kind == "list" else ()


def digest_of(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def follows(member: Member, leader: Member) -> bool:
    return member.replica.driver.node.leader == leader.node


@asynccontextmanager
async def three(root: Path) -> AsyncIterator[tuple[Cluster, list[tuple[Member, BlobReplication]]]]:
    """Three members with a store each, the leader first; all know who leads."""
    async with cluster(root) as one:
        leader = await one.leader()
        made = []
        for member in sorted(one.up, key=lambda member: member is not leader):
            store = BlobStore(member.directory / "blobs")
            made.append((member, BlobReplication(store, member.replica, member.calls, named_in)))
            await member.until(partial(follows, member, leader))
        yield one, made


@in_virtual_time
async def test_after_a_spread_a_majority_has_it_on_disk_p1(tmp_path: Path) -> None:
    async with three(tmp_path) as (_one, members):
        for number, (_member, blobs) in enumerate(members):
            digests = [blobs.store.put(f"{number} {text}".encode()) for text in range(40)]
            await blobs.spread(digests)
            for digest in digests:
                assert sum(other.store.has(digest) for _member, other in members) >= 2
            await blobs.spread([])


@in_virtual_time
async def test_a_spread_takes_a_minority_that_is_away_and_refuses_without_a_majority_p1(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with three(tmp_path) as (one, members):
        (first, blobs), (second, holder), (third, _away) = members
        one.cut({first.node, second.node}, {third.node})
        digest = blobs.store.put(b"with two")
        await blobs.spread([digest])
        assert holder.store.has(digest)
        monkeypatch.setattr(module, "SPREAD_S", 0.3)
        one.cut({first.node}, {second.node}, {third.node})
        with pytest.raises(Refusal) as caught:
            await blobs.spread([blobs.store.put(b"alone")])
        assert (caught.value.code, caught.value.status) == ("no_majority", 503)
        one.cut()


def record_requests(member: Member, blobs: BlobReplication, delay_s: float = 0) -> list[tuple[str, ...]]:
    """Return a list that collects the names in each `HoldBlobs` request to a member."""
    requests = []

    async def hold(sender: Sender, request: HoldBlobs) -> Held:
        requests.append(request.digests)
        await asyncio.sleep(delay_s)
        return await blobs._hold(sender, request)

    member.calls.serve(HoldBlobs, hold)
    return requests


@in_virtual_time
async def test_a_confirmation_is_reused_for_a_minute_and_a_refusal_is_none_p1(tmp_path: Path) -> None:
    async with three(tmp_path) as (one, [(first, blobs), (second, _), (third, _)]):
        digests = [blobs.store.put(text) for text in (b"1", b"2")]
        await blobs.spread(digests)
        await asyncio.sleep(HELD_S - 1)
        one.cut({first.node}, {second.node}, {third.node})
        await blobs.spread(digests)  # nobody had to be asked
        await asyncio.sleep(1)
        for _ in range(2):
            with refused("no_majority"):
                await blobs.spread(digests)


@in_virtual_time
async def test_confirmations_of_different_majorities_do_not_add_up_p1(tmp_path: Path) -> None:
    async with three(tmp_path) as (one, [(first, blobs), (second, _), (third, _)]):
        digests = [blobs.store.put(text) for text in (b"1", b"2")]
        for digest, (holder, absent) in zip(digests, ((second, third), (third, second)), strict=True):
            one.cut({first.node, holder.node}, {absent.node})
            await blobs.spread([digest])
        one.cut({first.node}, {second.node}, {third.node})
        with refused("no_majority"):
            await blobs.spread(digests)


@in_virtual_time
async def test_even_the_slowest_voter_is_asked_only_for_the_new_blobs_of_the_next_run(tmp_path: Path) -> None:
    async with three(tmp_path) as (_one, [(_first, blobs), fast, slow]):
        programs = [blobs.store.put(b"program %d" % number) for number in range(40)]
        asked = [record_requests(*fast), record_requests(*slow, delay_s=1)]
        await blobs.spread([blobs.store.put(b"first bundle"), *programs])
        await asyncio.sleep(5)
        for requests in asked:
            requests.clear()
        bundle = blobs.store.put(b"second bundle")
        await blobs.spread([bundle, *programs])
        await asyncio.sleep(5)
        assert asked == [[(bundle,)], [(bundle,)]]


@in_virtual_time
async def test_a_voter_that_has_failed_a_request_must_confirm_everything_again_p9(tmp_path: Path) -> None:
    async with three(tmp_path) as (one, [(first, blobs), (second, holder), (third, _)]):
        program = blobs.store.put(b"program")
        await blobs.spread([program])
        await asyncio.sleep(1)
        one.cut({first.node, third.node}, {second.node})
        await blobs.spread([blobs.store.put(b"first bundle"), program])
        await asyncio.sleep(module.SPREAD_S + 1)
        lose(holder.store.root, program)
        one.cut({first.node, second.node}, {third.node})
        await blobs.spread([blobs.store.put(b"second bundle"), program])
        assert holder.store.get(program) == b"program"


@in_virtual_time
async def test_the_sender_counts_itself_only_for_blobs_that_it_holds_whole_p1(tmp_path: Path) -> None:
    async with three(tmp_path) as (one, [(first, blobs), (second, holder), (third, _)]):
        one.cut({first.node, second.node}, {third.node})
        missing, damaged = holder.store.put_all([b"missing", b"damaged"])
        with closing(BlobStore(blobs.store.root)) as earlier_process:
            earlier_process.put(b"damaged")
        damage(blobs.store.root, damaged)
        await blobs.spread([missing, damaged])
        assert [blobs.store.get(digest) for digest in (missing, damaged)] == [b"missing", b"damaged"]


def test_confirmations_are_bounded_p12() -> None:
    confirmations, digests = Confirmations(), [str(number) for number in range(HELD_MAX + 1)]
    for node in (1, 2):
        confirmations.add(node, digests, asked_s=0)
    confirmations.keep_only({1})
    assert confirmations.unconfirmed(1, digests, now_s=1) == digests[:1]
    assert confirmations.unconfirmed(2, digests, now_s=1) == digests


@in_virtual_time
async def test_who_says_that_it_holds_a_blob_has_it_whole(tmp_path: Path) -> None:
    async with three(tmp_path) as (_one, members):
        (first, blobs), (second, holder), _third = members
        digest = blobs.store.put(LARGE)
        holder.store.put(LARGE)
        damage(holder.store.root, digest)
        await first.calls.request(second.node, HoldBlobs((digest,)), Held)
        assert holder.store.get(digest) == LARGE


@in_virtual_time
async def test_who_has_no_room_for_a_blob_says_that_it_does_not_hold_it_p9(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(_blobs: Iterable[bytes]) -> list[str]:
        raise BlobError("blobs: No space left on device; free some space")

    async with three(tmp_path) as (_one, members):
        (first, blobs), (second, holder), (_third, other) = members
        digest = blobs.store.put(b"data")
        monkeypatch.setattr(holder.store, "put_all", full)
        with refused("not_held", 507):
            await first.calls.request(second.node, HoldBlobs((digest,)), Held)
        await blobs.spread([digest])  # a majority has room
        assert other.store.has(digest)


@in_virtual_time
async def test_a_blob_that_finds_no_room_here_is_not_said_to_be_on_no_agent_and_told_once_p9(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(module, "LOOK_S", 0.01)
    loop, tried, tries = asyncio.get_running_loop(), asyncio.Event(), itertools.count(1)

    def full(_blobs: Iterable[bytes]) -> list[str]:
        if next(tries) == 5:
            loop.call_soon_threadsafe(tried.set)
        raise BlobError("blobs: No space left on device; free some space") from OSError(errno.ENOSPC, "")

    async with three(tmp_path) as (_one, members):
        (_first, blobs), _second, (third, full_blobs) = members
        digest = blobs.store.put(b"data")
        monkeypatch.setattr(full_blobs.store, "put_all", full)
        third.go(full_blobs.sync_forever(lambda: [("whole", digest)]))
        await asyncio.wait_for(tried.wait(), 20)
        warnings = [vars(record) for record in caplog.records if record.levelno >= logging.WARNING]
    assert [(fields["kind"], fields["blob"]) for fields in warnings] == [("whole", digest)]  # of five tries


@in_virtual_time
async def test_a_blob_comes_in_pieces_from_whoever_has_it(tmp_path: Path) -> None:
    async with three(tmp_path) as (_one, members):
        (_first, blobs), (_second, other), (_third, last) = members
        for data in (LARGE, b"", b"x" * PIECE_BYTES):
            digest = last.store.put(data)
            assert await blobs.get(digest) == data
            assert await other.get(digest) == data


@in_virtual_time
async def test_a_blob_that_is_damaged_here_is_fetched_from_another_p9(tmp_path: Path) -> None:
    async with three(tmp_path) as (_one, members):
        (_first, blobs), (_second, other), _third = members
        digest = blobs.store.put(LARGE)
        other.store.put(LARGE)
        damage(blobs.store.root, digest)
        with pytest.raises(BlobDamaged):
            blobs.store.get(digest)
        assert await blobs.get(digest) == LARGE
        assert blobs.store.get(digest) == LARGE


@in_virtual_time
async def test_what_is_damaged_there_is_taken_from_the_next_and_nothing_false_is_kept_p9(tmp_path: Path) -> None:
    async with three(tmp_path) as (_one, members):
        (_first, blobs), (_second, other), (_third, last) = members
        digest = other.store.put(LARGE)
        damage(other.store.root, digest)
        with pytest.raises(BlobMissing):
            await blobs.get(digest)
        assert not blobs.store.has(digest)
        last.store.put(LARGE)
        assert await blobs.get(digest) == LARGE


@in_virtual_time
async def test_what_a_damaged_blob_is_named_by_finds_it_whole_once_it_is_read_p9(tmp_path: Path) -> None:
    async with three(tmp_path) as (_one, members):
        (_first, blobs), (_second, other), _third = members
        asset = other.store.put(LARGE)
        blobs.store.put(LARGE)
        names = blobs.store.put(asset.encode())
        damage(blobs.store.root, asset)
        await blobs.fetch_whole("list", names)  # by its name it is there
        with pytest.raises(BlobDamaged):
            blobs.store.get(asset)
        await blobs.fetch_whole("list", names, read=True)
        assert blobs.store.get(asset) == LARGE


@in_virtual_time
async def test_a_size_that_no_blob_has_is_not_waited_for(tmp_path: Path) -> None:
    async def lie(_asker: Sender, _question: GetBlob) -> Piece:
        return Piece(2**60, b"x")

    async with three(tmp_path) as (_one, members):
        for member, _blobs in members[1:]:
            member.calls.serve(GetBlob, lie)
        with pytest.raises(BlobMissing):
            await members[0][1].get("0" * 64)


@in_virtual_time
async def test_a_name_that_is_none_is_refused(tmp_path: Path) -> None:
    async with three(tmp_path) as (_one, members):
        (first, _blobs), (second, _other), _third = members
        for name in ("../../etc/passwd", "", "A" * 64):
            with refused("blob_missing"):
                await first.calls.request(second.node, GetBlob(name, 0), Piece)
            with refused("invalid"):
                await first.calls.request(second.node, HoldBlobs((name,)), Held)
        with refused("invalid"):
            await first.calls.request(second.node, HoldBlobs(("0" * 64,) * 17), Held)


@in_virtual_time
async def test_who_wants_the_same_blob_waits_for_one_copy_and_may_leave_before(tmp_path: Path) -> None:
    async with three(tmp_path) as (_one, members):
        (_first, blobs), (member, other), _third = members
        digest, asked = other.store.put(LARGE), 0

        async def count(_asker: Sender, question: GetBlob) -> Piece:
            nonlocal asked
            asked += not question.offset
            return other._read_piece(question.digest, question.offset)

        member.calls.serve(GetBlob, count)
        wanted = [asyncio.create_task(blobs.fetch(digest)) for _ in range(5)]
        await asyncio.sleep(0)
        wanted[0].cancel()
        await asyncio.gather(*wanted[1:])
        assert asked == 1
        assert blobs.store.get(digest) == LARGE


@in_virtual_time
async def test_all_that_the_table_names_comes_and_how_much_lacks_is_known_for_an_index_p1(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "LOOK_S", 0.01)
    async with three(tmp_path) as (one, members):
        (leader, blobs), _second, (third, full_blobs) = members
        leaf = digest_of(b"leaf")  # which nobody has yet
        whole = blobs.store.put(b"whole")
        listed = blobs.store.put(f"{whole} {leaf}".encode())
        named: list[tuple[str, str]] = []
        assert full_blobs.missing_count == 1  # not looked at yet
        third.go(full_blobs.sync_forever(lambda: named))
        await full_blobs.counted(0)
        await third.until(lambda: not full_blobs.missing_count)
        named.append(("list", listed))
        applied = await leader.replica.propose(c.PutProject(START_MS, "q"))
        await asyncio.wait_for(full_blobs.counted(applied.index), 20)
        assert full_blobs.missing_count == 1
        assert full_blobs.store.has(listed)
        blobs.store.put(b"leaf")
        await third.until(lambda: not full_blobs.missing_count)
        assert full_blobs.store.has(leaf)
        assert full_blobs.store.has(whole)
        assert one.up


@in_virtual_time
async def test_a_blob_is_requested_from_the_voters_before_the_other_agents(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with three(tmp_path) as (_one, members):
        (leader, blobs), (_second, holder), _third = members
        digest, asked, piece = holder.store.put(b"on a voter"), list[int](), blobs._piece
        leader.replica.table.rows.agents["brief"] = Agent("brief", 1, "", "", 1, (), "0", node=0, ephemeral=True)

        async def counted(node: int, name: str, offset: int) -> Piece:
            asked.append(node)
            return await piece(node, name, offset)

        monkeypatch.setattr(blobs, "_piece", counted)
        assert await blobs.get(digest) == b"on a voter"
        assert set(asked) <= {member.node for member, _blobs in members}


@in_virtual_time
async def test_a_blob_is_lost_only_if_every_live_agent_reports_that_it_lacks_it(tmp_path: Path) -> None:
    async with three(tmp_path) as (one, [(leader, blobs), (second, _), (third, _)]):
        with pytest.raises(BlobLost):
            await blobs.fetch(digest_of(b"a"))
        one.cut([leader.node, second.node], [third.node])
        with pytest.raises(BlobMissing) as raised:
            await blobs.fetch(digest_of(b"a"))
        assert raised.type is BlobMissing


@in_virtual_time
async def test_a_follower_is_asked_before_the_leader_until_it_lets_a_request_time_out(tmp_path: Path) -> None:
    async with three(tmp_path) as (_one, ((_leader, holder), (hung, _blobs), (_third, fetcher))):
        asked = []

        async def hang(_sender, request):
            asked.append(request.digest)
            await asyncio.Event().wait()

        hung.calls.serve(GetBlob, hang)
        for data in (b"first", b"second"):
            assert await fetcher.get(holder.store.put(data)) == data
        assert asked == [digest_of(b"first")]
