"""The stored form of a dbt job's ledger (docs/design/reads.md). New fields come last, and have a default."""

from __future__ import annotations

import zlib
from enum import StrEnum
from functools import lru_cache
from typing import Final

import msgspec
from msgspec.structs import replace

from agent.runtable.rows.base_row import FrozenRow
from agent.runtable.rows.tick_rows import LEDGER_BYTES_MAX
from agent.util.time_sets import Periods, union

CORRECTIONS_MAX: Final = 64  # P12: older ones are merged
NAMED_MAX: Final = 200  # P12: a correction of more tables, or with more readers, counts for all

AttemptKey = tuple[str, str, int]  # run, instance and number


class OutdatedCause(StrEnum):
    """Why an incremental dbt model is out of date. Of several causes, the last in this list is shown.

    `old_code` is no problem. Only the plan of a repair with `old_code` has it.
    """

    LATE = "late"
    INTERRUPTED = "interrupted"
    OLD_CODE = "old_code"
    CHANGED = "changed"
    REVISION = "revision"


_RANK: Final = {cause: rank for rank, cause in enumerate((None, *OutdatedCause))}


def weightier(first: OutdatedCause | None, second: OutdatedCause) -> OutdatedCause:
    """Return the one of two causes that is shown."""
    return first if first is not None and _RANK[first] > _RANK[second] else second


class Gap(FrozenRow, frozen=True):
    """Data that a table lacks.

    Attributes:
        cause: None = the data has arrived in order, so an ordinary build takes it.
        days: its event times; () = all.
    """

    cause: OutdatedCause | None
    days: Periods = ()


def joined(first: Gap | None, second: Gap | None) -> Gap | None:
    """Return one gap with the days of both, and the weightier of their causes. None stands for no gap."""
    if first is None or first == second:
        return second
    if second is None:
        return first
    cause = first.cause if _RANK[first.cause] >= _RANK[second.cause] else second.cause
    return Gap(cause, _all_days(first.days, second.days))


def _all_days(first: Periods, second: Periods) -> Periods:
    """Return the union of two sets of days. An empty set stands for all days, so the union with it is empty too."""
    return union(first, second) if first and second else ()


class Entry(FrozenRow, frozen=True):
    """What is known of the table of an incremental or microbatch model.

    Attributes:
        code: that of its last full build.
        gap: why it is out of date, and for which days.
        mended: a gap that a build has filled. It counts until all nodes below the model are done too.
        days: of a microbatch model: the batches that its next build must have.
        through_ms: of a microbatch model: a time in the newest batch of its last build; 0 = no build is known.
        reloaded: those of `days` that it needs because they were loaded late or again.
    """

    code: str
    gap: Gap | None = None
    mended: Gap | None = None
    days: Periods = ()
    through_ms: int = 0
    reloaded: Periods = ()


class Origins(FrozenRow, frozen=True):
    """Which code the tables of a job were built with, and their advisory gaps (`origins.py`). All is by table.

    Attributes:
        sql: of the models that keep rows or a query: their `sql` at their last full build; "" = unknown.
        ancestry: likewise their `ancestry`, and that of the models above them.
        gaps: why a model is out of date for all days.
        mended: old code or a gap that a refresh has ended. It counts until all nodes below the model are done too.
        unread: for the tables above incremental models: the gap above each since its last build.
    """

    sql: dict[str, str] = msgspec.field(default_factory=dict)
    ancestry: dict[str, str] = msgspec.field(default_factory=dict)
    gaps: dict[str, OutdatedCause] = msgspec.field(default_factory=dict)
    mended: dict[str, OutdatedCause] = msgspec.field(default_factory=dict)
    unread: dict[str, OutdatedCause] = msgspec.field(default_factory=dict)


NO_ORIGINS: Final = Origins()


class OpenAttempt(FrozenRow, frozen=True):
    """An attempt that has begun, at a log index and a time.

    Attributes:
        changed: the tables that it builds with another code than that of their last full build.
        emptied: the microbatch tables that it may build from nothing.
    """

    key: AttemptKey
    index: int
    at_ms: int
    changed: tuple[str, ...] = ()
    emptied: tuple[str, ...] = ()


class Correction(FrozenRow, frozen=True):
    """The end of some gaps. Work that began before the log index `index` has read wrong data.

    Attributes:
        days: () = all.
        tables: the corrected ones, without those below; None = all.
        readers: the jobs (`project/job`) that read them or a table below; None = all.
        is_advisory: it has ended old code or an advisory gap, so it gives a dbt job below only an advisory gap.
    """

    index: int
    days: Periods = ()
    tables: tuple[str, ...] | None = None
    readers: tuple[str, ...] | None = None
    is_advisory: bool = False


