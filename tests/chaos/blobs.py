"""Runs whose blobs are replicated while disks are swept, damaged and replaced (P1, P9).

The blob stores, their replication and the requests between agents are real. The clock, the network and the list of
voters are simulated. The oracle reads the disks without the product's help.
"""

from __future__ import annotations

import asyncio
import itertools
import random
import tempfile
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final
from unittest.mock import patch

from agent.cluster.blob_replication import BlobReplication, Held, HoldBlobs
from agent.cluster.rpc import Calls, Sender
from agent.errors import Refusal
from agent.store import blobs as blob_store
from agent.store.blobs import BlobStore, name_of
from agent.store.packs import blob_pack
from consensus.configuration import Configuration
from consensus.quorum import JointVoters
from tests.chaos.loop import SimulatedLoop
from tests.framework.blobs import damage, lose, stored
from tests.simulator.agenda import Agenda
from tests.simulator.invariants import Violation
from transport.frames import Frame, Kind, Lane

ROUNDS: Final = 30
PROGRAMS: Final = tuple(b"program %d" % number for number in range(20))  # more than one request can name
ASSET: Final = b"asset"  # a job references it, so no sweep removes it, but a sender may lack it
PAUSES_S: Final = (0, 0, 1, 1, 30, 59, 61, 3000, 7200)  # between two rounds
UNNOTICED_MS: Final = 60_000  # for how long a disk that was damaged after its confirmation may still be counted


@dataclass(frozen=True, slots=True)
class BlobOutcome:
    """The result of a seed. failure: None if every check has passed."""

    failure: str | None
    counts: Counter[str]
    trace: list[str]


class Voter:
    """An agent with its disk. It is also the wire of its `Calls`."""

    def __init__(self, story: Story, node: int) -> None:
        self.story = story
        self.node = node
        self.root = story.folder / str(node)
        self.delay_ms = story.rng.choice([1, 5, 300])
        self.harmed_ms: dict[str, int] = {}  # when each blob was last damaged or lost here
        self.on_request = self.on_answer = lambda _frame: None
        self.raft = SimpleNamespace(id=node, config=Configuration(), leader=0)
        self._starts = 0
        self.start()

    def start(self) -> None:
        story = self.story
        self._starts += 1
        self.store = BlobStore(self.root)
        self.loop = SimulatedLoop(story.agenda, story, self._draw_ms, story.failures.append)  # type: ignore[abstract]
        self.loop.call_soon(self._serve)
        story.wait_ms(1)

    def stop(self) -> None:
        self.loop.kill()
        self.store.close()

    def _serve(self) -> None:
        table = SimpleNamespace(rows=SimpleNamespace(agents={}))
        replica: Any = SimpleNamespace(driver=SimpleNamespace(node=self.raft), table=table)
        calls = Calls(self)
        self.blobs = BlobReplication(self.store, replica, calls, lambda _kind, _data: ())
        calls.serve(HoldBlobs, self._hold)

    async def _hold(self, sender: Sender, request: HoldBlobs) -> Held:
        asked_ms = self.story.agenda.now
        held = await self.blobs._hold(sender, request)
        if lacking := self.lacks(request.digests, excused_since_ms=asked_ms):
            self.story.failures.append(f"an agent confirms only whole blobs (P9): {self.node} lacks {lacking}")
        return held

    def lacks(self, digests: Sequence[str], excused_since_ms: int) -> list[str]:
        """Return the blobs that are not whole on this disk, except for those that were harmed since a time."""
        whole = {digest for digest, data in stored(self.root).items() if name_of(data) == digest}
        excused = {digest for digest, at_ms in self.harmed_ms.items() if at_ms >= excused_since_ms}
        return [digest[:8] for digest in digests if digest not in whole | excused]

    def _draw_ms(self) -> float:
        return self.story.rng.randint(1, self.delay_ms)

    def send_request(self, to: int, lane: Lane, payload: bytes) -> bool:
        """See Wire."""
        return self._send(to, Frame(Kind.REQUEST, lane, self.node, 0, payload, b"%d" % self._starts))

    def send_answer(self, frame: Frame, payload: bytes) -> bool:
        """See Wire."""
        return self._send(frame.sender, Frame(Kind.ANSWER, frame.lane, self.node, 0, payload, frame.route))

    def _send(self, to: int, frame: Frame) -> bool:
        receiver = self.story.voters.get(to)
        if receiver is None or self.loop.dead:
            return False
        if self.story.cut_off not in (self.node, to):
            receiver.loop.call_later(self._draw_ms() / 1000, receiver.receive, frame)
        return True

    def receive(self, frame: Frame) -> None:
        if frame.kind is Kind.REQUEST:
            self.on_request(frame)
        elif frame.route == b"%d" % self._starts:  # a connection ends with its process
            self.on_answer(frame)


