"""Which windows past days get after a cron, time zone or window edit (docs/reference/schedules.md)."""

import pytest

from tests.days.data import Period, loaded, source_times
from tests.days.row_project import DAILY, WEEKDAYS, RowProject, day

pytestmark = pytest.mark.system

LATER = "0 3 * * *"
NEW_YORK, JAKARTA = "America/New_York", "Asia/Jakarta"
TODAY = {"size": "1d", "shift_by": "1d"}


async def edited(p, old, new, *, zone="UTC", revision=1, **keys):
    """Run a job from 9 to 13 March, edit its (cron, window), and run it until the 15th. Return the apply's warnings."""
    await p.job("load", *old, **keys).apply()
    await p.until(day(13, 12))
    warnings = await p.job("load", *new, zone=zone, revision=revision, **keys).apply()
    await p.until(day(15, 12))
    return [warning["message"] for warning in warnings]


def one_day(number, hour=0):
    return [("load", day(number, hour), day(number + 1, hour))]


def mentioning(word, texts):
    return [text for text in texts if word in text]


@pytest.mark.parametrize("needs_ticks", ["all", ""])
def test_the_first_backfill_uses_a_window_that_was_corrected_together_with_the_hour(needs_ticks):
    async def story(p):
        await edited(p, (DAILY, "3d"), (LATER, "1d"), needs_ticks=needs_ticks)
        assert await p.load("load", 4, older=True) == one_day(4)

    RowProject().play(story)


def test_a_reload_after_a_new_hour_uses_the_new_window_and_its_plan_says_so():
    async def story(p):
        await edited(p, (DAILY, "3d"), (LATER, "1d"))
        assert await p.load("load", 12, again=True) == one_day(12)
        assert mentioning("2026-03-10 00:00", p.plan["notes"])
        await p.load("load", 12, again=True)
        assert p.plan["notes"] == []
        await p.check_complete(day(7), day(15))

    RowProject().play(story)


@pytest.mark.parametrize("needs_ticks", ["all", ""])
@pytest.mark.parametrize("revision", [1, 2])
def test_a_job_that_moved_past_midnight_still_reloads_each_day_as_in_0_26(needs_ticks, revision):
    async def story(p):
        await edited(p, ("59 23 * * *", TODAY), (DAILY, "1d"), needs_ticks=needs_ticks, revision=revision)
        for number in (12, 10, 9, 8):
            p.tables["load"].overwrite({}, Period(day(number), day(number + 1)))
            assert set(await p.load("load", number, again=True, older=True)) == set(one_day(number))
        assert p.lacking("load", day(8), day(15)) == []

    RowProject().play(story)


def test_a_job_without_needs_ticks_gets_a_gap_for_the_rows_that_a_narrower_window_leaves():
    async def story(p):
        await edited(p, (DAILY, "3d"), (LATER, "1d"), needs_ticks="", revision=2)
        await p.repair(stale=True, older=True)
        assert list((await p.gaps()).values()) == [[(day(7), day(9))]]
        await p.load("load", 7, 8, older=True)
        assert p.tables["load"].read() == dict.fromkeys(source_times(day(7), day(15)), loaded("load", 2))

    RowProject().play(story)


@pytest.mark.parametrize("revision", [1, 2])
def test_a_day_before_the_start_date_can_still_be_reloaded_as_in_0_26(revision):
    async def story(p):
        await edited(p, (DAILY, "3d"), (LATER, "1d"), revision=revision, dates={"start_date": "2026-03-09"})
        await p.load("load", 9, 12, again=True)
        assert await p.load("load", 7, again=True) == [("load", day(7), day(10))]
        assert await p.load("load", 10, again=True) == one_day(10)
        await p.check_complete(day(7), day(15))

    RowProject().play(story)


