"""`job plan`, and `job apply --prune`: what an apply would change, and what it deletes."""

from __future__ import annotations

import os
import pty
import subprocess
from pathlib import Path
from typing import Any

import pytest

from tests.cli.project import Prime, shell_job
from tests.e2e.agents import PROGRAM, AgentProcess

pytestmark = pytest.mark.e2e

CHANGES = 5
HOURLY = 'schedule: {start_date: "2024-01-01", interval: "0 * * * *"}\n'


def names(ask: Prime) -> list[str]:
    return [job["name"] for job in ask("job", "list", "-o", "json").json()["jobs"]]


def plan(ask: Prime, *words: str | Path) -> tuple[int, dict[str, Any], dict[str, Any]]:
    """(exit code, the plan, its jobs by name)."""
    done = ask("job", "plan", *words, "-o", "json")
    view = done.json()
    return done.code, view, {job["name"]: job for job in view["jobs"]}


def test_a_plan_tells_what_the_next_apply_changes(ask: Prime, folder: Path) -> None:
    code, view, jobs = plan(ask)
    assert (code, view["changed"], jobs["greet"]["effect"]) == (CHANGES, True, "new")
    assert jobs["greet"]["next_tick"]["before"] is None
    assert jobs["greet"]["next_tick"]["after"].endswith("T00:00:00Z")
    assert {"what": "variables.greeting", "before": None, "after": "hello"} in view["settings"]
    assert ask("job", "list").code == 4, "a plan applies nothing, not even the project"
    assert ask("plugin", "apply").code == ask("job", "apply").code == 0
    code, view, jobs = plan(ask)
    assert (code, view["changed"], view["settings"], jobs["greet"]["effect"]) == (0, False, [], "unchanged")
    assert ask("job", "plan").out == "1 job: 0 new, 0 changed, 1 unchanged\n"

    job = folder / "jobs/greet/job.yaml"
    job.write_text(job.read_text().replace("@daily", "0 5 * * *").replace("size: 24h", "size: 48h"))
    (folder / "jobs/greet/assets/words.txt").write_text("bye\n")
    project = folder / "optimus.yaml"
    project.write_text(project.read_text().replace("hello", "welcome"))
    shell_job(folder, "added", "true", HOURLY)
    code, view, jobs = plan(ask)
    assert (code, jobs["added"]["effect"], jobs["greet"]["effect"]) == (CHANGES, "new", "changed")
    assert view["settings"] == [{"what": "variables.greeting", "before": "hello", "after": "welcome"}]
    assert jobs["greet"]["changes"] == [
        {"what": "schedule.interval", "before": "@daily", "after": "0 5 * * *"},
        {"what": "task.window.size", "before": "24h", "after": "48h"},
    ]
    assert "+bye" in jobs["greet"]["texts"]["assets/words.txt"].splitlines()
    tick = jobs["greet"]["next_tick"]
    assert (tick["before"][11:], tick["after"][11:]) == ("00:00:00Z", "05:00:00Z")
    shown = ask("job", "plan")
    assert shown.code == CHANGES
    assert f"-> {tick['after_data']['label']} (tick " in shown.out
    assert f"next tick {tick['before_data']['label']} (tick " in shown.out
    assert '    schedule.interval: "@daily" -> "0 5 * * *"\n' in shown.out
    assert "\n      +bye\n" in shown.out
    assert all(f"    {note}\n" in shown.out for note in jobs["greet"]["schedule"]["notes"])
    assert plan(ask, "jobs/greet")[2].keys() == {"greet"}


def test_a_plan_in_which_only_settings_change_counts_them_and_hides_secrets(applied: Prime, folder: Path) -> None:
    project = folder / "optimus.yaml"
    project.write_text(project.read_text().replace("hello", "welcome, api_token: sesame"))
    shown = applied("job", "plan")
    assert (shown.code, "sesame" in shown.out) == (CHANGES, False)
    assert shown.out.endswith("1 unchanged; 2 project settings changed\n")
    assert plan(applied)[1]["settings"] == applied("job", "apply", "-o", "json").json()["settings"]


def test_a_plan_of_jobs_with_errors_is_refused(applied: Prime, folder: Path) -> None:
    shell_job(folder, "wrong", "{{ .nope }}")
    done = applied("job", "plan")
    assert (done.code, "jobs/wrong/job.yaml" in done.err) == (4, True)


def test_pruning_deletes_only_what_the_folders_of_the_namespaces_have_no_more(applied: Prime, folder: Path) -> None:
    with (folder / "optimus.yaml").open("a") as project:
        project.write("  - {name: more, job: {path: more/jobs}}\n")
    shell_job(folder, "old", "true")
    shell_job(folder / "more", "other", "true")
    assert applied("job", "apply").code == 0
    text = (folder / "optimus.yaml").read_text()
    (folder / "optimus.yaml").write_text(text.replace("  - {name: more, job: {path: more/jobs}}\n", ""))
    (folder / "jobs/old/job.yaml").unlink()
    code, view, _jobs = plan(applied)
    assert (code, view["missing"]) == (0, [{"name": "old", "namespace": "sales"}])
    assert plan(applied, "--prune")[0] == CHANGES
    assert "- old " in applied("job", "plan").out
    assert applied("job", "apply", "--prune").code == 2, "there is no terminal to ask on"
    assert applied("job", "apply", "--yes").code == 2
    assert names(applied) == ["greet", "old", "other"]
    assert applied("job", "apply", "jobs/greet", "--prune", "--yes", "-o", "json").json()["deleted"] == []
    done = applied("job", "apply", "--prune", "--yes")
    assert (done.code, done.out.endswith("; deleted 1 job: old\n")) == (0, True)
    assert names(applied) == ["greet", "other"], "the folder does not have the namespace of the other one"
    assert applied("job", "apply", "--prune", "--yes", "-o", "json").json()["deleted"] == []


