"""The keys `trigger.watch` and `trigger.files`, and the jobs that are generated for them."""

from __future__ import annotations

import json

import msgspec
import pytest

from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.delivery_checks import delivery_problems
from agent.jobspec.checks.event_warnings import event_warnings
from agent.jobspec.errors import Severity
from agent.jobspec.file_patterns import event_path
from agent.jobspec.files.job import ParsedJob, dump_job, parse_job
from agent.jobspec.files.plugin import BUILTIN
from agent.jobspec.jobspec import FeedSpec, JobSpec, ResourceSpec
from agent.jobspec.watchers import is_rejecting, reads_remote, rejecting_spec, watcher_spec
from prime._contract import CALL, DAG_ROLE, SECRET, VALUES

FUNCTION = {"name": "python", "config": {VALUES: "{}"}}
FINGERPRINT = "SHA256:" + "A" * 43
WATCH = {"function": "jobs:orders"}


def parsed(trigger: object, **keys: object) -> ParsedJob:
    job = {"version": 3, "name": "ship", "owner": "me", "task": FUNCTION, "trigger": trigger, **keys}
    return parse_job(json.dumps(job), "job.yaml")


def job_of(trigger: object, **keys: object) -> JobSpec:
    result = parsed(trigger, **keys)
    assert result.job is not None, result.problems
    return result.job


def watcher_of(trigger: object, **keys: object) -> JobSpec:
    watcher = watcher_spec(job_of(trigger, **keys), "v1")
    assert watcher is not None
    return watcher


@pytest.mark.parametrize(
    "trigger",
    [
        {"watch": "jobs:orders"},
        {"watch": {**WATCH, "every": "5s", "ordered": True, "state": {"last": 0}, "arguments": {"at": "state"}}},
        {"files": "/drop/*.csv", "webhook": {"secret": "HOOK"}},
        {"files": {"pattern": "/drop", "settle": "0s", "since": "2026-01-01", "backlog": 5, "patience": "2h"}},
        {"files": {"pattern": "{{ .proj.DATA }}/in/**", "exclude": "/data/in/done"}},
        {"files": {"pattern": "sftp://ann@host/out/**", "exclude": ["done", "~$*"], "host_key": FINGERPRINT}},
    ],
)
def test_a_trigger_declares_the_event_and_survives_a_dump(trigger: object) -> None:
    job = job_of(trigger)
    assert list(job.params) == ["event"]
    assert (
        parse_job(dump_job(job), "job.yaml").job == job == msgspec.json.decode(msgspec.json.encode(job), type=JobSpec)
    )


@pytest.mark.parametrize(
    ("trigger", "keys", "key"),
    [
        ({"watch": "orders"}, {}, "trigger.watch"),
        ({"watch": WATCH, "files": "/drop"}, {}, "trigger.watch"),
        ({"watch": {**WATCH, "every": "10ms"}}, {}, "trigger.watch.every"),
        ({"watch": {**WATCH, "patience": "1s"}}, {}, "trigger.watch.patience"),
        ({"watch": {**WATCH, "ordered": True, "backlog": 2}}, {}, "trigger.watch.backlog"),
        ({"watch": {**WATCH, "ordered": True}, "webhook": {"secret": "HOOK"}}, {}, "trigger.webhook"),
        ({"watch": {**WATCH, "arguments": {"at": "state"}}}, {}, "trigger.watch.state"),
        ({"files": "drop/*.csv"}, {}, "trigger.files"),
        ({"files": {"pattern": "https://drop/*.csv"}}, {}, "trigger.files.pattern"),
        ({"files": {"pattern": "drop", "exclude": "done"}}, {}, "trigger.files.pattern"),
        ({"files": {"pattern": "/drop/**", "exclude": ["done", "/done"]}}, {}, "trigger.files.exclude"),
        ({"files": {"pattern": "/drop/**", "exclude": [f"a{n}" for n in range(101)]}}, {}, "trigger.files.exclude"),
        ({"files": {"pattern": "/drop", "host_key": FINGERPRINT}}, {}, "trigger.files.host_key"),
        ({"files": "sftp://host/out"}, {}, "trigger.files"),
        ({"files": {"pattern": "sftp://host/out"}}, {}, "trigger.files.pattern"),
        ({"files": {"pattern": "sftp://host/out", "host_key": []}}, {}, "trigger.files.pattern"),
        ({"files": "/inbox/[[:digit:]]*.csv"}, {}, "trigger.files"),
        ({"files": {"pattern": "/inbox", "exclude": "[_[:upper:]]*"}}, {}, "trigger.files.exclude"),
        ({"files": {"pattern": "sftp://host/out", "host_key": "~/.ssh/known_hosts"}}, {}, "trigger.files.host_key"),
        ({"watch": {**WATCH, "arguments": {"at": "param"}}}, {}, "trigger.watch.arguments.at"),
        ({"watch": WATCH}, {"task": {"name": "shell"}}, "trigger.watch"),
        ({"watch": WATCH}, {"schedule": {"interval": "@daily", "start_date": "2026-01-01"}}, "trigger.watch"),
        ({"watch": WATCH}, {"dependencies": [{"job": "other"}]}, "trigger.watch"),
        ({"watch": WATCH}, {"behavior": {"overlap": "skip"}}, "behavior.overlap"),
        ({"watch": WATCH}, {"params": {"region": {"type": "string"}}}, "trigger.watch"),
        ({"watch": WATCH}, {"partitions": ["eu"]}, "partitions"),
        ({"watch": WATCH}, {"name": "s" * 214}, "trigger.watch"),
        ({"success": []}, {}, "trigger.success"),
        ({"success": "early"}, {"params": {"region": {"type": "string"}}}, "trigger.success"),
    ],
)
def test_what_would_lose_or_never_get_events_is_rejected(trigger: object, keys: dict[str, object], key: str) -> None:
    result = parsed(trigger, **keys)
    assert (result.job, {problem.key for problem in result.problems}) == (None, {key})


