"""Pipelines below a cursor: without problems, each row of the source has reached the last table."""

from __future__ import annotations

import asyncio
import json
from dataclasses import replace
from functools import partial

import pytest

from agent.jobspec.files.job import dump_job
from agent.project.folder import JobOnDisk
from agent.project.followers import Followers, WrittenProject
from agent.service.submit.manual_state import ManualState, Saving
from agent.service.value_readers import ValueReaders
from agent.util.timestamps import moment
from tests.days.data import loaded
from tests.days.incidents import fail, mend
from tests.days.late_incidents import next_evening, next_tick
from tests.days.oracle import CURSOR_SHAPES, DAY, cursor_rows
from tests.days.project import Project, hours, text_of
from tests.days.warehouse.specs import PROJECT
from tests.days.warehouse.tasks import Attempt
from tests.days.warehouse.timetables import MINUTE
from tests.framework.effort import effort

pytestmark = pytest.mark.system


class CursorProject(Project):
    """A project whose row times serve as ids. A job of the kind `batch` takes its upstream job's value."""

    def __init__(self, jobs):
        super().__init__(jobs)
        self.passes_values = jobs[1].kind == "batch"

    def begin(self, environment):
        name, version = environment["WORK"].split()
        job = self.jobs[name]
        tick = hours(environment["SCHEDULED_AT"])
        self.begun.append((name, tick))
        outputs = {}
        if job.kind == "cursor":
            ids = cursor_rows(int(environment["LAST"]), self.now)
            outputs["_state"] = {"last": int(self.now)}
        elif job.kind == "batch":
            (given,) = json.loads(environment["INPUTS"])[job.above[0]]
            ids = given["outputs"]["ids"]
        else:
            upstream = self.tables[job.above[0]].read()
            ids = [one for one in upstream if job.kind == "build" or one in job.window(tick)]

        def ended(exit_code):
            if exit_code == 0:
                self.tables[name].upsert(dict.fromkeys(ids, loaded(name, version)))

        return Attempt(MINUTE, int(self.fails(name, tick)), outputs | {"ids": ids}, ended)

    def _written(self, job):
        spec = super()._spec(job)
        if job.kind not in ("cursor", "batch"):
            return spec
        del spec["behavior"], spec["task"]["window"]
        if self.passes_values:
            del spec["writes"]
        if job.kind == "cursor":
            spec["state"] = {"last": -1}
            spec["task"]["config"]["LAST"] = "{{ .state.last }}"
        return spec

    def files(self):
        """Return the files with what the command line adds to followers."""
        jobs = {
            name: JobOnDisk(f"{name}/job.yaml", json.dumps(self._written(job)), {}, ())
            for name, job in self.jobs.items()
        }
        followers = Followers(lambda: WrittenProject("shop", {}, [jobs.values], ()))
        return {
            name: dump_job(replace(job, parents=followers.following(job).parents).parsed.job)
            for name, job in jobs.items()
        }

    async def check_law(self):
        if await self.problems() != (0, 0):
            return False
        lost = set(cursor_rows(-1, self.now // DAY * DAY - 1)) - self.tables[self.world.jobs[-1].name].times()
        assert not lost, f"no problem at {self.now}, but the row {min(lost)} is lost"
        return True


async def cursor_fails(project):
    fail(project, "load", next_tick(project))


async def follower_fails(project):
    name = project.world.jobs[1].name
    fail(project, name, next_tick(project, name))


async def last_job_fails(project):
    name = project.world.jobs[-1].name
    fail(project, name, next_tick(project, name))


async def manual_run(project):
    await project.api("submitRun", job="load")


async def manual_run_of_the_past(project):
    await project.api("submitRun", {"scheduled_at": text_of(DAY + 2)}, job="load")


async def failover(project):
    await project.until(next_tick(project))
    await asyncio.sleep(90)
    project.cluster.kill(project.cluster.leader, MINUTE, power=True)


async def outage(project):
    for host in project.cluster.workers:
        project.cluster.kill(host, 2 * DAY * 60 * MINUTE, power=True)
    await project.until(project.now + 2 * DAY + 1)


async def story(incident, project):
    await project.apply()
    await project.backfill()
    await next_evening(project)
    assert await project.check_law()
    await incident(project)
    for _night in range(2):
        await next_evening(project)
        await project.check_law()
    mend(project)
    await project.repair(stale=True)
    assert await project.check_law(), f"left after the repair: {await project.api('listProblems')}"


INCIDENTS = (cursor_fails, follower_fails, last_job_fails, manual_run, manual_run_of_the_past, failover, outage)
CASES = [(shape, incident) for shape in CURSOR_SHAPES for incident in INCIDENTS]
SAMPLE = [("batches", follower_fails), ("batches", manual_run), ("batches", cursor_fails), ("table", cursor_fails)]


@pytest.mark.parametrize(("shape", "incident"), effort(short=SAMPLE, long=CASES))
def test_each_row_of_a_cursor_arrives(shape, incident):
    CursorProject(CURSOR_SHAPES[shape]).play(partial(story, incident))


@pytest.mark.parametrize("remedy", ["backfill", "dismissal"])
def test_the_batch_of_a_disabled_reader_is_a_gap(remedy):
    async def live(project):
        await project.apply()
        await next_evening(project)
        await project.api("disableSchedules", {"jobs": ["clean"], "reason": "maintenance"})
        await next_evening(project)
        day = text_of(project.now - 12)[:10]
        await project.api("enableSchedules", {"jobs": ["clean"]})
        await next_evening(project)

        find = project.cluster.front.service.gaps.find
        ((path, (gaps,)),) = (await find()).items()
        assert (path, gaps.cause, gaps.data.label) == (f"{PROJECT}/clean", "disabled", day)
        days = {"from": day, "to": day}
        if remedy == "dismissal":
            await project.api("dismissTicks", {"project": PROJECT, "uncovered": True, "reason": "lost", **days})
            assert await project.repair(jobs=["clean"], backfill=days) == []
        else:
            await project.repair(jobs=["clean"], backfill=days)
            assert await project.check_law()
        assert await find() == {}

    CursorProject(CURSOR_SHAPES["batches"]).play(live)


@pytest.mark.parametrize(("shape", "failing"), [("batches", 1), ("batches", -1), ("table", -1)])
def test_a_plan_warns_only_if_it_runs_an_older_batch_after_a_newer_one(shape, failing):
    async def warnings(project):
        plan = (await project.api("planRepair", {"project": PROJECT}))["plan"]
        assert plan["total"] > 0
        return [note for note in plan["notes"] if note.startswith("warning: ") and "`needs_ticks: latest`" in note]

    async def live(project):
        name = project.world.jobs[failing].name
        await project.apply()
        await project.backfill()
        await next_evening(project)
        tick = next_tick(project, name)
        fail(project, name, tick)
        await project.until(tick + 0.5)
        assert await warnings(project) == []
        await next_evening(project)
        await next_evening(project)
        assert [name in warning for warning in await warnings(project)] == [True] * project.passes_values

    CursorProject(CURSOR_SHAPES[shape]).play(live)


async def always_saves(*_arguments, **_options):
    return Saving()


@pytest.mark.parametrize(
    ("patch", "incident"),
    [
        ((Followers, "_needs_each_batch", lambda *_arguments: False), follower_fails),
        ((ManualState, "saving", always_saves), manual_run),
    ],
    ids=["a follower needs all ticks", "a manual run leaves the state"],
)
def test_a_case_fails_without_each_rule(monkeypatch, patch, incident):
    monkeypatch.setattr(*patch)
    with pytest.raises(AssertionError, match="is lost"):
        CursorProject(CURSOR_SHAPES["batches"]).play(partial(story, incident))


@pytest.mark.parametrize("remedy", ["repair", "dismissal"])
def test_the_batch_of_a_failed_consumer_is_unread_until_it_is_repaired_or_dismissed(remedy):
    async def live(project):
        unread_ms = ValueReaders(project.cluster.front.service.catalog).oldest_unread_ms
        await project.apply()
        await project.backfill()
        await next_evening(project)
        assert await unread_ms() is None
        tick = next_tick(project)
        await follower_fails(project)
        await next_evening(project)
        await next_evening(project)
        assert hours(moment(await unread_ms()).isoformat()) == tick
        mend(project)
        if remedy == "repair":
            await project.repair()
        else:
            await project.api("dismissTicks", {"project": PROJECT, "jobs": ["clean"], "reason": "lost"})
        assert await unread_ms() is None

    CursorProject(CURSOR_SHAPES["batches"]).play(live)
