"""Which new defaults an apply names, by comparing a stored job with the one that replaces it."""

from dataclasses import replace

import pytest

from agent.jobspec.file_archive import pack
from agent.jobspec.file_entries import IMPLIED_PROJECT
from agent.jobspec.job_blob import JobBlob
from agent.migrations.old_defaults import changes_by
from agent.migrations.reapply import Reapply
from agent.project.airflow.jobs import as_asset
from prime._contract import CALL, DAG_ROLE, VALUES, call_text
from tests.migrations.jobs import SQL, parsed, stored

OF_ANY_CODE = {"background_work_fails", "left_files_hold"}
SHELL = {"task": {"name": "shell", "config": {"SCRIPT": "true"}}}
DAILY = {"cron": "@daily", "start": "2026-01-01"}
FOLLOWER = SQL | {"after": "orders"}


def named(before, after=None, *, assets=(), **known):
    """Return what the apply of `after`, by default the same keys, names for a job that had an edition."""
    bundle = replace(stored(before, lacking=("level",)), assets=dict.fromkeys(assets, ""))
    changes = changes_by(Reapply(bundle, parsed(after or before), **known), JobBlob(bundle.job, path="job.yaml"))
    return {change.name for change in changes} - OF_ANY_CODE


def step(**keys):
    return {"steps": {"load": {"task": "shell", "config": {"SCRIPT": "true"}, **keys}}}


def function(source):
    return {
        "task": {"name": "python", "config": {CALL: call_text("jobs:load", "", [('"item"', source)]), VALUES: "{}"}}
    }


def options(value):
    return SQL | {"params": {"options": {"type": "json", "default": {"delete": value}}}}


@pytest.mark.parametrize(
    ("before", "after", "names"),
    [
        (SQL, SQL | {"window": "1d"}, {"top_level_window"}),
        (SQL, SQL | {"notify": ["slack://#data"]}, {"top_level_notify"}),
        (SHELL, SHELL | {"files": [IMPLIED_PROJECT]}, {"whole_project"}),
        (SHELL, SHELL | {"artifacts": ["run.log"]}, {"logs_are_artifacts"}),
        (FOLLOWER, FOLLOWER, {"serial_refreshes"}),
        (FOLLOWER, FOLLOWER | {"window": "1d"}, {"inherited_window"}),
        (FOLLOWER, FOLLOWER | {"behavior": {"needs_ticks": "all"}}, {"inherited_window"}),
        (FOLLOWER | {"window": "1d"}, FOLLOWER | {"window": "1d", "timezone": "Asia/Tokyo"}, {"inherited_window"}),
        (FOLLOWER | {"window": "1d"}, None, set()),
        (SHELL, SHELL | {"timezone": "Asia/Tokyo"}, {"timezone_sets_tz"}),
        (SQL | DAILY, SQL | DAILY | {"behavior": {"overlap": "allow"}}, set()),
        (step(), None, set()),
        (step(), step(config={"SCRIPT": "echo edited"}), set()),
        (step(), step(config={"SCRIPT": "true", "A": "b"}), {"steps_inherit_task"}),
        (step(), step(env={"A": "b"}), {"steps_inherit_task"}),
        (step(), step(timeout="5m"), {"steps_inherit_task"}),
        (SQL | {"for_each": "[4.0]"}, None, set()),
        (SQL | {"for_each": "[4.0]"}, SQL | {"for_each": '["4.0"]'}, {"items_as_written"}),
        (options("False"), None, set()),
        (options("False"), options(value=False), {"yaml_literals_in_json"}),
        (function('{"item": "plain"}'), None, set()),
        (function('{"item": "plain"}'), function('{"item": "plain", "annotated": true}'), {"converted_arguments"}),
        (function('{"item": "tagged"}'), function('{"item": "tagged", "annotated": true}'), {"converted_arguments"}),
    ],
)
def test_a_default_is_named_if_the_new_job_differs(before, after, names):
    assert named(before, after) == names


@pytest.mark.parametrize(("keys", "names"), [({}, {"awaits_disabled_jobs"}), ({"disabled": "met"}, set())])
def test_a_dependency_that_sets_disabled_stays_the_same(keys, names):
    job = SQL | DAILY | {"window": "1d"}
    before, after = ({"dependencies": [{"job": "orders", **one}]} for one in ({"disabled": "met"}, keys))
    assert named(job | before, job | after) == names


@pytest.mark.parametrize(
    ("paths", "folders", "names"),
    [(["data/a.py"], [], set()), (["data/a.csv"], [], {"file_times"}), (["data/a.py"], ["data/b"], {"empty_folders"})],
)
def test_the_content_of_files_decides_what_is_named(paths, folders, names):
    _data, listing = pack(dict.fromkeys(paths, b""), (), folders)
    assert named(SHELL | {"files": ["data"]}, listings=[listing]) == names


@pytest.mark.parametrize(("has_readers", "names"), [(True, {"refresh_is_rebuild"}), (False, set())])
def test_a_full_rebuild_matters_only_to_readers(has_readers, names):
    assert named(SQL | DAILY | {"behavior": {"max_active_runs": 1}}, has_readers=has_readers) == names


@pytest.mark.parametrize(
    ("texts", "is_named"),
    [
        (["INSERT INTO t SELECT '{{ .DSTART }}'"], False),
        (["copy t to 'a.csv'"], True),
        (["SELECT 1; {{ .params.statement }}"], True),
        (None, True),
    ],
)
def test_a_query_is_named_only_if_it_may_export(texts, is_named):
    keys = {"task": {"name": "sql", "config": {"URL": "duckdb:///:memory:"}}}
    assert ("lost_export_fails" in named(keys, asset_texts=texts)) == is_named


@pytest.mark.parametrize(("texts", "is_named"), [(["echo a"], False), (["echo {{ .item }}"], True), (None, True)])
def test_a_script_among_the_assets_is_named_only_if_it_may_print_a_value(texts, is_named):
    found = named({"task": {"name": "shell"}}, assets=["script.sh"], asset_texts=texts)
    assert ("values_as_written" in found) == is_named


@pytest.mark.parametrize(
    ("texts", "is_named"),
    [(['{"dag_id":"a"}'], True), (None, True), (["{}", as_asset({"exact_context": True}).decode()], False)],
)
def test_airflow_s_context_is_named_for_a_dag_that_did_not_have_it(texts, is_named):
    dag = {"steps": {"load": {"task": "airflow", "config": {DAG_ROLE: "task load"}}}}
    assert ("airflow_context" in named(dag, asset_texts=texts)) == is_named
