"""What happens to a project with `lookback` and `on_stale: run`. Rows arrive late before each night."""

from __future__ import annotations

import asyncio
from collections import Counter

from tests.days.incidents import OLD, fail, mend
from tests.days.oracle import DAY
from tests.days.warehouse.timetables import MINUTE

EVENING = 20.4


def next_tick(project, name="load"):
    return next(tick for tick in project.jobs[name].ticks(project.now + DAY) if tick > project.now)


def last_tick(project):
    return project.jobs["load"].ticks(project.now)[-1]


def rows_arrive(project, *ticks_back):
    """Let rows arrive just before the next tick of each load, for the windows so many ticks before it."""
    for job in project.jobs.values():
        if job.kind != "load":
            continue
        tick = next_tick(project, job.name)
        for back in ticks_back:
            hour = job.window(tick - back * job.every)[0]
            project.world.arrivals.setdefault((job.name, hour), []).append(tick - 0.01)


async def next_evening(project):
    """Wait for the next evening. Return the job and the tick of each task until then."""
    before = len(project.begun)
    await project.until((project.now + 4) // DAY * DAY + EVENING)
    return project.begun[before:]


async def is_right(project):
    assert await project.check_law(), f"a problem is left at {project.now}: {await project.problems()}"


async def good_night(project):
    """Let rows arrive, and expect right tables and no problem in the evening, without any command."""
    rows_arrive(project, 1, 2, 3)
    ran = await next_evening(project)
    await is_right(project)
    return ran


async def during_a_reload(project):
    """Let rows arrive, and wait until the next tick's reloads have begun."""
    rows_arrive(project, 1, 2, 3)
    reload = ("load", last_tick(project))
    before = len(project.begun)
    await project.until(next_tick(project))
    async with asyncio.timeout(3600):
        while reload not in project.begun[before:]:  # noqa: ASYNC110  virtual time
            await asyncio.sleep(10)


async def rows_just_in_time(project):
    ran = await good_night(project)
    loads = [tick for name, tick in ran if name == "load"]
    assert len(loads) == 4 * DAY // project.jobs["load"].every


async def rows_too_late(project):
    rows_arrive(project, 4)
    await good_night(project)


async def reload_fails_once(project):
    broken = ("load", last_tick(project))
    runs_before = project.begun.count(broken)
    project.fails = lambda *task: task == broken and project.begun.count(broken) == runs_before + 1
    rows_arrive(project, 1)
    await next_evening(project)
    await project.check_law()


async def reload_always_fails(project):
    """It keeps its one try for each new tick, also after it has left the lookback."""
    broken = last_tick(project)
    fail(project, "load", broken)
    for _night in range(4):
        ran = await next_evening(project)
        assert ran.count(("load", broken)) == DAY // project.jobs["load"].every, "a failing tick has not one try"
        assert await project.troubled("load") == {broken}
    mend(project)


async def new_tick_fails(project):
    """Its repair makes up its lookback."""
    rows_arrive(project, 1, 2, 3)
    fail(project, "load", next_tick(project))
    await next_evening(project)
    assert await project.problems() != (0, 0)
    mend(project)
    await project.repair()
    await asyncio.sleep(1800)


async def failover(project):
    before = len(project.begun)
    await during_a_reload(project)
    project.cluster.kill(project.cluster.leader, MINUTE, power=False)
    await next_evening(project)
    await is_right(project)
    loads = [tick for name, tick in project.begun[before:] if name == "load"]
    assert len(loads) == 4 * DAY // project.jobs["load"].every


async def cancel(project):
    await during_a_reload(project)
    cancelled = last_tick(project) - project.jobs["load"].every
    for repair in (await project.api("listReplays", {"state": "running"}))["replays"]:
        await project.api("cancelReplay", replay=repair["id"])
    ran = await next_evening(project) + await next_evening(project)
    assert ("load", cancelled) not in ran
    assert cancelled in await project.troubled("load")
    await project.backfill(4, 9, again=True)


async def revision(project):
    """Only the lookback runs with the new code by itself."""
    project.world.versions["load"] += 1
    await project.apply()
    oldest = next_tick(project) - project.jobs["load"].lookback
    ran = await next_evening(project)
    assert min(tick for name, tick in ran if name == "load") == oldest
    assert max(await project.troubled("load")) < oldest
    await project.repair(stale=True)


async def backfill_during_a_build(project):
    project.minutes["build"] = 5
    await project.until(next_tick(project, "build") + 2 / 60)
    project.world.late["load", OLD] += 1
    await project.backfill(OLD // DAY, OLD // DAY, jobs=["load"], again=True)
    project.minutes.clear()
    await next_evening(project)
    await is_right(project)


async def slow_tasks(project):
    """The work of one job then ends during the repair of another."""
    project.minutes = {"early": 9, "build": 7, "report": 6}
    await next_evening(project)
    project.minutes.clear()
    if project.jobs["load"].every == DAY:
        await is_right(project)


LATE_INCIDENTS = (
    *(rows_just_in_time, rows_too_late, reload_fails_once, reload_always_fails, new_tick_fails),
    *(failover, cancel, revision, backfill_during_a_build, slow_tasks),
)


async def first_week(project):
    await project.apply()
    await project.backfill()
    await next_evening(project)


async def late_story(incident, project):
    """Load a week, and live through an incident. One night later all is right."""
    await first_week(project)
    await incident(project)
    await good_night(project)
    mails = Counter(task for task in project.begun if task[0] == "mail")
    assert set(mails.values()) <= {1}, "a mail was sent twice"
