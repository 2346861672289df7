"""Prints the agent's CPU time for a nightly build of 5,000 models, and for the first list of problems after it.

A fifth of the models is incremental. It runs with the packages and test helpers of the current folder, which can be
those of an earlier release.
"""

from __future__ import annotations

import asyncio
import gc
import json
import tempfile
import time
from pathlib import Path
from statistics import median
from typing import Final

from executors.base import AttemptSpec
from tests.api.dbt_jobs import dbt_house
from tests.api.repairing import LATEST, job

MODELS: Final = 5000
NIGHTS: Final = 16


async def measure(root: Path) -> list[float]:
    async with dbt_house(root) as dbt:
        agent = dbt.house.agent
        dbt.parents = {f"t{number}": [f"m.t{number // 2}"] for number in range(1, MODELS + 1)}
        dbt.kinds = {name: {"kind": "incremental"} for name in list(dbt.parents)[::5]}
        load = job("load", days=NIGHTS, writes=["m.t0"], behavior={"needs_ticks": "all"})
        await dbt.apply(load, days=NIGHTS, behavior=LATEST)
        noted = dbt.house.noted
        stand_in_s: list[float] = []

        def timed(spec: AttemptSpec) -> AttemptSpec:
            began_s = time.thread_time()
            spec = noted(spec)
            stand_in_s.append(time.thread_time() - began_s)
            return spec

        dbt.house.noted = timed  # type: ignore[method-assign]
        builds_s = []
        lists_s = []
        for night in range(1, NIGHTS + 1):
            day = f"2024-01-{night:02}"
            await dbt.house.repair(project="p", backfill={"from": day, "to": day}, **{"except": ["models"]})
            stand_in_s.clear()
            gc.collect()
            began_s = time.process_time()
            await dbt.run()
            await asyncio.sleep(0.2)  # the worker cleans up
            built_s = time.process_time()
            found = await agent.ok("GET", "/api/v1/problems?consistent=true")
            lists_s.append(time.process_time() - built_s)
            builds_s.append(built_s - began_s - sum(stand_in_s))
            assert (len(dbt.built), found.get("outdated_model_count", 0)) == (MODELS, 0)
        return [median(builds_s), median(lists_s)]


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="prime-bench-") as name:
        print(json.dumps(asyncio.run(measure(Path(name)))))
