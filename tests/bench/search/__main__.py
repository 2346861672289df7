"""`python -m tests.bench.search`: find the oldest of many runs, each with its own params, through the HTTP API."""

from __future__ import annotations

import argparse
import asyncio
import dataclasses
import json
import random
import tempfile
import time
from pathlib import Path

import msgspec

from agent.jobspec import bundle as bundles
from agent.runtable.runs.lifecycle import FinishedRun
from agent.runtable.table import pack_run
from agent.store.run_records import history_row
from agent.util import ids
from tests.api.harness import Prime, prime

JOB = {
    "version": 3,
    "name": "load",
    "owner": "me",
    "run_name": "{{ .params.customer }}",
    "params": {"customer": {}},
    "task": {"name": "container", "executor": "mock", "config": {"IMAGE": "none"}},
}
AT_ONCE = 5000


async def fill(agent: Prime, count: int) -> None:
    """Run the job once, and add copies of that run for other customers to the history."""
    spec = {"path": "job.yaml", "yaml": json.dumps(JOB)}
    await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [spec]})
    ended = await agent.ended((await agent.submit("load", {"params": {"customer": "oldest"}}))["id"])
    await agent.replica.history_settled()
    run = await agent.service.queries.run(ended["id"])
    bundle = await agent.service.queries.bundle(run)
    index = agent.replica.applied_index
    chance = random.Random(1)
    for first in range(1, count, AT_ONCE):
        numbers = range(first, min(count, first + AT_ONCE))
        blobs = [bundles.encode(dataclasses.replace(bundle, params={"customer": f"c{one}"})) for one in numbers]
        rows = []
        for number, digest in zip(numbers, agent.service.context.blobs.put_all(blobs), strict=True):
            run_id = ids.spelled(chance.getrandbits(ids.BITS))
            copy = msgspec.structs.replace(run, id=run_id, bundle=digest, created_at_ms=run.created_at_ms + number)
            rows.append(history_row(index, number, FinishedRun(copy, pack_run(copy))))
        agent.replica.history.append(rows)


async def search_s(agent: Prime) -> tuple[float, int]:
    """Return the CPU seconds and the number of requests of a search through all runs."""
    began_s = time.process_time()
    names, requests, cursor = [], 0, ""
    while True:
        answer = await agent.ok("GET", f"/api/v1/runs?project=p&job=load&param=customer=oldest{cursor}")
        assert not answer["unchecked"]
        names += [run["name"] for run in answer["runs"]]
        requests += 1
        if answer["next_cursor"] is None:
            assert names == ["oldest"]
            return time.process_time() - began_s, requests
        cursor = f"&cursor={answer['next_cursor']}"


async def measure(count: int, rounds: int) -> float:
    with tempfile.TemporaryDirectory() as folder:
        async with prime(Path(folder)) as agent:
            await fill(agent, count)
            took_s, requests = min([await search_s(agent) for _ in range(rounds)])
    print(f"{count:,} runs: {took_s:.2f} s of CPU time in {requests} requests", flush=True)
    return took_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=100_000, help="the larger history; the smaller one has a tenth")
    parser.add_argument("--rounds", type=int, default=3, help="searches, of which the fastest counts")
    options = parser.parse_args()
    few_s, many_s = (asyncio.run(measure(count, options.rounds)) for count in (options.runs // 10, options.runs))
    print(f"ratio: {many_s / few_s:.1f}")


if __name__ == "__main__":
    main()
