"""The result of a dbt model, from outputs without `results` that a limit has cut at any size."""

from __future__ import annotations

import msgspec
import pytest

from agent.days.tables.model_history import model_result
from agent.days.tables.model_results import Outputs, inferred
from agent.jobspec.tables.dbt_models import Graph, Model
from agent.plugins.programs.dbt.results import Progress, Result, digest, outputs_of

MEANING = {"success": "built", "error": "failed", "skipped": "skipped"}


def results_in(results: list[Result], bytes_max: int, *, resumable: bool = True, passed: int = 0) -> Outputs:
    found = outputs_of(results, Progress(passed=passed), resumable=resumable, host="", bytes_max=bytes_max)
    return msgspec.convert(found, Outputs)


def result_of(node: str, outputs: Outputs) -> str:
    return model_result([*inferred(Graph((Model(node, "main.t", digest(node)),)), outputs)])


@pytest.mark.parametrize("resumable", [True, False])
@pytest.mark.parametrize("errors", [0, 3, 60])
def test_a_result_is_right_or_unknown(errors: int, resumable: bool) -> None:
    statuses = ["error"] * errors + ["skipped"] * errors + ["success"] * 20
    results = [Result(f"model.shop.m{number}", status) for number, status in enumerate(statuses)]
    for bytes_max in (*range(100, 8000, 100), 60_000):
        outputs = results_in(results, bytes_max, resumable=resumable)
        may_be_cut = {"unknown"} if errors and bytes_max < 60_000 else set()
        assert all(result_of(one.node, outputs) in {MEANING[one.status], *may_be_cut} for one in results)


def test_a_retry_has_built_the_models_of_the_attempt_before_and_another_selection_has_not() -> None:
    again = [Result("model.shop.broken", "error")]
    assert result_of("model.shop.good", results_in(again, 4000, passed=1)) == "built"
    assert result_of("model.shop.good", results_in(again, 4000)) == "unknown"
