"""The process between a command and its private agent. It leaves nothing, however the command ends.

It starts the agent, and waits until its own stdin is closed: by the command, or by the kernel once the command is dead.
Then it cancels the unfinished runs, ends the agent and every process below it, and deletes the agent's folder.
"""

from __future__ import annotations

import json
import os
import select
import signal
import subprocess
import sys
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import FrameType
from typing import Final

from agent.client.client import Client, ClientError, Refused
from agent.testing.processes import start_module
from agent.util.files import remove_tree

AGENT_FILE: Final = "agent/agent.json"  # below the folder: where the agent responds
LOG_FILE: Final = "agent.log"
PLAIN: Final = "--plain"  # the option of an agent whose tasks end with it
LOOK_S: Final = 0.1
STOP_S: Final = 10.0  # for the end of the agent, and of all processes
ATTEMPTS_S: Final = 13.0  # for the end of all attempts, which have 10 s after SIGTERM
KEEP: Final = b"keep"  # what the command writes at its end if the agent and its folder must stay
UNFINISHED: Final = ("queued", "running")  # states of runs


def main() -> None:
    """Guard an agent. The arguments are its folder and the options of `prime agent start`."""
    folder, *options = sys.argv[1:]
    sys.exit(guard(Path(folder), options))


def guard(folder: Path, options: list[str]) -> int:
    """Run an agent until stdin is closed. Return 1 if the agent ends by itself; its folder stays then.

    folder: everything in it is deleted at the end.
    """
    from executors.privileges import PR_SET_CHILD_SUBREAPER, prctl  # tests that only compile run on any system

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, _ignore)  # the end of the command is the only signal
    plain = PLAIN in options
    if not plain:
        prctl(PR_SET_CHILD_SUBREAPER, 1)  # processes of tasks outlive their agent, and then belong to this one
    with Path(os.devnull).open() as nothing:
        words = ["agent", "start", *options]
        log = sys.stderr.fileno()
        agent = start_module("agent.cli.main", words, os.environ, stdin=nothing.fileno(), log=log, plain=plain)
    end_all = partial(agent.send_signal, signal.SIGKILL) if plain else _end_children
    while not select.select([sys.stdin], [], [], LOOK_S)[0]:
        if agent.poll() is not None:
            end_all()
            return 1
    if sys.stdin.buffer.read() == KEEP:
        return 0
    with suppress(ClientError, OSError, ValueError):
        _stop_runs(Client([json.loads((folder / AGENT_FILE).read_text())["http"]], limit_s=STOP_S))
    agent.send_signal(signal.SIGTERM)  # at its end it removes the containers and pods of ended attempts
    with suppress(subprocess.TimeoutExpired):
        agent.wait(STOP_S)
    end_all()
    remove_tree(folder)
    return 0


def _ignore(_number: int, _frame: FrameType | None) -> None:
    """Do nothing. Unlike SIG_IGN, a handler is not inherited by the agent."""


def _stop_runs(client: Client) -> None:
    """Cancel the unfinished runs, and return when no attempt runs. Containers and pods would outlive the agent."""
    until_s = time.monotonic() + ATTEMPTS_S
    cancelled: set[str] = set()
    while time.monotonic() < until_s:
        unfinished = {run["id"] for state in UNFINISHED for run in client.get(["runs"], state=state)["runs"]}
        for run_id in unfinished - cancelled:
            with suppress(Refused):  # it has just finished
                client.post(["runs", run_id, "cancel"], {})
        cancelled |= unfinished
        if not unfinished and not any(agent["running"] for agent in client.get(["cluster"])["agents"]):
            return
        time.sleep(LOOK_S)


def _end_children() -> None:
    """Kill all processes below this one. Those of a killed process become its own children."""
    until_s = time.monotonic() + STOP_S
    while time.monotonic() < until_s:
        for child in Path(f"/proc/self/task/{os.getpid()}/children").read_text().split():
            with suppress(ProcessLookupError):
                os.kill(int(child), signal.SIGKILL)
        try:
            while os.waitpid(-1, os.WNOHANG) != (0, 0):
                pass
        except ChildProcessError:
            return
        time.sleep(0.01)


if __name__ == "__main__":
    main()
