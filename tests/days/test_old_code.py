"""Which code wrote each day, from the apply to the repair (docs/design/code.md)."""

from __future__ import annotations

import pytest

from agent.runtable.rows.code_rows import CODE_RANGES_MAX, CODES_MAX, Codes
from tests.days.late_incidents import first_week, is_right, next_evening, next_tick
from tests.days.oracle import DAY, LOAD, Job
from tests.days.project import Project

pytestmark = pytest.mark.system

REPORT = Job("report", "report", 4, ("load",))


async def edit(project, version):
    """Give the load another code, without a new revision."""
    project.world.versions["load"] = version
    project.more["load"] = {"revision": 1}
    await project.apply()


async def ticks_by_code(project):
    found = await project.api("listJobCodes", job="load")
    return found["present"], {one["code"]: one["ticks"] for one in found["codes"]}


def test_a_run_of_the_old_code_that_ends_after_the_apply_is_repaired_with_the_older_days():
    async def story(project):
        await first_week(project)
        _present, before = await ticks_by_code(project)
        due = next_tick(project)
        project.minutes["load"] = 60
        await project.until(due + 0.5)
        await edit(project, 1)
        project.minutes["load"] = 1
        await project.until(due + DAY + 6)
        old_count = before[1] + 1
        assert await ticks_by_code(project) == (2, {1: old_count, 2: 1})
        assert await project.problems() == (0, 0)
        assert await project.repair(jobs=["load"], stale=True) == []

        ran = await project.repair(jobs=["load"], old_code=True)
        assert [name for name, _tick in sorted(ran)] == ["load"] * old_count + ["report"] * old_count
        assert await ticks_by_code(project) == (2, {1: 0, 2: old_count + 1})
        await is_right(project)
        assert await project.repair(jobs=["load"], old_code=True) == []

    Project((LOAD, REPORT)).play(story)


def test_after_a_revert_only_the_days_in_between_run_and_a_repair_continues_a_narrower_one():
    async def story(project):
        await first_week(project)
        await edit(project, 1)
        odd = [tick for _night in range(3) for name, tick in await next_evening(project) if name == "load"]
        await edit(project, 0)
        await next_evening(project)
        present, counts = await ticks_by_code(project)
        assert (present, counts[2]) == (1, 3)
        day = (await project.api("listJobCodes", job="load"))["old"]["data"][0]["from"]
        first = await project.repair(jobs=["lo*"], old_code=True, **{"from": day, "to": day})
        others = await project.repair(jobs=["load"], old_code=True)
        assert [sorted(tick for name, tick in ran if name == "load") for ran in (first, others)] == [odd[:1], odd[1:]]
        await is_right(project)

    Project((LOAD, REPORT)).play(story)


def test_a_year_of_deploys_leaves_no_record_and_a_year_of_edits_stays_within_the_limits_p12():
    async def story(project):
        config = {"IMAGE": "etl:{{ .proj.tag }}", "WORK": "load 0"}
        task = {"name": "container", "executor": "sim", "config": config, "window": {"size": "1d"}}
        project.more["load"] = {"task": task}
        await project.api("putProject", {"variables": {"tag": "first"}})
        await first_week(project)
        for deploy in range(365):
            await project.api("putProject", {"variables": {"tag": str(deploy), "PRIME_TASK_IMAGE": f"etl:{deploy}"}})
            await project.apply()
        assert project.cluster.table.rows.records["shop/load"].codes == b""

        for version in range(1, 366):
            await edit(project, version)
            if version % 18 == 0:
                await next_evening(project)
        packed = project.cluster.table.rows.records["shop/load"].codes
        assert len(packed) <= 1024
        assert len(Codes.unpacked(packed).ends) <= CODE_RANGES_MAX
        present, counts = await ticks_by_code(project)
        assert (present, len(counts), counts[361]) == (366, CODES_MAX, 1)
        assert sum(counts.values()) == len(project.begun)

    Project((LOAD,)).play(story)
