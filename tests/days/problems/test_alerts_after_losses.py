"""The `problem` alerts of a cluster that has lost an agent, or the logs on it."""

from __future__ import annotations

import pytest

from agent.errors import Refusal
from tests.days.data import DAY
from tests.days.problems.team import NIGHT, team_of
from tests.days.search.stories import MINUTE

pytestmark = pytest.mark.system


def test_a_new_leader_that_cannot_read_some_logs_sends_no_second_alert():
    unreachable = set()
    read = set()

    async def read_output(run, *_attempt):
        if run.id in unreachable:
            raise Refusal("unavailable", "its agent does not respond", 503)
        read.add(run.id)
        return "the warehouse is down\n"

    with team_of("pagerduty", ["problem"]) as team:
        team.cluster.read_output = read_output
        for host in (*team.cluster.workers, team.cluster.front):
            host.service.problems.endings.read_output = read_output
        team.job("load")
        team.deploy()
        team.failing = {"load"}
        team.until(NIGHT)
        (alert,) = team.news()
        assert alert.problem.error == "the warehouse is down"
        unreachable |= read
        team.until(NIGHT + DAY + 10 * MINUTE)
        team.fail_over()
        assert not team.news(30)


def test_a_frequent_job_without_a_live_agent_alerts_although_a_later_run_is_queued():
    with team_of("pagerduty", ["problem"]) as team:
        team.job("sync")
        spec = team.specs["sync"]
        spec["schedule"]["interval"] = "* * * * *"
        spec["behavior"] |= {"needs_ticks": "latest", "start_within": "5m"}
        del spec["task"]["window"]
        spec["metadata"] = {"scheduler": {"constraints": {"host": "gone"}}}
        team.deploy()
        assert [alert.state for alert in team.news(20)] == ["open"]
