"""The repair of an ended run: `retry --latest` creates a run in its place, and the ticks below it follow."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from msgspec import structs

from agent.days.repair.entry_params import kept_params, refuse_other_params
from agent.days.repair.repairs import Repairs
from agent.days.repair.retry_gates import RetryGates
from agent.days.repair.reuse.inheritance import EarlierRuns, alarms_of
from agent.days.repair.selection.request import Rules
from agent.errors import Refusal
from agent.jobspec import bundle as bundles
from agent.jobspec.bundle import Bundle
from agent.jobspec.files.params import as_given, defaults
from agent.jobspec.jobspec import EVENT, JobSpec
from agent.jobspec.watchers import is_rejecting
from agent.leader.schedules.timelines import previous_ms
from agent.lineage.times import Tick
from agent.runtable import commands as c
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.audit import Action, ParsedAudit
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.model import InstanceKind, Origin, Run, RunState
from agent.runtable.runs import state_hooks
from agent.runtable.runs.later_starts import is_ahead
from agent.service.actions.kept_steps import rerun_warning, retry_warnings, risks_of_keeping
from agent.service.actions.older_runs import refuse_older
from agent.service.actions.retry_selection import NAMES_SHOWN, for_clear, for_retry, held_up_by, to_clear
from agent.service.actions.run_actions import RunActions, later_note
from agent.service.actions.run_again import (
    as_named_now,
    check,
    command_for,
    may_be_event,
    refuse_unfinished,
    refuse_unproven,
    repair_command,
    run_again,
)
from agent.service.auth.caller import Caller
from agent.service.context import Accepted, Context, RunRequest, new_id, one_line
from agent.service.jobs.catalog import Catalog
from agent.service.queries import Queries
from agent.service.submit import start_times
from agent.service.submit.dry_runs import refuse_conditional_params
from agent.service.submit.instance_plans import without_sensors
from agent.service.submit.overrides import audited, require_user
from agent.service.submit.runs import Prepared, Runs, check_request, request_key
from agent.util.text import listed
from agent.util.timestamps import moment


class _Retry(NamedTuple):
    """An ended run, and what its successor is made of.

    Attributes:
        job: as it is applied now.
        request: the operator's, completed with the values of the ended run.
        notes: for the operator.
    """

    ended: Run
    job: JobSpec
    request: RunRequest
    prepared: Prepared
    notes: tuple[str, ...]


class Retries:
    """Repeats ended runs with the applied job, or together with the ticks below them."""

    def __init__(self, context: Context, catalog: Catalog, queries: Queries, runs: Runs, repairs: Repairs) -> None:
        self._repairs = repairs
        self._context = context
        self._catalog = catalog
        self._queries = queries
        self._runs = runs
        self._gates = RetryGates(context, catalog, queries)

    async def clear(
        self,
        run_id: str,
        request: RunRequest,
        caller: Caller,
        instances: Collection[str],
        *,
        only_failed: bool,
        older: bool,
    ) -> Accepted:
        """Repeat some instances of an ended run and those after them, with the applied job. See `repeat`."""
        run = await self._queries.run(run_id)
        await refuse_unfinished(self._context, run)
        rows = self._context.replica.table.rows
        row = rows.finished.get(run.id)
        is_replaced = row is not None and row.replaced
        key, _keep_ms = request_key(self._context, request, run.project, caller)
        is_repeated_request = key in rows.requests  # its first try has then replaced the run
        if is_replaced and not is_repeated_request:
            raise Refusal("run_replaced", f"run {run.id} was replaced by a later run; clear that run instead", 409)
        selected = to_clear(run, instances, downstream=False, only_failed=only_failed)
        if only_failed and not selected:
            raise Refusal("nothing_to_clear", f"none of the selected instances failed in run {run.id}", 409)
        with_later = for_clear(self._context, run, selected, downstream=True, only_failed=False, is_replaced=True)
        if not (older or is_repeated_request):
            await refuse_older(self._context, self._queries, [with_later], "clear")
        done = await self.repeat(run.id, request, caller, only_failed=False, older=True, cleared=with_later.names)
        assert done.run is not None
        kept = {instance.plan.name for instance in done.run.instances if instance.kept is not None}
        repeated = {instance.plan.name for instance in run.instances} - kept
        risks = list(risks_of_keeping(run, repeated))
        if kept:
            earlier = EarlierRuns(self._context, self._catalog)
            risks += await earlier.risks_of_old_files(run, await earlier.bundle(done.run.bundle), repeated)
        warnings = [await rerun_warning(self._context, done.run, risk) for risk in risks]
        return replace(done, notes=(_note_on_kept_tasks(done.run), *warnings, *done.notes))

    async def repeat(
        self,
        run_id: str,
        request: RunRequest,
        caller: Caller,
        *,
        only_failed: bool = True,
        downstream: bool = False,
        older: bool = False,
        cleared: Collection[str] = (),
    ) -> Accepted:
        """Create a run for the same scheduled time, with the job, plugins and variables that are applied now.

        It takes the place of the ended run, which stays as it is. The ticks that it has held up follow, with the jobs
        as they are applied now. Raises Refusal.

        Args:
            run_id: the ended run.
            request: config and params to change. The others are those of the ended run.
            caller: the operator.
            only_failed: refuse a run that has succeeded.
            downstream: all open ticks below it follow; without `only_failed` also the successful ones.
            older: also if a later tick has run.
            cleared: these instances run again, and the others keep their results. Default: all run again.
        """
        context = self._context
        run = as_named_now(self._context, await self._queries.run(run_id))
        if downstream:
            self._refuse_downstream(run)
        key, keep_ms = request_key(context, request, run.project, caller)
        if key not in context.replica.table.rows.requests:  # a repeated request has passed these checks before
            await self._refuse_repetition(run, caller, only_failed=only_failed)
            if not older:
                await refuse_older(context, self._queries, [for_retry(context, run, only_failed=False)])
        check_request(request)
        retry = await self._prepare(run, request, caller)
        later = held_up_by(context.replica.table, run)  # later runs that `depends_on_past` has ended
        new_run = await self._new_run(retry, caller, key, keep_ms)
        command = await self._command(retry, new_run, caller, cleared)

        retries_later_runs = bool(later) and not downstream and _stays_in_replay(retry)
        below: tuple[str, ...] = ()
        if run.origin in TICK_ORIGINS and not retries_later_runs:  # a repair takes the ticks below it
            rules = Rules(retried=_tick_of(run), takes_own_failures=downstream, stale=downstream and not only_failed)
            applied, below = await self._repairs.after_retry(command, rules, caller)
        else:
            # It is of no tick, or its replay's later runs are retried as they are.
            applied = await context.propose(command)
            if later and applied.run_id == new_run.run_id:  # not for a repeated request
                below = (await self._retry_later(later, caller),)

        on_event = await self._close_event(run, applied.run_id, caller)
        is_duplicate = applied.code == "duplicate" and applied.run_id != new_run.run_id
        accepted = await self._queries.accepted(applied.run_id)
        return Accepted(applied.index, accepted, is_duplicate, notes=(*retry.notes, *below, *on_event))

    async def _prepare(self, run: Run, request: RunRequest, caller: Caller) -> _Retry:
        """Check the caller's rights, and prepare the applied job with the values of an ended run and of the request."""
        row = self._catalog.job(run.project, run.job)
        blob = await self._catalog.job_blob(row)
        require_user(caller, run.project, row.namespace, blob.job, request)
        request, hints = await self._with_earlier_values(run, blob.job, request)
        of_entry = await self._bundle_of_entry(run, blob.job)
        if of_entry is not None:
            request = replace(request, params=kept_params(of_entry, blob.job) | dict(request.params))
        if row.namespace != run.namespace:  # no user of this namespace has chosen the earlier values
            require_user(caller, run.project, row.namespace, blob.job, request)
        if run.start_at_ms is not None and is_ahead(self._context.replica.table, run):
            request = replace(request, start_at=moment(run.start_at_ms))
            start_times.refuse_conflicts(blob.job, request)
        at = moment(run.scheduled_at_ms)
        prepared = await self._runs.prepare(run.project, row.namespace, blob, request, at)
        if of_entry is not None:
            refuse_other_params(run, of_entry, prepared.bundle)
        if run.origin in TICK_ORIGINS:
            refuse_conditional_params(prepared.bundle, kept_params(of_entry, blob.job) if of_entry else ())
        saves_state = any(state_hooks.is_save(instance.plan) for instance in run.instances)
        # The ended run has read the job's state without saving it, as a manual run of a past day does. Decide anew
        # whether this one may save it.
        if state_hooks.load_of(run) is not None and not saves_state:
            prepared = await self._runs.with_state_rules(prepared, at)
        return _Retry(run, blob.job, request, prepared, (*prepared.notes, *hints))

    async def _bundle_of_entry(self, run: Run, applied: JobSpec) -> Bundle | None:
        """Return the bundle of a scheduled run if its job had entries with params then, or has them now."""
        if run.origin is not Origin.SCHEDULE:
            return None
        try:
            bundle = await self._queries.bundle(run)
        except Refusal:
            if applied.schedule.entries:
                raise
            return None  # an ordinary scheduled run can be repeated without its bundle
        return bundle if bundle.job.schedule.entries or applied.schedule.entries else None

    async def _new_run(self, retry: _Retry, caller: Caller, key: str, keep_ms: int) -> c.SubmitRun:
        """Return a run with the time, origin and replay of the ended one. key, keep_ms: its idempotency key."""
        context = self._context
        run = retry.ended
        prepared = retry.prepared
        waits = await self._gates.has_waited(run)  # False if the ended run has skipped its dependencies
        gates = await self._gates.of(run, prepared.bundle, waits=waits)
        run_id = new_id()
        what = f"run {run_id} of {run.project}/{prepared.bundle.namespace}/{run.job}, retry of {run.id}"
        return prepared.command(
            context,
            caller,
            run.origin,
            run_id=run_id,
            scheduled_at_ms=run.scheduled_at_ms,
            request=key,
            body_hash=retry.request.body_hash,
            keep_ms=keep_ms,
            overlap=prepared.overlap_of_operator,
            instances=prepared.plans if waits else without_sensors(prepared.plans),
            gates=gates,
            replay=run.replay,
            previous_ms=previous_ms(context.replica.table, run.project, run.job, run.scheduled_at_ms),
            override=audited(context, caller, what, retry.job, retry.request),
        )

    async def _command(
        self, retry: _Retry, new_run: c.SubmitRun, caller: Caller, cleared: Collection[str]
    ) -> c.RepeatRun:
        """Store the bundle of a new run, and return the command that puts that run in place of the ended one.

        cleared: if there are any, only these instances run again.
        """
        context = self._context
        run = retry.ended
        bundle = retry.prepared.bundle
        _record, ended_index = await self._queries.record(run.id)
        kept: tuple[c.KeptInstance, ...] = ()
        earlier = EarlierRuns(context, self._catalog)
        if cleared:
            kept = await earlier.kept_by_clear(run, bundle, new_run.instances, cleared)
        kept_code = await earlier.kept_code(run, new_run, bundle, kept)
        await context.store([bundles.encode(bundle)], also=bundle.blobs)
        await self._runs.uploads.claim(bundle, new_run.run_id)
        now_ms = context.now_ms()  # storing may have taken a while
        return c.RepeatRun(
            time_ms=now_ms,
            run=structs.replace(new_run, time_ms=now_ms),
            repeats=run.id,  # the run that it replaces
            ended_index=ended_index,
            alarms=alarms_of(run),  # the notified failures that its success resolves
            assume_stopped=caller.assume_stopped,
            address=caller.address,
            why=one_line(caller.why),
            kept=kept,
            workspace=run.workspace if kept else None,
            kept_code=kept_code,
            initiator=run.initiator,
        )

    async def _close_event(self, run: Run, successor: str, caller: Caller) -> tuple[str, ...]:
        """Note in the failed run of an event that another run has replaced it. Return a hint if that fails.

        Without the note, `prime problems` would list the run again once the table has forgotten its successor.
        """
        if not may_be_event(run) or run.state is not RunState.FAILED:
            return ()
        closing = ParsedAudit(Action.EVENT_REPEATED, successor)
        if any(entry.parse() == closing for entry in run.audit):  # a repeated request has left the note already
            return ()
        try:
            await RunActions(self._context, self._queries).close_failure(
                run.id, Action.EVENT_REPEATED, successor, caller
            )
        except Refusal as refusal:
            return (f"run {run.id} may reappear in `prime problems`; if so, dismiss it ({refusal.message})",)
        return ()

    async def retry_downstream(
        self, run_id: str, caller: Caller, *, only_failed: bool = True, older: bool = False
    ) -> Accepted:
        """Retry the run of a tick, and repair the open ticks below it. Raises Refusal.

        only_failed: if not, all its instances run again, and so do the successful ticks below it.
        older: also if a later tick has run.
        """
        context = self._context
        run = as_named_now(self._context, await self._queries.run(run_id))
        self._refuse_downstream(run)
        chosen = for_retry(context, run, only_failed=only_failed)
        if run.state is RunState.SUCCESS and only_failed:
            text = f"run {run.id} already succeeded; use --all to rerun it, or `prime repair` for downstream jobs"
            raise Refusal("nothing_to_retry", text, 409)
        if not older:
            await refuse_older(context, self._queries, [chosen])
        command = await command_for(context, self._queries, [chosen], caller)
        rules = Rules(retried=_tick_of(run), stale=not only_failed)
        applied, notes = await self._repairs.after_retry(command, rules, caller)
        notes += await retry_warnings(context, [chosen])
        return Accepted(applied.index, await self._queries.accepted(run.id), names=chosen.names, notes=notes)

    def _refuse_downstream(self, run: Run) -> None:
        """Refuse `--downstream` for a run that nothing can wait for: it is of no tick and in no pipeline."""
        if run.pipeline or run.origin in TICK_ORIGINS:
            return
        text = f"run {run.id} is neither scheduled nor part of a pipeline, so it has no downstream runs; retry it alone"
        raise Refusal("no_pipeline", f"{text}, or run the missing days with {repair_command(run)}", 409)

    async def _refuse_repetition(self, run: Run, caller: Caller, *, only_failed: bool) -> None:
        """Refuse to replace a run that is part of a pipeline, cannot be retried, or may still be at work."""
        if run.final and run.pipeline:
            text = (
                f"run {run.id} belongs to pipeline {run.pipeline}, whose other runs depend on this exact run; start "
                f"a new pipeline with `prime job run {run.job} --pipeline`, or use `prime repair` for missing days"
            )
            raise Refusal("in_pipeline", text, 409)
        await check(self._context, for_retry(self._context, run, only_failed=only_failed))
        refuse_unproven(run, caller)

    async def _with_earlier_values(
        self, run: Run, job: JobSpec, request: RunRequest
    ) -> tuple[RunRequest, tuple[str, ...]]:
        """Return the request with the params, config and window of the ended run's request, and notes.

        The values of the new request win. Assets that the earlier request had replaced are not taken over, nor params
        that the job no longer has, and a note says so. Nobody watches a run that starts later, so it needs its params.
        """
        is_first_scheduled_run = run.origin is Origin.SCHEDULE and not run.repeats  # it has replaced no other run
        if is_first_scheduled_run:  # no request has given it values
            return request, ()
        bundle = await self._queries.bundle(run)
        chosen = _chosen_params(bundle)
        kept = {name: as_given(bundle.job.params[name], value) for name, value in chosen.items() if name in job.params}
        params = {**kept, **request.params}
        if is_rejecting(bundle.job) and EVENT not in params:
            cure = f"dismiss it with `prime problems dismiss --run {run.id} --reason TEXT`"
            raise Refusal("nothing_to_retry", f"the event of run {run.id} had no usable body; {cure}", 409)
        was_watched = run.origin is Origin.EVENT and bundle.job.trigger and bundle.job.trigger.watcher
        if was_watched and EVENT not in job.params:  # the new run would close the failure without its event
            cure = "retry it without --latest, or restore the job's trigger"
            raise Refusal("nothing_to_retry", f"{job.name} no longer accepts the event of run {run.id}; {cure}", 409)
        notes = []
        if removed := sorted(chosen.keys() - kept.keys()):
            text = f"{job.name} no longer has these params of run {run.id}: {listed(removed)}"
            if run.start_at_ms is not None:
                hint = f"request a new run with `prime job run {job.name}`, or restore the params"
                raise Refusal("invalid", text, 422, hint=hint)
            notes.append(text)
        config = {**bundle.overrides, **request.config}
        request = replace(request, params=params, config=config, interval=bundle.interval)
        if own := ", ".join(bundle.own_assets):
            notes.append(f"run {run.id} overrode {own}; the new run uses the deployed version")
        return request, tuple(notes)

    async def _retry_later(self, later: Sequence[str], caller: Caller) -> str:
        """Retry later runs that could not start because of the ended run, each with the spec that it had.

        Return a note that names them, or that says why their retry was refused.
        """
        try:
            runs = [await self._queries.run(run_id, caller.rights) for run_id in later]
            for run in runs:  # the job may have moved
                caller.rights.require(Role.OPERATOR, run.project, run.namespace)
            chosen = [for_retry(self._context, run) for run in runs]
            await run_again(self._context, self._queries, chosen, caller.stating(caller.why, assume_stopped=False))
        except Refusal as refusal:
            return (
                f"later runs that waited for it were not retried: {refusal.message}; use `prime run retry {later[0]}`"
            )
        return later_note(later)


