"""`prime job exec` runs one instance in the foreground, as an agent would render it."""

from __future__ import annotations

import json
import os
import signal
import subprocess
from pathlib import Path

import pytest

from tests.cli.terminal import Answer, prime
from tests.e2e.agents import PROGRAM
from tests.framework.docker_engine import IMAGE
from tests.plugins.real_packages import CACHE

pytestmark = pytest.mark.system


ENVIRONMENTS = """
dev:
  variables: {who: dev}
  secrets: {token: {env: MY_TOKEN}}
production: {host: "http://127.0.0.1:1", variables: {who: all}}
local: {executor: process}
"""


class Project:
    """A folder with the job `one`. Commands run in this process, and their tasks write to its descriptors."""

    def __init__(self, root: Path, capfd: pytest.CaptureFixture[str]) -> None:
        self.root, self._capfd = root, capfd
        (root / "environments.yaml").write_text(ENVIRONMENTS)
        (root / "jobs/one").mkdir()

    def job(self, script: str = "", task: dict[str, object] | None = None, **keys: object) -> None:
        task = {"name": "shell", "window": {"size": "1d"}, "config": {"SCRIPT": script}, **(task or {})}
        spec = {"version": 3, "name": "one", "owner": "me", "task": task, **keys}
        (self.root / "jobs/one/job.yaml").write_text(json.dumps(spec))

    def exec(self, *words: str, **env: str) -> Answer:
        done = prime("job", "exec", "one", *words, folder=self.root, env={"PRIME_PYTHON_CACHE": str(CACHE), **env})
        out, err = self._capfd.readouterr()
        return Answer(done.code, out + done.out, done.err + err)


@pytest.fixture
def project(folder: Path, capfd: pytest.CaptureFixture[str]) -> Project:
    return Project(folder, capfd)


def test_a_task_has_its_window_params_and_files_and_its_code_is_the_result(project: Project) -> None:
    (project.root / "jobs/one/data.txt").write_text("data\n")
    script = """
        echo $START_DATE {{ .params.n }} {{ .proj.who }} $(cat data.txt) "[$PRIME_TOKEN$ARGS]"; ls "$WORKSPACE"
        echo '{"rows": 3}' > $JOB_DIR/out/outputs.json; echo "$JOB_DIR" >&2; exit 7
    """
    project.job(script, files=["./data.txt"], params={"n": {"type": "integer"}}, behavior={"workspace": True})
    done = project.exec("--at", "2026-01-05", "--param", "n=4", PRIME_TOKEN="mine", ARGS="mine")
    assert (done.code, done.out) == (7, '2026-01-04 4 dev data []\noutputs: {"rows": 3}\n')
    assert ("real data" in done.err, "environment dev" in done.err) == (True, True)
    assert not Path(done.err.splitlines()[-1]).parent.exists()


def test_a_day_chooses_the_tick_with_its_data(project: Project) -> None:
    project.job("echo $START_DATE {{ .proj.who }}", schedule={"start_date": "2026-01-01", "interval": "0 2 * * *"})
    done = project.exec("--day", "2026-01-04", "--environment", "")
    assert (done.code, done.out, "for 2026-01-04 (" in done.err) == (0, "2026-01-04 sales\n", True)
    assert project.exec("--day", "2026-01-04", "--from-run", "abcd").code == 2


def test_secrets_come_from_the_environment_and_a_missing_one_is_named(project: Project) -> None:
    project.job(
        """echo {{ .proj.who }} {{ .secret.TOKEN }}; echo '{"a": "{{ .secret.TOKEN }}"}' > $JOB_DIR/out/outputs.json"""
    )
    done = project.exec("--environment", "dev", MY_TOKEN="sesame")
    assert (done.code, done.out) == (0, "dev sesame\n"), "an agent keeps no output with a secret"
    for words, named in ((["--environment=dev"], "MY_TOKEN"), (["--environment=local"], "local.secrets"), ([], "")):
        done = project.exec(*words)
        assert (done.code, done.out) == (1, "")
        assert all(text in done.err for text in ("jobs/one/job.yaml:1:", "secret TOKEN", named))
        assert "prime secret set" not in done.err


def test_the_values_of_a_cluster_need_a_confirmation(project: Project) -> None:
    project.job("echo {{ .proj.who }}")
    refused = project.exec(PRIME_ENVIRONMENT="production")
    assert (refused.code, refused.out) == (2, "")
    assert project.exec("--yes", PRIME_ENVIRONMENT="production").out == "all\n"


