"""A few seeds of the search, and bugs that it must find."""

from collections import Counter
from dataclasses import replace

import pytest

from agent.store import disk_budget
from agent.store.disk_budget import Demand
from tests.framework.effort import effort
from tests.store.budget.oracle import BrokenRule
from tests.store.budget.story import Story

pytestmark = pytest.mark.system

SEEDS = range(effort(short=60, long=3000))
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
    "every run has finished": lambda snapshot: with_folders(snapshot, ended_ms=0),
}


def test_every_decision_follows_the_rules():
    counts = Counter()
    for seed in {*SEEDS, LEAD_CHANGES}:
        story = Story(seed)
        story.play()
        counts.update(story.counts)
    assert {"yielded results", "rejected values", "evicted workspaces", "evicted resumable workspaces"} <= {*+counts}


@pytest.mark.parametrize("bug", BUGS)
def test_the_search_finds_a_bug(monkeypatch, bug):
    plan = disk_budget.plan_for_value
    monkeypatch.setattr(disk_budget, "plan_for_value", lambda snapshot, new: plan(BUGS[bug](snapshot), new))

    def search():
        for seed in SEEDS:
            Story(seed).play()

    with pytest.raises(BrokenRule):
        search()
