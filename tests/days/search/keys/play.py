"""Plays a story about families on a simulated cluster, and checks prime against the oracles."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from datetime import date
from math import inf
from typing import Any, Final

from tests.days.data import DAY
from tests.days.project import hours, text_of
from tests.days.search.history import Message
from tests.days.search.keys.key_dates import Dates
from tests.days.search.keys.run_oracle import RunOracle, Tick
from tests.days.search.keys.specs import files_of
from tests.days.search.keys.stories import NO_KEY, SET, WRONG_KEYS, KeyAction, KeyStory
from tests.days.search.keys.tasks import KeyTasks
from tests.days.search.keys.warehouse import KeyWarehouse
from tests.days.search.on_call import OnCall
from tests.days.search.play import EVENING, MORNING
from tests.days.search.simulation import Simulation
from tests.days.search.stories import ADVICE, FALSE_ALARM, MINUTE, NO_NEWS, NOON, Broken, date_of
from tests.days.warehouse.timetables import HOUR

_HARMLESS: Final = frozenset({"look", "discover", "late_rows"})  # these actions must not cause a problem
_DISMISSAL: Final = re.compile(r"removed\..*`(prime problems dismiss (.*) --reason TEXT)`")
_FORGETTING: Final = re.compile(r"`(prime partition remove .* --forget.*)`")


class KeyPlayer:
    """One story at play. Each action is a method."""

    def __init__(self, story: KeyStory) -> None:
        self._story = story
        self._warehouse = KeyWarehouse(story.jobs)
        self._keys = self._warehouse.keys
        self._runs = RunOracle(self._warehouse)
        self._tasks = KeyTasks(self._warehouse, self._runs)
        begin, start_task = story.begin * DAY + NOON, self._tasks.begin
        self.simulation = OnCall(begin, start_task, story.channel) if story.on_call else Simulation(begin, start_task)
        self._tasks.simulation = self.simulation
        self._well_at = -inf  # when prime last listed nothing
        self._disturbed_at = 0.0
        self._edits: Counter[str] = Counter()  # code changes without a revision, by job

    def play(self) -> None:
        """Play the story, end all faults, and follow prime's advice. Raises Broken."""
        story, simulation = self._story, self.simulation
        days = range(story.begin, story.begin + story.nights + 1)
        looks = [KeyAction(day * DAY + hour, "look") for day in days for hour in (MORNING, EVENING)]
        first = KeyAction(story.begin * DAY + NOON + MINUTE, "first_backfill")
        with simulation.running():
            self._begin()
            for action in sorted((first, *story.actions, *looks[1:-1]), key=lambda one: one.at):
                simulation.until(action.at)
                self._act(action)
            self._end()

    def _begin(self) -> None:
        story, simulation = self._story, self.simulation
        self._keys.start_with(story.first_keys, simulation.now, are_late=story.catches_up and not story.listed)
        self._apply(story.first_keys)
        self.discover()

    def _act(self, action: KeyAction) -> None:
        simulation = self.simulation
        while simulation.is_down:
            simulation.until(simulation.now + MINUTE / 4)
        if action.what in ("remove", "close") and simulation.now > action.at:
            simulation.until(simulation.now + MINUTE / 60)  # the previous command's tasks are already being launched
        if action.what not in _HARMLESS:
            self._disturbed_at = simulation.now
        if action.what not in (*_HARMLESS, "first_backfill", "repair"):
            self._runs.touched.update([action.key] if action.key else self._keys.known)
        getattr(self, action.what)(action)

    def _end(self) -> None:
        simulation = self.simulation
        self._tasks.failures.clear()
        self._tasks.delays.clear()
        self._until_rest_by_day()
        simulation.inbox.forget_uses(before=self._tasks.failed_at)
        rounds = 0
        while not self._is_well():
            if rounds == simulation.rounds:
                simulation.printed_commands()
                raise Broken(ADVICE, f"problems or unfinished runs are left after {rounds} rounds of commands")
            rounds += 1
            self._disturbed_at = simulation.now
            self._dismiss_gone_keys()
            simulation.follow_advice(repairs_all=self._story.repairs_all)
            self._until_rest_by_day()
            self._dismiss_gone_keys()
        simulation.inbox.check_empty()

    def _dismiss_gone_keys(self) -> None:
        """Run the dismissals that `prime problems` suggests for the keys whose source is gone."""
        if not self._warehouse.gone:
            return
        found = self.simulation.problems()
        advice = [text for entry in (*found["problems"], *found["stale"]) for text in entry["advice"]]
        for command, paths in dict.fromkeys(_DISMISSAL.findall("\n".join(advice))):
            members = {tuple(path.removeprefix("shop/").split(".")) for path in paths.split()}
            if self._warehouse.gone.isdisjoint(key for _job, key in members):
                continue
            missing = self._listed_days(found | {"stale": []})
            self._warehouse.dismissed.update(place for place in missing if place[:2] in members)
            self.simulation.follow(command)
            self._cancel_waiting_runs({key for _job, key in members})

    def _cancel_waiting_runs(self, keys: set[str]) -> None:
        """Follow a dismissal's note about the unfinished runs of some keys: cancel them, and dismiss again."""
        simulation = self.simulation
        for run in list(simulation.cluster.table.rows.runs.values()):
            if run.job.partition(".")[2] in keys & self._warehouse.gone:
                simulation.follow(f"prime run cancel {run.id}")
                simulation.follow(f"prime problems dismiss shop/{run.job} --reason TEXT")

    def _until_rest_by_day(self) -> None:
        simulation = self.simulation
        simulation.until_rest()
        while simulation.now % DAY < MORNING:
            simulation.until(simulation.now // DAY * DAY + MORNING + MINUTE)
            simulation.until_rest()

    def _is_well(self) -> bool:
        """Check the problems, the alerts and the tables. Return whether prime considers all data correct."""
        simulation = self.simulation
        simulation.receive()
        self._check_grouping()
        found = simulation.problems()
        for tick in self._missing(found):
            if tick.job.kind != "build" and not self._keys.has_tick(*tick):
                raise Broken(FALSE_ALARM, f"{tick} is missing outside its key's dates")
        if simulation.has_runs:
            return False
        if self._well_at > max(self._disturbed_at, self._tasks.failed_at):
            self._check_quiet_period(found)
        if not _is_truncated(found):
            self._warehouse.check(simulation.now, set(self._listed_days(found)))
        if found["findings"]:
            return False
        self._well_at = simulation.now
        return True

    def _check_quiet_period(self, found: Any) -> None:
        """Raise Broken if a period without faults led to a problem or an alert, except for a lookback's stale days."""
        for tick in self._missing(found):
            raise Broken(FALSE_ALARM, f"after a quiet night, {tick} is missing")
        self._runs.check_single_runs(self._well_at)
        readers = [job for job in self._story.jobs if job.above and job.kind != "mail"]
        if self._warehouse.jobs["load"].lookback and any(job.on_stale != "run" for job in readers):
            return
        if found["findings"]:
            self.simulation.printed_commands()
            raise Broken(FALSE_ALARM, "after a quiet night, problems are listed")
        for alert in self._alerts():
            if alert.at > self._well_at:
                raise Broken(FALSE_ALARM, f"alert {alert} is sent during a quiet night")

    def _check_grouping(self) -> None:
        """Raise Broken if keys of one family get separate alerts at the same time and for the same reason."""
        seen = set()
        for alert in self._alerts():
            families = frozenset(root.partition(".")[0] for root in alert.roots)
            subject = (round(alert.at / MINUTE), families, alert.kind, alert.why)
            if subject in seen:
                raise Broken(NO_NEWS, f"alert {alert} is not grouped with its family's")
            seen.add(subject)

    def _alerts(self) -> list[Message]:
        """Return the first message of each alert."""
        messages = [entry for entry in self.simulation.history if isinstance(entry, Message)]
        return list({message.key: message for message in reversed(messages)}.values())

    def _missing(self, found: Any) -> Iterator[Tick]:
        """Yield the first and last tick of each range that prime lists as missing."""
        for problem in found["problems"]:
            for entry in (*problem["roots"], *problem["blocks"]):
                name, _dot, key = entry["job"].partition(".")
                if not entry["closed"]:
                    yield from (Tick(self._warehouse.jobs[name], key, hours(entry[end])) for end in ("first", "last"))

    def _listed_days(self, found: Any) -> Iterator[tuple[str, str, int]]:
        """Yield the jobs, keys and days within the ranges that prime lists as missing or stale."""
        missing = [entry for problem in found["problems"] for entry in (*problem["roots"], *problem["blocks"])]
        stale = [entry for group in found["stale"] for entry in group["ticks"]]
        for model in found.get("outdated_models", ()):
            yield from ((model["job"], NO_KEY, day) for day in range(int(self.simulation.now // DAY)))
        for entry in missing + stale:
            name, _dot, key = entry["job"].partition(".")
            job = self._warehouse.jobs[name]
            first = 0 if job.kind == "build" else job.days_of(hours(entry["first"])).start
            yield from ((name, key, day) for day in range(first, job.days_of(hours(entry["last"])).stop))

    def _apply(self, keys: list[str]) -> list[str]:
        """Apply the project with `--prune`, and return the notes."""
        files = files_of(self._story, keys, self._warehouse.revisions, self._edits)
        return self.simulation.apply(files, prune_partitions=True)

    def _partition(self, verb: str, arguments: str) -> bool:
        """Run `prime partition` on the set, and return whether it succeeded."""
        return self._change_keys(f"prime partition {verb} {SET} {arguments.strip()} -p shop")

    def _change_keys(self, command: str) -> bool:
        code, output = self.simulation.type(command)
        is_in_use = output.rstrip().endswith(("(job_in_replay)", "(partition_in_use)")) and self.simulation.has_runs
        if code and not is_in_use:
            raise Broken(WRONG_KEYS, f"`{command}` fails: {output}")
        return not code

    def _listed_dates(self) -> dict[str, dict[str, Dates]]:
        return {
            family["name"]: {one["key"]: Dates(_day(one["from"], -inf), _day(one["to"], inf)) for one in family["keys"]}
            for family in self.simulation.call("listPartitions", {"consistent": True})["families"]
        }

    def _check_keys(self) -> None:
        for name, listed in self._listed_dates().items():
            expected = self._keys.families[name]
            if self._story.listed:  # a pruned key ends at a tick, which may not correspond to one day
                listed, expected = _activity(listed), _activity(expected)
            if listed != expected:
                raise Broken(WRONG_KEYS, f"prime lists {listed} for {name}, not {expected}")

    def look(self, action: KeyAction) -> None:
        """Check everything that prime shows."""
        self._is_well()
        if action.at % DAY == MORNING and not self.simulation.cluster.world.running:
            self._runs.check_night(self.simulation.now)

    def first_backfill(self, _action: KeyAction) -> None:
        """The user loads the earlier days, unless all jobs catch up."""
        story = self._story
        if not story.catches_up or any(job.kind == "build" for job in story.jobs):
            self.simulation.type(f"prime backfill -p shop --from {date_of(0)} --to {date_of(story.begin - 1)} --yes")

    def add(self, action: KeyAction) -> None:
        """The user adds a key, optionally from a day or with `--reactivate`."""
        if self._story.listed or action.how:
            self._warehouse.gone.discard(action.key)
        if self._story.listed:
            self.simulation.note(f"{action.key} is added to the list")
            self._keys.add(action.key, None, self.simulation.now, reactivates=True)
            self._apply(self._keys.active)
        else:
            self._keys.add(action.key, action.day, self.simulation.now, reactivates=bool(action.how))
            first = "" if action.day is None else f" --from {date_of(action.day)}"
            self._partition("add", f"{action.key}{first} {action.how}")
        self._check_keys()

    def discover(self, _action: KeyAction | None = None) -> None:
        """A discovery job adds all known keys, including the removed ones."""
        if self._keys.known and not self._story.listed:
            self._partition("add", " ".join(self._keys.known))
        self._check_keys()

    def remove(self, action: KeyAction) -> None:
        """The user ends a key on a day, or prunes it from the fixed list."""
        if self._is_last_key_of_model(action.key):
            return
        if self._story.listed:
            self._prune(action.key)
        else:
            self._remove_from_set(action.key, action.day)
        self._check_keys()

    def _is_last_key_of_model(self, key: str) -> bool:
        """Return whether removing a key would leave a dbt job that is always skipped, and so cannot be refreshed."""
        return self._keys.active == [key] and any(job.incremental for job in self._story.jobs)

    def close(self, action: KeyAction) -> None:
        """The user removes a key, and its source is shut down for good."""
        self.remove(action)
        if action.key in self._keys.known and action.key not in self._keys.active:
            self.simulation.note(f"the source of {action.key} is gone")
            self._warehouse.gone.add(action.key)

    def rename(self, action: KeyAction) -> None:
        """The user replaces a key with the one in `how`, and forgets the old one."""
        if action.key not in self._keys.active or self.simulation.has_runs:
            return
        if not self._story.listed:
            self.add(KeyAction(action.at, "add", action.how))
            self.forget(action)
            return
        self.simulation.note(f"{action.key} is renamed to {action.how} in the list")
        is_new = action.how not in self._keys.known  # otherwise the apply only drops a key, and cannot suspect a rename
        self._keys.add(action.how, None, self.simulation.now, reactivates=False)
        notes = self._apply([key for key in self._keys.active if key != action.key])
        for job in self._keys.jobs:
            self._keys.end(job, action.key, self._runs.last_successful_day(job, action.key), self.simulation.now)
        self.simulation.until_rest()
        commands = _FORGETTING.findall("\n".join(notes))
        if is_new and not commands and any(tick.key == action.key for tick in self._runs.succeeded):
            raise Broken(ADVICE, f"the apply does not say how to forget {action.key}")
        for command in commands:
            self._change_keys(f"{command} -p shop")
        self._forget_unlisted(action.key)

    def _forget_unlisted(self, key: str) -> None:
        if key not in self._listed_dates()["load"]:
            self._warehouse.forget(key)
            self._runs.forget(key)
        self._check_keys()

    def recreate(self, action: KeyAction) -> None:
        """The user deletes the load and applies it again. With `how`, its code has changed, and they restate it."""
        simulation = self.simulation
        if not self._is_calm() or (self._story.listed and self._keys.active != self._keys.known):
            return  # a deleted family's fixed list forgets its pruned keys
        simulation.type("prime job delete load -p shop")
        if action.how:
            simulation.note("load gets new code without a revision")
            self._warehouse.revisions["load"] += 1
            self._edits["load"] += 1
        self._apply(self._keys.active)
        self._check_keys()
        if action.how:
            simulation.follow("prime repair shop/load --old-code")

    def _is_calm(self) -> bool:
        """Return whether all data is loaded, and no fault can affect the next runs."""
        has_faults = any(self.simulation.now < one.at + one.hours for one in self._tasks.failures)
        has_lost_days = self._warehouse.gone or self._warehouse.empty or self._warehouse.dismissed
        return not (has_faults or has_lost_days or self._tasks.delays) and self._is_well()

    def refresh(self, action: KeyAction) -> None:
        """The user refreshes the out-of-date model, and waits for the repair. `how` can select other jobs too."""
        since, succeeded = self.simulation.now, set(self._runs.succeeded)
        if not self.simulation.cluster.world.running:
            self.simulation.follow(f"prime repair {action.how or 'shop/total --stale'} --full-refresh")
            self._runs.check_refreshed(since, succeeded)

    def _prune(self, key: str) -> None:
        others = [other for other in self._keys.active if other != key]
        if others and key in self._keys.active:
            self.simulation.note(f"{key} is pruned from the list")
            self._apply(others)
            for job in self._keys.jobs:
                self._keys.end(job, key, self._runs.last_successful_day(job, key), self.simulation.now)

    def _remove_from_set(self, key: str, day: int) -> None:
        self._partition("remove", f"{key} --to {date_of(day)}")
        if key in self._keys.known:
            last = self._listed_dates()["load"][key].last
            self._runs.check_last_day(key, day, last)
            for job in self._keys.jobs:
                self._keys.end(job, key, last, self.simulation.now)

    def forget(self, action: KeyAction) -> None:
        """The user forgets a key and deletes its rows, unless prime says that the key is in use."""
        if self._is_last_key_of_model(action.key):
            return
        if not self._story.listed and self._partition("remove", f"{action.key} --forget"):
            self._warehouse.forget(action.key)
            self._runs.forget(action.key)
        self._check_keys()

    def fail(self, action: KeyAction) -> None:
        """A job's tasks fail for some hours."""
        self._tasks.failures.append(action)

    def slow(self, action: KeyAction) -> None:
        """A job's next task is slow."""
        self._tasks.delays.append(action)

    def empty(self, action: KeyAction) -> None:
        """A key's source has nothing for a day, until the user reloads that day."""
        self._warehouse.empty.add((action.key, action.day))

    def late_rows(self, action: KeyAction) -> None:
        """A key's source gets rows for all past days."""
        self.simulation.note(f"{action.key} gets late rows")
        for day in range(int(action.at // DAY)):
            self._warehouse.arrivals[action.key, day].append(self.simulation.now)

    def disable(self, action: KeyAction) -> None:
        """The user disables a member for the night that would load a day."""
        if self.simulation.type(f"prime job disable shop/{action.job}.{action.key}")[0] == 0:
            self._keys.optional.add((action.job, action.key, action.day))

    def enable(self, action: KeyAction) -> None:
        """The user enables a member again."""
        self.simulation.type(f"prime job enable shop/{action.job}.{action.key}")

    def failover(self, action: KeyAction) -> None:
        """The leader is killed. With `power`, its tasks end too."""
        cluster = self.simulation.cluster
        self.simulation.note(f"the leader {'loses power' if action.how else 'is killed'}")
        cluster.kill(cluster.leader, round(MINUTE * HOUR), power=action.how == "power")

    def revise(self, action: KeyAction) -> None:
        """The user corrects a job's code for all days."""
        self.simulation.note(f"{action.job} gets a new revision")
        self._warehouse.revisions[action.job] += 1
        self._apply(self._keys.active)

    def dismiss(self, action: KeyAction) -> None:
        """The user dismisses a member's oldest missing day."""
        missing = self._missing(self.simulation.problems())
        ticks = [tick for tick in missing if (tick.job.name, tick.key) == (action.job, action.key)]
        if not ticks:
            return
        tick = min(ticks)
        days = range(tick.days.stop) if tick.job.kind == "build" else tick.days
        self._warehouse.dismissed.update((action.job, action.key, day) for day in days)
        self.simulation.type(
            f"prime problems dismiss shop/{action.job}.{action.key} --at {text_of(tick.at)} --reason -"
        )

    def backfill(self, action: KeyAction) -> None:
        """The user loads a key's history."""
        days = f"--from {date_of(0)} --to {date_of(int(action.at // DAY) - 1)}"
        self.simulation.type(f"prime backfill -p shop --partition {action.key} {days} {action.how} --yes")

    def reload(self, action: KeyAction) -> None:
        """The user reruns a day, for one key or for all."""
        if not self.simulation.has_runs and self._keys.has_day(self._warehouse.jobs["load"], action.key, action.day):
            self._warehouse.empty.discard((action.key, action.day))
        selection = f"shop/{action.job} --partition {action.key}" if action.key else f"shop/{action.job}"
        self.simulation.type(f"prime backfill {selection} --day {date_of(action.day)} --again {action.how} --yes")

    def repair(self, action: KeyAction) -> None:
        """The user runs the suggested commands without waiting. how: only the `first`, or `repair --all` instead."""
        if isinstance(self.simulation, OnCall):
            self.simulation.react(only_first=action.how == "first")
            return
        commands = ["prime repair --all"] if action.how == "all" else self.simulation.printed_commands()
        for command in commands[:1] if action.how == "first" else commands:
            self.simulation.confirm(command)


def _is_truncated(found: Any) -> bool:
    """Return whether an entry in a list of problems names only some of its jobs."""
    if any(group["stale_jobs"] > len(group["ticks"]) for group in found["stale"]):
        return True
    return any(one["root_jobs"] + one["blocked_jobs"] > len(one["roots"] + one["blocks"]) for one in found["problems"])


def _activity(keys: dict[str, Dates]) -> dict[str, bool]:
    return {key: dates.last == inf for key, dates in keys.items()}


def _day(text: str | None, default: float) -> float:
    return (date.fromisoformat(text) - date.fromisoformat(date_of(0))).days if text else default
