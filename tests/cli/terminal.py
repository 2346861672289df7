"""Runs `prime` in this process, in a folder of the test's choice."""

from __future__ import annotations

import json
import os
import pty
import sys
from contextlib import chdir, suppress
from dataclasses import dataclass
from pathlib import Path
from threading import Thread
from typing import Any

from click.testing import CliRunner

from agent.cli.main import cli
from tests.e2e.preloaded_guardian import forking, spawning

DATA = Path(__file__).parent / "data"
SHOP = DATA / "shop"
BROKEN = DATA / "broken"
UNUSED_URL = "http://127.0.0.1:1"  # a port on which nothing listens


@dataclass(frozen=True, slots=True)
class Answer:
    """What a command left: its exit code, and what it wrote."""

    code: int
    out: str
    err: str

    def json(self) -> Any:
        """The JSON document on stdout; fails with stderr where there is none."""
        try:
            return json.loads(self.out)
        except ValueError:
            raise AssertionError(f"exit code {self.code}, {self.out!r}, {self.err!r}") from None


def prime(
    *words: str | Path,
    folder: Path | None = None,
    stdin: str | bytes | None = None,
    env: dict[str, str] | None = None,
    is_cold: bool = False,
) -> Answer:
    """Run a command. Whatever else is raised than what a terminal would be told is a failure of the test.

    is_cold: the guardian of a private agent is a new program, as it is for a command with threads.
    """
    environment = {"PRIME_HOST": None, "PRIME_ENVIRONMENT": None, "NO_COLOR": None, **(env or {})}
    with chdir(folder or Path.cwd()), spawning() if is_cold else forking():
        done = CliRunner().invoke(
            cli, [os.fspath(word) for word in words], input=stdin, env=environment, prog_name="prime"
        )
    if done.exception is not None and not isinstance(done.exception, SystemExit):
        raise done.exception
    return Answer(done.exit_code, done.stdout, done.stderr)


def on_terminal(*words: str | Path, folder: Path | None = None) -> str:
    """What a command writes, stdout and stderr together, where both are a terminal."""
    shown = bytearray()
    ours, theirs = pty.openpty()

    def read() -> None:
        with suppress(OSError):  # the other side is closed
            while piece := os.read(ours, 65536):
                shown.extend(piece)

    reader = Thread(target=read)
    reader.start()
    before = sys.stdout, sys.stderr
    with chdir(folder or Path.cwd()), os.fdopen(theirs, "w") as out, os.fdopen(os.dup(theirs), "w") as err:
        sys.stdout, sys.stderr = out, err
        try:
            cli([os.fspath(word) for word in words], prog_name="prime")
        except SystemExit:
            pass
        finally:
            sys.stdout, sys.stderr = before
    reader.join()
    os.close(ours)
    return shown.decode().replace("\r\n", "\n")
