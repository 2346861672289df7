"""The lease protocol, both sides, without I/O (P3): how long an agent may run attempts without contact to a leader.

The argument, with `t` for real time and every clock off by at most rho:

- The *lessee* (a worker) notes when it sends a request. The grant for that request is valid for `ttl` from then on its
  own clock. The *lessor* (the leader) notes when it received the request, which is later. So the lessee's lease has
  ended, and its work was stopped (stop + kill), at the latest ttl*(1+rho) + (stop+kill)*(1+rho) after that moment. The
  lessor waits ttl + margin on a clock that may be fast by rho. `LeaseTerms.margin_ms` is just large enough to make that
  longer.
- A new lessor does not know the requests that its predecessor received. The predecessor's grants were sent after a
  quorum confirmed it, and that was before the same quorum could elect another leader. So it is enough to count from the
  election.
- A grant needs a round of heartbeats that begins after the request was received. So a leader that was cut off grants
  nothing. Every grant also reflects all that was committed when the request was received, so a lessor knows every
  applied loss.
- A lessee starts nothing before it has applied what was committed when its lease was granted (`Grant.commit`). So it
  knows of every attempt that was taken away from it before that.
- Once a loss is proposed, its epoch gets no more grants: the proposal may be applied at any later moment.
- A grant also names the attempts that must be stopped, because the lessee may have a lease but an older table. In its
  next request the lessee names those that it is stopping, however long that takes. If it leaves one out for
  STOP_CONFIRM_S, the leader assumes that the stop did not arrive. That epoch gets no more grants, and the end of the
  lease stops the attempt.
- An operator can state that an agent's work has stopped, and so end the wait. That covers the work that had begun. No
  other work begins, because a grant permits starts for START_S only, and the lessor still waits for that time.

An agent alone in its cluster needs no lease: no other agent could get its work.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final, Protocol

from agent.util.ids import AttemptKey

RENEWALS: Final = 4  # requests in the time of a short lease
RENEW_MAX_S: Final = 2.5  # between two requests, so that nearly all of a long lease is left when an outage begins
START_S: Final = 2 * RENEW_MAX_S  # for how long after its request a grant permits new work
AWAY_S: Final = 4 * RENEW_MAX_S  # a longer pause between two requests is a restart or an outage
REQUESTS_MAX: Final = 16  # remembered requests; the grant for an older one is worth little
STOP_CONFIRM_S: Final = 30.0  # how long an agent may take to confirm the attempts that it must stop


@dataclass(frozen=True, slots=True)
class Grant:
    """The leader's grant.

    ttl_s: duration, counted from when the request was sent. epoch: the agent's epoch. commit: see
    `LeaseHolder.may_start`. stop_s: time from the lease's end to SIGKILL. The leader's margin uses this value, even if
    the agent's table differs.
    """

    ttl_s: float
    epoch: int
    commit: int
    stop_s: float


class LeaseHolder:
    """The worker's side. Times are seconds of CLOCK_BOOTTIME on this host, which continues while the host sleeps."""

    def __init__(self) -> None:
        """Create a holder without a lease."""
        self._requests: dict[int, float] = {}
        self._until_s = float("-inf")
        self._starts_until_s = float("-inf")
        self._epoch = 0
        self._commit = 0
        self._alone = False
        self.stop_s: float | None = None  # from the lease's end to SIGKILL, by the grant of the current lease

    def record_request(self, nonce: int, now_s: float) -> None:
        """Record a request that is about to be sent.

        nonce: a number that this process has drawn for this request only.
        """
        self._requests[nonce] = now_s
        while len(self._requests) > REQUESTS_MAX:
            del self._requests[next(iter(self._requests))]

    def end_with_s(self, nonce: int, grant: Grant) -> float | None:
        """Return until when a grant would make the lease valid. None: it belongs to no request of this process.

        Send this time to the watchdog first, then call `record_grant`.
        """
        sent_s = self._requests.get(nonce)
        return None if sent_s is None or grant.epoch < self._epoch else sent_s + grant.ttl_s

    def record_grant(self, nonce: int, grant: Grant) -> bool:
        """Record a grant. Returns whether it belongs to a request of this process; any other grant is void."""
        sent_s = self._requests.pop(nonce, None)
        if sent_s is None:
            return False
        if grant.epoch < self._epoch:
            return False  # delayed grant of an earlier epoch
        if grant.epoch > self._epoch:
            self._epoch = grant.epoch
            self._until_s = float("-inf")
        if sent_s + grant.ttl_s > self._until_s:  # the margin covers ttl and stop_s of one grant only
            self._until_s = sent_s + grant.ttl_s
            self.stop_s = grant.stop_s
        self._starts_until_s = max(self._starts_until_s, sent_s + START_S)
        self._commit = max(self._commit, grant.commit)
        return True

    def start_alone(self, epoch: int) -> None:
        """Record that the table has no other agent, so that no agent can get this one's work."""
        self._alone = True
        self._epoch = epoch
        self.stop_s = None

    def end_alone(self, now_s: float, ttl_s: float) -> None:
        """Record that the table has another agent. Running work has the time of one lease to get its first one."""
        if self._alone:
            self._alone = False
            self._until_s = now_s + ttl_s
            self._starts_until_s = now_s + START_S

    def until_s(self, epoch: int) -> float:
        """Return when the lease for attempts of this epoch ends; infinity if it does not end."""
        if epoch != self._epoch:
            return float("-inf")
        return float("inf") if self._alone else self._until_s

    def may_start(self, epoch: int, applied: int, now_s: float) -> bool:
        """Whether an attempt of this epoch may begin, or be stopped as unwanted.

        applied: this agent's applied index.
        """
        is_current = applied >= self._commit and now_s < self._starts_until_s
        return now_s < self.until_s(epoch) and (self._alone or is_current)

    @staticmethod
    def next_request_s(last_s: float, ttl_s: float) -> float:
        """Return when to send the next request after one at `last_s` that was granted for `ttl_s`."""
        return last_s + min(ttl_s / RENEWALS, RENEW_MAX_S)


