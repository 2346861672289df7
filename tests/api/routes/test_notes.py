"""Reasons of changes and notes over HTTP: they stand in the audit log of the run, the pipeline's runs or the replay."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from agent.runtable.commands import NoteRun
from agent.service.context import REASON_MAX
from tests.api import webhooks
from tests.api.harness import Prime, in_loop, job_yaml, prime
from tests.api.incidents import problems

DAYS = "schedule: {start_date: '2024-01-01', interval: '@daily'}\n"


async def apply(agent: Prime, more: str = "", name: str = "chain", **config: str) -> None:
    specs = [{"path": "job.yaml", "yaml": job_yaml(name, **config) + more}]
    await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": specs})


def texts(row: Any) -> list[str]:
    return [entry["what"] for entry in row["audit"]]


@in_loop
async def test_each_change_of_a_run_is_kept_with_its_reason(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, MOCK_DURATION_MS="gate")
        run = await agent.submit("chain", {"reason": "the file\nwas late"})
        at = f"/api/v1/runs/{run['id']}"
        await agent.ok("POST", f"{at}/cancel", {"reason": "wrong day"})
        await agent.ended(run["id"])
        await agent.ok("POST", f"{at}/retry", {"reason": "right day"})
        await agent.ok("POST", f"{at}/cancel", {})
        await agent.ended(run["id"])
        await agent.ok("POST", f"{at}/clear", {"reason": "once more"})
        await agent.ok("POST", f"{at}/cancel", {})
        await agent.ended(run["id"])
        done = (await agent.ok("POST", f"{at}/note", {"note": " see  ticket 7 "}))["run"]
        assert (done["state"], texts(done)) == (
            "cancelled",
            [
                "run: the file was late",
                "cancel: wrong day",
                "retry container: right day",
                "cancel",
                "clear container: once more",
                "cancel",
                "note: see ticket 7",
            ],
        )
        new = (await agent.ok("POST", f"{at}/retry", {"latest": True, "reason": "mended"}))["run"]
        assert texts(new) == [f"retry {run['id']} with the job as it is applied now: mended"]
        assert await agent.refused("POST", f"{at}/note", {"note": " \n"}) == (422, "invalid")
        assert await agent.refused("POST", f"{at}/note", {"note": "x" * (REASON_MAX + 1)}) == (400, "invalid")


@in_loop
async def test_a_noted_run_is_found_as_before_and_does_not_count_as_another_end(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, MOCK_EXIT_CODE="1")
        run = await agent.submit("chain")
        await agent.ended(run["id"])
        counts = agent.replica.history_writer.counts.copy()
        await agent.ok("POST", f"/api/v1/runs/{run['id']}/note", {"note": "the source was down"})
        assert agent.replica.history_writer.counts == counts
        (listed,) = (await agent.ok("GET", "/api/v1/runs?state=failed"))["runs"]
        assert texts(listed) == ["note: the source was down"]
        await agent.ok("POST", f"/api/v1/runs/{run['id']}/retry", {})
        assert texts(await agent.ended(run["id"])) == ["note: the source was down", "retry container"]


@in_loop
async def test_pipelines_and_replays_are_changed_with_reasons_too(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, DAYS, MOCK_DURATION_MS="gate")
        sent = {"scope": "upstream", "reason": "month end"}
        pipeline = (await agent.ok("POST", "/api/v1/projects/p/jobs/chain/pipelines", sent))["pipeline"]
        at = f"/api/v1/pipelines/{pipeline['id']}"
        await agent.ok("POST", f"{at}/cancel", {"reason": "too early"})
        await agent.ended(pipeline["runs"][0]["id"])
        (run,) = (await agent.ok("POST", f"{at}/retry", {"reason": "now"}))["pipeline"]["runs"]
        assert texts(run) == ["run: month end", "cancel: too early", "retry container: now"]
        await agent.ok("POST", f"{at}/cancel", {})
        await agent.ended(run["id"])
        day = {"project": "p", "job": "chain", "start": "2024-01-02", "reason": "new rates"}
        replay = (await agent.ok("POST", "/api/v1/replays", day))["replay"]
        at = f"/api/v1/replays/{replay['id']}"
        await agent.ok("POST", f"{at}/cancel", {"reason": "wrong rates"})
        await agent.ok("GET", f"{at}/wait?timeout=30")
        replay = (await agent.ok("POST", f"{at}/resume", {"reason": "right rates"}))["replay"]
        assert texts(replay) == ["create: new rates", "cancel: wrong rates", "resume: right rates"]
        await agent.ok("POST", f"{at}/cancel", {})
        await agent.ok("GET", f"{at}/wait?timeout=30")


@pytest.mark.parametrize(
    "note", ["dismissed: a test", "retried as run 7", "the task that started this run has got its result"]
)
@in_loop
async def test_only_the_note_of_an_earlier_release_closes_a_failed_event(tmp_path: Path, note: str) -> None:
    async with prime(tmp_path) as agent:
        await webhooks.apply(agent, MOCK_EXIT_CODE="1")
        run_id = (await webhooks.send(agent, b"1"))[1]["run_id"]
        await agent.ended(run_id)
        entry = (await agent.ok("POST", f"/api/v1/runs/{run_id}/note", {"note": note}))["run"]["audit"][-1]
        assert (entry["what"], entry["action"], entry["argument"]) == (f"note: {note}", "note", note)
        assert (await problems(agent))["failed_event_count"] == 1

        context = agent.service.context
        record, index = await agent.service.queries.record(run_id)
        await context.propose(NoteRun(context.now_ms(), run_id, record, index, note, "ann", context.agent))
        await agent.ok("POST", f"/api/v1/runs/{run_id}/note", {"note": "a later note"})
        assert (await problems(agent))["failed_event_count"] == 0
