"""`prime schedule`, and `prime job enable|disable|rename` against a real agent."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from tests.cli.project import Prime, shell_job
from tests.framework.waiting import until

pytestmark = pytest.mark.e2e

DAILY = 'schedule: {start_date: "2024-01-01", interval: "@daily"}\n'
SECOND = 'schedule: {start_date: "2024-01-01", interval: "@every 1s"}\n'


def test_schedules_are_seen_disabled_and_enabled(applied: Prime, folder: Path) -> None:
    shell_job(folder, "one-job", "true", DAILY)
    shell_job(folder, "two-job", "true", DAILY)
    shell_job(folder, "plain", "true")
    first = next(line for line in applied("job", "apply").err.splitlines() if "first runs" in line)
    assert (first.endswith(" one-job, two-job"), "greet" in first) == (True, False), "greet is not new"
    columns = [line.split() for line in applied("job", "list").out.splitlines()]
    assert [line[4] for line in columns] == ["STATE", "enabled", "enabled", "-", "enabled"]
    project = folder.parent.name
    listed = applied("schedule", "list", "-p", project, "--due", "24h", "-o", "json").json()["schedules"]
    assert [one["job"] for one in listed] == ["greet", "one-job", "two-job"]
    assert applied("job", "disable", "one-job").code == 2
    done = applied("job", "disable", "one-job", "greet", "--reason", "the source is down")
    assert (done.code, done.out) == (0, "disabled 2 schedules: one-job, greet\n")
    shown = applied("schedule", "list", "-p", project, "--state", "disabled").out
    assert [f"{project}/greet" in shown, "the source is down" in shown, "two-job" in shown] == [True, True, False]
    assert "# schedule disabled: the source is down (" in applied("job", "show", "greet").out
    assert "# schedule enabled: next tick 2" in applied("job", "show", "two-job").out
    done = applied("job", "enable", "--all", "--namespace", "sales", "--reason", "the source is down")
    assert done.out == "enabled 2 schedules: greet, one-job\n"
    done = applied("job", "enable", "one-job")
    assert (done.out, "already enabled: one-job" in done.err) == ("enabled 0 schedules\n", True)
    for words in ((), ("one-job", "--all"), ("one-job", "--namespace", "sales")):
        assert applied("job", "enable", *words).code == 2
    assert applied("job", "enable", "plain").code == 4
    assert applied("job", "disable", "one-job", "two-job", "--external", "--reason", "back to Airflow").code == 0
    assert "2 jobs still on another scheduler" in applied("schedule", "list", "-p", project).err
    for due in ("soon", "-2h"):
        assert applied("schedule", "list", f"--due={due}").code == 2


def test_the_ticks_of_a_job_are_shown_with_their_runs(applied: Prime, folder: Path) -> None:
    shell_job(folder, "quick", "true", SECOND)
    shell_job(folder, "plain", "true")
    shell_job(folder, "next", "true", "schedule: {after: quick}\n")
    assert applied("job", "apply").code == 0
    assert "\nnext: after quick" in applied("job", "show", "next", "--ticks").out
    (line,) = [one for one in applied("schedule", "list").out.splitlines() if "/next " in one]
    assert "after quick" in line
    deadline_s = time.monotonic() + 30
    while len(ticks := applied("job", "show", "quick", "--ticks", "-o", "json").json()["past"]) < 2:
        assert time.monotonic() < deadline_s
        time.sleep(0.1)
    shown = applied("job", "show", "quick", "--ticks").out
    assert all(tick["run"] in shown for tick in ticks)
    assert "\nnext: 2" in shown
    assert applied("job", "disable", "quick", "--reason", "enough").code == 0
    assert "\ndisabled: enough" in applied("job", "show", "quick", "--ticks").out
    assert "has no ticks" in applied("job", "show", "plain", "--ticks").out
    listing = ("run", "list", "-p", folder.parent.name, "-o", "json")
    until(lambda: all(run["finished_at"] for run in applied(*listing).json()["runs"]), "no run is left for `leave`")


def test_the_record_of_a_job_says_which_ticks_have_their_data(applied: Prime, folder: Path) -> None:
    shell_job(folder, "daily", "true", DAILY)
    assert applied("job", "apply").code == 0
    for day in (2, 3):
        assert applied("run", "import", "daily", "--at", f"2024-01-0{day}T00:00:00Z", "--state", "success").code == 0
    shell_job(folder, "daily", "true", DAILY.replace("@daily", "@weekly"))
    assert applied("job", "apply").code == 0
    shown = applied("job", "ticks", "daily", "--until", "2024-01-04")
    assert ["success" in line for line in shown.out.splitlines() if "(2)" in line] == [True]
    assert ("2024-01-05" not in shown.out, "earlier" in shown.out, "@daily" in shown.err) == (True, True, True)
    assert applied("job", "ticks", "daily", "--until", "2024-01-01", "-o", "json").json()["ranges"] == []
    (tuesday,) = applied("job", "ticks", "daily", "--at", "2024-01-02", "-o", "json").json()["ranges"]
    assert (tuesday["state"], tuesday["count"]) == ("success", 1)
    for wrong in ("--since Tuesday", "--since 2024-01-03 --until 2024-01-02", "--at 2024-01-02 --since 2024-01-01"):
        assert applied("job", "ticks", "daily", *wrong.split()).code == 2


def test_a_job_is_renamed_and_moved(applied: Prime, folder: Path) -> None:
    shell_job(folder, "old-name", "true", DAILY)
    assert applied("job", "apply").code == 0
    done = applied("job", "rename", "old-name", "new-name")
    assert (done.code, done.out, "old-name" in done.err) == (0, "renamed old-name to new-name\n", True)
    assert "renamed to new-name" in applied("job", "plan").out
    shell_job(folder / "more", "new-name", "true", DAILY)
    (folder / "jobs" / "old-name" / "job.yaml").unlink()
    with (folder / "optimus.yaml").open("a") as project:
        project.write("  - {name: more, job: {path: more/jobs}}\n")
    refused = applied("job", "apply")
    assert (refused.code, "--move" in refused.err) == (4, True)
    assert applied("job", "apply", "--move").code == 0
    assert applied("job", "show", "new-name", "-o", "json").json()["job"]["namespace"] == "more"
