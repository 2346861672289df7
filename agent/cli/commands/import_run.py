"""`prime run import`: report a run of another scheduler."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from agent.cli.api_choices import IMPORTED_STATES
from agent.cli.common import format_option, moment, online, project_name, project_option
from agent.cli.completion import applied_jobs
from agent.cli.terminal import formatting

if TYPE_CHECKING:
    from agent.cli import api


@click.command("import")
@click.argument("job", shell_complete=applied_jobs)
@click.option("--at", required=True, help="Tick of the run: its scheduled time, RFC 3339.", metavar="TIME")
@click.option("--state", required=True, type=click.Choice(IMPORTED_STATES))
@project_option
@format_option
@online
def import_run(client: api.Client, job: str, at: str, state: Any, project: str | None) -> None:
    """Report how another scheduler's run of a job ended, so that jobs here can depend on it.

    The project must exist; the job need not. If a tick is reported several times, the newest report counts.
    """
    body: api.ReportBody = {"scheduled_at": moment(at, "--at"), "state": state}
    response = client.post(("projects", project_name(project), "jobs", job, "imported"), body)
    formatting.output(response, lambda _: _show_imported(response, job, state))


def _show_imported(response: api.AcceptedAnswer, job: str, state: str) -> None:
    click.echo(f"{response['run']['id']} imported for {job} at {response['run']['scheduled_at']}: {state}")
    if response["duplicate"]:
        formatting.note("note: this was reported before")
