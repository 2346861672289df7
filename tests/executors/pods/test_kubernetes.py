"""The Kubernetes executor on a served API: the contract, and what is Kubernetes' own."""

from __future__ import annotations

import asyncio
import json
import secrets
import threading
import time
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml

from agent import executor_registry
from agent.runtable.rows.model import Reason
from executors import kubernetes
from executors.base import AttemptSpec, Confinement, PodOptions, Queueing, Rationed, Started, Stream
from executors.container_common import possible_gap
from executors.errors import (
    Denied,
    EngineUnreachable,
    ExecutorError,
    ImageError,
    NoRoom,
    StartRefused,
    StillRunning,
    Unsettled,
)
from executors.kubernetes import KubernetesExecutor, create
from executors.pods import kubernetes_check, kubernetes_client, kubernetes_logs, kubernetes_quota, kubernetes_watch
from tests.executors.contract import (
    AT_GATE,
    FOREVER,
    GATED,
    SUCCESS,
    AdoptionContract,
    ExecutorContract,
    ExecutorUnderTest,
    Work,
    adopted,
    content,
    in_loop,
    lines_of,
    opened,
    run,
    shell_spec,
    until_seen,
)
from tests.executors.kubernetes_api import IMAGE, SETTINGS, Cluster, now
from tests.executors.pods.rules import RIGHTS, restricted, right
from tests.framework.waiting import async_until

pytestmark = pytest.mark.system


class KubernetesUnderTest:
    """One API server with a node, and attempts below a temporary directory."""

    def __init__(self, root: Path, cluster: Cluster) -> None:
        self.cluster = cluster
        self._root = root

    def executor(self) -> KubernetesExecutor:
        return create(SETTINGS)

    def spec(self, work: Work) -> AttemptSpec:
        return replace(shell_spec(self._root, f"prime-test-{secrets.token_hex(6)}", work, "/data"), image=IMAGE)

    def starts(self, spec: AttemptSpec) -> int:
        found = [root / "out" / "evidence" for root in self.cluster.roots(spec.name)]
        return sum(len(one.read_text().splitlines()) for one in found if one.exists())

    async def release(self, spec: AttemptSpec) -> None:
        (root,) = self.cluster.roots(spec.name)
        await asyncio.to_thread((root / "in" / "gate").write_text, "go\n")


OPTIONS = PodOptions(
    "other", "runner", {"disk": "ssd"}, ({"key": "gpu", "operator": "Exists"},), image_pull_secrets=("registry",)
)


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path / "node")
    monkeypatch.setenv("KUBECONFIG", str(cluster.kubeconfig()))
    yield cluster
    cluster.close()


@pytest.fixture
def under_test(tmp_path: Path, cluster: Cluster) -> Iterator[KubernetesUnderTest]:
    """Each test leaves no thread of an executor behind (P12)."""
    yield KubernetesUnderTest(tmp_path, cluster)
    assert [one.name for one in threading.enumerate() if one.name.startswith(("kubernetes", "pods"))] == []


def requests_for(cluster: Cluster, text: str, since: int = 0) -> int:
    """Return how many requests had this text in their path."""
    return sum(text in path for _, path in cluster.asked[since:])


class TestContract(ExecutorContract, AdoptionContract):
    """Each inherited test is asked of the API."""

    @in_loop
    async def test_stdout_and_stderr_are_apart_in_order_and_have_times(self, under_test: ExecutorUnderTest) -> None:
        """They are not apart: Kubernetes gives both as one. All else holds."""
        async with opened(under_test) as executor:
            spec = under_test.spec(Work("echo one; echo wrong >&2; echo two; printf 'no newline'"))
            await run(executor, spec)
            lines = await lines_of(executor, spec)
            assert [line.data for line in lines] == [b"one", b"wrong", b"two", b"no newline"]
            assert [line.time_ns for line in lines] == sorted(line.time_ns for line in lines)


# ---- P3: at most one start


@in_loop
async def test_a_pod_whose_maker_died_before_its_secret_never_begins(under_test: KubernetesUnderTest) -> None:
    """P3: who attaches decides that, and the Secret that comes late is refused."""
    spec = under_test.spec(SUCCESS)
    async with opened(under_test) as dying, opened(under_test) as executor:
        with under_test.cluster.holding("POST", "secrets") as held:
            start = asyncio.create_task(dying.start(spec))
            await asyncio.to_thread(held.met.wait)
            assert spec.name in await executor.list_names(spec.labels)
            assert await executor.attach(spec.name, spec.directory) is None
            assert await executor.list_names(spec.labels) == frozenset()
        with pytest.raises(StartRefused):
            await start
    assert under_test.starts(spec) == 0


@in_loop
async def test_a_pod_that_is_asked_for_when_another_agent_adopts_is_refused(under_test: KubernetesUnderTest) -> None:
    """P3: the request was under way when nothing was found."""
    spec = under_test.spec(SUCCESS)
    async with opened(under_test) as lost, opened(under_test) as executor:
        with under_test.cluster.holding("POST", "pods") as held:
            start = asyncio.create_task(lost.start(spec))
            await asyncio.to_thread(held.met.wait)
            assert await adopted(executor, spec, None) is None
        with pytest.raises(StartRefused):
            await start
    assert under_test.starts(spec) == 0


