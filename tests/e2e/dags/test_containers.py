"""DAGs in containers of Docker and Kubernetes, from an image that has Airflow and no installer."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import pytest

from agent.client.client import path
from tests.e2e import python_jobs
from tests.e2e.agents import AgentProcess
from tests.e2e.conftest import Start
from tests.e2e.dags.dag_project import OPTIONS, VERSIONS, DagProject, long
from tests.e2e.dags.home_project import SECRET_FILES, as_seen, check_shared_home, returned, share_home
from tests.e2e.dags.kept_project import keep_files, seen_by
from tests.e2e.dags.mounted_project import check_mounted_runs, mount_files
from tests.executors.pods.rules import RIGHTS
from tests.framework.kubernetes_cluster import NoCluster, load, own_cluster, without_cluster

pytestmark = [pytest.mark.timeout(1800), pytest.mark.docker, long]
IMAGE: Final = "prime-test-airflow:1"
USER: Final = 50000  # as in Airflow's own image. It has no name and no home here
VOLUME: Final = """
kind: PersistentVolume
apiVersion: v1
metadata: {name: keep}
spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteMany], hostPath: {path: /var/tmp}}
---
kind: PersistentVolumeClaim
apiVersion: v1
metadata: {name: keep}
spec: {volumeName: keep, storageClassName: "", accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
"""
KEEPING: Final = """
spec:
  volumes: [{name: keep, persistentVolumeClaim: {claimName: keep}}]
  containers: [{name: task, volumeMounts: [{name: keep, mountPath: /prime/keep, subPath: NAME}]}]
"""


@pytest.fixture
def cluster() -> Iterator[Path]:
    with ExitStack() as stack:
        try:
            directory = stack.enter_context(own_cluster())
        except NoCluster as reason:
            without_cluster(reason)
        yield directory


def project_for(executor: str, agent: AgentProcess, root: Path, version: str) -> DagProject:
    """Apply the project with an executor, and write its image to `image.tar`."""
    project = DagProject(root, agent, version, ["basics.py", "contained.py", "kept.py"])
    settings = json.loads((project.root / "optimus.yaml").read_text())
    settings["project"]["variables"]["marks"] = "/tmp"
    (project.root / "optimus.yaml").write_text(json.dumps(settings))
    basics = project.root / "dags/basics.py"  # its trigger does not see what the container before it has marked
    basics.write_text(basics.read_text().replace('awaited="remote.submitted"', 'awaited="."'))
    (project.root / "dags/this.yaml").write_text(f'task: {{executor: {executor}, config: {{IMAGE: "{IMAGE}"}}}}\n')
    project.apply()
    python_jobs.save_image(root / "image.tar", IMAGE, project.python().parents[1], str(USER))
    return project


def check_runs(project: DagProject) -> None:
    contained = project.start("contained")
    assert project.result(contained) == ("success", {"success": "large read"}), project.logs(contained)
    (read,) = project.agent.client().get(path("runs", contained, "outputs"), instance="read")["outputs"]
    assert read["outputs"]["return_value"] == [100_004, "xrows", "lake.example.com", USER]
    basics = project.start("basics", unit="kg")
    states = {"success": "choose invert.0 join left remote sizes", "failed": "invert.1", "skipped": "right"}
    assert project.result(basics) == ("failed", {**states, "upstream_failed": "strict"}), project.logs(basics)
    instances = {one["name"]: one for one in project.agent.run(basics)["instances"]}
    assert (len(instances["invert.1"]["attempts"]), instances["dag-callbacks"]["state"]) == (2, "success")
    assert project.log(basics, "sizes")[0] == "counting in kg for production"
    assert project.log(basics, "invert.1")[-1] == "ZeroDivisionError: division by zero"


def check_kept_files(project: DagProject) -> None:
    project.prime("job", "apply")
    for count in (1, 2):
        assert seen_by(project, project.start("kept")) == ["cwd file home " * count, "1" + "+" * count]


def check_own_image(project: DagProject, executor: str, metadata: str = "") -> None:
    (project.root / "this.yaml").write_text(f"task: {{executor: {executor}}}\n{metadata}")
    mount_files(project, image=IMAGE, requirements="").prime("job", "apply")
    check_mounted_runs(project)


def test_airflow_2_runs_in_docker(start_agent: Start, docker_host: str, tmp_path: Path) -> None:
    agent = start_agent("a", "--executors", "docker", "--pull", "never", *OPTIONS, DOCKER_HOST=docker_host)
    project = project_for("docker", agent, tmp_path, min(VERSIONS))
    docker = ["docker", "--host", docker_host, "image"]
    subprocess.run([*docker, "load", "--input", tmp_path / "image.tar"], check=True)
    try:
        check_runs(project)
        check_kept_files(keep_files(project))
        check_own_image(project, "docker")
        share_home(project, image=IMAGE, requirements="").prime("job", "apply")
        check_shared_home(project)
    finally:
        subprocess.run([*docker, "rm", "--force", IMAGE], check=False)


def test_airflow_3_runs_in_restricted_pods(cluster: Path, start_agent: Start, tmp_path: Path) -> None:
    pods = ("--kubernetes-pod-template", str(RIGHTS.with_name("pod-template.yaml")))
    pods += ("--kubernetes-callback-host", (cluster / "host").read_text().strip())
    for name in ("first", "empty"):
        (tmp_path / name).write_text(KEEPING.replace("NAME", name))
    pods += ("--kubernetes-pod-templates", f"first={tmp_path / 'first'},empty={tmp_path / 'empty'}")
    options = ("--executors", "kubernetes", "--pull", "never", *pods, *OPTIONS)
    agent = start_agent("a", *options, KUBECONFIG=str(cluster / "kubeconfig"))
    project = project_for("kubernetes", agent, tmp_path, max(VERSIONS))
    with (tmp_path / "image.tar").open("rb") as image:
        load(cluster, image)
    check_runs(project)
    asking = project.start("asking")
    assert project.question(asking, "ask")["text"] == "***" + "?" * 9000
    project.decide(asking, "ask", "Approve")
    assert project.result(asking)[0] == "success"

    assert "/prime/keep" in keep_files(project).prime("job", "apply", code=None)
    kubectl = [cluster / "kubectl", "--kubeconfig", cluster / "kubeconfig", "apply", "--filename", "-"]
    subprocess.run(kubectl, input=VOLUME, text=True, check=True)
    defaults = project.root / "dags/this.yaml"
    defaults.write_text(defaults.read_text() + "metadata: {kubernetes: {pod_template: first}}\n")
    check_kept_files(project)
    defaults.write_text(defaults.read_text().replace("first", "empty"))
    project.prime("job", "apply")
    assert project.result(project.start("kept"))[1]["failed"] == "write"
    project.prime("cluster", "move-keep", "moved/sales", "--pods")
    assert seen_by(project, project.start("kept")) == ["cwd file home ", "1+"]
    check_own_image(project, "kubernetes", "metadata: {kubernetes: {pod_template: empty}}\n")
    share_home(project, image=IMAGE, requirements="", workspace=False, shared_home=False).prime("job", "apply")
    assert returned(project, project.start("keys"), "keys") == as_seen(SECRET_FILES)
