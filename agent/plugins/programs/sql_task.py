"""The task `sql`: runs a query and its checks in one transaction (docs/sql.md).

A thread talks to the database. The main thread only waits, so it can receive a stop and cancel the statement.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from . import environment
from .reporting import BAD_DATA, STOPPED, WRONG_CONFIG, Failure, job_folder, masked, say, warn, write_outputs
from .sql_databases import Count, Sample, database_of
from .sql_script import Statement, check_ended, for_one_transaction, split
from .sql_url import Url, parse_url

ROWS_SHOWN: Final = 5
VALUE_CHARACTERS_MAX: Final = 200
LOOK_S: Final = 0.05  # between two looks for a signal
CANCEL_S: Final = 5.0  # half of the time between SIGTERM and SIGKILL
CANCEL_AGAIN_S: Final = 0.25  # a cancel has no effect if it arrives before the statement
_WHOLE_SCRIPTS: Final = frozenset({"mssql", "bigquery"})  # their variables end with the text that is sent


def read_query(url: Url) -> list[Statement]:
    """Return the statements of the config QUERY, else those of the file FILE. Raises Failure."""
    if text := os.environ.get("QUERY", "").strip():
        return _statements(text, "QUERY", url)
    name = os.environ.get("FILE", "").strip() or "query.sql"
    if not (job_folder("in") / name).is_file():
        remedy = f"add assets/{name}, list it in the job's `files`, or set the config FILE or QUERY"
        raise Failure(f"the job has no file {name}; {remedy}", WRONG_CONFIG)
    return _statements(_read(name), name, url)


def read_checks(url: Url) -> list[Statement]:
    """Return the queries in the folder CHECKS. Raises Failure.

    A hook has the assets of its task, so it runs checks only if its config names them.
    """
    named = os.environ.get("CHECKS")
    folder = ("" if os.environ.get("INSTANCE_TYPE") == "hook" else "checks") if named is None else named.strip()
    if not folder:
        return []
    files = sorted(path.name for path in (job_folder("in") / folder).glob("*.[sS][qQ][lL]"))
    if named and not files:
        raise Failure(f"the config CHECKS names the folder {folder}, but the job has no *.sql in it", WRONG_CONFIG)
    names = (str(Path(folder, file)) for file in files)
    return [statement for name in names for statement in _statements(_read(name), name, url)]


def _read(name: str) -> str:
    try:
        text = (job_folder("in") / name).read_bytes().decode("utf-8-sig")
    except OSError as error:
        raise Failure(f"{name} cannot be read: {error.strerror}", WRONG_CONFIG) from None
    except UnicodeDecodeError:
        text = "\0"
    if "\0" in text:  # a driver would cut the statement there
        raise Failure(f"{name}: expected a text in UTF-8, got another encoding", WRONG_CONFIG)
    return text


def _statements(text: str, file: str, url: Url) -> list[Statement]:
    statements = split(text, file, url.backend)
    if statements and not url.driver and not environment.flag("SPLIT", default=url.backend not in _WHOLE_SCRIPTS):
        return [Statement(file, 1, text, "SCRIPT")]
    return statements


def table(sample: Sample, secrets: set[str]) -> str:
    """Return the first rows of a sample as aligned lines, below the names of their columns."""

    def cell(value: object) -> str:
        text = masked("NULL" if value is None else str(value), secrets)
        text = text if len(text) <= VALUE_CHARACTERS_MAX else f"{text[:VALUE_CHARACTERS_MAX]}..."
        return text if text.isprintable() else repr(text)

    lines = [[cell(value) for value in row] for row in (sample.columns, *sample.rows[:ROWS_SHOWN])]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    return "\n".join("  ".join(map(str.ljust, line, widths)).rstrip() for line in lines)


def _rows(number: int) -> str:
    return "1 row" if number == 1 else f"{number} rows"


class Load:
    """One execution of the query and its checks.

    Attributes:
        stop: once it is set, no statement begins and nothing is committed.
        failure: why it did not succeed; None after a success.
    """

    def __init__(self, url: Url) -> None:
        """Read the config and the files. Raises Failure."""
        self.stop = threading.Event()
        self.failure: Failure | None = Failure("stopped before the database had responded", STOPPED)
        self._secrets = url.secrets()
        self._transaction = environment.flag("TRANSACTION", default=True)
        self._query: Sequence[Statement] = read_query(url)
        self._checks = for_one_transaction(read_checks(url))
        if self._transaction:
            self._query = for_one_transaction(self._query)
        if not self._query:
            raise Failure("the query has no statement; write SELECT 1 to run only the checks", WRONG_CONFIG)
        check_ended(self._query)
        self._database = database_of(url, self.stop, transaction=self._transaction)
        self._step = f"cannot connect to {url.backend}"
        self._statement: Statement | None = None

    def run(self) -> None:
        """Do all work, and set `failure`."""
        try:
            write_outputs({"rows": self._work()})
            self.failure = None
        except Failure as failure:
            self.failure = failure
        except Exception as error:  # a traceback could show the URL
            self.failure = self._explained(error)
        finally:
            with suppress(Exception):  # the connection is broken, and the database rolls back by itself
                self._database.close()

    def cancel(self, worker: threading.Thread) -> None:
        """Cancel the statement until the thread that has called `run` ends."""
        while worker.is_alive():
            try:
                self._database.cancel()
            except Exception as error:
                worker.join(CANCEL_AGAIN_S)
                if worker.is_alive():
                    warn(masked(f"the statement could not be cancelled, and may still run: {error}", self._secrets))
                return
            worker.join(CANCEL_AGAIN_S)

    def _work(self) -> int:
        """Return the rows of the last statement that writes, else those of the last query."""
        self._database.connect()
        last, begun = Count(0, written=False), False
        for statement in self._query:
            if self._transaction and not begun and not self._database.precedes_transaction(statement):
                self._next("cannot begin a transaction")
                self._database.begin()
                begun = True
            count = self._execute(statement)
            if count is not None and count.written >= last.written:
                last = count
        for statement in self._checks:
            self._check(statement)
        if begun:
            self._next("the commit failed")
            self._database.commit()
            say(f"committed: {_rows(last.rows)}")
        return last.rows

    def _next(self, step: str, statement: Statement | None = None) -> None:
        """Note what an error would be about. Raises Failure after a stop."""
        if self.stop.is_set():
            raise self._stopped()
        self._step, self._statement = step, statement

    def _execute(self, statement: Statement) -> Count | None:
        self._next("", statement)
        start_s = time.monotonic()
        count = self._database.execute(statement)
        rows = f", {_rows(count.rows)}" if count is not None else ""
        say(f"{statement.place()}: {statement.verb}{rows}, {time.monotonic() - start_s:.2f} s")
        return count

    def _check(self, statement: Statement) -> None:
        self._next("", statement)
        sample = self._database.sample(statement, ROWS_SHOWN + 1)
        if sample is None:
            message = f"{statement.place()}: a check must be a query that returns the wrong rows, got {statement.verb}"
            raise Failure(message, WRONG_CONFIG)
        if not sample.rows:
            say(f"{statement.place()}: check passed")
            return
        warn(table(sample, self._secrets))
        found = _rows(len(sample.rows)) if len(sample.rows) <= ROWS_SHOWN else f"more than {ROWS_SHOWN} rows"
        raise Failure(f"check {statement.place()} failed with {found}; {self._consequence()}", BAD_DATA)

    def _consequence(self) -> str:
        return "the transaction was rolled back" if self._transaction else "earlier changes stay (TRANSACTION is false)"

    def _stopped(self) -> Failure:
        where = f" at {self._statement.place()}" if self._statement else ""
        return Failure(f"stopped{where}; {self._consequence()}", STOPPED)

    def _explained(self, error: Exception) -> Failure:
        if isinstance(error, ImportError):
            message = f'the package {error.name} is missing; add it to PACKAGES, or to the image if INSTALL is "false"'
            return Failure(message, WRONG_CONFIG)
        if self.stop.is_set() and self._statement:
            return self._stopped()
        found = self._database.explain(error, self._statement)
        if found.details:
            warn(masked(found.details, self._secrets))
        where = self._statement.place(found.offset) if self._statement else self._step
        return Failure(f"{where}: {masked(found.message, self._secrets)}")


def main() -> int:
    """Run the task, and return its exit code."""
    try:
        load = Load(parse_url(os.environ.get("URL", "")))
    except Failure as failure:
        return failure.report()
    signals: list[int] = []
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda received, _frame: signals.append(received))  # a handler must take no lock
    worker = threading.Thread(target=load.run, daemon=True)
    worker.start()
    while worker.is_alive() and not signals:
        worker.join(LOOK_S)
    if signals:
        load.stop.set()
        canceller = threading.Thread(target=load.cancel, args=(worker,), daemon=True)
        canceller.start()
        canceller.join(CANCEL_S)
    return load.failure.report() if load.failure is not None else 0


if __name__ == "__main__":
    code = main()
    sys.stdout.flush()
    os._exit(code)  # a driver that still waits would block the interpreter's shutdown
