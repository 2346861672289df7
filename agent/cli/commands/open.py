"""`prime open`: the web console in the browser."""

from __future__ import annotations

import os
import sys
from urllib.parse import quote

import click

from agent.cli import api
from agent.cli.common import USAGE, fail, online
from agent.cli.completion import applied_jobs
from agent.cli.lazy import Command


@click.command("open", cls=Command)
@click.argument("name", default="", shell_complete=applied_jobs)
@click.option("-p", "--project", help="The job's project. Default: search all projects.")
@click.option("--print", "print_only", is_flag=True, help="Only print the URL.")
@online
def open_console(client: api.Client, name: str, project: str | None, *, print_only: bool) -> None:
    """Open the web UI, optionally at a run, job or replay.

    NAME is a run ID, replay ID or job name. The URL is also printed.
    """
    screen = _screen(client, name.strip(), project)
    address = f"{client.hosts[0].rstrip('/')}/ui/{screen}"  # of the agent that has answered
    click.echo(address)
    if not print_only and has_display():
        import webbrowser

        webbrowser.open(address)


def _screen(client: api.Client, name: str, project: str | None) -> str:
    """Return the path of a screen. Asks the agent at least once, so that the address works."""
    if not name:
        client.get(("me",))
        return ""
    if name.startswith("r-"):
        return f"replays/{client.get(('replays', name))['replay']['id']}"
    jobs = client.get(("jobs",), job=name, project=project)["jobs"]
    if not jobs:  # it may be the name of a partitioned job
        jobs = client.get(("jobs",), job=name, project=project, grouped=True)["jobs"]
    if len(jobs) > 1:
        fail(f"job {name} is in several projects: {', '.join(job['project'] for job in jobs)}; use --project", USAGE)
    if jobs:
        return f"jobs/{quote(jobs[0]['project'], safe='')}/{quote(name, safe='')}"
    return f"runs/{client.get(('runs', name.lower()))['run']['id']}"


def has_display() -> bool:
    """Return whether a browser can open a window here. On a server, a text browser would take the terminal."""
    return sys.platform in {"darwin", "win32"} or bool(os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY"))
