"""Which days are missing, stale or being fixed, according to a story's history. It imports nothing from prime.

prime cannot see the rows, so it may call a day stale that happens to be correct. The model therefore gives two
answers: a day *may be wrong* if a rule lets prime say so, and *is wrong* if the warehouse or a failure proves it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from math import inf
from typing import Final, NamedTuple

from tests.days.data import DAY
from tests.days.search.history import Fact, time_of
from tests.days.search.stories import FORGETFUL, ITEMS, MINUTE, NEEDLESS_WORK, Broken, Job, date_of

ABSENT, LOST, MARKED = "absent", "lost", "marked"  # the causes of missing days, apart from exit codes
NO_VALUE: Final = "no value"
HANDOVER: Final = MINUTE  # if no task has run for this long, no repair is making progress


class Day(NamedTuple):
    """One day of one job's data. For a job that events start, it stands for one event."""

    job: str
    number: int

    def __str__(self) -> str:
        return f"{self.job} of {date_of(self.number)}"


@dataclass
class State:
    """What has happened to a day.

    Attributes:
        running: the steps or items that are at work.
        unfinished: those that must still succeed to complete the current run.
        read_at: when each step or item last started.
        errors: why those failed whose last attempt did.
        ran_at: when a step or item last ended.
        is_requested: the user has asked for a rerun, even if nothing is wrong.
        is_excused: the user has done without it at some time, so prime may ignore it.
        is_outdated: its rows are wrong, and the current code would compute others from the current inputs.
    """

    running: set[str] = field(default_factory=set)
    unfinished: set[str] = field(default_factory=set)
    read_at: dict[str, float] = field(default_factory=dict)
    errors: dict[str, str] = field(default_factory=dict)
    ran_at: float = -inf
    marked_at: float = -inf
    has_succeeded: bool = False
    is_requested: bool = False
    is_excused: bool = False
    is_outdated: bool = False


