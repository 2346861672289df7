"""What happens to a project in its two weeks. Each incident returns the hours of data that it affects."""

from __future__ import annotations

import asyncio
from collections import Counter

from tests.days.oracle import DAY
from tests.days.warehouse.timetables import HOUR

OLD, NEW = 3 * DAY + 10, 9 * DAY + 10  # an hour that the first backfill loads, and one that the schedule loads


async def evenings(project, last_day):
    """Check the law on each evening up to a day."""
    for day in range(last_day + 1):
        if day * DAY + 20.4 > project.now:
            await project.until(day * DAY + 20.4)
            await project.check_law()


def fail(project, name, tick):
    project.fails = lambda *task: task == (name, tick)


def mend(project):
    project.fails = lambda *_task: False


async def none(_project):
    return ()


async def load_fails(project):
    fail(project, "load", project.tick_of("load", NEW))
    await evenings(project, 14)
    assert await project.troubled("load") == {project.tick_of("load", NEW)}
    assert ("report", project.tick_of("report", NEW)) not in project.begun, "a report has run without its day"
    return (NEW,)


async def load_is_retried(project):
    await load_fails(project)
    mend(project)
    body = {"older": project.jobs["load"].kind == "dag"}  # prime cannot know that its runs write only their own days
    await project.api("retryRun", body, run=await project.run_of("load", project.tick_of("load", NEW)))
    await asyncio.sleep(300)
    return (NEW,)


async def load_gets_late_rows(project):
    await evenings(project, 10)
    project.world.late["load", OLD] += 1
    await project.mark("load", project.tick_of("load", OLD))
    await project.check_law()
    await evenings(project, 12)
    return (OLD,)


async def load_ends_during_a_build(project):
    """The report then runs again by hand, on a build that has not seen the new rows."""
    await evenings(project, 10)
    project.minutes["build"] = 5
    await project.until(project.jobs["build"].ticks(11 * DAY + 12)[-1] + 2 / 60)
    project.world.late["load", OLD] += 1
    for name in ("load", "report"):
        run = await project.run_of(name, project.tick_of(name, OLD))
        await project.api("retryRun", {"only_failed": False}, run=run)
        await asyncio.sleep(300)
    project.minutes.clear()
    await evenings(project, 12)
    return (OLD,)


async def build_fails(project):
    tick = project.jobs["build"].ticks(14 * DAY + 20.4)[-1]
    fail(project, "build", tick)
    await evenings(project, 14)
    return (13 * DAY,)


async def _revise(project, name):
    await evenings(project, 9)
    project.world.versions[name] += 1
    await project.apply()
    await project.check_law()
    await evenings(project, 10)
    return range(9 * DAY + 21)


async def load_is_revised(project):
    return await _revise(project, "load")


async def build_is_revised(project):
    return await _revise(project, "build")


async def load_fails_in_the_backfill(project):
    assert ("report", project.tick_of("report", OLD)) not in project.begun, "a report has run without its day"
    return (OLD,)


async def outage(project):
    await evenings(project, 9)
    for host in project.cluster.workers:
        project.cluster.kill(host, 2 * DAY * HOUR, power=True)
    await project.until(12 * DAY)
    await evenings(project, 14)
    return range(9 * DAY, 12 * DAY)


INCIDENTS = (
    *(none, load_fails, load_is_retried, load_gets_late_rows, load_ends_during_a_build, build_fails),
    *(load_is_revised, build_is_revised, load_fails_in_the_backfill, outage),
)


def applies(incident, jobs):
    """Return whether a shape has the jobs that an incident names."""
    return {"load", "build"}.intersection(incident.__name__.split("_")) <= {job.name for job in jobs}


async def story(incident, project):
    """Load a week, live through an incident, and repair it."""
    await project.apply()
    if incident is load_fails_in_the_backfill:
        fail(project, "load", project.tick_of("load", OLD))
    await project.backfill()
    affected = set(await incident(project))
    await project.check_law()

    def is_affected(name, tick):
        return not affected.isdisjoint(project.jobs[name].window(tick))

    reports = [job.name for job in project.world.jobs if job.kind == "report"]
    for name in reports:
        assert [tick for tick in await project.troubled(name) if not is_affected(name, tick)] == []
    mend(project)
    ran = await project.repair(stale=True, older=True)
    if any(job.every == 1 for job in project.world.jobs):  # the oracle expects the build of this hour
        await project.until(project.now + (0.4 - project.now) % 1)
    assert await project.check_law(), f"left after the repair: {await project.problems()}, {project.plan['left_out']}"
    assert {*Counter(name for name, _tick in ran if project.jobs[name].kind == "build").values()} <= {1}
    assert [task for task in ran if task[0] in reports and not is_affected(*task)] == []
    await evenings(project, 15)
    assert await project.check_law()
