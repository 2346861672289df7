"""Plays a story about gaps on a simulated cluster, and checks prime against its oracle."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any, Final

from tests.days.data import DAY, WEEK, Period, copied, from_output, to_output
from tests.days.project import accepting_gaps, hours, window_in
from tests.days.search.file_kinds import file_of
from tests.days.search.gap_oracle import Tables
from tests.days.search.gap_stories import BEGIN, ONE_RUN_PER_DAY, TIMETABLES, Event, GapStory
from tests.days.search.on_call import OnCall
from tests.days.search.simulation import Simulation
from tests.days.search.stories import ADVICE, FALSE_GREEN, MINUTE, Broken, date_of
from tests.days.warehouse.api import Refused
from tests.days.warehouse.tasks import Attempt
from tests.days.warehouse.timetables import HOUR

_ZONE_WARNING: Final = re.compile(r"between the two midnights.*`(prime backfill shop/load [^`]*)`.*`(--except .*)`")


class GapPlayer:
    """One story at play. Each event is a method."""

    def __init__(self, story: GapStory) -> None:
        self._story = story
        self.simulation = (OnCall if story.on_call else Simulation)(BEGIN, self._begin)
        self._rows = Tables()
        self._timetable = story.timetable
        self._zone = story.zone
        self._dates = {"start_date": date_of(0)}
        self._revision = 1
        self._failing = ""  # a job
        self._slow: dict[str, float] = {}  # the hours of a job's next task
        self._dismissed: dict[str, list[Period]] = {}  # gaps, by job
        self._timetables = {story.timetable}  # all that the load has had
        self._empty_reports = 0
        self._lines_read = 0  # of the transcript, in search of warnings

    def play(self) -> None:
        """Play the story, and follow prime's advice. Raises Broken."""
        simulation = self.simulation
        with simulation.running():
            self._apply()
            for event in self._story.events:
                self._wait(event.after)
                simulation.note(f"{event.what} {event.how}{' with a new revision' if event.revises else ''}")
                self._revision += event.revises
                getattr(self, event.what)(event)
            self._slow.clear()
            self._wait(WEEK + DAY if self._story.has_weeks else 2 * DAY)
            simulation.until((simulation.now // DAY + 1) * DAY + 18.2)  # no tick is due for some hours
            self._end()
            simulation.receive()
            if not simulation.problems()["findings"]:
                simulation.inbox.check_empty()

    def _end(self) -> None:
        rounds = self.simulation.rounds + self._story.extra_rounds
        self.simulation.until_rest()
        self._heed_zone_warning()
        for _round in range(rounds):
            if self._is_well():
                return
            self._follow_advice()
            self._heed_zone_warning()
        if not self._is_well() and not self._waits_for_a_decision():
            self.simulation.printed_commands()
            raise Broken(ADVICE, f"problems are left after {rounds} rounds of printed commands")

    def _follow_advice(self) -> None:
        """Type the printed commands, and remember the gaps that they dismiss."""
        entries = self.simulation.problems()["uncovered"]
        commands = self.simulation.follow_advice(repairs_all=self._story.repairs_all)
        for entry in entries:
            if entry["dismiss_command"] in commands:
                self._dismissed.setdefault(entry["job"], []).extend(_gaps_in(entry))
        self.simulation.until_rest()

    def _heed_zone_warning(self) -> None:
        """Run the reload from the latest time zone warning. Only a user whose load writes daily files needs it."""
        transcript = self.simulation.transcript
        commands = _ZONE_WARNING.findall("\n".join(transcript[self._lines_read :]))
        self._lines_read = len(transcript)
        if commands and self._story.daily_files:
            reload, only_downstream = commands[-1]
            for command in (reload, f"{reload} {only_downstream}"):
                self.simulation.confirm(command)
                self.simulation.until_rest()

    def _waits_for_a_decision(self) -> bool:
        """Return whether only ticks are missing that were skipped with a part of their input, which no repair mends."""
        problems = self.simulation.problems()["problems"]
        states = {root["state"] for problem in problems for root in problem["roots"]}
        return states == {"input_skipped"}

    def _is_well(self) -> bool:
        """Check the tables if only gaps are listed. Return whether all of these need another schedule."""
        found = self.simulation.problems()
        if found["open_ticks"] or found["stale_ticks"]:
            return False
        entries = found.get("uncovered", ())
        if self._story.daily_files and entries:  # the plans for these gaps may still warn about time zones
            return False
        gaps = {name: list(periods) for name, periods in self._dismissed.items()}
        for entry in entries:
            gaps.setdefault(entry["job"], []).extend(_gaps_in(entry))
        if self._story.reader != "batches":
            self._rows.check_windows(gaps, self.simulation.now)
            self._rows.check_versions(gaps, self._revision)
        elif not gaps:
            self._rows.check_batches()
        return all(entry["cause"] == "schedule" for entry in entries)

    def _wait(self, hours_more: float) -> None:
        self.simulation.until(self.simulation.now + hours_more)

    def _apply(self) -> None:
        specs = {"load": self._load(), "report": self._report()}
        files = []
        for name, spec in specs.items():
            config = {"IMAGE": "none", "WORK": f"{name} {spec.get('revision', 1)}", **spec["task"].get("config", {})}
            spec["task"] |= {"name": "container", "executor": "sim", "config": config}
            spec["behavior"]["overlap"] = "skip"
            files.append(file_of({"version": 3, "name": name, "owner": "me", **spec}, self._story.files))
        try:
            self.simulation.apply({"main": files})
        except Refused as refusal:
            if "no run covers" not in str(refusal):
                raise
            self.simulation.note("the apply rejects a gap, but an earlier release has stored these jobs")
            with accepting_gaps():
                self.simulation.apply({"main": files})

    def _load(self) -> dict[str, Any]:
        timetable = TIMETABLES[self._timetable]
        schedule = {"interval": timetable.interval, "location": self._zone, **self._dates}
        if self._story.reader == "batches":
            task = {"config": {"LAST": "{{ .state.last }}"}}
            return {"schedule": schedule, "task": task, "behavior": {}, "state": {"last": int(BEGIN)}}
        behavior = {"needs_ticks": "all"}
        if self._story.lookback and timetable.lookback:
            behavior["lookback"] = timetable.lookback
        return {"schedule": schedule, "task": self._window(), "behavior": behavior, "revision": self._revision}

    def _window(self) -> dict[str, Any]:
        window = TIMETABLES[self._timetable].window
        return {"window": window if "preset" in window else window | {"location": self._zone}}

    def _report(self) -> dict[str, Any]:
        reader = self._story.reader
        spec: dict[str, Any] = {"schedule": {"after": "load"}, "behavior": {"needs_ticks": "all"}}
        if reader == "batches":
            return spec | {"task": {}, "inputs": ["load"]}
        spec["behavior"] |= {"on_stale": "run" if self._story.lookback else "wait"}
        if reader == "after":
            return spec | {"task": self._window()}
        weekday, size = ("MON", "1w") if reader == "weekly" else ("*", "1d")
        schedule = {"interval": f"0 14 * * {weekday}", "start_date": date_of(0)}
        return spec | {"schedule": schedule, "task": {"window": {"size": size}}, "dependencies": [{"job": "load"}]}

    def _begin(self, environment: Mapping[str, str]) -> Attempt:
        """Start a task, which reads now and writes at its end."""
        name, revision = environment["WORK"].split()
        now = self.simulation.now
        window = window_in(environment)
        outputs: dict[str, Any] = {}
        if "LAST" in environment:
            rows = copied(name, int(revision), None, Period(int(environment["LAST"]), int(now)), now)
            outputs = {"batch": to_output(rows), "_state": {"last": int(now)}}
        elif self._story.reader == "batches":
            batches = [from_output(value["outputs"]["batch"]) for value in json.loads(environment["INPUTS"])["load"]]
            rows = {time: version for batch in batches for time, version in batch.items()}
        else:
            upstream = None if name == "load" else self._rows.tables["load"]
            rows = copied(name, int(revision), upstream, window, now)
        tick = environment["SCHEDULED_AT"]
        subject = f"{name} of {tick[5:]} for {environment['DSTART'][5:]} to {environment['DEND'][5:]}"

        def ended(exit_code: int | None) -> None:
            self.simulation.note(f"{subject} {f'writes {len(rows)} rows' if exit_code == 0 else 'fails'}")
            self._empty_reports += exit_code == 0 and name == "report" and not rows
            if exit_code == 0 and self._story.reader == "batches":
                self._rows.tables[name].upsert(rows)
            elif exit_code == 0:
                file = environment["DSTART"][:10] if self._story.daily_files and name == "load" else ""
                self._rows.replace(name, window, rows, hours(tick), file)

        return Attempt(round(self._slow.pop(name, MINUTE) * HOUR), int(name == self._failing), outputs, ended)

    def disable(self, event: Event) -> None:
        """A job is disabled for a while."""
        self.simulation.type(f"prime job disable {event.how} -p shop --reason pause")
        self._empty_reports = 0
        self._wait(event.hours)
        loads_each_day = self._timetables <= {*ONE_RUN_PER_DAY} and self._story.reader == "daily"
        if loads_each_day and self._empty_reports and not self.simulation.problems()["findings"]:
            raise Broken(FALSE_GREEN, "the report has run on a day that was never loaded, and nothing is listed")
        self.simulation.type(f"prime job enable {event.how} -p shop")

    def slow(self, event: Event) -> None:
        """The next task of a job takes so long that `overlap` skips later ticks."""
        self._slow[event.how] = event.hours
        self._wait(event.hours)

    def fail(self, event: Event) -> None:
        """The tasks of a job fail for a while."""
        self._failing = event.how
        self._wait(event.hours)
        self._failing = ""

    def outage(self, event: Event) -> None:
        """All agents lose their power for a while."""
        for host in self.simulation.cluster.workers:
            self.simulation.cluster.kill(host, round((event.hours - 1) * HOUR), power=True)
        self._wait(event.hours)

    def timetable(self, event: Event) -> None:
        """The load gets another schedule and window."""
        self._timetable = event.how
        self._timetables.add(event.how)
        self._apply()

    def zone(self, event: Event) -> None:
        """The load moves to another time zone."""
        self._zone = event.how
        self._apply()

    def revise(self, _event: Event) -> None:
        """The load gets a new revision."""
        self._revision += 1
        self._apply()

    def end(self, event: Event) -> None:
        """The schedule of the load ends today, and is extended later."""
        self._dates = {"start_date": date_of(0), "end_date": date_of(int(self.simulation.now // DAY))}
        self._apply()
        self._wait(event.hours)
        del self._dates["end_date"]
        self._apply()

    def start_later(self, event: Event) -> None:
        """The schedule of the load begins again in three days."""
        self._dates["start_date"] = date_of(int(self.simulation.now // DAY) + 3)
        self._apply()
        self._wait(event.hours)

    def delete(self, event: Event) -> None:
        """Both jobs are deleted, and applied again later."""
        for name in ("report", "load"):
            self.simulation.delete_job(name, "main")
        self._wait(event.hours)
        self._apply()

    def old_backfill(self, _event: Event) -> None:
        """The user loads two days from the week before the project began."""
        first = int(BEGIN // DAY) - 6
        self.simulation.type(f"prime backfill shop/load --from {date_of(first)} --to {date_of(first + 1)} --yes")


def _gaps_in(entry: Any) -> list[Period]:
    return [Period(hours(gap["start"]), hours(gap["end"])) for gap in entry["gaps"]]
