"""`prime repair`: run the open ticks again, and the open ticks below them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import click

from agent.cli.commands import goals
from agent.cli.commands.days import note_period, period_of_days, period_options
from agent.cli.commands.job_choice import choice_options, jobs_argument, take_choice, within
from agent.cli.common import USAGE, fail, job_of, moment, online, period_of_ticks
from agent.cli.lazy import Command

if TYPE_CHECKING:
    from agent.cli import api


@click.command(cls=Command)
@jobs_argument
@period_options
@click.option("--since", help="Only ticks due from this time on: RFC 3339, a date, or an age (2d).", metavar="TIME")
@click.option("--until", help="Only ticks due up to this time. A date includes that day.", metavar="TIME")
@click.option("-p", "--project", help="Only jobs of this project. Default: from optimus.yaml, else all.")
@choice_options
@click.option("--match", default="", help="Only problems with this text in their cause.", metavar="TEXT")
@click.option("--problem", multiple=True, help="The ticks of this problem. Can be repeated.", metavar="ID")
@click.option(
    "--tick",
    multiple=True,
    help="This tick, also if it was cancelled, dismissed, late or lost. Can be repeated.",
    metavar="JOB@TIME",
)
@goals.goal_options
@online
def repair(
    client: api.Client, project: str | None, problem: Sequence[str], tick: Sequence[str], **options: Any
) -> None:
    """Run missing ticks again, and the missing ticks downstream of them, with the jobs as they are applied now.

    JOB is a name or a pattern such as 'ingest.*'. Without JOB, --problem and --tick it selects all missing ticks. It
    shows its plan and asks. The plan also lists the ticks that it leaves out because their runs could damage data, each
    with the option that includes it.
    """
    here = project or job_of("")[0]
    is_named = options["jobs"] or problem or tick  # these can be of other projects
    body: api.RepairBody = take_choice(options, here) | period_of_ticks(options.pop("since"), options.pop("until"))
    body |= period_of_days(options.pop("first"), options.pop("last"))
    body |= {
        "project": project or (None if is_named else here or None),
        "ticks": [_named(here, text) for text in tick],
        "problems": problem,
        "match": options.pop("match"),
    }
    note_period(body)
    goals.start(client, body, **options)


def _named(here: str, text: str) -> api.RepairTickBody:
    job, _, at = text.rpartition("@")
    if not job:
        fail(f"--tick {text!r}: expected JOB@TIME, such as orders@2026-03-08T02:00:00Z", USAGE)
    project, _, name = within(here, [job])[0].rpartition("/")
    return {"project": project or None, "job": name, "scheduled_at": moment(at, "--tick")}
