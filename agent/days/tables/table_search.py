"""Which tables a list has, in which order, and the table that a user means by a name."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import AsyncIterator, Collection, Iterable, Sequence
from dataclasses import dataclass
from itertools import chain, islice
from typing import Final

from agent.days.tables.columns import Columns
from agent.days.tables.index import Entry, place_of
from agent.days.tables.look import Look
from agent.days.tables.progress import LACKING
from agent.days.tables.table_summaries import written_by_newest_ticks
from agent.errors import Refusal
from agent.jobspec.tables.dbt_models import Model
from agent.lineage.job_keys import job_of
from agent.service.auth.reach import UNLIMITED, Reach, namespace_of
from agent.service.context import not_found
from agent.util.pacing import in_batches, in_slices
from agent.util.table_names import SQL, whole_name
from agent.util.text import listed

MATCHED_MAX: Final = 5  # columns that a search names
_NO_WRITER: Final = "~"  # sorts after all jobs


@dataclass(frozen=True, slots=True, kw_only=True)
class TableFilter:
    """Which tables to list.

    Attributes:
        project, namespace: a job there must write or read the table. None = any.
        search: words, each of which must be in the table's name, or name one of its columns.
        only_problems: only open and stale tables.
        kind: only dbt models with this materialization.
        by_job: sort by the first writer of each table, and then by name.
        reach: the namespaces that the caller may read.
    """

    project: str | None = None
    namespace: str | None = None
    search: str = ""
    only_problems: bool = False
    kind: str = ""
    by_job: bool = False
    reach: Reach = UNLIMITED


class TableSearch:
    """The search of one request."""

    def __init__(self, look: Look, wanted: TableFilter) -> None:
        self._look = look
        self._wanted = wanted
        self._words = wanted.search.lower().split()
        self._columns = Columns(look)

    async def page(self, limit: int, cursor: str) -> tuple[dict[Entry, list[str]], str | None]:
        """Return at most `limit` tables with their matched columns, and the next cursor. The first cursor is ""."""
        words_in_names = await self._words_in_names()
        found: dict[Entry, list[str]] = {}
        async for entry in self._candidates(cursor):
            matched = await self._matched_columns(entry, words_in_names)
            if matched is None:
                continue
            if len(found) == limit:  # this table shows that there is another page
                last = next(reversed(found))
                return found, self._cursor_after(last)
            found[entry] = matched
        return found, None

    def _cursor_after(self, entry: Entry) -> str:
        """Return the cursor of the page that begins after a table: its name, with its first writer if that sorts."""
        return f"{_first_writer(entry)} {entry.name}" if self._wanted.by_job else entry.name

    async def _candidates(self, cursor: str) -> AsyncIterator[Entry]:
        """Yield the tables after a cursor that pass each filter but the words. It reads what they need in batches."""
        look = self._look
        wanted = self._wanted
        entries = look.index.entries
        remaining = await _by_job(entries, cursor) if wanted.by_job else _by_name(entries, after=cursor)
        async for batch in in_batches(remaining):
            candidates = [entry for entry in batch if self._is_in_place(entry) and look.sees(entry)]
            if wanted.kind:
                candidates = await self._of_wanted_kind(candidates)
            if wanted.only_problems:
                await look.prepare(candidates)
            if self._words:
                self._columns.add_reports(await written_by_newest_ticks(look, candidates))
            async for entry in in_slices(candidates):
                if not wanted.only_problems or look.state(entry) in LACKING:
                    yield entry

    def _is_in_place(self, entry: Entry) -> bool:
        """Return whether one of the caller's jobs in the wanted project and namespace writes or reads a table."""
        wanted = self._wanted
        for path in self._look.readable((*entry.writers, *entry.readers)):
            project, name = job_of(path)
            if wanted.project not in (None, project):
                continue
            if wanted.namespace in (None, namespace_of(self._look.finder.table, (project, name))):
                return True
        return False

    async def _of_wanted_kind(self, entries: Sequence[Entry]) -> list[Entry]:
        """Return those of some tables that the caller's dbt jobs materialize in the wanted way."""
        look = self._look
        writers = {path for entry in entries for path in entry.writers}
        listings = await look.listings(look.readable(writers))
        of_kind = []
        for entry in entries:
            models: list[Model] = []
            for path in look.readable(entry.writers):
                models += listings[path].of.get(entry.identity, ())
            if any(model.kind == self._wanted.kind for model in models):
                of_kind.append(entry)
        return of_kind

    async def _words_in_names(self) -> set[str]:
        """Return the words of the search that are part of the name of any table that the caller may know."""
        found: set[str] = set()
        if not self._words:
            return found
        async for entry in in_slices(self._look.index.entries):
            name = entry.name.lower()
            in_name = [word for word in self._words if word in name]
            if in_name and self._look.sees(entry):
                found.update(in_name)
        return found

    async def _matched_columns(self, entry: Entry, words_in_names: Collection[str]) -> list[str] | None:
        """Return the columns of a table that the search has found, or None if one of its words finds nothing.

        A word in the table's name needs no column. A word in the name of any other table finds only a column with
        exactly that name. Otherwise a search for `order` would list each table that has an `order_id`.
        """
        name = entry.name.lower()
        other_words = [word for word in self._words if word not in name]
        if not other_words:
            return []
        facts = await self._columns.of(entry)
        matched = []
        for word in other_words:
            of_word = _columns_with(word, facts.names, only_whole=word in words_in_names)
            if not of_word:
                return None
            matched += of_word
        return list(dict.fromkeys(matched))[:MATCHED_MAX]


