"""Indexes of what jobs write and read. They find the writers of a table by the rules of its reader's dialect.

No search compares a name with all others (docs/design/reads.md, "Comparing names").
"""

from __future__ import annotations

import re
from bisect import bisect_left, insort
from collections.abc import Iterable, Iterator, Mapping
from functools import cached_property
from operator import itemgetter
from typing import Final

from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.catalog_rows import TableRead
from agent.util.groups import discard_member
from agent.util.table_names import DATE, WILDCARD

Writer = tuple[JobKey, str]  # a job, and a resource that it writes

_QUOTES: Final = re.compile(r'["`\[\]]')
_PARTITION: Final = re.compile(rf"\$[\w{DATE}{WILDCARD}-]+")
_NUMBERS: Final = re.compile(rf"(\d+|[{DATE}])")
_DATE: Final = re.compile(rf"[{DATE}]|20\d\d(\d\d){{0,5}}|2\d{{5}}")  # from a year to a second, or as 260301
_START_OF_DATE: Final = re.compile(r"2(0\d*)?")
_OPEN: Final = re.compile(rf"{WILDCARD}|[{DATE}][\d{DATE}]")  # any destination can change what such a name matches
_ALL_RULES: Final = TableRead("", any_case=True, partitions=True)


class Writers:
    """The jobs that write resources."""

    def __init__(self, at_most: int) -> None:
        """Create an empty index. at_most: the number of jobs after which a search ends (P12)."""
        self._at_most = at_most
        self._destinations: dict[JobKey, tuple[str, ...]] = {}
        self._names: dict[TableRead, _Names] = {}  # by the rules that change a name
        self._found: dict[TableRead, dict[JobKey, str]] = {}

    def add(self, key: JobKey, destinations: Iterable[str]) -> None:
        """Add what a job writes."""
        self._destinations[key] = tuple(destinations)
        self._found.clear()
        for rules, names in self._names.items():
            for destination in self._destinations[key]:
                names.add(_normal(destination, rules), (key, destination))

    def remove(self, key: JobKey) -> None:
        """Remove a job that was added."""
        self._found.clear()
        for destination in self._destinations.pop(key):
            for rules, names in self._names.items():
                names.remove(_normal(destination, rules), (key, destination))

    def of(self, read: TableRead) -> Mapping[JobKey, str]:
        """Return the jobs that write a table, each with its own name for it."""
        found = self._found.get(read)
        if found is None:
            found = self._found[read] = {}
            for key, destination in self._index(read).matching(_normal(read.name, read)):
                if all(word in destination for word in read.spelled):
                    found.setdefault(key, destination)
                    if len(found) == self._at_most:
                        break
        return found

    def _index(self, rules: TableRead) -> _Names:
        kind = TableRead("", rules.any_case, rules.partitions)
        if kind not in self._names:
            by_name: dict[str, list[Writer]] = {}
            for key, destinations in sorted(self._destinations.items()):
                for destination in destinations:
                    by_name.setdefault(_normal(destination, kind), []).append((key, destination))
            self._names[kind] = _Names(by_name)
        return self._names[kind]


class Readers:
    """The jobs that read resources. It finds those whose writers may change with a destination, and a few more."""

    def __init__(self) -> None:
        """Create an empty index."""
        self._readers: dict[str, set[JobKey]] = {}  # by `_shelf`

    def add(self, key: JobKey, names: Iterable[str]) -> None:
        """Add what a job reads."""
        for name in names:
            self._readers.setdefault(_shelf(name), set()).add(key)

    def remove(self, key: JobKey, names: Iterable[str]) -> None:
        """Remove a job with the names that it was added with."""
        for shelf in set(map(_shelf, names)):
            discard_member(self._readers, shelf, key)

    def of(self, destinations: Iterable[str]) -> set[JobKey]:
        """Return at least the jobs that read one of these resources, by any rules."""
        shelves: set[str] = set()
        for name in map(loosest, destinations):
            shelves.update((name, _NUMBERS.sub("", name), WILDCARD))
        return {key for shelf in shelves for key in self._readers.get(shelf, ())}


