"""The tables of the mirror and their rows.

The migrations create them; the models name the columns for peewee. The statements work in both SQLite and PostgreSQL.
Times are ISO 8601 text with `Z`. PostgreSQL stores them as TIMESTAMPTZ, and SQLite's date functions read them directly.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from peewee import AutoField, BigIntegerField, CompositeKey, Field, Model, TextField

from agent.runtable.rows.model import Run as TableRun
from agent.store.history.history import HistoryRow

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


class _Time(Field):
    """A time in UTC, given in milliseconds since the epoch."""

    field_type = "TIMESTAMPTZ"

    def db_value(self, value: int | None) -> str | None:
        if value is None:
            return None
        return (_EPOCH + timedelta(milliseconds=value)).isoformat(timespec="milliseconds").replace("+00:00", "Z")


class _Text(TextField):
    """Text that every database accepts.

    PostgreSQL rejects NUL, and one such value must not stop the mirror for ever.
    """

    def db_value(self, value: str | None) -> str | None:
        return None if value is None else value.replace("\0", "\ufffd")


class Run(Model):
    """A finished run: its last end."""

    run_id = _Text(primary_key=True)
    generation = BigIntegerField()
    log_index = BigIntegerField()
    ordinal = BigIntegerField()
    project = _Text()
    namespace = _Text()
    job = _Text()
    origin = _Text()
    state = _Text()
    reason = _Text(null=True)
    requested_by = _Text()
    scheduled_at = _Time()
    created_at = _Time()
    started_at = _Time(null=True)
    finished_at = _Time()

    class Meta:
        table_name = "prime_runs"


class Instance(Model):
    """The task of a run, or a hook."""

    run_id = _Text()
    name = _Text()
    type = _Text()
    state = _Text()
    reason = _Text(null=True)

    class Meta:
        table_name = "prime_instances"
        primary_key = CompositeKey("run_id", "name")


class Attempt(Model):
    """One attempt of an instance."""

    run_id = _Text()
    instance = _Text()
    number = BigIntegerField()
    agent = _Text()
    state = _Text()
    reason = _Text(null=True)
    exit_code = BigIntegerField(null=True)
    started_at = _Time(null=True)
    finished_at = _Time(null=True)

    class Meta:
        table_name = "prime_attempts"
        primary_key = CompositeKey("run_id", "instance", "number")


class Fence(Model):
    """A single row: which generation and term may write, and the watermark up to which the database is written."""

    id = BigIntegerField(primary_key=True)
    generation = BigIntegerField()
    term = BigIntegerField()
    mark_generation = BigIntegerField()
    log_index = BigIntegerField()
    ordinal = BigIntegerField()
    gaps = BigIntegerField()

    class Meta:
        table_name = "prime_fence"


class FenceOwner(Model):
    """The columns that `OWNER_SCHEMA` adds to the fence: whose log the watermark refers to. cluster "": unknown."""

    id = BigIntegerField(primary_key=True)
    cluster = _Text()
    generation_ms = BigIntegerField()

    class Meta:
        table_name = "prime_fence"


class Gap(Model):
    """Records after (from_...) and up to (to_...) that no history had any more when the mirror reached them."""

    id = AutoField()
    generation = BigIntegerField()
    from_index = BigIntegerField()
    from_ordinal = BigIntegerField()
    to_index = BigIntegerField()
    to_ordinal = BigIntegerField()

    class Meta:
        table_name = "prime_gaps"


class Schema(Model):
    """The applied migrations."""

    version = BigIntegerField(primary_key=True)

    class Meta:
        table_name = "prime_schema"


# {id} becomes the database's own type for automatic row numbers; everything else is the same in both.
MIGRATIONS: tuple[tuple[str, ...], ...] = (
    (
        """CREATE TABLE prime_runs (
            run_id TEXT PRIMARY KEY, generation BIGINT NOT NULL, log_index BIGINT NOT NULL, ordinal BIGINT NOT NULL,
            project TEXT NOT NULL, namespace TEXT NOT NULL, job TEXT NOT NULL, origin TEXT NOT NULL,
            state TEXT NOT NULL, reason TEXT, requested_by TEXT NOT NULL, scheduled_at TIMESTAMPTZ NOT NULL,
            created_at TIMESTAMPTZ NOT NULL, started_at TIMESTAMPTZ, finished_at TIMESTAMPTZ NOT NULL)""",
        "CREATE INDEX prime_runs_by_job ON prime_runs (project, job, scheduled_at)",
        "CREATE INDEX prime_runs_by_end ON prime_runs (finished_at)",
        """CREATE TABLE prime_instances (
            run_id TEXT NOT NULL, name TEXT NOT NULL, type TEXT NOT NULL, state TEXT NOT NULL, reason TEXT,
            PRIMARY KEY (run_id, name))""",
        """CREATE TABLE prime_attempts (
            run_id TEXT NOT NULL, instance TEXT NOT NULL, number BIGINT NOT NULL, agent TEXT NOT NULL,
            state TEXT NOT NULL, reason TEXT, exit_code BIGINT, started_at TIMESTAMPTZ, finished_at TIMESTAMPTZ,
            PRIMARY KEY (run_id, instance, number))""",
        """CREATE TABLE prime_fence (
            id BIGINT PRIMARY KEY CHECK (id = 1), generation BIGINT NOT NULL, term BIGINT NOT NULL,
            mark_generation BIGINT NOT NULL, log_index BIGINT NOT NULL, ordinal BIGINT NOT NULL,
            gaps BIGINT NOT NULL)""",
        "INSERT INTO prime_fence VALUES (1, 0, 0, 0, 0, 0, 0)",
        """CREATE TABLE prime_gaps (
            id {id}, generation BIGINT NOT NULL, from_index BIGINT NOT NULL, from_ordinal BIGINT NOT NULL,
            to_index BIGINT NOT NULL, to_ordinal BIGINT NOT NULL)""",
    ),
    (
        "ALTER TABLE prime_fence ADD COLUMN cluster TEXT NOT NULL DEFAULT ''",
        "ALTER TABLE prime_fence ADD COLUMN generation_ms BIGINT NOT NULL DEFAULT -1",
    ),
)
FIRST_SCHEMA: Final = 1
OWNER_SCHEMA: Final = 2


TRIAL_WRITES: Final = (
    "UPDATE prime_fence SET term = term WHERE 1 = 0",
    "INSERT INTO prime_gaps (generation) SELECT 0 WHERE 1 = 0",
    "DELETE FROM prime_runs WHERE run_id = ''",
    "INSERT INTO prime_runs (run_id) SELECT '' WHERE 1 = 0",
    "DELETE FROM prime_instances WHERE run_id = ''",
    "INSERT INTO prime_instances (run_id) SELECT '' WHERE 1 = 0",
    "DELETE FROM prime_attempts WHERE run_id = ''",
    "INSERT INTO prime_attempts (run_id) SELECT '' WHERE 1 = 0",
)
"""Statements that need the same rights as the mirror's, and change no row."""


def run_row(generation: int, run: HistoryRow) -> dict[str, Any]:
    """Return the row of a run."""
    return _row(Run, run, generation=generation, log_index=run.index)


def instance_rows(run_id: str, content: TableRun) -> Iterable[dict[str, Any]]:
    """Yield the rows of a run's instances."""
    for instance in content.instances:
        yield _row(Instance, instance, run_id=run_id, name=instance.plan.name, type=instance.plan.kind)


def attempt_rows(run_id: str, content: TableRun) -> Iterable[dict[str, Any]]:
    """Yield the rows of a run's attempts."""
    for instance in content.instances:
        for attempt in instance.attempts:
            yield _row(Attempt, attempt, run_id=run_id, instance=instance.plan.name)


def _row(model: type[Model], source: object, **given: object) -> dict[str, Any]:
    """Return a row of a model. Columns that are not given are attributes of `source`; its times end with `_ms`."""
    return {
        name: given[name] if name in given else getattr(source, f"{name}_ms" if name.endswith("_at") else name)
        for name in model._meta.sorted_field_names  # noqa: SLF001  peewee documents it
    }
