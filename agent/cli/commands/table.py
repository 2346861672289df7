"""`prime table`: the tables that jobs write and read, and how complete each is."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

import click

from agent.cli.common import (
    USAGE,
    fail,
    folder_here,
    format_option,
    limit_option,
    list_format_option,
    online,
    project_name,
)
from agent.cli.lazy import LazyGroup
from agent.cli.terminal import formatting, job_groups
from agent.util.table_names import short_name

if TYPE_CHECKING:
    from agent.cli import api

    Table = api.TableView | api.TableAnswer

PAGE: Final = 500
NAMES_MAX: Final = 3  # jobs in a cell
BUILDS_MAX: Final = 5
_PROJECT: Final = "Default: from the project file; outside a project folder, all."


@click.group(cls=LazyGroup)
def table() -> None:
    """Tables: which jobs write and read them, and how complete they are."""


@table.command("list")
@click.argument("words", nargs=-1, metavar="[WORD...]")
@click.option("-p", "--project", help=f"Only tables that this project writes or reads. {_PROJECT}")
@click.option("--namespace", help="Only tables that this namespace writes or reads.")
@click.option("--problems", is_flag=True, help="Only tables with missing or stale data.")
@limit_option("-L", default=100)
@list_format_option
@online
def list_tables(
    client: api.Client, words: Sequence[str], project: str | None, namespace: str | None, limit: int, *, problems: bool
) -> None:
    """List tables and how complete they are. Each search word must match the table name or a column."""
    project = _project(project)
    query: api.ListTablesQuery = {
        "project": project,
        "namespace": namespace,
        "search": " ".join(words),
        "only_problems": problems,
    }
    tables: list[api.TableView] = []
    while len(tables) < limit:
        response = client.get(("tables",), **query | {"limit": min(limit - len(tables), PAGE)})
        tables += response["tables"]
        query["cursor"] = response["next_cursor"]
        if not query["cursor"]:
            break
    formatting.output({**response, "tables": tables}, lambda _: _show_list(tables, project))
    if response["next_cursor"]:
        formatting.note("there are more tables; raise --limit, or add a search word")


@table.command()
@click.argument("name")
@click.option("-p", "--project", help=f"The project of a NAME without ://. {_PROJECT}")
@click.option("--lineage", is_flag=True, help="Also show all upstream and downstream tables.")
@click.option("--sql", is_flag=True, help="Only print the newest compiled SQL of its dbt model.")
@click.option("--test", help="With --sql: print the SQL for this failed test (ID or name).", metavar="ID")
@format_option
@online
def show(client: api.Client, name: str, project: str | None, test: str | None, *, lineage: bool, sql: bool) -> None:
    """Show a table's columns, tests, direct upstream and downstream tables, and last 20 ticks."""
    if test is not None and not sql:
        fail("--test requires --sql", USAGE)
    if sql and lineage:
        fail("--sql prints only the SQL; leave out --lineage", USAGE)
    project = _project(project)
    if sql:
        formatting.output(client.get(("table", "sql"), name=name, project=project, test=test), _show_sql)
        return
    found = client.get(("table",), name=name, project=project, lineage=lineage or None)
    formatting.output(found, lambda _: _show_table(found, project))


def _show_sql(found: api.TableSqlView) -> None:
    formatting.exact(found["sql"])
    formatting.note(f"compiled in run {found['run']}{', truncated at 64 KiB' if found['cut'] else ''}")


def _project(name: str | None) -> str | None:
    return project_name(name) if name or folder_here() is not None else None


class _Names:
    """The names of tables and jobs, without the project that the user has chosen, or that all jobs have."""

    def __init__(self, tables: Iterable[Table], project: str | None) -> None:
        projects = {key.partition("/")[0] for one in tables for key in (*one["writers"], *one["readers"])}
        self._project = project or (projects.pop() if len(projects) == 1 else "")

    def table(self, name: str) -> str:
        return short_name(name, self._project)

    def jobs(
        self, keys: Sequence[str], groups: Sequence[api.JobGroup] | None = None, most: int | None = None
    ) -> str | None:
        if groups:
            return job_groups.names_of(groups[:most], len(keys), self._project)
        shown = [key.removeprefix(f"{self._project}/") for key in keys[:most]]
        return ", ".join(shown) + (f" and {len(keys) - len(shown)} more" if len(keys) > len(shown) else "") or None


def _state(one: Table | api.TableLinkView | api.LineageTableView) -> str:
    return "missing" if one["state"] == "open" else one["state"]


def _state_with_gaps(one: Table) -> str:
    """Return the state of a table, and since when it lacks time that no run has covered."""
    day = one["uncovered_day"]
    return f"{_state(one)}, gaps since {day}" if day else _state(one)


def _through(one: Table) -> str | None:
    if data := one["complete_data"]:
        return data["label"].rpartition("..")[2]
    return one["complete_day"] or one["complete_until"] or one["complete_through"]


def _rows(one: Table | api.TableTickView | api.ModelBuildView) -> str | None:
    return None if one["rows"] is None else f"{one['rows']:,}"


def _size(one: Table) -> str | None:
    """Return the size of a dbt model's table. Of other tables, only the rows of the newest tick are known."""
    if not one["kind"]:
        return _rows(one)
    return None if one["total_rows"] is None else f"{one['total_rows']:,}"


def _written(one: Table) -> str | None:
    """Return the rows of a model's last build, unless each build writes all."""
    return None if one["kind"] in (None, "table", "seed") else _rows(one)


