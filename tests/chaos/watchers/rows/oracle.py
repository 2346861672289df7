"""What must be true of the rows at the end of a story. It imports nothing from prime. Times are seconds.

Each delivery's rows must be in the table exactly once. A warning excuses nothing. A delivery that was written while its
run worked may instead end as a failed run in `prime problems`, and one whose writer prime cannot see is exempt.
A delivery that arrives once and without a pause must be right, and must get no warning and no such failure.
"""

from __future__ import annotations

import math
import re
from dataclasses import dataclass, field
from typing import Final

from tests.chaos.watchers.oracle import Broken
from tests.chaos.watchers.rows.stories import Delivery, Job, Place, Plan, Writer

WRONG_ROWS: Final = "wrong rows"
NEEDLESS_WARNING: Final = "needless warning"
NEEDLESS_FAILURE: Final = "needless failure"
_NAME: Final = re.compile(r"\bd\d{3}\b")


def name_in(text: str) -> str:
    """Return the name of the delivery that a path, a row or a warning is about."""
    return names_in(text)[0]


def names_in(text: str) -> list[str]:
    """Return the names of the deliveries that a message is about."""
    return _NAME.findall(text)


@dataclass
class Ledger:
    """What the senders, the jobs and the operator saw.

    Attributes:
        delivered: the rows of each delivery's last version.
        table: the loaded rows, under whichever keys the job uses.
        changes: the times at which each delivery's files changed.
        listings: the time of each listing, and whether it was a watcher's first since it started.
        swept: the deliveries that the job archived after a sender had changed them during the task, with whether the
            task's agent had been running all that time. With a listed archive, each change since the event counts.
        archived: for each of those, the time of its first change during the task, and that of the move.
        warned, called_stalled: the deliveries that a warning has named, and those for which it has blamed `settle`.
        stopped: the deliveries with a run that prime has skipped or failed because of its file.
        failed: the deliveries with a failed run that `prime problems` still lists.
        paused: when each stalled upload wrote for the last time before its pause.
    """

    delivered: dict[str, list[str]] = field(default_factory=dict)
    table: dict[str, list[str]] = field(default_factory=dict)
    changes: dict[str, list[float]] = field(default_factory=dict)
    listings: list[tuple[float, bool]] = field(default_factory=list)
    swept: dict[str, bool] = field(default_factory=dict)
    archived: dict[str, list[tuple[float, float]]] = field(default_factory=dict)
    warned: set[str] = field(default_factory=set)
    failed: set[str] = field(default_factory=set)
    called_stalled: set[str] = field(default_factory=set)
    stopped: set[str] = field(default_factory=set)
    paused: dict[str, float] = field(default_factory=dict)

    def loaded(self, name: str) -> list[str]:
        """Return a delivery's rows in the table."""
        return sorted(row for rows in self.table.values() for row in rows if name_in(row) == name)


def verdict(plan: Plan, ledger: Ledger, delivery: Delivery) -> str:
    """Return "right", or why a delivery's rows may be wrong. Raises Broken."""
    name = delivery.name
    is_plain = delivery.resent_s is None and not delivery.stall_s
    if is_plain and name in ledger.stopped:
        raise Broken(NEEDLESS_FAILURE, name)
    if ledger.loaded(name) != ledger.delivered[name]:
        if _has_unseen_writer(plan, ledger, delivery):
            return "unseen"
        if name in ledger.swept and name in ledger.failed:
            return "failed"
        raise Broken(WRONG_ROWS, f"{ledger.delivered[name]} were delivered, and {ledger.loaded(name)} are loaded")
    if is_plain and name in ledger.warned:
        raise Broken(NEEDLESS_WARNING, name)
    if name in ledger.called_stalled and delivery.writer is not Writer.IN_PLACE:
        raise Broken(NEEDLESS_WARNING, f"{name} was replaced, and did not stall")
    return "right"


def _has_unseen_writer(plan: Plan, ledger: Ledger, delivery: Delivery) -> bool:
    """Return whether prime cannot know of a write: it came from another host, or while prime was restarting."""
    is_remote = plan.place in (Place.NFS, Place.BUCKET)
    if plan.job is Job.ARCHIVE and delivery.name in ledger.swept:
        if plan.place is Place.BUCKET:
            for came_s, went_s in ledger.archived[delivery.name]:
                if _is_unlisted(ledger, came_s, math.inf if plan.lists_archived_objects else went_s):
                    return True
        elif is_remote or not ledger.swept[delivery.name]:
            return True
    if not delivery.stall_s or plan.place is Place.OWN:
        return False
    paused_s = ledger.paused[delivery.name]
    return is_remote or next(is_first for at_s, is_first in ledger.listings if at_s > paused_s)


def _is_unlisted(ledger: Ledger, came_s: float, went_s: float) -> bool:
    """Return whether a version came and went between two listings, or came while its watcher was restarting."""
    return next((is_first for at_s, is_first in ledger.listings if came_s < at_s < went_s), True)
