"""Keywords: each means the same as its long form, in a job and in a `this.yaml`."""

from __future__ import annotations

import pytest

from agent.jobspec.files.job import parse_job
from agent.jobspec.files.keywords import INSTANCE_KEYWORDS, JOB_KEYWORDS

HEAD = "version: 3\nname: report\nowner: me\n"
SHELL = "task: {name: shell}"
DAILY = "schedule: {interval: '@daily', start_date: 2026-01-01}"
LOADS = "behavior: {needs_ticks: all}"
# keyword -> the job with it, the job without it, and the keys that both need
FORMS = {
    "run": ("run: make", "task: {name: shell, config: {SCRIPT: make}}", ""),
    "requirements": ("requirements: a.txt", "task: {requirements: a.txt}", SHELL),
    "cron": ("cron: ['0 2 * * *', '0 9 * * *']", "schedule: {interval: ['0 2 * * *', '0 9 * * *']}", SHELL),
    "times": ("times: [2026-03-01 09:00]", "schedule: {times: [2026-03-01 09:00]}", f"{SHELL}\nstart: 2026-01-01"),
    "start": ("start: 2026-01-01", "schedule: {start_date: 2026-01-01}", f"{SHELL}\ncron: '@daily'"),
    "timezone": ("timezone: Asia/Tokyo", "schedule: {location: Asia/Tokyo}", f"{SHELL}\nwindow: 1d"),
    "window": ("window: 1d", f"task: {{window: {{size: 1d}}}}\n{LOADS}", f"{SHELL}\n{DAILY}"),
    "after": ("after: [load, rates]", "schedule: {after: load}\ndependencies: [{job: rates}]", SHELL),
    "needs": ("needs: load", "dependencies: [{job: load}]", SHELL),
    "retries": ("retries: 2", "behavior: {retry: {count: 2}}", SHELL),
    "retry_delay": ("retry_delay: 30", "behavior: {retry: {delay: 30s}}", SHELL),
    "timeout": ("timeout: 5m", "task: {timeout: 5m}", SHELL),
    "notify": ("notify: 'slack://#a'", "behavior: {notify: [{on: problem, channels: ['slack://#a']}]}", SHELL),
    "for_each": ("for_each: [eu, 4.0]", "task: {for_each: {values: [eu, '4.0']}}", SHELL),
    "approval": ("approval: {text: Sure}", "task: {approval: {text: Sure}}", SHELL),
    "pool": ("pool: db", "metadata: {scheduler: {pool: db}}", SHELL),
    "memory": ("memory: 1Gi", "metadata: {resource: {request: {memory: 1Gi}}}", SHELL),
    "lookback": ("lookback: 86400", "behavior: {lookback: 86400s}", f"{SHELL}\n{DAILY}"),
    "on_stale": ("on_stale: ignore", "behavior: {on_stale: ignore}", SHELL),
    "check_rows": ("check_rows: false", "behavior: {check_rows: false}", SHELL),
    "compare_data": ("compare_data: true", "behavior: {compare_data: true}", SHELL),
    "expect_gaps": ("expect_gaps: true", "behavior: {expect_gaps: true}", SHELL),
    "batch_size": ("batch_size: 3", "behavior: {batch_size: 3}", SHELL),
}
INSTANCE_FORMS = {
    "run": ("run: make", "PLUGIN: shell, config: {SCRIPT: make}"),
    "retries": ("run: x, retries: 2", "run: x, retry: {count: 2}"),
    "retry_delay": ("run: x, retry_delay: 1.5", "run: x, retry: {delay: 1.5s}"),
}


def parse(text, *parents):
    return parse_job(HEAD + text, "job.yaml", [(f"{number}/this.yaml", one) for number, one in enumerate(parents)])


def job(text, *parents):
    parsed = parse(text, *parents)
    assert parsed.problems == ()
    return parsed.job


def problems(text, *parents):
    return [(str(one.severity), one.file, one.key) for one in parse(text, *parents).problems]


