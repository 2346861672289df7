"""The scheduler: the leader's loop that gives runs to the ticks of all schedules (docs/design/ticks.md#schedules).

    Agenda (what is due) -> decide (the next step) -> RunMaker (what the run is made of) -> ScheduleTicks

The run table has all state, so the next leader continues from there. A late proposal of the previous one meets another
revision or mark and has no effect.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Final, Protocol
from zlib import crc32

from msgspec.structs import replace

from agent.errors import Refusal
from agent.leader.schedules.agenda import Agenda
from agent.leader.schedules.due_ticks import Decision, decide
from agent.leader.schedules.held_ticks import HeldTicks, Team
from agent.leader.schedules.timelines import previous_ms
from agent.replication.replica import Replica
from agent.runtable.assignment.placement import able
from agent.runtable.assignment.pools import ALL_REPLAYS, PoolCapacity, replays_max
from agent.runtable.commands import ScheduleTicks, SubmitRun
from agent.runtable.handlers.submission import room_for_schedules
from agent.runtable.indexes.dependencies import JobKey, in_order
from agent.runtable.rows.model import InstanceState, Run
from agent.runtable.rows.schedule_rows import Missed, MissedReason, Schedule
from agent.runtable.runs import gates
from agent.runtable.runs.places import Places
from agent.runtable.runs.tick_waits import STUCK_MAX
from agent.runtable.table import Table
from agent.runtable.ticks import schedule_ticks
from agent.util.pacing import paced

log: Final = logging.getLogger(__name__)

AT_ONCE: Final = 256  # decisions in one step, to keep it short
RETRY_MS: Final = 1000  # before the next look at a schedule whose tick could not be given
RETRY_MS_MAX: Final = 30_000  # the same after several attempts, each of which is an entry in the log
BLOCKED_MS: Final = 15_000  # before the next look at a schedule that cannot catch up, if there are many
ERROR_MS: Final = 3_600_000  # before the next look at a schedule whose ticks cannot be computed
RESTART_S: Final = 5.0
WAIT_MAX_S: Final = 60.0  # after this time, a wall clock that was set forward is noticed
SILENT: Final = frozenset({MissedReason.DISABLED, MissedReason.FAILURES})  # users know that the schedule was disabled
HOPELESS: Final = frozenset({"duplicate", "exists", "invalid", "too_many_gates", "unknown_run"})
"""Codes with which the table refuses a run however often it is proposed."""


@dataclass(frozen=True, slots=True)
class Tick:
    """A tick for which a run is to be made. spec: the hash of the job's blob."""

    project: str
    job: str
    at_ms: int
    spec: str
    catching_up: bool = False


class RunMaker(Protocol):
    """Makes the runs of ticks (`agent.service.submit.scheduled_runs`)."""

    async def prepare(self, keys: Collection[JobKey]) -> Mapping[JobKey, Refusal]:
        """Prepare the next runs of jobs."""
        ...

    async def make(self, ticks: Sequence[Tick]) -> Sequence[SubmitRun | Refusal]:
        """Return the runs for ticks, with everything they need on disk.

        A Refusal in their place with a status below 500 says that no run can be made of the job; any other one, that it
        should be tried again.
        """
        ...


class Unrunnable(Refusal):
    """Says that no run can be made of a job. rules: a run without instances that has its notification rules."""

    def __init__(self, refusal: Refusal, rules: SubmitRun) -> None:
        super().__init__(refusal.code, refusal.message, refusal.status)
        self.rules = rules


@dataclass(frozen=True, slots=True)
class _Step:
    key: str
    row: Schedule
    mark_ms: int
    decision: Decision
    tick: Tick
    team: Team

    @property
    def needs_run(self) -> bool:
        """Whether a run must be made: to create it, or for the notification rules in it."""
        return self.decision.gives or any(missed.reason not in SILENT for missed in self.decision.missed)


