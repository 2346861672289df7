"""Scripts that expect environment variables and a shared working directory, run on a real agent from the CLI."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.cli.terminal import Answer, prime
from tests.e2e.agents import AgentProcess
from tests.project.trees import write

TOKEN = "correct-horse"
FILES = {
    "optimus.yaml": "project: {name: NAME}\nnamespaces: [{name: etl, job: {path: jobs}}]\n",
    "jobs/this.yaml": "owner: tests\nworkdir: shared\nenv: {REGION: eu}\n",
    "jobs/orders/job.yaml": """
version: 3
name: orders
files: [scripts, data]
allow: [edited_files]
steps:
  fetch: {task: shell, secrets: [API_TOKEN], config: {SCRIPT: scripts/fetch.sh}}
  report: {task: python, after: [fetch], config: {FILE: scripts/report.py}}
hooks:
  - {name: shell, instance: alert, hooktype: fail, config: {SCRIPT: cat data/rows.csv}}
""",
    "scripts/fetch.sh": '#!/bin/sh\necho "token $API_TOKEN"\necho "$REGION ${#API_TOKEN}" >> data/rows.csv\n',
    "scripts/report.py": """
from pathlib import Path
from words import TITLE
rows = (Path(__file__).parents[1] / "data/rows.csv").read_text()
Path("report.txt").write_text(rows)
print(TITLE, rows.splitlines())
""",
    "scripts/words.py": 'TITLE = "rows:"\n',
    "data/rows.csv": "header\n",
}
FUNCTIONS = """
import os
from pathlib import Path

import prime


@prime.step(secrets=["API_TOKEN"])
def countries():
    Path("length.txt").write_text(str(len(os.environ["API_TOKEN"])))
    return ["de", "fr"]


@prime.step(for_each={"values": countries, "at_once": 1})
def fetch(item):
    (Path(__file__).parents[1] / f"{item}.csv").write_text(os.environ["REGION"])


@prime.job(steps=[countries, fetch], workdir="shared", env={"REGION": "us"})
def build():
    print(*(Path(name).read_text() for name in ("length.txt", "de.csv", "fr.csv")), "API_TOKEN" in os.environ)
"""
REPORT = b"rows: ['header', 'eu 13']\n"
HANDOVERS = """
from pathlib import Path

import prime


def fetch():
    Path("handed.csv").write_text("1")


@prime.job(steps=[fetch])
def export(fetch):
    for name in ("handed.csv", "returned.csv", "lost.csv"):
        Path(name).write_text("2")
    return prime.File("returned.csv")
"""


@pytest.fixture(scope="module")
def agent(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AgentProcess]:
    one = AgentProcess(tmp_path_factory.mktemp("agent") / "data", "--executors", "process", "--tests")
    one.start()
    yield one
    one.leave()


class Project:
    """A project folder with a name of its own, and the commands that its author runs there."""

    def __init__(self, agent: AgentProcess, folder: Path) -> None:
        self.agent = agent
        self.folder = folder
        write(folder, FILES | {"optimus.yaml": FILES["optimus.yaml"].replace("NAME", folder.name)})
        (folder / "scripts/fetch.sh").chmod(0o755)
        self.prime("secret", "set", "API_TOKEN", stdin=TOKEN)

    def prime(self, *words: str, **how: Any) -> Answer:
        done = prime(*words, "--host", self.agent.url, folder=self.folder, **how)
        assert done.code == 0, done.err + done.out
        return done

    def apply(self, files: dict[str, str]) -> None:
        write(self.folder, files)
        self.prime("job", "apply")

    def run(self, *words: str) -> dict[str, Any]:
        return self.agent.wait_final(self.prime(*words, "-o", "json").json()["run"]["id"])


@pytest.fixture
def project(agent: AgentProcess, tmp_path: Path) -> Project:
    return Project(agent, tmp_path)


def printed(agent: AgentProcess, run: dict[str, Any], instance: str) -> bytes:
    """Return an instance's standard output, which has no warnings."""
    return agent.output(run["id"], instance, stream="stdout")


def lost_files(run: dict[str, Any]) -> list[str]:
    """Return the warning of each instance that ran, or "" if it has none."""
    return [one["attempts"][-1]["facts"].get("deleted_files", "") for one in run["instances"] if one["attempts"]]


