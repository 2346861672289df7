"""The results of a dbt job's models and tests in its last runs, with their compiled SQL and their actual columns."""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import Final, NamedTuple

from agent.errors import Refusal
from agent.jobspec.tables.dbt_models import SEED, TABLE, Model, Node
from agent.lineage.listing import Listing
from agent.runtable.rows.model import Run
from agent.service.context import Context
from agent.service.tables import views as v
from agent.service.tables.model_results import Outcome, Outcomes
from agent.store.errors import BlobError, ValueGone
from agent.util import dbt_report
from agent.util.recent import Recent
from agent.util.timestamps import moment
from agent.util.value_file import Column, Header, Held, blob_of
from prime._dbt_contract import ABSENT, DONE, ERROR, FAILED, KEPT, PASSED, SKIPPED, WARNED

log = logging.getLogger(__name__)

RUNS: Final = 50  # the newest ones, of which some may only wait
BUILDS: Final = 30
COLUMNS_KEPT: Final = 500_000  # P12: in memory
_WORST_FIRST: Final = ("failed", "error", "fail", "skipped", "unknown", "warn", "pass", "built")
_OF_MODEL: Final = {**dict.fromkeys(DONE, "built"), ERROR: "failed", FAILED: "failed", SKIPPED: "skipped"}
_OF_TEST: Final = {PASSED: "pass", KEPT: "pass", WARNED: "warn", FAILED: "fail", ERROR: "error", SKIPPED: "skipped"}


def model_result(letters: Sequence[str]) -> str:
    """Return the result of a model: the worst of those of its steps and items."""
    return min((_OF_MODEL.get(letter, "unknown") for letter in letters), key=_WORST_FIRST.index)


class Ended(NamedTuple):
    """An attempt with results."""

    run: Run
    at_ms: int
    outcome: Outcome


