"""Which of the keys for existing scripts count as code: for the job's code version, and for what a repair reuses."""

from __future__ import annotations

import json
from types import SimpleNamespace
from typing import Any, cast

import pytest

from agent.days.repair.reuse.job_edits import changed_steps
from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.requirements import entry_for
from agent.plugins import shipped
from agent.runtable.rows.model import Run
from agent.service.jobs.code.fingerprints import Fingerprinter
from agent.service.jobs.code.python_modules import ModuleParser
from agent.service.jobs.code.sources import FileSet, Source, Sources
from agent.service.jobs.code.versions import Version
from agent.service.jobs.code.work import Edits, has_same_spec
from tests.jobspec.specs import job

STEPS = {
    "shell": {"task": "shell", "config": {"SCRIPT": "true"}},
    "image": {"task": "container", "config": {"IMAGE": "etl"}},
    "query": {"task": "sql", "env": {"REGION": "us"}},
}


def bundle(keys: dict[str, Any], shell_keys: dict[str, Any]) -> Bundle:
    steps = STEPS | {"shell": STEPS["shell"] | shell_keys}
    spec = job(json.dumps({"version": 3, "name": "job", "owner": "me", "steps": steps, **keys}))
    return Bundle(job=spec, project="p", namespace="n", plugins=used_plugins(spec, shipped()))


def code_of(made: Bundle, step: str) -> list[str]:
    fingerprinter = Fingerprinter(Sources(FileSet([]), FileSet([])), ModuleParser())
    return fingerprinter.of(Version.of_bundle(made), None).of_step(step)


@pytest.mark.parametrize(
    ("keys", "shell_keys", "changed"),
    [
        ({"env": {"REGION": "eu"}}, {}, {"shell", "image"}),
        ({}, {"env": {"REGION": "eu"}}, {"shell"}),
        ({}, {"requirements": "uv.lock"}, {"shell"}),
        ({"secrets": ["TOKEN"]}, {"secrets": ["DB"]}, set()),
        ({"workdir": "shared"}, {}, {"shell", "image"}),
        ({"volumes": ["archive:/archive"]}, {}, {"image"}),
        ({}, {"memory": "4Gi", "memory_limit": "8Gi"}, set()),
    ],
)
def test_a_key_changes_the_steps_that_it_applies_to(
    keys: dict[str, Any], shell_keys: dict[str, Any], changed: set[str]
) -> None:
    old = bundle({}, {})
    new = bundle(keys, shell_keys)
    assert {step for step in STEPS if not has_same_spec(old, new, step)} == changed
    assert {step for step in STEPS if code_of(old, step) != code_of(new, step)} == changed
    if changed:
        assert Version.of_bundle(old).as_written != Version.of_bundle(new).as_written


@pytest.mark.parametrize(
    ("script", "workdir", "is_changed"),
    [
        ("python3 scripts/export.py --full", "shared", True),
        ("cd scripts && python3 ./export.py", "shared", True),
        ('python3 "$WORKSPACE/scripts/export.py"', "shared", True),
        ("python3 -m scripts.export", "shared", True),
        ("for one in scripts/*.py; do python3 $one; done", "shared", True),
        ("python3 scripts/reexport.py > scripts/out.csv", "shared", False),
        ("python3 scripts/export.py --full", "", True),
    ],
)
def test_a_step_changes_with_a_script_in_its_command(script: str, workdir: str, is_changed: bool) -> None:
    made = bundle({"workdir": workdir}, {"config": {"SCRIPT": script}})
    without_failed_steps = cast("Run", SimpleNamespace(instances=()))
    changed = changed_steps(without_failed_steps, made, made, Edits({"scripts", "scripts/export.py"}))
    assert changed == ({"shell"} if is_changed else set())


@pytest.mark.parametrize(("edited", "changed"), [("Pipfile.lock", {"shell"}), ("other.txt", set())])
def test_a_repair_reruns_the_step_whose_requirements_were_edited(edited: str, changed: set[str]) -> None:
    made = bundle({}, {"requirements": "Pipfile.lock"})
    run = cast("Run", SimpleNamespace(instances=()))
    assert changed_steps(run, made, made, Edits({entry_for(edited)})) == changed


@pytest.mark.parametrize(("file", "is_code"), [("prime-pins.txt", False), ("libs/rules/tax.py", True)])
def test_local_packages_are_code_but_the_versions_of_others_are_not(file: str, is_code: bool) -> None:
    version = Version.of_bundle(bundle({}, {"requirements": "Pipfile.lock"}))

    def code(text: str) -> bytes:
        source = Source(f"{entry_for('Pipfile.lock')}/{file}", text, text.encode(), is_template=False)
        return Fingerprinter(Sources(FileSet([source]), FileSet([])), ModuleParser()).of(version, None).digest

    assert (code("a = 1") != code("a = 2")) == is_code
