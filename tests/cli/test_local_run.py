"""`prime job run --local` runs a job of the project folder on an agent that ends with the command."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import tempfile
from datetime import datetime, timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread

import pytest

from agent.project.folder import load_folder
from tests.cli.terminal import UNUSED_URL, Answer, prime
from tests.e2e.preloaded import PROGRAM
from tests.framework.waiting import until
from tests.plugins.attempts import write

pytestmark = [pytest.mark.system, pytest.mark.no_cover]

FUNCTIONS = """
import os, pathlib, prime

def note(name, text):
    with pathlib.Path(os.environ["OUT"], name).open("a") as file:
        print(text, file=file)

def first(): return 1
def second(first): return first + 1

@prime.job(steps=[first, second])
def total(second, factor: int = 1):
    print("the total is", second * factor)

@prime.job(cron="* * * * *", start="2020-01-01", behavior={"catch_up": True})
def extract(run: prime.Run):
    note("extract", run.scheduled_at.isoformat())
    return 20

@prime.job(after=extract)
def report(extract): note("report", extract + 1)

@prime.job(trigger={"success": [extract]})
def announce(): note("announce", "done")

@prime.job(state={"seen": 0})
def count(state: prime.State): state["seen"] += 1

@prime.job(approval={"text": "Really?"}, needs=[total])
def pay(): note("pay", "paid")

@prime.job(partitions="customers")
def load(partition, token: prime.PartitionSecret): note("load", f"{partition} {token}")

