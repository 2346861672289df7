"""Each shape with `lookback` and each of its incidents. CI has a sample, and `make days` has all."""

from functools import partial

import pytest

from agent.days.stale import lookback
from agent.runtable.runs import automatic_repairs
from tests.days.incidents import applies, fail
from tests.days.late_incidents import LATE_INCIDENTS, first_week, late_story, next_evening, next_tick
from tests.days.oracle import DAY, LATE_SHAPES
from tests.days.project import Project
from tests.framework.effort import effort

pytestmark = pytest.mark.system


BY_NAME = {incident.__name__: incident for incident in LATE_INCIDENTS}
NIGHTLY = {shape: jobs for shape, jobs in LATE_SHAPES.items() if shape != "hourly"}  # an incident takes whole days
CASES = [(shape, name) for shape, jobs in NIGHTLY.items() for name, one in BY_NAME.items() if applies(one, jobs)]
CASES.append(("hourly", "rows_just_in_time"))
SAMPLE = [
    ("mail", "rows_too_late"),
    ("plain", "reload_always_fails"),
    ("plain", "backfill_during_a_build"),
    ("values", "failover"),
    ("two builds", "revision"),
    ("build and load", "cancel"),
    ("due later", "new_tick_fails"),
    ("two loads", "slow_tasks"),
]


@pytest.mark.parametrize(("shape", "incident"), effort(short=SAMPLE, long=CASES))
def test_late_rows_reach_all_tables_without_a_command_p13(shape, incident):
    Project(LATE_SHAPES[shape]).play(partial(late_story, BY_NAME[incident]))


@pytest.mark.parametrize(
    ("patch", "incident", "failure"),
    [
        ((automatic_repairs, "note_progress", lambda *_arguments: None), "reload_always_fails", "has not one try"),
        ((lookback, "ticks_to_reload", lambda *_arguments: []), "rows_just_in_time", "no problem at"),
    ],
    ids=["one try for each change", "the lookback"],
)
def test_a_case_fails_without_each_rule(monkeypatch, patch, incident, failure):
    monkeypatch.setattr(*patch)
    project = Project(LATE_SHAPES["plain"])
    project.minutes["load"] = 50  # so that a loop has few runs
    with pytest.raises(AssertionError, match=failure):
        project.play(partial(late_story, BY_NAME[incident]))


def test_the_next_tick_makes_up_the_lookback_of_one_that_never_succeeds():
    async def story(project):
        await first_week(project)
        broken = next_tick(project)
        fail(project, "load", broken)
        await next_evening(project)
        ran = await next_evening(project)
        assert sorted((tick - broken) // DAY for name, tick in ran if name == "load") == [-3, -2, -1, 1]

    Project(LATE_SHAPES["plain"]).play(story)
