"""`prime backfill` in a terminal, and the choice of jobs that it shares with other commands."""

from __future__ import annotations

import os
import pty
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from agent.cli.terminal.progress import bar
from tests.cli.project import Prime, shell_job
from tests.e2e.agents import PROGRAM, AgentProcess

pytestmark = pytest.mark.e2e

DAILY = 'schedule: {start_date: "2024-01-01", end_date: "2024-02-01", interval: "0 2 * * *"}\n'


def windowed(folder: Path, name: str, script: str, more: str = "") -> None:
    shell_job(folder, name, script, DAILY + more)
    file = folder / "jobs" / name / "job.yaml"
    file.write_text(file.read_text().replace("task: {", "task: {window: {size: 24h, truncate_to: d}, "))


def test_a_terminal_is_asked_about_older_ticks_and_sees_the_progress(
    applied: Prime, agent: AgentProcess, folder: Path
) -> None:
    gate, days = folder / "gate", folder / "days"
    wait = f"until [ $DSTART != 2024-01-04T00:00:00Z ] || [ -e {gate} ]; do sleep 0.2; done"
    windowed(folder, "load", f"{wait}; echo $DSTART | cut -c 9-10 >> {days}")
    assert applied("job", "apply").code == 0
    assert applied("backfill", "load", "--from", "2024-01-09", "--to", "2024-01-09", "--yes", "--wait").code == 0
    words = ("backfill", "lo*", "--from", "2024-01-03", "--to", "2024-01-04", "--wait")
    refused = applied(*words, "--yes")
    assert (refused.code, "needs_ticks: all" in refused.err, days.read_text()) == (1, True, "09\n")

    ours, theirs = pty.openpty()
    streams = dict.fromkeys(("stdin", "stdout", "stderr"), theirs)
    env, shown = os.environ | {"PRIME_HOST": agent.url, "TERM": "xterm"}, ""
    with subprocess.Popen([*PROGRAM, *words], cwd=folder, env=env, **streams) as command, suppress(OSError):
        os.close(theirs)
        os.write(ours, b"y\ny\n")
        while piece := os.read(ours, 4096):
            shown += piece.decode()
            if "1 of 2 runs" in shown:
                gate.touch()
    os.close(ours)
    assert (command.returncode, shown.count("(--older)?"), "[##########----------]" in shown) == (0, 1, True), shown
    assert sorted(days.read_text().split()) == ["03", "04", "09"]


def test_a_repair_of_a_loaded_day_explains_how_to_reload_it(applied: Prime, folder: Path) -> None:
    loads = folder / "loads"
    windowed(folder, "load", f"echo once >> {loads}")
    assert applied("job", "apply").code == 0
    selection = ("load", "--day", "2024-01-03", "--yes", "--wait")
    assert applied("backfill", *selection).code == 0

    assert "`backfill --again`" in applied("repair", *selection).err
    assert "--again" not in applied("repair", "load", "--yes").err
    assert applied("backfill", "--again", *selection).code == 0
    assert loads.read_text().split() == ["once", "once"]


def test_a_failed_tick_gives_the_exit_code_1_and_other_commands_choose_its_job_alike(
    applied: Prime, folder: Path
) -> None:
    windowed(folder, "in.a", "exit 3")
    windowed(folder, "in.b", "true")
    windowed(folder, "sum", "true", "dependencies: [{job: in.a}, {job: in.b}]\n")
    assert applied("job", "apply").code == 0
    days = ("--day", "2024-01-03")
    ended = applied("backfill", "sum", "--upstream", *days, "--yes", "--wait")
    assert (ended.code, ended.out.splitlines()[-1].split()[::2][:2]) == (1, ["backfill", "failed"])
    listed = applied("job", "list", "in.*", "--downstream", "--except", "in.b", "-o", "json").json()
    assert [job["name"] for job in listed["jobs"]] == ["in.a", "sum"]
    project = ("-p", folder.parent.name, "--check")
    assert applied("problems", "--job", "in.*", *project).code == 1
    assert applied("problems", "--job", "in.*", "--except", "in.a", *project).code == 0
    assert applied("repair", "sum", "--upstream", "--dry-run", "-o", "json").json()["plan"]["ticks"][0]["job"] == "in.a"
    assert applied("backfill", "--from", "2024-01-04", "--to", "2024-01-03").code == 2
    assert applied("backfill", *days, "--to", "2024-01-04").code == 2
    assert applied("backfill", "--from", "2024-01-04").code == 2
    assert applied("repair", "--day", "2024-01-04", "--dry-run", "-o", "json").json()["plan"]["total"] == 0
    named = applied("repair", "--include", "in.b@2024-01-09", "--dry-run", "-o", "json").json()["plan"]
    assert named["ticks"][0]["scheduled_at"] == "2024-01-10T02:00:00Z"
    assert [applied("repair", "--include", text).code for text in ("in.b", "in.b@2020-01-01")] == [2, 2]


def test_a_backfill_fails_if_it_runs_nothing_for_lack_of_a_load_behind_a_build(applied: Prime, folder: Path) -> None:
    windowed(folder, "load", "true")
    windowed(folder, "build", "true", "dependencies: [{job: load}]\nbehavior: {needs_ticks: latest}\n")
    windowed(folder, "report", f"echo $DSTART >> {folder / 'days'}", "dependencies: [{job: build}]\n")
    assert applied("job", "apply").code == 0
    assert applied("backfill", "build", "--day", "2024-01-03", "--yes", "--wait").code == 0
    words = ("backfill", "report", "--day", "2024-01-03")
    assert [applied(*words, *more).code for more in (["--dry-run"], [], ["--yes"])] == [0, 1, 1]
    advised = applied(*words).err.split("`")[1].split()
    assert applied(*advised[1:], "--wait").code == 0
    assert (folder / "days").read_text() == "2024-01-03T00:00:00Z\n"


@pytest.mark.parametrize(
    ("left_s", "end"), [(None, "failed"), (0.2, "about 1 s left"), (170, "about 3 min left"), (9000, "about 2 h left")]
)
def test_the_bar_has_the_time_that_is_left(left_s: float | None, end: str) -> None:
    line = bar(25, 100, 2, left_s)
    assert (line.startswith("[#####---------------] 25 of 100"), line.endswith(end)) == (True, True)
