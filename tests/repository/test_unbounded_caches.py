"""P12: what an agent caches is bounded. `make memory` finds a leak only after 60,000 runs, so this reads the source."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[2]
SHORT_LIVED = ("agent/cli/", "agent/plugins/programs/", "agent/project/", "agent/schema/", "agent/testing/")

# Each unbounded cache that takes arguments, with why it has only a few.
FEW_ARGUMENTS = {
    "agent/api/all_routes.py: _openapi": "this release's version",
    "agent/api/server/routing.py: _expected": "classes",
    "agent/cluster/remote_history.py: _types": "methods",
    "agent/jobspec/files/job_dump.py: _fields": "classes",
    "agent/jobspec/key_roles.py: field_names": "classes",
    "agent/jobspec/tables/sql_tables.py: name_rules": "SQL dialects",
    "agent/jobspec/tables/sql_tokens.py: _dialect": "SQL dialects",
    "agent/jobspec/tables/sql_tokens.py: _tokenizer_class": "SQL dialects",
    "agent/jobspec/template/literals.py: quoting": "Go's quotes",
    "agent/migrations/released/__init__.py: rules": "feature levels",
    "agent/migrations/released/encoding.py: released_fields": "feature levels",
}


def _is_unbounded(decorator: ast.expr) -> bool:
    if isinstance(decorator, ast.Call) and ast.unparse(decorator.func).endswith("lru_cache"):
        sizes = [*decorator.args, *(one.value for one in decorator.keywords if one.arg == "maxsize")]
        return any(ast.unparse(size) == "None" for size in sizes)
    return ast.unparse(decorator) in ("cache", "functools.cache")


def _unbounded(body: list[ast.stmt]) -> Iterator[str]:
    """Yield the functions with arguments and an unbounded cache. That of a nested function ends with its caller."""
    for node in body:
        if isinstance(node, ast.ClassDef):
            yield from _unbounded(node.body)
        elif (
            isinstance(node, ast.FunctionDef)
            and ast.unparse(node.args)
            and any(map(_is_unbounded, node.decorator_list))
        ):
            yield node.name


def test_p12_a_cache_without_a_limit_has_only_a_few_possible_arguments() -> None:
    found = set()
    for file in (ROOT / "agent").rglob("*.py"):
        name = file.relative_to(ROOT).as_posix()
        if not name.startswith(SHORT_LIVED) and "cache" in (source := file.read_text()):
            found |= {f"{name}: {function}" for function in _unbounded(ast.parse(source).body)}
    assert found == set(FEW_ARGUMENTS)
