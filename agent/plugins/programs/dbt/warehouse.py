"""What the second runner asks the warehouse, through `dbt run-operation --sql`: tables, columns and row counts."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from prime._dbt_contract import COLUMNS_MAX

from .command_line import Dbt, Ending
from .node_graph import NodeGraph
from .report import TableStats
from .results import Result

_MARK: Final = "prime-fact "
_ARGUMENT_BYTES_MAX: Final = 100_000  # Linux starts no program with an argument beyond 128 KiB
_QUESTION: Final = """
{%- if execute -%}
  {%- do print("MARK" ~ tojson({"id": "", "path": target.get("path")})) -%}
  {%- for id, database, schema, name, wanted in TABLES -%}
    {%- set relation = adapter.get_relation(database or none, schema, name) -%}
    {%- set columns = [] -%}
    {%- for column in (adapter.get_columns_in_relation(relation) if relation and wanted != "type" else []) -%}
      {%- do columns.append({"name": column.name, "type": column.dtype}) -%}
    {%- endfor -%}
    {%- set counted = run_query("select count(*) from " ~ relation) if relation and wanted == "rows" else none -%}
    {%- set rows = counted.columns[0].values()[0] | int if counted is not none else none -%}
    {%- set type = relation.type ~ "" if relation else "" -%}
    {%- do print("MARK" ~ tojson({"id": id, "type": type, "columns": columns, "rows": rows})) -%}
  {%- endfor -%}
{%- endif -%}
select 1
""".replace("MARK", _MARK)


class Before(NamedTuple):
    """The warehouse before a build.

    Attributes:
        types: by id, the type of each model's relation, such as `table`; "" = there is none.
        databases: the path of the database if it is DuckDB.
    """

    types: Mapping[str, str]
    databases: Sequence[str]


class Warehouse:
    """The target of a project. options: the arguments of ARGS that choose the project and its target."""

    def __init__(self, dbt: Dbt, graph: NodeGraph, options: Sequence[str]) -> None:
        self._dbt = dbt
        self._graph = graph
        self._options = options

    def before(self, models: Sequence[str]) -> Before:
        """Look up some models. Raises Failure, KeyboardInterrupt."""
        is_duckdb = self._graph.adapter == "duckdb"
        facts: dict[str, Any] = {}
        if models or is_duckdb:
            for ending in self._ask(dict.fromkeys(models, "type")):
                self._dbt.check(ending, "dbt's warehouse query")
                facts |= _facts_in(ending)
        databases = [facts.get("", {}).get("path") or ":memory:"] if is_duckdb else []
        return Before({model: facts[model]["type"] for model in models if model in facts}, databases)

    def read_stats(self, built: Sequence[Result], stats: TableStats) -> None:
        """Add the columns and the row counts of some models, or why they are missing."""
        counts = {one.node: stats.counts_for(self._graph.kind(one.node), has_rows=bool(one.rows)) for one in built}
        facts: dict[str, Any] = {}
        error = ""
        for ending in self._ask({node: "columns" if place is None else "rows" for node, place in counts.items()}):
            facts |= _facts_in(ending)
            error = error or ending.events.error
            if self._dbt.is_stopped:
                break
        for node, place in counts.items():
            if node not in facts:
                stats.errors[node] = " ".join(error.split()) or "dbt did not answer"
            elif not facts[node]["type"]:
                stats.errors[node] = "its table does not exist"
            else:
                stats.columns[node] = facts[node]["columns"][: COLUMNS_MAX + 1]
                if place is not None:
                    place[node] = facts[node]["rows"]

    def _ask(self, wanted: Mapping[str, str]) -> Iterator[Ending]:
        """Run the question, in several parts for many models. wanted: by id, `type`, `columns` or `rows`."""
        parts: list[list[str]] = [[]]
        size = 0
        for node_id, what in wanted.items():
            node = self._graph.nodes[node_id]
            table = [node_id, node.get("database") or "", node["schema"], node["alias"], what]
            text = json.dumps(table, ensure_ascii=False)
            if (size := size + len(text.encode()) + 1) > _ARGUMENT_BYTES_MAX:
                parts.append([])
                size = len(text.encode())
            parts[-1].append(text)
        for part in parts:
            question = _QUESTION.replace("TABLES", f"[{','.join(part)}]")
            yield self._dbt.ask(["run-operation", "--sql", question, *self._options])


def _facts_in(ending: Ending) -> dict[str, Any]:
    facts = (json.loads(line.removeprefix(_MARK)) for line in ending.events.printed if line.startswith(_MARK))
    return {fact["id"]: fact for fact in facts}
