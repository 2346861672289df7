"""A replay with what is downstream: the same ticks job after job, each after the runs that this replay makes."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from agent.leader import replay_scheduler
from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.rows.gate_rows import OnFailure, TriggerRule
from agent.runtable.rows.model import Origin, Overlap, Reason, Run, RunState
from agent.runtable.rows.notification_rows import EventKind, NotificationRule
from agent.runtable.rows.replay_rows import ReplayPlan, ReplayState, Reprocess
from agent.runtable.table import Table, pack_run
from agent.runtable.views.explain_gates import explain_gates
from tests.framework.effort import examples
from tests.runtable.builders import HOUR_MS, mentions
from tests.runtable.replaying import Replaying, job_of, template, tick

GOOD = (RunState.SUCCESS, RunState.SKIPPED)


def chain(*jobs: tuple[str, int, int], **how: object) -> ReplayPlan:
    """A replay of these jobs, each with (name, first tick, how many)."""
    made = tuple(job_of(count, first=first, job=name) for name, first, count in jobs)
    return ReplayPlan(made, **how)  # type: ignore[arg-type]


class Chain(Replaying):
    """A driver whose replays have several jobs: runs are named by job and number of the tick, as in `k2`."""

    reported = 0

    def name(self, run: Run) -> str:
        """What a run is called here."""
        return f"{run.job}{(run.scheduled_at_ms - tick(0)) // 60_000}"

    def going(self) -> list[str]:
        """The runs of replays that go on."""
        return sorted(self.name(run) for run in self.table.rows.runs.values() if run.replay)

    def id_of(self, name: str) -> str:
        """The run that the newest replay has made last of a tick."""
        return self.table.rows.ticks[f"p/{name[0]}/{tick(int(name[1:]))}/{list(self.table.rows.replays)[-1]}"]

    def finish(self, name: str, reason: Reason | None = None) -> None:
        """The run of a tick is given out and ends; the leader goes on."""
        self.go("bq2bq", reason, self.id_of(name))
        self.lead()

    def do(self, *failing: str) -> list[str]:
        """Lead and work until the replay rests. Returns the runs in the order in which they ended."""
        seen = len(self.finished)
        self.lead()
        while begun := [run for run in self.table.rows.runs.values() if run.replay and run.begun]:
            name = self.name(begun[0])
            self.finish(name, Reason.EXIT_CODE if name in failing else None)
        return [self.name(one.run) for one in self.finished[seen:]]

    def states(self, run_id: str = "r-1") -> dict[str, str]:  # type: ignore[override]
        """The state of each tick's last run."""
        rows = self.table.rows
        found = {run_id: row for run_id, row in rows.finished.items() if row.replay}
        return {
            f"{row.job}{(row.scheduled_at_ms - tick(0)) // 60_000}": str(row.state)
            for one, row in found.items()
            if one in rows.ticks.values()
        }

    def was_run(self, name: str, state: RunState = RunState.SUCCESS) -> None:
        """Another scheduler has run a tick before."""
        self.reported += 1
        at_ms = tick(int(name[1:]))
        assert self.say(c.ImportRun(self.now_ms, f"s{self.reported}", "p", "", name[0], at_ms, state, "me", "a1")).ok


@pytest.fixture
def driver() -> Chain:
    """j, then k, which waits for j's tick; then l, which waits for three of k's, and one of j's."""
    driver = Chain()
    driver.found(slots=8)
    driver.awaits = {"k": {"j": 1}, "l": {"j": 1, "k": 3}}
    return driver


# -- order -------------------------------------------------------------------------------------------------------------


def test_a_tick_is_done_down_to_its_end_before_the_next_begins(driver: Chain) -> None:
    assert driver.create(chain(("j", 0, 3), ("k", 0, 3))).ok
    assert driver.do() == ["j0", "k0", "j1", "k1", "j2", "k2"]
    replay = driver.replay()
    assert (replay.state, replay.made, replay.counts) == (ReplayState.SUCCESS, 6, {"success": 6})


