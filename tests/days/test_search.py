"""Some seeds of the search (`make days-search` runs more), the stories that it has found, and its own tools."""

from __future__ import annotations

import ast
from dataclasses import replace
from pathlib import Path

import pytest

from tests.chaos.mutants import patched
from tests.days import search
from tests.days.search.gap_stories import Event, GapStory
from tests.days.search.mutants import MUTANTS
from tests.days.search.seeds import outcome_of, played, shrunk
from tests.days.search.stories import (
    ADVICE,
    FALSE_ALARM,
    FALSE_GREEN,
    NEEDLESS_WORK,
    NO_NEWS,
    RESOLUTION,
    SILENCE,
    Action,
    Job,
    Story,
)
from tests.framework.effort import effort

pytestmark = pytest.mark.system


LOAD = Job("load", "load", 2)
BUILD = Job("build", "build", 3, ("load",))
REPORT = Job("report", "report", 4, ("build",))
MAIL = Job("mail", "mail", 2, ("load",), after=True)
DAILY = Job("report", "report", 4, ("load",))
SIBLINGS = (LOAD, Job("other", "load", 2), Job("report", "report", 4, ("load", "other")))
FOLLOWERS = (LOAD, Job("report", "report", 2, ("load",), after=True), Job("mail", "mail", 2, ("report",), after=True))
ROLLING = replace(LOAD, rolls=2)
CONDITIONAL = Job("other", "load", 2, shape="steps", conditional=True)

