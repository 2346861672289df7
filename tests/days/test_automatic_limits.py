"""An automatic repair stays within its pools and the policy of its namespace."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from agent.runtable import commands as c
from agent.runtable.rows.access_rows import Access, Policy
from tests.days.incidents import OLD
from tests.days.late_incidents import first_week, good_night, is_right
from tests.days.oracle import DAY, LOAD, Job
from tests.days.project import Project

pytestmark = pytest.mark.system

LOADS = (replace(LOAD, lookback=3 * DAY), replace(LOAD, name="other", lookback=3 * DAY))
REPORT = Job("report", "report", 4, ("load",), on_stale="run")


class Team(Project):
    """A project that notes the start of each task, in minutes. A task takes one minute."""

    def __init__(self, jobs):
        super().__init__(jobs)
        self.starts = []

    def begin(self, environment):
        self.starts.append(self.now * 60)
        return super().begin(environment)

    async def set_policy(self, **limits):
        policy = Policy(executors=("sim",), **limits)
        access = Access(namespaces={"shop/n": policy}, revision=self.cluster.table.rows.access.revision)
        await self.cluster.front.service.context.propose(c.PutAccess(self.cluster.now(), access))

    async def peak_of_night(self):
        """Return the most tasks that run at once in a night after which all tables are right."""
        self.starts.clear()
        assert len(await good_night(self)) == 8
        return max(sum(start <= other < start + 1 for other in self.starts) for start in self.starts)


def test_reloads_keep_to_the_slots_and_the_unfinished_runs_of_the_policy():
    async def story(team):
        await first_week(team)
        assert await team.peak_of_night() > 2
        await team.set_policy(slots=1)
        assert await team.peak_of_night() == 1
        await team.set_policy(unfinished_runs=2)
        assert await team.peak_of_night() == 2

    Team(LOADS).play(story)


def test_reloads_keep_to_a_pool_that_their_first_runs_did_not_have():
    async def story(team):
        await first_week(team)
        await team.api("putProject", {"config": {"pool.source": "1"}, "namespaces": {"n": {}}})
        team.more = {name: {"metadata": {"scheduler": {"pool": "source"}}} for name in team.jobs}
        specs = [{"path": f"{name}/job.yaml", "yaml": text} for name, text in team.files().items()]
        await team.api("applyJobs", {"specs": specs}, namespace="n")
        assert await team.peak_of_night() == 1

    Team(LOADS).play(story)


def test_a_job_that_the_policy_refuses_holds_up_no_other_and_follows_once_it_is_allowed():
    async def story(team):
        team.more["urgent"] = {"metadata": {"scheduler": {"priority_weight": 9}}}
        await first_week(team)
        await team.set_policy(max_priority=1)
        team.begun.clear()
        team.world.late["load", OLD] += 1
        await team.backfill(3, 3, jobs=["load"], again=True)
        await asyncio.sleep(600)
        assert [name for name, _tick in team.begun] == ["load", "report"]
        assert await team.problems() == (0, 1)

        await team.set_policy()
        await asyncio.sleep(600)
        await is_right(team)

    Team((LOAD, REPORT, replace(REPORT, name="urgent"))).play(story)
