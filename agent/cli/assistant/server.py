"""The MCP server. Only this module imports the optional package `mcp`."""

from __future__ import annotations

import functools
import io
import sys
import threading
from contextlib import redirect_stderr, redirect_stdout
from typing import Any

import click
from mcp.server import MCPServer
from mcp.server.mcpserver.exceptions import ToolError
from mcp.types import ToolAnnotations

from agent import __version__
from agent.cli import api
from agent.cli.assistant.tools import Tool, Tools
from agent.cli.common import client_errors


def serve(client: api.Client, project: str, *, allow_runs: bool) -> None:
    """Serve standard input and output until the assistant closes them."""
    server = MCPServer("prime", version=__version__, log_level="WARNING")
    tools = Tools(client, project)
    context = click.get_current_context()
    one_at_a_time = threading.Lock()

    def as_command(tool: Tool) -> Tool:
        """Return a tool that gives the assistant the error of a command. The library calls it in a thread."""

        @functools.wraps(tool)
        def call(**arguments: Any) -> str:
            with one_at_a_time, context.scope(cleanup=False), redirect_stderr(io.StringIO()) as printed:
                try:
                    with client_errors():
                        return tool(**arguments)
                except SystemExit:
                    raise ToolError(click.unstyle(printed.getvalue()).strip()) from None

        return call

    running_tools = tools.running if allow_runs else ()
    for tool in (*tools.reading, *running_tools):
        hints = ToolAnnotations(read_only_hint=tool in tools.reading)
        server.add_tool(as_command(tool), annotations=hints, structured_output=False)
    with redirect_stdout(sys.__stdout__):  # the library needs the file itself, without the guard of commands
        server.run()
