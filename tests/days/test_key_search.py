"""A few seeds of the search for partitioned jobs, the stories that it has found, and its mutants."""

from __future__ import annotations

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from tests.chaos.mutants import patched
from tests.days.search.keys.mutants import KEY_PATCHES
from tests.days.search.keys.stories import BLOCKED, WRONG_KEYS, WRONG_RUN, KeyAction, KeyJob, KeyStory
from tests.days.search.seeds import outcome_of, played
from tests.days.search.stories import ADVICE, FALSE_GREEN
from tests.framework.effort import effort

pytestmark = pytest.mark.system

LOAD = KeyJob("load", "load", 2)
RELOADED = replace(LOAD, lookback=1)
BUILD = KeyJob("build", "build", 3, ("load",))
REPORT = KeyJob("report", "report", 4, ("load",))
FOLLOWER = KeyJob("report", "report", 2, ("load",), after=True)
MAIL = KeyJob("mail", "mail", 6, ("load",))
REBUILT = (LOAD, BUILD, replace(REPORT, above=("build",)))
FIRST_KEY = (KeyAction(40, "forget", "k0"), KeyAction(52.5, "add", "new"))


def total(upstream="load", **keys):
    return KeyJob("total", "report", 5, (upstream,), shared=True, **keys)


WITH_MODEL = (
    LOAD,
    KeyJob("total", "build", 5, ("load",), shared=True, all_done=True, incremental=True),
    KeyJob("share", "report", 6, ("load", "total")),
)
OUTAGE = (
    KeyAction(68, "late_rows", "k0"),
    KeyAction(68, "reload", "k0", "load", day=0, how="--downstream"),
    KeyAction(72, "fail", job="load", hours=12, how="new"),
)
CLOSURE = KeyStory(
    (LOAD, REPORT, total("report")), (KeyAction(55, "close", "k0", day=1), KeyAction(56, "revise", job="load"))
)
DISMISSED_VALUE = KeyStory(
    (LOAD, replace(REPORT, reads="values")), (KeyAction(54, "add", "new"), KeyAction(55, "dismiss", "new", "load"))
)
LATER_KEY = KeyStory(
    (LOAD, BUILD, total("build")), (KeyAction(54, "add", "new", day=2), KeyAction(56, "revise", job="build"))
)

