"""Checks that a job's templates and SQL work for a window of several ticks.

Each instance is rendered again with another start, end or scheduled time. The texts that change depend on that value,
whichever functions and included templates it passes through.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Final, NamedTuple

from agent.jobspec.bundle import Bundle, Place, Planned, plan, spec_of
from agent.jobspec.checks.sql_warnings import SqlInstance
from agent.jobspec.errors import Severity
from agent.jobspec.files.asset_parsers import queries_of
from agent.jobspec.instances import has_items
from agent.jobspec.render.compile import STEPS_MAX, Siblings, raw_config, render_instance
from agent.jobspec.render.declared_tables import declared_tables
from agent.jobspec.render.for_each import items_of
from agent.jobspec.template import Budget
from agent.jobspec.template_lookups import Masked
from agent.jobspec.timing.window import Interval

# These differ in every field, from the year to the minute.
_START: Final = datetime(2041, 3, 13, 1, 11, tzinfo=UTC)
_OTHER_START: Final = datetime(2040, 11, 26, 14, 22, tzinfo=UTC)
_END: Final = datetime(2041, 4, 17, 3, 33, tzinfo=UTC)
_OTHER_END: Final = datetime(2042, 1, 28, 16, 44, tzinfo=UTC)

_START_VARIABLE: Final = re.compile(r"\b(DSTART|START_DATE)\b")  # a script can also read its environment
_END_VARIABLE: Final = re.compile(r"\b(DEND|END_DATE)\b")
_GROUP: Final = (
    "filter with `day >= '{{ .START_DATE }}' AND day < '{{ .END_DATE }}'`, and select or group by the row's own date"
)


class _Texts(NamedTuple):
    """A rendered instance. `work` decides what it writes. `queries` has each SQL text and its dialect, by file."""

    work: str
    queries: dict[str, tuple[str, str]]
    destination: str


class _Trial:
    """Renders a job's instances for one window."""

    def __init__(self, bundle: Bundle, assets: Mapping[str, bytes], window: Interval, at: datetime = _END) -> None:
        self._bundle = replace(bundle, interval=window)
        self._assets = assets
        self._at = at
        self._budget = Budget(STEPS_MAX)
        self._siblings = Siblings()
        self.tables = declared_tables(self._bundle, at).tables

    def texts(self, instance: Planned) -> _Texts:
        bundle = self._bundle
        items = None
        if has_items(bundle.job, instance.name):
            items = items_of(bundle, instance.name, scheduled_at=self._at, started_at=_END, budget=self._budget)
        compiled = render_instance(
            bundle,
            instance.name,
            scheduled_at=self._at,
            started_at=_END,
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
        if plugin.origin == "sql":
            sql = SqlInstance.of(bundle.job, replace(spec, config=config))
            work = [sql.query or files.get(sql.file, ""), config.get("URL", "")]
            texts = {"QUERY": sql.query, "COMPARE": config.get("COMPARE", "")}
            texts |= {path: text for path, text in files.items() if sql.runs(path)}
            dialect = config.get("DIALECT", "").strip().lower() or "duckdb"
            queries = {name: (text, dialect) for name, text in texts.items()}
        else:
            work = [*config.values(), *(files.values() if instance.place is Place.TASK else ())]
            queries = queries_of(plugin.asset_parsers, compiled.files, config)
        return _Texts("\n".join([*work, *(items or ())]), queries, variables["JOB_DESTINATION"])


def template_findings(bundle: Bundle, assets: Mapping[str, bytes]) -> Iterator[tuple[str, Severity]]:
    """Yield the reasons why a batch would write wrong data. Raises SpecError and PluginError."""
    base = _Trial(bundle, assets, Interval(_START, _END))
    other_start = _Trial(bundle, assets, Interval(_OTHER_START, _END))
    other_end = _Trial(bundle, assets, Interval(_START, _OTHER_END))
    other_tick = _Trial(bundle, assets, Interval(_START, _END), _OTHER_END)
    others = (other_start, other_end, other_tick)
    has_dated_table = any(other.tables != base.tables for other in others)
    for instance in plan(bundle):
        if instance.place in (Place.FAIL, Place.TEARDOWN):
            continue
        texts = base.texts(instance)
        by_start, by_end, by_tick = (other.texts(instance) for other in others)
        has_dated_table |= any(other.destination != texts.destination for other in (by_start, by_end, by_tick))
        yield from _sql_findings(texts, by_start)
        yield from _sql_findings(texts, by_end)
        if only := _only_time_used(texts.work, by_start.work, by_end.work, by_tick.work):
            writes = instance.place is Place.TASK or texts.queries  # other hooks may just send a message
            message = f"{instance.name} uses only {only}, so a batch would skip days; use both ends of the window"
            yield message, Severity.ERROR if writes else Severity.WARNING
        elif by_tick.queries != texts.queries:
            message = f"the SQL of {instance.name} uses the scheduled time, which is the same for all days of a batch"
            yield message, Severity.WARNING
    if has_dated_table:
        yield "conflicts with a date in a table name, because a batch would use one table for all days", Severity.ERROR


def _only_time_used(work: str, by_start: str, by_end: str, by_tick: str) -> str:
    """Return which single time a text depends on, or "" if it uses the whole window or no time at all."""
    uses_start = by_start != work or bool(_START_VARIABLE.search(work))
    uses_end = by_end != work or bool(_END_VARIABLE.search(work))
    if uses_start != uses_end:
        return "the start of its window" if uses_start else "the end of its window"
    return "its scheduled time" if by_tick != work and not uses_start else ""


def _sql_findings(texts: _Texts, other: _Texts) -> Iterator[tuple[str, Severity]]:
    for name, (query, dialect) in texts.queries.items():
        other_query, _dialect = other.queries.get(name, ("", ""))
        if query == other_query:
            continue
        from agent.jobspec.checks.window_bounds import misused_bound  # sqlglot is slow to import

        try:
            if misuse := misused_bound(query, other_query, dialect):
                yield f"{name} {misuse}, which is wrong for a batch of days; {_GROUP}", Severity.ERROR
        except ValueError as error:
            yield f"{name} was not checked for batching, because {error}; test it with `with.batch`", Severity.WARNING
