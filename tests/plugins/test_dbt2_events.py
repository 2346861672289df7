"""How the second runner reads dbt's log and artifacts. The events and entries have the shape of dbt 2.0.0rc196's."""

from __future__ import annotations

import json
import shlex
from pathlib import Path
from typing import Any

import pytest

from agent.plugins.programs.dbt.arguments import runs_nodes, with_separate_options, without_selection
from agent.plugins.programs.dbt.command_line import read_artifact
from agent.plugins.programs.dbt.events import Events
from agent.plugins.programs.dbt.node_graph import NodeGraph
from agent.plugins.programs.reporting import Failure

A, B, HOOK = "model.p.a", "model.p.b", "operation.p.p-on-run-end-0"


def event(name: str, node: str = "", *, level: str = "debug", text: str = "", status: str = "") -> dict[str, Any]:
    data = {"node_info": {"unique_id": node, "node_status": status}, "run_result": {"status": status}}
    return {"info": {"name": name, "level": level, "msg": text}, "data": data}


def ran(node: str, status: str) -> list[dict[str, Any]]:
    return [event("NodeStart", node), event("NodeFinished", node, status=status)]


def entry(node: str, status: str, message: str = "") -> dict[str, Any]:
    return {"unique_id": node, "status": status, "message": message, "adapter_response": {"rows_affected": 0}}


def log_of(*lines: dict[str, Any]) -> Events:
    events = Events()
    for line in lines:
        events.add(line)
    return events


ALL_BLAMED = [entry(A, "error", "Compilation Error"), entry(B, "error", "Compilation Error")]


@pytest.mark.parametrize(
    ("lines", "entries", "expected"),
    [
        pytest.param(ran(A, "success"), [entry(A, "success")], {A: "success", B: "skipped"}, id="no result"),
        pytest.param(ran(A, "error"), [], {A: "error", B: "skipped"}, id="a failed microbatch"),
        pytest.param([*ran(A, "success"), *ran(B, "error")], ALL_BLAMED, {A: "success", B: "error"}, id="a stop"),
        pytest.param(ran(A, "success"), ALL_BLAMED, {A: "success", B: "skipped"}, id="a stop before a node"),
        pytest.param(ran(A, "success"), [], {A: "success", B: "skipped"}, id="a crash"),
        pytest.param([event("NodeStart", A), *ran(A, "success")], [], {A: "skipped", B: "skipped"}, id="one batch"),
        pytest.param(
            [*ran(A, "success"), *ran(B, "success"), *ran("model.p.inlined", "no-op")],
            [entry("model.p.inlined", "skipped")],
            {A: "success", B: "success"},
            id="an ephemeral model",
        ),
        pytest.param(
            [*ran(A, "success"), *ran(B, "success"), event("LogHookEndLine", HOOK, level="info", status="error")],
            ALL_BLAMED,
            {A: "success", B: "success", HOOK: "error"},
            id="a failed hook",
        ),
    ],
)
def test_p13_the_log_decides_how_a_node_has_ended(
    lines: list[dict[str, Any]], entries: list[dict[str, Any]], expected: dict[str, str]
) -> None:
    assert {one.node: one.status for one in log_of(*lines).results(entries, {A, B})} == expected


def test_an_error_comes_from_the_log_and_zero_rows_are_unknown() -> None:
    error = event("Generic", B, level="error", text="[error] [DbDriverFailed (dbt1308)]: no such column: misspelt")
    a, b = log_of(*ran(A, "success"), error, *ran(B, "error")).results([entry(A, "success")], {A, B})
    assert (a.rows, b.message) == (None, "no such column: misspelt")


def test_a_test_whose_query_fails_is_an_error_and_has_found_no_rows() -> None:
    test = "test.p.known"
    text = f"[error]: Error materializing test {test} (known.sql)\n  no such table: nope. Treating as failing test."
    log = log_of(event("Generic", test, level="error", text=text), *ran(test, "fail"))
    (result,) = log.results([entry(test, "fail", "Error") | {"failures": 1}], {test})
    assert (result.status, result.message, result.failures) == ("error", "no such table: nope", None)