@in_loop
async def test_a_name_is_taken_in_every_namespace_that_a_start_may_go_to(under_test: KubernetesUnderTest) -> None:
    """P3: the request that was under way may have come through in the last of them."""
    cluster, settings = under_test.cluster, {**SETTINGS, "namespaces": "default,other"}
    for late in (False, True):
        lost, executor = create(settings), create(settings)
        spec = replace(under_test.spec(SUCCESS), pod=PodOptions(namespace="other"))
        await asyncio.gather(lost.open(), executor.open())
        try:
            with cluster.holding("POST", "default/pods") as held:
                adopting = asyncio.create_task(adopted(executor, spec, None))
                await asyncio.to_thread(held.met.wait)
                if late:
                    started = await lost.start(spec)
            assert await adopting == (started if late else None)
            assert under_test.starts(spec) == 0 or (late and (await lost.wait(spec.name, spec.directory)).succeeded)
        finally:
            await asyncio.gather(lost.close(), executor.close())


@pytest.mark.parametrize(("asked", "begins"), [("pods", False), ("secrets", True)])
@in_loop
async def test_a_start_whose_answer_is_lost_is_asked_after(
    under_test: KubernetesUnderTest, asked: str, begins: bool
) -> None:
    """P3: after the first request it cannot begin, after the second it does; `attach` knows which."""
    spec = under_test.spec(SUCCESS)
    async with opened(under_test) as executor:
        under_test.cluster.fail("POST", asked).done = True
        with pytest.raises(Unsettled):
            await executor.start(spec)
        assert isinstance(executor, Queueing)
        assert "does not respond" in executor.waits_for(spec.name)
        found = await executor.attach(spec.name, spec.directory)
        assert executor.waits_for(spec.name) == ""
        assert (found is not None) is begins
        if begins:
            assert (await executor.wait(spec.name, spec.directory)).succeeded
    assert under_test.starts(spec) == int(begins)


@in_loop
async def test_two_agents_that_start_one_name_start_it_once(under_test: KubernetesUnderTest) -> None:
    """P3: a caller that loses says so or finds the other's."""
    async with opened(under_test) as one, opened(under_test) as other:
        for _ in range(3):
            spec = under_test.spec(SUCCESS)
            results = await asyncio.gather(one.start(spec), other.start(spec), return_exceptions=True)
            assert any(isinstance(result, Started) for result in results)
            assert all(isinstance(result, Started | StartRefused) for result in results)
            assert (await other.wait(spec.name, spec.directory)).succeeded
            assert under_test.starts(spec) == 1


@in_loop
async def test_a_tombstone_is_kept_for_a_day(under_test: KubernetesUnderTest) -> None:
    old, new = under_test.spec(SUCCESS), under_test.spec(SUCCESS)
    async with opened(under_test) as executor:
        for spec, at in ((old, now(-25 * 3600)), (new, now(-23 * 3600))):
            assert await adopted(executor, spec, None) is None
            pod = under_test.cluster.find(spec.name)
            assert pod is not None
            pod["metadata"]["creationTimestamp"] = at
        assert await adopted(executor, under_test.spec(SUCCESS), None) is None
    assert under_test.cluster.find(old.name) is None
    assert under_test.cluster.find(new.name) is not None


# ---- an API server that is away, or has too much to do


@in_loop
async def test_work_goes_on_while_the_api_server_is_away(under_test: KubernetesUnderTest) -> None:
    """Its end is seen and its output whole, each line once."""
    async with opened(under_test) as executor:
        spec = under_test.spec(Work(f"seq 1 3\n{AT_GATE}seq 4 6; exit 3"))
        await executor.start(spec)
        lines = asyncio.create_task(lines_of(executor, spec, follow=True))
        waiting = asyncio.create_task(executor.wait(spec.name, spec.directory))
        await until_seen(executor, spec, b"3")
        await asyncio.to_thread(under_test.cluster.down)
        await under_test.release(spec)
        with pytest.raises(EngineUnreachable):
            await executor.attach(spec.name, spec.directory)
        await asyncio.to_thread(under_test.cluster.up)
        assert (await waiting).exit_code == 3
        assert [line.data for line in await lines] == [b"%d" % i for i in range(1, 7)]


@in_loop
async def test_what_the_api_server_has_no_time_for_is_asked_again(under_test: KubernetesUnderTest) -> None:
    async with opened(under_test) as executor:
        under_test.cluster.fail("POST", "pods", 429, 2, Retry_After="0")
        under_test.cluster.fail("POST", "secrets", 429, Retry_After="1")
        spec = under_test.spec(SUCCESS)
        began_s = time.monotonic()
        assert (await run(executor, spec)).succeeded
        assert time.monotonic() - began_s >= 1
        assert under_test.starts(spec) == 1


@in_loop
async def test_two_writes_at_once_are_no_name_that_is_taken(under_test: KubernetesUnderTest) -> None:
    """Both are 409. API servers that update one ResourceQuota at once refuse a request, and have made nothing."""
    cluster = under_test.cluster
    async with opened(under_test) as executor:
        for path in ("pods$", "secrets$"):
            cluster.fail("POST", path, 409, 2, reason="Conflict")
        for method in ("PATCH", "DELETE"):
            cluster.fail(method, "pods", 409, reason="Conflict")
        spec = under_test.spec(SUCCESS)
        assert (await run(executor, spec)).succeeded
        await executor.remove(spec.name, spec.directory)
    assert under_test.starts(spec) == 1
    assert cluster.pods == {}
    assert [one.times for one in cluster.faults] == [0] * 4


