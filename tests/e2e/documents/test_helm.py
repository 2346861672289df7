"""`make helm`: installs the chart as docs/kubernetes.md says on a real Kubernetes, and upgrades it. It needs root.

Functions and a DAG run as pods meanwhile, in a namespace with the level `restricted`. Another cluster loses all its
volumes, and is restored from its backups and recovered as the page says. A third is converted from 0.30.0.
"""

from __future__ import annotations

import hashlib
import io
import json
import os
import re
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import yaml

from agent import __version__
from prime import Client
from tests.e2e import python_jobs
from tests.e2e.dags.dag_project import VERSIONS, DagProject
from tests.e2e.documents.kubernetes import fill_image
from tests.e2e.documents.reader import Shell, document, follow, section
from tests.e2e.ports import free_ports
from tests.framework.kubernetes_cluster import load
from tests.framework.network_policies import Pod, open_ports
from tests.framework.s3 import S3
from tests.framework.waiting import until
from tests.plugins.attempts import write
from tests.plugins.real_packages import CACHE
from tests.releases.installations import unpack_earlier

ROOT = Path(__file__).parents[3]
PAGE = document("docs/kubernetes.md")
IMAGE, AIRFLOW_IMAGE = "registry.example.com/prime", "prime-test-airflow:1"
NODE_PORT, TASK_PORT, ROWS, PATIENCE_S = 30910, 9102, 400_000, 300
SETTINGS = """\
version: 1
project: {name: p}
namespaces:
  - {name: functions, job: {path: jobs}}
  - {name: dags, airflow: {dags: dags, requirements: requirements.txt}}
"""
FUNCTIONS = f"""\
import os
import time

import prime

TASK = {{"executor": "kubernetes", "config": {{"IMAGE": "{python_jobs.FRAME_IMAGE}", "INSTALL": "false"}}}}


def frame():
    import pandas

    client = prime.Client()
    print("waiting", flush=True)
    while not os.path.exists("/tmp/go"):
        client.request("runs/" + os.environ["PRIME_RUN_ID"])
        time.sleep(1)
    client.request("runs/" + os.environ["PRIME_RUN_ID"])
    return pandas.DataFrame({{"id": range({ROWS})}})


@prime.job(steps=[frame], task=TASK, api=True)
def total(frame):
    return int(frame["id"].sum()), os.getuid(), os.path.isdir("/scratch")
"""
DAGS = """\
import os
import time
from datetime import datetime

from airflow.sdk import DAG, Asset, task

ORDERS = Asset("s3://lake/orders")

with DAG("producer", schedule=None):

    @task(outlets=[ORDERS])
    def load():
        print("waiting", flush=True)
        while not os.path.exists("/tmp/go"):
            time.sleep(0.2)
        return "x" * 100_000

    @task
    def count(text):
        print("counted", len(text))

    count(load())

with DAG("consumer", schedule=[ORDERS], start_date=datetime(2020, 1, 1)):

    @task
    def read():
        print("read as", os.getuid())

    read()
"""
KEYS = (
    "/etc/prime/cluster.key",
    "/etc/prime/bootstrap.token",
    "/var/lib/prime/agent/secret.key",
    "/var/run/secrets/kubernetes.io/serviceaccount/token",
)
SCRATCH = {"name": "task", "volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}]}
VALUES = {
    "image": {"repository": IMAGE, "tag": "next"},
    "agents": {"slots": 3},
    "podTemplate": {"spec": {"volumes": [{"name": "scratch", "emptyDir": {}}], "containers": [SCRATCH]}},
    "ephemeral": {"enabled": True, "resources": {"requests": {"cpu": "100m"}}},
    "ingress": {"enabled": True, "host": "prime.example.com", "controllerNamespace": "traefik"},
}

pytestmark = [pytest.mark.walk, pytest.mark.timeout(1800)]


def write_image(archive: Path, tags: list[str], source: Path = ROOT) -> None:
    """Write an image of a release's prime as `docker save` would, without needing Docker. source: its files."""
    last = (source / "Dockerfile").read_text().rpartition("\nFROM ")[2]
    lines = dict(re.findall(r"(?m)^(ENV|USER|ENTRYPOINT|CMD) (.*)", last))
    layer = archive.with_name("layer.tar")
    with tarfile.open(layer, "w", dereference=True) as files:
        fill_image(files, "s3fs", source=source)
    digest = hashlib.sha256(layer.read_bytes()).hexdigest()
    config = {
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine],
        "os": "linux",
        "config": {
            "Env": lines["ENV"].replace("$PATH", "/usr/bin").split(),
            "User": lines.get("USER", ""),
            "Entrypoint": json.loads(lines["ENTRYPOINT"]),
            "Cmd": json.loads(lines["CMD"]),
        },
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [f"{IMAGE}:{tag}" for tag in tags], "Layers": [layer.name]}]
    with tarfile.open(archive, "w") as image:
        image.add(layer, layer.name)
        for name, content in (("config.json", config), ("manifest.json", manifest)):
            data, entry = json.dumps(content).encode(), tarfile.TarInfo(name)
            entry.size = len(data)
            image.addfile(entry, io.BytesIO(data))


