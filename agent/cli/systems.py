"""What commands say on systems that cannot run them. Production needs Linux, and most commands need POSIX."""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from types import ModuleType
from typing import Final, NoReturn

import click

USAGE: Final = 2
WORDS: Final = "prime.words"  # key in the context that all commands share
PUBLISHED: Final = "0.0.0.0:9100"  # in the container
DATA: Final = "/var/lib/prime"  # in the image
_POSIX_MODULES: Final = frozenset({"fcntl", "grp", "pwd", "resource", "termios"})
_WSL: Final = "install prime from its clone in WSL 2 (`wsl --install`), and run the command there"


def is_linux() -> bool:
    """Return whether this system has the calls that an agent needs."""
    return sys.platform == "linux" and not _is_windows()


def _is_windows() -> bool:
    return not hasattr(os, "getuid")


def typed_words() -> list[str]:
    """Return the arguments of the current command line."""
    words: list[str] = click.get_current_context().meta[WORDS]
    return words


def refuse_windows(what: str) -> None:
    """Exit on Windows, where no agent runs. what: the subject of the message."""
    if _is_windows():
        _fail(f"{what} requires Linux: {_WSL}")


def refuse_agent(then: str) -> NoReturn:
    """Exit with the command that runs an agent in a container instead. then: a sentence about its use."""
    refuse_windows("an agent")
    _fail(f"an agent requires Linux. {then}. {_in_container(['agent', 'start'], None, 0)}")


def suggest_container(words: Sequence[str], root: Path, port: int = 0) -> None:
    """Print the way out after a failed start in plain mode. The arguments are those of `_in_container`."""
    way = _in_container(words, root, port)
    click.echo(f"note: if plain mode does not work on this system, use a container. {way}", err=True)


def _in_container(words: Sequence[str], root: Path | None, port: int) -> str:
    """Return how to run a command in a container.

    Args:
        words: the arguments of prime in the container.
        root: the project folder, which has the same path in the container.
        port: the port of this machine that leads to the agent, 0 = none.
    """
    volume = "prime" if root is None else f"prime-{re.sub(r'[^a-zA-Z0-9_.-]+', '-', root.name)}"
    command = ["docker", "run", "--rm", "--init", "--no-healthcheck", "-v", f"{volume}:{DATA}"]
    command += ["-p", f"127.0.0.1:{port}:{PUBLISHED.partition(':')[2]}"] if port else []
    if root is not None:
        command += ["-v", f"{root}:{root}", "-w", str(Path.cwd() if Path.cwd().is_relative_to(root) else root)]
    build = "Build the image in a clone of prime (`docker build -t prime .`), then run"
    return f"{build}:\n\n  {shlex.join([*command, 'prime', *words])}\n"


@contextmanager
def explained() -> Iterator[None]:
    """Exit with a message if a command needs a module or a call that Python does not have on this system."""
    try:
        yield
    except (ModuleNotFoundError, AttributeError) as error:
        is_missing = isinstance(getattr(error, "obj", None), ModuleType) or error.name in _POSIX_MODULES
        if is_linux() or not is_missing:
            raise
        if _is_windows():
            _fail(f"this command does not work on Windows, which lacks {error.name}: {_WSL}")
        _fail(f"this command requires Linux ({error.name} is missing); run it on the agent's host, or in its container")


def _fail(message: str) -> NoReturn:
    click.echo(f"error: {message}", err=True)
    raise SystemExit(USAGE)
