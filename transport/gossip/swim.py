"""Membership: the assumed state of all members (SWIM, Das et al. 2002; Lifeguard, Dadgar et al. 2017).

    ALIVE --no answer--> SUSPECT --time-out--> DEAD
      ^---- higher incarnation, sent by the member itself ----'      any --sent by the member itself--> LEFT

Of two facts about a member, the one that `supersedes` the other wins, in whatever order they arrive. Three additions to
the papers:

- This member sometimes starts an exchange with a dead one, so that both sides of a healed partition find each other.
- If this member was paused or starved, it does not count that time against others, because it could not receive their
  answers.
- If an exchange reports a member as dead that this one considers alive, that is only a suspicion, because it may be
  old.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from enum import IntEnum

from msgspec.structs import replace

from transport.gossip import suspicion
from transport.gossip.config import Config
from transport.gossip.failure_detector import Detector, Sending
from transport.gossip.members import DEPARTED, Record, Rng, Table
from transport.gossip.messages import (
    COUNT_MAX,
    Ack,
    Metadata,
    Nack,
    Ping,
    PingRequest,
    State,
    Update,
    check_metadata,
    supersedes,
)


class Change(IntEnum):
    """The kind of a change in a member's assumed state."""

    JOINED = 0  # new, or back
    SUSPECTED = 1
    REFUTED = 2  # no longer suspected
    DEAD = 3
    LEFT = 4
    UPDATED = 5  # changed metadata


@dataclass(frozen=True, slots=True)
class MemberEvent:
    """A change, and the member's assumed state after it."""

    change: Change
    member: Update


