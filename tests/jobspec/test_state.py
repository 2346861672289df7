"""The key `state`, its templates, and valid changes."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import pytest

from agent.jobspec import state
from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.files.job import ParsedJob, dump_job, parse_job
from agent.jobspec.render.compile import compile_instance
from agent.jobspec.render.for_each import items_of
from agent.jobspec.template_lookups import TaskOutputs
from agent.util.value_file import About, Header, gone_blob

AT = dict.fromkeys(("scheduled_at", "started_at"), datetime(2026, 1, 1, tzinfo=UTC))
HEAD = "version: 3\nname: poll\nowner: me\ntask: {name: shell, for_each: {values: '{{ .state.a }}'}}\n"


def parsed(text: str) -> ParsedJob:
    return parse_job(HEAD + text, "job.yaml")


def test_first_values_keep_the_types_of_json_and_imply_the_behaviour() -> None:
    first = {"a": None, "b": ["1e3", "1", "true", "", 1e30, 2**70, False], "c": {"day": "2026-01-01"}}
    job = parsed(f"state: {json.dumps(first)}").job
    assert (job.state, job.behavior.max_active_runs, job.behavior.needs_ticks) == (first, 1, "latest")
    assert parse_job(dump_job(job), "job.yaml").job == job


@pytest.mark.parametrize(
    ("text", "key"),
    [
        ("{}", "state"),
        ("[a]", "state"),
        ("{a: 1e999}", "state"),
        ("{a: 1}\nhooks: [{name: shell, instance: state-save}]", "state"),
        ("{a: 1}\nbehavior: {max_active_runs: 2}", "behavior.max_active_runs"),
        ("{a: 1}\nbehavior: {overlap: allow}", "behavior.overlap"),
        ("{a: 1}\nbehavior: {needs_ticks: all}", "behavior.needs_ticks"),
        ("{a: 1}\nbehavior: {catch_up: true}", "behavior.catch_up"),
        ("{a: 1}\nrevision: 2\nschedule: {after: other}", "revision"),
    ],
)
def test_what_contradicts_state_is_reported_at_its_key(text: str, key: str) -> None:
    assert [problem.key for problem in parsed(f"state: {text}").problems] == [key]


def test_templates_read_what_was_loaded_and_a_command_comes_before_that() -> None:
    job = parsed("state: {a: 0, new: x}\ndependencies: [{command: {name: ready, run: 'true'}}]").job
    bundle = Bundle(job=job, project="p", namespace="n", plugins=used_plugins(job, {}))
    outputs = {"state-load": TaskOutputs({"value": {"a": 2**60 + 1, "old": 1}, "version": 3})}
    task, command = (
        compile_instance(bundle, name, secrets={}, assets={"a.sql": b"{{ .state.a }}"}, outputs=outputs, **AT)
        for name in ("shell", "ready")
    )
    assert {name: json.loads(data) for name, data in task.files.items()} == {
        "a.sql": 2**60 + 1,
        ".state.json": {"a": 2**60 + 1, "new": "x"},
    }
    assert (command.files, list(command.left_out)) == ({}, ["a.sql"])
    assert (items_of(bundle, **AT), items_of(bundle, outputs=outputs, **AT)) == (("0",), (str(2**60 + 1),))


def test_wrong_changes_are_refused() -> None:
    for changes in (None, [], {"b": 1}, {"a": "x" * 65_536}, {"a": json.loads("[" * 40 + "]" * 40)}):
        with pytest.raises(ValueError, match="state"):
            state.changed({"a": 0}, changes)


def test_changes_outlast_a_gone_value_and_are_never_dropped_silently() -> None:
    gone = gone_blob("too large", Header(about=About("list"), state={"a": 1}))
    assert [state.changes_in(one) for one in (None, b'{"_state": {"a": 1}}', gone)] == [{}, {"a": 1}, {"a": 1}]
    for outputs in (None, b"{}", gone_blob("no value")):
        with pytest.raises(ValueError, match="outputs"):
            state.changes_in(outputs, dropped=True)


@pytest.mark.parametrize(
    ("outputs", "keys"),
    [
        ([b'{"a": 5, "b": 0, "rows": 1}'], ["a"]),
        ([b'{"b": null}', b'{"a": 5}'], ["a", "b"]),
        ([b'{"state": {"a": 5}}'], ["a"]),
        ([b'{"state": {"name": "Ohio"}}', b'{"state": "done"}'], []),
        ([b'{"a": 5, "_state": {}}'], []),
        ([b'{"a": 5}', b'{"_state": {"a": 4}}'], []),
        ([b'{"a": 5}', gone_blob("too large", Header(about=About("list"), state={"a": 5}))], []),
        ([b'{"a": 5}', gone_blob("too large", Header(about=About("list")))], ["a"]),
        ([], []),
    ],
)
def test_outputs_are_mistaken_for_state_only_if_nothing_sets_it(outputs: list[bytes], keys: list[str]) -> None:
    assert state.misplaced_keys({"a": 0, "b": 0}, outputs) == keys
