"""Artifacts and uploads in the value store: what they displace, and when they give way."""

import asyncio
import hashlib
from contextlib import suppress
from dataclasses import replace as replace_fields
from functools import partial

import pytest
from msgspec.structs import replace

from agent.cluster.local_values import ValueLimits
from agent.cluster.value_replication import UNKNOWN_CAUSE, Values
from agent.maintenance import disk_space
from agent.store import disk_budget
from agent.store.disk_budget import MIB, UNCLAIMED_MS, Demand, Needs, evicted, evicted_artifacts
from agent.store.errors import BlobMissing, NoRoom, ValueGone
from agent.store.values import ValueStore
from agent.util.value_file import Held, Kind
from agent.worker.cleanup import AttemptCleaner
from tests.cluster.replicas import cluster
from tests.framework.small_disk import small_disk
from tests.framework.virtual_time import in_virtual_time
from tests.framework.waiting import async_until
from tests.runtable.builders import START_MS


def value(name, size=10, age_ms=0, job="j", run="ended", **keys):
    return Held(hashlib.sha256(name.encode()).hexdigest()[:32], "p", "n", job, run, 0, START_MS - age_ms, size, **keys)


def artifact(name, size=10, age_ms=0, job="j", *, failed=False):
    return value(name, size, age_ms, job, kind=Kind.ARTIFACT, failed=failed)


def values_of(member, **limits):
    store = ValueStore(member.directory / "values")
    return Values(store, store.load(), member.replica, member.calls, ValueLimits(**limits))


async def put(values, held, opener=None):
    async def pieces():
        yield bytes(held.size)

    return await values.local.put(held, pieces(), opener)


def test_values_give_way_by_class_and_displace_no_higher_class():
    files, unclaimed = artifact("files"), value("unclaimed", age_ms=1, run="", kind=Kind.UPLOAD)
    sql, returned = value("sql", age_ms=2, spare=True), value("returned", age_ms=3)
    stored = [returned, sql, unclaimed, files]
    assert evicted(stored, 10, Needs(), value("new")) == [files]
    assert evicted(stored, 99, Needs(), value("new")) == [files, unclaimed, sql, returned]
    assert evicted(stored, 99, Needs(), value("new", spare=True)) == [files, unclaimed, sql]
    assert evicted(stored, 99, Needs(), value("new", run="", kind=Kind.UPLOAD)) == [files]
    assert evicted(stored, 99, Needs(), new := artifact("new", age_ms=-1)) == [files, new]
    assert evicted(stored, 30, lambda held: held is unclaimed) == [files, sql, returned]


def test_the_job_with_the_most_artifacts_loses_its_oldest_successes_first_and_its_newest_last():
    report = artifact("report", 5, 99, "monthly")
    failure, old, young = artifact("failure", 10, 9, failed=True), artifact("old", 10, 5), artifact("young", 10, 2)
    newest = artifact("newest")
    found = evicted_artifacts([newest, report, young, failure, old], 99, lambda held: held.size)
    assert found == [old, young, failure, newest, report]


@pytest.mark.parametrize(("size", "kept"), [(100, 4), (1, 7)])
@in_virtual_time
async def test_a_frequent_job_evicts_only_its_own_artifacts(tmp_path, monkeypatch, size, kept):
    monkeypatch.setattr(disk_budget, "ARTIFACTS_MAX", 8)
    async with cluster(tmp_path, 1) as one:
        values = values_of(one.members[1], bytes_max=1000)
        others = [value("returned", 300, 99, "a"), value("sql", 50, 99, "b", spare=True), artifact("r", 90, 99, "c")]
        others = [await put(values, held) for held in others]
        own = [await put(values, artifact(str(age), size, age)) for age in range(12, 0, -1)]
        with pytest.raises(NoRoom):
            await put(values, artifact("more than half", 501))
        assert values.local.stored == [*others, *own[-kept:]]
        assert [*values.local.sizes] == [*values.local.of_jobs] == [("p", "a"), ("p", "b")]  # these pace backfills