def test_a_wider_window_waits_for_all_of_its_ticks_in_either_direction(driver: Chain) -> None:
    for number in (-1, -2):
        driver.was_run(f"k{number}")
    assert driver.create(chain(("j", 0, 3), ("k", 0, 3), ("l", 0, 3))).ok
    assert driver.do() == ["j0", "k0", "l0", "j1", "k1", "l1", "j2", "k2", "l2"]
    driver.create(chain(("j", 0, 3), ("k", 0, 3), ("l", 0, 3), reverse=True), "r-2")
    assert driver.do() == ["j2", "k2", "j1", "k1", "j0", "k0", "l2", "l1", "l0"]


def test_more_at_once_work_on_what_can_run_and_wait_only_where_nothing_else_is_left(driver: Chain) -> None:
    driver.create(chain(("j", 0, 4), ("k", 0, 4), parallel=3))
    driver.lead()
    assert driver.going() == ["j0", "j1", "j2"]
    driver.finish("j1")
    assert driver.going() == ["j0", "j2", "j3"]  # k has to begin with its first, which would wait for j0
    driver.finish("j2")
    assert driver.going() == ["j0", "j3", "k0"]
    driver.finish("j3")
    assert driver.going() == ["j0", "k0", "k1"]
    assert [driver.run(driver.id_of(name)).begun for name in ("k0", "k1")] == [False, True]
    driver.finish("k1")
    driver.finish("k2")
    driver.finish("k3")
    assert driver.going() == ["j0", "k0"]  # one that is slow holds up nothing but what waits for it
    driver.finish("j0")
    driver.finish("k0")
    assert driver.replay().counts == {"success": 8}


def test_a_job_with_a_limit_takes_no_place_for_runs_that_would_wait_for_theirs(driver: Chain) -> None:
    plan = chain(("j", 0, 4), ("k", 0, 4), parallel=3)
    limited = template(job="k")
    run = codec.encode(replace(limited, max_active=1, overlap=Overlap.QUEUE))
    driver.create(replace(plan, jobs=(plan.jobs[0], replace(plan.jobs[1], run=run, at_once=1))))
    driver.lead()
    driver.finish("j0")
    assert driver.going() == ["j1", "j2", "k0"]
    driver.finish("j1")
    assert driver.going() == ["j2", "j3", "k0"]
    driver.finish("j2")
    assert driver.going() == ["j3", "k0", "k1"]  # there is nothing else to make
    for name in ("k0", "k1", "k2", "j3", "k3"):
        driver.finish(name)
    assert driver.replay().counts == {"success": 8}


def test_an_older_success_is_not_taken_for_the_run_to_come(driver: Chain) -> None:
    driver.awaits = {"k": {"j": 2}}
    for name in ("j0", "j1", "k1"):
        driver.was_run(name)
    driver.create(chain(("j", 1, 1), ("k", 1, 1), parallel=3))
    driver.lead()
    assert driver.going() == ["j1", "k1"]
    run = driver.run(driver.id_of("k1"))
    assert not run.begun
    (told,) = explain_gates(driver.table, run)
    assert [(one.run_id, one.state) for one in told.awaited] == [(driver.id_of("j1"), "queued"), ("s1", "success")]
    assert mentions(told.why, "r-1")
    driver.finish("j1")
    assert run.begun  # j0 is not of this replay: its newest run counts


