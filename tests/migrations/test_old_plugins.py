"""Copies of shipped plugins from earlier releases keep working."""

import json
from dataclasses import replace

import pytest

from agent.jobspec import bundle as bundles
from agent.jobspec.files.plugin import parse_plugin
from agent.jobspec.files.plugin_programs import with_programs
from agent.migrations.blobs import load_bundle
from agent.migrations.old_plugins import load_plugin, variables_without_run
from agent.plugins import shipped
from tests.migrations.jobs import SQL, stored


def copy_with(program):
    keys = {"name": "ours", "plugintype": "task", "image": "none", "programs": [program]}
    return with_programs(json.dumps(keys), {program: "pass"})


@pytest.mark.parametrize("origin", ["sql", "dbt"])
def test_a_copy_from_0_22_0_is_identified_in_a_project_and_in_a_bundle(origin):
    program = f"programs/{origin}_start.py"
    plugin, _problems = load_plugin(copy_with(program), "plugin.yaml")
    assert (plugin.origin, program in plugin.programs) == (origin, True)

    as_stored, _problems = parse_plugin(copy_with(program), "plugin.yaml")
    blob = bundles.encode(replace(stored(SQL), plugins={"sql": as_stored}))
    assert load_bundle(blob).plugins["sql"] == plugin


def test_other_plugins_are_loaded_as_they_are():
    for text in (copy_with("programs/load_start.py"), "name: broken"):
        assert load_plugin(text, "plugin.yaml") == parse_plugin(text, "plugin.yaml")


def test_only_an_old_copy_of_airflow_needs_optimus_names_without_a_run():
    bundle = stored(SQL)
    old, _problems = load_plugin(copy_with("programs/airflow/start.py"), "plugin.yaml")
    assert variables_without_run(bundle, old) == {"PROJECT": "p", "NAMESPACE": "n"}
    assert [variables_without_run(bundle, plugin) for plugin in shipped().values()] == [{}] * len(shipped())


def test_an_applied_plugin_keeps_its_meaning_if_todays_checks_reject_it():
    text = "{name: ours, plugintype: task, image: none, defaultconfig: {A: ! text, B: &word , C: null}}"
    assert load_plugin(text, "plugin.yaml")[0] is None
    plugin, _problems = load_plugin(text, "plugin.yaml", is_applied=True)
    assert plugin.default_config == {"A": "text", "B": "", "C": ""}
