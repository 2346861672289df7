"""The first run of a new project's CI file, from an empty runner to tasks in the image that it has built.

prime comes from a git server on this machine. The only steps that do nothing are `docker login`, `push` and `logout`.
"""

from __future__ import annotations

import functools
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Final

import pytest
import yaml

from agent.cli.project.init_jobs import job_files
from agent.client.client import path
from agent.plugins.programs.uv_settings import with_pip_settings
from tests.e2e.agents import AgentProcess
from tests.e2e.cluster import wait_final
from tests.e2e.conftest import Start
from tests.e2e.dags.dag_project import VERSIONS, long
from tests.executors.pods.rules import RIGHTS
from tests.framework.built_images import BASE, copy_source, make_base
from tests.framework.ci_server import FILES, run_scripts, scripts_of
from tests.framework.kubernetes_cluster import NoCluster, load, own_cluster, without_cluster
from tests.plugins.attempts import write
from tests.plugins.real_packages import CACHE

pytestmark = [pytest.mark.timeout(1800), pytest.mark.docker, long]
UV: Final = Path(sys.executable).with_name("uv")
SERVER: Final = {  # the variables of both CI servers
    **dict.fromkeys(("PRIME_PLAN_TOKEN", "PRIME_DEPLOY_TOKEN", "token", "CI_REGISTRY_PASSWORD"), ""),
    **dict.fromkeys(("CI_COMMIT_BRANCH", "CI_DEFAULT_BRANCH"), "main"),
    "GITHUB_REPOSITORY": "Team/Shop",
    "GITHUB_SHA": "1a",
    "CI_REGISTRY_IMAGE": "shop.test/a",
    "CI_COMMIT_SHA": "1a",
}
DOCKER: Final = """\
#!/bin/sh
case $1 in
  login | logout) ;;
  push) {docker} image inspect "$2" > /dev/null && echo "$2" > {pushed} ;;
  build) shift; exec {docker} build --network host --build-arg BASE={base} "$@" ;;
  run) shift; exec {docker} run --network host --read-only --tmpfs /tmp:exec "$@" ;;
  *) exec {docker} "$@" ;;
esac
"""
FUNCTION: Final = """\
# /// script
# dependencies = ["six=={six}"]
# ///
import os, sys, prime, six

@prime.job(name="function", task={{"executor": "{executor}"}})
def function():
    return {{"six": six.__version__, "built": sys.prefix.startswith("/opt/prime-built"), "user": os.getuid()}}
"""
DAG: Final = """\
import sys
from airflow.sdk import DAG, task

with DAG("orders", schedule=None):
    task(lambda: sys.prefix, task_id="where")()
"""
QUERY: Final = """\
version: 3
name: query
owner: me
task: {name: sql, config: {URL: "{{ .secret.URL }}", QUERY: select 1}}
"""


def call(*words: str | Path, folder: Path | None = None, env: dict[str, str] | None = None) -> str:
    return subprocess.check_output(words, cwd=folder, env=env or with_pip_settings(os.environ), text=True)


@pytest.fixture(scope="module")
def laptop(tmp_path_factory: pytest.TempPathFactory, docker_host: str) -> Iterator[Path]:
    """The command `prime`, installed from a clone whose URL has a password."""
    root = tmp_path_factory.mktemp("laptop")
    source = copy_source(root / "source")
    for words in ("init", "add .", "-c user.name=me -c user.email=me@example.com commit -m 1", "gc"):
        call("git", *words.split(), folder=source)
    make_base(docker_host)
    with ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(SimpleHTTPRequestHandler, directory=source)) as server:
        Thread(target=server.serve_forever).start()
        try:
            call("git", "clone", f"http://me:s3cret@127.0.0.1:{server.server_port}/.git", root / "clone")
            call(UV, "venv", "--python", sys.executable, root / "venv")
            call(UV, "pip", "install", "--python", root / "venv", root / "clone")
            yield root / "venv/bin/prime"
        finally:
            server.shutdown()


def first_run(ci: str, root: Path, agent: AgentProcess, docker_host: str) -> dict[str, str]:
    """Run all jobs of a CI file on a runner that has only Python and Docker. Return the runner's variables."""
    assert not [file for file in root.rglob("*") if file.is_file() and b"s3cret" in file.read_bytes()]
    runner = root.with_name("runner")
    call(sys.executable, "-m", "venv", runner)
    write(
        runner, {"bin/docker": DOCKER.format(base=BASE, docker=shutil.which("docker"), pushed=root.with_name("pushed"))}
    )
    (runner / "bin/docker").chmod(0o755)
    machine = {**os.environ, "PATH": f"{runner}/bin:{os.defpath}", "DOCKER_HOST": docker_host}
    machine |= {"PRIME_PYTHON_CACHE": str(CACHE), "PYTHONPATH": ""}
    variables = SERVER | {"PRIME_HOST": agent.url}
    for job in ("test", *["build-image"] * (ci == "gitlab"), "plan", "deploy"):
        scripts = scripts_of(root / FILES[ci], job, variables)
        is_installed = job in ("plan", "deploy")
        assert run_scripts(scripts[is_installed:], root, machine) == 0, job
        (root / "plan.md").unlink(missing_ok=True)
    pushed = root.with_name("pushed").read_text().strip()
    assert agent.client().get(["projects", "shop"])["variables"]["PRIME_TASK_IMAGE"] == pushed
    return machine | {"PRIME_TASK_IMAGE": pushed}


