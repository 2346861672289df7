"""The param index: narrows a search to the finished runs that may match, and follows the history in small steps.

Nothing that the file says about its own completeness is trusted. After each start, and after any record has arrived out
of order, its records are compared with the history's from the beginning. A search treats every record that this
comparison has not reached as a candidate, or scans the history if there are too many.
"""

from __future__ import annotations

import logging
import sqlite3
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from agent.jobspec.param_filters import ParamFilter
from agent.jobspec.param_terms import terms_of_filter
from agent.store.blobs import BlobStore
from agent.store.errors import ParamIndexError
from agent.store.history.history import START, History, HistoryRow, Position, RunFilter, decode_cursor, encode_cursor
from agent.store.params.file import Candidates, IndexFile, delete
from agent.store.params.keys import KeyReader, key_of

log: Final = logging.getLogger(__name__)

FILE: Final = "params.db"
COMPARED_MAX: Final = 2000  # records in one step
CHANGED_MAX: Final = 200  # records that one step adds or removes
UNINDEXED_MAX: Final = 2000  # records that a search accepts as candidates before it scans instead
_TIME_MAX_MS: Final = 2**62
_END: Final[Position] = (2**62, 0)


class ParamIndex:
    """The index of one history. Its methods block. One thread may call `step` while others search.

    Attributes:
        lacks_bundles: whether some runs were indexed without their bundles, so that a `review` may improve the index.
    """

    def __init__(self, path: Path, history: History, blobs: BlobStore) -> None:
        """Create the index. The first `step` opens its file."""
        self._path = path
        self._history = history
        self._blobs = blobs
        self._lock = threading.Lock()
        self._file: IndexFile | None = None
        self._complete_to = START  # the file has every record up to here, as of `_late_writes`
        self._late_writes = history.late_writes
        self._deletions = history.deletions
        self._reviewed_to: Position | None = None  # None: no review is in progress
        self.lacks_bundles = False

    # -- following the history ---------------------------------------------------------------------------------------

    @property
    def has_work(self) -> bool:
        """Whether `step` has something to do. Does not access the disk."""
        return self._is_behind or self._reviewed_to is not None or self._deletions != self._history.deletions

    @property
    def _is_behind(self) -> bool:
        return self._late_writes != self._history.late_writes or self._complete_to < self._history.newest_written

    def review(self) -> None:
        """Let the next steps revisit all records, to drop deleted runs and to look for missing bundles again."""
        if self._reviewed_to is None:
            self._deletions = self._history.deletions
            self._reviewed_to = START
            self.lacks_bundles = False

    def step(self) -> bool:
        """Do a bounded part of the work. Returns False if all that was due at its start is done.

        Raises ParamIndexError, HistoryError.
        """
        if self._file is None:
            self._open()
        with self._lock:
            if self._late_writes != (late_writes := self._history.late_writes):
                self._complete_to = START
                self._late_writes = late_writes
        if self._deletions != self._history.deletions:
            self.review()
        has_caught_up = not self._is_behind or self._catch_up()
        if self._reviewed_to is not None:
            reached = self._reconcile(self._reviewed_to)
            self._reviewed_to = None if reached == _END else reached
        return not has_caught_up or self._reviewed_to is not None

    def _catch_up(self) -> bool:
        newest = self._history.newest_written  # read first: a record that is written meanwhile comes after it
        reached = self._reconcile(self._complete_to)
        with self._using():
            self._complete_to = min(reached, newest)
        return reached >= newest

    def _reconcile(self, after: Position) -> Position:
        """Make the file's next records the same as the history's, and return the position up to which they are."""
        present = self._history.positions_after(after, COMPARED_MAX)
        with self._using() as file:
            known = file.records_after(after, COMPARED_MAX)
        reached = min((max(some) for some in (present, known) if len(some) == COMPARED_MAX), default=_END)
        incomplete = {position for position, lacks_bundle in known.items() if lacks_bundle}
        due = sorted(position for position in (known.keys() ^ present) | incomplete if position <= reached)
        if len(due) > CHANGED_MAX:
            del due[CHANGED_MAX:]
            reached = due[-1]
        reader = KeyReader(self._blobs)
        runs = [reader.indexed(row) for row in self._history.at(due)]
        lacking = {run.position for run in runs if run.lacks_bundle}
        self.lacks_bundles |= bool(lacking)
        unchanged = lacking & incomplete
        removed = [position for position in due if position in known and position not in unchanged]
        added = [run for run in runs if run.position not in unchanged]
        if removed or added:
            with self._using() as file:
                file.change(removed, added, reader.timezones)
        return reached

    # -- the file ----------------------------------------------------------------------------------------------------

    def _open(self) -> None:
        try:
            file = self._verified()
        except ParamIndexError as error:
            log.warning("rebuilding the param index", extra={"error": str(error)})
            self.discard()
            file = self._verified()
        with self._lock:
            self._file = file

    def _verified(self) -> IndexFile:
        """Return the opened file if it is intact and describes this history. Raises ParamIndexError."""
        with self._errors():
            file = IndexFile(self._path)
            try:
                self._check(file)
            except BaseException:
                file.close()
                raise
        return file

    def _check(self, file: IndexFile) -> None:
        if not file.verify():
            raise ParamIndexError(f"{self._path} is damaged, or has another release's format")
        if (newest := file.newest()) is None:
            return
        position, run_id = newest  # one log always ends the same run at a position, and all the same ones before it
        if [row.run_id for row in self._history.at([position])] != [run_id]:
            raise ParamIndexError(f"{self._path} ends with run {run_id}, which is not in the history")

    def close(self) -> None:
        """Close the file. Searches scan the history until steps have opened and compared it again."""
        with self._lock:
            self._close()

    def _close(self) -> None:
        if self._file is not None:
            self._file.close()
        self._file = None
        self._complete_to = START

    def discard(self) -> None:
        """Close and delete the file. Raises ParamIndexError."""
        with self._lock, self._errors():
            self._close()
            delete(self._path)

    @contextmanager
    def _using(self) -> Iterator[IndexFile]:
        """Provide the file to one thread. After any error it is deleted, which also frees its space on a full disk."""
        with self._lock, self._errors():
            if self._file is None:
                raise ParamIndexError(f"{self._path} is closed")
            try:
                yield self._file
            except sqlite3.Error:
                self._close()
                delete(self._path)
                raise

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except (sqlite3.Error, OSError, UnicodeDecodeError) as error:
            raise ParamIndexError(f"{self._path}: {error}; check the disk and its free space") from error

    # -- searches ----------------------------------------------------------------------------------------------------

    def list(
        self, filters: Sequence[ParamFilter], selection: RunFilter, limit: int, cursor: str | None
    ) -> tuple[Sequence[HistoryRow], str | None]:
        """Return runs like `History.list`, but omit most of those that do not satisfy the filters.

        The result can be empty and still have a cursor. selection: it must name a job or a family.
        """
        first_ms, last_ms = _creation_range(selection, cursor)
        found = self._candidates(filters, _job_of(selection), first_ms, last_ms, limit)
        if found is None:
            return self._history.list(selection, limit, cursor)
        rows, more = self._history.list_among(found.positions, selection, limit, cursor)
        if more is not None and rows[-1].created_at_ms >= found.since_ms:
            return rows, more
        rest = None if found.since_ms == first_ms else encode_cursor(found.since_ms, "")
        return [row for row in rows if row.created_at_ms >= found.since_ms], rest

    def _candidates(
        self, filters: Sequence[ParamFilter], job: str, first_ms: int, last_ms: int, size: int
    ) -> Candidates | None:
        """Return the candidates of the most selective filter. None: the index cannot be used now."""
        if self._file is None:
            return None
        try:
            with self._using() as file:
                complete_to = self._trusted_to()
                keys = [{key_of(job, term) for term in terms_of_filter(one, file.timezones)} for one in filters]
                options = [file.candidates(some, first_ms, last_ms, size) for some in keys]
        except ParamIndexError as error:
            log.warning("searching without the param index", extra={"error": str(error)})
            return None
        unindexed = self._history.positions_after(complete_to, UNINDEXED_MAX + 1)
        if len(unindexed) > UNINDEXED_MAX:
            return None
        best = min(options, key=lambda option: (option.since_ms, len(option.positions)))
        return Candidates(best.since_ms, best.positions + unindexed)

    def _trusted_to(self) -> Position:
        return self._complete_to if self._late_writes == self._history.late_writes else START


def _job_of(selection: RunFilter) -> str:
    return selection.job or selection.job_prefix


def _creation_range(selection: RunFilter, cursor: str | None) -> tuple[int, int]:
    """Return the first and the last millisecond in which the runs of a page can have been created."""
    first_ms = -_TIME_MAX_MS if selection.since_ms is None else selection.since_ms
    last_ms = _TIME_MAX_MS if selection.until_ms is None else selection.until_ms - 1
    if cursor is not None:
        created_at_ms, run_id = decode_cursor(cursor)
        last_ms = min(last_ms, created_at_ms if run_id else created_at_ms - 1)
    return first_ms, last_ms
