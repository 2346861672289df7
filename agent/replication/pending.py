"""Pending proposals and reads of clients: proposals until they are applied, reads until their index is applied.

This file has only futures and counters. The driver reports what has happened.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from agent.errors import Refusal
from consensus.messages import NONE, Entry

PROPOSALS_MAX: Final = 4096  # unanswered; beyond this limit clients are asked to try again later (P12)
BATCH_MAX: Final = 1024  # proposals in one append
LEADER_WAIT_TICKS: Final = 60  # 3 s; `Replica.propose` tries again during a longer election
PROPOSAL_TICKS: Final = 200  # 10 s; after that the outcome is reported as unknown
READ_TICKS: Final = 10  # after that an unanswered read round is repeated


@dataclass(slots=True)
class Queued:
    """A proposal that is not in the log yet."""

    data: bytes
    future: asyncio.Future[Any]
    until_tick: int
    term: int | None = None  # only as an entry of this term; None: any term


@dataclass(slots=True)
class _Placed:
    term: int
    future: asyncio.Future[Any]
    until_tick: int


class Proposals:
    """The proposals of this member's clients."""

    def __init__(self, delay_ticks: int = 0) -> None:
        """delay_ticks: how much longer than by default the next leader can take to decide about an entry."""
        self._delay_ticks = delay_ticks
        self._queue: deque[Queued] = deque()
        self._placed: dict[int, _Placed] = {}  # by index, in ascending order

    def __len__(self) -> int:
        """Return the number of unanswered proposals."""
        return len(self._queue) + len(self._placed)

    @property
    def queued(self) -> bool:
        """Whether there are proposals that are not in the log yet."""
        return bool(self._queue)

    def add(self, data: bytes, future: asyncio.Future[Any], tick: int, term: int | None = None) -> None:
        """Queue a proposal, or refuse it at once if there are too many."""
        if len(self) >= PROPOSALS_MAX:
            text = "too many requests are waiting to be committed; try again"
            future.set_exception(Refusal("overloaded", text, 429, retry_after_s=1))
        else:
            self._queue.append(Queued(data, future, tick + LEADER_WAIT_TICKS, term))

    def take(self, term: int) -> list[Queued]:
        """Return the next batch, without proposals whose clients have gone or that are for another term."""
        batch: list[Queued] = []
        while self._queue and len(batch) < BATCH_MAX:
            queued = self._queue.popleft()
            if queued.term not in (None, term):
                text = "this agent was re-elected in a new term"
                fail(queued.future, Refusal("no_leader", text, 503, retry_after_s=1))
            elif not queued.future.done():
                batch.append(queued)
        return batch

    def put_back(self, batch: list[Queued]) -> None:
        """Return a batch to the queue, because it cannot be proposed now."""
        self._queue.extendleft(reversed(batch))

    def place(self, batch: list[Queued], first_index: int, term: int, tick: int) -> None:
        """Note that a batch is in the log from `first_index` on, as entries of `term`."""
        for index, proposal in enumerate(batch, first_index):
            before = self._placed.pop(index, None)  # of an earlier term; another member may still have the entry
            if before is not None:
                fail(before.future, _outcome_unknown())
            self._placed[index] = _Placed(term, proposal.future, tick + PROPOSAL_TICKS + self._delay_ticks)

    def refuse_queued(self, error: Exception) -> None:
        """Fail all proposals that are not in the log yet."""
        while self._queue:
            fail(self._queue.popleft().future, error)

    def applied(self, entry: Entry, result: Any) -> None:
        """Answer the proposal of an applied entry. A proposal for the same index with another term is lost."""
        placed = self._placed.pop(entry.index, None)
        if placed is None:
            return
        if placed.term != entry.term:
            text = "another leader took over before the request was committed; try again"
            fail(placed.future, Refusal("not_committed", text, 503, retry_after_s=1))
        elif not placed.future.done():
            placed.future.set_result(result)

    def skipped(self, index: int) -> None:
        """Fail proposals up to `index`, which a snapshot has replaced: their outcome is unknown on this member."""
        for position in [position for position in self._placed if position <= index]:
            fail(self._placed.pop(position).future, _outcome_unknown())

    def expire(self, tick: int) -> None:
        """Fail proposals that have waited too long. One that is in the log may still be committed later."""
        while self._queue and self._queue[0].until_tick <= tick:
            text = "there is no leader; too few agents are reachable"
            fail(self._queue.popleft().future, Refusal("no_leader", text, 503, retry_after_s=1))
        while self._placed:
            index, placed = next(iter(self._placed.items()))
            if placed.until_tick > tick:
                return
            del self._placed[index]
            fail(placed.future, _outcome_unknown())

    def fail_all(self, error: Exception) -> None:
        """Fail all proposals."""
        self.refuse_queued(error)
        for placed in self._placed.values():
            fail(placed.future, error)
        self._placed.clear()


