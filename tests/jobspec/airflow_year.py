"""The jobs of data/airflow_jobs.yaml, and their ticks in 2026 as a real Airflow 2 has computed them."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from agent.jobspec.files.job import parse_job
from agent.jobspec.jobspec import JobSpec

DATA = Path(__file__).parent / "data"
BEGIN, END = datetime(2026, 1, 1, tzinfo=UTC), datetime(2027, 1, 1, tzinfo=UTC)
TICKS: dict[str, Any] = json.loads((DATA / "airflow_ticks.json").read_text())
_AS_RECORDED = pytest.mark.skipif(
    datetime(2026, 11, 2, tzinfo=ZoneInfo("America/Havana")).utcoffset() != timedelta(hours=-5),
    reason="this host's time zones have newer rules for Havana than the recorded ticks",
)
NAMES = [pytest.param(name, marks=[_AS_RECORDED] if name == "midnights.havana" else []) for name in TICKS]


def read_jobs() -> dict[str, JobSpec]:
    """The jobs by name, which are valid."""
    texts = (DATA / "airflow_jobs.yaml").read_text().split("\n---\n")[1:]
    read = [parse_job(text, "job.yaml") for text in texts]
    assert [one.problems for one in read if one.problems] == []
    return {one.job.name: one.job for one in read if one.job is not None}


def times(first: str, count: int, step_s: int) -> list[datetime]:
    """A row of times, as the files have it in short."""
    return [datetime.fromisoformat(first) + number * timedelta(seconds=step_s) for number in range(count)]


def ticks_of(name: str) -> list[datetime]:
    """The ticks of a job in the year."""
    return [at for first, count, step_s in TICKS[name] for at in times(first, count, step_s)]
