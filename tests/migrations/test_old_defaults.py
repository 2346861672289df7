"""Which new defaults affect a stored job, and what it gets instead."""

import json
from dataclasses import replace
from datetime import UTC, datetime

import msgspec
import pytest

from agent.jobspec import bundle as bundles
from agent.jobspec.errors import SecretsNeeded
from agent.jobspec.intervals import zone_of
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import NotifySpec, RetrySpec, WindowSpec
from agent.jobspec.render.compile import compile_instance
from agent.jobspec.render.launch import attempt_environment
from agent.migrations.blobs import load_bundle, load_job
from agent.migrations.old_defaults import changes_of, spelled_out
from prime._contract import CALL, DAG_ROLE, VALUES, call_text
from tests.migrations.jobs import SQL, parsed, stored

AT = datetime(2026, 3, 2, 2, tzinfo=UTC)
DAG = {"steps": {"load": {"task": "airflow", "config": {DAG_ROLE: "task load"}}}}
SHELL_CHANGES = {"strict_shell", "starts_beside_files", "frees_variable_names"}
OF_ANY_CODE = {"background_work_fails", "left_files_hold"}  # see test_old_attempts.py


def shell(script="true", **task):
    return {"task": {"name": "shell", "config": {"SCRIPT": script}, **task}}


def changed(bundle):
    return {change.name for change in changes_of(bundle)} - OF_ANY_CODE


def environment(bundle, instance, secrets=None):
    compiled = compile_instance(
        spelled_out(bundle), instance, scheduled_at=AT, started_at=AT, secrets=secrets or {}, assets={}
    )
    return compiled.environment | compiled.secrets


@pytest.mark.parametrize(
    ("keys", "names"),
    [
        (SQL, set()),
        (SQL | {"env": {"A": "plain\n"}}, set()),
        (SQL | {"secrets": ["A"]}, {"exact_environment"}),
        (SQL | {"state": {"last": 0}}, {"unsaved_state_fails"}),
        (SQL | {"state": {"last": 0}, "allow": ["unsaved_state"]}, set()),
        (DAG, {"airflow_context", "dags_follow_airflow", "frees_variable_names", "steps_inherit_task"}),
        (SQL | {"after": "orders"}, {"inherited_window", "serial_refreshes"}),
        (shell(), SHELL_CHANGES),
        (shell("#!/bin/sh\ntrue"), SHELL_CHANGES - {"strict_shell"}),
        (shell() | {"workdir": "shared"}, SHELL_CHANGES ^ {"starts_beside_files", "fresh_folder_for_new_code"}),
        (shell() | {"files": ["data"]}, SHELL_CHANGES | {"edited_files_fail"}),
        (
            shell(window={"preset": "incremental"}) | {"schedule": {"interval": "@daily", "start_date": "2026-01-01"}},
            SHELL_CHANGES | {"manual_run_at_latest_tick", "gaps_are_tracked"},
        ),
    ],
)
def test_only_the_defaults_that_matter_to_a_job_are_listed(keys, names):
    assert changed(stored(keys)) == names


HOURLY = SQL | {"cron": "@hourly", "start": "2026-01-01"}
WINDOWED = HOURLY | {"window": "1h"}
WAITING = {"behavior": {"wait_for_window": True}}


@pytest.mark.parametrize(
    ("keys", "names"),
    [
        (HOURLY, {"serial_refreshes"}),
        (HOURLY | {"behavior": {"max_active_runs": 1}}, set()),
        (WINDOWED | WAITING, set()),
        (HOURLY | {"window": "3h"}, {"rolling_window_reloads"}),
        (WINDOWED | {"dependencies": [{"job": "load", "disabled": "met"}]}, {"awaits_disabled_jobs"}),
        (WINDOWED | {"dependencies": [{"job": "load", "disabled": "wait"}]}, set()),
        (WINDOWED | WAITING | {"task": SQL["task"] | {"window": {"shift_by": "1h"}}}, {"open_window_not_awaited"}),
    ],
)
def test_a_scheduled_job_is_listed_if_it_would_overlap_or_wait_differently(keys, names):
    assert changed(stored(keys)) == names


@pytest.mark.parametrize("lacking", [(), ("edition",)], ids=["new", "DAG during upgrade"])
def test_a_job_that_has_the_new_defaults_is_left_alone(lacking):
    bundle = stored(shell() | {"secrets": ["A"]}, lacking=lacking)
    assert spelled_out(bundle) is bundle
    assert changed(bundle) == set()


