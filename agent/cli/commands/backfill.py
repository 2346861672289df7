"""`prime backfill`: load the data of past days, and follow backfills and repairs."""

from __future__ import annotations

from datetime import date
from typing import TYPE_CHECKING, Any

import click

from agent.cli.commands import goals, replay
from agent.cli.commands.days import note_period, option_of_a_day, period_of_days
from agent.cli.commands.job_choice import choice_options, jobs_argument, take_choice
from agent.cli.common import job_of, list_format_option, online, project_name, project_option
from agent.cli.lazy import CommandOrGroup, LazyGroup

if TYPE_CHECKING:
    from agent.cli import api


@click.group("backfill", cls=LazyGroup, commands=[replay.show, replay.wait_for, replay.cancel, replay.resume])
def started() -> None:
    """Backfills and repairs that have been started."""


@started.command("list")
@replay.list_options
@list_format_option
@online
def list_backfills(client: api.Client, **selection: Any) -> None:
    """List backfills and repairs, newest first."""
    replay.show_list(client, selection, of_goals=True)


@click.command(cls=CommandOrGroup, group=started)
@jobs_argument
@option_of_a_day("--from", "first", required=True, text="The first day of data: 2026-11-01.")
@option_of_a_day("--to", "last", required=True, text="The last day of data, which is included.")
@project_option
@choice_options
@click.option("--again", is_flag=True, help="Also run the ticks that have succeeded. Appended rows may double.")
@goals.goal_options
@online
def backfill(client: api.Client, first: date, last: date, project: str | None, **options: Any) -> None:
    """Load the data of some days: run their ticks that have no success, in the order of dependencies.

    JOB is a name or a pattern such as 'ingest.*'. Without it, all jobs of the project are selected. The days are in
    the time zone of each job's window. It shows its plan and asks.

    Without --from and --to, the commands below follow and stop backfills and repairs.
    """
    days: api.BackfillBody = period_of_days(first, last) | {"again": options.pop("again")}
    place = project if options["jobs"] else project_name(project)  # named jobs can be of other projects
    body: api.RepairBody = take_choice(options, project or job_of("")[0])
    note_period(days)
    goals.start(client, body | {"project": place, "backfill": days}, **options)