def run(agent: AgentProcess, job: str, instance: str) -> dict[str, object]:
    """Run a job, which must succeed and install nothing. Return the outputs of an instance."""
    client = agent.client()
    run_id = client.post(path("projects", "shop", "jobs", job, "runs"), {})["run"]["id"]
    state, log = wait_final(client, run_id, 300)["state"], agent.output(run_id, instance).decode()
    assert (state, "warning: " in log, "Installed" in log) == ("success", False, False), (log, agent.run(run_id))
    return client.get(path("runs", run_id, "outputs"), instance=instance)["outputs"][0]["outputs"]


def test_gitlab_builds_the_image_of_containers(
    laptop: Path, start_agent: Start, docker_host: str, tmp_path: Path
) -> None:
    agent = start_agent("a", "--executors", "docker,process", "--pull", "never", DOCKER_HOST=docker_host)
    call(laptop, "init", root := tmp_path / "shop", "--ci", "gitlab", "--image")
    write(root, {"jobs/jobs.py": FUNCTION.format(six="1.17.0", executor="docker")})
    machine = first_run("gitlab", root, agent, docker_host)
    assert run(agent, "function", "python") == {"six": "1.17.0", "built": True, "user": 10001}

    write(root, {"environments.yaml": f"dev: {{variables: {{prime_task_image: '{machine['PRIME_TASK_IMAGE']}'}}}}"})
    for six, built in (("1.17.0", "true"), ("1.16.0", "false")):  # with a read-only root file system
        write(root, {"jobs/jobs.py": FUNCTION.format(six=six, executor="docker")})
        output = call("sh", "-c", "prime job exec function 2>&1", folder=root, env=machine).replace(" ", "")
        assert f'"six":"{six}"' in output
        assert (f'"built":{built}' in output, "warning:" in output) == (True, built == "false"), output


def test_github_builds_the_image_of_restricted_pods(
    laptop: Path, start_agent: Start, docker_host: str, tmp_path: Path
) -> None:
    root, pods = tmp_path / "shop", "task: {executor: kubernetes}"
    write(root, {"dags/orders.py": DAG, "requirements.txt": f"apache-airflow=={max(VERSIONS)}", "Dockerfile": ""})
    write(
        root / "jobs/dbt", {name: text for name, text in job_files("dbt", "shop", "me").items() if "test" not in name}
    )
    write(root, {"jobs/jobs.py": FUNCTION.format(six="1.17.0", executor="kubernetes"), "jobs/query/job.yaml": QUERY})
    write(root, {"dags/this.yaml": pods, "jobs/this.yaml": pods})
    call(laptop, "init", root, "--image")
    settings = yaml.safe_load((root / "prime.yaml").read_text())
    for key in ("workspace", "shared_home"):  # as docs/from-airflow.md says for pods
        del settings["namespaces"][0]["airflow"][key]
    write(root, {"prime.yaml": yaml.safe_dump(settings)})
    template = yaml.safe_load(RIGHTS.with_name("pod-template.yaml").read_text())
    (task,) = template["spec"]["containers"]
    task["securityContext"]["readOnlyRootFilesystem"] = True
    task["volumeMounts"], template["spec"]["volumes"] = [{"name": "tmp", "mountPath": "/tmp"}], [{"name": "tmp"}]
    write(tmp_path, {"template.yaml": yaml.safe_dump(template)})
    with ExitStack() as stack:
        try:
            cluster = stack.enter_context(own_cluster())
        except NoCluster as reason:
            without_cluster(reason)
        options = (
            "--executors",
            "kubernetes",
            "--pull",
            "never",
            "--kubernetes-pod-template",
            tmp_path / "template.yaml",
        )
        options += ("--kubernetes-callback-host", (cluster / "host").read_text().strip())
        agent = start_agent("a", *map(str, options), KUBECONFIG=str(cluster / "kubeconfig"))
        machine = first_run("github", root, agent, docker_host)
        secret = "echo duckdb:///:memory: | prime secret set URL"
        call("sh", "-c", secret, folder=root, env=machine | {"PRIME_HOST": agent.url})
        save = ("docker", "--host", docker_host, "save", machine["PRIME_TASK_IMAGE"])
        with subprocess.Popen(save, stdout=subprocess.PIPE) as saving:
            load(cluster, saving.stdout)
        assert run(agent, "function", "python") == {"six": "1.17.0", "built": True, "user": 10001}
        assert run(agent, "orders", "where")["return_value"].startswith("/opt/prime-built/")
        assert run(agent, "hello-dbt", "dbt")["passed"] == 2
        assert "rows" in run(agent, "query", "sql")
