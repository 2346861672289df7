"""A function that 0.22.0 applied gets its call in today's form. `tests/releases/test_programs.py` runs real ones."""

import json
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.render.compile import compile_instance
from agent.migrations.old_calls import with_call_file
from agent.plugins import shipped
from agent.service.jobs.code.work import as_upgraded
from prime._contract import CALL, OUTPUTS_CALL_FILE, VALUES
from tests.migrations.jobs import parsed

AT = datetime(2026, 3, 2, 2, tzinfo=UTC)
OLD_CALL = {
    "function": "work:load",
    "args": {"text": "{{ .x }}", "nested": {"b": {"a": 1.0}}},
    "run": True,
    "secrets": ["token"],
    "params": {"day": "date", "rate": "number", "größe": "string"},
    "inputs": {"one": "orders", "several": ["eu", "us"]},
    "ticks": ["several"],
}
CONFIG = {CALL: json.dumps(OLD_CALL).replace("{{", "{\\u007b"), "PRIME_ITEM": "{{ toJson .item }}"}


def bundle_of(config):
    hook = {"name": "shell", "instance": "tell", "config": {"SCRIPT": "true"}}
    job = parsed({"task": {"name": "python", "config": config, "for_each": {"values": ["x"]}}, "hooks": [hook]})
    params = {"day": "2026-03-01", "rate": 2, "größe": 'a"b'}
    return Bundle(job=job, project="p", namespace="n", plugins=used_plugins(job, shipped()), params=params)


def converted(bundle):
    return replace(bundle, plugins=with_call_file(bundle.job, bundle.plugins))


def rendered(bundle, instance, item=None):
    return compile_instance(bundle, instance, scheduled_at=AT, started_at=AT, secrets={}, assets={}, item=item)


def test_every_kind_of_argument_gets_its_source():
    call = json.loads(rendered(converted(bundle_of(CONFIG)), "python", '{"id": 7}').files[OUTPUTS_CALL_FILE])
    assert call == {
        "function": "work:load",
        "arguments": {
            "text": {"value": "{{ .x }}"},
            "nested": {"value": {"b": {"a": 1.0}}},
            "run": {"run": True},
            "item": {"value": {"id": 7}},
            "token": {"secret": "token"},
            "day": {"date": "2026-03-01"},
            "rate": {"number": 2},
            "größe": {"value": 'a"b'},
            "one": {"job": "orders"},
            "several": {"ticks": ["eu", "us"]},
        },
    }


def test_a_hook_lacks_no_asset():
    assert rendered(converted(bundle_of(CONFIG)), "tell").left_out == {}


@pytest.mark.parametrize("config", [{}, CONFIG | {VALUES: "{}"}, {CALL: "{}"}], ids=["script", "today's", "invalid"])
def test_other_tasks_keep_their_plugin(config):
    assert converted(bundle_of(config)) == bundle_of(config)


@pytest.mark.parametrize("is_copy", [False, True])
def test_a_repair_does_not_take_the_conversion_for_an_edit(is_copy):
    today = bundle_of(CONFIG)
    old = replace(today, plugins=today.plugins | {"python": replace(today.plugins["python"], programs={"old": "0"})})
    new = converted(old if is_copy else today)
    assert as_upgraded(old, new) == new