def _columns_with(word: str, columns: Sequence[str], *, only_whole: bool) -> list[str]:
    """Return the columns whose name contains a word in lower case, or with `only_whole` those that it names."""
    if only_whole:
        return [column for column in columns if word == column.lower()]
    return [column for column in columns if word in column.lower()]


def _by_name(entries: Sequence[Entry], after: str) -> Iterable[Entry]:
    """Return those of some sorted tables that come after the name `after`. With "", return all."""
    if not after:
        return entries
    start = bisect_right(entries, place_of(after), key=lambda entry: place_of(entry.name))
    return islice(entries, start, None)


async def _by_job(entries: Sequence[Entry], cursor: str) -> Iterable[Entry]:
    """Return the tables in the order of their first writers, after a cursor such as `shop/load sql://shop/orders`."""
    by_writer: dict[str, list[Entry]] = {}
    async for entry in in_slices(entries):
        by_writer.setdefault(_first_writer(entry), []).append(entry)
    last_writer, _, last_name = cursor.partition(" ")
    rest_of_last_writer = _by_name(by_writer.get(last_writer, ()), after=last_name)
    of_later_writers = [by_writer[writer] for writer in sorted(by_writer) if writer > last_writer]
    return chain(rest_of_last_writer, *of_later_writers)


def _first_writer(entry: Entry) -> str:
    """Return the path of the job under which a table is listed."""
    return entry.writers[0] if entry.writers else _NO_WRITER


async def table_named(look: Look, name: str, project: str | None) -> Entry:
    """Return the table that a user means. Raises Refusal("unknown_table", "ambiguous_table").

    The short name `raw.orders` means the table in the project's own database. If that has none, it means the one in
    another database, provided that only one has it.
    """
    entry = look.index.named(whole_name(name, project or ""))
    if entry is not None and look.sees(entry):
        return entry
    visible = [entry async for entry in in_slices(look.index.entries) if look.sees(entry)]
    short_names = {entry: _short_name(entry) for entry in visible if entry.name.startswith(SQL)}
    matches = [entry for entry, short_name in short_names.items() if short_name.lower() == name.lower()]
    if len(matches) > 1:
        names = listed([entry.name for entry in matches], 5)
        raise Refusal("ambiguous_table", f"several tables are called {name!r}: {names}; use the full name", 409)
    if not matches:
        is_whole_name = "://" in name
        known = [entry.name for entry in visible] if is_whole_name else short_names.values()
        raise not_found("unknown_table", "table", name, known)
    return matches[0]


def _short_name(entry: Entry) -> str:
    """Return the name of a table within its database: `raw.orders` for `sql://shop/raw.orders`."""
    _database, _, name = entry.name.removeprefix(SQL).partition("/")
    return name
