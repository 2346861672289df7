"""Who may see and change partition keys and families (P8)."""

from __future__ import annotations

from tests.api.harness import in_loop
from tests.api.teams import SHOP, spec, teams

CUSTOMERS = f"{SHOP}/namespaces/ads/partitions/customers"


@in_loop
async def test_viewers_list_keys_operators_change_them_and_users_forget_them(tmp_path):
    async with teams(tmp_path) as world:
        await world.apply("ads", spec("load", partitions="customers"))
        requests = [
            ("GET", CUSTOMERS, None),
            ("POST", CUSTOMERS, {"add": [{"key": "acme"}]}),
            ("POST", CUSTOMERS, {"forget": ["acme"]}),
            ("DELETE", f"{SHOP}/namespaces/ads/jobs/load", None),
        ]
        for grant, statuses, sets in (
            ("user@shop/pay", [403, 403, 403, 404], []),
            ("viewer@shop/ads", [200, 403, 403, 403], ["customers"]),
            ("operator@shop/ads", [200, 200, 403, 403], ["customers"]),
            ("user@shop/ads", [200, 200, 200, 200], ["customers"]),
        ):
            token, client = await world.token(grant), world.agent.client
            responses = [
                await client.request(method, path, json=body, headers=token) for method, path, body in requests
            ]
            listed = await (await client.get(f"{SHOP}/partitions", headers=token)).json()
            assert ([one.status for one in responses], [one["name"] for one in listed["sets"]]) == (statuses, sets)
        assert len([entry for entry in world.agent.replica.table.rows.changes if "acme" in entry.what]) == 2


@in_loop
async def test_a_team_can_apply_a_job_that_another_teams_family_runs_after(tmp_path):
    async with teams(tmp_path) as world:
        await world.apply("pay", spec("rates"))
        await world.apply("ads", spec("load", partitions=["eu"], schedule={"after": "rates"}))
        token = await world.token("user@shop/pay")
        for name, is_allowed in (("rates", True), ("load", False), ("load.eu", False)):
            body = {"specs": [spec(name, "edited")]}
            response = await world.agent.client.post(f"{SHOP}/namespaces/pay/jobs", json=body, headers=token)
            assert response.ok == is_allowed, await response.text()
