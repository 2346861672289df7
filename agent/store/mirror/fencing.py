"""Who may write the mirror, and whether its watermark is a position in that writer's log (P5).

A generation's number does not identify a log: every new cluster has generation 1, and two restores of one snapshot both
have generation 2. The database therefore records its *owner*: the cluster, and the time at which its generation began.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, NamedTuple

from peewee import Database

from agent.store.errors import MirrorError
from agent.store.history.history import START, History, Position
from agent.store.mirror import tables

_UNCLAIMED: Final = 0  # the fence's generation in a new database, or in one that an operator has released
_TAKE_OVER: Final = (
    "use another database, or take this one over by stopping the other cluster and running "
    "`UPDATE prime_fence SET generation = 0`"
)


class FencedOut(MirrorError):
    """A writer of a later generation or term has written. This writer is deposed and must stop."""


class Owner(NamedTuple):
    """The identity of a log. generation_ms: when the cluster was last restored, recovered or resumed."""

    cluster: str
    generation_ms: int


@dataclass(frozen=True, slots=True)
class Writer:
    """An agent that uses the mirror."""

    owner: Owner
    generation: int
    term: int


class Claim(NamedTuple):
    """Where a writer continues.

    Attributes:
        generation: for its rows. It rises with each new log, so that new rows always sort after the existing ones.
        start: it writes the runs after this position.
        copied: the database has its cluster's runs up to here, so pruning them has left no gap.
    """

    generation: int
    start: Position
    copied: Position


class Fencing:
    """The fence of a database, within one transaction."""

    def __init__(self, database: Database, writer: Writer, schema: int) -> None:
        self._database = database
        self._writer = writer
        self._records_owner = schema >= tables.OWNER_SCHEMA

    def watermark(self) -> Position:
        """Return how much of the writer's log the database has. Raises MirrorError if it has another cluster's."""
        fence, owner = self._read()
        self._check_owner(fence, owner)
        return (fence.log_index, fence.ordinal) if self._is_same_log(fence, owner) else START

    def claim(self, history: History) -> Claim:
        """Lock the fence and record the writer. Raises FencedOut, or MirrorError for another cluster's database."""
        writer = self._writer
        tables.Fence.update(term=tables.Fence.term).execute(self._database)  # SQLite has no SELECT FOR UPDATE
        fence, owner = self._read()
        self._check_owner(fence, owner)
        is_same_log = self._is_same_log(fence, owner)
        is_same_cluster = owner is None or owner.cluster == writer.owner.cluster
        is_migrating = self._records_owner and owner is None
        if is_migrating and is_same_log and self._has_foreign_run(history):
            is_same_log = False
            is_same_cluster = writer.generation > 1  # presumably an earlier restore wrote that run
            if not is_same_cluster and fence.generation != _UNCLAIMED:
                raise MirrorError(f"the mirror contains another cluster's runs; {_TAKE_OVER}")
        elif owner is None or is_same_log:
            self._check_term(fence)

        tables.Fence.update(generation=writer.generation, term=writer.term).execute(self._database)
        stored = (fence.log_index, fence.ordinal)
        if not self._records_owner:
            return Claim(writer.generation, stored if is_same_log else START, stored)
        if owner != writer.owner:
            tables.FenceOwner.update(**writer.owner._asdict()).execute(self._database)
        if is_same_log:
            return Claim(fence.mark_generation, stored, stored)
        generation = max(writer.generation, fence.mark_generation + 1)
        return Claim(generation, START, stored if is_same_cluster else START)

    def _read(self) -> tuple[tables.Fence, Owner | None]:
        """Return the fence, and the owner if one is recorded."""
        fence = tables.Fence.select().first(self._database)
        if fence is None:
            raise MirrorError("prime_fence is empty; restore its row, or drop all prime_ tables to start over")
        if not self._records_owner:
            return fence, None
        row = tables.FenceOwner.select().first(self._database)
        return fence, Owner(row.cluster, row.generation_ms) if row.cluster else None

    def _is_same_log(self, fence: tables.Fence, owner: Owner | None) -> bool:
        if owner is None:
            return bool(fence.mark_generation == self._writer.generation)
        has_earlier_generation = _UNCLAIMED < fence.generation < self._writer.generation
        return owner == self._writer.owner and not has_earlier_generation

    def _check_owner(self, fence: tables.Fence, owner: Owner | None) -> None:
        if owner is None or fence.generation == _UNCLAIMED:
            return
        own = self._writer.owner
        if owner.cluster != own.cluster:
            raise MirrorError(f"the mirror belongs to cluster {owner.cluster}, not {own.cluster}; {_TAKE_OVER}")
        if owner.generation_ms > own.generation_ms:
            raise MirrorError(f"the mirror belongs to a later restore of cluster {own.cluster}; {_TAKE_OVER}")

    def _check_term(self, fence: tables.Fence) -> None:
        writer = self._writer
        if (fence.generation, fence.term) <= (writer.generation, writer.term):
            return
        raise FencedOut(
            f"the mirror was written by generation {fence.generation}, term {fence.term}; this agent has generation "
            f"{writer.generation}, term {writer.term}. If that was another cluster, {_TAKE_OVER}"
        )

    def _has_foreign_run(self, history: History) -> bool:
        """Return whether the history proves that the database's newest run of this generation is from another log."""
        runs = tables.Run.select().where(tables.Run.generation == self._writer.generation)
        newest = runs.order_by(tables.Run.finished_at.desc()).first(self._database)
        if newest is None:
            return False
        position = (newest.log_index, newest.ordinal)
        tail = history.tail((newest.log_index, newest.ordinal - 1), 1, count_limit=1)
        gaps = tail.lost if tail.missing is None else [*tail.lost, tail.missing]
        if position <= tail.pruned or any(gap.after < position for gap in gaps):
            return False
        return [(run.position, run.run_id) for run in tail.runs] != [(position, newest.run_id)]
