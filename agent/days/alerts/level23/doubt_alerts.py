"""The event `doubtful`: one message for each doubtful tick, and one when the doubt has ended.

A tick that runs again and is still doubtful sends nothing more.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Mapping
from itertools import chain, product
from typing import Final

from agent.days.alerts.announcements import Subscriptions, announce, endpoints_of, new_announcement
from agent.days.alerts.doubt_source import DoubtSource
from agent.days.problems.census.recorded_ticks import RecordedTicks
from agent.days.problems.problems import Problems
from agent.days.tables.doubts import Doubts
from agent.errors import Refusal
from agent.runtable.rows.notification_rows import Announcement, EventKind
from agent.runtable.ticks import job_names
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.submit.tick_alerts import TickAlerts
from agent.store.errors import StoreError
from agent.util.pacing import in_slices

log: Final = logging.getLogger("agent.service.alerts.doubt_alerts")


class OldDoubtAlerts:
    """The part of the loop for problem alerts that announces doubts."""

    def __init__(
        self, context: Context, catalog: Catalog, problems: Problems, alerts: TickAlerts, judge: Doubts
    ) -> None:
        self._context = context
        self._problems = problems
        self._alerts = alerts
        self._judge = judge
        self._subscriptions = Subscriptions(catalog, EventKind.DOUBTFUL)

    async def reconcile(self, jobs: Collection[str], term: int) -> None:
        """Make the announcements match the doubts. `jobs` are those that had doubts at the last census."""
        table = self._context.replica.table
        announced = {key: row for key, row in table.rows.announced.items() if row.facts.kind == EventKind.DOUBTFUL}
        if not announced and not jobs:
            return
        finder = await self._problems.finder(all_needs=False)
        known = await self._withdraw_ended(finder.records, announced, term)

        subscribers = await self._subscriptions.among(jobs)
        with_targets = chain.from_iterable(of_place.items() for of_place in subscribers.values())
        async for job, targets in in_slices(with_targets):
            places = dict(endpoints_of(table, job, targets))
            source = DoubtSource(finder, self._judge, self._problems.data_days, [job])
            for finding, endpoint in product(source.findings, places):
                if (endpoint, job, finding.doubt.tick_ms) in known:
                    continue
                try:
                    draft = await source.draft(endpoint, [finding])
                    row = await new_announcement(self._alerts, endpoint, places[endpoint], job, draft)
                    await announce(self._context, draft.facts.key, row, term)
                except (Refusal, StoreError) as error:
                    log.warning("a doubtful tick was not announced", extra={"job": job, "error": str(error)})

    async def _withdraw_ended(
        self, records: RecordedTicks, announced: Mapping[str, Announcement], term: int
    ) -> set[tuple[str, str, int]]:
        """Delete the announcements whose doubt has ended. Return the endpoint, the job and the tick of the others."""
        standing = set()
        async for key, row in in_slices(announced.items()):
            job = job_names.meant(self._context.replica.table, row.root)
            is_doubtful = any(doubt.tick_ms == row.root_ms for doubt in records.doubts(job))
            if is_doubtful or self._judge.is_undecided(job, row.root_ms):
                standing.add((row.endpoint, job, row.root_ms))
            else:
                await announce(self._context, key, None, term)
        return standing
