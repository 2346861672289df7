"""What the worker asks of executors for a namespace with a policy, and what it does when the policy changes."""

from __future__ import annotations

import asyncio
import io
import json
import os
import pwd
import tarfile
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.access_rows import Access, KubernetesPolicy, Policy
from agent.worker.start.attempt_folder import AttemptFolder
from agent.worker.start.confinement import UserChecks, user_refusal
from executors.base import AttemptSpec, Confinement
from executors.errors import ExecutorError
from executors.given import RESULT, GivenExecutor
from executors.mock import MockExecutor
from tests.api.harness import AGENT, Prime, in_loop, job_yaml, prime
from tests.api.tokens import TOKENS, bearer
from tests.worker.fixtures import GATE, attempts, kill, run_task, shown, start

PODS = KubernetesPolicy("pay", service_accounts=("etl",), pod_templates=("big",))


async def put_policy(
    agent: Prime, user: str, pods: KubernetesPolicy = PODS, executor: str = "mock", **keys: Any
) -> None:
    if not agent.replica.table.rows.tokens:
        admin = await agent.ok("POST", TOKENS, {"name": "boss", "role": "admin"})
        agent.client.session.headers.update(bearer(admin["token"]))
    policy = Policy((executor,), user, kubernetes=pods, **keys)
    access = Access(namespaces={"p/n": policy}, revision=agent.replica.table.rows.access.revision)
    assert (await agent.replica.propose(c.PutAccess(agent.replica.clock_ms(), access))).ok


async def first_end(agent: Prime, run: Any) -> tuple[str | None, str]:
    def is_in_history() -> bool:
        return agent.replica.run(run["id"]) is None

    await agent.until(lambda: is_in_history() or [one for one in attempts(agent, run) if not one.open])
    if is_in_history():  # it has ended before this first looked
        first = (await agent.ended(run["id"]))["instances"][0]["attempts"][0]
        return first["reason"], first["message"] or ""
    return attempts(agent, run)[0].reason, attempts(agent, run)[0].message


@in_loop
async def test_an_attempt_keeps_the_policy_of_its_start_and_the_next_gets_the_new_one(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        _, before = await run_task(agent)
        await put_policy(agent, "first")
        run, first = await run_task(agent)
        await put_policy(agent, "second")
        _, second = await run_task(agent)
        specs = [agent.engine.attempts[name].spec for name in (before, first, second)]
        assert [(spec.confinement, spec.pod.namespace) for spec in specs] == [
            (None, ""),
            (Confinement("p/n", "first"), "pay"),
            (Confinement("p/n", "second"), "pay"),
        ]
        agent.engine.release(first)
        assert shown(await agent.ended(run["id"])) == [(1, "success", None)]


@in_loop
async def test_a_script_is_not_among_the_arguments_which_every_user_can_read(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await put_policy(agent, "pay")
        spec = agent.engine.attempts[(await run_task(agent, COMMAND="echo marker"))[1]].spec
        assert spec.environment["COMMAND"] == "echo marker"
        assert spec.entrypoint is not None
        assert "marker" not in str((spec.entrypoint, spec.command))


@pytest.mark.parametrize(
    ("resource", "limit", "requested"),
    [
        ({}, 200, None),
        ({"limit": {"memory": "0"}}, 200, None),
        ({"limit": {"memory": "100M"}, "request": {"memory": "50M"}}, 100, 50),
        ({"limit": {"memory": "900M"}, "request": {"memory": "800M"}}, 200, 200),
    ],
)
@in_loop
async def test_an_attempt_has_at_most_the_memory_of_the_present_policy(
    tmp_path: Path, resource: dict[str, Any], limit: int, requested: int | None
) -> None:
    spec = job_yaml(MOCK_DURATION_MS=GATE) + f"metadata: {json.dumps({'resource': resource})}\n"
    async with prime(tmp_path) as agent:
        await kill(agent)
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [{"path": "j", "yaml": spec}]})
        run = await agent.submit()
        await put_policy(agent, "", max_memory="200M")
        start(agent, MockExecutor(agent.engine))
        found = agent.engine.attempts[await agent.running(run["id"])].spec
        assert found.resources.memory_bytes == limit * 10**6
        assert found.requests.memory_bytes == (requested and requested * 10**6)


class Earlier:
    """An executor that was written before there were policies."""

    def __init__(self, inner: MockExecutor) -> None:
        self._inner = inner

    def __getattr__(self, name: str) -> Any:
        if name == "check_user":
            raise AttributeError(name)
        return getattr(self._inner, name)


@pytest.mark.parametrize("user", ["", "pay"])
@in_loop
async def test_an_executor_that_cannot_choose_a_user_starts_nothing_that_needs_one(tmp_path: Path, user: str) -> None:
    async with prime(tmp_path) as agent:
        await kill(agent)
        start(agent, Earlier(MockExecutor(agent.engine)))
        await put_policy(agent, user)
        await agent.apply()
        reason, message = await first_end(agent, await agent.submit())
        assert (reason, "run_as" in message) == (("blocked", True) if user else (None, False))


class Pods(MockExecutor):
    kind = "kubernetes"