@in_loop
async def test_a_pod_is_not_taken_for_begun_while_its_secret_meets_another_write(
    under_test: KubernetesUnderTest,
) -> None:
    """P3: whether it can begin is known once the name of its Secret is taken, or was free."""
    spec = under_test.spec(SUCCESS)
    async with opened(under_test) as dying, opened(under_test) as executor:
        with under_test.cluster.holding("POST", "secrets") as late:
            start = asyncio.create_task(dying.start(spec))
            await asyncio.to_thread(late.met.wait)
            under_test.cluster.fail("POST", "secrets", 409, reason="Conflict")
            assert await executor.attach(spec.name, spec.directory) is None
        with pytest.raises(StartRefused):
            await start
    assert under_test.starts(spec) == 0


@in_loop
async def test_what_a_proxy_says_tells_nothing_of_an_attempt(under_test: KubernetesUnderTest) -> None:
    """P3: a 404 that is not the API server's does not mean that the pod is gone."""
    async with opened(under_test) as executor:
        spec = under_test.spec(SUCCESS)
        await executor.start(spec)
        under_test.cluster.fail("GET", spec.name, 404)
        with pytest.raises(Unsettled, match="404"):
            await executor.attach(spec.name, spec.directory)
        assert await executor.attach(spec.name, spec.directory) is not None


@in_loop
async def test_a_quota_that_is_not_counted_yet_is_waited_for(under_test: KubernetesUnderTest) -> None:
    refusals = iter(["status unknown for quota: team, resources: pods", "not yet ready to handle request"])
    under_test.cluster.forbids = lambda _pod: next(refusals, "")
    async with opened(under_test) as executor:
        assert (await run(executor, under_test.spec(SUCCESS))).succeeded


@in_loop
async def test_a_watch_goes_on_where_it_was_and_begins_anew_where_that_is_forgotten(
    under_test: KubernetesUnderTest,
) -> None:
    cluster = under_test.cluster
    async with opened(under_test) as executor:
        spec = under_test.spec(GATED)
        await executor.start(spec)
        waiting = asyncio.create_task(executor.wait(spec.name, spec.directory))
        await until_seen(executor, spec, b"before")
        looked = sum("limit=1" in path for _, path in cluster.asked)
        cluster.forgotten = 10**9
        await async_until(lambda: sum("limit=1" in path for _, path in cluster.asked) > looked)
        cluster.forgotten = 0
        await under_test.release(spec)
        assert (await asyncio.wait_for(waiting, 20)).succeeded


# ---- pods that wait, and how they end


@in_loop
async def test_a_pod_without_room_says_so_and_begins_when_there_is(under_test: KubernetesUnderTest) -> None:
    under_test.cluster.unschedulable = "0/1 nodes are available: 1 Insufficient cpu."
    async with opened(under_test) as executor:
        spec = under_test.spec(SUCCESS)
        started = await executor.start(spec)
        assert isinstance(executor, Queueing)
        why = f"pod default/{spec.name}: Unschedulable: 0/1 nodes are available: 1 Insufficient cpu."
        assert executor.waits_for(spec.name) == why
        assert await executor.attach(spec.name, spec.directory) == started
        under_test.cluster.unschedulable = ""
        assert (await executor.wait(spec.name, spec.directory)).succeeded
        assert executor.waits_for(spec.name) == ""


