"""What an attempt sends to its agent beside the outputs: the compiled SQL, and the actual columns of its models."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from threading import Event
from typing import Any, Final

from prime._contract import VALUE_ROOM
from prime._dbt_contract import COLUMNS_MAX, REPORT_BYTES_MAX, REPORT_MARK, SQL_BYTES_MAX

from ..reporting import job_folder
from .results import Result

UPLOAD_S: Final = 20.0


class TableStats:
    """The columns and the counted rows of built models, for `TABLE_STATS`. errors: why some are missing. All by id."""

    def __init__(self) -> None:
        self._counts_incremental = os.environ.get("INCREMENTAL") in ("show", "repair", "refresh")
        self.total_rows: dict[str, int] = {}  # of the tables to which a build only adds
        self.columns: dict[str, list[dict[str, str]]] = {}
        self.rows: dict[str, int] = {}
        self.errors: dict[str, str] = {}

    def read(self, built: Sequence[Result], manifest: Any, stop: Event) -> None:
        """Ask the database, with as many connections as dbt has used."""
        from dbt.adapters.factory import get_adapter_by_type

        adapter = get_adapter_by_type(manifest.metadata.adapter_type)
        todo = iter(built)

        def work() -> None:
            for one in todo:
                if stop.is_set():
                    break
                try:
                    adapter.acquire_connection("prime")
                    self._read(adapter, manifest.nodes[one.node], has_rows=one.rows is not None)
                except Exception as error:  # each adapter has its own
                    self.errors[one.node] = " ".join(str(error).split())
                    adapter.release_connection()  # its transaction may be aborted
            adapter.release_connection()

        with ThreadPoolExecutor(adapter.config.threads) as pool:
            workers = [pool.submit(copy_context().run, work) for _ in built[: adapter.config.threads]]
        self.errors.update(("a connection", str(error)) for one in workers if (error := one.exception()))

    def _read(self, adapter: Any, node: Any, *, has_rows: bool) -> None:
        relation = adapter.Relation.create_from(adapter.config, node)
        columns = adapter.get_columns_in_relation(relation)[: COLUMNS_MAX + 1]
        self.columns[node.unique_id] = [{"name": str(one.name), "type": str(one.dtype)} for one in columns]
        if (counts := self.counts_for(node.config.materialized, has_rows=has_rows)) is not None:
            counts[node.unique_id] = _count(adapter, relation)

    def counts_for(self, kind: str, *, has_rows: bool) -> dict[str, int] | None:
        """Return where the row count of a model with this materialization belongs, None if it is not counted."""
        if kind == "table" and not has_rows:
            return self.rows
        if kind in ("incremental", "snapshot") and self._counts_incremental:
            return self.total_rows
        return None


def _count(adapter: Any, relation: Any) -> int:
    counted = adapter.execute(f"select count(*) from {relation}", fetch=True)[1]  # noqa: S608  dbt quotes it
    return int(counted[0][0])


def compiled_sql(results: Sequence[Result], code_of: Callable[[str], str | None]) -> dict[str, str]:
    """Return the SQL of the models that have run and of the tests that have found rows, the failed nodes first.

    A long text keeps more than the agent stores, so that the agent finds a secret at its cut.
    """
    wanted = (one for one in results if one.failed or one.failures or (one.done and one.is_table))
    ids = (one.node for one in sorted(wanted, key=lambda one: not one.failed))
    texts = {node: code_of(node) for node in ids}
    return {node: text.strip()[: 2 * SQL_BYTES_MAX] for node, text in texts.items() if text}


def report_of(sql: Mapping[str, str], columns: Mapping[str, object], results: object) -> tuple[bytes, int]:
    """Return the file for the agent, and the number of nodes beyond its limit.

    results: that output, if the outputs have no room for it. Otherwise None.
    """
    head = REPORT_MARK + json.dumps(results).encode() + b"\n"
    ids = {**sql, **columns}
    nodes = ({"id": one, "sql": sql.get(one, ""), "columns": columns.get(one, [])} for one in ids)
    lines = [*_within((json.dumps(one).encode() + b"\n" for one in nodes), REPORT_BYTES_MAX - len(head))]
    return b"".join((head, *lines)), len(ids) - len(lines)


def _within(lines: Iterable[bytes], room: int) -> Iterator[bytes]:
    for line in lines:
        if (room := room - len(line)) < 0:
            return
        yield line


def leave(report: bytes) -> None:
    """Leave the file in `out/`, or send it there from a pod. Raises OSError."""
    if VALUE_ROOM not in os.environ:
        (path := job_folder("out") / "value").write_bytes(report)
        path.chmod(0o644)
        return
    from http.client import HTTPException
    from urllib.request import ProxyHandler, Request, build_opener

    if not (agent := os.environ.get("OPTIMUS_HOST")):
        raise OSError("pods cannot reach the agents; start the agents with --kubernetes-callback-host")
    request = Request(f"{agent}/value", report, method="PUT")  # noqa: S310  the agent has set it
    try:
        build_opener(ProxyHandler({})).open(request, timeout=UPLOAD_S).close()
    except HTTPException as error:
        raise OSError(repr(error)) from None
