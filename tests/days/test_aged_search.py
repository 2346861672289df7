"""A few seeds of the aged search, and a story for each rule about forgetting, which must fail without that rule."""

from __future__ import annotations

import pytest

from tests.chaos.mutants import patched
from tests.days.search.aged.mutants import AGED_PATCHES
from tests.days.search.aged.stories import AgedStory, Bounds
from tests.days.search.seeds import ERROR, outcome_of, played
from tests.days.search.stories import Action, Job
from tests.framework.effort import effort

pytestmark = pytest.mark.system

LOAD = Job("load", "load", 2)
SKIPPING = Job("load", "load", 2, skips=(1, 3, 5))
BUILD = Job("build", "build", 3, ("load",))
REPORT = Job("report", "report", 4, ("load",))
VALUES = Job("report", "report", 4, ("load",), values=True)


def first_day_fails(job, *others, **story):
    """Return a story with a week of history, in which the first backfill fails on the first day of the last job."""
    failure = Action(7 * 24 + 11.5, "fail", (job, *others)[-1].name, day=0, hours=2)
    return AgedStory((job, *others), (failure,), begin=7, **story)


STORIES = {
    "a full record forgets its oldest failures": first_day_fails(SKIPPING, on_call=True, bounds=Bounds(tick_ranges=4)),
    "a full record forgets recent successes": AgedStory((SKIPPING,), (), begin=7, bounds=Bounds(tick_ranges=4)),
    "too many failures are forgotten silently": first_day_fails(SKIPPING, bounds=Bounds(tick_ranges=4, older_ranges=1)),
    "a repair never reloads an expired run": first_day_fails(LOAD, VALUES, bounds=Bounds(history_hours=1)),
    "a repair never reloads a forgotten input": AgedStory(
        (SKIPPING, REPORT),
        (Action(3 * 24, "fail", "report", hours=8),),
        nights=7,
        bounds=Bounds(tick_ranges=2, finished=2),
    ),
    "a problem changes when its log expires": first_day_fails(LOAD, bounds=Bounds(log_hours=1)),
    "a full queue drops its oldest alert": first_day_fails(LOAD, REPORT, alerts=True, bounds=Bounds(events=2)),
}


@pytest.mark.parametrize("bug", AGED_PATCHES)
def test_a_story_passes_only_without_its_bug(bug):
    outcome = played(STORIES[bug])
    assert not outcome.check, str(outcome)
    with patched(AGED_PATCHES[bug]):
        outcome = played(STORIES[bug])
    assert outcome.check not in ("", ERROR), str(outcome)


def test_a_failed_day_can_be_repaired_after_a_restore_without_history():
    story = AgedStory((LOAD, VALUES), (Action(72, "fail", "report", hours=8), Action(82, "restore")))
    outcome = played(story)
    assert not outcome.check, str(outcome)
    assert any("no longer in the history" in line for line in outcome.transcript)


def test_the_repair_of_an_expired_run_names_its_dismissed_input():
    actions = (Action(72, "fail", "load", hours=8), Action(94, "dismiss", "load"))
    outcome = played(AgedStory((LOAD, REPORT), actions, nights=3, bounds=Bounds(history_hours=1)))
    assert not outcome.check, str(outcome)


def test_a_reload_may_count_as_changed_once_its_predecessor_has_left_the_run_table():
    load = Job("load", "load", 2, lookback=1, compares=True)
    outcome = played(AgedStory((load, REPORT), (), nights=3, bounds=Bounds(finished=1)))
    assert not outcome.check, str(outcome)
    assert any("is stale" in line or "stale day" in line for line in outcome.transcript)


def test_a_mark_that_splits_a_range_may_make_a_full_record_forget_an_older_one():
    mark = Action(170.008, "mark", "load", day=5)
    outcome = played(AgedStory((Job("load", "load", 2, skips=(1, 3)),), (mark,), begin=6, bounds=Bounds(tick_ranges=4)))
    assert not outcome.check, str(outcome)


FIRST_NIGHT_FAILS = Action(72, "fail", "load", hours=8)
EXPIRING = {
    "a newer failure is still known": ((LOAD,), (Action(120, "fail", "load", hours=8), Action(144, "failover"))),
    "a downstream run expires too": ((LOAD, REPORT), (Action(118, "restore"),)),
}


