"""What the run of a repair keeps of the earlier run of its tick. The plan and the leader use the same rules."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from typing import Final

from agent.days.gone_values import without_gone
from agent.days.repair.reuse.job_edits import BEFORE_TASK, changed_hooks, changed_steps
from agent.days.repair.reuse.kept_work import (
    has_other_teardowns,
    has_worked,
    is_discarded,
    kept_instances,
    not_cleared,
    tasks_in,
    without_changed_hooks,
    without_lone_approvals,
)
from agent.errors import Refusal
from agent.jobspec import bundle as bundles
from agent.jobspec.bundle import Bundle
from agent.jobspec.check_names import Check, is_allowed
from agent.jobspec.instances import tasks_of, templates_of, written_instances
from agent.jobspec.python_calls import is_dag
from agent.jobspec.revisions import kept_through_ms
from agent.jobspec.template.reads import paths_read
from agent.jobspec.workdir import has_workspace
from agent.lineage.changes import repeats_skips
from agent.lineage.job_keys import job_of, present_path
from agent.migrations.blobs import load_bundle
from agent.migrations.old_defaults import spelled_out
from agent.runtable.commands import KeptInstance, SubmitRun
from agent.runtable.rows.model import (
    INSTANCE_SUCCESSFUL,
    Instance,
    InstanceKind,
    InstancePlan,
    InstanceState,
    Reason,
    Run,
    RunState,
)
from agent.runtable.runs import workspaces
from agent.runtable.ticks import revisions
from agent.service.actions.older_runs import retry_command
from agent.service.actions.retry_selection import lacks_workspace, needs_discarded_output
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.code.comparison import CodeComparison
from agent.service.jobs.code.versions import Version
from agent.service.jobs.code.work import Edits, as_upgraded
from agent.store.blobs import name_of
from agent.store.errors import BlobError
from agent.store.run_records import run_of
from agent.util.recent import Recent
from agent.util.text import listed
from prime._contract import CALL

COMPARED_MAX: Final = 100  # pairs of bundles whose differences are remembered (P12)
_NOT_STARTED: Final = frozenset({Reason.EXECUTOR_ERROR, Reason.INVALID_CONDITION})
_WRITERS: Final = BEFORE_TASK | {InstanceKind.TASK}  # of outputs that a task or a step reads


class EarlierRuns:
    """Reads earlier runs and their bundles, and finds out which of their results are still there and valid."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._edits = Recent[object, Edits](COMPARED_MAX)
        self._recoded = Recent[tuple[str, str], frozenset[str]](COMPARED_MAX)  # by the hashes of two bundles

    async def read(self, run_ids: Collection[str]) -> dict[str, Run]:
        """Return runs by their ids, from the table or else from the history. Deleted runs are omitted."""
        found = {}
        ended = []
        for run_id in run_ids:
            run = self._context.replica.run(run_id)
            if run is not None:
                found[run_id] = run
            elif run_id:  # "" stands for a tick without a run
                ended.append(run_id)
        if ended:
            found |= await asyncio.to_thread(self._from_history, ended)
        return found

    async def bundle(self, digest: str) -> Bundle:
        """Return a stored bundle, without the window of a batch. Raises BlobError."""
        return load_bundle(await self._context.load(digest)).unbatched

    async def kept(self, run: Run, bundle: Bundle, plans: Sequence[InstancePlan]) -> tuple[KeptInstance, ...]:
        """Return what a new run with this bundle and the instances `plans` keeps of an earlier run of its tick.

        It keeps nothing if no instance has succeeded, a new revision has outdated the work, a teardown has discarded
        it, or the workspace is unusable. Nor does it if a remaining instance would lack the outputs of a kept one.
        """
        if not any(instance.state is InstanceState.SUCCESS for instance in run.instances):
            return ()
        if run.batch:  # its steps worked on another window
            return ()
        if self._is_skip_to_repeat(run) or is_discarded(run, plans):
            return ()
        if self._is_outdated(run, bundle) or not self._finds_workspace(run, bundle, plans):
            return ()
        try:
            if await self.lacks_outputs(run, bundle) or await self._needs_new_folder(run, bundle):
                return ()
            old = await self.bundle(run.bundle)
            was_discarded = is_discarded(run, ()) and has_other_teardowns(old, bundle)
            if was_discarded or await self._would_fail_again(run, old, bundle):
                return ()
            edits = await self._edits_between(old, bundle)
            valid = kept_instances(run, old, bundle, plans, edits)  # without edited steps and those after them
            # A step runs again if its returned value is needed and gone.
            with_values = await without_gone(self._context, run, bundle, plans, valid)
        except BlobError:  # nothing shows that its work is still valid
            return ()
        hooks = changed_hooks(run, as_upgraded(old, bundle), bundle, edits)
        kept = without_changed_hooks(run, plans, with_values, hooks)
        return without_lone_approvals(plans, kept)  # a step that runs again needs a new approval

    async def changed_hooks(self, run: Run, bundle: Bundle) -> list[str]:
        """Return the hooks that succeeded before the task of a run, and are different in a newer bundle."""
        try:
            old = as_upgraded(await self.bundle(run.bundle), bundle)
            edits = await self._edits_between(old, bundle)
        except BlobError:  # then `kept` keeps nothing
            return []
        return changed_hooks(run, old, bundle, edits)

    async def changed_steps(self, run: Run, bundle: Bundle) -> list[str]:
        """Return the steps that have succeeded in a run, and are different in a newer bundle."""
        succeeded = [task.plan.name for task in tasks_in(run) if has_worked(task)]
        if not bundle.job.steps or not succeeded:
            return []
        try:
            old = as_upgraded(await self.bundle(run.bundle), bundle)
            edits = await self._edits_between(old, bundle)
        except BlobError:  # then `kept` keeps nothing, and no step can be named
            return []
        changed = changed_steps(run, old, bundle, edits)
        return [name for name in succeeded if name in changed]

    async def risks_of_old_files(self, run: Run, bundle: Bundle, repeated: Collection[str]) -> list[str]:
        """Return the risk of changed steps that rerun in the folder which their earlier version has written to.

        The risk is worded like those of `risks_of_keeping`. repeated: the instances of the run that run again.
        """
        if run.workspace is None or is_allowed(bundle.job, Check.OLD_FILES):
            return []
        begun = [task for task in tasks_in(run) if task.plan.name in repeated and (task.attempts or task.kept)]
        try:
            recoded = await self._recoded_steps(run, bundle) if begun else frozenset()
        except BlobError:  # then `kept` keeps nothing, and no step can be named
            return []
        steps = list(dict.fromkeys(task.plan.in_job for task in begun if task.plan.in_job in recoded))
        if not steps:
            return []
        harmless = "set `allow: [old_files]` if the new code replaces them"
        return [f"keeps the files that the old code of {listed(steps)} left in its workspace ({harmless})"]

    async def kept_by_clear(
        self, run: Run, bundle: Bundle, plans: Sequence[InstancePlan], cleared: Collection[str]
    ) -> tuple[KeptInstance, ...]:
        """Return what `run clear --latest` keeps: the results of the other instances, also if their code has changed.

        cleared: with all instances after them. Raises Refusal("workspace_lost", "outdated").
        """
        if needs_discarded_output(run, cleared, plans):
            return ()
        if needs_discarded_output(run, cleared) and has_other_teardowns(await self.bundle(run.bundle), bundle):
            return ()
        others = not_cleared(run, plans, cleared)
        # A step runs again if its returned value is needed and gone.
        with_values = await without_gone(self._context, run, bundle, plans, others)
        kept = without_lone_approvals(plans, with_values)  # a step that runs again needs a new approval
        advice = f"`{await retry_command(self._context, run, '--latest --all')}` reruns all instances"
        if kept and self._is_outdated(run, bundle):
            raise Refusal("outdated", f"a new revision invalidated the results of run {run.id}; {advice}", 409)
        if kept and not self._finds_workspace(run, bundle, plans):
            raise Refusal("workspace_lost", f"a new run cannot reuse the files of run {run.id}; {advice}", 409)
        return kept

    async def kept_code(self, run: Run, new: SubmitRun, bundle: Bundle, kept: Sequence[KeptInstance]) -> int | None:
        """Return the number of the older code that did some of the work which a new run keeps of an earlier one.

        None: all kept steps and items have the same code in the new bundle.
        """
        tasks = {task.plan.name: task for task in tasks_in(run) if has_worked(task)}
        worked = [tasks[one.name] for one in kept if one.name in tasks and one.state is InstanceState.SUCCESS]
        if run.kept_code is not None and any(task.kept is not None for task in worked):
            return run.kept_code  # the earlier run had kept it too
        number = new.code
        if not worked or run.code == number:
            return None
        try:
            recoded = await self._recoded_steps(run, bundle)
        except BlobError:  # nothing shows that their code is the same
            return run.code
        return run.code if any(task.plan.in_job in recoded for task in worked) else None

    async def lacks_outputs(self, run: Run, bundle: Bundle) -> bool:
        """Return whether a task has yet to succeed, and may read the outputs of an instance that has none.

        An instance has no outputs if an operator has marked it as a success. Raises BlobError.
        """
        marked = {instance.plan.name for instance in run.instances if _is_marked_without_outputs(instance)}
        if not marked:
            return False
        tasks = list(tasks_in(run))
        if all(task.state in INSTANCE_SUCCESSFUL for task in tasks):
            return False
        if any(task.plan.item_of and has_worked(task) for task in tasks):
            return False  # an item has succeeded without them
        templates = await self._templates(bundle)
        return await asyncio.to_thread(_read_outputs_of, templates, marked)

    async def _needs_new_folder(self, run: Run, bundle: Bundle) -> bool:
        """Return whether a changed job must start without the files that its old version wrote. Raises BlobError."""
        if run.workspace is None or is_allowed(spelled_out(bundle).job, Check.OLD_FILES):
            return False
        if is_dag(bundle.job):  # Airflow keeps a run's successful tasks under a new version of its DAG
            return False
        if await self._recoded_steps(run, bundle):
            return True
        # New packages are not new code, but they also make finished work run again, over its old files.
        return bool(await self.changed_steps(run, bundle) or await self.changed_hooks(run, bundle))

    async def _edits_between(self, old: Bundle, new: Bundle) -> Edits:
        """Return what differs in the files of a job with steps. A single task counts as a whole. Raises BlobError."""
        if not new.job.steps:
            return Edits()
        key = old.blobs, new.blobs, tuple(step.config.get(CALL, "") for step in new.job.steps)
        edits = self._edits.get(key)
        if edits is None:
            comparison = CodeComparison(self._context, self._catalog.archives)
            edits = self._edits.put(key, await comparison.edits(Version.of_bundle(old), Version.of_bundle(new)))
        return edits

    async def _recoded_steps(self, run: Run, new: Bundle) -> frozenset[str]:
        """Return the steps, or the task, whose code differs between a run and a new bundle. Raises BlobError."""
        key = run.bundle, name_of(bundles.encode(new))
        recoded = self._recoded.get(key)
        if recoded is None:
            old = await self.bundle(run.bundle)
            comparison = CodeComparison(self._context, self._catalog.archives)
            before = await comparison.fingerprint(Version.of_bundle(old))
            after = await comparison.fingerprint(Version.of_bundle(new))
            steps = {*tasks_of(old.job), *tasks_of(new.job)}
            names = (name for name in steps if before.of_step(name) != after.of_step(name))
            recoded = self._recoded.put(key, frozenset(names))
        return recoded

    def _from_history(self, run_ids: Sequence[str]) -> dict[str, Run]:
        """Return the ended runs that the history still has, by their ids. This reads the disk."""
        rows = (self._context.replica.history.get(run_id) for run_id in run_ids)
        return {row.run_id: run_of(row) for row in rows if row is not None}

    async def _templates(self, bundle: Bundle) -> list[str]:
        """Return all texts of a job that are rendered: its config values, conditions, lists of items and assets."""
        texts = [
            template.text
            for _path, spec in written_instances(bundle.job)
            for template in templates_of(bundle.job, spec)
            if template.kind.affects_work
        ]
        for digest in bundle.assets.values():
            content = await self._context.load(digest)
            texts.append(content.decode(errors="replace"))
        return texts

    async def _would_fail_again(self, run: Run, old: Bundle, new: Bundle) -> bool:
        """Return whether the job is unchanged, and an instance could not start because an earlier one gave no output.

        A run that kept the earlier instance would fail in the same way. Raises BlobError.
        """
        not_started = [instance for instance in run.instances if instance.reason in _NOT_STARTED]
        if not not_started or as_upgraded(old, new) != new:
            return False
        one_per_step = {instance.plan.in_job: instance for instance in not_started}
        await self._context.fetch_missing(old.blobs)
        renderer = self._context.renderer

        def any_lacks_output() -> bool:
            return any(renderer.lacks_output(run, instance) for instance in one_per_step.values())

        return await renderer.in_thread(run.project, any_lacks_output)

    def _is_skip_to_repeat(self, run: Run) -> bool:
        """Return whether a run has skipped, and its job looks for late rows. A kept skip would never find them."""
        if run.state is not RunState.SKIPPED:
            return False
        table = self._context.replica.table
        return repeats_skips(table, job_of(present_path(table, run)))

    def _is_outdated(self, run: Run, bundle: Bundle) -> bool:
        """Return whether a new `revision` of the job has declared the work of a run wrong.

        A revision that holds since March 3 outdates an earlier run of March 5, but not one of March 1.
        """
        table = self._context.replica.table
        path = present_path(table, run)
        since = revisions.outdated_since(table, path, run.revision)
        return since is not None and run.scheduled_at_ms > kept_through_ms(bundle.timeline, since)

    def _finds_workspace(self, run: Run, bundle: Bundle, plans: Sequence[InstancePlan]) -> bool:
        """Return whether a new run can use the workspace of an earlier one, or neither of them has a workspace."""
        needs_workspace = has_workspace(bundle)
        if run.workspace is None:
            return not needs_workspace
        if not needs_workspace or lacks_workspace(self._context, run):
            return False
        agent = self._context.replica.table.rows.agents.get(run.workspace.agent)
        # The agent with the folder must fit the new instances.
        return agent is not None and workspaces.suits(agent, plans)


def alarms_of(run: Run) -> tuple[str, ...]:
    """Return the ids of the runs whose notified failures are over once a run in place of this one succeeds.

    `run.alarms` has the earlier runs in the same place whose failure was notified, with no success since.
    """
    if run.alarmed:  # its own failure was notified too
        return (*run.alarms, run.id)
    return run.alarms


def _is_marked_without_outputs(instance: Instance) -> bool:
    """Return whether an instance whose outputs a task may read has none, because it was only marked as a success."""
    # A task can read the outputs of other tasks, and of the hooks that run before it.
    if instance.plan.kind not in _WRITERS or instance.state is not InstanceState.SUCCESS:
        return False
    return instance.reason is Reason.MARKED and instance.outputs is None


def _read_outputs_of(templates: Sequence[str], names: Collection[str]) -> bool:
    """Return whether a template reads `.tasks.NAME` for one of some names, or `.tasks` as a whole."""
    wanted = {("tasks",), *(("tasks", name) for name in names)}
    return any(path[:2] in wanted for text in templates for path in paths_read(text))