def _shelf(name: str) -> str:
    """Return what a name that is read has in common with all destinations that it can stand for."""
    if _OPEN.search(name):
        return WILDCARD
    name = loosest(name)
    return _NUMBERS.sub("", name) if _DATE.search(name) else name


def loosest(name: str) -> str:
    """Return a name without what makes no difference by the rules of any dialect."""
    return _normal(name, _ALL_RULES)


def _normal(name: str, rules: TableRead) -> str:
    """Return a name without what makes no difference by these rules."""
    name = _QUOTES.sub("", name)
    if rules.partitions:
        name = _PARTITION.sub("", name)
    return name.lower() if rules.any_case else name


class _Names:
    """Writers by normalised names. In sorted order, the names with the same beginning are neighbours."""

    def __init__(self, writers: dict[str, list[Writer]]) -> None:
        self._writers = writers
        self._sorted = sorted(writers)

    def add(self, name: str, writer: Writer) -> None:
        """Add a writer of a name. They stay in the order of their keys."""
        if name not in self._writers:
            insort(self._sorted, name)
            self._forget_dates(name)
        insort(self._writers.setdefault(name, []), writer, key=itemgetter(0))

    def remove(self, name: str, writer: Writer) -> None:
        """Remove a writer that was added."""
        self._writers[name].remove(writer)
        if not self._writers[name]:
            del self._writers[name], self._sorted[bisect_left(self._sorted, name)]
            self._forget_dates(name)

    def _forget_dates(self, changed: str) -> None:
        if any(_dates(changed)):
            vars(self).pop("_written_dates", None)

    def matching(self, pattern: str) -> Iterator[Writer]:
        """Yield the writers of the names that a pattern stands for."""
        head, wildcard, tail = pattern.partition(WILDCARD)
        for stem in self._stems(head, cut=bool(wildcard)):
            names = (name for name in self._beginning(stem) if name.endswith(tail)) if wildcard else (stem,)
            for name in names:
                yield from self._writers.get(name, ())

    def _stems(self, head: str, *, cut: bool) -> list[str]:
        """Return the forms that a text can have in the names. A date that changes equals any date."""
        stems = [""]
        done = 0
        for start, number in _dates(head, cut=cut):
            stems = [
                stem + date
                for stem in (stem + head[done:start] for stem in stems)
                for date in (DATE, *(self._written_dates.get(stem, ()) if number == DATE else (number,)))
                if any(self._beginning(stem + date))
            ]
            done = start + len(number)
        return [stem + head[done:] for stem in stems]

    def _beginning(self, stem: str) -> Iterator[str]:
        for place in range(bisect_left(self._sorted, stem), len(self._sorted)):
            if not self._sorted[place].startswith(stem):
                return
            yield self._sorted[place]

    @cached_property
    def _written_dates(self) -> dict[str, dict[str, None]]:
        """The dates in the names that do not change, by the text before them."""
        found: dict[str, dict[str, None]] = {}
        for name in self._sorted:
            for start, number in _dates(name):
                if number != DATE:
                    found.setdefault(name[:start], {})[number] = None
        return found


def _dates(name: str, *, cut: bool = False) -> Iterator[tuple[int, str]]:
    """Yield the numbers of a name that are a date or a part of one, as in `2026_03_01`, each after its place.

    cut: the name is only the beginning of one, so its last number can be incomplete.
    """
    next_part = None  # where the month or day of the last date would begin
    for found in _NUMBERS.finditer(name):
        number = found[0]
        incomplete = cut and found.end() == len(name)
        part = found.start() == next_part and (len(number) == 2 or (incomplete and len(number) == 1))
        if part or _DATE.fullmatch(number) or (incomplete and _START_OF_DATE.fullmatch(number)):
            next_part = found.end() + 1
            yield found.start(), number
