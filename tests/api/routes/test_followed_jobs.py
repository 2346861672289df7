"""Jobs with `schedule.after` that get no runs: the apply or the command that causes it reports them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from agent.jobspec.timeline import FOLLOWED_MAX
from agent.leader.schedules.timelines import timeline_of
from tests.api.harness import Prime, in_loop, job_yaml, prime

DAILY = "{start_date: 2024-01-01, interval: '@daily'}"
MANUAL = "{}"


async def apply(agent: Prime, project: str = "p", **schedules: str) -> Any:
    specs = [
        {"path": f"{name}/job.yaml", "yaml": f"{job_yaml(name)}schedule: {schedule}\n"}
        for name, schedule in schedules.items()
    ]
    return await agent.ok("POST", f"/api/v1/projects/{project}/namespaces/n/jobs", {"specs": specs})


def warned(response: Any) -> list[tuple[str, str]]:
    return [(warning["file"], warning["key"]) for warning in response["warnings"]]


def noted(response: Any, name: str) -> list[str]:
    return [note for note in response["notes"] if name in note]


@in_loop
async def test_a_job_after_one_without_a_schedule_gets_a_warning(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        done = await apply(agent, upload=MANUAL, convert="{after: upload}", publish="{after: convert}")
        assert warned(done) == [("convert/job.yaml", "schedule.after")], "only the first of the chain"
        assert "job run upload --downstream" in done["warnings"][0]["message"]
        assert warned(await apply(agent, publish="{after: convert}")) == [("publish/job.yaml", "schedule.after")]
        assert warned(await apply(agent, "q", copy="{after: p/publish}")) == [("copy/job.yaml", "schedule.after")]
        done = await apply(agent, upload=DAILY, convert="{after: upload}")
        assert (warned(done), noted(done, "publish")) == ([], [])
        assert warned(await apply(agent, "q", copy="{after: p/publish}")) == []


@in_loop
async def test_a_job_after_a_schedule_that_has_ended_is_disabled_or_cannot_run_gets_a_warning(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        ended = "{start_date: 2020-01-01, end_date: 2020-02-01, interval: '@daily'}"
        await apply(agent, ended=ended, paused=DAILY, blocked=f"{DAILY}\nparams: {{day: {{}}}}", elsewhere=DAILY)
        disable = "/api/v1/projects/p/schedules/disable"
        await agent.ok("POST", disable, {"jobs": ["paused"], "reason": "repair"})
        await agent.ok("POST", disable, {"jobs": ["elsewhere"], "reason": "Airflow runs it", "external": True})
        for upstream, warnings in {"ended": 1, "paused": 1, "blocked": 1, "elsewhere": 0, "missing": 1}.items():
            done = await apply(agent, convert=f"{{after: {upstream}}}")
            assert warned(done) == [("convert/job.yaml", "schedule.after")] * warnings, upstream


@in_loop
async def test_a_job_that_loses_its_schedule_or_is_disabled_names_the_jobs_after_it(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, upload=DAILY, convert="{after: upload}", gone="{after: upload}")
        await apply(agent, "q", copy="{after: p/convert}")
        await agent.ok("DELETE", "/api/v1/projects/p/namespaces/n/jobs/gone")
        assert noted(await apply(agent, upload=DAILY), "convert") == []
        (lost,) = noted(await apply(agent, upload=MANUAL), "convert")
        await apply(agent, upload=DAILY)
        done = await agent.ok("POST", "/api/v1/projects/p/schedules/disable", {"jobs": ["upload"], "reason": "repair"})
        (disabled,) = noted(done, "convert")
        assert [("q/copy" in note, "gone" in note) for note in (lost, disabled)] == [(True, False)] * 2


@in_loop
async def test_the_first_job_of_a_chain_that_backfills_do_not_reach_gets_a_warning(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        chain = {f"job{number}": f"{{after: job{number - 1}}}" for number in range(2, FOLLOWED_MAX + 1)}
        last = f"job{FOLLOWED_MAX}"
        assert warned(await apply(agent, job1=DAILY, **chain)) == []
        done = await apply(agent, beyond=f"{{after: {last}}}", further="{after: beyond}")
        assert warned(done) == [("beyond/job.yaml", "schedule.after")]
        assert warned(await apply(agent, further="{after: beyond}")) == [("further/job.yaml", "schedule.after")]
        timelines = [timeline_of(agent.replica.table, "p", name) for name in (last, "beyond")]
        assert [bool(timeline.parts) for timeline in timelines] == [True, False]

        done = await apply(agent, job0=DAILY, job1="{after: job0}")
        assert len(noted(done, f"starting with {last}:")) == 1, "a new first job moves the others"
        done = await apply(agent, job50=DAILY, beyond=f"{{after: {last}}}")
        assert (warned(done), noted(done, "limit")) == ([], [])
