"""What an apply would change, found without applying it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from agent.errors import Refusal
from agent.service.auth.caller import Caller
from agent.service.context import JobFile
from agent.service.jobs.changes import Settings
from agent.service.jobs.job_plans import PlannedJobView, PlannedValueView
from tests.api.harness import Prime, in_loop, job_yaml, prime
from tests.framework.blobs import lose, stored

CALLER = Caller(name="anna")
DAILY = 'schedule: {start_date: "2024-01-01", interval: "@daily"}\n'
HOURLY = 'schedule: {start_date: "2024-01-01", interval: "@hourly"}\n'


def file(extra: str = "", assets: dict[str, bytes] | None = None, **config: str) -> JobFile:
    return JobFile("hello/job.yaml", job_yaml(**config) + extra, assets or {})


async def apply(agent: Prime, job: JobFile) -> None:
    await agent.service.applier.put_jobs("p", "n", [job], CALLER)


async def plan(agent: Prime, job: JobFile, **more: Any) -> PlannedJobView:
    (found,) = await agent.service.job_plans.plan("p", "n", [job], **more)
    return found


def ticks(found: PlannedJobView) -> tuple[str | None, ...] | None:
    """The times of day of the next ticks before and after."""
    if found.next_tick is None:
        return None
    return tuple(None if at is None else f"{at:%Y-%m-%d}" for at in (found.next_tick.before, found.next_tick.after))


@in_loop
async def test_values_and_texts_that_differ_are_told_by_their_keys(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, file(assets={"q.sql": b"a\nb\n", "logo": b"\xff", "old": b"x"}, A="1", S="one\ntwo"))
        same = await plan(agent, file(assets={"q.sql": b"a\nb\n", "logo": b"\xff", "old": b"x"}, A="1", S="one\ntwo"))
        assert (same.effect, same.changes, same.texts, same.next_tick) == ("unchanged", [], {}, None)
        retry = "behavior: {retry: {count: 2}}\n"
        found = await plan(agent, file(retry, {"q.sql": b"a\nc\n", "logo": b"\xfe"}, A="2", S="one\n2"))
        assert found.effect == "changed"
        assert [one.what for one in found.changes if one.what.startswith("behavior.retry")][:2] == [
            "behavior.retry",
            "behavior.retry.count",
        ]
        assert PlannedValueView("task.config.A", "1", "2") in found.changes
        assert found.texts.keys() == {"assets/q.sql", "assets/logo", "assets/old", "task.config.S"}
        assert {"-b", "+c"} <= set(found.texts["assets/q.sql"].splitlines())


@in_loop
async def test_schedules_that_begin_change_or_end_are_told_with_their_next_ticks(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        assert ticks(await plan(agent, file())) is None
        before, after = ticks(await plan(agent, file(DAILY))) or ()
        assert (before, after is not None) == (None, True)
        assert ticks(await plan(agent, file(DAILY), new_settings=Settings(config={"scheduler": "external"}))) == (
            None,
            None,
        )
        catches_up = DAILY + "behavior: {catch_up: true}\n"
        assert ticks(await plan(agent, file(catches_up))) == (None, "2024-01-02")
        assert ticks(await plan(agent, file(DAILY + "params: {day: {}}\n"))) == (None, None), "no run can be made"
        await apply(agent, file(DAILY))
        assert ticks(await plan(agent, file(DAILY, A="changed"))) is None
        changed = ticks(await plan(agent, file(HOURLY)))
        assert changed is not None
        assert None not in changed
        ended = ticks(await plan(agent, file()))
        assert ended is not None
        assert (ended[0] is not None, ended[1]) == (True, None)
        await agent.service.schedules.disable("p", ["hello"], "a reason", CALLER)
        assert ticks(await plan(agent, file(HOURLY))) == (None, None)


@in_loop
async def test_a_plan_refuses_files_with_errors_and_stores_nothing(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        with pytest.raises(Refusal) as refused:
            await plan(agent, file("nope: 1\n"))
        assert (refused.value.code, [problem.key for problem in refused.value.problems]) == ("spec_invalid", ["nope"])
        assert (await plan(agent, file(assets={"q.sql": b"x"}))).effect == "new"
        assert not stored(tmp_path / "blobs")
        assert not agent.replica.table.rows.projects


@in_loop
async def test_content_that_is_lost_is_brought_back_by_an_apply(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, file(assets={"q.sql": b"x"}))
        spec = agent.replica.table.rows.jobs["p"]["hello"].spec
        lose(tmp_path / "blobs", *stored(tmp_path / "blobs").keys() - {spec})
        found = await plan(agent, file(assets={"q.sql": b"y"}))
        assert "-(not available)" in found.texts["assets/q.sql"].splitlines()
        lose(tmp_path / "blobs", spec)
        assert (await plan(agent, file(assets={"q.sql": b"x"}))).effect == "changed"


@in_loop
async def test_a_plan_shows_a_window_that_moves_to_another_zone(tmp_path: Path) -> None:
    def function(window: str = "preset: incremental", config: str = "") -> JobFile:
        schedule = "{interval: 0 2 * * *, start_date: '2024-01-01', location: Asia/Jakarta}"
        task = f"{{name: container, executor: mock, window: {{{window}}}, config: {{IMAGE: x, {config}}}}}"
        return JobFile("a/job.yaml", f"{{version: 3, name: load, owner: o, schedule: {schedule}, task: {task}}}", {})

    async with prime(tmp_path) as agent:
        await apply(agent, function("preset: incremental, location: UTC"))
        assert (await plan(agent, function("preset: incremental, location: UTC", "A: b"))).window is None
        for config in ("", "PRIME_VALUES: '{}'"):  # a command, and a function
            moved = (await plan(agent, function(config=config))).window
            assert (moved.before[-14:], moved.after[-14:]) == ("19:00:00+00:00", "02:00:00+07:00")
        assert (await plan(agent, function("size: 1d"))).window.after.endswith("T00:00:00+07:00")