def test_a_job_that_moves_to_another_namespace_is_not_deleted(applied: Prime, folder: Path) -> None:
    with (folder / "optimus.yaml").open("a") as project:
        project.write("  - {name: more, job: {path: more/jobs}}\n")
    shell_job(folder, "moves", "true")
    shell_job(folder / "more", "stays", "true")
    assert applied("job", "apply").code == 0
    (folder / "jobs/moves").rename(folder / "more/jobs/moves")
    (change,) = plan(applied)[2]["moves"]["changes"]
    assert change == {"what": "namespace", "before": "sales", "after": "more"}
    assert applied("job", "apply", "jobs", "--prune", "--yes").code == 0
    assert applied("job", "apply", "--prune", "--yes", "--move").code == 0
    assert names(applied) == ["greet", "moves", "stays"]


def test_nothing_is_deleted_while_a_job_of_the_folder_cannot_be_read(applied: Prime, folder: Path) -> None:
    shell_job(folder, "old", "true")
    with (folder / "optimus.yaml").open("a") as project:
        project.write("  - {name: more, job: {path: more/jobs}}\n")
    shell_job(folder / "more", "other", "true")
    assert applied("job", "apply").code == 0
    (folder / "jobs/old/job.yaml").unlink()
    (folder / "more/jobs/other/job.yaml").write_text("name: [\n")
    assert applied("job", "apply", "jobs", "--prune", "--yes").code == 4
    assert names(applied) == ["greet", "old", "other"]


@pytest.mark.parametrize(("typed", "code", "left"), [("n", 1, ["greet", "old"]), ("y", 0, ["greet"])])
def test_on_a_terminal_the_user_is_asked_before_anything_is_changed(
    applied: Prime, agent: AgentProcess, folder: Path, typed: str, code: int, left: list[str]
) -> None:
    shell_job(folder, "old", "true")
    assert applied("job", "apply").code == 0
    (folder / "jobs/old/job.yaml").unlink()
    ours, theirs = pty.openpty()
    os.write(ours, f"{typed}\n".encode())
    command = [*PROGRAM, "--host", agent.url, "job", "apply", "--prune"]
    done = subprocess.run(command, cwd=folder, stdin=theirs, capture_output=True, text=True, timeout=60, check=False)
    os.close(ours)
    os.close(theirs)
    assert (done.returncode, names(applied)) == (code, left), done.stderr
    assert "old" in done.stderr


def test_a_plan_has_new_dependencies_of_jobs_whose_files_are_unchanged(ask: Prime, folder: Path) -> None:
    plugin = folder / "plugins/optimus-plugin-query.yaml"
    text = "version: 1\nname: query\nplugin_versions: {default: {image: i, entrypoint: {script: s}}}\n"
    plugin.write_text(f"{text}destination_urn_template: 'snowflake://shop.raw.<TABLE>'\n")
    for name, query in (("orders", "select 1"), ("report", "select * from SHOP.RAW.ORDERS")):
        (folder / "jobs" / name).mkdir()
        task = f"task: {{name: query, config: {{TABLE: {name}, SQL: {query}}}}}\n"
        (folder / "jobs" / name / "job.yaml").write_text(f"version: 2\nname: {name}\nowner: o\n{HOURLY}{task}")
    assert ask("plugin", "apply").code == ask("job", "apply").code == 0
    plugin.write_text(plugin.read_text() + "asset_parsers: {snowflake: [{env: SQL}]}\n")
    assert ask("plugin", "apply").code == 0
    code, view, jobs = plan(ask)
    (change,) = view["dependencies"]
    assert (code, view["changed"], jobs["report"]["effect"]) == (CHANGES, True, "unchanged")
    assert (change["effect"], change["job"], change["on"]) == (
        "added",
        *(f"{view['project']}/{name}" for name in ("report", "orders")),
    )
    assert "snowflake://shop.raw.orders" in ask("job", "plan").out
    assert ask("job", "apply").code == ask("job", "plan").code == 0


def test_a_plan_names_the_rename_if_a_scheduled_job_appears_as_another_is_gone(applied: Prime, folder: Path) -> None:
    shell_job(folder, "other", "true")
    assert "prime job rename" not in applied("job", "plan").err
    file = folder / "jobs/greet/job.yaml"
    file.write_text(file.read_text().replace("name: greet", "name: welcome"))
    assert "prime job rename greet welcome" in applied("job", "plan").err
