"""Local attempts."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from executors import supervisor_client
from tests.executors.processes import Processes, left_of
from tests.framework.open_files import open_files, opened_since
from tests.framework.waiting import WAIT_S


@pytest.fixture(scope="session", autouse=True)
def _supervisors_are_collected() -> Iterator[None]:
    """A supervisor may end after its executor. The next executor collects it, but none follows the last test."""
    yield
    for process in supervisor_client._left:
        process.wait(WAIT_S)


@pytest.fixture
def processes(tmp_path: Path) -> Iterator[Processes]:
    """Each test leaves no process and no open file behind."""
    before = open_files()
    processes = Processes(tmp_path)
    yield processes
    left = [pid for spec in processes.specs for pid in left_of(spec)]
    for pid in left:  # a test that failed must not burden those after it
        os.kill(pid, signal.SIGKILL)
    assert left == []
    assert not opened_since(before)