class FormerTerms:
    """The longer terms that the table had before, as one agent has seen them. Times are seconds of a monotonic clock.

    The table keeps them too, but by its own time, which can jump ahead while leases under them are still valid.
    """

    def __init__(self) -> None:
        """Create the record of an agent that has seen no terms."""
        self._seen_s = 0.0
        self._former: list[tuple[float, float]] = []  # (ttl + margin, until when it applies)

    def loss_s(self, current_s: float, now_s: float) -> float:
        """Record ttl + margin of the table's terms. Return the longest one under which work may still run."""
        self._former = [(loss_s, until_s) for loss_s, until_s in self._former if now_s <= until_s]
        if current_s < self._seen_s:
            self._former.append((self._seen_s, now_s + self._seen_s))
        self._seen_s = current_s
        return max([current_s, *(loss_s for loss_s, _ in self._former)])


class AgentRow(Protocol):
    """The part of an agent's row that the lessor needs."""

    id: str
    epoch: int
    lost: bool


class Lessor:
    """The leader's side. Times are seconds of a monotonic clock. Each term has a new lessor."""

    def __init__(self, now_s: float) -> None:
        """now_s: a moment after this agent was elected."""
        self._since_s = now_s
        self._renewed_s: dict[tuple[str, int], float] = {}
        self._refused: set[tuple[str, int]] = set()
        self._unconfirmed_s: dict[tuple[str, int], dict[AttemptKey, float]] = {}  # since when stops are unconfirmed

    def record_request(self, agent: str, epoch: int, now_s: float) -> None:
        """Record a received request at once, whatever the response will be: waiting longer is always safe.

        Once its epoch gets no more grants, its requests no longer count. Otherwise an agent that keeps requesting would
        never be lost. An agent that was away may have missed or forgotten its stops, and gets the whole time again.
        """
        key = (agent, epoch)
        if key not in self._refused:
            last_s = self._renewed_s.get(key, now_s)
            self._renewed_s[key] = max(now_s, last_s)
            if now_s - last_s > AWAY_S:
                self._unconfirmed_s.pop(key, None)

    def starts_end_s(self, agent: str, epoch: int, rho: float, now_s: float) -> float:
        """Return when no grant so far permits this epoch to start work any more. Each request moves that time."""
        return self._renewed_s.setdefault((agent, epoch), now_s) + START_S * (1 + rho) / (1 - rho)

    def refuse(self, agent: str, epoch: int) -> None:
        """Record that the loss of this epoch is about to be proposed. It gets no more grants."""
        self._refused.add((agent, epoch))

    def record_stops(
        self, agent: str, epoch: int, unconfirmed: Collection[AttemptKey], now_s: float
    ) -> Collection[AttemptKey]:
        """Record the stops that a grant will name. `unconfirmed` are those that the request does not confirm.

        Returns those that have been unconfirmed for too long. Then this epoch gets no more grants, including this one.
        """
        key = (agent, epoch)
        earlier_s = self._unconfirmed_s.get(key, {})
        since_s = self._unconfirmed_s[key] = {attempt: earlier_s.get(attempt, now_s) for attempt in unconfirmed}
        overdue = [attempt for attempt, at_s in since_s.items() if now_s - at_s > STOP_CONFIRM_S]
        if overdue:
            self._refused.add(key)
        return overdue

    def may_grant(self, row: AgentRow | None, epoch: int) -> bool:
        """Whether a request may be granted, after the round that the grant needs.

        row: the agent's row after that round.
        """
        return row is not None and not row.lost and row.epoch == epoch and (row.id, epoch) not in self._refused

    def lost_agents(self, rows: Iterable[AgentRow], loss_s: float, now_s: float) -> Iterator[tuple[str, int]]:
        """Yield (agent, epoch) of agents whose work cannot be running any more. Their loss may be proposed repeatedly.

        Args:
            rows: all agents. With a single agent nothing is yielded.
            loss_s: ttl + margin, by the terms in force (`agent_rows.Leases.loss_ms`).

        From here on these epochs get no grants.
        """
        rows = list(rows)
        if len(rows) <= 1:
            return
        for row in rows:
            key = (row.id, row.epoch)
            renewed_s = self._renewed_s.setdefault(key, max(self._since_s, now_s))  # it may have just sent a request
            if not row.lost and now_s - renewed_s > loss_s:
                self._refused.add(key)
                yield key

    def due_s(self, rows: Iterable[AgentRow], loss_s: float) -> float | None:
        """Return when the next agent is lost if it sends no more requests. None: no agent can be lost."""
        rows = list(rows)
        if len(rows) < 2:
            return None
        renewals_s = [self._renewed_s.get((row.id, row.epoch), self._since_s) for row in rows if not row.lost]
        return max(self._since_s, min(renewals_s)) + loss_s if renewals_s else None

    def forget(self, rows: Mapping[str, AgentRow]) -> None:
        """Remove data of epochs that are over (P12)."""
        current = {(row.id, row.epoch) for row in rows.values()}
        self._renewed_s = {key: at for key, at in self._renewed_s.items() if key in current}
        self._unconfirmed_s = {key: since_s for key, since_s in self._unconfirmed_s.items() if key in current}
        self._refused &= current
