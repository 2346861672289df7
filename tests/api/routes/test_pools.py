"""Pools over HTTP: an operator changes their slots, and an apply of the project leaves them so."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tests.api.harness import Prime, in_loop, job_yaml, prime

POOLS = "/api/v1/projects/p/pools"


async def pools(agent: Prime) -> dict[str, Any]:
    return {pool.pop("name"): pool for pool in (await agent.ok("GET", POOLS))["pools"]}


async def apply(agent: Prime, name: str, pool: str) -> list[Any]:
    text = job_yaml(name, MOCK_DURATION_MS="gate") + f"metadata: {{scheduler: {{pool: {pool}}}}}\n"
    sent = {"specs": [{"path": "job.yaml", "yaml": text}]}
    return (await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", sent))["warnings"]


@in_loop
async def test_the_slots_of_a_pool_are_set_listed_kept_and_reset(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        config = {"config": {"pool.db": "1", "pool.files": "3"}}
        assert (await agent.ok("PUT", "/api/v1/projects/p", config))["notes"] == []
        assert await apply(agent, "one", "db") == []
        assert len(await apply(agent, "two", "dbs")) == 1
        run = await agent.submit("one")
        await agent.until(lambda: bool(agent.replica.table.taken.slots))
        for name in ("one", "two"):
            await agent.submit(name)
        assert await pools(agent) == {
            "db": {"slots": 1, "configured": 1, "taken": 1, "waiting": 1, "set": None},
            "dbs": {"slots": None, "configured": None, "taken": 0, "waiting": 1, "set": None},
            "files": {"slots": 3, "configured": 3, "taken": 0, "waiting": 0, "set": None},
        }
        assert (await agent.ok("PUT", f"{POOLS}/db", {"slots": 2, "reason": "a new index"}))["notes"] == []
        assert "'db'" in (await agent.ok("PUT", f"{POOLS}/dbs", {"slots": 1}))["notes"][0]
        await agent.until(lambda: agent.replica.table.taken.slots == {("p", "db"): 2, ("p", "dbs"): 1})
        assert await apply(agent, "two", "dbs") == []
        (note,) = (await agent.ok("PUT", "/api/v1/projects/p", config))["notes"]
        assert "pool.db " in note
        found = await pools(agent)
        assert (found["db"]["slots"], found["db"]["configured"], found["db"]["set"]["reason"]) == (2, 1, "a new index")
        changes = (await agent.ok("GET", "/api/v1/cluster/audit"))["changes"]
        assert "set pool/p/db to 2: a new index" in [entry["what"] for entry in changes]
        await agent.ok("DELETE", f"{POOLS}/db")
        assert len((await agent.ok("DELETE", f"{POOLS}/db"))["notes"]) == 1
        assert (await pools(agent))["db"]["slots"] == 1
        assert await agent.refused("DELETE", f"{POOLS}/nobody") == (404, "unknown_pool")
        assert await agent.refused("PUT", f"{POOLS}/db", {"slots": -1}) == (400, "invalid")
        assert await agent.refused("PUT", f"{POOLS}/%20", {"slots": 1}) == (422, "invalid_name")
        assert await agent.refused("GET", "/api/v1/projects/q/pools") == (404, "unknown_project")
        assert run["state"] == "queued"
