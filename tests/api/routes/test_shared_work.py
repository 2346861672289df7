"""What two teams see of each other's work, and what they can do to it.

The team `pay` has `load` and `close`, the team `ads` has `clicks` between them: load -> clicks -> close.
"""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.api.harness import in_loop
from tests.api.repairing import Warehouse, day, job, short, warehouse
from tests.api.tokens import TOKENS, bearer

pytestmark = pytest.mark.system


API = "/api/v1"
DAYS = 2
UNSCHEDULED = {"schedule": {"start_date": "2024-01-01"}}
TABLE = """
name: table
plugintype: task
image: none
entrypoint: run
executor: mock
asset_parsers: {bq: [{filepath: ./query.sql}]}
destination_urn_template: "bigquery://p:d.<TABLE>"
"""
REPLAY = {"project": "p", "job": "load", "start": day(1), "downstream": True}


@dataclass
class Team:
    """A caller with some grants."""

    house: Warehouse
    token: str

    async def get(self, path: str) -> Any:
        return await self.house.agent.ok("GET", f"{API}{path}", headers=bearer(self.token))

    async def post(self, path: str, **sent: Any) -> Any:
        return await self.house.agent.ok("POST", f"{API}{path}", sent, headers=bearer(self.token))

    async def refusal(self, path: str, sent: object = None) -> tuple[int, str]:
        """The status and the text of a refused request."""
        method = "GET" if sent is None else "POST"
        status, problem = await self.house.agent.call(method, f"{API}{path}", sent, headers=bearer(self.token))
        assert status >= 400, problem
        return status, problem["detail"]


async def team(house: Warehouse, *grants: str) -> Team:
    name = f"t{len(house.agent.replica.table.rows.tokens)}"
    return Team(house, (await house.agent.ok("POST", TOKENS, {"name": name, "grants": grants}))["token"])


async def apply(house: Warehouse, namespace: str, *jobs: dict[str, Any], project: str = "p", **more: Any) -> Any:
    specs = [
        {"path": f"{one['name']}/job.yaml", "yaml": json.dumps(one | {"owner": f"{namespace}-team"})} for one in jobs
    ]
    return await house.agent.ok(
        "POST", f"{API}/projects/{project}/namespaces/{namespace}/jobs", {"specs": specs, **more}
    )


@asynccontextmanager
async def teams(root: Path, *down: str) -> AsyncIterator[tuple[Warehouse, Team, Team]]:
    """The warehouse after two days, and the operators of `pay` and of `ads`. down: as in `Warehouse`."""
    async with warehouse(root) as house:
        house.down = set(down)
        await apply(house, "pay", job("load", days=DAYS))
        await apply(house, "ads", job("clicks", "load", days=DAYS))
        await apply(house, "pay", job("close", "clicks", days=DAYS))
        rows = house.agent.replica.table.rows
        await house.agent.until(lambda: len(rows.runs) + len(rows.finished) == 3 * DAYS)
        await house.rest()
        await house.agent.replica.history_settled()
        house.written.clear()
        yield house, await team(house, "operator@p/pay"), await team(house, "operator@p/ads")


def jobs_in(entries: list[Any], key: str = "job") -> set[str]:
    return {entry[key] for entry in entries}