OF_MUTANTS = {
    "a repair forgets why a step was skipped": (
        FALSE_GREEN,
        Story((CONDITIONAL,), (Action(72, "fail", "other", hours=8, how="store"),)),
    ),
    "a slow rebuild overwrites a newer one": (
        FALSE_GREEN,
        Story((LOAD, BUILD), (Action(72, "slow", "build", hours=26),), nights=2, files="job.yaml"),
    ),
    "a manual run leaves its readers fresh": (
        FALSE_GREEN,
        Story((LOAD, DAILY), (Action(82, "run_by_hand", "load", 1),)),
    ),
    "a report runs before its load": (FALSE_GREEN, Story((LOAD, replace(DAILY, at=1)), (), files="job.yaml")),
    "a job without a window is a rebuild only in Python": (
        FALSE_GREEN,
        Story((LOAD, BUILD, REPORT), (Action(82, "mark", "load", 1),), files="prime.yaml"),
    ),
    "a report does not wait for a disabled load": (
        FALSE_GREEN,
        GapStory("daily", "daily", (Event(30, "disable", "load", 30),), files="jobs.py"),
    ),
    "a window has gaps only with needs_ticks": (
        FALSE_GREEN,
        GapStory("daily", "after", (Event(30, "disable", "load", 30),), files="this.yaml"),
    ),
    "a rolling load leaves past reports fresh": (
        FALSE_GREEN,
        Story((ROLLING, DAILY), (Action(73.5, "late_rows", "load"),), files="prime.yaml"),
    ),
    "an older rolling load overwrites late rows": (
        FALSE_GREEN,
        Story(
            (replace(ROLLING, shape="steps"),),
            (Action(72, "fail", "load", hours=8, how="store"), Action(97.5, "late_rows", "load")),
            nights=2,
            files="job.yaml",
        ),
    ),
    "a step ignores its condition": (FALSE_GREEN, Story((CONDITIONAL,), ())),
    "only the last revision of a rebuild counts": (
        FALSE_GREEN,
        Story(
            (LOAD, BUILD, REPORT),
            (
                Action(81, "revise", "build"),
                Action(82, "revise", "build", day=3),
                Action(83, "repair_job", "report", how="--stale"),
            ),
        ),
    ),
    "a reload keeps an old fetch": (
        FALSE_GREEN,
        Story(
            (Job("load", "load", 2, shape="steps", lookback=2),),
            (Action(72, "fail", "load", hours=8, how="old store"), Action(97.5, "late_rows", "load")),
            nights=2,
        ),
    ),
    "a slow reload counts as fresh": (
        FALSE_GREEN,
        Story(
            (Job("load", "load", 2, lookback=2),),
            (Action(72, "slow", "load", day=1, how="old"), Action(97.5, "late_rows", "load")),
            nights=2,
        ),
    ),
    "a repeated success ends a dismissal": (
        FALSE_ALARM,
        Story((LOAD, MAIL), (Action(61, "dismiss", "mail"), Action(89, "revise", "load")), spares_mail=True),
    ),
    "a rebuild that runs again opens old failures": (
        NO_NEWS,
        Story(
            (LOAD, BUILD),
            (Action(72, "fail", "build", hours=8), Action(110, "revise", "build")),
            nights=2,
            alerts=True,
        ),
    ),
    "a past tick gets the present window": (
        FALSE_GREEN,
        GapStory("daily", "daily", (Event(46, "timetable", "incremental"),)),
    ),
    "a backfill adds no tick for a gap": (ADVICE, GapStory("daily", "daily", (Event(46, "timetable", "incremental"),))),
    "first data leaves an earlier reader fresh": (FALSE_GREEN, GapStory("weekly", "daily", ())),
    "a narrower window keeps old rows": (
        FALSE_GREEN,
        GapStory("three days", "daily", (Event(46, "timetable", "daily", revises=True),)),
    ),
    "a new time zone gives no warning": (
        FALSE_GREEN,
        GapStory("daily", "daily", (Event(46, "zone", "America/New_York"),), daily_files=True),
    ),
    "a repair keeps steps that a teardown has removed": (
        FALSE_GREEN,
        Story(
            (Job("load", "load", 2, shape="steps", stages=True),), (Action(72, "fail", "load", hours=8, how="store"),)
        ),
    ),
    "a mark keeps the steps of an active run": (
        FALSE_GREEN,
        Story(
            (Job("load", "load", 2, shape="steps"),),
            (Action(72, "slow", "load", hours=3, how="store"), Action(75, "mark", "load", 2)),
        ),
    ),
    "a run after a failure can be unchanged": (
        FALSE_GREEN,
        Story(
            (Job("load", "load", 2, lookback=2, deletes=True, compares=True), BUILD),
            (Action(72, "fail", "load", hours=8, how="old"),),
        ),
    ),
    "an unchanged run is no change for an overlapping one": (
        FALSE_GREEN,
        Story(
            (Job("load", "load", 2, deletes=True, compares=True), BUILD),
            (Action(72, "slow", "load", hours=1.5, how="old"), Action(74.992, "reload_equal", "load", 1)),
        ),
    ),
    "a second failing job sends no alert": (
        SILENCE,
        Story(
            (LOAD, Job("other", "load", 3)),
            (Action(72, "fail", "load", hours=8), Action(72, "fail", "other", hours=8)),
            on_call=True,
        ),
    ),
    "repairing one revised job repeats the alerts of the others": (
        NO_NEWS,
        Story(SIBLINGS, (Action(61, "revise", "load other"),), nights=0, on_call=True, channel="webhook"),
    ),
    "a failing load works backwards through its history": (
        NEEDLESS_WORK,
        Story(
            (Job("load", "load", 2, shape="steps", lookback=1),),
            (Action(72, "fail", "load", hours=32, how="store"),),
            nights=2,
        ),
    ),
    "a backfill mutes the alerts for other days": (
        SILENCE,
        Story(
            (LOAD, DAILY),
            (
                Action(61, "slow", "report", hours=1),
                Action(61, "reload_equal", "report", 0),
                Action(61.2, "reload", "load", 1),
            ),
            nights=0,
            on_call=True,
        ),
    ),
    "a running retry resolves the alert": (
        RESOLUTION,
        Story(
            (LOAD, Job("order", "event", 0)),
            (Action(61, "fail", "order", hours=1), Action(61, "event", "order", 0), Action(62, "repair")),
            nights=0,
            on_call=True,
        ),
    ),
    "an unrelated backfill repeats the alert": (
        NO_NEWS,
        Story(
            (LOAD, DAILY),
            (Action(61, "reload", "load", 0), Action(62, "reload_equal", "load", 1, how="--downstream")),
            nights=0,
            on_call=True,
        ),
    ),
}
FOUND = {
    "a failed reload of a revised day does not repeat the stale alert": Story(
        (Job("load", "load", 2, shape="steps", lookback=2), DAILY),
        (Action(72, "fail", "load", hours=32, how="old store"), Action(74.042, "revise", "load", day=2)),
        nights=3,
        on_call=True,
    ),
    "failed reloads do not hide a revision of the load's other days": Story(
        (Job("load", "load", 2, shape="steps", lookback=2),),
        (Action(72, "fail", "load", hours=32, how="old store"), Action(74.042, "revise", "load", day=2)),
        on_call=True,
    ),
    "a failed day does not hide a revision of a report that repairs itself": Story(
        (LOAD, BUILD, Job("report", "report", 3, ("build",), after=True, shape="steps", values=True, on_stale="run")),
        (Action(72, "fail", "report", hours=32, how="new store"), Action(113, "revise", "report")),
        nights=2,
        on_call=True,
    ),
    "the command for stale days names a later rebuild that was dismissed": Story(
        (
            Job("load", "load", 2, lookback=2),
            Job("build", "build", 2, ("load",), after=True),
            Job("report", "report", 4, ("build",), on_stale="run"),
        ),
        (Action(72, "fail", "build", hours=20, how="new"), Action(94, "dismiss", "build", how="oldest")),
        on_call=True,
    ),
    "a repair sends no alert about the dismissed rebuilds that it will supersede": Story(
        (LOAD, BUILD, Job("report", "report", 4, ("build", "load"))),
        (Action(72, "fail", "load", hours=96, how="new"), Action(118, "dismiss", "build")),
        nights=3,
        on_call=True,
    ),
    "a job that was dismissed from a shared alert gets a new one when it fails again": Story(
        SIBLINGS,
        (Action(72, "fail", "load", hours=32), Action(72, "fail", "other", hours=96), Action(88, "dismiss", "load")),
        nights=2,
        on_call=True,
    ),
    "a failed tick that is then marked still gets its lookback": Story(
        (Job("load", "load", 2, shape="items", lookback=2),),
        (
            Action(72, "fail", "load", hours=3, how="fr"),
            Action(73.5, "late_rows", "load"),
            Action(74.5, "mark", "load", 2),
        ),
        nights=2,
    ),
    "a stale alert's command comes again once the failed reload that blocked it is repaired": Story(
        (Job("load", "load", 2, lookback=1), DAILY),
        (Action(72, "fail", "load", hours=8, how="old"), Action(81, "repair")),
        on_call=True,
    ),
    "an unchanged reload's alert need not repair an earlier revision": Story(
        (Job("load", "load", 2, lookback=2, compares=True), DAILY),
        (Action(88.1, "revise", "report"),),
        nights=2,
        on_call=True,
    ),
    "a blocked command may come again once its input is being repaired": Story(
        (Job("load", "load", 2, lookback=2), BUILD, Job("report", "report", 4, ("build",), on_stale="run")),
        (
            Action(72, "fail", "report", hours=32),
            Action(96, "fail", "build", hours=20, how="new"),
            Action(105, "dismiss", "build", how="oldest"),
            Action(106, "mark", "load", 1),
        ),
        nights=2,
        on_call=True,
    ),
    "a rebuild whose alert is about to be resolved blocks no command": Story(
        (
            Job("load", "load", 2, shape="steps", lookback=2),
            BUILD,
            Job("report", "report", 3, ("build",), after=True, on_stale="run", namespace="team"),
        ),
        (Action(96, "slow", "load", how="store"), Action(114, "mark", "load", 2)),
        nights=3,
        on_call=True,
    ),
    "a report that waits for two pruned jobs gets a command": Story(
        (
            LOAD,
            Job("other", "load", 2),
            Job("total", "report", 3, ("other",)),
            Job("report", "report", 4, ("load", "total")),
        ),
        (Action(72, "fail", "other", hours=96), Action(81, "prune", "other")),
        on_call=True,
    ),
    "a command that names a pruned job is replaced": Story(
        SIBLINGS, (Action(72, "fail", "other", hours=96), Action(81, "prune", "other")), on_call=True
    ),
    "a new time zone does not repeat the alert about a gap": GapStory(
        "mornings",
        "after",
        (Event(20, "slow", "load", hours=30), Event(44, "zone", "America/New_York", revises=True)),
        zone="Europe/Berlin",
        on_call=True,
    ),
    "a rerun that moves the newest window back leaves old rows that no later tick reloads": GapStory(
        "weekly", "daily", (Event(52, "start_later", hours=30), Event(26, "zone", "America/New_York", revises=True))
    ),
    "a window that overlaps two old ones needs five rounds": GapStory(
        "a day later",
        "after",
        (Event(35, "slow", how="load", hours=30), Event(41, "timetable", how="24 hours")),
        extra_rounds=2,
    ),
    "repair --all names a dismissed day that had waited for its own input": Story(
        (
            LOAD,
            Job("build", "build", 2, ("load",), after=True),
            REPORT,
            Job("mail", "mail", 4, ("report",), after=True),
        ),
        (Action(96, "fail", "build", hours=32), Action(142, "dismiss", "report")),
        nights=3,
        repairs_all=True,
    ),
    "a corrected window that moves the first tick leaves a gap before it": GapStory(
        "a day later", "daily", (Event(22, "timetable", "incremental"),), lookback=True
    ),
    "the command for stale days below a rebuild names the dismissed days that keep them stale": Story(
        (Job("load", "load", 2, shape="items", lookback=1), BUILD, REPORT),
        (
            Action(72, "fail", "load", hours=8, how="old fr"),
            Action(81, "dismiss", "load"),
            Action(82, "revise", "load"),
        ),
    ),
    "the command for days that a backfill could not start names their dismissed inputs": Story(
        (LOAD, Job("report", "report", 4, ("load",))),
        (Action(132, "fail", "load", hours=96, how="old"), Action(177, "dismiss", "load")),
        begin=5,
        nights=2,
    ),
    "a backfill sends no alert about the ticks that its rebuild will close": Story(
        (Job("load", "load", 2, shape="items"), Job("build", "build", 2, ("load",), after=True)),
        (),
        begin=5,
        alerts=True,
    ),
    "a repair sends no alert about a closed rebuild that a report runs after": Story(
        (LOAD, BUILD, Job("report", "report", 3, ("build",), after=True)),
        (Action(96, "fail", "load", hours=20, how="new"),),
        nights=3,
        alerts=True,
    ),
    "the report after a closed rebuild gets a repair, and no false mark": Story(
        (LOAD, BUILD, Job("report", "report", 3, ("build",), after=True)),
        (Action(72, "fail", "build", hours=8),),
        nights=2,
    ),
    "a report that gave up on a closed rebuild gets a repair, and no false mark": Story(
        (LOAD, BUILD, Job("report", "report", 4, ("build",), values=True)),
        (Action(72, "slow", "build"), Action(72, "fail", "build", hours=8)),
        alerts=True,
    ),
    "another team's report stays blocked after the next rebuild while its load is missing": Story(
        (LOAD, BUILD, Job("report", "report", 3, ("build",), after=True, namespace="team")),
        (Action(74.5, "mark", "load", day=2),),
        nights=2,
        alerts=True,
    ),
    "another team's report stays blocked after the next rebuild if its load was dismissed": Story(
        (
            LOAD,
            Job("build", "build", 2, ("load",), after=True),
            Job("report", "report", 2, ("build",), after=True, namespace="team"),
        ),
        (Action(72, "fail", "load", hours=8), Action(85, "dismiss", "load")),
        nights=3,
        alerts=True,
    ),
    "a repair that waits for the rebuild of a slow load sends no alert": Story(
        (
            Job("load", "load", 2, shape="steps", lookback=2),
            Job("build", "build", 2, ("load",), after=True),
            Job("report", "report", 2, ("build", "load"), after=True, on_stale="run"),
        ),
        (Action(72, "slow", "load", hours=26, how="new store"),),
        alerts=True,
    ),
    "one repair runs two failed ticks of a cursor": Story(
        (Job("load", "cursor", 2),),
        (Action(72, "fail", "load", hours=32),),
        nights=2,
    ),
    "the command for stale days names the dismissed days that they need": Story(
        (Job("load", "load", 2, lookback=2), Job("report", "report", 4, ("load",))),
        (Action(72, "fail", "load", hours=20, how="old"), Action(94, "dismiss", "load")),
    ),
    "a stale alert is resolved although a half-failed reload of another day has an open alert": Story(
        (Job("load", "load", 2, shape="items", deletes=True), BUILD),
        (
            Action(110, "mark", "load", day=2),
            Action(120, "fail", "load", hours=20, how="old fr"),
            Action(122.992, "reload_equal", "load", day=1),
        ),
        nights=3,
        on_call=True,
    ),
    "a rebuild that fails again after its dismissal gets a new alert": Story(
        (Job("load", "cursor", 2), BUILD, REPORT),
        (Action(72, "fail", "build", hours=96), Action(94, "dismiss", "build", how="oldest")),
        nights=2,
        on_call=True,
    ),
    "another team's report gets no alert while it waits for the repair of its load": Story(
        (
            Job("load", "load", 2, shape="items", lookback=2),
            Job("report", "report", 2, ("load",), after=True, namespace="team"),
            Job("mail", "mail", 2, ("report",), after=True),
        ),
        (Action(72, "fail", "load", day=2, hours=3, how="fr"),),
        nights=3,
        on_call=True,
    ),
    "the alert for stale days says to ask the owner of a dismissed day that they need": Story(
        (Job("load", "load", 2, lookback=2), Job("report", "report", 4, ("load",), namespace="team")),
        (Action(72, "fail", "load", hours=20, how="old"), Action(94, "dismiss", "load")),
        on_call=True,
    ),
    "a blocked report gets an alert once its load is repaired, although earlier ones are not": Story(
        (LOAD, DAILY),
        (Action(60, "fail", "load", hours=2), Action(70, "reload_equal", "load", day=1)),
        alerts=True,
    ),
    "a correct report needs no alert while a rebuild upstream lacks its day": Story(
        (
            Job("load", "load", 2, deletes=True, compares=True),
            BUILD,
            Job("report", "report", 4, ("build", "load"), on_stale="run", namespace="team", compares=True),
        ),
        (Action(72, "slow", "load", how="old"), Action(74.992, "reload_equal", "load", day=1)),
        nights=2,
        on_call=True,
    ),
    "a rebuild's old failure gets no alert while its next run waits for a slow load": Story(
        (LOAD, BUILD),
        (
            Action(72, "fail", "load", hours=8),
            Action(96, "slow", "load", day=3, hours=3),
            Action(99.5, "reload_equal", "load", day=2),
        ),
        nights=2,
        alerts=True,
    ),
    "the alert about a missed report and its email is followed up once they need --older": Story(
        (
            replace(LOAD, lookback=2),
            Job("other", "load", 2),
            replace(BUILD, above=("load", "other")),
            replace(REPORT, at=3, after=True),
            replace(MAIL, at=3, above=("report",)),
        ),
        (
            Action(72, "slow", "load", hours=26, how="old"),
            Action(96, "slow", "other"),
            Action(111, "edit", "other", how="other"),
            Action(111.01, "restate", "other"),
            Action(120, "fail", "load", hours=8, how="old"),
        ),
        nights=3,
        on_call=True,
        files="this.yaml",
    ),
    "reloads that first fail a night late are all retried once": Story(
        (replace(LOAD, lookback=2),),
        (Action(192, "fail", "load", hours=96, how="old"), Action(192, "slow", "load")),
        begin=6,
        nights=4,
    ),
    "a follow-up is needed for the days outside the dates of another alert": Story(
        (
            LOAD,
            Job("other", "load", 1.75, lookback=2),
            replace(BUILD, above=("load", "other")),
            replace(REPORT, values=True, on_stale="run"),
        ),
        (
            Action(88, "revise", "build"),
            Action(144, "fail", "load", hours=8, how="old"),
            Action(146.008, "revise", "load", day=5),
            Action(148.035, "restate", "load"),
        ),
        nights=4,
        on_call=True,
    ),
    "a dismissal outlasts a failed repair two jobs upstream": Story(
        FOLLOWERS,
        (Action(60, "fail", "load", hours=32), Action(61, "dismiss", "mail"), Action(87, "repair_job", "load")),
    ),
    "a dismissal outlasts a lookback that loads the day two jobs upstream": Story(
        (Job("load", "load", 2, lookback=2), *FOLLOWERS[1:]),
        (Action(60, "fail", "load", hours=8), Action(61, "dismiss", "mail")),
    ),
    "a repair with nothing to do prints no incomplete command": GapStory(
        "three days", "daily", (Event(67, "timetable", "mornings", revises=True),), repairs_all=True
    ),
}


