"""Which models the failed ticks of a dbt job count for.

If the run of 5 March has built and tested `customers` and failed at `orders`, only `orders` lacks that day. The table
`customers` is *spared*. If in doubt, a failed tick counts for all models, so that green means the data is there (P13).
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from operator import attrgetter
from typing import Final, NamedTuple

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.problem_views import ProblemModelView
from agent.days.problems.tick_ranges import Ticks
from agent.days.tables.listings import Listings
from agent.days.tables.model_history import model_result
from agent.days.tables.model_results import Outcome, Outcomes
from agent.days.tables.row_counts import JobTick, TickRuns
from agent.errors import Refusal
from agent.jobspec.reads import reads
from agent.jobspec.tables.dbt_models import Model, Node
from agent.lineage.builds import changed_inputs
from agent.lineage.job_keys import job_of
from agent.lineage.listing import Listing
from agent.runtable.rows.model import SIDE_KINDS, Instance, InstanceState, Reason, Run
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.runs import gates
from agent.runtable.ticks import revisions
from agent.runtable.ticks.tick_data import is_stale
from agent.service.auth.reach import UNLIMITED
from agent.service.jobs.catalog import Catalog
from agent.store.errors import BlobError
from agent.util.pacing import Steps, paced
from agent.util.recent import Recent
from agent.util.table_names import whole_name
from prime._dbt_contract import ABSENT, DONE, ERROR, FAILED, PASSED

log = logging.getLogger("agent.service.tables.failed_models")

TICKS_MAX: Final = 30  # P12: the newest missing ticks of a job whose runs are read. Older ones count for all models
ADVICE_MAX: Final = 2000  # characters
TABLES_MAX: Final = 500_000  # in memory


class RefreshAdvice(NamedTuple):
    """A model whose error advises `--full-refresh`, and that whole error."""

    model: Model
    error: str


class Damage(NamedTuple):
    """What a failed dbt run has left.

    Attributes:
        spared: the identities of the tables that it has built and tested.
        models: the other models, failed ones first.
        advice: about the first model for which dbt advises a refresh.
        skipped: the identities of the tables that dbt skipped because an upstream model or test failed.
    """

    spared: frozenset[str] = frozenset()
    models: Sequence[ProblemModelView] = ()
    advice: RefreshAdvice | None = None
    skipped: frozenset[str] = frozenset()

    def sparing_nothing(self) -> Damage:
        """Return the same damage, but counting for all tables."""
        return self._replace(spared=frozenset())


class _InstanceResult(NamedTuple):
    """A task, step or item of a run, and dbt's results in it. They are None if it succeeded, or has left none."""

    instance: Instance
    outcome: Outcome | None

    def letter_of(self, node: Node | Model) -> str:
        """Return the result of one of its models or tests, as a letter such as PASSED."""
        if self.outcome is not None:
            return self.outcome.state(node)
        return PASSED if self.instance.state is InstanceState.SUCCESS else ABSENT

    @property
    def counts_for_all(self) -> bool:
        """Whether it has failed in a way that is not about single models: by a mark, a crash or a hook of dbt."""
        if self.instance.reason is Reason.MARKED:
            return True
        if self.outcome is None:
            return self.instance.state is InstanceState.FAILED
        return self.outcome.results.other_failure


class FailedModels:
    """The reader of the runs of missing ticks."""

    def __init__(self, catalog: Catalog, listings: Listings, outcomes: Outcomes, runs: TickRuns) -> None:
        self._catalog = catalog
        self._listings = listings
        self._outcomes = outcomes
        self._runs = runs
        self._known = Recent[object, Damage](TABLES_MAX)

    async def of_ticks(self, finder: OpenTickFinder, ranges: Iterable[Ticks]) -> dict[int, Damage]:
        """Return by tick the damage of the newest of some missing ticks of one job, the newest first."""
        ticks = list(islice(_failed_ticks(finder, ranges), TICKS_MAX))
        runs = await self._runs.runs(ticks, UNLIMITED)
        damage_by_tick = {}
        for (path, tick_ms), run in sorted(runs.items(), reverse=True):
            damage = await self.of_run(run)
            if damage.spared and not await self._is_fresh(path, run):
                damage = damage.sparing_nothing()
            damage_by_tick[tick_ms] = damage
        return damage_by_tick

    async def _is_fresh(self, path: str, run: Run) -> bool:
        """Return whether the models that a failed run has built are still right.

        They are not if an input has changed since the run first read it, if an input is stale, or if the job has got a
        new revision. If the inputs cannot be found, the result is False.
        """
        table = self._catalog.table
        tick_ms = run.scheduled_at_ms
        read_indexes = [instance.read_index for instance in run.instances if instance.read_index]
        first_read_index = min(read_indexes, default=0)
        try:
            reader = await self._catalog.readers().of_job(job_of(path))
            if reader is None or changed_inputs(table, reader, tick_ms, first_read_index):
                return False
            inputs = reads(reader, tick_ms, gates.TICKS_MAX)
        except (BlobError, Refusal, ValueError) as error:
            log.debug("the inputs of a run are not known", extra={"run": run.id, "error": str(error)})
            return False
        for upstream in inputs:
            if any(is_stale(table, *upstream.job, at_ms) for at_ms in upstream.ticks):
                return False
        return revisions.outdated_since(table, path, run.revision) is None

    async def of_run(self, run: Run) -> Damage:
        """Return what a run without success has made of its models. It is empty if dbt has left no results."""
        instances = [instance for instance in run.instances if _can_build_models(instance)]
        # A retry or a mark changes these fields. `left` is the hash of the outputs of the last attempt.
        states = [(instance.state, instance.reason, instance.left) for instance in instances]
        version = (run.id, *states)
        known = self._known.get(version)
        if known is not None:
            return known

        try:
            listing = await self._listings.of_run(run)
        except (BlobError, ValueError) as error:
            log.debug("the models of a run are not known", extra={"run": run.id, "error": str(error)})
            return Damage()
        results = [await self._result_of(run, instance) for instance in instances]
        if all(of_instance.outcome is None for of_instance in results):
            return Damage()

        damage = await paced(_damage(listing, results))
        no_model_explains_it = not damage.models
        if no_model_explains_it or any(of_instance.counts_for_all for of_instance in results):
            damage = damage.sparing_nothing()
        return self._known.put(version, damage, weight=1 + len(listing.of))

    async def _result_of(self, run: Run, instance: Instance) -> _InstanceResult:
        """Return an instance with dbt's results in its last attempt. Those of a success need not be read."""
        if instance.state is InstanceState.SUCCESS:
            return _InstanceResult(instance, None)
        return _InstanceResult(instance, await self._outcomes.of(run, instance.left))