class Story:
    """The rounds of one seed. Each has some faults, and then some runs of one job."""

    def __init__(self, seed: int, folder: Path) -> None:
        self.rng = random.Random(seed)
        self.folder = folder
        self.agenda = Agenda()
        self.counts: Counter[str] = Counter()
        self.trace: list[str] = []
        self.failures: list[str] = []
        self.cut_off = 0  # the node whose messages are lost
        self.voters: dict[int, Voter] = {}
        self._nodes = itertools.count(1)
        self._bundles = (b"bundle %d" % number for number in itertools.count())

    def boottime_s(self) -> float:
        """See `loop.Clock`."""
        return self.agenda.now / 1000

    def real_ms(self, seconds: float) -> float:
        """See `loop.Clock`."""
        return 1000 * seconds

    def wait_ms(self, time_ms: int) -> None:
        """Let time pass. Raises Violation."""
        self.agenda.run(self.agenda.now + time_ms)
        if self.failures:
            raise Violation(self.failures[0])

    def play(self) -> None:
        """Raises Violation."""
        for _ in range(self.rng.choice([3, 3, 5])):
            self._add_voter()
        faults = (self._sweep, self._sweep, self._damage, self._damage, self._lose, self._cut)
        sender = self._any_voter()
        sender.store.put(ASSET)
        for _ in range(ROUNDS):
            for fault in self.rng.choices((*faults, self._restart, self._replace), k=self.rng.randrange(3)):
                fault(self._any_voter())
            self.wait_ms(1000 * self.rng.choice(PAUSES_S))
            if sender.node not in self.voters or self.rng.random() < 0.2:
                sender = self._any_voter()
            self.agenda.after(self.rng.randrange(500), self.rng.choice(faults), self._any_voter())
            runs = [sender.loop.create_task(self._submit(sender)) for _ in range(self.rng.choice([1, 1, 3]))]
            while not all(run.done() for run in runs):
                self.wait_ms(500)
            accepted = [run.result() for run in runs]
            if not all(accepted):  # every copy of the asset may be gone, so the job is applied again
                sender.store.put(ASSET)

    async def _submit(self, sender: Voter) -> bool:
        """Store a run's blobs as the service does, and check them if the run is accepted."""
        began_ms = self.agenda.now
        digests = await asyncio.to_thread(sender.store.put_all, [next(self._bundles), *PROGRAMS], but_recent=True)
        digests.append(name_of(ASSET))
        try:
            await sender.blobs.spread(digests)
        except Refusal:
            self._note("blobs: runs refused", sender)
            return False
        self._note("blobs: runs accepted", sender)
        if self.rng.random() < 0.5:  # a voter may sweep before it has applied the run
            for voter in self.voters.values():
                self._sweep(voter)
        lacking = {node: voter.lacks(digests, began_ms - UNNOTICED_MS) for node, voter in self.voters.items()}
        if 2 * sum(not names for names in lacking.values()) <= len(lacking):
            self.failures.append(f"one majority has all blobs of an accepted run (P1): the voters lack {lacking}")
        return True

    def _any_voter(self) -> Voter:
        return self.rng.choice(list(self.voters.values()))

    def _add_voter(self) -> None:
        node = next(self._nodes)
        self.voters[node] = Voter(self, node)
        for voter in self.voters.values():
            voter.raft.config = Configuration(JointVoters(frozenset(self.voters)))

    def _note(self, what: str, voter: Voter, count: int = 1) -> None:
        self.counts[what] += count
        self.trace.append(f"{self.agenda.now / 1000:10.3f} {voter.node}: {what} ({count})")

    def _sweep(self, voter: Voter) -> None:
        swept = voter.store.sweep({name_of(ASSET)}, self.agenda.now, among=stored(voter.root))
        self._note("blobs: swept", voter, swept.count)

    def _damage(self, voter: Voter) -> None:
        for digest in self._victims(voter):
            damage(voter.root, digest)
            self._note("blobs: damaged", voter)

    def _lose(self, voter: Voter) -> None:
        for digest in self._victims(voter):
            lose(voter.root, digest)
            self._note("blobs: lost", voter)

    def _victims(self, voter: Voter) -> set[str]:
        """Draw a blob that the next run needs, if the voter has it, and record the time."""
        victims = {name_of(self.rng.choice([ASSET, self.rng.choice(PROGRAMS)]))} & stored(voter.root).keys()
        voter.harmed_ms |= dict.fromkeys(victims, self.agenda.now)
        return victims

    def _cut(self, voter: Voter) -> None:
        self.cut_off = 0 if self.cut_off else voter.node
        self._note("blobs: voters cut off", voter, int(bool(self.cut_off)))

    def _restart(self, voter: Voter) -> None:
        voter.stop()
        voter.start()
        self._note("blobs: voters restarted", voter)

    def _replace(self, voter: Voter) -> None:
        """Wipe an agent's disk. It joins again as a new node."""
        self.voters.pop(voter.node).stop()
        self._add_voter()
        self._note("blobs: voters replaced", voter)


def play(seed: int) -> BlobOutcome:
    """Play the story of a seed."""
    with tempfile.TemporaryDirectory(prefix="prime-blobs-") as folder:
        story = Story(seed, Path(folder))
        clock = SimpleNamespace(monotonic=story.boottime_s, time_ns=lambda: story.agenda.now * 10**6)
        failure = None
        with patch.object(blob_store, "time", clock), patch.object(blob_pack, "time", clock):
            try:
                story.play()
            except Violation as violation:
                failure = str(violation)
            finally:
                for voter in story.voters.values():
                    voter.stop()
    return BlobOutcome(failure, story.counts, story.trace)
