"""Lets `prime test` fork its guardian from the process of `preloaded.py`. The guardian then forks its agent.

Only the two starts of a program are replaced. The guardian runs its own code, and is the parent of the agent.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import subprocess
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import IO, Any
from unittest.mock import patch

from agent.testing import guardian, private_agent
from tests.e2e import preloaded


def forking() -> AbstractContextManager[object]:
    """Return a context in which `prime test` in this process forks its guardian."""
    return _replacing_popen(private_agent, _start_guardian)


def _replacing_popen(module: ModuleType, popen: Callable[..., object]) -> AbstractContextManager[object]:
    return patch.object(module, "subprocess", SimpleNamespace(**{**vars(subprocess), "Popen": popen}))


def _arguments(command: list[str], module: str) -> list[str]:
    return command[command.index(module) + 1 :]


def _start_guardian(command: list[str], env: Mapping[str, str], stderr: IO[bytes], **options: Any) -> object:
    if guardian.PLAIN in command:  # its system may lack what `preloaded.py` needs
        return subprocess.Popen(command, env=env, stderr=stderr, **options)
    arguments = _arguments(command, guardian.__name__)
    return preloaded.start(arguments, stderr, env, Path.cwd(), is_guardian=True)


def guard(folder: str, *command: str) -> int:
    """Be the guardian, in a forked process. Return its exit code."""
    os.setsid()
    with _replacing_popen(guardian, _Agent):
        return guardian.main(Path(folder), list(command))


class _Agent:
    """A fork of the guardian, with the part of `subprocess.Popen` that the guardian uses. Both have the same log."""

    def __init__(self, command: list[str], **_streams: object) -> None:
        self._process = multiprocessing.get_context("fork").Process(target=_run_agent, args=[command])
        self._process.start()
        self.terminate = self._process.terminate

    def poll(self) -> int | None:
        return self._process.exitcode

    def wait(self, timeout_s: float) -> None:
        self._process.join(timeout_s)


def _run_agent(command: list[str]) -> None:
    from agent.cli.main import cli

    with Path(os.devnull).open() as nothing:
        os.dup2(nothing.fileno(), 0)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):  # `exec` would drop the guardian's handlers
        signal.signal(number, signal.SIG_DFL)
    cli(_arguments(command, "agent.cli.main"), prog_name="prime")
