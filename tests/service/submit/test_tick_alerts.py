"""Ticks without a run are told of, by the leader's loops and with the rules of the job as it is applied."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest

from agent.errors import Refusal
from agent.jobspec.timeline import Timeline
from agent.leader.schedules import tick_deadlines
from agent.leader.schedules.scheduler import Tick
from agent.runtable.rows.notification_rows import Event
from agent.service.submit import scheduled_runs
from agent.service.submit.runs import Runs
from agent.util.timestamps import milliseconds
from tests.api.harness import Prime, in_loop, prime
from tests.service.calls import CALLER, file

JOB = """version: 3
name: told
owner: someone
schedule: {start_date: 2026-01-01, interval: "@every 1s"}
behavior:
  notify:
    - {on: sla_miss, config: {after_tick: 1s}, channels: ['slack://#late']}
    - {on: failure, channels: ['slack://#failed']}
task: {name: container, executor: mock, config: {IMAGE: none}}
"""


async def first_event(agent: Prime) -> Event:
    await agent.until(lambda: bool(agent.replica.table.rows.events))
    return next(iter(agent.replica.table.rows.events.values()))


@in_loop
async def test_a_disabled_schedule_is_told_of_when_the_deadline_of_a_tick_passes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tick_deadlines, "GRACE_MS", 100)
    async with prime(tmp_path) as agent:
        await agent.service.applier.put_jobs("p", "n", [file(text=JOB)], CALLER)
        await agent.service.schedules.disable("p", ["told"], "vacation", CALLER)
        agent.start("tick deadlines")
        event = await first_event(agent)
        assert (event.kind, event.endpoint, event.run_id) == ("sla_miss", "p/n: slack://#late", "")
        assert (event.job, event.reason) == ("told", "disabled")
        await agent.until(lambda: len(agent.replica.table.rows.events) > 1)  # the next tick


@in_loop
async def test_a_job_of_which_no_run_can_be_made_is_told_of_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(*_args: object, **_options: object) -> None:
        raise Refusal("spec_invalid", "its hooks wait for each other", 422)

    async with prime(tmp_path) as agent:
        await agent.service.applier.put_jobs("p", "n", [file(text=JOB)], CALLER)
        monkeypatch.setattr(Runs, "prepare_scheduled", refuse)
        agent.start("schedules")
        event = await first_event(agent)
        assert (event.kind, event.endpoint, event.reason) == ("missed", "p/n: slack://#failed", "invalid")
        assert event.message == "its hooks wait for each other"


@in_loop
async def test_an_error_in_the_dependencies_of_a_job_is_told_of_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_args: object, **_more: object) -> None:
        raise OverflowError("date value out of range")

    async with prime(tmp_path) as agent:
        text = JOB + "dependencies: [{job: other}]\n"
        await agent.service.applier.put_jobs("p", "n", [file(text=text)], CALLER)
        monkeypatch.setattr(scheduled_runs, "gates_at", fail)
        agent.start("schedules")
        event = await first_event(agent)
        assert (event.kind, event.reason) == ("missed", "invalid")
        assert "out of range" in event.message


@in_loop
async def test_an_error_in_one_job_stops_no_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    look = tick_deadlines.latest_overdue

    def latest_overdue(timeline: Timeline, rule: str, now: datetime) -> datetime | None:
        if timeline.parts[0].spec.interval == "@every 2s":
            raise OverflowError
        return look(timeline, rule, now)

    monkeypatch.setattr(tick_deadlines, "GRACE_MS", 100)
    monkeypatch.setattr(tick_deadlines, "latest_overdue", latest_overdue)
    async with prime(tmp_path) as agent:
        bad = JOB.replace("told", "bad").replace("every 1s", "every 2s")
        await agent.service.applier.put_jobs("p", "n", [file("bad", bad), file(text=JOB)], CALLER)
        agent.start("tick deadlines")
        assert (await first_event(agent)).job == "told"


@in_loop
async def test_of_ticks_that_get_their_runs_too_late_only_the_latest_has_its_deadline(tmp_path: Path) -> None:
    """As after an outage, or when the job that another one runs after catches up."""
    schedule = '{start_date: 2020-01-01, end_date: 2020-01-03, interval: "@daily"}'
    daily = JOB.replace('{start_date: 2026-01-01, interval: "@every 1s"}', schedule)
    follower = daily.replace("told", "next").replace(schedule, "{after: told}")
    async with prime(tmp_path) as agent:
        await agent.service.applier.put_jobs("p", "n", [file(text=daily), file("next", follower)], CALLER)
        days = [milliseconds(datetime(2020, 1, day, tzinfo=UTC)) for day in (2, 3, 4)]
        for name, job in agent.replica.table.rows.jobs["p"].items():
            runs = await agent.service.scheduled_runs.make([Tick("p", name, at_ms, job.spec) for at_ms in days])
            due = [[rule.due_ms for rule in run.wants if rule.deadline] for run in runs if not isinstance(run, Refusal)]
            assert due == [[None], [None], [days[-1] + 1000]], name
