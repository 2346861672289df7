"""A seeded search of moves from Airflow that take several captures, through the CLI's import and a real service.

Each event that Airflow accepted must end up in exactly one place: a run in Airflow, a run on prime, or an incomplete
set on prime. That also holds after a URI was changed and restored, if the user follows the import's advice.
"""

from __future__ import annotations

import asyncio
import json
import random
import re
import uuid
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final, NamedTuple

import pytest
from msgspec.structs import replace

from agent.cli.project.captured_assets import AssetImport
from agent.client.client import Client
from agent.project.airflow.capture.content import Assets, Capture, CapturedDag
from agent.project.airflow.capture.events import CapturedConsumer, CapturedEvent, CapturedPartition
from agent.project.airflow.facts import Dag, Task, Timing
from prime._dag_assets import PENDING, QUEUED
from tests.api import tasks
from tests.api.dags import linked_files
from tests.api.harness import Prime, in_loop, prime
from tests.framework.effort import effort

pytestmark = pytest.mark.system

START: Final = datetime(2026, 3, 1, tzinfo=UTC)
STEPS: Final = 24
FILES: Final = "AssetAlias:files"
PARTITION_SIZE: Final = 2  # the events that complete a partition


class Schedule(NamedTuple):
    """The names that must all be updated before the consumer runs."""

    names: tuple[str, ...]
    is_partitioned: bool = False


SCHEDULES: Final = {
    "asset": Schedule(("orders",)),
    "alias": Schedule((FILES,)),
    "set": Schedule((FILES, "orders")),
    "partitions": Schedule(("orders",), is_partitioned=True),
}


class Airflow:
    """A model of the events that Airflow has accepted for the DAG `report`, and of those that it has run."""

    def __init__(self, schedule: Schedule) -> None:
        self._schedule = schedule
        self._now = START
        self.accepted: list[CapturedEvent] = []
        self.ran: list[CapturedEvent] = []

    def _tick(self) -> datetime:
        self._now += timedelta(minutes=1)
        return self._now

    def accept(self, draw: random.Random) -> None:
        name, number = draw.choice(self._schedule.names), len(self.accepted)
        event = CapturedEvent(
            id=number,
            uri=f"s3://files/{draw.randrange(2)}" if name == FILES else name,
            aliases=("files",) if name == FILES else (),
            key=draw.choice(("eu", "us", "asia")) if self._schedule.is_partitioned else None,
            extra=json.dumps({"number": number}),
            source=("load", f"run{number}", "write", -1),
            at=self._tick(),
        )
        self.accepted.append(event)

    def _waiting(self) -> dict[str | None, tuple[CapturedEvent, ...]]:
        events = [one for one in self.accepted if one not in self.ran]
        return {event.key: tuple(one for one in events if one.key == event.key) for event in events}

    def run(self) -> None:
        """Run whatever is complete."""
        for key, events in self._waiting().items():
            updated = {FILES if one.aliases else one.uri for one in events}
            if updated == {*self._schedule.names} and (key is None or len(events) >= PARTITION_SIZE):
                self.ran += events

    def capture(self, *, paused: bool) -> Capture:
        waiting = self._waiting()
        consumer = CapturedConsumer(
            condition=["all", *self._schedule.names],
            queued=waiting.get(None, ()),
            partitions={key: CapturedPartition(events=events) for key, events in waiting.items() if key},
        )
        return Capture(
            captured_at=self._tick(),
            airflow="3.3.2",
            python="3.12",
            home="/opt/airflow",
            dags_folder="/opt/airflow/dags",
            plugins_folder="/opt/airflow/plugins",
            dags={"report": CapturedDag(paused=paused)},
            assets=Assets(states={"cursor": {"page": 1}}, consumers={"report": consumer} if waiting else {}),
        )


