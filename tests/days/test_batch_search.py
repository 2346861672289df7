"""A few seeds of the search for batches, and a story for each rule, which must fail without that rule."""

from __future__ import annotations

import pytest

from tests.chaos.mutants import patched
from tests.days.search.batches.mutants import BATCH_PATCHES
from tests.days.search.batches.stories import BatchAction, BatchStory
from tests.days.search.seeds import ERROR, outcome_of, played
from tests.framework.effort import effort

pytestmark = pytest.mark.system

BEGIN = 6 * 24 + 12
FAILURE = BatchAction(BEGIN, "fail", day=2)


def late_rows_during(job):
    """Return a story in which rows arrive during a job's batch, which outlasts that night's lookback."""
    actions = (BatchAction(BEGIN, "slow", job, number=8), BatchAction(BEGIN + 1, "late_rows"))
    return BatchStory((30, 30, 30), actions, lookback=4, reruns=True)


STORIES = {
    "a batch does not wait for its inputs": BatchStory((1, 30, 30), begin=10),
    "a blocked tick does not split its batch": BatchStory((1, 30, 30), (FAILURE,)),
    "a tick that is skipped upstream stays in its batch": BatchStory((1, 30, 30), absent=(2,)),
    "passengers succeed although their lead fails": BatchStory((30, 30, 30), (FAILURE,)),
    "passengers read their inputs when the batch ends": late_rows_during("clean"),
    "passengers start when the batch ends": late_rows_during("load"),
    "a skip closes a whole batch": BatchStory((30, 30, 30), absent=(2,)),
    "a failed batch's steps are reused": BatchStory((30, 30, 30), (FAILURE,), has_steps=True),
}


@pytest.mark.parametrize("bug", BATCH_PATCHES)
def test_a_story_passes_only_without_its_bug(bug):
    outcome = played(STORIES[bug])
    assert not outcome.check, str(outcome)
    with patched(BATCH_PATCHES[bug]):
        outcome = played(STORIES[bug])
    assert outcome.check not in ("", ERROR), str(outcome)


FOUND = {
    "repairing everything says how to get past a skipped day": BatchStory((3, 1, 1), absent=(1,), repairs_all=True),
    "one command reruns a cancelled batch": BatchStory((30, 1, 1), (BatchAction(BEGIN + 0.01, "cancel"),)),
    "a waiting batch wakes when its first input turns stale": BatchStory(
        (1, 1, 3),
        (
            BatchAction(180, "fail", day=1),
            BatchAction(193.975, "repair"),
            BatchAction(226, "slow", "clean", number=30),
            BatchAction(226.5, "reload", day=3),
        ),
        begin=7,
        nights=2,
        lookback=3,
    ),
}


@pytest.mark.parametrize("name", FOUND)
def test_a_story_that_the_search_has_found_passes(name):
    outcome = played(FOUND[name])
    assert not outcome.check, outcome


@pytest.mark.parametrize("seed", range(effort(short=4, long=200)))
def test_the_data_stays_correct_in_batches_p13(seed):
    outcome = outcome_of(seed, "batches")
    assert not outcome.check, outcome
