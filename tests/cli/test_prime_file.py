"""A project with a prime.yaml, on an agent."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli.project import Prime, shell_job

pytestmark = [pytest.mark.system, pytest.mark.e2e]

EXPORT = "  export:\n    cron: 30 2 * * *\n    schedule: {end_date: 2026-06-01}\n    run: echo exporting\n"
REPORT = "  report: {after: export, run: echo reporting}\n"


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (root := tmp_path / "project").mkdir()
    (root / "prime.yaml").write_text(f"project: {tmp_path.name}\njobs:\n{EXPORT}{REPORT}")
    return root


def edit(folder: Path, old: str, new: str) -> None:
    text = (folder / "prime.yaml").read_text()
    assert old in text
    (folder / "prime.yaml").write_text(text.replace(old, new))


def names(ask: Prime) -> set[str]:
    return {job["name"] for job in ask("job", "list", "-o", "json").json()["jobs"]}


def test_pruning_deletes_an_inline_job_only_when_the_whole_project_is_applied(ask: Prime, folder: Path) -> None:
    assert ask("job", "apply").code == 0
    edit(folder, REPORT, "")
    assert ask("job", "apply", "--prune", "--yes").code == 0
    assert names(ask) == {"export"}

    shell_job(folder, "load", "true")
    for path in ("jobs", "prime.yaml"):
        assert ask("job", "apply", path, "--prune", "--yes").code == 0
        assert names(ask) == {"export", "load"}

    edit(folder, "run: echo exporting", "command: echo exporting")
    assert ask("job", "apply", "--prune", "--yes").code != 0
    assert names(ask) == {"export", "load"}


def test_a_run_notes_an_edit_that_is_not_applied(ask: Prime, folder: Path) -> None:
    assert ask("job", "apply").code == 0
    edit(folder, EXPORT + REPORT, REPORT + EXPORT)
    assert ask("job", "plan").code == 0
    edit(folder, "echo reporting", "echo edited")
    ran = ask("job", "run", "report", "--follow")
    assert (ran.code, "reporting" in ran.out, "note: prime.yaml " in ran.err) == (0, True, True)


def test_the_default_start_creates_no_missing_days_and_a_later_one_limits_backfills(ask: Prime, folder: Path) -> None:
    assert ask("job", "apply").code == 0
    assert ask("problems", "--strict").code == 0

    start = "    start: 2026-03-01\n    window: 1d\n"
    edit(folder, "  export:\n", f"  export:\n{start}")
    assert ask("job", "apply").code == 0
    planned = ask("backfill", "export", "--from", "2026-02-01", "--to", "2026-03-02", "--dry-run", "-o", "json")
    assert {tick["data_from"] for tick in planned.json()["plan"]["ticks"]} == {"2026-03-01", "2026-03-02"}

    edit(folder, start, "")
    assert "past runs" not in ask("job", "plan").out