def test_scripts_share_their_folder_and_get_their_variables(agent: AgentProcess, project: Project) -> None:
    project.apply({})
    run = project.run("job", "run", "orders")
    assert run["state"] == "success"
    assert (printed(agent, run, "fetch"), printed(agent, run, "report")) == (b"token ***\n", REPORT)
    edited, created = lost_files(run)
    assert (edited, "report.txt" in created, "rows.csv" in created) == ("", True, False)


def test_files_for_a_later_step_and_returned_files_are_not_reported_as_lost(project: Project) -> None:
    project.apply({"jobs/export_jobs.py": HANDOVERS})
    first, last = lost_files(project.run("job", "run", "export"))
    assert (first, [word for word in last.split() if ".csv" in word]) == ("", ["lost.csv"])


EDITING_FUNCTIONS = """
import pathlib, prime

@prime.job(files=["data"])
def returns():
    pathlib.Path("data/rows.csv").write_text("edited")
    return prime.File("data/rows.csv")

@prime.job(files=["data"])
def raises():
    pathlib.Path("data/rows.csv").write_text("edited")
    raise prime.Fail("no")
"""


def test_an_edit_does_not_hide_the_error_of_a_failed_task(project: Project) -> None:
    job = "version: 3\nname: exits\nfiles: [data]\nbehavior: {retry: {count: 0}}\ntask: {name: python}\n"
    script = "open('data/rows.csv', 'w').write('edited')\nraise SystemExit(3)\n"
    files = {"jobs/exits/job.yaml": job, "jobs/exits/assets/main.py": script, "jobs/edit_jobs.py": EDITING_FUNCTIONS}
    project.apply({"jobs/this.yaml": "owner: tests\n", **files})
    runs = [project.run("job", "run", name) for name in ("exits", "raises", "returns")]
    attempts = [run["instances"][0]["attempts"][-1] for run in runs]
    assert all("data/rows.csv" in attempt["message"] for attempt in attempts)
    assert [attempt["reason"] for attempt in attempts] == ["exit_code", "exit_code", "executor_error"]
    assert attempts[0]["exit_code"] == 3


def test_a_symlink_keeps_a_deployed_file_between_runs(project: Project) -> None:
    kept = project.folder / "kept.csv"
    script = f"ln -sf {kept} data/rows.csv && echo seen >> data/rows.csv"
    job = f"version: 3\nname: toot\nfiles: [data]\ntask: {{name: shell, config: {{SCRIPT: {script}}}}}\n"
    project.apply({"jobs/toot/job.yaml": job})
    assert [lost_files(project.run("job", "run", "toot")) for _run in range(2)] == [[""], [""]]
    assert kept.read_text() == "seen\nseen\n"


def test_a_hook_that_leaves_a_file_is_warned_once_in_its_log(project: Project) -> None:
    job = "version: 3\nname: note\nrun: 'true'\nhooks: [{hooktype: post, run: echo 1 | tee seen.txt}]\n"
    project.apply({"jobs/this.yaml": "owner: tests\n", "jobs/note/job.yaml": job})
    followed = project.prime("job", "run", "note", "--follow")
    assert ("seen.txt" in followed.err, followed.out.count("seen.txt")) == (False, 1)


def test_an_edit_fails_the_task_and_only_a_named_repair_repeats_it(project: Project) -> None:
    mails = project.folder / "mails"
    job = f"""
version: 3
name: mail
files: [data]
schedule: {{start_date: "2024-02-27", end_date: "2024-03-03", interval: 0 2 * * *}}
window: {{size: 1d}}
behavior: {{needs_ticks: all, retry: {{count: 2, delay: 0s}}}}
task: {{name: shell, config: {{SCRIPT: echo sent | tee -a {mails} data/rows.csv}}}}
"""
    project.apply({"jobs/mail/job.yaml": job})
    host = ("--host", project.agent.url)
    assert prime("backfill", "mail", "--day", "2024-03-01", "--yes", "--wait", *host, folder=project.folder).code == 1
    run_id = project.prime("run", "list", "--job", "mail", "-o", "json").json()["runs"][0]["id"]
    (attempt,) = project.agent.run(run_id)["instances"][0]["attempts"]
    assert (attempt["state"], attempt["exit_code"], "data/rows.csv" in attempt["message"]) == ("failed", 0, True)
    plan = project.prime("repair", "mail", "--dry-run")
    assert ("mail@2024-03-01" in plan.out, mails.read_text()) == (True, "sent\n"), plan.out
    named = project.prime("repair", "mail", "--include", "mail@2024-03-01", "--dry-run")
    for said in (plan.out, named.out, project.prime("problems", "--job", "mail").out):
        assert ("did its work" in said, "lost" in said.replace(str(project.folder), "")) == (True, False), said
    (problem,) = project.prime("problems", "--job", "mail", "--day", "2024-03-01", "-o", "json").json()["problems"]
    assert problem["command"].startswith(f"prime run mark {run_id} success")
    project.prime(*shlex.split(problem["command"])[1:])
    assert (project.agent.run(run_id)["state"], mails.read_text()) == ("success", "sent\n")


