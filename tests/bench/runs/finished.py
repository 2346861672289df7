"""An agent with many finished runs: its start, memory, snapshot and lists."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from agent.runtable.apply import apply as apply_command
from agent.runtable.rows.model import Request, Run, TableImage
from agent.runtable.table import Table, pack_run
from agent.store.history.history import History
from agent.store.identity import load_identity
from agent.store.run_records import run_of
from consensus.disk.durable_log import DurableLog
from consensus.disk.wal_identity import Identity as NodeIdentity
from consensus.messages import Entry, EntryKind, HardState, SnapshotMeta
from tests.bench.runs.measure import SETTLE_S
from tests.bench.runs.prime import Prime
from tests.bench.runs.system import SHORT, memory_mib

BATCH: Final = 1000


def with_finished(folder: Path, count: int) -> str:
    """Measure an agent whose only finished run was copied `count` times. Returns the figures."""
    prime = Prime(folder, 1)
    (member,) = prime.cluster.members
    prime.start()
    try:
        client = prime.client()
        client.wait(client.submit(SHORT, "a sample"))
        time.sleep(SETTLE_S)  # then it is in the history
        empty_mib = memory_mib([member.pid])
        prime.stop()
        snapshot_s, table_bytes = fill(member.data_dir, count)
        begin_s = time.monotonic()
        member.start()
        ready_s = time.monotonic() - begin_s
        begin_s = time.monotonic()
        member.client().get("/api/v1/runs?limit=100")
        listed_ms = 1000 * (time.monotonic() - begin_s)
        client = prime.client()
        client.wait(client.submit(SHORT, "one more"))
        return (
            f"memory {memory_mib([member.pid]):.0f} MiB ({empty_mib:.0f} with one), ready {ready_s:.1f} s after its "
            f"start, snapshot of {table_bytes / 2**20:.0f} MiB made in {snapshot_s:.2f} s, the newest 100 listed in "
            f"{listed_ms:.0f} ms"
        )
    finally:
        prime.stop()


def fill(data_dir: Path, count: int, vary: Callable[[Run], Run] = lambda run: run) -> tuple[float, int]:
    """Copy the only finished run of a stopped agent. Returns the seconds that a snapshot takes, and its size.

    vary: changes each copy.
    """
    with stored_state(data_dir) as (durable, history, rows):
        (run_id,) = rows.finished
        sample, row = history.get(run_id), rows.finished[run_id]
        assert sample is not None
        run, now_ms, records = run_of(sample), rows.time_ms, []
        for number in range(count):
            name, index = f"{number:016d}", rows.index + 1 + number
            rows.finished[name] = replace(row, index=index, finished_at_ms=now_ms)
            rows.requests[f"bench/p/{name}"] = Request(f"{number:064x}", name, now_ms + 86_400_000)
            record = pack_run(vary(replace(run, id=name)))
            records.append(replace(sample, run_id=name, index=index, ordinal=0, record=record))
        for begin in range(0, count, BATCH):
            history.append(records[begin : begin + BATCH])
        rows.index += count
        table = Table(rows)
        begin_s = time.monotonic()
        replace_state(durable, history, table)
        return time.monotonic() - begin_s, sum(len(piece) for piece in table.image())


@contextmanager
def stored_state(data_dir: Path) -> Iterator[tuple[DurableLog, History, TableImage]]:
    """Open the log and the history of a stopped agent, and provide them with the rows of its table."""
    identity = load_identity(data_dir)
    with (
        DurableLog.open(data_dir / "log", NodeIdentity(identity.cluster, identity.node, 1)) as durable,
        closing(History.open(data_dir / "history.db")) as history,
    ):
        table = Table.load(durable.read_snapshot())
        for entry in durable.storage.entries(table.rows.index + 1, durable.storage.last_index() + 1, 2**40):
            _apply(table, entry)
        yield durable, history, table.rows


def replace_state(durable: DurableLog, history: History, table: Table) -> None:
    """Replace a stopped agent's log with a snapshot of a table, which must have a later index."""
    index = table.rows.index
    history.set_covered(index)
    hard_state = durable.storage.hard_state
    meta = SnapshotMeta(index, hard_state.term, durable.snapshot_meta().conf_state)
    durable.install_snapshot(meta, HardState(hard_state.term, hard_state.vote, index), table.image())


def _apply(table: Table, entry: Entry) -> None:
    if entry.kind == EntryKind.NORMAL and entry.data:
        apply_command(table, entry.index, entry.data)
    else:
        table.rows.index = entry.index
