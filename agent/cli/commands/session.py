"""`prime session`: who is signed in by single sign-on."""

from __future__ import annotations

import click

from agent.cli import api
from agent.cli.common import count, limit_option, list_format_option, online
from agent.cli.lazy import LazyGroup
from agent.cli.terminal import formatting


@click.group(cls=LazyGroup)
def session() -> None:
    """Manage user and CI sessions (`prime login`). Requires the admin role."""


@session.command("list")
@click.option("--name", metavar="TEXT", help="Only sessions whose name contains this.")
@limit_option(default=200, maximum=10_000)
@list_format_option
@online
def list_sessions(client: api.Client, name: str | None, limit: int) -> None:
    """List sessions and their current grants, newest first."""
    response = client.get(("sessions",), name=name, limit=limit)
    formatting.output(response, _show_sessions)
    if response["total"] > limit:
        formatting.note(f"note: showing {limit} of {response['total']} sessions; use --name or --limit to see others")


def _show_sessions(response: api.SessionsAnswer) -> None:
    rows = [
        (one["id"], one["name"], ",".join(one["grants"]), one["created_at"], one["expires_at"])
        for one in response["sessions"]
    ]
    formatting.table(["SESSION", "NAME", "GRANTS", "CREATED", "UNTIL"], rows)


@session.command()
@click.argument("who", metavar="NAME|SESSION")
@online
def delete(client: api.Client, who: str) -> None:
    """Revoke one session, or all of a user's sessions.

    The user can sign in again, unless the provider or the access file prevents it.
    """
    click.echo(f"deleted {count(len(client.delete(('sessions',), who=who)['names']), 'session')}")
