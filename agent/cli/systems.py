"""What commands say on systems that cannot run them. Agents need Linux, and most other commands need POSIX."""

from __future__ import annotations

import os
import re
import select
import shlex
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
_WSL: Final = "install prime in WSL 2 (`wsl --install`), and run the command there"


def is_linux() -> bool:
    """Return whether this system has the calls that an agent needs."""
    return hasattr(select, "epoll") and not _is_windows()


def _is_windows() -> bool:
    return not hasattr(os, "getuid")


def typed_words() -> list[str]:
    """Return the arguments of the current command line."""
    words: list[str] = click.get_current_context().meta[WORDS]
    return words


def refuse_agent(
    what: str, words: Sequence[str], *, root: Path | None = None, port: int = 0, then: str = ""
) -> NoReturn:
    """Exit with the command that runs an agent in a container instead.

    Args:
        what: the subject of the message.
        words: the arguments of prime in the container.
        root: the project folder, which has the same path in the container.
        port: the port of this machine that leads to the agent, 0 = none.
        then: a sentence about its use.
    """
    if _is_windows():
        _fail(f"{what} needs Linux: {_WSL}")
    volume = "prime" if root is None else f"prime-{re.sub(r'[^a-zA-Z0-9_.-]+', '-', root.name)}"
    command = ["docker", "run", "--rm", "--init", "--no-healthcheck", "-v", f"{volume}:{DATA}"]
    command += ["-p", f"127.0.0.1:{port}:{PUBLISHED.partition(':')[2]}"] if port else []
    if root is not None:
        command += ["-v", f"{root}:{root}", "-w", str(Path.cwd() if Path.cwd().is_relative_to(root) else root)]
    build = "Build the image in a clone of prime (`docker build -t prime .`), then run"
    _fail(f"{what} needs Linux. {then}{then and '. '}{build}:\n\n  {shlex.join([*command, 'prime', *words])}\n")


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
            _fail(f"this command does not work on Windows, which has no {error.name}: {_WSL}")
        _fail(f"this command needs {error.name} of Linux: run it on the agent's host, or in its container")


def _fail(message: str) -> NoReturn:
    click.echo(f"error: {message}", err=True)
    raise SystemExit(USAGE)
