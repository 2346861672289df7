"""The index of what finished runs name, beside the history itself, whatever happens to that."""

from __future__ import annotations

import hashlib
import random
import sqlite3
from collections.abc import Collection, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from agent.store import finished_blobs
from agent.store.blobs import BlobStore
from agent.store.errors import BlobError
from agent.store.finished_blobs import FinishedBlobs, Root
from agent.store.history.history import START, History, HistoryRow
from tests.store.history_rows import ended

LAST = 40  # of the log
Names = set[str]


def name(*parts: object) -> str:
    return hashlib.sha256(repr(parts).encode()).hexdigest()


def roots_of(row: HistoryRow) -> Iterable[Root]:
    """A bundle that several runs have, and a manifest of its own."""
    return ("bundle", name("bundle", row.index % 5)), ("manifest", name("manifest", row.position))


def within(root: Root) -> Names:
    return {name("asset", root)}


def named_by(rows: Iterable[HistoryRow]) -> Names:
    return {one for row in rows for root in roots_of(row) for one in (root[1], *within(root))}


def opened(history: History, folder: Path) -> FinishedBlobs:
    return FinishedBlobs(history, BlobStore(folder / "blobs"), roots_of)


class Blobs:
    """Reads roots, and counts them. lost: those that are not here."""

    def __init__(self) -> None:
        self.lost: set[Root] = set()
        self.read: list[Root] = []

    def look(self, root: Root) -> tuple[Collection[str], bool]:
        self.read.append(root)
        return ((), False) if root in self.lost else (within(root), True)