def test_a_job_with_an_edition_has_that_editions_defaults():
    assert changed(stored(shell() | {"secrets": ["A"]}, lacking=("level",))) == set()


def test_defaults_that_parsing_has_stored_change_only_at_the_next_apply():
    follower = stored(SQL | {"trigger": {"success": ["orders"]}}, max_active_runs=0)
    assert (changed(follower), spelled_out(follower)) == ({"serial_success_runs"}, follower)

    keys = SQL | {"behavior": {"notify": [{"on": "problem", "channels": ["slack://#data"]}]}}
    on_problem = tuple(replace(entry, on="problem") for entry in parsed(keys).behavior.notify)
    assert changed(stored(keys, notify=on_problem)) == {"alerts_without_schedule"}


@pytest.mark.parametrize(
    ("preset", "names"), [(None, {"window_in_schedule_zone"}), (WindowSpec(location="UTC"), set())]
)
def test_a_stored_window_stays_in_utc_until_the_next_apply(preset, names):
    bundle = stored(SQL | {"timezone": "Asia/Tokyo", "window": "1d"}, lacking=("level",))
    window = replace(bundle.job.task.window, location="")
    bundle = replace(bundle, job=replace(bundle.job, task=replace(bundle.job.task, window=window)), preset=preset)
    assert (changed(bundle), zone_of(spelled_out(bundle)).key) == (names, "UTC")


def changed_by_apply(bundle, **blob):
    return {change.name for change in changes_of(bundle) if change.concerns(JobBlob(bundle.job, **blob))} - OF_ANY_CODE


def test_a_job_with_an_edition_gets_failure_alerts_only_for_silenced_channels():
    def with_failures_to(channel):
        notify = (NotifySpec(on="problem", channels=("slack://#data",)), NotifySpec(on="failure", channels=(channel,)))
        return stored(SQL, lacking=("level",), notify=notify)

    assert changed(with_failures_to("slack://#audit")) == {"alerts_without_schedule"}
    assert changed(with_failures_to("slack://#data")) == set()


def test_a_hook_keeps_its_retries_until_the_next_apply_gives_it_the_jobs_zero():
    def with_retry(own, **behavior):
        return stored(
            SQL | {"hooks": [{"name": "shell", "config": {"SCRIPT": "true"}, "retry": own}]},
            lacking=("level",),
            **behavior,
        )

    bundle = with_retry({"delay": "1s"})
    assert spelled_out(bundle).job.retry_of(bundle.job.hooks[0]).count == 3
    assert changed_by_apply(bundle) == {"inherited_zero_retries"}
    assert changed_by_apply(bundle, project_retry=True) == set()
    assert changed_by_apply(with_retry({"count": 1})) == set()
    assert changed_by_apply(with_retry({"delay": "1s"}, retry=RetrySpec(count=2))) == set()


@pytest.mark.parametrize(
    ("text", "in_job_file", "inline"),
    [
        *((text, {"yaml_literals_in_json"}, {"yaml_literals_in_json"}) for text in ("False", ".5")),
        *((text, set(), {"inline_json_numbers"}) for text in ("1e-3", "1.10", "1234567890123456789")),
        *((text, set(), set()) for text in ("false", "42", "4.0", "007", "eu")),
    ],
)
@pytest.mark.parametrize("place", ["default", "state", "body"])
def test_a_json_string_changes_only_if_it_may_have_been_unquoted(place, text, in_job_file, inline):
    value = {"a": [text]}
    keys = {
        "default": {"params": {"options": {"type": "json", "default": value}}},
        "state": {"state": value},
        "body": {"behavior": {"webhook": [{"on": "failure", "endpoints": [{"url": "http://a.test", "body": value}]}]}},
    }
    bundle = stored(SQL | keys[place], lacking=("level",))
    found = [changed_by_apply(bundle, path=path) for path in ("load/job.yaml", "prime.yaml#load", "jobs.py#load")]
    assert found == [in_job_file, inline, set()]


def test_a_stored_job_keeps_its_hosts_time_zone():
    bundle = stored(shell() | {"timezone": "Asia/Tokyo"}, lacking=("level",))
    assert changed(bundle) == {"timezone_sets_tz"}
    assert "TZ" not in attempt_environment(spelled_out(bundle), "shell", AT, "shell", {})


