"""The advisory for DAGs that read `dag_run.run_type` in a project without `airflow.exact_context`."""

from __future__ import annotations

import ast
from collections.abc import Collection, Iterable, Iterator
from typing import Final

from agent.jobspec.errors import Problem, Severity
from agent.project.airflow.facts import Dag
from agent.util.python_parser import parse_python
from agent.util.text import listed
from prime._dag_contract import template_reads_run_type

_FIELD: Final = "run_type"
_NAMES_OF_RUNS: Final = frozenset({"dag_run", "dagrun", "DagRun", "get_dagrun", "get_dag_run", "get_previous_dagrun"})
_TEXT: Final = "reads dag_run.run_type, which is `scheduled` in a backfill and `manual` after TriggerDagRunOperator"
_HINT: Final = "set airflow.exact_context to true in the project file for Airflow's values, or to false to keep these"


def advisories(dags: Iterable[tuple[Dag, str]]) -> Iterator[Problem]:
    """Yield one advisory for each file that reads the field. dags: each with the name of its file."""
    lines: dict[str, int | None] = {}
    for dag, dag_file in dags:
        for file, source in dag.sources.items():
            if file not in lines:
                lines[file] = first_read(source)
                yield from (_advisory(file, line, "", _TEXT) for line in filter(None, [lines[file]]))
        tasks = [task_id for task_id, task in dag.tasks.items() if task.reads_run_type]
        if tasks and not any(map(lines.get, dag.sources)):  # the template is in a file of its own
            yield _advisory(dag_file, dag.line, dag.dag_id, f"{listed(tasks)}: a template {_TEXT}")


def _advisory(file: str, line: int, key: str, text: str) -> Problem:
    return Problem(file, line, 1, key, text, Severity.WARNING, hint=_HINT)


def first_read(source: str) -> int | None:
    """Return the first line on which Python code, or a template in it, reads the type of a DAG run."""
    if _FIELD not in source:
        return None
    try:
        nodes = list(ast.walk(parse_python(source)))
    except (SyntaxError, ValueError, RecursionError):  # it needs a newer Python than this one
        return None
    runs = _NAMES_OF_RUNS.union(*map(_bound_to_run, nodes))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)}
    expressions = (node for node in nodes if isinstance(node, ast.expr) and node not in docstrings)
    return min((node.lineno for node in expressions if _reads_field(node, runs)), default=None)


def _reads_field(node: ast.expr, runs: Collection[str]) -> bool:
    match node:
        case ast.Constant(value=str(text)):
            return template_reads_run_type(text)
        case ast.JoinedStr(values=parts):
            return template_reads_run_type("".join(str(part.value) for part in parts if isinstance(part, ast.Constant)))
        case ast.Compare(left=left, comparators=others):
            names = [_last_name(part) for side in (left, *others) for part in ast.walk(side)]
            return _FIELD in names and "DagRunType" in names
    owner, name = _access(node)
    return name == _FIELD and _last_name(owner) in runs


def _access(node: ast.AST | None) -> tuple[ast.expr | None, object]:
    """Return the object and the name in `x.name`, `x["name"]`, `x.get("name")` or `getattr(x, "name")`."""
    match node:
        case ast.Attribute(value=owner, attr=name, ctx=ast.Load()):
            return owner, name
        case (
            ast.Subscript(value=owner, slice=ast.Constant(value=key), ctx=ast.Load())
            | ast.Call(func=ast.Attribute(value=owner, attr="get"), args=[ast.Constant(value=key), *_])
            | ast.Call(func=ast.Name(id="getattr"), args=[owner, ast.Constant(value=key), *_])
        ):
            return owner, key
    return None, None


def _last_name(node: ast.AST | None) -> object:
    """Return the name with which an expression ends, such as `dag_run` for `context["dag_run"]`."""
    if isinstance(node, ast.Name):
        return node.id
    _owner, name = _access(node)
    return _last_name(node.func) if name is None and isinstance(node, ast.Call) else name


def _bound_to_run(node: ast.AST) -> list[str]:
    """Return the variables to which a statement or parameter binds a DAG run."""
    match node:
        case ast.Assign(targets=targets, value=value) if _last_name(value) in _NAMES_OF_RUNS:
            return [target.id for target in targets if isinstance(target, ast.Name)]
        case (
            ast.AnnAssign(target=ast.Name(id=name), value=value) | ast.NamedExpr(target=ast.Name(id=name), value=value)
        ):
            return [name] if _last_name(value) in _NAMES_OF_RUNS else []
        case ast.arg(arg=name, annotation=ast.expr() as annotation):
            return [name] if "DagRun" in map(_last_name, ast.walk(annotation)) else []
    return []
