"""Plays a story on a simulated cluster, and checks prime against the oracle."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from agent.runtable.rows.notification_rows import PROBLEM_OPEN, EventKind
from tests.days.data import DAY
from tests.days.project import FIRST_MS, hours, text_of
from tests.days.search.alarms import Alarms
from tests.days.search.on_call import OnCall
from tests.days.search.oracle import Arrival, Warehouse
from tests.days.search.simulation import ROUNDS, Simulation
from tests.days.search.specs import files_of
from tests.days.search.stories import ADVICE, MINUTE, Action, Broken, Job, Story, date_of
from tests.days.search.tasks import Tasks
from tests.days.warehouse.timetables import HOUR

MORNING, NOON, EVENING = 8, 12, 23  # from the morning on, all jobs of the night have been due
_OF_THE_USER: Final = frozenset(
    {"revise", "dismiss", "mark", "reload", "reload_equal", "repair", "repair_job", "edit", "restate"}
)


class Player:
    """One story at play. Each action is a method."""

    def __init__(self, story: Story) -> None:
        self._story = story
        self._warehouse = Warehouse(story.jobs)
        self._alarms = Alarms(self._warehouse)
        self._tasks = Tasks(self._warehouse, self._alarms)
        kind = OnCall if story.on_call else Simulation
        self.simulation = self._tasks.simulation = kind(story.begin * DAY + NOON, self._tasks.begin)
        self._judged_alerts: set[str] = set()
        self._well_at: float | None = None  # of the last look, if it has found no problem and no command has followed

    def play(self) -> None:
        """Play the story, end all troubles, and follow prime's advice. Raises Broken."""
        story, simulation = self._story, self.simulation
        days = range(story.begin, story.begin + story.nights + 1)
        looks = [Action(day * DAY + hour, "look") for day in days for hour in (MORNING, EVENING)]
        first = Action(story.begin * DAY + NOON + MINUTE, "first_backfill")
        with simulation.running(alerts=story.alerts):
            simulation.apply(files_of(story, self._warehouse))
            for action in sorted((first, *story.actions, *looks[1:-1]), key=lambda one: one.at):
                simulation.until(action.at)
                self._act(action)
            self._end()

    def _act(self, action: Action) -> None:
        if action.what in _OF_THE_USER:
            if self.simulation.is_down:
                return
            self._before_a_command()
        getattr(self, action.what)(action)

    def _before_a_command(self) -> None:
        self._well_at = None
        self._alarms.command(self.simulation.now)

    def _end(self) -> None:
        self._tasks.failures.clear()
        self._tasks.delays.clear()
        self._follow_advice()
        for name in self._warehouse.edits:
            self._act(Action(self.simulation.now, "restate", name))
            self._follow_advice()
            if self._codes(name)["command"]:
                raise Broken(ADVICE, f"{name} still has old code after the printed command")

    def _follow_advice(self) -> None:
        for _round in range(ROUNDS):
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
            raise Broken(ADVICE, f"problems or unfinished runs are left after {ROUNDS} rounds of printed commands")

    def _excuse_excluded_days(self) -> None:
        """Dismiss the mails that the first backfill left out. No alert names them, so their data stays missing."""
        excluded = [problem for problem in self.simulation.problems()["problems"] if problem["exclusion"]]
        for problem in excluded:
            assert {root["job"] for root in problem["roots"]} == {"mail"}
            self.simulation.type(problem["dismiss_command"])
            self._warehouse.excused |= {("mail", day) for day in range(self._story.begin)}

    def _until_rest_by_day(self) -> None:
        simulation = self.simulation
        simulation.until_rest()
        while simulation.now % DAY < MORNING:
            simulation.until(simulation.now // DAY * DAY + MORNING + MINUTE)
            simulation.until_rest()

    def _is_well(self) -> bool:
        """Check the alerts, the list of problems and the tables. Return whether prime calls all data right."""
        alerts = self._check_alerts()
        found = self.simulation.problems()
        for job, ticks in self._missing(found):
            self._alarms.check_listed(job, ticks)
        now = self.simulation.now
        was_quiet = self._well_at is not None and self._alarms.is_quiet(self._well_at, now)
        if was_quiet and not self.simulation.has_runs:
            stale = {entry["job"] for group in found["stale"] for entry in group["ticks"]}
            self._alarms.check_quiet_night({job.name for job, _ticks in self._missing(found)}, stale)
            self._alarms.check_silence(alerts, stale)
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

    def _check_alerts(self) -> list[set[str]]:
        """Check the new alerts, and return the jobs that each one names."""
        named = []
        open_commands = {}
        for event in self.simulation.alerts():
            previous = open_commands.pop(event.problem.key, None)
            if event.state == PROBLEM_OPEN:
                open_commands[event.problem.key] = event.problem.command
            if event.state != PROBLEM_OPEN or event.id in self._judged_alerts:
                continue
            self._judged_alerts.add(event.id)
            facts = event.problem
            at, tick = (event.at_ms - FIRST_MS) / HOUR, (facts.since_ms - FIRST_MS) / HOUR
            self.simulation.note(f"at {text_of(at)} an alert was sent: {facts.jobs} {facts.kind}: {facts.why}")
            named.append({path.partition("/")[2] for path in (*facts.jobs, *facts.blocked)})
            if facts.job_count == 1 and event.kind is EventKind.PROBLEM:
                job = self._warehouse.jobs[facts.jobs[0].partition("/")[2]]
                is_follow_up = self._story.on_call and previous not in (None, facts.command)
                blocked = [self._warehouse.jobs[path.partition("/")[2]] for path in facts.blocked]
                self._alarms.check_alert(job, tick, at, blocked, is_follow_up=is_follow_up)
        return named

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
            cluster.kill(cluster.leader, round(MINUTE * HOUR), power=action.how == "power")

    def outage(self, action: Action) -> None:
        """All agents lose their power for some hours."""
        cluster = self.simulation.cluster
        if all(host.alive for host in cluster.workers):
            self.simulation.note(f"the cluster is down for {action.hours} hours")
            self._disturb(action.hours + 1)
            self._alarms.command(action.at + action.hours)
            for host in cluster.workers:
                cluster.kill(host, round(action.hours * HOUR), power=True)

    def revise(self, action: Action) -> None:
        """The user corrects a job's code, for all days or for the ticks since a day."""
        since = f" since {date_of(action.day)}" if action.day else ""
        self.simulation.note(f"{action.job} gets a new revision{since}")
        self._warehouse.revisions[action.job].append(action.day or 0)
        self.simulation.apply(files_of(self._story, self._warehouse))

    def edit(self, action: Action) -> None:
        """The user applies other code without a revision. `how` is a `Code.edit`, so "" reverts all edits."""
        self.simulation.note(f"{action.job} gets the code {action.how or 'that it had at first'}")
        self._warehouse.edits[action.job] = action.how
        self.simulation.apply(files_of(self._story, self._warehouse))

    def restate(self, action: Action) -> None:
        """The user types the command that `prime job code` prints for the days of old code."""
        if command := self._codes(action.job)["command"]:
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
            self._warehouse.excused |= {(job.name, day) for day in days}
            if "not finished yet" not in output:  # else prime has warned that a new result lists the tick again
                self._alarms.dismissed(job, tick)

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
        self.simulation.type(f"prime backfill shop/{action.job} --day {date_of(action.day)} --again {action.how} --yes")

    def repair(self, action: Action) -> None:
        """The user types the printed commands, for all jobs or one. how: only the `first`, or `repair --all`."""
        if action.how == "all" and not self._story.on_call:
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
