"""Warnings about SQL with which one member of a family would read or replace the rows of the others.

The queries are rendered for a key that nobody uses, and each statement is then searched for that key.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.sql_warnings import SqlInstance
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.files.asset_parsers import QUERY_CHARACTERS_MAX, AssetParser, sources_of
from agent.jobspec.instances import tasks_of
from agent.jobspec.render.compile import STEPS_MAX, Siblings, render_instance, spec_file
from agent.jobspec.template import Budget
from agent.jobspec.template_lookups import Masked

_KEY: Final = "primepartitionkey"
_WARNINGS_MAX: Final = 10
_STRING: Final = re.compile(r"'[^']*'")
_STRING_OR_COMMENT: Final = re.compile(r"('[^']*')|--[^\n]*|/\*.*?(?:\*/|\Z)", re.DOTALL)
_STATEMENT: Final = re.compile(r"(?=\S)(?:'[^']*'|[^;])++")
_KEY_AS_VALUE: Final = re.compile(rf"(?:[=<>(,]|\bselect|\blike)\s*{_KEY}(?![\w.])|\s{_KEY}\s*=", re.IGNORECASE)
_TABLE: Final = r"\s+(?:if\s+(?:not\s+)?exists\s+)?([^\s(]+)"
_REPLACES: Final = re.compile(
    rf"(?:delete\s+from|update|truncate(?:\s+table)?|(?:drop|create\s+or\s+replace)\s+table){_TABLE}", re.IGNORECASE
)
_TEMPORARY: Final = re.compile(rf"\btemp(?:orary)?\s+table{_TABLE}", re.IGNORECASE)
_FILTER: Final = "add a filter such as `customer = {{ sqlQuote .partition }}`"


@dataclass(frozen=True, slots=True)
class _Statement:
    """A rendered statement without its comments, and what is needed to find the tables that it reads."""

    text: str
    place: Problem
    parsers: tuple[AssetParser, ...]
    config: Mapping[str, str]


def partition_sql_warnings(
    family: Bundle, assets: Mapping[str, bytes], at: datetime, shared: Collection[str]
) -> list[Problem]:
    """Return the warnings about a family's queries and checks. Raises SpecError.

    `shared` has the full names of the tables that partitioned jobs write, in lowercase.
    """
    statements = list(_statements(family, assets, at))
    temporary = {name.lower() for statement in statements for name in _TEMPORARY.findall(statement.text)}
    warnings = (replace(one.place, message=text) for one in statements if (text := _message(one, shared, temporary)))
    return list(dict.fromkeys(warnings))[:_WARNINGS_MAX]


def _message(statement: _Statement, shared: Collection[str], temporary: Collection[str]) -> str | None:
    if _KEY_AS_VALUE.search(_STRING.sub("''", statement.text)):
        return "the partition key is not quoted, so SQL may read it as a column name; write {{ sqlQuote .partition }}"
    if _KEY in statement.text.lower():
        return None
    if (replaced := _REPLACES.match(statement.text)) and replaced[1].lower() not in temporary:
        return f"each key's run would change the other keys' rows in {replaced[1]}; {_FILTER}"
    for table in sources_of(statement.parsers, {}, {**statement.config, "FILE": "", "QUERY": statement.text}).names:
        if table.lower() in shared:
            return f"each key's run would read the other keys' rows in {table.rpartition('/')[2]}; {_FILTER}"
    return None


def _statements(family: Bundle, assets: Mapping[str, bytes], at: datetime) -> Iterator[_Statement]:
    member = replace(family, job=replace(family.job, partition=_KEY))
    budget = Budget(STEPS_MAX)
    siblings = Siblings()
    for name, task in tasks_of(member.job).items():
        plugin = member.plugins[task.name]
        if plugin.origin != "sql":
            continue
        compiled = render_instance(
            member,
            name,
            scheduled_at=at,
            started_at=at,
            secrets=Masked(),
            assets=assets,
            budget=budget,
            siblings=siblings,
        ).compiled
        config = compiled.environment | compiled.secrets
        sql = SqlInstance.of(member.job, replace(task, config=config))
        queries = [(spec_file(family.job), f"{sql.key}.config.QUERY", sql.query)]
        queries += [
            (path, "", data.decode(errors="replace")) for path, data in compiled.files.items() if sql.runs(path)
        ]
        for file, key, query in queries:
            for line, text in _split(query):
                yield _Statement(text, Problem(file, line, 1, key, "", Severity.WARNING), plugin.asset_parsers, config)


def _split(query: str) -> Iterator[tuple[int, str]]:
    """Yield each statement with its line number."""
    text = _STRING_OR_COMMENT.sub(
        lambda found: found[1] or " " + "\n" * found[0].count("\n"), query[:QUERY_CHARACTERS_MAX]
    )
    line = 1
    position = 0
    for statement in _STATEMENT.finditer(text):
        line += text.count("\n", position, statement.start())
        position = statement.start()
        yield line, statement[0]
