"""The access file over HTTP, and what its policy refuses."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path
from typing import Any

import pytest

from agent.leader.schedules.scheduler import Tick, Unrunnable
from agent.project.job_digests import job_digest
from agent.runtable import commands as c
from agent.runtable.rows.access_rows import client_secret_key
from agent.service.context import JobFile
from tests.api.harness import in_loop, prime
from tests.api.teams import DAY, SHOP, Teams, spec, teams
from tests.api.tokens import TOKENS, bearer

FILE = "/api/v1/access/file"
MOCK: dict[str, Any] = {"executors": ["mock"]}
SECRET = "hush-hush-hush"
STAFF = {"url": "https://id.example.com", "client_id": "prime"}


def body(**parts: Any) -> dict[str, Any]:
    return {"yaml": json.dumps(parts, indent=1)}


async def govern(world: Teams, *, dry_run: bool = False, **namespaces: Any) -> Any:
    policies = {"*" if name == "others" else f"shop/{name}": policy for name, policy in namespaces.items()}
    return await world.agent.ok("PUT", FILE, {**body(namespaces=policies), "dry_run": dry_run})


async def problems(world: Teams, namespace: str, job: dict[str, Any], **more: Any) -> list[str]:
    """The keys of the errors with which a job is refused."""
    status, answer = await world.agent.call("POST", f"{SHOP}/namespaces/{namespace}/jobs", {"specs": [job], **more})
    assert (status, answer["code"]) == (422, "spec_invalid")
    return [one["key"] for one in answer["problems"] if one["severity"] == "error"]


# -- the file ----------------------------------------------------------------------------------------------------------


@in_loop
async def test_a_file_is_previewed_applied_audited_read_back_and_removed(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent = world.agent
        await world.apply("pay", spec("refunds"))
        await world.apply("ads", spec("clicks"))
        preview = await govern(world, pay={**MOCK, "slots": 2}, web={"executors": ["dockr"]}, dry_run=True)
        assert [(one["effect"], one["name"]) for one in preview["changes"]] == [
            ("added", "shop/pay"),
            ("added", "shop/web"),
        ]
        assert [(one["job"], one["effect"]) for one in preview["affected"]] == [("clicks", "refused")]
        assert [one["key"] for one in preview["warnings"]] == ["namespaces.shop/web.executors"]
        assert "shop/web" in preview["notes"][0]
        assert (await agent.ok("GET", FILE))["yaml"] == ""
        await govern(world, pay={**MOCK, "slots": 2, "max_priority": 3}, web=MOCK)
        changed = await govern(world, pay={**MOCK, "slots": 1}, others=MOCK)
        assert [(one["effect"], one["details"]) for one in changed["changes"]] == [
            ("changed", ["slots 2 -> 1", "max_priority removed"]),
            ("added", ['executors ["mock"]']),
            ("removed", []),
        ]
        applied, text = agent.replica.table.rows.access, (await agent.ok("GET", FILE))["yaml"]
        assert (await agent.ok("PUT", FILE, {"yaml": text}))["changes"] == []
        status, refusal = await agent.call("PUT", FILE, {"yaml": text.replace("slots", "slot"), "path": "a.yaml"})
        assert (status, [(one["file"], one["key"]) for one in refusal["problems"]]) == (
            422,
            [("a.yaml", "namespaces.shop/pay.slot")],
        )
        assert len((await agent.ok("DELETE", f"{FILE}?dry_run=true"))["changes"]) == 2
        assert agent.replica.table.rows.access is applied
        await agent.ok("DELETE", FILE)
        assert (await agent.ok("GET", "/api/v1/access"))["namespaces"] is None
        entries = [entry for entry in agent.replica.table.rows.changes if " access: " in entry.what]
        assert [(entry.who, entry.what.split()[0]) for entry in entries] == [
            ("bootstrap", verb) for verb in ("put", "put", "delete")
        ]
        assert "slots 2 -> 1" in entries[1].what


@in_loop
async def test_sign_on_needs_a_lasting_admin_token_and_its_client_secret_is_never_shown_p8(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent, key = world.agent, client_secret_key("staff")

        def file(secret: str = "***", url: str = STAFF["url"], **given: str) -> dict[str, Any]:
            return {**body(issuers={"staff": {**STAFF, "url": url, "client_secret": secret}}), "client_secrets": given}

        def stored() -> str:
            return agent.service.context.keyring.decrypt(agent.replica.table.rows.secrets[key].ciphertext, context=key)

        brief = await agent.ok("POST", TOKENS, {"name": "brief", "role": "admin", "expires_in": 3600})
        agent.client.session.headers.update(bearer(brief["token"]))
        assert await agent.refused("PUT", FILE, file(SECRET)) == (409, "admin_token_needed")
        await agent.ok("POST", TOKENS, {"name": "lasting", "role": "admin"})
        assert await agent.refused("PUT", FILE, file()) == (422, "spec_invalid")
        assert await agent.refused("PUT", FILE, file(staf=SECRET)) == (422, "invalid")
        assert await agent.refused("PUT", FILE, file(staff="")) == (422, "invalid")
        shown = [await agent.ok("PUT", FILE, sent) for sent in (file(SECRET), file(SECRET), file())]
        assert ([len(one["changes"]) for one in shown], stored()) == ([1, 0, 0], SECRET)
        shown.append(await agent.ok("PUT", FILE, file(staff=f"{SECRET}2")))
        assert (shown[-1]["changes"][0]["details"], stored()) == (["client_secret set"], f"{SECRET}2")
        assert await agent.refused("PUT", FILE, file(url="https://other.example.com")) == (422, "spec_invalid")
        shown += [await agent.ok("GET", path) for path in (FILE, "/api/v1/access", "/api/v1/cluster/audit")]
        assert SECRET not in json.dumps(shown)
        assert SECRET.encode() not in agent.replica.table.dump()
        await agent.ok("DELETE", f"{TOKENS}/lasting")
        assert await agent.refused("DELETE", FILE) == (409, "admin_token_needed")


@in_loop
async def test_with_a_policy_an_agent_on_loopback_needs_a_token_so_its_admin_must_have_one_p8(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        file = body(namespaces={"*": MOCK})
        assert await agent.refused("PUT", FILE, file) == (409, "admin_token_needed")
        admin = bearer((await agent.ok("POST", TOKENS, {"name": "boss", "role": "admin"}))["token"])
        await agent.ok("PUT", FILE, file, headers=admin)
        assert await agent.refused("GET", TOKENS) == (401, "token_wanted")
        await agent.ok("DELETE", FILE, headers=admin)
        await agent.ok("GET", TOKENS)


@in_loop
async def test_a_team_sees_its_own_policy_and_use_and_the_metrics_have_all(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent = world.agent
        await govern(world, pay={**MOCK, "slots": 0, "unfinished_runs": 1}, ads=MOCK)
        await world.apply("pay", spec("refunds"))
        run = (await agent.ok("POST", f"{SHOP}/jobs/refunds/runs", {}))["run"]["id"]
        assert await agent.refused("POST", f"{SHOP}/jobs/refunds/runs", {}) == (429, "namespace_full")
        seen = await agent.ok("GET", "/api/v1/access", headers=await world.token("operator@shop/pay", "user@lab/x"))
        assert seen["grants"] == ["user@lab/x", "operator@shop/pay"]
        assert [
            (one["namespace"], one["entry"], one["instances_ready"], one["runs"]) for one in seen["namespaces"]
        ] == [
            ("lab/x", None, 0, 0),
            ("shop/pay", "shop/pay", 1, 1),
        ]
        async with agent.client.get("/metrics") as response:
            lines = (await response.text()).splitlines()
        for name, value in {"slots": 0, "slots_taken": 0, "instances_ready": 1, "runs_unfinished": 1}.items():
            assert f'prime_namespace_{name}{{scope="shop/pay"}} {value}' in [one.removesuffix(".0") for one in lines]
        assert run in (await govern(world, ads=MOCK, dry_run=True))["notes"][-1]
        await govern(world, others=MOCK)
        assert (await agent.ended(run))["state"] == "success"


# -- what it refuses ---------------------------------------------------------------------------------------------------


@in_loop
async def test_an_apply_names_each_key_that_the_policy_does_not_allow(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        pods = {"namespace": "pay", "service_accounts": ["etl"]}
        pay = {"executors": ["mock", "kubernetes"], "kubernetes": pods, "max_priority": 5, "agents": {"zone": "pci"}}
        await govern(world, pay={**pay, "max_memory": "1Gi"}, ads={"executors": ["docker"]})
        hook = {"name": "container", "instance": "h", "hooktype": "post", "config": {"IMAGE": "i"}}
        job = spec(
            "refunds",
            hooks=[{**hook, "executor": "kubernetes"}, {**hook, "instance": "i", "executor": "docker"}],
            dependencies=[{"command": {"name": "there", "run": "true"}}],
            metadata={
                "kubernetes": {"namespace": "ads", "service_account": "root", "pod_template": "gpu"},
                "resource": {"limit": {"memory": "2Gi"}, "request": {"memory": "1Gi"}},
                "scheduler": {"priority_weight": 6, "constraints": {"zone": "dmz"}},
            },
        )
        assert sorted(await problems(world, "pay", job)) == [
            "dependencies[0].command",
            "hooks[1]",
            *(f"metadata.kubernetes.{key}" for key in ("namespace", "pod_template", "service_account")),
            "metadata.resource.limit.memory",
            "metadata.scheduler",
            "metadata.scheduler.priority_weight",
        ]
        allowed = {"kubernetes": {"namespace": "pay", "service_account": "etl"}, "scheduler": {"priority_weight": 5}}
        await world.apply("pay", spec("refunds", hooks=[{**hook, "executor": "kubernetes"}], metadata=allowed))
        assert await problems(world, "ads", spec("refunds"), move=True) == ["task"]
        assert await problems(world, "unlisted", spec("other")) == ["name"]


@in_loop
async def test_a_policy_limits_volumes_and_the_memory_of_steps(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        await govern(world, pay={"executors": ["docker"], "docker": {"volumes": ["ledgers"]}, "max_memory": "1Gi"})
        step = {"task": "container", "executor": "docker", "config": {"IMAGE": "i"}}
        greedy = {"task": None, "steps": {"a": step | {"memory": "2Gi", "memory_limit": "4Gi"}}}
        found = await problems(world, "pay", spec("refunds", volumes=["ads:/ads"], **greedy))
        assert sorted(found) == ["steps.a.memory", "steps.a.memory_limit", "volumes"]
        await world.apply("pay", spec("refunds", volumes=["ledgers:/ledgers"], task=None, steps={"a": step}))


@in_loop
async def test_a_job_that_was_applied_before_the_policy_gets_a_run_in_no_way(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent, job = world.agent, spec("refunds", config={"MOCK_EXIT_CODE": "1"})
        await govern(world, pay=MOCK)
        await world.apply("pay", job)
        _replay, failed = await world.replay("refunds")
        test = (await agent.ok("POST", "/api/v1/tests", {"project": "shop"}))["project"]
        await agent.ok("POST", f"/api/v1/projects/{test}/namespaces/pay/jobs", {"specs": [job]})
        tick, maker = Tick("shop", "refunds", 1_704_153_600_000, ""), agent.service.scheduled_runs
        digests = {"digests": [job_digest(JobFile(job["path"], job["yaml"], {"query.sql": b"plain"}), {})]}
        assert isinstance((await maker.make([tick]))[0], c.SubmitRun)
        assert (await agent.ok("POST", f"{SHOP}/namespaces/pay/unchanged", digests))["jobs"]

        await govern(world, pay={"executors": ["docker"]})
        ways: dict[str, dict[str, Any]] = {
            f"{SHOP}/jobs/refunds/runs": {"config": {"NOTE": "an override"}},
            f"{SHOP}/namespaces/pay/runs": {"spec": spec("ad-hoc")},
            f"{SHOP}/namespaces/unlisted/runs": {"spec": spec("ad-hoc")},
            f"{SHOP}/jobs/refunds/pipelines": {"scope": "upstream"},
            f"/api/v1/projects/{test}/jobs/refunds/runs": {"given": {"all": "real"}},
            "/api/v1/replays": {"project": "shop", "job": "refunds", "start": DAY},
            f"/api/v1/runs/{failed}/retry": {},
            f"/api/v1/runs/{failed}/retry?": {"latest": True},
            f"/api/v1/runs/{failed}/clear": {},
        }
        refusals = {path: await agent.refused("POST", path, sent) for path, sent in ways.items()}
        assert refusals == dict.fromkeys(ways, (422, "not_in_policy"))
        plan = (await agent.ok("POST", "/api/v1/repair-plans", {}))["plan"]
        assert "does not allow" in json.dumps(plan)
        assert (plan["total"], plan["open_total"]) == (0, plan["left_out_total"])
        (missed,) = await maker.make([tick])
        assert isinstance(missed, Unrunnable)
        assert (missed.code, bool(missed.rules.wants)) == ("not_in_policy", True)
        assert (await agent.ok("POST", f"{SHOP}/namespaces/pay/unchanged", digests))["jobs"] == []
        assert await problems(world, "pay", job) == ["task"]
        assert not agent.replica.table.rows.runs


@in_loop
async def test_a_job_that_writes_a_table_of_another_team_is_warned_and_named_in_the_preview(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        config = {"IMAGE": "none", "DESTINATION": "pay.orders"}
        plugin = {"name": "load", "plugintype": "task", "image": "i", "destination_urn_template": "db://pay.orders"}
        await world.agent.ok("POST", f"{SHOP}/plugins", {"plugins": [{"path": "p.yaml", "yaml": json.dumps(plugin)}]})
        job = spec("sandbox", task={"name": "load", "executor": "mock", "config": config})
        await world.apply("ads", job)
        done = await govern(world, pay={**MOCK, "writes": ["db://pay.*"]}, ads=MOCK)
        assert [(one["job"], one["effect"]) for one in done["affected"]] == [("sandbox", "no_upstream")]
        warnings = (await world.agent.ok("POST", f"{SHOP}/namespaces/ads/jobs", {"specs": [job]}))["warnings"]
        assert [one["key"] for one in warnings if "db://pay.orders" in one["message"]] == ["task"]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as other users")
@in_loop
async def test_the_folder_of_a_test_is_open_only_to_its_client_and_its_tasks(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        await govern(world, pay={**MOCK, "run_as": "52001"}, ads={**MOCK, "run_as": "52002"})
        sent = {"project": "shop", "namespaces": ["pay"], "uid": 52003}
        folder = Path((await world.agent.ok("POST", "/api/v1/tests", sent))["dir"])

        def can(uid: int, script: str) -> bool:
            options: dict[str, Any] = {"user": uid, "group": uid, "extra_groups": [], "umask": 0o077}
            done = subprocess.run(["sh", "-c", script, folder.name], cwd=folder.parent, check=False, **options)
            return done.returncode == 0

        assert can(52001, "mkdir $0/out && echo rows > $0/out/file")
        assert [can(uid, "grep -qs rows $0/out/file") for uid in (52003, 52002)] == [True, False]
