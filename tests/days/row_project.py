"""Jobs with any schedules and windows on simulated agents. The tests check their tables (`data.py`)."""

from __future__ import annotations

import json
import shlex

from agent.days.gaps.commands import load_command
from tests.days.data import ALL_TIME, DAY, Table, copied, source_times
from tests.days.project import FIRST_MS, Project, accepting_gaps, hours, text_of, window_in
from tests.days.warehouse.tasks import Attempt
from tests.days.warehouse.timetables import HOUR, MINUTE

DAILY, WEEKLY, WEEKDAYS = "0 2 * * *", "0 2 * * MON", "0 2 * * MON-FRI"


def day(number, hour=0):
    """Return the time of an hour on a day of March 2026. The jobs are first applied on Monday the 9th at 12:30."""
    return (number - 2) * DAY + hour


class RowProject(Project):
    """A cluster whose jobs copy the rows of their windows, from the source or from the job above them.

    Attributes:
        windows: the job, the start and the end of each task so far.
        broken, slow: the jobs whose tasks fail now, and those whose next task takes 30 hours.
    """

    def __init__(self):
        super().__init__(())
        self.specs, self.above, self.windows = {}, {}, []
        self.broken, self.slow = set(), set()

    def job(self, name, interval, window, *, reads="", zone="UTC", dates=None, revision=1, disabled="", **behavior):
        """Define or change a job. interval: "" = it runs after the job that it reads. window: its size, or its keys."""
        window = {"size": window, "location": zone} if isinstance(window, str) else window
        own = {"interval": interval, "location": zone, "start_date": "2026-03-01", **(dates or {})}
        config = {"IMAGE": "-", "WORK": f"{name} {revision}"}
        task = {"name": "container", "executor": "sim", "config": config, "window": window}
        behavior = {"needs_ticks": "all", **behavior}
        self.specs[name] = {
            "version": 3,
            "name": name,
            "owner": "me",
            "revision": revision,
            "schedule": own if interval else {"after": reads},
            "dependencies": [{"job": reads} | ({"disabled": disabled} if disabled else {})] if reads else [],
            "task": {key: value for key, value in task.items() if value},
            "behavior": {key: value for key, value in behavior.items() if value},
        }
        self.above[name] = reads
        self.tables.setdefault(name, Table())
        return self

    def files(self):
        return {name: json.dumps(spec) for name, spec in self.specs.items()}

    def begin(self, environment):
        name, revision = environment["WORK"].split()
        is_rebuild = self.specs[name]["behavior"].get("needs_ticks") == "latest"
        window = ALL_TIME if is_rebuild else window_in(environment)
        rows = copied(name, int(revision), self.tables.get(self.above[name]), window, self.now)
        self.begun.append((name, hours(environment["SCHEDULED_AT"])))
        self.windows.append((name, *window))
        duration_ms = 30 * HOUR if name in self.slow else MINUTE
        self.slow.discard(name)

        def ended(exit_code):
            if exit_code == 0:
                self.tables[name].overwrite(rows, window)

        return Attempt(duration_ms, int(name in self.broken), {}, ended)

    async def store_with_gaps(self):
        """Store jobs that an apply rejects for their gaps, as an earlier release could."""
        with accepting_gaps():
            return await self.apply()

    async def disable(self, name, until):
        await self.api("disableSchedules", {"jobs": [name], "reason": "maintenance"})
        await self.until(until)
        await self.api("enableSchedules", {"jobs": [name]})

    async def load(self, name, first, last=None, **body):
        """Backfill days of March, and return the windows of the tasks, sorted."""
        before = len(self.windows)
        await self.backfill(first - 2, (last or first) - 2, jobs=[name], **body)
        return sorted(self.windows[before:])

    async def gaps(self):
        """Return the listed periods, by job and cause."""
        found = await self.cluster.front.service.gaps.find()
        return {
            (path.partition("/")[2], gaps.cause.value): [(_hours(start), _hours(end)) for start, end in gaps.periods]
            for path, of_job in found.items()
            for gaps in of_job
        }

    async def follow_advice(self):
        """Run the commands of the listed gaps, and repair what turns stale."""
        service = self.cluster.front.service
        for path, of_job in sorted((await service.gaps.find()).items()):
            for gaps in of_job:
                words = shlex.split(str(await load_command(self.cluster.table, service.gaps, path, gaps) or ""))
                days = [word for word in words if word.startswith("2026-")]
                if days:
                    chosen = {"from": days[0], "to": days[-1]}
                    await self.repair(jobs=[path.partition("/")[2]], backfill=chosen, upstream="--upstream" in words)
        await self.repair(stale=True)

    def lacking(self, name, start, end):
        """Return the rows of a period that a table lacks, in order."""
        return sorted(source_times(start, end) - self.tables[name].times())

    async def check_complete(self, start, end, *names):
        """Check that nothing is listed, and that the tables have all rows of a period."""
        assert await self.gaps() == {}
        assert await self.problems() == (0, 0)
        for name in names or self.specs:
            assert self.lacking(name, start, end) == [], f"{name} lacks rows before {text_of(end)}"


def story(test):
    """Make a test of a coroutine function that takes a project."""

    def play() -> None:
        RowProject().play(test)

    return play


def _hours(at_ms):
    return (at_ms - FIRST_MS) / HOUR
