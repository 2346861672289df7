"""The turns in which a leader serves its learners, once there are too many to serve with every heartbeat.

No commit, read or election waits for a learner, so delaying its messages is as safe as a slow network.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

from consensus.configuration import Configuration


@dataclass(frozen=True, slots=True)
class Pacing:
    """Limits on the work that a leader does for learners.

    Attributes:
        per_heartbeat: the most learners served with one heartbeat. Up to this many are never delayed.
        heartbeats_max: the longest wait between two turns of a learner. It overrides the other limits.
        snapshots_max: a delayed learner waits for its snapshot while this many transfers are in progress.
        heartbeats_min: the shortest wait between two turns, so that a mid-sized cluster also saves most messages.
    """

    per_heartbeat: int = 5
    heartbeats_max: int = 10
    snapshots_max: int = 4
    heartbeats_min: int = 5

    def __post_init__(self) -> None:
        if min(self.per_heartbeat, self.heartbeats_max, self.snapshots_max) < 1:
            raise ValueError(f"each limit must be at least 1: {self}")


class Turns:
    """The rotation for one configuration. Every member derives the same one, so a learner knows that it is delayed.

    Attributes:
        delayed: the learners that wait for their turn; either all of them or none.
        heartbeats: the length of a full rotation.
    """

    def __init__(self, config: Configuration, pacing: Pacing | None) -> None:
        """Divide the learners into groups. Without `pacing`, no learner is delayed."""
        self.delayed = frozenset[int]()
        self.heartbeats = 1
        if pacing is not None and len(config.learners) > pacing.per_heartbeat:
            self.delayed = config.learners
            groups = math.ceil(len(self.delayed) / pacing.per_heartbeat)
            self.heartbeats = min(max(groups, pacing.heartbeats_min), pacing.heartbeats_max)
        self._order = sorted(self.delayed)
        self._group = 0

    def next_group(self) -> list[int]:
        """Advance by one heartbeat, and return the learners whose turn it is."""
        self._group = (self._group + 1) % self.heartbeats
        return self._order[self._group :: self.heartbeats]
