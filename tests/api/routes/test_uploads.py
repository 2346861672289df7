"""Uploads for file params, and `params_from`: limits, rights, and how long a file is kept."""

from __future__ import annotations

import asyncio
import io
import time

import pytest

from agent.cluster.local_values import ValueLimits
from agent.service.submit import uploads
from agent.store.disk_budget import UNCLAIMED_MS
from prime._contract import VALUE_BYTES_MAX
from tests.api.harness import in_loop, job_yaml, prime, refusal
from tests.api.teams import SHOP, teams

JOB = "/api/v1/projects/p/jobs/load"
PARAMS = """\
params:
  sheet: {type: file, required: false}
  regions: {multiple: true, choices: [eu, us], default: [eu]}
  note: {default: none}
"""


def spec(name="load", params=PARAMS, **config):
    return {"path": f"{name}/job.yaml", "yaml": job_yaml(name, **config) + params}


async def apply(agent, *specs):
    await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": specs or [spec()]})


async def send(agent, data=b"a,b\n", name="a.csv", job=JOB, **more):
    return await agent.client.post(f"{job}/uploads", params={"name": name}, data=data, **more)


async def upload(agent, *arguments, **more):
    response = await send(agent, *arguments, **more)
    assert response.status == 200, await response.text()
    return await response.json()


async def params_of(agent, run):
    return (await agent.ok("GET", f"/api/v1/runs/{run['id']}"))["params"]


def stored(agent):
    return agent.service.context.values.local


@pytest.mark.parametrize("data", [b"", bytes(range(256)) * 20_000], ids=["empty", "two pieces"])
@in_loop
async def test_an_attempt_gets_the_file_and_a_repeated_upload_changes_nothing(tmp_path, data):
    async with prime(tmp_path) as agent:
        await apply(agent, spec(MOCK_DURATION_MS="gate"))
        file = await upload(agent, io.BytesIO(data), "../Q1 $(id).csv")
        assert (file["name"], file["size"]) == ("_._Q1___id_.csv", len(data))
        assert await upload(agent, io.BytesIO(data), "../Q1 $(id).csv") == file
        assert sorted(path.name for path in (tmp_path / "values").iterdir()) == [
            file["upload"],
            f"{file['upload']}.json",
        ]
        run = await agent.submit("load", {"params": {"sheet": {**file, "name": "forged", "size": 1}}})
        await agent.running(run["id"])
        (copy,) = (tmp_path / "attempts" / run["id"]).glob("*/*/in/.prime-params/sheet/*")
        assert (copy.name, copy.read_bytes() == data) == (file["name"], True)
        assert (await params_of(agent, run))["sheet"] == file


@in_loop
async def test_p12_what_is_past_a_limit_or_no_plain_file_is_not_stored(tmp_path, monkeypatch):
    async def chunks():
        yield b"a"

    async def cut_off(length):
        """Announce a body, send one byte of it, and return the reader of the response."""
        reader, writer = await asyncio.open_connection(agent.client.host, agent.client.port)
        head = f"POST {JOB}/uploads?name=a HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {length}\r\n\r\na"
        writer.write(head.encode())
        return reader, writer

    monkeypatch.setattr(uploads, "UNCLAIMED_MAX", 2)
    async with prime(tmp_path) as agent:
        await apply(agent, spec(), spec("plain", ""))
        reader, writer = await cut_off(VALUE_BYTES_MAX + 1)
        assert b" 413 " in await reader.readline()
        writer.close()
        assert await refusal(await send(agent, chunks())) == (411, "length_required")
        assert await refusal(await send(agent, {"file": io.BytesIO(b"a")})) == (415, "media_type")
        assert await refusal(await send(agent, job="/api/v1/projects/p/jobs/plain")) == (422, "invalid")
        assert await refusal(await send(agent, name="")) == (400, "invalid")
        _reader, writer = await cut_off(2)
        while not stored(agent).used_bytes:  # noqa: ASYNC110  nothing announces a reservation
            await asyncio.sleep(0.01)
        writer.close()
        while stored(agent).used_bytes:  # noqa: ASYNC110
            await asyncio.sleep(0.01)

        first, second = await upload(agent, b"1"), await upload(agent, b"2")
        for other in (b"3", b"longer"):
            assert await refusal(await send(agent, other)) == (429, "too_many_uploads")
        assert await upload(agent, b"2") == second
        assert len([*(tmp_path / "values").iterdir()]) == 4
        await agent.submit("load", {"params": {"sheet": first}})
        await upload(agent, b"3")


