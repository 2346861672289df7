"""Continuous jobs and `trigger.success`, from the apply to their runs."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tests.api.harness import Prime, in_loop, job_yaml, prime

CONTINUOUS = "schedule: {interval: '@continuous'}"
JOBS = "/api/v1/projects/p/namespaces/n/jobs"


def specs(**jobs: str) -> dict[str, Any]:
    return {"specs": [{"path": f"{name}/job.yaml", "yaml": job_yaml(name) + keys} for name, keys in jobs.items()]}


async def ended_runs(agent: Prime, job: str, count: int) -> list[Any]:
    """Wait until a job has this many finished runs, and return them."""

    def run_ids() -> list[str]:
        return [run_id for run_id, row in agent.replica.table.rows.finished.items() if row.job == job]

    await agent.until(lambda: len(run_ids()) >= count)
    return [await agent.ended(run_id) for run_id in run_ids()]


@in_loop
async def test_a_continuous_job_runs_again_and_again_until_it_is_disabled(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.ok("POST", JOBS, specs(poll=CONTINUOUS))
        runs = await ended_runs(agent, "poll", 2)
        assert {(run["origin"], run["state"]) for run in runs} == {("continuous", "success")}
        await agent.ok("POST", "/api/v1/projects/p/schedules/disable", {"jobs": ["poll"], "reason": "quiet"})
        assert agent.replica.table.rows.triggered["p/poll"].off is not None
        await agent.ok("POST", "/api/v1/projects/p/schedules/enable", {"jobs": ["poll"]})
        assert agent.replica.table.rows.triggered["p/poll"].off is None


@in_loop
async def test_a_continuous_job_waits_for_no_writer_of_its_tables(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        load = "schedule: {interval: '@once', start_date: 2024-01-01}\nwrites: [orders]"
        await agent.ok("POST", JOBS, specs(load=load, poll=f"{CONTINUOUS}\nreads: [orders]", report="reads: [orders]"))
        edges = (await agent.ok("GET", "/api/v1/projects/p/graph"))["edges"]
        assert [(edge["job"], edge["on"]) for edge in edges] == [("p/report", "p/load")]


@in_loop
async def test_either_upstream_job_starts_a_run(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.ok("POST", JOBS, specs(early="", late="", report="trigger: {success: [early, late]}"))
        for count, job in enumerate(("late", "early"), start=1):
            upstream = await agent.submit(job)
            run = (await ended_runs(agent, "report", count))[-1]
            assert (run["origin"], run["requested_by"]) == ("event", f"success:{job}/{upstream['id']}")


@in_loop
async def test_a_trigger_is_checked_against_the_applied_jobs_and_follows_renames_in_the_graph(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        report = specs(report="trigger: {success: [early]}")
        assert await agent.refused("POST", JOBS, report) == (422, "spec_invalid")
        await agent.ok("POST", JOBS, specs(early=""))
        await agent.ok("POST", JOBS, report)
        for keys in (CONTINUOUS, "trigger: {success: [report]}"):
            assert await agent.refused("POST", JOBS, specs(early=keys)) == (422, "spec_invalid")
        await agent.service.schedules.rename("p", "early", "dawn")
        assert not agent.replica.table.rows.jobs["p"]["report"].verdict, "the next apply must not skip it as unchanged"
        for query in ("", "?job=dawn&downstream=true"):
            (edge,) = (await agent.ok("GET", f"/api/v1/projects/p/graph{query}"))["edges"]
            assert (edge["job"], edge["on"], edge["trigger"], edge["awaited"]) == ("p/report", "p/dawn", True, False)


@in_loop
async def test_changing_a_running_continuous_job_names_the_run_that_keeps_the_old_version(tmp_path: Path) -> None:
    def poll(version: str) -> dict[str, Any]:
        text = job_yaml("poll", MOCK_DURATION_MS="gate", VERSION=version) + CONTINUOUS
        return {"specs": [{"path": "poll/job.yaml", "yaml": text}]}

    async with prime(tmp_path) as agent:
        await agent.ok("POST", JOBS, poll("1"))
        runs = agent.replica.table.rows.runs
        await agent.until(lambda: any(not run.only_waits for run in runs.values()))
        (run_id,) = runs
        for version, is_noted in (("1", False), ("2", True)):
            notes = (await agent.ok("POST", JOBS, poll(version)))["notes"]
            assert any(f"prime run cancel {run_id}" in note for note in notes) is is_noted


@in_loop
async def test_deleting_a_job_says_how_to_dismiss_its_failed_events(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.ok("POST", JOBS, specs(early=""))
        text = job_yaml("report", MOCK_EXIT_CODE="1") + "trigger: {success: [early]}"
        await agent.ok("POST", JOBS, {"specs": [{"path": "report/job.yaml", "yaml": text}]})
        await agent.submit("early")
        (failed,) = await ended_runs(agent, "report", 1)
        (note,) = (await agent.ok("DELETE", f"{JOBS}/report"))["notes"]
        assert f"--run {failed['id']}" in note
        await agent.ok("POST", "/api/v1/problems/dismiss", {"runs": [failed["id"]], "reason": "retired"})
        assert (await agent.ok("GET", "/api/v1/problems?consistent=true"))["failed_events"] == []


@in_loop
async def test_a_success_starts_a_run_without_an_event_key_in_a_job_that_also_has_a_webhook(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        both = "trigger: {success: [early], webhook: {secret: HOOK}}\nparams: {event: {type: json, default: '{}'}}"
        await agent.ok("POST", JOBS, specs(early="", report=both))
        await agent.submit("early")
        await ended_runs(agent, "report", 1)
        (run,) = (await agent.ok("GET", "/api/v1/runs?project=p&job=report"))["runs"]
        assert (run["state"], run["event_key"]) == ("success", None)
