"""The tables of a story about batches, and the oracle that checks them. It imports nothing from prime."""

from __future__ import annotations

from collections import defaultdict
from itertools import product
from typing import Final

from tests.days.search.batches.stories import JOBS, WRONG_BATCH, BatchStory
from tests.days.search.stories import FALSE_GREEN, Broken, date_of

Rows = dict[int, int]  # by day, how many source changes the row includes
WRONG: Final = -1


class BatchWarehouse:
    """A table for each job and key. `changes` holds the times at which each day changed in the source."""

    def __init__(self, story: BatchStory) -> None:
        self._absent = story.absent
        self.keys = story.keys or ("",)
        self.tables: dict[tuple[str, str], Rows] = defaultdict(dict)
        self.changes: dict[int, list[float]] = defaultdict(list)

    def read(self, job: str, key: str, days: range) -> Rows:
        """Return a job's input. Raises Broken if a downstream job runs for a day that was never loaded."""
        if job == "load":
            return {day: len(self.changes[day]) for day in days if day not in self._absent}
        table = self.tables[JOBS[JOBS.index(job) - 1], key]
        for day in days:
            if day not in table:
                raise Broken(WRONG_BATCH, f"{job} runs without its input for {date_of(day)}")
        return {day: table[day] for day in days}

    def check(self, days: range, loaded_at: float) -> None:
        """Raise Broken unless all tables agree, and include the source changes before `loaded_at`."""
        for key, day in product(self.keys, days):
            rows = [self.tables[job, key].get(day, WRONG) for job in JOBS]
            expected = sum(at < loaded_at for at in self.changes[day])
            if day not in self._absent and (rows[0] < expected or len(set(rows)) > 1):
                raise Broken(FALSE_GREEN, f"{date_of(day)} {key} has the rows {rows}, not {expected}")
