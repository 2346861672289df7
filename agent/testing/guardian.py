"""The process between `prime test` and its agent. It leaves nothing, however the command ends.

It starts the agent, and waits until its own stdin is closed: by the command, or by the kernel once the command is dead.
Then it ends the tests that are left, the agent, and every process below it, and deletes the agent's folder.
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
from pathlib import Path
from types import FrameType
from typing import Final

from agent.client.client import Client, ClientError
from agent.util.files import remove_tree

AGENT_FILE: Final = "agent/agent.json"  # below the folder: where the agent responds
LOG_FILE: Final = "agent.log"
PLAIN: Final = "--plain"  # the option of an agent whose tasks end with it
LOOK_S: Final = 0.1
STOP_S: Final = 10.0  # for the end of the agent, and of all processes
ATTEMPTS_S: Final = 13.0  # for the end of all attempts, which have 10 s after SIGTERM
DONE: Final = b"done"  # what the command writes at its end, when it has deleted all tests
KEEP: Final = b"keep"  # the same, if agent and folder must stay


def main(folder: Path, command: list[str]) -> int:
    """Run an agent until stdin is closed. Return 1 if the agent ends by itself; its folder stays then.

    folder: everything in it is deleted at the end.
    """
    from executors.privileges import PR_SET_CHILD_SUBREAPER, prctl  # tests that only compile run on any system

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, _ignore)  # the end of the command is the only signal
    plain = PLAIN in command
    if not plain:
        prctl(PR_SET_CHILD_SUBREAPER, 1)  # processes of tests outlive their agent, and then belong to this one
    with (folder / LOG_FILE).open("ab") as log:
        agent = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    end_all = agent.kill if plain else _end_children
    while not select.select([sys.stdin], [], [], LOOK_S)[0]:
        if agent.poll() is not None:
            end_all()
            return 1
    last_word = sys.stdin.buffer.read()
    if last_word == KEEP:
        return 0
    with suppress(ClientError, OSError, ValueError):
        client = Client([json.loads((folder / AGENT_FILE).read_text())["http"]], limit_s=STOP_S)
        if last_word != DONE:
            _delete_tests(client)
        _wait_for_attempts(client)
    agent.terminate()  # at its end it removes the containers and pods of ended attempts
    with suppress(subprocess.TimeoutExpired):
        agent.wait(STOP_S)
    end_all()
    remove_tree(folder)
    return 0


def _ignore(_number: int, _frame: FrameType | None) -> None:
    """Do nothing. Unlike SIG_IGN, a handler is not inherited by the agent."""


def _delete_tests(client: Client) -> None:
    """Delete the projects of tests that the command has left. The agent then stops their attempts."""
    for project in client.get(["projects"])["projects"]:
        client.delete(["tests", project["name"]])


def _wait_for_attempts(client: Client) -> None:
    """Return when no attempt runs. Containers and pods would outlive the agent."""
    until_s = time.monotonic() + ATTEMPTS_S
    while time.monotonic() < until_s:
        lines = b"".join(client.text("/metrics")).decode().splitlines()
        if not any(float(line.split()[-1]) for line in lines if line.startswith("prime_attempts{")):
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
    sys.exit(main(Path(sys.argv[1]), sys.argv[2:]))