def test_every_keyword_has_a_case():
    assert (FORMS.keys(), INSTANCE_FORMS.keys()) == (JOB_KEYWORDS.keys(), INSTANCE_KEYWORDS.keys())


@pytest.mark.parametrize("keyword", FORMS)
def test_a_keyword_equals_its_long_form(keyword):
    short, long, common = FORMS[keyword]
    assert job(short, common) == job(long, common)
    assert keyword == "run" or job(short, common) != job("", common)


@pytest.mark.parametrize("keyword", sorted(FORMS.keys() - {"batch_size"}))
def test_a_keyword_is_inherited_from_a_this_yaml(keyword):
    short, _long, common = FORMS[keyword]
    assert job("", short, common) == job(short, common)


def test_batch_size_is_rejected_in_a_this_yaml():
    assert problems("run: x", "batch_size: 3") == [("error", "0/this.yaml", "behavior.batch_size")]


@pytest.mark.parametrize("keyword", INSTANCE_FORMS)
@pytest.mark.parametrize(("form", "plugin_key"), [("steps: {one: {%s}}", "task"), ("run: x\nhooks: [{%s}]", "name")])
def test_a_keyword_of_a_step_or_hook_equals_its_long_form(keyword, form, plugin_key):
    short, long = INSTANCE_FORMS[keyword]
    assert job(form % short) == job(form % long.replace("PLUGIN", plugin_key))


@pytest.mark.parametrize(
    ("short", "long"),
    [
        ("steps: {a: {run: x}, b: {run: y, after: a}}", "steps: {a: {run: x}, b: {run: y, after: [a]}}"),
        ("steps: {a: {run: x, for_each: [eu, us]}}", "steps: {a: {run: x, for_each: {values: [eu, us]}}}"),
        ("run: x\nfor_each: {values: [a], at_once: 1}", "run: x\ntask: {for_each: {values: [a], at_once: 1}}"),
        ("run: x\nfor_each: [1, true, 4.0, 010]", """run: x\ntask: {for_each: {values: '[1, true, "4.0", "010"]'}}"""),
        (
            "run: x\nfor_each: [{a: False, b: [~]}]",
            """run: x\ntask: {for_each: {values: '[{"a": false, "b": [null]}]'}}""",
        ),
        ("run: x\nwindow: incremental", f"run: x\ntask: {{window: {{preset: incremental}}}}\n{LOADS}"),
        ("steps: {a: {run: x}}\nwindow: 1d", f"steps: {{a: {{run: x}}}}\nwindow: {{size: 1d}}\n{LOADS}"),
        (
            "steps: {a: {run: x}}\nwindow: 1d\ntask: {window: {shift_by: -1d}}",
            f"steps: {{a: {{run: x}}}}\nwindow: {{size: 1d, shift_by: -1d}}\n{LOADS}",
        ),
        (
            "timeout: 1m\nsteps: {a: {run: x}, b: {task: sql, timeout: 2m}}",
            "steps: {a: {run: x, timeout: 1m}, b: {task: sql, timeout: 2m}}",
        ),
        (
            "requirements: a.txt\nsteps: {a: {run: x}, b: {task: sql}}\nhooks: [{run: y}]",
            "steps: {a: {run: x, requirements: a.txt}, b: {task: sql}}\nhooks: [{run: y}]",
        ),
        (
            "run: x\nneeds: [one, two]\ndependencies: [{job: two, timeout: 1h}]",
            "run: x\ndependencies: [{job: one}, {job: two, timeout: 1h}]",
        ),
        (
            "run: x\ncron: ['@daily']\nschedule: {interval: ['@daily', '@hourly']}",
            "run: x\nschedule: {interval: ['@daily', '@hourly']}",
        ),
        ("run: x\napproval: {text: a}\ntask: {approval: {by: me}}", "run: x\napproval: {text: a, by: me}"),
        ("run: x\nafter: load\ntimezone: Asia/Tokyo", "run: x\nschedule: {after: load, location: Asia/Tokyo}"),
        ("run: x\nfor_each: [1, '{{ .a }}']", "run: x\ntask: {for_each: {values: ['1', '{{ .a }}']}}"),
        (
            "run: x\ntrigger: {files: {pattern: /a/*, every: 30}}",
            "run: x\ntrigger: {files: {pattern: /a/*, every: 30s}}",
        ),
        ("run: x\nretries:\nnotify: []\nafter: []\ntimezone: null", "run: x"),
    ],
)
def test_other_forms(short, long):
    assert job(short) == job(long)


