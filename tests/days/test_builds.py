"""What plans and the upgrade do with builds, beyond the law."""

from __future__ import annotations

import asyncio
from itertools import pairwise

import pytest

from agent.runtable import levels
from agent.service.schedules import terms
from tests.days.incidents import NEW, OLD, fail, mend
from tests.days.oracle import DAY, LOAD, SHAPES, Job
from tests.days.project import Project, text_of
from tests.days.warehouse import cluster


def names(tasks):
    return [name for name, _tick in tasks]


async def with_a_failed_day(project):
    await project.apply()
    fail(project, "load", project.tick_of("load", NEW))
    await project.until(11 * DAY + 20)
    mend(project)


@pytest.mark.parametrize("written", [True, False])
def test_a_plain_repair_repeats_a_build_for_its_reader_only_if_the_user_has_written_latest(monkeypatch, written):
    monkeypatch.setattr(terms, "rebuilds_by_default", lambda job: job.name == "build" and not written)

    async def story(project):
        project.more["build"] = {} if written else {"behavior": {}}
        await with_a_failed_day(project)
        ran = [names(await project.repair(jobs=["load"])), names(await project.repair(stale=True))]
        assert ran == ([["load", "build", "report"], []] if written else [["load"], ["build", "report"]])
        assert (await project.problems(), "absent" in project.tables["report"].version(NEW)) == ((0, 0), False)

    Project(SHAPES["plain"]).play(story)


@pytest.mark.parametrize("between", [(), ("clean",)])
def test_a_function_that_passes_on_the_value_of_one_day_gives_it_to_no_other_day(monkeypatch, between):
    monkeypatch.setattr(terms, "rebuilds_by_default", lambda job: job.name in {"build", *between})

    async def story(project):
        project.more = {name: {"behavior": {}} for name in ("build", *between)}
        await project.apply()
        await project.backfill(5, 6)
        assert [row for row in project.tables["report"].read().values() if "absent" in row] == []
        assert await project.troubled("report") == {project.tick_of("report", 5 * DAY)}

    functions = (Job(name, "build", 3, (above,), values=True) for above, name in pairwise(("load", *between, "build")))
    Project((LOAD, *functions, Job("report", "report", 4, ("build",), values=True))).play(story)


def test_a_build_that_no_planned_tick_reads_stays_stale_without_the_option():
    async def story(project):
        await with_a_failed_day(project)
        assert (names(await project.repair()), project.plan["stale_total"]) == (["load"], 1)
        assert (await project.problems(), names(await project.repair(stale=True))) == ((0, 1), ["build"])

    Project(SHAPES["plain"][:2]).play(story)


def test_a_backfill_runs_a_build_between_its_jobs_and_nothing_else_that_was_not_chosen():
    async def story(project):
        await project.apply()
        assert await project.repair() == []
        assert names(await project.backfill(0, 0, jobs=["load"])) == ["load"]
        assert (await project.backfill(0, 0, jobs=["report"]), project.plan["left_out_total"]) == ([], 1)
        for day in (1, 2):
            assert names(await project.backfill(day, day, jobs=["load", "report"])) == ["load", "build", "report"]
        assert await project.problems() == (0, 0)

    Project((*SHAPES["plain"], Job("mail", "build", 3, ("build",)))).play(story)


def test_a_backfill_of_old_days_leaves_no_missing_tick_after_the_build_of_today():
    async def story(project):
        await project.apply()
        assert names(await project.backfill(1, 1, jobs=["load"])) == ["load", "build", "report"]
        assert (await project.problems(), "absent" in project.tables["report"].version(DAY)) == ((0, 0), False)

    Project(SHAPES["values"]).play(story)


def test_the_repair_of_a_failed_build_runs_the_reports_that_it_has_blocked():
    async def story(project):
        await project.apply()
        project.fails = lambda name, _tick: name == "build"
        assert names(await project.backfill(1, 2)) == ["load", "load", "build"]
        (problem,) = (await project.api("listProblems"))["problems"]
        mend(project)
        assert names(await project.repair(problems=[problem["id"]])) == ["build", "report", "report"]

    Project(SHAPES["plain"]).play(story)


def test_a_replay_through_a_build_leaves_nothing_stale():
    async def story(project):
        await project.apply()
        await project.backfill()
        project.world.late["load", OLD] += 1
        at = text_of(project.tick_of("load", OLD))
        await project.api(
            "createReplay", {"project": "shop", "job": "load", "start": at, "end": at, "downstream": True}
        )
        await asyncio.sleep(600)
        assert await project.check_law()

    Project(SHAPES["plain"]).play(story)


@pytest.mark.parametrize("jobs", [SHAPES["plain"], SHAPES["dag"][:1]], ids=["build", "dag"])
def test_the_upgrade_shows_no_new_problem_and_the_rules_hold_after_it(monkeypatch, jobs):
    async def story(project):
        await with_a_failed_day(project)
        await project.repair(stale=True, older=True)
        assert await project.problems() == (0, 0)
        monkeypatch.setattr(cluster, "NEWEST", levels.NEWEST)
        for host in project.cluster.workers:
            project.cluster.kill(host, 1000, power=False)
        await asyncio.sleep(60)
        assert (project.cluster.table.rows.level, await project.problems()) == (levels.NEWEST, (0, 0))
        await project.mark("load", project.tick_of("load", 8 * DAY))
        assert names(await project.repair(stale=True, older=True)) == [job.name for job in jobs]

    monkeypatch.setattr(cluster, "NEWEST", levels.PREVIOUS)
    Project(jobs).play(story)
