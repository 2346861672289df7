"""The reconciler visits a job only when something has changed for it, and every change wakes the jobs it concerns."""

import logging
from itertools import pairwise

import pytest
from msgspec.structs import replace

from agent.days.reconciler import changes, reconciler
from agent.days.reconciler.agenda import Agenda, Limit
from agent.days.reconciler.changes import Changes
from agent.days.reconciler.reconciler import AGAIN_MS, GUARD_MS, QUIET_MS, Reconciler
from agent.enums import WhenDisabled
from agent.runtable import commands as c
from agent.runtable.indexes.change_list import ChangeList
from agent.runtable.rows.model import Reason
from agent.runtable.table import Table
from tests.framework.effort import effort
from tests.leader.waking import Leader, Story
from tests.runtable.hourly import at, on
from tests.runtable.repairing import repaired

SEEDS = range(effort(short=40, long=3000))
TELLING_SEEDS = (145, *range(200))  # in which a change that wakes nobody must be found; the first has a rare one


def nothing(*_arguments):
    return set()


def without_line(limit):
    wake_next = Agenda._wake_next
    return lambda agenda, line, room: None if line.limit is limit else wake_next(agenda, line, room)


def put_record_silently(table, key, row, put_record=Table.put_record):
    kept = table.work_changes
    table.work_changes = ChangeList()
    put_record(table, key, row)
    table.work_changes = kept


def without_stuck(old, new, changed_jobs=changes._changed_jobs):
    return changed_jobs(old and old._replace(is_stuck=new.is_stuck), new)


DEAF = {
    "a run changes": (Table, "_note_change", nothing),
    "a tick record changes": (Table, "put_record", put_record_silently),
    "a repair or replay advances or stops": (Changes, "_of_replays", nothing),
    "a replay gets stuck": (changes, "_changed_jobs", without_stuck),
    "a result is examined": (Changes, "_of_results", nothing),
    "a watermark moves": (Reconciler, "_wake_for_watermark", nothing),
    "the input of a judged tick changes": (Reconciler, "_wake_judged_readers", nothing),
    "a reader of large values advances": (Reconciler, "_wake_held", nothing),
    "a job returns its first large value": (Reconciler, "_wake_for_size", nothing),
    "a place is free": (Agenda, "_wake_next", without_line(Limit.PLACES)),
    "a place is free for a producer": (Agenda, "_wake_next", without_line(Limit.PLACES_NEAR_VALUES)),
    "a namespace has room": (Agenda, "_wake_next", without_line(Limit.NAMESPACE)),
    "there is space for a value": (Agenda, "_wake_next", without_line(Limit.VALUES)),
    "another repair is the newest": (Reconciler, "_wake_for_plan", nothing),
    "a wait is over": (Agenda, "ring_alarms", nothing),
}


@pytest.fixture
def always_guarded(monkeypatch):
    monkeypatch.setattr(reconciler, "GUARD_MS", 0)


@pytest.mark.usefixtures("always_guarded")
def test_the_guard_finds_no_job_in_stories_with_every_kind_of_change():
    assert [seed for seed in SEEDS if Story(seed).play()] == []


@pytest.mark.system
@pytest.mark.usefixtures("always_guarded")
@pytest.mark.parametrize("change", DEAF)
def test_the_guard_finds_a_job_if_one_kind_of_change_wakes_nobody(change, monkeypatch):
    monkeypatch.setattr(*DEAF[change])
    assert any(Story(seed).play() for seed in TELLING_SEEDS)


def test_the_guard_changes_no_command(monkeypatch):
    def logs(guard_ms):
        monkeypatch.setattr(reconciler, "GUARD_MS", guard_ms)
        stories = [Story(seed) for seed in SEEDS[:6]]
        for story in stories:
            story.play()
        return [story.leader.log for story in stories]

    assert logs(0) == logs(10**9)


