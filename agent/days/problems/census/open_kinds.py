"""The reasons for which a tick is open, that is, lacks its data and needs attention."""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from agent.days.problems.tick_ranges import Ticks
from agent.days.risk_kinds import RiskKind
from agent.runtable.rows.tick_rows import TickState

ONLY_NAMED: Final = {
    TickState.CANCELLED: RiskKind.CANCELLED,
    TickState.CANCELLED_AFTER_TASK: RiskKind.CANCELLED,
    TickState.OVERLAP_CANCELLED: RiskKind.OVERLAP_CANCELLED,
    TickState.RESTORED: RiskKind.RESTORED,
    TickState.LATE: RiskKind.LATE,
    TickState.STARTED_LATE: RiskKind.LATE,
    TickState.FAILED_ELSEWHERE: RiskKind.FAILED_ELSEWHERE,
    TickState.LOST: RiskKind.LOST,
}
"""The states in which a tick runs only if the request names it, each with the reason."""


class OpenKind(StrEnum):
    """Why a tick is open, the most urgent first."""

    FAILED = "failed"
    CANCELLED = "cancelled"
    MISSED = "missed"  # it got no run, or its run did not start in time
    UPSTREAM_FAILED = "upstream_failed"  # it has ended because of a tick that it waited for
    OVERDUE = "overdue"  # it is unfinished after its deadline
    BLOCKED = "blocked"  # it waits for an open tick, or for a closed one that has no success
    REPAIRING = "repairing"  # it had no success, and has an unfinished run again


KIND_BY_ENDED_STATE: Final = {
    TickState.FAILED: OpenKind.FAILED,
    TickState.FAILED_AFTER_TASK: OpenKind.FAILED,
    TickState.FAILED_ELSEWHERE: OpenKind.FAILED,
    TickState.MARKED_FAILED: OpenKind.FAILED,
    TickState.LOST: OpenKind.FAILED,
    TickState.CANCELLED: OpenKind.CANCELLED,
    TickState.CANCELLED_AFTER_TASK: OpenKind.CANCELLED,
    TickState.OVERLAP_CANCELLED: OpenKind.CANCELLED,
    TickState.UPSTREAM_FAILED: OpenKind.UPSTREAM_FAILED,
    TickState.FOLLOWED_FAILED: OpenKind.UPSTREAM_FAILED,
    TickState.STARTED_LATE: OpenKind.MISSED,
    TickState.OUTAGE: OpenKind.MISSED,
    TickState.NEW_PARTITION: OpenKind.MISSED,
    TickState.LATE: OpenKind.MISSED,
    TickState.RESTORED: OpenKind.MISSED,
    TickState.FAILURES: OpenKind.MISSED,
    TickState.INVALID: OpenKind.MISSED,
    TickState.DISABLED: OpenKind.MISSED,
    TickState.OVERLAP_SKIPPED: OpenKind.MISSED,
    TickState.INPUT_SKIPPED: OpenKind.MISSED,
    TickState.BLOCKED: OpenKind.BLOCKED,
}
"""The states of ticks that have ended without their data."""


class OpenTicks(Ticks, frozen=True, gc=False):
    """Open ticks.

    Attributes:
        run_id: of the unfinished run of a single tick; "" = there is none.
    """

    kind: OpenKind
    run_id: str = ""

    @property
    def is_blocked(self) -> bool:
        """Whether the ticks lack their data only because of other ticks, and have not failed themselves."""
        return self.kind in (OpenKind.UPSTREAM_FAILED, OpenKind.BLOCKED)


def as_open(ticks: Ticks, kind: OpenKind, run_id: str = "") -> OpenTicks:
    """Return a range of ticks together with the reason for which it is open."""
    return OpenTicks(ticks.path, ticks.first_ms, ticks.last_ms, ticks.count, ticks.state, kind, run_id)
