"""The keys `revision` and `revision_since`."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from agent.jobspec.errors import Severity
from agent.jobspec.files.job import dump_job, parse_job
from agent.jobspec.revisions import kept_through_ms
from agent.jobspec.timeline import BEGINNING_MS, Timeline
from agent.util.timestamps import milliseconds
from tests.jobspec.specs import job

BY_HAND = "version: 3\nname: load\nowner: me\ntask: {name: shell}\n"
DAILY = f"{BY_HAND}schedule: {{start_date: 2026-01-01, interval: '@daily', location: Europe/Berlin}}\n"


def test_a_job_is_written_back_with_its_revision_and_the_first_one_changes_nothing() -> None:
    revised = job(f"{DAILY}revision: 2\nrevision_since: 2026-03-01\n")
    assert (revised.revision, revised.revision_since, job(dump_job(revised))) == (2, "2026-03-01", revised)
    assert job(f"{DAILY}revision: 1\n") == job(DAILY)


@pytest.mark.parametrize(
    "line",
    ["revision: 0", "revision: v2", "revision: 1.5", "revision_since: 2026-02-30", "revision_since: 2026-03-01T02:00"],
)
def test_a_wrong_value_is_one_error_at_its_key(line: str) -> None:
    (problem,) = parse_job(f"{DAILY}{line}\n", "job.yaml").problems
    assert (problem.key, problem.severity) == (line.partition(":")[0], Severity.ERROR)


def test_a_revision_without_a_schedule_gets_a_warning() -> None:
    (problem,) = parse_job(f"{BY_HAND}revision: 2\n", "job.yaml").problems
    assert (problem.key, problem.severity) == ("revision", Severity.WARNING)


def test_the_day_begins_in_the_zone_of_the_ticks() -> None:
    timeline = Timeline.of(job(DAILY).schedule)
    assert kept_through_ms(timeline, "2026-03-01") + 1 == milliseconds(datetime(2026, 2, 28, 23, tzinfo=UTC))
    assert {kept_through_ms(timeline, since) for since in ("", "0001-01-01")} == {BEGINNING_MS}