def test_one_item_runs(project: Project) -> None:
    project.job("echo {{ .item }} $PRIME_INSTANCE", {"for_each": {"values": ["de", "7"]}})
    assert [project.exec("--item", item).out for item in ("de", "7")] == ["de shell.0\n", "7 shell.1\n"]
    assert project.exec("--instance", "shell.1").out == "7 shell.1\n"
    assert [project.exec("--instance", *words).code for words in (["shell.2"], ["shell.1", "--item", "de"])] == [2, 2]
    for words in ([], ["--item", "fr"]):
        done = project.exec(*words)
        assert (done.code, "de, 7" in done.err) == (2, True)
    project.job("true")
    assert project.exec("--item", "de").code == 2


def test_outputs_of_earlier_instances_come_from_a_file(project: Project) -> None:
    hook = {"name": "shell", "instance": "list", "hooktype": "pre", "config": {"SCRIPT": "echo $INSTANCE_TYPE"}}
    for_each = {"for_each": {"values": ["{{ .tasks.list.outputs.all }}"]}}
    project.job("echo {{ .item.id }} {{ .tasks.list.outputs.n }}", for_each, hooks=[hook])
    assert project.exec("--instance", "list").out == "hook\n"
    missing = project.exec("--item", '{"id": 1}')
    assert (missing.code, "--outputs" in missing.err) == (1, True)
    file = project.root / "outputs.json"
    for text, code, out in (
        ('{"list": {"n": 2, "all": [{"id": 5}]}}', 0, "5 2\n"),
        ('{"lost": {}}', 2, ""),
        ("[", 2, ""),
    ):
        file.write_text(text)
        done = project.exec("--outputs", str(file))
        assert (done.code, done.out) == (code, out)


def test_a_command_runs_in_the_place_of_the_task_with_its_python(project: Project) -> None:
    (project.root / "jobs/one/main.py").write_text("raise SystemExit(9)")
    project.job(task={"name": "python", "config": {}}, files=["./main.py"])
    assert project.exec().code == 9
    done = project.exec("--", "sh", "-c", 'command -v python; echo "$1"', "sh", "a 'b'")
    assert (done.code, done.out.startswith(str(CACHE)), done.out.splitlines()[1]) == (0, True, "a 'b'")
    project.job("exit 9")
    assert project.exec("--", "printenv", "PRIME_JOB").out == "one\n"
    assert project.exec("--", "no-such-program").code == 127


@pytest.mark.e2e
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_the_task_reads_the_input_and_gets_the_signals_of_the_command(project: Project, number: signal.Signals) -> None:
    project.job('read -r word; echo "$word" "$JOB_DIR"; exec cat')
    with subprocess.Popen(
        [*PROGRAM, "job", "exec", "one"], cwd=project.root, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
    ) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdin.write(b"hello\n")
        word, directory = process.stdout.readline().split()
        process.send_signal(number)
        assert (word, process.wait()) == (b"hello", 128 + number)
    assert not Path(os.fsdecode(directory)).exists()


@pytest.mark.e2e
def test_a_signal_in_the_moment_of_its_start_reaches_the_task(project: Project) -> None:
    project.job("kill -TERM $PPID; exec sleep 60")
    done = subprocess.run([*PROGRAM, "job", "exec", "one"], cwd=project.root, check=False)
    assert done.returncode == 128 + signal.SIGTERM


@pytest.mark.docker
def test_a_container_runs_in_its_image_unless_the_environment_names_another_executor(
    project: Project, docker_host: str
) -> None:
    script = """echo $START_DATE $(test -e /bin/busybox -a $JOB_DIR = /data && echo image); cd $JOB_DIR
        echo '{"rows": 1}' > $JOB_DIR/out/outputs.json; exit 3"""
    project.job(task={"name": "container", "window": {"size": "1d"}, "config": {"IMAGE": IMAGE, "COMMAND": script}})
    done = project.exec("--at", "2026-01-05", DOCKER_HOST=docker_host)
    assert (done.code, done.out) == (3, '2026-01-04 image\noutputs: {"rows": 1}\n'), done.err
    assert project.exec("--", "sh", "-c", "echo $JOB_DIR", DOCKER_HOST=docker_host).out == "/data\n"
    assert project.exec("--at", "2026-01-05", "--environment", "local").out.startswith("2026-01-04\n")