def ticks_that_spare(table: str, damage_by_tick: Mapping[int, Damage]) -> tuple[int, ...]:
    """Return the failed ticks whose runs have still built and tested a table, which is given by its identity."""
    return tuple(tick_ms for tick_ms, damage in damage_by_tick.items() if table in damage.spared)


def _failed_ticks(finder: OpenTickFinder, ranges: Iterable[Ticks]) -> Iterator[JobTick]:
    """Yield the ticks of some ranges, the newest first. Skip marked failures, which count for all models."""
    for ticks in sorted(ranges, key=attrgetter("last_ms"), reverse=True):
        if ticks.state is TickState.MARKED_FAILED:
            continue
        for tick_ms in finder.timelines.newest(ticks, TICKS_MAX):
            yield ticks.path, tick_ms


def _can_build_models(instance: Instance) -> bool:
    """Return whether an instance does a part of a run's own work.

    A fail or teardown hook does not, nor a task that only groups its items, nor an item that its list no longer has.
    """
    if instance.plan.kind in SIDE_KINDS:
        return False
    return not instance.dropped and not instance.items


def _damage(listing: Listing, results: Sequence[_InstanceResult]) -> Steps[Damage]:
    """Return which tables of a listing the instances of a run have built and tested, and what befell the others."""
    by_step_and_item = {(one.instance.plan.in_job, one.instance.plan.item): one for one in results}

    def letter_of(node: Node | Model) -> str:
        of_instance = by_step_and_item.get((node.instance, node.item))
        return ABSENT if of_instance is None else of_instance.letter_of(node)

    spared = set()
    skipped = set()
    affected = []
    for table, models in listing.of.items():  # several steps or items can build one table
        result = model_result([letter_of(model) for model in models])
        tests = listing.tests.get(table, ())
        undone_tests = [test for test in tests if letter_of(test) not in DONE]
        if result == "built" and not undone_tests:
            spared.add(table)
        else:
            failed_tests = {test.id for test in undone_tests if letter_of(test) in (FAILED, ERROR)}
            name = whole_name(models[0].table, listing.project)
            view = ProblemModelView(id=models[0].id, table=name, result=result, failed_tests=sorted(failed_tests))
            affected.append(view)
        if result == "skipped":
            skipped.add(table)
        yield
    affected.sort(key=urgency)
    return Damage(frozenset(spared), affected, _refresh_advice(listing, results), frozenset(skipped))


def _refresh_advice(listing: Listing, results: Sequence[_InstanceResult]) -> RefreshAdvice | None:
    """Return the first model of a listing whose error in a run advises a full refresh, or None.

    `results` has one entry for each task, step or item of that run.
    """
    errors: dict[str, str] = {}  # by the id of a model
    for of_instance in results:
        if of_instance.outcome is not None:  # None after a success, or if dbt has left no results
            errors.update(of_instance.outcome.advice)
    for model in listing.graph.models:
        if model.id in errors:
            return RefreshAdvice(model, errors[model.id][:ADVICE_MAX])
    return None


def urgency(model: ProblemModelView) -> tuple[bool, bool, bool]:
    """Return the key that sorts models: failed ones first, then those with a failed test, then skipped ones."""
    has_failed = model.result == "failed"
    is_built = model.result == "built"
    return not has_failed, not model.failed_tests, is_built