class Swim:
    """One member's view of the others. `events` collects the changes, `table.queue` the updates to be sent on."""

    def __init__(
        self, config: Config, member: int, metadata: Metadata, rng: Rng, now_ms: int, incarnation: int = 0
    ) -> None:
        """Create the member. Raises MetadataTooLarge.

        member: its id. incarnation: the first one. If others remember a higher one, the member takes the next after
        that.
        """
        check_metadata(metadata)
        self._config = config
        self._rng = rng
        self._last_ms = now_ms
        self._contacts: dict[int, None] = {}
        self._suspects: dict[int, Record] = {}
        self.events: list[MemberEvent] = []
        self.table = Table(config, rng)
        self.detector = Detector(config, self.table, rng, now_ms)
        self.me = Update(member, incarnation, State.ALIVE, member, metadata)
        self.table.announce(self.me)

    @property
    def living(self) -> int:
        """The number of living members, including this one and suspects."""
        return self.table.living + 1

    # -- actions -------------------------------------------------------------------------------------------------------

    def join(self, contacts: Iterable[int]) -> None:
        """Look for these members until they are known, and no longer for those given before."""
        expected = dict.fromkeys(member for member in contacts if member != self.me.id)
        if len(expected) > self._config.members_max:
            raise ValueError(f"{len(expected)} contacts exceed the limit of {self._config.members_max} members")
        self._contacts = expected

    def revise(self, metadata: Metadata) -> None:
        """Change this member's metadata. Raises MetadataTooLarge."""
        check_metadata(metadata)
        self._announce_self(replace(self.me, metadata=metadata), self.me.incarnation)

    def leave(self) -> None:
        """Announce that this member leaves, and stop probing. Send the queue before the process ends."""
        self.me = replace(self.me, state=State.LEFT)
        self.detector.cancel_probes()
        self.table.announce(self.me)

    def _announce_self(self, update: Update, above: int) -> None:
        self.me = replace(update, incarnation=min(above + 1, COUNT_MAX))
        self.table.announce(self.me)

    # -- time ----------------------------------------------------------------------------------------------------------

    def tick(self, now_ms: int) -> list[Sending]:
        """Handle the passage of time. Returns what to send."""
        paused_ms = now_ms - self._last_ms
        self._last_ms = now_ms
        if paused_ms > self._config.probe_ms:
            self.detector.cancel_probes()
            self.detector.adjust_health(1)
            for record in self._suspects.values():
                assert record.suspicion is not None
                record.suspicion.postpone(paused_ms)
        silent = self.detector.judge(now_ms)
        target = None if silent is None else self.table.get(silent)
        if target is not None and not target.departed:
            self._apply(replace(target.update, state=State.SUSPECT, source=self.me.id), target, now_ms)
        for record in list(self._suspects.values()):
            assert record.suspicion is not None
            if now_ms >= record.suspicion.ends_ms:
                self._apply(replace(record.update, state=State.DEAD, source=self.me.id), record, now_ms)
        return list(self.detector.tick(now_ms)) if self.me.state is State.ALIVE else []

    @property
    def due_ms(self) -> int:
        """The latest time for the next `tick`. It is soon enough to tell a sleep from a pause."""
        times = [record.suspicion.ends_ms for record in self._suspects.values() if record.suspicion is not None]
        if self.me.state is State.ALIVE:
            times.append(self.detector.due_ms)
        return min((self._last_ms + self._config.probe_ms // 2, *times))

    def step(self, sender: int, body: Ping | Ack | PingRequest | Nack, now_ms: int) -> list[Sending]:
        """Handle a probe or an answer. Returns what to send."""
        sending = self.detector.step(sender, body, now_ms)
        return [] if sending is None else [sending]

    def listeners(self, now_ms: int) -> list[int]:
        """Return some members to send news to. Recently dead ones may be among them, so that they can refute."""
        since_ms = now_ms - self._config.gossip_to_dead_ms
        return self.table.sample(
            self._config.gossip_nodes,
            lambda record: not record.departed or (record.state is State.DEAD and record.since_ms > since_ms),
        )

    def partners(self) -> list[int]:
        """Return the members for the next exchange: a living one, and one that is dead or not found yet."""
        missing = [record.update.id for record in self.table if record.state is State.DEAD]
        missing += [contact for contact in self._contacts if self.table.get(contact) is None]
        living = self.table.sample(1, lambda record: not record.departed)
        return [*living, missing[self._rng(len(missing))]] if missing else living

    # -- reports of others ---------------------------------------------------------------------------------------------

    def receive(self, update: Update, now_ms: int, *, synced: bool = False) -> bool:
        """Handle a fact about a member. Returns whether it was new. synced: from an exchange, so it may be old."""
        if update.id == self.me.id:
            return self._refute(update)
        record = self.table.get(update.id)
        if record is None:
            return self._admit(update, now_ms, synced=synced)
        if synced and update.state is State.DEAD and not record.departed:
            update = replace(update, state=State.SUSPECT)
        return self._apply(update, record, now_ms)

    def _refute(self, update: Update) -> bool:
        """Refute a report by others, or by an earlier life of this member. Returns False if none is needed."""
        same = update.state is State.ALIVE and update.metadata == self.me.metadata
        behind = update.incarnation < self.me.incarnation or (update.incarnation == self.me.incarnation and same)
        if behind or self.me.state is State.LEFT:
            return False
        if update.state in (State.SUSPECT, State.DEAD):
            self.detector.adjust_health(1)
        self._announce_self(self.me, update.incarnation)
        return True

    def _admit(self, update: Update, now_ms: int, *, synced: bool) -> bool:
        """Add an unknown member. One that is gone is added too, so that older news cannot revive it."""
        record = Record(update, now_ms - update.age_ms)
        if (record.departed and update.age_ms >= self._config.departed_ms) or not self.table.add(record):
            return False
        if not record.departed:
            self._add_event(Change.JOINED, record)
        if record.state is State.SUSPECT:
            self._suspect(record, now_ms)
            self._add_event(Change.SUSPECTED, record)
        if not synced:  # a new member learns of all others, which is no news to them
            self.table.announce(update)
        return True

    def _apply(self, update: Update, record: Record, now_ms: int) -> bool:
        before = record.update
        if supersedes(update, before):
            self._suspects.pop(update.id, None)
            record.suspicion = None
            self.table.set(record, update, now_ms)
            if update.state is State.SUSPECT:
                self._suspect(record, now_ms)
            self._report(before, record)
            self.table.announce(update)
            return True
        another = update.state is State.SUSPECT and update.incarnation == before.incarnation
        if another and record.suspicion is not None and record.suspicion.confirm(update.source):
            self.table.announce(replace(before, source=update.source))
        return False

    def _suspect(self, record: Record, now_ms: int) -> None:
        record.suspicion = suspicion.begin(self._config, self.living, record.update.source, now_ms)
        self._suspects[record.update.id] = record

    def _report(self, before: Update, record: Record) -> None:
        after = record.update
        if after.state in DEPARTED:
            if after.state is not before.state:
                self._add_event(Change.DEAD if after.state is State.DEAD else Change.LEFT, record)
            return
        if before.state in DEPARTED:
            self._add_event(Change.JOINED, record)
        elif after.metadata != before.metadata:
            self._add_event(Change.UPDATED, record)
        if after.state is State.SUSPECT and before.state is not State.SUSPECT:
            self._add_event(Change.SUSPECTED, record)
        elif after.state is State.ALIVE and before.state is State.SUSPECT:
            self._add_event(Change.REFUTED, record)

    def _add_event(self, change: Change, record: Record) -> None:
        self.events.append(MemberEvent(change, record.update))