def test_a_keyword_that_a_key_replaces_gets_a_warning():
    parsed = parse("run: x\nretries: 1\nbehavior: {retry: {count: 5}}")
    assert ([one.key for one in parsed.problems], parsed.job.behavior.retry.count) == (["retries"], 5)
    assert problems("run: x\nretries: 5\nbehavior: {retry: {count: 5}}") == []
    assert problems("run: x\ncron: '@daily'\nschedule: {interval: ['@hourly']}") == [("warning", "job.yaml", "cron")]


@pytest.mark.parametrize(
    ("text", "key"),
    [
        ("steps: {a: {run: x}}\nrun: y", "run"),
        ("steps: {a: {run: x}}\nfor_each: [a]", "for_each"),
        ("steps: {a: {run: x}}\napproval: {}", "approval"),
        ("steps: {a: {task: sql}}\nrequirements: a.txt", "requirements"),
        ("steps: {a: {run: x, cron: '@daily'}}", "steps.a.cron"),
        ("steps: {a: {run: x, task: sql}}", "steps.a.run"),
        ("steps: [a]\ntimeout: 1m", "steps"),
        ("steps: {a: x}\ntimeout: 1m", "steps.a"),
        ("run: x\nhooks: [{run: y, notify: 'slack://#a'}]", "hooks[0].notify"),
        ("run: x\nhooks: [{run: y, name: tell}]", "hooks[0].run"),
        ("run: x\nhooks: [x]", "hooks[0]"),
        ("run: x\nassets: {a.sql: x}", "assets"),
        ("run: [x]", "run"),
        ("run: x\ntask: {config: {SCRIPT: y}}", "run"),
        ("run: x\ntask: {config: {IMAGE: y}}", "run"),
        ("run: x\nmemory: 512", "memory"),
        ("run: x\nfor_each: [{full: no}]", "for_each"),
        ("run: x\nfor_each: [{dir: '{{ .a }}'}]", "for_each"),
        ("run: x\nlookback: 3", "lookback"),
        ("run: x\nneeds: [{job: load}]", "needs"),
        ("run: x\nafter: load\nschedule: {after: other}", "after"),
        ("run: x\nfor_each: [a, ~]", "task.for_each.values"),
        ("run: x\ntimezone: [a]", "schedule.location"),
        ("run: x\nretries: 1\nbehavior: 3", "behavior"),
        ("cron: '@daily'", "task.name"),
    ],
)
def test_a_keyword_is_rejected_where_it_makes_no_sense(text, key):
    assert problems(text) == [("error", "job.yaml", key)]


def test_run_conflicts_with_a_task_that_is_no_mapping():
    assert {key for _severity, _file, key in problems("run: x\ntask: shell")} == {"run", "task"}


@pytest.mark.parametrize(
    ("text", "key"),
    [
        ("run: x\nnotify: [{on: failure}]", "notify"),
        ("run: x\nwindow: {size: 1d}", "window"),
    ],
)
def test_a_doubtful_form_gets_a_warning(text, key):
    assert ("warning", "job.yaml", key) in problems(text)


def test_commands_that_yaml_joins_are_rejected():
    assert ("error", "job.yaml", "run") in problems("run: >\n  python3 fetch.py\n  python3 load.py")


def test_lines_that_continue_one_command_are_accepted():
    assert problems("run: >\n  python3 fetch.py\n  --full") == []


def test_an_error_is_at_the_keywords_value():
    [problem] = parse("run: x\nretries: many").problems
    assert (problem.line, problem.column) == (5, 10)


# -- inheritance -------------------------------------------------------------------------------------------------------