@pytest.mark.parametrize("name", FOUND)
def test_a_story_that_the_search_has_found_passes(name):
    outcome = played(FOUND[name])
    assert not outcome.check, outcome


@pytest.mark.parametrize("seed", range(effort(short=10, long=200)))
def test_prime_is_silent_when_the_data_is_right_and_only_then_p13(seed):
    outcome = outcome_of(seed)
    assert not outcome.check, outcome


@pytest.mark.parametrize("seed", [*range(effort(short=4, long=100)), 7393])  # in seed 7393, a report merges its roots
def test_a_user_who_acts_only_on_notifications_ends_with_correct_data(seed):
    outcome = outcome_of(seed, "on-call")
    assert not outcome.check, outcome


@pytest.mark.parametrize("seed", range(effort(short=3, long=100)))
def test_conditional_steps_leave_correct_data_p13(seed):
    outcome = outcome_of(1000 + seed, "when")
    assert not outcome.check, outcome


@pytest.mark.parametrize("repairs_all", [False, True])
@pytest.mark.parametrize(("report", "at", "hours"), [("weekly", 29, 30), ("after", 23, 54)])
def test_a_report_that_has_timed_out_on_a_deleted_load_is_repaired_with_that_load(report, at, hours, repairs_all):
    outcome = played(GapStory("three days", report, (Event(at, "delete", hours=hours),), repairs_all=repairs_all))
    assert not outcome.check, outcome