@in_loop
async def test_a_pod_that_its_node_refuses_uses_up_no_retry(
    under_test: KubernetesUnderTest, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Before its start is on record it is blocked, and tried again later; then it is lost work, which may have run."""
    monkeypatch.setattr(kubernetes, "UNREPORTED_S", 0.3)
    cluster, late = under_test.cluster, under_test.spec(SUCCESS)
    refusal = {"node": "n", "phase": "Failed", "reason": "OutOfcpu", "message": "Pod Node didn't have enough resource"}
    cluster.unschedulable = "no room"
    async with opened(under_test) as executor:
        await executor.start(late)
        cluster.node_works = False
        cluster.say(late.name, **refusal)
        assert (await executor.wait(late.name, late.directory)).reason == Reason.AGENT_LOST
        spec = under_test.spec(SUCCESS)
        start = asyncio.create_task(executor.start(spec))
        await async_until(lambda: cluster.find(spec.name) is not None)
        cluster.say(spec.name, **refusal)
        with pytest.raises(NoRoom, match=refusal["reason"]) as refused:
            await start
        assert refused.value.reason == Reason.BLOCKED


@in_loop
async def test_a_pod_that_is_stopped_before_it_began_never_does(under_test: KubernetesUnderTest) -> None:
    under_test.cluster.unschedulable = "no room"
    async with opened(under_test) as executor:
        spec = under_test.spec(SUCCESS)
        await executor.start(spec)
        await executor.stop(spec.name, spec.directory, 10)
        under_test.cluster.unschedulable = ""
        outcome = await executor.wait(spec.name, spec.directory)
        assert (outcome.exit_code, outcome.reason, outcome.started_at_ms) == (None, "executor_error", None)
    assert under_test.starts(spec) == 0


@in_loop
async def test_an_image_that_cannot_be_had_is_told_at_the_start(under_test: KubernetesUnderTest) -> None:
    async with opened(under_test) as executor:
        spec = replace(under_test.spec(SUCCESS), image="absent:1")
        with pytest.raises(ImageError, match=r"absent:1.*ErrImagePull"):
            await executor.start(spec)
        assert (await executor.wait(spec.name, spec.directory)).reason == "image"
    assert under_test.starts(spec) == 0


@in_loop
async def test_a_registry_that_throttles_is_given_time_and_not_for_ever(
    under_test: KubernetesUnderTest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kubernetes, "PULL_LOOK_S", 0.1)
    cluster, spec = under_test.cluster, under_test.spec(SUCCESS)
    cluster.node_works = False
    async with opened(under_test) as executor:
        start = asyncio.create_task(executor.start(spec))
        await async_until(lambda: cluster.find(spec.name) is not None)
        waiting = {"reason": "ErrImagePull", "message": "429 Too Many Requests"}
        cluster.say(spec.name, node="n", containerStatuses=[{"name": "task", "state": {"waiting": waiting}}])
        assert isinstance(executor, Queueing)
        await async_until(lambda: "429" in executor.waits_for(spec.name))
        assert "deletionTimestamp" not in (cluster.find(spec.name) or {})["metadata"]
        monkeypatch.setattr(kubernetes, "PULL_S", 0.0)
        await async_until(lambda: "deletionTimestamp" in (cluster.find(spec.name) or {})["metadata"])
        cluster.delete(spec.name, 0)
        with pytest.raises(ImageError, match="429"):
            await start


@in_loop
async def test_a_pod_that_others_delete_is_lost_work_and_its_last_words_are_kept(
    under_test: KubernetesUnderTest,
) -> None:
    """A node that is drained: how it ended is known, and it does not count as a failure of the task."""
    async with opened(under_test) as executor:
        spec = under_test.spec(Work("trap 'echo last words; exit 0' TERM\necho ready\nwhile :; do sleep 0.05; done"))
        await executor.start(spec)
        lines = asyncio.create_task(lines_of(executor, spec, follow=True))
        await until_seen(executor, spec, b"ready")
        under_test.cluster.delete(spec.name)
        outcome = await executor.wait(spec.name, spec.directory)
        assert (outcome.exit_code, outcome.reason) == (0, "agent_lost")
        assert [line.data for line in await lines] == [b"ready", b"last words"]


@in_loop
async def test_a_pod_is_deleted_when_that_was_first_asked_for(under_test: KubernetesUnderTest) -> None:
    """A node asks again when the work has ended, and the API server then forgets the first time."""
    cluster, spec = under_test.cluster, under_test.spec(SUCCESS)
    cluster.node_works = False
    async with opened(under_test) as executor:
        start = asyncio.create_task(executor.start(spec))
        await async_until(lambda: cluster.find(spec.name) is not None)
        cluster.say(
            spec.name, node="n", phase="Running", containerStatuses=[{"name": "task", "state": {"running": {}}}]
        )
        await start
        waiting = asyncio.create_task(executor.wait(spec.name, spec.directory))
        cluster.delete(spec.name)
        for _ in range(2):  # the second request shows that the response to the first was read
            asked = len(cluster.asked)
            cluster.say(spec.name)
            await async_until(partial(requests_for, cluster, spec.name, asked))
        pod = cluster.find(spec.name)
        assert pod is not None
        pod["metadata"] |= {"deletionTimestamp": now(60), "deletionGracePeriodSeconds": 0}
        end = {"exitCode": 143, "reason": "Error", "finishedAt": now(30)}
        cluster.say(spec.name, phase="Failed", containerStatuses=[{"name": "task", "state": {"terminated": end}}])
        assert (await waiting).reason == "agent_lost"


@in_loop
async def test_a_pod_that_is_gone_without_a_trace_has_ended(under_test: KubernetesUnderTest) -> None:
    async with opened(under_test) as executor:
        spec = under_test.spec(FOREVER)
        await executor.start(spec)
        under_test.cluster.strip(spec.name)
        outcome = await executor.wait(spec.name, spec.directory)
        assert (outcome.exit_code, outcome.reason) == (None, "executor_error")
        with pytest.raises(ExecutorError, match=spec.name):
            await lines_of(executor, spec)


@in_loop
async def test_work_on_a_silent_node_has_not_ended_before_the_node_is_given_up(
    under_test: KubernetesUnderTest, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P3: deleted, it may run on; only who removes the node, or deletes by force, says that it does not."""
    monkeypatch.setattr(kubernetes, "KILL_S", 0.1)
    monkeypatch.setattr(kubernetes, "UNREPORTED_S", 0.3)
    cluster, spec = under_test.cluster, under_test.spec(SUCCESS)
    cluster.node_works = False
    async with opened(under_test) as executor:
        start = asyncio.create_task(executor.start(spec))
        await async_until(lambda: cluster.find(spec.name) is not None)
        running = {"name": "task", "state": {"running": {}}}
        cluster.say(spec.name, node="n", phase="Running", containerStatuses=[running])
        started = await start
        with pytest.raises(StillRunning):
            await executor.stop(spec.name, spec.directory, 0)
        assert await adopted(executor, spec, started.facts) == started
        cluster.delete(spec.name, 0)
        outcome = await executor.wait(spec.name, spec.directory)
        assert (outcome.exit_code, outcome.reason) == (None, "agent_lost")


# ---- what a cluster's administrators forbid

TEMPLATE = Path(__file__).parents[3] / "deploy" / "kubernetes" / "pod-template.yaml"


@in_loop
async def test_with_the_template_pods_of_all_kinds_are_admitted_where_little_is(
    under_test: KubernetesUnderTest,
) -> None:
    """P3: a tombstone as well, else a lost agent's late request could begin work that was given up."""
    under_test.cluster.forbids = restricted
    plain, templated = under_test.executor(), create({**SETTINGS, "pod_template": str(TEMPLATE)})
    await asyncio.gather(plain.open(), templated.open())
    try:
        with pytest.raises(ExecutorError, match="PodSecurity"):
            await plain.start(under_test.spec(SUCCESS))
        spec = under_test.spec(SUCCESS)
        assert (await run(templated, spec)).succeeded
        assert await adopted(plain, under_test.spec(SUCCESS), None) is None
        under_test.cluster.node_works = False
        large = replace(under_test.spec(SUCCESS), files_url="http://a")
        (large.directory / "in" / "a:b").touch()
        start = asyncio.create_task(templated.start(large))
        await async_until(lambda: under_test.cluster.find(large.name) is not None)
        start.cancel()
    finally:
        await asyncio.gather(plain.close(), templated.close())


@in_loop
async def test_a_quota_that_is_used_up_is_waited_for_and_is_no_failure(under_test: KubernetesUnderTest) -> None:
    """P3: nor does an adoption say that nothing began, as long as it cannot keep it from beginning."""
    under_test.cluster.forbids = lambda _pod: "exceeded quota: team, requested: pods=1, used: pods=9, limited: pods=9"
    async with opened(under_test) as executor:
        with pytest.raises(NoRoom, match="team") as refused:
            await executor.start(under_test.spec(SUCCESS))
        assert refused.value.reason == Reason.BLOCKED
        with pytest.raises(Unsettled, match="team"):
            await adopted(executor, under_test.spec(SUCCESS), None)


@in_loop
async def test_a_tombstone_asks_for_what_a_limit_range_chooses(under_test: KubernetesUnderTest) -> None:
    def least(pod: dict[str, Any]) -> str:
        asked = pod["spec"]["containers"][0]["resources"].get("requests")
        return "minimum cpu usage per Container is 10m, but request is 0" if asked else ""

    under_test.cluster.forbids = least
    async with opened(under_test) as executor:
        spec = under_test.spec(SUCCESS)
        assert await adopted(executor, spec, None) is None
        assert under_test.cluster.find(spec.name) is not None


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("{", "pod.yaml"),
        ("[]", "pod.yaml"),
        ("spec: {containers: [{image: a}]}", "'name'"),
        ("speck: {}", "'speck'"),
    ],
)
def test_a_template_that_is_no_pod_is_refused_at_the_start(tmp_path: Path, text: str, named: str) -> None:
    (tmp_path / "pod.yaml").write_text(text)
    with pytest.raises(ExecutorError, match=named):
        create({**SETTINGS, "pod_template": str(tmp_path / "pod.yaml")})


