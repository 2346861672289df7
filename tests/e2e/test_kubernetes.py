"""The Kubernetes executor on a real cluster: the contract's essentials, what only a node does, and a whole job."""

from __future__ import annotations

import asyncio
import base64
import json
import os
import secrets
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

import pytest
import urllib3
import yaml
from kubernetes import client, config, watch
from kubernetes.stream import stream

from agent.client.client import path
from executors import kubernetes
from executors.base import AttemptSpec, Resources, Stream
from executors.errors import NoRoom, StartRefused
from executors.kubernetes import KubernetesExecutor, create
from executors.pods.kubernetes_client import KubernetesClient
from executors.pods.kubernetes_manifest import NOTE_BYTES_MAX, object_name
from executors.pods.kubernetes_parse import ENDED_ANNOTATION
from tests.cli import terminal
from tests.e2e import python_jobs
from tests.e2e.agents import AgentProcess, submit_file
from tests.e2e.conftest import Start
from tests.e2e.large_outputs import check_api_and_outputs
from tests.e2e.watchers.containers import check_watcher
from tests.executors.contract import (
    FOREVER,
    MIB,
    SUCCESS,
    AdoptionContract,
    ExecutorContract,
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
from tests.executors.kubernetes_api import IMAGE, SETTINGS, Cluster
from tests.executors.pods.rules import RIGHTS
from tests.framework.effort import effort
from tests.framework.kubernetes_cluster import NoCluster, RunningCluster, load, real_cluster, without_cluster
from tests.framework.waiting import async_until, until
from tests.project.trees import lib

pytestmark = pytest.mark.docker
TEMPLATE = RIGHTS.with_name("pod-template.yaml")
GATE = 'mkfifo "$JOB_DIR/in/gate"\n'
POLITE = Work("trap 'echo last words; exit 0' TERM\necho ready\nwhile :; do sleep 0.05; done")
JOB = """
version: 2
name: {name}
owner: tests
behavior: {{retry: {{count: 0}}}}
metadata: {{resource: {{request: {{cpu: "{cpu}"}}}}, kubernetes: {{run_as_user: 1000, pod_template: "{template}"}}}}
files: [lib]
task:
  name: container
  executor: kubernetes
  config:
    IMAGE: busybox:1.36
    PASSWORD: "{{{{ .secret.PASSWORD }}}}"
    COMMAND: |
      test -z "{template}" || grep -q 'team="data"' /about/labels || exit
      wc -c < "$JOB_DIR/in/large"
      cat "$JOB_DIR/in/query.sql"
      printf '%16380s%s\\n' '' "$PASSWORD"
      "$JOB_DIR/in/lib/tool" || exit
      test "$PASSWORD" = "open sesame" && grep -q sesame "$JOB_DIR/in/.secret"
      echo '{{"rows": 7}}' > "$JOB_DIR/out/outputs.json"
"""
NAMED_TEMPLATE = """
metadata: {labels: {team: data}}
spec:
  volumes: [{name: about, downwardAPI: {items: [{path: labels, fieldRef: {fieldPath: metadata.labels}}]}}]
  containers: [{name: task, volumeMounts: [{name: about, mountPath: /about}]}]
"""
LONG_NAME = f"größe 日本/{'long' * 30}.sql"
FILES = {"tool": f'#!/bin/sh\ncat "$JOB_DIR/in/lib/{LONG_NAME}"\n', LONG_NAME: "{{ ref('orders') }}\n"}


class RealCluster:
    """A cluster, and attempts below a temporary directory."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self.api = client.CoreV1Api()
        self._begin = self.api.list_namespaced_pod("default").metadata.resource_version
        self.specs: list[AttemptSpec] = []

    def executor(self) -> KubernetesExecutor:
        return create(SETTINGS)

    def spec(self, work: Work) -> AttemptSpec:
        name = f"prime-test-{secrets.token_hex(6)}"
        spec = shell_spec(self._root, name, Work(GATE + work.sh, work.mock), "/data")
        self.specs.append(replace(spec, image=IMAGE, pull="never"))
        return self.specs[-1]

    def starts(self, spec: AttemptSpec) -> int:
        """From all that was said of the pod since the test began: nothing of it is left where one could look.

        Not from the node's events, of which it sends five a second: some come after the end.
        """
        about = f"metadata.name={object_name(spec.name)}"
        asked = {"resource_version": self._begin, "field_selector": about, "timeout_seconds": 1}
        said = [one["object"].status for one in watch.Watch().stream(self.api.list_namespaced_pod, "default", **asked)]
        told = [one for status in said for one in status.container_statuses or () if one.container_id]
        return len({one.container_id for one in told if one.state.running or one.state.terminated})

    def ended_by_agent(self, name: str) -> str:
        """Why an agent has had the pod ended."""
        notes = self.api.read_namespaced_pod(object_name(name), "default").metadata.annotations
        return str(notes.get(ENDED_ANNOTATION, ""))

    async def release(self, spec: AttemptSpec) -> None:
        command = ["sh", "-c", "echo go > /data/in/gate"]
        where = (self.api.connect_get_namespaced_pod_exec, object_name(spec.name), "default")

        def run() -> None:
            asked = stream(*where, command=command, stdout=True, stderr=True, _preload_content=False)
            asked.run_forever(timeout=2)  # a container that has ended meanwhile does not close it
            asked.sock.shutdown()

        await asyncio.to_thread(run)

    @contextmanager
    def urgent_pod(self, requests: Resources) -> Iterator[None]:
        """A pod for which others make room."""
        container = {"name": "task", "image": IMAGE, "command": ["sleep", "1000"]}
        container["resources"] = {"requests": {"memory": str(requests.memory_bytes)}}
        spec = {"priorityClassName": "system-cluster-critical", "containers": [container]}
        pod = self.api.create_namespaced_pod("default", {"metadata": {"generateName": "urgent-"}, "spec": spec})
        try:
            yield
        finally:
            self.api.delete_namespaced_pod(pod.metadata.name, "default", grace_period_seconds=0)

    def end(self) -> None:
        """Remove what is left at once: a node may take a minute to say that what never began has ended."""
        api = KubernetesClient("", timeout_s=30, connections=1)
        for spec in self.specs:
            pod = api.pod("default", object_name(spec.name))
            if pod is not None:
                api.remove_pod(pod)
        api.close()


@pytest.fixture(scope="module")
def cluster() -> Iterator[RunningCluster]:
    """A cluster, which KUBECONFIG names. Skips without one; fails where CI=true."""
    with ExitStack() as stack:
        try:
            found = stack.enter_context(real_cluster())
        except NoCluster as reason:
            without_cluster(reason)
        os.environ["KUBECONFIG"] = str(found.kubeconfig)
        stack.callback(os.environ.pop, "KUBECONFIG")
        config.load_kube_config(str(found.kubeconfig))
        yield found


@pytest.fixture
def under_test(tmp_path: Path, cluster: RunningCluster) -> Iterator[RealCluster]:
    real = RealCluster(tmp_path)
    yield real
    real.end()


@pytest.fixture
def restricted(cluster: RunningCluster) -> Iterator[str]:
    """A namespace that admits what the policy `restricted` of the Pod Security Standards allows."""
    api = client.CoreV1Api()
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    name: str = api.create_namespace({"metadata": {"generateName": "restricted-", "labels": labels}}).metadata.name
    yield name
    api.delete_namespace(name)
    for pod in api.list_namespaced_pod(name).items:
        api.patch_namespaced_pod(pod.metadata.name, name, {"metadata": {"finalizers": None}})


class TestEssentials:
    """Of the contract, which the served API is asked of as a whole."""

    test_again = ExecutorContract.test_an_agent_started_again_finds_its_running_work
    test_missing = ExecutorContract.test_a_command_that_does_not_exist_is_the_executors_error
    test_refused = ExecutorContract.test_a_start_after_its_not_after_is_refused_for_ever
    test_adopted = AdoptionContract.test_another_agent_goes_on_with_work_that_runs
    test_never = AdoptionContract.test_what_another_agent_did_not_find_never_starts


@in_loop
async def test_what_a_node_says_has_its_reason(under_test: RealCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """One after the other these would take a minute."""
    monkeypatch.setattr(kubernetes, "PULL_S", 0.0)
    hungry = Work("x=$(head -c 200000000 /dev/zero | tr '\\0' x); echo ${#x}")
    async with opened(under_test) as executor:
        oom = replace(under_test.spec(hungry), resources=Resources(memory_bytes=32 * MIB))
        failed = replace(under_test.spec(Work("echo out; echo err >&2; exit 3")), masked_note="n" * NOTE_BYTES_MAX)
        absent = replace(under_test.spec(SUCCESS), image="localhost:9/absent:1", pull="missing")
        invalid = replace(under_test.spec(SUCCESS), image="In Valid")
        full = replace(under_test.spec(SUCCESS), requests=Resources(cpu_cores=1000))
        starts = [asyncio.create_task(executor.start(spec)) for spec in (absent, invalid, full)]
        one, two = await asyncio.gather(run(executor, oom), run(executor, failed))
        assert one.reason == "oom"
        assert (two.exit_code, two.reason) == (3, "exit_code")
        assert {line.data for line in await lines_of(executor, failed)} == {b"out", b"err"}
        assert isinstance(executor, KubernetesExecutor)
        found = await executor.adopt(failed.name, failed.directory, None)
        assert found is not None
        assert found.masked_note == failed.masked_note
        await async_until(lambda: all("cannot be used" in under_test.ended_by_agent(s.name) for s in (absent, invalid)))
        await async_until(lambda: "Insufficient cpu" in executor.waits_for(full.name))
        await executor.stop(full.name, full.directory, 0)
        assert (await executor.wait(full.name, full.directory)).exit_code is None
        for start in starts:
            start.cancel()
        await asyncio.gather(*starts, return_exceptions=True)
    assert [under_test.starts(spec) for spec in (failed, absent, invalid, full)] == [1, 0, 0, 0]


@in_loop
async def test_a_node_that_has_no_room_after_all_uses_up_no_retry(under_test: RealCluster, tmp_path: Path) -> None:
    """The pod is given to it past the scheduler, which knows better."""
    (node,) = under_test.api.list_node().items
    (tmp_path / "pod.yaml").write_text(f"spec: {{nodeName: {node.metadata.name}}}")
    executor = create({**SETTINGS, "pod_template": str(tmp_path / "pod.yaml")})
    await executor.open()
    try:
        with pytest.raises(NoRoom, match="OutOfcpu"):
            await executor.start(replace(under_test.spec(SUCCESS), requests=Resources(cpu_cores=1000)))
    finally:
        await executor.close()


@in_loop
async def test_work_finds_what_it_is_given_and_its_outputs_come_back(under_test: RealCluster) -> None:
    script = """printf '%s|' "$GREETING" "$(cat /data/in/sql/a.sql)" '$(GREETING) $$'; ls /data/in /data/in/sql
    echo '{"rows": 7}' > /data/out/outputs.json; touch /airflow/xcom/a; ls /data/out"""
    async with opened(under_test) as executor:
        greeting = 'it\'s "two" words\nand $HOME ünïcode'
        spec = replace(under_test.spec(Work(script)), environment={"JOB_DIR": "/data", "GREETING": greeting})
        (spec.directory / "in" / "sql").mkdir()
        (spec.directory / "in" / "sql" / "a.sql").write_text("select 1")
        outcome = await run(executor, spec)
        assert outcome.succeeded, outcome
        output = content(await lines_of(executor, spec), Stream.STDOUT).decode()
        assert output.startswith(f"{greeting}|select 1|$(GREETING) $$|")
        assert output.split("|")[-1].split() == [
            *("/data/in:", "gate", "sql", "/data/in/sql:", "a.sql"),
            *("a", "evidence", "outputs.json"),
        ]
        assert json.loads((spec.directory / "out" / "outputs.json").read_text()) == {"rows": 7}


@in_loop
async def test_what_was_stopped_or_deleted_has_ended_and_its_last_lines_are_kept(under_test: RealCluster) -> None:
    async with opened(under_test) as executor:
        deleted, stopped = under_test.spec(POLITE), under_test.spec(FOREVER)
        started = await asyncio.gather(executor.start(deleted), executor.start(stopped))
        lines = asyncio.create_task(lines_of(executor, deleted, follow=True))
        await until_seen(executor, deleted, b"ready")
        await asyncio.to_thread(under_test.api.delete_namespaced_pod, object_name(deleted.name), "default")
        await executor.stop(stopped.name, stopped.directory, 0)
        assert (await executor.wait(stopped.name, stopped.directory)).reason == "exit_code"
        assert (await executor.wait(deleted.name, deleted.directory)).reason == "agent_lost"
        assert [line.data for line in await lines][:2] == [b"ready", b"last words"]
        assert await adopted(executor, deleted, started[0].facts) == started[0]


@in_loop
async def test_what_was_evicted_or_preempted_counts_as_lost_also_if_it_ended_well(under_test: RealCluster) -> None:
    """Evicted as from a drained node; preempted by a pod of a higher priority."""
    (node,) = under_test.api.list_node().items
    most = Resources(memory_bytes=int(node.status.allocatable["memory"].removesuffix("Ki")) * 1024 * 2 // 3)
    evicted, preempted = under_test.spec(POLITE), replace(under_test.spec(POLITE), requests=most)
    async with opened(under_test) as executor:
        await asyncio.gather(executor.start(evicted), executor.start(preempted))
        await asyncio.gather(*(until_seen(executor, one, b"ready") for one in (evicted, preempted)))
        name = object_name(evicted.name)
        eviction = {"metadata": {"name": name}}
        await asyncio.to_thread(under_test.api.create_namespaced_pod_eviction, name, "default", eviction)
        with under_test.urgent_pod(most):
            outcomes = [await executor.wait(one.name, one.directory) for one in (evicted, preempted)]
    assert [(one.exit_code, one.reason) for one in outcomes] == [(0, "agent_lost"), (0, "agent_lost")]


@in_loop
async def test_an_attempt_ends_with_its_task_while_a_native_sidecar_runs(
    under_test: RealCluster, tmp_path: Path
) -> None:
    sidecar = {"name": "mesh", "image": IMAGE, "command": ["sleep", "1000"], "restartPolicy": "Always"}
    (tmp_path / "pod.yaml").write_text(yaml.safe_dump({"spec": {"initContainers": [sidecar]}}))
    executor = create({**SETTINGS, "pod_template": str(tmp_path / "pod.yaml")})
    await executor.open()
    try:
        assert (await run(executor, under_test.spec(Work("exit 3")))).exit_code == 3
    finally:
        await executor.close()


@in_loop
async def test_a_start_can_be_barred_in_a_restricted_namespace(under_test: RealCluster, restricted: str) -> None:
    """P3: the pod that takes the attempt's name is admitted."""
    executor = create({**SETTINGS, "namespaces": restricted, "pod_template": str(TEMPLATE)})
    await executor.open()
    try:
        spec = under_test.spec(SUCCESS)
        assert await executor.adopt(spec.name, spec.directory, None) is None
        with pytest.raises(StartRefused):
            await executor.start(spec)
    finally:
        await executor.close()


def test_non_root_agents_are_admitted_in_a_restricted_namespace(restricted: str) -> None:
    agent = yaml.safe_load(RIGHTS.with_name("statefulset.yaml").read_text())["spec"]["template"]
    (component,) = yaml.safe_load((RIGHTS.parent / "non-root/kustomization.yaml").read_text())["patches"]
    patch = yaml.safe_load(component["patch"])["spec"]["template"]["spec"]
    agent["spec"]["securityContext"] |= patch["securityContext"]
    (container,), (changes,) = agent["spec"]["containers"], patch["containers"]
    container["securityContext"]["capabilities"] |= changes["securityContext"]["capabilities"]
    agent["spec"]["serviceAccountName"] = "default"
    agent["spec"]["volumes"].append({"name": "data", "emptyDir": {}})
    pod = {"metadata": {"name": "agent"}, "spec": agent["spec"]}
    client.CoreV1Api().create_namespaced_pod(restricted, pod, dry_run="All")


def warnings_of_check(folder: Path, namespace: str, **variables: str) -> list[str]:
    variables |= {"PRIME_DATA_DIR": str(folder / "data"), "PRIME_EXECUTORS": "kubernetes"}
    variables |= {"PRIME_CONFIG": "", "PRIME_KUBERNETES_NAMESPACE": namespace}
    found = terminal.prime("config", "check", "--timeout", "1h", "-o", "json", env=variables).json()
    assert found["errors"] == []
    return [one["message"] for one in found["warnings"] if one["area"] == "engines"]


def test_config_check_finds_pods_that_are_not_admitted_and_missing_permissions(
    cluster: RunningCluster, restricted: str, tmp_path: Path
) -> None:
    api, rbac = client.CoreV1Api(), client.RbacAuthorizationV1Api()
    until(lambda: api.list_namespaced_service_account(restricted).items)
    (refused,) = warnings_of_check(tmp_path, restricted)
    assert "PodSecurity" in refused
    (tmp_path / "typo.yaml").write_text("spec: {nodeSelektor: {disk: ssd}}")
    (typo,) = warnings_of_check(
        tmp_path,
        restricted,
        PRIME_KUBERNETES_POD_TEMPLATE=str(TEMPLATE),
        PRIME_KUBERNETES_POD_TEMPLATES=f"fast={tmp_path}/typo.yaml",
    )
    assert ("fast" in typo, "nodeSelektor" in typo, api.list_namespaced_pod(restricted).items) == (True, True, [])

    role, binding = yaml.safe_load_all(RIGHTS.read_text())
    role["rules"] = [rule for rule in role["rules"] if rule["resources"] != ["pods/log"]]
    binding["subjects"] = [{"kind": "ServiceAccount", "name": "default", "namespace": restricted}]
    rbac.create_namespaced_role(restricted, role)
    rbac.create_namespaced_role_binding(restricted, binding)
    token = api.create_namespaced_service_account_token("default", restricted, {"spec": {"audiences": []}}).status.token
    kubeconfig = yaml.safe_load(cluster.kubeconfig.read_text())
    for user in kubeconfig["users"]:
        user["user"] = {"token": token}
    (tmp_path / "kubeconfig").write_text(yaml.safe_dump(kubeconfig))
    limited = {"KUBECONFIG": str(tmp_path / "kubeconfig"), "PRIME_KUBERNETES_POD_TEMPLATE": str(TEMPLATE)}
    # The server reads its rules a moment later.
    until(lambda: ["to get pods/log in" in one for one in warnings_of_check(tmp_path, restricted, **limited)] == [True])


def test_the_manifest_gives_what_is_needed_and_no_secret(cluster: RunningCluster) -> None:
    """P8: asked of the API server itself."""
    role, binding = yaml.safe_load_all(RIGHTS.read_text())
    rbac, reviews = client.RbacAuthorizationV1Api(), client.AuthorizationV1Api()
    rbac.create_namespaced_role("default", role)
    rbac.create_namespaced_role_binding("default", binding)

    def may(verb: str, resource: str, namespace: str = "default") -> bool:
        asked = {"verb": verb, "resource": resource, "namespace": namespace}
        if resource == "namespaces":
            asked["name"] = namespace
        spec = {"user": "system:serviceaccount:prime:prime", "resourceAttributes": asked}
        return bool(reviews.create_subject_access_review({"spec": spec}).status.allowed)

    try:
        until_s = time.monotonic() + 30
        while not may("create", "pods"):  # the server reads its rules a moment later
            assert time.monotonic() < until_s
        assert may("get", "namespaces")
        assert may("create", "secrets")
        assert not may("get", "secrets")
        assert not may("list", "secrets")
        assert not may("create", "pods", "kube-system")
    finally:
        rbac.delete_namespaced_role_binding(binding["metadata"]["name"], "default")
        rbac.delete_namespaced_role(role["metadata"]["name"], "default")


def explained(agent: AgentProcess, run_id: str) -> str:
    why: str = agent.client().get(path("runs", run_id, "explain"))["explanations"][0]["why"]
    return why


def until_explained(agent: AgentProcess, run_id: str, words: str) -> None:
    until_s = time.monotonic() + 60
    while words not in (why := explained(agent, run_id)):
        assert time.monotonic() < until_s, why
        time.sleep(0.1)


def apply(agent: AgentProcess, name: str, *, cpu: str = "10m", large: int = 3, template: str = "") -> None:
    """A job with a secret, a template, files, and an asset of so many bytes."""
    agent.client().put(path("projects", "p"), {})
    agent.client().put(path("projects", "p", "secrets", "PASSWORD"), {"value": "open sesame"})
    texts = {"large": "x" * large, "query.sql": "select '{{ .DSTART | Date }}'"}
    assets = {name: base64.b64encode(text.encode()).decode() for name, text in texts.items()}
    spec = {
        "path": f"{name}/job.yaml",
        "yaml": JOB.format(name=name, cpu=cpu, template=template),
        "assets": assets,
        **lib(FILES),
    }
    agent.client().post(path("projects", "p", "namespaces", "n", "jobs"), {"specs": [spec]})


def check(agent: AgentProcess, run_id: str, large: int) -> None:
    ended = agent.wait_final(run_id)
    assert ended["state"] == "success", (ended["instances"], agent.output(run_id, "container"))
    assert agent.output(run_id, "container").startswith(f"{large}\nselect '20".encode())
    assert agent.output(run_id, "container").endswith(FILES[LONG_NAME].encode())
    assert b" " * 16380 + b"***\n" in agent.output(run_id, "container")
    (outputs,) = agent.client().get(path("runs", run_id, "outputs"))["outputs"]
    assert outputs["outputs"] == {"rows": 7}


def test_a_job_runs_as_a_restricted_pod_with_assets_that_its_agent_hands_over(
    start_agent: Start, cluster: RunningCluster, restricted: str, tmp_path: Path
) -> None:
    """Assets and files that a Secret holds, and more than that; a named template; a job that there is no room for.

    The policy sends the pods to the second namespace of the agent.
    """
    (tmp_path / "about.yaml").write_text(NAMED_TEMPLATE)
    where = ("--kubernetes-namespace", f"default,{restricted}", "--kubernetes-callback-host", cluster.callback_host)
    options = ("--executors", "kubernetes", "--pull", "never", "--kubernetes-pod-template", str(TEMPLATE), *where)
    agent = start_agent(
        "a", *options, "--kubernetes-pod-templates", f"about={tmp_path}/about.yaml", KUBECONFIG=str(cluster.kubeconfig)
    )
    policy = {"executors": ["kubernetes"], "kubernetes": {"namespace": restricted, "pod_templates": ["about"]}}
    sent = {"path": "access.yaml", "yaml": json.dumps({"namespaces": {"p/n": policy}})}
    agent.token = agent.client().post(path("tokens"), {"name": "root", "role": "admin"})["token"]  # a policy needs one
    agent.client().put(path("access", "file"), sent)
    apply(agent, "huge", cpu="1000")
    apply(agent, "small", large=3_000_000)
    apply(agent, "mounted", template="about")
    huge, small, mounted = agent.submit("huge"), agent.submit("small"), agent.submit("mounted")
    check(agent, mounted, 3)
    check(agent, small, 3_000_000)
    check_api_and_outputs(agent, "kubernetes")
    until_explained(agent, huge, "Insufficient cpu")
    assert f"pod {restricted}/" in explained(agent, huge)
    agent.client().post(path("runs", huge, "cancel"), {})
    assert agent.wait_final(huge)["state"] == "cancelled"


@pytest.mark.skipif("PRIME_TEST_KUBECONFIG" in os.environ, reason="the image can be loaded into an own cluster only")
def test_python_runs_with_its_files_and_packages_as_a_restricted_pod(
    start_agent: Start, cluster: RunningCluster, restricted: str, tmp_path: Path
) -> None:
    with python_jobs.save_image(tmp_path / "image.tar").open("rb") as image:
        load(cluster.kubeconfig.parent, image)
    where = ("--kubernetes-namespace", restricted, "--kubernetes-callback-host", cluster.callback_host)
    options = ("--executors", "kubernetes", "--pull", "never", "--kubernetes-pod-template", str(TEMPLATE), *where)
    agent = start_agent("a", *options, KUBECONFIG=str(cluster.kubeconfig))
    python_jobs.check_run(agent, tmp_path / "project", "kubernetes")
    if effort(short=False, long=True):
        check_watcher(agent, tmp_path, "kubernetes")


@pytest.mark.system
@pytest.mark.skipif("PRIME_TEST_KUBECONFIG" in os.environ, reason="the image can be loaded into an own cluster only")
def test_frames_pass_between_functions_in_pods(
    start_agent: Start, cluster: RunningCluster, restricted: str, tmp_path: Path
) -> None:
    with python_jobs.save_frame_image(tmp_path).open("rb") as image:
        load(cluster.kubeconfig.parent, image)
    where = ("--kubernetes-namespace", restricted, "--kubernetes-callback-host", cluster.callback_host)
    options = ("--executors", "kubernetes", "--pull", "never", "--kubernetes-pod-template", str(TEMPLATE), *where)
    agent = start_agent("a", *options, KUBECONFIG=str(cluster.kubeconfig))
    python_jobs.check_frames(agent, tmp_path / "project", "kubernetes")


def fetched(url: str) -> tuple[int, bytes]:
    """Status and body of the response, as a pod or a probe gets them."""
    response = urllib3.request("GET", url, retries=False)
    return response.status, response.data


def test_a_pod_is_found_again_by_an_agent_that_was_killed_while_it_waited(start_agent: Start, tmp_path: Path) -> None:
    """P3, P11: on a served API, with callbacks over IPv6, and a token that is refused for a while."""
    cluster = Cluster(tmp_path / "node")
    try:
        cluster.unschedulable = "0/1 nodes are available"
        options = ("--executors", "kubernetes", "--kubernetes-callback-host", "::1")
        agent = start_agent("a", *options, KUBECONFIG=str(cluster.kubeconfig()))
        apply(agent, "small")
        run_id = agent.submit("small")
        until_explained(agent, run_id, ": Unschedulable: 0/1 nodes are available")
        (secret,) = cluster.secrets.values()
        (url,) = (text for text in map(base64.b64decode, secret["data"].values()) if text.startswith(b"http://[::1]:"))
        assert b"query.sql" in fetched(f"{url.decode()}/files")[1]
        agent.client().put(path("projects", "p", "secrets", "PASSWORD"), {"value": "another value"})
        agent.kill()
        agent.start()
        until_explained(agent, run_id, "Unschedulable")
        cluster.token = "renewed"
        until(lambda: fetched(f"{agent.url}/readyz")[0] == 503, timeout_s=60, every_s=0.5)
        assert b"kubernetes" in fetched(f"{agent.url}/readyz")[1]
        cluster.kubeconfig()
        cluster.unschedulable = ""
        check(agent, run_id, 3)
        (pod,) = cluster.pods.values()
        assert pod["metadata"]["labels"]["io.prime.job"] == "small"
        agent.stop()  # while the server is there: it removes what has ended
    finally:
        cluster.close()


def test_items_beyond_a_quota_start_when_others_end(start_agent: Start, tmp_path: Path) -> None:
    """On a served API. Without the room being noticed, each round would wait for a minute or more."""
    cluster = Cluster(tmp_path / "node")
    try:
        cluster.limit_pods(2)
        cluster.unschedulable = "0/1 nodes are available"
        agent = start_agent("a", "--executors", "kubernetes", KUBECONFIG=str(cluster.kubeconfig()))
        task = {"name": "container", "executor": "kubernetes", "config": {"IMAGE": IMAGE, "COMMAND": "true"}}
        job = {"version": 3, "name": "six", "owner": "tests", "task": {**task, "for_each": {"values": list("abcdef")}}}
        agent.client().put(path("projects", "p"), {})
        run_id = submit_file(agent, json.dumps(job))
        until(lambda: [one["reason"] for one in agent.run(run_id)["instances"]].count("blocked") == 4)
        cluster.unschedulable = ""
        assert (agent.wait_final(run_id)["state"], len(cluster.ran)) == ("success", 6)
        agent.stop()
    finally:
        cluster.close()
