"""Small blobs and ended logs in packs: they read as before, and survive crashes, damage and a full disk (P1, P9)."""

from __future__ import annotations

import asyncio
import os
import random
import sqlite3
import time
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest

from agent.store import blobs as blob_store
from agent.store import logs as log_store
from agent.store.blobs import PREFIXES, BlobStore
from agent.store.errors import BlobDamaged, BlobError, LogsError, is_full
from agent.store.logs import LogRef, LogStore
from agent.store.packs import pack_file
from agent.store.packs.blob_pack import BlobPack
from executors.base import Stream
from tests.framework.blobs import damage, grow_old, stored
from tests.framework.logs import read, texts, write, writing
from tests.framework.small_disk import fill, small_disk

pytestmark = pytest.mark.system


KEY = ("RUN", "task", 1)
LARGE = 1000


@pytest.fixture
def logs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> LogStore:
    monkeypatch.setattr(log_store, "SMALL_BYTES", LARGE)
    return LogStore(tmp_path / "logs")


@pytest.fixture
def blobs(tmp_path: Path) -> BlobStore:
    return BlobStore(tmp_path / "blobs")


async def all_ended(found: list[LogRef]) -> list[LogRef]:
    return found


def pack(logs: LogStore) -> None:
    asyncio.run(logs.pack(all_ended))


def files(root: Path) -> list[str]:
    """Return what is below a folder, beside the pack."""
    return sorted(str(path.relative_to(root)) for path in root.rglob("*") if not path.name.startswith("pack."))


def execute(path: Path, statement: str) -> list[Any]:
    with closing(sqlite3.connect(path, isolation_level=None)) as sql:
        return sql.execute(statement).fetchall()


def noise(count: int, size: int = 500) -> list[bytes]:
    return [random.Random(number).randbytes(size) for number in range(count)]


def overwrite_page(path: Path, holding: bytes) -> None:
    at = path.read_bytes().index(holding) // 4096 * 4096
    with path.open("r+b") as file:
        file.seek(at)
        file.write(b"\xff" * 4096)


