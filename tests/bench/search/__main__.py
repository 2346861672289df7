"""`python -m tests.bench.search`: find the oldest of many runs by a param and by `event.path`, through the HTTP API."""

from __future__ import annotations

import argparse
import asyncio
import dataclasses
import json
import random
import statistics
import tempfile
import time
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec

from agent.jobspec import bundle as bundles
from agent.runtable.runs.lifecycle import FinishedRun
from agent.runtable.table import pack_run
from agent.store.params.index import FILE, ParamIndex
from agent.store.run_records import history_row
from agent.util import ids
from tests.api.harness import Prime, prime

JOB = {
    "version": 3,
    "name": "load",
    "owner": "me",
    "run_name": "{{ .params.customer }}",
    "params": {"customer": {}, "event": {"type": "json"}},
    "task": {"name": "container", "executor": "mock", "config": {"IMAGE": "none"}},
}
AT_ONCE = 5000
SEARCHES = {"customer=c0": ["c0"], "event.path=0.csv": ["c0"], "event.path=/inbox/eu/none.csv": []}


def params_of(number: int) -> dict[str, Any]:
    return {"customer": f"c{number}", "event": {"path": f"/inbox/eu/{number}.csv", "size": number % 5000}}


async def fill(agent: Prime, count: int) -> None:
    """Run the job once, and add newer copies of that run for other customers and files to the history."""
    spec = {"path": "job.yaml", "yaml": json.dumps(JOB)}
    await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [spec]})
    ended = await agent.ended((await agent.submit("load", {"params": params_of(0)}))["id"])
    await agent.replica.history_settled()
    run = await agent.service.queries.run(ended["id"])
    bundle = await agent.service.queries.bundle(run)
    index = agent.replica.applied_index
    chance = random.Random(1)
    for first in range(1, count, AT_ONCE):
        numbers = range(first, min(count, first + AT_ONCE))
        blobs = [bundles.encode(dataclasses.replace(bundle, params=params_of(one))) for one in numbers]
        rows = []
        for number, digest in zip(numbers, agent.service.context.blobs.put_all(blobs), strict=True):
            run_id = ids.spelled(chance.getrandbits(ids.BITS))
            copy = msgspec.structs.replace(run, id=run_id, bundle=digest, created_at_ms=run.created_at_ms + number)
            rows.append(history_row(index, number, FinishedRun(copy, pack_run(copy))))
        agent.replica.history.append(rows)


async def search_ms(agent: Prime, written: str) -> float:
    """Return the CPU time of a search through all runs, including the client's."""
    began_s = time.process_time()
    names, cursor = [], ""
    while True:
        answer = await agent.ok("GET", f"/api/v1/runs?project=p&job=load&param={written}{cursor}")
        assert not answer["unchecked"]
        names += [run["name"] for run in answer["runs"]]
        if answer["next_cursor"] is None:
            assert names == SEARCHES[written]
            return 1000 * (time.process_time() - began_s)
        cursor = f"&cursor={answer['next_cursor']}"


def update_s(index: ParamIndex) -> float:
    """Bring the index up to date, and return the CPU time for it."""
    began_s = time.process_time()
    while index.step():
        pass
    return time.process_time() - began_s


async def measure(folder: Path, count: int, rounds: int) -> None:
    async with prime(folder) as agent:
        await fill(agent, count)
        scans_ms = {written: await search_ms(agent, written) for written, names in SEARCHES.items() if names}
        with closing(ParamIndex(folder / FILE, agent.replica.history, agent.service.context.blobs)) as index:
            built_s = await asyncio.to_thread(update_s, index)
            index.close()
            size_mb = (folder / FILE).stat().st_size / 1e6
            checked_s = await asyncio.to_thread(update_s, index)
            print(f"{count:,} runs: the index has {size_mb:.1f} MB")
            print(f"CPU time to build it: {built_s:.1f} s; to verify it after a restart: {checked_s:.2f} s")
            agent.service.queries.param_index = index
            for written in SEARCHES:
                took_ms = statistics.median([await search_ms(agent, written) for _ in range(rounds)])
                scan_ms = scans_ms.get(written)
                compared = f"{took_ms / scan_ms:.4f} of the scan's {scan_ms:,.0f} ms" if scan_ms else "no match"
                print(f"{written}: {took_ms:.1f} ms, {compared}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=100_000, help="the size of the history")
    parser.add_argument("--rounds", type=int, default=9, help="searches with the index, of which the median counts")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(measure(Path(folder), options.runs, options.rounds))


if __name__ == "__main__":
    main()
