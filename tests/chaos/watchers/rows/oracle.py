"""What must be true of the rows at the end of a story. It imports nothing from prime. Times are seconds.

Each delivery's rows must be in the table exactly once, unless prime has warned about that delivery or the job, or a run
for it has failed. A delivery that gives prime no reason to warn must be right, and must get no warning.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Final

from tests.chaos.watchers.oracle import Broken
from tests.chaos.watchers.rows.stories import Delivery, Job, Plan, Writer

WRONG_ROWS: Final = "wrong rows"
NEEDLESS_WARNING: Final = "needless warning"
_NAME: Final = re.compile(r"d\d{3}")


def name_in(text: str) -> str:
    """Return the name of the delivery that a path, a row or a warning is about."""
    return _NAME.findall(text)[0]


@dataclass
class Ledger:
    """What the senders, the jobs and the operator saw.

    Attributes:
        delivered: the rows of each delivery's last version.
        table: the loaded rows, under whichever keys the job uses.
        changes: the times at which each delivery's files changed.
        listings: the time of each listing, and whether it was a watcher's first since it started.
        swept: the deliveries that changed after their last check, with the time of that change and of their archiving.
        warned, failed: the deliveries that a warning has named, and those with a run that did not find its file.
        called_stalled: the deliveries for which a warning has blamed `settle`.
        moved_while_open: the deliveries that the job archived before their stalled uploads were complete, with the
            times at which each pause began and ended.
    """

    delivered: dict[str, list[str]] = field(default_factory=dict)
    table: dict[str, list[str]] = field(default_factory=dict)
    changes: dict[str, list[float]] = field(default_factory=dict)
    listings: list[tuple[float, bool]] = field(default_factory=list)
    swept: dict[str, tuple[float, float]] = field(default_factory=dict)
    warned: set[str] = field(default_factory=set)
    failed: set[str] = field(default_factory=set)
    called_stalled: set[str] = field(default_factory=set)
    moved_while_open: dict[str, tuple[float, float]] = field(default_factory=dict)

    def loaded(self, name: str) -> list[str]:
        """Return a delivery's rows in the table."""
        return sorted(row for rows in self.table.values() for row in rows if name_in(row) == name)


def verdict(plan: Plan, ledger: Ledger, delivery: Delivery) -> str:
    """Return "right", or why a delivery's rows may be wrong. Raises Broken."""
    name = delivery.name
    is_risky = _is_risky(plan, delivery)
    if not is_risky and name in ledger.warned:
        raise Broken(NEEDLESS_WARNING, name)
    if name in ledger.called_stalled and delivery.writer is not Writer.IN_PLACE:
        raise Broken(NEEDLESS_WARNING, f"{name} was replaced, and did not stall")
    if ledger.loaded(name) == ledger.delivered[name]:
        return "right"
    if name in ledger.warned:
        return "warned"
    if is_risky and name in ledger.failed:
        return "failed"
    if is_risky and _is_invisible(ledger, name):
        return "invisible"
    raise Broken(WRONG_ROWS, f"{ledger.delivered[name]} were delivered, and {ledger.loaded(name)} are loaded")


def _is_risky(plan: Plan, delivery: Delivery) -> bool:
    """Return whether the manual says that a delivery can go wrong."""
    risks = (
        delivery.resent_s is not None,
        delivery.stall_s > 0,
        delivery.edited_s is not None and not plan.in_bucket,
        delivery.is_old and plan.has_since,
        plan.job is Job.ARCHIVE and plan.archives_below and not plan.excludes,
    )
    return any(risks)


def _is_invisible(ledger: Ledger, name: str) -> bool:
    """Return whether a delivery falls under one of the limits in the reference.

    A watcher cannot compare its first listing with an earlier one, and nothing sees a version that the job archives
    before the next listing, unless it was in a local folder when the task started. Only the watcher that saw a file
    before the job archived it notices what a sender writes to it later.
    """
    if name in ledger.moved_while_open:
        paused_s, resumed_s = ledger.moved_while_open[name]
        noticed_s = min((at_s for at_s, _is_first in ledger.listings if at_s > resumed_s), default=resumed_s)
        if any(is_first and paused_s < at_s <= noticed_s for at_s, is_first in ledger.listings):
            return True
    for changed_s in ledger.changes[name]:
        if next((is_first for at_s, is_first in ledger.listings if at_s >= changed_s), False):
            return True
    if name not in ledger.swept:
        return False
    changed_s, archived_s = ledger.swept[name]
    return not any(changed_s < at_s < archived_s for at_s, _is_first in ledger.listings)
