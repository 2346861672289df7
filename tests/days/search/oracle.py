"""The sources, the code and the tables of a story, and what a run from scratch would give. It imports nothing of prime.

Each table (`data.py`) has one row per day, at midnight. A job with items writes one partition per item.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from tests.days.data import DAY, Table, derived, loaded
from tests.days.search.stories import FALSE_ALARM, FALSE_GREEN, ITEMS, Broken, Job, date_of


class Code(NamedTuple):
    """The code of a job.

    Attributes:
        revisions: how many it has had.
        edit: "" for the first text, `tidy` for one that gives the same rows, or `other` for one that does not.
    """

    revisions: int
    edit: str


@dataclass(frozen=True)
class Arrival:
    """Late rows of a load's day. is_reported: the user has told prime of them."""

    at: float
    is_reported: bool = False


class Warehouse:
    """All data.

    Attributes:
        revisions: for each revision of a job, the day of the first tick whose rows it changes.
        edits: the present `Code.edit` of each job that was ever edited.
        written_by: the code that has made each row, by job and day, and then by item.
        ran_with: the same without manual runs. It is the code of each tick, which prime counts as old or present.
        arrivals: by load and day.
        succeeded: the ticks of each job for which all work has succeeded at some time.
        excused: the jobs and days that are outside the law, because the user has dismissed them.
        pruned: the deleted jobs. Their tables stay as they are, and other jobs still read them.
    """

    def __init__(self, jobs: Sequence[Job]) -> None:
        self.jobs = {job.name: job for job in jobs}
        self.tables = {name: Table() for name in self.jobs}
        self.revisions: dict[str, list[int]] = {name: [] for name in self.jobs}
        self.edits: dict[str, str] = {}
        self.written_by: dict[tuple[str, int], dict[str, Code]] = {}
        self.ran_with: dict[tuple[str, int], dict[str, Code]] = {}
        self.arrivals: dict[tuple[str, int], list[Arrival]] = {}
        self.succeeded: dict[str, set[float]] = {name: set() for name in self.jobs}
        self.excused: set[tuple[str, int]] = set()
        self.pruned: set[str] = set()

    def code(self, job: Job) -> Code:
        """Return the present code of a job."""
        return Code(len(self.revisions[job.name]), self.edits.get(job.name, ""))

    def row(self, job: Job, code: Code, day: int, above: Iterable[Table], late: int | None = None) -> str:
        """Return what some code of a job makes of a day. late: of a load, the late rows that it finds. Default: all."""
        tick_day = job.tick_of(day) // DAY
        changes = sum(since <= tick_day for since in self.revisions[job.name][: code.revisions])
        maker = f"{changes}{'e' if code.edit == 'other' else ''}"
        if job.above:
            return derived(job.name, maker, (table.version(day * DAY) for table in above))
        late = len(self.arrivals.get((job.name, day), ())) if late is None else late
        return loaded(job.name, maker, late)

    def outdated(self, job: Job, days: Iterable[int]) -> dict[int, bool]:
        """Return by day whether a job's rows are wrong, and differ from what the current tables would give it."""
        return {day: self._is_outdated(job, day) for day in days}

    def _is_outdated(self, job: Job, day: int) -> bool:
        rows = self.tables[job.name].copies(day * DAY)
        if rows == self._from_scratch(job, day, self.tables, rows):
            return False
        return rows != self._correct_day(job, day).copies(day * DAY)  # otherwise only its input is wrong

    def _correct_day(self, job: Job, day: int) -> Table:
        """Return a table with the rows that a day would get if the job and all its inputs ran from scratch."""
        if job.name in self.pruned:
            return self.tables[job.name]
        inputs = {name: self._correct_day(self.jobs[name], day) for name in job.above}
        table = Table()
        for item, version in self._from_scratch(job, day, inputs, self.tables[job.name].copies(day * DAY)).items():
            table.upsert({day * DAY: version}, item)
        return table

    def check(self, now: float) -> None:
        """Raise Broken unless each table has the rows of a run from scratch. Call it only if prime lists nothing."""
        scratch: dict[str, Table] = {}
        excused = set(self.excused)
        for job in self.jobs.values():
            if job.name in self.pruned:
                scratch[job.name] = self.tables[job.name]
                continue
            scratch[job.name] = Table()
            for day in job.due_days(now):
                if any((name, day) in excused for name in job.above):
                    excused.add((job.name, day))
                found = self.tables[job.name].copies(day * DAY)
                right = self._from_scratch(job, day, scratch, found)
                for item, version in right.items():
                    scratch[job.name].upsert({day * DAY: version}, item)
                is_right = bool(found) if job.kind == "mail" else found == right
                if not is_right and (job.name, day) not in excused:
                    rows = f"has {found or 'no rows'} for {date_of(day)}, not {right}"
                    raise Broken(FALSE_GREEN, f"nothing is listed, but {job.name} {rows}")

    def _from_scratch(self, job: Job, day: int, scratch: Mapping[str, Table], found: dict[str, str]) -> dict[str, str]:
        """Return the right rows of a day.

        An edit without a revision outdates no row. A load may or may not have the late rows that prime need not fetch.
        """
        present = self.code(job)
        above = [scratch[name] for name in job.above]
        counts = range(self._late_rows_needed(job, day), len(self.arrivals.get((job.name, day), ())) + 1)
        right = {}
        for item in ITEMS if job.shape == "items" else ("",):
            edit = self.written_by.get((job.name, day), {}).get(item, present).edit
            allowed = [self.row(job, present._replace(edit=edit), day, above, late) for late in counts]
            right[item] = found[item] if found.get(item) in allowed else allowed[0]
        return right

    def old_days(self, name: str) -> list[int]:
        """Return the days of a job whose ticks did not run with its present code."""
        present = {self.code(self.jobs[name])}
        return [day for (job, day), codes in self.ran_with.items() if job == name and {*codes.values()} != present]

    def check_old_code(self, job: Job, shown: int) -> None:
        """Raise Broken unless prime shows as many ticks of old code as a job has. Call it only if it lists nothing."""
        old_days = self.old_days(job.name)
        old = {job.tick_of(day) for day in old_days}
        dismissed = {job.tick_of(day) for name, day in self.excused if name == job.name}
        if not len(old - dismissed) <= shown <= len(old):
            check = FALSE_ALARM if shown > len(old) else FALSE_GREEN
            raise Broken(check, f"{job.name} has old code on {[*map(date_of, old_days)]}, but prime counts {shown}")

    def _late_rows_needed(self, job: Job, day: int) -> int:
        """Return how many late rows a day must have: those that were reported, or came before its last reload.

        That is due with the end of the lookback. If the newest ticks were dismissed, the next success makes it up.
        A rolling window loads the day for the last time in the newest successful tick that covers it.
        """
        newest = max(self.succeeded[job.name], default=0)
        last_look = min(job.tick_of(day) + job.lookback * DAY, newest)
        last_look = max([last_look, *self.succeeded[job.name].intersection(map(job.tick_of, job.reloading(day)))])
        arrivals = enumerate(self.arrivals.get((job.name, day), ()), start=1)
        return max((count for count, one in arrivals if one.is_reported or one.at < last_look), default=0)
