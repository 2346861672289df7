"""Why a run that runs again may not bring what the operator expects: an old spec, old data, or no start."""

from __future__ import annotations

from dataclasses import replace

from agent.days.problems.census.open_kinds import KIND_BY_ENDED_STATE
from agent.days.problems.outlooks import Outlooks
from agent.days.problems.problem_views import RootCauseView
from agent.days.problems.problems import Problems
from agent.days.problems.report.repair_options import stale_remedy
from agent.errors import Refusal
from agent.jobspec.data_windows import labelled
from agent.lineage.job_keys import path_in
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.model import InstanceKind, Run, RunState
from agent.service.actions.older_runs import is_older, retry_command
from agent.service.actions.run_again import as_named_now
from agent.service.auth.reach import Reach
from agent.service.auth.rights import Rights
from agent.service.context import Accepted, Context
from agent.service.run_specs import RunSpecs
from agent.store.errors import BlobError
from agent.util.pacing import paced
from agent.util.suggested_commands import Argument
from agent.util.timestamps import milliseconds


class RerunNotes:
    """The notes. The request has been accepted by then, so no error here refuses it."""

    def __init__(self, context: Context, specs: RunSpecs, outlooks: Outlooks, problems: Problems) -> None:
        self._context = context
        self._specs = specs
        self._outlooks = outlooks
        self._problems = problems

    async def added_to(self, done: Accepted, rights: Rights, *, latest: bool = False) -> Accepted:
        """Return the result of a retry or clear with its notes. With `latest`, a new run has the applied job.

        The notes warn if the run keeps an old spec, may overwrite newer data, or waits for a failed tick.
        """
        run = done.run
        assert run is not None
        tasks = {instance.plan.name for instance in run.instances if instance.plan.kind is InstanceKind.TASK}
        repeats_a_task = latest or not tasks.isdisjoint(done.names)  # `names` has the instances that run again
        notes = []
        if not latest:
            notes.append(await self._old_spec(run, rights))
        if repeats_a_task:
            notes.append(await self._old_data(run))
        notes.append(await self._failed_input(run, rights))
        return replace(done, notes=(*done.notes, *filter(None, notes)))

    async def after_mark(self, before: Run, done: Accepted) -> Accepted:
        """Add a note to the result of a mark that has declared the successful run of a tick failed.

        The note names the repair of that tick and its readers. `before` is the run before the mark. The result for any
        other run stays as it is.
        """
        if before.state is not RunState.SUCCESS or before.origin not in TICK_ORIGINS:
            return done
        run = as_named_now(self._context, before)
        census = await self._problems.census(await self._problems.newest_index())
        ticks = census.marked_and_stale(path_in(run))
        selection = (Argument(value=run.job), Argument("project", run.project))
        remedy = await paced(stale_remedy(census.finder, selection, ticks))
        note = f"downstream runs that read its data are now stale; `{remedy.command}` reruns it and those runs"
        return replace(done, notes=(note, *remedy.advice, *done.notes))

    async def _old_spec(self, run: Run, rights: Rights) -> str:
        """Return a note if the job was changed after a run was accepted, because the run keeps its spec. Else ""."""
        try:
            if not await self._specs.differs(run, rights):
                return ""
        except (Refusal, BlobError) as error:
            return f"the run uses its original job spec, which cannot be compared with the current one: {error}"
        text = "the run uses its original job spec, but the job has changed since"
        if run.pipeline:
            return f"{text}; `prime job run {run.project}/{run.job} --pipeline` starts over with the current specs"
        command = f"`{await retry_command(self._context, run, '--latest')}` uses the current spec"
        return f"{text}; once it finishes, {command} (or `prime run clear --latest` for selected instances)"

    async def _old_data(self, run: Run) -> str:
        """Return a note if a run may overwrite newer data, as that of 3 March does after 4 March has run. Else ""."""
        if not await is_older(self._context, run):
            return ""
        return "a later day has already run; if each run replaces all data, rerun the latest day after this one"

    async def _failed_input(self, run: Run, rights: Rights) -> str:
        """Return a note if a run cannot start, because a tick above it has ended without a success. Else ""."""
        lacks_input = run.state is RunState.UPSTREAM_FAILED or any(gate.waits for gate in run.gates)
        if not lacks_input:
            return ""
        outlook = await self._outlooks.of(run, Reach.of(rights))  # its roots are the ticks at the top of the waits
        if outlook is None:
            return ""
        for root in outlook.roots:
            has_ended = root.ticks.kind in KIND_BY_ENDED_STATE.values()
            if has_ended and root.ticks.run != run.id:
                return _cannot_start(root)
        return ""


def _cannot_start(root: RootCauseView) -> str:
    """Return the note that a run waits for a failed root, with the command and the advice for that root."""
    ticks = root.ticks
    tick = f"{ticks.project}/{ticks.job} {labelled(ticks.data, milliseconds(ticks.last))}"
    parts = [f"it cannot start until {tick} succeeds"]
    if root.command:
        parts.append(f"use `{root.command}`")
    return "; ".join(parts + root.advice)
