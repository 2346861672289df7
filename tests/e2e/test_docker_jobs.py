"""A whole Optimus job as containers of a real Docker engine, and an agent that is killed meanwhile."""

from __future__ import annotations

import os
import shutil
import sqlite3
import subprocess
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from tests.e2e import python_jobs
from tests.e2e.agents import PROGRAM, AgentProcess, submit_file
from tests.e2e.conftest import Start
from tests.e2e.watchers.containers import check_watcher
from tests.framework.docker_engine import IMAGE
from tests.framework.masks import PEM, TOKEN
from tests.framework.waiting import until
from tests.project.trees import write

pytestmark = pytest.mark.docker
EXAMPLES = Path(__file__).parents[2] / "examples"
LONG = """
version: 2
name: long
owner: tests
task:
  name: container
  config:
    IMAGE: prime-test-busybox:1
    COMMAND: |
      echo "start $PRIME_ATTEMPT" >> /data/out/evidence
      for n in 1 2 3 4 5 6 7 8 9 10; do echo before $n; done
      while [ ! -e /data/out/gate ]; do sleep 0.2; done
      for n in 1 2 3 4 5 6 7 8 9 10; do echo after $n; done
      exit 5
"""
WITH_FILES = {
    "files.yaml": """
version: 3
name: with-files
owner: tests
files: [shared]
task:
  name: container
  config: {IMAGE: "prime-test-busybox:1", COMMAND: su nobody -s /bin/sh -c /data/in/shared/tool}
""",
    "shared/tool": "#!/bin/sh\ncat '/data/in/shared/my models/größe.sql'\n",
    "shared/my models/größe.sql": "{{ ref('größe') }}\n",
}


def prime(agent: AgentProcess, folder: Path, *words: str, given: str = "") -> str:
    """Run a command of the CLI in a folder; returns what it printed."""
    done = subprocess.run(
        [*PROGRAM, "--host", agent.url, *words],
        cwd=folder,
        input=given,
        capture_output=True,
        text=True,
        check=False,
        env={**os.environ, "PYTHONPATH": str(Path(__file__).parents[2])},
    )
    assert done.returncode in (0, 1), done.stderr
    return done.stdout


def containers(host: str, *options: str) -> list[str]:
    """Names of the engine's containers that are ours."""
    command = ["docker", "--host", host, "ps", "--all", "--format", "{{.Names}}", *options]
    names = subprocess.run(command, capture_output=True, text=True, check=True).stdout.split()
    return [name for name in names if name.startswith("prime-")]


@pytest.fixture
def agent(start_agent: Start, docker_host: str, tmp_path: Path) -> AgentProcess:
    """An agent with the Docker engine and a database."""
    return start_agent(
        "a", "--executors", "docker,process", "--database", f"sqlite:///{tmp_path / 'runs.db'}", DOCKER_HOST=docker_host
    )


def test_the_main_example_runs_in_order_and_leaves_its_record(
    agent: AgentProcess, tmp_path: Path, docker_host: str
) -> None:
    folder = tmp_path / "examples"
    shutil.copytree(EXAMPLES, folder)
    for plugin in folder.glob("plugins/*.yaml"):
        name, tag = IMAGE.split(":")  # one plugin has them in two keys
        plugin.write_text(plugin.read_text().replace("image: busybox", f"image: {name}").replace("1.36", tag))
    write(folder, WITH_FILES)
    (folder / "shared/tool").chmod(0o700)
    prime(agent, folder, "plugin", "apply")
    prime(agent, folder, "secret", "set", "WAREHOUSE_PASSWORD", given="open sesame")
    assert "does not run yet" not in prime(agent, folder, "job", "apply")  # said on stderr, not among the results
    shown = prime(agent, folder, "job", "run", "sales.daily-orders", "--at", "2026-03-02T02:00:00Z", "--follow")
    lines = [line.strip() for line in shown.splitlines()]
    order = [line.split(" ")[0] for line in lines if line.endswith("= success")]
    assert order == ["freshness", "sql", "profile", "publish", "run"]
    assert "sql | where created_at >= '2026-03-01' and created_at < '2026-03-02'" in lines
    assert "publish | published sales.orders for 2026-03-01T00:00:00Z, 42 rows" in lines
    assert "open sesame" not in shown
    (run,) = agent.client().get("/api/v1/runs")["runs"]
    facts = run["instances"][1]["attempts"][0]["facts"]
    assert facts["image"] == IMAGE
    assert facts["image_id"].startswith("sha256:")
    (assets,) = agent.client().get(f"/api/v1/runs/{run['id']}/assets", instance="sql")["assets"]
    assert assets["secrets"] == {"WAREHOUSE_PASSWORD": "***"}
    assert assets["assets"]["query.sql"].startswith("insert into toy://warehouse/sales.orders\n")
    broken = prime(agent, folder, "job", "run", "sales.broken-import", "--wait")
    assert "upstream_failed" in broken
    _wait_for_rows(tmp_path / "runs.db", {("sales.daily-orders", "success"), ("sales.broken-import", "failed")}, agent)
    assert "container | {{ ref('größe') }}" in prime(agent, folder, "job", "run", "-f", "files.yaml", "--follow")
    agent.stop()
    assert containers(docker_host) == []


