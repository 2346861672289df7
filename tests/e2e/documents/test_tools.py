"""What pages tell of the project's own tools is so. The chaos tests' command is typed in tests/e2e/chaos."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from tests.e2e.documents.conftest import ROOT
from tests.e2e.documents.reader import Shell, document, follow
from tests.framework.effort import effort

pytestmark = pytest.mark.timeout(effort(short=300, long=1200))  # the simulations share the processors with other lanes
BENCHMARKS = "docs/performance.md"
SIMULATIONS = "docs/design/verification.md"  # tests/chaos runs the same simulations


@pytest.mark.parametrize("page", effort(short=[BENCHMARKS], long=[BENCHMARKS, SIMULATIONS]))
def test_a_tool_does_what_its_page_shows(page: str) -> None:
    shell = Shell(ROOT, os.environ)
    try:
        follow(document(page).partition("## Chaos tests")[0], shell)
    finally:
        shell.close()


@pytest.mark.walk
def test_the_benchmark_of_consensus_gives_a_row() -> None:
    words = ["--only=prime", "--loop=asyncio", "--seconds=0.2", "--repeats=1", "--kills=1"]
    command = [sys.executable, "-m", "tests.bench.consensus", *words]
    assert "fsync, CURVE; asyncio |" in subprocess.check_output(command, cwd=ROOT, text=True)
