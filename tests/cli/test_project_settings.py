"""Commands that send the settings of a project name each one that they change."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from agent.cli.project.project_settings import HIDDEN, Change, changes_of, lines_of
from agent.project.folder import load_folder
from tests.cli.project import Prime, shell_job

SCOPE: dict[str, Any] = {"config": {}, "variables": {}}


def changes(root: Path, applied: dict[str, Any], **project: Any) -> list[tuple[str, Any, Any]]:
    """(what, before, after) of an apply of a folder with the namespace `sales`."""
    namespaces = [{"name": "sales", "job": {"path": "."}}]
    (root / "optimus.yaml").write_text(json.dumps({"project": {"name": "p", **project}, "namespaces": namespaces}))
    found = changes_of({"namespaces": {"sales": SCOPE}, **applied}, load_folder(root))
    return [(change["what"], change["before"], change["after"]) for change in found]


def test_each_setting_that_is_changed_added_or_removed_is_named(tmp_path: Path) -> None:
    (tmp_path / "presets.yaml").write_text("presets: {day: {window: {size: 2d}}}")
    applied = {
        "config": {"dataset": "prod", "pool.db": "2", "same": "1", "blank": ""},
        "variables": {"region": "eu"},
        "presets": {"day": {"size": "1d"}, "week": {"size": "1w"}, "bare": {}},
        "namespaces": {"sales": {"config": {"bucket": "b"}, "variables": {}}, "other": {**SCOPE, "config": {"a": "b"}}},
    }
    config = {"dataset": "scratch", "same": "1", "scheduler": "external"}
    assert changes(tmp_path, applied, config=config, preset_path="presets.yaml") == [
        ("config.blank", "", None),
        ("config.dataset", "prod", "scratch"),
        ("config.pool.db", "2", None),
        ("config.scheduler", None, "external"),
        ("namespaces.sales.config.bucket", "b", None),
        ("presets.bare", {}, None),
        ("presets.day.size", "1d", "2d"),
        ("presets.week.size", "1w", None),
        ("variables.region", "eu", None),
    ]


def test_a_new_namespace_is_a_change_without_any_value_too(tmp_path: Path) -> None:
    assert changes(tmp_path, {}) == []
    assert changes(tmp_path, {"namespaces": {}}) == [("namespaces.sales", None, {})]


@pytest.mark.parametrize(
    ("name", "value", "hidden"),
    [
        ("DB_PASSWORD", "x", True),
        ("slack.token", "x", True),
        ("apiKey", "x", True),
        ("aws-secret-access-key", "x", True),
        ("db_pass", "x", True),
        ("warehouse", "postgresql://me:open@db/shop", True),
        ("odbc", "Server=db;Pwd=open", True),
        ("account", '{"private_key": "-----BEGIN PRIVATE KEY-----"}', True),
        ("partition_key", "day", False),
        ("token_limit", "100", False),
        ("bypass", "true", False),
        ("warehouse", "postgresql://me@db:5432/shop", False),
    ],
)
def test_values_that_look_like_secrets_are_hidden(tmp_path: Path, name: str, value: str, hidden: bool) -> None:
    what, shown = f"variables.{name}", HIDDEN if hidden else value
    assert changes(tmp_path, {}, variables={name: value}) == [(what, None, shown)]
    replaced = changes(tmp_path, {"variables": {name: value}}, variables={name: "other"})
    assert replaced == [(what, shown, HIDDEN if hidden else "other")]


def test_long_values_are_shown_where_they_differ_and_control_characters_are_escaped() -> None:
    _head, line = lines_of("p", [Change(what="config.a\x1b", before="x" * 500 + "prod\n", after="x" * 500 + "test")])
    assert ("prod" in line, "test" in line, line.isprintable(), len(line) < 120) == (True, True, True, True)


@pytest.mark.e2e
@pytest.mark.parametrize("kind", ["job", "project"])
def test_every_apply_names_the_settings_that_it_changes(applied: Prime, folder: Path, kind: str) -> None:
    project = folder / "optimus.yaml"
    first = project.read_text()
    project.write_text(first.replace("hello", "welcome, api_token: sesame"))
    done = applied(kind, "apply")
    assert done.code == 0
    assert '    variables.greeting: "hello" -> "welcome"' in done.err.splitlines()
    assert ("variables.api_token" in done.err, "sesame" in done.out + done.err) == (True, False)
    project.write_text(first)
    assert applied(kind, "apply", "-o", "json").json()["settings"] == [
        {"what": "variables.api_token", "before": HIDDEN, "after": None},
        {"what": "variables.greeting", "before": "welcome", "after": "hello"},
    ]
    done = applied(kind, "apply", "-o", "json")
    assert (done.json()["settings"], "variables" in done.err) == ([], False)


@pytest.mark.e2e
def test_neither_a_refused_apply_nor_a_plugin_apply_changes_the_settings(applied: Prime, folder: Path) -> None:
    project = folder / "optimus.yaml"
    project.write_text(project.read_text().replace("hello", "welcome"))
    shell_job(folder, "wrong", "{{ .nope }}")
    assert [applied(kind, "apply").code for kind in ("job", "plugin")] == [4, 0]
    assert applied("project", "apply", "-o", "json").json()["settings"] == [
        {"what": "variables.greeting", "before": "hello", "after": "welcome"}
    ]