class Move:
    """The side of prime. The test takes the place of the task of `report--partitions`."""

    def __init__(self, agent: Prime, schedule: Schedule) -> None:
        self._agent = agent
        self._schedule = schedule
        self._matcher: tasks.Task | None = None

    async def apply(self, suffix: str = "") -> None:
        """Apply the DAGs. suffix: changes the URIs and aliases in the schedule."""
        schedule = self._schedule
        timing = Timing(
            timetable="PartitionedAssetTimetable" if schedule.is_partitioned else "AssetTriggeredTimetable",
            on_assets=True,
            condition=["all", *(name + suffix for name in schedule.names)],
            partitioned="assets" if schedule.is_partitioned else "",
        )
        write = Task(step="write", outlets=(f"orders{suffix}",), aliases=(f"files{suffix}",))
        read = Task(step="read")
        dags = [
            Dag(dag_id="load", job="load", file="dag.py", tasks={"write": write}),
            Dag(
                dag_id="report", job="report", file="dag.py", tasks={"read": read}, schedule=timing, starts_paused=True
            ),
        ]
        specs = linked_files(dags, {"MOCK_DURATION_MS": "gate"})
        await self._agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": specs})
        if schedule.is_partitioned and self._matcher is None:
            run = (await self._agent.submit("report--partitions"))["id"]
            attempt = await self._agent.running(run, "match")
            prefix = f"/{self._agent.worker.attempts[attempt].capability}/api/v1"
            self._matcher = tasks.Task(self._agent, run, attempt, prefix)
            await self._matcher.ask("state-rows", {"name": "mappers", "value": "digest", "version": 0})

    async def load(self, capture: Capture) -> list[str]:
        """Import a capture, and return the warnings."""
        assets = AssetImport(Client([str(self._agent.client.make_url("")).rstrip("/")]), "p", capture)
        await asyncio.to_thread(assets.run, capture.dags)
        assert not assets.failed, assets.left_behind
        if self._matcher and capture.dags["report"].paused:
            await self._start_partitions(self._matcher)
        return assets.left_behind

    async def _start_partitions(self, matcher: tasks.Task) -> None:
        for name, row in (await matcher.ask("state-rows"))[1]["rows"].items():
            pending = row["value"]
            if not name.startswith(PENDING) or len(pending["events"]) < PARTITION_SIZE:
                continue
            events = {"events": pending["events"], "omitted": 0}
            params = {"run_id": pending["run_id"], "partition_key": name.removeprefix(PENDING), "asset_events": events}
            key = f"run-id:{uuid.uuid5(uuid.NAMESPACE_OID, pending['run_id'])}"
            status, answer = await matcher.ask("projects/p/jobs/report/runs", {"params": params}, key)
            assert status < 300, answer
            await matcher.ask("state-rows", {"name": name, "value": None, "version": row["version"]})

    async def events(self) -> list[int]:
        """Return the numbers of the events in incomplete sets, and in runs that were not cancelled."""
        shelves = self._agent.replica.table.rows.shelves
        rows = {**shelves.get("p/n/imports", {}), **shelves.get("p/report--partitions", {})}
        updates: list[Any] = [json.loads(row.value) for name, row in rows.items() if name.startswith((PENDING, QUEUED))]
        listed = (await self._agent.ok("GET", "/api/v1/runs?job=report"))["runs"]
        queries = self._agent.service.queries  # the route leaves out params that take long to read, as on a busy host
        runs = [await queries.run(one["id"]) for one in listed if one["state"] != "cancelled"]
        updates += [(await queries.bundle(run)).params["asset_events"] for run in runs]
        return [json.loads(event["extra"])["number"] for update in updates for event in update["events"]]


@pytest.mark.parametrize("seed", range(effort(short=2, long=40)))
@pytest.mark.parametrize("kind", SCHEDULES)
@in_loop
async def test_p2_repeated_imports_neither_double_nor_lose_an_event(tmp_path: Path, kind: str, seed: int) -> None:
    draw = random.Random(seed)
    changes_uris = seed % 2 == 1
    airflow = Airflow(SCHEDULES[kind])
    async with prime(tmp_path) as agent:
        move = Move(agent, SCHEDULES[kind])
        await move.apply()
        for step in draw.choices(("accept", "run", "import", "import unpaused"), (10, 2, 5, 1), k=STEPS):
            if step == "accept":
                airflow.accept(draw)
            elif step == "run":
                airflow.run()
            else:
                warnings = await move.load(airflow.capture(paused=step == "import"))
                assert not warnings or step == "import unpaused"
        for _event in range(4):  # so that something waits
            airflow.accept(draw)
        assert await move.load(airflow.capture(paused=True)) == []

        if changes_uris:
            await move.apply("_v2")
            assert any("has only" in text for text in await move.load(airflow.capture(paused=True)))
            await move.apply()
            for text in await move.load(airflow.capture(paused=True)):
                (run_id,) = re.findall(r"`prime run retry (\S+)`", text)
                await agent.ok("POST", f"/api/v1/runs/{run_id}/retry", {})
        for is_enabled in (False, True):
            if is_enabled:
                await agent.ok("POST", "/api/v1/projects/p/schedules/enable", {"jobs": ["report"]})
            assert await move.load(airflow.capture(paused=True)) == []
            found = [*(one.id for one in airflow.ran), *await move.events()]
            assert sorted(found) == [one.id for one in airflow.accepted]


@pytest.mark.parametrize(("version", "warnings"), [("2.11.2", 1), ("3.3.2", 0)])
@in_loop
async def test_only_airflow_2_would_run_a_dag_on_an_alias_for_a_direct_update(
    tmp_path: Path, version: str, warnings: int
) -> None:
    airflow = Airflow(SCHEDULES["alias"])
    airflow.accept(random.Random(0))
    airflow.accepted.append(replace(airflow.accepted[0], id=1, aliases=()))
    async with prime(tmp_path) as agent:
        move = Move(agent, SCHEDULES["alias"])
        await move.apply()
        assert len(await move.load(replace(airflow.capture(paused=True), airflow=version))) == warnings
        assert await move.events() == [0]
