"""A few seeds of the search for partitioned jobs, the stories that it has found, and its mutants."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.days.search.keys.stories import KeyAction, KeyJob, KeyStory
from tests.days.search.seeds import outcome_of, played
from tests.framework.effort import effort

pytestmark = pytest.mark.system

LOAD = KeyJob("load", "load", 2)
BUILD = KeyJob("build", "build", 3, ("load",))
REPORT = KeyJob("report", "report", 4, ("load",))
FOLLOWER = KeyJob("report", "report", 2, ("load",), after=True)


def total(upstream="load", **keys):
    return KeyJob("total", "report", 5, (upstream,), shared=True, **keys)


FOUND = {
    "a backfill runs every day of a fan-in over rebuilds": KeyStory((LOAD, BUILD, total("build")), (), begin=2),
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
}


@pytest.mark.parametrize("name", FOUND)
def test_a_story_that_the_search_has_found_passes(name):
    outcome = played(FOUND[name])
    assert not outcome.check, outcome


@pytest.mark.parametrize("seed", range(5, effort(short=11, long=200)))  # seed 10 has more than 20 keys
def test_the_data_stays_correct_while_keys_come_and_go_p13(seed):
    outcome = outcome_of(seed, "keys")
    assert not outcome.check, outcome


def test_the_stories_and_oracles_import_nothing_from_prime():
    program = "import sys; from tests.days.search.keys import draw, run_oracle; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program], cwd=Path(__file__).parents[2], text=True)
    assert not {"agent", "prime"} & set(modules.split())
