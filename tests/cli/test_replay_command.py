"""`prime replay`, against a real agent."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from agent.cli.commands import replay
from tests.cli.project import SHELL, Prime
from tests.cli.terminal import prime
from tests.e2e.agents import AgentProcess

pytestmark = pytest.mark.e2e

DAILY = 'schedule: {start_date: "2023-12-31", interval: "@daily"}\n'
FAILS_ON_THE_SECOND = "case $SCHEDULED_AT in 2024-01-02*) test -e {gate};; esac"


@pytest.fixture
def daily(applied: Prime, folder: Path, tmp_path: Path) -> Prime:
    """A job that fails for the second of January, until a file is there."""
    path = folder / "jobs" / "daily" / "job.yaml"
    path.parent.mkdir()
    path.write_text(SHELL.format(name="daily", script=FAILS_ON_THE_SECOND.format(gate=tmp_path / "gate")) + DAILY)
    assert applied("job", "apply").code == 0
    return applied


def made(ask: Prime, *words: str) -> Any:
    return ask("replay", "create", "daily", *words)


def test_a_replay_from_its_plan_to_its_second_round(daily: Prime, tmp_path: Path) -> None:
    plan = made(daily, "2024-01-01", "2024-01-03", "--dry-run")
    assert (plan.code, plan.out.count(" run ")) == (0, 3)
    assert "3 ticks: 3 would be run, 0 skipped" in plan.err
    assert daily("replay", "list", "-p", tmp_path.name).out.splitlines()[1:] == []
    done = made(daily, "2024-01-01", "2024-01-03", "--wait", "--parallel", "2")
    assert done.code == 1, done.err
    assert "ended: 1 failed, 2 success; running: none" in done.out
    (one,) = daily("replay", "list", "-p", tmp_path.name, "-o", "json").json()["replays"]
    replay_id, short = one["id"], one["id"][:8]
    assert f"`prime replay resume {replay_id} --failed`" in done.out
    listed = daily("run", "list", "--replay", short, "-o", "json").json()["runs"]
    assert len(listed) == 3
    assert f"replay {replay_id} by" in daily("run", "show", listed[0]["id"]).out
    (tmp_path / "gate").touch()
    resumed = daily("replay", "resume", short.upper(), "--failed", "--wait")
    assert (resumed.code, "3 success" in resumed.out) == (0, True)
    assert "resume, the failed ones again" in daily("replay", "show", short).out
    text = daily("replay", "list", "--job", "daily", "--state", "success").out
    assert replay_id in text
    assert " 3/3 " in text
    plan = made(daily, "2024-01-01", "2024-01-04", "--dry-run", "--reprocess", "none", "-o", "json").json()
    assert [tick["run"] for tick in plan["ticks"]] == [False, False, False, True]


def test_the_runs_of_a_period_are_cleared_together(daily: Prime, tmp_path: Path) -> None:
    assert made(daily, "2024-01-01", "2024-01-03", "--wait", "--parallel", "3").code == 1
    (tmp_path / "gate").touch()
    words = ("run", "clear", "--job", "daily", "--from", "2024-01-01", "--to", "2024-01-03", "--only-failed")
    tried = daily(*words, "--dry-run")
    assert (tried.code, tried.err) == (0, "1 run would be cleared, 2 left\n")
    assert [line.split()[1:4] for line in tried.out.splitlines()[1:]] == [
        ["2024-01-01T00:00:00Z", "success", "-"],
        ["2024-01-02T00:00:00Z", "failed", "shell"],
        ["2024-01-03T00:00:00Z", "success", "-"],
    ]
    assert daily(*words).code == 4, "a later day has run"
    words = (*words, "--older")
    done = daily(*words, "-o", "json").json()
    (again,) = (row["run"] for row in done["runs"] if row["instances"])
    assert daily("run", "wait", again).code == 0
    assert daily(*words).code == 4
    for wrong in (
        (),
        (again, "--job", "daily"),
        ("--job", "daily"),
        (again, "--dry-run"),
        (again, "--to", "2024-01-01"),
    ):
        assert daily("run", "clear", *wrong).code == 2


def test_one_that_nobody_waits_for_tells_its_id_and_the_same_request_gets_it_again(daily: Prime) -> None:
    first = made(daily, "2024-02-01", "--request-id", "k", "--reverse", "--stop-on-failure")
    assert first.code == 0, first.err
    replay_id = first.out.strip()
    assert f"see `prime replay show {replay_id}`" in first.err
    again = made(daily, "2024-02-01", "--request-id", "k", "--reverse", "--stop-on-failure")
    assert (again.out, "existing replay" in again.err) == (first.out, True)
    shown = daily("replay", "show", replay_id).out
    assert "1 in parallel, in reverse order, stops on failure, reprocess completed" in shown
    assert made(daily, "2024-02-01", "2024-02-02", "--request-id", "k").code == 4


def test_what_depends_on_it_runs_again_with_it(daily: Prime, folder: Path, tmp_path: Path) -> None:
    (tmp_path / "gate").touch()
    path = folder / "jobs" / "below" / "job.yaml"
    path.parent.mkdir()
    path.write_text(SHELL.format(name="below", script="true") + "dependencies: [{job: daily}]\n" + DAILY)
    assert daily("job", "apply").code == 0
    plan = made(daily, "2024-01-01", "2024-01-02", "--downstream", "--dry-run")
    assert [line.split()[:2] for line in plan.out.splitlines()[1:]] == [
        [f"{tmp_path.name}/{job}", f"2024-01-0{day}T00:00:00Z"] for job in ("daily", "below") for day in (1, 2)
    ]
    done = made(daily, "2024-01-01", "2024-01-02", "--downstream", "--wait")
    assert (done.code, "ended: 4 success; running: none" in done.out) == (0, True), done
    assert f"{tmp_path.name}/below" in done.out
    assert f"{tmp_path.name}/daily and 1 downstream" in daily("replay", "list", "--job", "below").out


def test_the_config_of_its_runs_can_be_given(applied: Prime) -> None:
    done = applied("replay", "create", "greet", "2026-01-02", "--job-config", "EXIT=3", "--wait", "-o", "json")
    assert (done.code, done.json()["replay"]["counts"]) == (1, {"failed": 1})


def test_exit_codes_of_what_is_refused_or_mistyped(daily: Prime, tmp_path: Path) -> None:
    for words, code, told in (
        (("2023-01-01",), 4, "before the job's start_date"),
        (("2024-01-01", "--parallel", "0"), 2, "0 is not in the range"),
        (("2024-01-01", "--job-config", "x"), 2, "'x': expected NAME=VALUE"),
        (("yesterday-or-so",), 4, "expected a time"),
    ):
        done = made(daily, *words)
        assert (done.code, told in done.err) == (code, True), done.err
    assert daily("replay", "show", "r-none0").code == 4
    assert daily("replay", "cancel", "r-none0").code == 4
    assert daily("replay", "list", "-p", "nowhere").code == 4
    assert daily("replay", "list", "-p", tmp_path.name, "--job", "dayli").code == 4
    assert daily("replay", "list", "--job", "none").code == 0
    done = made(daily, "2024-03-01", "2024-03-03", "--wait")
    assert done.code == 0
    assert daily("replay", "cancel", done.out.split()[1], "--wait").code == 4


def test_ids_are_offered_where_one_is_to_be_named(daily: Prime, agent: AgentProcess, folder: Path) -> None:
    replay_id = made(daily, "2024-04-01").out.strip()
    words = f"prime replay show {replay_id[:4]}"
    env = {"_PRIME_COMPLETE": "bash_complete", "COMP_WORDS": words, "COMP_CWORD": "3", "PRIME_HOST": agent.url}
    assert f"plain,{replay_id}" in prime(folder=folder, env=env).out.split()


@pytest.mark.parametrize("in_terminal", [False, True])
def test_a_resume_says_that_the_job_has_changed_and_can_use_the_latest(
    in_terminal: bool, daily: Prime, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    resume = ("replay", "resume", made(daily, "2024-01-02", "--wait", "-o", "json").json()["replay"]["id"], "--failed")
    (folder / "jobs/daily/job.yaml").write_text(SHELL.format(name="daily", script="true") + DAILY)
    assert daily("job", "apply").code == 0
    monkeypatch.setattr(replay, "sys", SimpleNamespace(stdin=SimpleNamespace(isatty=lambda: in_terminal)))
    old = daily(*resume, "--wait", stdin="n\n")
    assert (old.code, "--latest" in old.err) == (1, True)
    assert daily(*resume, "--wait", *([] if in_terminal else ["--latest"]), stdin="y\n").code == 0
