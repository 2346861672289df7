"""Renders a job's instances for a made-up key or window, so that checks can see what their code depends on.

An instance is rendered again with another key, start, end or scheduled time. The texts that change depend on that
value, whichever functions and included templates it passes through.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Final, NamedTuple

from agent.jobspec.bundle import Bundle, Place, Planned, plan, spec_of
from agent.jobspec.checks.sql_warnings import SqlInstance
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.files.asset_parsers import RUN_VALUE, queries_of
from agent.jobspec.instances import has_items
from agent.jobspec.render.compile import STEPS_MAX, Siblings, raw_config, render_instance, spec_file, spec_path
from agent.jobspec.render.for_each import items_of
from agent.jobspec.statements.model import Mark, Query, Statement, Task
from agent.jobspec.tables.sql_drivers import driver_dialect
from agent.jobspec.template import Budget
from agent.jobspec.template_lookups import Masked
from agent.jobspec.timing.window import Interval

# These differ in every field, from the year to the minute.
START: Final = datetime(2041, 3, 13, 1, 11, tzinfo=UTC)
OTHER_START: Final = datetime(2040, 11, 26, 14, 22, tzinfo=UTC)
END: Final = datetime(2041, 4, 17, 3, 33, tzinfo=UTC)
OTHER_END: Final = datetime(2042, 1, 28, 16, 44, tzinfo=UTC)
KEY: Final = "primepartitionkey"
OTHER_KEY: Final = "anothersamplename"

_IN_CONFIG: Final = ("QUERY", "COMPARE")
_FALLBACK_DIALECTS: Final = ("postgres", "sqlite", "databricks")  # a secret URL hides the database's own


class Code(NamedTuple):
    """A rendered instance.

    Attributes:
        variables: its environment.
        config: the rendered values of its config keys.
        files: its rendered assets.
        work: the texts that decide what it writes, by config key or path.
        queries: each SQL text and its configured dialect, by config key or path, in the order in which they run.
    """

    is_sql: bool
    variables: Mapping[str, str]
    config: Mapping[str, str]
    files: Mapping[str, str]
    work: Mapping[str, str]
    queries: Mapping[str, tuple[str, str]]


class Rendering:
    """Renders a job's instances for one key and window. Its methods raise SpecError and PluginError."""

    def __init__(
        self,
        bundle: Bundle,
        assets: Mapping[str, bytes],
        *,
        key: str = "",
        start: datetime = START,
        end: datetime = END,
        at: datetime = END,
    ) -> None:
        job = replace(bundle.job, partition=key) if key else bundle.job
        self.bundle = replace(bundle, job=job, interval=Interval(start, end))
        self.at = at
        self._assets = assets
        self._budget = Budget(STEPS_MAX)
        self._siblings = Siblings()

    def items(self, instance: Planned) -> str:
        """Return the values of an instance's `for_each`, one per line."""
        if not has_items(self.bundle.job, instance.name):
            return ""
        items = items_of(self.bundle, instance.name, scheduled_at=self.at, started_at=END, budget=self._budget)
        return "\n".join(items or ())

    def code(self, instance: Planned) -> Code:
        """Render an instance."""
        bundle = self.bundle
        compiled = render_instance(
            bundle,
            instance.name,
            scheduled_at=self.at,
            started_at=END,
            secrets=Masked(),
            assets=self._assets,
            budget=self._budget,
            siblings=self._siblings,
        ).compiled
        spec = spec_of(bundle.job, instance.name)
        plugin = bundle.plugins[spec.name]
        variables = compiled.environment | compiled.secrets
        config = {key: variables.get(key, "") for key in raw_config(bundle, spec)}
        files = {path: data.decode(errors="replace") for path, data in compiled.files.items()}
        if plugin.origin != "sql":
            work = config | files if instance.place is Place.TASK else config
            return Code(False, variables, config, files, work, queries_of(plugin.asset_parsers, compiled.files, config))
        sql = SqlInstance.of(bundle.job, spec, config)
        work = {"QUERY": sql.query or files.get(sql.file, ""), "URL": config.get("URL", "")}
        texts = {"QUERY": sql.query, sql.file: files.get(sql.file, ""), "COMPARE": config.get("COMPARE", "")}
        texts |= {path: text for path, text in files.items() if sql.runs(path)}
        dialect = config.get("DIALECT", "").strip().lower() or "duckdb"
        queries = {name: (text, dialect) for name, text in texts.items() if text}
        return Code(True, variables, config, files, work, queries)


def working_instances(bundle: Bundle) -> Iterator[Planned]:
    """Yield the instances of a successful run, without those that only clean up."""
    return (instance for instance in plan(bundle) if instance.place not in (Place.FAIL, Place.TEARDOWN))


def statements_of(code: Code, variants: Mapping[Mark, Code], task: Task) -> list[tuple[str, Statement]]:
    """Analyse an instance's queries, and return each statement after the name of its query."""
    if not code.queries:
        return []
    from agent.jobspec.statements.analysis import analyse  # sqlglot is slow to import

    def text(of: Code, name: str) -> str:
        return RUN_VALUE.sub("run_value", of.queries.get(name, ("", ""))[0])

    queries = []
    for name, (_text, dialect) in code.queries.items():
        dialects = dict.fromkeys(filter(None, (dialect, driver_dialect(code.config), *_FALLBACK_DIALECTS)))
        others = {mark: text(variant, name) for mark, variant in variants.items()}
        queries.append(Query(text(code, name), tuple(dialects), others))
    analysed = analyse(queries, task._replace(table=code.config.get("TABLE", "")))
    return [(name, one) for name, statements in zip(code.queries, analysed, strict=True) for one in statements]


def statement_place(bundle: Bundle, instance: Planned, query: str, line: int) -> Problem:
    """Return a warning without a message that points to a statement, or to the config key that holds it."""
    if query and query not in _IN_CONFIG:
        return Problem(query, line, 1, "", "", Severity.WARNING)
    key = f"{spec_path(bundle.job, spec_of(bundle.job, instance.name))}.config.{query}".rstrip(".")
    return Problem(spec_file(bundle.job), line, 1, key, "", Severity.WARNING)