def write_project(root: Path) -> list[Path]:
    """Write the project and the images of its tasks, and return the files of the images."""
    airflow = DagProject(root / "airflow", None, max(VERSIONS), [])
    files = {
        "optimus.yaml": SETTINGS,
        "jobs/jobs.py": FUNCTIONS,
        "dags/orders.py": DAGS,
        "dags/this.yaml": json.dumps({"task": {"executor": "kubernetes", "config": {"IMAGE": AIRFLOW_IMAGE}}}),
        "requirements.txt": (airflow.root / "requirements.txt").read_text(),
    }
    write(root / "project", files)
    with_airflow = python_jobs.save_image(root / "airflow.tar", AIRFLOW_IMAGE, airflow.python().parents[1])
    return [with_airflow, python_jobs.save_frame_image(root)]


def load_image(cluster: Path, file: Path) -> None:
    with file.open("rb") as image:
        load(cluster, image)
    file.unlink()


@dataclass
class Admin:
    """An administrator with a terminal, beside a record of the cluster's pods and of their connections."""

    terminal: Shell
    folder: Path
    url: str

    def typed(self, command: str) -> str:
        code, printed = self.terminal.run(command)
        assert code == 0, printed
        return printed

    def prime(self, words: str) -> Any:
        return json.loads(self.typed(f"prime {words} -o json 2>/dev/null"))

    @property
    def client(self) -> Client:
        return Client("p", self.url, token=(self.folder / "bootstrap.token").read_text())

    def log(self, run: str) -> str:
        return self.terminal.run(f"prime run logs {run}")[1]

    def attempts(self, run: str) -> list[Any]:
        instances = self.client.request(f"runs/{run}")["run"]["instances"]
        return [attempt for one in instances for attempt in one["attempts"]]

    def let_go(self, run: str) -> None:
        pod = f"$(kubectl -n jobs get pods -l io.prime.run={run} -o name)"
        self.typed(f"kubectl -n jobs exec {pod} -c task -- sh -c ': > /tmp/go'")

    def succeeds(self, run: str) -> None:
        """Wait for the success of a run, each of whose tasks must have run once."""
        self.terminal.run(f"timeout {PATIENCE_S} prime run wait {run}")
        ended = {(one["number"], one["state"]) for one in self.attempts(run)}
        state = self.client.request(f"runs/{run}")["run"]["state"]
        assert (state, ended) == ("success", {(1, "success")}), self.typed(f"prime run show {run}") + self.log(run)

    def policies(self) -> list[Any]:
        manifests = yaml.safe_load_all(self.typed("helm get manifest prime -n prime"))
        return [one for one in manifests if one and one["kind"] == "NetworkPolicy"]

    def connections(self) -> list[tuple[Pod, Pod, int]]:
        """Return the connections between pods so far. Those to a service are there with the pod that it has chosen."""
        pods = {}
        for line in (self.folder / "pods").read_text().splitlines():
            address, namespace, labels = line.split("|")
            pods[address] = Pod(namespace, json.loads(labels))
        lines = (line.split() for line in (self.folder / "connections").read_text().splitlines()[1:])
        return [(pods[one], pods[other], int(port)) for one, other, port in lines if {one, other} <= pods.keys()]


