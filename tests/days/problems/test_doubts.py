"""Doubtful days: the rule, the leader's loop, the lists, both remedies and the event."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from agent.days.problems.doubt_rule import comparable_ticks, doubt_about
from agent.days.problems.scopes import Scope
from agent.days.tables.doubts import Doubts
from agent.days.tables.row_counts import TickRuns
from agent.jobspec.jobspec import ScheduleSpec
from agent.jobspec.timeline import Timeline
from agent.service.auth.reach import Reach
from agent.store.blobs import BlobStore
from agent.store.errors import BlobMissing
from agent.util.timestamps import milliseconds
from executors.base import AttemptSpec
from tests.api.harness import in_loop
from tests.api.repairing import Warehouse, day, job, warehouse
from tests.leader.receivers import delivering, receiver, waiting

DISMISS = "/api/v1/problems/dismiss"
MONDAYS = {"start_date": "2023-12-26", "end_date": "2024-01-15", "interval": "0 0 * * 2"}  # loaded on Tuesdays


@pytest.mark.parametrize(
    ("cron", "tick", "expected"),
    [
        ("0 6 * * *", "04-02T04", ["03-26T05", "03-19T05", "03-12T05", "03-05T05"]),  # the clocks have changed
        ("0 * * * *", "01-10T12", ["01-03T12"]),
        ("0 6 * * *", "01-05T05", []),
        ("0 6 1 * *", "07-01T04", ["06-01T04", "05-01T04", "04-01T04", "03-01T05"]),
        ("*/30 9-17 * * *", "03-01T08", []),
    ],
)
def test_a_tick_is_compared_with_the_same_time_of_earlier_weeks(cron: str, tick: str, expected: list[str]) -> None:
    def at(text: str) -> int:
        return milliseconds(datetime.fromisoformat(f"2024-{text}:00:00Z"))

    timeline = Timeline.of(ScheduleSpec(start_date="2024-01-01", interval=cron, location="Europe/Berlin"))
    assert comparable_ticks(timeline, at(tick)) == list(map(at, expected))


@pytest.mark.parametrize(
    ("rows", "earlier", "is_doubtful"),
    [(179, [1000, 900], True), (180, [1000, 900], False), (0, [10], True), (0, [1000, 9], False), (0, [], False)],
)
def test_less_than_a_fifth_of_the_lowest_count_is_doubtful(rows: int, earlier: list[int], is_doubtful: bool) -> None:
    doubt = doubt_about(1, {"t": rows}, [{"t": count} for count in earlier])
    assert (doubt is not None) is is_doubtful


def load(**behavior: Any) -> dict[str, Any]:
    spec = job("load", writes=["shop.orders"], schedule=MONDAYS)
    spec["behavior"] |= behavior
    return spec


@dataclass
class Shop:
    """A load of 1, 8 and 15 January. `rows` has what the source returns for each day; None = it reports nothing."""

    house: Warehouse
    rows: dict[int, int | None]

    async def problems(self, query: str = "") -> Any:
        await self.house.agent.service.doubts.look()
        return await self.house.agent.ok("GET", f"/api/v1/problems?consistent=true&{query}")

    async def doubtful(self, query: str = "") -> list[int]:
        return [int(one["day"][-2:]) for one in (await self.problems(query))["doubtful_ticks"]]

    async def load_again(self, number: int) -> None:
        date = f"2024-01-{number:02}"
        await self.house.repair(
            project="p", jobs=["load"], backfill={"from": date, "to": date, "again": True}, older=True
        )

    async def dismiss(self, number: int, **more: Any) -> Any:
        sent = {"project": "p", "jobs": ["load"], "since": day(number), "until": day(number), "reason": "a holiday"}
        return await self.house.agent.ok("POST", DISMISS, {**sent, "doubtful": True, **more})


@asynccontextmanager
async def shop_with(root: Path, rows: dict[int, int | None], **behavior: Any) -> AsyncIterator[Shop]:
    async with warehouse(root) as house:
        noted = house.noted

        def reporting(spec: AttemptSpec) -> AttemptSpec:
            count = rows[int(spec.environment["SCHEDULED_AT"][8:10]) - 1]
            if count is not None:
                (spec.directory / "out" / "outputs.json").write_text(json.dumps({"rows": count}))
            return noted(spec)

        house.noted = reporting  # type: ignore[method-assign]
        await house.begin(load(**behavior), ticks=3)
        yield Shop(house, rows)


@in_loop
async def test_empty_days_are_listed_until_they_are_loaded_again_or_the_check_is_off(tmp_path: Path) -> None:
    async with shop_with(tmp_path, {1: 1000, 8: 3, 15: None}) as shop:
        found = await shop.problems()
        assert [(one["rows"], one["usual"]) for one in found["doubtful_ticks"]] == [(0, 1000), (3, 1000)]
        assert (found["doubtful_tick_count"], found["open_ticks"], found["problem_count"]) == (2, 0, 0)
        assert found["doubtful_ticks"][0]["command"] == "prime backfill p/load --day 2024-01-15 --again --downstream"
        assert await shop.doubtful("to=2024-01-10") == [8]
        grid = await shop.house.agent.ok("GET", "/api/v1/days?by=data&until=2024-01-08&days=1")
        (cell,) = grid["jobs"][0]["cells"]
        assert (cell["state"], cell["doubtful"]) == ("complete", 1)

        await shop.house.apply(load(catch_up=False))  # now only its window says that it needs old days
        commands = [one["command"] for one in (await shop.problems())["doubtful_ticks"]]
        assert [command.endswith(" --older") for command in commands] == [False, True]

        shop.rows[8] = 900
        await shop.load_again(8)
        assert await shop.doubtful() == [15]
        await shop.house.apply(load(check_rows=False))
        assert await shop.doubtful() == []


@in_loop
async def test_a_dismissed_count_outlasts_the_leader_and_becomes_usual(tmp_path: Path) -> None:
    async with shop_with(tmp_path, {1: 1000, 8: 50, 15: 50}) as shop:
        assert await shop.doubtful() == [15, 8]
        assert (await shop.dismiss(15, dry_run=True))["ticks"] == 1
        await shop.dismiss(8)
        service = shop.house.agent.service
        service.doubts = Doubts(service.context, service.catalog, TickRuns(service.context, service.catalog))
        assert await shop.doubtful() == [15]
        await shop.load_again(15)
        assert await shop.doubtful() == []


@in_loop
async def test_neither_a_success_from_before_the_upgrade_nor_a_mark_is_judged(tmp_path: Path) -> None:
    async with shop_with(tmp_path, {1: 1000, 8: 0, 15: 0}) as shop:
        rows = shop.house.agent.replica.table.rows
        rows.doubts_since_ms = rows.time_ms
        assert await shop.doubtful() == []
        shop.house.down = {"load 8"}
        await shop.load_again(8)
        await shop.house.act("load", "mark", 8, state="success", reason="loaded by hand")
        await shop.load_again(15)
        assert await shop.doubtful() == [15]


@in_loop
async def test_outputs_that_are_out_of_reach_are_no_empty_day(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("agent.days.tables.doubts.AGAIN_S", 0)
    async with shop_with(tmp_path, {1: 1000, 8: 900, 15: 0}) as shop:
        run = await shop.house.agent.service.queries.run((await shop.house.run("load", 8))["id"])
        away = {run.instances[0].outputs}
        read = BlobStore.get

        def read_unless_away(store: BlobStore, digest: str) -> bytes:
            if digest in away:
                raise BlobMissing(digest)
            return read(store, digest)

        monkeypatch.setattr(BlobStore, "get", read_unless_away)
        assert await shop.doubtful() == []
        away.clear()
        assert await shop.doubtful() == [15]


@in_loop
async def test_a_doubt_is_announced_once_although_its_day_runs_again_and_is_no_problem(tmp_path: Path) -> None:
    async with receiver() as server:
        hooks = [{"on": on, "endpoints": [{"url": f"{server.url}/hook"}]} for on in ("doubtful", "problem")]
        async with shop_with(tmp_path, {1: 1000, 8: 0, 15: 1000}, webhook=hooks) as shop, delivering(shop.house.agent):
            agent = shop.house.agent

            async def news() -> list[tuple[str, str, str]]:
                await agent.service.problem_alerts.look()  # before the new results are judged
                await shop.problems()
                await agent.service.problem_alerts.look()
                await agent.until(lambda: not waiting(agent))
                sent = [json.loads(body) for _headers, body in server.got.pop("/hook", [])]
                return [(one["event"], one["state"], one["data"]["label"]) for one in sent]

            assert await news() == [("doubtful", "open", "2024-01-08")]
            await shop.load_again(8)
            assert await news() == []
            await shop.dismiss(8)
            assert await news() == [("doubtful", "gone", "2024-01-08")]


@in_loop
async def test_a_doubt_follows_a_rename_and_is_hidden_from_other_teams_p8(tmp_path: Path) -> None:
    async with shop_with(tmp_path, {1: 1000, 8: 1000, 15: 0}) as shop:
        agent = shop.house.agent
        assert await shop.doubtful() == [15]
        await agent.ok("POST", "/api/v1/projects/p/jobs/load/rename", {"name": "orders"})
        assert [one["job"] for one in (await shop.problems())["doubtful_ticks"]] == ["orders"]
        other_team = Reach(namespaces=frozenset({("p", "other")}))
        assert (await agent.service.problems.report(Scope(), reach=other_team)).doubtful_tick_count == 0
