"""Why the plan of a repair leaves a tick out. A repair must not damage data, nor start a run that cannot begin."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Final

from msgspec.structs import replace

from agent.jobspec.state import why_not_repeated
from agent.leader.repairs.goal_ticks import TickInputs
from agent.lineage.builds import lacks_build, newest_tick
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.gate_rows import GateKind, GatePlan, WhenDisabled
from agent.runtable.rows.model import NEVER, Run, RunState
from agent.runtable.rows.replay_rows import Replay
from agent.runtable.rows.tick_rows import UNDER_WAY, WITHOUT_RUN, TickState
from agent.runtable.runs import past
from agent.runtable.runs.lifecycle import has_failed
from agent.runtable.runs.tick_waits import is_to_come, missing_past
from agent.runtable.runs.trigger_rules import Decision, decide
from agent.runtable.ticks import job_names
from agent.runtable.ticks.awaited_ticks import NoRun, awaited_tick_states, is_under_way, no_run, supersedes
from agent.runtable.ticks.replay_ticks import claimants, is_ahead
from agent.runtable.ticks.tick_data import awaited, has_newer_data, is_stale
from agent.runtable.ticks.tick_record import state_of
from agent.service.auth.reach import ask_owner
from agent.service.jobs.dependencies import relative_name
from agent.service.problems.open_ticks import OpenTickFinder
from agent.service.problems.tick_ranges import job_of, one_tick
from agent.service.repair.plan import ELSEWHERE, Hold, LeftOut, PlannedJob, PlannedTick, RepairPlan, Unread
from agent.service.repair.request import Rules, Selection
from agent.service.schedules.undecided_ticks import UNINTENDED, stopped
from agent.util.timestamps import timestamp

ONLY_NAMED: Final = {
    TickState.CANCELLED: "it was cancelled, perhaps on purpose",
    TickState.CANCELLED_AFTER_TASK: "it was cancelled, perhaps on purpose",
    TickState.OVERLAP_CANCELLED: "a later run has cancelled it (behavior.overlap), perhaps halfway",
    TickState.RESTORED: "it may have run before the cluster was restored",
    TickState.LATE: "its job forbids a late start (behavior.start_within)",
    TickState.STARTED_LATE: "its job forbids a late start (behavior.start_within)",
    TickState.FAILED_ELSEWHERE: "another scheduler ran it, and may run it again",
    TickState.LOST: "its work was lost, and may have ended or may still run",
}
_REPEATS: Final = "its task or a step has succeeded and would run again, so a load that appends would double its rows"
_UNREAD: Final = "it has succeeded, and no tick that runs needs another build; include it with --stale"

Reason = tuple[LeftOut, str]
Tick = tuple[str, str, int]


@dataclass(frozen=True, slots=True)
class Candidate:
    """A tick of a plan that is not decided yet.

    Attributes:
        run: its present run, if that has not succeeded and is known.
        above: what a new run would take from upstream jobs.
        own: the earlier ticks of its job on which it builds, in the form of gates.
    """

    job: PlannedJob
    tick: PlannedTick
    run: Run | None
    above: TickInputs
    own: Sequence[GatePlan]

    @property
    def inputs(self) -> Sequence[Tick]:
        """The ticks whose staleness it takes over."""
        return (*self.above.ticks(), *awaited(self.own))

    @property
    def unfinished(self) -> Run | None:
        """Its run, if that has not ended."""
        return self.run if self.run is not None and not self.run.final else None


class Exclusions:
    """Decides the ticks of one plan. Each must come after those that it awaits."""

    def __init__(self, finder: OpenTickFinder, plan: RepairPlan, selection: Selection, rules: Rules) -> None:
        self._finder = finder
        self._table = finder.table
        self._plan = plan
        self._selection = selection
        self._rules = rules
        self._next_ms = cache(self._later_result_ms)
        self._last_replayed = cache(self._last_of_replays)

    def decide(self, case: Candidate, *, again: bool) -> None:
        """Leave a tick out if there is a reason. again: a task that has succeeded would run again."""
        tick = case.tick
        tick.stale_input = next((each for each in case.inputs if self._stays_stale(*each)), None)
        lacking = self._lacking(case)
        reason = self._taken(case) or (None if lacking else self._needs_no_repair(case))
        reason = reason or self._excepted(tick) or self._danger(case, again=again) or lacking or self._stale_again(tick)
        if reason is None:
            may_repeat = self._rules.stale or self._rules.backfill
            if again and tick.unread is Unread.RUNS and not may_repeat:
                tick.unread = Unread.NEEDS_STALE
            return
        tick.leave(*reason)
        if lacking and tick.left in {LeftOut.STALE, LeftOut.OLDER, LeftOut.NAMED}:
            tick.why += " once its upstream ticks have fresh data"
        if tick.left in ELSEWHERE:
            tick.stalled = self._is_stalled(case, lacking=bool(lacking))
        elif self.is_renewed(tick):
            self._hold(case, could_begin=not lacking)

    def is_renewed(self, tick: PlannedTick) -> bool:
        """Return whether the repair, or the retry that it follows, runs an input of a tick."""
        return any(each.runs or (each.gets_result and self._rules.retried) for each in (*tick.inputs, *tick.builds))

    def follows(self, tick: PlannedTick) -> bool:
        """Return whether `schedule.after` makes a tick without a run due, once the followed one has succeeded."""
        row = self._table.rows.schedules["/".join(tick.key)]
        record = self._table.rows.records["/".join(tick.key)]
        if not row.terms.after or stopped(row) is TickState.DISABLED:
            return False
        return tick.tick_ms > record.begun_ms and record.states.at(tick.tick_ms) in WITHOUT_RUN - {TickState.DUE}

    def _hold(self, case: Candidate, *, could_begin: bool) -> None:
        """Keep a left-out tick from starting by itself when its inputs succeed, if its run would do harm."""
        tick = case.tick
        run = case.unfinished
        decides = self._rules.retried is None and self._is_own(tick.key)
        if run is None:
            tick.hold = Hold.WITHHOLD if decides and self.follows(tick) else None
            return
        is_outdated = self._rules.stale and tick.changed and tick.stale_input is not None
        harms = is_outdated or tick.left is LeftOut.SUPERSEDED or self._is_older(case.job, tick)
        if decides and harms and any(gate.waits for gate in run.gates):
            tick.hold = Hold.END_RUN
            tick.why += "; its waiting run is ended, as it would start otherwise"
        elif could_begin:
            tick.why += "; its waiting run goes on by itself, with the spec that it has"

    def spare_older_ticks(self) -> None:
        """Of a job that needs only its latest tick, run that one and the awaited ones.

        Those with a waiting run get one too, unless the job is a build.
        """
        needed = set[tuple[JobKey, int]]()
        built = set[JobKey]()
        for job in reversed([*self._plan.jobs.values()]):
            if job.latest and job.key not in built:
                self._spare_unread(job)
            if job.latest:
                self._spare(job, {at for at in job.ticks if (job.key, at) in needed})
            coming = [tick for tick in job.ticks.values() if tick.gets_result]
            needed.update((each.key, each.tick_ms) for tick in coming for each in tick.inputs)
            built.update(each.key for tick in coming if tick.runs for each in tick.builds)

    def _spare_unread(self, job: PlannedJob) -> None:
        """Take out the ticks of a build that were planned only for its readers, none of which runs."""
        job.ticks = {at: tick for at, tick in job.ticks.items() if not (tick.runs and tick.unread is Unread.DROPPED)}
        for tick in job.ticks.values():
            if tick.runs and tick.unread is Unread.NEEDS_STALE:
                tick.leave(LeftOut.STALE, _UNREAD)
                tick.cured_by = (LeftOut.STALE,)
        if not job.ticks:
            del self._plan.jobs[job.key]

    def _spare(self, job: PlannedJob, awaited_ms: set[int]) -> None:
        ticks = [tick for tick in job.ticks.values() if tick.runs]
        ends_runs = job.is_build and self._rules.retried is None
        for tick in ticks[:-1]:
            waits = tick.state is TickState.RUNNING
            if tick.tick_ms not in awaited_ms and (ends_runs or not waits):
                tick.leave(LeftOut.SUPERSEDED, "the job needs only its latest tick, whose success closes this one")
                tick.hold = Hold.END_RUN if waits else Hold.WITHHOLD if self.follows(tick) else None
        if any(tick.tick_ms in awaited_ms and tick.state is not TickState.STALE for tick in ticks):
            job.awaited = not self._table.rows.schedules["/".join(job.key)].terms.supersedes

    # -- other work ----------------------------------------------------------------------------------------------------

    def _taken(self, case: Candidate) -> Reason | None:
        """Return the replay, repair or run that has a tick."""
        tick = case.tick
        run = case.unfinished
        other = next(self._replays_with(tick, run), None)
        if other is not None:
            if self._is_own(tick.key) and (tick.is_open or self.is_renewed(tick)):
                self._plan.others[other.parts[0]] = None
            return LeftOut.IN_REPAIR, f"the {other.kind} {other.parts[0]} has it"
        if run is None or run.only_waits:
            return None
        if has_failed(run):
            return LeftOut.RUNNING, f"its run {run.id} cannot succeed any more; repair again when it has ended"
        return LeftOut.RUNNING, "it is running"

    def _replays_with(self, tick: PlannedTick, run: Run | None) -> Iterator[Replay]:
        """Yield the unfinished replays that have a tick or its run. A repair has it until its job's part ends."""
        replays = self._table.rows.replays
        for replay_id, position in self._table.replaying.of_jobs.get(tick.key, {}).items():
            replay = replays[replay_id]
            if replay.plan.jobs[position].has(tick.tick_ms) and is_ahead(replay, (position, tick.tick_ms)):
                yield replay
        if run is not None and run.replay in replays and not replays[run.replay].final:
            yield replays[run.replay]

    def _is_stalled(self, case: Candidate, *, lacking: bool) -> bool:
        """Return whether the other work that has a tick has failed, or waits for an input that nothing runs."""
        tick = case.tick
        run = case.unfinished
        if run is None:
            return lacking or any(map(self._stands_still, self._replays_with(tick, None)))
        if not run.only_waits:
            return has_failed(run)
        return lacking or (self._is_held(run) and not any(each.gets_result for each in tick.inputs))

    def _stands_still(self, replay: Replay) -> bool:
        """Return whether all places of a plain replay are taken by runs that cannot begin."""
        index = self._table.replaying
        if replay.plan.repair is not None or replay.id in index.ready:
            return False
        runs = map(self._table.rows.runs.__getitem__, index.runs(replay.id))
        return not any(map(self._may_begin, runs))

    def _may_begin(self, run: Run) -> bool:
        planned = self._plan.find(run.project, run.job, run.scheduled_at_ms)
        if planned is not None:
            return planned.gets_result
        return not self._is_held(run)

    def _is_held(self, run: Run) -> bool:
        """Return whether a run waits for an open tick, as `prime problems` sees it."""
        return self._finder.unfinished(
            one_tick(f"{run.project}/{run.job}", run.scheduled_at_ms, TickState.RUNNING)
        ).held

    def _needs_no_repair(self, case: Candidate) -> Reason | None:
        """Return why a tick whose run could begin gets its result without the repair."""
        tick = case.tick
        run = case.unfinished
        if self._rules.retried is not None and self._follows_retry(case):
            return LeftOut.RUNNING, "it follows the retry by itself"
        if self.is_renewed(tick):
            return None
        if run is not None and not (tick.changed or _awaits_others(run, case.above.gates)):
            return LeftOut.RUNNING, "its run waits, and a repair would not help it"
        is_asked_for = self._rules.backfill is not None or self._selection.names(tick.key, tick.tick_ms)
        if self._is_left_to_schedule(tick) and not (is_asked_for or tick.unread is Unread.DROPPED):
            return self._held_catch_up(tick) or (LeftOut.RUNNING, "its schedule will run it")
        return None

    def _held_catch_up(self, tick: PlannedTick) -> Reason | None:
        """Return the earlier tick at which the schedule of a tick has stopped, unless that may succeed."""
        last = self._finder.stopped_before(one_tick("/".join(tick.key), tick.tick_ms, tick.state))
        if last is None or self._may_succeed(*job_of(last.key), last.last_ms):
            return None
        return LeftOut.BELOW, f"its catch-up is held up: {self._advice(tick, (*job_of(last.key), last.last_ms))}"

    def _follows_retry(self, case: Candidate) -> bool:
        if any(each.runs for each in case.tick.builds):
            return False
        if case.unfinished is not None:
            return not case.tick.changed or self._is_older(case.job, case.tick)
        row = self._table.rows.schedules["/".join(case.tick.key)]
        followed = self._plan.find(*job_of(job_names.meant(self._table, row.terms.after)), case.tick.tick_ms)
        return row.runs and self.follows(case.tick) and not (followed is not None and followed.runs)

    def _is_left_to_schedule(self, tick: PlannedTick) -> bool:
        """Return whether a tick has had no run, and its schedule has not left it behind with a former timetable."""
        if tick.state is TickState.DUE:
            return stopped(self._table.rows.schedules["/".join(tick.key)]) not in UNINTENDED
        if tick.state is not TickState.NONE:
            return tick.state is TickState.FOLLOWING
        gate = GatePlan(GateKind.TICKS, *tick.key, disabled=WhenDisabled.WAIT)
        return no_run(self._table, gate, tick.tick_ms) is not NoRun.MISSED

    def _is_own(self, key: JobKey) -> bool:
        return self._selection.reach.has_job(self._table, key)

    def _excepted(self, tick: PlannedTick) -> Reason | None:
        row = self._table.rows.schedules.get("/".join(tick.key))
        if row is not None and row.terms.has_state:
            has_succeeded = state_of(self._table, *tick.key, tick.tick_ms) is TickState.SUCCESS
            if has_succeeded or self._rules.backfill is not None:
                return LeftOut.EXCEPTED, why_not_repeated(tick.key[1])
        is_excepted = tick.key in self._selection.excepted or not self._is_own(tick.key)
        return (LeftOut.EXCEPTED, "its job is excepted") if is_excepted else None

    # -- damage to data ------------------------------------------------------------------------------------------------

    def _danger(self, case: Candidate, *, again: bool) -> Reason | None:
        """Return how a run could damage data, with all that the operator must add to run it anyway."""
        job = case.job
        tick = case.tick
        older = self._is_older(job, tick)
        if older and job.latest:
            return LeftOut.SUPERSEDED, "a later tick has run or is next, and the job needs only its latest one"
        replayed_ms, other = self._last_replayed(job.key)
        if job.latest and tick.tick_ms < replayed_ms:
            command = row.command if (row := self._table.rows.replays.get(other)) else "prime replay"
            advice = f"to run this one first, use `{command} cancel {other}`"
            return LeftOut.SUPERSEDED, f"the job needs only its latest tick, and other work has a later one; {advice}"
        found: list[tuple[LeftOut, str, str]] = []
        if (doubt := self._doubt(case)) and not self._selection.names(tick.key, tick.tick_ms):
            found.append(
                (LeftOut.NAMED, doubt, "--again" if self._rules.backfill else _option(*tick.key, tick.tick_ms))
            )
        may_repeat = self._rules.stale or job.renewed or job.is_build
        if again and not may_repeat:
            found.append((LeftOut.STALE, _REPEATS, "--stale"))
        if older:
            why = "a later tick has run or begun, so old data might replace new data"
            found.append((LeftOut.OLDER, why, "--older"))
        if not found:
            return None
        reasons, whys, options = zip(*found, strict=True)
        tick.cured_by = () if LeftOut.NAMED in reasons else reasons
        return reasons[0], f"{'; '.join(whys)}; include it with {' '.join(options)}"

    def _doubt(self, case: Candidate) -> str:
        """Return why a tick runs only if the request names it; "" = there is no reason."""
        tick = case.tick
        if self._rules.again:
            return ""
        if tick.state is not TickState.STALE and self._finder.is_dismissed("/".join(tick.key), tick.tick_ms):
            return "it was dismissed"
        if case.run is not None and any(instance.unproven for instance in case.run.instances):
            return ONLY_NAMED[TickState.LOST]
        if self._rules.backfill is not None and tick.state is TickState.CANCELLED:
            return ""  # as after a cancelled backfill, and the request names its day
        return ONLY_NAMED.get(tick.state, "")

    def _is_older(self, job: PlannedJob, tick: PlannedTick) -> bool:
        """Return whether a later tick has run or is next, in a job whose ticks keep their order."""
        if not job.ordered:
            return False
        marked_ms, queued_ms = self._next_ms(job.key)
        if job.latest and tick.tick_ms < queued_ms and tick.state not in {*UNDER_WAY, TickState.NONE}:
            return True
        return tick.tick_ms < marked_ms or has_newer_data(self._table, *job.key, tick.tick_ms)

    def _later_result_ms(self, key: JobKey) -> tuple[int, int]:
        """Return a job's latest tick whose waiting run is marked as a success, and the latest that awaits a place."""
        runs = [run for run in self._unfinished(key) if run.origin in TICK_ORIGINS]
        marked = (run.scheduled_at_ms for run in runs if not run.begun and run.changes_data)
        queued = (run.scheduled_at_ms for run in runs if run.held and is_under_way(run))
        return max(marked, default=NEVER), max(queued, default=NEVER)

    def _last_of_replays(self, key: JobKey) -> tuple[int, str]:
        """Return the latest tick of a job that a replay or a repair runs or may run, and its id; else NEVER."""
        found = [(run.scheduled_at_ms, run.replay) for run in self._unfinished(key) if run.replay]
        for replay_id, position in self._table.replaying.of_jobs.get(key, {}).items():
            replay = self._table.rows.replays[replay_id]
            last_ms = replay.plan.jobs[position].stretches[-1][1]
            if replay.plan.repair is None or (position, last_ms) not in replay.plan.repair.withheld:
                found.append((last_ms, replay.parts[0]))
        return max(found, default=(NEVER, ""))

    def _unfinished(self, key: JobKey) -> Iterator[Run]:
        index = self._table.concurrency
        return map(self._table.rows.runs.__getitem__, (*index.active(key), *index.held(key), *index.behind(key)))

    # -- inputs --------------------------------------------------------------------------------------------------------

    def _lacking(self, case: Candidate) -> Reason | None:
        """Return the input that keeps a run from beginning, even if all planned and unfinished ticks succeed."""
        tick = case.tick
        text = "/".join(case.tick.key)
        missing = next(filter(None, map(self._shut_by, case.above.needs)), None) or self._unbuilt(case)
        if missing is None and past.is_needed(self._table, text):
            previous_ms = self._finder.timelines.of(text).previous_ms(tick.tick_ms)
            before_ms = missing_past(self._table, *tick.key, tick.tick_ms, previous_ms)
            if before_ms is not None and not self._may_succeed(*tick.key, before_ms):
                missing = (*tick.key, before_ms)
        return (
            None if missing is None else (LeftOut.BELOW, f"its input would not arrive: {self._advice(tick, missing)}")
        )

    def _unbuilt(self, case: Candidate) -> Tick | None:
        """Return the tick of a build that would have to run again before a tick, and does not."""
        reader = case.above.reader
        rebuilt = {each.key for each in case.tick.builds}
        outdated = []
        for key, build in (each for each in reader.upwards if each[0] not in rebuilt):
            timeline = build.own.timeline
            due_ms = timeline.latest_ms(self._finder.now_ms)
            if due_ms is not None and self._may_succeed(*key, due_ms):
                rebuilt.add(key)
            else:
                outdated.append((*key, newest_tick(self._table, key, timeline) or due_ms or timeline.next_ms(-1) or 0))
        if not outdated:
            return None
        written = {each.key for each in case.tick.inputs if each.writes}
        if not lacks_build(self._table, reader, case.tick.tick_ms, rebuilt, written):
            return None
        return next((each for each in outdated if self._plan.find(*each) or is_stale(self._table, *each)), outdated[0])

    def _shut_by(self, gate: GatePlan) -> Tick | None:
        """Return an awaited tick because of which a gate cannot open, or None."""
        key = (gate.project, gate.job)
        stood_for_ms = self._stood_for_ms(gate)
        rest = tuple(at for at in gate.ticks_ms if at >= stood_for_ms and not self._may_succeed(*key, at))
        states = awaited_tick_states(self._table, replace(gate, ticks_ms=rest))
        if len(rest) < len(gate.ticks_ms):
            states.append(RunState.SUCCESS)
        if decide(gate.rule, states) in {Decision.RUN, Decision.SKIPPED}:
            return None
        alone = ((at, awaited_tick_states(self._table, replace(gate, ticks_ms=(at,)))) for at in rest)
        return *key, next((at for at, state in alone if set(state) - {RunState.SUCCESS}), gate.ticks_ms[0])

    def _stood_for_ms(self, gate: GatePlan) -> int:
        """Return the planned tick whose success would stand for the earlier ones (`needs_ticks`); else NEVER."""
        planned = self._plan.jobs.get((gate.project, gate.job))
        if planned is None or not supersedes(self._table, gate):
            return NEVER
        return next((at for at, tick in reversed(planned.ticks.items()) if tick.gets_result), NEVER)

    def _may_succeed(self, project: str, job: str, tick_ms: int) -> bool:
        """Return whether the repair may run a tick, or other work does that and is not blocked."""
        planned = self._plan.find(project, job, tick_ms)
        return planned.gets_result if planned is not None else self.is_elsewhere(project, job, tick_ms)

    def is_elsewhere(self, project: str, job: str, tick_ms: int) -> bool:
        """Return whether a tick is left to a run, a replay or a schedule that is not blocked."""
        planned = self._plan.find(project, job, tick_ms)
        if planned is not None:
            return planned.gets_result and not planned.runs
        ticks = one_tick(f"{project}/{job}", tick_ms, state_of(self._table, project, job, tick_ms))
        replays = [replay for replay, _position in claimants(self._table, project, job, tick_ms)]
        if ticks.state in UNDER_WAY and not self._finder.unfinished(ticks).held:
            return True
        if replays:
            return not all(map(self._stands_still, replays))
        return is_to_come(self._table, project, job, tick_ms) and not self._finder.holds(None, ticks)

    def _stays_stale(self, project: str, job: str, tick_ms: int) -> bool:
        planned = self._plan.find(project, job, tick_ms)
        if planned is not None and (planned.gets_result or planned.ends_stale):
            return planned.ends_stale
        return is_stale(self._table, project, job, tick_ms) and not self.is_elsewhere(project, job, tick_ms)

    def _stale_again(self, tick: PlannedTick) -> Reason | None:
        """Return why a stale input keeps a tick out. One without data runs, unless `stale` would soon repeat it."""
        if tick.stale_input is None:
            return None
        if tick.state is TickState.STALE:
            return LeftOut.BELOW, f"it would be stale again: {self._advice(tick, tick.stale_input)}"
        if not self._rules.stale or self._rules.retried or self._rules.backfill:
            return None
        if self._selection.names(tick.key, tick.tick_ms):
            return None
        project, job, tick_ms = tick.stale_input
        planned = self._plan.find(project, job, tick_ms)
        if planned.runs if planned is not None else not self._selection.has((project, job), tick_ms):
            return None  # the operator has accepted that input, or has not selected it
        what = self._name(tick, tick.stale_input)
        why = f"it would need a second run: it would read stale data from {what}"
        return LeftOut.NAMED, f"{why}; include it with {_option(*tick.key, tick.tick_ms)}"

    def _name(self, tick: PlannedTick, other: Tick) -> str:
        return f"{relative_name(tick.key[0], other[:2])} {self._plan.words(other[:2], other[2])}"

    def _advice(self, tick: PlannedTick, missing: Tick) -> str:
        """Return why an input of a tick gets no fresh data, and what to do."""
        project, job, tick_ms = missing
        key = f"{project}/{job}"
        what = self._name(tick, missing)
        if not self._is_own((project, job)):
            return f"{what} is not repaired with it; {ask_owner(self._table, (project, job))}"
        if self._finder.is_superseded(key, tick_ms):
            return f"{what} is older than a success of its job; `prime problems` shows how to go on without it"
        if (planned := self._plan.find(*missing)) is not None:
            return f"{what} {'will be stale' if planned.gets_result else 'is left out'}"
        if self._rules.backfill is not None:
            more = "choose more days" if (project, job) in self._selection.times else "add --upstream"
            return f"{what} is not loaded, and is outside the backfill; {more}"
        if state_of(self._table, *missing) in {*UNDER_WAY, TickState.UPSTREAM_FAILED, TickState.BLOCKED}:
            return f"{what} is not selected; `prime problems --job {key}` shows what holds it up"
        if self._finder.is_dismissed(key, tick_ms):
            return f"{what} was dismissed; add {_option(*missing)}, or mark it as a success"
        return (
            f"{what} is not selected; add {_option(*missing)}, or first repair what `prime problems --job {key}` shows"
        )


def _option(project: str, job: str, tick_ms: int) -> str:
    return f"--tick {project}/{job}@{timestamp(tick_ms)}"


def _awaits_others(run: Run, gates: Sequence[GatePlan]) -> bool:
    """Return whether a run waits for a tick that a new one would not, as when its upstream was not applied yet."""
    return not {*awaited([gate.plan for gate in run.gates if gate.waits])} <= {*awaited(gates)}
