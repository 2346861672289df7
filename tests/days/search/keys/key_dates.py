"""The keys that each family must have, and their dates. It imports nothing from prime."""

from __future__ import annotations

from collections.abc import Iterable
from math import inf
from typing import NamedTuple

from tests.days.search.keys.stories import NO_KEY, KeyJob


class Dates(NamedTuple):
    """A key's first and last day of data, both inclusive."""

    first: float = -inf
    last: float = inf

    def has(self, day: int) -> bool:
        return self.first <= day <= self.last


class KeyDates:
    """The expected result of all key changes so far.

    Attributes:
        families: the dates by family and key. Only fixed lists can end a key on different days.
        history: the days, by job and key, that a key gained after their tick was due.
        optional: the days that nobody has to load, because no other key had them or the member was disabled.
    """

    def __init__(self, jobs: Iterable[KeyJob]) -> None:
        self.jobs = [job for job in jobs if not job.shared]
        self.families: dict[str, dict[str, Dates]] = {job.name: {} for job in self.jobs}
        self.history: set[tuple[str, str, int]] = set()
        self.optional: set[tuple[str, str, int]] = set()

    @property
    def known(self) -> list[str]:
        return list(self.families["load"])

    @property
    def active(self) -> list[str]:
        return [key for key, dates in self.families["load"].items() if dates.last == inf]

    def of(self, job: KeyJob) -> dict[str, Dates]:
        return {NO_KEY: Dates()} if job.shared else self.families[job.name]

    def has_day(self, job: KeyJob, key: str, day: int) -> bool:
        return key in self.of(job) and self.of(job)[key].has(day)

    def has_tick(self, job: KeyJob, key: str, tick: float) -> bool:
        """Return whether a tick's window overlaps the key's dates."""
        return any(self.has_day(job, key, day) for day in job.days_of(tick))

    def start_with(self, keys: list[str], now: float, *, are_late: bool) -> None:
        """Add the first keys. Their past is history for a mail, or if they arrive after a fan-in began to catch up."""
        for job in self.jobs:
            self.families[job.name] = dict.fromkeys(keys, Dates())
            if are_late or job.kind == "mail":
                self.history.update((job.name, key, day) for key in keys for day in job.due_days(now))

    def add(self, key: str, first: int | None, now: float, *, reactivates: bool) -> None:
        """Add a key. A known one changes only through an earlier first day or a reactivation."""
        for job in self.jobs:
            dates = self.of(job).get(key, Dates() if first is None else Dates(first))
            if first is not None and first < dates.first:
                dates = dates._replace(first=first)
            if reactivates:
                dates = dates._replace(last=inf)
            self._change(job, key, dates, now)

    def end(self, job: KeyJob, key: str, last: float, now: float) -> None:
        self._change(job, key, self.of(job)[key]._replace(last=last), now)

    def forget(self, key: str) -> None:
        for family in self.families.values():
            family.pop(key, None)

    def _change(self, job: KeyJob, key: str, dates: Dates, now: float) -> None:
        for day in job.due_days(now):
            if dates.has(day) and not self.has_day(job, key, day):
                self.history.add((job.name, key, day))
                self.optional.discard((job.name, key, day))
                if not any(self._must_load(job, other, day) for other in self.of(job)):
                    self.optional.add((job.name, key, day))
        self.families[job.name][key] = dates

    def _must_load(self, job: KeyJob, key: str, day: int) -> bool:
        return self.has_day(job, key, day) and (job.name, key, day) not in self.optional
