"""`prime cluster report`: what support needs to know of a cluster, without the text of errors."""

from __future__ import annotations

import json
import platform
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

import click

from agent import __version__
from agent.cli import api
from agent.cli.common import USAGE, fail, online
from agent.cli.terminal import formatting
from agent.client.errors import Refused, Unreachable
from agent.util.timestamps import timestamp

PROBLEMS_MAX: Final = 200
LEFT_OUT: Final = "(left out)"
DENIED: Final = (401, 403)
KEPT_TEXTS: Final = frozenset({
    # names
    "agent", "cluster", "executors", "hook", "id", "job", "leader", "namespace", "project", "readers", "run", "step",
    "table", "tables",
    # words of prime
    "cause", "kind", "result", "role", "state", "verdict", "version",
    # addresses of agents
    "address", "http",
    # times
    "day", "due", "end", "expected_end", "failed_at", "first", "hosts_time", "label", "last", "last_at",
    "paused_since", "received_at", "scheduled_at", "since", "start", "table_time", "tick", "time", "zone",
})  # fmt: skip
"""The keys whose texts stay in a report. Any other text can quote an error, a task's output or an event."""
FREE_MAPS: Final = frozenset({"labels"})  # users choose their keys


@click.command()
@click.option("--out", type=click.Path(dir_okay=False, path_type=Path), help="File to write. Default: standard output.")
@online
def report(client: api.Client, out: Path | None) -> None:
    """Write a JSON support report with versions, status, limits, settings and problems. Requires the admin role.

    The report contains job, table and host names, so review it before sharing. It excludes secrets, logs and error
    text, and lists a fixed subset of the responding agent's settings. Nothing is uploaded.
    """
    status = client.get(("cluster",))
    written = {
        "created_at": timestamp(time.time_ns() // 1_000_000),
        "client": {"version": __version__, "python": platform.python_version(), "system": platform.system()},
        "agent": _part("settings", lambda: client.get(("cluster", "settings"))),
        "status": without_free_text(status),
        "limits": _part("limits", lambda: _limits(client)),
        "problems": _part("problems", lambda: without_free_text(client.get(("problems",), limit=PROBLEMS_MAX))),
    }
    text = json.dumps(written, indent=2)
    if out is None:
        click.echo(text)
        return
    try:
        out.write_text(text + "\n")
    except OSError as error:
        fail(f"cannot write {out}: {error.strerror or error}", USAGE)
    click.echo(f"wrote {out}; it names your jobs, tables and hosts, so read it before you send it")


def _limits(client: api.Client) -> object:
    response = client.get(("cluster", "limits"))
    return {"limits": response["limits"], "used": response["used"]}


def _part(name: str, read: Callable[[], object]) -> object:
    """Return a part of the report, or why it is missing. A report is needed most when the cluster is not well."""
    try:
        return read()
    except Refused as error:
        if error.status in DENIED:
            raise
        code = error.code
    except Unreachable:
        code = "unreachable"
    formatting.note(f"warning: the report lacks the {name} ({code})")
    return {"unavailable": code}


def without_free_text(value: object, key: str = "") -> object:
    """Return a response with its numbers, and with only the texts of KEPT_TEXTS. key: the one that has the value."""
    if isinstance(value, dict) and key not in FREE_MAPS:
        return {name: without_free_text(inner, name) for name, inner in value.items()}
    if isinstance(value, list):
        return [without_free_text(inner, key) for inner in value]
    is_free = isinstance(value, str | dict) and key not in KEPT_TEXTS
    return LEFT_OUT if is_free and value else value
