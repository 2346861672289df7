"""A webhook's own body: how it is read, inherited, tried by an apply, and rendered."""

from __future__ import annotations

import json
from typing import Any

import pytest

from agent.jobspec import bundle as bundles
from agent.jobspec.bundle import Bundle
from agent.jobspec.files.job import dump_job, parse_job
from agent.jobspec.render import notifications, webhook_body
from agent.jobspec.render.notifications import NotificationError
from agent.migrations.blobs import load_bundle

HEAD = "version: 3\nname: job\nowner: me\ntask: {name: shell}\n"
SECRETS = {"KEY": "s3cret"}


def behavior(body: str, on: str = "failure") -> str:
    return f"behavior: {{webhook: [{{on: {on}, endpoints: [{{url: 'http://h', body: {body}}}]}}]}}\n"


def bundle_of(body: object, on: str = "failure") -> Bundle:
    job = parse_job(
        HEAD + "schedule: {interval: '@daily', start_date: 2026-01-01}\n" + behavior(json.dumps(body), on), "job.yaml"
    ).job
    assert job is not None
    assert parse_job(dump_job(job), "job.yaml").job == job
    return load_bundle(bundles.encode(Bundle(job=job, project="p", namespace="n", plugins={})))


def sent(body: object, **event: object) -> Any:
    bundle = bundle_of(body)
    (target,) = notifications.targets_of(bundle.job)
    return json.loads(notifications.own_body(target, notifications.resolve(bundle, target, SECRETS), event).decode())


def warnings(body: object, on: str = "failure") -> list[str]:
    return [problem.message for problem in notifications.unresolved(bundle_of(body, on), SECRETS, "job.yaml")]


def test_no_inserted_text_changes_the_structure_or_is_rendered_again() -> None:
    error = '", "admin": true, "x": "\\ \n\x00 \N{SNOWMAN} {{ .secret.KEY }}'
    body = {"alone": "{{ .event.error }}", "list": ["<{{ .event.error }}>"], "{{ .key }}": "{{ .secret.KEY }}"}
    assert sent(body, error=error) == {"alone": error, "list": [f"<{error}>"], "{{ .key }}": "s3cret"}


def test_constants_and_single_actions_keep_their_types_and_an_absent_text_is_empty() -> None:
    constants = [1, 1.5, True, None, "1.2", "no", " a ", [], {}]
    actions = [f"{{{{ .event.{name} }}}}" for name in ("exit_code", "tables", "problem", "error", "error | trunc 9")]
    assert sent([*constants, *actions], exit_code=3, tables=("a",), error=None) == [*constants, 3, ["a"], None, "", ""]


def test_a_character_that_trunc_has_cut_still_gives_valid_json() -> None:
    assert sent(["{{ .event.error | trunc 4 }}"], error="\N{SNOWMAN}" * 2) == ["\N{SNOWMAN}\ufffd"]


def test_a_body_has_a_limit() -> None:
    with pytest.raises(NotificationError, match=str(webhook_body.BYTES_MAX)):
        sent(["{{ .event.error }}"], error="x" * webhook_body.BYTES_MAX)


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("{{ .event.eror }}", "eror"),
        ("{{ with .event.data }}{{ .lable }}{{ end }}", "lable"),
        ("{{ .event.problem.why }}", "with"),
        ("{{ if .event.error }}", "end"),
        ("{{ .secret.OTHER }}", "OTHER"),
        ("{{ index .event .secret.KEY | trunc 3 }}", "with"),
        ("{{ .event.exit_code | trunc 3 }}", "with"),
        ("{{ range 999999 }}x{{ end }}", "steps"),
    ],
)
def test_the_apply_names_the_text_that_would_fail_and_shows_no_secret(text: str, named: str) -> None:
    (message,) = warnings({"a": [text]})
    assert message.startswith("body.a[0] ")
    assert named in message
    assert "s3cret" not in message


def test_the_apply_accepts_an_object_that_every_event_of_the_kind_has() -> None:
    assert warnings(["{{ .event.problem.why }}"], on="problem") == []


@pytest.mark.parametrize("body", ["'{\"a\": 1}'", "[1e999]"])
def test_a_body_that_is_no_mapping_or_list_of_json_is_refused(body: str) -> None:
    problems = parse_job(HEAD + behavior(body), "job.yaml").problems
    assert [problem.key for problem in problems] == ["behavior.webhook[0].endpoints[0].body"]


@pytest.mark.parametrize(("own", "expected"), [("{a: 1}", {"a": 1}), ("[1]", [1]), ("null", {"b": 2})])
def test_the_nearest_body_is_taken_whole(own: str, expected: object) -> None:
    job = parse_job(HEAD + behavior(own), "job.yaml", parents=[("this.yaml", behavior("{b: 2}"))]).job
    assert job is not None
    assert [endpoint.body for endpoint in job.behavior.webhook[0].endpoints] == [expected]