@pytest.fixture
def admin(cluster: Path, tmp_path: Path) -> Iterator[Admin]:
    (tmp_path / "deploy").symlink_to(ROOT / "deploy")
    write_image(tmp_path / "prime.tar", [__version__, "next"])
    load_image(cluster, tmp_path / "prime.tar")
    url = f"http://{(cluster / 'host').read_text().strip().removesuffix('.1')}.2:{NODE_PORT}"
    environment = os.environ | {
        "PATH": f"{Path(sys.executable).parent}:{cluster}:{os.environ['PATH']}",
        "KUBECONFIG": str(cluster / "kubeconfig"),
        "PRIME_PYTHON_CACHE": str(CACHE),
    }
    node = f"--net=/proc/{(cluster / 'pid').read_text().strip()}/ns/net"
    fields = "jsonpath={.status.podIP}|{.metadata.namespace}|{.metadata.labels}{'\\n'}"
    records = {
        "pods": ["kubectl", "get", "pods", "--all-namespaces", "--watch", "-o", fields],
        "connections": ["nsenter", node, sys.executable, "-I", str(Path(__file__).with_name("connections.py"))],
    }
    with ExitStack() as stack:
        for name, command in records.items():
            output = stack.enter_context((tmp_path / name).open("wb"))
            stack.callback(stack.enter_context(subprocess.Popen(command, stdout=output, env=environment)).terminate)
        until((tmp_path / "connections").read_text, "connections are recorded")
        found = Admin(stack.enter_context(closing(Shell(tmp_path, environment))), tmp_path, url)
        found.typed(f'helm() {{ "{ROOT}/scripts/helm" "$@"; }}')
        yield found
        print(found.terminal.run("kubectl get pods -A -o wide; kubectl -n prime logs prime-0 --tail 50")[1])  # noqa: T201


def install(admin: Admin, restricted: str, page: str = PAGE) -> None:
    """Follow the page, and connect through a port of the node. restricted: the namespaces with that level."""
    last = "$ kubectl create namespace prime\n"
    label = f"$ kubectl label namespace {restricted} pod-security.kubernetes.io/enforce=restricted\n"
    follow(section(page, "Install with Helm").replace(last, last + label), admin.terminal)
    admin.typed(f"kubectl -n prime create service nodeport outside --tcp 9100 --node-port {NODE_PORT}")
    admin.typed("kubectl -n prime set selector service outside app.kubernetes.io/name=prime")
    admin.typed(f"export PRIME_HOST={admin.url} PRIME_TOKEN_FILE=$PWD/bootstrap.token")
    until(lambda: admin.terminal.run("prime cluster status")[0] == 0, "the port of the node is open")


def run_script(admin: Admin, script: str, options: str = "--wait") -> str:
    """Start a local task, and return its run."""
    task = {"name": "shell", "executor": "process", "config": {"SCRIPT": script}}
    (admin.folder / "job").write_text(json.dumps({"version": 3, "name": "probe", "owner": "tests", "task": task}))
    return admin.prime(f"job run -f job {options}")["run"]["id"]


def readable_keys(admin: Admin) -> list[str]:
    """Return the agent's keys and tokens that a local task can read. It must run as user 10001, and have a home."""
    admin.typed(f"kubectl -n prime exec prime-0 -- cat {' '.join(KEYS)} > /dev/null")
    tries = "".join(f"if cat {key} > /dev/null 2>&1; then echo read {key}; fi\n" for key in KEYS)
    log = admin.log(run_script(admin, f"{tries}: > ~/writable\ncat /proc/self/status"))
    assert re.search(r"Uid:\s+10001\b.*CapEff:\s+0{16}", log, re.DOTALL), log
    return re.findall(r"read (/\S+)", log)


def test_an_earlier_release_keeps_its_user_until_it_is_converted(admin: Admin, cluster: Path) -> None:
    earlier = admin.folder / "earlier"
    earlier.mkdir()
    unpack_earlier(earlier, also=("Dockerfile", "deploy/helm"))
    version = yaml.safe_load((earlier / "deploy/helm/prime/Chart.yaml").read_text())["appVersion"]
    write_image(admin.folder / "earlier.tar", [version], earlier)
    load_image(cluster, admin.folder / "earlier.tar")
    install(admin, "jobs", PAGE.replace("helm install prime deploy/", "helm install prime earlier/deploy/"))
    for number in range(3):
        admin.typed(f"kubectl -n prime exec prime-{number} -- sh -c 'echo from-before > /var/lib/prime/note'")

    (admin.folder / "my-values.yaml").write_text(json.dumps({"image": {"repository": IMAGE}}))
    follow(section(document("docs/upgrading.md"), "On Kubernetes"), admin.terminal)
    assert readable_keys(admin) == list(KEYS)
    assert admin.prime("problems")["counts"]["exposed_keys"] == 3
    admin.typed("prime cluster leases --ttl 20")
    running = run_script(admin, f"echo began; while test -r {KEYS[0]}; do sleep 1; done; cat ~/note", "")
    until(lambda: "began" in admin.log(running), "the task runs", PATIENCE_S, every_s=2)

    follow(section(PAGE, "Users"), admin.terminal)
    admin.typed(f"timeout {PATIENCE_S} prime run wait {running}")
    assert "from-before" in admin.log(running)
    assert readable_keys(admin) == []
    until(lambda: admin.prime("problems")["counts"]["exposed_keys"] == 0, "all agents are converted", every_s=2)
    assert (
        "runAsNonRoot"
        not in admin.typed(
            "helm upgrade prime deploy/helm/prime -n prime --values my-values.yaml --dry-run=server"
        ).partition("kind: StatefulSet")[2]
    )


