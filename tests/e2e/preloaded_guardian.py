"""The start of a private agent by a command that runs in the process of the tests, which must not be forked."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from unittest.mock import patch

from agent.testing import private_agent, processes
from tests.e2e import preloaded


def forking() -> AbstractContextManager[object]:
    """Return a context in which the guardian is forked from the process of `preloaded.py`. It then forks its agent."""
    return patch.object(private_agent, "start_module", _start_guardian)


def spawning() -> AbstractContextManager[object]:
    """Return a context in which the guardian is a new program."""
    return patch.object(processes, "_has_threads", lambda: True)


def _start_guardian(
    module: str, arguments: Sequence[str], environment: Mapping[str, str], *, stdin: int, log: int, plain: bool
) -> processes.Child:
    if plain:  # its system may lack what `preloaded.py` needs
        return processes.start_module(module, arguments, environment, stdin=stdin, log=log, plain=plain)
    nursery = preloaded.nursery_for(environment.get("LD_PRELOAD", ""))
    return nursery.start(arguments, [log, stdin], environment, Path.cwd())