@in_loop
async def test_lists_are_filtered_before_they_are_paged_and_counted(tmp_path: Path) -> None:
    async with teams(tmp_path, "clicks 2") as (house, pay, ads):
        await apply(house, "ads", job("other") | UNSCHEDULED, project="q")
        await house.agent.ended((await house.agent.ok("POST", f"{API}/projects/q/jobs/other/runs", {}))["run"]["id"])
        for path, key in (("/runs", "runs"), ("/schedules", "schedules"), ("/days", "jobs")):
            page = await ads.get(f"{path}?limit=1")
            assert jobs_in(page[key]) == {"clicks"}
            assert not (await ads.get(f"{path}?namespace=pay"))[key]
        pages = [await pay.get("/runs?limit=1")]
        while pages[-1]["next_cursor"]:
            pages.append(await pay.get(f"/runs?limit=1&cursor={pages[-1]['next_cursor']}"))
        assert sorted(short(page["runs"][0]) for page in pages) == ["close 1", "close 2", "load 1", "load 2"]
        board = await ads.get("/jobs")
        assert (jobs_in(board["jobs"], "name"), board["counts"], board["namespaces"]) == (
            {"clicks"},
            {"failed": 1},
            ["ads"],
        )
        both = await team(house, "viewer@p/ads", "viewer@q")
        assert jobs_in((await both.get("/runs"))["runs"]) == {"clicks", "other"}
        for caller, ended, unfinished, failures in ((both, 3, 0, 1), (pay, 3, 1, 0), (ads, 2, 0, 1)):
            overview = await caller.get("/overview")
            assert sum(sum(step["ended"].values()) for step in overview["activity"]) == ended
            assert sum(step["unfinished"] for step in overview["activity"]) == unfinished
            assert len(overview["failures"]) == failures
        for path in ("/jobs?project=q", "/overview?project=q", "/days?project=q", "/schedules?project=q"):
            assert await pay.refusal(path) == (404, "there is no project 'q'; known: p")
        assert "clicks" not in json.dumps(await pay.get("/runs?job=click"))
        assert "clicks" not in (await pay.refusal("/problems?job=click"))[1]
        assert "clicks" not in (await pay.refusal("/repair-plans", {"jobs": ["click"]}))[1]
        assert not (await pay.get(f"/runs?id={(await house.run('clicks'))['id']}"))["runs"]


@in_loop
async def test_a_failed_upstream_of_another_team_shows_its_name_owner_and_state_only(tmp_path: Path) -> None:
    async with teams(tmp_path, "clicks 2") as (house, pay, ads):
        failed, waiting = await house.run("clicks", 2), await house.run("close", 2)
        (own,) = (await ads.get("/problems?consistent=true"))["problems"]
        assert (own["output"], own["blocks"], own["repairable"]) == ("the warehouse is down", [], True)
        report, explained = await pay.get("/problems?consistent=true"), await pay.get(f"/runs/{waiting['id']}/explain")
        (problem,) = report["problems"]
        assert [(root["job"], root["state"], root["run"]) for root in problem["roots"]] == [("clicks", "failed", None)]
        assert (jobs_in(problem["blocks"]), problem["command"], report["open_jobs"]) == ({"close"}, "", 1)
        assert explained["outlook"]["roots"][0]["problem"] == problem["id"]
        overview, graph = await pay.get("/overview?consistent=true"), await pay.get("/projects/p/graph")
        for answer in (report, explained, overview, graph):
            text = json.dumps(answer)
            assert "ads-team" in text
            assert not any(hidden in text for hidden in ("warehouse is down", "exit code", failed["id"]))
        assert (await pay.refusal(f"/problems?problem={own['id']}"))[0] == 404
        assert (await pay.post("/repair-plans", match="warehouse"))["plan"]["left_out"] == []

        assert (await pay.refusal("/problems/dismiss", {"problems": [own["id"]], "reason": "no"}))[0] == 404
        reader = await team(house, "viewer@*", "operator@p/none")
        status, text = await reader.refusal("/problems/dismiss", {"problems": [own["id"]], "reason": "no"})
        assert (status, "operator@p/ads" in text) == (403, True)
        for sent in ({"problems": [own["id"]]}, {"namespace": "ads"}, {"jobs": ["clicks"]}):
            assert "clicks" in jobs_in((await reader.post("/repair-plans", **sent))["plan"]["ticks"])
            status, text = await reader.refusal("/repairs", sent)
            assert (status, "operator@p/ads" in text) == (403, True)
        dismissed = await pay.post("/problems/dismiss", problems=[problem["id"]], reason="not needed")
        assert jobs_in(dismissed["dismissed"]) == {"close"}
        assert (await ads.get("/problems?consistent=true"))["open_ticks"] == 1


@in_loop
async def test_the_graph_and_the_roots_end_at_the_first_job_of_another_team(tmp_path: Path) -> None:
    async with teams(tmp_path, "load 2") as (house, _pay, ads):
        await apply(house, "bi", job("chart", "close", days=DAYS))
        await house.agent.until(lambda: len(house.agent.replica.table.rows.runs) == 3)
        bi = await team(house, "viewer@p/bi")
        for caller, path, nodes in (
            (bi, "", {"p/close", "p/chart"}),
            (ads, "?job=clicks", {"p/load", "p/clicks", "p/close"}),
        ):
            assert jobs_in((await caller.get(f"/projects/p/graph{path}"))["nodes"], "id") == nodes
        assert (await bi.refusal("/projects/p/graph?job=close"))[0] == 404
        (problem,) = (await bi.get("/problems?consistent=true"))["problems"]
        assert [(root["job"], root["kind"]) for root in problem["roots"]] == [("close", "blocked")]


