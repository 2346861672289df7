"""A few seeds of the search, and bugs that it must find."""

from collections import Counter
from dataclasses import replace

import pytest

from agent.store import disk_budget
from agent.store.disk_budget import Demand
from tests.framework.effort import effort
from tests.store.budget.oracle import BrokenRule
from tests.store.budget.story import Story, play_on_real_disk

pytestmark = pytest.mark.system

SEEDS = range(effort(short=60, long=3000))
REAL_SEEDS = range(effort(short=4, long=200))
LEAD_CHANGES = 1992  # evicting its spent values makes the largest team smaller than the one that uploads


def as_demand(snapshot, old, new):
    return replace(snapshot, wanted={name: new if found is old else found for name, found in snapshot.wanted.items()})


def with_folders(snapshot, **changes):
    return replace(snapshot, folders=[replace(folder, **changes) for folder in snapshot.folders])


BUGS = {
    "exports never yield": lambda snapshot: as_demand(snapshot, Demand.NO_READER, Demand.OPEN),
    "a failed reader is forgotten": lambda snapshot: as_demand(snapshot, Demand.OPEN, Demand.NO_READER),
    "unfinished runs need nothing": lambda snapshot: replace(snapshot, needs=lambda _held: False),
    "workspaces are outside the budget": lambda snapshot: replace(snapshot, folders=()),
    "successful steps do not count": lambda snapshot: with_folders(snapshot, is_resumable=False),
    "ended attempts keep their links": lambda snapshot: replace(snapshot, attempts=0, shared=()),
    "a linked value counts as freed": lambda snapshot: replace(snapshot, shared=()),
    "every run has finished": lambda snapshot: with_folders(snapshot, ended_ms=0),
}


def test_every_decision_follows_the_rules():
    counts = Counter()
    for seed in {*SEEDS, LEAD_CHANGES}:
        story = Story(seed)
        story.play()
        counts.update(story.counts)
    evicted = {"evicted attempts", "evicted workspaces", "evicted resumable workspaces"}
    assert {"yielded results", "rejected values", *evicted} <= {*+counts}


def test_the_model_agrees_with_a_real_disk(tmp_path):
    counts = Counter()
    for seed in REAL_SEEDS:
        counts.update(play_on_real_disk(seed, tmp_path / f"disk-{seed}"))
    assert {"evicted attempts", "evicted results", "evicted workspaces"} <= {*+counts}


@pytest.mark.parametrize("bug", BUGS)
def test_the_search_finds_a_bug(monkeypatch, bug):
    plan = disk_budget.plan_for_value
    monkeypatch.setattr(disk_budget, "plan_for_value", lambda snapshot, new: plan(BUGS[bug](snapshot), new))

    def search():
        for seed in SEEDS:
            Story(seed).play()

    with pytest.raises(BrokenRule):
        search()
