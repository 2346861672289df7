"""The reference: a script that runs twice in its own checkout, as cron would run it."""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from tests.scripts.cases import Case

ATTEMPTS: Final = 3  # of a script whose job has retries
COMMIT: Final = "the script's last commit"


@dataclass
class Run:
    """What one run did: the lines that it sent, and whether it succeeded."""

    succeeded: bool
    sent: list[str] = field(default_factory=list)


def write(folder: Path, files: Mapping[str, str]) -> None:
    """Write files by their relative paths."""
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def make_repository(folder: Path, message: str = COMMIT) -> None:
    """Turn a folder into a Git repository with one commit."""
    folder.mkdir(parents=True, exist_ok=True)
    author = ("-c", "user.name=me", "-c", "user.email=me@example.com", "-c", "commit.gpgsign=false")
    for command in (("init", "-q"), (*author, "commit", "-q", "--allow-empty", "-m", message)):
        subprocess.run(("git", *command), cwd=folder, check=True, capture_output=True)


def make_outside(case: Case, outside: Path) -> None:
    """Create the rest of the world for a case."""
    write(outside, {"sent": "", **{name: text for habit in case.habits for name, text in habit.outside.items()}})
    if any(habit.needs_git for habit in case.habits):
        make_repository(outside / "repository")


def take_sent(outside: Path) -> list[str]:
    """Return the lines that were sent since the last call."""
    lines = (outside / "sent").read_text().splitlines()
    (outside / "sent").write_text("")
    return [line.rstrip() for line in lines]


def run_directly(case: Case, folder: Path) -> list[Run]:
    """Return the two runs of a case in a new folder. A repair must match the fixed script in a fresh checkout."""
    case = case.intended()
    outside, checkout = folder / "outside", folder / "home/checkout"
    make_outside(case, outside)
    _check_out(case, checkout)
    first = _run(case, checkout, outside)
    if case.layout == "repair":
        case = case.edited()
        shutil.rmtree(checkout)
        _check_out(case, checkout)
        (outside / "warehouse").touch()
    return [first, _run(case, checkout, outside)]


def _check_out(case: Case, checkout: Path) -> None:
    write(checkout, case.repository() | {".env": case.named("".join(habit.dotenv for habit in case.habits))})
    if case.value and case.value.channel == "sql":
        write(checkout, {"in/query.sql": case.query(case.value.direct)})
    if any(habit.needs_git for habit in case.habits):
        make_repository(checkout)


def _run(case: Case, checkout: Path, outside: Path) -> Run:
    environment = {"PATH": os.environ["PATH"], "HOME": str(checkout.parent), "OUTSIDE": str(outside)}
    is_shell = case.kind in ("shell", "inline")
    words = ["sh", f"{case.name}/run.sh"] if is_shell else [sys.executable, "-S", f"{case.name}/run.py"]
    if case.value and case.value.channel != "sql":
        typed = case.value.direct.replace("$OUTSIDE", str(outside))
        if case.value.channel == "env":
            environment["VALUE"] = typed
        else:
            words.append(typed)

    def succeeds(command: str) -> bool:
        line = f"set -a; . ./.env; {command}"
        done = subprocess.run(("sh", "-c", line), cwd=checkout, env=environment, capture_output=True, check=False)
        return done.returncode == 0

    before, after = case.other_commands()
    attempts = ATTEMPTS if case.is_flaky else 1
    first_commands = [case.named(command) for habit in case.habits for command in habit.first_commands]
    commands = filter(None, (*first_commands, before, shlex.join(words), after))
    succeeded = all(any(succeeds(command) for _attempt in range(attempts)) for command in commands)
    return Run(succeeded, take_sent(outside))
