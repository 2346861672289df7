"""Large values: on a majority before they are named (P1), checked when they are read (P9), and within limits (P12)."""

import asyncio
import hashlib
import os
from contextlib import asynccontextmanager
from types import SimpleNamespace as Row

import msgspec
import pytest

from agent.cluster import local_values
from agent.cluster.local_values import ValueLimits
from agent.cluster.value_replication import UNKNOWN_CAUSE, Values
from agent.errors import Refusal
from agent.runtable.rows.gate_rows import Gate, GateKind, GatePlan
from agent.runtable.rows.model import Kept
from agent.store.disk_budget import MIB, Demand, Needs, demands, evicted
from agent.store.errors import BlobMissing, ValueGone
from agent.store.values import ValueStore
from agent.util.value_file import PIECE_BYTES, Header, Held, Kind, blob_of
from tests.cluster.replicas import cluster
from tests.framework.small_disk import fill, small_disk
from tests.framework.virtual_time import in_virtual_time
from tests.framework.waiting import async_until
from tests.runtable.builders import START_MS

pytestmark = pytest.mark.system


LARGE = os.urandom(PIECE_BYTES + 300_000)
DAY_MS = 86_400_000


def held_of(name, size, namespace="n", age_ms=0, run="ended"):
    return Held(hashlib.sha256(name.encode()).hexdigest()[:32], "p", namespace, "j", run, 0, START_MS - age_ms, size)


async def put(values, name, data=LARGE, **keys):
    async def pieces():
        for at in range(0, len(data), PIECE_BYTES):
            yield data[at : at + PIECE_BYTES]

    return await values.local.put(held_of(name, len(data), **keys), pieces())


async def read(values, held, position=None, items=None):
    return b"".join([piece async for piece in values.content(blob_of(Header(held=held, items=items)), position)])


async def cause(values, held):
    return (await values.causes([Header(held=held)]))[0]


def values_of(member, folder=None, **limits):
    store = ValueStore(folder or member.directory / "values")
    return Values(store, store.load(), member.replica, member.calls, ValueLimits(**limits))


def file_of(member, held):
    return member.directory / "values" / held.id


@asynccontextmanager
async def three(root, **limits):
    async with cluster(root) as one:
        yield one, [values_of(member, **limits) for member in one.up]


@in_virtual_time
async def test_a_value_survives_the_loss_of_its_agent_and_a_late_agent_fetches_it(tmp_path):
    async with three(tmp_path) as (one, (first, second, third)):
        one.cut([1, 2], [3])
        await first.spread(held := await put(first, "a"))
        assert not file_of(one.members[3], held).exists()
        one.cut([1], [2, 3])
        assert await read(third, held) == LARGE
        assert await read(third, held, 0, (400_000, 5)) == LARGE[-400_005:-5]  # an item across two pieces
        assert third.missing_count
        one.members[3].go(third.run_forever())
        await async_until(lambda: not third.missing_count)
        assert ValueStore(one.members[3].directory / "values").load() == [held]
        assert second.local.used_bytes == len(LARGE)


@in_virtual_time
async def test_without_a_majority_a_value_is_neither_stored_nor_gone(tmp_path):
    async with three(tmp_path) as (one, (first, second, _third)):
        one.cut([1], [2], [3])
        held = await put(first, "a")
        with pytest.raises(Refusal) as refused:
            await first.spread(held)
        assert (refused.value.code, await cause(second, held)) == ("no_majority", "")
        with pytest.raises(BlobMissing):
            await read(second, held)
        one.cut([1], [2, 3])
        assert await cause(second, held) == UNKNOWN_CAUSE


@in_virtual_time
async def test_a_value_for_which_the_majority_has_no_room_is_gone(tmp_path):
    async with cluster(tmp_path) as one:
        first, *_small = (values_of(member, bytes_max=10 * MIB if member.node == 1 else MIB) for member in one.up)
        with pytest.raises(ValueGone, match="values-max"):
            await first.spread(await put(first, "a"))
        assert (first.local.used_bytes, [*tmp_path.glob("*/values/*")]) == (0, [])


@in_virtual_time
async def test_damaged_copies_are_never_read_and_the_last_one_names_the_cause(tmp_path):
    async with three(tmp_path) as (one, (first, *_others)):
        await first.spread(held := await put(first, "a"))
        await async_until(lambda: len([*tmp_path.glob("*/values/*.json")]) == 3)
        for node in (1, 2):
            file_of(one.members[node], held).write_bytes(LARGE[:-1] + bytes([LARGE[-1] ^ 1]))
        assert await read(first, held) == LARGE
        assert [file_of(member, held).exists() for member in one.up] == [False, False, True]
        file_of(one.members[3], held).write_bytes(LARGE[1:])
        with pytest.raises(ValueGone, match="damaged"):
            await read(first, held)