# ---- what a pod is given, and what comes back


@in_loop
async def test_work_finds_its_files_and_environment_and_its_outputs_come_back(under_test: KubernetesUnderTest) -> None:
    printed = """printf '%s|' "$GREETING" "$("$JOB_DIR/in/sql/print" "$JOB_DIR/in/sql/a b.sql")" '$(GREETING) $$'"""
    script = printed + """\necho '{"rows": 7}' > "$JOB_DIR/out/outputs.json\""""
    async with opened(under_test) as executor:
        spec = under_test.spec(Work(script))
        greeting = 'it\'s "two" words\nand $HOME $(JOB_DIR) ünïcode'
        spec = replace(spec, environment={**spec.environment, "GREETING": greeting})
        (spec.directory / "in" / "sql").mkdir()
        (spec.directory / "in" / "sql" / "a b.sql").write_text("select 1")
        (spec.directory / "in" / "sql" / "print").write_text('#!/bin/sh\ncat "$1"')
        (spec.directory / "in" / "sql" / "print").chmod(0o755)
        outcome = await run(executor, spec)
        assert outcome.succeeded, outcome
        assert outcome.message == ""
        assert content(await lines_of(executor, spec), Stream.STDOUT).decode() == f"{greeting}|select 1|$(GREETING) $$|"
        assert (spec.directory / "out" / "outputs.json").read_text() == '{"rows": 7}\n'
        assert greeting not in str(under_test.cluster.find(spec.name))


@in_loop
async def test_outputs_that_kubernetes_cuts_off_are_refused_and_that_is_told(under_test: KubernetesUnderTest) -> None:
    async with opened(under_test) as executor:
        spec = under_test.spec(Work('head -c 5000 /dev/zero | tr "\\0" x > "$JOB_DIR/out/outputs.json"'))
        outcome = await run(executor, spec)
        assert outcome.succeeded
        assert ("4095" in outcome.message, "large_outputs" in outcome.message) == (True, True)
        assert not (spec.directory / "out" / "outputs.json").exists()


@in_loop
async def test_a_task_learns_the_room_for_outputs_that_added_containers_leave(under_test: KubernetesUnderTest) -> None:
    def add_mesh(pod: dict[str, Any]) -> str:
        pod["spec"]["containers"] += [{"name": f"mesh-{i}", "image": "mesh"} for i in range(3)]
        return ""

    under_test.cluster.forbids = add_mesh
    async with opened(under_test) as executor:
        spec = under_test.spec(Work('head -c $PRIME_VALUE_ROOM /dev/zero | tr "\\0" x > "$JOB_DIR/out/outputs.json"'))
        assert (await run(executor, spec)).succeeded
        assert (spec.directory / "out" / "outputs.json").read_text() == "x" * 3071