@pytest.mark.parametrize(
    ("source", "names"), [('{"param": "json"}', {"converted_arguments"}), ('{"param": "date"}', set())]
)
def test_a_function_gets_converted_arguments_at_its_next_apply(source, names):
    config = {CALL: call_text("jobs:load", "", [('"days"', source)]), VALUES: "{}"}
    assert changed(stored({"task": {"name": "python", "config": config}}, lacking=("level",))) == names


def test_a_datetime_default_changes_for_a_job_with_an_edition_too():
    config = {CALL: call_text("jobs:load", "", [("since", json.dumps({"param": "datetime"}))]), VALUES: "{}"}
    params = {"since": {"type": "datetime", "default": "2026-01-01T00:00:00Z"}}
    keys = {"task": {"name": "python", "config": config}, "params": params}
    assert changed(stored(keys, lacking=("level",))) == {"own_datetime_defaults"}


def test_a_dag_keeps_the_old_variables():
    variables = environment(stored(DAG), "load")
    assert [variables[name] for name in ("PROJECT", "JOB_NAME", "START_DATE")] == ["p", "load", "2026-03-02"]


def test_a_jobs_own_config_still_ranks_above_the_old_variables():
    keys = {"task": {"name": "shell", "config": {"SCRIPT": "true", "PROJECT": "warehouse"}}}
    assert environment(stored(keys), "shell")["PROJECT"] == "warehouse"


@pytest.mark.parametrize(
    ("template", "value"),
    [
        ('{{ if true }}--full {{ end }}{{ index .params "omitted" }}', "--full"),
        ('{{ index .params "omitted" }}\n', ""),
        ('{{ index .params "omitted" | and false }} {{- 0 -}} ', "false0"),
        ('{{ range $n := list "a" "b" }}{{ $n }} {{ end }}{{ 2.5 }} {{/* "a" */}}', "a b 2.5"),
        ('{{ toDate "2006-01-02" "2026-03-01" }} ', "2026-03-01 00:00:00 +0000 UTC"),
        ('{{ $text := " }} " }}{{ $text }}{{ "{{ " }}', "}} {{"),
        ("{{ .secret.PADDED }}", "a b"),
    ],
)
def test_an_env_template_is_trimmed_and_prints_nothing_for_nil(template, value):
    bundle = stored(shell() | {"env": {"A": template}, "params": {"omitted": {"required": False}}})
    assert environment(bundle, "shell", {"PADDED": " a b\t"})["A"] == value


def with_hook(hooktype):
    """Return a stored job with padded variables, and a hook that reads one of the task's."""
    config = {"SCRIPT": "true", "SEEN": "<{{ .task.REGION }}>"}
    hook = {"name": "shell", "instance": "tell", "hooktype": hooktype, "config": config}
    env = {"A": " a ", "REGION": "{{ .secret.REGION }}", "FLAG": "{{ if .secret.TOKEN }} --token {{ end }}"}
    return stored(shell() | {"secrets": ["TOKEN"], "env": env, "hooks": [hook]})


@pytest.mark.parametrize("hooktype", ["pre", "post", "fail", "teardown"])
def test_the_task_and_every_hook_get_trimmed_variables(hooktype):
    secrets = {"TOKEN": " open ", "REGION": "eu\t"}
    trimmed = {"A": "a", "REGION": "eu", "FLAG": "--token", "TOKEN": "open"}
    assert environment(with_hook(hooktype), "shell", secrets).items() >= trimmed.items()
    assert environment(with_hook(hooktype), "tell", secrets).items() >= (trimmed | {"SEEN": "<eu>"}).items()


@pytest.mark.parametrize("hooktype", ["fail", "teardown"])
def test_a_fail_or_teardown_hook_still_runs_without_a_missing_secret(hooktype):
    variables = environment(with_hook(hooktype), "tell", {"REGION": "eu "})
    assert (variables["A"], variables["REGION"], variables.keys() & {"TOKEN", "FLAG"}) == ("a", "eu", set())


@pytest.mark.parametrize("instance", ["shell", "tell"])
def test_a_missing_secret_still_stops_the_task_and_other_hooks(instance):
    with pytest.raises(SecretsNeeded):
        environment(with_hook("post"), instance, {"REGION": "eu"})


def test_a_blob_that_is_made_from_an_old_job_is_old_too():
    old = stored(shell())
    assert changed(load_bundle(bundles.encode(old))) == SHELL_CHANGES
    assert load_job(msgspec.json.encode(JobBlob(old.job))).job == old.job
    assert load_job(msgspec.json.encode(JobBlob(parsed(shell())))).job == parsed(shell()) != old.job
