"""The interface of gossip: one member with its table and rumors, as messages in and messages out."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from transport.gossip.anti_entropy import NOTHING, Version, fitting, newer, page
from transport.gossip.broadcasts import Rumors
from transport.gossip.config import FAST, Config
from transport.gossip.members import Rng
from transport.gossip.messages import (
    Body,
    Broadcast,
    MemberPage,
    Message,
    Metadata,
    Rumor,
    RumorPage,
    State,
    SyncAnswer,
    SyncRequest,
    SyncRest,
    Update,
    decode,
    encode,
    size,
)
from transport.gossip.swim import MemberEvent, Swim


@dataclass(frozen=True, slots=True)
class Output:
    """The results of one input. messages: (receiver, payload), to be sent. rumors: the new ones."""

    messages: list[tuple[int, bytes]]
    events: list[MemberEvent]
    rumors: list[Rumor]


class Gossip:
    """One member. The package's docstring shows how to drive it."""

    def __init__(
        self,
        member: int,
        metadata: Metadata,
        rng: Rng,
        now_ms: int,
        *,
        config: Config = FAST,
        incarnation: int = 0,
    ) -> None:
        """Create the member. Raises MetadataTooLarge.

        Args:
            member: its id, 1 and up.
            metadata: its description of itself.
            rng: rng(n) returns 0 to n - 1, evenly distributed.
            now_ms: of a clock that never goes back, as in all methods.
            config: intervals and limits.
            incarnation: the first one. One above that of the last life saves a refutation, but is not required.
        """
        self._config = config
        self.swim = Swim(config, member, metadata, rng, now_ms, incarnation)
        self.rumors = Rumors(config)  # the provisional ones; only change them with `broadcast` and `forget`
        self._gossip_ms = now_ms + rng(config.gossip_ms)
        self._sync_ms = now_ms  # a new member knows nothing yet
        self._next_member = 0
        self._next_rumor = b""
        self._out: list[tuple[int, bytes]] = []
        self._new_rumors: list[Rumor] = []

    # -- state ---------------------------------------------------------------------------------------------------------

    @property
    def me(self) -> Update:
        """This member's own state and metadata."""
        return self.swim.me

    @property
    def members(self) -> list[Update]:
        """The assumed states of all other members, including dead ones."""
        return [record.update for record in self.swim.table]

    def member(self, member: int) -> Update | None:
        """Return the assumed state of another member; None = unknown."""
        record = self.swim.table.get(member)
        return None if record is None else record.update

    @property
    def health(self) -> int:
        """The health of this member, judged by the answers it gets: 0 is good."""
        return self.swim.detector.health

    @property
    def unsent(self) -> int:
        """The number of news still to be sent on. A member that leaves keeps ticking until it is 0, or for a second."""
        return len(self.swim.table.queue) + len(self.rumors.queue)

    # -- actions -------------------------------------------------------------------------------------------------------

    def join(self, contacts: Iterable[int], now_ms: int) -> None:
        """Look for these members from now on, instead of those given before. They may include known ones.

        Raises ValueError for more than `members_max`.
        """
        self.swim.join(contacts)
        self._sync_ms = now_ms

    def revise(self, metadata: Metadata) -> None:
        """Change this member's metadata. Raises MetadataTooLarge."""
        self.swim.revise(metadata)

    def leave(self) -> None:
        """Announce that this member leaves. See `unsent`."""
        self.swim.leave()

    def broadcast(self, rumor: Rumor, now_ms: int) -> bool:
        """Send a rumor to all members. Returns False if this or a later version is known. Raises RumorTooLarge."""
        return self.rumors.receive(rumor, now_ms)

    def forget(self, key: bytes, version: tuple[int, int], now_ms: int) -> None:
        """Drop a key's rumor up to this version and refuse it for a while, because the truth is known."""
        self.rumors.forget(key, version, now_ms)

    # -- inputs --------------------------------------------------------------------------------------------------------

    def due_ms(self, now_ms: int) -> int:
        """Return the latest time for the next `tick`. Each input and action can make it earlier.

        News waits for half an interval, because most rumors are forgotten by then.
        """
        due_ms = min(self.swim.due_ms, self._sync_ms)
        if self.unsent and next(iter(self.swim.table), None) is not None:
            return min(due_ms, max(self._gossip_ms, now_ms + self._config.gossip_ms // 2))
        return due_ms

    def tick(self, now_ms: int) -> Output:
        """Handle the passage of time. Call it every 50 to 100 ms, or at `due_ms`."""
        for to, body in self.swim.tick(now_ms):
            self._send(to, body, now_ms)
        if now_ms >= self._gossip_ms:
            self._gossip_ms = now_ms + self._config.gossip_ms
            if self.unsent:
                for to in self.swim.listeners(now_ms):
                    self._send(to, Broadcast(), now_ms, room=self._config.packet_bytes)
        if now_ms >= self._sync_ms:
            alone = self.swim.living == 1  # still looking for its contacts
            self._sync_ms = now_ms + (self._config.probe_ms if alone else self._config.sync_ms)
            self.swim.table.expire(now_ms)
            for to in self.swim.partners():
                self._request_sync(to, now_ms)
        self.rumors.expire(now_ms)
        return self._output()

    def step(self, payload: bytes, sender: int, now_ms: int) -> Output:
        """Handle a message. sender: from the frame. Raises MessageMalformed; then nothing has changed."""
        message = decode(payload)
        body = message.body
        synced = isinstance(body, SyncAnswer | SyncRest)
        updates = [update for update in message.updates if self.swim.receive(update, now_ms, synced=synced)]
        rumors = [rumor for rumor in message.rumors if self.rumors.receive(rumor, now_ms)]
        self._new_rumors += rumors
        if isinstance(body, SyncRequest):
            self._answer_sync(sender, body, now_ms)
        elif isinstance(body, SyncAnswer):
            self._complete_sync(sender, body, now_ms, useful=bool(updates or rumors))
        elif not isinstance(body, Broadcast | SyncRest):
            for to, answer in self.swim.step(sender, body, now_ms):
                self._send(to, answer, now_ms)
        return self._output()

    def _output(self) -> Output:
        output = Output(self._out, self.swim.events, self._new_rumors)
        self._out = []
        self.swim.events = []
        self._new_rumors = []
        return output

    # -- outputs -------------------------------------------------------------------------------------------------------

    def _send(self, to: int, body: Body, now_ms: int, room: int | None = None) -> None:
        """Send a message with as much news as fits. A suspected or dead receiver learns that, to refute it."""
        bytes_left = self._config.piggyback_bytes if room is None else room
        updates: list[Update] = []
        record = self.swim.table.get(to)
        if record is not None and record.state is not State.ALIVE:
            updates = [record.outgoing(now_ms)]
            bytes_left -= size(updates[0])
        limit = self._config.retransmits(self.swim.living)
        others, used = self.swim.table.queue.take(bytes_left, limit)
        rumors, _used = self.rumors.queue.take(bytes_left - used, limit)
        if updates or others or rumors or not isinstance(body, Broadcast):
            self._out.append((to, encode(Message(body, updates + others, rumors))))

    def _request_sync(self, to: int, now_ms: int) -> None:
        """Begin an exchange with the next page of members and of rumors."""
        members = self._member_versions()
        ids, next_member = page(members, self._next_member)
        rumors = self.rumors.versions()
        keys, next_rumor = page(rumors, self._next_rumor)
        request = SyncRequest(
            MemberPage(
                self._next_member,
                next_member,
                [(member, members[member][0], State(members[member][1])) for member in ids],
            ),
            RumorPage(self._next_rumor, next_rumor, [(key, *rumors[key]) for key in keys]),
        )
        self._next_member = next_member or 0
        self._next_rumor = next_rumor or b""
        self._send(to, request, now_ms)

    def _answer_sync(self, to: int, request: SyncRequest, now_ms: int) -> None:
        """Send the second of three messages: what the other side lacks, and what this side lacks."""
        member_page = request.members
        rumor_page = request.rumors
        their_members = {member: (incarnation, int(state)) for member, incarnation, state in member_page.marks}
        their_rumors = {key: (epoch, seq) for key, epoch, seq in rumor_page.marks}
        members = self._member_versions()
        rumors = self.rumors.versions()
        member_ids = newer(members, their_members, member_page.first, member_page.until)
        rumor_keys = newer(rumors, their_rumors, rumor_page.first, rumor_page.until)
        updates, next_member, room = fitting(
            member_ids, lambda member: self._outgoing(member, now_ms), self._config.sync_bytes
        )
        missing_rumors, next_rumor, _ = fitting(rumor_keys, self.rumors.__getitem__, room)
        answer = SyncAnswer(
            [member for member, version in their_members.items() if version > members.get(member, NOTHING)],
            [key for key, version in their_rumors.items() if version > self.rumors.known(key)],
            next_member,
            next_rumor,
        )
        self._out.append((to, encode(Message(answer, updates, missing_rumors))))

    def _complete_sync(self, to: int, answer: SyncAnswer, now_ms: int, *, useful: bool) -> None:
        """Send the last of three messages: what was requested, as far as it fits.

        If the other side had more than fitted, begin the next exchange at once.
        """
        members = self._member_versions()
        rumors = self.rumors.versions()
        ids = [member for member in answer.members if member in members]
        keys = [key for key in answer.rumors if key in rumors]
        updates, _, room = fitting(ids, lambda member: self._outgoing(member, now_ms), self._config.sync_bytes)
        requested, _, _ = fitting(keys, self.rumors.__getitem__, room)
        if updates or requested:
            self._out.append((to, encode(Message(SyncRest(), updates, requested))))
        if useful and (answer.next_member is not None or answer.next_rumor is not None):
            self._next_member = answer.next_member or 0
            self._next_rumor = answer.next_rumor or b""
            self._request_sync(to, now_ms)

    def _member_versions(self) -> dict[int, Version]:
        return self.swim.table.versions() | {self.me.id: (self.me.incarnation, self.me.state)}

    def _outgoing(self, member: int, now_ms: int) -> Update:
        record = self.swim.table.get(member)
        return self.me if record is None else record.outgoing(now_ms)
