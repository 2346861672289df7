"""Editing a field has its recorded effects on a job's code version, its repairs and its watcher."""

from __future__ import annotations

from tests.jobspec.key_roles import RECORD, describe_edits, fields_without_sample


def test_every_field_has_a_sample_value():
    assert not fields_without_sample(), "add them to SAMPLES in tests/jobspec/key_roles.py"


def test_edits_have_their_recorded_effects():
    assert set(RECORD.read_text().splitlines()) <= set(describe_edits())
