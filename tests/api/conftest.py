"""Fixtures for all tests of the API and of the use cases behind it."""

from __future__ import annotations

import math
from collections.abc import Sequence

import pytest

from agent.days.problems import problems
from agent.days.problems.survey.endings import EndedRun, Endings
from tests.framework.waiting import WAIT_S


@pytest.fixture(autouse=True)
def current_problems(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make reports of problems independent of the machine's speed.

    An agent uses a report again if it took long, and leaves out the causes that it cannot read within a second.
    """
    read = Endings.read

    async def read_patiently(self: Endings, runs: Sequence[EndedRun], most: int, _patience_s: float) -> None:
        await read(self, runs, most, WAIT_S)

    monkeypatch.setattr(problems, "CHEAP_S", math.inf)
    monkeypatch.setattr(Endings, "read", read_patiently)
