"""`prime event`: undelivered notifications."""

from __future__ import annotations

import click

from agent.cli import api
from agent.cli.common import limit_option, list_format_option, online
from agent.cli.lazy import LazyGroup
from agent.cli.terminal import formatting


@click.group(cls=LazyGroup)
def event() -> None:
    """Manage undelivered notifications from behavior.notify, behavior.webhook and job alerts."""


@event.command("list")
@click.option("--run", metavar="ID", help="Filter by run or replay.")
@limit_option(default=100, maximum=1000)
@list_format_option
@online
def list_events(client: api.Client, run: str | None, limit: int) -> None:
    """List pending and abandoned notifications, newest first, with the reason.

    `prime run show` lists the delivered ones.
    """
    formatting.output(client.get(("events",), run=run, limit=limit), _show_events)


def _show_events(response: api.EventsAnswer) -> None:
    formatting.show_events(response["events"], of_many=True)
    formatting.note(f"waiting: {response['waiting']}; abandoned so far: {response['given_up']}")


@event.command()
@click.argument("ids", metavar="ID...", nargs=-1, required=True)
@online
def retry(client: api.Client, ids: tuple[str, ...]) -> None:
    """Retry pending or abandoned notifications now.

    Each keeps its idempotency key and is retried for another day. An ID can be shortened to its first 4 characters.
    """
    for event_id in ids:
        client.post(("events", event_id, "retry"))
        click.echo(f"{event_id} will be resent")
