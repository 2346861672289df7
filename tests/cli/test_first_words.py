"""What a newcomer types in the first week."""

from __future__ import annotations

import re

import pytest

from tests.cli.terminal import prime
from tests.plugins.attempts import write

DAILY = """{{version: 3, name: {name}, owner: me, schedule: {{start_date: 2024-01-01, interval: 0 2 * * *}},
  behavior: {{needs_ticks: all}}, task: {{name: shell, window: {{size: 1d}}, config: {{SCRIPT: "{script}"}}}}}}"""
FUNCTION = "import prime\n\n@prime.job({})\ndef orders(): ...\n"
DATES = ("--from", "2024-03-01", "--to", "2024-03-03")


def test_the_help_begins_with_the_everyday_commands():
    listed = re.findall(r"(?m)^  ([a-z]+)  ", prime("--help").out)
    assert listed[:8] == ["init", "dev", "job", "run", "problems", "days", "repair", "backfill"]


def test_a_backfill_is_listed_cancelled_resumed_and_awaited_and_these_words_can_name_jobs(ask, folder):
    write(folder, {"jobs/list/job.yaml": DAILY.format(name="list", script=f"test -e {folder}/go || sleep 600")})
    assert ask("job", "apply", "jobs/list").code == 0
    started = ask("backfill", "list", *DATES, "--yes", "-o", "json").json()["repair"]["id"]
    assert f"prime backfill resume {started}" in ask("backfill", "cancel", started, "--wait").out
    assert ask("backfill", "wait", started).code == 1
    (folder / "go").touch()
    assert (ask("backfill", "resume", started).code, ask("backfill", "wait", started).code) == (0, 0)
    assert ask("replay", "create", "list", "2024-02-01", "--wait").code == 0
    shown = ask("backfill", "show", started).out + ask("backfill", "list", "--job", "list").out
    assert (re.findall(r"\br-\w+", shown), "replay" in shown) == ([started] * 2, False)
    assert ask("replay", "show", started).code == 0


def test_each_command_prints_the_days_of_data_that_the_same_two_dates_select(ask, folder):
    write(folder, {"jobs/load/job.yaml": DAILY.format(name="load", script="true")})
    assert ask("job", "apply", "jobs/load").code == 0
    for words, days in (
        (("backfill", "load", "--dry-run", *DATES), "03-01 03-03"),
        (("repair", "--dry-run", *DATES), "03-01 03-03"),
        (("problems", *DATES), "03-01 03-03"),
        (("replay", "create", "load", "--dry-run", *DATES[1::2]), "02-29 03-02"),
        (("replay", "create", "load", "--wait", *DATES[1::2]), "02-29 03-02"),
        (("run", "clear", "--job", "load", "--dry-run", *DATES), "02-29 03-02"),
        (("job", "run", "load", *DATES), "03-01 03-02"),
    ):
        assert "2024-{} to 2024-{}".format(*days.split()) in ask(*words, "-o", "json").err, words


@pytest.mark.parametrize(
    ("path", "text", "named"),
    [
        ("this.yaml", "behavior: {retries: 3}", "behavior.retry.count"),
        ("this.yaml", "schedule: {cron: '@daily'}", "schedule.interval"),
        ("this.yaml", "schedule: {timezone: UTC}", "schedule.location"),
        ("jobs.py", FUNCTION.format('schedule="@daily"'), 'cron="@daily"'),
        ("jobs.py", FUNCTION.format('cron="@daily", window="1d"'), "start: YYYY-MM-DD"),
        ("pipeline.py", FUNCTION.format(""), "pipeline_jobs.py"),
    ],
)
def test_an_error_names_the_right_word(folder, path, text, named):
    write(folder, {f"jobs/{path}": text})
    done = prime("job", "validate", folder=folder)
    assert named in done.out + done.err


def test_a_job_in_place_of_a_command_is_not_taken_for_a_misspelling():
    assert ("job run report" in prime("run", "report").err, "'show'" in prime("run", "shwo").err) == (True, True)