@pytest.mark.parametrize(("size", "first"), [("2d", 8), ("1d", 9)])
def test_the_first_day_can_still_be_reloaded_if_a_new_zone_moves_its_tick_past_midnight(size, first):
    async def story(p):
        await p.job("load", "0 22 * * *", size, dates={"start_date": "2026-03-09"}).apply()
        await p.until(day(13, 12))
        await p.job("load", "0 23 * * *", "1d", zone=JAKARTA, dates={"start_date": "2026-03-11"}).apply()
        await p.until(day(15, 12))
        assert await p.load("load", first, again=True) == [("load", day(first), day(10))]
        assert ("load", day(first + 1), day(11)) in await p.load("load", 10, again=True)

    RowProject().play(story)


def test_a_weekend_that_the_new_window_leaves_out_can_still_be_reloaded_as_in_0_26():
    async def story(p):
        await edited(p, (WEEKDAYS, "3d"), ("0 3 * * MON-FRI", "1d"), expect_gaps=True)
        assert await p.load("load", 7, again=True) == [("load", day(7), day(10))]

    RowProject().play(story)


def test_a_wider_window_leaves_no_gap_as_in_0_26():
    async def story(p):
        await edited(p, (DAILY, "1d"), (DAILY, "3d"), revision=2)
        await p.repair(stale=True)
        await p.check_complete(day(7), day(15))

    RowProject().play(story)


@pytest.mark.parametrize(
    ("old", "zone", "midnight"), [("0 19 * * *", JAKARTA, -7), ("0 1 * * *", NEW_YORK, 4), (DAILY, NEW_YORK, 4)]
)
def test_a_reload_loads_its_day_even_if_the_ticks_move_to_neighbouring_days(old, zone, midnight):
    async def story(p):
        await edited(p, (old, "1d"), (DAILY, "1d"), zone=zone)
        for number in (12, 9, 11, 13):
            assert await p.load("load", number, again=True) == one_day(number, midnight)

    RowProject().play(story)


@pytest.mark.parametrize(("start", "cause"), [("2026-03-01", "earlier"), ("2026-03-09", "schedule")])
def test_days_that_a_narrower_window_leaves_at_the_old_revision_are_a_gap(start, cause):
    async def story(p):
        await edited(p, (DAILY, "3d"), (DAILY, "1d"), revision=2, dates={"start_date": start})
        await p.repair(stale=True)
        assert await p.gaps() == {("load", cause): [(day(7), day(9))]}
        (entry,) = (await p.api("listProblems"))["uncovered"]
        assert entry["command"] or entry["dismiss_command"] in entry["advice"][0]
        await p.job("load", DAILY, "1d", revision=2).apply()
        await p.follow_advice()
        await p.check_complete(day(7), day(15))
        assert set(p.tables["load"].read().values()) == {loaded("load", 2)}

    RowProject().play(story)


def test_a_new_time_zone_warns_until_a_plan_reloads_all_old_days():
    async def story(p):
        (warning,) = await edited(p, ("0 11 * * *", "1d"), ("0 11 * * *", "1d"), zone=NEW_YORK)
        assert "--from 2026-03-08 --to 2026-03-12 --again --downstream" in warning
        assert await p.apply() == []
        for first, last, warns in ((13, 13, False), (10, 10, True), (8, 12, False), (10, 10, False)):
            await p.load("load", first, last, again=True)
            assert bool(mentioning(NEW_YORK, p.plan["notes"])) == warns

    RowProject().play(story)


def test_a_new_zone_with_a_new_frequency_warns_without_a_reload_that_would_not_help():
    async def story(p):
        (warning,) = await edited(p, (DAILY, "1d"), ("0 */12 * * *", {"size": "1d", "location": NEW_YORK}))
        assert NEW_YORK in warning
        assert "--again" not in warning

    RowProject().play(story)


@pytest.mark.parametrize(("zone", "warnings"), [(NEW_YORK, 1), ("Africa/Abidjan", 0)])
def test_an_edited_preset_warns_if_midnight_moves(zone, warnings):
    async def story(p):
        await p.api("putProject", {"presets": {"daily": {"size": "1d"}}})
        await p.job("load", DAILY, {"preset": "daily"}).apply()
        await p.until(day(12, 12))
        applied = await p.api("putProject", {"presets": {"daily": {"size": "1d", "location": zone}}})
        assert len(mentioning("--again", applied["notes"])) == warnings

    RowProject().play(story)