@in_loop
async def test_a_downstream_replay_stops_at_another_team_whose_ticks_become_stale(tmp_path: Path) -> None:
    async with teams(tmp_path) as (house, pay, ads):
        plan, created = await pay.post("/replay-plans", **REPLAY), await pay.post("/replays", **REPLAY)
        await house.rest()
        assert (jobs_in(plan["ticks"]), house.written) == ({"load"}, ["load 1 v1"])
        assert all("p/clicks (operator@p/ads)" in answer["notes"][-1] for answer in (plan, created))
        assert (await ads.get("/replays"))["replays"] == []
        assert (await ads.refusal(f"/replays/{created['replay']['id']}"))[0] == 404
        assert (await ads.refusal("/replays", REPLAY))[0] == 404
        assert (await (await team(house, "viewer@p", "operator@p/ads")).refusal("/replays", REPLAY))[0] == 403

        (stale,) = (await ads.get("/problems?consistent=true"))["stale"]
        assert (stale["job"], jobs_in(stale["ticks"])) == ("load", {"clicks"})
        left = (await pay.post("/repair-plans", stale=True))["plan"]
        assert (left["ticks"], [(short(tick), tick["reason"]) for tick in left["left_out"]]) == (
            [],
            [("close 1", "below")],
        )
        assert "ads-team" in left["left_out"][0]["why"]
        for caller in (ads, pay):
            await caller.post("/repairs", problems=[stale["id"]], stale=True)
            await house.rest()
        assert house.written == ["load 1 v1", "clicks 1 v1", "close 1 v1"]
        assert await house.wrong() == (0, 0)


@pytest.mark.parametrize("how", ["repair", "retry"])
@in_loop
async def test_a_repair_or_a_retry_replaces_no_waiting_run_of_another_team(tmp_path: Path, how: str) -> None:
    async with teams(tmp_path, "load 2") as (house, pay, _ads):
        await apply(house, "ads", job("clicks", "load", days=DAYS, query="v2"))
        waiting = (await house.run("clicks", 2))["id"]
        house.down.clear()
        if how == "repair":
            answer = (await pay.post("/repairs"))["plan"]
            assert "clicks" not in jobs_in(answer["ticks"] + answer["left_out"])
        else:
            answer = await pay.post(f"/runs/{(await house.run('load', 2))['id']}/retry", downstream=True)
        assert "p/clicks (operator@p/ads)" in answer["notes"][-1]
        assert (await house.agent.ended(waiting))["state"] == "success"
        await house.agent.until(lambda: len(house.written) == 3 and not house.agent.replica.table.rows.runs)
        assert house.written == ["load 2 v1", "clicks 2 v1", "close 2 v1"]


@in_loop
async def test_a_team_reads_its_part_of_a_replay_a_repair_and_a_pipeline_and_changes_none(tmp_path: Path) -> None:
    async with teams(tmp_path, "load 2") as (house, pay, ads):
        agent, house.down, house.slow = house.agent, set(), {"load"}
        replay = (await agent.ok("POST", f"{API}/replays", REPLAY | {"reason": "a private reason"}))["replay"]["id"]
        repair = (await agent.ok("POST", f"{API}/repairs", {}))["repair"]["id"]
        pipelines = f"{API}/projects/p/jobs/load/pipelines"
        pipeline = (await agent.ok("POST", pipelines, {"scope": "downstream"}))["pipeline"]["id"]
        await agent.until(lambda: sum(run.job == "load" for run in agent.replica.table.rows.runs.values()) == 3)
        loads = [run.id for run in agent.replica.table.rows.runs.values() if run.job == "load"]

        answers = [await ads.get(path) for path in (f"/replays/{replay[:8]}", f"/repairs/{repair}", "/replays")]
        assert not any(hidden in json.dumps(answers) for hidden in ("load", "close", "private", *loads))
        assert (answers[0]["replay"]["job"], answers[0]["replay"]["ticks"], answers[1]["repair"]["ticks"]) == (
            "clicks",
            1,
            1,
        )
        assert (await ads.get("/replays?job=load"))["replays"] == []
        assert jobs_in((await ads.get(f"/pipelines/{pipeline[:8]}"))["pipeline"]["runs"]) == {"clicks"}
        for path in (
            f"/replays/{replay}/cancel",
            f"/replays/{repair}/resume",
            f"/pipelines/{pipeline}/cancel",
            f"/pipelines/{pipeline}/retry",
        ):
            status, text = await pay.refusal(path, {})
            assert (status, "operator@p/ads" in text) == (403, True)
        status, text = await pay.refusal("/projects/p/jobs/load/pipelines", {"scope": "downstream"})
        assert (status, "operator@p/ads" in text) == (403, True)
        outsider = await team(house, "user@q")
        for path in (f"/replays/{replay}", f"/repairs/{repair}", f"/pipelines/{pipeline}", f"/runs?replay={replay}"):
            assert (await outsider.refusal(path))[0] == 404
        await (await team(house, "operator@p/pay", "operator@p/ads")).post(f"/pipelines/{pipeline}/cancel")