@in_loop
async def test_a_run_cannot_use_a_service_account_that_was_withdrawn_after_it_was_accepted(tmp_path: Path) -> None:
    spec = job_yaml().replace("mock", Pods.kind) + "metadata: {kubernetes: {service_account: etl}}\n"
    async with prime(tmp_path) as agent:
        await kill(agent)
        row = replace(agent.replica.table.rows.agents[AGENT], executors=(Pods.kind,))
        await agent.replica.propose(c.AgentUp(agent.replica.clock_ms(), row))
        await put_policy(agent, "", PODS, Pods.kind)
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [{"path": "j", "yaml": spec}]})
        run = await agent.submit()
        await put_policy(agent, "", KubernetesPolicy("pay"), Pods.kind)
        start(agent, Pods(agent.engine))
        reason, message = await first_end(agent, run)
        assert (reason, "'etl'" in message, agent.engine.attempts) == ("blocked", True, {})


@in_loop
async def test_an_agent_reports_the_users_that_it_cannot_use_until_the_policy_drops_them(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        checks, changed = UserChecks(agent.replica, {"mock": Earlier(MockExecutor())}), asyncio.Event()
        agent.tasks.append(asyncio.create_task(checks.run_forever(changed.set)))
        for user, executor, labels in (("pay", "mock", ["cannot-run-as/mock/pay"]), ("pay", "docker", [])):
            changed.clear()
            await put_policy(agent, user, executor=executor)
            await changed.wait()
            assert list(checks.labels) == labels


class Local(MockExecutor):
    kind = "process"


@in_loop
async def test_a_user_that_two_namespaces_name_in_two_ways_is_used_for_neither() -> None:
    account = next(one for one in pwd.getpwall() if one.pw_uid not in (0, os.geteuid()))
    users = (account.pw_name, str(account.pw_uid), "52001")
    access = Access(namespaces={f"p/{user}": Policy((Local.kind,), user) for user in users})
    assert [bool(await user_refusal(Local(), user, access)) for user in users] == [True, True, False]
    assert await user_refusal(Pods(), account.pw_name, access) == "", "pods do not have the users of this host"


SHARING = """
version: 3
name: hello
owner: someone
behavior: {workspace: true, retry: {count: 0}}
task: {name: container, executor: mock, config: {IMAGE: none}}
hooks:
  - {name: container, instance: get, hooktype: pre, executor: mock, config: {IMAGE: none, MOCK_DURATION_MS: gate}}
"""


@in_loop
async def test_a_workspace_of_the_previous_user_is_lost_and_a_retry_starts_over(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await put_policy(agent, "first")
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [{"path": "j", "yaml": SHARING}]})
        run_id = (await agent.submit())["id"]
        hook = await agent.running(run_id, "get")
        await put_policy(agent, "second")
        agent.engine.release(hook)
        ended = await agent.ended(run_id)
        assert {one["name"]: one["reason"] for one in ended["instances"]}["container"] == "workspace_lost"
        await agent.ok("POST", f"/api/v1/runs/{run_id}/retry", {})
        agent.engine.release(await agent.running(run_id, "get"))
        assert (await agent.ended(run_id))["state"] == "success"


def test_the_archive_of_an_attempts_files_has_nothing_that_its_links_lead_to(tmp_path: Path) -> None:
    keys, into = tmp_path / "keys", tmp_path / "attempt" / "in"
    for folder in (keys, into / "lib"):
        folder.mkdir(parents=True)
        (folder / "file").write_text(folder.name)
    (into / "folder").symlink_to(keys)
    (into / "link").symlink_to(keys / "file")
    (into / "name").hardlink_to(keys / "file")

    def names() -> list[str]:
        with tarfile.open(fileobj=io.BytesIO(b"".join(AttemptFolder(into.parent).packed()))) as archive:
            return archive.getnames()

    assert names() == ["lib/file"]
    (into / "name").unlink()
    into.rename(into.with_name("old"))
    into.symlink_to(keys)
    assert names() == []


@in_loop
async def test_the_given_files_of_a_test_follow_no_link_that_a_real_task_has_left(tmp_path: Path) -> None:
    key, test = tmp_path / "key", tmp_path / "test"
    key.write_text("kept")
    test.mkdir()
    (test / "file").symlink_to(key)
    (test / "folder").symlink_to(tmp_path)

    async def give(path: str) -> None:
        result = {"exit_code": 0, "output": "", "errors": "", "outputs": {}, "takes_s": 0}
        environment = {RESULT: json.dumps(result | {"files": {str(test / path): "given"}})}
        await GivenExecutor().start(AttemptSpec("one", tmp_path, tmp_path, environment=environment))

    await give("file")
    with pytest.raises(ExecutorError):
        await give("folder/key")
    assert (key.read_text(), (test / "file").read_text()) == ("kept", "given")


class Given(GivenExecutor):
    kind = "given"


@in_loop
async def test_a_job_cannot_name_the_executor_of_tests_which_writes_files_as_the_agent(tmp_path: Path) -> None:
    file = tmp_path / "file"
    result = {"exit_code": 0, "output": "", "errors": "", "outputs": {}, "takes_s": 0, "files": {str(file): "text"}}
    task = {"name": "container", "executor": Given.kind, "config": {"IMAGE": "none", RESULT: json.dumps(result)}}
    spec = json.dumps({"version": 3, "name": "hello", "owner": "someone", "task": task})
    async with prime(tmp_path) as agent:
        await kill(agent)
        row = replace(agent.replica.table.rows.agents[AGENT], executors=(Given.kind,))
        await agent.replica.propose(c.AgentUp(agent.replica.clock_ms(), row))
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [{"path": "j", "yaml": spec}]})
        start(agent, Given())
        reason, _message = await first_end(agent, await agent.submit())
        assert (file.exists(), reason) == (False, "executor_error")
