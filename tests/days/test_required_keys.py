"""Jobs that set only the required keys get the right data, or a problem that says why not."""

import asyncio

import pytest

from tests.days.row_project import DAILY, WEEKDAYS, RowProject, day, story
from tests.days.warehouse.api import Refused

pytestmark = pytest.mark.system


def chain(p, report_at="0 4 * * *"):
    return p.job("load", DAILY, "1d", needs_ticks="").job("report", report_at, "1d", reads="load", needs_ticks="")


async def run_by_hand(p, name, **body):
    await p.api("submitRun", body, job=name)
    await asyncio.sleep(600)


@story
async def test_a_report_that_is_due_before_its_load_waits_for_it(p):
    await chain(p, "0 1 * * *").apply()
    await p.until(day(12, 3))
    assert p.begun[-2:] == [("load", day(12, 2)), ("report", day(12, 1))]
    await p.check_complete(day(9), day(12))


@story
async def test_a_report_waits_for_the_new_time_of_a_load_that_is_moved_meanwhile(p):
    await chain(p, "0 1 * * *").apply()
    await p.until(day(12, 1.5))
    await p.job("load", "0 5 * * *", "1d", needs_ticks="").apply()
    await p.until(day(12, 6))
    assert p.begun[-2:] == [("load", day(12, 5)), ("report", day(12, 1))]
    await p.check_complete(day(9), day(12))


@story
async def test_a_waiting_report_is_listed_if_its_load_is_moved_to_a_time_that_has_passed(p):
    await chain(p, "0 1 * * *").apply()
    await p.until(day(12, 1.5))
    await p.job("load", "30 0 * * *", "1d", needs_ticks="").apply()
    await p.until(day(14, 6))
    assert await p.troubled("report") == {day(12, 1)}
    assert "load" in str(await p.gaps())


@story
async def test_a_manual_run_makes_the_readers_of_its_window_stale(p):
    await chain(p).apply()
    await p.until(day(14, 12))
    await run_by_hand(p, "load", scheduled_at="2026-03-11T02:00:00Z")
    assert (await p.troubled("load"), await p.troubled("report")) == (set(), {day(11, 4)})

    await run_by_hand(p, "load", window={"start": "2026-03-11T12:00:00Z", "end": "2026-03-13T00:00:00Z"})
    assert await p.troubled("report") == {day(number, 4) for number in (11, 12, 13)}
    await p.repair(stale=True, older=True)
    await p.check_complete(day(9), day(14))


@story
async def test_a_report_that_overlaps_a_manual_run_of_its_load_is_stale(p):
    await chain(p).apply()
    await p.until(day(12, 3))
    p.slow.add("report")
    await p.until(day(12, 5))
    await run_by_hand(p, "load")
    await p.until(day(13, 12))
    assert await p.troubled("report") == {day(12, 4)}


@story
async def test_a_manual_run_reaches_the_reports_behind_a_rebuild_without_keys(p):
    p.job("load", DAILY, "1d").job("marts", "0 3 * * *", {}, reads="load", needs_ticks="")
    await p.job("report", "0 4 * * *", "1d", reads="marts").apply()
    await p.until(day(14, 12))
    await run_by_hand(p, "load", scheduled_at="2026-03-11T02:00:00Z")
    assert (await p.troubled("marts"), await p.troubled("report")) == ({day(14, 3)}, {day(11, 4)})


@story
async def test_a_report_waits_for_a_disabled_load_and_the_gap_has_a_command_that_works(p):
    await chain(p).apply()
    await p.until(day(11, 12))
    await p.disable("load", until=day(12, 12))
    assert ("report", day(12, 4)) not in p.begun
    await p.until(day(13, 12))
    assert await p.troubled("report") == {day(12, 4)}
    assert await p.gaps() == {("load", "disabled"): [(day(11), day(12))]}

    (entry,) = (await p.api("listProblems", {"consistent": True}))["uncovered"]
    assert entry["command"] == "prime backfill shop/load --day 2026-03-11 --older"
    await p.load("load", 11, older=True, downstream=True)
    await p.check_complete(day(9), day(13))


@story
async def test_a_schedule_that_leaves_out_days_is_rejected_unless_it_expects_gaps(p):
    with pytest.raises(Refused, match="no run covers Friday"):
        await p.job("load", WEEKDAYS, "1d", needs_ticks="").apply()
    assert await p.job("load", WEEKDAYS, "1d", needs_ticks="", expect_gaps=True).apply() == []


@pytest.mark.parametrize("behavior", [{}, {"overlap": "skip"}, {"max_active_runs": 1}], ids=["latest", "skip", "queue"])
@pytest.mark.parametrize("is_manual", [False, True], ids=["scheduled", "manual"])
def test_a_stuck_run_is_reported_after_holding_up_its_job_for_twelve_hours(behavior, is_manual):
    async def alerts(p):
        for _ in range(2):  # the simulation slows this loop down
            await asyncio.sleep(60)
            p.cluster.leader.spawn(p.cluster.leader.service.problem_alerts.look())
        await asyncio.sleep(5)
        rows = p.cluster.table.rows
        events = sorted((*rows.given_up.values(), *rows.events.values()), key=lambda event: event.at_ms)
        return [event.state for event in events if event.problem.kind == "failing_jobs"]

    async def play(p):
        notify = [{"on": "problem", "channels": ["slack://#data"]}]
        await p.job("copy", "0 * * * *", {}, needs_ticks="", notify=notify, **behavior).apply()
        await p.until(day(9, 14.5))
        p.slow.add("copy")
        if is_manual:
            await p.until(day(9, 15.5) - 0.6)
            await run_by_hand(p, "copy")
        await p.until(day(10, 2.5))
        assert (await p.api("listProblems", {"consistent": True}))["failing_jobs"] == []

        await p.until(day(10, 4.5))
        (failing,) = (await p.api("listProblems", {"consistent": True}))["failing_jobs"]
        assert await alerts(p) == ["open"]
        await p.api("cancelRun", {}, run=failing["stuck_run"])
        await p.until(day(10, 5.5))
        assert (await p.api("listProblems", {"consistent": True}))["findings"] == []
        assert await alerts(p) == ["open", "gone"]

    RowProject().play(play)
