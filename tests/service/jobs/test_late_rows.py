"""What an apply says about the jobs below a load that fetches late rows."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from agent.jobspec.tables.dbt_models import Batching
from agent.project.job_digests import job_digest
from agent.service.context import JobFile
from tests.api.asking import JOBS
from tests.api.dbt_jobs import INCREMENTAL, dbt_house
from tests.api.harness import in_loop
from tests.api.repairing import job
from tests.days.compared import ComparingProject
from tests.days.oracle import BUILD, DAY, LATE_SHAPES, LOAD, REPORT, Job
from tests.days.project import Project
from tests.days.warehouse.api import Refused

LATE_LOAD = replace(LOAD, lookback=3 * DAY)


def warned_jobs(jobs, **sizes: str) -> list[str]:
    """Return the jobs that get a warning. sizes: of the windows that are not one tick long."""
    project = Project(jobs)
    for name, size in sizes.items():
        project.more[name] = {"task": project._spec(project.jobs[name])["task"] | {"window": {"size": size}}}
    warnings = []

    async def story(project):
        warnings.extend(await project.apply())

    project.play(story)
    return [one["file"].removesuffix("/job.yaml") for one in warnings]


def test_each_reader_of_a_lookback_needs_a_decision() -> None:
    assert warned_jobs((LATE_LOAD, BUILD, REPORT)) == ["build", "report"]
    assert warned_jobs((LATE_LOAD, BUILD, replace(REPORT, on_stale="wait"))) == ["build"]
    assert warned_jobs((*LATE_SHAPES["mail"], Job("archive", "report", 5, ("mail",)))) == []


def test_below_a_job_with_compare_data_no_reader_needs_a_decision() -> None:
    async def story(project):
        assert [one["file"] for one in await project.apply()] == []
        project.compared = {"clean"}
        project.jobs["clean"] = replace(clean, on_stale="")
        assert [one["file"] for one in await project.apply()] == ["clean/job.yaml"]

    clean = Job("clean", "report", 3, ("load",), on_stale="run")
    ComparingProject((LATE_LOAD, clean, Job("report", "report", 4, ("clean",)))).play(story)


def test_compare_data_is_refused_if_the_windows_overlap_in_the_ticks_of_the_followed_job() -> None:
    async def story(project):
        with pytest.raises(Refused, match="invalid"):
            await project.apply()

    hourly = Job("load", "load", 0, every=1)
    ComparingProject((hourly, Job("daily", "report", 0, ("load",))), {"daily"}).play(story)


def build_with(on_stale: str) -> dict:
    return {"behavior": {"needs_ticks": "latest", "on_stale": on_stale}}


@pytest.mark.parametrize(
    ("keys", "is_warned"),
    [
        (build_with("ignore"), True),
        (build_with("wait"), True),
        ({"task": Project((LOAD, BUILD))._spec(BUILD)["task"] | {"approval": {"text": "Build?"}}}, True),
        (build_with("run"), False),
        ({}, False),
    ],
    ids=["ignore", "wait", "approval", "run", "no key"],
)
def test_a_build_between_automatic_jobs_must_be_free_to_run(keys: dict, is_warned: bool) -> None:
    async def warned_files(project):
        return [one["file"] for one in await project.apply()]

    async def story(project):
        project.more["build"] = keys
        project.namespaces["report"] = "other"  # it is applied after the build
        assert await warned_files(project) == []

        project.jobs["report"] = replace(REPORT, on_stale="run")
        assert await warned_files(project) == ["report/job.yaml"] * is_warned
        assert await warned_files(project) == ["build/job.yaml", "report/job.yaml"] * is_warned

    Project((replace(LOAD, on_stale="run"), BUILD, replace(REPORT, on_stale="wait"))).play(story)


@pytest.mark.parametrize("name", ["load", "follower"])
def test_a_lookback_with_a_rolling_window_is_refused(name: str) -> None:
    with pytest.raises(Refused, match=rf"{name}/job.yaml.*behavior.lookback"):
        warned_jobs((LATE_LOAD, Job("follower", "report", 2, ("load",), lookback=DAY)), **{name: "3d"})


@in_loop
async def test_an_incremental_model_below_a_lookback_needs_one_of_three_cures(tmp_path: Path) -> None:
    load = job("load", days=5, writes=["raw.orders"], behavior={"lookback": "3d"})
    behavior = {"needs_ticks": "latest", "on_stale": "run"}
    microbatch = {"kind": "microbatch"}
    async with dbt_house(tmp_path) as dbt:

        async def is_warned(mode: str, **kinds: dict) -> bool:
            dbt.kinds = kinds
            applied = await dbt.apply(load, config={"INCREMENTAL": mode}, days=5, behavior=behavior)
            return any(one["key"] == "behavior" for one in applied["warnings"])

        assert await is_warned("repair", orders=INCREMENTAL)
        assert await is_warned("show", orders=microbatch)
        assert not await is_warned("show", orders=microbatch | {"batching": Batching(lookback=4)})
        assert not await is_warned("repair", orders=microbatch)
        assert not await is_warned("repair", orders=INCREMENTAL | {"handles_late_rows": True})
        assert not await is_warned("refresh", orders=INCREMENTAL)
        assert not await is_warned("repair", costs=INCREMENTAL), "this model does not read the load"


@in_loop
async def test_an_apply_that_skips_an_unchanged_load_still_warns_of_its_lookback(tmp_path: Path) -> None:
    load = job("load", days=5, writes=["raw.orders"], behavior={"lookback": "3d"})
    async with dbt_house(tmp_path) as dbt:
        dbt.kinds = {"orders": INCREMENTAL}
        await dbt.apply(load, days=5, behavior={"needs_ticks": "latest", "on_stale": "run"})
        digest = job_digest(JobFile("job.yaml", json.dumps(load)), {})
        applied = await dbt.house.agent.ok("POST", JOBS, {"specs": [], "unchanged": {"load": digest}})
        about_models = [one["key"] for one in applied["warnings"] if "compare_data" in one["message"]]
        assert about_models == ["behavior.lookback"]