class CommitTimer:
    """A timer from append to commit on the leader, with one record per batch."""

    def __init__(self) -> None:
        """Create it without records."""
        self._batches: deque[tuple[int, float]] = deque()

    def add(self, last_index: int, now_s: float) -> None:
        """Record a batch that ends with this entry. There are at most as many as pending proposals."""
        self._batches.append((last_index, now_s))

    def committed(self, index: int, now_s: float) -> Iterator[float]:
        """Yield the duration in seconds of each batch that is committed now."""
        while self._batches and self._batches[0][0] <= index:
            yield now_s - self._batches.popleft()[1]

    def clear(self) -> None:
        """Drop all records, because this member no longer leads. The next leader decides about its entries."""
        self._batches.clear()


class Reads:
    """Linearizable reads. A leader confirms them in rounds, then they wait until their index is applied."""

    def __init__(self) -> None:
        """Create it without reads."""
        self._new: list[asyncio.Future[int]] = []
        self._rounds: dict[bytes, tuple[int, list[asyncio.Future[int]]]] = {}
        self._confirmed: list[tuple[int, asyncio.Future[int]]] = []
        self._count = 0
        self._leader = (0, NONE)  # (term, node) of the leader that got the current rounds

    def __bool__(self) -> bool:
        """Return whether a read waits for a leader's confirmation."""
        return bool(self._new or self._rounds)

    def add(self, future: asyncio.Future[int]) -> None:
        """Add a read that begins now."""
        self._new.append(future)

    def begin_round(self, tick: int, term: int, leader: int) -> bytes | None:
        """Return the context of a round for all new reads. None if there are none, or no leader is known.

        Rounds sent to an earlier leader are repeated, because the new one does not know them.
        """
        if leader == NONE:
            return None
        if self._leader != (term, leader):
            self._leader = (term, leader)
            self._begin_anew(list(self._rounds))
        if not self._new:
            return None
        self._count += 1
        context = self._count.to_bytes(8, "big")
        self._rounds[context] = (tick + READ_TICKS, self._new)
        self._new = []
        return context

    def confirmed(self, context: bytes, index: int) -> None:
        """Note that the reads of this round can be answered once `index` is applied."""
        _until, reads = self._rounds.pop(context, (0, []))
        self._confirmed += [(index, future) for future in reads]

    def applied(self, index: int) -> None:
        """Answer the reads whose index is applied."""
        if not self._confirmed:
            return
        waiting = self._confirmed
        self._confirmed = [read for read in waiting if read[0] > index]
        for at, future in waiting:
            if at <= index and not future.done():
                future.set_result(at)

    def expire(self, tick: int) -> None:
        """Repeat rounds without a response, because a message may have been lost."""
        self._begin_anew([context for context, (until, _reads) in self._rounds.items() if until <= tick])

    def _begin_anew(self, contexts: list[bytes]) -> None:
        for context in contexts:
            self._new += [future for future in self._rounds.pop(context)[1] if not future.done()]

    def fail_all(self, error: Exception) -> None:
        """Fail all reads."""
        rounds = [future for _until, reads in self._rounds.values() for future in reads]
        for future in (*self._new, *rounds, *(future for _index, future in self._confirmed)):
            fail(future, error)
        self._new = []
        self._rounds = {}
        self._confirmed = []


def fail(future: asyncio.Future[Any], error: Exception) -> None:
    """Set an error on a future, unless the caller has gone."""
    if not future.done():
        future.set_exception(error)


def _outcome_unknown() -> Refusal:
    return Refusal("outcome_unknown", "timed out waiting for a majority; retry with the same key", 504)
