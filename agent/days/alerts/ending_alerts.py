"""The `problem` alerts for a list of times: one when its end is near, and one when it has ended."""

from __future__ import annotations

import logging
from typing import Final

from agent.days.alerts.announcements import (
    Subscriptions,
    announce,
    announcement_key,
    endpoints_of,
)
from agent.errors import Refusal
from agent.runtable.rows.notification_rows import Announcement, EventKind, ProblemFacts
from agent.runtable.ticks import job_names
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.schedules.ending_lists import EndingScheduleView, ending_lists
from agent.service.submit.tick_alerts import TickAlerts
from agent.store.errors import StoreError
from agent.util.pacing import in_slices, paced
from agent.util.timestamps import milliseconds

log: Final = logging.getLogger("agent.service.alerts.problem_alerts")

ENDING_KINDS: Final = ("schedule_ends", "schedule_ended")


class EndingAlerts:
    """Announces ending schedules. They have no days and no command, so they do not need the reconciler."""

    def __init__(self, context: Context, catalog: Catalog, alerts: TickAlerts) -> None:
        self._context = context
        self._alerts = alerts
        self._subscriptions = Subscriptions(catalog, EventKind.PROBLEM)

    async def look(self, term: int) -> None:
        """Make the announcements of ending schedules match them."""
        table = self._context.replica.table
        ending = await paced(ending_lists(table, self._context.now_ms()))
        subscribers = await self._subscriptions.among(ending)
        known = set()
        for key, row in [each for each in table.rows.announced.items() if each[1].facts.kind in ENDING_KINDS]:
            one = ending.get(job := job_names.meant(table, row.root))
            if one is not None and row.facts.kind in ENDING_KINDS[: 1 + one.ended]:
                known.add((row.endpoint, job, row.facts.kind))
            else:
                await announce(self._context, key, None, term)
        async for job, one in in_slices(ending.items()):
            targets = subscribers.get((one.project, one.namespace), {}).get(job, ())
            for endpoint, place in dict(endpoints_of(table, job, targets)).items():
                if (endpoint, job, ENDING_KINDS[one.ended]) not in known:
                    await self._announce_list(one, endpoint, place, term)

    async def _announce_list(self, one: EndingScheduleView, endpoint: str, place: str, term: int) -> None:
        job = f"{one.project}/{one.job}"
        kind = ENDING_KINDS[one.ended]
        last_ms = milliseconds(one.last)
        key = announcement_key(endpoint, kind, job, last_ms)
        facts = ProblemFacts(key, kind, one.why, "", last_ms, 0, (job,), 1, (), 0, "", (one.advice,))
        try:
            _bundle, digest = await self._alerts.stored_bundle(one.project, one.job)
            row = Announcement(endpoint, place, one.project, one.namespace, one.job, digest, facts, kind, job, last_ms)
            await announce(self._context, key, row, term)
        except (Refusal, StoreError) as error:
            log.warning("the end of a schedule was not announced", extra={"job": job, "error": str(error)})
