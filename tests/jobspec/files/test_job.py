"""`job.yaml`: every key is read, every mistake is told with its place."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path

import msgspec
import pytest

from agent.jobspec.errors import Severity
from agent.jobspec.files.job import parse_job
from agent.jobspec.jobspec import (
    DependencySpec,
    DependencyType,
    EndpointSpec,
    HookType,
    HttpDependencySpec,
    JobSpec,
    NotifySpec,
    OnAgentLost,
    OnFailure,
    Overlap,
    ParamSpec,
    ParamType,
    QuantitySpec,
    RetryAction,
    RetryRule,
    RetrySpec,
    SchedulerSpec,
    SlaMissAlert,
    TolerationSpec,
    TriggerRule,
    WebhookSpec,
    WindowSpec,
)
from agent.runtable.rows.model import MAX_ATTEMPTS
from tests.jobspec.problems import gist

DATA = Path(__file__).parents[1] / "data"
MINIMAL = "version: 3\nname: sample-job\nowner: me\ntask:\n  name: shell\n"


def good(text: str) -> JobSpec:
    parsed = parse_job(text, "job.yaml")
    assert [str(p) for p in parsed.problems if p.severity is Severity.ERROR] == []
    assert parsed.job is not None
    return parsed.job


def errors(text: str) -> list[str]:
    """The errors of a text that must be refused."""
    parsed = parse_job(text, "job.yaml")
    assert parsed.job is None
    return [str(problem) for problem in parsed.problems if problem.severity is Severity.ERROR]


def warnings(text: str) -> list[str]:
    parsed = parse_job(text, "job.yaml")
    return [str(problem) for problem in parsed.problems if problem.severity is Severity.WARNING]


def data(name: str) -> str:
    return (DATA / name).read_text()


def test_a_key_at_the_top_can_hold_anchors_for_the_rest_of_the_file() -> None:
    job = good(f"x-common: &common {{A: b}}\n{MINIMAL}  config: {{<<: *common, C: d}}\n")
    assert job.task.config == {"A": "b", "C": "d"}
    assert errors(f"{MINIMAL}  x-common: 1\n")


def test_an_empty_text_where_a_value_may_be_left_out_is_none_as_in_optimus() -> None:
    job = good(
        MINIMAL + 'schedule: {start_date: 2026-01-01, end_date: "", interval: "@daily"}\n'
        'metadata: {resource: {request: {memory: "", cpu: ""}}}\n'
    )
    assert (job.schedule.end_date, job.metadata.resource.request.memory) == ("", "")


def test_an_empty_start_of_a_schedule_is_missing() -> None:
    parsed = parse_job(MINIMAL + 'schedule: {start_date: "", interval: "@once"}\n', "job.yaml")
    (problem,) = parsed.problems
    assert "requires a start date" in problem.message


# --- whole jobs ------------------------------------------------------------------------------------------------------


def test_a_job_of_version_1_is_read_whole() -> None:
    job = good(data("v1_bq2bq.yaml"))
    assert (job.version, job.owner) == (1, "data-platform@example.com")
    assert (job.schedule.start_date, job.schedule.end_date) == ("2021-02-03", "2031-02-03")
    assert (job.schedule.interval, job.schedule.location) == ("0 3 * * *", "UTC")
    assert (job.behavior.catch_up, job.behavior.depends_on_past) == (True, False)
    assert job.behavior.retry == RetrySpec(count=5, delay_s=300.0, exponential_backoff=True)
    assert job.behavior.notify == (
        NotifySpec(
            on="sla_miss", config={"duration": "2h"}, channels=("slack://#data-alerts", "pagerduty://#customers")
        ),
        NotifySpec(on="failure", channels=("slack://#data-alerts",)),
    )
    assert job.task.window == WindowSpec(size="24h", offset="24h", truncate_to="d")
    assert [hook.name for hook in job.hooks] == ["transporter", "predator"]
    assert job.hooks[1].config["PREDATOR_URL"] == "{{ .secret.PREDATOR_URL }}"
    assert job.labels == {"orchestrator": "optimus", "cost_center": "1234"}
    assert job.dependencies == (
        DependencySpec(type=DependencyType.INTRA, job="sample-project.playground.customers"),
        DependencySpec(type=DependencyType.INTER, job="other-project/other-project.sales.orders"),
        DependencySpec(
            type=DependencyType.EXTRA,
            http=HttpDependencySpec(
                name="ready",
                url="https://ready.example.com/v1",
                headers={"Authorization": "Bearer {{ .secret.TOKEN }}"},
                params={"day": "today"},
            ),
        ),
    )


def test_config_scalars_keep_their_source_text_and_null_is_empty() -> None:
    config = good(data("v1_bq2bq.yaml")).task.config
    assert {key: config[key] for key in ("PARTITIONED", "SHARD", "SINCE", "EMPTY")} == {
        "PARTITIONED": "yes",
        "SHARD": "010",
        "SINCE": "2021-01-01",
        "EMPTY": "",
    }


def test_a_job_of_version_2_is_read_whole() -> None:
    job = good(data("v2_bq2bq.yaml"))
    assert job.task.window == WindowSpec(size="1M", offset="-1M", truncate_to="M")
    assert job.metadata.resource.request == QuantitySpec(cpu="250m", memory="128Mi")
    assert job.metadata.resource.limit == QuantitySpec(cpu="1.5", memory="2Gi")
    assert job.metadata.scheduler == SchedulerSpec(pool="billing", queue="high"), "airflow's keys are aliases"
    assert job.behavior.retry == RetrySpec(count=0), "no retry block, no retry"


def test_a_job_of_version_3_is_read_whole() -> None:
    job = good(data("v3_python.yaml"))
    behavior, task, hook = job.behavior, job.task, job.hooks[0]
    assert behavior.retry == RetrySpec(
        count=0,
        delay_s=60,
        max_delay_s=3600,
        rules=(
            RetryRule(exit_code=75, action=RetryAction.RETRY, delay_s=10),
            RetryRule(exit_code=2, action=RetryAction.FAIL),
        ),
    )
    assert (behavior.timeout_s, behavior.queue_timeout_s) == (12 * 3600, 1800)
    assert (behavior.on_agent_lost, behavior.max_active_runs) == (OnAgentLost.FAIL, 2)
    assert behavior.overlap is Overlap.CANCEL_PREVIOUS
    assert (behavior.keep_logs_s, behavior.start_within_s) == (720 * 3600, 5400)
    assert behavior.notify[0].severity == "INFO"
    endpoint = EndpointSpec(url="https://hooks.example.com/failed", headers={"X-Token": "{{ .secret.HOOK }}"})
    assert behavior.webhook == (WebhookSpec(on="failure", endpoints=(endpoint,)),)
    assert (task.version, task.executor, task.timeout_s, task.skip_exit_code) == ("3.1", "docker", 5400, (99,))
    assert task.config == {"SCRIPT": 'import sys\nprint("hello")\n'}
    assert task.window == WindowSpec(size="1d", shift_by="-1d", truncate_to="d", location="Asia/Jakarta")
    assert task.alert.sla_miss == (
        SlaMissAlert(duration_threshold_s=2700, severity="CRITICAL", team="revenue"),
        SlaMissAlert(auto_threshold=True),
    )
    assert (hook.hooktype, hook.version, hook.executor, hook.timeout_s) == (HookType.TEARDOWN, "v2", "process", 300)
    assert (hook.trigger_rule, hook.allow_failure, hook.skip_exit_code) == (TriggerRule.ALL_DONE, True, (98, 99))
    assert (hook.config, len(hook.alert.sla_miss)) == ({"DEPTH": "3"}, 1)
    dependency = job.dependencies[0]
    assert (dependency.type, dependency.trigger_rule) == (DependencyType.INTRA, TriggerRule.NONE_FAILED)
    assert (dependency.on_failure, dependency.timeout_s) == (OnFailure.SKIP, 7200)
    constrained = SchedulerSpec(
        pool="billing", pool_slots=2, priority_weight=10, queue="high", constraints={"zone": "a"}
    )
    assert job.metadata.scheduler == constrained
    kubernetes = job.metadata.kubernetes
    assert (kubernetes.namespace, kubernetes.service_account) == ("revenue", "runner")
    assert (kubernetes.node_selector, kubernetes.image_pull_secrets) == ({"disk": "ssd"}, ("registry",))
    assert kubernetes.resources == {"nvidia.com/gpu": "1"}
    assert kubernetes.tolerations == (
        TolerationSpec(key="spot", operator="Exists", effect="NoSchedule"),
        TolerationSpec(key="slow", value="true", effect="NoExecute", toleration_seconds=60),
    )
    assert job.params == {
        "REGION": ParamSpec(default="id", description="Which country"),
        "DAYS": ParamSpec(type=ParamType.INTEGER, default="7"),
        "RATIO": ParamSpec(type=ParamType.NUMBER, default="0.5"),
        "FULL": ParamSpec(type=ParamType.BOOLEAN, default="false"),
        "NOTE": ParamSpec(),
    }


@pytest.mark.parametrize("name", ["v1_bq2bq.yaml", "v2_bq2bq.yaml", "v3_python.yaml"])
def test_a_job_survives_json(name: str) -> None:
    job = good(data(name))
    assert msgspec.json.decode(msgspec.json.encode(job), type=JobSpec) == job


def test_a_minimal_job_has_the_documented_defaults() -> None:
    job = good(MINIMAL)
    assert (job.behavior.timeout_s, job.behavior.queue_timeout_s) == (72 * 3600, 24 * 3600)
    assert job.behavior.on_agent_lost is OnAgentLost.RERUN
    assert job.schedule.location == "UTC"
    assert job.task.window == WindowSpec(truncate_to="None")
    assert job.task.timeout_s is None
    dependent = good(MINIMAL + "dependencies: [{job: other}]\n")
    assert dependent.dependencies[0].timeout_s == 15 * 3600


# --- retries ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("block", "expected"),
    [
        ("{}", RetrySpec(count=3, delay_s=300)),
        ("{delay: 15m}", RetrySpec(count=3, delay_s=900)),
        ("{count: 2}", RetrySpec(count=2, delay_s=300)),
        ("{count: 0}", RetrySpec(count=0, delay_s=300)),
        ("{count: 1, delay: 0s}", RetrySpec(count=1, delay_s=0)),
        ("{count: 1, delay: 300s}", RetrySpec(count=1, delay_s=300)),
        (
            "{count: 1, delay: 1h30m, exponential_backoff: yes}",
            RetrySpec(count=1, delay_s=5400, exponential_backoff=True),
        ),
        ("null", RetrySpec(count=0)),
    ],
)
def test_what_a_retry_block_leaves_out_is_what_optimus_compiles(block: str, expected: RetrySpec) -> None:
    assert good(MINIMAL + f"behavior: {{retry: {block}}}\n").behavior.retry == expected


# --- mistakes --------------------------------------------------------------------------------------------------------


def test_all_mistakes_of_a_job_are_told_at_once() -> None:
    text = "version: 4\nname: a\nschedule:\n  interval: nonsense\n  catchup: true\ntask:\n  name: ../x\n  confg: {}\n"
    found = errors(text)
    assert [message.split(": ", 2)[:2] for message in found] == [
        ["job.yaml:1:1", "owner"],
        ["job.yaml:1:10", "version"],
        ["job.yaml:2:7", "name"],
        ["job.yaml:4:13", "schedule.interval"],
        ["job.yaml:5:3", "schedule.catchup"],
        ["job.yaml:7:9", "task.name"],
        ["job.yaml:8:3", "task.confg"],
    ]
    assert "did you mean 'config'?" in found[-1]


def test_a_key_at_the_top_is_told_where_it_belongs() -> None:
    (found,) = errors(MINIMAL + "retry:\n  count: 1\n")
    assert found.startswith("job.yaml:6:1: retry: ")
    assert "behavior.retry" in found


@pytest.mark.parametrize("key", ["window", "notify"])
def test_a_misplaced_key_of_older_examples_is_a_warning_that_names_its_place(key: str) -> None:
    found = parse_job(MINIMAL + f"{key}: {{size: 1d}}\n", "job.yaml")
    assert found.job is not None
    assert [(one.key, one.severity) for one in found.problems] == [(key, "warning")]
    assert {"window": "task.window", "notify": "behavior.notify"}[key] in found.problems[0].message


def test_the_team_of_an_alert_is_that_of_its_entries() -> None:
    alert = "{team: data, sla_miss: [{duration_threshold: 1h}, {duration_threshold: 2h, team: own}]}"
    job = good(f"{MINIMAL}  alert: {alert}\n")
    assert [one.team for one in job.task.alert.sla_miss] == ["data", "own"]


@pytest.mark.parametrize("version", ["", "version: 4\n", "version: '1.0'\n", "version: one\n", "version: [1]\n"])
def test_a_version_is_1_2_or_3(version: str) -> None:
    found = errors(f"{version}name: sample-job\nowner: me\ntask: {{name: shell}}\n")
    assert len(found) == 1
    assert re.match(r"job.yaml:1:\d+: version: .*1(, 2 or| to) 3", found[0])


@pytest.mark.parametrize("name", ["ab", "../evil", "a/b", "-abc", ".abc", "a b c", "x" * 221, "", "'abc\n\n'"])
def test_a_name_that_breaks_the_rule_is_refused(name: str) -> None:
    text = f"version: 3\nname: {name}\nowner: me\ntask: {{name: shell}}\n" if "\n" not in name else None
    found = errors(text or 'version: 3\nname: "abc\\n"\nowner: me\ntask: {name: shell}\n')
    assert all(": name: " in message for message in found)


@pytest.mark.parametrize("name", ["abc", "a.b-c_d", "0-a", "x" * 220])
def test_a_name_that_keeps_the_rule_is_taken(name: str) -> None:
    assert good(MINIMAL.replace("sample-job", name)).name == name


@pytest.mark.parametrize(
    ("added", "message"),
    [
        ("schedule: {interval: '@once'}", "6:11: schedule.start_date"),
        ("schedule: {start_date: 2022-13-01}", "6:24: schedule.start_date '2022-13-01'"),
        ("schedule: {start_date: 01/02/2022}", "6:24: schedule.start_date '01/02/2022'"),
        (
            "schedule: {start_date: 2022-01-02, end_date: 2022-01-02}",
            "6:46: schedule.end_date",
        ),
        ("schedule: {start_date: 2022-01-02, interval: 0 25 * * *}", "6:46: schedule.interval"),
        ("schedule: {start_date: 2022-01-02, interval: '@every 2x'}", "6:46: schedule.interval"),
        ("schedule: {location: Mars/Olympus}", "6:22: schedule.location"),
        ("schedule: {location: America}", "6:22: schedule.location"),
        ("schedule: []", "6:11: schedule"),
        ("behavior: {catch_up: maybe}", "6:22: behavior.catch_up 'maybe'"),
        ("behavior: {catch_up: []}", "6:22: behavior.catch_up"),
        ("behavior: {start_within: 59s}", "6:26: behavior.start_within"),
        ("behavior: {start_within: 0s}", "6:26: behavior.start_within"),
        ("behavior: {start_within: 2h, catch_up: true}", "6:26: behavior.start_within"),
        ("behavior: {retry: {count: -1}}", "6:27: behavior.retry.count '-1'"),
        ("behavior: {retry: {count: '3x'}}", "6:27: behavior.retry.count '3x'"),
        ("behavior: {retry: {count: 010}}", "6:27: behavior.retry.count '010'"),
        ("behavior: {retry: {delay: 300}}", "6:27: behavior.retry.delay"),
        ("behavior: {retry: {delay: [1]}}", "6:27: behavior.retry.delay"),
        ("behavior: {retry: {delay: -5s}}", "6:27: behavior.retry.delay"),
        (
            "behavior: {retry: {delay: 90000h}}",
            "6:27: behavior.retry.delay",
        ),
        ("behavior: {retry: {max_delay: 0s}}", "6:31: behavior.retry.max_delay"),
        (
            "behavior: {retry: {rules: [{action: retry}]}}",
            "6:28: behavior.retry.rules[0].exit_code",
        ),
        ("behavior: {retry: {rules: [{exit_code: 1}]}}", "6:28: behavior.retry.rules[0].action"),
        (
            "behavior: {retry: {rules: [{exit_code: 0, action: fail}]}}",
            "6:40: behavior.retry.rules[0].exit_code '0'",
        ),
        (
            "behavior: {retry: {rules: [{exit_code: 1, action: rty}]}}",
            "6:51: behavior.retry.rules[0].action 'rty' 'retry'",
        ),
        (
            "behavior: {retry: {rules: [{exit_code: 1, action: fail}, {exit_code: 1, action: retry}]}}",
            "6:70: behavior.retry.rules[1].exit_code",
        ),
        ("behavior: {overlap: never}", "6:21: behavior.overlap 'never'"),
        ("behavior: {overlap: {}}", "6:21: behavior.overlap"),
        ("behavior: {notify: [{channels: ['slack://#a']}]}", "6:21: behavior.notify[0].on"),
        ("behavior: {notify: [{on: [x]}]}", "6:26: behavior.notify[0].on"),
        (
            "behavior: {notify: [{on: failure, channels: ['#a']}]}",
            "6:45: behavior.notify[0].channels '#a'",
        ),
        (
            "behavior: {notify: [{on: failure, channels: [[a]]}]}",
            "6:46: behavior.notify[0].channels[0]",
        ),
        ("behavior: {notify: [{on: sla_miss, config: {duration: 2}}]}", "6:55: behavior.notify[0].config.duration"),
        (
            "behavior: {notify: [failure]}",
            "6:21: behavior.notify[0] 'failure'",
        ),
        ("behavior: {notify: failure}", "6:20: behavior.notify 'failure'"),
        (
            "behavior: {webhook: [{on: failure, endpoints: [{url: ftp://x}]}]}",
            "6:54: behavior.webhook[0].endpoints[0].url 'ftp://x'",
        ),
        ("labels: {'': x}", "6:10: labels"),
        ("labels: {a: [x]}", "6:13: labels.a"),
        ("labels: [a]", "6:9: labels"),
        ("hooks: [{config: {}}]", "6:9: hooks[0].name"),
        (
            "hooks: [{name: a, hooktype: before}]",
            "6:29: hooks[0].hooktype 'before'",
        ),
        (
            "hooks: [{name: a, executor: Docker}]",
            "6:29: hooks[0].executor 'Docker'",
        ),
        ("hooks: [{name: a, config: {'A=B': x}}]", "6:35 'A=B'"),
        ("hooks: [{name: a, timeout: 0s}]", "6:28: hooks[0].timeout"),
        ("hooks: [{name: a, skip_exit_code: [1, x]}]", "6:35: hooks[0].skip_exit_code"),
        ("hooks: [{name: a, skip_exit_code: {}}]", "6:35: hooks[0].skip_exit_code"),
        (
            "hooks: [{name: a, alert: {sla_miss: [{}]}}]",
            "6:38: hooks[0].alert.sla_miss[0]",
        ),
        (
            "hooks: [{name: a, alert: {sla_miss: [{duration_threshold: 1h, auto_threshold: true}]}}]",
            "6:38: hooks[0].alert.sla_miss[0]",
        ),
        ("dependencies: [{type: intra}]", "6:16: dependencies[0]"),
        (
            "dependencies: [{job: abc, http: {name: a, url: 'http://x'}}]",
            "6:16: dependencies[0]",
        ),
        ("dependencies: [{job: a/b/c}]", "6:22: dependencies[0].job 'a/b/c'"),
        ("dependencies: [{job: abc, type: extra}]", "6:33: dependencies[0].type"),
        (
            "dependencies: [{http: {name: a, url: 'http://x'}, disabled: wait}]",
            "6:61: dependencies[0].disabled",
        ),
        ("dependencies: [{http: {name: a}}]", "6:23: dependencies[0].http.url"),
        ("dependencies: [{job: abc, command: {name: a, run: b}}]", "6:16: dependencies[0]"),
        ("dependencies: [{command: {name: a}}]", "6:26: dependencies[0].command.run"),
        ("dependencies: [{command: {name: a/b, run: b}}]", "6:33: dependencies[0].command.name 'a/b'"),
        ("dependencies: [{command: {name: a, run: b, every: 1s}}]", "6:51: dependencies[0].command.every"),
        ("dependencies: [{command: {name: a, run: b}, disabled: wait}]", "6:55: dependencies[0].disabled"),
        ("dependencies: [{command: {name: a, run: b}, type: intra}]", "6:51: dependencies[0].type"),
        (
            "dependencies: [{command: {name: a, run: b}, trigger_rule: all_done}]",
            "6:59: dependencies[0].trigger_rule",
        ),
        (
            "behavior: {retry: {rules: [{exit_code: 75, action: wait, delay: 1s}]}}",
            "6:65: behavior.retry.rules[0].delay",
        ),
        ("dependencies: [{http: x}]", "6:23: dependencies[0].http 'x'"),
        (
            "metadata: {resource: {limit: {cpu: lots}}}",
            "6:36: metadata.resource.limit.cpu 'lots'",
        ),
        (
            "metadata: {resource: {limit: {memory: 2g}}}",
            "6:39: metadata.resource.limit.memory '2g'",
        ),
        (
            "metadata: {scheduler: {pool: a}, airflow: {pool: b}}",
            "6:50: metadata.airflow.pool 'b' 'a'",
        ),
        (
            "metadata: {scheduler: {pool_slots: 0}}",
            "6:36: metadata.scheduler.pool_slots '0'",
        ),
        (
            "metadata: {kubernetes: {tolerations: [{effect: None}]}}",
            "6:48: metadata.kubernetes.tolerations[0].effect 'None'",
        ),
        ("params: {1a: {}}", "6:14: params.1a '1a'"),
        ("params: {A: {type: integer, default: x}}", "6:38: params.A.default 'x'"),
        ("params: {A: {type: number, default: x}}", "6:37: params.A.default 'x'"),
        ("params: {A: {type: boolean, default: 2}}", "6:38: params.A.default '2'"),
        ("params: {A: {type: text}}", "6:20: params.A.type 'text'"),
        ("ownr: me", "6:1: ownr 'ownr' 'owner'"),
    ],
)
def test_a_mistake_is_told_with_place_key_and_what_is_expected(added: str, message: str) -> None:
    assert list(map(gist, errors(MINIMAL + added + "\n"))) == [f"job.yaml:{message}"]


def test_a_job_without_a_task_says_what_is_missing_once() -> None:
    assert list(map(gist, errors("version: 3\nname: sample-job\nowner: ' '\n"))) == [
        "job.yaml:1:1: task.name",
        "job.yaml:3:8: owner",
    ]
    assert list(map(gist, errors("version: 3\nname: sample-job\nowner: me\ntask: shell\n"))) == [
        "job.yaml:4:7: task 'shell'"
    ]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "job.yaml:1:1"),
        ("[]", "job.yaml:1:1"),
        ("~", "job.yaml:1:1"),
        ("a: [", "job.yaml:2:1"),
    ],
)
def test_a_text_that_is_no_mapping_is_one_mistake(text: str, message: str) -> None:
    assert list(map(gist, errors(text))) == [message]


def test_a_key_given_twice_refuses_the_job_and_the_rest_is_checked_too() -> None:
    found = errors(MINIMAL + "owner: you\nlabls: {}\n")
    assert [message[:13] for message in found] == ["job.yaml:6:1:", "job.yaml:7:1:"]


# --- windows ---------------------------------------------------------------------------------------------------------


def with_window(version: int, window: str) -> str:
    return f"version: {version}\nname: sample-job\nowner: me\ntask:\n  name: shell\n  window: {window}\n"


@pytest.mark.parametrize(
    ("version", "window", "expected"),
    [
        (1, "{size: 24h, offset: -24h, truncate_to: w}", WindowSpec(size="24h", offset="-24h", truncate_to="w")),
        (1, "{truncate_to: d}", WindowSpec(truncate_to="d")),
        (2, "{size: 1M, truncate_to: M}", WindowSpec(size="1M", truncate_to="M")),
        (3, "{size: 7d, location: Europe/Berlin}", WindowSpec(size="7d", location="Europe/Berlin")),
        (3, "{preset: yesterday}", WindowSpec(preset="yesterday")),
        (2, "{preset: yesterday}", WindowSpec(preset="yesterday")),
        (3, "{}", WindowSpec(truncate_to="None")),
        (3, "", WindowSpec(truncate_to="None")),
        (3, "{location: Europe/Berlin}", WindowSpec(truncate_to="None", location="Europe/Berlin")),
        (1, "", None),
    ],
)
def test_a_window_keeps_what_is_written(version: int, window: str, expected: WindowSpec | None) -> None:
    assert good(with_window(version, window)).task.window == expected


@pytest.mark.parametrize(
    ("version", "window", "messages"),
    [
        (1, "{size: 24h, shift_by: 1d}", ["6:33: task.window.shift_by"]),
        (3, "{size: 1d, offset: 1d}", ["6:30: task.window.offset"]),
        (3, "{size: 1d, preset: x}", ["6:30: task.window.preset"]),
        (3, "{size: 1d, location: Nowhere}", ["6:32: task.window.location"]),
        (3, "{size: often}", ["6:18: task.window.size"]),
        (2, "{size: 2y}", ["6:18: task.window.size"]),
        (1, "{size: 24h, offset: soon}", ["6:31: task.window.offset"]),
        (3, "{size: 1d, shift_by: soon}", ["6:32: task.window.shift_by"]),
        (3, "{size: 1d, truncate_to: x}", ["6:35: task.window.truncate_to"]),
        (4, "{size: often}", ["1:10: version"]),
    ],
)
def test_a_wrong_window_is_told_at_the_wrong_field(version: int, window: str, messages: list[str]) -> None:
    found = errors(with_window(version, window))
    assert len(found) == len(messages), found
    for text, message in zip(found, messages, strict=True):
        assert text.startswith(f"job.yaml:{message}")


# --- keys without effect ---------------------------------------------------------------------------------------------


def test_what_optimus_knows_and_prime_does_not_use_is_a_warning() -> None:
    found = parse_job(MINIMAL + "asset: {query.sql: select 1}\n", "job.yaml")
    assert found.job is not None
    assert [gist(str(problem)) for problem in found.problems] == ["job.yaml:6:1: asset"]


def test_what_a_pod_is_made_with_is_no_warning() -> None:
    assert warnings(MINIMAL + "metadata: {kubernetes: {namespace: a, service_account: b}}\n") == []


def test_hook_types_that_work_now_are_no_warning() -> None:
    for kind in HookType:
        assert warnings(MINIMAL + f"hooks: [{{name: a, hooktype: {kind}}}]\n") == []


def test_every_line_of_the_table_is_reached_by_a_job_that_uses_every_key() -> None:
    text = data("v3_python.yaml") + "asset: {}\n"
    text = text.replace("  scheduler:\n", "  airflow: {pool: billing, queue: high}\n  scheduler:\n")
    parsed = parse_job(text, "job.yaml")
    assert parsed.job is not None
    met = {re.sub(r"\[\d+\]", "[]", problem.key) for problem in parsed.problems}
    assert met == {"asset"}


# --- places ----------------------------------------------------------------------------------------------------------


def test_the_place_of_every_value_is_kept() -> None:
    parsed = parse_job(MINIMAL + "  config: {A: b}\nhooks:\n  - name: x\n", "job.yaml")
    places: Mapping[str, tuple[str, int, int]] = parsed.positions
    assert places["task.name"] == ("job.yaml", 5, 9)
    assert places["task.config.A"] == ("job.yaml", 6, 15)
    assert places["hooks[0].name"] == ("job.yaml", 8, 11)


def test_as_many_retries_may_be_asked_for_as_a_run_makes_attempts() -> None:
    asked = MINIMAL + "behavior: {retry: {count: %d}}\n"
    assert "from 0 to 99" in errors(asked % MAX_ATTEMPTS)[0]
    assert good(asked % (MAX_ATTEMPTS - 1)).behavior.retry.count == MAX_ATTEMPTS - 1


def test_a_job_may_run_after_another_and_then_depends_on_it() -> None:
    job = good(f"{MINIMAL}schedule: {{after: rates}}\n")
    assert (job.schedule.text, job.schedule.interval) == ("after rates", "")
    assert [(one.type, one.job) for one in job.dependencies] == [("intra", "rates")]
    named = good(f"{MINIMAL}schedule: {{after: finance/rates}}\ndependencies: [{{job: finance/rates, timeout: 1h}}]\n")
    assert [(one.type, one.job, one.timeout_s) for one in named.dependencies] == [("inter", "finance/rates", 3600)]
    both = parse_job(f'{MINIMAL}schedule: {{after: rates, start_date: 2026-01-01, interval: "@daily"}}\n', "job.yaml")
    assert [problem.key for problem in both.problems] == ["schedule.interval"]


def test_a_schedule_may_have_several_intervals_and_days_without_ticks() -> None:
    job = good(
        f'{MINIMAL}schedule: {{start_date: 2026-01-01, interval: ["0 2 * * *", "@hourly"], except: [2026-12-25]}}\n'
    )
    assert job.schedule.interval == "0 2 * * *; @hourly except 2026-12-25"
    for wrong in ('"@once; @daily"', '"0 2 * * * except soon"', '"0 2 * * * except "'):
        found = parse_job(f"{MINIMAL}schedule: {{start_date: 2026-01-01, interval: {wrong}}}\n", "job.yaml").problems
        assert [problem.key for problem in found] == ["schedule.interval"], wrong


@pytest.mark.parametrize(
    ("keys", "line", "key"),
    [
        ("interval: '@daily'\n  except:\n  - 2026-12-24\n  - 12-25", 11, "schedule.except[1]"),
        ("interval: '@daily'\n  except: [2026-02-30]", 9, "schedule.except[0]"),
        ("interval: '@daily'\n  except: [[], 2026-12-24]", 9, "schedule.except[0]"),
        ("interval: '@daily'\n  except: ['']", 9, "schedule.except"),
        ("interval:\n  - '@daily'\n  - 61 * * * *", 10, "schedule.interval[1]"),
        ("interval:\n  - '@daily'\n  - ''", 10, "schedule.interval[1]"),
        ("interval: ['@daily', '@once']", 8, "schedule.interval"),
        ("after: rates\n  except: [2026-12-24]", 9, "schedule.except"),
        ("after: rates\n  end_date: 2026-12-24", 9, "schedule.end_date"),
    ],
)
def test_a_mistake_in_a_schedule_is_reported_where_it_stands(keys: str, line: int, key: str) -> None:
    found = parse_job(f"{MINIMAL}schedule:\n  start_date: 2026-01-01\n  {keys}\n", "job.yaml").problems
    assert [(problem.line, problem.key) for problem in found] == [(line, key)]


def test_days_off_that_a_job_after_another_inherits_are_no_mistake() -> None:
    parents = [("this.yaml", "schedule: {except: [2026-12-24]}")]
    assert parse_job(f"{MINIMAL}schedule: {{after: rates}}\n", "job.yaml", parents).problems == ()
