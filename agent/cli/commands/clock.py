"""`prime cluster clock`: the cluster's time, and the repair of a table whose time is ahead."""

from __future__ import annotations

import sys

import click

from agent.cli import api
from agent.cli.common import RUN_FAILED, USAGE, fail, format_option, online
from agent.cli.terminal import formatting


@click.command()
@click.option("--accept", is_flag=True, help="Adopt the hosts' current time, even if it is earlier.")
@click.option("--yes", is_flag=True, help="Skip confirmation.")
@format_option
@online
def clock(client: api.Client, accept: bool, yes: bool) -> None:  # noqa: FBT001  click gives flags so
    """Show the cluster time, or accept the hosts' clocks.

    The cluster accepts a clock jump automatically after five minutes, but only --accept can rewind the run table's
    time. Correct the clocks first. Ticks that ran early keep their runs and are not rerun automatically.
    """
    state = client.get(("cluster",))["clock"]
    if accept:
        if not yes:
            _confirm(state)
        client.post(("cluster", "clock", "accept"))
        state = client.get(("cluster",))["clock"]
    formatting.output({"clock": state}, lambda _: _show(state))


def _confirm(state: api.ClockView) -> None:
    if not sys.stdin.isatty():
        fail("--accept can set the cluster's time back; add --yes to confirm without a terminal", USAGE)
    if not click.confirm(f"The hosts' clocks say {state['hosts_time']}. Is that correct?", err=True):
        fail("nothing was changed; correct the clocks first", RUN_FAILED)


def _show(state: api.ClockView) -> None:
    times = [state["time"], state["hosts_time"], state["table_time"]]
    formatting.table(["CLUSTER", "HOSTS", "RUN TABLE"], [times])
    show_troubles(state)


def show_troubles(state: api.ClockView) -> None:
    """Print a line for each thing that is wrong with the cluster's time."""
    if state["jump"] is not None:
        click.echo(
            f"CLOCK JUMP: the host clocks jumped by {state['jump']:+.0f} s. The cluster keeps its own time, and "
            f"adopts host time in {state['jump_accepted_in']:.0f} s. If the clocks are wrong, correct them before then"
        )
    if state["table_ahead"]:
        formatting.advice(
            f"TIME AHEAD: the scheduler is {state['table_ahead']:.0f} s ahead, so schedules, retries and timeouts "
            "are delayed. If the hosts' clocks are right: `prime cluster clock --accept`"
        )
