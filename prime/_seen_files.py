"""The versions of files that already have a run, as 8-byte hashes on the watcher's shelf of extra state rows.

A row holds the hashes with the same first byte, so one new file rewrites 1/256 of them. Its JSON is
`{"present": HASHES, "absent": {HOUR: HASHES}}`, where HASHES is base64 and HOUR counts from 1970. The marks of a
row's versions (`_same_files.py`) are under `"generations"`.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Set
from typing import Any, Final

HASH_BYTES: Final = 8
FORGET_HOURS: Final = 24  # a shorter absence can be an unmounted folder, or a listing that missed a file
HASHES_MAX: Final = 700_000  # above this, no marks are kept; the shelf is full at about 780,000
_PREFIX: Final = "seen/"


class SeenFiles:
    """The seen versions. Each change is stored before its method returns. request: sends one to the task API."""

    def __init__(self, request: Callable[..., Any]) -> None:
        self._request = request
        self._versions: dict[str, int] = {}  # by row
        self._rows: dict[int, set[bytes]] = defaultdict(set)  # all hashes, by their first byte
        self._absent: dict[bytes, int] = {}  # the hour in which a listing first lacked the version
        self._marks: dict[int, set[bytes]] = defaultdict(set)  # by the first byte of their versions
        for name, row in request(f"state-rows?prefix={_PREFIX}")["rows"].items():
            self._versions[name] = row["version"]
            absent = {one: int(hour) for hour, text in row["value"]["absent"].items() for one in _decoded(text)}
            self._absent |= absent
            first_byte = int(name.removeprefix(_PREFIX))
            self._rows[first_byte] = {*_decoded(row["value"]["present"]), *absent}
            self._marks[first_byte] = set(_decoded(row["value"].get("generations", "")))
        self._all_marks = set[bytes]().union(*self._marks.values())

    def __contains__(self, version: bytes) -> bool:
        """Return whether a version has a run."""
        return version in self._rows[version[0]]

    def __len__(self) -> int:
        """Return the number of versions, including the absent ones."""
        return sum(map(len, self._rows.values()))

    def add(self, versions: Mapping[bytes, Collection[bytes]]) -> None:
        """Remember versions that need no more runs, each with its marks."""
        for version, marks in versions.items():
            self._rows[version[0]].add(version)
            self._marks[version[0]].update(marks)
            self._all_marks.update(marks)
        for first_byte in sorted({version[0] for version in versions}):
            self._store(first_byte)

    def has_mark(self, mark: bytes) -> bool:
        """Return whether a version has left this mark."""
        return mark in self._all_marks

    def room_for_marks(self, new_versions: int) -> int:
        """Return how many marks fit beside the versions, which always come first."""
        return max(0, HASHES_MAX - len(self) - new_versions)

    def replace_marks(
        self,
        listed: Mapping[bytes, Collection[bytes]],
        missed: Mapping[bytes, Collection[bytes]],
        *,
        keeps_others: bool,
    ) -> None:
        """Keep the listed versions' marks. If there is room, also keep those of the missed ones, or all others."""
        kept = _by_row(listed)
        spare = self._marks if keeps_others else _by_row(missed)
        extended = {first_byte: kept[first_byte] | spare[first_byte] for first_byte in {*kept, *spare}}
        if sum(map(len, extended.values())) <= self.room_for_marks(0):
            kept.update(extended)
        for first_byte in sorted({*kept, *self._marks}):
            if kept[first_byte] != self._marks[first_byte]:
                self._marks[first_byte] = kept[first_byte]
                self._store(first_byte)
        self._all_marks = set[bytes]().union(*self._marks.values())

    def compare(self, listed: Set[bytes], now_s: float) -> None:
        """Note which versions a complete listing lacks, and forget those that have been absent for a day."""
        hour = int(now_s // 3600)
        returned = {version for version in self._absent if version in listed}
        expired = {version for version, since in self._absent.items() if hour - since > FORGET_HOURS} - returned
        gone = {one for row in self._rows.values() for one in row if one not in listed and one not in self._absent}
        for version in returned | expired:
            del self._absent[version]
        for version in expired:
            self._rows[version[0]].remove(version)
        self._absent |= dict.fromkeys(gone, hour)
        for first_byte in sorted({version[0] for version in returned | expired | gone}):
            self._store(first_byte)

    def _store(self, first_byte: int) -> None:
        by_hour: dict[int | None, list[bytes]] = defaultdict(list)
        for version in self._rows[first_byte]:
            by_hour[self._absent.get(version)].append(version)
        present = _encoded(by_hour.pop(None, ()))
        absent = {str(hour): _encoded(versions) for hour, versions in by_hour.items()}
        name = f"{_PREFIX}{first_byte}"
        value = {"present": present, "absent": absent}
        if marks := self._marks[first_byte]:
            value["generations"] = _encoded(marks)
        row = {"name": name, "value": value if any(value.values()) else None, "version": self._versions.get(name, 0)}
        self._versions[name] = self._request("state-rows", row)["version"]


def _by_row(versions: Mapping[bytes, Collection[bytes]]) -> dict[int, set[bytes]]:
    rows: dict[int, set[bytes]] = defaultdict(set)
    for version, marks in versions.items():
        rows[version[0]].update(marks)
    return rows


def _encoded(versions: Iterable[bytes]) -> str:
    return b64encode(b"".join(sorted(versions))).decode()


def _decoded(text: str) -> list[bytes]:
    data = b64decode(text)
    return [data[start : start + HASH_BYTES] for start in range(0, len(data), HASH_BYTES)]