async def run_schedules(replica: Replica, maker: RunMaker) -> None:
    """Give runs to due ticks while this agent leads. Ends when cancelled."""
    scheduler = Scheduler(replica, maker)

    def has_work() -> bool:
        return replica.leads and scheduler.has_work()

    while True:
        changed = replica.changed_if(has_work)
        if not replica.leads_in_time:
            scheduler = Scheduler(replica, maker)
            await asyncio.shield(changed)
            continue
        try:
            more = await scheduler.step(replica.term)
        except Exception:  # it would end the agent, and then the next leader
            log.exception("the schedules begin anew after an error")
            scheduler = Scheduler(replica, maker)
            more = False
            await asyncio.sleep(RESTART_S)
        if not more:
            await wait_for(changed, min(WAIT_MAX_S, scheduler.wait_s()))


async def wait_for(changed: asyncio.Future[None], wait_s: float) -> None:
    """Wait until the table has changed, for so many seconds at most."""
    try:
        async with asyncio.timeout(wait_s):
            await asyncio.shield(changed)
    except TimeoutError:
        return


class Scheduler:
    """The decisions of one leader. What it remembers may be lost without harm."""

    def __init__(self, replica: Replica, maker: RunMaker) -> None:
        """Remember nothing yet."""
        self._replica = replica
        self._maker = maker
        self._agenda = Agenda()
        self._behind: dict[str, None] = {}  # schedules whose next tick is caught up when its run can begin
        self._held = HeldTicks()
        self._ordered = 0  # how many due schedules are sorted, so that each comes after those it depends on
        self._failures: dict[str, int] = {}  # how often in a row a schedule's tick could not be given

    def has_work(self) -> bool:
        """Return whether a change of runs may allow a step."""
        table = self._replica.table
        return bool(self._behind) or self._agenda.has_work(table) or self._held.may_go_on(table)

    def wait_s(self) -> float:
        """Return how long nothing will be due, unless the table changes."""
        next_ms = self._agenda.next_ms()
        return math.inf if next_ms is None else max(0.0, (next_ms - self._replica.clock.now_ms()) / 1000)

    async def step(self, term: int) -> bool:
        """Take the next decisions. Return whether there may be more to do at once."""
        await paced(self._replica.table.graph_steps())
        table = self._replica.table
        agenda = self._agenda
        if agenda.read(table):
            await asyncio.sleep(0)  # let others work in between
            return True
        now_ms = self._replica.clock.now_ms()
        agenda.advance(now_ms)
        wanted = agenda.due or self._behind or self._held.may_go_on(table)
        room = room_for_schedules(table) if wanted else 0  # it may have to encode runs
        if len(agenda.due) > max(1, self._ordered) and (len(agenda.due) > room or _limits_runs(table)):
            await self._sort(table)
        released = self._held.begin_step(table, min(room, AT_ONCE))
        left = len(agenda.due), len(self._behind)
        steps = self._on_time(table, now_ms, released, min(room, AT_ONCE))
        steps += self._catching_up(table, now_ms, room - len(steps))
        if not steps:
            if not released and left == (len(agenda.due), len(self._behind)):
                return await self._prepare(now_ms)
            await asyncio.sleep(0)  # it has only looked at some of them
            return True
        accepted = await self._carry_out(steps, term)
        for step in steps:
            if step.key in accepted:
                self._failures.pop(step.key, None)
            else:
                failures = self._failures[step.key] = self._failures.get(step.key, 0) + 1
                agenda.put_off(step.key, now_ms + _retry_ms(step.key, failures))
        return True

    async def _prepare(self, now_ms: int) -> bool:
        """Prepare runs of the next minutes, while nothing is due. Return whether there were any."""
        keys = [(project, job) for project, _, job in (key.partition("/") for key in self._agenda.soon(now_ms, 64))]
        if keys:
            try:
                await self._maker.prepare(keys)
            except Exception:  # they are prepared again when they are due
                log.exception("scheduled runs could not be prepared")
        return bool(keys)

    async def _sort(self, table: Table) -> None:
        """Put upstream jobs first: runs that wait must not take the room of those that they wait for."""
        graph = table.graph
        due = self._agenda.due
        keys = [(project, job) for project, _, job in (key.partition("/") for key in due)]
        in_turn = await asyncio.to_thread(in_order, graph.upstreams, keys)
        for project, job in in_turn:
            key = f"{project}/{job}"
            if key in due:
                del due[key]
                due[key] = None
        self._ordered = len(due)

    def _on_time(self, table: Table, now_ms: int, released: Sequence[str], at_most: int) -> list[_Step]:
        """Take steps for due schedules. Those that have to catch up are remembered for `_catching_up`.

        released: schedules that have waited for room in their namespace. They come first.
        """
        steps: list[_Step] = []
        due = self._agenda.due
        held = self._held
        for key in dict.fromkeys((*released, *islice(due, AT_ONCE))):
            step = self._step(table, key, now_ms)
            if step is None:
                held.forget(key)
                self._failures.pop(key, None)
                if key in due:
                    self._agenda.put_off(key, now_ms + RETRY_MS)
            elif step.tick.catching_up:
                held.forget(key)
                due.pop(key, None)
                self._behind[key] = None
            elif step.decision.gives and not self._has_room(table, step):
                held.hold(key, step.team)
                self._agenda.put_off(key, now_ms + BLOCKED_MS)
                if missed := step.decision.missed:  # they are recorded and notified now, not when there is room
                    only_missed = Decision(missed[-1].last_ms, missed)
                    steps.append(self._step_of(table, key, step.row, step.mark_ms, only_missed))
            elif len(steps) < at_most or not step.decision.gives:
                held.forget(key)
                due.pop(key, None)
                steps.append(step)
                if step.decision.gives:
                    held.give(step.team)
        self._ordered = min(self._ordered, len(due))
        return steps

    def _catching_up(self, table: Table, now_ms: int, room: int) -> list[_Step]:
        """Take steps for schedules that are behind, in turn, as long as their runs can begin.

        Each change of the table leads here. So at most AT_ONCE blocked schedules stay, and the others are put off. The
        end of a job's last run that catches up brings it back at once.
        """
        if not self._behind:
            return []
        begun: dict[str, list[Run]] = {}
        stuck = Counter[Team]()  # runs that no free slot would start; each namespace has a share of its own for them
        for key, run_ids in table.schedule_changes.catching_up.items():
            for run in (table.rows.runs[run_id] for run_id in run_ids):
                if _is_stuck(table, run):
                    stuck[run.project, run.namespace] += 1
                elif run.begun:
                    begun.setdefault(key, []).append(run)
        share = replays_max(table)
        unused = share - sum(map(len, begun.values()))
        free = min(share - sum(_wants_slots(run) for runs in begun.values() for run in runs), room, AT_ONCE)
        steps: list[_Step] = []
        looked = 0
        for key in list(self._behind):
            if len(steps) >= free or looked >= AT_ONCE:
                break
            if len(steps) >= unused and begun.get(key):  # what waiting runs leave free is for jobs that have no run
                continue
            step = self._step(table, key, now_ms)
            looked = looked + 1
            if step is None:  # it was changed meanwhile, and is due again if necessary
                del self._behind[key]
            elif not step.tick.catching_up:  # time alone can do that, so no change may follow
                del self._behind[key]
                self._agenda.put_off(key, now_ms)
            elif stuck[step.team] < share and self._has_room(table, step) and _can_begin(table, step):
                self._held.give(step.team)
                del self._behind[key]
                steps.append(step)
            elif len(self._behind) > AT_ONCE:
                del self._behind[key]
                self._agenda.put_off(key, now_ms + BLOCKED_MS)
        return steps

    def _has_room(self, table: Table, step: _Step) -> bool:
        return self._held.has_room(table, step.team, step.tick.job, step.tick.at_ms)

    def _step(self, table: Table, key: str, now_ms: int) -> _Step | None:
        """Return the next step for a schedule, or None if there is nothing to decide."""
        try:
            return self._next_step(table, key, now_ms)
        except Exception:  # such as a time zone that this host does not know: it must not stop the other schedules
            log.exception("the ticks of a job cannot be computed", extra={"job": key})
            self._agenda.put_off(key, now_ms + ERROR_MS)
            return None

    def _next_step(self, table: Table, key: str, now_ms: int) -> _Step | None:
        project, _, name = key.partition("/")
        row = table.rows.schedules.get(key)
        mark_ms = schedule_ticks.mark_ms(table.rows, project, name)
        if row is None or name not in table.rows.jobs.get(project, {}):
            return None
        decision = self._decide(row, mark_ms, now_ms)
        if decision is None:
            return None
        return self._step_of(table, key, row, mark_ms, self._held.explained(key, decision))

    @staticmethod
    def _step_of(table: Table, key: str, row: Schedule, mark_ms: int, decision: Decision) -> _Step:
        project, _, name = key.partition("/")
        job = table.rows.jobs[project][name]
        catches_up = row.terms.timetable.catch_up or decision.follows
        still_behind = catches_up and key in table.schedule_changes.catching_up
        catching_up = decision.gives and (decision.behind or still_behind)
        tick = Tick(project, name, decision.through_ms, job.spec, catching_up)
        return _Step(key, row, mark_ms, decision, tick, (project, job.namespace))

    def _decide(self, row: Schedule, mark_ms: int, now_ms: int) -> Decision | None:
        upcoming = self._agenda.upcoming
        try:
            return decide(row, mark_ms, now_ms, upcoming)
        except ValueError as error:
            if not row.earlier:
                raise
            upcoming.next_ms(row.terms.timetable, now_ms)  # raises the error again if the job still has it
            until_ms = row.earlier[-1].until_ms
            return Decision(until_ms, (Missed(until_ms, until_ms, 1, MissedReason.INVALID, str(error)),))

    # -- proposals ---------------------------------------------------------------------------------------------------

    async def _carry_out(self, steps: Sequence[_Step], term: int) -> set[str]:
        """Make the runs and propose the decisions. Return the schedules that have come further."""
        with_run = [step for step in steps if step.needs_run]
        made = await self._make([step.tick for step in with_run]) if with_run else ()
        runs = dict(zip((step.key for step in with_run), made, strict=True))
        commands = {step.key: self._command(step, runs.get(step.key)) for step in steps}
        codes = await asyncio.gather(*(self._propose(command, term) for command in commands.values()))
        return {key for key, code in zip(commands, codes, strict=True) if code == "ok"}

    async def _make(self, ticks: Sequence[Tick]) -> Sequence[SubmitRun | Refusal]:
        """Return the runs for ticks. After an error each is made by itself, so that only the one that fails waits."""
        try:
            return await self._maker.make(ticks)
        except Exception as error:
            if len(ticks) == 1:
                log.exception(
                    "a scheduled run could not be made", extra={"project": ticks[0].project, "job": ticks[0].job}
                )
                return [Refusal("internal", f"{type(error).__name__}: {error}", 500)]
        return [run for tick in ticks for run in await self._make([tick])]

    def _command(self, step: _Step, run: SubmitRun | Refusal | None) -> ScheduleTicks | None:
        """Return the command for a step, or None if it has to be tried again later."""
        decision = step.decision
        tick = step.tick
        gives = step.decision.gives
        missed = decision.missed
        if isinstance(run, Refusal):
            if run.status >= 500 or run.status == 429:
                log.warning("a tick has to wait", extra=_fields(step, run))
                return None
            log.warning("no run can be made of a job", extra=_fields(step, run))
            if gives:
                missed = (*missed, Missed(tick.at_ms, tick.at_ms, 1, MissedReason.INVALID, run.message))
            run = run.rules if isinstance(run, Unrunnable) else None
            gives = False
        return ScheduleTicks(
            self._replica.clock.now_ms(),
            tick.project,
            tick.job,
            tick.spec,
            step.row.revision,
            step.mark_ms,
            decision.through_ms,
            missed,
            run,
            gives,
            tick.catching_up,
            step.row.terms.start_within_ms,
            decision.follows,
            decision.behind,
            previous_ms(self._replica.table, tick.project, tick.job, tick.at_ms),
        )

    async def _propose(self, command: ScheduleTicks | None, term: int) -> str:
        """Propose a decision, and return the table's code; "" if it could not be proposed."""
        if command is None:
            return ""
        try:
            code = (await self._replica.propose_in_term(command, term)).code
        except Refusal as refusal:
            log.warning("a tick was not accepted", extra={"job": command.job, "code": refusal.code})
            return ""
        if code not in {"ok", "stale"}:
            log.warning("a tick was not accepted", extra={"job": command.job, "code": code})
        if code in HOPELESS and command.gives:
            at_ms = command.through_ms
            message = f"the run table refuses the run: {code}"
            missed = (*command.missed, Missed(at_ms, at_ms, 1, MissedReason.INVALID, message))
            return await self._propose(replace(command, missed=missed, gives=False), term)
        return code


