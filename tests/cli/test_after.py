"""`schedule.after` in a project folder: what `job validate` and `job apply` report about the other job."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli.project import Prime, shell_job
from tests.cli.terminal import prime

DAILY = "schedule: {start_date: 2024-01-01, interval: '@daily'}\n"


@pytest.mark.parametrize(
    ("upstream", "kind"), [("upload", "warnings"), ("missing", "warnings"), ("convert", "errors"), ("greet", "")]
)
def test_validate_reports_a_job_that_starts_no_runs_at_the_key_after(folder: Path, upstream: str, kind: str) -> None:
    shell_job(folder, "upload", "true")
    shell_job(folder, "convert", "true", f"schedule: {{after: {upstream}}}\n")
    report = prime("job", "validate", "-o", "json", folder=folder).json()
    found = [
        (severity, problem["line"], problem["key"])
        for severity in ("errors", "warnings")
        for problem in report[severity]
        if "convert" in problem["file"]
    ]
    times = 2 if upstream == "missing" else 1  # its window cannot be inherited either
    assert found == ([(kind, 5, "schedule.after")] * times if kind else [])


@pytest.mark.e2e
def test_an_apply_judges_after_by_the_job_that_it_applies_in_a_later_namespace(applied: Prime, folder: Path) -> None:
    with (folder / "optimus.yaml").open("a") as project:
        project.write("  - {name: more, job: {path: more/jobs}}\n")
    shell_job(folder, "convert", "true", "schedule: {after: upload}\n")
    for schedule, reported in ((DAILY, False), ("", True), (DAILY, False)):
        shell_job(folder / "more", "upload", "true", schedule)
        done = applied("job", "apply")
        assert (done.code, "schedule.after" in done.err, "--downstream" in done.err) == (0, reported, reported)
    (folder / "more/jobs/upload/job.yaml").unlink()
    shell_job(folder, "manual", "true")
    shell_job(folder, "convert", "true", "schedule: {after: manual}\n")
    assert "jobs/convert/job.yaml:5:19" in applied("job", "apply", "--leave", "upload").err
