"""Plays a story about batches on a simulated cluster, and checks prime against the oracle."""

from __future__ import annotations

import re
from math import ceil

from tests.days.data import DAY
from tests.days.search.batches.stories import JOBS, WRONG_BATCH, BatchAction, BatchStory
from tests.days.search.batches.tasks import BatchTasks, file_of
from tests.days.search.batches.warehouse import WRONG, BatchWarehouse
from tests.days.search.play import EVENING, MORNING
from tests.days.search.simulation import Simulation
from tests.days.search.stories import ADVICE, FALSE_ALARM, MINUTE, NOON, Broken, date_of
from tests.days.warehouse.timetables import HOUR


class BatchPlayer:
    """One story at play. Each action is a method."""

    def __init__(self, story: BatchStory) -> None:
        self._story = story
        self._warehouse = BatchWarehouse(story)
        self._tasks = BatchTasks(self._warehouse, grows=story.grows)
        self.simulation = self._tasks.simulation = Simulation(story.begin * DAY + NOON, self._tasks.begin)
        self._sizes = dict(zip(JOBS, story.sizes, strict=True))
        self._minutes = dict.fromkeys(JOBS, 0)

    def play(self) -> None:
        """Play the story, end all faults, and follow prime's advice. Raises Broken."""
        story, simulation = self._story, self.simulation
        days = range(story.begin, story.begin + story.nights + 1)
        looks = [BatchAction(day * DAY + hour, "look") for day in days for hour in (MORNING, EVENING)]
        first = BatchAction(story.begin * DAY + NOON + MINUTE / 4, "first_backfill")
        with simulation.running():
            self._apply()
            for action in sorted((first, *story.actions, *looks[1:]), key=lambda one: one.at):
                simulation.until(action.at)
                while simulation.is_down:
                    simulation.until(simulation.now + MINUTE / 4)
                getattr(self, action.what)(action)
            self._end()

    def _end(self) -> None:
        simulation = self.simulation
        self._tasks.failures.clear()
        self._tasks.delays.clear()
        simulation.until((self._today + 1) * DAY + MORNING)
        simulation.until_rest()
        for _ in range(simulation.rounds):
            if self.look():
                return
            self._follow_advice()
        if not self.look():
            simulation.printed_commands()
            raise Broken(ADVICE, f"problems or unfinished runs are left after {simulation.rounds} rounds of commands")

    def _follow_advice(self) -> None:
        """Run the suggested commands, and then those that their notes give for failed or cancelled batches."""
        simulation = self.simulation
        first_line = len(simulation.transcript)
        simulation.follow_advice(repairs_all=self._story.repairs_all)
        if self._story.repairs_all and "add --batch-size 1" in "".join(simulation.transcript[first_line:]):
            simulation.follow("prime repair --all --batch-size 1")
        for command in re.findall(r"to run the whole period.*`(.+)`", simulation.type("prime problems")[1]):
            simulation.follow(command)

    @property
    def _today(self) -> int:
        return int(self.simulation.now // DAY)

    def _apply(self) -> None:
        files = [file_of(self._story, job, self._sizes[job], self._minutes[job]) for job in JOBS]
        self.simulation.apply({"main": files})

    def look(self, _action: BatchAction | None = None) -> bool:
        """Return whether prime considers all data correct, and if so, check the tables."""
        if self.simulation.has_runs or self.simulation.problems()["findings"]:
            return False
        self._warehouse.check(range(self._today), self._today * DAY + 2)
        return True

    def first_backfill(self, _action: BatchAction) -> None:
        """The user loads the earlier days. Without incidents, that takes as few executions as the sizes allow."""
        story = self._story
        self.simulation.type(f"prime backfill -p shop --from {date_of(0)} --to {date_of(story.begin - 1)} --yes")
        has_failing_batch = story.absent and self._sizes["load"] > 1
        if has_failing_batch or any(action.at < (story.begin + 1) * DAY for action in story.actions):
            return
        self.simulation.until_rest()
        if not self.look():
            raise Broken(FALSE_ALARM, "an undisturbed backfill leaves problems")
        for (job, _key), count in self._tasks.executions.items():
            if not story.absent and count != ceil(story.begin / self._sizes[job]):
                raise Broken(WRONG_BATCH, f"{job} takes {count} executions for {story.begin} days")

    def fail(self, action: BatchAction) -> None:
        """For `number` hours, a job fails whenever its window includes `day`."""
        self._tasks.failures.append(action)

    def slow(self, action: BatchAction) -> None:
        """A job's next task takes `number` hours, or lasts through the night."""
        self._tasks.delays[action.job] = action.number if action.number < 5 else 16

    def late_rows(self, _action: BatchAction) -> None:
        """The source gets rows for the past days that the next lookback covers."""
        now = self.simulation.now
        next_night = self._today + (now % DAY >= 2)
        self.simulation.note("late rows arrive")
        for day in range(next_night - self._story.lookback, self._today):
            self._warehouse.changes[day].append(now)

    def reload(self, action: BatchAction) -> None:
        """The user reruns a job from `day` on, and its downstream jobs too if `number` is odd."""
        days = f"--from {date_of(action.day)} --to {date_of(self._today - 1)}"
        self.simulation.type(
            f"prime backfill shop/{action.job} {days} --again {'--downstream' * (action.number % 2)} --yes"
        )

    def mark(self, action: BatchAction) -> None:
        """The user finds that a job wrote a wrong row for `day`, which has spread downstream, and marks its run."""
        key = self._warehouse.keys[0]
        job = f"{action.job}.{key}" if key else action.job
        command = f"prime run mark shop/{job} failed --day {date_of(action.day)} --discard-steps --reason wrong"
        if self.simulation.type(command)[0] == 0:
            for name in JOBS[JOBS.index(action.job) :]:
                if action.day in (table := self._warehouse.tables[name, key]):
                    table[action.day] = WRONG

    def repair(self, _action: BatchAction) -> None:
        """The user runs the suggested commands without waiting."""
        for command in self.simulation.printed_commands():
            self.simulation.type(f"{command} --yes")

    def cancel(self, action: BatchAction) -> None:
        """The user cancels an unfinished run, chosen by `day`."""
        if runs := list(self.simulation.cluster.table.rows.runs):
            self.simulation.type(f"prime run cancel {runs[action.day % len(runs)]}")

    def failover(self, action: BatchAction) -> None:
        """The leader is killed. If `number` is even, its tasks end too."""
        cluster = self.simulation.cluster
        self.simulation.note("the leader is killed")
        cluster.kill(cluster.leader, round(MINUTE * HOUR), power=action.number % 2 == 0)

    def resize(self, action: BatchAction) -> None:
        """The user changes a job's batch size to `number`. With 1, the key is removed."""
        self.simulation.note(f"{action.job} gets the batch size {action.number}")
        self._sizes[action.job] = action.number
        self._apply()

    def reschedule(self, action: BatchAction) -> None:
        """The user moves a job to `number` minutes past its hour."""
        self.simulation.note(f"{action.job} moves to minute {action.number}")
        self._minutes[action.job] = action.number
        self._apply()
