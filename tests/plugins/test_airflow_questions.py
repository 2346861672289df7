"""The question of a DAG's task, from Airflow's message to the worker, and the decision on its way back."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from agent.plugins.programs.airflow import human_input, record
from agent.plugins.programs.reporting import Failure
from agent.project.airflow.facts import Dag, Task
from agent.project.airflow.findings import refusals
from agent.runtable import levels
from agent.worker.questions import split_question
from prime._contract import DAG_ROLE, OUTPUTS_FILE
from prime._dag_contract import ASKS, DECISION_FILE, QUESTION_KEY
from tests.api.harness import in_loop, prime

ANN = {"id": "7", "name": "ann"}
REQUEST = {"subject": "Go?", "options": ["a", "b"], "defaults": ["b"], "params": {"n": 1}, "assigned_users": [ANN]}
REQUEST |= {"body": None, "multiple": False}
ANSWER = {"options": ["a"], "params": {"n": 2}, "by": "corp:ann", "at": "2026-03-02T02:00:00Z"}
SECRETS = {"AIRFLOW_CONN_DB": "postgres://loader:not-a-password@db"}


def test_the_text_of_a_question_is_masked_as_a_log_and_is_no_output() -> None:
    question = human_input.question_of(REQUEST | {"body": f"{SECRETS['AIRFLOW_CONN_DB']} not-a-password"}, SECRETS)
    asked, outputs = split_question(record.encode(record.Record({"a": 1}), SECRETS, question), SECRETS.values())
    assert (asked["text"], asked["by"], json.loads(outputs)) == ("Go?\n\n*** ***", ["ann"], {"a": 1})


@pytest.mark.parametrize("change", [{"params": SECRETS}, {"params": {"n": float("nan")}}, {"body": "ä" * 8192}])
def test_a_question_that_prime_would_have_to_change_fails_its_task(change: dict[str, object]) -> None:
    with pytest.raises(Failure):
        human_input.question_of(REQUEST | change, SECRETS)


@pytest.mark.parametrize(
    ("change", "named"),
    [
        ({"text": "a" * 16385}, "16385"),
        ({"options": []}, "options"),
        ({"options": ["b", "a" * 65536]}, "65536"),
        ({"by": [*map(str, range(101))]}, "101"),
        ({"defaults": ["c"]}, "defaults"),
        ({"params": {"n": 1}}, "params"),
        ({"within_s": "soon"}, "within_s"),
    ],
)
def test_the_worker_checks_a_question_itself(change: dict[str, object], named: str) -> None:
    with pytest.raises(ValueError, match=named):
        split_question(json.dumps({QUESTION_KEY: human_input.question_of(REQUEST, {}) | change}).encode(), ())


@pytest.mark.parametrize(
    ("within_s", "decision", "expected"),
    [
        (5, {"attempt": 3, "answer": ANSWER}, (["a"], {"n": 2}, ANN)),
        (5, {"attempt": 3, "answer": None}, (["b"], {"n": 1}, None)),
        (None, {"attempt": 3, "answer": None}, None),
        (5, {"attempt": 1, "answer": ANSWER}, None),
        (5, {"attempt": 1, "answer": None}, None),
        (5, None, None),
    ],
)
def test_a_task_resumes_only_with_the_decision_or_the_time_out_of_its_own_question(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, within_s: int | None, decision: object, expected: object
) -> None:
    monkeypatch.setenv("JOB_DIR", str(tmp_path))
    monkeypatch.setenv("PRIME_ATTEMPT", "3")
    (tmp_path / "in").mkdir()
    if decision:
        (tmp_path / "in" / DECISION_FILE).write_text(json.dumps(decision))
    question = human_input.question_of(REQUEST, {}) | {"within_s": within_s}
    event = human_input.event_for(human_input.to_remember(question, REQUEST))
    assert (event and (event["chosen_options"], event["params_input"], event["responded_by_user"])) == expected


def test_a_dag_that_asks_is_accepted() -> None:
    task = Task(step="a", classes=("ApprovalOperator", "HITLOperator"))
    dag = Dag(dag_id="a", job="a", file="a.py", tasks={"a": task})
    assert not any(refusals(dag))


@in_loop
async def test_a_task_asks_and_resumes_in_a_mixed_cluster(tmp_path: Path) -> None:
    config = {"IMAGE": "none", DAG_ROLE: "task ask", "MOCK_DURATION_MS": "gate", "MOCK_EXIT_CODE": str(ASKS)}
    steps = {"ask": {"task": "container", "executor": "mock", "config": config}}
    spec = {"path": "job.yaml", "yaml": json.dumps({"version": 3, "name": "form", "owner": "me", "steps": steps})}
    question = human_input.question_of(REQUEST | {"assigned_users": []}, {})
    async with prime(tmp_path) as agent:
        table = agent.replica.table
        table.rows.level = levels.PREVIOUS
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [spec]})
        run_id = (await agent.submit("form"))["id"]
        attempt = await agent.running(run_id, "ask")
        (outputs,) = tmp_path.rglob("out")
        (outputs / OUTPUTS_FILE).write_text(json.dumps({QUESTION_KEY: question}))
        agent.engine.release(attempt)
        await agent.until(lambda: table.asking or run_id in table.rows.finished)
        await agent.ok("POST", f"/api/v1/runs/{run_id}/instances/ask/decision", {"attempt": 1, "options": ["a"]})
        await agent.running(run_id, "ask")
        (decision,) = tmp_path.rglob(DECISION_FILE)
        assert json.loads(decision.read_text())["answer"]["options"] == ["a"]
        assert table.rows.level == levels.PREVIOUS
