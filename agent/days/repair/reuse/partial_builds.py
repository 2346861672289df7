"""Whether the repair of a failed dbt run may skip finished models. In doubt, it builds all (docs/design/reads.md)."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

import msgspec

from agent.days.reconciler.goal_ticks import TickInputs
from agent.days.repair.reuse.dbt_nodes import nodes_to_run
from agent.days.repair.reuse.job_edits import has_same_work
from agent.days.repair.reuse.kept_work import ONLY_WAIT, is_discarded, tasks_in, with_later
from agent.days.repair.reuse.new_input import has_new_input
from agent.days.tables.listings import Listings
from agent.days.tables.model_results import Outcome, Outcomes
from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.jobspec.tables import dbt_models
from agent.jobspec.tables.dbt_models import Graph
from agent.migrations.blobs import load_bundle
from agent.rendering.renderer import encrypted_secrets
from agent.runtable.commands import KeptInstance
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.model import INSTANCE_UNSUCCESSFUL, Instance, InstancePlan, InstanceState, Reason, Run
from agent.service.context import Context
from agent.service.file_changes import Comparison
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.code.work import changed_assets
from agent.service.queries import Queries
from agent.store.errors import BlobError
from agent.store.history.listing import RunFilter
from agent.util.dbt_report import Results
from prime._dbt_contract import ABSENT, KEPT, RESULTS, SELECT

RUNS_MAX: Final = 50  # P12: since the failed one


class _MustBuildAll(Exception):
    """A repair must build all models. The message is the reason."""


class Rebuild(NamedTuple):
    """What a repair builds.

    Attributes:
        text: for its plan.
        failed: the instance whose work it continues; None = it builds all models.
        outputs: those from which its first attempt continues.
    """

    text: str
    failed: Instance | None = None
    outputs: bytes = b""


class NewRun(NamedTuple):
    """The run that a repair would create.

    Attributes:
        plans: its instances.
        kept: those that it takes from the earlier run.
        above: what it takes from upstream jobs.
        own_past: the earlier ticks of its own job on which it builds.
    """

    bundle: Bundle
    plans: Sequence[InstancePlan]
    kept: Sequence[KeptInstance]
    above: TickInputs
    own_past: Sequence[GatePlan]


class PartialBuilds:
    """Compares a failed dbt run with its job as it is now, and with what has run since."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._queries = Queries(context)
        self._listings = Listings(context, catalog)
        self._outcomes = Outcomes(context, self._listings)

    async def of(self, run: Run, new: NewRun, doubt: str = "") -> Rebuild | None:
        """Return which models the repair of a run builds, or None unless dbt has failed in that run.

        doubt: the caller's reason to build all models, if it has one.
        """
        tasks = _dbt_tasks(run, new.bundle)
        # `current` has the attempts since the last clear, so a task that never started does not count.
        failed = [task for task in tasks if task.state in INSTANCE_UNSUCCESSFUL and task.current]
        # Without the assets that list the job's models, prime knows none of them.
        if not failed or not dbt_models.assets_of(new.bundle.job, new.bundle.assets):
            return None
        try:
            return await self._some_or_all(run, failed[0], new, doubt)
        except BlobError, Refusal, ValueError:  # nothing shows that its work is still valid
            return Rebuild("builds all models, because the previous run's record is unreadable")

    async def _some_or_all(self, run: Run, failed: Instance, new: NewRun, doubt: str) -> Rebuild:
        """Return a build of only the remaining models, or of all models with the first doubt that forbids less."""
        old = load_bundle(await self._context.load(run.bundle))
        if not doubt:
            try:
                self._check_run(run, failed, old, new)
                return await self._remaining(run, failed, old, new.bundle)
            except _MustBuildAll as reason:
                doubt = str(reason)
        listing = await self._listings.of_bundle(new.bundle)
        return Rebuild(f"builds all {len(listing.of)} models, because {doubt}")

    def _check_run(self, run: Run, failed: Instance, old: Bundle, new: NewRun) -> None:
        """Raise _MustBuildAll unless the new dbt task has the same input, config and surroundings as the failed one."""
        table = self._context.replica.table
        job = new.bundle.job
        dbt_steps = dbt_models.asking_tasks(job)
        if len(_dbt_tasks(run, new.bundle)) > 1 or len(dbt_steps) > 1:
            raise _MustBuildAll("several steps or items run dbt")
        if failed.reason is Reason.MARKED:
            raise _MustBuildAll("its run was marked manually")
        if is_discarded(run, new.plans):
            raise _MustBuildAll("a teardown hook discarded its work")
        if has_new_input(table, run, new.above, new.own_past, failed_start_index=failed.read_index):
            raise _MustBuildAll("an input has changed")
        if old.job.revision != job.revision:
            raise _MustBuildAll("the job has a new revision")
        if not has_same_work(old, new.bundle, failed.plan.in_job):
            raise _MustBuildAll("its config or variables changed")
        if _follows_repeated_work(failed.plan.name, new):
            raise _MustBuildAll("an earlier step or hook is being rerun")
        if run.workspace is not None:
            raise _MustBuildAll("it has a workspace")

    async def _remaining(self, run: Run, failed: Instance, old: Bundle, new: Bundle) -> Rebuild:
        """Return a build that skips the models which are still right. Raises _MustBuildAll if these are unknown."""
        outcome = await self._outcomes.of(run, failed.left)  # dbt's results in the last attempt
        if outcome is None or not outcome.results.resumable:
            raise _MustBuildAll("its run left no results to resume from")
        old_graph = (await self._listings.of_bundle(old)).graph
        new_graph = (await self._listings.of_bundle(new)).graph
        if not all(model.checksum for model in (*old_graph.models, *new_graph.models)):
            raise _MustBuildAll("prime cannot compare the dbt project's files")
        # The failed run had itself replaced an earlier one (`repeats`), and had kept some of its models.
        was_partial_repair = run.repeats and KEPT in outcome.results.states
        if was_partial_repair and old.files == new.files:
            raise _MustBuildAll("a partial rebuild failed, and no file has changed since")
        began_ms = min(attempt.assigned_at_ms for attempt in failed.current)
        touched = await self._nodes_run_since(run, began_ms)
        await self._check_files(old, new, {*old_graph.files, *new_graph.files})
        await self._check_secrets(new, began_ms)
        return await asyncio.to_thread(_partial_rebuild, failed, old_graph, new_graph, outcome, touched)

    async def _check_files(self, old: Bundle, new: Bundle, of_nodes: Collection[str]) -> None:
        """Raise _MustBuildAll if a file has changed that belongs to no single model or test, such as a macro.

        `of_nodes` has the files of single models and tests. The assets in which prime lists the models do not count
        either.
        """
        changes = await Comparison(self._catalog.archives).changes(old.files or {}, new.files or {})
        paths = {change.path for change in changes if change.path not in of_nodes}
        paths |= changed_assets(old, new).difference(dbt_models.ASSETS)
        if paths:
            raise _MustBuildAll(f"{min(paths)} has changed")

    async def _check_secrets(self, bundle: Bundle, since_ms: int) -> None:
        """Raise _MustBuildAll if a secret that the job names was set since a time. It can lead to another database."""
        names = self._secrets_set_since(bundle, since_ms)
        if not names:
            return
        texts = [msgspec.json.encode(bundle.job)]
        for path, digest in bundle.assets.items():
            if path not in dbt_models.ASSETS:  # these only list the models
                texts.append(await self._context.load(digest))
        for name in names:
            if any(name.encode() in text for text in texts):
                raise _MustBuildAll(f"secret {name} has changed")

    def _secrets_set_since(self, bundle: Bundle, since_ms: int) -> list[str]:
        """Return the sorted names of the stored secrets that a job can read, and that were set since a time."""
        table = self._context.replica.table
        names = []
        for name, sealed in encrypted_secrets(table, bundle.project, bundle.namespace).items():
            if not isinstance(sealed, tuple):  # it comes from an external store
                continue
            row_key, _ciphertext = sealed
            row = table.rows.secrets[row_key]
            if row.updated_at_ms >= since_ms:
                names.append(name)
        return sorted(names)

    async def _nodes_run_since(self, run: Run, since_ms: int) -> set[str]:
        """Return the dbt models and tests that the job's other runs have run since a time.

        Raises _MustBuildAll if unknown.
        """
        ended_since = RunFilter(project=run.project, job=run.job, ended_since_ms=since_ms)
        page = await self._queries.page(ended_since, RUNS_MAX)
        if len(page.runs) >= RUNS_MAX:
            raise _MustBuildAll("too many other runs have started since")
        if self._context.replica.table.concurrency.active((run.project, run.job)):
            raise _MustBuildAll("another run is in progress")
        nodes: set[str] = set()
        for other in page.runs:
            if other.id != run.id:
                nodes |= await self._selected_nodes(other, since_ms)
        return nodes

    async def _selected_nodes(self, run: Run, since_ms: int) -> set[str]:
        """Return the ids of the dbt models and tests that a run has run, or none if all its work ended before a time.

        Raises _MustBuildAll unless the run has ended, has left results, and differs from the job only by a `--select`.
        """
        workers = [instance for instance in run.instances if instance.plan.sensor is None]
        attempts = [attempt for instance in workers for attempt in instance.attempts]
        if all(attempt.finished_at_ms and attempt.finished_at_ms < since_ms for attempt in attempts):
            return set()
        of_attempts = [await self._outcomes.of(run, attempt.outputs) for attempt in attempts]
        outcomes = [outcome for outcome in of_attempts if outcome]
        if not outcomes or not await self._is_ended_selection(run):
            raise _MustBuildAll("another run has started since")
        nodes = set()
        for outcome in outcomes:
            for node, place in outcome.places.of.items():
                if outcome.results.states[place] != ABSENT:  # it was selected
                    nodes.add(node)
        return nodes

    async def _is_ended_selection(self, run: Run) -> bool:
        """Return whether a run has ended, and its request has changed nothing but the selection of models."""
        if not run.final:
            return False
        bundle = await self._queries.bundle(run)
        return set(bundle.overrides) == {SELECT}


