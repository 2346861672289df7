"""The part of a ledger that never causes work unasked: old code, and advisory gaps (docs/design/reads.md).

A model has *old code* if a macro or a parent model has changed since its last full build. That is no problem. A model
with an *advisory gap* is listed as out of date, but holds back no reader, and only `--full-refresh` rebuilds it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from typing import Final

from agent.jobspec.tables.dbt_models import Model
from agent.lineage.ledger_rows import Origins, OutdatedCause, weightier
from agent.lineage.model_flow import Flow

_MIXED: Final = "mixed"  # in place of an ancestry: no single version of the project gives the table's rows
_UNKNOWN: Final = ""  # in place of a hash that a listing of 0.25.0 lacks


class OriginsDraft:
    """The `Origins` of a ledger while they are being changed. The stored ones stay as they are.

    Args:
        flow: the models of the job as it is applied.
        entered: the incremental tables that the rest of the ledger knows.
    """

    def __init__(self, stored: Origins, flow: Flow, entered: Iterable[str]) -> None:
        """Copy the stored origins, without those of tables that the job no longer has."""
        self._flow = flow
        self._sql = dict.fromkeys(entered, _UNKNOWN)
        self._sql |= {table: sql for table, sql in stored.sql.items() if table in flow.keeping}
        self._ancestry = {table: known for table, known in stored.ancestry.items() if table in flow.ancestries}
        # An apply notes a table before it becomes incremental, so a gap can wait for that.
        self._gaps = {table: cause for table, cause in stored.gaps.items() if flow.builds(table)}
        self._mended = {table: cause for table, cause in stored.mended.items() if table in flow.keeping}
        self._unread = {table: cause for table, cause in stored.unread.items() if table in flow.carriers}

    def origins(self) -> Origins:
        """Return the origins with the changes so far."""
        return Origins(self._sql, self._ancestry, self._gaps, self._mended, self._unread)

    # -- what is known -------------------------------------------------------------------------------------------------

    @property
    def gaps(self) -> dict[str, OutdatedCause]:
        """The models with an advisory gap, by table. Each may lack any day."""
        return {table: cause for table, cause in self._gaps.items() if table in self._flow.keeping}

    @property
    def mended(self) -> Mapping[str, OutdatedCause]:
        """The models that are rebuilt after old code or an advisory gap, and wait for the nodes below them."""
        return self._mended

    def with_old_code(self) -> list[str]:
        """Return the tables that keep rows, or a query, of other macros or parents than the applied ones."""
        return [table for table in self._sql if self._has_other_ancestry(table, self._flow.keeping[table])]

    def awaiting_build(self) -> list[str]:
        """Return the views and plain tables above keeping models that get new code with their next build."""
        return [table for table in not_as_applied(self._ancestry, self._flow) if table not in self._flow.keeping]

    def is_clean(self) -> bool:
        """Return whether no model has an advisory gap, or would get one by `compare_sql`."""
        return not (self.gaps or self._mended or self._with_other_sql(self._flow.keeping))

    def has_same_sql(self, table: str, model: Model) -> bool:
        """Return whether a model is known to have the SQL of its last full build, apart from comments and layout."""
        return model.sql != _UNKNOWN and self._sql.get(table) == model.sql

    def _with_other_sql(self, models: Mapping[str, Model]) -> list[str]:
        """Return those of some tables whose model is known to have other SQL than at its last full build."""
        known = (table for table, sql in self._sql.items() if sql and table in models and models[table].sql)
        return [table for table in known if models[table].sql != self._sql[table]]

    def _has_other_ancestry(self, table: str, model: Model) -> bool:
        return model.ancestry != _UNKNOWN and self._ancestry.get(table, model.ancestry) != model.ancestry

    # -- what the models lack ------------------------------------------------------------------------------------------

    def compare_sql(self, models: Mapping[str, Model], outdated: Collection[str]) -> None:
        """Give a gap to the models whose SQL has changed, except to those that are `outdated` for that already."""
        changed = set(self._with_other_sql(models)).difference(outdated)
        self._outdate(changed, OutdatedCause.CHANGED)
        self.pass_gaps_on()

    def revise(self) -> None:
        """Enter a new revision of the job. The rest of the ledger does that for the incremental models."""
        self._outdate(self._flow.materialized, OutdatedCause.REVISION)

    def note_rebuilt_input(self, tables: Iterable[str]) -> None:
        """Note that an upstream dbt job has rebuilt some inputs after old code or an advisory gap."""
        self._reach(self._flow.below(tables), OutdatedCause.LATE)

    def pass_gaps_on(self) -> None:
        """Pass each gap on to the tables below its model, which are made from its rows."""
        for cause, tables in tables_by_cause(self.gaps).items():
            self._reach(self._flow.strictly_below(tables), cause)

    def dismiss(self, table: str) -> None:
        """Let a model count as right, with its present code."""
        self._record(table, self._flow.keeping[table])
        for causes in (self._gaps, self._mended, self._unread):
            causes.pop(table, None)

    def _reach(self, tables: set[str], cause: OutdatedCause) -> None:
        """Note that some tables have wrong rows above them. A materialized view follows its parents by itself."""
        self._outdate(tables & self._flow.incremental.keys(), cause)
        for table in tables & self._flow.carriers:
            self._unread[table] = weightier(self._unread.get(table), cause)

    def _outdate(self, tables: Iterable[str], cause: OutdatedCause) -> None:
        for table in tables:
            if table in self._sql:  # a model that is new to the ledger counts as right
                self._gaps[table] = weightier(self._gaps.get(table), cause)

    def _record(self, table: str, model: Model) -> None:
        """Note that a table has the rows of a model's code."""
        if table in self._flow.keeping:
            self._sql[table] = model.sql
        if model.ancestry == _UNKNOWN:
            self._ancestry.pop(table, None)
        else:
            self._ancestry[table] = model.ancestry

    # -- attempts ------------------------------------------------------------------------------------------------------

    def begin(self, models: Mapping[str, Model], changed: Collection[str]) -> None:
        """Enter the start of an attempt that can build some models. Those without a record count as right.

        `changed` has the tables that the rest of the ledger knows to have other SQL. Theirs stays unknown.
        """
        for table in models.keys() & self._flow.keeping.keys():
            if table not in self._sql:
                self._record(table, models[table])
            elif self._sql[table] == _UNKNOWN and table not in changed:
                self._sql[table] = models[table].sql
        for table in (models.keys() & self._flow.ancestries.keys()) - self._ancestry.keys():
            if models[table].ancestry != _UNKNOWN:
                self._ancestry[table] = models[table].ancestry
        self.pass_gaps_on()

    def note_added_rows(self, models: Mapping[str, Model], outdated: Collection[str]) -> None:
        """Note that some models may have added rows to their tables. If their code is new, a revert no longer helps.

        `outdated` has the tables whose new SQL the rest of the ledger has noted.
        """
        incremental = {table: models[table] for table in models.keys() & self._flow.incremental.keys()}
        for table, model in incremental.items():
            if self._has_other_ancestry(table, model):
                self._ancestry[table] = _MIXED
        self.compare_sql(incremental, outdated)

    def mend(self, built: Mapping[str, Model], from_nothing: Collection[str], old_inputs: Collection[str]) -> None:
        """Enter the successful builds of an attempt. Those of views and plain tables always begin from nothing.

        `old_inputs` has the tables of other dbt jobs that these have not built with their applied code.
        """
        flow = self._flow
        refreshed = {table: built[table] for table in built.keys() & flow.keeping.keys() & set(from_nothing)}
        # Their children keep the rows of the old query.
        self.compare_sql({table: refreshed[table] for table in refreshed.keys() & flow.materialized.keys()}, ())
        had_old_code = {table for table, model in refreshed.items() if self._has_other_ancestry(table, model)}
        lacked = dict.fromkeys(had_old_code, OutdatedCause.OLD_CODE)
        for table, model in refreshed.items():
            self._record(table, model)
            if table in self._gaps:
                lacked[table] = self._gaps.pop(table)
        plain = (built.keys() & flow.ancestries.keys()) - flow.keeping.keys()
        for table in plain:
            self._record(table, built[table])

        still_old = self._inherit_old_code(plain | refreshed.keys(), old_inputs)
        self._unread = {table: cause for table, cause in self._unread.items() if table not in built}
        for cause, tables in tables_by_cause(self._unread).items():  # a model that was built from these lacks the same
            self._reach(flow.strictly_below(tables) & built.keys(), cause)
        self.pass_gaps_on()
        for table, cause in lacked.items():
            has_gained_nothing = cause is OutdatedCause.OLD_CODE and table in still_old
            if not has_gained_nothing:
                self._mended[table] = weightier(self._mended.get(table), cause)

    def _inherit_old_code(self, rebuilt: set[str], old_inputs: Collection[str]) -> set[str]:
        """Mark and return the tables that were rebuilt from one with old code, as if `--select` leaves out a parent."""
        old = [*old_inputs, *not_as_applied(self._ancestry, self._flow)]
        heirs = (self._flow.strictly_below(old) & rebuilt) - self._flow.materialized.keys()
        heirs &= self._ancestry.keys()
        self._ancestry |= dict.fromkeys(heirs, _MIXED)
        return heirs

    def settle(self, not_passed: Collection[str]) -> dict[str, OutdatedCause]:
        """Declare the mended models right, and return them. Each waits while it or a table below is `not_passed`."""
        waiting = self._flow.above(not_passed) if self._mended else set()
        settled = self._mended.keys() - waiting - self._gaps.keys()
        return {table: self._mended.pop(table) for table in settled}


def not_as_applied(built_with: Mapping[str, str], flow: Flow) -> list[str]:
    """Return the tables whose recorded ancestry is not that of their applied model."""
    applied = flow.ancestries
    return [table for table, known in built_with.items() if known != applied.get(table, known)]


def tables_by_cause[T](causes: Mapping[str, T]) -> dict[T, list[str]]:
    """Return the tables that have each cause, so that one walk through the graph serves them all."""
    found = defaultdict(list)
    for table, cause in causes.items():
        found[cause].append(table)
    return found