FOUND = {
    "a refresh and its readers stay out if the repaired loads fail again": KeyStory(
        WITH_MODEL, (*OUTAGE, KeyAction(81, "refresh", how="--all")), nights=2
    ),
    "a total's alert is followed up once a closed customer is dismissed": replace(
        CLOSURE, actions=(KeyAction(54, "reload", "k1", "load", day=0), *CLOSURE.actions), on_call=True
    ),
    "a rebuilt total does without the dismissed days of a closed customer": KeyStory(
        (LOAD, BUILD, KeyJob("total", "build", 5, ("build",), shared=True)),
        (KeyAction(54, "reload", "k0", "load", day=0), *CLOSURE.actions),
    ),
    "a key is renamed in a fixed list": KeyStory(
        CLOSURE.jobs, (KeyAction(55, "rename", "k0", how="new"),), listed=True
    ),
    "a repair names the dismissed history whose value a member needs": DISMISSED_VALUE,
    "repair --all names the dismissed history whose value a member needs": replace(DISMISSED_VALUE, repairs_all=True),
    "an alert names the dismissed history whose value a member needs": replace(DISMISSED_VALUE, on_call=True),
    "a key is replaced by one that the list already has": KeyStory(
        (LOAD,), (KeyAction(54, "add", "new"), KeyAction(55, "rename", "k0", how="new")), listed=True
    ),
    "a backfill runs every day of a fan-in over rebuilds": KeyStory((LOAD, BUILD, total("build")), (), begin=2),
    "a revised rebuild of a key that begins tomorrow holds up no earlier total": LATER_KEY,
    "a fan-in that was skipped before the first rebuild is stale": KeyStory(
        (LOAD, BUILD, total("build")), (), keys=1, begin=2, listed=True, catches_up=True
    ),
    "a key returns after an attempt to forget it during a run": KeyStory(
        (LOAD, FOLLOWER, total("report")),
        (KeyAction(50.025, "forget", "k1"), KeyAction(59, "add", "k1")),
        catches_up=True,
    ),
    "a skipped day that is loaded later reaches the total": KeyStory(
        (LOAD, REPORT, total("report")),
        (KeyAction(48, "empty", "k1", day=1), KeyAction(59, "reload", "k1", "load", day=1)),
    ),
    "a family's alert still has a working command after a revision": KeyStory(
        (RELOADED, total()), (KeyAction(98.5, "revise", job="load"),), begin=2, nights=2, on_call=True
    ),
    "an alert is followed up once its key's history is loaded and rebuilt": KeyStory(
        (RELOADED, BUILD, KeyJob("report", "report", 4, ("build",), period=3)),
        (KeyAction(36.025, "remove", "k0", day=0), KeyAction(53.512, "remove", "k0", day=1)),
        keys=1,
        nights=2,
        on_call=True,
    ),
    "a new key misses its latest rebuild although all other keys have ended": KeyStory(
        (LOAD, BUILD), (KeyAction(40, "remove", "k0", day=0), KeyAction(87, "add", "new")), keys=1, nights=2
    ),
    "a new key catches up while its first rebuild is missing": KeyStory(
        REBUILT, (KeyAction(77, "add", "new"),), keys=1, nights=2, catches_up=True, on_call=True
    ),
    "a key catches up before any key's rebuild has run": KeyStory(
        REBUILT, (KeyAction(40, "forget", "k0"), KeyAction(53, "add", "new")), keys=1, catches_up=True, on_call=True
    ),
    "a later last day needs another rebuild": KeyStory(
        (LOAD, BUILD), (KeyAction(40, "remove", "k0", day=0), KeyAction(87, "remove", "k0", day=1)), nights=2
    ),
    "a first key that is added between its load and its email gets no email": KeyStory(
        (LOAD, MAIL), (*FIRST_KEY, KeyAction(56, "backfill", "new")), keys=1
    ),
    "a first key's skipped report and total are stale once the day is loaded": KeyStory(
        (LOAD, replace(REPORT, at=5), replace(total("report"), at=6)),
        (*FIRST_KEY, KeyAction(56, "reload", "new", "load", day=1)),
        keys=1,
    ),
    "a first key's skipped rebuild and report are stale once the day is loaded": KeyStory(
        REBUILT,
        (FIRST_KEY[0], KeyAction(50.5, "add", "new"), KeyAction(56, "reload", "new", "load", day=1)),
        keys=1,
        on_call=True,
    ),
    "a report that was skipped before its first key's rebuild is stale if the load has caught up": KeyStory(
        REBUILT, (FIRST_KEY[0], KeyAction(51.5, "add", "new")), keys=1, catches_up=True, on_call=True
    ),
    "a rebuild is skipped if the last active key is forgotten": KeyStory(
        (LOAD, KeyJob("total", "build", 5, ("load",), shared=True)),
        (KeyAction(45.25, "remove", "k0", day=0), KeyAction(53.5, "forget", "k1")),
    ),
    "a key that is removed during its first backfill misses its last rebuild": KeyStory(
        (LOAD, BUILD), (KeyAction(60.025, "remove", "k1", day=0),), begin=2
    ),
    "the report below that rebuild is not lost either": KeyStory(
        REBUILT, (KeyAction(60.025, "remove", "k1", day=0),), begin=2, on_call=True
    ),
    "a member that overtakes its source behind an all_done rebuild is stale": KeyStory(
        (
            LOAD,
            REPORT,
            KeyJob("total", "build", 5, ("report",), shared=True, all_done=True),
            KeyJob("share", "report", 6, ("load", "total")),
        ),
        (KeyAction(58, "add", "new"),),
        catches_up=True,
    ),
    "a revision's alert still repairs the other keys after one is forgotten": KeyStory(
        (LOAD, REPORT, total("report")),
        (KeyAction(55, "revise", job="load"), KeyAction(58, "forget", "k1")),
        on_call=True,
        channel="webhook",
    ),
}

