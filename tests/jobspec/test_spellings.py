"""Dates, durations, booleans and sizes in a job file: each spelling gives the job that the usual spelling gives."""

from __future__ import annotations

import pytest

from agent.jobspec.errors import Severity
from agent.jobspec.files.job import parse_job
from agent.jobspec.files.project import parse_project
from agent.jobspec.quantity import size_bytes
from tests.jobspec.written_values import BOOLEANS, DATES, DURATIONS, SIZES, job_text


def parsed(key: str, text: str):
    return parse_job(job_text(key, text), "job.yaml")


def assert_same(key: str, text: str, usual: str) -> None:
    expected = parsed(key, usual).job
    assert expected is not None
    assert parsed(key, text).job == expected, (key, text)


def only_error(key: str, text: str) -> str:
    (error,) = (problem for problem in parsed(key, text).problems if problem.severity is Severity.ERROR)
    return error.message


@pytest.mark.parametrize("key", DURATIONS)
def test_a_duration_is_stored_in_go_syntax(key: str) -> None:
    for usual, texts in {
        "72h": ("3d", "3D", "3 days", "P3D", "p3d", "2d24h"),
        "168h": ("1w", "1 week", "P1W"),
        "6h": ("6 hours", "6H", "PT6H", "0.25d"),
        "30m": ("30min", "30 Minutes", "PT30M"),
        "1h30m": ("1h 30m", "1 hour, 30 minutes", "PT1H30M", "1.5 hrs"),
    }.items():
        for text in texts:
            assert_same(key, text, usual)
    assert "without a unit" in only_error(key, "300")
    assert "months" in only_error(key, "1M")


@pytest.mark.parametrize(
    ("text", "stored"),
    [("3 days", "3d"), ("P3D", "3d"), ("1 week", "7d"), ("1h 30m", "1h30m"), ("1w2d", "9d"), ("1.5d", "36h")]
    + [(text, text) for text in ("1w", "72h", "1d12h", "90m")],
)
def test_a_lookback_keeps_a_spelling_that_every_release_reads(text: str, stored: str) -> None:
    assert parsed("behavior.lookback", text).job.behavior.lookback == stored


@pytest.mark.parametrize(
    ("key", "text", "usual"),
    [
        *(("task.window.size", text, "3d") for text in ("3 days", "3D", "P3D")),
        *(("task.window.size", text, "6h") for text in ("6 hours", "PT6H")),
        *(("task.window.size", text, "1M") for text in ("1 month", "P1M")),
        ("task.window.size", "1 year", "1y"),
        ("task.window.shift_by", "-2 weeks", "-2w"),
        *((key, "3 days", "72h") for key in ("v1 size", "v2 size")),
        *((key, "PT1H30M", "1h30m") for key in ("v1 size", "v2 size")),
        *((key, "2 months", "2M") for key in ("v1 size", "v2 size")),
        ("v2 size", "30min", "30m"),
        ("task.window.offset", "-1d", "-24h"),
    ],
)
def test_a_window_is_stored_in_the_syntax_of_its_version(key: str, text: str, usual: str) -> None:
    assert_same(key, text, usual)


@pytest.mark.parametrize("text", ["1m", "30min", "1.5d", "1d 12h", "86400s", "--1d"])
def test_a_window_of_version_3_is_never_converted_to_another_unit(text: str) -> None:
    assert text in only_error("task.window.size", text)


@pytest.mark.parametrize("key", [*DATES, "trigger.files.since"])
def test_a_date_is_stored_as_iso(key: str) -> None:
    for text in ("2026/03/01", "2026-3-1", "2026.03.01", "1 Mar 2026", "March 1, 2026", "01-MAR-2026"):
        assert_same(key, text, "2026-03-01")
    assert "ambiguous" in only_error(key, "01/03/2026")
    assert "command line" in only_error(key, "yesterday")
    assert "no such day" in only_error(key, "2026/02/30")
    assert "expected" in only_error(key, "soon")


def test_a_compact_date_is_converted_except_where_earlier_releases_stored_it() -> None:
    assert_same("schedule.start_date", "20260301", "2026-03-01")
    assert parsed("schedule.except", "20260301").job.schedule.interval.endswith(" 20260301")
    assert_same("schedule.except", "2026/3/1, 2026/3/2", "2026-03-01 2026-03-02")


@pytest.mark.parametrize("key", ["schedule.start_date", "schedule.times"])
def test_a_time_may_follow_any_date(key: str) -> None:
    assert_same(key, "2026/3/1 2:30", "2026-03-01T02:30")
    assert_same(key, "1 Mar 2026 03:30+01:00", "2026-03-01T02:30")
    for text in ("2026-03-01+02:00", "2026-03-01T02:30:00.5", "2026-03-01T25:00"):
        assert "expected" in only_error(key, text)


@pytest.mark.parametrize("key", BOOLEANS)
def test_a_boolean_has_the_same_words_everywhere(key: str) -> None:
    for text in ("False", "no", "OFF", "n", "0", '"false"'):
        assert_same(key, text, "false")
    for text in ("True", "yes", "on", "Y", "1", '"true"'):
        assert_same(key, text, "true")
    assert "expected true or false" in only_error(key, "maybe")


@pytest.mark.parametrize("key", SIZES)
def test_a_size_is_stored_as_kubernetes_spells_it(key: str) -> None:
    for text, usual in (("20GB", "20G"), ("20 GiB", "20Gi"), ("512mib", "512Mi"), ("5K", "5k"), ("100B", "100")):
        assert_same(key, text, usual)
        assert size_bytes(text) == size_bytes(usual)
    assert "512m" in only_error(key, "512m")


def test_an_empty_size_is_none_and_an_ambiguous_one_is_rejected() -> None:
    assert size_bytes("") is None
    for text in ("512m", "2GM"):
        with pytest.raises(ValueError, match=text):
            size_bytes(text)


def test_a_string_param_keeps_its_text() -> None:
    for text in ("False", "20260301", "yesterday"):
        assert parsed("string default", text).job.params["x"].default == text


def test_the_durations_of_a_project_are_stored_in_go_syntax() -> None:
    config = "{logs.keep: 30d, retry.delay: 90s, dependency.poke_interval: 5 min, other: 30d}"
    project, _problems = parse_project(f"project: {{name: p, config: {config}}}", "optimus.yaml")
    assert list(project.config.values()) == ["720h", "90s", "5m", "30d"]


@pytest.mark.parametrize(
    "keys",
    [
        "behavior: {retry: {count: @3@, exponential_backoff: @true@}, max_active_runs: @2@}",
        "hooks: [{name: shell, skip_exit_code: @99@}, {name: shell, instance: b, skip_exit_code: [@7@, 8]}]",
    ],
)
def test_a_number_or_a_boolean_can_be_quoted(keys: str) -> None:
    head = "version: @3@\nname: load\nowner: me\ntask: {name: shell}\n"
    plain, quoted = (parse_job((head + keys).replace("@", quote), "job.yaml") for quote in ("", '"'))
    assert plain.job is not None
    assert quoted.job == plain.job