def test_a_later_success_of_a_job_without_a_window_frees_its_reports_without_a_mark():
    actions = (Action(60, "fail", "build", hours=20, how="new"), Action(107, "run_by_hand", "load", 0))
    outcome = played(Story((LOAD, BUILD, REPORT), actions, nights=2, alerts=True, files="job.yaml"))
    assert not outcome.check, outcome
    assert "prime run mark" not in str(outcome.transcript)


def test_a_missed_batch_is_not_reported_while_its_cursor_fetches_the_rows():
    jobs = (Job("load", "cursor", 2), Job("clean", "batch", 2, ("load",), after=True, values=True))
    outcome = played(Story(jobs, (Action(98, "outage", hours=27),), nights=2, on_call=True))
    assert not outcome.check, outcome
    assert "clean missed" not in str(outcome.transcript)


def test_a_stale_rebuild_resolves_the_alert_about_its_failure():
    actions = (
        Action(72, "fail", "build", hours=32, how="new"),
        Action(120, "slow", "build"),
        Action(141.1, "revise", "build"),
    )
    outcome = played(Story((LOAD, BUILD, replace(REPORT, at=3, after=True)), actions, nights=3, on_call=True))
    assert not outcome.check, outcome


def test_a_late_first_run_keeps_no_earlier_alert_open():
    jobs = (LOAD, replace(BUILD, at=2, after=True), replace(REPORT, values=True))
    outcome = played(Story(jobs, (Action(72, "slow", "build", hours=26), Action(92, "repair")), on_call=True))
    assert not outcome.check, outcome


