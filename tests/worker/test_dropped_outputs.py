"""Readers tell dropped outputs from a task's own warning."""

from __future__ import annotations

from prime._contract import lacks_outputs

WARNING = "warning: a Variable names /opt/airflow/output"


def test_a_warning_is_no_loss_and_hides_none():
    assert not lacks_outputs(WARNING)
    assert lacks_outputs(f"outputs that contain a secret were left out: key; {WARNING}")
    assert lacks_outputs(f"{WARNING}; its outputs could not be stored: no space")