@prime.job(api=True)
def parent(): note("parent", prime.Client().result(prime.Client().run("extract", at="2026-03-02T00:00:00Z")))
"""
UNIMPORTABLE = "import prime\nraise ValueError"


def shell_job(name: str, script: str, more: str = "") -> dict[str, str]:
    task = f"task:\n  name: shell\n  config:\n    SCRIPT: |\n      {script}\n"
    return {f"jobs/{name}/job.yaml": f"version: 3\nname: {name}\nowner: me\n{task}{more}"}


class Project:
    """A project folder whose tasks write to `$OUT`."""

    def __init__(self, place: Path) -> None:
        self.root = place / "project"
        self.out = place / "out"
        self.out.mkdir()
        self.environment = {"OUT": str(self.out), "PRIME_TASK_ENVIRONMENT": "OUT", "PRIME_HOST": UNUSED_URL}
        self.add({"optimus.yaml": "project: {name: shop}\nnamespaces: [{name: sales, job: {path: jobs}}]\n"})

    def add(self, files: dict[str, str]) -> None:
        write(self.root, files)

    def run(self, *words: str, **variables: str) -> Answer:
        return prime("job", "run", "--local", *words, folder=self.root, env=self.environment | variables)

    def written(self) -> dict[str, str]:
        return {file.name: file.read_text().strip() for file in self.out.iterdir()}


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Project:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    return Project(tmp_path)


@pytest.fixture
def functions(project: Project) -> Project:
    project.add({"jobs/jobs.py": FUNCTIONS})
    return project


def test_a_script_gets_its_checkout_with_the_ignored_files_that_it_reads(project: Project) -> None:
    script = (
        "cat data/*.csv a.txt > $OUT/read; [ data/a.csv -nt lib.sh ] || [ data/a.csv -ot lib.sh ] || ls -F > $OUT/ls"
    )
    project.add(shell_job("load", f"{script}; date >> logs/load.log") | {"jobs/load/assets/a.txt": "of the job"})
    project.add({".gitignore": "*.csv\n*.key\nlogs/\n", "data/a.csv": "1\n", "a.key": "", "logs/load.log": "old"})
    project.add({"a.txt": "of the project", "lib.sh": ""})
    (project.root / "outbox").mkdir()
    done = project.run("load")
    assert (done.code, "warning" in done.err + done.out) == (0, False), done.err
    assert project.written()["read"] == "1\nof the job"
    assert project.written()["ls"].split() == ["a.txt", "data/", "jobs/", "lib.sh", "logs/", "optimus.yaml", "outbox/"]
    assert [path.name for path in (project.root / ".prime").rglob("load.log")] == ["load.log"]


def test_a_job_with_steps_runs_without_a_cluster_and_leaves_nothing(functions: Project, tmp_path: Path) -> None:
    functions.add({"jobs/broken/job.yaml": "version: 3\nname: broken\n", "jobs/broken_jobs.py": UNIMPORTABLE})
    done = functions.run("total", "--param", "factor=21")
    assert (done.code, "the total is 42" in done.out) == (0, True), done.err
    assert list(tmp_path.glob("prime-local-*")) == []


def test_a_pipeline_does_not_run_without_the_jobs_of_a_file_that_cannot_be_imported(functions: Project) -> None:
    functions.add({"jobs/broken_jobs.py": UNIMPORTABLE})
    done = functions.run("extract", "--downstream")
    assert (done.code, "broken_jobs.py" in done.err, functions.written()) == (2, True, {})


def test_upstream_jobs_run_once_although_their_schedule_would_catch_up(functions: Project) -> None:
    done = functions.run("report", "--upstream", "--at", "2026-03-02T00:00:00Z")
    assert done.code == 0, done.out + done.err
    assert functions.written() == {"extract": "2026-03-02T00:00:00+00:00", "report": "21"}


def test_a_job_with_a_success_trigger_runs_without_its_upstream_job(functions: Project) -> None:
    done = functions.run("announce")
    assert (done.code, functions.written()) == (0, {"announce": "done"}), done.out + done.err


def test_a_task_can_start_another_job(functions: Project) -> None:
    done = functions.run("parent")
    assert (done.code, functions.written().get("parent")) == (0, "20"), done.out + done.err


def test_a_partition_key_gets_its_own_secret(functions: Project) -> None:
    done = functions.run("load", "--partition", "acme", TOKEN__ACME="of-acme", TOKEN="shared")
    assert (done.code, functions.written()) == (0, {"load": "acme of-acme"}), done.out + done.err


def test_state_is_kept_between_runs_but_never_silently_lost(functions: Project) -> None:
    def seen(*words: str) -> str:
        done = functions.run("count", *words)
        assert done.code == 0, done.out + done.err
        return done.out.splitlines()[-1]

    refused = functions.run("count")  # as in CI: no terminal, and a new checkout
    assert (refused.code, ".prime/state" in refused.err) == (2, True)
    runs = (("--state", '{"seen": 6}'), (), ("--state", "{}"), ())
    assert [seen(*words) for words in runs] == [f'state: {{"seen": {number}}}' for number in (7, 8, 1, 2)]
    assert functions.run("count", "--state", "{}", "--param", "typo=1").code == 4
    assert seen() == 'state: {"seen": 3}'
    (functions.root / ".prime/state/_/count.json").write_text("{")
    assert functions.run("count").code == 2


def test_the_new_state_is_printed_although_a_downstream_job_fails(functions: Project) -> None:
    functions.add(shell_job("publish", "exit 3", "dependencies: [{job: count}]\n"))
    done = functions.run("count", "--downstream", "--state", '{"seen": 6}')
    assert (done.code, done.out.splitlines()[-1]) == (1, 'state: {"seen": 7}'), done.out + done.err


@pytest.mark.parametrize(
    "words",
    [
        ("pay",),
        ("total", "--downstream"),
        ("load",),
        ("unknown",),
        ("total", "--state", "{}"),
        ("count", "--state", '{"other": 1}'),
        ("total", "--check-dependencies"),
        ("total", "--project", "other"),
        (),
    ],
    ids=" ".join,
)
def test_what_cannot_work_locally_is_rejected_before_anything_runs(functions: Project, words: tuple[str, ...]) -> None:
    done = functions.run(*words)
    assert (done.code, done.out, functions.written()) == (2, "", {}), done.err


def test_state_is_only_for_local_runs(functions: Project) -> None:
    assert prime("--host", UNUSED_URL, "job", "run", "count", "--state", "{}", folder=functions.root).code == 2


def test_secrets_come_from_the_environments_file_and_then_from_variables(project: Project) -> None:
    script = 'echo "$A $B $C ${UNUSED:-unset} {{ .secret.D }}" | tee $OUT/secrets'
    project.add(shell_job("reader", script, "secrets: [A, B, C]\n"))
    project.add({"environments.yaml": f"ci:\n  host: {UNUSED_URL}\n  secrets: {{A: from-file, B: {{env: OTHER}}}}\n"})
    variables = {"A": "ignored", "B": "ignored", "OTHER": "from-other", "C": "from-caller", "D": "in-template"}
    done = project.run("reader", "--environment", "ci", UNUSED="private", **variables)
    assert project.written() == {"secrets": "from-file from-other from-caller unset in-template"}, done.out + done.err
    assert "from-" not in done.out


def test_an_environment_can_give_a_secret_an_empty_value(project: Project) -> None:
    project.add(shell_job("reader", 'printf "[$API_TOKEN]" > $OUT/ran', "secrets: [API_TOKEN]\n"))
    project.add({"environments.yaml": 'dev: {secrets: {API_TOKEN: ""}}'})
    done = project.run("reader")
    assert (done.code, project.written()) == (0, {"ran": "[]"}), done.err


def test_a_missing_secret_names_its_variable(project: Project) -> None:
    project.add(shell_job("reader", "touch $OUT/ran", "secrets: [API_TOKEN]\n"))
    done = project.run("reader", API_TOKEN="")
    assert (done.code, project.written()) == (4, {})
    assert "API_TOKEN environment variable" in done.err
    assert "secret set" not in done.err


def test_a_failure_is_retried_after_its_delay_and_runs_the_hook_but_sends_no_alert(project: Project) -> None:
    requests: list[str] = []

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            requests.append(self.path)

    with HTTPServer(("127.0.0.1", 0), Receiver) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        webhook = f"[{{on: failure, endpoints: [{{url: 'http://127.0.0.1:{server.server_port}/alerts'}}]}}]"
        notify = "[{on: failure, channels: ['slack://#data']}]"
        behavior = f"behavior: {{retry: {{count: 1, delay: 1s}}, notify: {notify}, webhook: {webhook}}}\n"
        hook = "hooks: [{name: shell, hooktype: fail, config: {SCRIPT: echo failed > $OUT/hook}}]\n"
        project.add(shell_job("flaky", "exit 3", behavior + hook))
        done = project.run("flaky", "-o", "json")
        server.shutdown()
    run = done.json()["run"]
    assert (done.code, run["project"], run["state"]) == (1, "shop", "failed")
    assert (project.written(), requests) == ({"hook": "failed"}, [])
    first, second = run["instances"][0]["attempts"]
    delay = datetime.fromisoformat(second["started_at"]) - datetime.fromisoformat(first["finished_at"])
    assert delay >= timedelta(seconds=1)


def test_the_labels_that_a_cluster_would_need_are_ignored(project: Project) -> None:
    placement = "metadata: {scheduler: {queue: gpu, constraints: {zone: eu}}}\n"
    project.add(shell_job("placed", "touch $OUT/ran", placement))
    done = project.run("placed")
    assert (done.code, project.written()) == (0, {"ran": ""}), done.out + done.err


def test_a_container_runs_as_a_process_only_if_the_environment_says_so(project: Project, tmp_path: Path) -> None:
    project.add({"plugins/boxed.yaml": "name: boxed\nplugintype: task\nimage: absent\ncommand: touch $OUT/ran\n"})
    project.add({"jobs/boxed/job.yaml": "version: 3\nname: boxed\nowner: me\ntask: {name: boxed}\n"})
    project.add({"environments.yaml": "laptop: {executor: process}\n"})
    done = project.run("boxed", DOCKER_HOST=f"unix://{tmp_path}/no-engine")
    assert (done.code, project.written()) == (4, {}), done.out + done.err
    done = project.run("boxed", "--environment", "laptop")
    assert (done.code, project.written()) == (0, {"ran": ""}), done.out + done.err


@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGKILL, -signal.SIGKILL)])
def test_the_task_is_stopped_when_the_command_ends(project: Project, tmp_path: Path, number: int, code: int) -> None:
    project.add(shell_job("slow", "trap 'touch $OUT/stopped; exit 1' TERM; touch $OUT/started; sleep 600 & wait"))
    environment = os.environ | project.environment | {"TMPDIR": str(tmp_path)}
    words = [*PROGRAM, "job", "run", "slow", "--local"]
    with subprocess.Popen(words, cwd=project.root, env=environment, stdout=subprocess.DEVNULL) as command:
        until(lambda: "started" in project.written())
        command.send_signal(number)
    assert command.returncode == code
    until(lambda: not list(tmp_path.glob("prime-local-*")))
    assert "stopped" in project.written()


def test_a_jobs_file_that_cannot_be_imported_is_shown_with_its_error(project: Project) -> None:
    project.add({"jobs/jobs.py": "import prime, not_declared\n@prime.job\ndef export(): pass\n"})
    done = project.run("export")
    assert (done.code, "not_declared" in done.err) == (2, True)


def test_a_missing_entry_of_files_is_named(project: Project) -> None:
    project.add(shell_job("export", "true", "files: [absent.sh]\n"))
    done = project.run("export")
    assert (done.code != 0, "absent.sh" in done.err, "KeyError" in done.err) == (True, True, False), done.err


@pytest.mark.parametrize("code", [0, 3])
def test_the_runs_that_a_task_starts_are_awaited(project: Project, code: int) -> None:
    start = "import prime\n@prime.job(api=True)\ndef billing(): [prime.Client().run('invoice') for _ in range(2)]\n"
    sent = project.root.parent / "sent"
    project.add({"jobs/jobs.py": start, **shell_job("invoice", f"sleep 2; echo sent >> {sent}; exit {code}")})
    done = project.run("billing")
    assert (done.code, sent.read_text()) == (0, "sent\nsent\n"), done.err
    assert ("failed: invoice (2 runs)" in done.err) == bool(code)


def test_a_minimal_project_says_how_to_use_an_existing_requirements_file(tmp_path: Path) -> None:
    (tmp_path / "requirements.txt").write_text("six\n")
    (line,) = re.findall("`(namespaces: .*)`", prime("init", "--minimal", folder=tmp_path).err)
    with (tmp_path / "prime.yaml").open("a") as file:
        file.write(line)
    assert load_folder(tmp_path).project.namespaces[0].requirements == "requirements.txt"
