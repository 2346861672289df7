"""Airflow's REST API. `tests/e2e/dags/test_runs.py` has the official clients, and `server/test_scopes.py` the roles."""

from __future__ import annotations

import asyncio
import base64
import json
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from agent.jobspec.files.airflow import AirflowConfig
from agent.project.airflow.facts import Dag, Task
from agent.project.airflow.findings import as_honoured, hazards
from agent.service.dags import dag_runs
from prime._dag_contract import EXPAND, step_name
from tests.api.dags import PAST, dag_file
from tests.api.harness import Prime, in_loop, prime
from tests.api.tasks import apply, running
from tests.api.teams import spec, teams

pytestmark = pytest.mark.system


V1, V2 = "/airflow/shop/api/v1", "/airflow/shop/api/v2"
RUNS = "dags/orders/dagRuns"
SHOP = "/api/v1/projects/shop"


async def put(agent: Prime, *files: dict[str, Any]) -> None:
    await agent.ok("POST", f"{SHOP}/namespaces/n/jobs", {"specs": files})


async def ask(agent: Prime, method: str, path: str, sent: object = None, **more: Any) -> tuple[int, Any]:
    async with agent.client.request(method, path, json=sent, **more) as response:
        return response.status, await response.json()


async def ids(agent: Prime, query: str = "", api: str = V1) -> list[str]:
    return [run["dag_run_id"] for run in (await agent.ok("GET", f"{api}/{RUNS}?{query}"))["dag_runs"]]


def basic(password: str) -> dict[str, str]:
    return {"Authorization": "Basic " + base64.b64encode(f"airflow:{password}".encode()).decode()}