def _retry_ms(key: str, failures: int) -> int:
    """Return the time before the next look at a schedule whose tick could not be given.

    The time differs between jobs. Bundles are stored for many jobs at once, and a missing one fails the whole batch.
    """
    longest_ms = min(RETRY_MS << min(failures, 10), RETRY_MS_MAX)
    return longest_ms // 2 + crc32(key.encode(errors="surrogatepass")) % (longest_ms // 2)


def _can_begin(table: Table, step: _Step) -> bool:
    """Return whether the run of a tick that is caught up could begin now, so that it waits in no queue."""
    terms = step.row.terms
    tick = step.tick
    own = [table.rows.runs[run_id] for run_id in table.schedule_changes.catching_up.get(step.key, ())]
    own = [run for run in own if run.begun or run.scheduled_at_ms < tick.at_ms]  # later ones may wait for this one
    waiting = [run for run in own if not run.begun]
    if own and (terms.depends_on_past or len(waiting) >= STUCK_MAX):
        return False
    if not all(gates.await_repair(table, run) for run in waiting):
        return False
    places = Places(table, (tick.project, tick.job))
    return not terms.at_once or places.is_free(terms.at_once) or places.is_lent(terms.at_once, tick.at_ms)


def _is_stuck(table: Table, run: Run) -> bool:
    """Return whether a run waits for its policy, a pool or a kind of agent. It then must not delay other namespaces."""
    if table.rows.access.namespaces is None or any(instance.open_attempt for instance in run.instances):
        return False
    ready = [instance for instance in run.instances if (run.id, instance.plan.name) in table.ready]
    needs = {table.need(run, instance) for instance in ready}
    capacity = PoolCapacity(table)
    return bool(needs) and not any(
        any(able(table.rows.agents, need)) and capacity.full(need) in {None, ALL_REPLAYS} for need in needs
    )


def _limits_runs(table: Table) -> bool:
    """Return whether some namespace has a limit of unfinished runs."""
    return any(policy.unfinished_runs is not None for policy in (table.rows.access.namespaces or {}).values())


def _wants_slots(run: Run) -> bool:
    """Return whether a run has a slot or waits for one. Between two tries of a sensor or a task it does neither."""
    busy = {InstanceState.SCHEDULED, InstanceState.RUNNING}
    return any(instance.state in busy and not instance.runs_items for instance in run.instances)


def _fields(step: _Step, refusal: Refusal) -> dict[str, str]:
    return {"project": step.tick.project, "job": step.tick.job, "code": refusal.code, "error": refusal.message}
