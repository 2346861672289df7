"""The param index never misses a run that the scan finds, and a search knows how far back it reaches."""

from __future__ import annotations

import asyncio
import random
import shutil
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest

from agent.jobspec.jobspec import ParamSpec
from agent.jobspec.param_filters import ParamFilter, matches
from agent.maintenance import param_indexing
from agent.maintenance.param_indexing import ParamIndexer
from agent.runtable.rows.audit import BY_WATCHER
from agent.runtable.rows.model import Origin, Run, RunState
from agent.runtable.runs.lifecycle import FinishedRun
from agent.runtable.table import pack_run
from agent.service.search_reach import SearchLimit, SearchReach, search_reach
from agent.store.blobs import BlobStore, name_of
from agent.store.errors import ParamIndexError
from agent.store.history import thinning
from agent.store.history.history import History, HistoryBatch, HistoryRow, RunFilter, pack
from agent.store.params import index as param_index
from agent.store.params.index import FILE, ParamIndex
from agent.store.run_records import history_row, run_of
from tests.framework.effort import effort
from tests.jobspec.random_params import draw_filter, draw_params

LOAD = RunFilter(project="p", job="load")
WATCHED: dict[str, Any] = {"origin": Origin.EVENT, "requested_by": BY_WATCHER}
SELECTIONS = [LOAD, RunFilter(job="load"), RunFilter(project="p", job_prefix="shop."), RunFilter(job="shop.eu")]
Listing = Callable[[RunFilter, int, str | None], tuple[Sequence[HistoryRow], str | None]]