@in_loop
async def test_p8_the_password_is_a_token_and_only_conf_needs_the_role_user(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent = world.agent
        await put(agent, dag_file("orders"))
        operator, user = [(await world.token(f"{role}@shop/n"))["Authorization"][7:] for role in ("operator", "user")]
        admin = agent.client.session.headers.pop("Authorization")
        login = "/airflow/shop/auth/token"
        assert await ask(agent, "POST", login, {"username": "u", "password": user}) == (201, {"access_token": user})
        assert (await ask(agent, "POST", login, {"username": "u", "password": "airflow"}))[0] == 401
        for headers in ({}, basic("airflow"), basic(""), {"Authorization": "Basic ?"}):
            async with agent.client.get(f"{V1}/dags", headers=headers) as response:
                assert (response.status, response.headers["WWW-Authenticate"]) == (401, "Bearer")
        assert await agent.refused("GET", "/api/v1/runs", headers=basic(user)) == (401, "bad_token")
        for path in ("health", "api/v1/health", "api/v2/monitor/health"):
            assert (await agent.ok("GET", f"/airflow/none/{path}"))["scheduler"]["status"] == "healthy"
        assert [(await agent.ok("GET", f"{api}/version"))["version"][0] for api in (V1, V2)] == ["2", "3"]
        starts = [(operator, {"dag_run_id": "a"}), (operator, {"conf": {"n": 1}}), (user, {"conf": {"n": 1}})]
        found = [(await ask(agent, "POST", f"{V1}/{RUNS}", sent, headers=basic(token)))[0] for token, sent in starts]
        assert found == [200, 403, 200]
        (entry,) = agent.replica.table.rows.overrides
        assert entry.what.endswith("param conf")
        for token in (basic(user), basic(operator), {"Authorization": admin}):
            assert (await ask(agent, "POST", f"{V2}/{RUNS}", {"dag_run_id": "a"}, headers=token))[0] == 409
        tries = [(await ask(agent, "POST", login, {"password": "wrong"}))[0] for _ in range(100)]
        assert set(tries) == {401, 429}


@in_loop
async def test_a_run_gets_the_dates_that_airflow_gives_it(tmp_path: Path) -> None:
    hourly = {"timetable": "DeltaDataIntervalTimetable", "every_s": 3600, "end": "2020-01-02T00:00:00Z"}
    sized = {**PAST, "timetable": "CronTriggerTimetable", "size_s": 7200}
    own = {"data_interval_start": "2023-01-01T00:00:00Z", "data_interval_end": "2023-02-01T01:00:00+01:00"}
    cases = [
        (PAST, "2024-01-03T02:00:00Z", {}, "2024-01-02T02:00:00Z", "2024-01-03T02:00:00Z"),
        (PAST, "2024-01-03T03:00:00+02:00", {}, "2024-01-01T02:00:00Z", "2024-01-02T02:00:00Z"),
        (PAST, "2024-01-03T02:00:00Z", own, "2023-01-01T00:00:00Z", "2023-02-01T00:00:00Z"),
        (hourly, "2024-01-03T02:10:00Z", {}, "2024-01-03T01:10:00Z", "2024-01-03T02:10:00Z"),
        (sized, "2024-01-03T05:00:00Z", {}, "2024-01-03T03:00:00Z", "2024-01-03T05:00:00Z"),
        ({}, "2024-01-03T05:00:00.000123Z", {}, "2024-01-03T05:00:00.000123Z", "2024-01-03T05:00:00.000123Z"),
        ({}, None, {}, None, None),
    ]
    async with prime(tmp_path) as agent:
        await put(agent, *(dag_file(f"dag{at}", schedule=case[0]) for at, case in enumerate(cases)))
        for at, (_schedule, date, more, *interval) in enumerate(cases):
            path = f"{V2}/dags/dag{at}/dagRuns"
            run = await agent.ok("POST", path, {"logical_date": date, "note": "why", **more})
            assert [run["data_interval_start"], run["data_interval_end"]] == interval, at
            found = await agent.ok("GET", f"{path}/{run['dag_run_id']}")
            assert [found[key] for key in ("logical_date", "data_interval_end", "note", "triggered_by")] == [
                run["logical_date"],
                interval[1],
                "why",
                "rest_api",
            ]
            again = await ask(agent, "POST", path, {"logical_date": date, "dag_run_id": "other"})
            assert again[0] == (409 if date else 200)
        assert (await agent.ok("POST", f"{V1}/dags/dag6/dagRuns", {}))["data_interval_end"].endswith("+00:00")


@in_loop
async def test_what_prime_cannot_honour_is_refused_in_the_form_of_airflow(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await put(agent, dag_file("orders"), spec("plain"))
        wrong: list[dict[str, Any]] = [
            {"dag_run_id": "a; rm"},
            {"dag_run_id": "scheduled__2024-01-01T00:00:00+00:00"},
            {"logical_date": "9999-01-01T00:00:00Z"},
            {"logical_date": "0001-01-01T00:00:00+01:00"},
            {"logical_date": "2024-01-01T00:00:00"},
            {"logical_date": "2024-01-01T00:00:00Z", "execution_date": "2024-01-02T00:00:00Z"},
            {"data_interval_end": "2024-01-01T00:00:00Z"},
            {"conf": "text"},
            {"partition_key": "eu"},
        ]
        for sent in wrong:
            assert (await ask(agent, "POST", f"{V2}/{RUNS}", sent))[0] == 400, sent
        for query in ("updated_at_gte=2024-01-01T00:00:00Z", "order_by=conf", "state=done", "limit=-1"):
            assert (await ask(agent, "GET", f"{V2}/{RUNS}?{query}"))[0] == 400, query
        assert await ids(agent, "logical_date_lte=9999-12-31T23:59:59Z&start_date_gte=0001-01-01T00:00:00Z") == []
        for path in ("dags/plain", "dags/none/dagRuns", f"{RUNS}/none", f"{RUNS}/scheduled__9999-12-31T23:59:59Z"):
            assert (await ask(agent, "GET", f"{V2}/{path}"))[0] == 404, path
        others = {
            ("GET", f"{V1}/variables/key"): "prime secret set",
            ("GET", f"{V2}/dags/~/dagRuns"): "prime run list",
            ("DELETE", f"{V2}/{RUNS}/a"): "prime run cancel",
            ("POST", f"{V2}/{RUNS}/a/clear"): "prime run clear",
            ("GET", f"/api/v1/{RUNS}"): "/airflow/PROJECT",
        }
        for (method, path), way in others.items():
            status, error = await ask(agent, method, path)
            assert (status, error["status"], error["title"], way in error["detail"]) == (400, 400, "Bad Request", True)
        assert (await agent.ok("GET", "/api/v1/runs"))["runs"] == []


@in_loop
async def test_dags_are_listed_by_their_ids_and_a_paused_one_keeps_its_runs_queued(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        daily = {key: value for key, value in PAST.items() if key != "end"} | {"start": "2999-01-01T00:00:00Z"}
        await put(agent, dag_file("_a", tags=["x", "y"]), dag_file("orders", tags=["x"], schedule=daily), spec("plain"))
        assert (await agent.ok("PATCH", f"{V1}/dags/_a?update_mask=is_paused", {"is_paused": True}))["is_paused"]
        expected = {
            "": ["_a", "orders"],
            "order_by=-dag_id&limit=1": ["orders"],
            "offset=1&only_active=True": ["orders"],
            "paused=true": ["_a"],
            "tags=y&tags=z": ["_a"],
            "tags=x&tags=y&tags_match_mode=all": ["_a"],
            "dag_id_pattern=O_D%25s": ["orders"],
            "owners=nobody": [],
        }
        for query, dag_ids in expected.items():
            assert [dag["dag_id"] for dag in (await agent.ok("GET", f"{V2}/dags?{query}"))["dags"]] == dag_ids, query
        assert await agent.ok("GET", f"{V1}/dags/orders?fields=next_dagrun&fields=schedule_interval") == {
            "next_dagrun": "2999-01-01T02:00:00+00:00",
            "schedule_interval": {"__type": "CronExpression", "value": "0 2 * * *"},
        }
        held = await agent.ok("POST", f"{V2}/dags/_a/dagRuns", {"dag_run_id": "held"})
        await agent.ended((await agent.ok("POST", f"{V2}/{RUNS}", {}))["prime_run_id"])
        assert (await agent.ok("GET", f"{V2}/dags/_a/dagRuns/held"))["state"] == "queued"
        limits = ("start_date_gte=2020", "end_date_gte=2020", "end_date_lte=2020", "end_date_lte=9000")
        for api, counts in {V1: [0, 0, 0, 0], V2: [1, 1, 0, 1]}.items():
            lists = [await agent.ok("GET", f"{api}/dags/_a/dagRuns?{limit}-01-01T00:00:00Z") for limit in limits]
            assert [one["total_entries"] for one in lists] == counts
        assert not (await agent.ok("PATCH", f"{V2}/dags/_a", {"is_paused": False}))["is_paused"]
        assert (await agent.ended(held["prime_run_id"]))["state"] == "success"


@pytest.mark.parametrize(("major", "days"), [(2, (1, 2, 3)), (3, (2, 3, 4))])
@in_loop
async def test_ticks_have_the_ids_of_airflow_and_lists_take_its_filters(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, major: int, days: tuple[int, ...]
) -> None:
    async with prime(tmp_path) as agent:
        await put(agent, dag_file("orders", major, schedule=PAST))
        for day, state in ((2, "failed"), (3, "failed"), (4, "success"), (2, "success")):
            report = {"scheduled_at": f"2024-01-0{day}T02:00:00Z", "state": state}
            await agent.ok("POST", f"{SHOP}/jobs/orders/imported", report)
        sent = {"dag_run_id": "mine", "logical_date": "2024-01-02T12:00:00Z"}
        await agent.ended((await agent.ok("POST", f"{V1}/{RUNS}", sent))["prime_run_id"])
        first, second, third = (f"scheduled__2024-01-0{day}T02:00:00+00:00" for day in days)
        expected = {
            "order_by=execution_date": [first, second, "mine", third],
            "order_by=-logical_date&limit=2&offset=1": ["mine", second],
            "order_by=-id&limit=1": ["mine"],
            "state=failed&state=running": [second],
            "run_type=manual": ["mine"],
            "run_id_pattern=IN": ["mine"],
            "execution_date_gte=2024-01-02T02:00:00Z&execution_date_lte=2024-01-02T02:00:00Z": [second],
            "logical_date_gt=2024-01-02T02:00:00Z&order_by=logical_date": ["mine", third],
        }
        assert {query: await ids(agent, query) for query in expected} == expected
        assert (await agent.ok("GET", f"{V1}/{RUNS}?limit=1"))["total_entries"] == 4
        run = await agent.ok("GET", f"{V1}/{RUNS}/{first}")
        assert (run["state"], run["logical_date"]) == ("success", "2024-01-01T02:00:00+00:00")
        assert (await ask(agent, "POST", f"{V1}/{RUNS}", {"logical_date": run["logical_date"]}))[0] == 409
        monkeypatch.setattr(dag_runs, "LISTED_MAX", 2)
        assert (await ask(agent, "GET", f"{V1}/{RUNS}?end_date_gte=2024-01-01T00:00:00Z"))[0] == 400
        assert await ids(agent, "logical_date_gte=2024-01-03T00:00:00Z") == [third]


@in_loop
async def test_a_held_run_has_its_whole_timeout_once_it_is_due_and_keeps_its_dates(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await put(agent, dag_file("orders", schedule=PAST, timeout_s=3600))
        await apply(agent, "asks", "shop", api=True)
        task = await running(agent, "asks", "shop")
        due = datetime.now(UTC) + timedelta(days=40)
        for run_id, dates in (("now", {}), ("held", {"run_after": due.isoformat()})):
            sent = {"params": {"run_id": run_id, "dates": dates}, "scheduled_at": "2024-01-03T12:00:00Z"}
            _status, answer = await task.ask("projects/shop/jobs/orders/runs", sent, f"run-id:{run_id}")
        run = await agent.service.queries.run(answer["run"]["id"])
        assert run.created_at_ms + run.timeout_ms >= (due + timedelta(minutes=59)).timestamp() * 1000
        now, held = [await agent.ok("GET", f"{V2}/{RUNS}/{run_id}") for run_id in ("now", "held")]
        for field in ("logical_date", "data_interval_start", "data_interval_end", "triggered_by"):
            assert held[field] == now[field]
        assert datetime.fromisoformat(held["run_after"]) == due


@in_loop
async def test_p2_tasks_and_callers_share_the_ids_of_a_dag_whatever_has_run_since(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dag_runs, "LISTED_MAX", 2)
    async with prime(tmp_path) as agent:
        await put(agent, dag_file("orders", config={"MOCK_EXIT_CODE": "98"}))
        await apply(agent, "asks", "shop", api=True)
        task, job = await running(agent, "asks", "shop"), "projects/shop/jobs/orders"

        async def start(run_id: str, key: str, day: int) -> tuple[int, Any]:
            sent = {"params": {"run_id": run_id}, "scheduled_at": f"2024-01-0{day}T00:00:00Z"}
            status, answer = await task.ask(f"{job}/runs", sent, key)
            return status, answer["run"]["id"] if status < 400 else answer["code"]

        async def holders(run_id: str) -> set[str]:
            (state,) = (await task.ask(f"{job}/states?run_id={run_id}"))[1]["runs"]
            return {state["id"], (await agent.ok("GET", f"{V2}/{RUNS}/{run_id}"))["prime_run_id"]}

        called = (await agent.ok("POST", f"{V2}/{RUNS}", {"dag_run_id": "called"}))["prime_run_id"]
        status, started = await start("started", "run-id:1", 1)
        assert (status, await start("started", "run-id:1", 1)) == (202, (202, started))
        assert await start("called", "run-id:2", 2) == (409, "idempotency_conflict")
        assert (await ask(agent, "POST", f"{V2}/{RUNS}", {"dag_run_id": "started"}))[0] == 409
        for day in (3, 4, 5):
            await start(f"other{day}", f"run-id:{day}", day)
        assert [await holders(run_id) for run_id in ("called", "started")] == [{called}, {started}]
        for day in (6, 7, 7):
            _status, reset = await start("started", f"reset:{day}", day)
            assert await holders("started") == {reset} != {started}
        assert len((await agent.ok("GET", "/api/v1/runs?job=orders"))["runs"]) == 7
        await agent.ended(called)
        repeated = (await agent.ok("POST", f"/api/v1/runs/{called}/retry", {"latest": True}))["run"]["id"]
        assert await holders("called") == {repeated}
        assert (await task.ask(f"{job}/states?run_id=none"))[1]["runs"] == []


@in_loop
async def test_p2_requests_at_once_get_one_run_for_an_id_and_retention_frees_it(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await put(agent, dag_file("orders"))
        bodies = [{"dag_run_id": "a"}] * 5 + [{"logical_date": "2024-01-01T00:00:00Z"}] * 5 + [{}] * 5
        answers = await asyncio.gather(*(ask(agent, "POST", f"{V1}/{RUNS}", sent) for sent in bodies))
        statuses = [sorted(status for status, _run in answers[at : at + 5]) for at in (0, 5, 10)]
        assert statuses == [[200, *[409] * 4], [200, *[409] * 4], [200] * 5]
        for run in (run for status, run in answers if status == 200):
            await agent.ended(run["prime_run_id"])
        await agent.replica.history_settled()
        agent.replica.history.prune(2**60, keep_ms=0)
        assert await ids(agent) == []
        assert [(await ask(agent, "POST", f"{V1}/{RUNS}", bodies[0]))[0] for _ in range(2)] == [200, 409]


@in_loop
async def test_task_instances_have_the_ids_and_indexes_of_airflow_and_no_helpers(tmp_path: Path) -> None:
    tasks = {"_load": {"length": ["fixed", 2], "classes": ["BashOperator"]}, "report": {"after": ["_load"]}}
    async with prime(tmp_path) as agent:
        await put(agent, dag_file("orders", config={"MOCK_DURATION_MS": "gate"}, tasks=tasks, callbacks=["success"]))
        run, step = (await agent.ok("POST", f"{V2}/{RUNS}", {"dag_run_id": "a"}))["prime_run_id"], "_load"

        async def shown(query: str = "") -> list[list[Any]]:
            found = await agent.ok("GET", f"{V2}/{RUNS}/a/taskInstances?{query}")
            return [[one[key] for key in ("task_id", "map_index", "state")] for one in found["task_instances"]]

        counting = await agent.running(run, step_name(step) + EXPAND)
        assert await shown() == [[step, -1, None], ["report", -1, None]]
        (folder,) = (tmp_path / "attempts" / run).glob("*/*/out")
        (folder / "outputs.json").write_text(json.dumps({"indexes": "[0, 1]"}))
        agent.engine.release(counting)
        for index in (0, 1):
            await agent.running(run, f"{step_name(step)}.{index}")
        assert await shown("order_by=task_id") == [[step, 0, "running"], [step, 1, "running"], ["report", -1, None]]
        assert await shown("state=none") == [["report", -1, None]]
        (item,) = (await agent.ok("GET", f"{V2}/{RUNS}/a/taskInstances?map_index=1"))["task_instances"]
        assert (item["operator"], item["try_number"], item["end_date"]) == ("BashOperator", 1, None)


def test_validate_names_the_new_url_only_for_source_that_calls_the_rest_api() -> None:
    sources = {"calls.py": 'post(f"{host}/api/v1/dags/a/dagRuns")', "inner.py": "import airflow.api.common"}
    found = hazards(Dag(dag_id="d", job="d", file="calls.py", tasks={}, sources=sources))
    assert {file: "/airflow/PROJECT" in text for file, _line, text in found} == {"calls.py": True, "inner.py": False}


@in_loop
async def test_a_new_schedule_and_a_new_airflow_move_no_id(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await put(agent, dag_file("orders", 2, schedule={**PAST, "catchup": True, "end": "2024-01-02T03:00:00Z"}))
        agent.start("schedules")
        while len(runs := (await agent.ok("GET", "/api/v1/runs"))["runs"]) < 2:  # noqa: ASYNC110  no event shows a tick
            await asyncio.sleep(0.05)
        for run in runs:
            await agent.ended(run["id"])
        await put(agent, dag_file("orders", 3))
        first, second = (f"scheduled__2024-01-0{day}T02:00:00+00:00" for day in (1, 2))
        assert (await agent.ok("GET", f"{V1}/{RUNS}/{second}"))["data_interval_end"] == "2024-01-03T02:00:00+00:00"
        assert await ids(agent, "order_by=logical_date") == [first, second]
        assert await ids(agent, "logical_date_lte=2024-01-01T02:00:00Z") == [first]


@in_loop
async def test_a_reported_run_keeps_its_id_even_if_it_is_older_than_its_job(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await put(agent, dag_file("other"))
        versions = [(2, PAST), (2, {**PAST, "crons": ["0 * * * *"]}), (3, {**PAST, "crons": ["0 * * * *"]}), (2, {})]
        for day, (major, schedule) in enumerate(versions, 11):
            report = {"scheduled_at": f"2024-01-{day}T02:00:00Z", "state": "success"}
            await agent.ok("POST", "/api/v1/projects/shop/jobs/orders/imported", report)
            await put(agent, dag_file("orders", major, schedule=schedule))
        expected = [f"scheduled__2024-01-{at}:00:00+00:00" for at in ("10T02", "11T02", "13T01", "14T02")]
        for day, run_id in enumerate(expected, 11):
            run = await agent.ok("GET", f"{V1}/{RUNS}/{run_id}")
            assert run["data_interval_end"] == f"2024-01-{day}T02:00:00+00:00"
        assert await ids(agent, "order_by=logical_date") == expected
        await put(agent, dag_file("orders", 3))
        assert len(agent.replica.table.rows.dags["shop/orders"].datings) == 3, "no report needs the last rule"


@in_loop
async def test_a_reported_run_keeps_its_id_while_the_history_is_behind(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with prime(tmp_path) as agent:
        await put(agent, dag_file("orders", 2, schedule=PAST))
        monkeypatch.setattr(agent.replica.history_writer, "write", lambda _work: asyncio.Event().wait())
        report = {"scheduled_at": "2024-01-03T02:00:00Z", "state": "success"}
        await agent.ok("POST", f"{SHOP}/jobs/orders/imported", report)
        await put(agent, dag_file("orders", 3, schedule=PAST))
        assert await ids(agent) == ["scheduled__2024-01-02T02:00:00+00:00"]


@in_loop
async def test_a_task_waits_with_its_own_queue_and_slots(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await put(agent, dag_file("orders", tasks={"a": {"queue": "gpu", "pool": "db", "pool_slots": 2}}))
        await agent.ok("POST", f"{V2}/{RUNS}", {"dag_run_id": "a"})
        (task,) = (await agent.ok("GET", f"{V2}/{RUNS}/a/taskInstances"))["task_instances"]
        assert [task[key] for key in ("state", "queue", "pool_slots", "dag_version")] == ["scheduled", "gpu", 2, None]


def test_pool_slots_and_task_limits_are_honoured() -> None:
    dag = Dag(dag_id="a", job="a", file="a.py", tasks={"a": Task(step="a", pool="db", pool_slots=2, max_active=1)})
    assert as_honoured(dag, AirflowConfig(dags="dags", requirements="")) == dag
