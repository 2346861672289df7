"""Three real voters and many ephemeral workers on one host."""

from __future__ import annotations

from contextlib import contextmanager

from agent.config.election_time import shortest_lease_s
from tests.e2e.cluster import Cluster


class Fleet(Cluster):
    """A cluster with the shortest lease that its election timeout allows. Workers have the label `kind=worker`."""

    def __init__(self, root, election_s, slots):
        super().__init__(root, failover=True)
        self.lease_s = shortest_lease_s(election_s)
        self.voters = list(self.members)
        self.workers = []
        self._options = ("--slots", str(slots), "--election-time", f"{election_s}s")
        for voter in self.voters:
            voter.options += (*self._options, "--lease-ttl", f"{self.lease_s:g}s")

    def grow_to(self, workers):
        """Start the missing workers at once, without waiting for them."""
        for number in range(len(self.workers), workers):
            worker = self.newcomer(f"w{number}")
            worker.options += (*self._options, "--ephemeral", "--labels", "kind=worker")
            worker.start(wait=False)
            self.workers.append(worker)


@contextmanager
def running(root, election_s, slots):
    fleet = Fleet(root, election_s, slots)
    try:
        fleet.start()
        yield fleet
    finally:
        for worker in fleet.workers:  # first, because they need a leader to leave promptly
            worker.end()
        fleet.stop()
