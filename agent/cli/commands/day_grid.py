"""`prime days`: the web UI's grid of jobs by days, in the terminal."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date, timedelta
from typing import Final

import click

from agent.cli import api
from agent.cli.commands.days import option_of_a_day, zones_of_choice
from agent.cli.common import USAGE, fail, folder_here, format_option, online, project_name
from agent.cli.families import partitions_option
from agent.cli.lazy import Command
from agent.cli.option_types import Day, now, resolved
from agent.cli.terminal import formatting, job_groups
from agent.cli.terminal.day_grid import grid_lines

DAYS: Final = 14
DAYS_MAX: Final = 100  # the limit of the API
PAGE: Final = 100
WIDTH: Final = 80  # without a terminal


@click.command(cls=Command)
@click.argument("words", nargs=-1, metavar="[WORD...]")
@click.option(
    "-p", "--project", help="Only this project. Default: from the project file; outside a project folder, all."
)
@click.option("--namespace", help="Only jobs in this namespace.")
@partitions_option
@click.option("--problems", is_flag=True, help="Only jobs with missing or stale data on these days.")
@option_of_a_day("--from", "first", text=f"First day to show. Default: show {DAYS} days.")
@option_of_a_day("--to", "last", text=f"Last day to show. Default: today in UTC, up to {DAYS_MAX} days in all.")
@click.option("-L", "--limit", default=100, show_default=True, type=click.IntRange(1), help="Maximum number of jobs.")
@format_option
@online
def days(
    client: api.Client,
    words: Sequence[str],
    project: str | None,
    namespace: str | None,
    first: Day | None,
    last: Day | None,
    limit: int,
    partitions: Sequence[str],
    *,
    problems: bool,
) -> None:
    """Show which days of data are complete, missing or stale, with a row for each scheduled job.

    Each search word must be part of the job's name. A day with several runs shows the most urgent of their states.
    A partitioned job has one row. Name it to see its keys, worst first; further words then search the keys.
    """
    project = project_name(project) if project or folder_here() is not None else None
    zones = zones_of_choice(client, project, {"jobs": [f"*{word}*" for word in words], "namespace": namespace})
    first, last = _period(resolved(first, zones), resolved(last, zones))
    query: api.ListDaysQuery = {
        "project": project,
        "namespace": namespace,
        "search": " ".join(words),
        "only_problems": problems,
        "by": "data",
        "until": last.isoformat(),
        "days": (last - first).days + 1,
    }
    if partitions:
        query["partitions"] = ",".join(partitions)
    response = _read(client, query, limit)
    families = {row["family"] for row in response["jobs"]} - {None}
    if families and not partitions and families.isdisjoint(words) and formatting.groups_families():
        response = _read(client, query | {"grouped": True}, limit)
    if family := next((row["family"] for row in response["jobs"] if row["family"] in words), None):
        search = " ".join(word for word in words if word != family)
        response = _read(client, query | {"family": family, "search": search}, limit)
    jobs = response["jobs"]

    if jobs:
        formatting.output(response, lambda _: _show(response["days"], jobs))
    elif problems:
        formatting.output(response, f"no matching job has missing or stale data from {first} to {last}")
    elif words or namespace or partitions:
        formatting.output(response, "no scheduled jobs match")
    else:
        formatting.output(response, "no scheduled jobs; add a schedule to a job and run `prime job apply`")
    if response["next_cursor"]:
        formatting.note(
            f"there are more {'keys' if family else 'jobs'}; use --problems or a search word, or raise --limit"
        )


def _read(client: api.Client, query: api.ListDaysQuery, limit: int) -> api.DaysAnswer:
    """Return the first rows as one page."""
    jobs: list[api.JobDays] = []
    while True:
        response = client.get(("days",), **query | {"limit": min(limit - len(jobs), PAGE)})
        jobs += response["jobs"]
        if len(jobs) >= limit or not response["next_cursor"]:
            return {**response, "jobs": jobs}
        query = query | {"cursor": response["next_cursor"]}


def _period(first: date | None, last: date | None) -> tuple[date, date]:
    """Return the first and the last day to show. Exits with code 2 if the API cannot list them."""
    for flag, day in (("--from", first), ("--to", last)):
        if day is not None and not 1971 <= day.year <= 9997:
            fail(f"{flag} {day}: expected a year from 1971 to 9997", USAGE)
    today = now().date()
    if first is None:
        last = last or today
        return last - timedelta(days=DAYS - 1), last
    latest = first + timedelta(days=DAYS_MAX - 1)
    last = last or max(first, min(today, latest))
    if first > last:
        fail(f"--from {first} is after --to {last}", USAGE)
    if last > latest:
        fail(f"at most {DAYS_MAX} days can be shown at a time; use --to {latest} or a later --from", USAGE)
    return first, last


def _show(columns: Sequence[api.Day], jobs: Sequence[api.JobDays]) -> None:
    has_projects = len({row["project"] for row in jobs}) > 1
    rows = {f"{row['project']}/{row['job']}" if has_projects else row["job"]: row for row in jobs}
    families = {name: keys for name, row in rows.items() if (keys := row["keys"])}
    width = max(map(len, families), default=0)
    titles = {name: f"{name:<{width}}  {job_groups.health(keys)}" for name, keys in families.items()}
    states_by_job = {titles.get(name, name): [cell["shown_as"] for cell in row["cells"]] for name, row in rows.items()}
    dates = [date.fromisoformat(column["day"]) for column in columns]
    for line in grid_lines(dates, states_by_job, formatting.terminal_width() or WIDTH):
        click.echo(line)
    troubled = {name: job_groups.attention(keys) for name, keys in families.items() if keys["attention"]}
    for names in job_groups.grouped(troubled, troubled.get):
        first = rows[names[0]]["job"]
        formatting.advice(f"check {troubled[names[0]]} in {', '.join(names)}: `prime days {first}`")
    for name, row in rows.items():
        if row["note"]:
            formatting.note(f"note: {name} is shown by scheduled time, because its window is unknown: {row['note']}")
