"""What a user types on a Mac, with its limit of open files, in a long path with spaces. `make macos` runs all of it."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.e2e.documents.reader import Shell, document, follow, section
from tests.framework.built_images import ROOT, copy_source
from tests.framework.waiting import WAIT_S, until
from tests.plain.macos import variables_of_mac

pytestmark = [pytest.mark.system, pytest.mark.e2e, pytest.mark.no_cover, pytest.mark.timeout(900)]

FEW_FILES = ("sh", "-c", 'ulimit -S -n 256 && exec "$@"', "sh")
# Each attempt notes whether it got a lock that the one before held while it lived.
ALONE = """
import fcntl, pathlib, time, prime

@prime.job()
def alone():
    file = open({marks!r}, "a", buffering=1)
    fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    file.write("alone\\n")
    if pathlib.Path(file.name).read_text().count("alone") < {attempts}:
        time.sleep(600)
"""
DAG = """
import datetime
from airflow.providers.standard.operators.bash import BashOperator
from airflow.sdk import dag, task

@dag(schedule=None, start_date=datetime.datetime(2026, 1, 1))
def sums():
    @task
    def count():
        return 42

    count() >> BashOperator(task_id="show", bash_command="echo rows: {{ ti.xcom_pull('count') + 1 }}")

sums()
"""


class Mac:
    """A folder, and a terminal in it."""

    def __init__(self, folder: Path, variables: dict[str, str]) -> None:
        self.folder, self.variables, self.said = folder, variables, folder.parent / "dev.txt"
        self.shell = Shell(folder, variables, FEW_FILES)

    def run(self, command: str, code: int = 0) -> str:
        got, printed = self.shell.run(command)
        assert got == code, printed
        return printed

    def write(self, path: str, text: str) -> None:
        (self.folder / path).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / path).write_text(text)

    @contextmanager
    def dev(self, *options: str, below: str = "") -> Iterator[subprocess.Popen[bytes]]:
        """Run `prime dev` in another terminal, and end it as Ctrl-C does."""
        command = [*FEW_FILES, "prime", "dev", "--http", "127.0.0.1:0", *options]
        with self.said.open("wb") as out:
            dev = subprocess.Popen(command, cwd=self.folder / below, env=self.variables, stdout=out, stderr=out)
        try:
            until(lambda: dev.poll() is not None or "when you save them" in self.said.read_text(), timeout_s=600)
            assert dev.poll() is None, self.said.read_text()
            self.run("export PRIME_CONTEXT=dev")
            yield dev
        finally:
            dev.send_signal(signal.SIGINT)
            dev.wait(WAIT_S)
        assert "Traceback" not in self.said.read_text()


@pytest.fixture(scope="module")
def variables(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    return variables_of_mac(tmp_path_factory.mktemp("mac"))


@pytest.fixture
def mac(tmp_path: Path, variables: dict[str, str]) -> Iterator[Mac]:
    (folder := tmp_path / "Mobile Documents" / ("My Projects " * 8).strip() / "work").mkdir(parents=True)
    made = Mac(folder, variables | {"DOCKER_HOST": "unix:///nonexistent", "XDG_CONFIG_HOME": str(tmp_path / "config")})
    yield made
    made.shell.close()


@pytest.mark.parametrize(
    "code",
    ["os.fdatasync", "open('/proc/self/stat')", "ctypes.CDLL(None).syncfs", "assert sys.platform == 'linux'"],
)
def test_linux_is_hidden_from_an_isolated_process(mac: Mac, code: str) -> None:
    program = f"import ctypes, os, sys; __package__ = 'agent'; print(6 * 7, flush=True); {code}"
    assert mac.run(f"python -I -S -c {shlex.quote(program)}", 1).startswith("42\nTraceback")


def test_the_readme_repairs_a_failed_day(mac: Mac) -> None:
    readme = document("README.md")
    before, _, after = section(readme, "Load data by day").partition("```console beside")
    follow(section(readme, "Run a script") + before, mac.shell)
    with mac.dev(below="shop") as dev:
        follow(after, mac.shell)
        mac.write("shop/jobs/new_jobs.py", "import prime\n\n@prime.job()\ndef saved():\n    print(6 * 7, 'rows')\n")
        assert "42 rows" in mac.run("prime job run saved --follow")
    assert (dev.returncode, (mac.folder / "shop/.prime/identity.json").exists()) == (0, True), "one agent"


def test_a_job_is_executed_and_tested_and_nothing_is_left(mac: Mac) -> None:
    mac.run("prime init --ci none && prime init --with python")
    assert 'outputs: {"rows": 42}' in mac.run("prime job exec hello")
    assert "plain mode" in mac.run("prime test")
    assert not list(Path(mac.variables["TMPDIR"]).glob("prime-*"))


@pytest.mark.walk
def test_p3_a_task_runs_again_and_alone_after_a_kill_and_after_ctrl_c(mac: Mac, tmp_path: Path) -> None:
    mac.write("jobs/alone_jobs.py", ALONE.format(marks=str(marks := tmp_path / "marks"), attempts=3))
    mac.run("prime init --ci none")
    with mac.dev() as dev:
        run = json.loads(mac.run("prime job run alone -o json 2>/dev/null"))["run"]["id"]
        until(marks.read_text)
        dev.kill()
    shutil.rmtree(f"/tmp/prime-dev-{os.getuid()}-{dev.pid}")
    with mac.dev():
        until(lambda: marks.read_text() == "alone\n" * 2)
    assert run in mac.said.read_text().partition("ends with its agent")[2]
    with mac.dev():
        mac.run(f"prime run wait {run}")
    assert marks.read_text() == "alone\n" * 3


def test_production_agents_and_failed_starts_name_their_container(mac: Mac) -> None:
    assert "docker run" in mac.run("prime agent start", 2)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        command = shlex.split(mac.run(f"prime dev --http {address}", 1).strip().splitlines()[-1])
    assert command[:2] == ["docker", "run"]
    assert {f"{mac.folder}:{mac.folder}", f"{address}:9100", "0.0.0.0:9100"} <= set(command)


@pytest.mark.walk
def test_p3_the_task_of_a_frozen_agent_ends_before_another_agent_runs_it(mac: Mac, tmp_path: Path) -> None:
    mac.write("jobs/alone_jobs.py", ALONE.format(marks=str(marks := tmp_path / "marks"), attempts=2))
    mac.run("prime init --ci none")
    with mac.dev("--agents", "3"):
        run = json.loads(mac.run("prime job run alone -o json 2>/dev/null"))["run"]["id"]
        until(marks.read_text)
        [state] = mac.folder.glob(".prime/*/attempts-state/*")
        os.kill(agent := json.loads((state.parents[1] / "agent.json").read_text())["pid"], signal.SIGSTOP)
        try:
            until(lambda: marks.read_text() == "alone\n" * 2)
        finally:
            os.kill(agent, signal.SIGCONT)
        mac.run(f"prime run wait {run}")


@pytest.mark.walk
def test_a_dag_runs(mac: Mac) -> None:
    mac.write("dags/sums.py", DAG)
    mac.write("requirements.txt", "apache-airflow==3.3.2\n")
    mac.run("prime init --ci none")
    with mac.dev():
        assert "rows: 43" in mac.run("prime job run sums --follow")


@pytest.mark.walk
def test_the_demo_runs_in_a_new_clone(mac: Mac) -> None:
    clone = copy_source(mac.folder / "prime")
    shutil.copy(ROOT / "requirements.lock", clone)
    for name in ("scripts", "examples"):
        shutil.copytree(ROOT / name, clone / name)
    assert "The weekly report matches" in mac.run("PYTHON=python /bin/bash prime/scripts/demo")
