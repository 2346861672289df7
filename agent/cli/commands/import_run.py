"""`prime run import`: report a run of another scheduler."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from agent.cli import api
from agent.cli.api_choices import IMPORTED_STATES
from agent.cli.commands.days import applied_time, day_option
from agent.cli.common import USAGE, fail, format_option, online, project_name, project_option
from agent.cli.completion import applied_jobs
from agent.cli.families import member_option
from agent.cli.lazy import Command
from agent.cli.option_types import TIME, Day, Time
from agent.cli.project.captures import capture_option
from agent.cli.terminal import formatting


@click.command("import", cls=Command)
@click.argument("job", required=False, shell_complete=applied_jobs)
@member_option("job")
@click.option("--at", help="The run's scheduled time (RFC 3339).", type=TIME)
@day_option
@click.option("--state", type=click.Choice(IMPORTED_STATES), help="The run's result. Required without --capture.")
@capture_option("Import each DAG's scheduled results, asset state and asset events, or only those of JOB.")
@project_option
@format_option
@online
def import_run(
    client: api.Client,
    job: str | None,
    at: Time | None,
    day: Day | None,
    state: Any,
    capture: Path | None,
    project: str | None,
) -> None:
    """Import a run result from another scheduler, so that prime jobs can depend on it.

    The project must exist, as must the job if you use --day. If a tick is imported more than once, the latest import
    wins.
    """
    if capture is not None:
        from agent.cli.project.captured_runs import import_capture

        if at or day or state:
            fail("--capture supplies the times and states of its runs; omit --at, --day and --state", USAGE)
        import_capture(client, project_name(project), capture, job)
        return
    if job is None or state is None:
        fail("expected JOB and --state, or --capture FILE", USAGE)
    if (scheduled_at := applied_time(client, project_name(project), job, at, day)) is None:
        fail("expected --day DAY or --at TIME", USAGE)
    body: api.ReportBody = {"scheduled_at": scheduled_at, "state": state}
    response = client.post(("projects", project_name(project), "jobs", job, "imported"), body)
    formatting.output(response, lambda _: _show_imported(response, job, state))


def _show_imported(response: api.AcceptedAnswer, job: str, state: str) -> None:
    run = response["run"]
    tick = formatting.tick(run["scheduled_at"], run["data"]) if run["data"] else f"at {run['scheduled_at']}"
    click.echo(f"{run['id']} imported for {job} {tick}: {state}")
    if response["duplicate"]:
        formatting.note("note: this result was already imported")