@in_virtual_time
async def test_the_disk_stays_within_the_limit_and_old_values_expire(tmp_path):
    async with cluster(tmp_path, 1) as one:
        member = one.members[1]
        values = values_of(member, bytes_max=350, keep_s=86_400)
        ages = {"a": 3 * DAY_MS, "b": 2 * DAY_MS, "c": 2, "d": 1}
        stored = [await put(values, name, bytes(100), age_ms=age_ms) for name, age_ms in ages.items()]
        with pytest.raises(ValueGone, match="no room"):
            await put(values, "too large", bytes(351))
        assert values.local.used_bytes == 300  # nothing was deleted for it
        await values.local.expire()
        causes = [await cause(values, held) for held in stored]
        assert ["values-max" in causes[0], "values-keep" in causes[1], *causes[2:]] == [True, True, "", ""]
        (member.directory / "values" / "left by a crash").touch()
        restarted = values_of(member, bytes_max=150)
        await restarted.local.give_way()
        assert {path.stem for path in (member.directory / "values").iterdir()} == {stored[-1].id}


@in_virtual_time
async def test_values_give_way_when_the_disk_fills(tmp_path):
    with small_disk(tmp_path / "disk", 72) as disk:
        async with cluster(tmp_path, 1) as one:
            values = values_of(one.members[1], disk / "values")
            old, new = await put(values, "old", age_ms=1), await put(values, "new")
            assert ("on the disk" in await cause(values, old), await cause(values, new)) == (True, "")
            await values.local.give_way(99 * MIB)
            assert await cause(values, new) == ""  # deleting it would not help
            ballast = fill(disk)
            await values.local.give_way()
            assert await cause(values, new) == ""  # nor would it restore the reserve
            os.truncate(ballast, ballast.stat().st_size - 62 * MIB)
            await values.local.give_way()
            assert "on the disk" in await cause(values, new)
            with pytest.raises(ValueGone, match="on the disk"):
                await put(values, "later")


@in_virtual_time
async def test_a_value_with_a_second_link_is_evicted_only_once_that_would_free_its_space(tmp_path):
    with small_disk(tmp_path / "disk", 72) as disk:
        async with cluster(tmp_path, 1) as one:
            values = values_of(one.members[1], disk / "values")
            values.local.demand = lambda _held: asyncio.sleep(0, Demand.SPENT)
            old = await put(values, "old", bytes(7 * MIB))
            os.link(disk / "values" / old.id, disk / "in its attempt's folder")
            artifacts = msgspec.structs.replace(held_of("report", 2 * MIB, "small"), kind=Kind.ARTIFACT)
            assert await values.local.make_room_to_pack(artifacts) < artifacts.size
            assert values.local.stored == [old]
            (disk / "in its attempt's folder").unlink()
            assert await values.local.make_room_to_pack(artifacts) >= artifacts.size
            assert values.local.stored == []


@in_virtual_time
async def test_a_needed_value_is_evicted_only_if_the_agent_would_stop_accepting_runs_p1(tmp_path):
    with small_disk(tmp_path / "disk", 72) as disk:
        async with cluster(tmp_path, 1) as one:
            values = values_of(one.members[1], disk / "values")
            needed = await put(values, "needed")
            values.local.needs = lambda: asyncio.sleep(0, Needs(_runs={needed.run}))
            ballast = fill(disk)
            await values.local.make_room_for_runs(lambda: False)
            assert await cause(values, needed) == ""  # the agent could not work without it either
            os.truncate(ballast, ballast.stat().st_size - 30 * MIB)
            await values.local.make_room_for_runs(lambda: True)
            assert await cause(values, needed) == ""
            await values.local.make_room_for_runs(lambda: False)
            assert "on the disk" in await cause(values, needed)


def test_spare_files_go_before_any_value_and_displace_none():
    value = held_of("value", 90, age_ms=9)
    old, new = (msgspec.structs.replace(held_of(str(age), 1, "small", age), spare=True) for age in (2, 1))
    assert evicted([value, new, old], 1, lambda _held: True) == [old]
    assert evicted([value, new, old], 9, lambda _held: False) == [old, new, value]
    assert evicted([value, old], 9, lambda _held: False, new) == [old]


