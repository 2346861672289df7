"""`prime repair`: run the open ticks again, and the open ticks below them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import click

from agent.cli.commands import goals, repair_all
from agent.cli.commands.days import (
    note_period,
    one_day_option,
    period_options,
    take_period,
    zones_of_choice,
    zones_of_job,
)
from agent.cli.commands.job_choice import choice_options, jobs_argument, take_choice, within
from agent.cli.common import USAGE, fail, job_of, online, project_name
from agent.cli.lazy import Command
from agent.cli.option_types import DAY, TIME, moment, period_of_ticks, resolved

if TYPE_CHECKING:
    from agent.cli import api


@click.command(cls=Command)
@jobs_argument
@click.option(
    "--all", "all_listed", is_flag=True, help="Repair everything that `prime problems` lists, and show the risks."
)
@click.option("--old-code", is_flag=True, help="Also rerun days written by other versions of JOB. Implies --stale.")
@one_day_option
@period_options
@click.option("--since", help="Only runs due from this time on: RFC 3339, a date, or an age (2d).", type=TIME)
@click.option("--until", help="Only runs due up to this time. A date includes that day.", type=TIME)
@click.option("-p", "--project", help="Filter by project. Default: from the project file, otherwise all.")
@choice_options
@click.option("--match", default="", help="Only problems with this text in their cause.", metavar="TEXT")
@click.option("--problem", multiple=True, help="Repair this problem's days. Can be repeated.", metavar="ID")
@click.option(
    "--include",
    multiple=True,
    help="Include a job's day even if it was cancelled, dismissed, late or lost. Can be repeated.",
    metavar="JOB@DAY",
)
@click.option("--tick", multiple=True, help="Like --include, but by scheduled time.", metavar="JOB@TIME")
@goals.goal_options
@online
def repair(
    client: api.Client, project: str | None, problem: Sequence[str], tick: Sequence[str], **options: Any
) -> None:
    """Rerun missing days and their missing downstream days, using the currently applied jobs.

    JOB is a name or a pattern such as 'ingest.*'. Without JOB, --problem, --include or --tick, all missing days are
    selected. prime shows the plan and asks for confirmation. Days that could damage data if rerun are skipped, and
    listed with the option that includes them.

    --all also covers stale days, gaps and low row counts. With --wait, it exits with 0 only if no problems remain.
    """
    all_listed = options.pop("all_listed")
    if all_listed and any((problem, options["match"], options["since"], options["until"])):
        fail("--all can only be narrowed by job and day; omit --problem, --match, --since and --until", USAGE)
    old_code = options.pop("old_code")
    if old_code and all_listed:
        fail("--all does not select days written by old code; run `prime repair JOB --old-code` by itself", USAGE)
    if old_code and not options["jobs"]:
        fail("--old-code needs a job or a pattern; `prime job code` lists the affected jobs", USAGE)
    here = project or job_of("")[0]
    ticks = [_named(here, text) for text in tick]
    ticks += [_named_by_day(client, here, text) for text in options.pop("include")]
    selects_ticks = ticks and not all_listed  # with --all, named ticks only add to the plan
    is_named = options["jobs"] or problem or selects_ticks  # these can be of other projects
    body: api.RepairBody = take_choice(options, here) | period_of_ticks(options.pop("since"), options.pop("until"))
    body |= take_period(options, zones_of_choice(client, here, body))
    body |= {
        "project": project or (None if is_named else here or None),
        "ticks": ticks,
        "problems": problem,
        "match": options.pop("match"),
    }
    note_period(body)
    if old_code:
        body["old_code"] = True
        options["stale"] = True
    if all_listed:
        body["all"] = True
        repair_all.start(client, body, **options)
    else:
        goals.start(client, body, **options)


def _named(here: str, text: str) -> api.RepairTickBody:
    job, _, at = text.rpartition("@")
    if not job:
        fail(f"--tick {text!r}: expected JOB@TIME, such as orders@2026-03-08T02:00:00Z", USAGE)
    project, _, name = within(here, [job])[0].rpartition("/")
    return {"project": project or None, "job": name, "scheduled_at": moment(TIME.read(at, "--tick"))}


def _named_by_day(client: api.Client, here: str, text: str) -> api.RepairTickBody:
    """Return the tick that `--include JOB@DAY` means. Exits unless exactly one tick has the data of that day."""
    job, _, written = text.rpartition("@")
    if not job:
        fail(f"--include {text!r}: expected JOB@DAY, such as orders@2026-03-08", USAGE)
    project, _, name = within(here, [job])[0].rpartition("/")
    project = project_name(project or None)
    day = resolved(DAY.read(written, "--include"), zones_of_job(client, project, name))
    ticks = client.get(("projects", project, "jobs", name, "ticks"), day=day.isoformat(), limit=1, next=0)["of_day"]
    if not ticks:
        fail(f"--include {text!r}: the schedule of {name} has no run that covers {day}", USAGE)
    if len(ticks) > 1:
        example = f"--tick {job}@{ticks[0]['scheduled_at']}"
        fail(f"--include {text!r}: {len(ticks)} runs cover that day; name one, as in {example}", USAGE)
    return {"project": project, "job": name, "scheduled_at": ticks[0]["scheduled_at"]}
