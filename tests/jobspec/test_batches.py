"""`behavior.batch_size`: which jobs may have it, and how ticks are cut into batches."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC, date, datetime

import pytest

import prime
from agent.jobspec.batches import batch_bundle, cut
from agent.jobspec.bundle import Bundle, encode
from agent.jobspec.checks.batch_checks import batch_problems, batch_window_problems, consumed_batches
from agent.jobspec.checks.batch_templates import KEY
from agent.jobspec.checks.job_checks import check_job
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.files.inherit import inherit
from agent.jobspec.files.job import dump_job
from agent.jobspec.files.plugin import BUILTIN
from agent.jobspec.intervals import interval_of
from agent.jobspec.needed_ticks import PastKind, past_kind
from agent.jobspec.render.launch import attempt_environment
from agent.jobspec.yaml_document import Problems
from agent.migrations.blobs import load_bundle
from agent.plugins import shipped
from agent.util.timestamps import milliseconds, moment
from prime._contract import BATCH
from tests.jobspec.specs import job

START = "'{{ .START_DATE }}'"
END = "'{{ .END_DATE }}'"
RANGE = f"day >= {START} AND day < {END}"
DELETE = f"DELETE FROM t WHERE {RANGE};"


def shell(script="true", **keys):
    return {"name": "shell", "config": {"SCRIPT": script}, "window": {"size": "1d"}} | keys


def sql(**config):
    return shell(name="sql", config={"URL": "sqlite:///a.db", "TABLE": "t"} | config)


def bundle(**changes):
    schedule = {"start_date": "2026-01-01", "interval": "0 2 * * *"}
    keys = {"version": 3, "name": "orders", "owner": "me", "schedule": schedule, "task": shell()} | changes
    keys["behavior"] = {"batch_size": 30} | keys.get("behavior", {})
    return Bundle(job=job(json.dumps(keys)), project="p", namespace="n", plugins={**BUILTIN, **shipped()})


def severities(checked, assets=None):
    problems = batch_problems(checked, {path: text.encode() for path, text in (assets or {}).items()}, "job.yaml")
    assert all(problem.key.endswith((KEY, "QUERY")) for problem in problems)
    return {problem.severity for problem in problems}


def march(*days):
    return [milliseconds(datetime(2026, 3, day + 1, 2, tzinfo=UTC)) for day in days]


def test_the_key_implies_that_all_ticks_are_needed_unless_it_is_one():
    spec = bundle().job
    assert past_kind(spec) is PastKind.EACH_TICK
    assert job(dump_job(spec)) == spec
    single = bundle(behavior={"batch_size": 1}, task=shell("echo {{ .DSTART }}"))
    assert past_kind(single.job) is PastKind.PRESUMED_BY_WINDOW
    assert b"batch" not in encode(replace(single, plugins={}))
    assert batch_problems(single, {}, "") == batch_window_problems(single, "") == []


def test_the_key_is_not_inherited():
    problems = Problems()
    inherit(None, [("this.yaml", "behavior: {batch_size: 3}")], problems)
    assert [(one.file, one.key, one.severity) for one in problems.listed()] == [("this.yaml", KEY, "error")]


@pytest.mark.parametrize(
    "changes",
    [
        {"schedule": {}},
        {"task": shell(window={"size": "0d"})},
        {"task": shell(window={"size": "3d"})},
        {"dependencies": [{"job": "source"}], "inputs": ["source"]},
        {"behavior": {"needs_ticks": "latest"}},
        {"behavior": {"depends_on_past": True}},
        {"state": {"cursor": 0}},
        {"task": shell(latest_only=True)},
        {"task": shell(approval={"text": "Sure?"})},
        {"dependencies": [{"http": {"name": "up", "url": "http://localhost/"}}]},
        {"dependencies": [{"command": {"name": "up", "run": "true"}}]},
        {"task": shell(name="dbt")},
        {"writes": ['events_{{ .START_DATE | replace "-" "" }}']},
        {"task": sql(QUERY=DELETE, TABLE="t_{{ trunc 4 .START_DATE }}")},
        {"task": shell("load {{ .DSTART | Date }}")},
        {"task": shell("load $DEND")},
        {"task": shell("load {{ .SCHEDULE_DATE }}")},
        {"task": shell(for_each={"values": ["{{ .START_DATE }}"]})},
        {"task": shell(for_each={"values": ["{{ .nothing }}"]})},
        {"task": sql(QUERY=DELETE, COMPARE=f"SELECT * FROM t WHERE day = {START}")},
    ],
)
def test_a_job_that_needs_an_execution_per_tick_is_rejected(changes):
    assert severities(bundle(**changes)) == {"error"}


@pytest.mark.parametrize("script", ["true", "load {{ .DSTART }} $DEND", "load $DSTART $DEND"])
def test_a_script_may_use_both_ends_of_its_window_or_neither(script):
    assert severities(bundle(task=shell(script))) == set()
    assert severities(bundle(task=shell(script), schedule={"after": "source"})) == set()


@pytest.mark.parametrize(("kind", "expected"), [("pre", {"error"}), ("fail", set())])
def test_a_hook_that_names_one_day_is_rejected_unless_it_only_reports(kind, expected):
    hook = {"name": "shell", "hooktype": kind, "config": {"SCRIPT": "echo {{ .START_DATE }}"}}
    assert severities(bundle(hooks=[hook])) == expected


def test_a_consumer_is_reported_only_for_the_value_of_a_batched_job():
    single = {"batch_size": 1}
    inputs = ["batched", "single", "elsewhere"]
    jobs = {
        "batched": bundle().job,
        "single": bundle(behavior=single).job,
        "total": bundle(behavior=single, dependencies=[{"job": name} for name in inputs], inputs=inputs).job,
    }
    assert [found[:2] for found in consumed_batches(jobs)] == [("total", "batched")]


def test_an_invalid_schedule_is_left_to_other_checks():
    valid = bundle()
    broken = replace(valid.job, schedule=replace(valid.job.schedule, location="Nowhere"))
    assert batch_problems(replace(valid, job=broken), {}, "job.yaml") == []


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        (f"INSERT INTO t SELECT day, sum(n) FROM s WHERE {RANGE} AND kind = 'sale' GROUP BY day", None),
        (f"INSERT INTO t SELECT * FROM s WHERE day BETWEEN {START}::date AND DATE {END} - 1", None),
        (f"INSERT INTO t SELECT * FROM s JOIN u ON s.id = u.id AND {RANGE}", None),
        (f"INSERT INTO t SELECT * FROM s WHERE id IN (SELECT id FROM u WHERE {RANGE})", None),
        (f"INSERT INTO t SELECT * FROM generate_series(DATE {START}, DATE {END} - 1, INTERVAL 1 DAY)", None),
        (f"-- day = {START}", None),
        (f"INSERT INTO t VALUES ({START}, 42)", "error"),
        (f"INSERT INTO t SELECT DATE {END} - 1, sum(n) FROM s WHERE {RANGE}", "error"),
        ("INSERT INTO t SELECT * FROM s WHERE day = '{{ .DSTART | Date }}'", "error"),
        ('INSERT INTO t SELECT * FROM s WHERE day IN ({{ .START_DATE | replace "-" "" }})', "error"),
        (f"INSERT INTO t SELECT day, joined >= {START} FROM s WHERE {RANGE}", "error"),
        (f"UPDATE t SET day = {START}", "error"),
        ("INSERT INTO t SELECT * FROM read_json('/data/{{ .START_DATE }}.json')", "error"),
        ('INSERT INTO t SELECT * FROM s_{{ .START_DATE | replace "-" "" }}', "error"),
        ("INSERT INTO t VALUES ('{{ .SCHEDULE_DATE }}')", "error"),
        (f"CALL reload({START}, {END})", "warning"),
        (f"ALTER SESSION FROBNICATE {START} NOW", "warning"),
        ("SELECT ((", "warning"),
        pytest.param("--" + "x" * 300_000, "warning", id="too long"),
    ],
)
def test_sql_may_use_the_window_only_to_filter_a_range(statement, expected):
    assert severities(bundle(task=sql()), {"query.sql": DELETE + statement}) == {expected} - {None}


def test_checks_and_the_queries_of_other_plugins_are_checked_too():
    one_day = f"SELECT * FROM t WHERE day = {START}"
    assert severities(bundle(task=sql()), {"query.sql": DELETE, "checks/a.sql": one_day}) == {"error"}
    other = bundle(task=shell(config={"SCRIPT": "true", "QUERY": DELETE + one_day}))
    other.plugins["shell"] = replace(other.plugins["shell"], asset_parsers=other.plugins["sql"].asset_parsers)
    assert severities(other) == {"error"}


def test_ticks_are_cut_at_the_size_and_where_windows_do_not_adjoin():
    windows = DataWindows.of(bundle())
    assert list(cut(windows, march(1, 2, 4, 5, 6, 7), 3)) == [march(1, 2), march(4, 5, 6), march(7)]
    assert list(cut(windows, [], 3)) == []


def test_a_batch_spans_a_clock_change_and_its_lead_keeps_its_own_label():
    ticks = march(28, 29, 30)
    berlin = bundle(task=shell(window={"size": "1d", "location": "Europe/Berlin"}))
    batch = load_bundle(encode(batch_bundle(berlin, ticks)))
    window = interval_of(batch, moment(ticks[-1]))
    assert (str(window.start), str(window.end)) == ("2026-03-28 00:00:00+01:00", "2026-03-31 00:00:00+02:00")
    assert prime.Run(window.end, window.start, window.end).days == [date(2026, 3, day) for day in (28, 29, 30)]
    assert DataWindows.of(batch).data(ticks[-1]).label == "2026-03-30"
    assert attempt_environment(batch, "shell", window.end, "shell", {})["PRIME_BATCH_TICKS"] == "3"


def test_run_day_fails_only_in_a_batch():
    batch = prime.Run.of("2026-02-28", days=2)
    assert batch.days == [date(2026, 2, 28), date(2026, 3, 1)]
    with pytest.raises(prime.Fail):
        _ = batch.day
    assert prime.Run(batch.end, batch.start, batch.end).day == date(2026, 2, 28)


def test_a_star_import_keeps_the_users_own_event():
    names = {"Event": "own"}
    exec("from prime import *", names)
    assert (names["Event"], names["Run"]) == ("own", prime.Run)


def test_a_copy_of_the_python_plugin_from_before_batches_is_rejected():
    spec = bundle(task=shell(name="python", config={})).job
    current = shipped()["python"]
    newer = ("lib/prime/_typed.py", "lib/prime/_file_patterns.py")
    old = replace(
        current,
        programs={path: digest for path, digest in current.programs.items() if path not in newer},
        sources={digest: text.replace(BATCH, "") for digest, text in current.sources.items()},
    )
    for plugin, is_rejected in ((current, False), (old, True)):
        assert (KEY in [problem.key for problem in check_job(spec, {"python": plugin}, "job.yaml")]) == is_rejected
