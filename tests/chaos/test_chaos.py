"""A few seeds of the whole simulation (`make chaos-sim` runs more), and bugs that it must find (P1-P4).

Bugs are searched in another process, because the order of sets is part of a run and must be fixed there.
"""

from __future__ import annotations

import functools
import json
import os
import subprocess
import sys
from collections import Counter
from dataclasses import replace

import pytest

from tests.chaos import blobs
from tests.chaos.mutants import ALL
from tests.chaos.plan import (
    LONG_TERMS,
    Chaos,
    Strike,
    Trouble,
    led_anew,
    make,
    patching,
    tense,
    with_customers,
    with_delayed_learners,
    with_scaling,
)
from tests.chaos.run import run
from tests.framework.effort import effort

pytestmark = pytest.mark.no_cover  # measured, a simulation takes three times as long

REPLAY = "replay with: python -m tests.chaos --length 60 --replay SEED"
FIND = """
import gc, json, sys
gc.set_threshold(10_000)
from tests.chaos.mutants import find
print(json.dumps({name: find(name) for name in sys.argv[1:]}))
"""
QUICK = (
    "a loss is declared without waiting",
    "a repeated request is another one",
    "a new run does not end the one before",
    "any answer opens an http gate",
    "an event is given up at once",
    "exit code 0 in a shutdown is a success",
    "a blob is confirmed unread",
    "a confirmed blob keeps its age",
)
SAID = {  # of bugs in what users ask for
    "a job's limit is not asked for": "(R2)",
    "a new run does not end the one before": "cancel_previous (R2)",
    "a tick that has failed is good enough": "a gate opens when",
    "any answer opens an http gate": "a gate opens when",
    "a value keeps its case": "one run per value",
    "a start time is not passed on": "never early",
    "who waits has a slot": "(P10, R16)",
    "replays take every slot": "(R16)",
    "a replay passes by a tick": "each tick has its run (P1)",
    "a cancelled replay's runs go on": "(R24)",
    "an event is not sent": "(R23)",
    "an event is given up at once": "(R23)",
    "an event has a new key at each try": "(R23)",
    "exit code 0 in a shutdown is a success": "(P13)",
    "a shutdown's signal is the task's failure": "interrupted means lost",
    "a blob is confirmed unread": "(P9)",
    "a confirmed blob keeps its age": "(P1)",
    "a confirmation never expires": "(P1)",
    "one voter confirms for all": "(P1)",
    "the sender counts itself unchecked": "(P1)",
}


@pytest.mark.parametrize("seed", effort(short=[0, 5], long=[0, 1, 2, 5, 8]))
def test_no_seed_breaks_a_promise(seed: int) -> None:
    assert run(make(seed, 60.0)).failure is None, REPLAY


@pytest.mark.parametrize("seed", effort(short=[6], long=[3, 6]))
def test_runs_that_wait_for_others_begin_after_them_and_end_whatever_happens_p1(seed: int) -> None:
    outcome = run(replace(make(seed, 60.0), pipelines=0.5, users=0))
    assert outcome.failure is None
    assert outcome.counts["SubmitPipeline ok"] > 3
    assert outcome.counts["runs that ended success"] > 3
    assert outcome.counts["runs that ended upstream_failed"] > 0


@pytest.mark.parametrize("seed", effort(short=[1], long=[0, 1, 3]))
def test_what_waits_is_replayed_or_told_of_keeps_its_rules_under_changing_leaders(seed: int) -> None:
    outcome = run(led_anew(seed, 60.0))
    assert outcome.failure is None
    told = ("leaders", "GateAnswered ok", "CreateReplay ok", "events delivered", "events given up")
    assert all(outcome.counts[name] > 1 for name in told), outcome.counts
    of_loops = ("CreateRepair ok", "StartRepairTick ok", "EndRepairPart ok", "AnnounceProblem ok", "TickOverdue ok")
    assert all(outcome.counts[name] for name in of_loops if seed == 1), outcome.counts


def test_clocks_that_jump_make_nothing_early_and_a_wrong_time_is_mended_without_a_second_run_p2() -> None:
    plan = led_anew(1, 90.0)
    jumps = (Strike(8_000, Trouble.CLOCK_JUMP, 5), Strike(60_000, Trouble.WRONG_TIME, 1))
    outcome = run(replace(plan, clocks=True, users=1, strikes=(*plan.strikes, *jumps)))
    assert outcome.failure is None
    assert (outcome.counts[Trouble.CLOCK_JUMP], outcome.counts[Trouble.WRONG_TIME]) == (1, 1)
    assert outcome.counts["AcceptClock ok"] >= 2


@pytest.mark.parametrize("plan", effort(short=[led_anew(1, 20.0)], long=[make(1, 20.0), led_anew(1, 20.0)]))
def test_a_seed_is_the_same_run_each_time(plan: Chaos) -> None:
    one, other = (run(plan, traced=True) for _ in range(2))
    assert one.trace == other.trace
    assert one.counts == other.counts


def test_work_that_is_on_no_host_is_gone_on_with_and_never_begun_again_p3() -> None:
    """The order of sets is a part of a run, and another one each time: what is to be met comes within some seeds."""
    told, met = ("Adopt ok", "pods taken over", "pods not found by who was to go on"), Counter[str]()
    for seed in range(12):
        outcome = run(replace(tense(seed, 60.0), pods=1.0))
        assert outcome.failure is None
        met += outcome.counts
        if all(met[name] for name in told):
            return
    pytest.fail(f"not met: {met}")


@pytest.mark.slow
def test_tense_seeds_meet_losses_and_returns() -> None:
    told, met = ("AgentLost ok", "AgentUp ok", "fenced by a watchdog"), Counter[str]()
    for seed in range(12):
        outcome = run(tense(seed, effort(short=60.0, long=120.0)))
        assert outcome.failure is None
        met += outcome.counts
        if seed >= effort(short=0, long=2) and all(met[name] > 2 for name in told):
            return
    pytest.fail(f"not met: {met}")