@pytest.mark.parametrize(("deleted", "reason"), [(False, "executor_error"), (True, "agent_lost")])
@in_loop
async def test_outputs_that_the_sidecar_does_not_return_fail_their_attempt_p13(
    under_test: KubernetesUnderTest, monkeypatch: pytest.MonkeyPatch, deleted: bool, reason: str
) -> None:
    """The served node runs no sidecar."""
    monkeypatch.setattr(kubernetes, "AGAIN_S", 0.001)
    cluster, spec = under_test.cluster, replace(under_test.spec(SUCCESS), pod=PodOptions(large_outputs=True))
    cluster.unschedulable = "no room"
    async with opened(under_test) as executor:
        await executor.start(spec)
        end = {"terminated": {"exitCode": 0, "finishedAt": now(-60)}}
        cluster.say(spec.name, node="n", phase="Succeeded", containerStatuses=[{"name": "task", "state": end}])
        if deleted:
            cluster.delete(spec.name)
        outcome = await executor.wait(spec.name, spec.directory)
        assert (outcome.exit_code, outcome.reason) == (0, reason)


@in_loop
async def test_a_job_chooses_among_the_namespaces_of_its_agent(under_test: KubernetesUnderTest) -> None:
    both = create({**SETTINGS, "namespaces": "default, other"})
    await both.open()
    try:
        spec = replace(under_test.spec(GATED), pod=OPTIONS)
        started = await both.start(spec)
        pod = under_test.cluster.find(spec.name)
        assert pod is not None
        assert started.facts["pod"] == f"other/{pod['metadata']['name']}"
        before = len(under_test.cluster.asked)
        assert await both.attach(spec.name, spec.directory) == started
        assert not [url for _method, url in under_test.cluster.asked[before:] if "default/pods/" in url]
        await both.stop(spec.name, spec.directory, 0)
        await both.remove(spec.name, spec.directory)
        assert under_test.cluster.pods == {}
        assert under_test.cluster.secrets == {}
        with pytest.raises(ExecutorError, match=r"'third'.* default, other"):
            await both.start(replace(spec, pod=PodOptions(namespace="third")))
        with pytest.raises(NoRoom):
            await both.start(replace(spec, pod=PodOptions(namespace="third"), confinement=Confinement("shop/pay")))
        with pytest.raises(ExecutorError, match="workspace"):
            await both.start(replace(spec, workspace=spec.directory))
    finally:
        await both.close()


@in_loop
async def test_a_deleted_namespace_stops_only_its_own_team_and_is_no_proof_of_absence_p3(
    under_test: KubernetesUnderTest, monkeypatch: pytest.MonkeyPatch
) -> None:
    send = kubernetes_client.KubernetesClient._send

    def without_role(client: Any, operation: str, method: str, path: str, *more: Any) -> Any:
        if "/namespaces/other" in path:
            client.denied = True
            raise Denied(f"{operation}: forbidden")
        return send(client, operation, method, path, *more)

    monkeypatch.setattr(kubernetes_client.KubernetesClient, "_send", without_role)
    both, only = create({**SETTINGS, "namespaces": "other, default"}), under_test.executor()
    pay, ads = (
        replace(under_test.spec(GATED), pod=PodOptions(namespace), confinement=Confinement("shop/team"))
        for namespace in ("default", "other")
    )
    try:
        await asyncio.gather(both.open(), only.open())
        assert both.engine_id != only.engine_id
        await both.start(pay)
        with pytest.raises(NoRoom, match="other"):
            await both.start(ads)
        assert (await both.refusal(), await both.list_names({})) == ("", {pay.name})
        with pytest.raises(Denied):
            await both.attach("started-before-a-restart", pay.directory)
        for spec in (pay, ads):
            await both.remove(spec.name, spec.directory)
        assert under_test.cluster.pods == {}
    finally:
        await asyncio.gather(both.close(), only.close())


@in_loop
async def test_an_executor_without_a_cluster_says_what_is_missing(
    under_test: KubernetesUnderTest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    absent = create({**SETTINGS, "namespaces": "absent"})
    with pytest.raises(EngineUnreachable, match="absent"):
        await absent.open()
    await absent.close()
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "none"))
    executor = under_test.executor()
    with pytest.raises(EngineUnreachable, match="KUBECONFIG"):
        await executor.open()
    await executor.close()


@pytest.mark.parametrize("way", ["proxy-url", "HTTP_PROXY", "NO_PROXY"])
@in_loop
async def test_the_api_server_is_reached_through_a_proxy(
    under_test: KubernetesUnderTest, monkeypatch: pytest.MonkeyPatch, way: str
) -> None:
    """By a name that only the proxy knows, which is the server itself; or past a proxy that is not there."""
    real, file = under_test.cluster.url, under_test.cluster.kubeconfig()
    told = {"proxy-url": f'http://kubernetes.invalid", proxy-url: "{real}', "HTTP_PROXY": "http://kubernetes.invalid"}
    file.write_text(file.read_text().replace(real, told.get(way, real)))
    if way != "proxy-url":
        monkeypatch.setenv("HTTP_PROXY", real if way == "HTTP_PROXY" else "http://127.0.0.1:9")
    if way == "NO_PROXY":
        monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    async with opened(under_test) as executor:
        spec = under_test.spec(Work("echo through"))
        assert (await run(executor, spec)).succeeded
        assert [line.data for line in await lines_of(executor, spec)] == [b"through"]


def test_a_setting_that_is_not_known_is_refused() -> None:
    with pytest.raises(ExecutorError, match="'namespace'"):
        create({"namespace": "default"})


