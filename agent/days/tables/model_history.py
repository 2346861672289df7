"""The results of a dbt job's models and tests in its last runs, with their compiled SQL and their actual columns.

A *node* is a model or a test. An attempt reports one *letter* for each node, such as PASSED or SKIPPED.
"""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import AsyncIterator, Container, Iterator, Mapping, Sequence
from operator import attrgetter
from typing import Final, NamedTuple

from agent.days.tables import views as v
from agent.days.tables.model_results import Outcome, Outcomes
from agent.errors import Refusal
from agent.jobspec.tables.dbt_models import SEED, TABLE, Model, Node
from agent.lineage.listing import Listing
from agent.runtable.rows.model import Instance, Run
from agent.service.context import Context
from agent.store.errors import BlobError, ValueGone
from agent.util import dbt_report
from agent.util.recent import Recent
from agent.util.timestamps import moment
from agent.util.value_file import Column, Header, Held, blob_of
from prime._dbt_contract import ABSENT, DONE, ERROR, FAILED, KEPT, PASSED, SKIPPED, WARNED

log = logging.getLogger("agent.service.tables.model_history")

RUNS: Final = 50  # the newest ones, of which some may only wait
BUILDS: Final = 30
COLUMNS_KEPT: Final = 500_000  # P12: in memory
_WORST_FIRST: Final = ("failed", "error", "fail", "skipped", "unknown", "warn", "pass", "built")
_RESULT_OF_MODEL: Final = {
    PASSED: "built",
    WARNED: "built",
    KEPT: "built",
    ERROR: "failed",
    FAILED: "failed",
    SKIPPED: "skipped",
}
_RESULT_OF_TEST: Final = {
    PASSED: "pass",
    KEPT: "pass",
    WARNED: "warn",
    FAILED: "fail",
    ERROR: "error",
    SKIPPED: "skipped",
}

_ColumnsByModel = Mapping[str, tuple[Column, ...]]


def model_result(letters: Sequence[str]) -> str:
    """Return the result of a model in words, from its letter in each step or item that builds it. The worst counts."""
    results = [_RESULT_OF_MODEL.get(letter, "unknown") for letter in letters]
    return min(results, key=_WORST_FIRST.index)


class _Attempt(NamedTuple):
    """An attempt that has ended at a time and left outputs. `outputs` is their hash."""

    at_ms: int
    run: Run
    outputs: str


class Ended(NamedTuple):
    """An attempt whose outputs have dbt's results."""

    run: Run
    at_ms: int
    outcome: Outcome


class _Build(NamedTuple):
    """A model, and the newest attempt that has built it. That is None if none of the last runs has."""

    model: Model
    ended: Ended | None

    @property
    def at_ms(self) -> int:
        """When the attempt ended; 0 without one."""
        return 0 if self.ended is None else self.ended.at_ms


