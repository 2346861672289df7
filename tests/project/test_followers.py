"""What a job takes from the job that it follows, in every kind of file."""

from __future__ import annotations

import pytest
import yaml

from agent.jobspec.intervals import zone_of
from agent.project.folder import load_folder
from agent.project.job_bundles import bundle_of
from tests.project.trees import write

LOAD = "cron: 30 0 * * *, start: 2026-01-01, timezone: Europe/Berlin, window: 1d"
KINDS = ["inline", "job.yaml", pytest.param("python", marks=pytest.mark.system)]


def project(root, kind, report, load=LOAD, **files):
    """Write a project in which `load` is inline, and `report` is of this kind. Both are given as YAML keys."""
    report = f"{{run: x, {report}}}"
    inline = f"  report: {report}\n" if kind == "inline" else ""
    files["prime.yaml"] = f"project: shop\njobs:\n  load: {{run: x, {load}}}\n{inline}"
    if kind == "job.yaml":
        files["jobs/report/job.yaml"] = f"{{version: 3, name: report, owner: me, {report[1:]}"
    if kind == "python":
        files["jobs/jobs.py"] = f"import prime\nprime.spec('report', **{yaml.safe_load(report)!r})"
    write(root, files)
    return load_folder(root)


def report_of(folder):
    """Return the size, shift and time zone of the window of `report`, and the ticks that it needs."""
    job = next(job for job in folder.jobs() if job.file.parsed.draft.name == "report")
    spec = job.file.parsed.job
    assert [*folder.problems, *job.file.parsed.problems] == []
    window = spec.task.window
    zone = zone_of(bundle_of(folder, job, spec)).key
    return window.size or window.preset, window.shift_by, zone, spec.behavior.needs_ticks or ""


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    ("report", "expected"),
    [
        ("after: load", ("1d", "", "Europe/Berlin", "all")),
        ("schedule: {after: shop/load}", ("1d", "", "Europe/Berlin", "all")),
        ("after: load, task: {window: {shift_by: -1d}}", ("1d", "-1d", "Europe/Berlin", "all")),
        ("after: load, task: {window: {size: 7d}}", ("7d", "", "Europe/Berlin", "")),
        ("after: load, timezone: UTC", ("1d", "", "UTC", "all")),
        ("after: load, window: incremental", ("incremental", "", "Europe/Berlin", "all")),
        ("after: load, window: null", ("", "", "Europe/Berlin", "")),
        ("after: load, state: {last: 0}", ("1d", "", "Europe/Berlin", "latest")),
    ],
)
def test_a_follower_takes_what_it_lacks(tmp_path, kind, report, expected):
    assert report_of(project(tmp_path, kind, report)) == expected


def test_an_incremental_window_is_inherited_with_its_zone(tmp_path):
    folder = project(tmp_path, "job.yaml", "after: load", LOAD.replace("1d", "incremental"))
    assert report_of(folder) == ("incremental", "", "Europe/Berlin", "all")


def test_a_default_that_the_followed_job_blanks_is_not_inherited(tmp_path):
    shared = {"this.yaml": "task: {window: {shift_by: -1d}}"}
    folder = project(tmp_path, "inline", "after: load", f"{LOAD}, task: {{window: {{shift_by: ''}}}}", **shared)
    assert report_of(folder)[:2] == ("1d", "")


def test_after_can_be_inherited_too(tmp_path):
    folder = project(tmp_path, "job.yaml", "retries: 1", **{"jobs/this.yaml": "after: load"})
    assert report_of(folder) == ("1d", "", "Europe/Berlin", "all")


@pytest.mark.parametrize(
    ("path", "expected"), [("this.yaml", ("1d", "Europe/Berlin")), ("jobs/this.yaml", ("7d", "CET"))]
)
def test_the_followed_job_outranks_only_the_defaults_that_both_share(tmp_path, path, expected):
    size, _shift, zone, _needs = report_of(
        project(tmp_path, "job.yaml", "after: load", **{path: "{window: 7d, timezone: CET}"})
    )
    assert (size, zone) == expected


def test_a_follower_of_a_job_in_utc_does_not_take_the_shared_zone(tmp_path):
    folder = project(
        tmp_path, "inline", "after: load", LOAD.replace("Europe/Berlin", "UTC"), **{"this.yaml": "timezone: CET"}
    )
    assert report_of(folder)[2] == "UTC"


@pytest.mark.parametrize("kind", KINDS)
def test_a_reader_of_a_cursor_needs_every_tick(tmp_path, kind):
    folder = project(tmp_path, kind, "after: load, inputs: [load]", "cron: '@hourly', state: {last: 0}")
    assert report_of(folder) == ("", "", "UTC", "all")


@pytest.mark.parametrize(
    ("report", "load", "severity", "words"),
    [
        ("after: other/load", LOAD, "warning", "its window and time zone cannot be inherited"),
        ("after: absent, window: 1d", LOAD, "warning", "its time zone cannot be inherited"),
        ("after: load", "version: 2, cron: '@daily', start: 2026-01-01, window: 24h", "warning", "version 2"),
        ("after: load", LOAD.replace("1d", "soon"), "error", "that job has errors"),
    ],
)
def test_what_cannot_be_inherited_is_reported_at_after(tmp_path, report, load, severity, words):
    folder = project(tmp_path, "job.yaml", report, load)
    list(folder.jobs())
    [problem] = folder.problems
    assert (problem.severity, problem.file, problem.key) == (severity, "jobs/report/job.yaml", "schedule.after")
    assert words in problem.message


def test_following_a_job_in_yaml_imports_no_jobs_file(tmp_path):
    folder = project(tmp_path, "job.yaml", "after: load", **{"jobs/jobs.py": "import prime"})
    [job] = folder.jobs(tmp_path / "jobs/report")
    assert (job.file.parsed.job.task.window.size, folder.importer.results) == ("1d", {})
