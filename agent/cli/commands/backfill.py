"""`prime backfill`: load the data of past days, and follow backfills and repairs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from agent.cli.commands import goals, replay
from agent.cli.commands.days import note_period, one_day_option, option_of_a_day, take_period, zones_of_choice
from agent.cli.commands.job_choice import choice_options, jobs_argument, take_choice
from agent.cli.common import USAGE, fail, job_of, list_format_option, online, project_name, project_option
from agent.cli.lazy import CommandOrGroup, LazyGroup

if TYPE_CHECKING:
    from agent.cli import api


@click.group("backfill", cls=LazyGroup, commands=[replay.show, replay.wait_for, replay.cancel, replay.resume])
def started() -> None:
    """Manage existing backfills and repairs."""


@started.command("list")
@replay.list_options
@list_format_option
@online
def list_backfills(client: api.Client, **selection: Any) -> None:
    """List backfills and repairs, newest first."""
    replay.show_list(client, selection, of_goals=True)


@click.command(cls=CommandOrGroup, group=started, own_options=("--day", "--from", "--to"))
@jobs_argument
@one_day_option
@option_of_a_day("--from", "first", text="First day to load, such as 2026-11-01.")
@option_of_a_day("--to", "last", text="Last day to load, inclusive.")
@project_option
@choice_options
@click.option(
    "--again",
    is_flag=True,
    help="Also reload days that are already loaded. Append-only tasks may write duplicate rows.",
)
@goals.goal_options
@online
def backfill(client: api.Client, project: str | None, **options: Any) -> None:
    """Load the unloaded days in a date range, in dependency order.

    JOB is a name or a pattern such as 'ingest.*', and defaults to all jobs in the project. Dates use each job's window
    time zone. prime shows the plan and asks for confirmation.

    Use --again --downstream to reload days and update all downstream jobs.

    Use the subcommands to monitor or stop backfills and repairs.
    """
    choice = take_choice(options, project or job_of("")[0])
    place = project if "jobs" in choice else project_name(project)  # named jobs can be of other projects
    period = take_period(options, zones_of_choice(client, place, choice))
    if period.keys() != {"from", "to"}:
        fail("expected the days to load: --day DAY, or --from DAY and --to DAY", USAGE)
    days: api.BackfillBody = period | {"again": options.pop("again")}
    note_period(days)
    goals.start(client, choice | {"project": place, "backfill": days}, **options)
