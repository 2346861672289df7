"""Deployments of teams that share a project, the receipts of large ones, and what retention keeps for a rollback."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from agent.backup.snapshot import named_by_rows
from agent.service.jobs import sources
from agent.store.blob_references import blob_references
from tests.api.harness import in_loop
from tests.api.teams import SHOP, spec, teams

DEPLOYMENTS = f"{SHOP}/deployments"
ROLLBACK = f"{DEPLOYMENTS}/rollback"


def version(namespace: str, word: str) -> dict[str, Any]:
    return {"specs": [{**spec(f"{namespace}_job", word), "namespace": namespace}]}


@in_loop
async def test_p8_a_team_deploys_sees_and_rolls_back_only_its_own_namespace(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent = world.agent
        pay, ads = await world.token("user@shop/pay"), await world.token("user@shop/ads")
        for word in ("first", "second"):
            await agent.ok("POST", DEPLOYMENTS, version("pay", word), headers=pay)
            await agent.ok("POST", DEPLOYMENTS, version("ads", word), headers=ads)
        for sent in (
            version("ads", "third"),
            {"deleted": {"ads_job": "ads"}},
            {"settings": {"variables": {}}},
            {"settings": {"namespaces": {"ads": {}}}},
            {"settings": {"schedules": False}},
            {"plugins": [{"path": "a.yaml", "yaml": ""}]},
        ):
            assert await agent.refused("POST", DEPLOYMENTS, sent, headers=pay) == (403, "not_allowed")
        assert (await agent.refused("POST", DEPLOYMENTS, {"deleted": {"ads_job": "pay"}}, headers=pay))[0] == 404
        assert [one["number"] for one in (await agent.ok("GET", DEPLOYMENTS, headers=pay))["deployments"]] == [3, 1]
        assert await agent.refused("POST", ROLLBACK, {"number": 4}, headers=pay) == (404, "unknown_deployment")

        back = await agent.ok("POST", ROLLBACK, {}, headers=pay)
        assert (back["undone"]["number"], back["restored"]) == (3, ["pay_job"])
        stamps = {name: job.deployment.number for name, job in agent.replica.table.rows.jobs["shop"].items()}
        assert stamps == {"pay_job": 5, "ads_job": 4}


@in_loop
async def test_p8_a_receipt_applies_nothing_and_works_only_for_its_caller_and_in_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with teams(tmp_path) as world:
        agent, own, other = world.agent, await world.token("user@shop"), await world.token("user@shop")
        staged = await agent.ok("POST", f"{DEPLOYMENTS}/parts", version("pay", "first"), headers=own)
        assert "shop" not in agent.replica.table.rows.projects
        sent = {**version("ads", "first"), "receipts": [staged["receipt"]]}
        assert await agent.refused("POST", DEPLOYMENTS, sent, headers=other) == (422, "invalid_receipt")
        assert sorted((await agent.ok("POST", DEPLOYMENTS, sent, headers=own))["jobs"]) == ["ads_job", "pay_job"]
        monkeypatch.setattr(sources, "RECEIPT_MS", -60_000)
        assert await agent.refused("POST", DEPLOYMENTS, sent, headers=own) == (422, "invalid_receipt")


@in_loop
async def test_a_rollback_needs_only_the_blobs_that_retention_and_snapshots_keep(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent = world.agent
        context = agent.service.context
        shown = []
        for word in ("first", "second"):
            await agent.ok("POST", DEPLOYMENTS, version("pay", word))
            shown.append((await agent.ok("GET", f"{SHOP}/jobs/pay_job"))["assets"])
        roots = list(named_by_rows(agent.replica.table.rows))
        kept = {name for kind, digest in roots for name in (digest, *blob_references(kind, context.blobs.get(digest)))}
        assert context.blobs.sweep(kept, context.now_ms() + 86_400_000).count, "the first spec is gone"
        await agent.ok("POST", ROLLBACK, {})
        assert (await agent.ok("GET", f"{SHOP}/jobs/pay_job"))["assets"] == shown[0] != shown[1]
