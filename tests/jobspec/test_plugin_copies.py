"""A project's copy of a shipped plugin gets only the features that its programs know."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from agent.jobspec.checks.job_checks import check_job
from agent.jobspec.files.job import parse_job
from agent.jobspec.files.plugin import Plugin
from agent.jobspec.plugin_copies import Feature, why_too_old
from agent.jobspec.render.launch import uses_built_packages
from agent.plugins import shipped
from prime._contract import BATCH, CALL, call_text

ADDED_IN = {"_file_patterns.py": 30, "_typed.py": 29, "incremental.py": 25, "_contract.py": 24}
CONVERTS = call_text("jobs:load", "", [('"item"', '{"item": "plain", "annotated": true}')])
DAILY = "schedule: {interval: '@daily', start_date: '2026-01-01'}\ntask: {name: python, window: {size: 1d}}"


def copy_of(name: str, minor: int) -> Plugin:
    """Return a shipped plugin without the signs of the releases after 0.MINOR."""
    plugin = shipped()[name]
    programs = {path: one for path, one in plugin.programs.items() if ADDED_IN.get(path.rpartition("/")[2], 0) <= minor}
    sources = {digest: text if minor >= 28 else text.replace(BATCH, "") for digest, text in plugin.sources.items()}
    sources = {digest: text if minor >= 31 else text.replace("def item_as", "") for digest, text in sources.items()}
    return replace(plugin, programs=programs, sources=sources)


@pytest.mark.parametrize(
    ("keys", "key", "minor"),
    [
        (f"{DAILY}\nbehavior: {{batch_size: 2}}", "behavior.batch_size", 28),
        ("workdir: shared\nsteps: {a: {task: python}}", "workdir", 29),
        (f"task: {{name: python, config: {{{CALL}: {json.dumps(CONVERTS)}}}}}", "", 31),
        ("task: {name: python}\ntrigger: {files: /data/*.csv}", "trigger.files", 31),
        ("task: {name: shell, config: {SCRIPT: ls}}\ntrigger: {files: /data/*.csv}", "trigger.files", 31),
    ],
)
def test_a_key_is_rejected_only_with_a_python_plugin_from_before_its_release(keys: str, key: str, minor: int) -> None:
    job = parse_job(f"version: 3\nname: load\nowner: me\n{keys}\n", "job.yaml").job

    def rejected(plugin: Plugin) -> list[str]:
        problems = check_job(job, {"python": plugin}, "job.yaml")
        return [problem.key for problem in problems if problem.severity == "error"]

    assert rejected(shipped()["python"]) == rejected(copy_of("python", minor)) == []
    assert rejected(copy_of("python", minor - 1)) == [key]


@pytest.mark.parametrize(("feature", "minor"), [(Feature.SELECT, 24), (Feature.FULL_REFRESH, 25)])
def test_the_dbt_plugin_of_a_bundle_is_dated_without_its_sources(feature: Feature, minor: int) -> None:
    assert why_too_old(replace(copy_of("dbt", minor), sources={}), feature) == ""
    assert f"0.{minor}" in why_too_old(replace(copy_of("dbt", minor - 1), sources={}), feature)
    assert why_too_old(Plugin(name="dbt"), feature)


def test_only_an_old_copy_with_a_new_name_installs_its_own_packages() -> None:
    assert uses_built_packages(copy_of("sql", 23))
    assert uses_built_packages(replace(copy_of("sql", 24), name="mine"))
    assert not uses_built_packages(replace(copy_of("sql", 23), name="mine"))
