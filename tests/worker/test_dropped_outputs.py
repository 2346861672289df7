"""Readers tell dropped outputs from a task's own warning."""

from __future__ import annotations

import json

import pytest

from agent.worker.results.output_collector import collect
from prime._contract import COMPLETE, DROPPED, OUTPUTS_FACT, WARNING_KEY, lacks_outputs
from tests.jobspec.searches import passwords

WARNING = "a Variable names the outputs of /opt/airflow"


@pytest.mark.parametrize(("text", "dropped"), [("plain", False), ("hunter2", True)])
def test_a_warning_is_no_loss_and_hides_none(tmp_path, text, dropped):
    (tmp_path / "out").mkdir()
    (tmp_path / "out/outputs.json").write_text(json.dumps({"key": text, WARNING_KEY: WARNING}))
    assert collect(tmp_path, tmp_path, lambda: passwords("hunter2")).dropped is dropped


def test_the_words_of_a_message_count_only_for_an_attempt_of_an_earlier_release():
    assert not lacks_outputs({OUTPUTS_FACT: COMPLETE}, WARNING)
    assert lacks_outputs({OUTPUTS_FACT: DROPPED}, "")
    assert lacks_outputs({}, "outputs that contain a secret were left out: key")