def test_batches_come_from_the_artifact_or_the_log_and_are_never_assumed() -> None:
    text = f"Executing microbatch model {A} with 1 batches (start=1970-01-02 00:00:00 UTC, end=1970-01-03 00:00:00 UTC)"
    events = log_of(event("Generic", A, text=text))
    written = {"unique_id": A, "batch_results": {"successful": [["1970-01-01T00:00:00Z", "1970-01-02T00:00:00Z"]]}}
    assert (events.batches(A, []), events.batches(B, [])) == ([[86_400_000, 172_800_000]], [])
    assert events.batches(A, [written]) == [[0, 86_400_000]]


def test_an_artifact_of_another_invocation_is_ignored_and_an_unknown_schema_is_an_error(tmp_path: Path) -> None:
    path = tmp_path / "run_results.json"
    schema = "https://schemas.getdbt.com/dbt/run-results/v7.json"
    path.write_text(json.dumps({"metadata": {"dbt_schema_version": schema, "invocation_id": "1"}}))
    assert read_artifact(path, "2") is None
    with pytest.raises(Failure, match="run-results/v7"):
        read_artifact(path, "1")


@pytest.mark.parametrize(
    ("arguments", "is_of_nodes", "rest"),
    [
        ("-t test build -s a b --exclude=c d --threads 2", True, "-t test build --threads 2"),
        ("--indirect-selection empty run --selector daily -f", True, "run -f"),
        ("build -fs+a -tprod -m=b -q", True, "build -f -t prod -q"),
        ("run-operation seed", False, "run-operation seed"),
        ("--target test compile", False, "--target test compile"),
    ],
)
def test_the_command_and_the_selection_are_found_among_the_arguments(
    arguments: str, is_of_nodes: bool, rest: str
) -> None:
    words = with_separate_options(shlex.split(arguments))
    assert (runs_nodes(words), without_selection(words)) == (is_of_nodes, shlex.split(rest))


def graph(adapter: str = "duckdb") -> NodeGraph:
    parents = {A: [], B: [A], "test.p.of_a": [A], "test.p.of_both": [A, B]}
    nodes = {
        node: {
            "fqn": ["p", "old rows", node[-1]],
            "package_name": "p",
            "original_file_path": f"models/old rows/{node[-1]}.sql",
            "config": {"materialized": "view" if node in (A, B) else "test"},
        }
        for node in parents
    }
    children = {node: [child for child in parents if node in parents[child]] for node in parents}
    maps = {"parent_map": parents, "child_map": children}
    return NodeGraph({"metadata": {"adapter_type": adapter}, "nodes": nodes, "macros": {}, **maps})


@pytest.mark.parametrize(
    ("config", "appends"),
    [
        ({}, True),
        ({"unique_key": "id", "incremental_strategy": "append"}, True),
        ({"unique_key": "id"}, False),
        ({"incremental_strategy": "microbatch"}, False),
        ({"materialized": "table"}, False),
        ({"post-hook": []}, False),
    ],
)
def test_only_a_model_that_appends_can_be_doubled_by_a_failed_hook(config: dict, appends: bool) -> None:
    models = graph()
    models.nodes[A]["config"] = {"materialized": "incremental", "post-hook": [{"sql": "grant"}], **config}
    assert models.appends_before_hook(A) is appends


def test_a_model_is_selected_with_its_file_and_a_test_without() -> None:
    assert graph().selector(A) == "fqn:p.old?rows.a,package:p,resource_type:model,file:a.sql"
    assert graph().selector("test.p.of_a") == "fqn:p.old?rows.a,package:p,resource_type:test"


@pytest.mark.parametrize(
    ("adapter", "choice", "indirect", "expected"),
    [
        ("duckdb", A, "eager", "a of_a of_both"),
        ("duckdb", A, "cautious", "a of_a"),
        ("duckdb", B, "cautious", "b"),
        ("duckdb", B, "buildable", "b of_both"),
        ("duckdb", f"+{B}", "empty", "a b"),
        ("postgres", A, "empty", "a b"),
    ],
)
def test_a_choice_has_its_tests_and_the_views_that_are_dropped_with_it(
    adapter: str, choice: str, indirect: str, expected: str
) -> None:
    assert {node.split(".")[2] for node in graph(adapter).chosen([choice], indirect)} == set(expected.split())
