"""Bad data on a whole agent: a success is marked as failed, ticks become stale, and are dismissed or run again."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.days.stale import stale_ticks
from agent.runtable.handlers.tick_commands import SPANS_MAX
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.ticks.tick_runs import tick_run
from agent.services import Service
from tests.api.harness import Prime, in_loop, job_yaml, prime
from tests.api.replays import ran
from tests.service.calls import CALLER, code

DAY_MS = 86_400_000
WHY = CALLER.stating("the export was empty")


def day(number: int) -> int:
    """A tick in January 2024."""
    return 1_704_067_200_000 + (number - 1) * DAY_MS


def daily(name: str, more: str = "", size: str = "24h") -> str:
    schedule = "schedule: {start_date: 2023-12-31, interval: '@daily'}\n"
    return job_yaml(name, f"  window: {{size: {size}}}\n{schedule}{more}")


def replay(first: int, last: int, **more: object) -> dict[str, object]:
    return {"project": "p", "job": "load", "start": f"2024-01-0{first}", "end": f"2024-01-0{last}", **more}


async def loaded(agent: Prime) -> None:
    """load -> facts -> week, which reads two days. Three ticks of each have succeeded."""
    texts = {
        "load": daily("load", "hooks: [{name: container, executor: mock, hooktype: post, config: {IMAGE: none}}]"),
        "facts": daily("facts", "dependencies: [{job: load}]"),
        "week": daily("week", "dependencies: [{job: facts}]", "48h"),
    }
    specs = [{"path": f"{name}/job.yaml", "yaml": text} for name, text in texts.items()]
    await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": specs})
    assert (await ran(agent, replay(1, 3, downstream=True, check_dependencies=False)))[0]["state"] == "success"


async def stale(agent: Prime, service: Service | None = None) -> dict[str, list[int]]:
    """The stale days by job."""
    assert await (service or agent.service).stale.catch_up()
    records = agent.replica.table.rows.records
    found = {key: [n for n in range(1, 9) if row.stale.at(day(n)) is TickState.STALE] for key, row in records.items()}
    return {key: days for key, days in found.items() if days}


def run_of(agent: Prime, job: str, number: int) -> str:
    found = tick_run(agent.replica.table, "p", job, day(number))
    assert found is not None
    return found[0]


@in_loop
async def test_a_success_marked_as_failed_makes_ticks_stale_until_they_have_run_again(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await loaded(agent)
        index, path = agent.replica.applied_index, f"/api/v1/runs/{run_of(agent, 'load', 2)}"
        assert (await stale(agent), agent.replica.applied_index) == ({}, index)
        assert await agent.refused("POST", f"{path}/mark", {"state": "failed"}) == (409, "run_final")
        run = (await agent.ok("POST", f"{path}/mark", {"state": "failed", "reason": "empty export"}))["run"]
        assert (run["state"], run["reason"]) == ("failed", "marked")
        assert await stale(agent) == {"p/facts": [2], "p/week": [2, 3]}
        await agent.replica.history_settled()
        assert [each["id"] for each in (await agent.ok("GET", "/api/v1/runs?state=failed"))["runs"]] == [run["id"]]
        await agent.ok("POST", f"{path}/retry", {"older": True})
        run = await agent.ended(run["id"])
        assert (run["state"], [len(each["attempts"]) for each in run["instances"]]) == ("success", [2, 2])
        assert await stale(agent) == {"p/facts": [2], "p/week": [2, 3]}
        await ran(agent, replay(2, 2, downstream=True))
        assert await stale(agent) == {}


@in_loop
async def test_stale_ticks_are_dismissed_from_their_root_and_stay_so_under_a_new_leader(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await loaded(agent)
        service, looked = agent.service, agent.replica.applied_index
        for number in (1, 3, 1):
            await ran(agent, replay(number, number))
            await stale(agent)
        below = await service.stale.below("p/load", day(0), day(1))
        assert below == {"p/facts": [(day(0), day(1))], "p/week": [(day(0), day(2))]}
        assert await code(service.dismissals.dismiss(below, CALLER)) == "invalid"
        with_root = {**below, "p/load": [(day(0), day(1))]}
        assert await code(service.dismissals.dismiss(with_root, WHY, seen_index=looked)) == "new_result"
        too_many = {"p/week": [(day(0), day(1))] * (SPANS_MAX + 1)}
        assert await code(service.dismissals.dismiss(too_many, WHY)) == "too_large"
        await service.dismissals.dismiss(below, WHY, seen_index=looked, root="p/load")
        assert await stale(agent, Service(service.context)) == {"p/facts": [3], "p/week": [3, 4]}


@in_loop
async def test_the_leader_finds_them_unasked_also_with_several_commands(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stale_ticks, "EDITS_MAX", 1)
    monkeypatch.setattr(stale_ticks, "PAUSE_S", 0)
    async with prime(tmp_path) as agent:
        await loaded(agent)
        await ran(agent, replay(1, 2))
        agent.start("stale ticks")
        await agent.until(lambda: not agent.replica.table.rows.results)
        assert await stale(agent) == {"p/facts": [1, 2], "p/week": [1, 2, 3]}


@in_loop
async def test_results_without_consequence_leave_the_queue_together_p12(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with prime(tmp_path) as agent:
        await loaded(agent)
        index, rows = agent.replica.applied_index, agent.replica.table.rows
        monkeypatch.setattr(stale_ticks, "KEPT_MAX", len(rows.results))
        assert (await stale(agent), rows.results, agent.replica.applied_index) == ({}, {}, index + 1)


@in_loop
async def test_the_ticks_below_a_renamed_root_include_those_of_its_former_name(tmp_path):
    async with prime(tmp_path) as agent:
        await loaded(agent)
        await ran(agent, replay(1, 1))
        await stale(agent)
        await agent.ok("POST", "/api/v1/projects/p/jobs/load/rename", {"name": "ingest"})
        await ran(agent, replay(3, 3, job="ingest"))
        assert (await stale(agent))["p/facts"] == [1, 3]
        below = await agent.service.stale.below("p/ingest", day(0), day(3))
        assert below["p/facts"] == [(day(0), day(1)), (day(2), day(3))]