def _wait_for_rows(database: Path, expected: set[tuple[str, str]], agent: AgentProcess) -> None:
    """`behind` is also 0 while the last run is not in the history yet, so the rows decide."""
    until(lambda: agent.client().get("/api/v1/cluster")["mirror"]["behind"] == 0, "the database has the history")
    with closing(sqlite3.connect(database, timeout=30)) as sql:
        until(lambda: set(sql.execute("SELECT job, state FROM prime_runs")) == expected, "the database has all runs")


def test_a_container_outlives_its_agent_and_ran_once_with_all_its_output_p3(
    agent: AgentProcess, docker_host: str
) -> None:
    """Its secret is masked, also in a line that the engine splits, though it changes meanwhile."""
    secret = "/api/v1/projects/p/secrets/KEY"
    agent.client().put("/api/v1/projects/p", {})
    agent.client().put(secret, {"value": TOKEN + PEM})
    leak = """      printf '%16380s%s' '' "$KEY"\n      exit 5\n    KEY: "{{ .secret.KEY }}"\n"""
    spec = {"path": "job.yaml", "yaml": LONG.replace("      exit 5\n", leak)}
    agent.client().post("/api/v1/projects/p/namespaces/n/jobs", {"specs": [spec]})
    run_id = agent.submit("long")
    agent.wait_state(run_id, "container", ["running"])
    agent.client().put(secret, {"value": "another value"})
    out = agent.data_dir / "attempts" / run_id / "container" / "1" / "out"
    until((out / "evidence").exists, "the task has begun")
    agent.kill()
    (out / "gate").touch()
    agent.start()
    run = agent.wait_final(run_id)
    (attempt,) = run["instances"][0]["attempts"]
    assert (run["state"], attempt["exit_code"]) == ("failed", 5)
    assert (out / "evidence").read_text() == "start 1\n"
    expected = [f"{word} {n}" for word in ("before", "after") for n in range(1, 11)]
    expected += [" " * 16380 + "***", "***", "***", "***"]
    assert agent.output(run_id, "container").decode().splitlines() == expected
    assert containers(docker_host, "--filter", "status=running") == []


@pytest.mark.parametrize(
    ("config", "reason", "words"),
    [
        ("IMAGE: Nowhere:1", "image", "Nowhere:1"),
        ("IMAGE: prime-test-busybox:1\n    COMMAND: exec tail /dev/zero", "oom", ""),
        ("IMAGE: prime-test-busybox:1\n    COMMAND: exit 9", "exit_code", ""),
    ],
)
def test_how_a_container_fails_is_said(agent: AgentProcess, config: str, reason: str, words: str) -> None:
    text = (
        "version: 2\nname: bad\nowner: tests\nmetadata: {resource: {limit: {memory: 32Mi}}}\n"
        f"task:\n  name: container\n  config:\n    {config}\n"
    )
    run = agent.wait_final(submit_file(agent, text))
    attempt: dict[str, Any] = run["instances"][0]["attempts"][0]
    assert (run["state"], attempt["reason"]) == ("failed", reason)
    assert words in attempt["message"]


SHARING = """
version: 3
name: sharing
owner: tests
behavior: {workspace: true}
metadata: {pull: never}
task:
  name: container
  config:
    IMAGE: prime-test-busybox:1
    COMMAND: |
      cd $WORKSPACE && mkdir made && su nobody -s /bin/sh -c "
        set -e; echo 43 >> rows; wc -l < rows > made/count
        for own in own /data/out/own; do mkdir -m 700 \\$own; touch \\$own/file; done
        umask 77; echo '{\\"rows\\": 44}' > /data/out/outputs.json"
hooks:
  - {name: shell, instance: get, hooktype: pre, config: {SCRIPT: seq 42 > $WORKSPACE/rows}}
  - {name: shell, instance: cache, config: {SCRIPT: mkdir -p ../out/cache/module; chmod -R a-w ../out/cache}}
  - name: shell
    instance: send
    config: {SCRIPT: 'cat $WORKSPACE/made/count; echo {{ .tasks.container.outputs.rows }}'}
"""