@in_loop
async def test_p8_an_operator_uploads_and_no_other_team_can_use_the_file(tmp_path):
    async with teams(tmp_path) as world:
        agent = world.agent
        await world.apply("ads", spec("clicks"))
        await world.apply("pay", spec("rates"))
        clicks, rates = f"{SHOP}/jobs/clicks", f"{SHOP}/jobs/rates"
        ads, pay = await world.token("operator@shop/ads"), await world.token("user@shop/pay")
        for token, status in ((await world.token("viewer@shop/ads"), 403), (pay, 404)):
            assert (await send(agent, job=clicks, headers=token)).status == status
        file = await upload(agent, job=clicks, headers=ads)
        own = await agent.ok("POST", f"{clicks}/runs", {"params": {"sheet": file, "regions": ["us"]}}, headers=ads)
        answers = [
            await agent.call("POST", f"{rates}/runs", {"params": {"sheet": {"upload": upload_id}}}, headers=pay)
            for upload_id in (file["upload"], "0" * 32)
        ]
        assert len({(status, answer["code"], answer["detail"]) for status, answer in answers}) == 1
        assert answers[0][1]["code"] == "params_invalid"
        assert (await upload(agent, job=rates, headers=pay))["upload"] != file["upload"]
        again = {"params_from": own["run"]["id"]}
        assert await agent.refused("POST", f"{rates}/runs", again, headers=pay) == (404, "unknown_run")
        assert await agent.refused("POST", f"{rates}/runs", again) == (422, "invalid")
        await agent.ok("POST", f"{clicks}/runs", again, headers=ads)
        with_text = {"params_from": await world.run("clicks", params={"note": "; id"})}
        for route in ("runs", "pipelines"):
            assert await agent.refused("POST", f"{clicks}/{route}", with_text, headers=ads) == (403, "not_allowed")
        await agent.ok("POST", f"{clicks}/runs", {**with_text, "params": {"note": None}}, headers=ads)


@in_loop
async def test_params_from_reuses_what_the_current_job_still_accepts(tmp_path):
    async with prime(tmp_path) as agent:
        await apply(agent)
        file = await upload(agent)
        first = await agent.submit("load", {"params": {"sheet": file, "regions": ["us"], "note": "first"}})
        second = await agent.submit("load", {"params_from": first["id"], "params": {"note": "second"}})
        assert await params_of(agent, second) == {"sheet": file, "regions": ["us"], "note": "second"}
        await apply(agent, spec(params=PARAMS.replace("eu, us", "eu").replace("note", "remark")))
        assert await agent.refused("POST", f"{JOB}/runs", {"params_from": first["id"]}) == (422, "params_invalid")
        third = await agent.ok("POST", f"{JOB}/runs", {"params_from": first["id"], "params": {"regions": None}})
        assert await params_of(agent, third["run"]) == {"sheet": file, "regions": ["eu"], "remark": "none"}
        assert len(third["notes"]) == 1


@in_loop
async def test_an_upload_lasts_an_hour_or_with_a_run_values_keep_or_until_its_runs_have_finished(tmp_path):
    ahead_ms = 0
    async with prime(tmp_path, clock_ms=lambda: time.time_ns() // 10**6 + ahead_ms) as agent:
        await apply(agent, spec(), spec("slow", MOCK_DURATION_MS="gate"))
        unused, used, busy = [await upload(agent, data) for data in (b"1", b"2", b"3")]
        finished = await agent.submit("load", {"params": {"sheet": used}})
        await agent.ended(finished["id"])
        await agent.running((await agent.submit("slow", {"params": {"sheet": busy}}))["id"])
        await agent.ended((await agent.submit("load", {"params": {"sheet": busy}}))["id"])  # the newest claim ends
        ahead_ms = UNCLAIMED_MS + 1
        await stored(agent).expire()
        ahead_ms = 0
        assert stored(agent).held.keys() == {used["upload"], busy["upload"]}
        stored(agent).limits = ValueLimits(keep_s=-60)
        await stored(agent).expire()
        assert stored(agent).held.keys() == {busy["upload"]}
        stored(agent).limits = ValueLimits()

        for body in ({"params": {"sheet": unused}}, {"params_from": finished["id"]}):
            assert await agent.refused("POST", f"{JOB}/runs", body) == (422, "params_invalid")
        retry = f"/api/v1/runs/{finished['id']}/retry"
        await agent.ok("POST", retry, {"only_failed": False})
        assert (await agent.ended(finished["id"]))["state"] == "failed"
        await upload(agent, b"2")
        await agent.ok("POST", retry, {})
        assert (await agent.ended(finished["id"]))["state"] == "success"


@in_loop
async def test_a_new_upload_displaces_only_the_uploads_of_its_namespaces_finished_runs(tmp_path):
    async with prime(tmp_path) as agent:
        await apply(agent, spec(), spec("slow", MOCK_DURATION_MS="gate"))
        stored(agent).limits = ValueLimits(bytes_max=30)
        busy, used, waiting = [await upload(agent, letter * 10) for letter in (b"a", b"b", b"c")]
        await agent.running((await agent.submit("slow", {"params": {"sheet": busy}}))["id"])
        await agent.ended((await agent.submit("load", {"params": {"sheet": used}}))["id"])
        new = await upload(agent, b"d" * 10)
        assert await refusal(await send(agent, b"e" * 10)) == (507, "no_room")
        assert stored(agent).held.keys() == {file["upload"] for file in (busy, waiting, new)}


@in_loop
async def test_a_replay_cannot_have_a_file(tmp_path):
    async with prime(tmp_path) as agent:
        await apply(agent, spec(params=PARAMS + "schedule: {start_date: '2024-01-01', interval: '@daily'}\n"))
        body = {"project": "p", "job": "load", "start": "2024-02-01", "params": {"sheet": await upload(agent)}}
        assert await agent.refused("POST", "/api/v1/replays", body) == (422, "invalid")
