"""Which nodes the repair of a failed dbt run builds. If in doubt, it builds all (docs/design/dbt.md)."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

from agent.jobspec.bundle import Bundle
from agent.jobspec.tables import dbt_models
from agent.jobspec.tables.dbt_models import Graph, Model, Node
from agent.rendering.renderer import encrypted_secrets
from agent.runtable.rows.model import Instance, Run
from agent.service.context import Context
from agent.service.file_changes import Comparison
from agent.service.jobs.catalog import Catalog
from agent.service.queries import Queries
from agent.service.tables.listings import Listings
from agent.service.tables.model_results import Outcome, Outcomes, Results
from agent.store.history.listing import RunFilter
from prime._dbt_contract import ABSENT, DONE, ERROR, FAILED, KEPT, RESULTS, SELECT

RUNS_MAX: Final = 50  # P12: since the failed one


class _InDoubt(Exception):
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


def nodes_to_run(old: Graph, new: Graph, state: Callable[[Model | Node], str], touched: Collection[str]) -> set[str]:
    """Return the ids of the nodes of a new listing that a repair runs.

    state: returns the letter of a node in the failed run. touched: the nodes that a selection has run since.
    """
    before = {one.id: one for one in _nodes(old)}
    above = dict[str, list[str]]()
    below = defaultdict[str, list[str]](list)
    for model in new.models:
        above[model.table.lower()] = _inputs(model)
        for table in _inputs(model):
            below[table].append(model.table.lower())

    def is_due(node: Model | Node) -> bool:
        is_same = node.id in before and before[node.id].checksum == node.checksum
        return not is_same or state(node) not in DONE or node.id in touched

    failed = (one for one in old.tests if one.id.startswith("test.") and state(one) in (FAILED, ERROR))
    corrected = _reached((table for test in failed for table in _inputs(test)), above)
    tables = _reached((*corrected, *(one.table.lower() for one in new.models if is_due(one))), below)
    tests = (one.id for one in new.tests if is_due(one) or not tables.isdisjoint(_inputs(one)))
    return {*(one.id for one in new.models if one.table.lower() in tables), *tests}


def _nodes(graph: Graph) -> Sequence[Model | Node]:
    return (*graph.models, *graph.tests)


def _inputs(node: Model | Node) -> list[str]:
    return [table.lower() for table in (*node.reads, *node.after)]


def _reached(starts: Iterable[str], links: Mapping[str, Sequence[str]]) -> set[str]:
    line = [*(found := {*starts})]
    for table in line:  # grows in the loop
        line += (more := {*links.get(table, ())} - found)
        found |= more
    return found


class PartialBuilds:
    """Compares a failed dbt run with its job as it is now, and with what has run since."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._queries = Queries(context)
        self._listings = Listings(context, catalog)
        self._outcomes = Outcomes(context, self._listings)

    async def of(self, run: Run, failed: Instance, old: Bundle, new: Bundle, doubt: str) -> Rebuild:
        """Return what a run of a new bundle builds. Raises BlobError, Refusal, ValueError.

        doubt: a reason to build all, such as another config or a new input; "" = the caller has none.
        """
        try:
            if not doubt:
                return await self._partial(run, failed, old, new)
        except _InDoubt as reason:
            doubt = str(reason)
        return Rebuild(f"builds all {len((await self._listings.of_bundle(new)).of)} models, because {doubt}")

    async def _partial(self, run: Run, failed: Instance, old: Bundle, new: Bundle) -> Rebuild:
        outcome = await self._outcomes.of(run, failed.left)
        if outcome is None or not outcome.results.resumable:
            raise _InDoubt("its run has left no results that a retry could rely on")
        before, now = [(await self._listings.of_bundle(bundle)).graph for bundle in (old, new)]
        if not all(one.checksum for graph in (before, now) for one in graph.models):
            raise _InDoubt("prime cannot compare the files of its project")
        if old.files == new.files and run.repeats and KEPT in outcome.results.states:
            raise _InDoubt("a repair of only some models has failed, and no file has changed since")
        began_ms = min(one.assigned_at_ms for one in failed.current)
        touched = await self._touched(run, began_ms)
        await self._check_files(old, new, {*before.files, *now.files})
        await self._check_secrets(new, began_ms)
        return await asyncio.to_thread(_remainder, failed, before, now, outcome, touched)

    async def _check_files(self, old: Bundle, new: Bundle, of_nodes: Collection[str]) -> None:
        changes = await Comparison(self._catalog.archives).changes(old.files or {}, new.files or {})
        paths = {change.path for change in changes if change.path not in of_nodes}
        paths |= {path for path, _digest in old.assets.items() ^ new.assets.items() if path not in dbt_models.ASSETS}
        if paths:
            raise _InDoubt(f"{min(paths)} has changed")

    async def _check_secrets(self, bundle: Bundle, since_ms: int) -> None:
        """Raise _InDoubt if a secret that the job names is new. It can lead to another database."""
        table = self._context.replica.table
        sealed = encrypted_secrets(table, bundle.project, bundle.namespace).items()
        rows = {name: table.rows.secrets[one[0]] for name, one in sealed if isinstance(one, tuple)}
        if names := sorted(name for name, row in rows.items() if row.updated_at_ms >= since_ms):
            assets = (digest for path, digest in bundle.assets.items() if path not in dbt_models.ASSETS)
            texts = [msgspec.json.encode(bundle.job), *[await self._context.load(digest) for digest in assets]]
            if used := [name for name in names if any(name.encode() in text for text in texts)]:
                raise _InDoubt(f"the secret {used[0]} has changed")

    async def _touched(self, run: Run, since_ms: int) -> set[str]:
        """Return the nodes that selections have run since a time. Raises _InDoubt for any other run."""
        page = await self._queries.page(RunFilter(project=run.project, job=run.job, ended_since_ms=since_ms), RUNS_MAX)
        if len(page.runs) >= RUNS_MAX:
            raise _InDoubt("many other runs have followed")
        touched: set[str] = set()
        if self._context.replica.table.concurrency.active((run.project, run.job)):  # as `kept_instances.py` finds
            raise _InDoubt("another run is under way")
        for other in (one for one in page.runs if one.id != run.id):
            attempts = [each for one in other.instances if one.plan.sensor is None for each in one.attempts]
            if not any((one.finished_at_ms or since_ms) >= since_ms for one in attempts):
                continue
            outcomes = [*filter(None, [await self._outcomes.of(other, one.outputs) for one in attempts])]
            if not (other.final and outcomes) or {*(await self._queries.bundle(other)).overrides} != {SELECT}:
                raise _InDoubt("another run has begun since")
            for outcome in outcomes:
                touched.update(
                    node for node, place in outcome.places.of.items() if outcome.results.states[place] != ABSENT
                )
        return touched


def _remainder(failed: Instance, old: Graph, new: Graph, outcome: Outcome, touched: Collection[str]) -> Rebuild:
    nodes = nodes_to_run(old, new, outcome.state, touched)
    states = "".join(ABSENT if node in nodes else KEPT for node in new.order)
    outputs = {RESULTS: Results(states, resumable=True, host=outcome.results.host)}
    return Rebuild(
        f"builds {sum(one.id in nodes for one in new.models)} of {len(new.models)} models",
        failed,
        msgspec.json.encode(outputs),
    )