@contextmanager
def histories() -> Iterator[tuple[Path, History, History]]:
    """A folder, the history of an agent, and that of another one that has everything."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory()))
        own, other = (History.open(folder / f"{one}.db") for one in ("own", "other"))
        stack.callback(own.close)
        stack.callback(other.close)
        other.append([ended(index, ordinal) for index in range(1, LAST + 1) for ordinal in (0, 1)])
        yield folder, own, other


@pytest.mark.system
@settings(max_examples=40, deadline=None)
@given(
    st.lists(st.sampled_from(["end", "end", "miss", "fill", "fill", "prune", "read", "restart"]), max_size=40),
)
def test_p4_whatever_is_missed_filled_and_pruned_every_blob_that_is_named_is_known(steps: list[str]) -> None:
    with histories() as (folder, history, other):
        names, blobs, index = opened(history, folder), Blobs(), 0
        for step in [*steps, "read"]:
            if step == "end" and index < LAST:
                index += 1
                history.append([ended(index, 0), ended(index, 1)])
            elif step == "miss" and index + 3 <= LAST:
                history.note_missing(index, index + 3)
                index += 3
            elif step == "fill" and history.missing:
                hole = history.missing[0]
                history.fill(hole.after, other.part(hole.after, hole.to[0], bytes_max=700))
            elif step == "prune":
                rows = history.after(*START, 3)
                history.prune(rows[-1].finished_at_ms if rows else 0, 0)
            elif step == "restart":
                names.close()
                names = opened(history, folder)
            elif step == "read":
                names.read(blobs.look)
                there = named_by(history.after(*START, 10 * LAST))
                assert all(one in names for one in sorted(there))
                begin = history.pruned()[0]  # what this command ended is kept until all of it is pruned, and more
                gone, last = (
                    named_by(row for row in other.after(*START, 10 * LAST) if row.index in indexes)
                    for indexes in (range(begin), (begin,))
                )
                assert not any(one in names for one in sorted(gone - last - there))
                assert there <= names.compare()[0] <= there | last  # the store is empty
        names.close()
        assert [one.name for one in folder.rglob("named*")] == ["named.db"]


def test_a_run_is_read_once_and_a_few_old_ones_again_each_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(finished_blobs, "AGAIN", 4)
    with histories() as (folder, history, _other):
        history.append([ended(index) for index in range(1, 31)])
        names, blobs = opened(history, folder), Blobs()
        reads = []
        for new in ([], [], [ended(31)], [ended(32)]):
            history.append(new)
            before = len(blobs.read)
            names.read(blobs.look)
            reads.append((len(blobs.read) - before) // 2)
        assert reads == [30 + 4, 4, 4 + 1, 4 + 1]


def test_what_a_blob_names_that_is_not_here_is_read_as_soon_as_it_is() -> None:
    with histories() as (folder, history, _other):
        history.append([ended(1)])
        names, blobs = opened(history, folder), Blobs()
        (bundle, _manifest) = roots_of(history.after(*START, 1)[0])
        blobs.lost = {bundle}
        names.read(blobs.look)
        (asset,) = within(bundle)
        assert (bundle[1] in names, asset in names) == (True, False)
        blobs.lost = set()
        names.read(blobs.look)
        assert asset in names


def test_a_restart_continues_the_index_but_reads_again_what_was_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(finished_blobs, "AGAIN", 0)
    with histories() as (folder, history, _other):
        history.append([ended(index) for index in range(1, 31)])
        reads = []
        for lost in ({("manifest", name("manifest", (28, 0)))}, set(), set()):
            names, blobs = opened(history, folder), Blobs()
            blobs.lost = lost
            names.read(blobs.look)
            names.close()
            reads.append(len(blobs.read) // 2)
        assert reads == [30, 3, 0]


@pytest.mark.parametrize("fault", ["older history", "other history", "damage", "format"])
def test_p9_an_index_that_cannot_be_trusted_is_begun_anew(fault: str) -> None:
    with histories() as (folder, history, other):
        history.append(
            [ended(index) for index in range(1, 4)] + [ended(4, run_id="another")] * (fault == "other history")
        )
        if fault == "older history":
            history.prune(2**60, 0)
        names = opened(history, folder)
        names.read(Blobs().look)
        names.close()
        path = folder / "blobs" / "named.db"
        if fault == "damage":
            path.write_bytes(b"?" * 8192)
            with pytest.raises(BlobError):
                opened(other, folder)
        elif fault == "format":
            with closing(sqlite3.connect(path)) as sql:
                sql.execute(f"PRAGMA user_version = {finished_blobs.FORMAT + 1}")
        names = opened(other, folder)
        names.read(Blobs().look)
        assert all(one in names for one in named_by(other.after(*START, 10 * LAST)))


def test_each_sweep_compares_another_part_of_the_blobs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(finished_blobs, "COMPARED", 100)
    with histories() as (folder, history, _other):
        store = BlobStore(folder / "blobs")
        every = set(store.put_all(b"%d" % number for number in range(400)))
        names = FinishedBlobs(history, store, roots_of)
        parts = [names.compare()[1] for _ in range(4)]
        assert all(100 <= len(part) < 120 for part in parts)
        assert Names().union(*parts) == every


def test_p12_the_limit_of_the_history_counts_the_blobs_that_only_it_keeps() -> None:
    with histories() as (folder, history, _other):
        store = BlobStore(folder / "blobs")
        digests = store.put_all(random.Random(number).randbytes(100_000) for number in range(11))
        history.append([ended(index) for index in range(1, 11)])
        names = FinishedBlobs(history, store, lambda row: [("outputs", digests[row.index]), ("outputs", digests[0])])
        names.read(lambda _root: ((), True))
        assert history.prune(0, max_bytes=600_000) == 0
        assert history.prune(0, max_bytes=600_000, blob_bytes=names.bytes_from({digests[0]})) == 5
        names.read(lambda _root: ((), True))
        assert set(names.expired()) == set(digests[1:5])  # the command at 5 may have ended more runs
        names.forget(names.expired())
        assert names.expired() == []


def test_p12_the_write_ahead_log_does_not_grow_with_each_sweep() -> None:
    with histories() as (folder, history, _other):
        names, sizes = opened(history, folder), []
        for index in range(1, 31):
            history.append([ended(index)])
            names.read(Blobs().look)
            sizes.append((folder / "blobs" / "named.db-wal").stat().st_size)
        assert sizes[-1] <= 2 * sizes[0]
