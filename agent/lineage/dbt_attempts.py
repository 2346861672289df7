"""What the start and the end of a dbt attempt mean for the ledger of its job (docs/design/reads.md)."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from functools import cached_property

import msgspec

from agent.jobspec.tables.dbt_models import Incremental, Model, Node
from agent.lineage.corrections import ModelReaders
from agent.lineage.job_keys import path_of
from agent.lineage.ledger import Draft, Work
from agent.lineage.ledger_rows import NAMED_MAX, AttemptKey, Backfill, Correction, Ledger, OpenAttempt, with_correction
from agent.lineage.ledger_sources import DbtJob, News
from agent.lineage.listing import Listing
from agent.lineage.origins import tables_by_cause
from agent.lineage.standing import Standing
from agent.util.dbt_report import Results
from agent.util.time_sets import Periods, union
from prime._dbt_contract import ABSENT, DONE, ERROR, PASSED, WARNED

Builder = tuple[str, str]  # a task or step, and its item


class Orders(msgspec.Struct, frozen=True):
    """What the task does beyond dbt's own work. Models are known by their ids.

    Attributes:
        refresh: the models to build from nothing.
        batches: further batches of microbatch models.
        reloaded: the batches whose days were loaded late or again, so that rows may be gone from their source.
    """

    refresh: list[str]
    batches: dict[str, Periods]
    reloaded: dict[str, Periods]


@dataclass(frozen=True)
class DbtAttempt:
    """An attempt of the task `dbt`. Its methods read no run table, so a thread can call them.

    Attributes:
        job: as it is applied now.
        listing, revision, mode: those of the attempt's run.
        asked, asks_for_old_code, backfill: its configs `PRIME_REFRESH`, `PRIME_OLD_CODE` and `PRIME_DAYS`.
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
    asks_for_old_code: bool
    backfill: Backfill | None
    of_tick: bool
    has_own_config: bool
    succeeded: Collection[Builder]

    @cached_property
    def _models(self) -> dict[str, Model]:
        """The models that it can build, by table."""
        return {table: one for table, models in self.listing.of.items() for one in models if self._is_own(one)}

    def _is_own(self, node: Model | Node) -> bool:
        """Return whether a model or test belongs to the step and item that this attempt runs."""
        return (node.instance, node.item) == self.builder

    def begin(self, stored: Ledger, news: News) -> tuple[Ledger, Orders]:
        """Return the ledger with the start of the attempt, and the orders for its task. It can be repeated.

        The orders name the models to build from nothing, and the further batches of microbatch models. `news` has the
        upstream changes since the ledger was stored.
        """
        draft = self.job.draft(stored)
        news.enter(self.job, draft)
        if stored.attempt(self.key) is None:  # the first call for this attempt
            draft.begin(OpenAttempt(self.key, news.index, news.at_ms), self._models)
            draft.add_time(news.at_ms)  # microbatch models need the batches since their last build
            if self.backfill is not None:
                days = self.job.backfilled(draft, self.backfill)
                draft.add_backfill({table: days[table] for table in days.keys() & self._models.keys()})

        # Compare the code in a copy, so that an edit which is reverted before a build leaves no trace.
        view = self.job.draft(draft.ledger())
        view.compare_code(self._models)
        standing = Standing(self.job, view, self.readers, with_old_code=self.asks_for_old_code)
        refresh = [table for table in self._models if self._refreshes(table, standing)]
        batches = {
            self._models[table].id: days
            for table, days in standing.batches.items()
            if self._builds_lacking_batches(table)
        }
        draft.will_refresh(self.key, refresh)
        orders = Orders([self._models[table].id for table in refresh], batches, self._reloaded(draft))
        return news.ledger(self.job, draft), orders

    def _reloaded(self, draft: Draft) -> dict[str, Periods]:
        """Return by id the batches of its models whose days were loaded late or again."""
        if self.has_own_config:
            return {}
        found = {}
        for table in self._models.keys() & draft.tables.keys() & self.job.listing.flow.microbatch.keys():
            if self.job.listing.flow.is_shared(table):  # a deletion would take the rows of the other steps or items
                continue
            entry = draft.tables[table]
            # A batch that was built from an out-of-date parent has kept that parent's removed rows.
            still_wrong = () if entry.gap is None else entry.gap.days
            if days := union(entry.reloaded, still_wrong):
                found[self._models[table].id] = days
        return found

    def _refreshes(self, table: str, standing: Standing) -> bool:
        """Return whether this attempt builds the table of an incremental model from nothing.

        A manual run refreshes each model that its request names (`asked`). Otherwise the model must be out of date,
        need more than some batches, and permit a refresh. It is then refreshed if a repair names it, or if the job has
        `INCREMENTAL: refresh` and the run does not override the job's config. The latter needs more
        than an advisory gap.
        """
        is_asked = self._models[table].id in self.asked
        is_manual_run = not self.of_tick
        if is_asked and is_manual_run:
            return True
        if is_asked:
            outdated = standing.mendable.get(table)
        elif self.mode is Incremental.REFRESH and not self.has_own_config:
            outdated = standing.binding.get(table)
        else:
            return False
        return outdated is not None and outdated.needs_refresh and outdated.refreshable

    def _builds_lacking_batches(self, table: str) -> bool:
        """Return whether this attempt also builds the older batches that a microbatch model lacks.

        It never does for the model of another step, or if the run overrides the job's config. With `INCREMENTAL: show`,
        it does so only if the request names the model.
        """
        if table not in self._models or self.has_own_config:
            return False
        return self.mode is not Incremental.SHOW or self._models[table].id in self.asked

    def end(self, stored: Ledger, news: News, results: Results | None, *, ran: bool, succeeded: bool) -> Ledger:
        """Return the ledger with the end of the attempt, and with the corrections that it completes.

        Args:
            stored, news: the ledger, and the upstream changes since it was stored.
            results: dbt's result for each model and test, if the task has reported them.
            ran: False = dbt has certainly run no node.
        """
        draft = self.job.draft(stored)
        settled = {}  # the tables that are right again, each with what it had lacked
        rebuilt: Collection[str] = ()  # likewise after old code or an advisory gap
        if results is not None and len(results.states) == len(self.listing.order):  # a result for each node
            work = self._work(results, news.revision)
            settled = draft.end(self.key, work)
            if work.can_fill_gaps:
                rebuilt = draft.origins.settle(work.not_passed)
        elif ran:  # without usable results, dbt may have done any part of its work
            draft.lose(self.key, succeeded=succeeded)
        else:
            draft.end(self.key, Work())  # it has done nothing
        news.enter(self.job, draft)  # after its work, because it may have missed what has changed meanwhile

        by_days = tables_by_cause({table: gap.days for table, gap in settled.items()})
        ledger = news.ledger(self.job, draft)
        for days, tables in by_days.items():
            ledger = with_correction(ledger, self._correction(news, tables, days))
        if others := set(rebuilt).difference(by_days.get((), ())):
            ledger = with_correction(ledger, self._correction(news, others, is_advisory=True))
        return ledger

    def _correction(
        self, news: News, tables: Collection[str], days: Periods = (), *, is_advisory: bool = False
    ) -> Correction:
        """Return the correction of some tables. It is later than the log so far, and so outdates all begun work."""
        readers = [path_of(key) for key in self.readers.of(tables)]
        return Correction(news.index + 1, days, _sorted_unless_many(tables), _sorted_unless_many(readers), is_advisory)

    def _work(self, results: Results, revision: int) -> Work:
        """Return what this attempt has done to each of its tables, from dbt's result for each model and test.

        `results` names these nodes by their position in the listing. A table is built `from_nothing` by its first build
        or by a full refresh. `revision` is the one that the job has now.
        """
        state_by_node = dict(zip(self.listing.order, results.states, strict=True))
        built = {}
        failed = set()
        for table, model in self._models.items():
            if state_by_node[model.id] in (PASSED, WARNED):
                built[table] = model
            elif state_by_node[model.id] == ERROR:
                failed.add(table)

        table_of = {model.id: table for table, model in self._models.items()}
        table_at = {position: table_of[node] for position, node in enumerate(self.listing.order) if node in table_of}
        from_nothing = {table_at[position] for position in results.from_nothing if position in table_at}
        batches = {
            table_at[position]: union(days) for position, days in results.batches.items() if position in table_at
        }
        return Work(
            built=built,
            failed=failed,
            from_nothing=from_nothing,
            batches=batches,
            not_passed=() if self._has_done_all(results) else self._not_passed(state_by_node),
            # With overrides of the config, or with older code, the attempt may have written other rows.
            can_fill_gaps=not self.has_own_config and self.revision == revision,
            old_inputs=set().union(*self.job.old_inputs.values()),
        )

    def _has_done_all(self, results: Results) -> bool:
        """Return whether this attempt has all models of its job, and no model or test is left to run again."""
        return len(self._models) == len(self.listing.graph.models) and set(results.states) <= set(DONE)

    def _not_passed(self, state_by_node: Mapping[str, str]) -> set[str]:
        """Return the tables that the run has not built, or that have a failed or skipped test in this attempt.

        `state_by_node` has the result of each node by its id.
        """

        def is_built(model: Model) -> bool:
            """Return whether this attempt has built its own model, or the step that has another model has succeeded."""
            if self._is_own(model):
                return state_by_node[model.id] in DONE
            return (model.instance, model.item) in self.succeeded

        found = {table for table, models in self.listing.of.items() if not all(map(is_built, models))}
        for table, tests in self.listing.tests.items():
            selected = [test for test in tests if state_by_node[test.id] != ABSENT]
            if any(state_by_node[test.id] not in DONE for test in selected):
                found.add(table)
        return found


def _sorted_unless_many(names: Collection[str]) -> tuple[str, ...] | None:
    """Return the names of tables or jobs for a correction. Beyond NAMED_MAX return None, which stands for all."""
    return tuple(sorted(names)) if len(names) <= NAMED_MAX else None
