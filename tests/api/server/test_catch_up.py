"""Which requests make a delayed learner catch up. `tests/e2e/test_fleet.py` shows the effect on real agents."""

from unittest.mock import patch

from tests.api.harness import in_loop, prime


@in_loop
async def test_api_requests_catch_up_but_health_checks_scrapes_and_unknown_paths_do_not_p6(tmp_path):
    api = ["/api/v1/runs", "/api/v1/login", "/airflow/p/api/v2/dags"]
    async with prime(tmp_path) as agent:
        for path in [*api, "/healthz", "/readyz", "/airflow/p/health", "/metrics", "/", "/api/v1/nothing"]:
            with patch.object(agent.replica, "catch_up_if_delayed", wraps=agent.replica.catch_up_if_delayed) as spy:
                await agent.client.get(path)
            assert spy.call_count == (path in api), path
