"""A program that runs the checks, and pauses one of their test processes or agents now and then: `make stalls`.

It is also a plugin of pytest. Each test process of that run announces itself by a file, and locks the file during a
test with the marker `failover`. A pause takes the same lock, so it never falls into such a test.
"""

from __future__ import annotations

import argparse
import fcntl
import os
import random
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from time import sleep, strftime
from typing import Final

import pytest

from executors.pidfd import open_pidfd, send_signal

FOLDER: Final = "STALLS_FOLDER"
PAUSE_S: Final = 2.0
_folder = os.environ.pop(FOLDER, None)  # a pytest that a test starts is not paused by itself


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[None]:
    """Announce the test, and keep pauses away from it if it is exempt."""
    if _folder is None:
        return (yield)
    with Path(_folder, str(os.getpid())).open("w") as file:
        print(item.nodeid, end="", file=file, flush=True)
        if item.get_closest_marker("failover"):
            fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


def descendants(root: int) -> dict[int, int]:
    """Return the parent of each process below this one, except those that are stopped or have ended."""
    children: dict[int, list[int]] = {}
    for file in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):  # it has ended
            state, parent = file.read_text().rpartition(")")[2].split()[:2]
            if state not in "TtZX":
                children.setdefault(int(parent), []).append(int(file.parent.name))
    found, parents = {}, [root]
    for parent in parents:
        found |= dict.fromkeys(children.get(parent, ()), parent)
        parents += children.get(parent, ())
    return found


def agents_of(process: int) -> list[int]:
    """Return the agents below a test process: commands `agent start`, and forks of `prime dev` and `preloaded.py`."""

    def words(pid: int) -> bytes:
        with suppress(OSError):
            return Path(f"/proc/{pid}/cmdline").read_bytes()
        return b""

    def is_agent(pid: int, parent: int) -> bool:
        is_fork_of_dev = b"\0dev\0" in words(pid) and words(pid) == words(parent)
        return is_fork_of_dev or b"\0agent\0start\0" in words(pid) or b"\0tests.e2e.preloaded\0" in words(parent)

    return [pid for pid, parent in descendants(process).items() if is_agent(pid, parent)]


def pause_one(run: int, folder: Path, chance: random.Random) -> bool:
    """Pause a test process below `run`, or one of its agents. Return False if none can be paused now."""
    processes = [pid for pid in descendants(run) if (folder / str(pid)).exists()]
    if not processes:
        return False
    process = chance.choice(processes)
    with (folder / str(process)).open() as file, suppress(BlockingIOError, ProcessLookupError):
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        victim = chance.choice([process, *agents_of(process)])
        descriptor = open_pidfd(victim)
        try:
            if victim not in descendants(run):  # it has just ended, and another process has its number
                return False
            send_signal(descriptor, signal.SIGSTOP)
            what = "the test process" if victim == process else f"agent {victim}"
            print(f"{strftime('%T')} pausing {what} in {file.read()}", flush=True)  # noqa: T201
            sleep(PAUSE_S)
            return True
        finally:
            with suppress(ProcessLookupError):  # its test has killed it
                send_signal(descriptor, signal.SIGCONT)
            os.close(descriptor)
    return False


def main() -> int:
    """Run the command with pauses, and return its exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.framework.stalls", description=__doc__)
    parser.add_argument("--every", type=float, default=60.0, metavar="SECONDS", help="the mean time between pauses")
    parser.add_argument("command", nargs=argparse.REMAINDER, help="scripts/check, or a pytest, with its arguments")
    options = parser.parse_args()
    if not options.command:
        parser.error("expected a command, such as scripts/check")
    for number in (signal.SIGTERM, signal.SIGHUP):  # so that a paused process is continued
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, lambda number, _frame: sys.exit(128 + number))
    chance, pauses, wait_s = random.Random(), 0, options.every / 2
    with (
        tempfile.TemporaryDirectory(prefix="prime-stalls-") as folder,
        subprocess.Popen(options.command, env=os.environ | {FOLDER: folder}) as run,
    ):
        try:
            while run.poll() is None:
                try:
                    run.wait(wait_s)
                except subprocess.TimeoutExpired:
                    paused = pause_one(os.getpid(), Path(folder), chance)
                    pauses += paused
                    wait_s = chance.uniform(0.5, 1.5) * options.every if paused else min(1.0, options.every)
        finally:
            run.terminate()
    print(f"{pauses} pauses; exit code {run.returncode}")  # noqa: T201
    return run.returncode


if __name__ == "__main__":
    sys.exit(main())
