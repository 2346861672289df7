"""Commands warn about work that a successful run may have lost, and keep their exit codes."""

from __future__ import annotations

import json
from datetime import date
from pathlib import Path

import pytest

from tests.cli.project import Prime

pytestmark = pytest.mark.system
DAYS = ("--from", "2026-03-01", "--to", "2026-03-03")


def shell(script: str, **keys: object) -> dict[str, object]:
    return {"name": "shell", "config": {"SCRIPT": script}, **keys}


def daily(script: str, zone: str = "UTC") -> dict[str, object]:
    return {"task": shell(script, window={"size": "1d", "location": zone})}


def apply(ask: Prime, folder: Path, **jobs: dict[str, object]) -> None:
    schedule = {"interval": "0 2 * * *", "start_date": "2026-03-01", "end_date": "2026-03-10"}
    (folder / "jobs/greet/job.yaml").unlink()
    for name, keys in jobs.items():
        usual = {"version": 3, "name": name, "owner": "me", "schedule": schedule}
        (folder / "jobs" / name).mkdir()
        (folder / "jobs" / name / "job.yaml").write_text(json.dumps(usual | keys))
    done = ask("job", "apply")
    assert done.code == 0, done.err


def warnings(ask: Prime, *words: str) -> list[str]:
    done = ask(*words)
    assert done.code == 0, done.err
    return [line for line in (done.out + done.err).splitlines() if "warning: " in line]


def test_a_window_that_cuts_through_a_day_is_printed_with_a_warning(ask: Prime, folder: Path) -> None:
    apply(ask, folder, load=daily("true", "Asia/Tokyo"))
    run = ("job", "run", "load", "--wait", "--to", "2026-03-03", "--from")
    assert warnings(ask, *run, "2026-03-01") == warnings(ask, *run, "2026-02-28T15:00:00Z") == []
    done = ask(*run, "2026-03-01T00:00:00Z")
    assert (done.code, "2026-03-01 09:00:00" in done.err, "part of 2026-03-01;" in done.err) == (0, True, True)


def test_a_day_option_accepts_a_number_of_days_ago(ask: Prime, folder: Path) -> None:
    apply(ask, folder, load=daily("true"))
    done = ask("backfill", "load", "--dry-run", "--from", "3 days ago", "--to", "today")
    first, last = (date.fromisoformat(line.split()[-3]) for line in done.err.splitlines() if line.endswith(" in UTC"))
    assert (last - first).days == 3


def test_a_clear_with_the_applied_job_reruns_the_steps_that_a_teardown_removed(ask: Prime, folder: Path) -> None:
    step = {"task": "shell", "config": {"SCRIPT": "true"}}
    hooks = [shell("true", instance="up", hooktype="setup"), shell("true", instance="down", hooktype="teardown")]
    apply(
        ask,
        folder,
        load={
            "window": {"size": "1d"},
            "hooks": hooks,
            "steps": {"stage": step, "publish": step | {"after": ["stage"]}},
        },
    )
    assert ask("job", "run", "load", "--wait").code == 0
    assert "rerunning: stage, publish" in ask("run", "clear", "load", "--instance", "publish", "--latest").err
    assert ask("run", "wait", "load").code == 0
