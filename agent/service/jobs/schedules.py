"""The use cases for the schedules of applied jobs."""

from __future__ import annotations

import asyncio
import dataclasses
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from typing import Final
from weakref import ref

import msgspec

from agent.errors import Refusal
from agent.jobspec.files.job import JOB_NAME
from agent.jobspec.files.node_reader import CHARACTERS
from agent.jobspec.files.partitions import FAMILY_NAME_MAX
from agent.jobspec.files.watcher_keys import WATCHED_NAME_MAX
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.python_calls import is_dag
from agent.lineage import partitions
from agent.lineage.job_keys import relative_name
from agent.runtable import commands as c
from agent.runtable import levels
from agent.runtable.handlers.deployments import QUIET
from agent.runtable.handlers.states import rows_of
from agent.runtable.indexes import families
from agent.runtable.rows.catalog_rows import Job, JobResources, Role
from agent.runtable.rows.model import NEVER, Origin, Run
from agent.runtable.rows.schedule_rows import ALL_TICKS, Missed, Off, OffCause, OffReason, ScheduleTerms
from agent.runtable.rows.state_rows import Shelf
from agent.runtable.rows.tick_rows import NAMES_MAX, TickState
from agent.runtable.rows.triggered_rows import Triggered
from agent.runtable.table import Table
from agent.runtable.ticks import held_watchers, paused_dags
from agent.runtable.ticks.schedules import is_elsewhere, key_of, switch_of
from agent.runtable.ticks.triggered import has_events, trigger_of, watched_by, watcher_of
from agent.service import family_hints
from agent.service.auth.caller import ANONYMOUS, Caller
from agent.service.auth.reach import UNLIMITED, Reach
from agent.service.context import Accepted, Context, one_line
from agent.service.event_room import open_failure, why_held
from agent.service.jobs import generated_watchers
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.dependencies import refuse_circle
from agent.service.jobs.job_commands import job_row
from agent.service.jobs.name_owners import refuse_foreign_names
from agent.service.jobs.notes.followed_jobs import follower_notes, stranded
from agent.service.jobs.notes.schedule_notes import NAMED_MAX, first_ticks
from agent.service.jobs.notes.waiting_runs import unfinished_runs, withdrawal_notes
from agent.service.jobs.partitions.checks import refuse_collisions
from agent.service.queries import Queries
from agent.service.schedules.all_jobs import enabled_by_all
from agent.service.schedules.captured_status import refuse_obstacles, statuses_before_takeover
from agent.service.schedules.recorded_ticks import TickRange, newest_ranges
from agent.service.schedules.statistics import ScheduleStatistics
from agent.service.schedules.status import (
    ScheduleStatus,
    State,
    TickFinder,
    of_continuous,
    state_of,
    ticks_after,
    with_wait,
)
from agent.service.schedules.take_over import continues_after, take_over_notes
from agent.service.schedules.terms import terms_of
from agent.store.history.history import Namespaces, RunFilter
from agent.util.pacing import paced
from agent.util.text import listed
from prime._dag_assets import QUEUED

LOOKED_AT_MAX: Final = 10_000  # schedules in one request of a list
SLICE: Final = 100  # of them before other requests get their turn
REASONS_MAX: Final = 20  # in the notes of one request
SORTED_MAX: Final = 2000  # lists of names in memory (P12)
_NOT_FOLLOWED: Final = frozenset({TickState.FOLLOWED_FAILED, TickState.FOLLOWED_SKIPPED})


@dataclass(frozen=True, slots=True)
class SchedulePage:
    """A page of a list of schedules, by project and name. next_cursor: None on the last page."""

    schedules: list[ScheduleStatus]
    next_cursor: str | None


@dataclass(frozen=True, slots=True)
class ForeignTick:
    """A tick whose run belongs to a namespace that the caller may not read."""

    scheduled_at_ms: int
    state: str


PastTicks = Run | ForeignTick | Missed | TickRange


@dataclass(frozen=True, slots=True)
class JobTicks:
    """The ticks of a job.

    Attributes:
        status: None = the job has no schedule now.
        past: the runs of ticks, and ranges of ticks without a run, newest first.
        next_ms: the next ticks, none if the schedule is disabled.
    """

    status: ScheduleStatus | None
    past: list[PastTicks]
    next_ms: list[int]


