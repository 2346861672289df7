"""The command that records the mark of a kept folder (docs/design/dags.md). It is a handler of `apply.py`."""

from __future__ import annotations

from agent.runtable import commands as c
from agent.runtable.handlers.catalog import record_change
from agent.runtable.rows.kept_rows import KEPT_MAX
from agent.runtable.table import Table


def set_folder(table: Table, cmd: c.SetKeptFolder) -> str:
    """Replace the row of a folder if it still has the expected mark. So only one of several first uses counts."""
    rows = table.rows
    old = table.rows.kept.get(cmd.key)
    if cmd.key.partition("/")[0] not in rows.projects:
        return "unknown_project"
    if cmd.before != (old.mark if old is not None else ""):
        return "stale"
    if old is None and len(rows.kept) >= KEPT_MAX:
        return "table_full"
    rows.kept[cmd.key] = cmd.folder
    record_change(table, cmd.by, f"move keep/{cmd.key} to {cmd.folder.agent or 'a volume'}")
    return "ok"
