"""The key `approval`, and the text of its question."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import pytest

from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.checks.dry_run import try_bundle
from agent.jobspec.errors import SpecError
from agent.jobspec.files.job import ParsedJob, dump_job, parse_job
from agent.jobspec.render.approval import question_text
from agent.jobspec.template_lookups import Masked, TaskOutputs

NOW = datetime(2026, 1, 1, tzinfo=UTC)
KEY = "steps.publish.approval"


def parsed(approval: object, name: str = "publish", script: str = "true", **keys: object) -> ParsedJob:
    step = {"task": "shell", "after": ["build"], "approval": approval, "config": {"SCRIPT": script}}
    job = {"version": 3, "name": "report", "owner": "me", "steps": {"build": {"task": "shell"}, name: step}, **keys}
    return parse_job(json.dumps(job), "job.yaml")


def bundle(text: str, **keys: object) -> Bundle:
    job = parsed({"text": text}, params={"who": {}}, **keys).job
    return Bundle(job=job, project="p", namespace="n", plugins=used_plugins(job, {}))


def asked(text: str, **outputs: object) -> str:
    before = {"build": TaskOutputs(outputs)}
    return question_text(bundle(text), "publish", scheduled_at=NOW, started_at=NOW, outputs=before)


@pytest.mark.parametrize("approval", [{}, {"by": "ann"}, {"text": "a\nb", "by": ["ann", "corp:bo"], "within": "1h"}])
def test_an_approval_is_written_as_it_was_read(approval: object) -> None:
    job = parsed(approval).job
    assert job.steps[1].approval
    assert parse_job(dump_job(job), "job.yaml").job == job


@pytest.mark.parametrize(
    ("approval", "keys", "key"),
    [
        (None, {}, KEY),
        (True, {}, KEY),
        ({"by": []}, {}, f"{KEY}.by"),
        ({"by": None}, {}, f"{KEY}.by"),
        ({"by": [" "]}, {}, f"{KEY}.by"),
        ({"by": "{{ .proj.boss }}"}, {}, f"{KEY}.by"),
        ({"by": [f"n{number}" for number in range(101)]}, {}, f"{KEY}.by"),
        ({"timeout": "1h"}, {}, f"{KEY}.timeout"),
        ({"within": "72h"}, {}, f"{KEY}.within"),
        ({}, {"behavior": {"timeout": "1h"}}, f"{KEY}.within"),
        ({}, {"hooks": [{"name": "shell", "instance": "approve-publish"}]}, KEY),
        ({}, {"name": "x" * 93}, f"steps.{'x' * 93}.approval"),
    ],
)
def test_a_wrong_approval_is_reported_at_its_key(approval: object, keys: dict, key: str) -> None:
    assert [problem.key for problem in parsed(approval, **keys).problems] == [key]


def test_the_question_reads_outputs_as_text_and_shows_no_secret() -> None:
    assert asked("{{ .tasks.build.outputs.rows }} {{ .secret.KEY }}?", rows="<b>{{ . }}") == "<b>{{ . }} ***?"
    assert asked("") == "Run publish of report?"


@pytest.mark.parametrize("outputs", [{}, {"rows": "ü" * 8193}])
def test_nobody_is_asked_with_a_part_of_the_text(outputs: dict) -> None:
    with pytest.raises(SpecError, match=f"{KEY}.text"):
        asked("{{ .tasks.build.outputs.rows }}", **outputs)


@pytest.mark.parametrize(
    ("text", "is_valid"),
    [
        ("{{ .params.who }}", True),
        ("{{ .tasks.build.outputs.totals.rows }}", True),
        ("{{ .tasks.biuld.outputs.rows }}", False),
        ("{{ .tasks.publish.outputs.rows }}", False),
        ("{{ .item }}", False),
        ("{{ oops", False),
    ],
)
def test_the_apply_tries_the_text(text: str, is_valid: bool) -> None:
    reading = bundle(text, script='echo {{ (index .tasks "approve-publish").outputs.by }}')
    trial = try_bundle(reading, at=NOW, secrets=Masked(), assets={}, executor=None)
    assert [problem.key for problem in trial.problems] == ([] if is_valid else [f"{KEY}.text"])


def test_each_step_inherits_an_approval() -> None:
    text = "version: 3\nname: report\nowner: me\nsteps: {build: {task: shell}, publish: {task: shell}}"
    found = parse_job(text, "job.yaml", parents=(("this.yaml", "task: {approval: {text: Sure}}"),))
    assert [step.approval.text for step in found.job.steps] == ["Sure", "Sure"]