def test_what_a_leader_says_and_remembers_at_a_time_is_bounded_p12(
    driver: Chain, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("LOOK_MAX", "AWAITED_MAX", "OBSTACLES_MAX"):
        monkeypatch.setattr(replay_scheduler, name, 1)
    driver.create(chain(("j", 0, 4), ("k", 0, 4), ("l", 2, 2), parallel=4))
    driver.lead()
    assert sorted(driver.do()) == ["j0", "j1", "j2", "j3", "k0", "k1", "k2", "k3", "l2", "l3"]


def test_a_tick_that_comes_before_its_turn_is_not_taken(driver: Chain) -> None:
    driver.create(chain(("j", 0, 2), ("k", 0, 2), parallel=3))
    early = driver.next(place=1)
    assert driver.say(early).code == "stale"
    assert driver.say(replace(early, job=2)).code == "invalid"
    driver.say(replace(driver.next(count=1), done=False))
    assert driver.say(early).ok  # as far as it goes
    assert driver.going() == ["j0", "k0"]
    assert driver.say(early).code == "stale"
    driver.say(driver.next())
    driver.say(driver.next(place=1))
    for name in ("j0", "k0", "j1", "k1"):
        driver.finish(name)
    assert driver.replay().final
    assert driver.say(early).code == "stale"


def test_a_job_that_is_through_takes_nothing_more_while_others_go_on(driver: Chain) -> None:
    driver.create(chain(("j", 0, 1), ("k", 0, 2)))
    said = driver.proposal()
    assert (said.job, said.done) == (0, True)
    driver.say(said)
    assert driver.say(replace(said, cursor=tick(0), ticks=())).code == "stale"


# -- failures ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("on_failure", OnFailure)
def test_what_is_below_a_failure_fails_or_is_skipped_and_the_rest_goes_on(driver: Chain, on_failure: OnFailure) -> None:
    driver.on_failure = on_failure
    driver.create(chain(("j", 0, 3), ("k", 0, 3)))
    driver.do("j1")
    below = "skipped" if on_failure is OnFailure.SKIP else "upstream_failed"
    assert driver.states() == {**dict.fromkeys(["j0", "k0", "j2", "k2"], "success"), "j1": "failed", "k1": below}
    assert driver.replay().state is ReplayState.FAILED


def test_a_tick_outside_of_the_replay_that_has_failed_may_still_be_mended(driver: Chain) -> None:
    driver.awaits = {"k": {"j": 2}}
    driver.was_run("j-1", RunState.FAILED)
    driver.create(chain(("j", 0, 2), ("k", 0, 2)))
    assert driver.do() == ["j0", "j1"]  # what could only wait holds up nothing that can run
    assert driver.going() == ["k0"]
    driver.was_run("j-3")  # another tick changes nothing
    assert driver.going() == ["k0"]
    driver.was_run("j-1")
    assert driver.do() == ["k0", "k1"]


def test_a_rule_is_asked_for_all_ticks_together_whoever_ran_them(driver: Chain) -> None:
    driver.awaits, driver.rule = {"k": {"j": 2}}, TriggerRule.ONE_SUCCESS
    driver.was_run("j-1")
    driver.create(chain(("j", 0, 2), ("k", 0, 2)))
    driver.do("j0", "j1")
    assert driver.states() == {"j0": "failed", "k0": "success", "j1": "failed", "k1": "upstream_failed"}


def test_a_failure_stops_all_jobs_where_that_is_asked_for(driver: Chain) -> None:
    driver.create(chain(("j", 0, 3), ("k", 0, 3), stop_on_failure=True))
    assert driver.do("k0") == ["j0", "k0"]
    assert (driver.replay().state, driver.replay().counts) == (ReplayState.FAILED, {"success": 1, "failed": 1})
    assert driver.resume().ok
    assert driver.do() == ["j1", "k1", "j2", "k2"]


def test_the_time_of_a_gate_is_not_that_of_a_run_which_has_an_end_of_its_own(driver: Chain) -> None:
    driver.was_run("j1")
    slow = job_of(1, run=template(job="j", timeout_ms=48 * HOUR_MS))
    plan = chain(("j", 0, 1), ("k", 0, 1), parallel=2)
    driver.create(replace(plan, jobs=(slow, plan.jobs[1])))
    driver.lead()
    driver.plan()
    driver.start("bq2bq", driver.id_of("j0"))
    for _ in range(2):
        driver.pass_time(16 * HOUR_MS)
        assert driver.going() == ["j0", "k0"]
    driver.end("bq2bq", None, driver.id_of("j0"))
    driver.finish("k0")
    assert driver.replay().state is ReplayState.SUCCESS


# -- which ticks -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("reprocess", "expected"),
    [(Reprocess.NONE, {"j2", "k2", "k3"}), (Reprocess.FAILED, {"j1", "j2", "k0", "k1", "k2", "k3"})],
)
def test_what_is_below_a_tick_that_is_run_again_is_run_as_well_the_rest_by_its_own_last_run(
    driver: Chain, reprocess: Reprocess, expected: set[str]
) -> None:
    for name in ("j0", "j3", "k1", "k2"):
        driver.was_run(name)
    for name in ("j1", "k0"):
        driver.was_run(name, RunState.FAILED)
    driver.create(chain(("j", 0, 4), ("k", 0, 4), reprocess=reprocess))
    assert set(driver.do()) == expected
    assert (driver.replay().made, driver.replay().passed) == (len(expected), 8 - len(expected))


