"""What the analysis knows about a SQL statement.

A run's *slice* is the part of the data that belongs to it: the rows of its partition key, or those of its window.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from enum import Enum, StrEnum, auto
from typing import Final, NamedTuple

# The first words of statements that may read or change rows. "" stands for a query that cannot be split.
_DATA_VERBS: Final = frozenset(
    {"", "SELECT", "WITH", "INSERT", "REPLACE", "UPDATE", "MERGE", "DELETE", "TRUNCATE", "DROP", "COPY"}
    | {"DO", "BEGIN", "IF"}
)


class Mark(Enum):
    """A value of the run that a template can put into SQL."""

    KEY = auto()
    START = auto()
    END = auto()
    SCHEDULED_TIME = auto()


class Limit(Enum):
    """A way in which a filter confines rows to the slice."""

    KEY = auto()
    START = auto()
    SHIFTED_START = auto()  # as in `day >= START - 3`
    END = auto()


Limits = frozenset[Limit]


def has_start(limits: Limits) -> bool:
    """Return whether rows are limited by the window's start, shifted or not."""
    return not limits.isdisjoint({Limit.START, Limit.SHIFTED_START})


class Query(NamedTuple):
    """A rendered SQL text.

    Attributes:
        dialects: the sqlglot dialects to try, in order.
        variants: for each mark, the text as it is rendered with another value for that mark.
    """

    text: str
    dialects: tuple[str, ...]
    variants: Mapping[Mark, str]


class Task(NamedTuple):
    """What the analysis needs to know about a task besides its SQL.

    Attributes:
        table: the table that it declares as its result, or "".
        key: the partition key that its SQL is rendered for, in lowercase.
        tick: the length of one tick's window.
        ends: the spellings of its window's end.
    """

    table: str = ""
    key: str = ""
    tick: timedelta = timedelta(days=1)
    ends: Collection[str] = ()


class Filter(NamedTuple):
    """A condition's effect on one column.

    Attributes:
        source: the alias that qualifies the column, or "".
        column: its name, or "" if the condition limits the rows without naming their key or date.
    """

    source: str
    column: str
    limits: Limits


@dataclass(frozen=True, slots=True)
class Rows:
    """The result of a query.

    Attributes:
        limits: how the rows are confined to the slice.
        columns: the names of the columns, with "*" for those that a star selects.
        slice_columns: the columns that hold the key or the row's date, with their limits.
        unfiltered: the stored tables that the query reads without filtering their own rows.
        correlations: the filters that a subquery puts on the columns of its outer query.
        is_constant: the rows come from no table.
    """

    limits: Limits = frozenset()
    columns: tuple[str, ...] = ("*",)
    slice_columns: Mapping[str, Limits] = field(default_factory=dict)
    unfiltered: frozenset[str] = frozenset()
    correlations: tuple[Filter, ...] = ()
    is_constant: bool = False


class Action(Enum):
    """What a statement does to its target."""

    REPLACE = auto()  # all of it: also TRUNCATE, DROP and INSERT OVERWRITE
    CREATE = auto()  # fills it, unless it exists
    DELETE = auto()
    UPDATE = auto()
    INSERT = auto()
    UPSERT = auto()  # inserts or overwrites rows that it matches by the key or date, or by unknown columns
    BLIND_UPSERT = auto()  # matches rows by other columns


class Change(NamedTuple):
    """A change to a table, view or file.

    Attributes:
        target: its name, in lowercase.
        limits: those of the rows that DELETE or UPDATE touches.
        rows: what is written, if anything.
        is_own: the name or the PARTITION clause selects the slice, so no other run writes the target.
    """

    action: Action
    target: str
    limits: Limits = frozenset()
    rows: Rows | None = None
    is_own: bool = False


class Blend(StrEnum):
    """An operation that combines the rows of different days. The values complete "the statement ..."."""

    AGGREGATE = "aggregates rows without grouping by their date"
    DISTINCT = "removes duplicates without regard to their date"
    WINDOW_FUNCTION = "has a window function that is not partitioned by date"
    LIMIT = "applies one LIMIT to the whole window"
    JOIN = "matches two sets of the window's rows without comparing their dates"


@dataclass(frozen=True, slots=True)
class Statement:
    """An analysed statement.

    Attributes:
        verb: its first word, in uppercase.
        ignored: the checks that its `prime: ignore` comments name.
        marks: the values of the run that it contains, outside comments.
        changes: without those to scratch tables, which only pass rows on to later statements.
        unfiltered: the stored tables that it reads without filtering their own rows.
        misuse: how it uses a window bound as if that were a row's date, or "".
        has_stray_bound: the window's start is an upper limit, or its end a lower one.
        includes_end: a range includes both ends of the window, and so overlaps the next window.
        has_bare_key: the key is not quoted, and stands where a column would.
    """

    line: int
    verb: str
    ignored: frozenset[str]
    marks: frozenset[Mark]
    is_parsed: bool = True
    changes: tuple[Change, ...] = ()
    unfiltered: frozenset[str] = frozenset()
    blend: Blend | None = None
    misuse: str = ""
    has_stray_bound: bool = False
    includes_end: bool = False
    has_bare_key: bool = False

    @property
    def may_touch_rows(self) -> bool:
        """Whether its first word suggests that it reads or changes rows."""
        return self.verb in _DATA_VERBS
