"""A project whose tasks report row counts, for the stories of doubtful days."""

from __future__ import annotations

import asyncio

from tests.days.late_incidents import next_evening
from tests.days.oracle import LOAD
from tests.days.project import Project

EMPTY_DAY = [("load", 0, 1000)]


class Shop(Project):
    """A project whose next attempts report the row counts in `counts`, and later ones 1,000. None is no report."""

    def __init__(self, jobs=(LOAD,)):
        super().__init__(jobs)
        self.counts = []

    def begin(self, environment):
        attempt = super().begin(environment)
        count = self.counts.pop(0) if self.counts else 1000
        if count is not None:
            attempt.outputs["rows"] = count
        return attempt

    def configure(self, part, **keys):
        """Add keys to a part of the load's file."""
        self.more["load"] = {part: self._spec(LOAD)[part] | keys}

    async def night(self, *counts):
        """Return the doubts after a night whose attempts report these counts."""
        self.counts = list(counts)
        assert len(await next_evening(self)) == len(counts)
        return await self.doubts()

    async def doubts(self):
        """Return the job, the rows and the usual rows of each doubtful tick, once the leader has judged all."""
        await asyncio.sleep(10)
        found = await self.api("listProblems", {"consistent": True})
        return [(one["job"], one["rows"], one["usual"]) for one in found["doubtful_ticks"]]
