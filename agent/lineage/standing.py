"""Which models of a dbt job are out of date now, and what mends each (docs/design/reads.md)."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property
from typing import NamedTuple

from agent.jobspec.tables import dbt_models
from agent.jobspec.tables.dbt_models import Incremental, Model
from agent.lineage.corrections import ModelReaders
from agent.lineage.ledger import Draft
from agent.lineage.ledger_rows import Backfill, OutdatedCause, joined, weightier
from agent.lineage.ledger_sources import DbtJob
from agent.lineage.native_refresh import NativeRefresh, native_refresh
from agent.migrations.old_repairs import with_old_repairs
from agent.runtable.indexes.dependencies import JobKey
from agent.util.time_sets import Periods, union


class Outdated(NamedTuple):
    """A model that is out of date.

    Attributes:
        days: the event times that it may lack; () = all.
        needs_refresh: False = its batches suffice, or it is mended and only nodes below it are not done.
        protected: the table that prime must not refresh, and that keeps it out of date: its own or one above.
        is_advisory: it has an advisory gap, which only `--full-refresh` mends.
    """

    model: Model
    cause: OutdatedCause
    days: Periods
    needs_refresh: bool
    protected: str = ""
    is_advisory: bool = False

    @property
    def refreshable(self) -> bool:
        """Whether `--full-refresh` mends it."""
        return not self.protected


class Standing:
    """The view of a ledger into which all news are entered. Tables are known by their identity.

    Args:
        with_old_code: the models with old code count as out of date, as for `repair --old-code`.

    Attributes:
        mode: the config `INCREMENTAL`.
        outdated: by table, in the order of the listing.
        binding: the same without advisory gaps. Only these hold back readers, and are refreshed unasked.
    """

    def __init__(self, job: DbtJob, draft: Draft, readers: ModelReaders, *, with_old_code: bool = False) -> None:
        self.job = job
        self.mode = dbt_models.mode_of_job(with_old_repairs(job.reader.own.bundle.job), job.listing.graph)
        self._flow = job.listing.flow
        self._draft = draft
        self._readers = readers
        self.binding = self._binding()
        self.outdated = self._with_advisory_gaps(with_old_code=with_old_code)

    def model(self, table: str) -> Model:
        """Return the model of a table that keeps its rows or its query."""
        return self._flow.keeping[table]

    @cached_property
    def old_code(self) -> list[str]:
        """The tables with old code, in the order of the listing."""
        return self._draft.with_old_code()

    @property
    def awaits_build(self) -> bool:
        """Whether a view or a plain table above an incremental model, also of another job, has yet to get new code."""
        return bool(self._draft.origins.awaiting_build())

    @cached_property
    def mendable(self) -> dict[str, Outdated]:
        """The models that `--full-refresh` mends, each with what it mends of them."""
        binding = {table: one for table, one in self.binding.items() if one.refreshable}
        return binding | {table: one for table, one in self.outdated.items() if one.refreshable}

    @cached_property
    def native_refresh(self) -> NativeRefresh:
        """The run that rebuilds the out-of-date models on dbt 2."""
        ledger = self._draft.ledger()
        unbuilt = {*ledger.unread, *ledger.origins.unread, *self._draft.origins.awaiting_build()}
        return native_refresh(self.job.key, self.job.listing, self.outdated, unbuilt)

    def readers(self, tables: Iterable[str]) -> list[JobKey]:
        """Return the jobs that read some models, or a table below them."""
        return self._readers.of(tables)

    def read_by(self, readers: Iterable[JobKey]) -> set[str]:
        """Return the tables whose data reaches some of these jobs."""
        return self._readers.read_by(readers)

    def backfilled(self, backfill: Backfill) -> dict[str, Periods]:
        """Return by table the batches that microbatch models must build for the days of a backfill."""
        return self.job.backfilled(self._draft, backfill)

    @cached_property
    def affected(self) -> set[str]:
        """The out-of-date tables, with all below them."""
        return self._flow.below(self.outdated)

    @cached_property
    def batches(self) -> dict[str, Periods]:
        """The batches that microbatch models still need.

        These are the batches for a model's next build (`days`), and those that earlier builds have missed (`gap`).
        """
        found = {}
        for table in self._flow.microbatch:
            entry = self._draft.tables.get(table)
            if entry is None:
                continue
            missed = () if entry.gap is None else entry.gap.days
            if days := union(entry.days, missed):
                found[table] = days
        return found

    def reloaded(self, table: str) -> Periods:
        """Return the batches that a microbatch model needs because their days were loaded late or again."""
        entry = self._draft.tables.get(table)
        return () if entry is None else entry.reloaded

    @property
    def refresh_ids(self) -> list[str]:
        """The ids of the models that `repair --full-refresh` asks the dbt task to mend.

        These are the out-of-date models, and the microbatch models that need batches, as far as prime may refresh them.
        """
        tables = set(self.mendable)
        tables.update(filter(self._flow.may_refresh, self.batches))
        return sorted({self.model(table).id for table in tables})

    def _with_advisory_gaps(self, *, with_old_code: bool) -> dict[str, Outdated]:
        """Return `binding` with the advisory gaps. Each of these is for all days."""
        origins = self._draft.origins
        lacking = origins.gaps
        mended = dict(origins.mended)
        if with_old_code:
            lacking = dict.fromkeys(origins.with_old_code(), OutdatedCause.OLD_CODE) | lacking
        else:
            mended = {table: cause for table, cause in mended.items() if cause is not OutdatedCause.OLD_CODE}
        causes = mended | lacking
        if not causes:
            return self.binding
        found = {}
        for table, model in self._flow.keeping.items():
            binding = self.binding.get(table)
            if table in causes:
                cause = weightier(None if binding is None else binding.cause, causes[table])
                needs_refresh = table in lacking or (binding is not None and binding.needs_refresh)
                found[table] = Outdated(model, cause, (), needs_refresh, is_advisory=True)
            elif binding is not None:
                found[table] = binding._replace(protected="")
        self._note_protected(found)
        return found

    def _binding(self) -> dict[str, Outdated]:
        """Return the incremental models that are out of date, by table, apart from advisory gaps.

        A model is out of date while it lacks data (`gap`). After a build has `mended` it, it still counts until the
        models and tests below it are done.
        """
        found = {}
        for table, model in self._flow.incremental.items():
            entry = self._draft.tables.get(table)
            if entry is None:  # a model that is new to the ledger counts as right
                continue
            gap = joined(entry.gap, entry.mended)
            if gap is not None and gap.cause is not None:  # without a cause, an ordinary build takes the data
                lacks_data = entry.gap is not None  # else it is mended, and waits only for the nodes below it
                lacks_known_days = entry.gap is not None and bool(entry.gap.days)
                batches_suffice = lacks_known_days and table in self._flow.microbatch
                needs_refresh = lacks_data and not batches_suffice
                found[table] = Outdated(model, gap.cause, gap.days, needs_refresh)
        self._note_protected(found)
        return found

    def _note_protected(self, found: dict[str, Outdated]) -> None:
        """Note in each out-of-date model the topmost table that keeps it so, because prime must not refresh that.

        In `events -> sessions`, both are out of date and `events` has `full_refresh: false`. A refresh of `sessions`
        would read the same wrong rows, so both get `events` as `protected`.
        """
        protected = {table for table, one in found.items() if self._is_protected(table, one)}
        topmost = protected - self._flow.strictly_below(protected)
        for top in (*sorted(topmost), *sorted(protected)):  # in a circle, no table is the topmost
            if found[top].refreshable:  # no protected table above it has been handled yet
                for table in self._flow.below([top]) & found.keys():
                    found[table] = found[table]._replace(protected=top)

    def _is_protected(self, table: str, outdated: Outdated) -> bool:
        """Return whether a model needs work that prime must not do.

        That is a model which still lacks data, and which prime may not refresh, as with `full_refresh: false`. If it
        lacks only batches, prime builds these, except with `INCREMENTAL: show`. On dbt 2, prime does neither.
        """
        if outdated.model.dbt2:
            return True
        if self._flow.may_refresh(table):
            return False
        entry = self._draft.tables.get(table)
        lacks_data = entry is not None and entry.gap is not None
        return outdated.needs_refresh or (lacks_data and self.mode is Incremental.SHOW)
