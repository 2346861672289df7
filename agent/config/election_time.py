"""The election time, and the time-outs and lease terms that follow from it (docs/cluster.md#busy-hosts-and-regions)."""

from __future__ import annotations

from typing import Final

DEFAULT_S: Final = 0.3  # also the least: three heartbeats
MAX_S: Final = 5.0  # an election then ends before the command line tries another agent
LEASE_FACTOR: Final = 10  # a lease outlasts the pause between two renewals, two elections and an unanswered request


def delay_s(election_s: float) -> float:
    """Return how much longer than by default a cluster can lack a leader: two rounds of up to twice the time each."""
    return 4 * (election_s - DEFAULT_S)


def shortest_lease_s(election_s: float) -> float:
    """Return the shortest lease that fits an election time. The default fits every lease."""
    return round(LEASE_FACTOR * election_s, 3) if election_s > DEFAULT_S else 0.0
