"""Faults that prime has had in its rules about days. Each takes its mend out, and the search has to find it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from agent.days.alerts import day_sets, reconciler, trigger_alerts
from agent.days.alerts.open_alerts import Comparison
from agent.days.alerts.pending_work import PendingWork
from agent.days.alerts.stale_causes import StaleCauses
from agent.days.gaps import declarations
from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.repair.reuse import kept_work, new_input
from agent.days.repair.selection.gap_ticks import GapTicks
from agent.days.stale import lookback
from agent.days.stale.inherited_marks import InheritedMarks
from agent.jobspec import reads
from agent.jobspec.coverage.gaps import Coverage
from agent.jobspec.files import implied
from agent.jobspec.jobspec import JobSpec, NeedsTicks, WhenDisabled
from agent.lineage import builds
from agent.runtable.commands import KeptInstance
from agent.runtable.handlers import operator_commands
from agent.runtable.rows.model import FinishedRow, Run
from agent.runtable.rows.tick_rows import TickRecord
from agent.runtable.runs import conditions
from agent.runtable.table import Table
from agent.runtable.ticks import followers, former_windows, repeated_ticks, stale_ticks, tick_record, unchanged_runs
from agent.runtable.ticks.tick_data import Reading
from agent.service.actions import retry_selection
from agent.service.schedules import mixed_zones, terms
from tests.chaos.mutants import Patch, patched
from tests.days.search.aged.mutants import AGED_PATCHES, TOO_RARE
from tests.days.search.batches.mutants import BATCH_PATCHES
from tests.days.search.keys.mutants import KEY_PATCHES
from tests.days.search.seeds import Outcome, outcome_of

_DISCARD_STEPS: Final = operator_commands._discard_steps
_NOTE: Final = repeated_ticks.note
_OTHER_RUNS: Final = unchanged_runs._other_runs_of_tick
_FINDINGS_OF: Final = Comparison._findings_of
_ALERT_OF: Final = Comparison.alert_of
_STALE_BECAUSE_OF: Final = StaleCauses._stale_because_of
_REPAIRED_MS: Final = PendingWork.repaired_ms


@dataclass(frozen=True)
class Mutant:
    """A fault. kind: of the stories that can show it."""

    patches: list[Patch]
    kind: str = "days"

    def shown_by(self, seed: int) -> Outcome | None:
        """Return the outcome of a seed if it fails with the fault, and only with it."""
        with patched(self.patches):
            outcome = outcome_of(seed, self.kind)
        return outcome if outcome.check and not outcome_of(seed, self.kind).check else None


def _returning(value: object) -> Callable[..., object]:
    return lambda *_arguments, **_words: value


def _since_of_the_last_revision(record: TickRecord, index: int) -> str | None:
    return None if index >= record.revised_index else record.revisions[-1].since


def _start_without_kept_work(run: Run) -> int:
    return min((one.read_ms for one in run.instances if one.read_ms and one.kept is None), default=0)


def _end_unless_work_is_kept(run: Run) -> int:
    kept = [one.read_ms for one in run.instances if one.read_ms and one.kept is not None]
    return min(kept, default=max(one.since_ms for one in run.instances))


def _kept_without_reason(*values: Any, **named: Any) -> KeptInstance:
    return KeptInstance(*values, **named | {"skipped_by_condition": False})


def _note_except_rebuilds(table: Table, path: str, tick_ms: int, *, hides_success: bool) -> None:
    if not table.rows.schedules[path].terms.supersedes:
        _NOTE(table, path, tick_ms, hides_success=hides_success)


def _other_runs_with_a_hash(table: Table, run: Run) -> list[Run | FinishedRow]:
    return [row for row in _OTHER_RUNS(table, run) if isinstance(row, Run) or row.data_hash]


def _discard_steps_of_ended_runs(table: Table, run: Run) -> None:
    if run.final:
        _DISCARD_STEPS(table, run)


def _sets_needs_ticks(job: JobSpec) -> bool:
    return job.behavior.needs_ticks is NeedsTicks.ALL


async def _nothing(*_arguments: object) -> list[object]:
    return []


def _findings_of_any_root(comparison, before, announced):
    source = comparison._source
    causes = {told.cause for told in before} if source.causes_change else set()
    with_same_cause = [finding for finding in source.findings if finding.cause in causes]
    return with_same_cause or _FINDINGS_OF(comparison, before, announced)


async def _spent_by_a_repair_of_any_input(comparison, row):
    alert = await _ALERT_OF(comparison, row)
    involved = (job for finding in alert.findings for job in getattr(finding, "involved", ()))
    alert.is_spent |= any(comparison._source.repaired_ms(job, day_sets.ALL_DAYS) > row.sent_ms for job in involved)
    return alert


async def _stale_unless_job_is_in_repair(search, *arguments):
    cause = await _STALE_BECAUSE_OF(search, *arguments)
    cause.jobs = [job for job in cause.jobs if not search.work.is_in_repair(job)]
    return cause


def _repair_of_any_day_ms(work, path, _days):
    return _REPAIRED_MS(work, path, day_sets.ALL_DAYS)


MUTANTS: Final = {
    "only the last revision of a rebuild counts": Mutant([(builds, "outdated_after", _since_of_the_last_revision)]),
    "a reload keeps an old fetch": Mutant(
        [(new_input, "_predates_reload", _returning(value=False)), (stale_ticks, "read_ms", _start_without_kept_work)]
    ),
    "a slow reload counts as fresh": Mutant([(stale_ticks, "read_ms", _end_unless_work_is_kept)]),
    "a repeated success ends a dismissal": Mutant(
        [
            (followers, "_is_settled", _returning(value=False)),
            (tick_record, "undismissed", lambda _record, span: [span]),
        ]
    ),
    "a rebuild that runs again opens old failures": Mutant(
        [(repeated_ticks, "note", _note_except_rebuilds), (OpenTickFinder, "superseding_repair", _returning(None))]
    ),
    "a slow rebuild overwrites a newer one": Mutant([(implied, "refreshes_on_schedule", _returning(value=False))]),
    "a manual run leaves its readers fresh": Mutant([(stale_ticks, "_queue_rewrites", _returning(None))]),
    "a report runs before its load": Mutant([(reads.Reader, "reads_late", False)]),
    "a job without a window is a rebuild only in Python": Mutant(
        [(terms, "rebuilds_by_default", _returning(value=False))]
    ),
    "a rolling load leaves past reports fresh": Mutant([(reads, "_sees_reloads", _returning(value=False))], "rolling"),
    "an older rolling load overwrites late rows": Mutant(
        [(lookback, "is_overtaken", _returning(value=False))], "rolling"
    ),
    "a report does not wait for a disabled load": Mutant([(reads.Link, "when_disabled", WhenDisabled.MET)], "gaps"),
    "a window has gaps only with needs_ticks": Mutant([(declarations, "says_all_ticks", _sets_needs_ticks)], "gaps"),
    "a past tick gets the present window": Mutant([(former_windows, "ended", _returning(None))], "gaps"),
    "a backfill adds no tick for a gap": Mutant([(GapTicks, "change_selection", _nothing)], "gaps"),
    "first data leaves an earlier reader fresh": Mutant([(reads, "_late_windows", _returning(None))], "gaps"),
    "a narrower window keeps old rows": Mutant([(Coverage, "_replaced_starts", _returning(()))], "gaps"),
    "a new time zone gives no warning": Mutant([(mixed_zones, "_mixed_zones", _returning(None))], "gaps"),
    "a repair keeps steps that a teardown has removed": Mutant([(retry_selection, "teardowns_run", _returning([]))]),
    "a mark keeps the steps of an active run": Mutant(
        [(operator_commands, "_discard_steps", _discard_steps_of_ended_runs)]
    ),
    "a repair forgets why a step was skipped": Mutant([(kept_work, "KeptInstance", _kept_without_reason)], "when"),
    "a step ignores its condition": Mutant([(conditions, "is_undecided", _returning(value=False))], "when"),
    "a run after a failure can be unchanged": Mutant(
        [
            (unchanged_runs, "_other_runs_of_tick", _other_runs_with_a_hash),
            (unchanged_runs, "_is_first_try", _returning(value=True)),
        ]
    ),
    "an unchanged run is no change for an overlapping one": Mutant(
        [(InheritedMarks, "overlapping_readers", _nothing), (Reading, "overlaps", _returning(value=False))]
    ),
    "a second failing job sends no alert": Mutant([(Comparison, "_findings_of", _findings_of_any_root)], "wide"),
    "repairing one revised job repeats the alerts of the others": Mutant(
        [
            (Comparison, "alert_of", _spent_by_a_repair_of_any_input),
            (reconciler, "_is_covered", _returning(value=False)),
        ],
        "wide",
    ),
    "a failing load works backwards through its history": Mutant(
        [(lookback, "_last_to_look_back", _returning(None))], "wide"
    ),
    "a backfill mutes the alerts for other days": Mutant(
        [(StaleCauses, "_stale_because_of", _stale_unless_job_is_in_repair)], "wide"
    ),
    "a running retry resolves the alert": Mutant([(trigger_alerts._Failures, "in_progress", _returning(()))], "wide"),
    "an unrelated backfill repeats the alert": Mutant([(PendingWork, "repaired_ms", _repair_of_any_day_ms)], "wide"),
}
KEY_MUTANTS: Final = {name: Mutant(patches, "keys") for name, patches in KEY_PATCHES.items()}
BATCH_MUTANTS: Final = {name: Mutant(patches, "batches") for name, patches in BATCH_PATCHES.items()}
AGED_MUTANTS: Final = {name: Mutant(patches, "aged") for name, patches in AGED_PATCHES.items() if name not in TOO_RARE}
ALL_MUTANTS: Final = MUTANTS | AGED_MUTANTS | KEY_MUTANTS | BATCH_MUTANTS
