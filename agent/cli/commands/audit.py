"""`prime audit`: the audit log."""

from __future__ import annotations

import click

from agent.cli import api
from agent.cli.common import format_option, online
from agent.cli.lazy import LazyGroup
from agent.cli.terminal import formatting


@click.group(cls=LazyGroup)
def audit() -> None:
    """Audit log: who changed what, when and from where."""


@audit.command("list")
@format_option
@online
def list_changes(client: api.Client) -> None:
    """List the newest 1000 changes to projects, jobs, secrets, tokens, agents, leases and limits, oldest first.

    Also lists up to 1000 approval decisions, and runs and replays with overrides or an ad hoc spec. For other changes
    to a run or a replay, see `run show` and `replay show`.
    """
    formatting.output(client.get(("cluster", "audit")), lambda response: formatting.show_audit(response["changes"]))
