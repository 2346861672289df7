"""How the run of a tick could damage data: it may double rows, or replace new data with old data."""

from __future__ import annotations

from functools import cache
from typing import Final, NamedTuple

from agent.days.problems.census.open_kinds import ONLY_NAMED
from agent.days.problems.survey.run_causes import failed_for_edits
from agent.days.repair.planning.plan import Exclusion, LeftOut, PlannedJob
from agent.days.repair.planning.planning import Candidate, Planning
from agent.days.risk_kinds import RiskKind
from agent.lineage.changes import may_hide_missing
from agent.lineage.job_keys import replays_of
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.model import NEVER, Run
from agent.runtable.rows.tick_rows import UNDER_WAY, TickState
from agent.runtable.ticks.awaited_ticks import is_under_way
from agent.runtable.ticks.tick_data import has_newer_data

_OLDER: Final = "a later day has already run, and old data might overwrite it"
_UNDECIDED: Final = UNDER_WAY | {TickState.NONE}


class Risk(NamedTuple):
    """A danger that the operator can accept, with the option that accepts it."""

    reason: LeftOut
    why: str
    option: str


class _WaitingTicks(NamedTuple):
    """The newest ticks of a job whose runs have not begun; NEVER = there is none.

    Attributes:
        marked_ms: its waiting run is marked as a success.
        queued_ms: its run waits only for another run of the job to end.
    """

    marked_ms: int
    queued_ms: int


