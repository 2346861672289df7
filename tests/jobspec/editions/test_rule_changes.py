"""The rules that a plan names when a job's edition changes."""

from __future__ import annotations

import pytest

from agent.jobspec.rule_changes import changed_rules
from agent.plugins import shipped
from prime._contract import PARAMS_JSON
from tests.jobspec.editions.jobs import parsed, shell

SQL = {"name": "sql", "config": {"QUERY": "select 1"}}
DAILY = {"interval": "@daily", "start_date": "2024-01-01"}
ALERTED = {"notify": [{"on": "problem", "channels": ["slack://#data"]}]}
WEBHOOK = {"webhook": {"secret": "HOOK"}}
OF_SCRIPTS = {"strict_shell", "starts_beside_files", "frees_variable_names"}


def changes(before, after, assets=None, **keys):
    old, new = (parsed(edition, **{"task": SQL, **keys}).job for edition in (before, after))
    return changed_rules(old, new, plugins=shipped(), preset=None, assets=assets or {})


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ({}, set()),
        ({"task": {"name": "not-yet-applied"}, "files": ["data"]}, set()),
        ({"task": shell("make")}, OF_SCRIPTS),
        ({"hooks": [shell("make")]}, OF_SCRIPTS),
        ({"task": shell("#!/bin/sh\nmake")}, OF_SCRIPTS - {"strict_shell"}),
        ({"task": {"name": "shell"}, "assets": {"load.sh": b"make"}}, OF_SCRIPTS),
        ({"task": {"name": "shell"}, "assets": {"load.sh": b"#!/bin/sh\nmake"}}, OF_SCRIPTS - {"strict_shell"}),
        (
            {"task": shell("make"), "workdir": "shared"},
            {"strict_shell", "frees_variable_names", "fresh_folder_for_new_code"},
        ),
        ({"task": {"name": "python"}, "files": ["main.py"]}, {"frees_variable_names", "edited_files_fail"}),
        (
            {"task": {"name": "python"}, "files": ["a"], "workdir": "shared", "allow": ["edited_files", "old_files"]},
            {"frees_variable_names"},
        ),
        ({"env": {"DAY": "{{ .DSTART }}"}, "secrets": ["KEY"]}, {"exact_environment"}),
        ({"env": {"SEPARATOR": "\t"}}, {"exact_environment"}),
        ({"env": {"REGION": "eu", "BLOCK": "a\nb\n"}}, set()),
        ({"task": SQL | {"config": {PARAMS_JSON: "{{ toJson .params }}"}}}, set()),
        ({"env": {"REGION": "{{ .params.region }}"}}, {"strict_templates", "exact_environment"}),
        ({"assets": {"query.sql": b"select {{ .state.id }}"}}, {"strict_templates"}),
        ({"state": {"last": 0}}, {"unsaved_state_fails"}),
        ({"state": {"last": 0}, "allow": ["unsaved_state"]}, set()),
        ({"trigger": {"success": "load"}}, {"serial_success_runs"}),
        ({"trigger": {"success": "load"}, "behavior": {"max_active_runs": 2}}, set()),
        ({"behavior": ALERTED}, {"alerts_without_schedule"}),
        ({"behavior": ALERTED, "trigger": WEBHOOK}, {"alerts_without_schedule"}),
        ({"behavior": ALERTED, "schedule": DAILY}, set()),
        ({"trigger": WEBHOOK}, set()),
        ({"task": SQL | {"window": {"preset": "incremental"}}, "schedule": DAILY}, {"manual_run_at_latest_tick"}),
        ({"task": SQL | {"window": {"size": "1d"}}, "schedule": DAILY}, set()),
        ({"trigger": {"files": "/inbox/*.csv"}, "behavior": ALERTED}, {"ignores_temporary_files"}),
    ],
)
def test_only_the_rules_that_matter_to_a_job_are_named(keys, expected):
    assert {(rule.name, rule.applies) for rule in changes(None, 2027, **keys)} == {(name, True) for name in expected}
    assert {(rule.name, rule.applies) for rule in changes(2027, None, **keys)} == {(name, False) for name in expected}
    assert changes(2027, 2027, **keys) == []
