"""The warning about nearly matching table names, across applies, teams and families."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from tests.api.harness import in_loop
from tests.api.teams import SHOP, Teams, teams

PLUGIN = """
version: 1
name: query
executor: mock
destination_urn_template: "sql://shop/<TABLE>"
asset_parsers: {duckdb: [{env: QUERY, resource_urn_template: "sql://shop/<NAME>"}]}
plugin_versions: {default: {image: i}}
"""


def job(name: str, table: str, query: str = "select 1", **keys: Any) -> dict[str, Any]:
    task = {"name": "query", "window": {"size": "24h"}, "config": {"TABLE": table, "QUERY": query}}
    schedule = {"start_date": "2024-01-01", "end_date": "2024-01-03", "interval": "@daily"}
    spec = {"version": 3, "name": name, "owner": "o", "schedule": schedule, "task": task, **keys}
    return {"path": f"{name}/job.yaml", "yaml": json.dumps(spec)}


async def warned(world: Teams, namespace: str, spec: dict[str, Any], **more: Any) -> list[str]:
    await world.agent.ok("POST", f"{SHOP}/plugins", {"plugins": [{"path": "query.yaml", "yaml": PLUGIN}]})
    applied = await world.agent.ok("POST", f"{SHOP}/namespaces/{namespace}/jobs", {"specs": [spec]}, **more)
    return [one["message"] for one in applied["warnings"] if one["key"] == "task"]


@in_loop
async def test_only_a_caller_who_may_see_the_writer_is_told_of_it(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        await warned(world, "pay", job("salaries", "hr.raw.pay"))
        reader = job("report", "out", "select * from raw.pay")
        assert len(await warned(world, "ads", reader)) == 1
        assert await warned(world, "ads", reader, headers=await world.token("user@shop/ads")) == []


@in_loop
async def test_a_family_gets_one_warning_that_names_no_member(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        partitions = [f"k{number}" for number in range(30)]
        await warned(world, "ads", job("load", "db.raw.t_{{ .partition }}", partitions=partitions))
        reader = job("report", "out_{{ .partition }}", "select * from raw.t_{{ .partition }}", partitions=partitions)
        (warning,) = await warned(world, "ads", reader)
        assert "{job: load}" in warning