@in_virtual_time
async def test_spent_values_leave_a_tenth_of_a_full_store_to_artifacts_and_uploads(tmp_path):
    async def demand(held):
        return Demand.SPENT if held.job == "busy" else Demand.OPEN

    async with cluster(tmp_path, 1) as one:
        values = values_of(one.members[1], bytes_max=1000)
        values.local.demand = demand
        wanted = await put(values, value("wanted", 100, 999))
        for age in range(18):
            await put(values, value(f"spent {age}", 50, 99 - age, "busy"))
        assert values.local.used_bytes == 1000
        report = await put(values, artifact("report", 40, job="monthly"))
        upload = await put(values, value("upload", 40, run="", kind=Kind.UPLOAD))
        for number in range(20):
            await put(values, value(f"later {number}", 50, job="busy"))
        assert {wanted, report, upload} <= {*values.local.stored}
        returned = {held for held in values.local.stored if held.kind is Kind.RESULT}
        for number in range(20):
            await put(values, artifact(f"log {number}", 10, -number))
        assert returned <= {*values.local.stored}


@pytest.mark.parametrize(("size", "kept"), [(100, 4), (1, 7)])
@in_virtual_time
async def test_the_uploads_of_finished_runs_are_bounded(tmp_path, monkeypatch, size, kept):
    monkeypatch.setattr(disk_budget, "UPLOADS_MAX", 8)
    async with cluster(tmp_path, 1) as one:
        values = values_of(one.members[1], bytes_max=1000)
        other = await put(values, value("monthly", 1, 99, "other", kind=Kind.UPLOAD))
        own = [await put(values, value(str(age), size, age, kind=Kind.UPLOAD)) for age in range(9, 0, -1)]
        await values.local.expire()
        assert values.local.stored == [other, *own[-kept:]]


@in_virtual_time
async def test_only_an_unclaimed_upload_expires_after_an_hour(tmp_path):
    async with cluster(tmp_path, 1) as one:
        values = values_of(one.members[1])
        await put(values, value("old", age_ms=2 * UNCLAIMED_MS, run="", kind=Kind.UPLOAD))
        kept = [value("young", run="", kind=Kind.UPLOAD), value("claimed", age_ms=2 * UNCLAIMED_MS, kind=Kind.UPLOAD)]
        kept = [await put(values, held) for held in kept]
        await values.local.expire()
        assert values.local.stored == kept


@in_virtual_time
async def test_any_agent_finds_a_value_by_its_id_and_only_a_majority_calls_it_gone(tmp_path):
    async with cluster(tmp_path) as one:
        first, second, _third = map(values_of, one.up)
        held = await put(first, artifact("a"))
        assert await second.find(held.id) == held
        one.cut([1], [2], [3])
        with pytest.raises(BlobMissing):
            await second.find(held.id)
        one.cut([1], [2, 3])
        with pytest.raises(ValueGone) as gone:
            await second.find(held.id)
        assert str(gone.value) == UNKNOWN_CAUSE


@in_virtual_time
async def test_a_late_agent_fetches_the_newest_artifacts_and_does_not_hold_up_a_hand_over(tmp_path, monkeypatch):
    async with cluster(tmp_path) as one:
        first, late, _third = (values_of(member, bytes_max=99 * MIB) for member in one.up)
        stored = [await put(first, artifact(str(age), age_ms=age)) for age in range(4)]
        monkeypatch.setattr(disk_budget, "ARTIFACTS_MAX", 2)
        await asyncio.wait_for(late.fetch_all(), 60)
        assert late.local.stored == stored[:2]
        assert await first.unknown_to([2]) == []