@pytest.mark.parametrize("seed", effort(short=[0, 1], long=list(range(50))))
def test_a_majority_has_the_blobs_of_an_accepted_run_despite_sweeps_and_damage_p1_p9(seed: int) -> None:
    outcome = blobs.play(seed)
    assert outcome.failure is None, REPLAY
    assert outcome.counts["blobs: runs accepted"] > 10
    assert outcome.counts["blobs: swept"]
    assert outcome.counts["blobs: damaged"]


@functools.cache
def findings(*, quick: bool) -> dict[str, str | None]:
    """Return the failure that shows each quick bug, or each other one."""
    names = [name for name in ALL if (name in QUICK) == quick]
    environment = {**os.environ, "PYTHONHASHSEED": "0"}
    asked = subprocess.run([sys.executable, "-c", FIND, *names], capture_output=True, check=False, env=environment)
    assert asked.returncode == 0, asked.stderr.decode()
    return json.loads(asked.stdout)


@pytest.mark.timeout(900)  # the first waits for the whole search
@pytest.mark.parametrize("name", [name for name in ALL if name in QUICK or effort(short=False, long=True)])
def test_a_bug_that_is_there_on_purpose_is_found(name: str) -> None:
    found = findings(quick=name in QUICK)[name] or "nothing fails"
    wanted = SAID.get(name, "(P2)" if name == "a repeated request is another one" else "(P3)")
    assert wanted in found, f"replay with: python -m tests.chaos --bug '{name}'"


@pytest.mark.slow
def test_work_that_must_not_run_twice_is_not_begun_again_after_a_power_cut_p3() -> None:
    cuts = tuple(Strike(at_ms, Trouble.REBOOT, at_ms) for at_ms in range(6_000, 60_000, 6_000))
    outcome = run(replace(tense(0, 60.0), strikes=cuts, schedules=True))
    assert outcome.failure is None
    assert outcome.counts["losses of work that must not run twice"] > 3


def test_a_shutdown_decides_no_result_p13() -> None:
    told = ("exits with 0 in a shutdown", "failures in a shutdown", "successes reported after a shutdown")
    met = Counter[str]()
    for seed in range(12):
        outcome = run(patching(seed))
        assert outcome.failure is None
        met += outcome.counts
        if all(met[name] for name in told):
            return
    pytest.fail(f"not met: {met}")


@pytest.mark.parametrize("seed", effort(short=[8], long=[8, 14, 16]))
def test_ephemeral_agents_come_leave_and_join_anew_without_a_second_attempt_at_a_time_p3_p7(seed: int) -> None:
    plan = replace(with_scaling(tense(seed, 60.0)), pods=0.4)
    deaths = (Strike(at_ms, Trouble.SHORT_DEATH, at_ms + seed) for at_ms in range(5_000, 60_000, 4_000))
    outcome = run(replace(plan, strikes=(*plan.strikes, *deaths)))
    assert outcome.failure is None
    met = ("AgentRemoved ok", "agents that joined anew", "attempts of ephemeral agents")
    assert all(outcome.counts[name] for name in met), outcome.counts


@pytest.mark.system
@pytest.mark.parametrize("seed", effort(short=[1], long=[1, 2, 3]))
def test_delayed_learners_join_and_leave_in_bulk_without_overlapping_attempts_p3_p7(seed: int) -> None:
    plan = with_delayed_learners(replace(tense(seed, 20.0), strikes=(), crowd=False))
    strikes = (Strike(12_000, Trouble.BULK_DEPARTURE, seed), Strike(12_200, Trouble.LEADER_CUT, seed))
    outcome = run(replace(plan, strikes=(*plan.strikes, *strikes)))
    assert outcome.failure is None
    assert outcome.counts["attempts of delayed learners"], outcome.counts


def test_with_long_leases_an_assumed_stop_moves_work_and_its_agent_may_return_p3() -> None:
    strikes = (Strike(3_000, Trouble.ASSUMED_STOP, 30_000),)
    outcome = run(replace(tense(0, 35.0), pause_ms=4000, terms=LONG_TERMS, strikes=strikes, schedules=True))
    assert outcome.failure is None
    assert (outcome.counts["AssumeStopped ok"] > 0, outcome.counts["AgentLost ok"]) == (True, 0)


@pytest.mark.parametrize("seed", effort(short=[1], long=[0, 1, 2, 3]))
def test_each_scheduled_run_has_its_entrys_params_while_leaders_change(seed: int) -> None:
    outcome = run(replace(led_anew(seed, 130.0), entries=True, schedules=True, users=1))
    assert outcome.failure is None
    assert outcome.counts["runs of entries"] >= 2, outcome.counts


@pytest.mark.parametrize("seed", effort(short=[1], long=[0, 1, 2, 3, 4, 5]))
def test_no_change_of_a_state_is_lost_or_doubled_and_nothing_starts_unapproved(seed: int) -> None:
    outcome = run(replace((led_anew if seed % 2 else tense)(seed, 60.0), state=True, schedules=True, users=3))
    assert outcome.failure is None
    assert outcome.counts["PutState ok"], outcome.counts
    assert outcome.counts["approved starts"], outcome.counts


@pytest.mark.parametrize("seed", effort(short=[1], long=[0, 1, 2, 3]))
def test_equal_values_never_overlap_and_a_later_run_starts_once_while_leaders_change(seed: int) -> None:
    outcome = run(with_customers(seed))
    assert outcome.failure is None
    assert min(outcome.counts["later starts"], outcome.counts["starts beside another customer"]) > 0, outcome.counts