class Seen(FrozenRow, frozen=True):
    """How far the ledger has followed an upstream job: its changes up to a log index, and its newest tick then."""

    index: int
    tick_ms: int


class Ledger(FrozenRow, frozen=True):
    """What the incremental models of a job lack.

    Attributes:
        restated: the corrections of its models, oldest first.
        index, at_ms: the log index and the time at which it was made.
        seen: by `project/job`.
        unread: for the tables above incremental models: what has changed above each since its last build.
        overflowed: it was too large and has lost its tables, so all count as out of date.
        clean_for: the hash of the applied job, if none of its models was out of date. It spares readers the tables.
        origins: empty below the level `ORIGINS`.
    """

    restated: tuple[Correction, ...] = ()
    index: int = 0
    at_ms: int = 0
    revision: int = 1
    seen: dict[str, Seen] = msgspec.field(default_factory=dict)
    tables: dict[str, Entry] = msgspec.field(default_factory=dict)
    unread: dict[str, Gap] = msgspec.field(default_factory=dict)
    attempts: tuple[OpenAttempt, ...] = ()
    overflowed: bool = False
    clean_for: str = ""
    origins: Origins = NO_ORIGINS

    def attempt(self, key: AttemptKey) -> OpenAttempt | None:
        """Return an attempt that has begun, unless its end is entered."""
        return next((one for one in self.attempts if one.key == key), None)


class Backfill(msgspec.Struct, frozen=True):
    """The config `PRIME_DAYS`: the days of a backfill, and whether it has `--again`."""

    days: Periods
    again: bool = False


def with_correction(ledger: Ledger, correction: Correction) -> Ledger:
    """Return a ledger with one more correction.

    Beyond CORRECTIONS_MAX, the two oldest become one. It has the days of both, and counts for all tables and readers.
    """
    restated = (*ledger.restated, correction)
    if len(restated) > CORRECTIONS_MAX:
        oldest, second, *newer = restated
        is_advisory = oldest.is_advisory and second.is_advisory
        merged = Correction(second.index, _all_days(oldest.days, second.days), is_advisory=is_advisory)
        restated = (merged, *newer)
    return replace(ledger, restated=restated)


def encode(ledger: Ledger) -> bytes:
    """Return a ledger as bytes for the tick record.

    A ledger beyond the size limit first loses its origins, because these must never cause a refresh. If that is not
    enough, it loses all that it knows of single tables. It is then `overflowed`, and all its models are out of date.
    """
    for candidate in (ledger, replace(ledger, origins=NO_ORIGINS)):
        data = _packed(candidate)
        if len(data) <= LEDGER_BYTES_MAX:
            return data
    corrections_of_all_tables = tuple(Correction(one.index, is_advisory=one.is_advisory) for one in ledger.restated)
    attempts_without_tables = tuple(replace(attempt, changed=(), emptied=()) for attempt in ledger.attempts)
    without_tables = Ledger(
        restated=corrections_of_all_tables,
        index=ledger.index,
        at_ms=ledger.at_ms,
        revision=ledger.revision,
        attempts=attempts_without_tables,
        overflowed=True,
    )
    return _packed(without_tables)


def _packed(ledger: Ledger) -> bytes:
    """Return a ledger in compressed parts, so that its head can be read alone."""
    parts: list[object] = [replace(ledger, tables={}, unread={}, origins=NO_ORIGINS), (ledger.tables, ledger.unread)]
    if ledger.origins != NO_ORIGINS:
        parts.append(ledger.origins)
    return msgspec.msgpack.encode([zlib.compress(msgspec.msgpack.encode(part), 1) for part in parts])


_PARTS: Final = msgspec.msgpack.Decoder(list[memoryview])
_ORIGINS: Final = msgspec.msgpack.Decoder(Origins)
_HEAD: Final = msgspec.msgpack.Decoder(Ledger)
_TABLES: Final = msgspec.msgpack.Decoder(tuple[dict[str, Entry], dict[str, Gap]])


def decode(data: bytes) -> Ledger:
    """Return the ledger of a tick record that has one."""
    _head, body, *_origins = _PARTS.decode(data)
    tables, unread = _TABLES.decode(zlib.decompress(body))
    return replace(head_of(data), tables=tables, unread=unread, origins=origins_of(data))


def origins_of(data: bytes) -> Origins:
    """Return only the origins of a stored ledger; empty ones for a record that has none."""
    parts = _PARTS.decode(data)[2:] if data else ()
    return _ORIGINS.decode(zlib.decompress(parts[0])) if parts else NO_ORIGINS


@lru_cache(maxsize=32)
def head_of(data: bytes) -> Ledger:
    """Return a stored ledger without `tables`, `unread` and `origins`; an empty one for a record that has none."""
    if not data:
        return Ledger()
    head, *_others = _PARTS.decode(data)
    return _HEAD.decode(zlib.decompress(head))