def test_processes_and_containers_of_any_user_share_a_workspace_and_leave_no_files(
    docker_host: str, tmp_path: Path
) -> None:
    options = ("--executors", "docker,process", "--keep-ended", "1s")
    agent = AgentProcess(tmp_path / "a", *options, environment={"DOCKER_HOST": docker_host})
    if os.geteuid() == 0:  # it must be unable to delete the files of other users
        agent.prefix = ["setpriv", "--bounding-set=-dac_override,-dac_read_search,-fowner"]
    agent.start()
    try:
        run_id = submit_file(agent, SHARING)
        assert agent.wait_final(run_id)["state"] == "success"
        assert agent.output(run_id, "send").split() == [b"43", b"44"]
        left = [agent.data_dir / "workspaces", agent.data_dir / "attempts"]
        until(lambda: not any(any(folder.iterdir()) for folder in left), "all files are deleted")
    finally:
        agent.leave()


def test_cancel_stops_the_container(agent: AgentProcess, docker_host: str) -> None:
    run_id = submit_file(agent, LONG)
    agent.wait_state(run_id, "container", ["running"])
    agent.client().post(f"/api/v1/runs/{run_id}/cancel")
    assert agent.wait_final(run_id)["state"] == "cancelled"
    assert containers(docker_host, "--filter", "status=running") == []
    explained = agent.client().get(f"/api/v1/runs/{run_id}/explain")["explanations"]
    assert explained[0]["state"] == "cancelled"


def test_python_runs_with_its_files_and_packages(agent: AgentProcess, tmp_path: Path, docker_host: str) -> None:
    docker = ["docker", "--host", docker_host, "image"]
    subprocess.run([*docker, "load", "--input", python_jobs.save_image(tmp_path / "image.tar")], check=True)
    try:
        python_jobs.check_run(agent, tmp_path / "project", "docker")
        check_watcher(agent, tmp_path, "docker")
    finally:
        subprocess.run([*docker, "rm", "--force", python_jobs.IMAGE], check=False)


@pytest.mark.system
def test_frames_pass_between_functions_in_containers(agent: AgentProcess, tmp_path: Path, docker_host: str) -> None:
    docker = ["docker", "--host", docker_host, "image"]
    subprocess.run([*docker, "load", "--input", python_jobs.save_frame_image(tmp_path)], check=True)
    try:
        python_jobs.check_frames(agent, tmp_path / "project", "docker")
    finally:
        subprocess.run([*docker, "rm", "--force", python_jobs.FRAME_IMAGE], check=False)


def test_an_image_of_the_older_generation_calls_back_for_its_input(agent: AgentProcess) -> None:
    """A stand-in for an old entrypoint: it asks by HTTP for its environment, from inside a container."""
    text = """
version: 2
name: caller
owner: tests
task:
  name: container
  config:
    IMAGE: prime-test-busybox:1
    GREETING: hello {{ .DSTART }}
    COMMAND: |
      body='{"scheduled_at": "'"$SCHEDULED_AT"'", "instance_name": "container", "instance_type": "TYPE_TASK"}'
      url="$OPTIMUS_HOST/api/v1beta1/project/$PRIME_PROJECT/job/$PRIME_JOB/run_input"
      wget -q -O - --header 'Content-Type: application/json' --post-data "$body" "$url"
"""
    run = agent.wait_final(submit_file(agent, text))
    output = agent.output(run["id"], "container").decode()
    assert run["state"] == "success", output
    assert '"GREETING":"hello ' in output


TESTED = {
    "optimus.yaml": "project: {name: shop}\nnamespaces: [{name: sales, job: {path: jobs}}]\n",
    "jobs/long/job.yaml": LONG.replace("      exit 5\n", "      exit 0\n"),
    "jobs/long/job.test.yaml": """
version: 1
tests:
  - {name: short, with: {config: {COMMAND: exit 3}}, expect: failed}
  - {name: endless}
at: 2026-03-02T02:00:00Z
given: {/container: real}
""",
}


def test_tests_leave_no_containers_even_if_the_command_is_killed(docker_host: str, tmp_path: Path) -> None:
    for name, text in TESTED.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    environment = {**os.environ, "DOCKER_HOST": docker_host, "PYTHONPATH": str(Path(__file__).parents[2])}
    before = containers(docker_host)
    subprocess.run([*PROGRAM, "test", "-k", "short"], cwd=tmp_path, env=environment, check=True)
    assert containers(docker_host) == before
    command = subprocess.Popen([*PROGRAM, "test", "-k", "endless"], cwd=tmp_path, env=environment)
    until(lambda: len(containers(docker_host)) > len(before), "its container runs")
    command.kill()
    command.wait()
    until(lambda: containers(docker_host) == before, "nothing is left")
