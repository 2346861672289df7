"""`prime backfill`: load the data of past days."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

import click

from agent.cli.commands import goals
from agent.cli.commands.job_choice import choice_options, jobs_argument, take_choice
from agent.cli.common import USAGE, fail, job_of, online, project_name, project_option
from agent.cli.lazy import Command

if TYPE_CHECKING:
    from agent.cli import api

DAY: Final = click.DateTime(["%Y-%m-%d"])


@click.command(cls=Command)
@jobs_argument
@click.option("--from", "first", required=True, type=DAY, help="The first day of data: 2026-11-01.", metavar="DAY")
@click.option("--to", "last", required=True, type=DAY, help="The last day of data, which is included.", metavar="DAY")
@project_option
@choice_options
@click.option("--again", is_flag=True, help="Also run the ticks that have succeeded. Appended rows may double.")
@goals.goal_options
@online
def backfill(client: api.Client, first: datetime, last: datetime, project: str | None, **options: Any) -> None:
    """Load the data of some days: run their ticks that have no success, in the order of dependencies.

    JOB is a name or a pattern such as 'ingest.*'. Without it, all jobs of the project are selected. The days are in
    the time zone of each job's window. It shows its plan and asks.
    """
    if first > last:
        fail(f"--from {first.date()} is after --to {last.date()}", USAGE)
    days: api.BackfillBody = {"from": str(first.date()), "to": str(last.date()), "again": options.pop("again")}
    place = project if options["jobs"] else project_name(project)  # named jobs can be of other projects
    body: api.RepairBody = take_choice(options, project or job_of("")[0])
    goals.start(client, body | {"project": place, "backfill": days}, **options)
