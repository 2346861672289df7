"""The deadlines of ticks without a run: the leader's loop that notices them (docs/notifications.md).

The deadline of a run is a row of the table, as every deadline. Here are the ticks that have no run to carry one: their
schedule is disabled, the table is full, or the cluster was down. Only the latest tick of each deadline is looked at, so
a long outage is one notification. The same holds for ticks that get their runs after the outage (`without_superseded`).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from itertools import islice
from typing import Final

from msgspec.structs import replace

from agent.errors import Refusal
from agent.jobspec.tick_deadlines import deadline_of, latest_overdue, next_deadline
from agent.jobspec.timeline import END_MS, Timeline
from agent.leader.schedules.agenda import Agenda
from agent.leader.schedules.scheduler import AT_ONCE, RETRY_MS, WAIT_MAX_S, Tick, wait_for
from agent.leader.schedules.timelines import timeline_of
from agent.replication.replica import Replica
from agent.runtable.commands import SubmitRun, TickOverdue
from agent.runtable.notify.tick_notifications import has_no_run
from agent.runtable.rows.notification_rows import NotificationRule
from agent.runtable.rows.schedule_rows import Schedule
from agent.runtable.table import Table
from agent.store.errors import BlobError
from agent.util.timestamps import milliseconds, moment

log: Final = logging.getLogger(__name__)

ERROR_MS: Final = 3_600_000  # before the next look at a job whose deadlines raise an error
FOLLOWER_MS: Final = 300_000  # at most between two looks at a job with `after`: the followed job can get other ticks
GRACE_MS: Final = 10_000  # after a deadline or an election, for the scheduler to create the run

RulesOf = Callable[[Tick], Awaitable[SubmitRun]]
Overdue = tuple[int, int]  # deadline, tick


async def run_tick_deadlines(replica: Replica, rules_of: RulesOf) -> None:
    """Notify of overdue ticks without a run while this agent leads. Ends when cancelled.

    rules_of: returns a run with the notification rules for a tick. Raises Refusal, BlobError.
    """
    watch = DeadlineWatch(replica, rules_of)

    def has_work() -> bool:
        return replica.leads and watch.has_work()

    while True:
        changed = replica.changed_if(has_work)
        if not replica.leads_in_time:
            watch = DeadlineWatch(replica, rules_of)
            await asyncio.shield(changed)
        elif not await watch.step(replica.term):
            await wait_for(changed, watch.wait_s())


def first_overdue(table: Table, key: str, now_ms: int) -> Overdue | None:
    """Return the earliest deadline that has passed for a tick without a run, or None.

    Deadlines up to `Schedule.overdue_ms` were notified of. key: `project/job`.
    """
    row = table.rows.schedules.get(key)
    project, _, job = key.partition("/")
    if row is None or not row.terms.deadlines:
        return None
    timeline = _timeline(table, key)
    found = []
    if timeline is None:
        return None
    for rule in row.terms.deadlines:
        tick = latest_overdue(timeline, rule, moment(now_ms))
        if tick is not None:
            due_ms = milliseconds(deadline_of(tick, rule, timeline.location))
            tick_ms = milliseconds(tick)
            if due_ms > row.overdue_ms and has_no_run(table, project, job, tick_ms):
                found.append((due_ms, tick_ms))
    return min(found, default=None)


def without_superseded(
    table: Table, tick: Tick, rules: tuple[NotificationRule, ...], now_ms: int
) -> tuple[NotificationRule, ...]:
    """Return the rules for the run of a tick, without the deadlines that have passed for a later tick too."""
    passed = {rule.deadline for rule in rules if rule.due_ms is not None and rule.due_ms <= now_ms}
    timeline = _timeline(table, f"{tick.project}/{tick.job}") if passed else None
    if timeline is None:
        return rules
    latest = {deadline: latest_overdue(timeline, deadline, moment(now_ms)) for deadline in passed}
    superseded = {deadline for deadline, at in latest.items() if at is not None and milliseconds(at) > tick.at_ms}
    return tuple(replace(rule, due_ms=None) if rule.deadline in superseded else rule for rule in rules)


def _timeline(table: Table, key: str) -> Timeline | None:
    """Return the ticks of a job, or None if it has no timetable now, neither its own nor that of a followed job."""
    timeline = timeline_of(table, *key.split("/", 1))
    return timeline if timeline.through_ms == END_MS else None


def next_look_ms(table: Table, key: str, now_ms: int) -> int | None:
    """Return when a further deadline of a schedule may pass, or None. key: `project/job`."""
    timeline = _timeline(table, key)
    if timeline is None:
        return None
    deadlines = (next_deadline(timeline, rule, moment(now_ms)) for rule in table.rows.schedules[key].terms.deadlines)
    return min((milliseconds(due) for due in deadlines if due is not None), default=None)


class DeadlineWatch:
    """The deadlines as one leader sees them. What it remembers may be lost without harm."""

    def __init__(self, replica: Replica, rules_of: RulesOf) -> None:
        """rules_of: see `run_tick_deadlines`."""
        self._replica = replica
        self._rules_of = rules_of
        self._agenda = Agenda(_look_ms)
        self._begins_ms: int | None = None

    def has_work(self) -> bool:
        """Return whether a change of runs may allow a step."""
        return self._agenda.has_work(self._replica.table)

    def wait_s(self) -> float:
        """Return how long no deadline will pass, unless the table changes."""
        next_ms = self._agenda.next_ms()
        wait_ms = 0 if next_ms is None else max(next_ms, self._begins_ms or 0) - self._replica.clock.now_ms()
        return WAIT_MAX_S if next_ms is None else min(WAIT_MAX_S, max(0.0, wait_ms / 1000))

    async def step(self, term: int) -> bool:
        """Notify of what is overdue now. Return whether there may be more to do at once."""
        table = self._replica.table
        agenda = self._agenda
        now_ms = self._replica.clock.now_ms()
        if agenda.read(table):
            await asyncio.sleep(0)  # let others work in between
            return True
        if self._begins_ms is None or self._begins_ms > now_ms + GRACE_MS:  # the time may have been set back
            self._begins_ms = now_ms + GRACE_MS
        if now_ms < self._begins_ms:
            return False
        agenda.advance(now_ms)
        keys = list(islice(agenda.due, AT_ONCE))
        for key in keys:
            try:
                next_ms = await self._look(table, key, now_ms, term)
            except Exception:  # an error in one job must not stop the others
                log.exception("the deadlines of a job cannot be watched", extra={"job": key})
                next_ms = now_ms + ERROR_MS
            agenda.due.pop(key, None)
            if next_ms is not None:
                agenda.put_off(key, next_ms)
        return bool(keys)

    async def _look(self, table: Table, key: str, now_ms: int, term: int) -> int | None:
        """Notify of the first overdue tick of a schedule. Return when to look at it again, or None."""
        overdue = first_overdue(table, key, now_ms - GRACE_MS)
        if overdue is not None:
            return now_ms if await self._notify(table, key, overdue, term) else now_ms + RETRY_MS
        row = table.rows.schedules.get(key)
        next_ms = next_look_ms(table, key, now_ms - GRACE_MS)
        if row is not None and row.terms.after:
            next_ms = min(next_ms or END_MS, now_ms + FOLLOWER_MS)
        return None if next_ms is None else next_ms + GRACE_MS

    async def _notify(self, table: Table, key: str, overdue: Overdue, term: int) -> bool:
        """Propose the notifications of an overdue tick. Return whether the table knows of it now."""
        due_ms, tick_ms = overdue
        project, _, name = key.partition("/")
        try:
            rules = await self._rules_of(Tick(project, name, tick_ms, table.rows.jobs[project][name].spec))
            command = TickOverdue(self._replica.clock.now_ms(), project, name, tick_ms, due_ms, rules)
            code = (await self._replica.propose_in_term(command, term)).code
        except (Refusal, BlobError) as error:
            code = str(error)
        if code != "ok":
            log.warning("no notification of an overdue tick", extra={"project": project, "job": name, "code": code})
        return code == "ok"


def _look_ms(row: Schedule, _mark_ms: int) -> int | None:
    """Return when to look at a schedule that has changed: at once if it has deadlines."""
    return 0 if row.terms.deadlines else None
