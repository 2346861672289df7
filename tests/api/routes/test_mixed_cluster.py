"""What an agent refuses while the cluster still has agents of an earlier release."""

import base64
import hashlib
from pathlib import Path

import pytest
from msgspec import UNSET

from agent.jobspec.file_archive import pack
from agent.jobspec.requirements import entry_for
from agent.runtable import levels
from agent.service.jobs import newer_keys
from tests.api.harness import in_loop, job_yaml, prime
from tests.project import trees
from tests.releases.keys import job_keys

JOBS = "/api/v1/projects/p/namespaces/n/jobs"
REFUSED = (409, "feature_level")


@pytest.mark.parametrize(
    ("lacking", "keys", "named"),
    [
        ("JobSpec.api", "api: true", "the key api"),
        ("KubernetesSpec.large_outputs", "metadata: {kubernetes: {large_outputs: true}}", "kubernetes.large_outputs"),
        ("ParamSpec.choices", "params: {x: {choices: [a]}}", "the key params.x.choices"),
        ("ParamType.DATE", "params: {x: {type: date}}", "params.x.type: date"),
        ("DependencySpec.job", "dependencies: [{job: hello}]", "the key dependencies.job"),
        ("function.sqlQuote", "description: '{{ sqlQuote 1 }}'", "the template function sqlQuote"),
    ],
)
@in_loop
async def test_a_job_with_a_key_that_the_previous_release_lacks_waits_for_the_last_upgrade(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, lacking: str, keys: str, named: str
) -> None:
    known = newer_keys.released_keys()
    assert lacking in known
    monkeypatch.setattr(newer_keys, "released_keys", lambda: known - {lacking})
    async with prime(tmp_path) as agent:
        agent.replica.table.rows.level = levels.PREVIOUS
        await agent.apply()
        sent = {"specs": [{"path": "new/job.yaml", "yaml": job_yaml("new", f"{keys}\n")}]}
        status, refusal = await agent.call("POST", JOBS, sent)
        assert (status, refusal["code"]) == REFUSED
        assert named in refusal["detail"]
        agent.replica.table.rows.level = levels.NEWEST
        await agent.ok("POST", JOBS, sent)


@pytest.mark.parametrize(
    ("entry", "folders", "assets"), [(".", ["out"], {}), ("(project)", [], {}), (".", [], {"a.txt": ""})]
)
@in_loop
async def test_files_that_the_previous_release_cannot_unpack_wait_for_the_last_upgrade(
    tmp_path: Path, entry: str, folders: list[str], assets: dict[str, str]
) -> None:
    files = trees.sent({entry: pack({"a.txt": b""}, (), folders)[0]})
    spec = {"path": "new/job.yaml", "yaml": job_yaml("new", f"files: ['{entry}']\n"), "assets": assets, **files}
    async with prime(tmp_path) as agent:
        agent.replica.table.rows.level = levels.PREVIOUS
        await agent.apply()
        assert await agent.refused("POST", JOBS, {"specs": [spec]}) == REFUSED
        agent.replica.table.rows.level = levels.NEWEST
        await agent.ok("POST", JOBS, {"specs": [spec]})


@in_loop
async def test_entries_with_params_wait_for_the_last_upgrade(tmp_path: Path) -> None:
    keys = "params: {x: {}}\ncron: [{cron: '@yearly', params: {x: a}}]\n"
    text = f"version: 3\nname: new\nowner: me\nrun: 'true'\n{keys}"
    async with prime(tmp_path) as agent:
        agent.replica.table.rows.level = levels.PREVIOUS
        await agent.apply()
        status, refusal = await agent.call("POST", JOBS, {"specs": [{"path": "new/job.yaml", "yaml": text}]})
        assert (status, refusal["code"]) == REFUSED
        assert "schedule.entries" in refusal["detail"]


@pytest.mark.parametrize(("zone", "status"), [("Asia/Tokyo", 409), ("UTC", 200)])
@in_loop
async def test_an_incremental_window_with_a_zone_waits_for_the_last_upgrade(tmp_path: Path, zone: str, status: int):
    keys = f"cron: '@daily'\nstart: 2026-01-01\nwindow: incremental\ntimezone: {zone}\n"
    async with prime(tmp_path) as agent:
        agent.replica.table.rows.level = levels.PREVIOUS
        await agent.apply()
        sent = {"specs": [{"path": "new/job.yaml", "yaml": job_yaml("new", keys)}]}
        assert (await agent.call("POST", JOBS, sent))[0] == status


@in_loop
async def test_a_job_that_is_applied_during_an_upgrade_keeps_the_previous_defaults(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        for level, tag in ((levels.PREVIOUS, UNSET), (levels.NEWEST, levels.NEWEST)):
            agent.replica.table.rows.level = level
            await agent.ok(
                "POST", JOBS, {"specs": [{"path": "job.yaml", "yaml": job_yaml("new")}], "accept_defaults": True}
            )
            assert (await agent.service.catalog.applied_spec("p", "new")).level == tag


@in_loop
async def test_requirements_need_their_archive_and_wait_for_the_last_upgrade(tmp_path: Path) -> None:
    entry = entry_for("a.txt")
    data, _listing = pack({f"{entry}/a.txt": b""})
    digest = hashlib.sha256(data).hexdigest()
    hook = "hooks: [{name: shell, instance: tell, requirements: a.txt, config: {SCRIPT: 'true'}}]\n"
    without = {"path": "new/job.yaml", "yaml": job_yaml("new", hook)}
    whole = without | {"files": {entry: digest}, "archives": {digest: base64.b64encode(data).decode()}}
    async with prime(tmp_path) as agent:
        assert await agent.refused("POST", JOBS, {"specs": [without]}) == (422, "spec_invalid")
        agent.replica.table.rows.level = levels.PREVIOUS
        assert await agent.refused("POST", JOBS, {"specs": [whole]}) == REFUSED
        agent.replica.table.rows.level = levels.NEWEST
        await agent.ok("POST", JOBS, {"specs": [whole]})


def test_the_record_names_only_keys_that_jobs_still_have() -> None:
    assert newer_keys.released_keys() <= job_keys(), "a renamed type or field must be renamed in the record too"


@in_loop
async def test_beside_an_agent_before_the_previous_release_no_job_is_applied_and_no_run_accepted(
    tmp_path: Path,
) -> None:
    async with prime(tmp_path) as agent:
        await agent.apply()
        agent.replica.table.rows.level = 3
        sent = {"specs": [{"path": "new/job.yaml", "yaml": job_yaml("new")}]}
        assert await agent.refused("POST", JOBS, sent) == REFUSED
        assert await agent.refused("POST", "/api/v1/projects/p/jobs/hello/runs", {}) == REFUSED
        assert list(agent.replica.table.rows.jobs["p"]) == ["hello"]