def test_a_revision_is_reported_although_the_next_lookback_happens_to_reload_its_days():
    outcome = played(Story((replace(LOAD, lookback=2),), (Action(73.992, "revise", "load"),), on_call=True))
    assert not outcome.check, outcome


def test_a_missed_tick_is_reported_although_a_lookback_happens_to_run_it():
    load, build = replace(LOAD, lookback=1, compares=True), replace(BUILD, at=2, after=True)
    jobs = (load, build, replace(REPORT, on_stale="run"))
    outcome = played(Story(jobs, (Action(74.039, "outage", hours=27),), alerts=True))
    assert not outcome.check, outcome
    assert "report missed" in str(outcome.transcript)


@pytest.mark.parametrize("name", MUTANTS)
def test_a_story_fails_without_each_mend_and_passes_with_it(name):
    check, story = OF_MUTANTS[name]
    with patched(MUTANTS[name].patches):
        assert played(story).check == check
    outcome = played(story)
    assert not outcome.check, outcome


def test_a_story_that_fails_is_shrunk_to_the_actions_that_matter():
    name = "a repeated success ends a dismissal"
    _check, smallest = OF_MUTANTS[name]
    noise = (Action(74, "failover"), Action(75, "slow", "mail", hours=1))
    with patched(MUTANTS[name].patches):
        found = shrunk(played(Story(smallest.jobs, (*noise, *smallest.actions), spares_mail=True)))
    assert found.story == smallest


def test_a_seed_gives_the_same_story_and_the_same_runs_each_time():
    first, second = outcome_of(1), outcome_of(1)
    assert (first.story, first.transcript) == (second.story, second.transcript)


def test_the_stories_and_the_oracles_import_nothing_of_prime():
    pure = ("stories", "draw", "oracle", "alarms", "gap_stories", "gap_oracle")
    pure += ("wide_draw", "history", "day_states", "inbox", "alert_oracle", "conditions")
    allowed = {f"{search.__name__}.{name}" for name in pure} | {"tests.days.data"}
    for name in pure:
        tree = ast.parse(Path(search.__file__).with_name(f"{name}.py").read_text())
        imported = {node.module for node in ast.walk(tree) if isinstance(node, ast.ImportFrom)}
        imported |= {alias.name for node in ast.walk(tree) if isinstance(node, ast.Import) for alias in node.names}
        assert {one for one in imported if one.startswith(("agent", "prime", "tests"))} <= allowed