def test_a_tick_that_waits_for_none_of_those_that_are_replayed_is_passed_by(driver: Chain) -> None:
    plan = chain(("j", 0, 2), ("k", 0, 4))
    driver.create(plan)
    assert driver.do() == ["j0", "k0", "j1", "k1"]
    assert (driver.replay().made, driver.replay().passed) == (4, 2)


# -- operators ---------------------------------------------------------------------------------------------------------


def test_a_cancel_ends_the_runs_of_all_jobs_and_none_fails_for_another(driver: Chain) -> None:
    driver.create(chain(("j", 0, 2), ("k", 0, 2), parallel=4))
    driver.lead()
    assert driver.going() == ["j0", "j1", "k0", "k1"]
    driver.plan()
    driver.start("bq2bq", driver.id_of("j0"))
    assert driver.stop().ok
    driver.end("bq2bq", Reason.CANCELLED, driver.id_of("j0"))
    driver.end("bq2bq", Reason.CANCELLED, driver.id_of("j1"))
    assert (driver.replay().state, driver.replay().counts) == (ReplayState.CANCELLED, {"cancelled": 4})
    assert driver.resume().ok
    assert sorted(driver.do()) == ["j0", "j1", "k0", "k1"]
    assert driver.replay().counts == {"success": 4}
    assert driver.resume(failed=True).code == "nothing_to_resume"


def test_a_cancel_ends_what_waits_before_what_it_waits_for(driver: Chain) -> None:
    driver.create(chain(("j", 0, 3), ("k", 0, 3), parallel=6))
    driver.lead()
    driver.stop()  # nothing was given out, so all of it ends at once
    assert (driver.replay().state, driver.replay().counts) == (ReplayState.CANCELLED, {"cancelled": 6})


def test_a_record_that_says_it_is_of_a_replay_which_has_no_such_job_harms_nothing(driver: Chain) -> None:
    driver.submit(job="x")
    driver.go("bq2bq")
    driver.create(chain(("j", 0, 1)))
    driver.lead()
    ended = driver.finished[-1].run
    ended.replay = "r-1"
    index = driver.table.rows.finished["r1"].index
    driver.say(c.ClearRun(driver.now_ms, "r1", ("bq2bq",), pack_run(ended), index, "me", "a1", "retry"))
    assert driver.stop().ok
    assert driver.replay().counts == {"cancelled": 1}


def test_a_resume_runs_again_what_is_below_a_run_that_is_run_again(driver: Chain) -> None:
    driver.create(chain(("j", 0, 3), ("k", 0, 3)))
    driver.lead()
    driver.cancel(driver.id_of("j0"))  # by hand, and not the replay
    if driver.going() == ["j0"]:
        driver.end("bq2bq", Reason.CANCELLED, driver.id_of("j0"))
    driver.do("k1")
    assert driver.states() == {
        "j0": "cancelled", "k0": "upstream_failed", "j1": "success", "k1": "failed", "j2": "success", "k2": "success",
    }  # fmt: skip
    assert driver.resume().ok
    assert driver.do() == ["j0", "k0"]
    assert driver.resume(failed=True).ok
    assert driver.do() == ["k1"]
    assert driver.replay().counts == {"success": 6}


def test_what_was_skipped_for_a_failure_runs_once_that_has_been_run_again(driver: Chain) -> None:
    driver.on_failure = OnFailure.SKIP
    driver.create(chain(("j", 0, 1), ("k", 0, 1)))
    driver.do("j0")
    assert driver.states() == {"j0": "failed", "k0": "skipped"}
    driver.resume(failed=True)
    assert driver.do() == ["j0", "k0"]
    assert driver.replay().counts == {"success": 2}


def test_ticks_of_any_of_its_jobs_that_are_taken_refuse_all_of_it(driver: Chain) -> None:
    driver.create(chain(("k", 7, 1)), "r-0")
    plan = chain(("j", 0, 3), ("k", 5, 3))
    applied = driver.create(plan)
    assert (applied.code, applied.run_id) == ("replay_overlap", "r-0")
    apart = replace(plan.jobs[1], stretches=((tick(5), tick(6)), (tick(8), tick(9))))
    assert driver.create(replace(plan, jobs=(plan.jobs[0], apart))).ok
    driver.stop(replay_id="r-0")
    driver.say(replace(template(job="k", origin=Origin.SCHEDULE), run_id="now", scheduled_at_ms=tick(20)))
    applied = driver.create(chain(("j", 20, 1), ("k", 20, 1)), "r-2")
    assert (applied.code, applied.run_id) == ("run_in_range", "now")
    assert set(driver.table.rows.replays) == {"r-0", "r-1"}


