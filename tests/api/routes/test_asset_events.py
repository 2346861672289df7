"""The assets of Airflow's REST API. `tests/e2e/dags/test_asset_events.py` publishes their events."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from prime._dag_contract import asset_id, receiver_job
from tests.api.dags import consumer_files, dag_file
from tests.api.harness import in_loop
from tests.api.teams import teams

pytestmark = pytest.mark.system

V1, V2 = "/airflow/shop/api/v1/datasets", "/airflow/shop/api/v2/assets"
URI = "s3://drop/orders"
EVENT = {"asset_id": asset_id("ads", URI)}


@in_loop
async def test_p8_an_event_needs_the_role_that_triggering_its_consumers_with_the_same_text_needs(
    tmp_path: Path,
) -> None:
    async with teams(tmp_path) as world:
        await world.apply("ads", *consumer_files("ads", "load", URI))
        await world.apply("pay", dag_file("other"))
        bodies = [{}, {"partition_key": "2026-03-02"}, {"partition_key": "$(id)"}, {"extra": {"path": "$(id)"}}]
        expected = {
            "viewer@shop/ads": [403] * 4,
            "operator@shop/ads": [200, 200, 403, 403],
            "user@shop/ads": [200] * 4,
            "user@shop/pay": [404] * 4,
        }
        for grant, statuses in expected.items():
            token = await world.token(grant)
            found = [await world.agent.call("POST", f"{V2}/events", EVENT | body, headers=token) for body in bodies]
            assert [status for status, _body in found] == statuses, grant
        assert len((await world.agent.ok("GET", "/api/v1/runs"))["runs"]) == 6


@in_loop
async def test_p2_a_key_repeats_the_response_and_an_invalid_event_starts_nothing(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent, url, key = world.agent, f"{V2}/events", {"Idempotency-Key": "export-17"}
        await world.apply("ads", *consumer_files("ads", "load", URI))
        first = await agent.ok("POST", url, EVENT, headers=key)
        assert (first["uri"], first["extra"]) == (URI, {})  # as in Airflow, only an `extra` that was sent gets the mark
        assert (await agent.ok("GET", f"/api/v1/runs/{first['prime_run_id']}"))["params"]["extra"] is None
        assert await agent.ok("POST", url, EVENT, headers=key) == first
        assert (await agent.call("POST", url, EVENT | {"extra": {"n": 1}}, headers=key))[1][
            "code"
        ] == "idempotency_conflict"
        for body, refusal in (
            ({"asset_id": 1}, (404, "unknown_asset")),
            ({"extra": []}, (400, "invalid")),
            ({"extra": {"ids": [2**64]}}, (400, "invalid")),
            ({"extra": {"tree": json.loads("[" * 40 + "]" * 40)}}, (400, "invalid")),
            ({"partition_key": " "}, (400, "invalid")),
            ({"access_control": {"consumer_teams": ["ads"]}}, (400, "invalid")),
            ({"extra": {"page": "<" * 10_000}}, (413, "too_large")),
        ):
            status, error = await agent.call("POST", url, EVENT | body)
            assert (status, error["code"]) == refusal
        assert [run["id"] for run in (await agent.ok("GET", "/api/v1/runs"))["runs"]] == [first["prime_run_id"]]


@in_loop
async def test_each_namespace_has_its_own_assets_for_as_long_as_a_dag_uses_them(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent = world.agent

        async def listed(query: str = "") -> list[str]:
            return sorted(one["prime_namespace"] for one in (await agent.ok("GET", f"{V2}?{query}"))["assets"])

        await world.apply("ads", *consumer_files("ads", "load", URI))
        await world.apply("pay", *consumer_files("pay", "bill", URI))
        assert await listed(f"uri={URI}") == await listed("name_prefix_pattern=s3") == ["ads", "pay"]
        assert (await listed("dag_ids=bill"), await listed("uri_pattern=refunds")) == (["pay"], [])
        for url in (f"{V2}/events", f"{V2}/aliases", f"{V1}/events"):
            assert (await agent.call("GET", url))[1]["code"] == "not_supported"
        sent = {"dataset_uri": URI}
        assert (await agent.call("POST", f"{V1}/events", sent))[1]["code"] == "ambiguous_asset"
        event = await agent.ok("POST", f"{V1}/events", sent, headers=await world.token("operator@shop/pay"))
        assert (await agent.ended(event["prime_run_id"]))["job"] == receiver_job("pay", URI)

        await world.apply("ads", dag_file("load"))  # without `--prune`, its receiver stays
        assert await listed() == ["pay"]
        assert (await agent.call("POST", f"{V2}/events", EVENT))[0] == 404
