"""Containers with a shared working directory and volumes, on a real Docker engine."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.cli.terminal import prime
from tests.e2e.agents import AgentProcess, submit_file
from tests.framework.docker_engine import IMAGE
from tests.project.trees import write

pytestmark = pytest.mark.docker

HEAD = "version: 3\nname: export\nowner: tests\n"
PROJECT = {
    "optimus.yaml": "project: {name: p}\nnamespaces: [{name: n, job: {path: jobs}}]\n",
    "jobs/export/job.yaml": f"""{HEAD}
workdir: shared
files: [scripts]
allow: [edited_files]
volumes: ["archive:/archive", "models:/models"]
steps:
  fetch: {{task: container, config: {{IMAGE: "{IMAGE}", COMMAND: su nobody -s /bin/sh scripts/fetch.sh}}}}
  clean: {{task: shell, after: [fetch], config: {{SCRIPT: echo cleaned >> scripts/rows}}}}
  store: {{task: container, after: [clean], config: {{IMAGE: "{IMAGE}", COMMAND: cp scripts/rows /archive}}}}
""",
    "scripts/fetch.sh": "cat /models/name >> scripts/rows\n",
    "scripts/rows": "deployed\n",
}


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Path:
    root = tmp_path_factory.mktemp("volumes")
    write(root, {"models/name": "v7\n", "archive/.keep": ""})
    return root


def offers(host: Path) -> str:
    return f"archive={host}/archive,models={host}/models:ro,unmounted={host}/unmounted"


@pytest.fixture(scope="module")
def agent(tmp_path_factory: pytest.TempPathFactory, docker_host: str, host: Path) -> Iterator[AgentProcess]:
    options = ("--executors", "docker,process", "--docker-volumes", offers(host))
    one = AgentProcess(tmp_path_factory.mktemp("agent") / "data", *options, environment={"DOCKER_HOST": docker_host})
    one.start()
    yield one
    one.leave()


def run_container(agent: AgentProcess, volume: str, command: str) -> dict[str, Any]:
    task = f'task: {{name: container, config: {{IMAGE: "{IMAGE}", COMMAND: "{command}"}}}}\n'
    return agent.wait_final(submit_file(agent, f'{HEAD}volumes: ["{volume}"]\n{task}'))


def test_a_container_keeps_artifacts_from_its_workdir_or_else_from_out(agent: AgentProcess) -> None:
    script = "echo 1 > here.txt; echo 2 > /data/out/out.txt; ln -s /etc/hostname /data/out/link.txt"
    task = f"task: {{name: container, config: {{IMAGE: '{IMAGE}', COMMAND: '{script}'}}}}\n"
    for keys, paths in {"": ["out.txt"], "workdir: shared\n": ["here.txt", "out.txt"]}.items():
        run = agent.wait_final(submit_file(agent, f"{HEAD}{keys}artifacts: ['*.txt']\n{task}"))
        [found] = agent.client().get(["runs", run["id"], "artifacts"])["artifacts"]
        assert [[file["path"] for file in found[key]] for key in ("files", "omitted")] == [paths, ["link.txt"]]


def test_a_container_waits_for_background_work_and_fails_if_it_does_not_end(agent: AgentProcess, host: Path) -> None:
    finished = run_container(agent, "archive:/archive", "(sleep 1; touch /archive/late) & sleep 1000 &")
    assert (finished["state"], (host / "archive/late").exists()) == ("success", True)
    assert run_container(agent, "archive:/archive", "while :; do sleep 1; done &")["state"] == "failed"


def test_containers_of_any_user_share_the_workdir_with_processes(
    agent: AgentProcess, host: Path, tmp_path: Path
) -> None:
    write(tmp_path, PROJECT)
    assert prime("job", "apply", "--host", agent.url, folder=tmp_path).code == 0
    assert agent.wait_final(agent.submit("export"))["state"] == "success"
    assert (host / "archive/rows").read_text() == "deployed\nv7\ncleaned\n"


@pytest.mark.parametrize("volume", ["models:/mnt", "archive:/mnt:ro"])
def test_either_side_can_make_a_volume_read_only(agent: AgentProcess, host: Path, volume: str) -> None:
    run = run_container(agent, volume, "touch /mnt/new")
    assert (run["instances"][0]["attempts"][0]["exit_code"], list(host.glob("*/new"))) == (1, [])


def test_a_missing_folder_fails_the_attempt_and_is_not_created(agent: AgentProcess, host: Path) -> None:
    run = run_container(agent, "unmounted:/mnt", "true")
    assert (run["state"], (host / "unmounted").exists()) == ("failed", False)
    assert str(host / "unmounted") in run["instances"][0]["attempts"][0]["message"]


def test_a_pipeline_test_mounts_the_volumes_of_the_environment(docker_host: str, tmp_path: Path) -> None:
    test = "version: 1\nat: 2026-03-02T02:00:00Z\ntests:\n  - {name: a, given: {/fetch: real, /store: real}}\n"
    write(tmp_path / "project", PROJECT | {"jobs/export/job.test.yaml": test})
    write(tmp_path, {"models/name": "test\n", "archive/.keep": ""})
    variables = {"DOCKER_HOST": docker_host, "PRIME_DOCKER_VOLUMES": offers(tmp_path)}
    done = prime("test", folder=tmp_path / "project", env=variables)
    assert done.code == 0, done.out + done.err
    assert (tmp_path / "archive/rows").read_text() == "deployed\ntest\n"


@pytest.mark.parametrize(
    ("command", "rows"),
    [("job exec export --instance store", "deployed\n"), ("job run export --local", "deployed\ncleaned\n")],
)
def test_local_commands_need_them_too(docker_host: str, tmp_path: Path, command: str, rows: str) -> None:
    write(tmp_path / "project", PROJECT)
    write(tmp_path, {"models/name": "", "archive/.keep": ""})
    words = command.split()
    assert prime(*words, folder=tmp_path / "project", env={"DOCKER_HOST": docker_host}).code != 0
    variables = {"DOCKER_HOST": docker_host, "PRIME_DOCKER_VOLUMES": offers(tmp_path)}
    assert prime(*words, folder=tmp_path / "project", env=variables).code == 0
    assert (tmp_path / "archive/rows").read_text() == rows
