"""One job for several customers, on simulated agents: each run gets its entry's params, and no failure is hidden."""

from __future__ import annotations

import json

import pytest

from agent.leader.schedules.scheduler import Tick, Unrunnable
from tests.days.project import APPLIED, Project, hours, text_of
from tests.days.warehouse.api import Refused
from tests.days.warehouse.specs import PROJECT
from tests.days.warehouse.tasks import Attempt
from tests.days.warehouse.timetables import MINUTE, ms_of

pytestmark = pytest.mark.system

NOON = APPLIED - 0.5
SOUTH = {"cron": "0 13 * * *", "params": {"school": "south"}}
NORTH = {"cron": "0 14 * * *", "params": {"school": "north"}}
TABLE = "postgres://db/shop/grades"
REPORT = {"name": "report", "cron": "0 15 * * *", "writes": [], "reads": [TABLE]}


class Schools(Project):
    """loads: the school and the hour after the first noon of each task. broken: the schools whose tasks fail."""

    def __init__(self):
        super().__init__([])
        self.loads, self.broken = [], set()

    def begin(self, environment):
        self.loads.append((environment["SCHOOL"], hours(environment["SCHEDULED_AT"]) - NOON))
        return Attempt(MINUTE, int(environment["SCHOOL"] in self.broken), {}, lambda _code: None)

    async def deploy(self, **keys):
        """Apply one job, and return its warnings."""
        config = {
            "IMAGE": "none",
            "WORK": "load",
            "SCHOOL": '{{ with index .params "school" }}{{ . }}{{ else }}all{{ end }}',
        }
        spec = {
            "version": 3,
            "name": "load",
            "owner": "me",
            "cron": [SOUTH, NORTH],
            "params": {"school": {"required": False}},
            "writes": [TABLE],
            "task": {"name": "container", "executor": "sim", "config": config},
        } | keys
        await self.api("putProject", {"namespaces": {"n": {}}})
        file = {"path": f"{spec['name']}/job.yaml", "yaml": json.dumps(spec)}
        return (await self.api("applyJobs", {"specs": [file]}, namespace="n"))["warnings"]

    async def fail_south(self, **keys):
        """Let the first run of the south fail, and that of the north succeed. Return the failed run."""
        assert await self.deploy(**keys) == []
        self.broken = {"south"}
        await self.until(NOON + 3)
        self.broken = set()
        assert await self.problems() == (1, 0)
        return await self.run_of("load", NOON + 1)

    async def problem(self):
        (problem,) = (await self.api("listProblems", {"consistent": True}))["problems"]
        return problem


def story(play):
    """Make a test of a coroutine function that takes the project."""
    return lambda: Schools().play(play)


@story
async def test_each_run_has_its_entrys_params_and_so_has_a_manual_run_for_its_time(schools):
    assert await schools.deploy(cron=["0 15 * * *", SOUTH, NORTH]) == []
    ticks = await schools.api("listTicks", {"next": 3}, job="load")
    assert ticks["next_params"] == [SOUTH["params"], NORTH["params"], {}]
    await schools.until(NOON + 4)
    assert [run["params"] for run in await schools.api.runs(job="load")] == [{}, NORTH["params"], SOUTH["params"]]
    for hour, params in ((1, {}), (2, {"school": "east"}), (2.5, {})):
        done = await schools.api("submitRun", {"scheduled_at": text_of(NOON + hour), "params": params}, job="load")
        assert "replay" not in str(done["notes"])
    await schools.until(NOON + 5)
    assert schools.loads == [("south", 1), ("north", 2), ("all", 3), ("south", 1), ("east", 2), ("all", 2.5)]
    assert await schools.problems() == (0, 0)


@story
async def test_no_other_success_closes_a_failure_even_after_edits_and_a_rename_p13(schools):
    failed = await schools.fail_south(params={"school": {}})
    assert (await schools.problem())["command"] == f"prime run retry {failed}"
    assert (
        await schools.deploy(cron=[SOUTH | {"params": {"school": "west"}}], params={"school": {"default": "w"}}) == []
    )
    await schools.api("submitRun", {"params": {"school": "north"}, "scheduled_at": text_of(NOON + 1)}, job="load")
    await schools.until(NOON + 27)
    assert (schools.loads[-1], await schools.problems()) == (("west", 25), (1, 0))
    assert (await schools.problem())["command"] == f"prime run retry {failed} --latest"
    await schools.api("renameJob", {"name": "grades"}, job="load")
    with pytest.raises(Refused, match="spec_invalid"):
        await schools.deploy(name="grades", cron="0 14 * * *")
    with pytest.raises(Refused, match="invalid"):
        await schools.api("retryRun", {"latest": True, "params": {"school": "north"}}, run=failed)
    await schools.api("retryRun", {"latest": True}, run=failed)
    await schools.until(NOON + 28)
    assert (schools.loads[-1], await schools.problems()) == (("south", 1), (0, 0))
    await schools.deploy(name="grades", cron="0 14 * * *")


@story
async def test_a_job_with_entries_cannot_take_a_name_that_another_job_awaits(schools):
    await schools.deploy()
    await schools.deploy(**REPORT, needs=["grades"])
    with pytest.raises(Refused, match="own params"):
        await schools.api("renameJob", {"name": "grades"}, job="load")