def _dbt_tasks(run: Run, bundle: Bundle) -> list[Instance]:
    """Return the tasks, steps and items of a run that build dbt models, according to a bundle of its job."""
    names = dbt_models.asking_tasks(bundle.job)
    return [task for task in tasks_in(run) if task.plan.in_job in names]


def _follows_repeated_work(name: str, new: NewRun) -> bool:
    """Return whether a new run repeats a step or a hook that comes before the instance with this name."""
    finished = {instance.name for instance in new.kept if instance.state is not InstanceState.PENDING}
    working = {plan.name for plan in new.plans if plan.kind not in ONLY_WAIT}
    repeated = working - finished - {name}
    return name in with_later(new.plans, repeated)


def _partial_rebuild(failed: Instance, old: Graph, new: Graph, outcome: Outcome, touched: Collection[str]) -> Rebuild:
    """Return a build that continues a failed task. Its outputs mark each node that need not run as kept.

    Nodes are dbt models and tests. `old` and `new` are the project in the failed run and now, and `touched` has the
    nodes that other runs have run since. A node that must run gets no result (ABSENT).
    """
    to_run = nodes_to_run(old, new, outcome.state, touched)
    letter_of_each_node = "".join(ABSENT if node_id in to_run else KEPT for node_id in new.order)
    outputs = {RESULTS: Results(letter_of_each_node, resumable=True, host=outcome.results.host)}
    model_count = sum(model.id in to_run for model in new.models)
    return Rebuild(f"builds {model_count} of {len(new.models)} models", failed, msgspec.json.encode(outputs))
