"""The rules of the ledger: what incremental dbt models lack, and what a build mends (docs/design/reads.md).

They are pure. `ledger_sources.py` finds the changes above a job, and the worker stores the result.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from functools import lru_cache
from typing import Final, NamedTuple

from msgspec.structs import replace

from agent.jobspec.tables.dbt_models import Batching, Model
from agent.lineage import periods
from agent.lineage.ledger_rows import AttemptKey, Entry, Gap, Ledger, OpenAttempt, OutdatedCause, joined, weightier
from agent.lineage.model_flow import Flow
from agent.lineage.origins import OriginsDraft, tables_by_cause
from agent.lineage.periods import batch_start
from agent.runtable.rows.tick_rows import FOR_EVER
from agent.util.time_sets import Periods, common, union, without
from agent.util.timestamps import moment

_CHANGED: Final = Gap(OutdatedCause.CHANGED)
_INTERRUPTED: Final = Gap(OutdatedCause.INTERRUPTED)


class Change(NamedTuple):
    """New or corrected data in some tables that a job reads.

    Attributes:
        newest_day: the start of the newest day that a build can have read of them; None = that of any source.
    """

    tables: Collection[str]
    gap: Gap
    newest_day: datetime | None = None


@dataclass(frozen=True)
class Work:
    """What an attempt has done, by table.

    Attributes:
        built: the models that it has built with success.
        failed: those that have ended with an error.
        from_nothing: those for which it has begun a first build or a refresh.
        batches: the event times that it has tried to build, for microbatch models.
        not_passed: the tables that its run has not built so far, or whose tests have not passed.
        can_fill_gaps: False = it had its own config or an earlier revision, and so mends nothing.
        old_inputs: the tables of other dbt jobs that it has read with other code than the applied one.
    """

    built: Mapping[str, Model] = field(default_factory=dict)
    failed: Collection[str] = ()
    from_nothing: Collection[str] = ()
    batches: Mapping[str, Periods] = field(default_factory=dict)
    not_passed: Collection[str] = ()
    can_fill_gaps: bool = False
    old_inputs: Collection[str] = ()


class Draft:
    """A ledger while it is being changed. The stored one stays as it is.

    Args:
        flow: the models of the job as it is applied.
        pause_ms: the longest time between two ticks of the job.
        newest_day: the start of the newest day that its builds have read of any source; None = it has no sources.

    Attributes:
        origins: old code and advisory gaps.
    """

    def __init__(self, stored: Ledger, flow: Flow, pause_ms: int, newest_day: datetime | None = None) -> None:
        """Copy a stored ledger, without the entries of tables that the job no longer has."""
        self._stored = stored
        self._flow = flow
        self._pause_ms = pause_ms
        self._newest_day = newest_day or moment(batch_start(stored.at_ms, "day"))
        self.tables = {table: entry for table, entry in stored.tables.items() if table in flow.incremental}
        # The data that each table above an incremental model lacks until its next build.
        self._until_rebuilt = {table: gap for table, gap in stored.unread.items() if table in flow.carriers}
        self._attempts = {one.key: one for one in stored.attempts}
        if stored.overflowed:  # it was too large to keep its tables, so each model may lack any day
            unknown = Gap(OutdatedCause.LATE)
            self.tables = {table: Entry(model.code, unknown) for table, model in flow.incremental.items()}
        self.origins = OriginsDraft(stored.origins, flow, self.tables)

    def ledger(self) -> Ledger:
        """Return the ledger with the changes so far."""
        attempts = tuple(self._attempts.values())
        return replace(
            self._stored,
            tables=self.tables,
            unread=self._until_rebuilt,
            attempts=attempts,
            overflowed=False,
            origins=self.origins.origins(),
        )

    def is_clean(self) -> bool:
        """Return whether no model is out of date, and no attempt is open.

        A model is out of date if it lacks data (`gap`), or if its code has changed since its last full build. A
        `mended` model counts too, until the models and tests below it are done.
        """
        if self._attempts or any(entry.gap or entry.mended for entry in self.tables.values()):
            return False
        return self.origins.is_clean() and not self._with_other_code(self._flow.incremental)

    def for_all_days(self) -> dict[str, OutdatedCause]:
        """Return the tables that are out of date for all days, each with the cause. Call `compare_code` first."""
        found = self.origins.gaps
        for table, entry in self.tables.items():
            if entry.gap is not None and entry.gap.cause is not None and not entry.gap.days:
                found[table] = weightier(found.get(table), entry.gap.cause)
        return found

    def with_old_code(self) -> list[str]:
        """Return the tables with old code, except those that need a refresh anyway. Call `compare_code` first.

        A refreshed one counts until the nodes below it are done.
        """
        waiting = (table for table, cause in self.origins.mended.items() if cause is OutdatedCause.OLD_CODE)
        old = {*self.origins.with_old_code(), *waiting} - self.for_all_days().keys()
        return [table for table in self._flow.keeping if table in old]

    # -- what the models lack ----------------------------------------------------------------------------------------

    def add(self, changes: Iterable[Change]) -> None:
        """Note new data in the job's inputs, and outdate the models that will miss it, with all models below them.

        Entering a change twice has no further effect.
        """
        alike = defaultdict[tuple[Gap, datetime | None], set[str]](set)
        for change in changes:
            alike[change.gap, change.newest_day].update(change.tables)
        for (gap, newest_day), tables in alike.items():
            self._note_new_data(self._flow.below(tables), gap, newest_day)
        self._outdate_models_below()
        self.origins.pass_gaps_on()

    def revise(self) -> None:
        """Enter a new revision of the job, which outdates all its models."""
        self.origins.revise()
        self.add([Change(self._flow.incremental.keys() | self._flow.carriers, Gap(OutdatedCause.REVISION))])

    def add_backfill(self, days: Mapping[str, Periods]) -> None:
        """Enter the days of a backfill for some microbatch models.

        A model was last built on 10 March, and a backfill gives it 3 March again. The model itself gets that batch, and
        so counts as mended. For an incremental model below it, the new rows of 3 March are late.
        """
        replaced = {}
        for table in days.keys() & self.tables.keys():
            entry = self.tables[table]
            last_batch_ms = batch_start(entry.through_ms, self._flow.microbatch[table].batching.size)
            built_before = periods.before(days[table], last_batch_ms)
            if built_before:
                replaced[table] = Gap(OutdatedCause.LATE, built_before)
            mended = joined(entry.mended, replaced.get(table))
            needed = union(entry.days, days[table])
            reloaded = union(entry.reloaded, days[table])
            self.tables[table] = replace(entry, days=needed, reloaded=reloaded, mended=mended)
        for gap, tables in tables_by_cause(replaced).items():
            self._note_new_data(self._flow.strictly_below(tables) - self._flow.microbatch.keys(), gap)
        self._outdate_models_below()

    def compare_code(self, models: Mapping[str, Model]) -> None:
        """Outdate the models whose code has changed. This is not stored, so a revert before a build clears it."""
        if changed := self._with_other_code(models):
            self._outdate(changed, _CHANGED)
            self._outdate_models_below()
        self.origins.compare_sql(models, outdated=changed)

    def dismiss(self, tables: Iterable[str]) -> None:
        """Let some models count as right, with their present code."""
        for table in tables:
            self._until_rebuilt.pop(table, None)
            self.origins.dismiss(table)
            if table in self.tables:
                code = self._flow.incremental[table].code
                self.tables[table] = replace(self.tables[table], code=code, gap=None, mended=None)

    def batches_of(self, table: str, days: Periods) -> Periods:
        """Return the batches of a microbatch model that can have rows of some days."""
        return _batches(self._flow.microbatch[table].batching, days, self._pause_ms)

    def _with_other_code(self, models: Mapping[str, Model]) -> list[str]:
        """Return the tables whose model has other code than at its last full build. Unknown code counts as equal.

        `code` takes some comments for SQL. So a model with the same `sql` counts as equal too.
        """
        known = (table for table in self.tables if table in models and models[table].code)
        other = (table for table in known if models[table].code != self.tables[table].code)
        return [table for table in other if not self.origins.has_same_sql(table, models[table])]

    def _note_new_data(self, tables: set[str], gap: Gap, newest_day: datetime | None = None) -> None:
        """Note that some tables have new data above them. `gap` has its days, and why it is out of order, if it is.

        If the days are known, a microbatch model needs their batches in its next build. Otherwise an incremental model
        becomes out of date if its ordinary builds would miss that data. `newest_day` is as in `Change`.
        """
        self._lack_until_rebuilt(tables, gap)
        for table in tables & self.tables.keys():
            if gap.days and table in self._flow.microbatch:
                self._add_days(table, gap.days, are_reloaded=gap.cause is not None)
            elif missed := _missed(self._flow.incremental[table], gap, newest_day or self._newest_day):
                self._outdate([table], missed)

    def _add_days(self, table: str, days: Periods, *, are_reloaded: bool = False) -> None:
        """Note that the next build of a microbatch model needs the batches that can have rows of some days."""
        entry = self.tables[table]
        batches = self.batches_of(table, days)
        reloaded = union(entry.reloaded, batches) if are_reloaded else entry.reloaded
        self.tables[table] = replace(entry, days=union(entry.days, batches), reloaded=reloaded)

    def _lack_until_rebuilt(self, tables: set[str], gap: Gap) -> None:
        """Note that some tables lack the data of `gap` until their next build.

        Only `carriers` are tracked: the tables that must be built before new data reaches an incremental model.
        """
        for table in tables & self._flow.carriers:
            self._until_rebuilt[table] = joined(self._until_rebuilt.get(table), gap) or gap

    def _outdate(self, tables: Iterable[str], gap: Gap) -> None:
        """Make some incremental models out of date, by adding `gap` to the data that each lacks.

        Tables without an entry in the ledger are skipped. For a microbatch model, known days grow to whole batches:
        with monthly batches, 3 March becomes all of March.
        """
        for table in tables:
            if table not in self.tables:
                continue
            own = gap
            if gap.days and table in self._flow.microbatch:
                own = Gap(gap.cause, _whole_batches(self._flow.microbatch[table].batching, gap.days))
                if not own.days:  # the days are before the model's first batch
                    continue
            entry = self.tables[table]
            self.tables[table] = replace(entry, gap=joined(entry.gap, own))

    def _outdate_models_below(self) -> None:
        """Pass the gap of each out-of-date model on to all tables below it, which are made from its rows."""
        gaps = {table: entry.gap for table, entry in self.tables.items() if entry.gap is not None}
        for gap, tables in tables_by_cause(gaps).items():
            below = self._flow.strictly_below(tables)
            self._lack_until_rebuilt(below, gap)
            self._outdate(below, gap)

    # -- attempts ----------------------------------------------------------------------------------------------------

    def begin(self, attempt: OpenAttempt, models: Mapping[str, Model]) -> None:
        """Enter the start of an attempt that can build some models. A model that is new to the ledger counts as right.

        In case the attempt ends without results, note what it may damage. These are the models with `changed` code, and
        the microbatch models without a known build, which dbt may begin from nothing (`emptied`).
        """
        own = models.keys() & self._flow.incremental.keys()
        new = own - self.tables.keys()
        for table in new:
            self.tables[table] = Entry(models[table].code or self._flow.incremental[table].code)
        changed = tuple(self._with_other_code(models))
        self.origins.begin(models, frozenset(changed))
        for table in own:  # after the edit of a comment that `code` takes for SQL
            if self.tables[table].code != models[table].code and self.origins.has_same_sql(table, models[table]):
                self.tables[table] = replace(self.tables[table], code=models[table].code)
        own_microbatch = own & self._flow.microbatch.keys()
        emptied = tuple(table for table in own_microbatch if not self.tables[table].through_ms)
        self._attempts[attempt.key] = replace(attempt, changed=changed, emptied=emptied)
        self._outdate_models_below()

    def add_time(self, now_ms: int) -> None:
        """Note that each microbatch model needs the batches since its last build, because sources can have new rows.

        On 5 March, a model that was last built on 2 March needs 2 to 5 March.
        """
        for table in self._flow.microbatch.keys() & self.tables.keys():
            through_ms = self.tables[table].through_ms
            if 0 < through_ms < now_ms:  # 0 = no build is known
                self._add_days(table, ((through_ms, now_ms),))

    def will_refresh(self, key: AttemptKey, tables: Iterable[str]) -> None:
        """Note the tables that an attempt must refresh.

        Only microbatch tables are recorded. dbt refills them batch by batch, so an interruption leaves them incomplete.
        """
        attempt = self._attempts[key]
        emptied = set(attempt.emptied) | (self._flow.microbatch.keys() & tables)
        self._attempts[key] = replace(attempt, emptied=tuple(sorted(emptied)))

    def lose(self, key: AttemptKey, *, succeeded: bool = False) -> None:
        """Enter the end of an attempt without results. It may have done any part of its work.

        The models whose code had changed become out of date, because they may now mix rows of old and new code. Unless
        the attempt has succeeded, so do the microbatch tables that it may have emptied.
        """
        attempt = self._attempts.pop(key)
        self._outdate(attempt.changed, _CHANGED)
        self.origins.note_added_rows(self._flow.incremental, self._with_other_code(self._flow.incremental))
        if not succeeded:
            self._outdate(attempt.emptied, _INTERRUPTED)

    def end(self, key: AttemptKey, work: Work) -> dict[str, Gap]:
        """Enter the end of an attempt. Return the tables that are corrected now, each with what it had lacked."""
        attempt = self._attempts.pop(key)
        microbatch = self._flow.microbatch.keys()
        written = work.built.keys() | (microbatch & work.failed)  # some batches may have succeeded
        self._outdate(written.intersection(attempt.changed), _CHANGED)  # rows of new code beside those of the old
        # A microbatch table that was emptied, and whose build has not succeeded, is incomplete.
        self._outdate((microbatch & work.from_nothing) - work.built.keys(), _INTERRUPTED)
        self._outdate_models_below()
        written_models = {table: work.built.get(table) or self._flow.microbatch[table] for table in written}
        self.origins.note_added_rows(written_models, attempt.changed)
        if not work.can_fill_gaps:  # it had its own config or an earlier revision, and so mends nothing
            return {}

        self.origins.mend(work.built, work.from_nothing, work.old_inputs)
        for table in work.built.keys() & self.tables.keys():
            self._mend(table, work, attempt.at_ms)
        self._until_rebuilt = {table: gap for table, gap in self._until_rebuilt.items() if table not in work.built}
        # A model that was built from a table which still lacks data lacks the same.
        for gap, tables in tables_by_cause(self._until_rebuilt).items():
            self._note_new_data(self._flow.strictly_below(tables) & work.built.keys(), gap)
        self._outdate_models_below()
        return self._settle(work.not_passed)  # a mended model is corrected once all below it is done

    def _mend(self, table: str, work: Work, began_ms: int) -> None:
        """Update what an incremental model lacks after its successful build, which began at `began_ms`.

        A build from nothing mends its whole gap, and records its present code. A microbatch model no longer lacks the
        batches that were built. An ordinary build of another model mends nothing.
        """
        entry = self.tables[table]
        is_from_nothing = table in work.from_nothing
        if is_from_nothing:
            entry = Entry(work.built[table].code, mended=joined(entry.mended, entry.gap))
        if table in self._flow.microbatch:
            batching = self._flow.microbatch[table].batching
            if is_from_nothing:  # it needs all batches, but with event times in ARGS dbt builds only those
                entry = replace(entry, days=_whole_batches(batching, ((0, began_ms),)))
            # An old copy of the plugin does not report its batches.
            built = work.batches.get(table) or _usual_batches(batching, began_ms)
            entry = _after_batches(entry, built, began_ms)
        self.tables[table] = entry

    def _settle(self, not_passed: Collection[str]) -> dict[str, Gap]:
        """Declare the mended models right, and return them by table, each with the data that it had lacked.

        A model is mended once a build has given it that data. It keeps waiting if it lacks other data (`gap`), or if it
        or a table below it is `not_passed`: not built, or with a test that has not passed.
        """
        mended = {table: entry.mended for table, entry in self.tables.items() if entry.mended and not entry.gap}
        waiting = self._flow.above(not_passed) if mended else set()
        settled = {table: gap for table, gap in mended.items() if table not in waiting}
        for table in settled:
            self.tables[table] = replace(self.tables[table], mended=None)
        return settled


def _missed(model: Model, gap: Gap, newest_day: datetime) -> Gap | None:
    """Return the part of some data that the ordinary builds of an incremental model never take, if there is one.

    A gap without a cause is data that has arrived in order, which each build takes. A late load of known days is
    missed, unless the model handles late rows itself. If it does so for `3d` and has read 8 March, it misses the days
    before 5 March. All else, such as new code, needs a refresh.
    """
    if gap.cause is None:
        return None
    is_late_load = gap.cause is OutdatedCause.LATE and bool(gap.days)
    if not is_late_load:
        return gap
    if model.handles_late_rows:
        return None
    period = model.looks_back
    if period is None:
        return gap
    too_old = periods.before(gap.days, periods.earlier_ms(newest_day, period))
    return Gap(gap.cause, too_old) if too_old else None


def _after_batches(entry: Entry, built: Periods, began_ms: int) -> Entry:
    """Return the entry of a microbatch model after a successful build of some batches.

    It needs 2 to 5 March, and dbt builds 4 and 5 March. Then 2 and 3 March are late: no later build takes them.
    """
    _start_ms, end_ms = built[-1]
    if end_ms >= began_ms:  # the build has reached the present; the next attempt adds the later days anew
        built = union(built, [(end_ms, FOR_EVER)])
    gap = entry.gap
    mended = entry.mended
    if gap is not None and gap.days:  # it was out of date for known days, and those that are built are mended
        lacking = without(gap.days, built)
        if filled := common(gap.days, built):
            mended = joined(mended, Gap(gap.cause, filled))
        gap = Gap(gap.cause, lacking) if lacking else None
    days = without(entry.days, built)
    if left := periods.before(days, end_ms):  # needed batches that this build has passed over
        gap = joined(gap, Gap(OutdatedCause.LATE, left))
    through_ms = max(end_ms - 1, began_ms)
    return Entry(entry.code, gap, mended, without(days, left), through_ms, without(entry.reloaded, built))


def _usual_batches(batching: Batching, at_ms: int) -> Periods:
    """Return what dbt builds by itself at a time. An old copy of the plugin does not report it.

    That is the current batch and `lookback` earlier ones: on 5 March with `lookback: 1`, 4 and 5 March.
    """
    start_ms = batch_start(at_ms, batching.size, offset=-batching.lookback)
    end_ms = batch_start(at_ms, batching.size, offset=1)
    return ((start_ms, end_ms),)


def _batches(batching: Batching, days: Periods, pause_ms: int) -> Periods:
    """Return the batches that can have the rows which have arrived on some days.

    With `lookback: 3`, the load of 5 March can have events of 3 to 5 March. A job that runs less often than once a
    batch needs its lookback for the time between its runs, so there it says nothing about the delay of events.
    """
    runs_for_each_batch = periods.fits_into_batch(pause_ms, batching.size)
    earlier = max(0, batching.lookback - 1) if runs_for_each_batch else 0
    return _whole_batches(batching, days, earlier)


@lru_cache(maxsize=256)
def _whole_batches(batching: Batching, days: Periods, earlier: int = 0) -> Periods:
    """Widen some periods to the whole batches of a microbatch model, with `earlier` more batches before each.

    With monthly batches and `earlier=1`, 3 March gives February and March. No batch is before the model's `begin`.
    """
    size = batching.size
    first_ms = batch_start(batching.begin_ms, size)
    widened = []
    for start_ms, end_ms in days:
        from_ms = max(first_ms, batch_start(start_ms, size, offset=-earlier))
        until_ms = batch_start(end_ms - 1, size, offset=1)
        widened.append((from_ms, until_ms))
    return union(widened)
