"""What jobs get that do not set it: retries, a window, and the ticks of their schedule."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest

from agent.errors import Refusal
from agent.jobspec.jobspec import JobSpec, RetrySpec, ScheduleSpec, TaskSpec
from agent.service.auth.caller import Caller
from agent.service.context import JobFile, RunRequest
from agent.service.replays.request import ReplayRequest, period_of
from tests.api.harness import Prime, in_loop, prime

AT = datetime(2026, 3, 2, tzinfo=UTC)
JOB = """
version: 3
name: load
owner: me
schedule: {{start_date: "2026-01-01", interval: "@daily"}}
task: {{name: shell, config: {{SCRIPT: "echo $DSTART"}}, window: {{{window}}}}}
behavior: {{{behavior}}}
"""


async def apply(agent: Prime, window: str = "size: 1d", behavior: str = "") -> tuple[str, ...]:
    """Apply the job and return the notes, without that about its schedule."""
    file = JobFile("load/job.yaml", JOB.format(window=window, behavior=behavior))
    notes = (await agent.service.applier.put_jobs("p", "n", [file], Caller())).notes
    return tuple(note for note in notes if "first runs" not in note)


async def retry(agent: Prime) -> RetrySpec:
    """The retries that a run of the job would get now."""
    catalog = agent.service.catalog
    blob = await catalog.job_blob(catalog.job("p", "load"))
    return (await agent.service.runs.prepare("p", "n", blob, RunRequest(), AT)).bundle.job.behavior.retry


@in_loop
async def test_a_project_sets_the_retries_of_jobs_that_set_none(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        put_project = agent.service.catalog.put_project
        await apply(agent)
        assert await retry(agent) == RetrySpec(count=0)
        await put_project("p", config={"retry.count": "2", "retry.delay": "1m"})
        assert await retry(agent) == RetrySpec(count=2, delay_s=60)
        await put_project("p", config={"retry.delay": "1m"})
        assert await retry(agent) == RetrySpec(count=3, delay_s=60)
        await apply(agent, behavior="retry: {count: 0}")
        assert await retry(agent) == RetrySpec(count=0)


@in_loop
async def test_retries_of_a_project_are_checked(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        for key, value in (("retry.count", "100"), ("retry.count", "-1"), ("retry.count", ""), ("retry.delay", "5")):
            with pytest.raises(Refusal) as refused:
                await agent.service.catalog.put_project("p", config={key: value})
            assert (refused.value.code, key in refused.value.message) == ("invalid", True)


def period(start: str, end: str) -> tuple[datetime, datetime]:
    schedule = ScheduleSpec(start_date="2024-11-01", end_date="2024-11-05", interval="0 2 * * *")
    job = JobSpec(version=2, name="load", owner="me", schedule=schedule, task=TaskSpec(name="shell"))
    return period_of(ReplayRequest(project="p", job="load", start=start, end=end), job, AT)


def test_a_replay_covers_the_ticks_that_belong_to_the_schedule() -> None:
    """`start_date` and `end_date` bound the start of a data interval, which ends at the tick."""
    first, last = datetime(2024, 11, 2, 2, tzinfo=UTC), datetime(2024, 11, 5, 2, tzinfo=UTC)
    assert period("2024-11-01", "2024-11-05") == (first, last)
    assert period("2024-11-01", "2024-11-05T02:00:00Z") == (first, last)


@pytest.mark.parametrize(
    ("start", "end", "code"),
    [
        ("2024-10-31", "2024-11-05", "before_start"),
        ("2024-11-01", "2024-11-01", "no_ticks"),
        ("2024-11-01", "2024-11-06", "after_end"),
    ],
)
def test_a_replay_outside_of_the_schedule_is_refused(start: str, end: str, code: str) -> None:
    with pytest.raises(Refusal) as refused:
        period(start, end)
    assert refused.value.code == code
