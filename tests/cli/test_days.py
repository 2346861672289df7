"""Commands show the day of a tick's data, and select by it."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from agent.cli import option_types
from tests.cli.project import Prime
from tests.cli.terminal import UNUSED_URL, on_terminal, prime
from tests.e2e.agents import AgentProcess

DAY, NEXT_DAY, TICK = "2024-03-14", "2024-03-15", "2024-03-15T02:00:00Z"
JOBS: dict[str, tuple[str, dict[str, str], dict[str, Any]]] = {
    "load": ("0 2 * * *", {"size": "1d"}, {}),
    "sums": ("0 2 * * *", {"size": "1d"}, {"dependencies": [{"job": "load", "on_failure": "fail"}]}),
    "hourly": ("0 * * * *", {"size": "1h"}, {}),
    "east": ("0 20 * * *", {"size": "1d", "location": "Asia/Tokyo"}, {}),
    "plain": ("0 2 * * *", {}, {}),
}


def write_project(root: Path) -> Path:
    """Write jobs that fail while the folder has a file with their name and the time of the tick."""
    (root / "optimus.yaml").write_text(
        f"project: {{name: {root.name}}}\nnamespaces: [{{name: a, job: {{path: jobs}}}}]"
    )
    for name, (interval, window, more) in JOBS.items():
        script = f'echo "from $DSTART"; test ! -e "{root}/$PRIME_JOB@$SCHEDULED_AT"'
        spec = {
            "version": 3,
            "name": name,
            "owner": "me",
            "schedule": {"start_date": "2024-03-01", "end_date": "2024-03-31", "interval": interval},
            "behavior": {"needs_ticks": "all"},
            "task": {"name": "shell", "config": {"SCRIPT": script}, **({"window": window} if window else {})},
        }
        (root / "jobs" / name).mkdir(parents=True)
        (root / "jobs" / name / "job.yaml").write_text(json.dumps(spec | more))
    return root


@pytest.fixture
def root(tmp_path: Path) -> Path:
    return write_project(tmp_path)


@pytest.fixture
def days(agent: AgentProcess, root: Path) -> Prime:
    def ask(*words: str) -> Any:
        return prime("--host", agent.url, *words, folder=root)

    assert ask("job", "apply").code == 0
    return ask


@pytest.mark.e2e
def test_a_failed_day_has_one_date_in_every_command(days: Prime, root: Path) -> None:
    broken, here = root / f"load@{TICK}", ("--project", root.name)
    broken.touch()
    failed = days("backfill", "load", "sums", "--from", "2024-03-13", "--to", NEXT_DAY, "--yes", "--wait", "-o", "json")
    assert failed.code == 1
    assert f"load ({DAY}) failed" in days("problems", *here, "--from", DAY, "--to", DAY).out
    assert days("problems", *here, "--check", "--from", NEXT_DAY).code == 0
    assert days("problems", *here, "--check", "--to", "2024-03-13").code == 0
    (run,) = days("run", "list", "load", "--day", DAY, "-o", "json").json()["runs"]
    assert (run["scheduled_at"], run["state"]) == (TICK, "failed")
    row = days("run", "list", "load", "--day", DAY).out.splitlines()[1].split()
    assert (row[0], row[-1]) == (run["id"], DAY)
    assert f"from {DAY}T" in days("run", "logs", "load", "--day", DAY).out
    assert f"data for {DAY}, scheduled at {TICK}, backfill r-" in days("run", "show", "load", "--day", DAY).out
    assert [DAY in line.split() for line in days("job", "ticks", "load").out.splitlines() if run["id"] in line] == [
        True
    ]
    title = days("replay", "show", run["replay"]).out.splitlines()[0]
    assert title.split() == ["backfill", run["replay"], root.name, f"2024-03-13..{NEXT_DAY}", "failed"]
    assert DAY in days("problems", "dismiss", "load", "--from", DAY, "--to", DAY, "--dry-run").out.split()

    broken.unlink()
    assert days("repair", "--from", NEXT_DAY, "--dry-run", "-o", "json").json()["plan"]["total"] == 0
    repaired = days("repair", "--from", DAY, "--to", DAY, "--yes", "--wait")
    assert (repaired.code, repaired.out.splitlines()[1].split()[:4]) == (0, [f"{root.name}/load", "1", DAY, DAY])
    assert days("run", "wait", "load", "--day", DAY).code == 0

    assert days("job", "rename", "load", "fetch").code == 0
    assert f"from {DAY}T" in days("run", "logs", "fetch", "--day", DAY).out
    assert run["id"] in days("run", "list", "fetch").out


@pytest.mark.e2e
def test_marking_a_day_changes_the_run_of_its_tick_and_names_a_later_manual_run(days: Prime) -> None:
    assert days("backfill", "load", "--from", DAY, "--to", DAY, "--yes", "--wait").code == 0
    manual = days("job", "run", "load", "--day", DAY, "--wait", "-o", "json").json()["run"]["id"]
    marked = days("run", "mark", "load", "failed", "--day", DAY, "--reason", "late")
    assert (marked.code, manual in marked.err) == (0, True), marked
    assert days("run", "wait", manual).code == 0


@pytest.mark.e2e
def test_a_day_selects_its_tick_for_a_run_and_for_an_import(days: Prime) -> None:
    def time_of(*words: str) -> str:
        return str(days(*words, "--day", DAY, "-o", "json").json()["run"]["scheduled_at"])

    assert time_of("job", "run", "load") == time_of("run", "import", "sums", "--state", "success") == TICK
    assert time_of("job", "run", "east") == time_of("run", "show", "east") == f"{DAY}T20:00:00Z"
    assert time_of("job", "run", "plain") == time_of("run", "show", "plain") == f"{DAY}T02:00:00Z"
    assert "DATA" not in days("run", "list", "plain").out
    assert days("run", "show", "load", "--day", NEXT_DAY).code == 4


@pytest.mark.e2e
def test_the_ticks_of_a_day_are_listed_where_one_is_needed(days: Prime) -> None:
    several = days("job", "run", "hourly", "--day", DAY)
    assert (several.code, f"{DAY}T06:00:00Z ({DAY} 05:00)" in several.err) == (2, True)
    ids = [days("job", "run", "hourly", "--at", f"{DAY}T{hour}:00:00Z").out.strip() for hour in ("06", "07")]
    assert f"{DAY} 05:00" in days("run", "list", "hourly", "--day", DAY).out
    refused = days("run", "cancel", "hourly", "--day", DAY)
    assert (refused.code, [one in refused.err for one in ids]) == (2, [True, True])


@pytest.mark.parametrize(("job", "tick"), [("load", TICK), ("east", f"{DAY}T20:00:00Z"), ("plain", f"{DAY}T02:00:00Z")])
def test_a_job_is_compiled_for_a_day_without_an_agent(job: str, tick: str, root: Path) -> None:
    compiled = prime("job", "compile", job, "--day", DAY, "-o", "json", folder=root).json()
    assert compiled["scheduled_at"] == tick
    shown = prime("job", "compile", job, "--at", tick, folder=root).out
    assert shown.startswith("NAME" if job == "plain" else f"data for {DAY},")


def test_the_next_ticks_have_their_days_on_a_terminal(root: Path) -> None:
    words = ("job", "next", "load", "--after", f"{DAY}T12:00:00Z", "--count", "1")
    assert (prime(*words, folder=root).out, on_terminal(*words, folder=root)) == (f"{TICK}\n", f"{DAY} (tick {TICK})\n")


@pytest.mark.parametrize(
    ("words", "named"),
    [
        (f"job compile hourly --day {DAY}", "24 ticks"),
        ("job compile load --day 2023-01-01", "no tick"),
        ("job compile load --day 9999-12-31", ""),
        ("job compile load --day 14.03.2024", "--day"),
        (f"job compile load --day {DAY} --at {TICK}", "--at"),
        (f"job compile load --day {DAY} --from {DAY} --to {NEXT_DAY}", "--from"),
        (f"job run load --day {DAY} --at {TICK}", "--at"),
        (f"run clear --job load --from {DAY} --day {DAY}", "--day"),
        ("run import load --state success", "--day"),
        (f"problems --from {NEXT_DAY} --to {DAY}", "--from"),
        (f"repair --from {TICK}", "--from"),
    ],
)
def test_a_wrong_selection_is_a_usage_error(words: str, named: str, root: Path) -> None:
    done = prime("--host", UNUSED_URL, *words.split(), folder=root)
    assert (done.code, named in done.err) == (2, True), done


@pytest.fixture
def evening(monkeypatch: pytest.MonkeyPatch) -> None:
    """Set the clock of `today` and `yesterday` to a time at which it is 15 March in UTC, and 16 March in Tokyo."""
    monkeypatch.setattr(option_types, "now", lambda: datetime(2024, 3, 15, 22, tzinfo=UTC))


@pytest.mark.e2e
@pytest.mark.usefixtures("evening")
def test_yesterday_is_read_in_the_zone_of_a_typed_date_and_printed_once(days: Prime) -> None:
    for job, day, zone in (("load", DAY, "UTC"), ("east", NEXT_DAY, "Asia/Tokyo")):
        started = days("job", "run", job, "--day", "yesterday", "-o", "json")
        assert started.json()["run"]["data"]["label"] == day
        assert started.json()["run"]["id"] in days("run", "show", job, "--day", "Yesterday").out
        assert started.json()["run"]["id"] in days("run", "list", job, "--day", "yesterday").out
        assert f"data for {day}" in days("job", "compile", job, "--day", "yesterday").out
        for command in (("backfill", job, "--dry-run"), ("repair", job, "--dry-run"), ("problems", "--job", job)):
            said = days(*command, "--day", "yesterday").err
            assert (said.count(f"yesterday is {day} in {zone}"), f"day of data: {day}" in said) == (1, True)
    period = ("east", "--from", "yesterday", "--to", "today")
    assert days("job", "run", *period, "-o", "json").json()["run"]["data"]["label"] == NEXT_DAY
    assert f"data for {NEXT_DAY}" in days("job", "compile", *period).out
    (tick,) = days("replay", "create", "east", "yesterday", "--dry-run", "-o", "json").json()["ticks"]
    assert tick["scheduled_at"] == f"{DAY}T20:00:00Z"  # its schedule is in UTC

    both = days("backfill", "--day", "yesterday", "--dry-run")
    assert (both.code, DAY in both.err, NEXT_DAY in both.err) == (2, True, True)
    assert days("backfill", "--day", "yesterday", "--except", "east", "--dry-run").code == 0


@pytest.mark.e2e
def test_a_date_in_any_spelling_includes_its_whole_day(days: Prime) -> None:
    for option in ("--until", "--at"):
        expected = days("job", "ticks", "load", option, NEXT_DAY).out
        assert TICK in expected
        for text in ("20240315", "2024/3/15", "15 Mar 2024"):
            assert days("job", "ticks", "load", option, text).out == expected
    refused = days("job", "ticks", "load", "--until", "01/03/2024")
    assert (refused.code, "ambiguous" in refused.err) == (2, True)


ON_DEMAND = """\
version: 3
name: export
owner: me
params: {dry: {type: boolean, default: true}, cut: {type: date, default: 2024-01-01}, label: {default: ""}}
task: {name: shell, window: {size: SIZE, location: Asia/Tokyo}, config: {SCRIPT: echo "from $DSTART"}}
"""


@pytest.mark.e2e
@pytest.mark.usefixtures("evening")
def test_a_job_without_a_schedule_runs_for_a_day_of_its_window(days: Prime, root: Path) -> None:
    file = root / "jobs/export/job.yaml"
    file.parent.mkdir()
    file.write_text(ON_DEMAND.replace("SIZE", "1 day"))
    assert days("job", "apply").code == 0
    params = ("--param", "dry=False", "--param", "cut=yesterday", "--param", "label=yesterday")
    for job in (("export",), ("-f", str(file))):
        run = days("job", "run", *job, "--day", DAY, *params, "--wait", "-o", "json").json()["run"]
        assert (run["state"], run["data"]["label"]) == ("success", DAY)
        shown = days("run", "show", run["id"], "-o", "json").json()
        assert shown["params"] == {"dry": False, "cut": NEXT_DAY, "label": "yesterday"}
    assert f"data for {DAY}" in days("job", "compile", "export", "--day", DAY).out
    assert "--day" in days("backfill", "export", "--day", DAY, "--dry-run").err

    file.write_text(ON_DEMAND.replace("SIZE", "1h"))
    assert days("job", "apply").code == 0
    refused = days("job", "run", "export", "--day", DAY)
    assert (refused.code, "--from and --to" in refused.err) == (2, True)