def test_each_step_inherits_what_a_single_task_does():
    defaults = "timeout: 1m\nrequirements: a.txt\ntask: {name: sql, env: {A: b}, executor: process}"
    single = job("run: x", defaults).task
    command, query = job("steps: {a: {run: x}, b: {timeout: 2m}}", defaults).steps
    for key in ("name", "timeout_s", "requirements", "env", "executor"):
        assert getattr(command, key) == getattr(single, key)
    assert (query.name, query.timeout_s, query.env, bool(query.requirements)) == ("sql", 120, {"A": "b"}, False)


def test_only_commands_inherit_requirements():
    assert not job("task: {name: sql}", "requirements: a.txt").task.requirements


def test_steps_cannot_inherit_for_each():
    [problem] = parse("steps: {a: {run: x}}", "for_each: [a]").problems
    assert (problem.file, problem.key, problem.check) == ("0/this.yaml", "task.for_each", "ignored_setting")


def test_the_windows_of_jobs_with_steps_merge_in_all_forms():
    window = job("steps: {a: {run: x}}\nwindow: {shift_by: -1d}", "window: {size: 1d}", "timezone: CET").task.window
    assert (window.size, window.shift_by, window.location) == ("1d", "-1d", "CET")
    assert problems("steps: {a: {run: x}}", "task: x") == [("error", "0/this.yaml", "task")]


@pytest.mark.parametrize(
    ("text", "key"),
    [("run: x", "task"), ("steps: {a: {run: x}}", "steps.a"), (f"{SHELL}\nhooks: [{{run: x}}]", "hooks[0]")],
)
def test_run_cannot_inherit_an_image(text, key):
    image = "task: {config: {IMAGE: alpine}}\nhooks: [{name: shell, config: {IMAGE: alpine}}]"
    assert problems(text, image) == [("error", "job.yaml", f"{key}.config.SCRIPT")]


def test_a_job_can_contradict_what_an_inherited_window_implies():
    assert job("run: x\nwindow: null", "window: 1d") == job("run: x")
    assert job("run: x\nstate: {last: 0}", "window: 1d") == job("run: x\nstate: {last: 0}\nwindow: 1d")
    assert job("run: x\nwindow: null", "behavior: {needs_ticks: all}").behavior.needs_ticks == "all"
    assert job("run: x\nwindow: null\ntask: {window: {size: 1h}}").task.window.size == "1h"


@pytest.mark.parametrize(
    ("text", "parent", "zone"),
    [
        ("schedule: {location: CET}\ntask: {window: {size: 1d}}", "", "CET"),
        ("schedule: {location: CET}\ntask: {window: {size: 1d, location: UTC}}", "", "UTC"),
        ("schedule: {location: CET}", "timezone: Asia/Tokyo\nwindow: 1d", "CET"),
        ("timezone: CET", "task: {window: {size: 1d, location: UTC}}", "CET"),
        ("timezone: CET\nwindow: incremental", "", "CET"),
        ("task: {window: {preset: yesterday}}", "timezone: CET", "CET"),
        ("timezone: CET\nwindow: incremental\ntask: {config: {PRIME_VALUES: '{}'}}", "", ""),
    ],
)
def test_a_window_without_a_zone_takes_its_schedules(text, parent, zone):
    assert job(f"run: x\n{text}", parent).task.window.location == zone


@pytest.mark.parametrize(("own", "parent"), [("version: 2", ""), ("", "version: 2"), ("version: 2\nafter: load", "")])
def test_the_window_of_an_earlier_version_stays_in_utc(own, parent):
    parsed = parse_job(f"name: old\nowner: me\nrun: x\ntimezone: CET\nwindow: 24h\n{own}", "job.yaml", [("t", parent)])
    assert (parsed.problems, parsed.job.schedule.location, parsed.job.task.window.location) == ((), "CET", "")


def test_a_job_with_its_own_cron_inherits_the_zone_beside_after():
    assert job("run: x\ncron: '@daily'", "after: load\ntimezone: CET").schedule.location == "CET"