def test_only_a_webhook_can_be_inherited() -> None:
    text = "version: 3\nname: ship\nowner: me\ntask: {name: shell}"
    assert parse_job(text, "job.yaml", [("this.yaml", "trigger: {webhook: {secret: HOOK}}")]).job is not None
    problems = parse_job(text, "job.yaml", [("this.yaml", "trigger: {files: /drop}")]).problems
    assert [(problem.file, problem.key) for problem in problems] == [("this.yaml", "trigger.files")]


def test_a_watcher_runs_where_its_job_does_but_reserves_and_repeats_nothing_of_it() -> None:
    config = {
        VALUES: "{}",
        "REQUIREMENTS": "r.txt",
        f"{SECRET}own": "{{ .secret.OWN }}",
        "ID": "{{ .params.event.id }}",
    }
    watcher = watcher_of(
        {"watch": {**WATCH, "arguments": {"url": "secret", "at": "state"}, "state": {"last": 0}, "patience": "1h"}},
        task={"name": "python", "executor": "docker", "config": config, "timeout": "1m"},
        env={"REGION": "{{ .params.region }}", "LAST": "{{ .state.last }}", "STATE": "a.state"},
        params={"region": {"default": "eu"}},
        hooks=[{"name": "shell"}],
        metadata={"scheduler": {"pool": "db", "queue": "near"}, "resource": {"request": {"memory": "8Gi"}}},
        behavior={"notify": [{"on": on, "channels": ["slack://#a"]} for on in ("success", "job_failure", "problem")]},
    )
    assert watcher.feeds == FeedSpec(job="ship", source="jobs:orders", state={"last": 0}, version="v1", patience_s=3600)
    assert (watcher.name, watcher.schedule.continuous, watcher.behavior.queue_timeout_s) == ("ship--watch", True, 3600)
    assert (watcher.task.executor, watcher.task.timeout_s, watcher.hooks) == ("docker", None, ())
    assert watcher.task.config.keys() & {*config, f"{SECRET}url"} == {VALUES, "REQUIREMENTS", f"{SECRET}url"}
    assert (list(watcher.env or ()), list(watcher.params)) == (["REGION", "STATE"], ["region"])
    scheduler = watcher.metadata.scheduler
    assert (scheduler.pool, scheduler.queue, watcher.metadata.resource) == ("", "near", ResourceSpec())
    assert [notify.on for notify in watcher.behavior.notify] == ["job_failure", "problem"]


def test_a_job_with_another_task_gets_a_python_watcher() -> None:
    watcher = watcher_of({"files": "/drop"}, task={"name": "shell", "config": {"SCRIPT": "true"}})
    assert (watcher.task.name, "SCRIPT" in watcher.task.config) == ("python", False)


@pytest.mark.parametrize(
    ("name", "more", "inherited"),
    [("sql", {}, set()), ("python", {}, {"PYTHON"}), ("python", {VALUES: "{}"}, {"PYTHON", "REGION"})],
)
def test_a_bucket_is_listed_with_its_own_driver_and_the_job_s_credentials(
    name: str, more: dict, inherited: set
) -> None:
    config = {"AWS_REGION": "{{ .proj.state }}", "REGION": "eu", "REQUIREMENTS": "r.txt", "PYTHON": "3.12", **more}
    found = watcher_of({"files": "s3://drop/*"}, task={"name": name, "config": config}).task.config
    assert (found["PACKAGES"], found.keys() & config.keys() - {VALUES}) == ("fsspec s3fs", {"AWS_REGION", *inherited})


def test_only_local_files_are_safe_to_read_in_development() -> None:
    triggers = {"watch": WATCH}, {"files": "s3://drop/*"}, {"files": "/drop"}, {"webhook": {"secret": "HOOK"}}
    assert [reads_remote(job_of(trigger)) for trigger in triggers] == [True, True, False, False]
    assert watcher_spec(job_of(triggers[-1])) is None