def begun(awaits, *jobs, **options):
    leader = Leader(awaits, **options)
    leader.found(slots=1000)
    for job in jobs:
        leader.put(job)
    leader.now_ms = at(10)
    return leader


def test_the_guard_starts_a_forgotten_tick_after_a_minute_and_logs_an_error(monkeypatch, caplog):
    leader = begun({}, "a", "b")
    leader.repair(repaired("a", 0), repaired("b", 0), parallel=1)
    monkeypatch.setattr(*DEAF["a place is free"])
    assert leader.work() == ["a0"]
    leader.now_ms += GUARD_MS
    assert leader.work() == ["b0"]
    assert leader.reconciler.missed == 1
    assert [(record.job, record.count) for record in caplog.records if record.levelno == logging.ERROR] == [("p/b", 1)]


def test_a_disabled_schedule_wakes_the_reader_that_it_has_blocked():
    leader = begun({"b": [replace(on("a", 1), disabled=WhenDisabled.MET)]}, "a", "b")
    leader.repair(repaired("b", 1))
    assert leader.lead() == []
    leader.say(c.DisableSchedules(leader.now_ms, "p", ("a",), "no longer needed"))
    assert leader.lead() == ["b1"]


def test_a_part_ends_while_all_places_are_taken_and_a_resumed_repair_goes_on():
    leader = begun({}, "a", "b")
    leader.repair(repaired("a", 0), repaired("b", 0, 1), parallel=1)
    assert leader.lead() == ["a0"]
    assert [progress.exhausted for progress in leader.replay().progress] == [True, False]
    leader.finish("a0", Reason.EXIT_CODE)
    leader.stop()
    assert leader.lead() == []
    assert leader.resume(failed=True).ok
    assert leader.work() == ["a0", "b0", "b1"]


def test_the_leader_rests_until_blocked_ticks_are_given_up():
    leader = begun({"b": ["a"]}, "a", "b")
    leader.repair(repaired("b", 0))
    assert leader.lead() == []
    assert leader.reconciler.rest_ms(leader.now_ms + 1000) == QUIET_MS - 1000
    leader.now_ms += QUIET_MS
    leader.lead()
    assert leader.replay().blocked == 1
    assert leader.reconciler.rest_ms(leader.now_ms) == AGAIN_MS


def visits_of_a_run(shape, count):
    """Return the visits for each run of a repair of three ticks of some jobs."""
    jobs = [f"j{number:03}" for number in range(count)]
    half = count // 2
    awaits = {
        "chain": {job: [above] for above, job in pairwise(jobs)},
        "pairs": {job: [above] for above, job in zip(jobs[:half], jobs[half:], strict=True)},
        "funnel": {jobs[-1]: jobs[:-1]},
    }.get(shape.split()[0], {})
    sizes = {job: 100 + number for number, job in enumerate(jobs)} if "values" in shape else {}
    leader = begun(awaits, "slow", *jobs, sizes=sizes, bytes_max=2000 if "little" in shape else 10**9)
    if "slow" in shape:  # its free places are of no use to its job
        leader.say(leader.command([repaired("slow", 0, 1, at_once=1)], name="slow-"))
    leader.repair(*(repaired(job, 0, 1, 2) for job in jobs), parallel=2)
    ended = 0
    while leader.lead() and (runs := [run for run in leader.going() if run.job != "slow"]):
        leader.complete(runs[0])
        ended += 1
    assert (ended, leader.reconciler.missed) == (3 * count, 0)
    return leader.visits / ended


@pytest.mark.parametrize(
    "shape",
    [
        "wide",
        "chain",
        "funnel",
        "wide beside a slow repair",
        "chain of values",
        "pairs of values",
        "pairs of values in little space",
    ],
)
def test_a_run_takes_no_more_visits_among_four_times_the_jobs(shape):
    assert visits_of_a_run(shape, 64) < 1.2 * visits_of_a_run(shape, 16)
