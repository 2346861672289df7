"""The command that stores the ledger of a dbt job (docs/design/reads.md). It is a handler of `apply.py`."""

from __future__ import annotations

from hashlib import sha256

from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.handlers.catalog import record_change
from agent.runtable.rows.tick_rows import LEDGER_BYTES_MAX
from agent.runtable.table import Table
from agent.runtable.ticks import stale_ticks


def version_of(ledger: bytes) -> bytes:
    """Return how a command names the ledger that it replaces."""
    return sha256(ledger).digest()


def put(table: Table, cmd: c.PutLedger) -> str:
    """Replace a ledger if it is still the expected one. A full table takes it too, because a run depends on it."""
    record = table.rows.records.get(cmd.key)
    if record is None:
        return "unknown_job"
    if len(cmd.ledger) > LEDGER_BYTES_MAX:
        return "invalid"
    if cmd.replaces != version_of(record.ledger):
        return "stale"
    table.put_record(cmd.key, replace(record, ledger=cmd.ledger))
    if cmd.restated:
        stale_ticks.restated(table, cmd.key, cmd.restated)
    record_change(table, cmd.by, cmd.what)
    return "ok"
