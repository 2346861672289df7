"""Intervals and limits of gossip: presets, derived from one another, with memberlist's values where it has them."""

from __future__ import annotations

import math
from dataclasses import dataclass, replace
from typing import Final

from transport.gossip.messages import ITEM_BYTES_MAX


@dataclass(frozen=True, slots=True, kw_only=True)
class Config:
    """The settings of gossip. Times in milliseconds, sizes in bytes.

    Attributes:
        probe_ms: interval between two probes, and duration of each. Grows with bad local health.
        probe_timeout_ms: time until other members are asked to probe too. Grows with bad local health.
        indirect_probes: number of these members.
        suspicion_mult: a suspect has mult * max(1, log10(n)) * probe_ms to refute if mult - 2 others confirm the
            suspicion.
        suspicion_max_mult: factor for that time if no other member confirms it.
        health_max: the worst local health; 0 is good.
        gossip_ms: interval between packets with news that did not fit into other messages.
        gossip_nodes: number of members that get such a packet.
        gossip_to_dead_ms: how long a dead member still gets them, so that it can refute.
        retransmit_mult: each member sends a piece of news on mult * ceil(log10(n + 1)) times.
        sync_ms: interval between two exchanges with some member (anti-entropy).
        departed_ms: how long dead members are remembered.
        members_max: members in the table, including dead ones.
        piggyback_bytes: news in a probe.
        packet_bytes: news in a packet of their own.
        sync_bytes: news in one exchange.
        rumors_max: number of rumors kept.
        rumors_bytes_max: their size together.
        rumor_ms: how long a rumor is kept at most.
        forgotten_max: number of forgotten rumors that are refused when they arrive again.
        forgotten_ms: how long they are refused.
    """

    probe_ms: int = 1000
    probe_timeout_ms: int = 500
    indirect_probes: int = 3
    suspicion_mult: int = 4
    suspicion_max_mult: int = 6
    health_max: int = 7
    gossip_ms: int = 200
    gossip_nodes: int = 3
    gossip_to_dead_ms: int = 30_000
    retransmit_mult: int = 4
    sync_ms: int = 10_000  # memberlist: 30 s, for whole tables; here a page of versions, and the differences
    departed_ms: int = 3_600_000
    members_max: int = 2048
    piggyback_bytes: int = 1024
    packet_bytes: int = 8 * 1024
    sync_bytes: int = 24 * 1024
    rumors_max: int = 4096
    rumors_bytes_max: int = 4 * 1024 * 1024
    rumor_ms: int = 600_000
    forgotten_max: int = 8192
    forgotten_ms: int = 60_000

    def __post_init__(self) -> None:
        if not 0 < self.probe_timeout_ms < self.probe_ms:
            raise ValueError(f"probe_timeout_ms must be between 1 and probe_ms - 1, not {self.probe_timeout_ms}")
        if self.suspicion_mult < 2:
            raise ValueError(f"suspicion_mult must be at least 2, not {self.suspicion_mult}")
        if min(self.packet_bytes, self.sync_bytes) < 2 * ITEM_BYTES_MAX:
            raise ValueError(f"packet_bytes and sync_bytes must each hold two maximum-size items: {2 * ITEM_BYTES_MAX}")
        if self.rumors_max < 1 or self.rumors_bytes_max < ITEM_BYTES_MAX:
            raise ValueError("rumors_bytes_max must be at least the maximum rumor size")
        if max(self.packet_bytes, self.sync_bytes) > 24 * 1024:
            raise ValueError("packet_bytes and sync_bytes must leave space for the rest of a message: at most 24 KiB")

    def retransmits(self, living: int) -> int:
        """Return how often each member sends a piece of news on. living: number of living members, with this one."""
        return self.retransmit_mult * math.ceil(math.log10(living + 1))


LAN: Final = Config()
"""memberlist's values for a local network."""

FAST: Final = replace(LAN, probe_ms=200, probe_timeout_ms=100, gossip_ms=100, sync_ms=5_000)
"""For clusters of up to some hundred agents: five times as fast. `make gossip` measures the cost."""

QUIET: Final = replace(LAN, gossip_ms=FAST.gossip_ms, sync_ms=FAST.sync_ms)
"""Rumors as fast as in FAST, with the few probes of LAN: for members that decide nothing by a death."""