@in_loop
async def test_a_retry_in_a_pipeline_stops_at_another_team(tmp_path: Path) -> None:
    async with teams(tmp_path) as (house, pay, _ads):
        agent, house.down = house.agent, {"load"}
        made = await agent.ok("POST", f"{API}/projects/p/jobs/load/pipelines", {"scope": "downstream"})
        wait = f"{API}/pipelines/{made['pipeline']['id']}/wait?timeout=60"
        await agent.ok("GET", wait)
        house.down.clear()
        retried = await pay.post(f"/runs/{made['pipeline']['runs'][0]['id']}/retry", downstream=True)
        assert "p/clicks (operator@p/ads)" in retried["notes"][0]
        runs = (await agent.ok("GET", wait))["pipeline"]["runs"]
        assert [run["state"] for run in runs] == ["success", "upstream_failed", "upstream_failed"]


@in_loop
async def test_a_team_sees_that_the_job_which_its_own_runs_after_was_deleted(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        clicks = job(
            "clicks", schedule={"start_date": "2024-01-01", "interval": "0 0 1 1 *"}, behavior={"expect_gaps": True}
        )
        after = {"bill": "clicks", "mail": "bill", "import": "elsewhere"}
        await apply(house, "ads", clicks)
        followers = (job(name, schedule={"start_date": "2024-01-01", "after": one}) for name, one in after.items())
        await apply(house, "pay", *followers)
        pay, ads = await team(house, "viewer@p/pay"), await team(house, "viewer@p/ads")

        async def told(one: Team) -> list[int]:
            notes = (await one.get("/problems?consistent=true"))["notes"]
            messages = [status["message"] for status in (await one.get("/schedules"))["schedules"]]
            warnings = (await one.post("/projects/p/dependencies/plan", drafts=[]))["warnings"]
            assert all("clicks" in text for text in filter(None, (*notes, *messages, *warnings)))
            return [sum(map(bool, texts)) for texts in (notes, messages, warnings)]

        assert await told(pay) == [0, 0, 0]
        await house.agent.ok("POST", f"{API}/projects/p/schedules/disable", {"jobs": ["clicks"], "reason": "clicks"})
        assert await told(pay) == [0, 2, 2]
        await house.agent.ok("DELETE", f"{API}/projects/p/namespaces/ads/jobs/clicks")
        assert (await told(pay), await told(ads)) == ([1, 2, 2], [0, 0, 0])


@in_loop
async def test_the_runs_of_a_moved_job_stay_with_their_namespace(tmp_path: Path) -> None:
    async with teams(tmp_path, "clicks 2") as (house, pay, ads):
        replay = (await ads.post("/replays", project="p", job="clicks", start=day(2)))["replay"]["id"]
        await house.rest()
        house.down.add("clicks")
        await apply(house, "ads", job("clicks", days=DAYS))
        pipeline = (await ads.post("/projects/p/jobs/clicks/pipelines", scope="upstream"))["pipeline"]["id"]
        await asyncio.gather(*(ads.get(f"/{path}/wait") for path in (f"replays/{replay}", f"pipelines/{pipeline}")))
        await apply(house, "pay", job("clicks", "load", days=DAYS), move=True)
        for path in (f"/replays/{replay}/resume", f"/pipelines/{pipeline}/retry"):
            assert "another namespace" in (await ads.refusal(path, {}))[1]
        assert jobs_in((await ads.get("/runs"))["runs"]) == {"clicks"}
        assert (await pay.get("/projects/p/jobs/clicks/grid"))["runs"] == []
        past = (await pay.get("/projects/p/jobs/clicks/ticks"))["past"]
        assert [(tick["state"], tick["run"]) for tick in past] == [("failed", None), ("success", None)]
        answers = [await pay.get(f"/{path}?consistent=true") for path in ("problems", "overview")]
        assert answers[0]["problems"][0]["repairable"]
        assert "warehouse is down" not in json.dumps(answers)


@in_loop
async def test_the_stream_of_changes_has_only_own_runs_also_of_those_that_ended_between_two_events(
    tmp_path: Path,
) -> None:
    async with teams(tmp_path) as (house, pay, _ads):
        agent = house.agent
        async with agent.client.get(f"{API}/changes", headers=bearer(pay.token)) as response:

            async def event() -> Any:
                return json.loads((await response.content.readuntil(b"\n\n")).partition(b"data: ")[2] or "{}")

            await event()
            await apply(house, "pay", job("new") | UNSCHEDULED)
            await event()  # the stream pauses now
            runs = await asyncio.gather(agent.submit("clicks"), agent.submit("load"))
            await asyncio.gather(*(agent.ended(run["id"]) for run in runs))
            seen: list[Any] = []
            while not any(run["state"] == "success" for run in seen):
                seen += (await event()).get("runs", [])
        assert jobs_in(seen, "id") == {runs[1]["id"]}


@in_loop
async def test_a_team_gets_no_name_of_another_team_from_an_apply_or_from_the_plan_of_dependencies(
    tmp_path: Path,
) -> None:
    async with warehouse(tmp_path) as house:
        await house.agent.ok("POST", f"{API}/projects/p/plugins", {"plugins": [{"path": "table.yaml", "yaml": TABLE}]})
        for namespace, name, reads in (("pay", "load", "raw"), ("ads", "clicks", "load"), ("ads", "views", "clicks")):
            task = {"name": "table", "config": {"QUERY": "v1", "TABLE": name, "MOCK_EXIT_CODE": "0"}}
            assets = {"query.sql": base64.b64encode(b"select * from p.d." + reads.encode()).decode()}
            spec = {"path": f"{name}/job.yaml", "yaml": json.dumps(job(name, task=task)), "assets": assets}
            await house.agent.ok("POST", f"{API}/projects/p/namespaces/{namespace}/jobs", {"specs": [spec]})
        pay, path = await team(house, "user@p/pay"), "/projects/p/dependencies/plan"
        for deleted, changed in (("clicks", set()), ("load", {"p/clicks"})):
            assert jobs_in((await pay.post(path, drafts=[], deleted=[deleted]))["dependencies"]) == changed
        whole = await house.agent.ok("POST", f"{API}{path}", {"drafts": [], "deleted": ["clicks"]})
        assert jobs_in(whole["dependencies"]) == {"p/views"}
        specs = [{"path": "new/job.yaml", "yaml": json.dumps(job("new", "view", "lod"))}]
        warnings = json.dumps((await pay.post("/projects/p/namespaces/pay/jobs", specs=specs))["warnings"])
        assert ("load" in warnings, "views" in warnings) == (True, False)


@in_loop
async def test_a_team_learns_what_to_ask_of_the_owner_of_a_closed_tick(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 1"}
        await house.begin(job("load", days=2), ticks=2)
        spec = {"path": "job.yaml", "yaml": json.dumps(job("clicks", "load", days=2))}
        await house.agent.ok("POST", f"{API}/projects/p/namespaces/ads/jobs", {"specs": [spec]})
        await house.agent.until(lambda: len(house.agent.replica.table.rows.finished) == 3)
        await house.apply(job("load", days=2, behavior={}, task={"window": {"size": "0"}}))
        (problem,) = (await (await team(house, "operator@p/ads")).get("/problems?consistent=true"))["problems"]
        assert (problem["command"], "needs_ticks: latest" in problem["advice"][0]) == ("", True)
