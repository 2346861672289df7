"""The schemas for editors accept what the parsers accept, and find misspelt keys."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest
from jsonschema import Draft7Validator

from agent.cli.commands.schema import kind_of
from agent.jobspec.yaml_document import Problems, compose
from agent.schema.keys import KINDS, descriptions_of, keys_of
from agent.testing.case_reader import value_of
from tests.cli.terminal import prime

ROOT = Path(__file__).parents[2]


@cache
def validator(kind: str) -> Draft7Validator:
    schema = prime("schema", kind).json()
    Draft7Validator.check_schema(schema)
    return Draft7Validator(schema)


def document(text: str) -> object:
    """The value of a text by the rules of YAML 1.2, which editors follow."""
    node = compose(text, "", Problems())
    return None if node is None else value_of(node)


def refused(kind: str, text: str) -> list[str]:
    return [error.json_path for error in validator(kind).iter_errors(document(text))]


def written() -> Iterator[tuple[str, str, str]]:
    """Place, kind and text of all examples, of the shipped plugins, and of all blocks of pages that show such files."""
    for path in (*(ROOT / "examples").rglob("*.yaml"), *(ROOT / "agent/plugins").glob("*.yaml")):
        if not any(part.startswith(".") for part in path.relative_to(ROOT).parts) and kind_of(path):
            yield str(path), kind_of(path), path.read_text()
    for page in (ROOT / "README.md", *(ROOT / "docs").glob("*.md")):
        for text in re.findall(r"^```yaml\n(.*?)^```", page.read_text(), re.MULTILINE | re.DOTALL):
            named, value = re.match(r"# (\S+\.yaml)", text), document(text)
            keys = set(value) if isinstance(value, dict) else set()
            if "jobs" in keys and keys <= {"edition", "project", "namespaces", "host", "jobs"}:
                yield page.name, "prime", text
            elif named and kind_of(Path(named[1])):
                yield page.name, kind_of(Path(named[1])), text
            elif keys & {"task", "hooks", "behavior", "schedule", "dependencies", "params"}:
                yield page.name, "job", text
            elif keys & {"plugintype", "plugin_versions", "asset_parsers"}:
                yield page.name, "plugin", text
            elif "tests" in keys:
                yield page.name, "test", text
            elif keys & {"issuers", "bindings"} or (keys == {"namespaces"} and "executors" in text):
                yield page.name, "access", text


def test_every_example_and_every_file_of_a_page_is_accepted() -> None:
    files = list(written())
    assert Counter(kind for _place, kind, _text in files).keys() == {*KINDS, "prime"}
    assert len(files) > 80
    assert [(place, wrong) for place, kind, text in files if (wrong := refused(kind, text))] == []


@pytest.mark.parametrize(
    ("kind", "text"),
    [
        ("job", "{}"),
        ("job", "behavior: {catch_up: Yes, retry: {delay: 0}, overlap: }\nschedule:\nx-shared: {any: thing}"),
        ("job", "task: {config: {A: 1, B: true, C: }, skip_exit_code: [3, 4], window: {offset: 0}}"),
        ("project", "edition: 2027\nproject: {name: shop}"),
        (
            "prime",
            "project: shop\njobs: {a: {cron: [x], retry_delay: 5, after: b, notify: c, for_each: [1], window: }}",
        ),
        ("prime", "jobs: {a: {approval: {}, hooks: [{run: x}], steps: {b: {run: x, after: c, retries: 1}}}}"),
        ("plugin", "hooktype: ''\nentrypoint: {shell: /bin/bash}\ndefaultconfig: {A: 1}\ncommand: [sleep, 1]"),
        ("test", "given: {all: real, /a: [{exit_code: 1}, {}]}\nexpect: {'file:a': {has: b}, /a: failed}"),
    ],
)
def test_the_forms_that_the_parsers_allow_are_accepted(kind: str, text: str) -> None:
    assert refused(kind, text) == []


@pytest.mark.parametrize(
    ("kind", "text", "where"),
    [
        ("job", "schedul: {}", "$"),
        ("job", "hooks: [{name: a, hook_type: pre}]", "$.hooks[0]"),
        ("job", "params: {day: {defualt: 1}}", "$.params.day"),
        ("job", "behavior: {overlap: wait}", "$.behavior.overlap"),
        ("job", "behavior: {retry: {count: 100}}", "$.behavior.retry.count"),
        ("job", "behavior: {catch_up: maybe}", "$.behavior.catch_up"),
        ("job", "task: {timeout: 5}", "$.task.timeout"),
        ("job", "task: {timeout: 1x}", "$.task.timeout"),
        ("job", "task: {config: {A: [1]}}", "$.task.config.A"),
        ("project", "namespaces: [{job: {pth: jobs}}]", "$.namespaces[0].job"),
        ("project", "jobs: {}", "$"),
        ("prime", "edition: 2026", "$.edition"),
        ("prime", "jobs: {a: {command: x}}", "$.jobs.a"),
        ("prime", "jobs: {a: {retries: 100}}", "$.jobs.a.retries"),
        ("prime", "jobs: {a: {timeout: soon}}", "$.jobs.a.timeout"),
        ("prime", "jobs: {a: {steps: [{run: x}]}}", "$.jobs.a.steps"),
        ("presets", "presets: {day: {window: {sise: 1d}}}", "$.presets.day.window"),
        ("plugin", "plugin_versions: {default: {entrypoint: {shel: sh}}}", "$.plugin_versions.default.entrypoint"),
        ("test", "tests: [{given: {all: rael}}]", "$.tests[0].given.all"),
        ("test", "tests: [{given: {a: [{exitcode: 1}]}}]", "$.tests[0].given.a[0]"),
        ("test", "expect: {a: {attempt: 2}}", "$.expect.a"),
        ("access", "namespaces: {other: {slot: 1}}", "$.namespaces.other"),
        ("environments", "staging: {secrets: {A: {evn: B}}}", "$.staging.secrets.A"),
    ],
)
def test_a_mistake_is_refused_at_its_place(kind: str, text: str, where: str) -> None:
    assert refused(kind, text) == [where]


@pytest.mark.parametrize("kind", KINDS)
def test_each_key_has_one_description_and_each_description_a_key(kind: str) -> None:
    keys, described = keys_of(kind), descriptions_of(kind)
    assert keys.keys() - described.keys() == set()
    assert [path for path in described if not any(f"{key}.".startswith((f"{path}.", f"{path}[")) for key in keys)] == []
    assert {description.of for description in described.values()} <= {"Optimus", "prime"}


def test_an_editor_shows_the_meaning_and_the_default_without_links() -> None:
    schema = prime("schema").json()
    assert schema == validator("job").schema
    assert schema["properties"]["behavior"]["properties"]["timeout"]["description"].endswith("72h")
    assert "](" not in json.dumps(schema)
    assert '"required": [' not in json.dumps(schema)
