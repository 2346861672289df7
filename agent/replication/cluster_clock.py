"""The cluster's time as one agent knows it. Every decision by the time of day reads it (docs/design/cluster.md#time).

The time follows the host's steady clock, which cannot be set. The wall clocks of the voters correct it. A small
difference counts at once, a jump only after it has lasted. `agent/cluster/divergence_monitor.py` compares the clocks.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from typing import Final

import msgspec

from agent.replication.divergence import SKEW_MS
from agent.runtable import codec
from agent.runtable import commands as c
from agent.util.notify import Notify
from executors.host import STEADY_CLOCK

log: Final = logging.getLogger(__name__)

HOLD_MS: Final = 300_000  # how long a jump must last before it is accepted
SETTLE_MS: Final = 86_400_000  # how long time that no steady clock has measured makes nothing old enough to delete
DOWN_MAX_MS: Final = 30 * 86_400_000  # a longer gap across a reboot counts as a jump
TABLE_AHEAD_MS: Final = 3 * SKEW_MS  # the tolerated errors of a proposer, the leader and the reader add up to this


def boottime_ms() -> int:
    """Return the steady clock: the time since the boot, including time asleep."""
    return time.clock_gettime_ns(STEADY_CLOCK) // 1_000_000


class Reading(msgspec.Struct, frozen=True):
    """The state of a clock that outlasts its process.

    Attributes:
        time_ms, steady_ms: the cluster's time and the steady clock at one moment.
        unsettled_ms, settles_ms: how much of that time no steady clock has measured, and from when that part counts.
    """

    time_ms: int
    steady_ms: int
    unsettled_ms: int = 0
    settles_ms: int = 0


class Jump(msgspec.Struct, frozen=True, array_like=True):
    """A jump of the voters' clocks that is not accepted yet: by how much, and when it is, in the cluster's time."""

    ahead_ms: int
    accepted_ms: int


class ClusterClock:
    """The clock of one agent.

    Attributes:
        required: in each term, proposals wait until the clock was compared.
        term: the term of the last comparison.
        members_ms: how far members' clocks are ahead, by node, as this leader sees it.
        stepped: notified when the time becomes known, and when a jump is accepted.
    """

    def __init__(self, host_ms: Callable[[], int], steady_ms: Callable[[], int] = boottime_ms) -> None:
        """host_ms: returns the host's time in milliseconds since the epoch. steady_ms: see `boottime_ms`."""
        self.required = False
        self.term = 0
        self.ahead_ms = 0  # of the host's clock against the voters' median; 0 if it is small enough to ignore
        self.members_ms: dict[int, int] = {}
        self.jump: Jump | None = None
        self.stepped = Notify()
        self.host_ms = host_ms
        self.steady_ms = steady_ms
        self._boot_ms: int | None = None  # the cluster's time when the steady clock was 0; None = unknown
        self._known = False  # False: `_boot_ms` is only a lower bound, from before a reboot
        self._unsettled_ms = self._settles_ms = 0

    # -- reading -----------------------------------------------------------------------------------------------------

    def now_ms(self) -> int:
        """Return the current time: that of the host, unless the host's clock is wrong or has jumped."""
        host_ms = self.host_ms()
        if not self._known:
            host_ms -= self.ahead_ms
        if self._boot_ms is None:
            return host_ms
        expected_ms = self._boot_ms + self.steady_ms()
        return host_ms if self._is_plausible(host_ms - expected_ms) else expected_ms

    def _is_plausible(self, ahead_ms: int) -> bool:
        return -SKEW_MS <= ahead_ms <= (SKEW_MS if self._known else DOWN_MAX_MS)

    def settled_ms(self, now_ms: int) -> int:
        """Return the time by which ages are judged before something is deleted. 0: the time is not known yet."""
        if self.required and not self._known:
            return 0
        return now_ms - self._unsettled_ms if now_ms < self._settles_ms else now_ms

    def reading(self) -> Reading | None:
        """Return the current state, or None while the time is not known."""
        if self._boot_ms is None or not self._known:
            return None
        steady_ms = self.steady_ms()
        return Reading(self._boot_ms + steady_ms, steady_ms, self._unsettled_ms, self._settles_ms)

    def stamped(self, data: bytes) -> bytes:
        """Return an encoded command with a time that the table may accept. `AcceptClock` ends the wait for a jump."""
        command = codec.decode(data)
        accepts = isinstance(command, c.AcceptClock)
        if accepts:
            self._accept()
        now_ms = self.now_ms()
        if command is None or (abs(command.time_ms - now_ms) <= SKEW_MS and not accepts):
            return data
        log.debug("corrected the time of a command", extra={"ahead_ms": command.time_ms - now_ms})
        return codec.encode(msgspec.structs.replace(command, time_ms=now_ms))

    # -- setting -----------------------------------------------------------------------------------------------------

    def resume(self, saved: Reading, *, same_boot: bool) -> None:
        """Continue from the state of an earlier process. After a reboot it is unknown how much time has passed."""
        steady_ms = self.steady_ms()
        self._known = same_boot and saved.steady_ms <= steady_ms
        self._boot_ms = saved.time_ms - (saved.steady_ms if self._known else steady_ms)
        self._unsettled_ms = saved.unsettled_ms
        self._settles_ms = saved.settles_ms

    def follow(self, time_ms: int, steady_ms: int, jump: Jump | None = None) -> None:
        """Take the time from other agents: it was time_ms when this host's steady clock showed steady_ms."""
        self._set(time_ms - steady_ms)
        self.jump = jump

    def compared(self, term: int, ahead_ms: int, *, complete: bool = True) -> bool:
        """Record a comparison: in this term, the host's clock is ahead_ms ahead of the voters' median.

        complete: no further response is awaited. An unknown time becomes known only then.

        Returns whether it is the first one of the term.
        """
        off_ms = ahead_ms if abs(ahead_ms) > SKEW_MS else 0
        if bool(off_ms) != bool(self.ahead_ms):
            message = (
                "this leader's clock is wrong; using the voters' median"
                if off_ms
                else "this leader's clock is right again"
            )
            log.warning(message, extra={"ahead_ms": ahead_ms})
        self.ahead_ms = off_ms
        if self._known or complete:
            self._judge(self.host_ms() - ahead_ms - self.steady_ms())
        first = self.term != term
        self.term = term
        return first

    def _judge(self, boot_ms: int) -> None:
        """Follow the voters' median, which gives this time of the boot, unless it has just jumped."""
        if self._boot_ms is None or self._is_plausible(boot_ms - self._boot_ms):
            if self.jump is not None:
                log.warning("the clock has returned from its jump", extra={"ahead_ms": self.jump.ahead_ms})
            self._set(boot_ms)
            return
        ahead_ms = boot_ms - self._boot_ms
        now_ms = self._boot_ms + self.steady_ms()
        if self.jump is None or abs(ahead_ms - self.jump.ahead_ms) > SKEW_MS:
            log.warning(
                "the clock has jumped; the cluster keeps its time until the jump has lasted",
                extra={"ahead_ms": ahead_ms, "for_s": HOLD_MS // 1000},
            )
            self.jump = Jump(ahead_ms, now_ms + HOLD_MS)
        elif now_ms >= self.jump.accepted_ms:
            self._accept()

    def _accept(self) -> None:
        if self.jump is not None and self._boot_ms is not None:
            log.warning("the jump of the clock is accepted", extra={"ahead_ms": self.jump.ahead_ms})
            self._set(self._boot_ms + self.jump.ahead_ms)

    def _set(self, boot_ms: int) -> None:
        step_ms = 0 if self._boot_ms is None else boot_ms - self._boot_ms
        is_news = not self._known or abs(step_ms) > SKEW_MS
        self._boot_ms = boot_ms
        self._known = True
        self.jump = None
        if step_ms < -SKEW_MS:
            self._unsettled_ms = max(0, self._unsettled_ms + step_ms)
            self._settles_ms = self._settles_ms + step_ms
        elif step_ms > SKEW_MS:
            self._unsettle(step_ms, boot_ms + self.steady_ms())
        if is_news:
            self.stepped.notify()

    def _unsettle(self, step_ms: int, now_ms: int) -> None:
        """Record a step forward. Smaller steps do not extend the wait, so daily reboots cannot stop retention."""
        earlier_ms = self._unsettled_ms if now_ms < self._settles_ms else 0
        if step_ms > earlier_ms:
            self._settles_ms = now_ms + SETTLE_MS
        self._unsettled_ms = earlier_ms + step_ms