class Schedules:
    """The use cases for schedules.

    Attributes:
        statistics: for metrics. Read the changes before using them.
    """

    def __init__(self, context: Context, catalog: Catalog, queries: Queries) -> None:
        self._context = context
        self._catalog = catalog
        self._queries = queries
        self._ticks = TickFinder()
        self.statistics = ScheduleStatistics()
        self._sorted: dict[tuple[str, Namespaces | None], list[str]] = {}  # the names of jobs in a part of a project
        self._sorted_for: tuple[ref[Table], int] | None = None

    # -- changes -----------------------------------------------------------------------------------------------------

    async def enable(
        self,
        project: str,
        names: Sequence[str],
        caller: Caller = ANONYMOUS,
        *,
        skip_paused: bool = False,
        ignore_capture: bool = False,
        every: bool = False,
        reason: str | None = None,
    ) -> Accepted:
        """Let the schedules of jobs run, and end the pauses of DAGs, all or none. `EnableBody` describes the options.

        Raises Refusal("unknown_job", "no_schedule", "feature_level", "stale").
        """
        jobs = await self._switchable(project, names)
        replica = self._context.replica
        left_off: list[str] = []
        if every:
            jobs, left_off = self._of_all(project, jobs, reason)
        captured = statuses_before_takeover(replica.table, project, jobs)
        skipped = [name for name, status in captured.items() if skip_paused and not status.was_active]
        for name in skipped:
            del jobs[name], captured[name]
        if not ignore_capture:
            refuse_obstacles(captured)
        offs = {name: off for name in jobs if (off := next(filter(None, self._offs(project, name)), None))}
        terms = {}
        for name in offs:
            row = replica.table.rows.schedules.get(key_of(project, name))
            terms[name] = row.terms if row else terms_of(project, (await self._catalog.job_blob(jobs[name])).job)
        taken = {name: terms[name].timetable for name, off in offs.items() if is_elsewhere(off)}
        taken = {name: timetable for name, timetable in taken.items() if timetable.interval}
        reported_ms = await continues_after(self._context, self._queries, project, list(taken))
        continuing = {name for name in taken if taken[name].catch_up or name in captured or self.is_dag(project, name)}
        after_ms = {name: tick_ms for name, tick_ms in reported_ms.items() if name in continuing}
        index = replica.applied_index
        if terms:
            by = caller.by(self._context.agent)
            holders = caller.rights.namespaces(Role.OPERATOR, project)
            command = c.EnableSchedules(self._context.now_ms(), project, terms, by, holders, after_ms, exact=every)
            index = (await self._context.propose(command)).index
        notes = await first_ticks(replica.table, project, list(terms), self._ticks, self._catalog.windows)
        notes += take_over_notes(taken, reported_ms, continuing, self._context.now_ms())
        if skipped:
            text = "left disabled, because every imported capture shows them paused in Airflow; enable them by name"
            notes = (*notes, f"{text}: {listed(skipped, len(skipped))}")
        if unchanged := [name for name in jobs if name not in terms]:
            notes = (*notes, f"already enabled: {listed(self._as_listed(project, unchanged), NAMED_MAX)}")
        return Accepted(index, names=self._as_listed(project, terms), notes=(*notes, *left_off))

    def _of_all(self, project: str, jobs: dict[str, Job], reason: str | None) -> tuple[dict[str, Job], list[str]]:
        """Return the jobs that `enable --all` enables, and a note for each reason why others stay disabled."""
        disabled = {name: off for name in jobs if (off := self._off(project, name))}
        chosen = enabled_by_all(disabled, None if reason is None else one_line(reason))
        if project in self._catalog.table.rows.quiet:
            return {}, [f"--all enables nothing here, because {QUIET}; enable a job by name"]
        by_reason: dict[str, list[str]] = {}
        for name, off in disabled.items():
            if name not in chosen:
                by_reason.setdefault(off.text or off.reason.replace("_", " "), []).append(name)
        notes = [
            f"still disabled ({text}): {listed(self._as_listed(project, names), NAMED_MAX)}"
            for text, names in islice(by_reason.items(), REASONS_MAX)
        ]
        if notes:
            notes.append("enable those jobs by name, or with `prime job enable --all --reason TEXT`")
        return {name: job for name, job in jobs.items() if name in chosen}, notes

    async def disable(
        self,
        project: str,
        names: Sequence[str],
        reason: str,
        caller: Caller = ANONYMOUS,
        *,
        external: bool = False,
        every: bool = False,
        cancel_queued: bool = False,
    ) -> Accepted:
        """Give the jobs no more runs by their schedules, and pause DAGs, all or none. Their runs go on.

        Raises Refusal("unknown_job", "no_schedule", "invalid").

        Args:
            project: of the jobs.
            names: of the jobs.
            reason: the operator's words.
            caller: the operator.
            external: another scheduler runs the jobs from now on. Jobs that depend on them wait for its reports.
            every: these are all jobs, so those that are already disabled keep their reason.
            cancel_queued: cancel the runs whose work has not begun.
        """
        reason = one_line(reason)
        if not reason:
            raise Refusal("invalid", "reason: must not be empty", 422)
        offs = {name: self._off(project, name) for name in await self._switchable(project, names)}
        elsewhere = [name for name, off in offs.items() if is_elsewhere(off)]
        here = {name: off for name, off in offs.items() if not is_elsewhere(off)}
        cause = OffCause.ALL if every else OffCause.NAME
        if every:
            changed = [name for name, off in here.items() if external or off is None or held_watchers.is_held(off)]
        else:
            reasons = {name: {off and (off.text, off.cause) for off in self._offs(project, name)} for name in here}
            changed = [name for name in here if external or reasons[name] != {(reason, cause)}]
        table = self._context.replica.table
        runs = unfinished_runs(table, project, self._as_listed(project, offs), Reach.of(caller.rights))
        index = self._context.replica.applied_index
        if cancel_queued:
            self._context.replica.refuse_newer(levels.DEPLOYMENTS, "--cancel-queued")
        if sent := tuple(offs if cancel_queued else changed):
            by = caller.by(self._context.agent)
            holders = caller.rights.namespaces(Role.OPERATOR, project)
            now_ms = self._context.now_ms()
            command = c.DisableSchedules(now_ms, project, sent, reason, by, external, holders, cause, cancel_queued)
            index = (await self._context.propose(command)).index
        notes = list(
            follower_notes(self._context.replica.table, project, changed, self._ticks, Reach.of(caller.rights))
        )
        how = "" if cancel_queued else "; --cancel-queued cancels those that have not begun"
        notes += withdrawal_notes(self._context.replica.table, runs, how)
        if elsewhere and not external:
            text = "already disabled, because another scheduler runs them"
            notes.append(f"{text}: {listed(elsewhere, NAMED_MAX)}")
        return Accepted(index, names=self._as_listed(project, changed), notes=tuple(notes))

    def _as_listed(self, project: str, names: Iterable[str]) -> tuple[str, ...]:
        """Return some names with each watcher's job in place of the watcher."""
        return tuple(watched_by(name, self.trigger(project, name)) or name for name in names)

    async def _switchable(self, project: str, names: Sequence[str]) -> dict[str, Job]:
        """Return these jobs, or their watchers. Raises Refusal unless each is applied and has a switch."""
        rows = self._catalog.table.rows
        names = [watcher_of(rows, project, name) or name for name in names]
        jobs = {name: self._catalog.definition(project, name) for name in names}
        tickless = (name for name, job in jobs.items() if not job.interval and not self.is_dag(project, name))
        missing = [name for name in tickless if key_of(project, name) not in rows.triggered]
        if not missing:
            return jobs
        text = f"without schedule.interval: {listed(missing, NAMED_MAX)}"
        if is_dag((await self._catalog.job_blob(jobs[missing[0]])).job):
            text += "; a DAG from before the upgrade can be paused after its next `prime job apply`"
        raise Refusal("no_schedule", text, 422)

    def _offs(self, project: str, name: str) -> list[Off | None]:
        """Return `_off` for a job, or for a family and each of its members."""
        return [self._off(project, one) for one in (name, *families.members(self._catalog.table.rows, project, name))]

    def _off(self, project: str, name: str) -> Off | None:
        """Return why a schedule or a DAG is disabled, or None. Another scheduler runs the jobs that 0.1.0 stored."""
        switch = switch_of(self._context.replica.table.rows, key_of(project, name))
        return Off(OffReason.NOT_TAKEN_OVER, NEVER) if switch is None else switch.off

    async def rename(self, project: str, name: str, new_name: str, caller: Caller = ANONYMOUS) -> Accepted:
        """Give a job another name, with which its schedule continues. Its ended runs keep the old name.

        Raises Refusal("unknown_job", "invalid_name", "exists", "spec_invalid", "job_in_replay", "name_in_use").
        """
        row = self._catalog.definition(project, name)
        if not JOB_NAME.fullmatch(new_name):
            raise Refusal("invalid_name", f"invalid name {new_name!r}: expected 3 to 220 {CHARACTERS}", 422)
        context = self._context
        table = self._context.replica.table
        if self._catalog.defined(project, new_name) is not None:
            raise Refusal("exists", f"project {project} already has a job named {new_name!r}", 409)
        refuse_foreign_names(table, project, [new_name], caller.rights, Role.USER)
        for changed in (name, new_name):
            family_hints.refuse_member(table.rows, project, changed)
        generated_watchers.refuse_watcher(table, project, name)
        await self._refuse_failed_events(project, name)
        blob = await self._catalog.job_blob(row)
        if blob.job.partitions:
            if len(new_name) > FAMILY_NAME_MAX:
                raise Refusal("invalid_name", f"partitioned job names are limited to {FAMILY_NAME_MAX} characters", 422)
            refuse_collisions(new_name, families.definitions(table.rows, project))
        blob = msgspec.structs.replace(blob, job=replace(blob.job, name=new_name), deployment=msgspec.UNSET)
        (digest,) = await context.store([msgspec.json.encode(blob, order="deterministic")], also=blob.blobs)
        watcher = await self._renamed_watcher(project, name, blob)
        now_ms = context.now_ms()
        new_row = msgspec.structs.replace(row, spec=digest, updated_at_ms=now_ms, verdict=b"", source="")
        if table.rows.level >= levels.DEPLOYMENTS:
            new_row = msgspec.structs.replace(new_row, former_names=(*row.former_names, (name, now_ms))[-NAMES_MAX:])
        refuse_circle(table, project, {new_name: new_row}, {new_name: blob})
        resources = table.rows.resources.get(project, {}).get(name, JobResources())
        if self._catalog.defined(project, name) is not row:
            raise Refusal("stale", f"job {name} changed during the request; try again", 409)
        terms = terms_of(project, blob.job)
        holders = caller.rights.namespaces(Role.USER, project)
        command = c.RenameJob(
            now_ms, project, name, new_name, new_row, resources, terms, caller.by(context.agent), holders, watcher
        )
        applied = await context.propose(command)
        notes = [f"rename it in its file too ({blob.path}), or `job apply` will recreate job {name}"]
        await paced(table.graph_steps())
        awaited = families.sample(table.rows, project, new_name) if blob.job.partitions else name
        below = dict.fromkeys(partitions.family_key(table, key) for key in table.graph.downstreams((project, awaited)))
        if dependents := [relative_name(project, key) for key in below]:
            known = key_of(project, new_name) in table.rows.records
            text = f"update these jobs too, because {'they use' if known else 'their runs wait for'} the old name"
            notes.append(f"{text}: {listed(dependents, NAMED_MAX)}")
        if started := sorted(path.partition("/")[2] for path in table.triggers.after(key_of(project, new_name))):
            notes.append(f"use the new name in the `trigger.success` of these jobs: {listed(started, NAMED_MAX)}")
        if QUEUED + name in rows_of(table, project, row.namespace, name, Shelf.IMPORTS):
            notes.append(
                f"the asset events that were imported for {name} do not count for {new_name}, which starts with an "
                "empty set; rerun their producers, or restore the old name until the set is complete"
            )
        return Accepted(applied.index, names=(new_name,), notes=tuple(notes))

    async def _refuse_failed_events(self, project: str, name: str) -> None:
        """Raise Refusal("stale") if a rename would leave failed events under a name that has no job to retry them."""
        table = self._context.replica.table
        if has_events(table.rows, project, name) and (run := await open_failure(table, self._queries, project, name)):
            cure = f"retry them with `prime run retry {name} --events`, or dismiss them in `prime problems`"
            raise Refusal("stale", f"cannot rename {name} while it has failed events, such as {run.id}; {cure}", 409)

    async def _renamed_watcher(self, project: str, name: str, renamed: JobBlob) -> tuple[Job, ScheduleTerms] | None:
        """Store the watcher of a job under its new name, and return `RenameJob.watcher`. Raises Refusal."""
        table = self._context.replica.table
        old = self._catalog.applied(project, watcher_of(table.rows, project, name))
        blob = generated_watchers.watcher_blob(self._context, renamed)
        if old is None or blob is None or not blob.job.feeds:
            return None
        if not JOB_NAME.fullmatch(blob.job.name):
            raise Refusal("invalid_name", f"a watched job's name is limited to {WATCHED_NAME_MAX} characters", 422)
        generated_watchers.refuse_collisions(table, project, [renamed.job])
        if held := await why_held(self._context.replica, self._queries, project, replace(blob.job.feeds, job=name)):
            raise Refusal("stale", f"cannot rename the job yet, because {held}", 409)  # that run would be forgotten
        (digest,) = await self._context.store([msgspec.json.encode(blob, order="deterministic")], also=blob.blobs)
        return job_row(project, old.namespace, digest, blob, self._context.now_ms(), b""), terms_of(project, blob.job)

    # -- reads -------------------------------------------------------------------------------------------------------

    def state(self, project: str, name: str, job: Job) -> State:
        """Return the state of an applied job's schedule."""
        return state_of(self._context.replica.table.rows, project, name, job)

    def trigger(self, project: str, name: str) -> Triggered | None:
        """Return what starts an applied job without ticks, if anything does."""
        return trigger_of(self._context.replica.table.rows, project, name)

    def is_dag(self, project: str, name: str) -> bool:
        """Return whether an applied job is a DAG that can be paused."""
        return key_of(project, name) in self._context.replica.table.rows.dags

    def is_paused(self, project: str, name: str) -> bool:
        """Return whether an applied job is a paused DAG."""
        return self.pause(project, name) is not None

    def pause(self, project: str, name: str) -> Off | None:
        """Return why a DAG is paused. None = it is enabled, or is no DAG."""
        return paused_dags.off_of(self._context.replica.table.rows, key_of(project, name))

    def status(self, project: str, name: str) -> ScheduleStatus | None:
        """Return the status of a job's schedule, or None if it has none or is not applied."""
        table = self._context.replica.table
        return self._explained(self._ticks.status(table.rows, project, name, self._context.now_ms()))

    def _explained(self, status: ScheduleStatus | None) -> ScheduleStatus | None:
        """Return a status with the reason, if it is enabled and its job gets no run (P11)."""
        table = self._context.replica.table
        if status is None or status.due_ms is not None:
            return with_wait(table, status)
        found = stranded(table, (status.project, status.name), self._ticks)
        return status if found is None else dataclasses.replace(status, message=f"will not run: {found.cause.text}")

    async def page(
        self,
        *,
        project: str | None = None,
        namespace: str | None = None,
        state: State | None = None,
        due_within_ms: int | None = None,
        limit: int,
        cursor: str = "",
        reach: Reach = UNLIMITED,
    ) -> SchedulePage:
        """Return schedules that match. A page can be short, because a request looks at LOOKED_AT_MAX schedules only.

        due_within_ms: only schedules with a tick that is due, or will be in this time.
        """
        reach.require_project(self._context.replica.table, project)
        rows = self._context.replica.table.rows
        now_ms = self._context.now_ms()
        found: list[ScheduleStatus] = []
        last = ""
        number = 0
        for owner, name in self.jobs_after(cursor, project, reach):
            if len(found) == limit or number == LOOKED_AT_MAX:
                return SchedulePage(found, last)
            number += 1
            if number % SLICE == 0:
                await asyncio.sleep(0)
            last = key_of(owner, name)
            job = rows.jobs.get(owner, {}).get(name)
            if job is None or namespace not in (None, job.namespace):  # None: it was deleted meanwhile
                continue
            status = self._explained(self._ticks.status(rows, owner, name, now_ms)) or of_continuous(rows, owner, name)
            if status is None or state not in (None, status.state):
                continue
            at_ms = status.due_ms if status.due_ms is not None else status.next_ms
            if due_within_ms is None or (at_ms is not None and at_ms <= now_ms + due_within_ms):
                found.append(status)
        return SchedulePage(found, None)

    def jobs_after(self, cursor: str, project: str | None, reach: Reach) -> Iterator[tuple[str, str]]:
        """Yield (project, name) of the jobs within a reach in order, from the one after the cursor."""
        first, _, last = cursor.partition("/")
        owners = sorted(self._context.replica.table.rows.jobs) if project is None else [project]
        for owner in owners:
            if owner >= first:
                names = self._names(owner, reach)
                first_number = bisect_right(names, last) if owner == first else 0
                for number in range(first_number, len(names)):
                    yield owner, names[number]

    def _names(self, project: str, reach: Reach) -> list[str]:
        """Return the names of a project's jobs in order. They are sorted again only after a job has changed."""
        table = self._context.replica.table
        state = (ref(table), table.job_changes)  # a weak reference, so that a replaced table can be freed
        if self._sorted_for != state or len(self._sorted) > SORTED_MAX:
            self._sorted_for = state
            self._sorted.clear()
        key = project, reach.within(project)
        if key not in self._sorted:
            self._sorted[key] = sorted(reach.jobs_of(table, project))
        return self._sorted[key]

    def record(
        self, project: str, name: str, since_ms: int | None, until_ms: int | None, limit: int
    ) -> tuple[list[TickRange], bool]:
        """Return the newest ranges of a job's past ticks from one time to another, and whether there are more.

        Raises Refusal("unknown_job", "no_schedule", "feature_level").
        """
        table = self._context.replica.table
        now_ms = self._context.now_ms()
        self._catalog.job(project, name)
        self._context.replica.refuse_newer(levels.PREVIOUS)
        after_ms = NEVER if since_ms is None else max(NEVER, since_ms - 1)
        return newest_ranges(
            table, project, name, after_ms, now_ms if until_ms is None else min(now_ms, until_ms), limit
        )

    async def ticks(self, project: str, name: str, limit: int, following: int, reach: Reach = UNLIMITED) -> JobTicks:
        """Return the newest ticks of a job and the next ones.

        Args:
            limit: the number of past runs and ranges.
            following: the number of next ticks.
            reach: runs keep their namespace when their job moves. Of those beyond it, only the state is returned.
        """
        self._catalog.job(project, name)
        scheduled = RunFilter(project=project, job=name, origin=Origin.SCHEDULE.value)
        runs = await self._queries.page(scheduled, limit)
        row = self._context.replica.table.rows.schedules.get(key_of(project, name))
        status = self.status(project, name)
        known_from_ms = runs.runs[-1].scheduled_at_ms if runs.next_cursor is not None else NEVER
        missed = [] if row is None else [ticks for ticks in row.missed if ticks.last_ms > known_from_ms]
        past: list[PastTicks] = [
            run if reach.has(project, run.namespace) else ForeignTick(run.scheduled_at_ms, run.state)
            for run in runs.runs
        ]
        past += missed
        table = self._context.replica.table
        if row is not None and row.terms.after and key_of(project, name) in table.rows.records:
            ranges, _more = newest_ranges(table, project, name, known_from_ms, self._context.now_ms(), 2 * limit)
            past += [ticks for ticks in ranges if ticks.state in _NOT_FOLLOWED]
        past.sort(key=_newest_ms, reverse=True)
        next_ms: list[int] = []
        if status is not None and status.timetable is not None and status.state is State.ENABLED:
            after_ms, through_ms = ALL_TICKS if row is None else row.terms.ticks
            upcoming = islice(ticks_after(status.timetable, max(after_ms, self._context.now_ms())), following)
            next_ms = [tick_ms for tick_ms in upcoming if tick_ms <= through_ms]
        return JobTicks(status, past[:limit], next_ms)


def _newest_ms(ticks: PastTicks) -> int:
    return ticks.scheduled_at_ms if isinstance(ticks, Run | ForeignTick) else ticks.last_ms
