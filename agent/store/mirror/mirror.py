"""The mirror: finished runs in a database of the operator, for reports and dashboards (P5).

prime never reads it to decide anything. The only writer follows its own history from the watermark in the database. One
transaction takes the fence, reads the watermark, writes rows and moves the watermark. So a crash neither loses nor
duplicates a row, and the database refuses a deposed writer. A database that went back in time (a restored backup, an
empty one) is filled again from the history.

It supports SQLite and PostgreSQL, through peewee, by URL: `sqlite:///relative/path`, `sqlite:////absolute/path`,
`postgresql://user:password@host:5432/name?sslmode=require` (any URI that libpq accepts). PostgreSQL needs a driver,
`pip install 'psycopg[binary]'`. The tables are in `tables.py`.

All statements run in transactions and nothing depends on the session, so a pooler such as PgBouncer can be used.
"""

from __future__ import annotations

import asyncio
import logging
import os
import re
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final
from urllib.parse import parse_qs, urlsplit

from peewee import (
    Database,
    DataError,
    Model,
    PeeweeException,
    PostgresqlDatabase,
    ProgrammingError,
    SqliteDatabase,
    chunked,
)

from agent.runtable.rows.model import Run
from agent.store.errors import HistoryError, MirrorError
from agent.store.history.history import START, History, HistoryGap, HistoryRow, Position
from agent.store.mirror import tables
from agent.store.mirror.fencing import Claim, FencedOut, Fencing, Writer
from agent.store.mirror.rows import MirrorStatus
from executors.exit_waiters import pause

__all__ = [
    "FencedOut",
    "Mirror",
    "MirrorStatus",
    "Progress",
    "open_database",
    "run",
]

log = logging.getLogger(__name__)

_INSERT_ROWS: Final = 500  # SQLite binds at most 32,766 values per statement
_BUSY_S: Final = 10
# An unreachable database must not block the mirror's thread for long, nor an unreachable writer the fence.
_POSTGRESQL_LIMITS: Final = {
    "connect_timeout": "10",
    "tcp_user_timeout": "30000",
    "keepalives_idle": "10",
    "keepalives_interval": "5",
    "keepalives_count": "4",
    "application_name": "prime",
}
# PgBouncer rejects these as `options` at the start of a connection. In transaction mode, a `SET` without `LOCAL` would
# stay with a connection that its next client uses.
_TRANSACTION_LIMITS: Final = """
SET LOCAL statement_timeout = '60s'; SET LOCAL lock_timeout = '10s';
SET LOCAL idle_in_transaction_session_timeout = '30s'
"""


@dataclass(frozen=True, slots=True)
class Progress:
    """The result of one step.

    mirrored: records written. behind: waiting records, counted up to a limit. missing: a gap that the history must fill
    first; None: no gap.
    """

    mirrored: int
    behind: int
    missing: HistoryGap | None = None


class _Sqlite(SqliteDatabase):
    """A SQLite file that is created for its owner alone. SQLite gives its other files the same mode."""

    def _connect(self) -> Any:
        with suppress(OSError):  # it exists, or SQLite reports the error
            os.close(os.open(self.database, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600))
        return super()._connect()  # type: ignore[misc]  # peewee's stubs lack it


class _Postgresql(PostgresqlDatabase):
    """A PostgreSQL database with limits for every transaction."""

    def begin(self, isolation_level: Any = None) -> None:
        super().begin(isolation_level)
        self.execute_sql(_TRANSACTION_LIMITS)  # type: ignore[no-untyped-call]


def open_database(url: str) -> Database:
    """Return the peewee database for `url`, not connected yet.

    Raises MirrorError for an unsupported URL and for a missing driver.
    """
    try:
        parts = urlsplit(url)
    except ValueError as error:
        # The error may repeat the password.
        raise MirrorError(f"cannot parse the database URL; {_URLS}; {_ENCODE}") from error
    if parts.scheme == "sqlite":
        path = parts.path[1:]
        if parts.netloc or not path or path == ":memory:":
            raise MirrorError(f"database {_redacted(url)}: a SQLite URL must name a file; {_URLS}")
        return _Sqlite(path, pragmas={"journal_mode": "wal", "synchronous": "full"}, timeout=_BUSY_S)
    if parts.scheme in ("postgres", "postgresql"):
        if find_spec("psycopg") is None:
            raise MirrorError(f"database {_redacted(url)} needs a driver: pip install 'psycopg[binary]'")
        given = parse_qs(parts.query)
        limits: dict[str, Any] = {name: value for name, value in _POSTGRESQL_LIMITS.items() if name not in given}
        dsn = "postgresql" + url[len(parts.scheme) :]
        kind = PostgresqlDatabase if "options" in given else _Postgresql  # they have the operator's own limits
        # The default is the database's encoding, and with SQL_ASCII psycopg returns bytes for all text.
        return kind(dsn, prefer_psycopg3=True, prepare_threshold=None, client_encoding="utf8", **limits)
    raise MirrorError(f"database {_redacted(url)}: the mirror supports only SQLite and PostgreSQL; {_URLS}")


