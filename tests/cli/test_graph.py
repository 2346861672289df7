"""How the graph of jobs is drawn."""

from __future__ import annotations

import re
import textwrap

from agent.cli.terminal.graph import ascii_tree, dot, folded, mermaid
from agent.service.jobs.graph import GraphAnswer
from tests.cli.views import view

NODES = [
    {"id": "http ready of p/a", "kind": "http", "applied": True},
    {"id": "p/a", "kind": "job", "applied": True},
    {"id": "p/b", "kind": "job", "applied": True},
    {"id": "p/c", "kind": "job", "applied": True},
    {"id": "q/x", "kind": "job", "applied": False},
    {"id": "q/d", "kind": "job", "applied": True},
    {"id": "q/e", "kind": "job", "applied": True},
]
EDGES = [
    ("p/a", "http ready of p/a"),
    ("p/b", "p/a"),
    ("p/c", "p/a"),
    ("q/d", "p/b"),
    ("q/d", "p/c"),
    ("q/d", "q/x"),
    ("q/e", "q/d"),
]
GRAPH = view(GraphAnswer, {"nodes": NODES, "edges": [{"job": job, "on": on} for job, on in EDGES], "truncated": False})


def test_a_tree_names_what_was_drawn_already() -> None:
    assert ascii_tree(GRAPH) == textwrap.dedent("""\
        http ready of p/a
        `- p/a
           |- p/b
           |  `- q/d
           |     `- q/e
           `- p/c
              `- q/d ^
        q/x (not applied)
        `- q/d ^""")


def test_inferred_dependencies_are_drawn_apart_and_may_be_circular_if_no_run_waits_for_them() -> None:
    nodes = [{"id": name, "kind": "job", "applied": True} for name in "abc"]
    inferred = {"job": "b", "on": "a", "inferred": True, "awaited": True}
    unawaited = {"job": "a", "on": "b", "inferred": True, "awaited": False}
    graph = view(GraphAnswer, {"nodes": nodes, "edges": [inferred, unawaited, {"job": "c", "on": "b"}]})
    assert ascii_tree(graph) == "a\n`~ b\n   |. a ^\n   `- c"
    assert mermaid(graph).splitlines()[-3:] == ["  n0 -.-> n1", "  n1 -. not awaited .-> n0", "  n1 --> n2"]
    assert dot(graph).splitlines()[-4:-1] == ["  n0 -> n1 [style=dashed]", "  n1 -> n0 [style=dotted]", "  n1 -> n2"]


def test_a_chain_longer_than_any_stack_is_drawn() -> None:
    nodes = [{"id": f"p/j{number}", "kind": "job", "applied": True} for number in range(3000)]
    edges = [{"job": f"p/j{number + 1}", "on": f"p/j{number}"} for number in range(2999)]
    assert ascii_tree(view(GraphAnswer, {"nodes": nodes, "edges": edges})).count("\n") == 2999


def test_mermaid_and_dot_have_each_node_and_edge() -> None:
    drawn = mermaid(GRAPH).splitlines()
    assert drawn[0] == "graph LR"
    assert '  n0(["http ready of p/a"])' in drawn
    assert '  n4["q/x (not applied)"]:::missing' in drawn
    assert "  n0 --> n1" in drawn
    assert drawn[-1] == "  classDef missing stroke-dasharray: 5 5"
    lines = dot(GRAPH).splitlines()
    assert '  n4 [label="q/x (not applied)", shape=box, style=dashed]' in lines
    assert '  n0 [label="http ready of p/a", shape=ellipse]' in lines
    assert "  n4 -> n5" in lines
    assert lines[-1] == "}"


def test_what_a_name_has_in_it_draws_nothing() -> None:
    node = {"id": 'http a"b\\\n\x1b<i>#quot;`&\u202e of p/a', "kind": "http", "applied": True}
    graph = view(GraphAnswer, {"nodes": [node], "edges": []})
    assert ascii_tree(graph) == r'http a"b\\n\u001b<i>#quot;`&\u202e of p/a'
    line = mermaid(graph).splitlines()[1]
    found = re.fullmatch(r'  n0\(\["(.*)"\]\)', line)
    assert found is not None
    assert not set('"<>`&\\') & set(found[1])  # nothing that Mermaid reads as HTML, Markdown or the end of the label
    assert re.sub(r"#(\d+);", lambda code: chr(int(code[1])), found[1]) == ascii_tree(graph)  # as Mermaid shows it
    assert '\\"b\\\\\\\\n' in dot(graph)


def test_a_folded_group_has_each_dependency_of_its_jobs_once() -> None:
    assert ascii_tree(folded(GRAPH, "p", ["b", "*"])) == textwrap.dedent("""\
        http ready of p/a
        `- p/* (2 jobs)
           |- p/b (1 job)
           |  `- q/d
           |     `- q/e
           `- q/d ^
        q/x (not applied)
        `- q/d ^""")
    assert len(folded(GRAPH, "p", ["*"])["edges"]) == 4


def test_a_circle_through_a_folded_group_is_drawn() -> None:
    nodes = [{"id": name, "kind": "job", "applied": True} for name in ("p/a1", "p/a2", "p/b")]
    graph = view(GraphAnswer, {"nodes": nodes, "edges": [{"job": "p/b", "on": "p/a1"}, {"job": "p/a2", "on": "p/b"}]})
    assert ascii_tree(folded(graph, "p", ["a*"])) == "p/a* (2 jobs)\n`- p/b\n   `- p/a* (2 jobs) ^"
