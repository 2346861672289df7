"""The leader's loop that makes asset watchers follow the DAGs that they serve (docs/design/dags.md#asset-watchers)."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Iterator
from typing import Final

from agent.errors import Refusal
from agent.leader.schedules.scheduler import WAIT_MAX_S, wait_for
from agent.runtable.rows.audit import BY_APPLY
from agent.runtable.rows.schedule_rows import Off, OffReason
from agent.runtable.ticks import paused_dags
from agent.service.auth.caller import Caller
from agent.service.auth.reach import UNLIMITED
from agent.service.context import Context, Sources
from agent.service.dags.dags import Dags
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.job_applier import JobApplier
from agent.service.jobs.schedules import Schedules
from agent.store.errors import BlobError

log: Final = logging.getLogger(__name__)

PAUSE_S: Final = 1.0  # between two passes
APPLY_MS: Final = 600_000  # a large apply can store a publisher this long before its DAG
HANDOVER_MS: Final = 60_000  # how long a new watcher waits for one that was told to stop
CALLER: Final = Caller(principal="asset watchers", name="asset watchers")
_NO_CONSUMER: Final = "no enabled DAG is scheduled on its asset"


class Publishers:
    """The `NAME--publish` jobs of all projects, with their watchers."""

    def __init__(
        self, context: Context, catalog: Catalog, dags: Dags, schedules: Schedules, applier: JobApplier
    ) -> None:
        self._context = context
        self._catalog = catalog
        self._dags = dags
        self._schedules = schedules
        self._applier = applier
        self._is_handing_over = False  # the last pass left a watcher disabled until another has stopped

    async def run_forever(self) -> None:
        """Enable, disable and delete watchers while this agent leads. Ends when cancelled."""
        replica = self._context.replica
        seen = None
        while True:
            changed = replica.changed_if()
            table = replica.table
            if not (replica.leads_in_time and table.rows.triggered):
                await asyncio.shield(changed)
                continue
            period = self._context.now_ms() // int(WAIT_MAX_S * 1000)  # orphans also depend on the time and on runs
            now = table, table.job_changes, table.schedule_changes.count, period
            if seen != now or self._is_handing_over:
                seen = now
                await self._pass()
            await asyncio.sleep(PAUSE_S)
            if not self._is_handing_over:
                await wait_for(changed, WAIT_MAX_S)

    async def _pass(self) -> None:
        self._is_handing_over = False
        by_project: dict[str, list[str]] = {}
        for path, row in list(self._catalog.table.rows.triggered.items()):
            project, _, name = path.partition("/")
            spec = await self._catalog.applied_spec(project, name) if row.starts.target else None
            if spec is not None and spec.feeds and spec.feeds.of_asset:
                by_project.setdefault(project, []).append(name)
        for project, watchers in by_project.items():
            try:
                await self._of_project(project, watchers)
            except (Refusal, BlobError) as error:
                log.warning("asset watchers cannot follow their DAGs", extra={"project": project, "error": str(error)})

    async def _of_project(self, project: str, watchers: Collection[str]) -> None:
        dags = await self._dags.all(project, UNLIMITED)
        rows = self._catalog.table.rows
        served = {(dag.row.namespace, name) for dag in dags for name in dag.publishers}
        enabled = (dag for dag in dags if paused_dags.off_of(rows, f"{project}/{dag.name}") is None)
        wanted = {(dag.row.namespace, name) for dag in enabled for name in dag.publishers}
        stopping = {place[0] for place in self._reading(project, watchers) if place not in served}
        for watcher in watchers:
            if (row := self._catalog.table.rows.triggered.get(f"{project}/{watcher}")) is None:
                continue
            publisher = row.starts.target
            place = self._catalog.job(project, publisher).namespace, publisher
            if place not in wanted and row.off is None:
                await self._schedules.disable(project, [publisher], _NO_CONSUMER, CALLER)
            elif place in wanted and self._may_enable(row.off):
                if place[0] in stopping:  # with other arguments, that trigger may read the same source
                    self._is_handing_over = True
                else:
                    await self._schedules.enable(project, [publisher], CALLER)
            if place not in served and self._is_idle(project, publisher, watcher):
                await self._applier.delete_job(project, *place, CALLER, is_recorded=False)

    def _reading(self, project: str, watchers: Collection[str]) -> Iterator[tuple[str, str]]:
        """Yield the namespace and name of each publisher whose trigger may be running."""
        table = self._catalog.table
        for watcher in watchers:
            row = table.rows.triggered.get(f"{project}/{watcher}")
            if row is None or next(table.listing.newest(project, watcher), None) is None:
                continue
            if row.off is None or self._context.now_ms() < row.off.at_ms + HANDOVER_MS:
                yield self._catalog.job(project, row.starts.target).namespace, row.starts.target

    def _may_enable(self, off: Off | None) -> bool:
        """Return whether a watcher is disabled, but not by a user. In development, only users enable watchers."""
        if off is None or self._context.sources is not Sources.ALL:
            return False
        return off.reason is OffReason.NOT_TAKEN_OVER or off.who in (BY_APPLY, CALLER.name)

    def _is_idle(self, project: str, publisher: str, watcher: str) -> bool:
        """Return whether a publisher and its watcher have no unfinished runs, and were not applied just now."""
        table = self._catalog.table
        if self._context.now_ms() < self._catalog.job(project, publisher).updated_at_ms + APPLY_MS:
            return False
        return all(next(table.listing.newest(project, name), None) is None for name in (publisher, watcher))
