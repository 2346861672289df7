"""`prime pool`: the pools of a project, and their slots."""

from __future__ import annotations

from typing import Literal

import click

from agent.cli import api
from agent.cli.common import (
    list_format_option,
    online,
    project_name,
    project_option,
    reason_option,
    show_applied,
    with_reason,
)
from agent.cli.lazy import LazyGroup
from agent.cli.terminal import formatting


@click.group(cls=LazyGroup)
def pool() -> None:
    """Manage pools, which limit concurrency across a project's jobs."""


@pool.command("list")
@project_option
@list_format_option
@online
def list_pools(client: api.Client, project: str | None) -> None:
    """List a project's pools with their size, usage and waiting instances."""
    formatting.output(client.get(("projects", project_name(project), "pools")), _show_pools)


def _show_pools(response: api.PoolsAnswer) -> None:
    rows = [
        (
            row["name"],
            row["slots"],
            row["taken"],
            row["waiting"],
            row["configured"],
            *((by["who"], by["at"], by["reason"] or None) if (by := row["set"]) else (None, None, None)),
        )
        for row in response["pools"]
    ]
    formatting.table(["POOL", "SLOTS", "TAKEN", "WAITING", "CONFIGURED", "SET BY", "AT", "REASON"], rows)
    for row in response["pools"]:
        if row["slots"] is None:
            formatting.note(f"pool {row['name']} is not defined in the project, so jobs that use it cannot start")


@pool.command("set")
@click.argument("name")
@click.argument("slots", type=click.IntRange(0, 999_999_999))
@reason_option
@project_option
@online
def set_pool(client: api.Client, name: str, slots: int, reason: str, project: str | None) -> None:
    """Resize a pool immediately. Running attempts continue.

    This overrides the project file until you run `prime pool reset`. With 0 slots, nothing new starts.
    """
    body: api.PoolBody = {"slots": slots}
    show_applied(client.put(_url(project, name), with_reason(body, reason)))
    click.echo(f"{name} has {slots} slots")


@pool.command("reset")
@click.argument("name")
@project_option
@online
def reset_pool(client: api.Client, name: str, project: str | None) -> None:
    """Reset a pool to the size in the project file."""
    show_applied(client.delete(_url(project, name)))
    click.echo(f"{name} was reset to its configured size")


def _url(project: str | None, name: str) -> tuple[Literal["projects"], str, Literal["pools"], str]:
    return ("projects", project_name(project), "pools", name)