class Dangers:
    """Examines whether the ticks of one plan are safe to run."""

    def __init__(self, planning: Planning) -> None:
        self._planning = planning
        self._table = planning.table
        self._rules = planning.rules
        self._waiting_ticks = cache(self._find_waiting_ticks)
        self._last_replayed = cache(self._find_last_replayed)

    def superseded(self, case: Candidate) -> Exclusion | None:
        """Return why a tick must not run, if its job needs only its latest tick and a later one takes that place."""
        if not case.job.needs_only_latest:
            return None
        if self.is_overtaken(case):  # a later tick has run, or is next
            return Exclusion(LeftOut.SUPERSEDED, "a later run covers it")
        replayed_ms, replay_id = self._last_replayed(case.job.key)
        if case.tick.tick_ms >= replayed_ms:  # no other replay or repair has a later tick
            return None
        replay = self._table.rows.replays.get(replay_id)
        command = replay.command if replay else "prime replay"
        advice = f"to run this one first, use `{command} cancel {replay_id}`"
        return Exclusion(LeftOut.SUPERSEDED, f"a later run in {replay_id} covers it", advice)

    def risks(self, case: Candidate) -> list[Risk]:
        """Return the risks of a run that the request has not accepted."""
        tick = case.tick
        risks = []
        if self._rules.is_backfill and self._is_dismissed(case) and self._planning.must_not_repeat(tick):
            name = f"the job's name {case.job.name}"
            option = name if self._rules.again else f"--again and {name}"
            risks.append(Risk(LeftOut.NAMED, "it was dismissed, and its job has `on_stale: ignore`", option))
        elif tick.why_only_if_named and not self._planning.is_named(tick):  # it was cancelled, for example
            option = "--again" if self._rules.is_backfill else self._planning.plan.option_for(tick.key, tick.tick_ms)
            risks.append(Risk(LeftOut.NAMED, tick.why_only_if_named.short_text, option))
        elif tick.repeats_success and self._is_protected_by_ignore(case):
            option = f"the job's name {case.job.name}"
            if self._rules.all_listed:  # there, the name of a job only chooses it
                option = self._planning.plan.option_for(tick.key, tick.tick_ms)
            risks.append(Risk(LeftOut.NAMED, "its job has `on_stale: ignore`", option))
        if tick.repeats_success and not self._may_repeat(case.job) and not self._must_load(case):
            risks.append(Risk(LeftOut.STALE, _why_repeated(tick.state), "--stale"))
        if self.is_overtaken(case):  # a later tick has run, and this one could overwrite its data
            risks.append(Risk(LeftOut.OLDER, _OLDER, "--older"))
        return risks

    def is_overtaken(self, case: Candidate) -> bool:
        """Return whether a job's ticks must keep their order, and a later tick than this one has run or is next.

        If March 5 has written the job's table, a run of March 3 might put older rows in its place.
        """
        job = case.job
        tick = case.tick
        if not job.must_run_in_order:
            return False
        waiting = self._waiting_ticks(job.key)
        if tick.tick_ms < waiting.marked_ms:  # an operator has marked the waiting run of a later tick as a success
            return True
        # A later run waits only for a free place, while this tick has ended or was missed.
        later_is_next = tick.tick_ms < waiting.queued_ms and tick.state not in _UNDECIDED
        if job.needs_only_latest and later_is_next:
            return True
        return has_newer_data(self._table, *job.key, tick.tick_ms)

    def _is_dismissed(self, case: Candidate) -> bool:
        """Return whether an operator has declared that a tick without a success needs no repair."""
        tick = case.tick
        has_succeeded = tick.state is TickState.STALE  # the state of each success in a plan
        return not has_succeeded and self._planning.finder.records.is_dismissed(tick.path, tick.tick_ms)

    def _is_protected_by_ignore(self, case: Candidate) -> bool:
        """Return whether `on_stale: ignore` protects the successful work of a tick. A mark as failed ends that."""
        return case.tick.state is not TickState.MARKED_FAILED and self._planning.must_not_repeat(case.tick)

    def _may_repeat(self, job: PlannedJob) -> bool:
        """Return whether a job's successful task may run again: by request, or because it replaces all its data.

        The request permits it with `--stale`. A build needs no option, nor does a job that needs only its latest tick
        and gets new input from a backfill.
        """
        return self._rules.stale or job.gets_backfilled_input or job.is_build

    def _must_load(self, case: Candidate) -> bool:
        """Return whether a forgotten tick may be missing, and the request is a backfill or names that tick."""
        is_requested = self._rules.is_backfill or self._planning.is_named(case.tick)
        return is_requested and may_hide_missing(self._table, case.job.key, case.tick.tick_ms)

    def why_only_if_named(self, case: Candidate) -> RiskKind | None:
        """Return why a tick runs only if the request names it, or None if it needs no naming."""
        tick = case.tick
        if self._rules.again:  # `backfill --again` counts as naming all its ticks
            return None
        if self._is_dismissed(case):
            return RiskKind.DISMISSED
        instances = case.run.instances if case.run is not None else ()
        # An attempt has never reported its end, and may still be at work.
        if any(instance.unproven for instance in instances):
            return RiskKind.LOST
        if tick.state is TickState.LOST and any(map(failed_for_edits, instances)):
            return RiskKind.EDITED_FILES
        if self._rules.is_backfill and tick.state is TickState.CANCELLED:
            return None  # as after a cancelled backfill, and the request names its day
        return ONLY_NAMED.get(tick.state)

    def _find_waiting_ticks(self, key: JobKey) -> _WaitingTicks:
        """Return a job's newest tick whose waiting run is marked as a success, and its newest tick that is queued."""
        runs = [run for run in self._unfinished_runs(key) if run.origin in TICK_ORIGINS]
        # Only a mark can change the data of a run that has not begun.
        marked = [run.scheduled_at_ms for run in runs if not run.begun and run.changes_data]
        queued = [run.scheduled_at_ms for run in runs if run.held and is_under_way(run)]
        return _WaitingTicks(max(marked, default=NEVER), max(queued, default=NEVER))

    def _find_last_replayed(self, key: JobKey) -> tuple[int, str]:
        """Return the newest tick of a job that a replay or repair may run, and that replay's id, or (NEVER, "")."""
        found = [(run.scheduled_at_ms, run.replay) for run in self._unfinished_runs(key) if run.replay]
        for replay, position in replays_of(self._table, key):
            _first_ms, last_ms = replay.plan.jobs[position].stretches[-1]
            repair = replay.plan.repair
            # A repair lists a withheld tick only to keep it from starting.
            is_withheld = repair is not None and (position, last_ms) in repair.withheld
            if not is_withheld:
                found.append((last_ms, replay.public_id))
        return max(found, default=(NEVER, ""))

    def _unfinished_runs(self, key: JobKey) -> list[Run]:
        """Return the runs of a job that work or wait."""
        index = self._table.concurrency
        run_ids = (*index.active(key), *index.held(key), *index.behind(key))
        return [self._table.rows.runs[run_id] for run_id in run_ids]


def _why_repeated(state: TickState) -> str:
    """Return what has happened to a tick whose successful work would run again."""
    if state is TickState.STALE:
        return "it is out of date"
    if state is TickState.MARKED_FAILED:
        return "it was marked as failed, and may have written data"
    if state is TickState.FORGOTTEN:
        return "its result has expired, and it may have succeeded"
    return "it partly succeeded, and that work would be repeated"