class StoredReports:
    """The reader of *reports*: the files with compiled SQL and actual columns that attempts store like values."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._columns = Recent[tuple[str, dbt_report.Place | None], _ColumnsByModel](COLUMNS_KEPT)

    async def nodes(self, ended: Ended) -> list[dbt_report.Node]:
        """Return the nodes in the report of an attempt. Raises ValueGone, BlobError."""
        values = self._context.values
        place = ended.outcome.report
        if values is None or place is None or not place.is_whole:
            raise ValueGone("the attempt did not store a dbt report")
        reference = blob_of(Header(held=_as_value(ended, place)))
        pieces = [piece async for piece in values.content(reference)]
        return await asyncio.to_thread(dbt_report.decode, b"".join(pieces))

    async def columns(self, ended: Ended) -> _ColumnsByModel:
        """Return by the id of a model the columns that an attempt has found in the database."""
        report_id = (ended.run.id, ended.outcome.report)
        known = self._columns.get(report_id)
        if known is not None:
            return known
        try:
            nodes = await self.nodes(ended)
        except ValueGone:  # it does not come back, so the empty result is kept
            nodes = []
        except BlobError as error:
            log.debug("the columns of models are not available", extra={"run": ended.run.id, "error": str(error)})
            return {}
        by_model = {node.id: node.columns for node in nodes if node.columns}
        column_count = sum(len(columns) for columns in by_model.values())
        return self._columns.put(report_id, by_model, weight=min(COLUMNS_KEPT, 10 + column_count))


def _as_value(ended: Ended, place: dbt_report.Place) -> Held:
    """Return the description by which the store of values finds the report of an attempt."""
    run = ended.run
    return Held(
        id=dbt_report.value_id(run.id, place.salt),
        project=run.project,
        namespace=run.namespace,
        job=run.job,
        run=run.id,
        tick_ms=run.scheduled_at_ms,
        at_ms=ended.at_ms,
        size=place.size,
        pieces=place.pieces,
    )


class History:
    """The last runs of a dbt job, for one request. It reads only the outputs that it needs.

    Tables are given by their identities. `listing.of[table]` has a model for each step or item that builds the table.
    """

    def __init__(self, listing: Listing, runs: Sequence[Run], outcomes: Outcomes, reports: StoredReports) -> None:
        self._listing = listing
        self._outcomes = outcomes
        self._reports = reports
        self._read_outcomes: dict[tuple[str, str], Outcome | None] = {}  # by run and outputs
        self._read_columns: dict[tuple[str, int], _ColumnsByModel] = {}  # by run and the end of the attempt
        self._attempts: defaultdict[tuple[str, str], list[_Attempt]] = defaultdict(list)  # by step and item
        for run in runs:
            for instance in run.instances:
                step_and_item = (instance.plan.in_job, instance.plan.item)
                self._attempts[step_and_item] += _attempts_with_outputs(run, instance)
        for attempts in self._attempts.values():
            attempts.sort(key=attrgetter("at_ms"), reverse=True)

    # -- the attempts of a node --------------------------------------------------------------------------------------

    async def _attempts_with(self, node: Node | Model) -> AsyncIterator[Ended]:
        """Yield the attempts whose results show that they have run or skipped a node, the newest first."""
        for attempt in self._attempts[node.instance, node.item]:
            outputs_id = (attempt.run.id, attempt.outputs)
            if outputs_id not in self._read_outcomes:
                self._read_outcomes[outputs_id] = await self._outcomes.of(attempt.run, attempt.outputs)
            outcome = self._read_outcomes[outputs_id]
            if outcome is not None and outcome.has_met(node):
                yield Ended(attempt.run, attempt.at_ms, outcome)

    async def _newest(
        self, node: Node | Model, *, only: Container[str] | None = None, never: Container[str] = ()
    ) -> Ended | None:
        """Return the newest attempt that has run or skipped a node, or None.

        Args:
            only: the letters of which the node must have one. None = any.
            never: the letters that it must not have.
        """
        async for ended in self._attempts_with(node):
            letter = ended.outcome.state(node)
            is_wanted = only is None or letter in only
            if is_wanted and letter not in never:
                return ended
        return None

    async def _last_builds(self, table: str) -> list[_Build]:
        """Return the last successful build of a table by each of its steps and items."""
        models = self._listing.of[table]
        return [_Build(model, await self._newest(model, only=DONE)) for model in models]

    # -- one table ---------------------------------------------------------------------------------------------------

    async def result(self, table: str) -> str:
        """Return the newest result of a table's model: `built`, `failed`, `skipped` or `unknown`."""
        letters = []
        for model in self._listing.of[table]:
            ended = await self._newest(model)
            letters.append(ABSENT if ended is None else ended.outcome.state(model))
        return model_result(letters)

    async def rows(self, table: str) -> int | None:
        """Return how many rows the last build of a table has written, or None if that is not known.

        If several steps build the table, the one that ended last counts. The rows of its items are added up.
        """
        builds = await self._last_builds(table)
        last_step = max(builds, key=attrgetter("at_ms")).model.instance
        total = 0
        for model, ended in builds:
            if model.instance != last_step:
                continue
            rows = None if ended is None else ended.outcome.rows(model)
            if rows is None:
                return None
            total += rows
        return total

    def kind(self, table: str) -> str | None:
        """Return how the model of a table is materialized; None if 0.24.0 or earlier has listed it."""
        model = self._listing.of[table][0]
        return model.kind or None

    async def total_rows(self, table: str) -> int | None:
        """Return the size of a table after its last build, if that has counted it or has written all its rows."""
        builds = await self._last_builds(table)
        model, ended = max(builds, key=attrgetter("at_ms"))
        if ended is None:
            return None
        writes_all_rows = model.kind in (TABLE, SEED)
        if writes_all_rows:
            return ended.outcome.rows(model)
        return ended.outcome.counted_rows(model)

    async def columns(self, table: str) -> tuple[Column, ...]:
        """Return the actual columns of a table after its last build. Only a job with `TABLE_STATS` reports them."""
        model = self._listing.of[table][-1]
        ended = await self._newest(model, only=DONE)
        if ended is None:
            return ()
        attempt_id = (ended.run.id, ended.at_ms)
        if attempt_id not in self._read_columns:
            self._read_columns[attempt_id] = await self._reports.columns(ended)
        return self._read_columns[attempt_id].get(model.id, ())

    async def view(self, table: str, path: str) -> v.ModelView:
        """Return the model by which the job `path` builds a table, with its tests and its last builds."""
        models = self._listing.of[table]
        tests = await self._tests(table)
        builds = []
        for model in models:
            builds += await self._builds(model)
        builds.sort(key=attrgetter("finished_at"), reverse=True)
        return v.ModelView(
            id=models[0].id,
            job=path,
            result=await self.result(table),
            failed_tests=[test.id for test in tests if test.result in ("fail", "error")],
            tests=tests,
            builds=builds[:BUILDS],
        )

    async def _tests(self, table: str) -> list[v.ModelTestView]:
        """Return the tests of a table, the worst first. Of a test that several items run, the worst result counts."""
        results = [await self._test(test) for test in self._listing.tests.get(table, ())]
        results.sort(key=lambda test: (_WORST_FIRST.index(test.result), test.id))
        by_id: dict[str, v.ModelTestView] = {}
        for test in results:
            by_id.setdefault(test.id, test)
        return list(by_id.values())

    async def _test(self, test: Node) -> v.ModelTestView:
        """Return the newest result of a test, with the number of wrong rows that it has found."""
        ended = await self._newest(test)
        if ended is None:
            return v.ModelTestView(id=test.id, result="unknown", failures=None)
        result = _RESULT_OF_TEST.get(ended.outcome.state(test), "unknown")
        failures = ended.outcome.failures(test)
        if failures is None and result == "pass":
            failures = 0
        return v.ModelTestView(id=test.id, result=result, failures=failures)

    async def _builds(self, model: Model) -> list[v.ModelBuildView]:
        """Return each attempt that has run or skipped a model, the newest first."""
        return [
            v.ModelBuildView(
                run=ended.run.id,
                finished_at=moment(ended.at_ms),
                result=model_result([ended.outcome.state(model)]),
                seconds=ended.outcome.seconds(model),
                rows=ended.outcome.rows(model),
            )
            async for ended in self._attempts_with(model)
        ]

    # -- compiled SQL ------------------------------------------------------------------------------------------------

    async def sql(self, nodes: Sequence[Node | Model]) -> v.TableSqlView:
        """Return the compiled SQL of one model or test. Raises Refusal("no_sql").

        `nodes` has it once for each step or item that selects it.
        """
        chosen = await self._attempt_to_show(nodes)
        if chosen is None:
            raise Refusal("no_sql", f"none of the last {RUNS} runs executed {nodes[0].id}; run its job", 404)
        node, ended = chosen
        lack = f"run {ended.run.id} has no compiled SQL for {node.id}"
        try:
            reported = await self._reports.nodes(ended)
        except ValueGone as error:
            raise Refusal("no_sql", f"{lack}: {error}", 404) from error
        for stored in reported:
            if stored.id == node.id and stored.sql:
                return v.TableSqlView(sql=stored.sql, run=ended.run.id, cut=stored.cut)
        why = "seeds, unit tests, passed tests and nodes that dbt could not compile have none"
        raise Refusal("no_sql", f"{lack}; {why}", 404)

    async def _attempt_to_show(self, nodes: Sequence[Node | Model]) -> tuple[Node | Model, Ended] | None:
        """Return one of some nodes with the last attempt that ran it: a failed one first, and else the newest."""
        candidates = []
        for node in nodes:
            ended = await self._newest(node, never=SKIPPED)
            if ended is not None:
                candidates.append((node, ended))
        return max(candidates, key=_failed_then_newest, default=None)


def _failed_then_newest(candidate: tuple[Node | Model, Ended]) -> tuple[bool, int]:
    """Return a key that is highest for a node that has failed in its attempt, and then for the newest attempt."""
    node, ended = candidate
    has_failed = ended.outcome.state(node) not in DONE
    return has_failed, ended.at_ms


def _attempts_with_outputs(run: Run, instance: Instance) -> Iterator[_Attempt]:
    """Yield the attempts of an instance that have left outputs of their own.

    An attempt that writes none has those of the one before. So each hash counts once, with its earliest attempt.
    """
    end_by_outputs = {}
    for attempt in reversed(instance.attempts):
        if attempt.outputs:
            end_by_outputs[attempt.outputs] = attempt.finished_at_ms or 0
    for outputs, at_ms in end_by_outputs.items():
        yield _Attempt(at_ms, run, outputs)