def test_the_largest_namespace_loses_its_oldest_values_that_are_not_needed():
    small, needed = held_of("s", 10, "small", 9), held_of("needed", 10, age_ms=8, run="r")
    old, new = held_of("old", 10, age_ms=5), held_of("new", 10)
    stored, is_needed = [new, small, old, needed], lambda held: held.run == "r"
    assert evicted(stored, 1, is_needed) == [old]
    assert evicted(stored, 20, is_needed) == [old, new]
    assert evicted(stored, 99, is_needed) == [old, new, small]
    assert evicted(stored, 99, is_needed, held_of("more", 99)) == [old, new]
    assert evicted(stored, 1, is_needed, held_of("more", 99, "small")) == [small]


def test_a_run_needs_its_own_values_those_it_keeps_and_those_it_awaits():
    gates = [Gate(GatePlan(GateKind.TICKS, "p", "j", ticks_ms=(7,))), Gate(GatePlan(GateKind.RUN, run_id="piped"))]
    needs = Needs()
    needs.add(Row(id="own", namespace="n", instances=[Row(kept=None), Row(kept=Kept("earlier"))], gates=gates))
    assert [needs(held_of("a", 1, run=run)) for run in ("own", "earlier", "piped", "other")] == [True] * 3 + [False]
    awaited = msgspec.structs.replace(held_of("a", 1), tick_ms=7)
    assert (needs(awaited), needs(msgspec.structs.replace(awaited, namespace="other"))) == (True, False)


@in_virtual_time
async def test_spent_values_give_way_first_and_awaited_ones_last():
    wanted = {
        held_of("spent", 10, "small"): Demand.SPENT,
        held_of("open", 10, age_ms=1): Demand.OPEN,
        held_of("old", 10, age_ms=9): Demand.AWAITED,
        held_of("new", 10, age_ms=2): Demand.AWAITED,
    }
    found = await demands(wanted, 40, lambda held: asyncio.sleep(0, wanted[held]))
    assert evicted(wanted, 40, Needs(), held_of("more", 40), found) == [*wanted]


@in_virtual_time
async def test_an_agent_without_room_hands_its_value_to_the_others_and_waits_for_them_for_a_while(tmp_path):
    async with cluster(tmp_path) as one:
        small, *others = (values_of(member, bytes_max=MIB if member.node == 1 else 99 * MIB) for member in one.up)

        def store(name, **keys):
            return small.store(held_of(name, len(LARGE), **keys), lambda at, size: LARGE[at : at + size])

        one.cut([1, 2], [3])
        with pytest.raises(ValueGone, match="no room"):
            await store("late", age_ms=DAY_MS)
        storing = asyncio.create_task(store("a"))
        await asyncio.sleep(20)
        one.cut()
        await small.spread(held := await storing)
        assert [held in values.local.stored for values in (small, *others)] == [False, True, True]
        assert await read(small, held) == LARGE


@in_virtual_time
async def test_copies_of_an_old_value_keep_its_sha256(tmp_path, monkeypatch):
    async with cluster(tmp_path) as one:
        first, second, _third = map(values_of, one.up)
        sha256 = hashlib.sha256(b"123456789").hexdigest()
        with monkeypatch.context() as release_0_24:
            release_0_24.setattr(local_values, "crc32c_of", lambda _piece: sha256)
            old = await put(first, "old", b"123456789")
        assert old.pieces == (sha256,)
        await first.spread(old)
        await async_until(lambda: second.local.stored == [old])
        assert await read(second, old) == b"123456789"
        assert (await put(first, "new", b"123456789")).pieces == ("e3069283",)  # the check value of CRC-32C
        file_of(one.members[1], old).write_bytes(b"123456780")
        assert await first.local.piece(old, 0) is None


@in_virtual_time
async def test_a_linked_file_is_still_searched_and_checked(tmp_path):
    def read_range(offset, size):
        return LARGE[offset : offset + size]

    def find_secret(_offset, _size):
        raise ValueGone("a secret")

    written = tmp_path / "value"
    written.write_bytes(LARGE)
    async with cluster(tmp_path, 1) as one:
        values = values_of(one.members[1])
        with pytest.raises(ValueGone, match="a secret"):
            await values.store(held_of("a", len(LARGE)), find_secret, lambda: written.open("rb"))
        assert written.stat().st_nlink == 1

        held = await values.store(held_of("b", len(LARGE)), read_range, lambda: written.open("rb"))
        assert written.samefile(file_of(one.members[1], held))
        assert await read(values, held) == LARGE
        written.chmod(0o600)
        written.write_bytes(LARGE[::-1])
        with pytest.raises(ValueGone, match="damaged"):
            await read(values, held)
