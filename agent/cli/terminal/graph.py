"""Drawings of the job graph: as a tree of text, for Mermaid, and for Graphviz."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from agent.cli.terminal import job_groups
from agent.cli.terminal.formatting import cell
from agent.jobspec.job_patterns import matches

if TYPE_CHECKING:
    from agent.cli import api

MISSING: Final = " (not applied)"
WRITTEN, TRIGGER, INFERRED, UNAWAITED = "->~."  # the end of a branch: a kind of dependency
ARROWS: Final = {WRITTEN: "-->", TRIGGER: "-- on success -->", INFERRED: "-.->", UNAWAITED: "-. not awaited .->"}
STYLES: Final = {
    WRITTEN: "",
    TRIGGER: ' [label="on success"]',
    INFERRED: " [style=dashed]",
    UNAWAITED: " [style=dotted]",
}
MARKUP: Final = re.compile(r'["#&<>`\\]')  # what Mermaid reads as entities, HTML or Markdown


def folded(graph: api.GraphAnswer, project: str, patterns: Sequence[str]) -> api.GraphAnswer:
    """Return the graph with one node for the jobs of a project that each pattern matches. Raises ValueError.

    The node has the dependencies of all its jobs, but not those between them.
    """
    prefix = f"{project}/"
    groups = dict[str, str]()
    names = [node["id"] for node in graph["nodes"] if node["kind"] == "job" and node["id"].startswith(prefix)]
    for pattern in patterns:
        found = [name for name in names if matches(prefix + pattern, name)]
        if not found:
            raise ValueError(f"no job of this graph matches {pattern}")
        new = [name for name in found if name not in groups]
        groups |= dict.fromkeys(new, f"{prefix}{pattern} ({len(new)} {'job' if len(new) == 1 else 'jobs'})")
    nodes: dict[str, api.NodeView] = {}
    for node in graph["nodes"]:
        group = groups.get(node["id"])
        nodes[group or node["id"]] = {**node, "id": group, "applied": True, "keys": None} if group else node
    edges: dict[tuple[str, str], api.EdgeView] = {}
    for edge in graph["edges"]:
        job, on = (groups.get(name, name) for name in (edge["job"], edge["on"]))
        moved: api.EdgeView = {**edge, "job": job, "on": on}
        if job != on or job == edge["job"]:
            edges[job, on] = min(edges.get((job, on), moved), moved, key=lambda one: list(ARROWS).index(_kind(one)))
    return {**graph, "nodes": list(nodes.values()), "edges": list(edges.values())}


def ascii_tree(graph: api.GraphAnswer) -> str:
    """Return a tree: the jobs that depend on a job are indented below it. A job drawn before is marked with `^`.

    Branches end with `~` for inferred dependencies, and with `.` for those of them that no run waits for.
    `>` stands for `trigger.success`.
    """
    dependents = _below(graph)
    labels = _labels(graph)
    # Dependencies that no run waits for can form circles. So they do not decide where the tree begins.
    dependent = {edge["job"] for edge in graph["edges"] if _kind(edge) != UNAWAITED}
    drawn: set[str] = set()
    lines: list[str] = []
    # A folded group can be part of a circle that no other job leads to, so any node that is left begins a tree.
    open_ = [(node, "", "") for node in sorted(labels, key=dependent.__contains__)[::-1]]
    while open_:
        node, head, indent = open_.pop()
        if not head and node in dependent and node in drawn:
            continue
        again = node in drawn and bool(dependents[node])
        lines.append(f"{head}{labels[node]}{' ^' if again else ''}")
        if again:
            continue
        drawn.add(node)
        last = len(dependents[node]) - 1
        children = [
            (child, f"{indent}{'`' if number == last else '|'}{kind} ", f"{indent}{'   ' if number == last else '|  '}")
            for number, (child, kind) in enumerate(dependents[node])
        ]
        open_ += reversed(children)
    return "\n".join(lines)


def mermaid(graph: api.GraphAnswer) -> str:
    """Return a Mermaid flowchart. Each arrow leads from a job to one that depends on it."""
    names = _names(graph)
    labels = _labels(graph)
    lines = ["graph LR"]
    for node in graph["nodes"]:
        text = MARKUP.sub(lambda match: f"#{ord(match[0])};", labels[node["id"]])
        shape = f'(["{text}"])' if node["kind"] != "job" else f'["{text}"]'
        lines.append(f"  {names[node['id']]}{shape}{'' if node['applied'] else ':::missing'}")
    lines += [f"  {names[edge['on']]} {ARROWS[_kind(edge)]} {names[edge['job']]}" for edge in graph["edges"]]
    if not all(node["applied"] for node in graph["nodes"]):
        lines.append("  classDef missing stroke-dasharray: 5 5")
    return "\n".join(lines)


def dot(graph: api.GraphAnswer) -> str:
    """Return a Graphviz digraph. Each arrow leads from a job to one that depends on it."""
    names = _names(graph)
    labels = _labels(graph)
    lines = ["digraph jobs {", "  rankdir=LR"]
    for node in graph["nodes"]:
        text = labels[node["id"]].replace("\\", "\\\\").replace('"', '\\"')
        shape = "ellipse" if node["kind"] != "job" else "box"
        style = "" if node["applied"] else ", style=dashed"
        lines.append(f'  {names[node["id"]]} [label="{text}", shape={shape}{style}]')
    lines += [f"  {names[edge['on']]} -> {names[edge['job']]}{STYLES[_kind(edge)]}" for edge in graph["edges"]]
    return "\n".join([*lines, "}"])


def _kind(edge: api.EdgeView) -> str:
    """Return the kind of a dependency."""
    if edge["trigger"]:
        return TRIGGER
    if not edge["awaited"]:
        return UNAWAITED
    return INFERRED if edge["inferred"] else WRITTEN


def _below(graph: api.GraphAnswer) -> dict[str, list[tuple[str, str]]]:
    """Return the jobs that depend on each node, with the kinds of these dependencies."""
    dependents: dict[str, list[tuple[str, str]]] = {node["id"]: [] for node in graph["nodes"]}
    for edge in graph["edges"]:
        dependents[edge["on"]].append((edge["job"], _kind(edge)))
    return dependents


def _names(graph: api.GraphAnswer) -> dict[str, str]:
    return {node["id"]: f"n{number}" for number, node in enumerate(graph["nodes"])}


def _labels(graph: api.GraphAnswer) -> dict[str, str]:
    return {node["id"]: cell(node["id"]) + _remark(node) for node in graph["nodes"]}


def _remark(node: api.NodeView) -> str:
    if keys := node["keys"]:
        return f"  {job_groups.health(keys)}" + (f", check {job_groups.attention(keys)}" if keys["attention"] else "")
    return "" if node["applied"] else MISSING
