"""What the start and the end of a dbt attempt mean for the ledger of its job (docs/design/ledger.md)."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from functools import cached_property

import msgspec

from agent.jobspec.tables.dbt_models import Incremental, Model, Node
from agent.lineage import periods
from agent.lineage.corrections import ModelReaders
from agent.lineage.ledger import Work
from agent.lineage.ledger_rows import NAMED_MAX, AttemptKey, Backfill, Correction, Ledger, OpenAttempt, with_correction
from agent.lineage.ledger_sources import DbtJob, News
from agent.lineage.listing import Listing
from agent.lineage.periods import Periods
from agent.lineage.standing import Standing
from agent.util.dbt_report import Results
from prime._dbt_contract import ABSENT, DONE, ERROR, PASSED, WARNED

Builder = tuple[str, str]  # a task or step, and its item


class Orders(msgspec.Struct, frozen=True):
    """What the task does beyond dbt's own work: the models to refresh, and further batches. Both by id."""

    refresh: list[str]
    batches: dict[str, Periods]


@dataclass(frozen=True)
class DbtAttempt:
    """An attempt of the task `dbt`. Its methods read no run table, so a thread can call them.

    Attributes:
        job: as it is applied now.
        listing, revision, mode: those of the attempt's run.
        asked, backfill: its configs `PRIME_REFRESH` and `PRIME_DAYS`.
        of_tick: False = it is a manual run, which also refreshes the models of `asked` that are up to date.
        has_own_config: it may write other tables or rows than the job does, so it mends nothing.
        succeeded: the other steps and items of its run that have succeeded.
    """

    key: AttemptKey
    builder: Builder
    job: DbtJob
    readers: ModelReaders
    listing: Listing
    revision: int
    mode: Incremental
    asked: Collection[str]
    backfill: Backfill | None
    of_tick: bool
    has_own_config: bool
    succeeded: Collection[Builder]

    @cached_property
    def _models(self) -> dict[str, Model]:
        """The models that it can build, by table."""
        return {table: one for table, models in self.listing.of.items() for one in models if self._is_own(one)}

    def _is_own(self, node: Model | Node) -> bool:
        return (node.instance, node.item) == self.builder

    def begin(self, stored: Ledger, news: News) -> tuple[Ledger, Orders]:
        """Return the ledger with the start of the attempt, and the orders for its task. It can be repeated."""
        draft = self.job.draft(stored)
        news.enter(self.job, draft)
        if stored.attempt(self.key) is None:
            draft.begin(OpenAttempt(self.key, news.index, news.at_ms), self._models)
            draft.add_time(news.at_ms)
            if self.backfill is not None:
                days = self.job.backfilled(draft, self.backfill)
                draft.add_backfill({table: days[table] for table in days.keys() & self._models.keys()})

        view = self.job.draft(draft.ledger())
        view.compare_code(self._models)
        standing = Standing(self.job, view, self.readers)
        refresh = [table for table in self._models if self._refreshes(table, standing)]
        batches = {self._models[table].id: days for table, days in standing.batches.items() if self._adds_to(table)}
        draft.will_refresh(self.key, refresh)
        return news.ledger(self.job, draft), Orders([self._models[table].id for table in refresh], batches)

    def _refreshes(self, table: str, standing: Standing) -> bool:
        is_asked = self._models[table].id in self.asked
        if is_asked and not self.of_tick:
            return True
        outdated = standing.outdated.get(table)
        if outdated is None or not (outdated.needs_refresh and outdated.refreshable):
            return False
        return is_asked or (self.mode is Incremental.REFRESH and not self.has_own_config)

    def _adds_to(self, table: str) -> bool:
        """Return whether it builds the batches that a microbatch model needs."""
        if table not in self._models or self.has_own_config:
            return False
        return self.mode is not Incremental.SHOW or self._models[table].id in self.asked

    def end(self, stored: Ledger, news: News, results: Results | None, *, ran: bool, succeeded: bool) -> Ledger:
        """Return the ledger with the end of the attempt, and with the corrections that it completes.

        Args:
            results: its output of this name, if it has one.
            ran: False = dbt has certainly run no node.
        """
        draft = self.job.draft(stored)
        settled = {}
        if results is not None and len(results.states) == len(self.listing.order):
            settled = draft.end(self.key, self._work(results, news.revision))
        elif ran:
            draft.lose(self.key, succeeded=succeeded)
        else:
            draft.end(self.key, Work())
        news.enter(self.job, draft)  # after its work, because it may have missed what has changed meanwhile

        by_days: dict[Periods, list[str]] = {}
        for table, gap in settled.items():
            by_days.setdefault(gap.days, []).append(table)
        ledger = news.ledger(self.job, draft)
        for days, tables in by_days.items():
            readers = ["/".join(key) for key in self.readers.of(tables)]
            ledger = with_correction(ledger, Correction(news.index + 1, days, _named(tables), _named(readers)))
        return ledger

    def _work(self, results: Results, revision: int) -> Work:
        letters = dict(zip(self.listing.order, results.states, strict=True))
        table_of = {model.id: table for table, model in self._models.items()}
        tables = {place: table_of[node] for place, node in enumerate(self.listing.order) if node in table_of}
        return Work(
            built={table: one for table, one in self._models.items() if letters[one.id] in (PASSED, WARNED)},
            failed={table for table, one in self._models.items() if letters[one.id] == ERROR},
            from_nothing={tables[place] for place in tables.keys() & results.from_nothing},
            batches={tables[place]: periods.union(results.batches[place]) for place in tables.keys() & results.batches},
            undone=() if self._has_done_all(results) else self._undone(letters),
            counts=not self.has_own_config and self.revision == revision,
        )

    def _has_done_all(self, results: Results) -> bool:
        return len(self._models) == len(self.listing.graph.models) and set(results.states) <= set(DONE)

    def _undone(self, letters: Mapping[str, str]) -> set[str]:
        """Return the tables that the run has not built, or that have a failed or skipped test in this attempt."""

        def is_built(model: Model) -> bool:
            if self._is_own(model):
                return letters[model.id] in DONE
            return (model.instance, model.item) in self.succeeded

        found = {table for table, models in self.listing.of.items() if not all(map(is_built, models))}
        for table, tests in self.listing.tests.items():
            if any(letters[test.id] not in DONE + ABSENT for test in tests):
                found.add(table)
        return found


def _named(names: Collection[str]) -> tuple[str, ...] | None:
    return tuple(sorted(names)) if len(names) <= NAMED_MAX else None
