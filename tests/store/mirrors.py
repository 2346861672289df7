"""Databases to mirror the history into, and runs for them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec import structs

from agent.store.history.history import History, HistoryRow
from agent.store.mirror.fencing import Owner, Writer
from agent.store.mirror.mirror import Mirror, open_database

TABLES = ("prime_runs", "prime_instances", "prime_attempts", "prime_fence", "prime_gaps", "prime_schema")
NOON_MS = 1_656_936_610_010  # 2022-07-04T12:10:10.010Z


class Attempt(msgspec.Struct):
    number: int
    agent: str
    state: str
    reason: str | None
    exit_code: int | None
    started_at_ms: int | None
    finished_at_ms: int | None


class Plan(msgspec.Struct):
    name: str
    kind: str


class Instance(msgspec.Struct):
    plan: Plan
    state: str
    reason: str | None
    attempts: tuple[Attempt, ...]


class Run(msgspec.Struct):
    """The fields of the run table's `Run` that the mirror reads."""

    instances: tuple[Instance, ...]


def decode(finished: HistoryRow) -> Any:
    return msgspec.msgpack.decode(finished.record, type=Run)


def ended(index: int, ordinal: int = 0, tries: int = 1, **fields: Any) -> HistoryRow:
    """A run of two instances whose task was tried `tries` times."""
    attempts = tuple(
        Attempt(n, "agent-1", "failed", "exit_code", n, NOON_MS + n, NOON_MS + n + 1) for n in range(1, tries + 1)
    )
    held = Run(
        (
            Instance(Plan("bq2bq", "task"), "success", None, attempts),
            Instance(Plan("notify", "fail"), "skipped", None, ()),
        )
    )
    finished = HistoryRow(
        index=index,
        ordinal=ordinal,
        run_id=f"RUN{index}-{ordinal}",
        project="shop",
        namespace="dwh",
        job="orders",
        origin="schedule",
        state="success",
        reason=None,
        requested_by="alice",
        scheduled_at_ms=NOON_MS,
        created_at_ms=NOON_MS + index,
        started_at_ms=None,
        finished_at_ms=NOON_MS + index + 1,
        record=msgspec.msgpack.encode(held),
    )
    return structs.replace(finished, **fields)


@pytest.fixture(params=["sqlite", "postgresql"])
def url(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    if request.param == "sqlite":
        return f"sqlite:///{tmp_path}/mirror.db"
    postgresql: str = request.getfixturevalue("postgresql_url")
    for table in TABLES:
        query(postgresql, f"DROP TABLE IF EXISTS {table}")
    return postgresql


def query(url: str, sql: str) -> list[tuple[Any, ...]]:
    """Ask the database as a reader of reports would."""
    database = open_database(url)
    with database.connection_context():
        cursor = database.execute_sql(sql)  # type: ignore[no-untyped-call]  # peewee's stubs leave it untyped
        return list(cursor.fetchall()) if cursor.description else []


def mirrored(url: str) -> list[tuple[Any, ...]]:
    return query(url, "SELECT log_index, ordinal, run_id FROM prime_runs ORDER BY log_index, ordinal")


def writer(*, cluster="c1", generation=1, generation_ms=-1, term=1) -> Writer:
    return Writer(Owner(cluster, generation_ms), generation, term)


def step_all(mirror: Mirror, history: History, *, generation: int = 1, term: int = 1, batch: int = 200) -> int:
    steps = 0
    while True:
        steps += 1
        if not mirror.step(history, writer(generation=generation, term=term), batch=batch).behind:
            return steps