def test_the_reason_for_rejecting_an_event_is_no_template() -> None:
    job = job_of({"watch": WATCH})
    rejecting = rejecting_spec(job, "the event {{ .secret.A }} is too large")
    assert (is_rejecting(job), is_rejecting(rejecting)) == (False, True)
    call = rejecting.task.config[CALL]
    assert "{{" not in call
    assert json.loads(call)["sources"]["reason"] == {"value": "the event {{ .secret.A }} is too large"}


def test_a_missing_secret_of_the_function_gets_a_warning() -> None:
    job = job_of(
        {"watch": {**WATCH, "arguments": {"url": "secret", "key": "secret"}}}, task=FUNCTION | {"name": "shell"}
    )
    bundle = Bundle(job=job, project="p", namespace="n", plugins=dict(BUILTIN))
    assert [problem.key for problem in event_warnings(bundle, {}, ["URL"])] == ["trigger.watch"]


def test_the_watcher_of_an_asset_runs_the_trigger_and_waits_for_its_dags() -> None:
    step = {"task": "airflow", "config": {DAG_ROLE: "publish"}}
    job = {"version": 3, "name": "orders--publish", "owner": "me", "steps": {"publish": step}}
    result = parse_job(json.dumps(job | {"trigger": {"watch": "dags:orders"}}), "job.yaml")
    assert result.job is not None, result.problems
    watcher = watcher_spec(result.job)
    assert (watcher.task.name, watcher.task.config[DAG_ROLE]) == ("airflow", "watch")
    assert watcher.feeds.of_asset
    assert watcher.behavior.starts_disabled


@pytest.mark.parametrize(
    ("keys", "more"),
    [
        ({"host_key": FINGERPRINT}, {"host_keys": [FINGERPRINT]}),
        ({"exclude": "done", "host_key": FINGERPRINT}, {"exclude": ["done"], "host_keys": [FINGERPRINT]}),
    ],
)
def test_a_files_watcher_gets_only_the_settings_that_its_job_uses(keys: dict, more: dict) -> None:
    call = watcher_of({"files": {"pattern": "sftp://host/**", **keys}}).task.config[CALL]
    values = json.loads(call)["sources"]["prime_watch"]["value"]["values"]
    assert values == {"pattern": "sftp://host/**", "settle_s": None, "since": "", "ignores_temporary": True, **more}


def test_a_files_watcher_reads_the_variables_of_all_its_keys() -> None:
    files = {"pattern": "sftp://{{ .proj.HOST }}/**", "exclude": "{{.proj.DONE}}", "host_key": "{{ .proj.KEY }}"}
    watcher = watcher_of({"files": files})
    assert watcher.feeds.variables == ("DONE", "HOST", "KEY")
    assert "{{ toJson .proj.HOST }}" in watcher.task.config[CALL]


SFTP = {"pattern": "sftp://host/{{ .proj.IN }}/**", "exclude": "{{ .proj.DONE }}", "host_key": "{{ .proj.KEY }}"}
VARIABLES = {"IN": "in", "DONE": "done", "KEY": FINGERPRINT, "DATA": "/data"}


@pytest.mark.parametrize(
    ("files", "variables", "severities"),
    [
        (SFTP, {}, []),
        (SFTP, {"IN": ""}, [Severity.ERROR]),
        (SFTP, {"DONE": "/done"}, [Severity.ERROR]),
        (SFTP, {"KEY": "secret"}, [Severity.ERROR]),
        ("{{ .proj.DATA }}/*.csv", {}, []),
        ("{{ .proj.DATA }}/*.csv", {"DATA": "data"}, [Severity.ERROR]),
        ("{{ .proj.DATA }}/*.csv", {"DATA": "s3://drop"}, [Severity.ERROR]),
        ("s3://{{ .proj.BUCKET }}/*.csv", {}, [Severity.ERROR]),
        ("abfs://drop/*.csv", {}, []),
        ("s3://drop/*.csv", {}, []),
    ],
)
def test_variables_must_give_a_valid_trigger(files, variables, severities) -> None:
    problems = delivery_problems(job_of({"files": files}), VARIABLES | variables)
    assert [problem.severity for problem in problems] == severities


def test_only_an_event_like_those_of_trigger_files_names_a_file() -> None:
    event = {"path": "/inbox/a.csv", "size": 1, "modified": "2026-03-01T00:00:00Z"}
    job = job_of({"files": "/inbox"})
    assert event_path(job, {"event": event}) == "/inbox/a.csv"
    assert event_path(job, {"event": {"path": "/inbox/a.csv"}}) == event_path(job, {}) == ""
    assert event_path(job_of({"webhook": {"secret": "HOOK"}}), {"event": event}) == ""
