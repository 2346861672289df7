"""Lists of runs while these change: no run that stays as it is is left out or told twice."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from agent.runtable.indexes.listing import Listing
from agent.store.history.history import History
from tests.api.harness import Prime, in_loop, prime

RUNS = "/api/v1/runs"


async def pages(agent: Prime, query: str) -> list[list[str]]:
    """The ids on each page, up to the last one."""
    found: list[list[str]] = []
    cursor = ""
    while True:
        answer = await agent.ok("GET", f"{RUNS}?{query}{cursor}")
        found.append([one["id"] for one in answer["runs"]])
        if answer["next_cursor"] is None:
            return found
        cursor = f"&cursor={answer['next_cursor']}"


async def finished(agent: Prime, count: int) -> list[str]:
    """Runs that have ended and are in the history, the newest first."""
    made = [(await agent.ended((await agent.submit())["id"]))["id"] for _ in range(count)]
    await agent.replica.history_settled()
    return made[::-1]


@in_loop
async def test_a_list_is_full_although_the_newest_runs_that_matched_are_run_again(tmp_path: Path) -> None:
    async with prime(tmp_path, slots=1) as agent:
        await agent.apply()
        runs = await finished(agent, 7)
        await agent.apply("holds", MOCK_DURATION_MS="gate")
        await agent.running((await agent.submit("holds"))["id"])  # so that those wait
        for run_id in (*runs[:3], runs[4]):
            await agent.ok("POST", f"{RUNS}/{run_id}/clear")
        assert await pages(agent, "limit=2&state=success") == [[runs[3], runs[5]], [runs[6]]]
        assert await pages(agent, "limit=3&state=running&job=hello") == [runs[:3], [runs[4]]]
        whole = await pages(agent, "limit=3&job=hello")
        assert whole == [runs[:3], runs[3:6], runs[6:]]


@pytest.mark.system
@in_loop
async def test_a_run_that_does_not_change_is_on_one_page_while_others_are_run_again(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.apply()
        runs = await finished(agent, 12)
        changing, staying = runs[::2], set(runs[1::2])
        read = asyncio.Event()

        async def run_again() -> int:
            rounds = 0
            while not read.is_set():
                for run_id in changing:
                    await agent.ok("POST", f"{RUNS}/{run_id}/clear")
                await asyncio.gather(*map(agent.ended, changing))
                rounds += 1
            return rounds

        again = asyncio.create_task(run_again())
        for _ in range(15):
            for query in ("limit=3", "limit=1&state=success", "limit=4&state=success", "limit=5&project=p&job=hello"):
                found = [run_id for page in await pages(agent, query) for run_id in page]
                assert staying <= set(found), query
                assert len(found) == len(set(found)), query
                if "state" not in query:
                    assert found == runs, "a run has its place by when it was created, whatever becomes of it"
        read.set()
        assert await again


@in_loop
async def test_a_run_that_ends_again_while_it_is_listed_is_shown_with_its_new_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with prime(tmp_path) as agent:
        await agent.apply()
        (run_id,) = await finished(agent, 1)
        read, was_read, go_on = History.list, threading.Event(), threading.Event()

        def read_then_wait(history: History, *more: Any) -> Any:
            rows = read(history, *more)
            was_read.set()
            assert go_on.wait(60)
            return rows

        monkeypatch.setattr(History, "list", read_then_wait)
        listing = asyncio.create_task(agent.ok("GET", RUNS))
        await asyncio.to_thread(was_read.wait, 60)
        await agent.ok("POST", f"{RUNS}/{run_id}/clear")
        await agent.ended(run_id)
        await agent.replica.history_settled()
        go_on.set()
        (run,) = (await listing)["runs"]
        assert (run["id"], run["state"], len(run["instances"][0]["attempts"])) == (run_id, "success", 2)


@in_loop
async def test_p12_a_list_looks_at_the_runs_that_it_shows_and_not_at_all_that_wait(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with prime(tmp_path, slots=0) as agent:
        looked: list[str] = []
        newest = Listing.newest

        def noted(*args: Any, **more: Any) -> Iterator[str]:
            for run_id in newest(*args, **more):
                looked.append(run_id)
                yield run_id

        monkeypatch.setattr(Listing, "newest", noted)
        counts = []
        await agent.apply()
        await agent.apply("other")
        for _ in range(2):
            await asyncio.gather(*(agent.submit(name) for name in ("hello", "other") for _ in range(30)))
            looked.clear()
            for query, count in {"": 5, "&project=p": 5, "&project=p&job=hello": 5, "&state=running": 0}.items():
                assert len((await agent.ok("GET", f"{RUNS}?limit=5{query}"))["runs"]) == count
            counts.append(len(looked))
        assert counts[0] == counts[1] < 60