def test_pods_of_functions_and_dags_go_on_through_an_upgrade_and_an_adoption(admin: Admin, cluster: Path) -> None:
    for file in write_project(admin.folder):
        load_image(cluster, file)
    install(admin, "jobs prime")
    admin.typed("(cd project && prime job apply)")
    assert {tuple(agent["executors"]) for agent in admin.prime("cluster status")["agents"]} == {("kubernetes",)}
    first, second, last = sorted(admin.prime("cluster status")["agents"], key=lambda one: one["address"])
    for one in (first, second):  # the last agent is the one that a StatefulSet can take away
        admin.typed(f"prime cluster drain {one['id']}")
    kept, adopted, dag = runs = [admin.client.run(job) for job in ("total", "total", "producer")]
    until(lambda: all("waiting" in admin.log(run) for run in runs), "the tasks wait", PATIENCE_S, every_s=3)
    for one in (first, second):
        admin.typed(f"prime cluster drain {one['id']} --off")
    policies, connections = admin.policies(), admin.connections()
    assert [one for one in connections if one[2] not in open_ports(policies, *one[:2])] == []

    (admin.folder / "my-values.yaml").write_text(json.dumps(VALUES))
    follow(section(document("docs/upgrading.md"), "On Kubernetes"), admin.terminal)
    images = admin.typed("kubectl -n prime get pods -o 'jsonpath={.items[*].spec.containers[0].image}'")
    assert images.split() == [f"{IMAGE}:next"] * 4
    assert sorted(agent["slots"] for agent in admin.prime("cluster status")["agents"]) == [3, 3, 3, 4]
    for run in (kept, dag):
        admin.let_go(run)
    for run in (kept, dag):
        admin.succeeds(run)
    written = (sum(range(ROWS)), 61000, True)
    assert admin.client.value(kept) == written
    assert "counted 100000" in admin.log(dag)
    (consumer,) = until(lambda: admin.client.request("runs?job=consumer")["runs"], "the asset starts its DAG")
    admin.succeeds(consumer["id"])
    assert "read as 61000" in admin.log(consumer["id"])

    admin.typed("kubectl -n prime scale statefulset prime --replicas 2")
    admin.typed("kubectl -n prime wait --for=delete pod/prime-2 --timeout 90s")
    admin.let_go(adopted)  # it sends its frame while it has no agent
    declare = f"prime cluster declare-lost {last['id']} --assume-stopped"
    until(lambda: admin.terminal.run(declare)[0] == 0, "the agent is lost", every_s=5)
    admin.succeeds(adopted)
    assert admin.client.value(adopted) == written
    assert last["id"] not in {one["agent"] for one in admin.attempts(adopted)}

    policies, connections = admin.policies(), admin.connections()
    assert [one for one in connections if one[2] not in open_ports(policies, *one[:2])] == []
    kinds = {(client.namespace, server.namespace, port) for client, server, port in connections}
    assert kinds - {("prime", "prime", TASK_PORT)} == {("jobs", "prime", TASK_PORT), ("prime", "prime", 9101)}


# -- the bad day -------------------------------------------------------------------------------------------------------

CURSOR = """\
version: 3
name: cursor
owner: tests
state: {last: 0}
task:
  name: shell
  executor: process
  config:
    SCRIPT: echo "after {{ .state.last }}"; test "{{ .secret.KEPT }}" = before-the-loss
"""


@pytest.fixture
def store(cluster: Path, tmp_path: Path) -> Iterator[S3]:
    """An object store outside the cluster, at this machine's end of the node's network."""
    host = (cluster / "host").read_text().strip()
    server = S3(free_ports(1)[0], tmp_path / "s3.log", bucket="bucket", host=host)
    try:
        server.start()
        yield server
    finally:
        server.stop()