def _show_list(tables: Sequence[api.TableView], project: str | None) -> None:
    names = _Names(tables, project)
    more: dict[str, list[str | None]] = {
        "MODEL": [one["result"] for one in tables],
        "KIND": [one["kind"] for one in tables],
        "WRITTEN": [_written(one) for one in tables],
        "OUT OF DATE": [one["outdated"] for one in tables],
        "COLUMNS": [", ".join(one["matched_columns"]) or None for one in tables],
    }
    more = {title: cells for title, cells in more.items() if any(cells)}
    rows = [
        (
            names.table(one["name"]),
            names.jobs(one["writers"], one["grouped_writers"], NAMES_MAX),
            _state_with_gaps(one),
            _through(one),
            _size(one),
            names.jobs(one["readers"], one["grouped_readers"], NAMES_MAX),
            *(cells[place] for cells in more.values()),
        )
        for place, one in enumerate(tables)
    ]
    formatting.table(["TABLE", "WRITER", "STATE", "COMPLETE THROUGH", "ROWS", "READERS", *more], rows)


def _show_table(found: api.TableAnswer, project: str | None) -> None:
    names = _Names([found], project)
    model = found["model"]
    facts = {
        "table": found["name"],
        **({"description": " ".join(text.split())} if (text := found["description"]) else {}),
        "state": _state_with_gaps(found),
        "complete through": _through(found),
        "rows": _size(found),
        "writers": names.jobs(found["writers"], found["grouped_writers"]),
        "readers": names.jobs(found["readers"], found["grouped_readers"]),
        "upstream": _neighbours(found["upstream"], found["above"], names),
        "downstream": _neighbours(found["downstream"], found["below"], names),
    }
    if found["grouped_causes"]:
        facts["held back by"] = names.jobs(found["causes"], found["grouped_causes"])
    if model is not None:
        facts |= {
            "model": f"{model['id']} ({model['result']})",
            "failed tests": ", ".join(model["failed_tests"]) or None,
        }
        more = {"kind": found["kind"], "written": _written(found), "out of date": found["outdated"]}
        if model["old_code"]:
            project_of_job, _slash, job_name = model["job"].partition("/")
            more["old code"] = f"a macro or parent model changed; see `prime job code {job_name} -p {project_of_job}`"
        facts |= {label: value for label, value in more.items() if value}
    for label, value in facts.items():
        click.echo(f"{label:<18}{formatting.cell(value)}")
    _show_parts(found, names)
    if found["ticks"]:
        click.echo()
        _show_ticks(found["ticks"], names, of_family=bool(found["grouped_writers"]))
    lacking = [job["job"] for job in found["jobs"] if job["state"] in ("open", "stale")]
    causes = [f"{group['project']}/{group['job']}" for group in found["grouped_causes"]]
    for path in causes or [path for path in lacking if path in found["causes"]]:
        formatting.note(f"\n`prime problems --job {path}` shows the cause and how to repair it")
    if found["uncovered_since"]:
        writers = " ".join(f"--job {path}" for path in found["writers"][:NAMES_MAX])
        formatting.note(f"\n`prime problems {writers}` shows the gaps and how to fill them")


def _show_parts(found: api.TableAnswer, names: _Names) -> None:
    """Print the columns, tests, last builds and lineage of a table."""
    model = found["model"]
    lineage = found["lineage"]
    columns = ((one["name"], one["type"], " ".join(one["description"].split())) for one in found["columns"])
    _part(["COLUMN", "TYPE", "DESCRIPTION"], [[cell or None for cell in one] for one in columns])
    if found["columns_cut"]:
        formatting.note("some of the table's columns are not shown")
    if model is not None:
        tests = [(one["id"], one["result"], one["failures"]) for one in model["tests"]]
        _part(["TEST", "RESULT", "FAILURES"], tests)
        builds = model["builds"][:BUILDS_MAX]
        rows = [(one["finished_at"], one["result"], one["seconds"], _rows(one), one["run"]) for one in builds]
        _part(["BUILD", "RESULT", "SECONDS", "WRITTEN", "RUN"], rows)
    if lineage is not None:
        shown = {one["name"]: f"{names.table(one['name'])} ({_state(one)})" for one in lineage["tables"]}
        edges = [(shown[one["from"]], shown[one["to"]], names.jobs([one["job"]])) for one in lineage["edges"]]
        _part(["FROM", "TO", "JOB"], edges)
        if lineage["cut"]:
            formatting.note("the lineage shows only the nearest tables")


def _part(titles: list[str], rows: Sequence[Sequence[object]]) -> None:
    if rows:
        click.echo()
        formatting.table(titles, rows)


def _neighbours(tables: Sequence[str], links: Sequence[api.TableLinkView], names: _Names) -> str | None:
    states = {link["table"]: f" ({_state(link)})" for link in links if link["state"] in ("open", "stale")}
    return ", ".join(names.table(name) + states.get(name, "") for name in tables) or None


def _show_ticks(ticks: Sequence[api.TableTickView], names: _Names, *, of_family: bool) -> None:
    several = len({tick["job"] for tick in ticks}) > 1
    if of_family and not several:
        click.echo(f"latest ticks of {names.jobs([ticks[0]['job']])}:")
    rows = [
        (
            tick["scheduled_at"],
            *([names.jobs([tick["job"]])] if several else []),
            formatting.day(tick) or tick["day"] or tick["until"],
            formatting.ASKING if tick["asking"] else "stale" if tick["cell"] == "stale" else tick["state"],
            _rows(tick),
            tick["run"],
            ": ".join(filter(None, (formatting.cause(tick), formatting.error_line(tick)))) or None,
        )
        for tick in ticks
    ]
    formatting.table(["TICK", *(["WRITER"] if several else []), "DATA", "STATE", "ROWS", "RUN", "CAUSE"], rows)
