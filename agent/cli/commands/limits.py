"""`prime cluster limits`: the limits of the run table and the disk budget, and how much of them is used."""

from __future__ import annotations

from collections import defaultdict
from typing import Any, Final, cast

import click

from agent.cli import api
from agent.cli.common import USAGE, count, fail, format_option, online
from agent.cli.terminal import formatting
from agent.cli.terminal.values import size_text
from agent.util import booleans

HOUR_S: Final = 3600
MIB: Final = 2**20
OF: Final = {
    "runs_max": "unfinished runs",
    "held_max": "waiting runs of one job (max_active_runs)",
    "bytes_max": "size of the run table",
    "finished_max": "finished runs in the run table",
    "finished_keep": "retention of finished runs",
    "requests_max": "stored request keys",
    "request_keep": "minimum retention of request keys",
    "agents_max": "agents",
    "removed_max": "IDs of removed agents",
    "replay_percent": "share of all slots that replays may take",
}
KINDS: Final = ("result", "upload", "artifact", "workspace")
BUDGETS: Final = ("disk", "values_max", "artifacts", "uploads")


@click.command()
@click.argument("changes", metavar="[NAME=VALUE]...", nargs=-1)
@format_option
@online
def limits(client: api.Client, changes: tuple[str, ...]) -> None:
    """Show or change cluster limits. Omitted limits keep their values.

    Requests that exceed a limit are rejected with HTTP 429. Give sizes in bytes or with a unit (512Mi), and durations
    with a unit (30d).

    On a terminal and in JSON, the output also shows each agent's disk budget, and what each namespace stores.
    """
    index = 0
    if changes:
        index = client.put(("cluster", "limits"), cast("api.LimitsBody", dict(map(_change, changes))))["index"]
    formatting.output(client.get(("cluster", "limits"), min_index=index), _show_limits)


def _show_limits(response: api.LimitsAnswer) -> None:
    rows = [
        (name, _shown(name, value), _shown(name, response["used"].get(name)), OF[name])
        for name, value in response["limits"].items()
        if name in OF
    ]
    formatting.table(["LIMIT", "IS", "USED", "OF"], rows)
    if response["storage"]:
        _show_storage(response["storage"])
    formatting.show_audit(response["audit"])


def _show_storage(agents: list[api.StorageView]) -> None:
    click.echo("\nDisk budget in use. Data is evicted early when a limit reaches 100%.")
    rows = [
        (agent["agent"], *(f"{agent['used'][name]:.0%}" for name in BUDGETS), _evictions(agent)) for agent in agents
    ]
    formatting.table(["AGENT", "DISK", "VALUES-MAX", "ARTIFACTS", "UPLOADS", "EVICTED"], rows)
    sizes = defaultdict[tuple[str, str], dict[str, str]](dict)
    for agent in agents:
        for row in agent["stored"]:
            sizes[agent["agent"], f"{row['project']}/{row['namespace']}"][row["kind"]] = size_text(row["size"])
    if sizes:
        click.echo()
        head = ["AGENT", "NAMESPACE", *(f"{kind.upper()}S" for kind in KINDS)]
        formatting.table(head, [(*place, *map(by_kind.get, KINDS)) for place, by_kind in sizes.items()])


def _evictions(agent: api.StorageView) -> str | None:
    return ", ".join(count(number, kind) for kind, number in agent["evictions"].items() if number) or None


def _change(text: str) -> tuple[str, int]:
    from agent.jobspec import quantity
    from agent.jobspec.timing import duration
    from agent.jobspec.yaml_document import nearest

    name, equals, value = text.partition("=")
    if not equals:
        fail(f"{text!r}: expected NAME=VALUE, such as replay_percent=30", USAGE)
    if name == "mask_secrets":  # the agent accepts only "on"
        try:
            return name, booleans.parse(value)
        except ValueError:
            fail(f"{text!r}: expected on", USAGE)
    if name not in OF:
        fail(f"unknown limit {name!r}{nearest(name, OF)}", USAGE)
    is_time = name.endswith("_keep")
    is_size = name == "bytes_max"
    expected = "a duration such as 720h" if is_time else "a size such as 512Mi" if is_size else "a whole number"
    try:
        if is_time:
            return name, int(duration.parse(value).total_seconds())
        return name, (quantity.size_bytes(value) or 0) if is_size else int(value)
    except ValueError, OverflowError:
        fail(f"{text!r}: expected {expected}", USAGE)


def _shown(name: str, value: Any) -> str | None:
    """Return a limit in the form in which it can be set."""
    if value is None or not name.endswith(("_keep", "bytes_max")):
        return None if value is None else str(value)
    if name == "bytes_max":
        return f"{round(value / MIB, 1):g}Mi"
    return f"{value // HOUR_S}h" if value % HOUR_S == 0 else f"{value}s"