@in_loop
async def test_a_pod_keeps_its_template_and_is_adopted_by_an_agent_without_it(
    under_test: KubernetesUnderTest, tmp_path: Path
) -> None:
    (tmp_path / "big.yaml").write_text("metadata: {labels: {size: big}}")
    offering = create({**SETTINGS, "pod_templates": json.dumps({"big": str(tmp_path / "big.yaml")})})
    first, second = (replace(under_test.spec(GATED), pod=PodOptions(template="big")) for _ in range(2))
    await offering.open()
    try:
        started = await offering.start(first)
    finally:
        await offering.close()
    async with opened(under_test) as other:
        assert await adopted(other, first, started.facts) == started == await other.start(first)
        await under_test.release(first)
        assert (await other.wait(first.name, first.directory)).succeeded
        with pytest.raises(NoRoom):
            await other.start(second)
    assert [pod["metadata"]["labels"]["size"] for pod in under_test.cluster.pods.values()] == ["big"]


# ---- rotated logs


@pytest.mark.parametrize("stalls", [False, True])
@in_loop
async def test_a_rotation_during_a_pause_leaves_a_mark_only_if_the_stream_was_interrupted(
    under_test: KubernetesUnderTest, monkeypatch: pytest.MonkeyPatch, stalls: bool
) -> None:
    monkeypatch.setattr(kubernetes_logs, "SILENT_S", 0.25)
    monkeypatch.setattr(kubernetes_logs, "LATE_S", 0.0 if stalls else 60.0)
    cluster, spec = under_test.cluster, under_test.spec(Work("echo a; read -r _ < $JOB_DIR/in/gate; echo b"))
    async with opened(under_test) as executor:
        await executor.start(spec)
        lines = executor.logs(spec.name, spec.directory, follow=True)
        first = await anext(lines)
        (ran,) = cluster.ran.values()
        ran.rotated, ran.stalled = 1, int(stalls)
        cluster.asked.clear()
        second = asyncio.ensure_future(anext(lines))
        await async_until(lambda: any("/log?" in path for _, path in cluster.asked))
        await under_test.release(spec)
        rest = [await second, *[line async for line in lines]]
    assert rest[:-1] == ([possible_gap(first.time_ns)] if stalls else [])
    assert (first.data, rest[-1].data) == (b"a", b"b")


# ---- many pods


