"""Shell commands with `requirements`, on a real agent and without one. Packages come from a local folder of wheels."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from prime._contract import NOT_INSTALLED
from tests.cli.terminal import prime
from tests.e2e.agents import AgentProcess
from tests.plugins.attempts import wheel, write

PRINT_VERSION = "python -c 'import tiny; print(tiny.VERSION)'"
PYPROJECT = '[project]\nname = "etl"\nversion = "1"\nrequires-python = ">=3.10"\ndependencies = ["tiny==1.0"]\n'
POETRY_LOCK = 'package = [{name = "tiny", version = "2.0", optional = false, groups = ["main"]}]\n'
PIPFILE_LOCK = json.dumps({"_meta": {"sources": []}, "default": {"tiny": {"version": "==1.0"}}})


@pytest.fixture(scope="module")
def agent(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AgentProcess]:
    one = AgentProcess(tmp_path_factory.mktemp("agent") / "data", "--executors", "process", "--tests")
    one.start()
    yield one
    one.leave()


@pytest.fixture(scope="module")
def index(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """The variables with which uv finds two versions of the package `tiny`, and nothing else."""
    folder = tmp_path_factory.mktemp("index")
    write(folder, wheel("1.0") | wheel("2.0"))
    return {"UV_FIND_LINKS": str(folder / "wheels"), "UV_NO_INDEX": "1", "UV_OFFLINE": "1"}


class Project:
    """A project with one job, `load`."""

    def __init__(self, agent: AgentProcess, folder: Path, index: dict[str, str]) -> None:
        self.agent = agent
        self.folder = folder
        self.index = index

    def write(self, files: dict[str, str], /, **keys: Any) -> None:
        job = {"version": 3, "name": "load", "owner": "me", **keys, "env": self.index | keys.get("env", {})}
        write(self.folder, {"prime.yaml": f"project: {self.folder.name}\n", "jobs/load/job.yaml": json.dumps(job)})
        write(self.folder, files)

    def ask(self, *words: str) -> Any:
        done = prime(*words, "-o", "json", "--host", self.agent.url, folder=self.folder)
        assert done.code == 0, done.err + done.out
        return done.json()

    def run(self) -> dict[str, Any]:
        self.ask("job", "apply")
        return self.agent.wait_final(self.ask("job", "run", "load")["run"]["id"])

    def printed(self, run: dict[str, Any]) -> dict[str, str]:
        names = (one["name"] for one in run["instances"])
        return {name: self.agent.output(run["id"], name, stream="stdout").decode().strip() for name in names}

    def without_agent(self, *words: str) -> str:
        command = [Path(sys.executable).with_name("prime"), *words]
        done = subprocess.run(command, cwd=self.folder, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


@pytest.fixture
def project(agent: AgentProcess, tmp_path: Path, index: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> Project:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return Project(agent, tmp_path / tmp_path.name.replace("_", "-"), index)


def step(requirements: str, script: str = PRINT_VERSION) -> dict[str, Any]:
    return {"task": "shell", "requirements": requirements, "config": {"SCRIPT": script}}


def test_each_step_and_hook_gets_the_versions_in_its_own_file(project: Project) -> None:
    files = {"a.txt": "tiny==2.0\n", "Pipfile.lock": PIPFILE_LOCK, "uv/pyproject.toml": PYPROJECT}
    files |= {"poetry.lock": POETRY_LOCK, "pyproject.toml": ""}
    steps = {path.replace("/", "-"): step(path) for path in ("a.txt", "Pipfile.lock", "poetry.lock", "uv/uv.lock")}
    steps |= {"pylock": step("uv/pylock.toml"), "none": step("", 'echo "${VIRTUAL_ENV-none}"')}
    hook = {"name": "shell", "instance": "hook", "requirements": "a.txt", "config": {"SCRIPT": PRINT_VERSION}}
    project.write(files, steps=steps, hooks=[hook])
    uv = [Path(sys.executable).with_name("uv"), "--no-cache", "export", "--no-emit-project", "-o", "pylock.toml"]
    variables = project.index | {"UV_PYTHON": sys.executable}
    subprocess.run(uv, cwd=project.folder / "uv", env=variables, check=True, capture_output=True)
    run = project.run()
    old, new = ("Pipfile.lock", "uv-uv.lock", "pylock"), ("a.txt", "poetry.lock", "hook")
    assert project.printed(run) == dict.fromkeys(old, "1.0") | dict.fromkeys(new, "2.0") | {"none": "none"}
    assert not any(one["attempts"][-1]["facts"].get("deleted_files") for one in run["instances"])


@pytest.mark.parametrize("workdir", ["", "shared"])
def test_a_command_keeps_its_folder_its_variables_and_its_strict_shell(project: Project, workdir: str) -> None:
    script = 'ls; echo "$INSTALL $PACKAGES $REQUIREMENTS ${LC_CTYPE-unset}"; python -m etl; false; echo not reached'
    own = {"INSTALL": "no", "PACKAGES": "boxes", "REQUIREMENTS": "many", "LANG": "C"}
    files = {"pyproject.toml": PYPROJECT, "src/etl.py": "import tiny\nprint(tiny.VERSION)\n"}
    steps = {"one": step("pyproject.toml", script)}
    project.write(files, steps=steps, env=own, files=["src"], workdir=workdir)
    run = project.run()
    assert (run["state"], project.printed(run)) == ("failed", {"one": "src\nno boxes many unset\n1.0"})


def test_a_command_can_run_the_scripts_of_its_project(project: Project) -> None:
    module = "import sys, tiny\ndef main():\n    print(tiny.VERSION, sys.argv[1:])\n    return int(sys.argv[1])\n"
    files = {"pyproject.toml": f'{PYPROJECT}scripts = {{send-digest = "etl.cli:main"}}\n', "src/etl/cli.py": module}
    project.write(files, steps={"one": step("pyproject.toml", "send-digest 0 'a b'; send-digest 3 || echo $?")})
    run = project.run()
    assert (run["state"], project.printed(run)) == ("success", {"one": "1.0 ['0', 'a b']\n1.0 ['3']\n3"})


def test_a_failed_installation_fails_the_attempt_before_the_command_starts(project: Project) -> None:
    project.write({"a.txt": "tiny==3.0\n"}, steps={"one": step("a.txt", "echo started")})
    run = project.run()
    assert (run["state"], project.printed(run)) == ("failed", {"one": ""})
    assert run["instances"][0]["attempts"][-1]["exit_code"] == NOT_INSTALLED


def test_an_edited_requirements_file_reaches_the_next_run(project: Project) -> None:
    for version in ("1.0", "2.0"):
        project.write({"a.txt": f"tiny=={version}\n"}, steps={"one": step("a.txt")})
        assert project.printed(project.run()) == {"one": version}


def test_commands_that_need_no_cluster_install_the_packages_too(project: Project) -> None:
    test = {"name": "it imports", "given": {"/one": "real"}, "expect": {"/one": {"output": {"has": "1.0"}}}}
    files = {"Pipfile.lock": PIPFILE_LOCK, "jobs/load/job.test.yaml": json.dumps({"version": 1, "tests": [test]})}
    project.write(files, steps={"one": step("Pipfile.lock")})
    assert project.without_agent("job", "exec", "load") == "1.0\n"
    assert project.without_agent("job", "exec", "load", "--", "sh", "-c", f"{PRINT_VERSION}; basename $PWD") == (
        "1.0\nin\n"
    )
    assert "1.0" in project.without_agent("job", "run", "load", "--local")
    project.without_agent("test")
