"""Batches and alerts: row counts per tick, kept baselines, the window of an event and learned thresholds."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from datetime import date, timedelta
from pathlib import Path
from typing import Any

import pytest

from executors.base import AttemptSpec
from tests.api.harness import in_loop
from tests.api.repairing import REPAIRS, Warehouse, job
from tests.cli import terminal
from tests.days.problems.alerting import Alerted, alerted
from tests.leader.mail_server import mail_server
from tests.leader.receivers import secret

pytestmark = pytest.mark.system

ORDERS, ITEMS = "shop.orders", "shop.items"


@dataclass
class Source:
    """Each day of January has 1,000 rows per table, except the `empty` days of ORDERS.

    by_day: the tables for which a batch reports a count per day, as well as its total.
    """

    house: Warehouse
    by_day: set[str]
    empty: set[int] = field(default_factory=set)

    def report(self, spec: AttemptSpec) -> None:
        tick = date.fromisoformat(spec.environment["SCHEDULED_AT"][:10])
        days = [tick - timedelta(back + 1) for back in range(int(spec.environment.get("PRIME_BATCH_TICKS", 1)))]
        tables: dict[str, Any] = {}
        for table in (ORDERS, ITEMS):
            counts = {str(day): 1000 for day in days if table == ITEMS or day.day not in self.empty}
            tables[table] = {"rows": sum(counts.values())} | ({"rows_by_time": counts} if table in self.by_day else {})
        (spec.directory / "out" / "outputs.json").write_text(json.dumps({"tables": tables}))

    async def doubts(self) -> list[tuple[int, int, int]]:
        """Return each doubtful day with its rows and its baseline."""
        await self.house.agent.service.doubts.look()
        found = (await self.house.agent.ok("GET", "/api/v1/problems?consistent=true"))["doubtful_ticks"]
        return sorted((int(one["day"][-2:]), one["rows"], one["usual"]) for one in found)


async def apply(told: Alerted, spec: dict[str, Any]) -> None:
    """Apply a daily job for January 2024 that only runs in backfills."""
    spec["schedule"] = {"start_date": "2024-01-01", "end_date": "2024-01-31", "interval": "0 0 * * *"}
    spec["behavior"] |= {"batch_size": 30, "catch_up": False}
    await told.house.apply(spec)


def days(first: int, last: int, **more: Any) -> dict[str, Any]:
    period = {"from": f"2024-01-{first:02}", "to": f"2024-01-{last:02}", "again": True}
    return {"project": "p", "jobs": ["load"], "backfill": period, **more}


@asynccontextmanager
async def loading(root: Path, *by_day: str) -> AsyncIterator[Source]:
    async with alerted(root) as told:
        source = Source(told.house, set(by_day))
        noted = told.house.noted

        def reporting(spec: AttemptSpec) -> AttemptSpec:
            source.report(spec)
            return noted(spec)

        told.house.noted = reporting  # type: ignore[method-assign]
        await apply(told, job("load", writes=[ORDERS, ITEMS]))
        yield source


@in_loop
async def test_counts_per_tick_are_checked_and_become_the_baseline(tmp_path: Path) -> None:
    async with loading(tmp_path, ORDERS, ITEMS) as source:
        source.empty = {10, 17}
        done = await source.house.repair(**days(1, 16))
        assert (done["executions"], done["warnings"]) == (1, [])
        assert await source.doubts() == [(10, 0, 1000)]
        await source.house.repair(**days(17, 17))
        assert await source.doubts() == [(10, 0, 1000), (17, 0, 1000)]


@in_loop
async def test_a_batched_reload_keeps_the_earlier_counts_as_the_baseline(tmp_path: Path) -> None:
    async with loading(tmp_path) as source:
        await source.house.repair(**days(1, 7, batch_size=1))
        for _ in range(2):
            done = await source.house.repair(**days(1, 7))
            assert (done["executions"], done["warnings"]) == (1, [])
        source.empty = {8}
        await source.house.repair(**days(8, 8))
        assert await source.doubts() == [(8, 0, 1000)]


@in_loop
async def test_a_table_with_only_a_total_is_checked_as_a_whole(tmp_path: Path) -> None:
    async with loading(tmp_path, ITEMS) as source:
        await source.house.repair(**days(1, 7, batch_size=1))
        await source.house.repair(**days(1, 7))
        source.empty = {8, 9}
        await source.house.repair(**days(8, 9))
        assert await source.doubts() == [(8, 0, 2000), (9, 0, 2000)]


@in_loop
async def test_a_backfill_warns_until_its_job_has_a_baseline(tmp_path: Path) -> None:
    async with loading(tmp_path, ITEMS) as source:
        agent = source.house.agent
        done = await source.house.repair(**days(1, 14))
        (warning,) = done["warnings"]
        assert warning.startswith("load: ")
        words = ("--host", str(agent.client.make_url("")), "backfill", "show", done["id"])
        assert warning in (await asyncio.to_thread(terminal.prime, *words)).err
        await source.house.repair(**days(8, 14, batch_size=1))
        assert (await agent.ok("GET", f"{REPAIRS}/{done['id']}"))["repair"]["warnings"] == []


@in_loop
async def test_a_failed_batch_is_reported_with_its_whole_window_and_a_marked_day_is_not(tmp_path: Path) -> None:
    async with alerted(tmp_path) as told, mail_server() as mails:
        await secret(told.house.agent, "NOTIFY_MAIL", f"smtp://127.0.0.1:{mails.port}?from=prime@example.com&tls=no")
        spec = told.job("load", on="failure", query="broken")
        spec["behavior"]["notify"][0]["channels"].append("mail://ann@example.com")
        spec["behavior"]["webhook"] += told.job("", on="success")["behavior"]["webhook"]
        await apply(told, spec)
        await told.house.repair(**days(1, 5))
        (slack,), (webhook,), (pager,) = [await told.news(path) for path in ("/slack", "/hook", "/pager")]
        (mail,) = mails.mails

        whole = "2024-01-01..2024-01-05"
        assert webhook["batch"] == {"label": whole, "from": "2024-01-01", "to": "2024-01-05", "ticks": 5}
        assert webhook["data"]["label"] == "2024-01-05"
        assert all(whole in text for text in (slack["text"], pager["payload"]["summary"], mail.get_content()))
        assert mail["Subject"].startswith("p/load for 2024-01-05 has failed")

        await told.house.act("load", "mark", 5, state="success", reason="loaded by hand")
        (marked,) = await told.news()
        assert (marked["event"], marked["batch"]) == ("success", None)


@in_loop
async def test_only_a_learned_threshold_grows_with_a_batch(tmp_path: Path) -> None:
    async with alerted(tmp_path) as told:
        house = told.house
        alerts = [{"auto_threshold": True}, {"duration_threshold": "30m"}]
        spec = job("load", task={"alert": {"sla_miss": alerts}})
        spec["behavior"]["webhook"] = told.job("", on="sla_miss")["behavior"]["webhook"]
        await apply(told, spec)
        await house.repair(**days(1, 5, batch_size=1))
        await house.agent.replica.history_settled()
        house.slow = {"load"}
        await house.agent.ok("POST", REPAIRS, days(11, 20))
        runs = house.agent.replica.table.rows.runs
        await house.agent.until(lambda: runs)
        (lead,) = (run for run in runs.values() if run.batch_ticks)
        assert sorted(rule.within_ms or 0 for rule in lead.wants) == [10 * 60_000, 30 * 60_000]
