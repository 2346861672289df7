"""Tables: the jobs that they connect, and how complete they are (docs/tables.md)."""

from __future__ import annotations

import json
from pathlib import Path

from tests.api.asking import JOBS
from tests.api.harness import in_loop
from tests.api.repairing import job, warehouse


@in_loop
async def test_a_job_waits_for_the_writers_of_what_it_reads_and_not_for_itself(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(
            job("export", reads=["MART.daily", "s3://Drop"]),
            job("daily", reads=["raw.refunds", "mart.daily"], writes=["mart.daily"]),
            job("load", writes=["raw.orders", "raw.refunds"]),
            job("other", writes=["s3://drop"]),
        )
        await house.agent.until(lambda: len(house.agent.replica.table.rows.finished) == 4)
        assert [line.split()[0] for line in house.written if "other" not in line] == ["load", "daily", "export"]
        edges = (await house.agent.ok("GET", "/api/v1/projects/p/graph"))["edges"]
        assert {(edge["job"], edge["on"], edge["resource"]) for edge in edges} == {
            ("p/daily", "p/load", "sql://p/raw.refunds"),
            ("p/export", "p/daily", "sql://p/mart.daily"),
        }
        secret = {"path": "job.yaml", "yaml": json.dumps(job("load", writes=["{{ .secret.URL }}"]))}
        assert await house.agent.refused("POST", JOBS, {"specs": [secret]}) == (422, "spec_invalid")
