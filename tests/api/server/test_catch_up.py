"""Which requests make a delayed learner catch up. `tests/e2e/test_fleet.py` shows the effect on real agents."""

from unittest.mock import patch

from agent.replication.replica import Replica
from tests.api.harness import in_loop, prime


async def catch_ups(agent, path, headers=None):
    """Send a request as in a large cluster. Return for each of its catch-ups whether the rate limit applies."""
    with (
        patch.object(Replica, "has_delayed_learners", new=True),
        patch.object(agent.replica, "catch_up_if_delayed", wraps=agent.replica.catch_up_if_delayed) as spy,
    ):
        await agent.client.get(path, headers=headers)
    return [call.kwargs["is_paced"] for call in spy.call_args_list]


@in_loop
async def test_api_requests_catch_up_but_health_checks_scrapes_and_unknown_paths_do_not_p6(tmp_path):
    api = ["/api/v1/runs", "/api/v1/login", "/airflow/p/api/v2/dags"]
    async with prime(tmp_path) as agent:
        for path in [*api, "/healthz", "/readyz", "/airflow/p/health", "/metrics", "/", "/api/v1/nothing"]:
            assert len(await catch_ups(agent, path)) == (path in api), path


@in_loop
async def test_only_the_catch_ups_of_strangers_are_paced_p12(tmp_path):
    async with prime(tmp_path) as agent:
        assert await catch_ups(agent, "/api/v1/runs") == [False], "a local user"
        assert await catch_ups(agent, "/api/v1/runs", {"X-Forwarded-For": "10.0.0.1"}) == [True]
        token = (await agent.ok("POST", "/api/v1/tokens", {"name": "ci", "role": "viewer"}))["token"]
        for header, is_paced in {f"Bearer {token}": False, f"Bearer {token}x": True, "nonsense": True}.items():
            assert await catch_ups(agent, "/api/v1/runs", {"Authorization": header}) == [is_paced]
