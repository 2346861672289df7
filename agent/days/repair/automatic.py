"""The leader's loop that repairs the stale ticks of jobs with `on_stale: run` (docs/design/repairs.md).

It starts ordinary repairs, one namespace at a time, with the rights of that namespace's operator.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import chain
from typing import Final

from agent.days.problems.tick_ranges import Timelines
from agent.days.repair.automatic_ticks import AutomaticJobs, DueTicks
from agent.days.repair.repairs import Repairs
from agent.days.repair.selection.request import RepairRequest, TickRange
from agent.days.stale.stale_ticks import StaleTicks
from agent.errors import Refusal
from agent.lineage import job_links
from agent.lineage.job_keys import path_of, record_of, schedule_of
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.grant_rows import Grant
from agent.runtable.rows.schedule_rows import OnStale
from agent.runtable.table import Table
from agent.service.auth.caller import Caller
from agent.service.auth.reach import place_of
from agent.service.auth.rights import Rights
from agent.service.context import Context
from agent.service.jobs.job_choice import JobChoice
from agent.store.errors import StoreError
from agent.util.pacing import in_slices

log = logging.getLogger("agent.service.repair.automatic")

LOOK_S: Final = 30.0
BUILD_WAIT_MS: Final = 3_600_000  # the reloads of a job with `compare_data` wait so long for a build below it
REQUESTER: Final = "automatic"  # in the audit log, and as `requested_by`
_TOO_MUCH: Final = frozenset({"too_many_ticks", "too_large"})

NamespaceKey = tuple[str, str]  # a project and a namespace


class AutomaticRepairs:
    """The loop. What it remembers only saves time, so the next leader continues from the table."""

    def __init__(self, context: Context, repairs: Repairs, stale: StaleTicks) -> None:
        self._context = context
        self._repairs = repairs
        self._stale = stale
        self.looked_index = 0  # every repair that was due at this log index has been tried
        # The situation in which a namespace last had nothing to run.
        self._fruitless_tries: dict[NamespaceKey, object] = {}
        self._waiting_since_ms: dict[JobKey, int] = {}  # the stale jobs that have found a running build below them

    async def run_forever(self) -> None:
        """Start automatic repairs while this agent leads. Ends when cancelled."""
        replica = self._context.replica
        while True:
            await asyncio.sleep(LOOK_S)
            # It must lead with a checked clock, and no agent's release may be too old to start runs.
            if not replica.leads_in_time:
                continue
            changed = replica.changed()
            if await self.look():  # nothing is left to do until the table changes
                await asyncio.shield(changed)

    async def look(self) -> bool:
        """Start a repair in each namespace that has due ticks. Return False if that must be tried again."""
        if not _is_used(self._context.replica.table):  # no job has `on_stale: run`
            return True
        index = self._context.replica.applied_index
        if not await self._stale.catch_up():  # the stale ticks are not up to date
            return False
        places = await self._stale_jobs()
        # Forget the fruitless tries of the namespaces that have no stale jobs now.
        self._fruitless_tries = {place: seen for place, seen in self._fruitless_tries.items() if place in places}
        awaiting_build = await self._waiting_for_builds(chain.from_iterable(places.values()))
        is_done = not awaiting_build  # their wait can end without a change of the table
        for place, jobs in places.items():
            details = {"namespace": "/".join(place)}
            try:
                await self._repair(place, [key for key in jobs if key not in awaiting_build], awaiting_build)
            except (Refusal, StoreError) as error:
                log.warning("an automatic repair cannot start", extra=details | {"error": str(error)})
                is_done = False
            except Exception:  # a job must not be able to stop the leader
                log.exception("an automatic repair cannot be planned", extra=details)
                is_done = False
        self.looked_index = index
        return is_done

    async def _stale_jobs(self) -> dict[NamespaceKey, list[JobKey]]:
        """Return by namespace the jobs that have stale ticks, run them by themselves, and may be due."""
        table = self._context.replica.table
        jobs = AutomaticJobs(table)
        found: dict[NamespaceKey, list[JobKey]] = {}
        async for key in in_slices(jobs.stale_jobs()):
            if jobs.runs_by_itself(key):
                found.setdefault(place_of(table, key), []).append(key)
        return found

    async def _waiting_for_builds(self, stale_jobs: Iterable[JobKey]) -> set[JobKey]:
        """Return the jobs whose reloads wait now, because they would overlap a build (docs/design/unchanged.md)."""
        jobs = AutomaticJobs(self._context.replica.table)
        now_ms = self._context.now_ms()
        overlapping = [key async for key in in_slices(stale_jobs) if jobs.would_overlap_build(key)]
        self._waiting_since_ms = {key: self._waiting_since_ms.get(key, now_ms) for key in overlapping}
        return {key for key, since_ms in self._waiting_since_ms.items() if now_ms - since_ms < BUILD_WAIT_MS}

    async def _repair(
        self, place: NamespaceKey, stale_jobs: Sequence[JobKey], awaiting_build: Collection[JobKey]
    ) -> None:
        """Start a repair of the stale ticks that get an automatic run now, if some jobs of a namespace have any.

        Args:
            place: the project and the namespace.
            stale_jobs: the jobs whose stale ticks may start the repair.
            awaiting_build: the jobs whose reloads would overlap a running build below them. The repair excepts them,
                so they do not run as readers of the other jobs either.
        """
        table = self._context.replica.table
        jobs = AutomaticJobs(table)
        # A job is not ready while another repair still changes the job that has made it stale.
        ready = [key async for key in in_slices(stale_jobs) if jobs.may_run(key) and not jobs.awaits_root(key)]
        situation = [_situation(table, key) async for key in in_slices(ready)]
        if self._fruitless_tries.get(place) == situation:  # nothing has changed since a try that ran no tick
            return

        due = await self._due_ticks(table, ready)
        if not due or not await self._start(place, due, awaiting_build):
            self._fruitless_tries[place] = situation

    async def _due_ticks(self, table: Table, jobs: Sequence[JobKey]) -> dict[JobKey, list[TickRange]]:
        """Return the ticks that get an automatic run now, for each of some jobs that has any."""
        timelines = Timelines(table)
        found = {}
        async for key in in_slices(jobs):
            try:
                ranges = await DueTicks(table, timelines, key).ranges(self._context.now_ms())
            except ValueError as error:  # such as a time zone that this host does not know
                details = {"job": path_of(key), "error": str(error)}
                log.warning("the stale ticks of a job cannot be computed", extra=details)
                continue
            if ranges:
                found[key] = ranges
        return found

    async def _start(
        self, place: NamespaceKey, due: Mapping[JobKey, list[TickRange]], awaiting_build: Collection[JobKey]
    ) -> bool:
        """Start a repair of some ticks, and return whether any of them runs. Raises Refusal, StoreError.

        If they are too many for one repair, half of the jobs start. A later look finds the others.
        """
        table = self._context.replica.table
        project, namespace = place
        below = await AutomaticJobs(table).excepted_below(due)  # the downstream jobs that must not run
        excepted = [path_of(key) for key in dict.fromkeys((*below, *awaiting_build)) if place_of(table, key) == place]
        request = RepairRequest(
            choice=JobChoice(project=project, namespace=namespace, excepted=excepted),
            ranges=list(chain.from_iterable(due.values())),
            stale=True,
            automatic=True,
        )
        operator = Caller(name=REQUESTER, rights=Rights.of([Grant(Role.OPERATOR, project, namespace)]))
        try:
            started = await self._repairs.start(request, operator)
        except Refusal as refusal:
            if refusal.code not in _TOO_MUCH or len(due) == 1:  # the size is not the cause, or cannot be halved
                raise
            jobs = list(due.items())
            half = len(jobs) // 2
            first = dict(jobs[:half])
            second = dict(jobs[half:])
            return await self._start(place, first, awaiting_build) or await self._start(place, second, awaiting_build)
        return bool(started.parts)  # its replays; there are none if nothing runs


def _is_used(table: Table) -> bool:
    """Return whether any job runs its stale ticks by itself."""
    run = OnStale.RUN
    return any(schedule.terms.on_stale is run for schedule in table.rows.schedules.values())


def _situation(table: Table, key: JobKey) -> list[object]:
    """Return what decides whether a job's stale ticks can run. While it stays equal, a new plan would be equal too."""
    found: list[object] = [table.job_changes, table.rows.access.revision]  # a new policy can allow a refused job
    for job in (key, *job_links.across_builds(table, key, job_links.upstreams)):
        replays = list(table.replaying.of_jobs.get(job, ()))
        found += (record_of(table, job), schedule_of(table, job), table.changed.get(job), replays)
    return found