@in_loop
async def test_a_pending_pod_is_read_only_when_it_changes_or_its_watch_fails(
    under_test: KubernetesUnderTest, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The renewals of the watch measure the time."""
    monkeypatch.setattr(kubernetes_watch, "LOOK_S", 0.01)
    monkeypatch.setattr(kubernetes_watch, "LASTS_S", 1)
    cluster, spec = under_test.cluster, under_test.spec(Work("echo begun"))
    cluster.unschedulable = "no room"
    async with opened(under_test) as executor:
        await executor.start(spec)
        cluster.asked.clear()
        ended = asyncio.gather(executor.wait(spec.name, spec.directory), lines_of(executor, spec, follow=True))
        await async_until(lambda: requests_for(cluster, "watch=1") >= 3)
        assert requests_for(cluster, spec.name) <= 6  # each of the two reads it once, and after two late events
        refused = cluster.fail("GET", "watch=1", 403, 10**6, "Forbidden")
        await asyncio.to_thread(refused.met.wait)
        cluster.unschedulable = ""
        outcome, lines = await ended
        assert (outcome.succeeded, [line.data for line in lines]) == (True, [b"begun"])


@in_loop
async def test_pods_without_a_stream_lose_no_line_when_they_end_or_are_stopped(
    under_test: KubernetesUnderTest, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another pod keeps the only stream. A node has no log of a deleted pod."""
    for name, value in {"STREAMS_MAX": 1, "READS_MAX": 1, "READ_S": 600.0}.items():
        monkeypatch.setattr(kubernetes_logs, name, value)
    cluster, work = under_test.cluster, Work(f"echo a\n{AT_GATE}echo b")
    holder, stopped, *ending = map(under_test.spec, (GATED, Work(f"{work.sh}; sleep 600"), work, work, work))
    async with opened(under_test) as executor:
        await asyncio.gather(*map(executor.start, (holder, stopped, *ending)))
        copies = []
        for spec in (holder, stopped, *ending):
            copies.append(asyncio.create_task(lines_of(executor, spec, follow=True)))
            await async_until(partial(requests_for, cluster, f"{spec.name}/log"))
        cluster.fail("GET", "/log", 429, 2, Retry_After="0")
        await asyncio.gather(*map(under_test.release, ending))
        assert [[line.data for line in await copy] for copy in copies[2:]] == [[b"a", b"b"]] * 3
        await under_test.release(stopped)
        ran = cluster.ran[(cluster.find(stopped.name) or {})["metadata"]["uid"]]
        await async_until(lambda: len(ran.log) == 2)
        with cluster.holding("DELETE", stopped.name) as held:
            stopping = asyncio.create_task(executor.stop(stopped.name, stopped.directory, 0))
            await asyncio.to_thread(held.met.wait)
            cluster.fail("GET", f"{stopped.name}/log", 400, 10, "BadRequest")
        await stopping
        *lines, mark = await copies[1]
        assert ([line.data for line in lines], mark.stream) == ([b"a", b"b"], Stream.STDERR)
        assert not copies[0].done()
        await under_test.release(holder)
        await copies[0]


@in_loop
async def test_refused_attempts_get_the_room_of_a_quota_in_their_order_and_cost_few_requests(
    under_test: KubernetesUnderTest, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("FULL_S", "START_S"):
        monkeypatch.setattr(kubernetes_quota, name, 600.0)
    cluster, first = under_test.cluster, under_test.spec(GATED)
    refused = [under_test.spec(SUCCESS) for _ in range(40)]
    cluster.limit_pods(1)
    async with opened(under_test) as executor:
        assert isinstance(executor, Rationed)
        await executor.start(first)
        cluster.asked.clear()
        for spec in refused:
            with pytest.raises(NoRoom, match=f"{spec.name}.*team"):
                await executor.start(spec)
        assert [method for method, _ in cluster.asked].count("POST") == 1
        waiting = asyncio.create_task(executor.next_with_room(lambda name: name != refused[0].name))
        await async_until(lambda: requests_for(cluster, "dryRun"))
        assert not waiting.done()
        await under_test.release(first)
        assert await waiting == refused[1].name
        waiting = asyncio.create_task(executor.next_with_room(lambda _name: True))
        await executor.start(under_test.spec(GATED))
        cluster.asked.clear()
        await async_until(lambda: requests_for(cluster, "dryRun"))
        assert not waiting.done()
        cluster.limit_pods(2)  # no pod shows this
        assert await waiting == refused[2].name


# ---- credentials


def provide_token(cluster: Cluster, file: Path, way: str) -> None:
    """Let the kubeconfig get its token from a file, directly or by a program that names no expiry."""
    version = "client.authentication.k8s.io/v1"
    answer = json.dumps({"apiVersion": version, "kind": "ExecCredential", "status": {"token": "%s"}})
    program = {"apiVersion": version, "command": "sh", "args": ["-ec", f"t=$(cat {file}); printf '{answer}' $t"]}
    config = yaml.safe_load(cluster.kubeconfig().read_text())
    config["users"][0]["user"] = {"tokenFile": str(file)} if way == "file" else {"exec": program}
    cluster.kubeconfig().write_text(yaml.safe_dump(config))
    file.write_text(cluster.token)


@pytest.mark.parametrize("way", ["file", "program"])
@in_loop
async def test_a_token_that_is_replaced_under_running_work_costs_nothing(
    under_test: KubernetesUnderTest, tmp_path: Path, way: str
) -> None:
    provide_token(under_test.cluster, tmp_path / "token", way)
    running, later = under_test.spec(GATED), under_test.spec(SUCCESS)
    async with opened(under_test) as executor:
        await executor.start(running)
        (tmp_path / "token").write_text("new")
        under_test.cluster.token = "new"
        assert (await run(executor, later)).succeeded
        await until_seen(executor, running, b"before")
        await under_test.release(running)
        assert (await executor.wait(running.name, running.directory)).succeeded
    assert [under_test.starts(spec) for spec in (running, later)] == [1, 1]


@in_loop
async def test_an_engine_that_refuses_gets_no_work_until_the_token_is_renewed(
    under_test: KubernetesUnderTest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The watch notices it on an idle agent. Meanwhile the program that provides tokens fails."""
    monkeypatch.setattr(kubernetes_client, "RENEW_S", 0.0)
    monkeypatch.setattr(kubernetes_watch, "LASTS_S", 1)
    monkeypatch.setattr(executor_registry, "PROBE_S", 0.05)
    provide_token(under_test.cluster, tmp_path / "token", "program")
    engines = executor_registry.Engines({"kubernetes": under_test.executor()})
    changes: asyncio.Queue[frozenset[str]] = asyncio.Queue()
    watch = asyncio.create_task(engines.watch(lambda: changes.put(engines.ready)))
    try:
        assert await changes.get() == {"kubernetes"}
        (tmp_path / "token").unlink()
        under_test.cluster.token = "new"
        assert (await changes.get(), engines.refusing) == (set(), {"kubernetes"})
        assert engines.refusal is not None
        (tmp_path / "token").write_text("new")
        assert (await changes.get(), engines.refusing) == ({"kubernetes"}, set())
    finally:
        watch.cancel()
        await engines.close()


@in_loop
async def test_a_renewal_never_leads_to_another_cluster(under_test: KubernetesUnderTest, tmp_path: Path) -> None:
    """P3: there a running pod would seem to be gone."""
    spec, other = under_test.spec(GATED), Cluster(tmp_path / "other")
    try:
        async with opened(under_test) as executor:
            await executor.start(spec)
            under_test.cluster.kubeconfig().write_text(other.kubeconfig().read_text())
            under_test.cluster.token = "new"
            with pytest.raises(Denied):
                await executor.attach(spec.name, spec.directory)
        assert other.asked == []
    finally:
        other.close()


# ---- rights


@in_loop
async def test_the_manifest_gives_the_rights_that_are_used_and_no_more(under_test: KubernetesUnderTest) -> None:
    async with opened(under_test) as executor:
        spec = under_test.spec(GATED)
        await executor.start(spec)
        await until_seen(executor, spec, b"before")
        await async_until(lambda: any("watch=1" in path for _, path in under_test.cluster.asked))
        await executor.stop(spec.name, spec.directory, 0)
        await executor.list_names({})
        await executor.remove(spec.name, spec.directory)
        assert await adopted(executor, spec, None) is None
    rules = next(yaml.safe_load_all(RIGHTS.read_text()))["rules"]
    given = {(resource, verb) for rule in rules for resource in rule["resources"] for verb in rule["verbs"]}
    assert given == {right(*one) for one in under_test.cluster.asked}
    checked = {(resource, verb) for resource, verbs in kubernetes_check.RIGHTS.items() for verb in verbs}
    assert given == {*checked, ("namespaces", "get")}