@story
async def test_a_retry_keeps_a_default_that_named_its_customer_and_never_drops_a_param(schools):
    failed = await schools.fail_south(cron=[SOUTH["cron"], NORTH], params={"school": {"default": "south"}})
    await schools.deploy(cron=[NORTH | {"params": {"place": "north"}}], params={"place": {}})
    with pytest.raises(Refused, match="invalid"):
        await schools.api("retryRun", {"latest": True, "params": {"place": "north"}}, run=failed)
    steps = {"load": {"task": "container", "executor": "sim", "when": '{{ ne .params.school "" }}'}}
    steps["load"]["config"] = {"IMAGE": "none", "WORK": "load", "SCHOOL": "{{ .params.school }}"}
    await schools.deploy(params={"school": {"default": "north"}}, task=None, steps=steps)
    await schools.api("retryRun", {"latest": True}, run=failed)
    await schools.until(NOON + 4)
    assert (schools.loads[-1], await schools.problems()) == (("south", 1), (0, 0))


@story
async def test_backfills_replays_and_repairs_run_nothing_and_a_dismissal_ends_the_problem(schools):
    await schools.fail_south()
    days = {"from": text_of(NOON)[:10], "to": text_of(NOON)[:10]}
    for body in ({}, {"backfill": days}):
        with pytest.raises(Refused, match="own params"):
            await schools.repair(jobs=["load"], **body)
    period = {"start": text_of(NOON), "end": text_of(NOON + 2)}
    with pytest.raises(Refused, match="own params"):
        await schools.api("createReplay", {"project": PROJECT, "job": "load", **period})
    problem = await schools.problem()
    for body in ({"all": True}, {"problems": [problem["id"]]}, {"jobs": ["lo*"]}, {"jobs": ["*"], "backfill": days}):
        assert await schools.repair(**body) == []
    assert (problem["repairable"], await schools.problems()) == (False, (1, 0))
    await schools.api("dismissTicks", {"problems": [problem["id"]], "reason": "loaded by hand"})
    await schools.deploy(cron="0 14 * * *")


@story
async def test_a_missed_time_is_a_problem_whose_advice_has_the_entrys_params(schools):
    await schools.deploy(cron=[SOUTH | {"params": {"school": "St Mary"}}, NORTH])
    for host in schools.cluster.workers:
        schools.cluster.kill(host, 120 * MINUTE, power=False)
    await schools.until(NOON + 3)
    assert schools.loads == [("north", 2)]
    problem = await schools.problem()
    assert (problem["command"], problem["repairable"]) == ("", False)
    assert "--param school='St Mary'`" in problem["advice"][0]


@story
async def test_the_advice_for_several_missed_times_has_each_entry_once(schools):
    await schools.deploy(cron=[SOUTH | {"cron": "0,30 13 * * *"}, NORTH, "0 15 * * *"])
    for host in schools.cluster.workers:
        schools.cluster.kill(host, 180 * MINUTE, power=False)
    await schools.until(NOON + 4)
    (advice,) = (await schools.problem())["advice"]
    assert [advice.count(f"--param school={school}`") for school in ("south", "north")] == [1, 1]


@story
async def test_a_tick_without_an_entry_gets_no_run_with_default_params(schools):
    await schools.deploy()
    spec = schools.cluster.table.rows.jobs[PROJECT]["load"].spec
    tick = Tick(PROJECT, "load", ms_of(text_of(NOON + 1.5)), spec)
    (refusal,) = await schools.api.service.scheduled_runs.make([tick])
    assert (type(refusal), refusal.code) == (Unrunnable, "invalid")


@story
async def test_failures_that_a_success_had_closed_stay_closed_when_a_job_gets_entries(schools):
    await schools.deploy(cron="0 * * * *")
    schools.broken = {"all"}
    await schools.until(NOON + 1.5)
    schools.broken = set()
    await schools.until(NOON + 2.5)
    assert await schools.deploy() == []
    assert await schools.problems() == (0, 0)


@story
async def test_no_job_depends_on_entries_whichever_is_applied_first(schools):
    await schools.deploy(cron="0 14 * * *")
    await schools.deploy(**REPORT, needs=["load"])
    await schools.api("renameJob", {"name": "grades"}, job="load")
    with pytest.raises(Refused, match="report depends"):
        await schools.deploy(name="grades")
    await schools.deploy(**REPORT)
    assert schools.cluster.table.graph.upstreams((PROJECT, "report")) != ()
    await schools.deploy(name="grades")
    assert schools.cluster.table.graph.upstreams((PROJECT, "report")) == ()
    for keys in ({"needs": ["load"]}, {"needs": ["grades"]}, {"after": "grades", "cron": None}):
        with pytest.raises(Refused, match="cannot depend on grades"):
            await schools.deploy(**REPORT | keys)


@story
async def test_entries_wait_for_an_upstream_job_whose_repair_releases_them(schools):
    await schools.deploy(name="source", cron="45 12 * * *", writes=[], behavior={"needs_ticks": "latest"})
    await schools.deploy(needs=["source"])
    schools.broken = {"all"}
    await schools.until(NOON + 2.5)
    schools.broken = set()
    await schools.repair(all=True)
    await schools.until(NOON + 3.5)
    assert schools.loads == [("all", 0.75), ("all", 0.75), ("south", 1), ("north", 2)]
    assert await schools.problems() == (0, 0)
