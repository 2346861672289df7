"""Errors about SQL with which one member of a family would read or change the rows of the others."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import Final

from agent.jobspec.bundle import Bundle, Planned, spec_of
from agent.jobspec.checks.rendered_code import (
    END,
    KEY,
    OTHER_KEY,
    START,
    Code,
    Rendering,
    statement_place,
    statements_of,
    working_instances,
)
from agent.jobspec.errors import Problem, Severity, errors_first
from agent.jobspec.files.asset_parsers import sources_of
from agent.jobspec.render.compile import raw_config
from agent.jobspec.statements.ignore_comments import PARTITIONS, or_ignore
from agent.jobspec.statements.model import Action, Change, Limit, Mark, Statement, Task
from agent.jobspec.template.reads import paths_read
from agent.jobspec.template_lookups import MASK

_PROBLEMS_MAX: Final = 10
_CALLS: Final = ("CALL", "EXEC", "EXECUTE")
_CONDITION: Final = "`customer = {{ sqlQuote .partition }}`"
_FILTER: Final = f"add a filter such as {_CONDITION}"
_DELETE_AND_INSERT: Final = (
    f"create the table once, then use DELETE and INSERT, both with a filter such as {_CONDITION}"
)
_NO_BYPASS: Final = ", where no OR, UNION or outer join bypasses it"
_OWN_TABLE: Final = "or put the key in the name"
_UNPARSED: Final = ("prime cannot parse this statement, so it may touch other keys' rows", "set DIALECT in the config")

_Finding = tuple[str, str]  # a message and its advice


def shared_read_problems(family: Bundle, assets: Mapping[str, bytes], shared: Collection[str]) -> list[Problem]:
    """Return those of `partition_sql_problems` that only the tables of other families reveal."""
    found = partition_sql_problems(family, assets, shared)
    own = partition_sql_problems(family, assets) if found else ()
    return [problem for problem in found if problem not in own]


def partition_sql_problems(family: Bundle, assets: Mapping[str, bytes], shared: Collection[str] = ()) -> list[Problem]:
    """Return the errors in a family's queries and checks, and warnings for SQL that cannot be parsed.

    `shared` has the full names of the tables that partitioned jobs write, in lowercase. Raises SpecError, PluginError.
    """
    base = Rendering(family, assets, key=KEY)
    other = Rendering(family, assets, key=OTHER_KEY)
    problems = []
    for instance in working_instances(family):
        if family.plugins[instance.plugin].origin != "sql":
            continue
        code = base.code(instance)
        statements = statements_of(code, {Mark.KEY: other.code(instance)}, Task(key=KEY))
        written = {change.target for _query, one in statements for change in one.changes}
        judge = _Judge(written | _shared_reads(family, instance, code, shared), _uses_dates(code))
        is_isolated = has_own_database(family, instance, code)
        for query, statement in statements:
            findings = _of_spelling(statement) if is_isolated else judge.findings(statement)
            if PARTITIONS not in statement.ignored and (finding := next(findings, None)):
                place = statement_place(family, instance, query, statement.line)
                severity = Severity.WARNING if finding == _UNPARSED else Severity.ERROR
                hint = or_ignore(finding[1], PARTITIONS)
                problems.append(replace(place, message=finding[0], hint=hint, severity=severity))
    return errors_first(dict.fromkeys(problems))[:_PROBLEMS_MAX]


def has_own_database(family: Bundle, instance: Planned, code: Code) -> bool:
    """Return whether each key has its own URL, apart from the user name and password."""
    url = code.config.get("URL", "").strip()
    template = raw_config(family, spec_of(family.job, instance.name)).get("URL", "")
    is_own_secret = url == MASK and any(path[0] == "partition_secret" for path in paths_read(template))
    return is_own_secret or KEY in url.rpartition("@")[2].lower()


def _shared_reads(family: Bundle, instance: Planned, code: Code, shared: Collection[str]) -> set[str]:
    """Return the shared tables that an instance reads, by the names that its queries use."""
    parsers = family.plugins[instance.plugin].asset_parsers
    configs = ({**code.variables, "FILE": "", "QUERY": text} for text, _dialect in code.queries.values())
    names = {name.lower() for config in configs for name in sources_of(parsers, {}, config).names}
    return {name.rpartition("/")[2] for name in names.intersection(shared)}


def _uses_dates(code: Code) -> bool:
    return any(str(year) in text for year in {START.year, END.year} for text, _dialect in code.queries.values())


def _of_spelling(statement: Statement) -> Iterator[_Finding]:
    if statement.has_bare_key:
        yield (
            "the partition key is not quoted, so SQL may read it as a column name",
            "write `{{ sqlQuote .partition }}`",
        )


class _Judge:
    """Judges the statements of one instance. `shared` has the tables that are known to hold several keys' rows."""

    def __init__(self, shared: Collection[str], uses_dates: bool) -> None:  # noqa: FBT001
        self._shared = shared
        self._replacement = f"{_DELETE_AND_INSERT} and the same date range" if uses_dates else _DELETE_AND_INSERT

    def findings(self, statement: Statement) -> Iterator[_Finding]:
        """Yield what is wrong with a statement, the worst first."""
        yield from _of_spelling(statement)
        has_key = Mark.KEY in statement.marks
        if not statement.is_parsed:
            if statement.verb in _CALLS and not has_key:
                yield "each key's run would make the same call", "pass `{{ sqlQuote .partition }}` as an argument"
            elif statement.may_touch_rows or (statement.verb == "CREATE" and has_key):
                yield _UNPARSED
        for change in statement.changes:
            yield from () if change.is_own else self._of_target(change)
            yield from _of_source(change, has_key=has_key)
        for table in sorted(statement.unfiltered.intersection(self._shared)):
            yield f"each key's run would read the other keys' rows in {table}", _FILTER

    def _of_target(self, change: Change) -> Iterator[_Finding]:
        target = change.target
        rows = change.rows
        writes_one_key = rows is not None and (Limit.KEY in rows.limits or bool(rows.slice_columns))
        if change.action is Action.REPLACE:
            message = f"each key's run would replace all of {target}, including the other keys' rows"
            yield message, f"{self._replacement}, {_OWN_TABLE}"
        elif change.action is Action.CREATE and writes_one_key:
            message = f"only the first key's run would create and fill {target}"
            yield message, f"{self._replacement}, {_OWN_TABLE}"
        elif change.action in (Action.DELETE, Action.UPDATE) and Limit.KEY not in change.limits:
            yield f"each key's run would change the other keys' rows in {target}", f"{_FILTER} on that table"
        elif change.action is Action.BLIND_UPSERT and writes_one_key:
            message = f"rows are matched without their key, so one key's rows can displace another's in {target}"
            yield message, "add the key's column to the table's unique key and to the columns that are matched"


def _of_source(change: Change, *, has_key: bool) -> Iterator[_Finding]:
    rows = change.rows
    if rows is None or rows.is_constant or Limit.KEY in rows.limits:
        return
    if has_key or change.action is Action.INSERT:  # otherwise all keys write the same rows, and only once
        source = ", ".join(sorted(rows.unfiltered)) or "its source"
        advice = f"{_FILTER} to the query{_NO_BYPASS if has_key else ''}"
        yield f"each key's run would write all rows of {source} to {change.target}", advice
