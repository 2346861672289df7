"""Plays a story on a simulated cluster, and checks prime against the oracle."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final

from tests.days.data import DAY
from tests.days.project import hours, text_of
from tests.days.search.alarms import Alarms
from tests.days.search.alert_oracle import AlertOracle
from tests.days.search.on_call import OnCall
from tests.days.search.oracle import Arrival, Warehouse
from tests.days.search.simulation import Simulation
from tests.days.search.specs import files_of
from tests.days.search.stories import ADVICE, MINUTE, NOON, Action, Broken, Job, Story, date_of
from tests.days.search.tasks import Tasks
from tests.days.warehouse.timetables import HOUR

MORNING, EVENING = 8, 23  # from the morning on, all jobs of the night have been due
_OF_THE_USER: Final = frozenset(
    {
        "revise",
        "dismiss",
        "mark",
        "reload",
        "reload_equal",
        "repair",
        "repair_job",
        "edit",
        "restate",
        "prune",
        "run_by_hand",
    }
)


class Player:
    """One story at play. Each action is a method."""

    def __init__(self, story: Story) -> None:
        self._story = story
        self._warehouse = Warehouse(story.jobs)
        self._alarms = Alarms(self._warehouse, declares_builds=not story.files)
        self._tasks = Tasks(self._warehouse, self._alarms)
        begin, start_task = story.begin * DAY + NOON, self._tasks.begin
        self.simulation = OnCall(begin, start_task, story.channel) if story.on_call else Simulation(begin, start_task)
        self._tasks.simulation = self.simulation
        self._alert_oracle = AlertOracle(story)
        self._checked = 0  # entries of the history
        self._well_at: float | None = None  # of the last look, if it has found no problem and no command has followed

    def play(self) -> None:
        """Play the story, end all troubles, and follow prime's advice. Raises Broken."""
        story, simulation = self._story, self.simulation
        days = range(story.begin, story.begin + story.nights + 1)
        looks = [Action(day * DAY + hour, "look") for day in days for hour in (MORNING, EVENING)]
        first = Action(story.backfill_at, "first_backfill")
        with simulation.running(alerts=story.alerts):
            simulation.apply(files_of(story, self._warehouse))
            for action in sorted((first, *story.actions, *looks[1:-1]), key=lambda one: one.at):
                simulation.until(action.at)
                self._act(action)
            self._end()

    def _act(self, action: Action) -> None:
        if action.what in _OF_THE_USER:
            if self.simulation.is_down or action.job in self._warehouse.pruned:
                return
            self._before_a_command()
        getattr(self, action.what)(action)

    def _before_a_command(self) -> None:
        self._well_at = None
        self._alarms.command(self.simulation.now)

    def _end(self) -> None:
        self._tasks.failures.clear()
        self._tasks.delays.clear()
        self._until_rest_by_day()
        self.simulation.inbox.forget_uses(before=self._tasks.failed_at)
        self._follow_advice()
        for name in self._warehouse.edits:
            self._act(Action(self.simulation.now, "restate", name))
            self._follow_advice()
            if self._codes(name)["command"]:
                raise Broken(ADVICE, f"{name} still has old code after the printed command")
        self.simulation.inbox.check_empty()

    def _follow_advice(self) -> None:
        rounds = self.simulation.rounds
        for _round in range(rounds):
            self._until_rest_by_day()
            if self._story.on_call:
                self._excuse_excluded_days()
            if self._is_well():
                return
            self._before_a_command()
            began = self.simulation.now
            commands = self.simulation.follow_advice(repairs_all=self._story.repairs_all)
            if any(command.startswith("prime run") for command in commands):  # a mark leaves its readers missing
                self._alarms.trouble(began, self.simulation.now)
        self._until_rest_by_day()
        if not self._is_well():
            self.simulation.printed_commands()
            raise Broken(ADVICE, f"problems or unfinished runs are left after {rounds} rounds of printed commands")

    def _excuse_excluded_days(self) -> None:
        """Dismiss the mails that the first backfill left out. No alert names them, so their data stays missing."""
        excluded = [problem for problem in self.simulation.problems()["problems"] if problem["exclusion"]]
        for problem in excluded:
            assert {root["job"] for root in problem["roots"]} == {"mail"}
            self.simulation.type(problem["dismiss_command"])
            self._excuse("mail", range(self._story.begin))

    def _excuse(self, name: str, days: Iterable[int]) -> None:
        self._warehouse.excused |= {(name, day) for day in days}
        self.simulation.record("excused", name, days)

    def _until_rest_by_day(self) -> None:
        simulation = self.simulation
        simulation.until_rest()
        while simulation.now % DAY < MORNING:
            simulation.until(simulation.now // DAY * DAY + MORNING + MINUTE)
            simulation.until_rest()

    def _is_well(self) -> bool:
        """Check the alerts, the list of problems and the tables. Return whether prime calls all data right."""
        self._check_history()
        found = self.simulation.problems()
        for job, ticks in self._missing(found):
            self._alarms.check_listed(job, ticks)
        now = self.simulation.now
        was_quiet = self._well_at is not None and self._alarms.is_quiet(self._well_at, now)
        if was_quiet and not self.simulation.has_runs:
            stale = {entry["job"] for group in found["stale"] for entry in group["ticks"]}
            self._alarms.check_quiet_night({job.name for job, _ticks in self._missing(found)}, stale)
        is_well = not (found["findings"] or self.simulation.has_runs)
        self._well_at = now if is_well else None
        if is_well:
            self._warehouse.check(now)
            self._alarms.changed.clear()
            for name in self._warehouse.edits:
                self._warehouse.check_old_code(self._warehouse.jobs[name], self._codes(name)["old"]["ticks"])
        return is_well

    def _codes(self, name: str) -> Any:
        """Return the document of `prime job code`."""
        return self.simulation.document(f"prime job code {name} -p shop")

    def _check_history(self) -> None:
        """Check the tasks and messages since the last call."""
        simulation = self.simulation
        simulation.receive()
        self._alert_oracle.check(simulation.history[self._checked :], simulation.now)
        self._checked = len(simulation.history)

    def _missing(self, found: Any) -> Iterator[tuple[Job, list[float]]]:
        """Yield the ticks that a list of problems shows as missing. Of a range with holes, only its ends are known."""
        for problem in found["problems"]:
            for entry in (*problem["roots"], *problem["blocks"]):
                first, last = hours(entry["first"]), hours(entry["last"])
                ticks = [first + days * DAY for days in range(round((last - first) / DAY) + 1)]
                if not entry["closed"]:
                    yield self._warehouse.jobs[entry["job"]], ticks if len(ticks) == entry["count"] else [first, last]

    def _disturb(self, hours_more: float = 0) -> None:
        self._alarms.trouble(self.simulation.now, self.simulation.now + hours_more)

    def look(self, _action: Action) -> None:
        """Check all that prime shows."""
        if not self.simulation.is_down and self.simulation.now % DAY >= MORNING - MINUTE:
            self._is_well()

    def first_backfill(self, _action: Action) -> None:
        """The user loads the days before the project was applied."""
        command = f"prime backfill -p shop --from {date_of(0)} --to {date_of(self._story.begin - 1)} --yes"
        if self._story.spares_mail and "mail" in self._warehouse.jobs:
            command += " --except mail"
            if not self._warehouse.jobs["mail"].after:  # its past days are not loaded, and not missing either
                self._warehouse.excused |= {("mail", day) for day in range(self._story.begin)}
            self.simulation.record("excused", "mail", range(self._story.begin))
            self._disturb(1)
        self.simulation.type(command)

    def fail(self, action: Action) -> None:
        """The tasks of a job fail for some hours."""
        self._tasks.failures.append(action)

    def slow(self, action: Action) -> None:
        """The next task of a job is slow."""
        self._tasks.delays.append(action)

    def late_rows(self, action: Action) -> None:
        """The source of a load gets rows for a past day, or for all."""
        self.simulation.note(f"the source of {action.job} gets late rows")
        for day in range(int(action.at // DAY)) if action.day is None else [action.day]:
            self._arrive(action.job, day)

    def _arrive(self, name: str, day: int, *, is_reported: bool = False) -> None:
        self._warehouse.arrivals.setdefault((name, day), []).append(Arrival(self.simulation.now, is_reported))

    def failover(self, action: Action) -> None:
        """The leader is killed. With `power`, its tasks end too."""
        cluster = self.simulation.cluster
        if cluster.leader is not None:
            self.simulation.note(f"the leader {'loses its power' if action.how else 'is killed'}")
            self.simulation.record("down", MINUTE if action.how else 0)
            cluster.kill(cluster.leader, round(MINUTE * HOUR), power=action.how == "power")

    def outage(self, action: Action) -> None:
        """All agents lose their power for some hours."""
        cluster = self.simulation.cluster
        if all(host.alive for host in cluster.workers):
            self.simulation.note(f"the cluster is down for {action.hours} hours")
            self.simulation.record("down", action.hours)
            self._disturb(action.hours + 1)
            self._alarms.command(action.at + action.hours)
            for host in cluster.workers:
                cluster.kill(host, round(action.hours * HOUR), power=True)

    def revise(self, action: Action) -> None:
        """The user corrects the code of some jobs, for all days or for the ticks since a day."""
        since = f" since {date_of(action.day)}" if action.day else ""
        self.simulation.note(f"{action.job} gets a new revision{since}")
        warehouse = self._warehouse
        for job in (warehouse.jobs[name] for name in action.job.split()):
            warehouse.revisions[job.name].append(action.day or 0)
            self.simulation.record("revised", job.name, action.day or 0)
            self.simulation.record("compared", job.name, warehouse.outdated(job, job.due_days(self.simulation.now)))
        self.simulation.apply(files_of(self._story, warehouse))

    def prune(self, action: Action) -> None:
        """The user removes a job and those that read nothing else, with the requests of `prime job apply --prune`."""
        jobs = [job for job in self._story.jobs if job.name == action.job or job.above == (action.job,)]
        self.simulation.note(f"{action.job} is pruned")
        self._disturb()
        self._warehouse.pruned |= {job.name for job in jobs}
        self.simulation.apply(files_of(self._story, self._warehouse))
        for job in reversed(jobs):
            self.simulation.delete_job(job.name, job.namespace)
            self.simulation.record("pruned", job.name)

    def event(self, action: Action) -> None:
        """An event arrives at a job's webhook."""
        if not self.simulation.is_down:
            self.simulation.send_event(action.job, {"number": action.day})

    def edit(self, action: Action) -> None:
        """The user applies other code without a revision. `how` is a `Code.edit`, so "" reverts all edits."""
        self.simulation.note(f"{action.job} gets the code {action.how or 'that it had at first'}")
        self._warehouse.edits[action.job] = action.how
        self.simulation.apply(files_of(self._story, self._warehouse))

    def restate(self, action: Action) -> None:
        """The user types the command that `prime job code` prints for the days of old code."""
        if command := self._codes(action.job)["command"]:
            self.simulation.record("requested", action.job, self._warehouse.old_days(action.job))
            self.simulation.confirm(command)

    def dismiss(self, action: Action) -> None:
        """The user dismisses the missing days of a job, or with `oldest` one of them."""
        listed = self._missing(self.simulation.problems())
        ticks = sorted({tick for job, ticks in listed if job.name == action.job for tick in ticks})
        job = self._warehouse.jobs[action.job]
        for tick in ticks[:1] if action.how == "oldest" else ticks:
            code, output = self.simulation.type(
                f"prime problems dismiss shop/{job.name} --at {text_of(tick)} --reason -"
            )
            if code:
                continue
            self._disturb()
            days = job.days_of(tick) if job.has_days else range(int(tick // DAY) + 1)
            self._excuse(job.name, days)
            if "not finished yet" not in output:  # else prime has warned that a new result lists the tick again
                self._alarms.dismissed(job, tick)
                self.simulation.record("dismissed", job.name, tick)

    def mark(self, action: Action) -> None:
        """The source of a load is corrected for a day, and the user marks its run as failed, even if it is active."""
        assert action.day is not None
        job = self._warehouse.jobs[action.job]
        day = date_of(action.day)
        self._disturb()
        command = f"prime run mark shop/{job.name} failed --day {day} --discard-steps --reason wrong"
        code, _output = self.simulation.type(command)
        self._arrive(job.name, action.day, is_reported=code == 0)
        if code == 0:
            self._alarms.marked(job, job.tick_of(action.day))
            self.simulation.record("marked", job.name, job.tick_of(action.day))
        self._alarms.decided_anew(job, [job.tick_of(action.day)], self.simulation.now)

    def reload(self, action: Action) -> None:
        """The source of a load gets rows for a day, and the user loads it again."""
        assert action.day is not None
        self._arrive(action.job, action.day)
        self.reload_equal(action)

    def reload_equal(self, action: Action) -> None:
        """The user loads a day again."""
        assert action.day is not None
        self._disturb(1)  # a day that was never loaded leaves the jobs after it missing
        days = [action.day, *self._warehouse.jobs[action.job].reloading(action.day)]
        self.simulation.record("requested", action.job, days, action.how)
        self.simulation.type(f"prime backfill shop/{action.job} --day {date_of(action.day)} --again {action.how} --yes")

    def run_by_hand(self, action: Action) -> None:
        """The source of a load gets rows for a day, and the user loads them with a manual run that takes `hours`."""
        assert action.day is not None
        self._arrive(action.job, action.day)
        self._disturb(action.hours + 1)
        self._tasks.manual_hours = action.hours
        code, output = self.simulation.type(f"prime job run {action.job} -p shop --day {date_of(action.day)}")
        assert code == 0, output

    def repair(self, action: Action) -> None:
        """The user types the printed commands, for all jobs or one. how: only the `first`, or `repair --all`."""
        if isinstance(self.simulation, OnCall):
            self.simulation.react(only_first=action.how == "first")
            return
        if action.how == "all":
            self.simulation.confirm(f"prime repair --all {f'shop/{action.job} --upstream' if action.job else ''}")
            return
        commands = self.simulation.printed_commands(f"--job shop/{action.job}" if action.job else "")
        for command in commands[:1] if action.how == "first" else commands:
            self.simulation.confirm(command)

    def repair_job(self, action: Action) -> None:
        """The user repairs only one job, or one day of it, whatever is wrong above it."""
        day = "" if action.day is None else f" --day {date_of(action.day)}"
        if self._warehouse.jobs[action.job].kind == "mail":
            self._alarms.named.add(action.job)
        self._disturb(1)
        self.simulation.type(f"prime repair shop/{action.job}{day} {action.how} --yes")