def test_small_files_from_before_the_packs_move_into_them(
    blobs: BlobStore, logs: LogStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    contents = [b"small", bytes(blob_store.SMALL_BYTES + 1), b"broken"]
    with monkeypatch.context() as only_files:
        only_files.setattr(blob_store, "SMALL_BYTES", -1)
        small, large, broken = blobs.put_all(contents)
    damage(blobs.root, broken)
    write(logs, "one")
    assert list(tmp_path.rglob("pack.db")) == []
    assert (blobs.get(small), texts(read(logs, *KEY))) == (b"small", ["one"])

    pack(logs)
    for prefix in PREFIXES:
        blobs.pack_files(prefix)
    assert [blobs.path(digest).exists() for digest in (small, large, broken)] == [False, True, True]
    assert files(tmp_path / "logs") == []
    assert (blobs.get(small), texts(read(logs, *KEY))) == (b"small", ["one"])
    assert blobs.get(blobs.put(b"broken")) == b"broken"
    assert {path.stat().st_mode & 0o777 for path in tmp_path.rglob("pack.db*")} == {0o600}


@pytest.mark.parametrize("kind", [BlobStore, LogStore])
def test_a_pack_has_format_1_and_a_later_format_is_refused(
    blobs: BlobStore, logs: LogStore, tmp_path: Path, kind: Callable[[Path], object]
) -> None:
    blobs.put(b"x")
    write(logs, "x")
    pack(logs)
    root = tmp_path / ("blobs" if kind is BlobStore else "logs")
    assert execute(root / "pack.db", "PRAGMA user_version") == [(1,)]
    execute(root / "pack.db", "PRAGMA user_version = 2")
    with pytest.raises((BlobError, LogsError), match="format 2"):
        kind(root)


def test_a_packed_blob_is_read_pinned_renewed_and_swept_like_a_file(blobs: BlobStore) -> None:
    named, pinned, renewed, old, empty = blobs.put_all([b"named", b"pinned", b"renewed", b"old", b""])
    assert files(blobs.root) == ["tmp"]
    assert (blobs.get(empty), list(blobs.pieces(named)), blobs.names(old[:2])) == (b"", [b"named"], [old])
    now_ms = blobs.root.stat().st_mtime_ns // 10**6 + 500
    grow_old(blobs.root)
    blobs.pin([pinned], now_ms + 1)
    blobs.put(b"renewed")
    assert blobs.sweep({named, empty}, now_ms + 2 * blob_store.YOUNG_MS, among=[]).count == 0
    blobs.pin([pinned], now_ms + 60_000)
    assert blobs.sweep({named, empty}, now_ms + 30_000).count == 1
    assert stored(blobs.root).keys() == {named, pinned, renewed, empty}
    assert not blobs.are_recent([old])


def test_renewing_keeps_whole_blobs_from_a_sweep_and_reports_the_others(blobs: BlobStore) -> None:
    small, large, damaged, _unused = blobs.put_all([b"small", bytes(blob_store.SMALL_BYTES + 1), b"damaged", b"unused"])
    missing = blob_store.name_of(b"missing")
    damage(blobs.root, damaged)
    grow_old(blobs.root)
    assert blobs.renew([small, missing, large, damaged]) == [missing, damaged]
    blobs.sweep((), time.time_ns() // 10**6)
    assert stored(blobs.root).keys() == {small, large}


def test_a_blob_that_is_swept_between_its_check_and_its_renewal_is_stored_again_p1(
    blobs: BlobStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    renew = BlobPack.renew

    def sweep_first(pack: BlobPack, digests: list[str]) -> int:
        monkeypatch.setattr(BlobPack, "renew", renew)
        assert blobs.sweep({kept}, time.time_ns() // 10**6).count == 1
        return renew(pack, digests)

    kept, swept = blobs.put_all([b"kept", b"swept"])
    grow_old(blobs.root)
    monkeypatch.setattr(BlobPack, "renew", sweep_first)
    assert blobs.renew([kept, swept]) == []
    assert stored(blobs.root) == {kept: b"kept", swept: b"swept"}


@pytest.mark.parametrize("data", ["x'00'", "7", "(SELECT data FROM blob WHERE id = 2)"])
def test_p9_a_changed_row_is_no_blob_until_it_is_stored_again(blobs: BlobStore, data: str) -> None:
    digest, _other = blobs.put_all([b"good", b"other"])
    execute(blobs.root / "pack.db", f"UPDATE blob SET data = {data} WHERE id = 1")
    with pytest.raises(BlobDamaged):
        blobs.get(digest)
    assert blobs.get(blobs.put(b"good")) == b"good"


@pytest.mark.parametrize("number", [0, 100, 199])
def test_p9_a_damaged_page_costs_only_its_blobs_and_storing_goes_on(blobs: BlobStore, number: int) -> None:
    every = noise(200)
    digests = blobs.put_all(every)
    execute(blobs.root / "pack.db", "UPDATE blob SET id = id + 1000000")  # as after a long time
    execute(blobs.root / "pack.db", "VACUUM")
    blobs.close()
    overwrite_page(blobs.root / "pack.db", every[number])
    with pytest.raises(BlobDamaged):
        blobs.get(digests[number])
    assert blobs.get(blobs.put(every[number])) == every[number]
    blobs.repair()
    assert 192 <= sum(map(blobs.has, digests)) < 200
    blobs.pack_files(digests[number][:2])
    assert blobs.put_all(every) == digests
    assert list(blobs.root.glob("??/*")) == []
    assert [blobs.get(digest) for digest in digests] == every


def test_p9_a_pack_that_is_no_database_is_set_aside(blobs: BlobStore) -> None:
    (blobs.root / "pack.db").write_bytes(b"?" * 8192)
    blobs = BlobStore(blobs.root)
    digest = blobs.put(b"x")
    blobs.repair()
    blobs.pack_files(digest[:2])
    assert stored(blobs.root) == {digest: b"x"}
    assert (blobs.root / "pack.damaged").read_bytes() == b"?" * 8192


@pytest.mark.parametrize("size", [1, LARGE])
def test_a_packed_log_reads_as_before_with_every_filter(logs: LogStore, tmp_path: Path, size: int) -> None:
    with writing(logs, *KEY) as writer:
        for time_ns in range(1, 7):
            writer.write(Stream.STDERR if time_ns % 2 else Stream.STDOUT, b"%d" % time_ns * size + b"\n", time_ns)
    filters: list[dict[str, Any]] = [{}, {"tail": 2}, {"since_ns": 4}, {"stream": Stream.STDERR, "tail": 1}]
    before = [read(logs, *KEY, **wanted) for wanted in filters]
    pack(logs)
    assert asyncio.run(logs.folders()) == []
    assert [read(logs, *KEY, **wanted) for wanted in filters] == before
    assert [log.key for log in asyncio.run(logs.all())] == [KEY]
    assert logs.usage.inodes == (4 if size == LARGE else 0)
    write(logs, "later", attempt=2)
    logs.drop_others("RUN", "task", [2])
    assert [log.attempt for log in asyncio.run(logs.all())] == [2]
    assert not list(tmp_path.glob("logs/.large/*"))


def test_a_log_does_not_move_while_it_is_written_or_read(logs: LogStore) -> None:
    async def read_and_pack() -> None:
        async with logs.opened(KEY) as segments:
            await logs.pack(all_ended)
            assert segments == logs.directory(*KEY)

    with writing(logs, *KEY) as writer:
        pack(logs)
        writer.write(Stream.STDOUT, b"one\n", 1)
    asyncio.run(read_and_pack())
    assert (logs.directory(*KEY) / "000001.log").exists()
    pack(logs)
    assert not logs.directory(*KEY).exists()
    assert texts(read(logs, *KEY)) == ["one"]


class Killed(BaseException):
    """Ends the work at once, as a signal does."""


def test_p1_a_crash_at_any_step_of_a_move_loses_nothing(logs: LogStore, tmp_path: Path) -> None:
    steps = 0

    def deadly(call: Callable[..., None]) -> Callable[..., None]:
        def counted(*given: Any, **named: Any) -> None:
            nonlocal steps
            if (steps := steps - 1) < 0:
                raise Killed
            call(*given, **named)

        return counted

    for allowed in range(100):
        root, steps = tmp_path / str(allowed), allowed
        logs = LogStore(root)
        write(logs, "small")
        write(logs, "x" * LARGE, attempt=2)
        with pytest.MonkeyPatch.context() as patch, suppress(Killed):
            for name in ("unlink", "rmdir", "rename", "mkdir"):
                patch.setattr(os, name, deadly(getattr(os, name)))
            pack(logs)
        logs = LogStore(root)
        for _ in ("after the crash", "after the next move"):
            assert [texts(read(logs, "RUN", "task", number)) for number in (1, 2)] == [["small"], ["x" * LARGE]]
            pack(logs)
        assert (asyncio.run(logs.folders()), asyncio.run(logs.count())) == ([], 2)
        if steps >= 0:
            break
    assert 5 < allowed < 99


def test_p9_a_row_gives_its_own_output_or_none(logs: LogStore, tmp_path: Path) -> None:
    for attempt in (1, 2, 3):
        write(logs, f"attempt {attempt}", attempt=attempt)
    pack(logs)
    execute(tmp_path / "logs" / "pack.db", "UPDATE log SET data = substr(data, 1, length(data) - 1) WHERE attempt = 1")
    execute(
        tmp_path / "logs" / "pack.db",
        "UPDATE log SET data = (SELECT data FROM log WHERE attempt = 3) WHERE attempt = 2",
    )
    assert [texts(read(logs, "RUN", "task", attempt)) for attempt in (1, 2, 3)] == [[], [], ["attempt 3"]]


def test_p9_large_logs_get_their_rows_again_after_damage(logs: LogStore, tmp_path: Path) -> None:
    write(logs, "x" * LARGE)
    pack(logs)
    logs.close()
    (tmp_path / "logs" / "pack.db").write_bytes(b"?" * 8192)
    assert texts(read(logs, *KEY)) == ["x" * LARGE]
    pack(logs)
    assert [log.key for log in asyncio.run(logs.all())] == [KEY]
    assert logs.usage.inodes == 4


def test_a_full_disk_refuses_blobs_and_moves_no_log_and_both_go_on_afterwards(tmp_path: Path) -> None:
    with small_disk(tmp_path / "disk", 8) as disk:
        blobs, logs = BlobStore(disk / "blobs"), LogStore(disk / "logs")
        first = blobs.put(b"first")
        write(logs, "packed")
        pack(logs)
        write(logs, "waiting", attempt=2)
        ballast = fill(disk)
        with pytest.raises(BlobError) as refused:
            blobs.put_all(noise(20))
        assert is_full(refused.value)
        with pytest.raises(LogsError):
            pack(logs)
        for _ in ("full", "free"):
            assert blobs.get(first) == b"first"
            assert [texts(read(logs, "RUN", "task", number)) for number in (1, 2)] == [["packed"], ["waiting"]]
            ballast.unlink(missing_ok=True)
            pack(logs)
        assert all(map(blobs.has, blobs.put_all(noise(20))))
        assert files(disk / "logs") == []


def test_p12_removed_logs_give_their_space_back_on_a_disk_that_counts_as_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pack_file, "_SPARE_PAGES", 0)
    with small_disk(tmp_path / "disk", 40) as disk:
        logs = LogStore(disk / "logs")
        for attempt, data in enumerate(noise(16, 900_000), 1):
            logs.directory("RUN", "task", attempt).mkdir(parents=True)
            (logs.directory("RUN", "task", attempt) / "000001.log").write_bytes(data)
        pack(logs)
        logs.close()
        os.truncate(ballast := fill(disk), ballast.stat().st_size - 3_000_000)
        logs.remove([("RUN", "task", attempt) for attempt in range(1, 17)])
        asyncio.run(logs.tidy(0))
        assert logs.room()[0].bytes > 14_000_000


def test_p12_the_write_ahead_log_of_a_quiet_pack_stops_growing_between_sweeps(blobs: BlobStore) -> None:
    sizes = []
    for data in noise(30):
        blobs.put(data)
        blobs.sweep((), 0)
        sizes.append((blobs.root / "pack.db-wal").stat().st_size)
    assert sizes[-1] <= 2 * sizes[0]


def test_a_sweep_succeeds_on_a_disk_that_is_too_full_for_a_checkpoint(tmp_path: Path) -> None:
    with small_disk(tmp_path / "disk", 4) as disk, closing(BlobStore(disk)) as store:
        digests = store.put_all(noise(200))
        fill(disk)
        assert store.sweep(digests, 0).count == 0
        assert [store.get(digest) for digest in digests] == noise(200)
