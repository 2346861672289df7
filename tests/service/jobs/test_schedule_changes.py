"""What `job plan` and `job apply` report about a changed schedule."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

from agent.jobspec.data_windows import DataWindows
from agent.jobspec.files.job import parse_job
from agent.service.auth.caller import Caller
from agent.service.context import JobFile, RunRequest
from agent.service.jobs.notes.schedule_notes import NAMED_MAX, schedule_notes
from agent.service.schedules.changes import FirstWindowView, ScheduleChangeView, schedule_changes
from agent.service.schedules.status import TickFinder
from tests.api.harness import in_loop, job_yaml, prime
from tests.jobspec.windows import windows
from tests.leader.scheduling import Timeline, at
from tests.runtable.builders import mentions

DAILY = "0 2 * * *"
JOB = """
version: 3
name: {name}
owner: me
task: {{name: shell, config: {{SCRIPT: "true"}}, window: {{{window}}}}}
"""


def daily() -> Timeline:
    """The job `job`, which has run at 02:00 on 2 and 3 March. It is noon."""
    line = Timeline(at("03-01 12:00"))
    line.apply("job", DAILY, start_date="2026-03-01")
    line.until("03-03 12:00")
    return line


def timetable(interval: str = DAILY, start: str = "2026-03-01", more: str = "") -> str:
    return f'interval: "{interval}", start_date: "{start}"{more}'


def changes(
    line: Timeline, window: str = "size: 1d", before: DataWindows | None = None, **schedules: str
) -> dict[str, ScheduleChangeView]:
    """What it means to apply jobs with these schedules now. before: their windows so far."""
    jobs = []
    for name, schedule in schedules.items():
        text = JOB.format(name=name, window=window) + (f"schedule: {{{schedule}}}" if schedule else "")
        parsed = parse_job(text, "job.yaml", ())
        assert parsed.job is not None, parsed.problems
        jobs.append(parsed.job)
    presets = {"day": {"size": "1d"}}

    async def applied(_project: str, _name: str) -> DataWindows | None:
        return before

    catalog = SimpleNamespace(table=line.driver.table, windows=applied)  # these jobs have no stored specs
    return asyncio.run(schedule_changes(catalog, "p", jobs, presets, line.driver.now_ms))


def boundary(change: ScheduleChangeView) -> tuple[datetime | None, datetime | None]:
    return change.last_old_tick, change.first_new_tick


def test_a_new_interval_has_its_last_old_and_first_new_tick_and_the_unusual_window_between_them() -> None:
    line, moved = daily(), timetable("0 5 * * *")
    change = changes(line, "preset: incremental", job=moved)["job"]
    assert (boundary(change), change.replays) == ((at("03-03 02:00"), at("03-04 05:00")), [])
    assert change.first_window == FirstWindowView(at("03-03 02:00"), at("03-04 05:00"), at("03-03 05:00"))
    assert changes(line, "preset: day", job=moved)["job"].first_window is None
    assert changes(line, "preset: incremental", job=timetable("0 2,14 * * *"))["job"].first_window is None


def test_a_window_of_fixed_size_that_repeats_data_or_leaves_a_gap_is_reported() -> None:
    def note(window: str, interval: str) -> str:
        return changes(daily(), window, job=timetable(interval))["job"].notes[0]

    assert mentions(note("size: 1d", "0 23 * * *"), "repeats", "24h")
    assert mentions(note("size: 1d, truncate_to: None", "0 5 * * *"), "covers", "3h")
    assert [";" in note(window, "0 5 * * *") for window in ("size: 1d", "size: 7d")] == [False, False]


def test_the_last_old_tick_keeps_its_own_window_in_the_report() -> None:
    change = changes(daily(), "size: 1h", windows(DAILY, size="1d"), job=timetable("0 * * * *"))["job"]
    assert (change.last_old_data.label, change.first_new_data.label) == ("2026-03-02", "2026-03-03 12:00")
    assert mentions(change.notes[0], "covers", "12h")


def test_a_schedule_that_is_removed_or_ends_has_no_new_tick() -> None:
    for schedule in ("", timetable(more=', end_date: "2026-03-02"')):
        assert boundary(changes(daily(), job=schedule)["job"]) == (at("03-03 02:00"), None)


def test_changes_that_leave_the_ticks_up_to_the_next_one_alone_are_not_reported() -> None:
    for schedule in (timetable(), timetable(start="2026-03-02"), timetable(more=', end_date: "2030-01-01"')):
        assert changes(daily(), job=schedule, new=timetable()) == {}


def test_an_earlier_start_date_adds_ticks_of_the_first_timetable_that_need_a_replay() -> None:
    (ticks,) = changes(daily(), job=timetable("0 5 * * *", "2026-02-26"))["job"].replays
    assert (ticks.first, ticks.last, ticks.count, ticks.reason) == (at("02-27 02:00"), at("03-01 02:00"), 3, "added")


def test_a_job_that_begins_to_follow_another_gets_the_ticks_which_that_one_has_after_the_apply() -> None:
    line = daily()
    line.apply("first", "0 20 * * *")
    assert changes(line, job="after: first")["job"].first_new_tick == at("03-03 20:00")
    assert changes(line, job="after: first", first=timetable("0 21 * * *"))["job"].first_new_tick == at("03-03 21:00")


def test_ticks_that_wait_for_a_job_which_is_no_longer_followed_need_a_replay() -> None:
    line = daily()
    line.apply("second", "", after="p/job")
    line.ends = None
    line.until("03-05 12:00")
    change = changes(line, second=timetable("0 5 * * *"))["second"]
    assert boundary(change) == (at("03-05 02:00"), at("03-06 05:00"))
    assert [(one.first, one.count, one.reason) for one in change.replays] == [(at("03-04 02:00"), 2, "unfollowed")]


def test_the_notes_of_an_apply_do_not_grow_with_the_number_of_jobs() -> None:
    line = Timeline(at("03-03 12:00"))
    names = [f"job{number}" for number in range(3 * NAMED_MAX)]
    for name in names:
        line.apply(name, DAILY, start_date="2026-03-01")
    found = changes(line, **{name: timetable(f"{number} 5 * * *", "2026-02-01") for number, name in enumerate(names)})

    async def no_windows(_project: str, name: str) -> None:
        raise AssertionError(f"no note needs the windows of {name}")

    notes = asyncio.run(schedule_notes(line.driver.table, "p", {}, TickFinder(), found, no_windows))
    assert len(notes) == 2 * (NAMED_MAX + 1)


def test_the_notes_of_a_change_name_the_day_of_the_data() -> None:
    ticks, added = changes(daily(), job=timetable("0 5 * * *", "2026-02-26"))["job"].notes
    assert mentions(ticks, "2026-03-03T02:00:00Z (data for 2026-03-02)", "2026-03-04T05:00:00Z (data for 2026-03-03)")
    assert mentions(added, "2026-02-26..2026-02-28", "backfill p/job --from 2026-02-26 --to 2026-02-28")


@in_loop
async def test_an_apply_reports_what_its_plan_did_and_the_command_replays_the_added_ticks(tmp_path: Path) -> None:
    def files(start: str) -> list[JobFile]:
        schedule = timetable(start=start, more=', end_date: "2024-02-01"')
        return [JobFile("hello/job.yaml", f"{job_yaml()}schedule: {{{schedule}}}\n")]

    async with prime(tmp_path) as agent:
        await agent.service.applier.put_jobs("p", "n", files("2024-01-10"), Caller())
        (plan,) = await agent.service.job_plans.plan("p", "n", files("2024-01-08"))
        assert plan.schedule is not None
        notes = (await agent.service.applier.put_jobs("p", "n", files("2024-01-08"), Caller())).notes
        assert notes[:2] == tuple(f"hello: {note}" for note in plan.schedule.notes)
        (ticks,) = plan.schedule.replays
        assert (ticks.first, ticks.count) == (datetime(2024, 1, 9, 2, tzinfo=UTC), 2)
        job, start, end = ticks.command.split()[3:6]
        made = await agent.ok("POST", "/api/v1/replays", {"project": "p", "job": job, "start": start, "end": end})
        await agent.ok("GET", f"/api/v1/replays/{made['replay']['id']}/wait?timeout=30")
        ranges = (await agent.ok("GET", "/api/v1/projects/p/jobs/hello/record"))["ranges"]
        assert (ranges[-1]["state"], ranges[-1]["count"]) == ("success", 2)


@in_loop
async def test_the_note_about_waiting_runs_has_the_day_of_their_own_window(tmp_path: Path) -> None:
    def files(size: str) -> list[JobFile]:
        text = JOB.format(name="job", window=f"size: {size}")
        return [JobFile("job/job.yaml", text + "dependencies: [{job: other}]\n" + ended)]

    ended = 'schedule: {interval: "0 2 * * *", start_date: "2024-01-01", end_date: "2024-02-01"}\n'
    other = JobFile("other/job.yaml", JOB.format(name="other", window="size: 1d") + ended)
    async with prime(tmp_path) as agent:
        await agent.service.applier.put_jobs("p", "n", [other, *files("1d")], Caller())
        request = RunRequest(scheduled_at=datetime.fromisoformat("2024-01-10T02:00:00Z"), check_dependencies=True)
        await agent.service.runs.submit("p", "job", request, Caller())
        notes = (await agent.service.applier.put_jobs("p", "n", files("2d"), Caller())).notes
        assert any("of job for 2024-01-09" in note for note in notes), notes
