"""`make stalls` pauses the test processes and agents of its own run, except in tests of failover."""

from __future__ import annotations

import fcntl
import random
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.framework import stalls
from tests.framework.waiting import until

# A run with one test process, which has an agent and a task. It prints their numbers, and all end with its input.
RUN = 'exec 3<&0; sh -c "$1" <&3; true'
TEST_PROCESS = "sh -c 'read -r _' agent start <&3 & agent=$!; cat <&3 & echo $$ $agent $!; wait"


@pytest.fixture
def run(tmp_path: Path) -> Iterator[tuple[int, int, int, int]]:
    """The numbers of a run, its test process, an agent and a task."""
    command = ["sh", "-c", RUN, "run", TEST_PROCESS]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        tests, agent, task = map(int, process.stdout.readline().split())
        until(lambda: stalls.agents_of(tests), "the agent has started")
        (tmp_path / str(tests)).write_text("a test")
        yield process.pid, tests, agent, task


def stopped(*processes: int) -> set[int]:
    return {pid for pid in processes if "State:\tT" in Path(f"/proc/{pid}/status").read_text()}


def test_the_test_process_or_its_agent_is_paused_and_continued(
    run: tuple[int, int, int, int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    seen: list[set[int]] = []
    monkeypatch.setattr(stalls, "sleep", lambda _seconds: seen.append(until(lambda: stopped(*run), every_s=0.001)))
    chance = random.Random(1)
    for _ in range(6):
        assert stalls.pause_one(run[0], tmp_path, chance)
        assert not stopped(*run)
    assert {tuple(one) for one in seen} == {(run[1],), (run[2],)}


def test_a_locked_test_and_a_process_of_another_run_are_spared(run: tuple[int, int, int, int], tmp_path: Path) -> None:
    assert not stalls.pause_one(run[3], tmp_path, random.Random(1))  # the test process is not below the task
    with (tmp_path / str(run[1])).open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        assert not stalls.pause_one(run[0], tmp_path, random.Random(1))


def test_a_test_of_failover_locks_its_file_and_the_exit_code_is_that_of_the_run(tmp_path: Path) -> None:
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = failover\n")
    (tmp_path / "test_it.py").write_text(
        "import os, pathlib, pytest\n"
        "def locks(): return f' WRITE {os.getpid()} ' in pathlib.Path('/proc/locks').read_text()\n"
        "@pytest.mark.failover\n"
        "def test_exempt(): assert locks()\n"
        "def test_other(): assert not locks()\n"
        "def test_red(): assert False\n"
    )
    command = [
        sys.executable,
        "-m",
        "tests.framework.stalls",
        "env",
        "PYTEST_ADDOPTS=",
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1",
    ]
    command += [sys.executable, "-m", "pytest", "-p", "tests.framework.stalls", str(tmp_path)]
    done = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False)
    assert (done.returncode, "1 failed, 2 passed" in done.stdout) == (1, True), done.stdout + done.stderr