@pytest.mark.parametrize(("demand", "kept"), [(Demand.NO_READER, 5), (Demand.OPEN, 0)])
@in_virtual_time
async def test_results_without_a_reader_leave_a_tenth_to_a_smaller_namespace(tmp_path, caplog, demand, kept):
    async with cluster(tmp_path, 1) as one:
        values = values_of(one.members[1], bytes_max=1000)
        values.local.demand = lambda _held: asyncio.sleep(0, demand)
        exports = [await put(values, value(f"export {age}", 20, age, "export")) for age in range(50, 0, -1)]
        for number in range(9):
            with suppress(NoRoom):
                await put(values, replace(artifact(str(number), 20, -number, "report"), namespace="small"))
        assert [held for held in values.local.stored if held.kind is Kind.RESULT] == exports[kept:]
        assert sum(held.kind is Kind.ARTIFACT for held in values.local.stored) == kept
        assert [record.job for record in caplog.records if record.levelname == "WARNING"][:kept] == ["export"] * kept


@in_virtual_time
async def test_a_lone_upload_expires_in_an_idle_store_and_a_sweep_logs_one_line(tmp_path, caplog):
    caplog.set_level("INFO", "agent.cluster.local_values")
    async with cluster(tmp_path, 1) as one:
        local = (values := values_of(one.members[1], keep_s=60)).local
        keeping = asyncio.create_task(local.run_forever())
        await asyncio.sleep(0)
        staged = await put(values, value("staged", run="", kind=Kind.UPLOAD))
        await local.rename(staged, value("upload", age_ms=2 * UNCLAIMED_MS, run="", kind=Kind.UPLOAD))
        await async_until(lambda: not local.held)
        keeping.cancel()
        await put(values, value("unclaimed", age_ms=2 * UNCLAIMED_MS, run="", kind=Kind.UPLOAD))
        await put(values, value("result", age_ms=UNCLAIMED_MS))
        caplog.clear()
        await local.expire()
        assert [(record.levelname, record.count) for record in caplog.records] == [("INFO", 2)]
        assert not local.evictions.total()


@in_virtual_time
async def test_an_unread_batch_outlives_its_expiry_and_the_last_resort(tmp_path):
    async with cluster(tmp_path, 1) as one:
        values = values_of(one.members[1], keep_s=1)
        batch, _other = [await put(values, value(job, age_ms=9000, job=job)) for job in ("cursor", "export")]
        unread = [batch]
        values.local.unread_batches = lambda _job, held: asyncio.sleep(0, [*{*held}.intersection(unread)])
        await values.local.expire()
        assert values.local.stored == [batch]
        full = disk_budget.Snapshot(1000, disk_budget.WORKING_BYTES - batch.size, 100 * MIB, [batch])
        assert not disk_budget.last_resort(replace_fields(full, free_bytes=0)).values  # it would not help
        assert not disk_budget.last_resort(full, {batch.id}).values
        assert [*disk_budget.last_resort(full).values] == [batch]
        unread.clear()
        await values.local.expire()
        assert values.local.stored == []


def test_the_last_resort_aims_at_the_space_with_which_an_agent_works_again():
    assert round(disk_space.NEEDED_BYTES * disk_space.HYSTERESIS) == disk_budget.WORKING_BYTES


@in_virtual_time
async def test_values_that_their_attempts_still_link_do_not_evict_each_other(tmp_path):
    with small_disk(tmp_path / "disk", 100) as disk:
        async with cluster(tmp_path, 1) as one:
            member = one.members[1]
            values = Values(ValueStore(disk / "values"), (), member.replica, member.calls, ValueLimits())
            cleaner = values.local.ended_attempts = AttemptCleaner({}, None, None, disk / "attempts", 60)
            results = []
            for number in range(5):  # there is room for three
                (folder := disk / "attempts" / str(number)).mkdir(parents=True)
                (folder / "value").write_bytes(bytes(10 * MIB))
                held = value(str(number), 10 * MIB, age_ms=9 - number)
                results.append(await put(values, held, partial((folder / "value").open, "rb")))
                cleaner.add(str(number), "", folder)
                await values.local.give_way()
            assert values.local.stored == results[2:]
            assert [folder.name for folder in (disk / "attempts").iterdir()] == ["4"]