def _chosen_params(bundle: Bundle) -> dict[str, Any]:
    """Return the params of an earlier run that differed from their defaults."""
    usual = defaults(bundle.job.params)
    return {name: value for name, value in bundle.params.items() if (name, value) not in usual.items()}


def _stays_in_replay(retry: _Retry) -> bool:
    """Return whether the runs that a replay's run has held up should be retried as they are, and not repaired.

    A repair would lose the replay's own config and params. If the job is unchanged, it would gain nothing.
    """
    if not retry.ended.replay:
        return False
    has_own_values = bool(retry.request.config or retry.request.params)
    return has_own_values or retry.prepared.digest == retry.ended.bundle


def _note_on_kept_tasks(run: Run) -> str:
    """Return a sentence that names the tasks or steps which a new run repeats, and those whose results it keeps."""
    again = []
    kept = []
    for instance in run.instances:
        if instance.plan.kind is not InstanceKind.TASK or instance.plan.item_of:
            continue
        if instance.kept is None:
            again.append(instance.plan.name)
        else:
            kept.append(instance.plan.name)
    return f"rerunning: {listed(again, NAMES_SHOWN) or 'no task'}; kept: {listed(kept, NAMES_SHOWN) or 'no task'}"


def _tick_of(run: Run) -> Tick:
    """Return the job and the scheduled time of a run."""
    return Tick(run.project, run.job, run.scheduled_at_ms)