class Disk:
    """An agent's history, bundles and index, with the clock and the log position of its cluster."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.blobs = BlobStore(folder / "blobs")
        self.bundles: dict[str, tuple[dict[str, ParamSpec], dict[str, Any]]] = {}
        self.withheld: dict[str, bytes] = {}
        self.log_index = 0
        self.now_ms = 1000
        self.start()

    def start(self) -> None:
        self.history = History.open(self.folder / "history.db")
        self.index = ParamIndex(self.folder / FILE, self.history, self.blobs)

    def stop(self) -> None:
        self.index.close()
        self.history.close()

    def settle(self) -> None:
        while self.index.has_work:
            self.index.step()

    def run(self, values: dict[str, Any], declared: Any = None, *, withheld: bool = False, **fields: Any) -> Run:
        """Return a new run with these params. withheld: its bundle is not on this disk yet."""
        data = msgspec.json.encode({"job": {"params": declared or {}}, "params": values})
        digest = name_of(data)
        if digest not in self.bundles and withheld:
            self.withheld[digest] = data
        elif digest not in self.bundles:
            self.blobs.put(data)
        self.bundles[digest] = declared or {}, values
        self.log_index += 1
        made = {"id": f"r{self.log_index}", "project": "p", "namespace": "n", "job": "load", "bundle": digest}
        made |= {
            "origin": Origin.MANUAL,
            "requested_by": "me",
            "via": "api",
            "state": RunState.SUCCESS,
            "instances": [],
        }
        times = dict.fromkeys(("scheduled_at_ms", "created_at_ms", "deadline_ms"), self.now_ms)
        return Run(**made | times | {"timeout_ms": 0, "queue_timeout_ms": 0} | fields)

    def ended(self, *runs: Run) -> list[HistoryRow]:
        """Return the records of runs that one command ends now."""
        self.log_index += 1
        self.now_ms += 1
        ends = [msgspec.structs.replace(run, finished_at_ms=self.now_ms) for run in runs]
        return [history_row(self.log_index, at, FinishedRun(run, pack_run(run))) for at, run in enumerate(ends)]

    def add(self, *customers: str, **fields: Any) -> None:
        for customer in customers:
            self.history.append(self.ended(self.run({"customer": customer}, **fields)))

    def deliver(self) -> None:
        self.blobs.put_all(self.withheld.values())
        self.withheld.clear()

    def candidates(self, written: str) -> list[str]:
        """Return the customers of the runs that the index offers for a filter."""
        rows = listed(partial(self.index.list, [ParamFilter.parse(written)]), LOAD, 100)
        return [self.bundles[run_of(row).bundle][1]["customer"] for row in rows]

    def reach(self, selection: RunFilter = LOAD) -> SearchReach | None:
        return search_reach(self.history, selection, self.now_ms)


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Disk]:
    disk = Disk(tmp_path)
    yield disk
    disk.stop()
    disk.blobs.close()


def listed(listing: Listing, selection: RunFilter, limit: int) -> list[HistoryRow]:
    rows: list[HistoryRow] = []
    cursor = None
    while True:
        page, cursor = listing(selection, limit, cursor)
        assert len(page) <= limit
        rows += page
        if cursor is None:
            return rows


def execute(path: Path, statement: str) -> list[Any]:
    with closing(sqlite3.connect(path, isolation_level=None)) as sql:
        return sql.execute(statement).fetchall()


class Scenario:
    """Random events in the life of a disk."""

    def __init__(self, disk: Disk, seed: int) -> None:
        self._disk = disk
        self._chance = random.Random(seed)
        self._log: list[HistoryRow] = []  # everything that the cluster has ended
        self._backup: tuple[list[HistoryRow], int] | None = None

    def _new_rows(self) -> list[HistoryRow]:
        disk, chance = self._disk, self._chance
        runs = []
        for _ in range(chance.randint(1, 5)):
            declared, values = draw_params(chance)
            fields: dict[str, Any] = {
                "id": f"r{chance.getrandbits(40)}",
                "project": chance.choice("pppq"),
                "job": chance.choice(["load", "load", "load", "shop.eu", "shop.us"]),
                "created_at_ms": disk.now_ms - chance.choice([0, 0, 0, 1, 5]),
                "state": chance.choice([RunState.SUCCESS] * 3 + [RunState.FAILED]),
            }
            if chance.random() < 0.6:
                fields |= {"origin": Origin.EVENT, "requested_by": chance.choice([BY_WATCHER] * 3 + ["webhook"])}
            runs.append(disk.run(values, declared, withheld=chance.random() < 0.1, **fields))
        rows = disk.ended(*runs)
        self._log += rows
        return rows

    def finish(self) -> None:
        self._disk.history.append(self._new_rows())

    def retry(self) -> None:
        """End a failed run again, with other params."""
        disk = self._disk
        if failed := disk.history.list(RunFilter(state="failed"), 100)[0]:
            declared, values = draw_params(self._chance)
            changed = {"bundle": disk.run(values, declared).bundle, "state": RunState.SUCCESS}
            rows = disk.ended(msgspec.structs.replace(run_of(self._chance.choice(failed)), **changed))
            self._log += rows
            disk.history.append(rows)

    def skip(self) -> None:
        """Miss some runs, as when a snapshot replaces the log."""
        held = self._disk.log_index
        self._new_rows()
        self._disk.history.note_missing(held, self._disk.log_index)
        self.finish()

    def fill(self) -> None:
        history = self._disk.history
        if history.missing:
            gap = self._chance.choice(history.missing)
            rows = [pack(row) for row in self._log if gap.after < row.position <= gap.to]
            history.fill(gap.after, HistoryBatch(rows, gap.to))

    def give_up(self) -> None:
        for gap in self._disk.history.missing[:1]:
            self._disk.history.give_up(gap.after, gap.to)

    def replay_log(self) -> None:
        """Append the newest runs again, as after a restart. Those that were thinned out come back."""
        if not self._disk.history.gaps:
            self._disk.history.append(self._log)

    def prune(self) -> None:
        self._disk.history.prune(self._disk.now_ms, self._chance.randint(3, 25))

    def thin_out(self) -> None:
        self._disk.history.thin_out(BY_WATCHER, self._disk.now_ms - 1, None, 1)

    def deliver(self) -> None:
        self._disk.deliver()
        self._disk.index.review()

    def step(self) -> None:
        self._disk.index.step()

    def settle(self) -> None:
        self._disk.settle()

    def restart(self) -> None:
        self._disk.stop()
        self._disk.start()

    def roll_back(self) -> None:
        """Run a release without the index for a while."""
        self.restart()
        for event in self._chance.choices([self.finish, self.fill, self.prune, self.thin_out, self.retry], k=3):
            event()
        self.restart()

    def back_up(self) -> None:
        self._disk.stop()
        shutil.copy(self._disk.folder / "history.db", self._disk.folder / "backup.db")
        self._backup = list(self._log), self._disk.log_index
        self._disk.start()

    def restore(self) -> None:
        """Return to the backup but keep the index. Other runs then end at the positions that it knows."""
        if self._backup is not None:
            self._disk.stop()
            shutil.copy(self._disk.folder / "backup.db", self._disk.folder / "history.db")
            self._log, self._disk.log_index = list(self._backup[0]), self._backup[1]
            self._disk.start()
            for _ in range(self._chance.randint(0, 6)):
                self.finish()

    def damage(self) -> None:
        self._disk.stop()
        path = self._disk.folder / FILE
        statements = ["UPDATE OR IGNORE entry SET key = key + 1", "UPDATE state SET timezones = ''", None]
        if (statement := self._chance.choice(statements)) is None:
            path.unlink(missing_ok=True)
        elif path.exists():
            execute(path, statement)
        self._disk.start()

    def play(self, count: int) -> None:
        events = [self.finish] * 6 + [self.settle] * 6 + [self.step, self.skip, self.fill] * 2
        events += [self.retry, self.give_up, self.replay_log, self.prune, self.thin_out, self.deliver, self.restart]
        events += [self.roll_back, self.back_up, self.restore, self.damage]
        for event in self._chance.choices(events, k=count):
            event()
            self._compare()
        self.deliver()
        self.settle()
        kept = execute(self._disk.folder / FILE, "SELECT log_index, ordinal FROM record WHERE NOT lacks_bundle")
        assert sorted(kept) == self._disk.history.positions_after((0, 0), 10**6)
        entries = execute(self._disk.folder / FILE, "SELECT DISTINCT log_index, ordinal FROM entry")
        assert set(entries) <= set(kept)

    def _compare(self) -> None:
        disk, chance = self._disk, self._chance
        selection = chance.choice(SELECTIONS)
        if chance.random() < 0.3:
            since_ms = disk.now_ms - chance.randint(0, 20)
            times = {"since_ms": since_ms, "until_ms": since_ms + chance.randint(1, 20)}
            selection = RunFilter(project="p", job="load", state=chance.choice([None, "success"]), **times)
        scanned = listed(disk.history.list, selection, 1000)
        bundles = {row.position: run_of(row).bundle for row in scanned}

        def passes(filters: list[ParamFilter], row: HistoryRow) -> bool:
            """Whether a search returns the run, or reports it as unchecked."""
            digest = bundles[row.position]
            return digest in disk.withheld or matches(filters, *disk.bundles[digest])

        for _ in range(6):
            filters = [draw_filter(chance) for _ in range(chance.choice([1, 1, 1, 2]))]
            offered = listed(partial(disk.index.list, filters), selection, chance.choice([1, 2, 50]))
            expected = [row.position for row in scanned if passes(filters, row)]
            assert [row.position for row in offered if passes(filters, row)] == expected, filters
        self._check_reach()

    def _check_reach(self) -> None:
        reach = self._disk.reach(RunFilter(job="load"))
        assert reach is not None
        present = {run.run_id for run in self._disk.history.summaries(RunFilter(job="load"), 10**6)}
        promised = {row.run_id for row in self._log if row.job == "load" and row.created_at_ms >= (reach.since_ms or 0)}
        assert promised <= present, reach


@pytest.mark.parametrize("seed", range(effort(short=4, long=300)))
def test_the_index_finds_what_the_scan_finds(disk: Disk, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, size in (("COMPARED_MAX", 7), ("CHANGED_MAX", 4), ("UNINDEXED_MAX", 12)):
        monkeypatch.setattr(param_index, name, size)
    Scenario(disk, seed).play(40)


def test_only_matching_runs_and_unindexed_ones_are_candidates(disk: Disk) -> None:
    disk.add("acme", "globex")
    assert disk.candidates("customer=acme") == ["globex", "acme"]
    disk.settle()
    disk.add("initech")
    assert disk.candidates("customer=acme") == ["initech", "acme"]
    disk.settle()
    assert disk.candidates("customer=acme") == ["acme"]
    assert {path.stat().st_mode & 0o777 for path in disk.folder.glob(f"{FILE}*")} == {0o600}


def test_a_restart_continues_the_index_without_reading_bundles(disk: Disk) -> None:
    disk.add("acme", "globex")
    disk.settle()
    disk.stop()
    disk.blobs.sweep((), 2**60, among=list(disk.bundles))
    disk.start()
    disk.settle()
    assert disk.candidates("customer=acme") == ["acme"]


@pytest.mark.parametrize("fault", ["garbage", "cut", "format", "flipped"])
def test_p9_a_file_that_cannot_be_trusted_is_rebuilt(disk: Disk, fault: str) -> None:
    disk.add("acme", "globex")
    disk.settle()
    disk.stop()
    path = disk.folder / FILE
    if fault in {"garbage", "cut"}:
        path.write_bytes(b"x" * 5000 if fault == "garbage" else path.read_bytes()[:2500])
    else:
        execute(path, "PRAGMA user_version = 99" if fault == "format" else "UPDATE entry SET key = key + 4")
    disk.start()
    disk.settle()
    assert disk.candidates("customer=acme") == ["acme"]


@pytest.mark.parametrize(
    "damage",
    [
        "UPDATE entry SET key = key + 1",
        "UPDATE entry SET created_at_ms = created_at_ms + (1 << 40)",
        "UPDATE entry SET created_at_ms = 'text'",
        "UPDATE entry SET log_index = log_index + 64",
        "UPDATE subtotal SET key = key + 1",
    ],
)
def test_p9_a_bit_that_flips_while_the_file_is_in_use_hides_no_run(disk: Disk, damage: str) -> None:
    disk.add("acme", "globex")
    disk.settle()
    execute(disk.folder / FILE, damage)
    assert disk.candidates("customer=acme") == ["globex", "acme"]  # the scan
    disk.settle()
    assert disk.candidates("customer=acme") == ["acme"]


def test_the_index_of_another_history_is_rebuilt(disk: Disk) -> None:
    disk.add("acme", "globex")
    disk.settle()
    disk.stop()
    (disk.folder / "history.db").unlink()
    disk.log_index = 0
    disk.start()
    disk.add("globex", id="another")
    disk.add("acme", id="other")
    disk.settle()
    assert disk.candidates("customer=acme") == ["acme"]


def test_p9_a_file_that_fails_while_in_use_is_replaced_and_searches_scan_meanwhile(disk: Disk) -> None:
    disk.add("acme", "globex")
    disk.settle()
    execute(disk.folder / FILE, "DROP TABLE entry")
    assert disk.candidates("customer=acme") == ["globex", "acme"]
    disk.settle()
    execute(disk.folder / FILE, "DROP TABLE entry")
    disk.add("initech")
    with pytest.raises(ParamIndexError):
        disk.settle()
    disk.settle()
    assert disk.candidates("customer=acme") == ["acme"]


def test_the_index_gives_way_on_a_full_disk_and_returns_when_there_is_room(
    disk: Disk, monkeypatch: pytest.MonkeyPatch
) -> None:
    def update(*, has_space: bool) -> None:
        asyncio.run(ParamIndexer(disk.index, disk.folder, lambda: has_space).update())

    disk.add("acme", "globex")
    update(has_space=True)
    update(has_space=False)
    with monkeypatch.context() as nearly_full:
        nearly_full.setattr(param_indexing, "ROOM_FACTOR", 10**12)
        update(has_space=True)
    assert not list(disk.folder.glob(f"{FILE}*"))
    assert disk.candidates("customer=acme") == ["globex", "acme"]
    update(has_space=True)
    assert disk.candidates("customer=acme") == ["acme"]


def test_a_run_is_a_candidate_for_everything_until_its_bundle_arrives(disk: Disk) -> None:
    indexer = ParamIndexer(disk.index, disk.folder, lambda: True)
    disk.add("acme", withheld=True)
    asyncio.run(indexer.update())
    assert disk.candidates("customer=globex") == ["acme"]
    disk.deliver()
    asyncio.run(indexer.update())
    assert (disk.candidates("customer=globex"), disk.index.has_work) == ([], False)


def test_a_search_reaches_back_to_its_since_or_to_the_latest_loss(disk: Disk) -> None:
    disk.add("a", "b", "c", "d")  # they end at 1001 to 1004
    assert disk.reach() == SearchReach()
    disk.history.prune(disk.now_ms, 2)
    assert disk.reach() == (1003, SearchLimit.RETENTION)
    assert disk.reach(RunFilter(job="load", since_ms=1004)) == (1004, SearchLimit.REQUEST)
    disk.history.note_missing(disk.log_index, disk.log_index + 1)
    disk.add("e")
    assert disk.reach() == (1006, SearchLimit.GAP)


def test_thinning_limits_only_searches_for_successful_runs_of_watchers(disk: Disk) -> None:
    disk.add("by hand")
    disk.add("a", "b", "c", "d", "e", **WATCHED)  # created at 1001 to 1005
    disk.add("f", job="shop.eu", **WATCHED)
    disk.add("g", job="other")
    assert disk.reach() == SearchReach()
    assert disk.history.thin_out(BY_WATCHER, disk.now_ms, None, 1) == 2
    assert disk.reach() == disk.reach(RunFilter(job_prefix="lo")) == (1003, SearchLimit.RETENTION)
    assert disk.reach(RunFilter(job_prefix="shop.")) == disk.reach(RunFilter(project="q", job="load")) == SearchReach()
    assert disk.reach(RunFilter(job="load", state="failed")) == disk.reach(RunFilter(job="other")) == SearchReach()


def test_thinning_during_a_rollback_is_recorded(disk: Disk) -> None:
    disk.add("a", "b", "c", **WATCHED)  # created at 1000 to 1002
    disk.stop()
    execute(disk.folder / "history.db", "DELETE FROM finished_run WHERE created_at_ms <= 1001")
    disk.start()
    assert disk.reach() == (1002, SearchLimit.RETENTION)


def test_only_thresholds_rule_out_thinning_before_an_upgrade(disk: Disk, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(thinning, "THINNED_MIN", 3)
    disk.add("a", "b", **WATCHED)  # they end at 1001 and 1002
    disk.stop()
    for statement in ("DROP TRIGGER record_thinning", "DROP TABLE thinned"):
        execute(disk.folder / "history.db", statement)
    disk.start()
    disk.now_ms += 2 * thinning.AGE_MIN_MS
    assert disk.reach() == SearchReach(), "too few runs"
    disk.add("c", "d", "e", **WATCHED)
    assert disk.reach() == SearchReach(), "too few old runs"
    disk.now_ms += 2 * thinning.AGE_MIN_MS
    assert disk.reach() == (1003, SearchLimit.RETENTION)


@pytest.mark.parametrize(("age_days", "reach"), [(0, SearchReach()), (2, (1003, SearchLimit.RETENTION))])
def test_only_an_old_gap_can_be_filled_with_holes(
    disk: Disk, monkeypatch: pytest.MonkeyPatch, age_days: int, reach: SearchReach
) -> None:
    monkeypatch.setattr(thinning, "THINNED_MIN", 2)
    rows = [pack(row) for _ in range(4) for row in disk.ended(disk.run({}, **WATCHED))]  # created at 1000 to 1003
    disk.history.note_missing(0, disk.log_index)
    (gap,) = disk.history.missing
    disk.history.fill(gap.after, HistoryBatch(rows, gap.to), disk.now_ms + age_days * thinning.AGE_MIN_MS)
    disk.now_ms += 3 * thinning.AGE_MIN_MS
    assert disk.reach() == reach