def test_functions_and_their_items_do_the_same(agent: AgentProcess, project: Project) -> None:
    project.apply({"jobs/build_jobs.py": FUNCTIONS})
    run = project.run("job", "run", "build")
    assert (run["state"], agent.output(run["id"], "build")) == ("success", b"13 us us False\n")
    assert not any(lost_files(run))


def test_a_rerun_gets_the_fixed_code_and_keeps_the_edits_of_earlier_steps(
    agent: AgentProcess, project: Project
) -> None:
    project.apply({"scripts/words.py": "TITLE = missing\n"})
    failed = project.run("job", "run", "orders")
    assert (failed["state"], agent.output(failed["id"], "alert")) == ("failed", b"header\neu 13\n")
    project.apply({"scripts/words.py": FILES["scripts/words.py"]})
    fixed = project.run("run", "clear", failed["id"], "--instance", "report", "--latest")
    assert (fixed["state"], printed(agent, fixed, "report")) == ("success", REPORT)
    assert fixed["instances"][0]["attempts"] == []


@pytest.mark.parametrize(("allow", "is_warned"), [("", True), (", old_files", False)])
def test_a_changed_step_that_reruns_over_its_old_files_is_named(project: Project, allow: str, is_warned: bool) -> None:
    job = FILES["jobs/orders/job.yaml"].replace("edited_files", f"edited_files{allow}")
    project.apply({"scripts/words.py": "TITLE = missing\n", "jobs/orders/job.yaml": job})
    failed = project.run("job", "run", "orders")
    project.apply({"scripts/words.py": FILES["scripts/words.py"]})
    cleared = project.prime("run", "clear", failed["id"], "--instance", "report", "--latest")
    assert ("old_files" in cleared.err, "old_files" in cleared.out) == (is_warned, False)


def test_a_new_version_of_a_file_that_a_step_edited_needs_a_fresh_start(agent: AgentProcess, project: Project) -> None:
    project.apply({"scripts/words.py": "TITLE = missing\n"})
    failed = project.run("job", "run", "orders")
    project.apply({"scripts/words.py": FILES["scripts/words.py"], "data/rows.csv": "v2\n"})
    lost = project.run("run", "clear", failed["id"], "--instance", "report", "--latest")
    assert (lost["reason"], agent.output(lost["id"], "alert")) == ("workspace_lost", b"v2\n")
    again = project.run("run", "retry", lost["id"])
    assert (again["state"], printed(agent, again, "report")) == ("success", REPORT.replace(b"header", b"v2"))


def test_a_fail_hook_runs_without_a_variable_that_the_failed_step_would_have_given(
    agent: AgentProcess, project: Project
) -> None:
    job = """
version: 3
name: load
env: {TABLE: "{{ .tasks.create.outputs.table }}"}
task: {name: shell, config: {SCRIPT: "true"}}
hooks:
  - {name: shell, instance: create, hooktype: pre, env: {TABLE: ""}, config: {SCRIPT: "false"}}
  - {name: shell, instance: alert, hooktype: fail, config: {SCRIPT: 'echo $REGION ${TABLE-unset}'}}
"""
    project.apply({"jobs/load/job.yaml": job})
    run = project.run("job", "run", "load")
    assert agent.output(run["id"], "alert") == b"eu unset\n"
    assert "TABLE" in run["instances"][-1]["attempts"][0]["message"]


