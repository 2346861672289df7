"""The archives of `files` at an agent, which trusts no client."""

from __future__ import annotations

import asyncio
import hashlib
import json
import logging
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest

from agent.api.routes.runs import body_hash
from agent.api.schemas.run_schema import FileRunBody
from agent.cli.project import apply
from agent.client.client import Client
from agent.jobspec.file_archive import pack
from agent.jobspec.limits import FILES_BYTES_MAX
from agent.project.folder import load_folder
from agent.project.requests import job_body, send_jobs
from agent.service import file_archives
from tests.api.harness import Prime, in_loop, job_yaml, prime
from tests.framework.blobs import damage, lose, stored
from tests.project.trees import handmade, lib, sent, write

pytestmark = pytest.mark.system


P = "/api/v1/projects/p"
JOBS, PLAN, RUNS = (f"{P}/namespaces/n/{last}" for last in ("jobs", "plan", "runs"))


def spec(archives: dict[str, Any], name: str = "hello", entries: str = "[lib]", **config: str) -> dict[str, Any]:
    return {"path": f"{name}/job.yaml", "yaml": job_yaml(name, f"files: {entries}\n", **config), **archives}


async def found_by(agent: Prime, root: Path, run_id: str) -> str:
    """The content of `lib/a.py` in the folder of a run's attempt, which then ends."""
    name = await agent.running(run_id)
    (path,) = (root / "attempts" / run_id).glob("*/*/in/lib/a.py")
    text = path.read_text()
    agent.engine.release(name)
    await agent.ended(run_id)
    return text


