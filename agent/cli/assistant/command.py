"""`prime mcp`: a server of the Model Context Protocol on standard input and output."""

from __future__ import annotations

import click

from agent.cli import api
from agent.cli.common import USAGE, fail, job_of, online, project_option
from agent.cli.lazy import Command
from agent.cli.project.init_source import running_source


@click.command(cls=Command)
@click.option("--allow-runs", is_flag=True, help="Also let the assistant start and retry runs.")
@project_option
@online
def mcp(client: api.Client, project: str | None, *, allow_runs: bool) -> None:
    """Let an assistant read problems, runs, logs and tables, through the Model Context Protocol.

    Your assistant launches this command and inherits the token's permissions, so use a viewer token.
    """
    try:
        from agent.cli.assistant.server import serve
    except ImportError as error:
        remedy = running_source().advice_for("mcp")
        fail(f"this command requires the `mcp` package ({error}); {remedy}", USAGE)
    serve(client, project or job_of("")[0], allow_runs=allow_runs)
