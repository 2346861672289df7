"""The runs of due ticks: what each is proposed with, made from the job, plugins and variables that are applied now.

Thousands of jobs can be due in the same second. So everything that does not depend on the tick is prepared some minutes
before (`prepare`), and read and stored for many jobs at once.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from msgspec.structs import replace

from agent.errors import Refusal
from agent.jobspec import bundle as bundles
from agent.jobspec.bundle import Bundle
from agent.jobspec.cron_entries import entry_at
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import CronEntry
from agent.jobspec.timeline import FOLLOWED_MAX, Timeline
from agent.leader.schedules.scheduler import Tick, Unrunnable
from agent.leader.schedules.tick_deadlines import without_superseded
from agent.leader.schedules.timelines import timeline_of
from agent.lineage.readers import Readers
from agent.runtable import commands as c
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.access_rows import Policy
from agent.runtable.rows.catalog_rows import Job, Plugin, Project
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.model import InstancePlan, Origin, Overlap
from agent.runtable.ticks import job_names
from agent.service.auth.caller import Caller
from agent.service.context import Context, new_id
from agent.service.jobs.catalog import Catalog, own_blob
from agent.service.jobs.job_validation import Scope
from agent.service.notifications import with_deadlines
from agent.service.submit.gates import gates_at, upstreams_of
from agent.service.submit.runs import Prepared, Runs
from agent.service.submit.tick_alerts import TickAlerts
from agent.store.errors import BlobError
from agent.util.pacing import in_slices
from agent.util.timestamps import moment

log: Final = logging.getLogger(__name__)

SCHEDULE: Final = Caller(principal="schedule", name="schedule")  # who requests these runs
KEPT_MAX: Final = 20_000  # prepared jobs (P12)
RENEWED_MS: Final = 86_400_000
WAIT_MS: Final = 30 * 86_400_000  # how long a run that catches up may wait for slots and upstream runs

ScopeRows = tuple[Project, tuple[Plugin, ...], Policy | None]
_ByEntry = dict[CronEntry | None, Prepared]


class _Origin(NamedTuple):
    """What the runs of a job are made of. followed: the jobs after which it runs, whose ticks it has."""

    row: Job
    scope: Scope
    upstreams: tuple[str, ...]
    followed: tuple[Job | None, ...]
    timeline: Timeline


@dataclass(frozen=True, slots=True)
class _Prepared:
    """What all scheduled runs of a job have in common.

    Args:
        made_ms: when it was made.
        runs: the run without id, time and gates, for each entry of the job's `cron`, or else under None.
        location: the zone of the job's schedule.
        bundle: only if the job has dependencies or entries, to compute a tick's gates and find its entry.
    """

    origin: _Origin
    made_ms: int
    runs: dict[CronEntry | None, c.SubmitRun]
    location: str
    bundle: Bundle | None

    def run_at(self, at_ms: int) -> c.SubmitRun | None:
        """Return the run for a tick. None: the job has entries, and not exactly one set of params is due then."""
        return self.runs.get(None if self.bundle is None else entry_at(self.bundle.job, moment(at_ms)))

    def is_made_of(self, origin: _Origin, now_ms: int) -> bool:
        """Return whether it is still what would be made. Thresholds of notifications are learned anew each day."""
        same = self.origin.row is origin.row and self.origin.scope is origin.scope
        same = same and self.origin[2:] == origin[2:]
        return same and now_ms - self.made_ms < RENEWED_MS


class ScheduledRuns:
    """Makes the runs of ticks for the leader's scheduler."""

    def __init__(self, context: Context, catalog: Catalog, runs: Runs) -> None:
        self._context = context
        self._catalog = catalog
        self._runs = runs
        self._alerts = TickAlerts(context, catalog, runs)
        self._scopes: dict[tuple[str, str], tuple[ScopeRows, Scope]] = {}
        self._prepared: dict[JobKey, _Prepared] = {}
        self._plans: dict[tuple[InstancePlan, ...], tuple[InstancePlan, ...]] = {}  # most jobs have one of a few plans

    async def make(self, ticks: Sequence[Tick]) -> list[c.SubmitRun | Refusal]:
        """Return a run for each tick, or why there is none, once everything that the runs need is on disk.

        A Refusal with a status of 500 or more may succeed later.
        """
        refused = await self.prepare([(tick.project, tick.job) for tick in ticks])
        made: list[c.SubmitRun | Refusal] = []
        readers = self._catalog.readers()
        async for tick in in_slices(ticks):
            refusal = refused.get((tick.project, tick.job))
            made.append(await self._make(tick, readers) if refusal is None else await self._with_rules(tick, refusal))
        return made

    async def _with_rules(self, tick: Tick, refusal: Refusal) -> Refusal:
        """Return a refusal with the job's notification rules, if no run can be made of the job."""
        if refusal.status >= 500 or refusal.status == 429:
            return refusal
        try:
            return Unrunnable(refusal, await self._alerts.rules_of(tick))
        except Exception:  # the rules cannot be rendered either
            return refusal

    async def _make(self, tick: Tick, readers: Readers) -> c.SubmitRun | Refusal:
        prepared = self._prepared.get((tick.project, tick.job))
        if prepared is None:
            return Refusal("not_prepared", "too many jobs are due at once", 503)
        template = prepared.run_at(tick.at_ms)
        if template is None:
            text = "no single entry of the job's `cron` is due at this time, so the run's params are unknown"
            return await self._with_rules(tick, Refusal("invalid", f"{text}; use `prime job run --param`", 422))
        gates: tuple[GatePlan, ...] = ()
        if prepared.bundle is not None and prepared.bundle.dependencies:
            at = moment(tick.at_ms)
            try:
                upstreams = await upstreams_of(self._catalog, prepared.bundle, readers=readers)
                gates = await gates_at(upstreams, at, strict=False, scheduled=True)
            except BlobError as error:
                return Refusal("blob_missing", str(error), 503)
            except Refusal as refusal:
                return await self._with_rules(tick, refusal)
            except Exception as error:  # an error in one job must not stop the schedules of all others
                log.exception("no gates for a scheduled run", extra={"project": tick.project, "job": tick.job})
                return await self._with_rules(tick, Refusal("internal", f"{type(error).__name__}: {error}", 422))
        now_ms = self._context.now_ms()
        wants = with_deadlines(template.wants, tick.at_ms, prepared.location)
        run = replace(
            template,
            time_ms=now_ms,
            run_id=new_id(),
            scheduled_at_ms=tick.at_ms,
            gates=gates,
            wants=without_superseded(self._context.replica.table, tick, wants, now_ms),
        )
        return _patient(run) if tick.catching_up else run

    async def prepare(self, keys: Collection[JobKey]) -> dict[JobKey, Refusal]:
        """Prepare the next runs of jobs, and store what they need. Return the jobs for which that is not possible."""
        refused: dict[JobKey, Refusal] = {}
        todo: dict[JobKey, _Origin] = {}
        async for key in in_slices(dict.fromkeys(keys)):
            try:
                origin = self._origin(key)
            except Refusal as refusal:
                refused[key] = refusal
                continue
            except ValueError as error:  # such as a former time zone that this host does not know
                refused[key] = Refusal("invalid", str(error), 422)
                continue
            known = self._prepared.get(key)
            if known is None or not known.is_made_of(origin, self._context.now_ms()):
                todo[key] = origin
        if not todo:
            return refused
        made: dict[JobKey, _Prepared] = {}
        contents: dict[str, Bundle] = {}
        blobs = await self._catalog.job_blobs([origin.row for origin in todo.values()])
        async for key, origin in in_slices(todo.items()):
            prepared = await self._try(key, origin, blobs.get(origin.row.spec))
            if isinstance(prepared, Refusal):
                refused[key] = prepared
            else:
                made[key] = self._shared(origin, prepared)
                contents |= {one.digest: one.bundle for one in prepared.values()}
        assets = {digest for bundle in contents.values() for digest in bundle.blobs}
        encoded = [bundles.encode(bundle) async for bundle in in_slices(contents.values())]
        try:
            await self._context.store(encoded, assets)
        except (Refusal, BlobError) as error:
            return refused | dict.fromkeys(made, Refusal("not_stored", str(error), 503))
        self._keep(made)
        return refused

    async def _try(self, key: JobKey, origin: _Origin, blob: JobBlob | None) -> _ByEntry | Refusal:
        if blob is None:
            return Refusal("blob_missing", f"the definition of job {key[1]} is not on this agent", 503)
        try:
            own = own_blob(origin.row, blob)
            entries = own.job.schedule.entries or (None,)
            return {entry: await self._runs.prepare_scheduled(origin.scope, own, entry=entry) for entry in entries}
        except Refusal as refusal:
            return refusal
        except BlobError as error:
            return Refusal("not_stored", str(error), 503)
        except Exception as error:  # an error in one job must not stop the schedules of all others
            log.exception("a scheduled run could not be prepared", extra={"project": key[0], "job": key[1]})
            return Refusal("internal", f"{type(error).__name__}: {error}", 422)

    def _origin(self, key: JobKey) -> _Origin:
        row = self._catalog.job(*key)
        upstreams = self._catalog.inferred_upstreams(*key)
        timeline = timeline_of(self._context.replica.table, *key)
        return _Origin(row, self._scope(key[0], row.namespace), upstreams, self._followed(key), timeline)

    def _followed(self, key: JobKey) -> tuple[Job | None, ...]:
        table = self._context.replica.table
        found: list[Job | None] = []
        row = table.rows.schedules.get("/".join(key))
        while row is not None and row.terms.after and len(found) < FOLLOWED_MAX:
            followed = job_names.meant(table, row.terms.after)
            found.append(self._catalog.applied(*followed.split("/", 1)))
            row = table.rows.schedules.get(followed)
        return tuple(found)

    def _shared(self, origin: _Origin, prepared: _ByEntry) -> _Prepared:
        """Return what the runs of a job have in common. Jobs with equal plans share them."""
        runs = {}
        for entry, one in prepared.items():
            run = one.command(self._context, SCHEDULE, Origin.SCHEDULE)
            runs[entry] = replace(run, instances=self._plans.setdefault(run.instances, run.instances))
        bundle = next(iter(prepared.values())).bundle
        schedule = bundle.job.schedule
        kept = bundle if bundle.dependencies or schedule.entries else None
        return _Prepared(origin, self._context.now_ms(), runs, schedule.location, kept)

    def _keep(self, found: dict[JobKey, _Prepared]) -> None:
        for key, prepared in found.items():
            self._prepared.pop(key, None)
            self._prepared[key] = prepared
        while len(self._prepared) > KEPT_MAX:
            del self._prepared[next(iter(self._prepared))]
        if len(self._plans) > KEPT_MAX:
            self._plans.clear()

    def _scope(self, project: str, namespace: str) -> Scope:
        """Return the scope of a namespace, which is made again only if what it is made of has changed."""
        rows = self._context.replica.table.rows
        now = (
            rows.projects[project],
            tuple(rows.plugins.get(project, {}).values()),
            rows.access.policy(project, namespace),
        )
        known = self._scopes.get((project, namespace))
        if known is None or known[0][0] is not now[0] or known[0][1:] != now[1:]:
            known = self._scopes[project, namespace] = (now, self._runs.scope(project, namespace))
        return known[1]


def _patient(run: c.SubmitRun) -> c.SubmitRun:
    """Return a run that catches up: it is never skipped or cancelled for others of its job, and waits long."""
    gates = tuple(
        gate if gate.timeout_ms is None else replace(gate, timeout_ms=max(gate.timeout_ms, WAIT_MS))
        for gate in run.gates
    )
    overlap = Overlap.QUEUE if run.max_active else run.overlap
    return replace(run, gates=gates, overlap=overlap, queue_timeout_ms=max(run.queue_timeout_ms, WAIT_MS))
