"""A day whose rows all arrive late is doubtful, until the lookback has loaded them."""

from __future__ import annotations

import pytest

from tests.days.late_incidents import first_week, good_night, next_tick
from tests.days.oracle import LATE_SHAPES
from tests.days.project import Project, hours

pytestmark = pytest.mark.system


class CountingProject(Project):
    """A project whose load reports 1,000 rows, or none for the tick `empty`."""

    empty = None

    def begin(self, environment):
        attempt = super().begin(environment)
        name, tick = self.begun[-1]
        if name == "load":
            attempt.outputs["rows"] = 0 if tick == self.empty else 1000
        return attempt

    async def doubts(self):
        found = await self.api("listProblems", {"consistent": True})
        return [(hours(one["scheduled_at"]), one["rows"], one["usual"]) for one in found["doubtful_ticks"]]


def test_an_empty_day_blocks_nothing_and_the_next_night_clears_its_doubt():
    async def story(project):
        await first_week(project)
        project.empty = next_tick(project)
        await good_night(project)
        assert await project.doubts() == [(project.empty, 0, 1000)]
        project.empty = None
        await good_night(project)
        assert await project.doubts() == []

    CountingProject(LATE_SHAPES["plain"]).play(story)