@in_loop
async def test_500_jobs_that_share_a_folder_pack_send_check_and_store_it_once(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    root = tmp_path / "project"
    write(
        root, {"optimus.yaml": "project: {name: p}\nnamespaces: [{name: n, job: {path: n}}, {name: m, job: {path: m}}]"}
    )
    write(root, {f"{'nm'[n % 2]}/{n}/job.yaml": job_yaml(f"job{n}") for n in range(500)})
    write(root, {"this.yaml": "files: [lib]", **{f"lib/{n}.py": str(n) for n in range(200)}})
    caplog.set_level(logging.INFO, file_archives.__name__)
    (tmp_path / "agent").mkdir()
    async with prime(tmp_path / "agent") as agent:
        client, carried = Client([str(agent.client.make_url(""))]), list[str]()

        def post(namespace: str, body: dict[str, Any]) -> Any:
            carried.extend(digest for job in body["specs"] for digest in job.get("archives", ()))
            return client.post(f"{P}/namespaces/{namespace}/jobs", body, read_s=120)

        def apply_below(below: Path | None) -> None:
            found = apply.batches_of(list(load_folder(root).jobs(below)))
            batches = [(namespace, list(map(job_body, jobs))) for namespace, jobs in found]
            assert len({id(job["files"]["lib"]) for _namespace, batch in batches for job in batch}) == 1
            for namespace, batch in batches:
                send_jobs(partial(post, namespace), {"specs": batch})

        await asyncio.to_thread(apply_below, None)
        await asyncio.to_thread(apply_below, root / "n/0")
        assert len(agent.replica.table.rows.jobs["p"]) == 500
        checked = [vars(record)["blob"] for record in caplog.records if record.name == file_archives.__name__]
        assert checked == carried == [(await agent.ok("GET", f"{P}/jobs/job499"))["files"]["lib"]]
        blobs = stored(tmp_path / "agent/blobs")
        assert [name for name, data in blobs.items() if data.startswith(b"prime files ")] == carried
        assert len(blobs) == 2 * 500 + 2 + 1, "each job and its source, each deployment's settings, and the archive"


@in_loop
async def test_p12_a_bad_archive_is_refused_by_every_route_and_not_stored(tmp_path: Path) -> None:
    good = lib({"a.py": ""})
    (digest,) = good["archives"]
    refusals = [
        (sent({"lib": handmade("lib/../../a")}), 422, "invalid_files"),
        (sent({"lib": handmade("/lib/a")}), 422, "invalid_files"),
        (sent({"lib": handmade("lib/a", "lib/a")}), 422, "invalid_files"),
        (sent({"lib": handmade("lib/a", content=bytes(10**7))}), 422, "invalid_files"),
        (sent({"lib": handmade(["lib/a", FILES_BYTES_MAX + 1, False, ""])}), 413, "too_large"),
        ({**good, "archives": {digest: "eA=="}}, 422, "invalid_files"),
        ({"files": {"lib": "../secret.key"}}, 400, "invalid"),
        ({"files": good["files"]}, 409, "files_missing"),
    ]
    async with prime(tmp_path) as agent:
        for archives, status, code in refusals:
            for route, body in ((JOBS, "specs"), (PLAN, "specs"), (RUNS, "spec")):
                job = [spec(archives)] if body == "specs" else spec(archives)
                assert await agent.refused("POST", route, {body: job}) == (status, code), (route, archives)
        await agent.ok("POST", PLAN, {"specs": [spec(good)]})
        assert not stored(tmp_path / "blobs")
        other = agent.service.context.blobs.put(b"an asset")
        assert await agent.refused("POST", JOBS, {"specs": [spec({"files": {"lib": other}})]}) == (422, "invalid_files")


@in_loop
async def test_archives_that_do_not_fit_their_job_are_refused_at_its_key(tmp_path: Path) -> None:
    good = lib({"a.py": ""})
    jobs = [
        spec({}),
        spec(good, entries="[]"),
        spec(sent({"lib": handmade("other/a")})),
        spec(sent({".": handmade(".secret")}), entries="[.]"),
        spec(sent({"lib": handmade("lib/a"), "./lib": handmade("lib/a")}), entries="[lib, ./lib]"),
        spec({**good, "assets": {"lib/a.py": ""}}),
    ]
    async with prime(tmp_path) as agent:
        for job in jobs:
            for route, body in ((JOBS, {"specs": [job]}), (RUNS, {"spec": job})):
                status, answer = await agent.call("POST", route, body)
                assert (status, [(one["key"], one["line"]) for one in answer["problems"]]) == (422, [("files", 9)])


@in_loop
async def test_p12_the_archives_of_a_request_are_bounded_and_the_client_splits_an_apply_at_that_bound(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in ("agent.jobspec.limits", file_archives.__name__):
        monkeypatch.setattr(f"{module}.REQUEST_FILES_BYTES_MAX", 1000)
    root = tmp_path / "project"
    write(root, {"lib/a.py": "x" * 600, "this.yaml": "files: [lib, ./own]"})
    for n in range(5):
        write(root, {f"{n}/job.yaml": job_yaml(f"job{n}"), f"{n}/own": str(n) * 150})
    write(root, {"optimus.yaml": "project: {name: p}\nnamespaces: [{name: n, job: {path: .}}]"})
    assert [len(batch) for _namespace, batch in apply.batches_of(list(load_folder(root).jobs()))] == [2, 2, 1]
    async with prime(tmp_path) as agent:
        jobs = [spec(lib({"a.py": str(n) * 600}), f"job{n}") for n in range(2)]
        assert await agent.refused("POST", JOBS, {"specs": jobs}) == (413, "too_large")


@in_loop
async def test_the_same_files_in_another_compression_are_no_change(tmp_path: Path) -> None:
    member = ["lib/a.py", 1, False, hashlib.sha256(b"x").hexdigest()]
    first, other = (sent({"lib": handmade(member, content=b"x", level=level)}) for level in (0, 9))
    async with prime(tmp_path) as agent:
        await agent.ok("POST", JOBS, {"specs": [spec(first)]})
        before = agent.replica.table.rows.jobs["p"]["hello"].spec
        assert (await agent.ok("POST", PLAN, {"specs": [spec(other)]}))["jobs"][0]["effect"] == "unchanged"
        await agent.ok("POST", JOBS, {"specs": [spec(other)]})
        assert agent.replica.table.rows.jobs["p"]["hello"].spec == before


@in_loop
async def test_a_replay_and_a_pipeline_keep_the_files_with_which_they_were_accepted(tmp_path: Path) -> None:
    def daily(version: str) -> dict[str, Any]:
        job = spec(lib({"a.py": version}), MOCK_DURATION_MS="gate")
        return {"specs": [{**job, "yaml": job["yaml"] + 'schedule: {start_date: "2024-01-01", interval: "@daily"}'}]}

    async with prime(tmp_path) as agent:
        await agent.ok("POST", JOBS, daily("one"))
        days = {"start": "2024-01-02T00:00:00Z", "end": "2024-01-03T00:00:00Z", "parallel": 1}
        await agent.ok("POST", "/api/v1/replays", {"project": "p", "job": "hello", **days})
        await agent.ok("POST", f"{P}/jobs/hello/pipelines", {"scope": "downstream"})
        await agent.ok("POST", JOBS, daily("two"))
        rows = agent.replica.table.rows
        for _ in range(3):
            await agent.until(lambda: any(run.begun for run in rows.runs.values()))
            old = next(run.id for run in rows.runs.values() if run.begun)
            assert await found_by(agent, tmp_path, old) == "one"
        assert await found_by(agent, tmp_path, (await agent.submit())["id"]) == "two"
        texts = (await agent.ok("GET", f"/api/v1/runs/{old}/spec"))["texts"]
        assert (texts["files"], texts["files/lib/a.py"].splitlines()[-2:]) == ("changed lib/a.py", ["-one", "+two"])


@in_loop
async def test_p9_a_damaged_archive_starts_no_task_and_another_apply_replaces_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("agent.store.blobs.RECENT_S", 0.0)
    archives = lib({"a.py": "one"})
    async with prime(tmp_path) as agent:
        await agent.ok("POST", JOBS, {"specs": [spec(archives)]})
        await agent.ended((await agent.submit())["id"])  # the first request reads the archive
        damage(tmp_path / "blobs", archives["files"]["lib"], pack({"lib/a.py": b"two"})[0])
        failed = await agent.ended((await agent.submit())["id"])
        assert (failed["state"], failed["instances"][0]["attempts"][0]["reason"]) == ("failed", "executor_error")
        assert await agent.refused("POST", JOBS, {"specs": [spec({"files": archives["files"]})]}) == (
            409,
            "files_missing",
        )
        await agent.ok("POST", JOBS, {"specs": [spec(archives)]})
        assert (await agent.ended((await agent.submit())["id"]))["state"] == "success"

        lose(tmp_path / "blobs", archives["files"]["lib"])
        agent.service.catalog.archives = file_archives.FileArchives(agent.service.context)  # as after a restart
        newer = {"specs": [spec(lib({"a.py": "two"}))]}
        assert (await agent.ok("POST", PLAN, newer))["jobs"][0]["effect"] == "changed"
        await agent.ok("POST", JOBS, newer)
        run = await agent.ended((await agent.submit())["id"])
        assert list((await agent.ok("GET", f"/api/v1/runs/{run['id']}/diff"))["untold"]) == ["files"]


@in_loop
async def test_a_file_does_not_replace_an_asset_that_the_plugin_has_got_later(tmp_path: Path) -> None:
    plugin = "name: own\nplugintype: task\nexecutor: mock\nimage: none\n"
    job = {**spec(lib({"a.py": ""})), "yaml": "version: 3\nname: hello\nowner: me\ntask: {name: own}\nfiles: [lib]\n"}
    async with prime(tmp_path) as agent:
        await agent.ok("POST", f"{P}/plugins", {"plugins": [{"path": "own.yaml", "yaml": plugin}]})
        await agent.ok("POST", JOBS, {"specs": [job]})
        plugin += "defaultassets: [{name: lib/a.py, value: x}]\n"
        await agent.ok("POST", f"{P}/plugins", {"plugins": [{"path": "own.yaml", "yaml": plugin}]})
        (attempt,) = (await agent.ended((await agent.submit())["id"]))["instances"][0]["attempts"]
        assert (attempt["reason"], "in/lib/a.py" in attempt["message"]) == ("executor_error", True)
        assert await agent.refused("POST", JOBS, {"specs": [job]}) == (422, "spec_invalid")


def test_p2_a_request_without_files_is_the_same_as_before_the_key_existed() -> None:
    job = {"path": "job.yaml", "yaml": "", "assets": {}, "parents": [], "executable": []}
    body = {"spec": job, "scheduled_at": None, "params": {}, "config": {}}
    before = hashlib.sha256(json.dumps([RUNS, body], sort_keys=True, separators=(",", ":")).encode()).hexdigest()
    assert body_hash(RUNS, msgspec.convert(body, FileRunBody)) == before
