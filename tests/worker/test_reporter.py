"""Reports of starts and ends, and what they wait for."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from agent.errors import Refusal
from agent.runtable import commands as c
from agent.store.blob_references import blob_references
from agent.store.errors import BlobMissing
from agent.worker import reporter
from tests.api.harness import AGENT, in_loop, prime
from tests.framework.blobs import damage, lose, stored
from tests.framework.log_records import logged
from tests.worker.fixtures import GATE, OtherAgents, run_task, shown


@in_loop
async def test_work_that_ends_at_once_is_not_told_of_before_others_have_what_was_rendered_p1(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reporter, "START_HOLD_S", 3600.0)
    async with prime(tmp_path) as agent:
        others = agent.worker.reporter.network = OtherAgents(Refusal("no_majority", "too few", 503))
        await agent.apply()
        run = await agent.submit()
        while not any(attempt.ended for attempt in agent.worker.attempts.values()):
            await others.met.wait()
            others.met.clear()
        for _ in range(5):
            await agent.replica.caught_up()
            assert agent.replica.table.rows.runs[run["id"]].instances[0].attempts[0].open
        others.room.set()
        ended = await agent.ended(run["id"])
        assert shown(ended) == [(1, "success", None)]
        (manifest,) = set(others.requested)
        assert len(others.requested) == 2  # once more after a refusal, and not again once they have it
        kept = agent.service.context.renderer.blobs.get(manifest)
        assert others.stored == {manifest, *blob_references("manifest", kept)}


@in_loop
async def test_work_that_ends_at_once_is_told_of_once_and_other_work_when_it_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with prime(tmp_path) as agent:
        reports: list[type[c.InstanceStarted | c.InstanceEnded]] = []
        monkeypatch.setattr(agent.worker, "on_report", lambda report: reports.append(type(report)))
        monkeypatch.setattr(reporter, "START_HOLD_S", 3600.0)
        await agent.apply()
        run = await agent.ended((await agent.submit())["id"])
        assert reports == [c.InstanceEnded]
        assert run["instances"][0]["attempts"][0]["started_at"] is not None
        monkeypatch.setattr(reporter, "START_HOLD_S", 0.0)
        await agent.apply("slow", MOCK_DURATION_MS=GATE)
        slow = await agent.submit("slow")
        agent.engine.release(await agent.running(slow["id"]))
        await agent.ended(slow["id"])
        assert reports == [c.InstanceEnded, c.InstanceStarted, c.InstanceEnded]


@in_loop
async def test_what_a_run_is_made_of_is_fetched_where_it_is_missing_or_damaged_p9(tmp_path: Path) -> None:
    class Others(OtherAgents):
        """They have the bundle."""

        async def fetch_whole(self, kind: str, digest: str, *, read: bool = False) -> None:
            assert kind == "bundle"
            self.requested.append(digest)
            agent.service.context.blobs.put(whole[digest])

    async with prime(tmp_path, slots=0) as agent:
        others = agent.worker.reporter.network = Others()
        others.room.set()
        await agent.apply()
        runs = [(await agent.submit(sent={"config": {"A": text}}))["id"] for text in "12"]
        bundles = [agent.replica.table.rows.runs[run].bundle for run in runs]
        whole = stored(tmp_path / "blobs")
        lose(tmp_path / "blobs", bundles[0])
        damage(tmp_path / "blobs", bundles[1])
        row = agent.replica.table.rows.agents[AGENT]
        await agent.replica.propose(c.AgentUp(agent.replica.clock_ms(), replace(row, slots=1)))
        for run in runs:
            assert shown(await agent.ended(run)) == [(1, "success", None)]
        assert set(bundles) <= set(others.requested)


@in_loop
async def test_what_was_rendered_and_is_lost_holds_no_word_back(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        others = agent.worker.reporter.network = OtherAgents(*[BlobMissing("it is gone")] * 2)
        await agent.apply()
        assert shown(await agent.ended((await agent.submit())["id"])) == [(1, "success", None)]
        assert others.requested


@in_loop
async def test_an_outcome_is_told_again_until_it_is_taken(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with prime(tmp_path) as agent:
        run, name = await run_task(agent)
        refused = asyncio.Event()

        async def full(_command: object) -> None:
            refused.set()
            raise Refusal("disk_full", "the agent's disk is full", 507, retry_after_s=30)

        with monkeypatch.context() as patch:
            patch.setattr(agent.replica, "propose", full)
            agent.engine.release(name)
            await refused.wait()
        assert shown(await agent.ended(run["id"])) == [(1, "success", None)]
        assert logged(caplog, reporter, run=run["id"], code="disk_full")
