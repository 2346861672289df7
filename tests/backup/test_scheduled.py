"""Whole agents that back themselves up to a folder, and the commands that read such a store."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from agent.backup import catalog
from agent.backup.scheduled import Backups, Cause
from agent.backup.snapshot import read
from agent.backup.snapshot_store import SnapshotStore, Tally
from agent.client.client import Client
from agent.config.settings import AgentConfig, SettingsError
from agent.config.task_environment import passed
from agent.daemon.components import Components
from tests.api.harness import in_loop
from tests.cli.terminal import Answer, prime
from tests.cluster.replicas import cluster
from tests.daemon.whole_agent import running
from tests.framework.blobs import lose
from tests.framework.small_disk import fill, small_disk
from tests.framework.virtual_time import in_virtual_time
from tests.framework.waiting import async_until


@asynccontextmanager
async def backed_up(data: Path, store: Path, **settings: Any) -> AsyncIterator[Components]:
    settings = {"backup_to": str(store), "backup_every_s": 1, "backup_keep": 2, **settings}
    async with running(data, **settings) as daemon:
        yield daemon


def last_of(daemon: Components) -> Path:
    last = daemon.backups.state.last
    assert last is not None
    return Path(last.url)


async def first_backup(daemon: Components) -> Path:
    await async_until(lambda: daemon.backups.state.last)
    return last_of(daemon)


async def fails(daemon: Components, cause: Cause) -> None:
    await async_until(lambda: (failure := daemon.backups.state.failure) and failure.cause == cause)


async def command(daemon: Components, *words: str | Path) -> Answer:
    return await asyncio.to_thread(prime, "--host", daemon.http, *words)


async def metrics(daemon: Components) -> dict[str, float]:
    text = await asyncio.to_thread(lambda: b"".join(Client([daemon.http]).text("/metrics")).decode())
    lines = (line.split() for line in text.splitlines() if line.startswith("prime_backup_"))
    return {name: float(value) for name, value in lines}


def restore(place: str | Path, into: Path, key: Path, *options: str) -> Answer:
    return prime("cluster", "snapshot", "restore", place, "--data-dir", into, "--secret-key", key, *options)


def files_below(folder: Path) -> dict[Path, bytes]:
    return {file: file.read_bytes() for file in folder.rglob("*") if file.is_file()}


@pytest.fixture
def store(tmp_path: Path) -> Path:
    (tmp_path / "store").mkdir()
    return tmp_path / "store"


@in_loop
async def test_only_the_oldest_scheduled_snapshots_of_this_generation_are_deleted(tmp_path: Path, store: Path) -> None:
    async with backed_up(tmp_path / "data", store) as daemon:
        first = await first_backup(daemon)
        assert (await command(daemon, "cluster", "snapshot", "save", store)).code == 0
        (manual,) = first.parent.glob("manual-*.snapshot")
        old = "scheduled-20200101T000000Z-1-1.snapshot"
        foreign = [store / old, store / "another1/generation-1" / old, first.parent.with_name("generation-7") / old]
        foreign.append(first.with_name("notes.txt"))
        unfinished = first.with_name(f"{old}.part")
        for file in (*foreign, unfinished):
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text("x")
        await async_until(lambda: not first.exists() and not unfinished.exists())
        shown = (await command(daemon, "cluster", "status", "-o", "json")).json()["backup"]
        assert (shown["to"], shown["keep"], shown["cause"], shown["age"] >= 0) == (str(store), 2, None, True)
    entries = catalog.scheduled(SnapshotStore(str(first.parent)).entries(""))
    assert sum(entry.counts for entry in entries) >= 2
    assert all(file.exists() for file in (manual, *foreign))
    assert manual.stat().st_mode & 0o077 == 0
    key = (tmp_path / "data/secret.key").read_text().splitlines()[-1]
    assert not any(key.encode() in data or bytes.fromhex(key) in data for data in files_below(store).values())


@in_loop
async def test_the_last_snapshot_with_all_files_outlasts_those_that_lack_one(tmp_path: Path, store: Path) -> None:
    async with backed_up(tmp_path / "data", store, backup_keep=1) as daemon:
        (tmp_path / "project").mkdir()
        assert prime("init", tmp_path / "project").code == 0
        assert (await command(daemon, "job", "apply", tmp_path / "project")).code == 0
        before = await first_backup(daemon)
        await async_until(lambda: last_of(daemon) != before)
        spec = daemon.replica.table.rows.jobs["project"]["hello"].spec
        lose(tmp_path / "data/blobs", spec)
        await async_until(lambda: daemon.backups.state.last.lacking)
        first_without = last_of(daemon)
        await async_until(lambda: not first_without.exists())
    kept = sorted(first_without.parent.glob("*.snapshot"))
    assert read(iter([kept[0].read_bytes()])).lacking == []
    assert read(iter([last_of(daemon).read_bytes()])).lacking == [spec]


@in_loop
async def test_a_restart_keeps_the_interval_unless_the_last_snapshot_was_cut(tmp_path: Path, store: Path) -> None:
    found = []
    for cuts in (False, True, False):
        async with backed_up(tmp_path / "data", store, backup_every_s=86400) as daemon:
            found.append(await first_backup(daemon))
        if cuts:
            found[-1].write_bytes(b"")
    assert found[0] == found[1] != found[2]


@in_loop
async def test_an_absent_store_is_reported_and_not_created_and_backups_begin_when_it_is_there(tmp_path: Path) -> None:
    async with backed_up(tmp_path / "data", tmp_path / "unmounted") as daemon:
        await fails(daemon, Cause.STORE_UNAVAILABLE)
        assert "store_unavailable" in (await command(daemon, "cluster", "status")).out
        problems = await command(daemon, "problems", "--strict")
        assert (problems.code, "store_unavailable" in problems.err) == (0, True)
        measured = await metrics(daemon)
        assert measured['prime_backup_failing{cause="store_unavailable"}'] == 1
        assert measured["prime_backup_age_seconds"] > 0
        assert daemon.not_ready() is None
        (tmp_path / "unmounted").mkdir()
        await async_until(lambda: daemon.backups.state.failure is None)
        assert last_of(daemon).exists()
        assert "backup" not in (await command(daemon, "problems")).err
        assert (await metrics(daemon))['prime_backup_failing{cause="store_unavailable"}'] == 0


@in_loop
async def test_a_full_store_keeps_the_snapshot_that_it_has(tmp_path: Path) -> None:
    with small_disk(tmp_path / "store", 1) as store:
        async with backed_up(tmp_path / "data", store, backup_every_s=86400) as daemon:
            only = await first_backup(daemon)
        ballast = fill(store)
        async with backed_up(tmp_path / "data", store, backup_keep=1) as daemon:
            await fails(daemon, Cause.STORE_FULL)
            assert last_of(daemon) == only
            assert prime("cluster", "snapshot", "inspect", only).code == 0
            ballast.unlink()
            await async_until(lambda: not only.exists() and daemon.backups.state.failure is None)


@in_loop
async def test_without_the_settings_nothing_is_reported(tmp_path: Path) -> None:
    async with running(tmp_path) as daemon:
        assert await metrics(daemon) == {}
        assert (await command(daemon, "cluster", "status", "-o", "json")).json()["backup"] is None


@in_loop
async def test_two_restores_of_one_snapshot_share_no_folder_and_a_paused_one_writes_nothing(
    tmp_path: Path, store: Path
) -> None:
    key = tmp_path / "data/secret.key"
    async with backed_up(tmp_path / "data", store) as daemon:
        saved = await first_backup(daemon)
    assert restore(store, tmp_path / "paused", key, "--newest", "--paused").code == 0
    assert restore(store, tmp_path / "twin", key, "--newest", "--assume-stopped").code == 0
    async with backed_up(tmp_path / "twin", store, backup_keep=1) as daemon:
        of_twin = await first_backup(daemon)
    before = files_below(store)
    async with backed_up(tmp_path / "paused", store, backup_keep=1) as daemon:
        assert "backup: none while the cluster is paused" in (await command(daemon, "cluster", "status")).out
        assert await metrics(daemon) == {}
        assert files_below(store) == before
        assert (await command(daemon, "cluster", "resume", "--assume-stopped")).code == 0
        resumed = await first_backup(daemon)
        await async_until(lambda: not resumed.exists())
    assert files_below(store).items() >= before.items()

    folders = {file.parent for file in (saved, of_twin, resumed)}
    refused = restore(store, tmp_path / "new", key, "--newest", "--paused")
    assert (refused.code, len(folders), (tmp_path / "new").exists()) == (2, 3, False)
    assert all(f"{folder} " in refused.err for folder in folders)
    listed = prime("cluster", "snapshot", "inspect", saved.parent.parent, "-o", "json").json()["snapshots"]
    assert {Path(one["snapshot"]).parent for one in listed} == folders
    assert restore(f"file://{of_twin.parent}", tmp_path / "new", key, "--newest", "--paused").code == 0


@in_loop
async def test_the_newest_sound_snapshot_is_chosen_and_each_damaged_one_is_named(tmp_path: Path, store: Path) -> None:
    async with backed_up(tmp_path / "data", store, backup_every_s=86400) as daemon:
        older = await first_backup(daemon)
        assert (await command(daemon, "cluster", "limits", "runs_max=7")).code == 0
        for place in (f"file://{store}", f"file://{tmp_path}/one.snapshot"):
            assert (await command(daemon, "cluster", "snapshot", "save", place)).code == 0
        assert (await command(daemon, "cluster", "snapshot", "save", f"file://{tmp_path}/none/one.snapshot")).code == 1
    assert prime("cluster", "snapshot", "inspect", f"file://{tmp_path}/one.snapshot", "-o", "json").json()["sound"]
    newest = ("cluster", "snapshot", "inspect", store, "--newest", "-o", "json")
    (newer,) = older.parent.glob("manual-*.snapshot")
    assert prime(*newest).json()["snapshot"] == str(newer)

    newer.write_bytes(newer.read_bytes()[:-1] + b"!")
    chosen = prime(*newest)
    assert (chosen.json()["snapshot"], str(newer) in chosen.err) == (str(older), True)

    as_saved = Tally([newer.read_bytes()])  # as if a later release had written these bytes
    Path(f"{newer}.verified").write_text(json.dumps({"size": as_saved.size, "sha256": as_saved.sha256}))
    assert prime(*newest).code == 1
    newer.unlink()
    older.write_bytes(b"")
    assert prime(*newest).code == 1


@pytest.mark.parametrize(
    ("words", "code"),
    [
        (("{root}",), 2),
        (("{root}", "--newest"), 2),
        (("{root}/missing", "--newest"), 2),
        (("file://{root}/missing", "--newest"), 1),
        (("unknown://bucket/x",), 2),
        (("file://me:geheim@{root}",), 2),
    ],
)
def test_a_place_without_snapshots_is_refused(tmp_path: Path, words: tuple[str, ...], code: int) -> None:
    place, *options = (word.format(root=tmp_path) for word in words)
    inspected = prime("cluster", "snapshot", "inspect", place, *options)
    restored = restore(place, tmp_path / "new", tmp_path / "key", *options)
    assert (inspected.code, restored.code) == (code, code)
    assert "geheim" not in inspected.err + restored.err


@pytest.mark.parametrize(
    "given",
    [
        {"backup_to": "bucket/prime"},
        {"backup_to": "/var/lib"},
        {"backup_to": "file:///mnt/backups", "secret_key": "/mnt/backups/secret.key"},
        {"backup_keep": 0},
        {"backup_every_s": 0.5},
    ],
)
def test_settings_that_cannot_work_or_would_store_the_key_are_refused(given: dict[str, Any]) -> None:
    with pytest.raises(SettingsError) as refused:
        AgentConfig(data_dir=Path("/var/lib/prime"), **given)
    assert [fault.fields for fault in refused.value.faults] == [(next(iter(given)),)]


@pytest.mark.parametrize(("place", "is_passed"), [("s3://bucket", False), ("/mnt/backups", True)])
def test_p8_no_pattern_gives_tasks_the_credentials_of_the_store(place: str, is_passed: bool) -> None:
    config = AgentConfig(data_dir=Path("/var/lib/prime"), backup_to=place, task_environment=("AWS_*",))
    assert bool(passed(config, {"AWS_SECRET_ACCESS_KEY": "x"})) == is_passed


@in_virtual_time
async def test_a_follower_reports_no_failure_if_no_agent_makes_backups(tmp_path):
    async with cluster(tmp_path, 3) as agents:
        await agents.leader()
        everyone = [Backups(SimpleNamespace(replica=member.replica), member.calls, None, "") for member in agents.up]
        await asyncio.sleep(1)
        assert [(await backups.current_state()).failure for backups in everyone] == [None] * 3
