"""Editing a field has its declared effects on a job's code version, its repairs and its watcher."""

from __future__ import annotations

from dataclasses import fields

import pytest

from agent.jobspec.jobspec import HookSpec, JobSpec, TaskSpec
from agent.jobspec.key_roles import Edit, Role, declared_role
from agent.service.jobs.code.versions import Version
from agent.service.jobs.code.work import has_same_hook
from tests.jobspec.key_roles import RECORD, SAMPLES, bundle, describe_edits, fields_without_sample, observed_edits

EFFECTS = {Edit.CODE: {"code", "rerun"}, Edit.WORK: {"rerun"}, Edit.NONE: set()}


def role(spec_type, name):
    return declared_role(next(field for field in fields(spec_type) if field.name == name))


@pytest.mark.parametrize("spec_type", SAMPLES)
def test_every_field_is_declared(spec_type):
    undeclared = [field.name for field in fields(spec_type) if Role not in field.metadata]
    assert not undeclared, "declare them with `key`, from agent/jobspec/key_roles.py"


def test_every_job_field_says_whether_the_watcher_gets_it():
    assert not [field.name for field in fields(JobSpec) if declared_role(field).watcher is None]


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


def test_the_quick_comparison_of_versions_notices_every_change_of_code():
    for edit in observed_edits():
        if "code" in edit.effects:
            old, new = (Version(job, {}, {}, {}, {}) for job in (edit.old, edit.new))
            assert old.as_written != new.as_written, edit.label
