"""Random commands in random order: every invariant after every one, and the same rows on every replica.

`Driver.say` runs `invariants.check` after each command. A failure prints the commands that led to it.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from typing import Annotated, get_args, get_origin, get_type_hints

import msgspec
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from hypothesis.stateful import Bundle, MultipleResults, RuleBasedStateMachine, initialize, invariant, multiple, rule
from msgspec.structs import replace

from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.apply import REFUSALS, apply
from agent.runtable.assignment.placement import may_run
from agent.runtable.assignment.planner import plan
from agent.runtable.assignment.pools import PoolCapacity
from agent.runtable.assignment.suspects import is_delayed
from agent.runtable.handlers import deployments
from agent.runtable.handlers.ledgers import version_of
from agent.runtable.rows.access_rows import Issuer
from agent.runtable.rows.agent_rows import LeaseTerms
from agent.runtable.rows.audit import BY_WATCHER, By
from agent.runtable.rows.catalog_rows import Job, Secret
from agent.runtable.rows.code_rows import CodeChange
from agent.runtable.rows.deployment_rows import Deployed
from agent.runtable.rows.file_rows import Manifests
from agent.runtable.rows.gate_rows import GateKind, GatePlan, OnFailure
from agent.runtable.rows.kept_rows import KeptFolder
from agent.runtable.rows.messages import Message, MessageCode
from agent.runtable.rows.model import (
    AttemptState,
    InstanceKind,
    InstancePlan,
    InstanceState,
    Limits,
    OnAgentLost,
    OnePer,
    Origin,
    Overlap,
    Reason,
    RetryPolicy,
    RetryRule,
    RunState,
    Slot,
    TriggerRule,
)
from agent.runtable.rows.notification_rows import EventKind, NotificationRule
from agent.runtable.rows.question_rows import Question
from agent.runtable.rows.replay_rows import RepairTerms, ReplayPlan, Reprocess
from agent.runtable.rows.schedule_rows import ScheduleTerms, Starts, Timetable
from agent.runtable.rows.session_rows import Session
from agent.runtable.rows.state_rows import RowChange, Shelf
from agent.runtable.rows.tick_rows import Doubt, StaleEdit, TickRecord
from agent.runtable.table import Table, unpack_run
from agent.runtable.views.explain import explain
from agent.runtable.views.explain_gates import explain_gates
from agent.runtable.views.explain_replay import explain_replay
from agent.util.stamps import Stamp
from tests.framework.effort import examples
from tests.runtable.announcing import announcement
from tests.runtable.builders import HOUR_MS, START_MS, Driver, hook, sensor, task
from tests.runtable.repairing import Source, proposals_of
from tests.runtable.replaying import Replaying, job_of, template
from tests.runtable.replaying import tick as minute
from tests.runtable.scheduling import SPEC, Scheduling
from tests.runtable.teams import govern, policy

pytestmark = pytest.mark.no_cover  # measured, it takes three times as long, and each rule has a test of its own

NAMES = ("w", "s", "a", "b", "t", "t.0", "t.2", "p", "f", "g", "d")
RULES = st.sampled_from([TriggerRule.ALL_SUCCESS, *TriggerRule])
CODES = st.sampled_from([(), (), (1, 99)])
AGENTS = st.sampled_from(["a1", "a2", "a3"])
PICK = st.integers(0, 9)
CLEAN = st.sampled_from([True, True, False])
WANTS = (
    NotificationRule(EventKind.FAILURE, "pager", "0", resolves=True),
    NotificationRule(EventKind.SUCCESS, "hook", "1"),
    NotificationRule(EventKind.RETRY, "hook", "2"),
    NotificationRule(EventKind.SLA_MISS, "pager", "3", within_ms=HOUR_MS),
    NotificationRule(EventKind.SLA_MISS, "hook", "4", "t", 60_000),
    NotificationRule(EventKind.REPLAY, "hook", "5"),
)
Owned = tuple[str, str, int, str, int]  # run, instance, number, agent, epoch


@st.composite
def jobs(draw: st.DrawFn) -> tuple[InstancePlan, ...]:
    """A sensor, some setup and pre hooks, a task, some post, fail and teardown hooks."""
    rules = draw(st.sampled_from([(), (RetryRule(1, False),), (RetryRule(1, True, 7),)]))
    retry = RetryPolicy(draw(st.integers(0, 2)), draw(st.sampled_from([0, 1, 60])), draw(st.booleans()), None, rules)
    timeout_ms = draw(st.sampled_from([None, 1000, HOUR_MS]))
    choice, labels = draw(st.sampled_from(OnAgentLost)), draw(st.sampled_from([{}, {}, {"gpu": "yes"}]))
    plans = []
    if draw(st.booleans()):
        plans.append(hook("a", InstanceKind.PRE, retry=retry, on_agent_lost=choice, skip_exit_codes=draw(CODES)))
        if draw(st.booleans()):
            plans.append(hook("b", InstanceKind.PRE, draw(st.sampled_from([(), ("a",)])), rule=draw(RULES)))
    before = tuple(one.name for one in plans)
    allow, codes = draw(st.booleans()), draw(CODES)
    plans.append(
        task(
            "t",
            before,
            retry=retry,
            timeout_ms=timeout_ms,
            on_agent_lost=choice,
            labels=labels,
            pool=draw(st.sampled_from(["", "", "x"])),
            pool_slots=draw(st.sampled_from([1, 1, 2, 3])),
            memory_bytes=draw(st.sampled_from([0, 0, 1, 3])),
            weight=draw(st.sampled_from([1, 1, 5])),
            allow_failure=allow,
            skip_exit_codes=codes,
            at_once=draw(st.sampled_from([None, None, 0, 2])),
        )
    )
    if draw(st.booleans()):
        plans.insert(0, hook("s", InstanceKind.SETUP, retry=retry, skip_exit_codes=draw(CODES)))
    if draw(st.booleans()):
        plans.append(hook("p", InstanceKind.POST, ("t",), rule=draw(RULES)))
    if draw(st.booleans()):
        plans.append(hook("f", InstanceKind.FAIL))
        if draw(st.booleans()):
            plans.append(hook("g", InstanceKind.FAIL, ("f",), retry=retry))
    if draw(st.booleans()):
        names, down = tuple(one.name for one in plans), TriggerRule.ALL_DONE_SETUP_SUCCESS
        plans.append(hook("d", InstanceKind.TEARDOWN, names, rule=down, retry=retry, on_agent_lost=choice))
    return (sensor("w"), *plans) if draw(st.booleans()) else tuple(plans)


@st.composite
def gates(draw: st.DrawFn) -> list[GatePlan]:
    """Up to two gates of ticks or http: ticks of the job k, which is among those that are asked for."""
    made = []
    for kind in draw(st.lists(st.sampled_from([GateKind.TICKS, GateKind.HTTP]), max_size=2)):
        ticks = draw(st.lists(st.integers(START_MS, START_MS + 2), max_size=2)) if kind is GateKind.TICKS else ()
        rule, on_failure = draw(RULES), draw(st.sampled_from(OnFailure))
        timeout_ms = draw(st.sampled_from([1000, HOUR_MS]))
        made.append(GatePlan(kind, "p", "k", "", tuple(ticks), "h", rule, on_failure, timeout_ms, 60_000))
    return made


@dataclass
class Cluster(Scheduling, Replaying):
    """A driver that knows schedules and replays."""


SHAPES = [("",), ("", "0"), ("", "0", "01"), ("", "0", "0", "12")]
REQUEST = st.sampled_from(["", "", "k1", "k2"])


class RunTableMachine(RuleBasedStateMachine):
    """One table under random commands, its twin fed from the log, and a loaded copy from time to time."""

    runs = Bundle("runs")
    attempts = Bundle("attempts")

    @initialize(slots=st.integers(0, 3))
    def found(self, slots: int) -> None:
        self.driver = Cluster(awaits={"k": {"j": 2}, "l": {"j": 1, "k": 1}})
        self.driver.found(slots=slots)
        self.driver.up("a2", 2, node=2, labels={"gpu": "yes"}, unfenceable=("mock",))
        self.driver.say(c.SetLimits(START_MS, Limits(runs_max=8, finished_max=6, held_max=3)))
        self.driver.say(c.PutProject(START_MS, "p", pools={"x": 2}))
        self.twin = Table()
        self.count = 0
        self.said: c.ReplayTicks | None = None
        self.image = (self.driver.table.image(), self.driver.table.dump())
        self.a_snapshot_is_saved()

    @rule(
        target=runs,
        plans=jobs(),
        request=st.sampled_from(["", "k1", "k2"]),
        origin=st.sampled_from([Origin.MANUAL, Origin.SCHEDULE, Origin.REPLAY]),
        body=st.sampled_from(["x", "y"]),
        job=st.sampled_from(["j", "k"]),
        limits=st.tuples(st.sampled_from([0, 1, 1, 2]), st.sampled_from(Overlap)),
        told=st.booleans(),
        past=st.booleans(),
        workspace=st.booleans(),
        file=st.sampled_from(["", "", "a", "a", "b"]),
        by=st.sampled_from(["me", f"{BY_WATCHER}j--watch"]),
        one_per=st.none() | st.builds(OnePer, st.sampled_from(["x", "x", "y"]), st.sampled_from(["", "a", "a", "b"])),
        delay_ms=st.sampled_from([None, None, 0, 1000, HOUR_MS]),
    )
    def submit(
        self,
        plans: tuple[InstancePlan, ...],
        request: str,
        origin: Origin,
        body: str,
        job: str,
        limits: tuple[int, Overlap],
        told: bool,
        past: bool,
        workspace: bool,
        file: str,
        by: str,
        one_per: OnePer | None,
        delay_ms: int | None,
    ) -> str:
        self.count += 1
        is_event = origin is Origin.MANUAL and limits[1] in (Overlap.ALLOW, Overlap.QUEUE)
        return self.driver.submit(
            *plans,
            run_id=f"r{self.count}",
            request=request,
            origin=origin,
            body=body,
            job=job,
            scheduled_at_ms=START_MS + self.count // 3,
            timeout_ms=4 * HOUR_MS,
            max_active=limits[0],
            overlap=limits[1],
            wants=WANTS if told else (),
            workspace=workspace,
            past=past,
            file=file if is_event else "",
            by=by if is_event else "me",
            one_per=one_per if limits[1] is Overlap.QUEUE else None,
            start_at_ms=self.driver.now_ms + delay_ms if is_event and delay_ms is not None else None,
        ).run_id

    @rule(schedules=st.sampled_from([None, False, True, True]), is_outdated=st.booleans())
    def deploy(self, schedules: bool | None, is_outdated: bool) -> None:
        """A deployment that another one has overtaken changes nothing."""
        rows, now_ms = self.driver.table.rows, self.driver.now_ms
        self.count += 1
        settings = c.PutProject(now_ms, "p", variables={"v": str(self.count)})
        record = Deployed(Stamp(0, "me", 0), ("",), "undo")
        seen = b"" if is_outdated else deployments.settings_hash(rows, "p")
        command = c.Deploy(now_ms, "p", seen, b"", settings, record=record, schedules=schedules)
        is_stored = self.driver.say(replace(command, jobs_seen=deployments.jobs_hash(command, {}.get))).ok
        assert is_stored == (rows.projects["p"].variables == settings.variables)
        assert not (is_stored and is_outdated)
        if is_stored and schedules is False:  # the other rules expect notifications and enabled jobs
            command = c.Deploy(now_ms, "p", deployments.settings_hash(rows, "p"), b"", schedules=True)
            assert self.driver.say(replace(command, jobs_seen=deployments.jobs_hash(command, {}.get))).ok

    @rule(request=st.sampled_from(["k1", "k2"]), hours=st.integers(0, 3))
    def renew_a_request(self, request: str, hours: int) -> None:
        assert self.driver.say(c.RenewRequest(self.driver.now_ms, request, hours * HOUR_MS)).ok

    @rule(
        target=runs,
        plans=jobs(),
        gates=gates(),
        start_within_ms=st.sampled_from([None, 60_000]),
        limits=st.tuples(st.sampled_from([0, 1, 1]), st.sampled_from(Overlap)),
        past=st.booleans(),
    )
    def the_schedule_gives_a_tick(
        self,
        plans: tuple[InstancePlan, ...],
        gates: list[GatePlan],
        start_within_ms: int | None,
        limits: tuple[int, Overlap],
        past: bool,
    ) -> str:
        self.count += 1
        most, overlap = limits
        return self.driver.give(
            self.count,
            *plans,
            start_within_ms=start_within_ms,
            max_active=most,
            overlap=overlap,
            gates=tuple(gates),
            wants=WANTS,
            past=past,
        ).run_id

    @rule(
        target=runs,
        plans=jobs(),
        limits=st.tuples(st.sampled_from([0, 1, 1]), st.sampled_from(Overlap)),
        switch=st.sampled_from(["pause", "pause", "enable", "delete"]),
    )
    def a_task_starts_a_dag(self, plans: tuple[InstancePlan, ...], limits: tuple[int, Overlap], switch: str) -> str:
        """A run that is requested for a paused DAG does not begin."""
        self.count += 1
        driver, run_id = self.driver, f"r{self.count}"
        driver.put_dag()
        if switch == "enable":
            driver.enable("d")
        else:
            driver.disable("d")
        driver.submit(*plans, run_id=run_id, job="d", max_active=limits[0], overlap=limits[1], pausable=True)
        if switch == "delete":
            assert driver.say(c.DeleteJob(driver.now_ms, "p", "n", "d")).ok
        run = driver.table.rows.runs.get(run_id)
        assert run is None or run.behind == (switch != "enable")
        return run_id

    @rule(target=runs, plans=jobs(), job=st.sampled_from(["poll", "either"]))
    def the_leader_starts_a_triggered_job(self, plans: tuple[InstancePlan, ...], job: str) -> str:
        """A continuous job never has two unfinished runs, and a repeated command starts nothing."""
        self.count += 1
        driver, run_id = self.driver, f"r{self.count}"
        starts = Starts(continuous=True) if job == "poll" else Starts(success=("j", "k"))
        row = Job("n", SPEC, "me", "", "", "bq2bq", START_MS)
        driver.say(
            c.PutScheduledJobs(driver.now_ms, "p", {job: row}, {}, {job: ScheduleTerms(Timetable(""), starts=starts)})
        )
        run = c.SubmitRun(
            driver.now_ms, run_id, "p", "n", job, driver.now_ms, Origin.CONTINUOUS, "schedule", "a1", "", "", HOUR_MS,
            "bundle", HOUR_MS, HOUR_MS, plans,
        )  # fmt: skip
        command = c.StartTriggered(driver.now_ms, "p", job, SPEC, run)
        driver.say(command)
        assert not driver.say(command).ok
        assert len(list(driver.table.listing.newest("p", "poll"))) <= 1
        return run_id

    @rule(target=runs, plans=jobs(), digest=st.sampled_from([b"a", b"b", b"c"]), code=st.integers(0, 3))
    def a_tick_runs_after_a_change_of_code(self, plans: tuple[InstancePlan, ...], digest: bytes, code: int) -> str:
        self.count += 1
        now_ms = self.driver.now_ms
        self.driver.say(c.PutProject(now_ms, "p", codes={"j": CodeChange(SPEC, b"a", digest)}))
        run = c.SubmitWithCode(
            now_ms, f"r{self.count}", "p", "n", "j", START_MS + self.count // 3, Origin.REPLAY, "me", "a1", "", "",
            HOUR_MS, "bundle", 4 * HOUR_MS, 24 * HOUR_MS, plans, code=code,
        )  # fmt: skip
        return self.driver.say(run).run_id

    @rule(pick=PICK, what=st.sampled_from(["delivered", "failed", "hopeless", "stale"]))
    def an_event_is_tried(self, pick: int, what: str) -> None:
        driver, events = self.driver, list(self.driver.table.rows.events.values())
        if not events:
            return
        event = events[pick % len(events)]
        word: codec.AnyCommand = c.Delivered(driver.now_ms, event.id)
        if what != "delivered":
            tries = event.tries + (what == "stale")
            word = c.NotDelivered(driver.now_ms, event.id, tries, "it answered 500", 7000 * pick, what == "hopeless")
        assert driver.say(word).ok is (what != "stale")
        assert (event.id in driver.table.rows.events) is (what in ("failed", "stale"))
        assert (event.id in driver.table.rows.given_up) is (what == "hopeless")
        assert (event.id in driver.table.rows.delivered) is (what == "delivered")

    @rule(pick=PICK, gone=st.booleans())
    def a_problem_is_announced(self, pick: int, gone: bool) -> None:
        driver, key = self.driver, f"k{pick % 3}"
        known = key in driver.table.rows.announced
        assert driver.say(c.AnnounceProblem(driver.now_ms, key, None if gone else announcement(key))).ok is (
            known or not gone
        )
        assert (key in driver.table.rows.announced) is not gone

    @rule(pick=PICK)
    def another_try_is_wanted(self, pick: int) -> None:
        driver, rows = self.driver, self.driver.table.rows
        known = [*rows.events, *rows.given_up, *rows.delivered]
        event_id = known[pick % len(known)] if known else "nobody"
        applied = driver.say(c.RetryEvent(driver.now_ms, event_id, "me", "a1"))
        assert applied.ok is (event_id in rows.events)

    @rule(
        target=runs,
        plans=jobs(),
        gates=gates(),
        after=st.lists(PICK, max_size=2),
        tick=PICK,
        past=st.booleans(),
        request=REQUEST,
        limits=st.sampled_from([(0, Overlap.ALLOW), (1, Overlap.QUEUE), (1, Overlap.CANCEL_PREVIOUS)]),
    )
    def submit_gated(
        self,
        plans: tuple[InstancePlan, ...],
        gates: list[GatePlan],
        after: list[int],
        tick: int,
        past: bool,
        request: str,
        limits: tuple[int, Overlap],
    ) -> str:
        """A run that waits, for runs that are there among others."""
        self.count += 1
        plan = GatePlan(GateKind.RUN, "p", "j", rule=TriggerRule.ALL_SUCCESS, timeout_ms=None)
        known = [*self.driver.table.rows.runs, *self.driver.table.rows.finished, "nobody"]
        named = [msgspec.structs.replace(plan, run_id=known[one % len(known)]) for one in after]
        origin = Origin.SCHEDULE if tick < 2 else Origin.MANUAL
        return self.driver.submit(
            *plans,
            run_id=f"r{self.count}",
            request=request,
            origin=origin,
            job="k",
            scheduled_at_ms=START_MS + tick,
            gates=(*gates, *named),
            timeout_ms=4 * HOUR_MS,
            max_active=limits[0],
            overlap=limits[1],
            past=past,
        ).run_id

    @rule(target=runs, plans=jobs(), request=REQUEST)
    def a_test_runs(self, plans: tuple[InstancePlan, ...], request: str) -> str:
        """It gets a project where there is none."""
        self.count += 1
        self.driver.say(c.PutTestProject(self.driver.now_ms, "t", self.driver.now_ms + HOUR_MS))
        return self.driver.submit(*plans, run_id=f"r{self.count}", project="t", request=request, wants=WANTS).run_id

    @rule()
    def a_test_ends(self) -> None:
        self.driver.say(c.DeleteTestProject(self.driver.now_ms, "t"))

    @rule(target=runs, plans=jobs(), gates=gates(), shape=st.sampled_from(SHAPES), request=REQUEST)
    def submit_pipeline(
        self, plans: tuple[InstancePlan, ...], gates: list[GatePlan], shape: tuple[str, ...], request: str
    ) -> MultipleResults[str]:
        """shape: of each run, the places of those that it waits for."""
        ids = [f"r{self.count + place}" for place in range(1, 1 + len(shape))]
        self.count += len(shape)
        made = []
        for run_id, after in zip(ids, shape, strict=True):
            edges = [GatePlan(GateKind.RUN, "p", "j", ids[int(one)], timeout_ms=None) for one in after]
            some = [msgspec.structs.replace(one, rule=gates[0].rule if gates else one.rule) for one in edges]
            made.append(
                c.PipelineRun(
                    run_id, "p", "n", "j", "b", HOUR_MS, HOUR_MS, plans, (*gates, *some), workspace=bool(after)
                )
            )
        now_ms, pipeline = self.driver.now_ms, f"p-{self.count}"
        applied = self.driver.say(
            c.SubmitPipeline(now_ms, pipeline, START_MS, "me", "a1", request, "x", HOUR_MS, tuple(made))
        )
        return multiple(*(ids if applied.code == "ok" else ()))

    @rule(pick=PICK, met=st.booleans())
    def a_request_is_answered(self, pick: int, met: bool) -> None:
        due = self.driver.table.awaiting.polls_due(self.driver.now_ms, 10)
        for _next_ms, run_id, number in due[pick : pick + 1]:
            asked = self.driver.table.rows.runs[run_id].gates[number].asked
            assert self.driver.say(c.GateAnswered(self.driver.now_ms, run_id, number, asked, met, "503")).ok

    @rule(pick=PICK, assume=st.booleans(), teardown=st.booleans())
    def cancel_pipeline(self, pick: int, assume: bool, teardown: bool) -> None:
        known = [*sorted(self.driver.table.pipelines), "p-nobody"]
        pipeline = known[pick % len(known)]
        self.driver.say(c.CancelPipeline(self.driver.now_ms, pipeline, "me", "a1", assume, teardown))

    @rule(run_ids=st.lists(runs, min_size=1, max_size=3, unique=True), assume=st.booleans())
    def bring_back(self, run_ids: list[str], assume: bool) -> None:
        cleared = []
        for run_id in run_ids:
            one = next((f for f in reversed(self.driver.finished) if f.run.id == run_id), None)
            row = self.driver.table.rows.finished.get(run_id)
            names = tuple(i.plan.name for i in one.run.instances) if one is not None else ("t",)
            index = row.index if row is not None else 0
            cleared.append(c.ClearedRun(run_id, names, one.record if one is not None else b"", index))
        self.driver.say(c.ClearRuns(self.driver.now_ms, tuple(cleared), "me", "a1", "retry", assume))

    @rule(
        count=st.integers(1, 4), first=st.integers(0, 6), parallel=st.integers(1, 2), reverse=st.booleans(),
        stop=st.booleans(), reprocess=st.sampled_from(Reprocess), plans=jobs(), past=st.booleans(),
        names=st.sampled_from(["j", "jk", "jkl"]),
    )  # fmt: skip
    def create_replay(
        self, count: int, first: int, parallel: int, reverse: bool, stop: bool, reprocess: Reprocess,
        plans: tuple[InstancePlan, ...], past: bool, names: str,
    ) -> None:  # fmt: skip
        """names: of its jobs, each downstream of those before it."""
        made = []
        for name in names:
            run = msgspec.structs.replace(
                template(*plans, job=name, timeout_ms=4 * HOUR_MS),
                wants=WANTS,
                depends_on_past=past,
                workspace=not reverse,
            )
            made.append(job_of(count, first=first, run=run, job=name))
        self.count += 1
        self.driver.create(ReplayPlan(tuple(made), reverse, parallel, stop, reprocess), f"r-{self.count}")

    @rule(count=st.integers(1, 3), gates=st.just([]) | gates())
    def lead_replays(self, count: int, gates: list[GatePlan]) -> None:
        for replay_id in list(self.driver.table.replaying.ready):
            if not self.driver.has_room(self.driver.replay(replay_id)):
                continue
            alone = len(self.driver.replay(replay_id).plan.jobs) == 1
            said = self.driver.next(replay_id, count) if alone else self.driver.proposal(replay_id)
            own = said.gates or ((),) * len(said.ticks)
            self.said = msgspec.structs.replace(said, gates=tuple((*one, *gates) for one in own))
            self.driver.say(self.said)

    @rule(
        ticks=st.sets(st.integers(0, 6), min_size=1, max_size=3), parallel=st.integers(1, 2), plans=jobs(),
        past=st.booleans(), stale=st.booleans(), ordered=st.booleans(), names=st.sampled_from(["j", "jk", "j k"]),
        batch_size=st.sampled_from([1, 3]),
    )  # fmt: skip
    def create_repair(
        self, ticks: set[int], parallel: int, plans: tuple[InstancePlan, ...], past: bool, stale: bool, ordered: bool,
        names: str, batch_size: int,
    ) -> None:  # fmt: skip
        """names: of its jobs; a space begins another replay."""
        driver, change = self.driver, msgspec.structs.replace
        if "k" not in driver.table.rows.jobs["p"]:
            driver.put_job("k")
        self.count += 1
        ids = tuple(f"r-{self.count}-{part}" for part in names.split())
        terms = RepairTerms(ids, driver.table.rows.index, stale, (0,) * ordered)
        stretches = tuple((minute(number), minute(number)) for number in sorted(ticks))
        runs = {name: change(template(*plans, job=name), wants=WANTS, depends_on_past=past) for name in "jk"}
        made = {name: change(job_of(len(ticks), run=runs[name], job=name), stretches=stretches) for name in "jk"}
        if not past:
            made = {name: change(job, batch_size=batch_size) for name, job in made.items()}
        parts = (
            ReplayPlan(tuple(map(made.__getitem__, part)), parallel=parallel, repair=terms) for part in names.split()
        )
        driver.say(c.CreateRepair(driver.now_ms, tuple(parts), "me", "a1", "", "", HOUR_MS))

    @rule()
    def lead_repairs(self) -> None:
        for command in proposals_of(self.driver, Source(self.driver.table, {"k": ["j"]})):
            self.driver.say(command)
            assert not self.driver.say(command).ok  # P2

    @rule()
    def a_leader_of_before_says_again_what_it_said(self) -> None:
        if self.said is not None:
            self.driver.say(self.said)

    @rule(pick=PICK, what=st.sampled_from(["cancel", "assume", "resume", "failed"]))
    def someone_runs_a_replay(self, pick: int, what: str) -> None:
        known = list(self.driver.table.rows.replays)
        replay_id = known[pick % len(known)] if known else "r-0"
        if what in {"cancel", "assume"}:
            self.driver.stop(assume=what == "assume", replay_id=replay_id)
        else:
            self.driver.resume(failed=what == "failed", replay_id=replay_id)

    @rule(target=runs)
    def a_run_of_a_replay_is_named(self) -> MultipleResults[str]:
        rows = self.driver.table.rows
        return multiple(*(run_id for key, run_id in rows.ticks.items() if "/r-" in key))

    @rule()
    def plan_once(self) -> None:
        self.driver.plan()

    @rule(ms=st.sampled_from([1, 1000, 60_000, 60_000, HOUR_MS, 30 * HOUR_MS]))
    def pass_time(self, ms: int) -> None:
        self.driver.pass_time(ms)

    @rule(pick=PICK, reason=st.sampled_from([None, None, *Reason]))
    def end(self, pick: int, reason: Reason | None) -> None:
        for run_id, name in self._picked(pick):
            self.driver.end(name, reason, run_id)

    @rule(pick=PICK)
    def start(self, pick: int) -> None:
        for run_id, name in self._picked(pick):
            self.driver.start(name, run_id)

    @rule(before=st.sampled_from(["", "a"]), after=st.sampled_from(["", "a"]), key=st.sampled_from([b"k", b"l"]))
    def save_files(self, before: str, after: str, key: bytes) -> None:
        self.driver.say(c.SaveFiles(self.driver.now_ms, "p", "n", "", key, Manifests(before), Manifests(after)))

    @rule(before=st.sampled_from(["", "a", "b"]), mark=st.sampled_from("ab"), written=st.booleans())
    def record_a_kept_folder(self, before: str, mark: str, written: bool) -> None:
        self.driver.say(c.SetKeptFolder(self.driver.now_ms, "p/n", KeptFolder(mark, "a1", written), before))

    @rule(
        pick=PICK,
        key=st.sampled_from(["", "asset"]),
        version=st.integers(0, 2),
        value=st.sampled_from([b"{}", b'{"a":1}']),
    )
    def put_a_state(self, pick: int, key: str, version: int, value: bytes) -> None:
        for run_id, name in self._picked(pick):
            writer = run_id, name, self.driver.attempt(name, run_id).number
            self.driver.say(c.PutState(self.driver.now_ms, key, version, value, writer))
            self.driver.say(c.PutState(self.driver.now_ms, "row", version, value, writer, shelf=Shelf.JOB))
        self.driver.say(c.PutState(self.driver.now_ms, "p/j", version, value, None))
        changes = RowChange(None, "asset", version, value), RowChange(Shelf.JOB, "row", version, value)
        self.driver.say(c.PutStateRows(self.driver.now_ms, "p", "n", "j", changes, By(), "import"))

    @rule(old=st.sampled_from([b"", b"a"]), new=st.sampled_from([b"a", b"b"]), restated=st.integers(0, 1))
    def put_a_ledger(self, old: bytes, new: bytes, restated: int) -> None:
        self.driver.say(c.PutLedger(self.driver.now_ms, "p/j", version_of(old), new, restated))

    @rule(pick=PICK, within_ms=st.sampled_from([0, 60_000]))
    def ask_a_person(self, pick: int, within_ms: int) -> None:
        for run_id, name in self._picked(pick):
            self.driver.end(name, Reason.APPROVAL, run_id, question=Question("May I?", within_ms))

    @rule(number=st.integers(1, 2))
    def decide(self, number: int) -> None:
        for run_id, name in [(run_id, min(names)) for run_id, names in self.driver.table.asking.items()]:
            self.driver.say(c.Decide(self.driver.now_ms, run_id, name, number, ("Approve",), b"{}", By("ann")))

    @rule(pick=PICK, slot=st.sampled_from(Slot), pool=st.booleans())
    def lend_a_slot_or_take_it_back(self, pick: int, slot: Slot, pool: bool) -> None:
        for run_id, name in self._picked(pick):
            self.driver.say(
                c.SetSlot(self.driver.now_ms, run_id, name, self.driver.attempt(name, run_id).number, slot, pool)
            )

    @rule(pick=PICK)
    def a_quota_refuses_an_attempt_and_then_has_room(self, pick: int) -> None:
        for run_id, name in self._picked(pick):
            number = self.driver.attempt(name, run_id).number
            self.driver.end(name, Reason.BLOCKED, run_id)
            self.driver.say(c.RetryBlocked(self.driver.now_ms, run_id, name, number))

    @rule(target=attempts, pick=PICK)
    def an_owner_writes_down_its_attempt(self, pick: int) -> MultipleResults[Owned]:
        picked = self._picked(pick)
        found = [(*key, self.driver.attempt(key[1], key[0])) for key in picked]
        return multiple(*((run, name, one.number, one.agent, one.epoch) for run, name, one in found))

    @rule(owned=attempts, ended=st.booleans())
    def an_owner_speaks_late(self, owned: Owned, ended: bool) -> None:
        """Whatever has become of its attempt; an attempt that has ended is not changed by it."""
        driver, now_ms = self.driver, self.driver.now_ms
        driver.seq += 1
        said: codec.AnyCommand = c.InstanceStarted(now_ms, *owned, driver.seq, now_ms, None, {})
        if ended:
            said = c.InstanceEnded(now_ms, *owned, driver.seq, None, 0, "", now_ms, now_ms, None, {}, "0" * 64)
        run = driver.table.rows.runs.get(owned[0])
        instance = run.instance(owned[1]) if run is not None else None
        attempt = instance.open_attempt if instance is not None else None
        mine = attempt is not None and (attempt.number, attempt.agent, attempt.epoch) == owned[2:]
        started = mine and attempt is not None and attempt.state is AttemptState.RUNNING
        assert driver.say(said).ok is (mine and (ended or not started))

    @rule(run_id=runs, assume=st.booleans(), teardown=st.booleans())
    def cancel(self, run_id: str, assume: bool, teardown: bool) -> None:
        self.driver.cancel(run_id, assume_stopped=assume, teardown=teardown)

    @rule(run_id=runs, name=st.sampled_from(["", *NAMES]), state=st.sampled_from(InstanceState), assume=st.booleans())
    def mark(self, run_id: str, name: str, state: InstanceState, assume: bool) -> None:
        self.driver.mark(name, state, run_id, assume_stopped=assume)

    @rule(run_id=runs)
    def discard_steps(self, run_id: str) -> None:
        driver = self.driver
        driver.say(c.MarkInstance(driver.now_ms, run_id, "", InstanceState.FAILED, "me", "a1", discard_steps=True))

    @rule(run_id=runs, failed=st.booleans(), discard=st.booleans())
    def mark_an_ended_run(self, run_id: str, failed: bool, discard: bool) -> None:
        driver = self.driver
        record = next((f.record for f in reversed(driver.finished) if f.run.id == run_id), b"")
        row = driver.table.rows.finished.get(run_id)
        ended = record, row.index if row else 0
        driver.say(c.MarkRun(driver.now_ms, run_id, *ended, "why", "me", "a1", failed=failed, discard_steps=discard))

    @rule(pick=PICK, dismissed=st.booleans())
    def a_tick_is_doubted(self, pick: int, dismissed: bool) -> None:
        driver = self.driver
        rows = driver.table.rows
        states = rows.records.get("p/j", TickRecord()).states
        spans = [*states.within(0, driver.now_ms)]
        tick_ms = spans[pick % len(spans)].through_ms
        driver.say(c.PutDoubts(driver.now_ms, "p/j", (Doubt(tick_ms, "t", 0, 10),), rows.index))
        if dismissed:
            driver.say(c.DismissDoubts(driver.now_ms, (("p/j", tick_ms),), rows.index, "x", By()))
        record = rows.records.get("p/j", TickRecord())
        assert record.states == states  # P13
        assert {states.at(doubt.tick_ms) for doubt in record.doubts} <= {"success", "running"}

    @rule(start_ms=st.integers(0, 1000), length_ms=st.integers(0, 1000))
    def a_gap_is_dismissed(self, start_ms: int, length_ms: int) -> None:
        driver = self.driver
        states = driver.table.rows.records.get("p/j", TickRecord()).states
        driver.say(c.DismissGaps(driver.now_ms, {"p/j": ((start_ms, start_ms + length_ms),)}, "x", By()))
        assert driver.table.rows.records.get("p/j", TickRecord()).states == states  # P13

    @rule(pick=PICK, root=st.sampled_from(["", "p/k"]), dismissed=st.booleans())
    def ticks_are_dismissed_or_found_stale(self, pick: int, root: str, dismissed: bool) -> None:
        driver, rows = self.driver, self.driver.table.rows
        states = rows.records.get("p/j", TickRecord()).states
        spans = [*states.within(0, driver.now_ms)]
        span = spans[pick % len(spans)]
        word: codec.AnyCommand = c.DismissTicks(
            driver.now_ms, (c.SeenTicks("p/j", *span),), rows.index, "x", By(), root
        )
        if not dismissed:
            edit = StaleEdit("p/j", span.after_ms, span.through_ms, root, stale=bool(root))
            word = c.FoundStale(driver.now_ms, rows.results_count - len(rows.results), rows.results_count, (edit,))
        assert driver.say(word).ok is ("p/j" in rows.records)
        assert rows.records.get("p/j", TickRecord()).states == states  # P13

    @rule(values=st.lists(st.sampled_from(['"de"', '"fr"', "1"]), max_size=3))
    def the_list_of_items_changes(self, values: list[str]) -> None:
        self.driver.values = tuple(values)

    @rule(run_id=runs, names=st.lists(st.sampled_from(NAMES), max_size=3, unique=True), assume=st.booleans())
    def clear(self, run_id: str, names: list[str], assume: bool) -> None:
        record = next((f.record for f in reversed(self.driver.finished) if f.run.id == run_id), b"")
        row = self.driver.table.rows.finished.get(run_id)
        index = row.index if row is not None else 0
        self.driver.say(
            c.ClearRun(self.driver.now_ms, run_id, tuple(names), record, index, "me", "a1", "clear", assume)
        )

    @rule(
        target=runs,
        job=st.sampled_from(["j", "k"]),
        tick=st.integers(0, 1),
        state=st.sampled_from([RunState.SUCCESS, RunState.FAILED, RunState.RUNNING]),
    )
    def another_scheduler_reports(self, job: str, tick: int, state: RunState) -> str:
        self.count += 1
        run_id = f"r{self.count}"
        return self.driver.say(
            c.ImportRun(self.driver.now_ms, run_id, "p", "", job, START_MS + tick, state, "me", "a1")
        ).run_id

    @rule(name=AGENTS)
    def return_with_finished_work(self, name: str) -> None:
        rows = self.driver.table.rows
        if (row := rows.agents.get(self._agent(name))) is not None and row.lost:
            finished = [(run.id, one.plan.name, one.number) for run in rows.runs.values() for one in run.instances]
            self.driver.say(c.AgentUp(self.driver.now_ms, row, True, row.epoch, tuple(finished)))

    @rule(name=AGENTS, slots=st.integers(0, 3), node=st.integers(0, 4), gpu=st.sampled_from(["yes", "no"]), clean=CLEAN)
    def agent_up(self, name: str, slots: int, node: int, gpu: str, clean: bool) -> None:
        unfenceable = ("mock",) if node % 2 else ()
        adoptable = {"mock": "e"} if node in {1, 2} else {}
        node = node and 10 * self._generation + node
        self.driver.up(
            self._agent(name),
            slots,
            node=node,
            labels={"gpu": gpu},
            clean=clean,
            unfenceable=unfenceable,
            adoptable=adoptable,
            memory_bytes=0 if adoptable else slots + 1,
        )

    @rule(pick=PICK, name=AGENTS, epochs=st.sampled_from([(1, 1), (1, 1), (1, 2), (2, 1)]))
    def somebody_is_to_take_work_over(self, pick: int, name: str, epochs: tuple[int, int]) -> None:
        driver = self.driver
        found = [(run.id, one, one.last) for run in driver.table.rows.runs.values() for one in run.instances]
        for run_id, instance, last in found[pick : pick + 1]:
            number, agent = (last.number, last.agent) if last is not None else (1, "a1")
            where = (run_id, instance.plan.name, number, agent, epochs[0], self._agent(name), epochs[1])
            driver.say(c.Adopt(driver.now_ms, *where))

    @rule(name=AGENTS, epoch=st.sampled_from([None, None, 1, 2]))
    def agent_lost(self, name: str, epoch: int | None) -> None:
        self.driver.lose(self._agent(name), epoch)

    @rule(name=AGENTS, what=st.sampled_from(["drain", "go on", "remove", "change the terms", "assume", "evict"]))
    def someone_runs_the_cluster(self, name: str, what: str) -> None:
        now_ms, name = self.driver.now_ms, self._agent(name)
        if what == "remove":
            self.driver.say(c.AgentRemoved(now_ms, name))
        elif what == "assume":
            self.driver.say(c.AssumeStopped(now_ms, name, 1))
        elif what == "evict":
            folders = (run.workspace for run in self.driver.table.rows.runs.values())
            self.driver.say(c.EvictWorkspaces(now_ms, name, ("old", *(folder.name for folder in folders if folder))))
        elif what == "change the terms":
            self.driver.say(c.SetLeaseTerms(now_ms, LeaseTerms(1000)))
        else:
            self.driver.say(c.AgentDraining(now_ms, name, what == "drain"))

    @rule(back_ms=st.sampled_from([0, 1000, 3_600_000]))
    def the_time_is_set_back(self, back_ms: int) -> None:
        rows = self.driver.table.rows
        if any(
            at_ms > self.driver.now_ms - back_ms for key, at_ms in rows.high_water.items() if key not in rows.schedules
        ):
            return  # only this test submits scheduled runs without a schedule, which would remember the early ones
        applied = self.driver.say(c.AcceptClock(self.driver.now_ms - back_ms))
        self.driver.now_ms -= back_ms if applied.ok else 0

    @rule(read=st.sampled_from([b"", b"old key"]))
    def a_secret_is_set_and_encrypted_anew(self, read: bytes) -> None:
        driver = self.driver
        assert driver.say(c.PutSecret(driver.now_ms, "p", "n", "S", Secret(b"old key", driver.now_ms))).ok
        assert driver.say(c.ResealSecret(driver.now_ms, "p/n/S", read, b"new key!")).ok is bool(read)

    @rule(
        executors=st.sampled_from([None, ("mock",), ("mock",), ()]),
        slots=st.sampled_from([None, 0, 1, 2]),
        runs=st.sampled_from([None, 1, 4]),
    )
    def the_policy_changes(self, executors: tuple[str, ...] | None, slots: int | None, runs: int | None) -> None:
        rules = policy(executors=executors, slots=slots, unfinished_runs=runs, max_priority=3)
        govern(self.driver, **({} if executors is None else {"n": rules}))

    @rule(holder=st.sampled_from(["ana", "bob"]), signs_out=st.booleans())
    def a_person_signs_in(self, holder: str, signs_out: bool) -> None:
        driver, now_ms = self.driver, self.driver.now_ms
        access = driver.table.rows.access
        if not access.issuers:
            assert driver.say(
                c.PutAccess(now_ms, msgspec.structs.replace(access, issuers={"staff": Issuer("url", "prime")}))
            ).ok
        session = Session("staff", holder, holder, (("groups", "pay"),), False, holder, now_ms, now_ms + HOUR_MS)
        digest = str(driver.index)
        assert driver.say(c.StartSession(now_ms, digest, session, ("url", "prime", ""))).ok
        assert not signs_out or driver.say(c.EndSessions(now_ms, (digest,), "delete", By("me", "a1"))).ok

    @rule()
    def restart_from_a_snapshot(self) -> None:
        self.driver.table = Table.load([self.driver.table.dump()])

    @rule()
    def a_snapshot_is_saved(self) -> None:
        self.saved = (self.driver.table.dump(), self.driver.index, len(self.driver.finished))

    @rule(slots=st.integers(1, 3), paused_ms=st.sampled_from([0, 1, 100 * 3_600_000]))
    def the_cluster_begins_again_with_what_was_saved(self, slots: int, paused_ms: int) -> None:
        """Nothing of what was done since is known, and no agent of before is there."""
        dump, index, finished = self.saved
        driver = self.driver
        driver.table, driver.index, self.twin, self.said = Table.load([dump]), index, Table.load([dump]), None
        del driver.log[index:], driver.finished[finished:]
        paused = paused_ms > 0
        assert driver.say(c.NextGeneration(driver.now_ms, paused)).ok
        if paused:
            driver.now_ms += paused_ms
            assert driver.say(c.ResumeCluster(driver.now_ms, assume_stopped=False, by=By("me", "a1"))).ok
        assert not driver.table.rows.agents
        driver.up(self._agent("a1"), slots)
        self.a_snapshot_is_saved()

    @property
    def _generation(self) -> int:
        return self.driver.table.rows.generation

    def _agent(self, name: str) -> str:
        """No id of before is used again."""
        return name if self._generation == 1 else f"{name}-{self._generation}"

    @rule()
    def an_image_is_of_its_own_index_whatever_came_after(self) -> None:
        image, dump = self.image
        assert b"".join(image) == dump
        self.image = (self.driver.table.image(), self.driver.table.dump())

    @invariant()
    def an_image_is_of_the_rows_as_they_are(self) -> None:
        assert self.driver.table.dump() == Table(self.driver.table.rows).dump()

    @invariant()
    def a_replica_that_applied_the_same_log_has_the_same_rows(self) -> None:
        for index, data in enumerate(self.driver.log[self.twin.rows.index :], start=self.twin.rows.index + 1):
            apply(self.twin, index, data)
        assert self.twin.dump() == self.driver.table.dump()

    @invariant()
    def notifications_name_their_cause_only_where_all_agents_know_that(self) -> None:
        rows = self.driver.table.rows
        for event in rows.events.values():
            if event.kind is EventKind.RETRY:
                assert event.failed == event.instance

    @invariant()
    def no_pool_is_over_its_slots(self) -> None:
        assert self.driver.table.taken.slots.get(("p", "x"), 0) <= 2

    @invariant()
    def kept_slots_never_stop_an_idle_cluster(self) -> None:
        table = self.driver.table
        if any(table.assigned.values()):
            return
        agents = [agent for agent in table.rows.agents.values() if agent.slots]
        needs = [need for need in table.waiting.needs if PoolCapacity(table).full(need) is None]
        can_start = any(may_run(agent, need) for need in needs for agent in agents if not is_delayed(table, need))
        assert any(isinstance(command, c.Assign) for command in plan(table, self.driver.now_ms)) is can_start

    @invariant()
    def no_run_is_held_only_by_later_runs_that_wait_for_their_dependencies(self) -> None:
        rows = self.driver.table.rows
        for run in rows.runs.values():
            if run.held:
                active = [rows.runs[run_id] for run_id in self.driver.table.concurrency.active((run.project, run.job))]
                later = [other for other in active if other.scheduled_at_ms > run.scheduled_at_ms and not other.ending]
                assert not all(other in later and not other.begun for other in active), run.id

    @invariant()
    def everything_that_waits_is_explained_p11(self) -> None:
        for run in self.driver.table.rows.runs.values():
            assert all(e.why for e in explain(self.driver.table, run))
            assert all(gate.why for gate in explain_gates(self.driver.table, run))
        for replay in self.driver.table.rows.replays.values():
            assert explain_replay(self.driver.table, replay).why

    def teardown(self) -> None:
        """Whatever was said, everything accepted ends once its work does and time passes (P1).

        What is on agents that were lost is never heard of again.
        """
        driver = self.driver
        driver.up("a9", 8, labels={"gpu": "yes"})
        for _ in range(400):  # a replay's runs, one after the other, may each wait 15 hours for a tick that never comes
            if not driver.table.rows.runs and all(replay.final for replay in driver.table.rows.replays.values()):
                break
            driver.pass_time(HOUR_MS)
            driver.lead()
            self.lead_repairs()
            for run in list(driver.table.rows.runs.values()):
                for instance in run.instances:
                    if instance.open_attempt is not None and instance.state is not InstanceState.UNKNOWN:
                        driver.end(instance.plan.name, Reason.EXIT_CODE, run.id)
        assert driver.table.rows.runs == {}
        assert not driver.table.awaiting.of_runs
        assert not driver.table.awaiting.of_jobs
        assert all(replay.final for replay in driver.table.rows.replays.values())
        driver.now_ms = max(driver.now_ms, driver.table.rows.time_ms)  # a clock that was set back can trail the table
        driver.pass_time(24 * HOUR_MS)
        assert driver.table.rows.events == {}

    def _picked(self, pick: int) -> list[tuple[str, str]]:
        """One of the instances with an open attempt, if there is any."""
        keys = sorted(key for keys in self.driver.table.assigned.values() for key in keys)
        return [keys[pick % len(keys)]] if keys else []


RunTableMachine.TestCase.settings = settings(max_examples=examples(60), stateful_step_count=40, deadline=None)
TestRunTable = pytest.mark.timeout(900)(RunTableMachine.TestCase)  # a failure takes long to be made small


@given(st.binary(max_size=200))
@example(b"\x91\xa3\x00\x00\x80")  # a text that is no UTF-8
@settings(max_examples=examples(300))
def test_no_bytes_make_apply_raise(data: bytes) -> None:
    applied = apply(Driver().found().table, 9, data)
    assert applied.code in REFUSALS or applied.ok
    assert unpack_run(data) is None


WORDS = st.sampled_from(["", "p", "n", "j", "r1", "t", "a1"]) | st.text(max_size=3)
COUNTS = (0, 1, 2, START_MS, 2**53)
MESSAGE_CODES = st.sampled_from(  # the type is recursive
    [
        Message.NO_ITEMS.coded(),
        Message.VALUE_GONE.coded(cause=Message.NO_RETURN.coded()),
        MessageCode("VALUE_GONE", {}),
        MessageCode("UNKNOWN", {}),
    ]
)


def values(kind: object) -> st.SearchStrategy[object]:
    """Values of a field's type, within the bounds that decoding enforces."""
    origin, arguments = get_origin(kind), get_args(kind)
    if origin is Annotated:
        least, most = arguments[1].ge, arguments[1].le
        edges = st.sampled_from([n for n in COUNTS if least <= n <= most])
        return edges | st.integers(least, most) if arguments[0] is int else st.floats(least, most)
    if origin is tuple:
        several = st.lists(values(arguments[0]), max_size=3).map(tuple)
        return several if arguments[-1] is Ellipsis else st.tuples(*map(values, arguments))
    if origin is dict:
        return st.dictionaries(WORDS, values(arguments[1]), max_size=2)
    if arguments:  # a union
        return st.one_of([values(one) for one in arguments])
    if isinstance(kind, type) and issubclass(kind, Enum):
        return st.sampled_from(kind)
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct) and kind is not MessageCode:
        fields = {field.name: values(field.type) for field in msgspec.structs.fields(kind)}
        return st.builds(kind, **fields)
    if isinstance(kind, type) and issubclass(kind, tuple):
        return st.builds(kind, *map(values, get_type_hints(kind).values()))
    simple = {str: WORDS, bytes: st.binary(max_size=20), bool: st.booleans(), int: st.integers(1, 3)}
    simple[MessageCode] = MESSAGE_CODES
    return simple[kind] if kind in simple else st.none()


commands = st.one_of([values(kind) for kind in get_args(codec.AnyCommand)])


@given(st.lists(commands, max_size=8))
@settings(max_examples=examples(200), deadline=None)
def test_no_sequence_of_commands_makes_apply_raise(sequence: list[codec.AnyCommand]) -> None:
    driver = Driver().found()
    for command in sequence:
        data = codec.encode(command)
        assert codec.decode(data) == command
        driver.index += 1
        applied = apply(driver.table, driver.index, data)
        assert applied.code in {"ok", "duplicate"} or applied.code in REFUSALS
        plan(driver.table, driver.now_ms)
        driver.table.awaiting.polls_due(driver.now_ms, 9)
        driver.table.dump()
