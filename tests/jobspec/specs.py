"""Jobs and plugins from text, and the times of a run of them."""

from __future__ import annotations

from datetime import UTC, datetime

from agent.jobspec.files.job import parse_job
from agent.jobspec.files.plugin import Plugin, parse_plugin
from agent.jobspec.jobspec import JobSpec

AT = datetime(2022, 7, 5, 2, 10, 10, tzinfo=UTC)
STARTED = datetime(2022, 7, 6, 1, 2, 3, tzinfo=UTC)


def plugin(text: str) -> Plugin:
    made, problems = parse_plugin(text, "plugin.yaml")
    assert made is not None, problems
    return made


def job(text: str) -> JobSpec:
    parsed = parse_job(text, "job.yaml")
    assert parsed.job is not None, parsed.problems
    return parsed.job
