"""Editing a field has its declared effects on a job's code version, its repairs and its watcher."""

from __future__ import annotations

from dataclasses import fields, is_dataclass, replace

import pytest

from agent.jobspec.checks.dry_run import try_bundle
from agent.jobspec.instances import templates_of
from agent.jobspec.jobspec import BehaviorSpec, HookSpec, JobSpec, MetadataSpec, SchedulerSpec, StepSpec, TaskSpec
from agent.jobspec.key_roles import Edit, Role, declared_role
from agent.jobspec.template_lookups import Masked
from agent.service.jobs.code.versions import Version
from agent.service.jobs.code.work import has_same_hook
from tests.jobspec.key_roles import (
    RECORD,
    SAMPLES,
    WITH_STEPS,
    bundle,
    describe_edits,
    fields_without_sample,
    observed_edits,
)
from tests.jobspec.nested_roles import holds_specs, nested_edits, nested_effects, nested_types
from tests.jobspec.specs import AT

BROKEN_TEMPLATE = "{{ .undefined }}"
NAMES = {"name", "instance", "after", "secrets"}  # of plugins, steps and secrets
EFFECTS = {Edit.CODE: {"code", "rerun"}, Edit.WORK: {"rerun"}, Edit.NONE: set()}


def role(spec_type, name):
    return declared_role(next(field for field in fields(spec_type) if field.name == name))


@pytest.mark.parametrize("spec_type", [*SAMPLES, *nested_types()])
def test_every_field_is_declared(spec_type):
    undeclared = [field.name for field in fields(spec_type) if Role not in field.metadata]
    assert not undeclared, "declare them with `key`, from agent/jobspec/key_roles.py"


@pytest.mark.parametrize("spec_type", [JobSpec, BehaviorSpec, MetadataSpec, SchedulerSpec])
def test_a_type_that_a_watcher_gets_in_part_says_so_for_every_field(spec_type):
    assert not [field.name for field in fields(spec_type) if declared_role(field).watcher is None]


def test_every_field_has_a_sample_value():
    assert not fields_without_sample(), "add them to SAMPLES in tests/jobspec/key_roles.py"


def test_edits_have_their_recorded_effects():
    assert set(RECORD.read_text().splitlines()) <= set(describe_edits())


def test_edits_to_a_job_and_its_steps_have_their_declared_effects():
    for edit in observed_edits():
        if edit.spec_type is not HookSpec:
            assert edit.effects - {"watcher"} == EFFECTS[role(edit.spec_type, edit.field).edit], edit.label


def test_only_hooks_before_the_task_are_code():
    for edit in observed_edits():
        if edit.spec_type is HookSpec:
            is_code = edit.place == "pre_hook" and role(HookSpec, edit.field).edit is Edit.CODE
            assert ("code" in edit.effects) == is_code, edit.label


def test_edits_to_a_hook_change_its_work_as_declared():
    for edit in observed_edits():
        if edit.place == "pre_hook":
            is_changed = "rerun" in edit.effects or not has_same_hook(bundle(edit.old), bundle(edit.new), "pre")
            assert is_changed == ("rerun" in EFFECTS[role(HookSpec, edit.field).edit]), edit.label


def test_a_watcher_gets_the_declared_fields_of_the_job_and_of_its_last_step():
    for edit in observed_edits():
        is_source = edit.spec_type in (JobSpec, TaskSpec) or edit.place == "python_step"
        is_declared = is_source and bool(role(edit.spec_type, edit.field).watcher)
        assert ("watcher" in edit.effects) == (is_declared or edit.label == "job.trigger"), edit.label


@pytest.mark.parametrize("spec_type", nested_types())
def test_edits_to_a_nested_type_have_their_declared_effects(spec_type):
    for field in fields(spec_type):
        edit, watcher = declared_role(field)
        assert (edit is Edit.NESTED) == holds_specs(spec_type, field.name), field.name
        if edit is not Edit.NESTED:
            assert field in nested_effects(), "add a value of this type to JOBS in tests/jobspec/nested_roles.py"
            assert nested_effects()[field] == EFFECTS[edit] | ({"watcher"} if watcher else set()), field.name


def test_the_quick_comparison_of_versions_notices_every_change_of_code():
    edits = [(edit.label, edit.old, edit.new) for edit in observed_edits() if "code" in edit.effects]
    edits += [(field.name, old, new) for field, old, new in nested_edits() if "code" in nested_effects()[field]]
    for label, old, new in edits:
        assert Version(old, {}, {}, {}, {}).as_written != Version(new, {}, {}, {}, {}).as_written, label


def with_template(value):
    """Return a sample value in which every text is a template that cannot be rendered."""
    if type(value) is str:
        return BROKEN_TEMPLATE
    if isinstance(value, tuple):
        return tuple(map(with_template, value))
    if isinstance(value, dict):
        return {name: with_template(part) for name, part in value.items()}
    if is_dataclass(value):
        return replace(value, **{field.name: with_template(getattr(value, field.name)) for field in fields(value)})
    return value


def test_every_field_of_a_step_that_is_rendered_is_listed_as_a_template():
    rendered = set()
    for name in SAMPLES[StepSpec].keys() - NAMES:
        step = replace(WITH_STEPS.steps[1], **{name: with_template(SAMPLES[StepSpec][name])})
        job = replace(WITH_STEPS, steps=(WITH_STEPS.steps[0], step))
        trial = try_bundle(bundle(job), at=AT, secrets=Masked(), assets={}, executor=None)
        if any('"undefined"' in problem.message for problem in trial.problems):
            rendered.add(name)
            assert BROKEN_TEMPLATE in [template.text for template in templates_of(job, step)], name
    assert rendered >= {"config", "env", "for_each", "when", "approval"}
