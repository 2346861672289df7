"""`prime job deployments` and `prime job rollback`."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Final

import click

from agent.cli.common import (
    RUN_FAILED,
    USAGE,
    count,
    fail,
    format_option,
    list_format_option,
    online,
    project_name,
    project_option,
    show_applied,
    without,
)
from agent.cli.lazy import Command
from agent.cli.terminal import formatting
from agent.util.text import listed

if TYPE_CHECKING:
    from agent.cli import api

_NAMED_MAX: Final = 50  # jobs and settings in the preview


def _changes(deployment: api.DeploymentView) -> str:
    counts = {"job": deployment["jobs"], "variable": deployment["variables"], "setting": deployment["settings"]}
    parts = [count(number, noun) for noun, number in {**counts, "plugin": deployment["plugins"]}.items() if number]
    text = ", ".join(parts) or "environment"
    return f"undid {deployment['undoes']}: {text}" if deployment["undoes"] else text


@click.command(cls=Command)
@project_option
@list_format_option
@online
def deployments(client: api.Client, project: str | None) -> None:
    """List the last ten deployments of each namespace, newest first."""
    formatting.output(client.get(("projects", project_name(project), "deployments")), _show_deployments)


def _show_deployments(response: api.DeploymentsView) -> None:
    rows = [
        (one["number"], one["at"], one["by"], formatting.commit(one), _changes(one)) for one in response["deployments"]
    ]
    formatting.table(["NUMBER", "AT", "BY", "COMMIT", "CHANGES"], rows)
    if not rows:
        formatting.note("no deployments are recorded yet")


@click.command(cls=Command)
@click.argument("number", required=False, type=click.IntRange(1), metavar="[N]")
@click.option("--yes", is_flag=True, help="Roll back without confirmation. Required if there is no terminal.")
@project_option
@format_option
@online
def rollback(client: api.Client, number: int | None, project: str | None, *, yes: bool) -> None:
    """Undo deployment N by applying the files that it replaced. No checkout is needed.

    N defaults to your newest deployment that is not a rollback. Jobs that N added are deleted. State and data are not
    restored.
    """
    from agent.cli.project.apply import show_deployed
    from agent.project.requests import APPLY_S

    url: Final = ("projects", project_name(project), "deployments", "rollback")
    preview = client.post(url, {"number": number, "dry_run": True}, read_s=APPLY_S)
    if not yes:
        _confirm(preview)
    number = preview["undone"]["number"]  # so that repeating the request cannot undo a newer deployment
    response = client.patient(lambda: client.post(url, {"number": number}, read_s=APPLY_S))
    applied = response["applied"]
    _show_changes(response, "restored", "deleted")
    show_deployed(applied, None)
    undone = f"deployment {response['undone']['number']}"
    new = applied["deployment"]
    if new is not None:
        show_applied({"notes": ["revert the change in your files too, or the next `prime job apply` brings it back"]})
    formatting.output(
        {"deployment": new, **without(response, "applied")},
        f"{undone} is already undone" if new is None else f"deployment {new['number']} undid {undone}",
    )


def _confirm(preview: api.RolledBackView) -> None:
    if not (preview["restored"] or preview["deleted"] or preview["settings"]):
        return
    formatting.note(formatting.deployment(preview["undone"]))
    _show_changes(preview, "would restore", "would delete")
    if not sys.stdin.isatty():
        fail("nothing was changed, because a rollback requires --yes when there is no terminal", USAGE)
    if not click.confirm(f"Roll back deployment {preview['undone']['number']}?", err=True):
        fail("nothing was changed", RUN_FAILED)


def _show_changes(response: api.RolledBackView, restore: str, delete: str) -> None:
    for verb, names in ((restore, [*response["restored"], *response["settings"]]), (delete, response["deleted"])):
        if names:
            formatting.note(f"{verb} {listed(names, _NAMED_MAX)}")
