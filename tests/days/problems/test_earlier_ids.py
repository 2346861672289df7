"""The problem IDs of 0.26.0, which grouped failures by their last log line instead of their exception."""

import pytest

from tests.api.harness import in_loop
from tests.api.incidents import problems
from tests.api.repairing import PLANS, job, settle, warehouse
from tests.days.problems.alerting import raising

ID_BY_LAST_LINE = {"goodbye": "477151bf", "closing": "3dca9b6d"}  # as 0.26.0 computed them


async def ids_before_upgrade(house, exception, last_line):
    """Let `load` and `rates` fail, the second with these lines, and return their IDs in 0.26.0."""
    jobs = raising(job("load"), "KeyError: 'a'", "goodbye"), raising(job("rates"), exception, last_line)
    await settle(house, *jobs, ticks=2)
    await house.apply(job("load"), job("rates"))
    return {"load": ID_BY_LAST_LINE["goodbye"], "rates": ID_BY_LAST_LINE[last_line]}


@in_loop
async def test_an_old_id_shows_repairs_and_dismisses_the_same_ticks(tmp_path):
    async with warehouse(tmp_path) as house:
        ids = await ids_before_upgrade(house, "OSError: down", "closing")
        (problem,) = (await problems(house.agent, f"problem={ids['load']}"))["problems"]
        assert problem["id"] != ids["load"]
        await house.repair(problems=[ids["load"]])
        assert house.written == ["load 1 v1"]
        await house.agent.ok("POST", "/api/v1/problems/dismiss", {"problems": [ids["rates"]], "reason": "unused"})
        assert await house.wrong() == (0, 0)


@pytest.mark.parametrize("lines", [("OSError: down", "goodbye"), ("KeyError: 'a'", "closing")], ids=["split", "merged"])
@in_loop
async def test_an_old_id_is_rejected_if_its_problem_has_other_ticks_now(tmp_path, lines):
    async with warehouse(tmp_path) as house:
        ids = await ids_before_upgrade(house, *lines)
        assert await house.agent.refused("POST", PLANS, {"problems": [ids["load"]]}) == (404, "unknown_problem")
