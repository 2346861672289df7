"""The processes of the agents of `prime dev`.

Most of an agent's start is the import of its modules. So `prime dev` imports them once, and forks for each agent.
"""

from __future__ import annotations

import logging
import multiprocessing
import signal
import subprocess
from collections.abc import Sequence
from typing import Protocol

from agent.cli.commands.agent import start
from agent.daemon.imports import import_agent
from agent.util.python import python_command


class AgentProcess(Protocol):
    """A started agent, with the methods of `subprocess.Popen`."""

    def poll(self) -> int | None: ...
    def terminate(self) -> None: ...
    def wait(self) -> object: ...


def start_agent(options: Sequence[str], *, plain: bool) -> AgentProcess:
    """Run `prime agent start` with these options in a child process. The caller must have no threads yet."""
    if plain:  # the system libraries of macOS do not work after a fork
        return subprocess.Popen(python_command("agent.cli.main", "agent", "start", *options))
    import_agent()
    return _Forked(options)


class _Forked:
    """An agent in a copy of this process."""

    def __init__(self, options: Sequence[str]) -> None:
        self._process = multiprocessing.get_context("fork").Process(target=_run, args=(options,))
        self._process.start()

    def poll(self) -> int | None:
        return self._process.exitcode

    def terminate(self) -> None:
        self._process.terminate()

    def wait(self) -> None:
        self._process.join()


def _run(options: Sequence[str]) -> None:
    """Run an agent, without the handlers of signals and logs that `prime dev` has set for itself."""
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    if signal.getsignal(signal.SIGINT) != signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    logging.getLogger().handlers.clear()
    start.main(options, "prime agent start")