@pytest.mark.parametrize("case", EXPIRING)
def test_a_failure_gets_no_second_alert_when_its_run_expires(case):
    jobs, actions = EXPIRING[case]
    story = AgedStory(jobs, (FIRST_NIGHT_FAILS, *actions), nights=4, alerts=True, bounds=Bounds(history_hours=30))
    outcome = played(story)
    assert not outcome.check, str(outcome)
    assert sum("  alert " in line for line in outcome.transcript) == 1, str(outcome)


def test_a_restore_does_not_reopen_the_ticks_before_a_rebuild_whose_rerun_failed():
    jobs = (
        Job("load", "load", 2, lookback=1),
        Job("build", "build", 2, ("load",), after=True),
        Job("report", "report", 2, ("build",), after=True, on_stale="run"),
    )
    actions = (
        Action(72, "fail", "build", hours=8),
        Action(81, "dismiss", "build", how="oldest"),
        Action(94.5, "restore"),
    )
    outcome = played(AgedStory(jobs, actions, alerts=True))
    assert not outcome.check, str(outcome)


def test_an_alert_stays_open_while_a_follower_reruns_a_day_that_failed_in_a_forgotten_backfill():
    jobs = (
        Job("load", "load", 2, shape="steps", lookback=2),
        Job("build", "build", 2, ("load",), after=True),
        Job("report", "report", 2, ("build",), after=True, shape="items", on_stale="run"),
    )
    actions = (Action(72, "fail", "report", hours=8, how="fr"), Action(74.008, "reload_equal", "load", day=0))
    outcome = played(AgedStory(jobs, actions, alerts=True, bounds=Bounds(replays=1)))
    assert not outcome.check, str(outcome)


def test_a_dismissed_failure_keeps_its_alert_when_the_runs_that_it_blocks_expire():
    actions = (FIRST_NIGHT_FAILS, Action(94, "dismiss", "load"), Action(142, "restore"))
    outcome = played(AgedStory((LOAD, REPORT), actions, nights=4, alerts=True))
    assert not outcome.check, str(outcome)
    assert sum("  alert " in line for line in outcome.transcript) == 1, str(outcome)


@pytest.mark.parametrize(
    ("repairs_all", "advice"), [(False, "--stale shop/mail"), (True, "--all --include shop/mail@")]
)
def test_the_forgotten_days_of_an_email_are_sent_by_following_the_plan(repairs_all, advice):
    jobs = (LOAD, Job("report", "report", 2, ("load",), after=True), Job("mail", "mail", 2, ("report",), after=True))
    bounds = Bounds(tick_ranges=4, older_ranges=2)
    outcome = played(AgedStory(jobs, (), begin=8, spares_mail=True, repairs_all=repairs_all, bounds=bounds))
    assert not outcome.check, str(outcome)
    assert any(advice in line for line in outcome.transcript), str(outcome)


def test_an_alert_is_resolved_although_a_lookback_makes_its_repaired_days_stale_again():
    jobs = (Job("load", "load", 2, lookback=2), BUILD, Job("report", "report", 4, ("build",)))
    actions = (Action(109.1, "revise", "build", day=3), Action(121.992, "repair", "build"))
    outcome = played(AgedStory(jobs, actions, nights=3, on_call=True))
    assert not outcome.check, str(outcome)


def test_a_running_build_does_not_delay_the_alert_about_a_report_beside_it():
    jobs = (
        Job("load", "load", 2, lookback=2, compares=True),
        BUILD,
        Job("weekly", "report", 6, ("load",), weekly=True),
    )
    actions = (Action(194.992, "mark", "load", day=4), Action(194.992, "reload_equal", "load", day=4))
    outcome = played(AgedStory(jobs, actions, begin=6, nights=2, on_call=True, bounds=Bounds(history_hours=1)))
    assert not outcome.check, str(outcome)


@pytest.mark.parametrize("seed", [*range(effort(short=8, long=200)), 7393])  # in seed 7393, a task never starts
def test_forgetting_never_hides_a_missing_day_p13(seed):
    outcome = outcome_of(seed, "aged")
    assert outcome.check == "", str(outcome)