def test_whoever_wants_to_know_of_replays_of_any_of_its_jobs_is_told_of_the_whole(driver: Chain) -> None:
    wants = (NotificationRule(EventKind.REPLAY, "hook", "0"),)
    jobs = tuple(job_of(1, job=name, run=replace(template(job=name), wants=wants)) for name in ("j", "k"))
    driver.create(ReplayPlan(jobs))
    driver.do("k0")
    told = [(one.job, one.state, one.message) for one in driver.table.rows.events.values()]
    assert told == [
        ("j", "running", ""), ("k", "running", ""),
        ("j", "failed", "1 failed, 1 success"), ("k", "failed", "1 failed, 1 success"),
    ]  # fmt: skip


# -- whatever happens --------------------------------------------------------------------------------------------------

OLD, NEW, WORK, BAD, STOP, ON, AGAIN, BY_HAND = range(8)


@given(
    st.lists(st.integers(OLD, BY_HAND), max_size=50),
    st.integers(1, 4),
    st.booleans(),
    st.sampled_from(Reprocess),
    st.tuples(st.integers(1, 3), st.integers(1, 3), st.integers(0, 2)),
    st.sampled_from([TriggerRule.ALL_SUCCESS, TriggerRule.ALL_DONE, TriggerRule.ONE_SUCCESS]),
)
@pytest.mark.no_cover  # it takes three times as long
@settings(max_examples=examples(150), deadline=None)
def test_whatever_leaders_say_nothing_runs_before_what_this_replay_makes_of_it_and_all_of_it_ends(
    steps: list[int],
    parallel: int,
    reverse: bool,
    reprocess: Reprocess,
    widths: tuple[int, int, int],
    rule: TriggerRule,
) -> None:
    """A leader may be any that has ever led; the table may come from a snapshot at any step."""
    driver = Chain()
    driver.found(slots=8)
    driver.rule, driver.awaits = rule, {"k": {"j": widths[0]}, "l": {"k": widths[1], "j": widths[2]}}
    for number in range(-6, 6):
        for job in "jk":
            driver.was_run(f"{job}{number}")
    driver.create(chain(("j", 0, 4), ("k", 0, 5), ("l", 1, 4), parallel=parallel, reverse=reverse, reprocess=reprocess))
    said: list[c.ReplayTicks] = []
    for number, step in enumerate(steps):
        going = [run for run in driver.table.rows.runs.values() if run.begun]
        if step == OLD and said:
            driver.say(said[number % len(said)])
        elif step == NEW and "r-1" in driver.table.replaying.ready:
            said.append(driver.proposal())
            driver.say(said[-1])
        elif step in {WORK, BAD} and going:
            driver.go("bq2bq", Reason.EXIT_CODE if step == BAD else None, going[number % len(going)].id)
        elif step == STOP:
            driver.stop()
        elif step in {ON, AGAIN}:
            driver.resume(failed=step == AGAIN)
        elif step == BY_HAND and going:
            driver.cancel(going[0].id)
        if number % 7 == 0:
            driver.table = Table.load([driver.table.dump()])
        check_order(driver)
    for run in list(driver.table.rows.runs.values()):
        if run.ending and run.id in driver.table.rows.runs:
            driver.end("bq2bq", Reason.CANCELLED, run.id)
    driver.do()
    driver.resume(failed=True)
    driver.do()
    check_order(driver)
    replay = driver.replay()
    assert replay.final
    assert replay.made + replay.passed == 13
    assert set(replay.counts) <= set(GOOD)
    assert all(number == 1 for number in Counter(f.run.id for f in driver.finished).values())


def check_order(driver: Chain) -> None:
    """No run of a job below has begun while one that this replay has made of what it waits for goes on."""
    rows = driver.table.rows
    if driver.rule is TriggerRule.ONE_SUCCESS:
        return
    for run in rows.runs.values():
        if run.begun:
            awaited = [rows.ticks.get(f"p/{g.plan.job}/{t}/r-1") for g in run.gates for t in g.plan.ticks_ms]
            assert not any(one in rows.runs for one in awaited), driver.name(run)
