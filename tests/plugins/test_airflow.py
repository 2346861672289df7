"""The parts of the task `airflow` that need no Airflow: its outputs, its trigger rules and its names."""

from __future__ import annotations

import json
from pathlib import Path
from unittest.mock import MagicMock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agent.jobspec.files.instance import INSTANCE_NAME
from agent.jobspec.files.job import JOB_NAME
from agent.jobspec.task_outputs import containing_secret, decode_outputs, encode_outputs, parse_outputs
from agent.plugins import shipped
from agent.plugins.programs.airflow import record, rules
from agent.plugins.programs.airflow.record import Record
from agent.plugins.programs.airflow.responses import Responder
from agent.plugins.programs.reporting import Failure
from prime._dag_contract import EXPAND, job_name, step_name
from tests.jobspec.searches import passwords

VECTORS = json.loads((Path(__file__).parents[1] / "vectors/trigger_rules.json").read_text())
SECRETS = {"AIRFLOW_VAR_KEY": 'se"same', "AIRFLOW_VAR_COUNT": "1", "AIRFLOW_VAR_YEAR": "2026"}
TEXTS = st.text(st.characters()) | st.sampled_from([*SECRETS.values(), " 1 ", "in 2026"])
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | TEXTS,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(TEXTS, inner, max_size=3),
    max_leaves=6,
)


def stored(kept: Record) -> Record:
    """Return a record as the next reader finds it, after an agent has kept it."""
    outputs = parse_outputs(record.encode(kept, SECRETS))
    assert not containing_secret(outputs, passwords(*SECRETS.values()))
    return record.decode(decode_outputs(encode_outputs(outputs)), SECRETS)


@given(VALUES)
def test_an_xcom_value_arrives_unchanged_or_fails_its_task(value: object) -> None:
    try:
        found = stored(Record({"value": value}))
    except Failure as failure:
        assert "contains the secret" in str(failure)  # noqa: PT017
    else:
        assert json.dumps(found.xcom) == json.dumps({"value": value})


def test_deep_values_are_kept_and_large_ones_refused() -> None:
    deep = json.loads("[" * 50 + "]" * 50)
    assert stored(Record({"deep": deep})).xcom == {"deep": deep}
    with pytest.raises(Failure, match="prime keeps 1048576"):
        stored(Record({"a": "é" * 2**19}))


def test_the_progress_of_a_task_is_kept_whatever_secrets_it_contains() -> None:
    waiting = Record(failures=1, since="2026-03-01", deferral={"trigger_kwargs": {"key": 'se"same'}})
    assert stored(waiting) == waiting


@pytest.mark.parametrize("rule", sorted(VECTORS["table"].keys() - {"all_done_setup_success"}))
def test_the_trigger_rules_are_those_of_airflow(rule: str) -> None:
    ended = {states: result for states, result in VECTORS["table"][rule].items() if "-" not in states}
    assert {states: rules.by_rule(rule, map(VECTORS["legend"].get, states)) or "run" for states in ended} == ended


@given(st.text(min_size=1, max_size=250))
def test_every_id_gives_a_valid_name(text: str) -> None:
    assert JOB_NAME.fullmatch(job_name(text))
    assert INSTANCE_NAME.fullmatch(step_name(text) + EXPAND)


def test_a_task_of_a_dag_gets_the_same_package_prime_as_a_function() -> None:
    of_dags, of_functions = (shipped()[name].programs for name in ("airflow", "python"))
    for_jobs_only = {"_typed", "_file_events", "_file_listing", "_seen_files"}  # params and triggers
    for_jobs_only |= {"_file_patterns", "_file_stalls", "_file_warnings", "_file_writes", "_host_keys"}
    for_jobs_only |= {"_inotify", "_open_files", "_replaced_files", "_same_files"}
    assert {Path(path).stem for path in {*of_functions} - {*of_dags} if path.startswith("lib/")} == for_jobs_only


def test_a_query_without_an_answer_fails_its_task_even_without_mounts() -> None:
    responder = Responder(MagicMock(dag={"mounts": {}}))
    with pytest.raises(Failure):
        responder.respond({"type": "Refuse", "why": "no DAG"})
    assert responder.refusal == "no DAG"