def test_each_step_has_its_own_memory_limit(agent: AgentProcess, project: Project) -> None:
    functions = """
import time

import prime


@prime.step(memory="100Mi", memory_limit="1Gi")
def large():
    return len(b"x" * 150 * 2**20)


@prime.job(steps=[large], metadata={"resource": {"limit": {"memory": "100Mi"}}})
def train(large):
    data = b"x" * large
    time.sleep(60)
    return len(data)
"""
    project.apply({"jobs/train_jobs.py": functions})
    large, train = project.run("job", "run", "train")["instances"]
    assert (large["state"], train["attempts"][0]["reason"]) == ("success", "oom")


def test_a_pipeline_test_runs_the_scripts_in_the_same_way(project: Project) -> None:
    test = f"""
version: 1
tests:
  - name: the report has the fetched rows
    with: {{secrets: {{API_TOKEN: {TOKEN}}}}}
    at: 2026-03-02T02:00:00Z
    given: {{/fetch: real, /report: real}}
    expect: {{/report: {{output: {{has: eu 13}}}}}}
"""
    environments = f"test: {{host: '{project.agent.url}', tests: allowed}}\n"
    write(project.folder, {"jobs/orders/job.test.yaml": test, "environments.yaml": environments})
    done = prime("test", "-o", "json", folder=project.folder)
    assert [test["state"] for test in done.json()["tests"]] == ["passed"], done.out


def test_job_exec_starts_in_a_folder_with_the_files(project: Project, capfd: pytest.CaptureFixture[str]) -> None:
    done = prime("job", "exec", "orders", "--instance", "alert", folder=project.folder)
    assert (done.code, capfd.readouterr().out) == (0, "header\n"), done.err


NIGHTLY = """
version: 3
name: nightly
schedule: {interval: "0 2 * * *", start_date: 2024-01-01, end_date: 2024-02-01}
behavior: {needs_ticks: all}
window: {size: 1d}
files: [split.sh]
steps:
  split: {task: shell, config: {SCRIPT: 'cd "${WORKSPACE:-$JOB_DIR/in}"; sh split.sh; echo split >> TOP/seen'}}
  load: {task: shell, after: [split], config: {SCRIPT: 'test -e TOP/warehouse && echo part-* >> TOP/seen'}}
"""


def failed_day(project: Project, keys: str) -> Path:
    """Let the second step of a day fail, and remove the cause. Return the file in which the steps note their work."""
    job = NIGHTLY.replace("TOP", str(project.folder)) + keys
    project.apply({"split.sh": "touch part-acme part-test\n", "jobs/nightly/job.yaml": job})
    words = ("backfill", "nightly", "--day", "2024-01-10", "--yes", "--wait", "--host", project.agent.url)
    assert prime(*words, folder=project.folder).code == 1
    (project.folder / "warehouse").touch()
    return project.folder / "seen"


@pytest.mark.parametrize(
    ("keys", "is_fixed", "expected"),
    [
        ("", True, "split\nsplit\npart-acme\n"),
        ("", False, "split\npart-acme part-test\n"),
        ("allow: [old_files]", True, "split\nsplit\npart-acme part-test\n"),
    ],
)
def test_changed_code_is_repaired_in_a_new_folder(project: Project, keys: str, is_fixed: bool, expected: str) -> None:
    # Without the rule, this step's success keeps the folder.
    before = "  fetch: {task: shell, after: [], config: {SCRIPT: 'true'}}\n"
    seen = failed_day(project, before + keys)
    if is_fixed:
        project.apply({"split.sh": "touch part-acme\n"})
    project.prime("repair", "nightly", "--stale", "--yes", "--wait")
    assert seen.read_text() == expected


def test_starting_over_repeats_successful_steps_only_on_request(project: Project) -> None:
    seen = failed_day(project, "")
    job = (project.folder / "jobs/nightly/job.yaml").read_text()
    project.apply({"jobs/nightly/job.yaml": job.replace("echo part-*", "echo loaded part-*")})
    prime("repair", "nightly", "--yes", "--wait", "--host", project.agent.url, folder=project.folder)
    assert seen.read_text() == "split\n"
    project.prime("repair", "nightly", "--stale", "--yes", "--wait")
    assert seen.read_text() == "split\nsplit\nloaded part-acme part-test\n"


def test_a_repair_reruns_the_step_that_names_an_edited_script_beside_it(project: Project) -> None:
    seen = failed_day(project, 'workdir: ""\nallow: [new_files]')
    project.apply({"split.sh": "touch part-acme\n"})
    project.prime("repair", "nightly", "--stale", "--yes", "--wait")
    assert seen.read_text().count("split") == 2