class DayStates:
    """The state of all days. Each kind of `Fact` is a method.

    Attributes:
        missing: why each missing day is missing.
        missing_at_command: the days that were missing when the user ran the last command.
        closed: the days that were missing until they were dismissed, superseded or pruned.
        changes: by day and root job, when something changed that the day has not read yet.
        missed: the days whose tick an outage has skipped, and that no later success can close.
        promised: the days that a confirmed plan has yet to run.
        forgotten: the days that were correct or closed when prime forgot their results.
        disturbed_at: the time of the last command, deployment or scheduled tick.
        idle_run_at: when a skipped day was last planned again, or a run found no value. No task shows such a rerun.
        down_until: the end of the last outage or failover.
    """

    def __init__(self, jobs: Sequence[Job]) -> None:
        self.jobs = {job.name: job for job in jobs}
        self.now = 0.0
        self.missing: dict[Day, str] = {}
        self.missing_at_command: set[Day] = set()
        self.closed: set[Day] = set()
        self.changes: dict[Day, dict[str, float]] = {}
        self.missed: set[Day] = set()
        self.promised: set[Day] = set()
        self.forgotten: set[Day] = set()
        self.disturbed_at = 0.0
        self.down_until = 0.0
        self.idle_run_at = -inf
        self._skipped: set[Day] = set()
        self._states: dict[Day, State] = {}
        self._readers = {job.name: [one.name for one in jobs if job.name in one.above] for job in jobs}
        self._pruned: set[str] = set()
        self._looked_back: set[Day] = set()
        self._running: set[Day] = set()
        self._worked_at = 0.0

    def __getitem__(self, day: Day) -> State:
        if day not in self._states:
            self._states[day] = State()
        return self._states[day]

    def learn(self, fact: Fact) -> None:
        """Apply the next fact. Raises Broken if it is a needless rerun."""
        if fact.at > self.busy_until:
            self.promised.clear()
        self.now = fact.at
        getattr(self, fact.what)(*fact.details)

    # Questions

    @property
    def busy_until(self) -> float:
        """When the confirmed plans will have ended or stalled, unless another task starts."""
        return inf if self._running else max(self._worked_at, self.down_until) + HANDOVER

    def upstream(self, day: Day) -> set[Day]:
        """Return the days that a day reads, directly or indirectly. A weekly run reads its whole week."""
        job = self.jobs[day.job]
        inputs = {Day(name, number) for name in job.above for number in job.days_of(job.tick_of(day.number))}
        reloads = {Day(one.job, number) for one in inputs for number in self.jobs[one.job].reloading(one.number)}
        return inputs.union(*map(self.upstream, inputs), (one for one in reloads if self[one].read_at))

    def prerequisites(self, day: Day) -> set[Day]:
        """Return the days that can hold up a day: its inputs, and all days of a rebuild and of the rebuild's inputs."""
        upstream = self.upstream(day)
        whole = [self.jobs[one.job] for one in (day, *upstream) if not self.jobs[one.job].has_days]
        names = {name for job in whole for name in (job.name, *job.above)}
        others = {Day(name, number) for name in names for number in range(int(self.now // DAY))}
        return upstream | others - {day}

    def downstream(self, day: Day) -> set[Day]:
        """Return the days that read a day, directly or indirectly."""
        readers = self._direct_readers(day)
        return readers.union(*map(self.downstream, readers))

    def _direct_readers(self, day: Day) -> set[Day]:
        numbers = (*self.jobs[day.job].reloaded_with(day.number), day.number)
        return {Day(name, number) for name in self._readers[day.job] for number in numbers}

    def stale(self) -> dict[Day, set[str]]:
        """Return the days that may be stale, each with the jobs that prime may blame."""
        found = dict[Day, set[str]]()
        for changed, roots in self.changes.items():
            for day in (changed, *self.downstream(changed)):
                if self._can_be_stale(day):
                    found.setdefault(day, set()).update(roots)
        return found

    def awaited(self) -> set[Day]:
        """Return the closed days that a missing day needs."""
        return {day for day in self.closed if not self.downstream(day).isdisjoint(self.missing)}

    def is_wrong(self, day: Day) -> bool:
        """Return whether a day certainly needs work."""
        if self[day].is_excused:
            return False
        if day in self.missing:
            return True
        is_stale = day in self.changes and self[day].is_outdated and self._can_be_stale(day)
        return is_stale and not any(self[one].is_excused for one in self.upstream(day))

    def has_failed(self, day: Day) -> bool:
        """Return whether a day is missing because of its own run."""
        return self.missing.get(day, ABSENT) != ABSENT

    def is_missed(self, day: Day) -> bool:
        """Return whether a day's schedule has passed it by, and nothing has planned or started it since."""
        return day in self.missed and day not in self.promised and not self[day].read_at

    def will_look_back(self, name: str) -> bool:
        """Return whether a job is running a new tick, whose success would start its lookback."""
        is_new = (day.job == name and day not in self._looked_back for day in self._running)
        return bool(self.jobs[name].lookback) and any(is_new)

    def is_half_written(self, day: Day) -> bool:
        """Return whether some items of a day's last run have succeeded, and the others have failed."""
        state = self[day]
        return self.has_failed(day) and state.unfinished == set(state.errors) and set() < state.unfinished < {*ITEMS}

    def is_running(self, day: Day) -> bool:
        """Return whether a task is writing a day."""
        if self.jobs[day.job].has_days or self.jobs[day.job].kind == "event":
            return day in self._running
        return any(one.job == day.job for one in self._running)

    def is_overtaken(self, day: Day) -> bool:
        """Return whether a day's inputs changed only after its running task began. It becomes stale when that ends."""
        changed_at = min(self.changes.get(day, {}).values(), default=inf)
        return day in self._running and min(self[day].read_at.values()) < changed_at

    def has_upstream_work(self, day: Day) -> bool:
        """Return whether a task is writing a day's inputs, or their load is due later that night."""
        inputs = self.prerequisites(day)
        is_early = any(self.jobs[one.job].tick_of(one.number) > self.now for one in inputs)
        return is_early or not self._running.isdisjoint(inputs)

    def work_ahead(self, day: Day) -> set[Day]:
        """Return the work on a day's job or a connected one that its automatic repair may be waiting for."""
        related = {one.job for one in (day, *self.upstream(day), *self.downstream(day))}
        if not any(self.jobs[name].lookback or self.jobs[name].on_stale == "run" for name in related):
            return set()
        return {one for one in (*self._running, *self.promised) if one.job in related}

    def _can_be_stale(self, day: Day) -> bool:
        job = self.jobs[day.job]
        has_read = job.kind == "build" or bool(self[day].read_at)
        return has_read and job.kind != "mail" and job.name not in self._pruned

    def _days(self, name: str, tick: float) -> list[Day]:
        return [Day(name, number) for number in self.jobs[name].days_of(tick)]

    # Tasks

    def due(self, name: str, tick: float) -> None:
        """A tick is due."""
        self.disturbed_at = self.now
        if name not in self._pruned:
            self.missing |= {day: ABSENT for day in self._days(name, tick) if not self[day].read_at}
            days = self._days(name, tick)
            job = self.jobs[name]
            if job.has_days and job.tick_of(days[-1].number + 1) <= self.down_until:
                self.missed.update(days)

    def started(self, name: str, tick: float, role: str) -> None:
        """A task, step or item starts."""
        job = self.jobs[name]
        days = self._days(name, tick)
        if job.has_days and not any(map(self._is_called_for, days)):
            raise Broken(NEEDLESS_WORK, f"{days[0]} runs again at {time_of(self.now)} without a reason")
        for day in days:
            state = self[day]
            if not state.unfinished:
                state.unfinished = {"items": {*ITEMS}, "steps": {"store"}}.get(job.shape, set())
                state.is_requested = False
            state.unfinished.add(role)
            state.running.add(role)
            if state.errors.pop(role, None) != LOST:  # the retry of a lost attempt may continue its work
                state.read_at[role] = self.now
            self._running.add(day)

    def _is_called_for(self, day: Day) -> bool:
        state = self[day]
        if state.unfinished or state.is_requested or not state.has_succeeded:
            return True
        if day in self.missing or day in self.closed:
            return True
        return any(one in self.changes for one in (day, *self.upstream(day)))

    def failed(self, name: str, tick: float, role: str, cause: str) -> None:
        """A task, step or item fails or is lost."""
        for day in self._days(name, tick):
            self._end(day, role)
            if role == "store" and self[day].marked_at == -inf:  # its first step has loaded data
                self._look_back(day)
                self._looked_back.add(day)
            is_stopped = self.missing.get(day) == MARKED and self[day].read_at[role] < self[day].marked_at
            if name not in self._pruned and not is_stopped:
                self.closed.discard(day)
                errors = self[day].errors
                errors[role] = cause
                self.missing[day] = errors[min(errors)]  # a message quotes the first failed item

    def succeeded(self, name: str, tick: float, role: str, is_old_revision: bool) -> None:
        """A task, step or item succeeds."""
        job = self.jobs[name]
        for day in self._days(name, tick):
            state = self[day]
            self._end(day, role)
            state.unfinished.discard(role)
            self._look_back(day)
            if not state.unfinished:
                self._looked_back.add(day)
            written = [one for one in self.changes if one.job == name] if job.kind == "build" else []
            for one in {day, *written}:
                self[one].ran_at = self.now
                self._tell_readers(one)
                if not state.unfinished:
                    self._catch_up(one, min(state.read_at.values()))
                if is_old_revision or self._is_overwriting(day):
                    self._change(one, [name])
            if not state.unfinished:
                self._complete(day)

    def _is_overwriting(self, day: Day) -> bool:
        """Return whether a day's run began before a later tick of a rolling load was due, which has written since."""
        job, began_at = self.jobs[day.job], min(self[day].read_at.values())
        later = (Day(job.name, number) for number in range(day.number + 1, int(self.now // DAY)))
        is_reloaded = any(job.tick_of(number) > began_at for number in job.reloading(day.number))
        return is_reloaded and any(job.tick_of(one.number) > began_at and self[one].ran_at > -inf for one in later)

    def rewritten(self, name: str, tick: float) -> None:
        """A manual run writes the rows of a tick. That changes nothing about the tick, only about its readers."""
        self._worked_at = self.now
        for day in self._days(name, tick):
            self._tell_readers(day)

    def skipped(self, name: str, tick: float) -> None:
        """A load finds no data, so its day and those downstream need no run."""
        self._worked_at = self.now
        for day in self._days(name, tick):
            for one in (day, *self.downstream(day)):
                self._skipped.add(one)
                self.missing.pop(one, None)
                self.promised.discard(one)

    def compared(self, name: str, outdated: dict[int, bool]) -> None:
        """The warehouse shows whether the rows of some days are outdated."""
        for number, is_outdated in outdated.items():
            self[Day(name, number)].is_outdated = is_outdated

    def down(self, hours: float) -> None:
        """The cluster loses its leader, or all agents."""
        self.down_until = max(self.down_until, self.now + hours)

    def _end(self, day: Day, role: str) -> None:
        state = self[day]
        state.running.discard(role)
        state.ran_at = self._worked_at = self.now
        if not state.running:
            self._running.discard(day)
            self.promised.discard(day)

    def _complete(self, day: Day) -> None:
        self[day].has_succeeded = True
        self.missing.pop(day, None)
        self.closed.discard(day)
        if self.jobs[day.job].kind in ("build", "cursor"):  # its success stands for all earlier ticks
            for earlier in [one for one in (*self.missing, *self.closed) if one.job == day.job and one < day]:
                self._close(earlier)
                for reader in self.downstream(earlier):
                    if self.jobs[reader.job].kind == "batch":  # the later batch contains its rows
                        self._close(reader)

    def _look_back(self, day: Day) -> None:
        """Request the reloads of a tick that first loads data, and those of the ticks before it that never did."""
        job = self.jobs[day.job]
        if not job.lookback or day in self._looked_back:
            return
        first = day.number
        while first > 0 and Day(job.name, first - 1) not in self._looked_back:
            first -= 1
        due = job.tick_of(day.number)
        for earlier in (Day(job.name, number) for number in range(first - job.lookback, day.number)):
            if min(self[earlier].read_at.values(), default=inf) < due:
                self._change(earlier, [job.name])

    def _change(self, day: Day, roots: Iterable[str]) -> None:
        if self._can_be_stale(day):
            self.changes.setdefault(day, {}).update(dict.fromkeys(roots, self.now))

    def _tell_readers(self, day: Day) -> None:
        for reader in sorted(self._direct_readers(day)):
            self._change(reader, [day.job, *self.changes.get(day, ())])

    def _catch_up(self, day: Day, read_at: float) -> None:
        if later := {root: at for root, at in self.changes.pop(day, {}).items() if at > read_at}:
            self.changes[day] = later

    def _close(self, day: Day) -> None:
        if self.missing.pop(day, None):
            self.closed.add(day)

    def _reopen_followers(self, day: Day) -> None:
        """Lift the dismissals of the jobs that run `after` a day."""
        for follower in self.downstream(day) & self.closed:
            if self.jobs[follower.job].after and self[follower].is_excused:
                self.closed.remove(follower)
                self.missing[follower] = ABSENT

    # Retention

    def forgot(self, name: str, tick: float, kept_ranges: int | None) -> None:
        """A tick record forgets a result. A day that is wrong by then must stay reported, but others may go wrong.

        Raises Broken if the result is among the newest `kept_ranges`. None is a limit that no story reaches.
        """
        later_ranges = self._most_ranges_after(name, tick)
        if kept_ranges is None or later_ranges < kept_ranges:
            day = self._days(name, tick)[0]
            raise Broken(FORGETFUL, f"{day} is forgotten at {time_of(self.now)}, but only {later_ranges} ranges follow")
        for day in self._days(name, tick):
            self[day].is_requested = True  # a downstream day can only be repaired once this one has a result again
            changed_at = min(self.changes.get(day, {}).values(), default=-inf)
            is_noticed = day in self.missing or changed_at < self.now - MINUTE
            if not (self.is_wrong(day) and is_noticed):
                self[day].is_excused = True
                self.forgotten.add(day)

    def _most_ranges_after(self, name: str, tick: float) -> int:
        """Return how many ranges can follow that of a tick. Neighbours certainly share one only if both succeeded."""
        job = self.jobs[name]
        ticks = sorted({job.tick_of(number) for number in job.due_days(self.now)})
        succeeded = [all(map(self._rests_on_success, self._days(name, later))) for later in ticks if later >= tick]
        return sum(not (first and second) for first, second in pairwise(succeeded))

    def _rests_on_success(self, day: Day) -> bool:
        """Return whether prime has had the time to record a day's success, and has no reason to run it again."""
        state = self[day]
        if not state.has_succeeded or state.ran_at > self.now - MINUTE:
            return False
        return day not in self.promised and not self._is_called_for(day)

    def expired(self) -> None:
        """Runs are deleted with their values, so a repair of their readers may rerun them."""
        for day, state in self._states.items():
            state.is_requested |= any(self.jobs[reader].values for reader in self._readers[day.job])

    def found_no_value(self, name: str, tick: float) -> None:
        """A run fails before its task starts, because the value that it reads has expired."""
        self._worked_at = self.idle_run_at = self.now
        for day in self._days(name, tick):
            self[day].ran_at = self.now
            self.missing[day] = NO_VALUE
            self.closed.discard(day)
            self.promised.discard(day)

    # The user

    def typed(self) -> None:
        """The user runs a command or deploys."""
        self.missing_at_command = set(self.missing)
        self.disturbed_at = self.now

    def planned(self, name: str, tick: float) -> None:
        """The user confirms a plan that lists a tick."""
        self._worked_at = self.now
        self.promised.update(self._days(name, tick))
        if not self._skipped.isdisjoint(self._days(name, tick)):
            self.idle_run_at = self.now

    def requested(self, name: str, numbers: Iterable[int], options: str = "") -> None:
        """The user asks for some days to run again."""
        for day in (Day(name, number) for number in numbers):
            for one in (day, *self.downstream(day)) if "--downstream" in options else (day,):
                self[one].is_requested = True

    def revised(self, name: str, since: int) -> None:
        """A job gets a new revision, for the ticks from a day onwards."""
        job = self.jobs[name]
        for number in range(int(self.now // DAY) + 1):
            if job.tick_of(number) >= since * DAY:
                self._change(Day(name, number), [name])

    def marked(self, name: str, tick: float) -> None:
        """The user marks a tick as failed."""
        for day in self._days(name, tick):
            self.missing[day] = MARKED
            self[day].marked_at = self.now
            self._look_back(day)
            self._looked_back.discard(day)
            self.closed.discard(day)
            self._tell_readers(day)
            self._reopen_followers(day)

    def excused(self, name: str, numbers: Iterable[int]) -> None:
        """The user does without some days."""
        for number in numbers:
            self[Day(name, number)].is_excused = True

    def dismissed(self, name: str, tick: float) -> None:
        """The user dismisses a tick whose run has ended."""
        for day in self._days(name, tick):
            self._close(day)

    def pruned(self, name: str) -> None:
        """The user deletes a job."""
        self._pruned.add(name)
        for day in [day for day in self.missing if day.job == name]:
            self._close(day)
        for day in [day for day in self.changes if day.job == name]:
            roots = self.changes.pop(day)
            for reader in self.downstream(day):
                self._change(reader, roots)
