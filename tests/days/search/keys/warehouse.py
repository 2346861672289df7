"""The sources and tables of a story about families, and their correct rows. It imports nothing from prime.

Every table has a row per key and day. A fan-in copies each key's row, so its table shows which keys it included.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Mapping, Sequence

from tests.days.data import ABSENT, DAY, derived, loaded
from tests.days.search.keys.key_dates import KeyDates
from tests.days.search.keys.stories import NO_KEY, KeyJob
from tests.days.search.stories import FALSE_GREEN, Broken, date_of

KeyRows = dict[tuple[str, int], str]  # versions by key and day
Listed = Container[tuple[str, str, int]]  # the jobs, keys and days that prime shows as missing or stale


class KeyWarehouse:
    """All data.

    Attributes:
        arrivals: when late rows reached the source, by key and day.
        empty: the keys and days for which the source has nothing, so that the load skips.
        skipped: those for which the load has ever skipped. A skipped mail is not sent later.
        dismissed: the jobs, keys and days that the user has given up on.
        gone: the removed keys whose source no longer exists, so that each load fails.
    """

    def __init__(self, jobs: Sequence[KeyJob]) -> None:
        self.jobs = {job.name: job for job in jobs}
        self.keys = KeyDates(jobs)
        self.tables: dict[str, KeyRows] = {name: {} for name in self.jobs}
        self.revisions: Counter[str] = Counter()
        self.arrivals: dict[tuple[str, int], list[float]] = defaultdict(list)
        self.empty: set[tuple[str, int]] = set()
        self.skipped: set[tuple[str, int]] = set()
        self.dismissed: set[tuple[str, str, int]] = set()
        self.gone: set[str] = set()

    def upstream(self, job: KeyJob) -> list[KeyJob]:
        return [self.jobs[name] for name in job.above]

    def compute(
        self, job: KeyJob, key: str, days: Sequence[int], revision: int, tables: Mapping[str, KeyRows]
    ) -> KeyRows:
        """Return the rows that a task makes from these tables. Its first input decides which rows exist."""
        if not job.above:
            places = [(key, day) for day in days if (key, day) not in self.empty]
            return {place: loaded(job.name, revision, len(self.arrivals[place])) for place in places}
        places = [(other, day) for other, day in tables[job.above[0]] if day in days and (job.shared or other == key)]
        return {
            place: derived(job.name, revision, (_read(one, tables[one.name], *place) for one in self.upstream(job)))
            for place in sorted(places)
        }

    def appended(self, job: KeyJob, rows: KeyRows) -> KeyRows:
        """Return an incremental model's table after a run that takes only each key's newer days from these rows."""
        table = self.tables[job.name]
        newest = dict(sorted(table))  # the last day of each key
        return table | {(key, day): row for (key, day), row in rows.items() if day > newest.get(key, -1)}

    def is_behind(self, job: KeyJob, key: str, day: int) -> bool:
        """Return whether a job's row differs from the one that its inputs give now."""
        right = self.compute(job, key, [day], self.revisions[job.name], self.tables)
        return right.get((key, day)) != self.tables[job.name].get((key, day))

    def write(self, job: KeyJob, key: str, days: Iterable[int], rows: KeyRows) -> None:
        """Replace some days. A member replaces only its own rows."""
        table = self.tables[job.name]
        for other, day in list(table):
            if day in days and (job.shared or other == key):
                del table[other, day]
        table.update(rows)

    def forget(self, key: str) -> None:
        """Forget a key, and delete its rows from members and incremental models. Other fan-ins are up to prime."""
        self.keys.forget(key)
        self.gone.discard(key)
        for job in (one for one in self.jobs.values() if one.incremental or not one.shared):
            self.tables[job.name] = {place: row for place, row in self.tables[job.name].items() if place[0] != key}

    def is_excused(self, job: KeyJob, key: str, day: int, listed: Listed = ()) -> bool:
        """Return whether a row may be wrong, because it or one of its inputs is listed, dismissed or not needed."""
        if (job.name, NO_KEY if job.shared else key, day) in listed:
            return True
        if (job.name, key, day) in self.dismissed:
            return True
        if (job.name, key, day) in self.keys.optional and (key, day) not in self.tables[job.name]:
            return True
        window = job.days_of(job.tick_of(day))
        return any(self.is_excused(one, key, other, listed) for one in self.upstream(job) for other in window)

    def check(self, now: float, listed: Listed) -> None:
        """Raise Broken unless each row follows from its inputs or is listed. Call it only if all runs have finished."""
        for job in (one for one in self.jobs.values() if one.above or one.kind != "build"):
            for day in () if self._is_skipped_rebuild(job, now) else job.due_days(now):
                for key in self.keys.of(job):
                    if self.keys.has_day(job, key, day):
                        self._check_day(job, key, day, listed)

    def _is_skipped_rebuild(self, job: KeyJob, now: float) -> bool:
        """Return whether a fan-in rebuilds nothing, and so keeps its old rows, because no key has its latest day."""
        if not job.fans_in or job.kind != "build":
            return False
        (upstream,) = self.upstream(job)
        return not any(self.keys.has_day(upstream, key, job.due_days(now)[-1]) for key in self.keys.of(upstream))

    def _check_day(self, job: KeyJob, key: str, day: int, listed: Listed) -> None:
        table = self.tables[job.name]
        right = self.compute(job, key, [day], self.revisions[job.name], self.tables)
        if all(self.is_excused(job, *place, listed) for place in right):
            return  # the run may be skipped, which leaves any old rows in place
        keys = {other for other, _day in (*table, *right)} if job.fans_in else {key}
        for other in sorted(keys):
            found, expected = table.get((other, day)), right.get((other, day))
            if found == expected or self.is_excused(job, other, day, listed):
                continue
            if not self._may_differ(job, other, day, found):
                rows = f"has {found or 'no row'} for {other} on {date_of(day)}, not {expected}"
                raise Broken(FALSE_GREEN, f"{job.name} {rows}, but is not listed")

    def _may_differ(self, job: KeyJob, key: str, day: int, found: str | None) -> bool:
        if job.kind == "mail":
            has_optional_load = ("load", key, day) in self.keys.history & self.keys.optional
            is_history = (job.name, key, day) in self.keys.history or has_optional_load
            return found is not None or (key, day) in self.skipped or is_history
        return job.kind == "load" and found in self._allowed_loads(job, key, day)

    def _allowed_loads(self, job: KeyJob, key: str, day: int) -> list[str]:
        """Return the versions that a loaded row may have. It needs the late rows from before its last lookback."""
        newest = max((other for owner, other in self.tables[job.name] if owner == key), default=day)
        last_look = min(job.tick_of(day) + job.lookback * DAY, job.tick_of(newest))
        arrivals = self.arrivals[key, day]
        needed = sum(at < last_look for at in arrivals)
        return [loaded(job.name, self.revisions[job.name], late) for late in range(needed, len(arrivals) + 1)]


def _read(upstream: KeyJob, table: KeyRows, key: str, day: int) -> str:
    """Return what one key reads of a day: all rows of a shared job, but only its own through a full rebuild."""
    if upstream.shared and upstream.kind != "build":
        return "|".join(f"{owner}:{row}" for (owner, other), row in sorted(table.items()) if other == day) or ABSENT
    return table.get((key, day), ABSENT)