TOTAL = (LOAD, total())
SIGNUP = KeyStory(TOTAL, (KeyAction(51, "add", "new"),))
OF_MUTANTS = {
    "a key's last partial window has no tick": (
        FALSE_GREEN,
        KeyStory((LOAD, replace(REPORT, period=3)), (KeyAction(65, "remove", "k0", day=1),), begin=2),
    ),
    "a removal can end before the last success": (WRONG_KEYS, KeyStory(TOTAL, (KeyAction(55, "remove", "k0", day=0),))),
    "a full copy moves the last day forward": (
        WRONG_KEYS,
        KeyStory((LOAD, KeyJob("copy", "build", 2)), (KeyAction(55, "remove", "k0", day=1),)),
    ),
    "a closed customer blocks a fix for the others": (ADVICE, CLOSURE),
    "a repair counts on a refresh that is skipped": (
        WRONG_RUN,
        KeyStory(WITH_MODEL, (*OUTAGE, KeyAction(81, "refresh")), nights=2),
    ),
    "a recreated family forgets its old code": (
        FALSE_GREEN,
        KeyStory(TOTAL, (KeyAction(42, "recreate", how="edited"),)),
    ),
    "a new key misses nothing": (FALSE_GREEN, SIGNUP),
    "a fan-in waits for a new key's history": (BLOCKED, SIGNUP),
    "a fan-in omits failed keys": (WRONG_RUN, KeyStory(TOTAL, (KeyAction(48, "fail", "k0", "load", hours=7),))),
    "a skipped fan-in never turns stale": (
        FALSE_GREEN,
        KeyStory(TOTAL, (KeyAction(48, "empty", "k0", day=1), KeyAction(59, "reload", "k0", "load", day=1)), keys=1),
    ),
    "a fan-in is fresh although a key loaded while it ran": (
        FALSE_GREEN,
        KeyStory(
            TOTAL, (KeyAction(48, "slow", job="total", hours=2), *SIGNUP.actions, KeyAction(54, "backfill", "new"))
        ),
    ),
    "one key's unchanged reload clears another's change": (
        FALSE_GREEN,
        KeyStory(
            (replace(RELOADED, compares=True), total(on_stale="run")),
            (KeyAction(48, "late_rows", "k0"), KeyAction(48, "slow", "k1", "load", hours=0.1, how="old")),
            keys=22,
        ),
    ),
    "a removal cancels no run": (
        WRONG_RUN,
        KeyStory((LOAD, REPORT), (KeyAction(48, "fail", "k0", "load", hours=7), KeyAction(55, "remove", "k0", day=0))),
    ),
    "a forgotten key stays in the totals": (FALSE_GREEN, KeyStory(TOTAL, (KeyAction(40, "forget", "k0"),))),
    "discovery reactivates a removed key": (
        WRONG_KEYS,
        KeyStory(TOTAL, (KeyAction(40, "remove", "k0", day=0), KeyAction(41, "discover"))),
    ),
}


@pytest.mark.parametrize("name", FOUND)
def test_a_story_that_the_search_has_found_passes(name):
    outcome = played(FOUND[name])
    assert not outcome.check, outcome


def test_a_plan_names_the_input_without_which_a_refresh_would_be_skipped():
    actions = (*OUTAGE, KeyAction(81, "refresh", how="shop/total shop/share --stale"))
    outcome = played(KeyStory(WITH_MODEL, actions, nights=2))
    left_out = [line.split()[0] for line in outcome.transcript if "skipped without load.k0 for 2026-03-04" in line]
    assert (outcome.check, left_out) == ("", ["shop/total", "shop/share.k0"]), outcome


def test_the_first_command_for_a_run_that_lacked_values_includes_the_dismissed_history():
    actions = (*DISMISSED_VALUE.actions, KeyAction(73, "dismiss", "new", "load"))
    outcome = played(KeyStory((LOAD, replace(REPORT, reads="values", period=3)), actions, nights=2))
    includes = [line.count("--include shop/load.new@") for line in outcome.transcript if "$ prime repair" in line]
    assert (outcome.check, includes) == ("", [2]), outcome


def test_a_revision_of_a_key_that_has_not_begun_is_no_problem_of_its_own():
    outcome = played(LATER_KEY)
    commands = [line for line in outcome.transcript if "$ prime repair" in line]
    assert (outcome.check, len(commands)) == ("", 1), outcome


@pytest.mark.parametrize("seed", [*range(5, effort(short=11, long=200)), 1213])  # seed 10 has more than 20 keys
def test_the_data_stays_correct_while_keys_come_and_go_p13(seed):
    outcome = outcome_of(seed, "keys")
    assert not outcome.check, outcome


@pytest.mark.parametrize("name", KEY_PATCHES)
def test_a_story_fails_with_each_mutant_and_passes_without_it(name):
    check, story = OF_MUTANTS[name]
    with patched(KEY_PATCHES[name]):
        assert played(story).check == check
    outcome = played(story)
    assert not outcome.check, outcome


def test_the_stories_and_oracles_import_nothing_from_prime():
    program = "import sys; from tests.days.search.keys import draw, run_oracle; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program], cwd=Path(__file__).parents[2], text=True)
    assert not {"agent", "prime"} & set(modules.split())