class StoredReports:
    """The reader of the reports that attempts have left among the values."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._columns = Recent[tuple[str, dbt_report.Place | None], Mapping[str, tuple[Column, ...]]](COLUMNS_KEPT)

    async def nodes(self, ended: Ended) -> list[dbt_report.Node]:
        """Return the nodes in the report of an attempt. Raises ValueGone, BlobError."""
        run = ended.run
        place = ended.outcome.report
        values = self._context.values
        if values is None or place is None or not place.is_whole:
            raise ValueGone("its attempt has left none")
        origin = run.project, run.namespace, run.job, run.id, run.scheduled_at_ms
        held = Held(dbt_report.value_id(run.id, place.salt), *origin, ended.at_ms, place.size, place.pieces)
        pieces = [piece async for piece in values.content(blob_of(Header(held=held)))]
        return await asyncio.to_thread(dbt_report.decode, b"".join(pieces))

    async def columns(self, ended: Ended) -> Mapping[str, tuple[Column, ...]]:
        """Return the actual columns that an attempt has read, by model."""
        key = ended.run.id, ended.outcome.report
        if (found := self._columns.get(key)) is not None:
            return found
        try:
            found = {one.id: one.columns for one in await self.nodes(ended) if one.columns}
        except ValueGone:
            found = {}
        except BlobError as error:
            log.debug("the columns of models are not available", extra={"run": ended.run.id, "error": str(error)})
            return {}
        return self._columns.put(key, found, min(COLUMNS_KEPT, 10 + sum(map(len, found.values()))))


class History:
    """The last runs of a job, for one request. It reads only the outputs that it needs. Tables are identities."""

    def __init__(self, listing: Listing, runs: Sequence[Run], outcomes: Outcomes, reports: StoredReports) -> None:
        self._listing = listing
        self._outcomes = outcomes
        self._reports = reports
        self._attempts = defaultdict[tuple[str, str], list[tuple[int, Run, str]]](list)  # by builder, the newest first
        self._read: dict[tuple[str, str], Outcome | None] = {}
        self._columns: dict[tuple[str, int], Mapping[str, tuple[Column, ...]]] = {}
        for run in runs:
            for one in run.instances:  # an attempt without outputs of its own has those of the one before
                ends = {each.outputs: each.finished_at_ms or 0 for each in reversed(one.attempts) if each.outputs}
                self._attempts[one.plan.in_job, one.plan.item] += ((at_ms, run, blob) for blob, at_ms in ends.items())
        for attempts in self._attempts.values():
            attempts.sort(key=lambda attempt: -attempt[0])

    async def _ended(self, at_ms: int, run: Run, outputs: str) -> Ended | None:
        if (run.id, outputs) not in self._read:
            self._read[run.id, outputs] = await self._outcomes.of(run, outputs)
        return Ended(run, at_ms, outcome) if (outcome := self._read[run.id, outputs]) else None

    async def _newest(self, node: Node | Model, counts: Callable[[str], bool] = bool) -> Ended | None:
        """Return the newest attempt that has run or skipped a node. counts: whether a letter is wanted."""
        for attempt in self._attempts[node.instance, node.item]:
            if (ended := await self._ended(*attempt)) is None:
                continue
            if ended.outcome.has_met(node) and counts(ended.outcome.state(node)):
                return ended
        return None

    async def _state(self, node: Node | Model) -> str:
        return ended.outcome.state(node) if (ended := await self._newest(node)) else ABSENT

    async def result(self, table: str) -> str:
        """Return the result of a table's model."""
        return model_result([await self._state(model) for model in self._listing.of[table]])

    async def rows(self, table: str) -> int | None:
        """Return the rows of the last build of a table, summed over items. Of steps, the last one counts."""
        built = [(one, await self._newest(one, DONE.__contains__)) for one in self._listing.of[table]]
        last = max(built, key=lambda one: one[1].at_ms if one[1] else 0)[0].instance
        rows = [ended.outcome.numbers(one)[1] if ended else None for one, ended in built if one.instance == last]
        return None if None in rows else sum(filter(None, rows))

    def kind(self, table: str) -> str | None:
        """Return how the model of a table is materialized; None if 0.24.0 or earlier has listed it."""
        return self._listing.of[table][0].kind or None

    async def total_rows(self, table: str) -> int | None:
        """Return the size of a table after its last build, if that has counted it or has written all its rows."""
        builds = [(one, await self._newest(one, DONE.__contains__)) for one in self._listing.of[table]]
        model, ended = max(builds, key=lambda build: build[1].at_ms if build[1] else 0)
        if ended is None:
            return None
        if model.kind in (TABLE, SEED):
            _seconds, rows = ended.outcome.numbers(model)
            return rows
        return ended.outcome.results.total_rows.get(ended.outcome.places.of[model.id])

    async def columns(self, table: str) -> tuple[Column, ...]:
        """Return the actual columns of a table after its last build; none without `TABLE_STATS`."""
        if (ended := await self._newest(model := self._listing.of[table][-1], DONE.__contains__)) is None:
            return ()
        if (key := (ended.run.id, ended.at_ms)) not in self._columns:
            self._columns[key] = await self._reports.columns(ended)
        return self._columns[key].get(model.id, ())

    async def view(self, table: str, job: str) -> v.ModelView:
        """Return the model of a table with its tests, the worst first, and its last builds."""
        found = [await self._test(one) for one in self._listing.tests.get(table, ())]
        tests: dict[str, v.ModelTestView] = {}
        for test in sorted(found, key=lambda one: (_WORST_FIRST.index(one.result), one.id)):
            tests.setdefault(test.id, test)
        builds = [build for one in self._listing.of[table] async for build in self._builds(one)]
        return v.ModelView(
            id=self._listing.of[table][0].id,
            job=job,
            result=await self.result(table),
            failed_tests=[one.id for one in tests.values() if one.result in ("fail", "error")],
            tests=[*tests.values()],
            builds=sorted(builds, key=lambda build: build.finished_at, reverse=True)[:BUILDS],
        )

    async def _test(self, test: Node) -> v.ModelTestView:
        if (ended := await self._newest(test)) is None:
            return v.ModelTestView(id=test.id, result="unknown", failures=None)
        result = _OF_TEST.get(ended.outcome.state(test), "unknown")
        failures = ended.outcome.results.failures.get(ended.outcome.places.of[test.id], 0 if result == "pass" else None)
        return v.ModelTestView(id=test.id, result=result, failures=failures)

    async def _builds(self, model: Model) -> AsyncIterator[v.ModelBuildView]:
        for attempt in self._attempts[model.instance, model.item]:
            if (ended := await self._ended(*attempt)) is not None and ended.outcome.has_met(model):
                seconds, rows = ended.outcome.numbers(model)
                result = model_result([ended.outcome.state(model)])
                at = moment(ended.at_ms)
                yield v.ModelBuildView(run=ended.run.id, finished_at=at, result=result, seconds=seconds, rows=rows)

    async def sql(self, nodes: Sequence[Node | Model]) -> v.TableSqlView:
        """Return the newest compiled SQL of a node. A failed step or item comes first. Raises Refusal("no_sql")."""
        found = [(one, ended) for one in nodes if (ended := await self._newest(one, SKIPPED.__ne__))]
        if not found:
            raise Refusal("no_sql", f"none of the last {RUNS} runs has run {nodes[0].id}; run its job", 404)
        node, ended = max(found, key=lambda one: (one[1].outcome.state(one[0]) not in DONE, one[1].at_ms))
        lack = f"the run {ended.run.id} has no compiled SQL of {node.id}"
        try:
            stored = next((one for one in await self._reports.nodes(ended) if one.id == node.id and one.sql), None)
        except ValueGone as error:
            raise Refusal("no_sql", f"{lack}: {error}", 404) from error
        if stored is None:
            why = "seeds, unit tests, passed tests and nodes that dbt could not compile have none"
            raise Refusal("no_sql", f"{lack}; {why}", 404)
        return v.TableSqlView(sql=stored.sql, run=ended.run.id, cut=stored.cut)
