"""Pipelines: the runs of one request for a job and its upstream or downstream jobs."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from datetime import datetime
from enum import StrEnum
from functools import cache, partial
from typing import Final

from agent.errors import Refusal
from agent.jobspec import bundle as bundles
from agent.jobspec.data_windows import data_of
from agent.jobspec.manual_windows import open_window_warning, window_notes
from agent.lineage import job_links, partitions
from agent.lineage.job_keys import relative_name
from agent.runtable import commands as c
from agent.runtable.apply import REFUSALS
from agent.runtable.handlers.submission import PIPELINE_RUNS_MAX
from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import JobKey, in_order, reached
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.gate_rows import GateKind
from agent.runtable.rows.model import RUN_FAILED, RUN_FINAL, RUN_SUCCESSFUL, Origin, Run, RunState
from agent.service.actions.kept_steps import retry_warnings
from agent.service.actions.retry_selection import for_retry, nothing_to_retry
from agent.service.actions.run_again import as_named_now, refuse_unfinished, run_again
from agent.service.auth.caller import Caller
from agent.service.auth.reach import UNLIMITED, Reach, stopped_at
from agent.service.auth.rights import ALL, Rights
from agent.service.context import Context, RunRequest, naming_job, new_id, one_line, refuse_large
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.job_validation import Scope as NamespaceScope
from agent.service.jobs.name_owners import refuse_foreign_names
from agent.service.queries import CANDIDATES_MAX, Queries
from agent.service.submit.earlier_params import with_earlier_params
from agent.service.submit.gates import run_gates, upstreams_of
from agent.service.submit.overrides import audited_together, require_user
from agent.service.submit.param_problems import needing_defaults
from agent.service.submit.pipeline_params import params_by_job, refuse_ambiguous
from agent.service.submit.run_types import MANUAL, refuse_run_type
from agent.service.submit.runs import Prepared, Runs, check_request, check_start, request_key, this_second
from agent.service.submit.start_times import refuse_in_pipeline
from agent.util.ids import PIPELINE
from agent.util.timestamps import milliseconds

PREFIX_MIN: Final = 6  # shortest beginning of an id that is accepted, `p-` included
LOOKED_AT_MAX: Final = 100  # pipelines with such a beginning, of which those of other teams do not count (P12)


class Scope(StrEnum):
    """Which jobs run together with the requested one."""

    UPSTREAM = "upstream"  # all jobs that it depends on
    DOWNSTREAM = "downstream"  # all jobs that depend on it
    PIPELINE = "pipeline"  # both


@dataclass(frozen=True, slots=True)
class Pipeline:
    """The runs of one request, each after those that it waits for. forgotten: ids of runs with deleted records."""

    id: str
    runs: tuple[Run, ...]
    forgotten: tuple[str, ...] = ()

    def within(self, reach: Reach) -> Pipeline:
        """Return its runs within a reach. The namespaces of forgotten runs are unknown, so a part has none of them."""
        runs = tuple(run for run in self.runs if reach.has(run.project, run.namespace))
        return self if len(runs) == len(self.runs) else Pipeline(self.id, runs)

    @property
    def state(self) -> RunState:
        """The state of the whole pipeline, derived like the state of a run from its instances."""
        states = {run.state for run in self.runs}
        if not states <= RUN_FINAL:
            return RunState.QUEUED if states == {RunState.QUEUED} else RunState.RUNNING
        if states & RUN_FAILED:
            return RunState.FAILED
        if RunState.CANCELLED in states:
            return RunState.CANCELLED
        return RunState.SKIPPED if states == {RunState.SKIPPED} else RunState.SUCCESS


@dataclass(frozen=True, slots=True)
class AcceptedPipeline:
    """The result of a write to a pipeline. The fields are as in `Accepted`."""

    index: int
    pipeline: Pipeline
    duplicate: bool = False
    notes: tuple[str, ...] = ()


class Pipelines:
    """The use cases for pipelines."""

    def __init__(self, context: Context, catalog: Catalog, queries: Queries, runs: Runs) -> None:
        self._context = context
        self._catalog = catalog
        self._queries = queries
        self._runs = runs

    # -- submit ----------------------------------------------------------------------------------------------------

    async def submit(
        self, project: str, job: str, scope: Scope, request: RunRequest, caller: Caller, depth: int | None = None
    ) -> AcceptedPipeline:
        """Submit runs of a job and the jobs in scope, all or none, for the same scheduled time.

        depth: how many dependencies can lie between the job and another one; None = any number.

        The request's config applies to the requested job only, and so do the params that name no other job. Raises
        Refusal like `Runs.submit`, and "missing_dependency" if an upstream job is not applied, "too_large".
        """
        table = self._context.replica.table
        members = families.members(table.rows, project, job) if table.is_test(project) else []  # a test runs all keys
        requested = [(project, name) for name in members or [job]]
        row = self._catalog.job(*requested[0])
        blob = await self._catalog.job_blob(row)
        request, on_reuse = await with_earlier_params(self._context, self._queries, project, blob, request, caller)
        check_request(request)
        if request.check_dependencies:
            text = "check_dependencies is not available for pipelines, whose runs wait for each other"
            raise Refusal("invalid", text, 422)
        context = self._context
        refuse_in_pipeline(request)
        check_start(context, project, request, caller)
        at = await self._runs.scheduled_time(project, row.namespace, blob, request)
        keys = self.scope_of(requested[0], scope, depth, caller.rights)
        if members:
            of_all = dict.fromkeys(key for one in requested for key in self.scope_of(one, scope, depth, caller.rights))
            keys = in_order(partial(job_links.upstreams, table), of_all)
        namespace_scope = cache(self._runs.scope)
        params = params_by_job(request.params, requested[0], keys)
        requests = {one: replace(request, config={}, params=params.get(one, {}), checked=frozenset()) for one in keys}
        requests |= dict.fromkeys(requested, replace(request, params=params.get(requested[0], {})))
        prepared = []
        for one in keys:
            with nullcontext() if one in requested or one in params else needing_defaults(*one):
                prepared.append(await self._prepare(one, requests[one], at, namespace_scope))
        prepared = [await self._runs.with_state_rules(run, at, keys) for run in prepared]
        _require_operator(caller, [(run.bundle.project, run.bundle.namespace) for run in prepared])  # if one has moved
        if not context.replica.table.is_test(project):
            for run in prepared:
                await self._check_inputs(run.bundle, keys, milliseconds(at))
        ids = {key: new_id() for key in keys}
        runs = tuple(self._run(key, run, ids, caller) for key, run in zip(keys, prepared, strict=True))
        key, keep_ms = request_key(context, request, project, caller)
        scheduled_at_ms = milliseconds(at)
        pipeline = f"{PIPELINE}{new_id()}"
        own = prepared[keys.index(requested[0])].bundle
        others = {one: run.bundle for one, run in zip(keys, prepared, strict=True) if run.bundle is not own}
        if not table.is_test(project):  # a test names the tasks that run for real
            refuse_ambiguous(own, request.params.keys(), [(others[one], params.get(one, {})) for one in others])
        given = {one: run.bundle for one, run in zip(keys, prepared, strict=True) if run.bundle is own or one in params}
        for one, bundle in given.items():
            require_user(caller, bundle.project, bundle.namespace, bundle.job, requests[one])
        what = f"run {ids[requested[0]]} of {project}/{own.namespace}/{job}, pipeline {pipeline}"
        command = c.SubmitPipeline(
            context.now_ms(),
            pipeline,
            scheduled_at_ms,
            caller.name,
            context.agent,
            key,
            request.body_hash,
            keep_ms,
            runs,
            one_line(request.why),
            audited_together(context, caller, what, [(given[one].job, requests[one]) for one in given]),
        )
        refuse_large(command, "run a smaller part of the pipeline")
        assets = {digest for run in prepared for digest in run.bundle.blobs}
        await context.store([bundles.encode(run.bundle) for run in prepared], also=assets)
        for one, bundle in given.items():
            await self._runs.uploads.claim(bundle, ids[one])
        applied = await context.propose(command)
        notes = [*on_reuse, *(note for run in prepared for note in run.notes)]
        if not table.is_test(project):
            notes += self._window_notes(own, [*others.values()], at)
        accepted = await self._accepted(applied.run_id, caller)
        duplicate = applied.code == "duplicate" and accepted.id != pipeline
        return AcceptedPipeline(applied.index, accepted, duplicate, tuple(dict.fromkeys(notes)))

    def _window_notes(self, own: bundles.Bundle, others: Sequence[bundles.Bundle], at: datetime) -> list[str]:
        """Return the notes about the requested job's window, and warnings about any window."""
        now = this_second(self._context)
        return [
            *window_notes(own, at, now),
            *filter(None, (open_window_warning(other, at, now) for other in others)),
        ]

    def scope_of(self, requested: JobKey, scope: Scope, depth: int | None = None, rights: Rights = ALL) -> list[JobKey]:
        """Return the jobs of a pipeline, each after those that it depends on. Raises Refusal.

        rights: the caller must be an operator of every job.
        """
        table = self._context.replica.table
        keys = dict[JobKey, None]()
        above = partial(job_links.upstreams, table)
        below = partial(job_links.downstreams, table)
        is_test = table.is_test(requested[0])
        own_key = partitions.removed_key(table, requested)

        def in_reach(found: Sequence[JobKey]) -> Sequence[JobKey]:
            """Leave out other projects in a test, which must not run their jobs, and other removed keys."""
            found = [key for key in found if partitions.removed_key(table, key) in ("", own_key)]
            return [key for key in found if key[0] == requested[0]] if is_test else found

        if scope is not Scope.DOWNSTREAM:
            upstreams = reached(lambda key: in_reach(above(key)), requested, PIPELINE_RUNS_MAX, depth)
            keys |= dict.fromkeys(upstreams)
        if scope is not Scope.UPSTREAM:
            downstreams = reached(lambda key: in_reach(below(key)), requested, PIPELINE_RUNS_MAX, depth)
            keys |= dict.fromkeys(downstreams)
        own = Reach.of(rights, Role.OPERATOR)
        for key in keys:  # the nearest first, so that the refusal names a direct neighbour
            if not own.has_job(table, key) and (row := self._catalog.applied(*key)) is not None:
                with naming_job(*key):
                    rights.require(Role.OPERATOR, key[0], row.namespace)
        if len(keys) > PIPELINE_RUNS_MAX:
            text = (
                f"a pipeline can have at most {PIPELINE_RUNS_MAX} jobs, and this one would have more; use --depth "
                "(`depth`) to limit how many levels of dependencies it includes"
            )
            raise Refusal("too_large", text, 413)
        for project, name in keys:
            if self._catalog.applied(project, name) is None:
                missing = (project, name)
                dependent = next(key for key in keys if missing in above(key))
                names = [relative_name(requested[0], key) for key in (dependent, missing, requested)]
                text = (
                    f"job {names[0]} depends on {names[1]}, which is not applied; apply it, or run {names[2]} "
                    "alone or with its downstream jobs"
                )
                raise Refusal("missing_dependency", text, 409)
        return in_order(above, keys)

    async def _prepare(
        self, key: JobKey, request: RunRequest, at: datetime, namespace_scope: Callable[[str, str], NamespaceScope]
    ) -> Prepared:
        """Prepare the run of one job. namespace_scope: returns the scope of a project's namespace."""
        project, name = key
        row = self._catalog.job(project, name)
        blob = await self._catalog.job_blob(row)
        with naming_job(project, name):
            scope = namespace_scope(project, row.namespace)
            prepared = await self._runs.prepare(project, row.namespace, blob, request, at, scope)
            await refuse_run_type(self._context, prepared.bundle, MANUAL)
            return prepared

    async def _check_inputs(self, bundle: bundles.Bundle, keys: Sequence[JobKey], at_ms: int) -> None:
        """Raise Refusal if a job reads the values of several ticks of another one, which has only one run here."""
        bundle = partitions.resolved(self._catalog.table, bundle)
        inputs = [name for name in bundle.job.inputs or () if (bundle.project, name) in keys]
        upstreams = await upstreams_of(self._catalog, bundle) if inputs else None
        for name in inputs:
            if upstreams is not None and await asyncio.to_thread(
                upstreams.reads_several, (bundle.project, name), at_ms
            ):
                data = data_of(upstreams.reader.own, at_ms)
                job = bundle.job.name
                days = f"--from {data.first} --to {data.last}" if data else "--from DAY --to DAY"
                text = (
                    f"{job} reads the values of several ticks of {name}, and a pipeline runs {name} only once; "
                    f"run {job} alone, or all ticks with `prime backfill {job} --upstream {days} --again`"
                )
                raise Refusal("incomplete_input", text, 422)

    def _run(self, key: JobKey, prepared: Prepared, ids: dict[JobKey, str], caller: Caller) -> c.PipelineRun:
        gates = run_gates(self._catalog, prepared.bundle, ids)
        run = prepared.command(self._context, caller, Origin.PIPELINE, run_id=ids[key], gates=gates)
        return c.PipelineRun(**{name: getattr(run, name) for name in c.PipelineRun.__struct_fields__})

    async def _accepted(self, pipeline: str, caller: Caller) -> Pipeline:
        """Return an accepted pipeline. Raises Refusal("outcome_unknown") if it cannot be read (P2)."""
        try:
            return await self.show(pipeline, Reach.of(caller.rights))
        except Refusal as refusal:
            text = f"pipeline {pipeline} was accepted, but this agent cannot show it now: {refusal.message}"
            raise Refusal("outcome_unknown", text, 504) from refusal

    # -- look ------------------------------------------------------------------------------------------------------

    async def resolve(self, pipeline: str, reach: Reach = UNLIMITED) -> str:
        """Return the full id for the beginning of one. Raises Refusal("unknown_pipeline", "ambiguous_pipeline")."""
        if reach.everywhere and pipeline in self._context.replica.table.pipelines:
            return pipeline
        matches = await self._ids_with_prefix(pipeline, reach)
        if not matches:
            await self._queries.catch_up(f"pipeline {pipeline!r}")  # this agent may not have it yet (P6)
            matches = await self._ids_with_prefix(pipeline, reach)
        if len(matches) > 1:
            text = f"several pipeline IDs start with {pipeline!r}: {', '.join(matches[:10])}; use a longer prefix"
            raise Refusal("ambiguous_pipeline", text, 409)
        if not matches:
            raise self._unknown(pipeline)
        return matches[0]

    def _unknown(self, pipeline: str) -> Refusal:
        self._queries.refuse_if_incomplete(f"pipeline {pipeline!r}")
        text = f"there is no pipeline {pipeline!r}, or the records of all its runs were deleted"
        return Refusal("unknown_pipeline", text, 404)

    async def _ids_with_prefix(self, prefix: str, reach: Reach) -> list[str]:
        """Return the ids with this beginning of pipelines with a run within a reach, from table and history."""
        if len(prefix) < PREFIX_MIN:
            return []
        replica = self._context.replica
        prefix = prefix.lower()
        unfinished = [pipeline for pipeline in replica.table.pipelines if pipeline.startswith(prefix)]
        most = CANDIDATES_MAX + 1 if reach.everywhere else LOOKED_AT_MAX
        found = sorted({*unfinished, *await asyncio.to_thread(replica.history.find_pipelines, prefix, most)})
        return found if reach.everywhere else [each for each in found if (await self._read(each)).within(reach).runs]

    async def show(self, pipeline: str, reach: Reach = UNLIMITED) -> Pipeline:
        """Return the part of a pipeline within a reach, by its id or the beginning of the id. Raises Refusal."""
        return (await self._whole(pipeline, reach)).within(reach)

    async def _whole(self, pipeline: str, reach: Reach) -> Pipeline:
        """Return all runs of a pipeline that has one within a reach. Raises Refusal."""
        found = await self._read(await self.resolve(pipeline, reach))
        if not found.within(reach).runs:
            raise self._unknown(found.id)
        return found

    async def _read(self, pipeline: str) -> Pipeline:
        replica = self._context.replica
        old = await asyncio.to_thread(replica.history.runs_of, pipeline)
        if old and pipeline not in replica.table.pipelines and await self._is_ahead(min(old)):
            await self._queries.catch_up(f"complete pipeline {pipeline!r}")
        ids = {*replica.table.pipelines.get(pipeline, ()), *old}
        found = await asyncio.gather(*map(self._queries.run_or_none, sorted(ids)))
        runs = [run for run in found if run is not None]
        ids |= {run_id for run in runs for run_id in _awaited(run)}
        return Pipeline(pipeline, tuple(_in_order(runs)), tuple(sorted(ids.difference(run.id for run in runs))))

    async def _is_ahead(self, run_id: str) -> bool:
        """Return whether the history has a run whose end the table has not applied yet, as just after a restart.

        The ended runs of its pipeline would then pass for all of them (P13).
        """
        replica = self._context.replica
        applied = replica.table.rows.index
        row = await asyncio.to_thread(replica.history.get, run_id)
        return row is not None and row.index > applied

    # -- operators -------------------------------------------------------------------------------------------------

    async def cancel(self, pipeline: str, caller: Caller, *, teardown: bool = False) -> AcceptedPipeline:
        """Cancel all runs in one command. Raises Refusal("pipeline_final", "not_proven_stopped")."""
        context = self._context
        pipeline = await self.resolve(pipeline, Reach.of(caller.rights))
        if not caller.rights.everywhere(Role.OPERATOR):
            _require_operator(caller, [(run.project, run.namespace) for run in (await self._read(pipeline)).runs])
        if pipeline not in context.replica.table.pipelines:  # it is only in the history
            raise Refusal("pipeline_final", REFUSALS["pipeline_final"], 409)
        command = c.CancelPipeline(
            context.now_ms(),
            pipeline,
            caller.name,
            context.agent,
            caller.assume_stopped,
            teardown,
            caller.address,
            one_line(caller.why),
        )
        applied = await context.propose(command)
        return AcceptedPipeline(applied.index, await self._accepted(pipeline, caller))

    async def retry(self, pipeline: str, caller: Caller, *, only_failed: bool = True) -> AcceptedPipeline:
        """Run failed runs again, and those downstream of them that did not succeed, in one command."""
        current = await self._whole(pipeline, Reach.of(caller.rights))
        _require_operator(caller, [(run.project, run.namespace) for run in current.runs])
        to_repeat = {
            run.id for run in current.runs if run.final and (run.state not in RUN_SUCCESSFUL or not only_failed)
        }
        selected = [
            run
            for run in _with_dependents(current.runs, to_repeat)
            if run.id in to_repeat or run.state is not RunState.SUCCESS
        ]
        return await self._retry(current.id, selected, caller, only_failed=only_failed)

    async def retry_downstream(self, run_id: str, caller: Caller, *, only_failed: bool = True) -> AcceptedPipeline:
        """Run a run of a pipeline again, with the runs downstream of it that did not succeed. Raises Refusal.

        It stops at the runs of which the caller is no operator, and names their jobs.
        """
        run = await self._queries.run(run_id)
        await refuse_unfinished(self._context, run)
        whole = await self._whole(run.pipeline, Reach.of(caller.rights))
        current = whole.within(Reach.of(caller.rights, Role.OPERATOR))
        selected = [
            member
            for member in _with_dependents(current.runs, {run.id})
            if member.id == run.id or member.state is not RunState.SUCCESS or not only_failed
        ]
        own = {member.id for member in current.runs}
        again = {member.id for member in selected}
        others = [
            (one.project, one.job) for one in whole.runs if one.id not in own and again.intersection(_awaited(one))
        ]
        done = await self._retry(current.id, selected, caller, only_failed=only_failed)
        return replace(done, notes=(*done.notes, *stopped_at(self._context.replica.table, others)))

    async def _retry(
        self, pipeline: str, runs: Sequence[Run], caller: Caller, *, only_failed: bool
    ) -> AcceptedPipeline:
        if not caller.rights.everywhere(Role.OPERATOR):
            for run in runs:  # its job may have moved since
                name = as_named_now(self._context, run).job
                refuse_foreign_names(self._context.replica.table, run.project, [name], caller.rights, Role.OPERATOR)
        found = (for_retry(self._context, run, only_failed=only_failed) for run in runs if run.final)
        chosen = [each for each in found if each.names]
        if not chosen:
            raise nothing_to_retry(f"pipeline {pipeline} that has finished")
        index = await run_again(self._context, self._queries, chosen, caller)
        return AcceptedPipeline(
            index, await self._accepted(pipeline, caller), notes=await retry_warnings(self._context, chosen)
        )


def _require_operator(caller: Caller, scopes: Sequence[tuple[str, str]]) -> None:
    for project, namespace in scopes:
        caller.rights.require(Role.OPERATOR, project, namespace)


def _in_order(runs: Sequence[Run]) -> list[Run]:
    """Sort runs so that each comes after those that it waits for."""
    by_id = {("", run.id): run for run in sorted(runs, key=lambda run: (run.created_at_ms, run.project, run.job))}
    return [by_id[key] for key in in_order(lambda key: [("", run_id) for run_id in _awaited(by_id[key])], by_id)]


def _awaited(run: Run) -> list[str]:
    return [gate.plan.run_id for gate in run.gates if gate.plan.kind is GateKind.RUN]


def _with_dependents(runs: Sequence[Run], ids: set[str]) -> list[Run]:
    """Return the runs with these ids and all that wait for them. runs: each after those that it waits for."""
    selected = set(ids)
    for run in runs:
        if not selected.isdisjoint(_awaited(run)):
            selected.add(run.id)
    return [run for run in runs if run.id in selected]