def follow_notes(admin: Admin) -> None:
    """Type the commands of the chart's notes, with a free port in place of 9100."""
    (port,) = free_ports(1)
    rollout, forward, status = re.findall(r"(?m)^  (.*)$", admin.typed("helm get notes prime -n prime"))
    admin.typed(rollout)
    admin.typed(f"{forward.replace(' 9100', f' {port}:9100')} > forwarded 2>&1 & forwarder=$!")
    until(lambda: "Forwarding" in admin.terminal.run("cat forwarded")[1], "the port is forwarded")
    assert "generation" in admin.typed(status.replace(":9100", f":{port}"))
    admin.typed("kill $forwarder")


def wait_for_generation(admin: Admin, generation: int) -> None:
    """Wait until three voters are in a generation of the cluster."""

    def is_whole() -> bool:
        code, printed = admin.terminal.run("prime cluster status -o json 2>/dev/null")
        status = json.loads(printed) if code == 0 else {"agents": [], "generation": None}
        roles = sorted(one["role"] for one in status["agents"])
        return (status["generation"], roles) == (generation, ["follower", "follower", "leader"])

    until(is_whole, f"generation {generation} has three voters", PATIENCE_S, every_s=3)


def test_a_cluster_that_loses_all_volumes_is_restored_then_recovered_and_gets_tls(admin: Admin, store: S3) -> None:
    install(admin, "jobs")
    assert readable_keys(admin) == []
    admin.typed("prime token new alice --role admin --out alice.token && export PRIME_TOKEN_FILE=$PWD/alice.token")
    follow_notes(admin)
    files = {"optimus.yaml": "version: 1\nproject: {name: p}\nnamespaces: [{name: n, job: {path: jobs}}]\n"}
    write(admin.folder / "project", files | {"jobs/cursor/job.yaml": CURSOR})
    admin.typed("prime cluster leases --ttl 20")  # tasks wait for this time after a restore
    admin.typed("(cd project && prime job apply) && printf before-the-loss | prime secret set KEPT --project p")
    admin.typed("""prime job state cursor --project p --set '{"last": 7}' --reason moved""")
    before = admin.prime("job run cursor --project p --wait")["run"]["id"]
    cluster_id = admin.prime("cluster status")["cluster"]

    (admin.folder / "backup.env").write_text("".join(f"{name}={text}\n" for name, text in store.environment.items()))
    follow(section(PAGE, "Backups"), admin.terminal)
    until(lambda: store.files().glob("bucket/prime/**/*.snapshot"), "a backup is in the store", PATIENCE_S, every_s=2)

    admin.typed("kubectl -n prime delete pvc --all --wait=false")
    follow(section(PAGE, "Stop the agents"), admin.terminal)
    for number in range(3):
        admin.typed(f"kubectl -n prime exec prime-{number} -- sh -c 'test ! -e /var/lib/prime/agent'")
    for part in ("Restore a backup", "Start the agents"):
        follow(section(PAGE, part), admin.terminal)
    wait_for_generation(admin, 2)
    assert admin.prime("cluster status")["cluster"] == cluster_id
    assert admin.prime(f"run show {before}")["run"]["state"] == "success"
    after = admin.prime("job run cursor --project p --wait")["run"]["id"]
    assert "after 7" in admin.log(after)

    admin.typed("kubectl -n prime delete pvc data-prime-0 data-prime-2 --wait=false")
    for part in ("Stop the agents", "Recover from a volume", "Start the agents"):
        follow(section(PAGE, part), admin.terminal)
    wait_for_generation(admin, 3)
    assert admin.prime(f"run show {after}")["run"]["state"] == "success"

    (values,) = re.findall(r"(?ms)^```yaml\n(.*?)^```$", section(PAGE, "TLS"))
    (admin.folder / "tls.yaml").write_text(values)
    certificate = "-newkey rsa:2048 -nodes -subj /CN=prime -addext subjectAltName=DNS:localhost"
    admin.typed(f"openssl req -x509 {certificate} -keyout tls.key -out tls.crt && export PRIME_CA=$PWD/tls.crt")
    admin.typed("kubectl -n prime create secret tls prime-tls --cert tls.crt --key tls.key")
    admin.typed("helm upgrade prime deploy/helm/prime -n prime --reuse-values --values tls.yaml --wait")
    follow_notes(admin)
