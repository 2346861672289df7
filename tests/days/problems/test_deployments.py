"""The jobs that one apply revises share an entry, whose ID selects all their stale ticks."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest

from tests.days.oracle import LOAD, Job
from tests.days.project import Project
from tests.days.warehouse.api import Refused

pytestmark = pytest.mark.system

JOBS = (
    *(replace(LOAD, name=name) for name in ("ash", "elm", "fir", "other")),
    Job("report", "report", 4, ("ash", "elm", "fir")),
)


async def listed(project, **query):
    return await project.api("listProblems", {"consistent": True, **query})


async def two_deployments(project):
    """Load two days, and revise three jobs and then another one. Return the first deployment's entry."""
    await project.apply()
    await project.backfill(0, 1)
    for names in (["ash", "elm", "fir"], ["other"]):
        for name in names:
            project.world.versions[name] += 1
        await project.apply()
    return (await listed(project))["grouped_stale"][0]


def test_one_repair_covers_a_deployment_and_runs_the_shared_reader_once():
    async def story(project):
        entry = await two_deployments(project)
        assert (entry["stale_jobs"], entry["stale_ticks"], entry["counted_ticks"]) == (4, 8, 8)
        assert entry["command"] == f"prime repair --problem {entry['id']} --stale"

        report = await listed(project, limit=2)
        assert [one["revised_jobs"] for one in report["grouped_stale"]] == [["ash", "elm", "fir"], ["other"]]
        assert [one["job"] for one in report["stale"]] == ["ash", "elm"]
        assert (report["stale_count"], report["grouped_stale_count"], report["stale_jobs"]) == (4, 2, 5)
        assert [one["job"] for one in (await listed(project, problem=entry["id"]))["stale"]] == ["ash", "elm", "fir"]
        assert (await listed(project, job="ash"))["grouped_stale"] == []

        ran = await project.repair(problems=[entry["id"]], stale=True)
        assert Counter(name for name, _tick in ran) == {"ash": 2, "elm": 2, "fir": 2, "report": 2}
        assert await project.problems() == (0, 2)
        with pytest.raises(Refused, match="unknown_problem"):
            await project.repair(problems=[entry["id"]], stale=True)

    Project(JOBS).play(story)


def test_a_dismissal_covers_a_deployment_and_no_other():
    async def story(project):
        entry = await two_deployments(project)
        dismissal = await project.api("dismissTicks", {"problems": [entry["id"]], "reason": "close enough"})
        assert dismissal["ticks"] == 8
        assert [one["job"] for one in (await listed(project))["stale"]] == ["other"]

    Project(JOBS).play(story)