_URLS = "use sqlite:////absolute/path, sqlite:///relative/path or postgresql://user:password@host:5432/name"


_ENCODE = "percent-encode special characters in the username and password"


def _redacted(url: str) -> str:
    """Return `url` without parts that may be secret: everything before the host, and the parameters."""
    scheme, _, rest = url.partition("://")
    place = _CREDENTIALS.sub("", rest)
    return f"{scheme}://" + ("..." if "@" in place else place.partition("?")[0])


_CREDENTIALS: Final = re.compile(r"^[^@/]*@")  # libpq finds the end of the credentials in the same way


def _may_reveal_password(url: str) -> bool:
    """Whether a driver may misread a part of the password as something else and show it in an error."""
    if "@" in _CREDENTIALS.sub("", url.partition("://")[2]):
        return True
    if not url.startswith("postgres"):
        return False
    from psycopg import Error
    from psycopg.conninfo import conninfo_to_dict

    try:
        conninfo_to_dict(url)
    except Error:
        return True
    return False


class Mirror:
    """A writer of the history into a database. Call `step` from one thread at a time.

    url: see the module. decode: returns the content of a record; it must not raise for records of this prime.
    """

    def __init__(self, url: str, decode: Callable[[HistoryRow], Run]) -> None:
        self._database = open_database(url)
        self._decode = decode
        self.name = _redacted(url)
        self._may_reveal_password = _may_reveal_password(url)
        self._status = MirrorStatus(None, None, None)
        self._may_alter = True

    def status(self) -> MirrorStatus:
        """Return the state of the mirror, without access to the database."""
        return self._status

    def step(self, history: History, writer: Writer, *, batch: int = 200) -> Progress:
        """Write at most `batch` records of `history` into the database, in one transaction.

        Each step has its own connection, so that a database that was replaced in between is recognized.

        Raises FencedOut, HistoryError, and MirrorError: unreachable, owned by another cluster, ahead of the history, or
        a record that cannot be decoded. In that case nothing was written.
        """
        try:
            with self._database.connection_context():
                schema = self._migrate(tables.FIRST_SCHEMA)
                with self._exclusive():  # a rejected writer must not migrate the database of an older cluster
                    if schema < tables.OWNER_SCHEMA:
                        schema = self._add_owner()
                    claim = Fencing(self._database, writer, schema).claim(history)
                    mark, progress = self._write_batch(history, claim, batch)
        except (MirrorError, HistoryError) as error:
            self._failed(str(error))
            raise
        except (PeeweeException, OverflowError) as error:  # OverflowError: a time after the year 9999
            raise self._failed(f"{self._text(error)}; trying again") from error
        except Exception as error:  # a driver's error; a failing mirror must not end the agent (P5)
            raise self._failed(f"{type(error).__name__}: {self._text(error)}; trying again") from error
        missing = None if progress.missing is None else _waiting_for(progress.missing)
        self._status = MirrorStatus(mark, progress.behind, missing)
        return progress

    def read_watermark(self, writer: Writer) -> None:
        """Update `status` with the database's watermark, for an agent that does not write the database.

        All agents must keep records that the database lacks, as any may lead next (P5). Raises MirrorError.
        """
        try:
            with self._database.connection_context(), self._database.atomic():
                schema = self._version()
                watermark = Fencing(self._database, writer, schema).watermark() if schema else START
        except Exception as error:  # as in `step`
            raise self._failed(self._text(error)) from error
        self._status = MirrorStatus(watermark, None, None)

    def check(self) -> None:
        """Try the migrations and each kind of write in a transaction that is rolled back. Raises MirrorError.

        Use this object for nothing else afterwards.
        """
        if self._is_sqlite:
            path = Path(self._database.database).absolute()
            if not os.access(path.parent, os.W_OK | os.X_OK):
                raise self._failed(f"the folder {path.parent} is missing, or this user cannot write to it")
            if not path.exists():
                return
            self._database = SqliteDatabase(str(path), timeout=_BUSY_S)  # the pragmas would change the file
        try:
            with self._database.connection_context(), self._exclusive() as transaction:
                self._migrate(len(tables.MIGRATIONS))
                for statement in tables.TRIAL_WRITES:
                    self._execute(statement)
                transaction.rollback()
        except Exception as error:  # as in `step`
            raise self._failed(self._text(error)) from error

    def _text(self, error: Exception) -> str:
        """Return a driver's message on one line."""
        if self._may_reveal_password and not isinstance(error, MirrorError):
            return f"{type(error).__name__}: check the parameters in its URL, and {_ENCODE}"
        return " ".join(str(error).split())

    def _failed(self, message: str) -> MirrorError:
        """Record an error. The database's name is added to a message without it."""
        text = message if self.name in message else f"database {self.name}: {message}"
        self._status = MirrorStatus(self._status.watermark, self._status.behind, text)
        return MirrorError(text)

    def _exclusive(self) -> Any:
        """Return a write transaction. SQLite needs to know that at its start, because a later lock upgrade may fail."""
        return self._database.atomic("IMMEDIATE") if self._is_sqlite else self._database.atomic()

    @property
    def _is_sqlite(self) -> bool:
        return isinstance(self._database, SqliteDatabase)

    def _add_owner(self) -> int:
        """Add the owner's columns, unless this role may only change rows. Returns the schema's version."""
        if self._may_alter:
            try:
                return self._migrate(tables.OWNER_SCHEMA)
            except ProgrammingError as error:
                self._may_alter = False
                log.warning(
                    "the database cannot be migrated, so the mirror may skip runs after a restore; "
                    "make this role the owner of the prime_ tables, and restart the agent",
                    extra={"database": self.name, "error": self._text(error)},
                )
        return tables.FIRST_SCHEMA

    def _migrate(self, wanted: int) -> int:
        """Bring the schema to at least this version, and return the version that it has."""
        database = self._database
        found = self._version()
        if found is None:
            with self._exclusive():
                self._execute("CREATE TABLE IF NOT EXISTS prime_schema (version BIGINT PRIMARY KEY)")
            found = self._version() or 0
        if found > len(tables.MIGRATIONS):
            raise MirrorError(
                f"database {self.name} has schema {found}, but this release supports {len(tables.MIGRATIONS)}; "
                "upgrade this agent"
            )
        number = "INTEGER PRIMARY KEY" if self._is_sqlite else "BIGSERIAL PRIMARY KEY"
        for version in range(found + 1, wanted + 1):
            with self._exclusive():
                for statement in tables.MIGRATIONS[version - 1]:
                    self._execute(statement.replace("{id}", number))
                tables.Schema.insert(version=version).execute(database)
        return max(found, wanted)

    def _version(self) -> int | None:
        """Return the schema's version. None: the database has no table of prime."""
        with self._database.atomic():
            if not self._database.table_exists("prime_schema"):
                return None
            rows = tables.Schema.select(tables.Schema.version).tuples().execute(self._database)
            return max((version for (version,) in rows), default=0)

    def _execute(self, statement: str, *values: str) -> None:
        self._database.execute_sql(statement, values)  # type: ignore[no-untyped-call]  # untyped in peewee's stubs

    def _write_batch(self, history: History, claim: Claim, batch: int) -> tuple[Position, Progress]:
        generation, start, copied = claim
        tail = history.tail(start, batch)
        if start > tail.end:
            raise MirrorError(
                f"database {self.name} is at {start}, this agent's history ends at {tail.end}: the database belongs to "
                "another cluster, or the history was lost; the mirror continues when the history has passed it"
            )
        self._write_rows(generation, tail.runs)
        mark = max(tail.runs[-1].position if tail.runs else start, tail.pruned)
        if copied < tail.pruned:
            self._record_gap(generation, copied, tail.pruned)
        for gap in tail.lost:
            if gap.after <= mark:
                self._record_gap(generation, max(gap.after, start), gap.to)
                mark = max(mark, gap.to)
        tables.Fence.update(mark_generation=generation, log_index=mark[0], ordinal=mark[1]).execute(self._database)
        return mark, Progress(len(tail.runs), tail.behind - len(tail.runs), tail.missing)

    def _record_gap(self, generation: int, start: Position, end: Position) -> None:
        fields = {"database": self.name, "after": start, "up_to": end}
        log.warning("the database lacks finished runs that no agent has any more", extra=fields)
        gap = tables.Gap.insert(
            generation=generation, from_index=start[0], from_ordinal=start[1], to_index=end[0], to_ordinal=end[1]
        )
        gap.execute(self._database)
        tables.Fence.update(gaps=tables.Fence.gaps + 1).execute(self._database)

    def _write_rows(self, generation: int, runs: Sequence[HistoryRow]) -> None:
        """Replace the rows of these runs, except for runs of which the database has this end or a later one."""
        # In the log's order, so the last end of a run remains. Tests leave nothing.
        latest = {run.run_id: run for run in runs if run.origin != "test"}
        if not latest:
            return
        columns = (tables.Run.run_id, tables.Run.generation, tables.Run.log_index, tables.Run.ordinal)
        present = (
            tables.Run.select(*columns).where(tables.Run.run_id.in_(list(latest))).tuples().execute(self._database)
        )
        for run_id, *position in present:
            if tuple(position) >= (generation, *latest[run_id].position):
                del latest[run_id]
        for model in (tables.Run, tables.Instance, tables.Attempt):
            model.delete().where(model.run_id.in_(list(latest))).execute(self._database)
        decoded = [(run, self._decoded(run)) for run in latest.values()]
        self._insert(tables.Run, (tables.run_row(generation, run) for run in latest.values()))
        self._insert(
            tables.Instance, (row for run, content in decoded for row in tables.instance_rows(run.run_id, content))
        )
        self._insert(
            tables.Attempt, (row for run, content in decoded for row in tables.attempt_rows(run.run_id, content))
        )

    def _insert(self, model: type[Model], rows: Iterable[dict[str, Any]]) -> None:
        for batch in chunked(rows, _INSERT_ROWS):
            model.insert_many(self._storable(batch)).execute(self._database)

    def _storable(self, rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Return rows with an escape for each character that the database's encoding lacks.

        One such character must not stop the mirror for ever (P5).
        """
        texts = (value for row in rows for value in row.values() if isinstance(value, str) and not value.isascii())
        characters = {character for text in texts for character in text if not character.isascii()}
        if not characters or self._can_store("".join(characters)):
            return rows
        escapes = {
            ord(character): character.encode("ascii", "backslashreplace").decode()
            for character in characters
            if not self._can_store(character)
        }
        return [
            {name: value.translate(escapes) if isinstance(value, str) else value for name, value in row.items()}
            for row in rows
        ]

    def _can_store(self, text: str) -> bool:
        """Return whether the database accepts a text. It is asked, because Python's codecs differ from its own."""
        try:
            with self._database.atomic():  # a savepoint, so that the transaction survives the error
                self._execute(f"SELECT CAST({self._database.param} AS TEXT)", text)
        except DataError:
            return False
        return True

    def _decoded(self, run: HistoryRow) -> Run:
        try:
            return self._decode(run)
        except Exception as error:
            raise MirrorError(
                f"database {self.name}: cannot decode the record of run {run.run_id} at {run.position} ({error!r}): "
                "the mirror continues when it can be decoded"
            ) from error


def _waiting_for(gap: HistoryGap) -> str:
    return f"waiting to fetch the finished runs after {gap.after} up to {gap.to} from other agents"


async def run(
    mirror: Mirror,
    history: History,
    wake: asyncio.Event,
    writer: Callable[[], Writer],
    *,
    batch: int = 200,
    idle_s: float = 60.0,
    backoff_first_s: float = 1.0,
    backoff_max_s: float = 60.0,
) -> None:
    """Keep the database up to date with the history, in a separate thread, until cancelled or fenced out.

    Args:
        wake: set after each append to the history.
        writer: called before each step, because the feature level can rise within a term.
        idle_s: how often to check the database without that, so that a restored or emptied one is filled again.
        backoff_first_s, backoff_max_s: wait after an error, doubled each time up to the maximum. Nothing is held in
            memory meanwhile (P5, P12).

    Returns when a later writer has taken over. When cancelled, it first completes the current step.
    """
    thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="mirror")
    backoff_s = backoff_first_s
    working = None
    missing: HistoryGap | None = None
    try:
        while True:
            wake.clear()  # before the step: appends during it are seen by the next one
            step = partial(mirror.step, history, writer(), batch=batch)
            try:
                progress = await asyncio.get_running_loop().run_in_executor(thread, step)
            except FencedOut as error:
                log.warning(
                    "another agent now writes the database", extra={"database": mirror.name, "error": str(error)}
                )
                return
            except (MirrorError, HistoryError) as error:
                if working is not False:
                    log.warning(
                        "the database cannot be written; trying again",
                        extra={"database": mirror.name, "error": str(error)},
                    )
                working = False
                await asyncio.sleep(backoff_s)
                backoff_s = min(backoff_s * 2, backoff_max_s)
                continue
            if not working:
                log.info("writing to the database", extra={"database": mirror.name, "behind": progress.behind})
            if progress.missing != missing and progress.missing is not None:
                reason = _waiting_for(progress.missing)
                log.warning("the mirror waits for missing runs", extra={"database": mirror.name, "error": reason})
            backoff_s = backoff_first_s
            working = True
            missing = progress.missing
            if progress.missing is not None or not progress.behind:
                await pause(wake, idle_s)
    finally:
        await asyncio.to_thread(thread.shutdown)
