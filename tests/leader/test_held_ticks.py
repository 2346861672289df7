"""The schedules of a namespace at its limits: its ticks wait or are missed with a reason, and others go on."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

import pytest
from msgspec.structs import replace

from agent.leader.schedules.scheduler import Tick
from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.rows.catalog_rows import Dependency, DependencyKind, Job
from agent.runtable.rows.model import InstancePlan, RunState
from agent.runtable.rows.schedule_rows import MissedReason, ScheduleTerms, Timetable
from agent.service.schedules.status import TickFinder, with_wait
from tests.leader.scheduling import Timeline, at
from tests.runtable.builders import HOUR_MS, mentions, task
from tests.runtable.teams import govern, policy, submit


@dataclass
class Teams(Timeline):
    """A timeline whose jobs are in the namespace with which their name begins, as in `pay.load`."""

    own_plans: dict[str, tuple[InstancePlan, ...]] = field(default_factory=dict)  # by namespace

    def add(
        self, name: str, *, catch_up: bool = False, within_ms: int | None = None, up: str = "", minute: int = 0
    ) -> None:
        """Apply an hourly job."""
        interval = f"{minute} * * * *"
        needs = (Dependency(DependencyKind.JOB, "p", up),) if up else ()
        row = Job(name.partition(".")[0], name.ljust(64, "0"), "me", "", interval, "bq2bq", self.driver.now_ms, needs)
        terms = ScheduleTerms(Timetable(interval, catch_up=catch_up), within_ms)
        self.awaits |= {name: up} if up else {}
        assert self.say(c.PutScheduledJobs(self.driver.now_ms, "p", {name: row}, {}, {name: terms})).ok

    def _run(self, tick: Tick) -> c.SubmitRun:
        run, up = super()._run(tick), self.awaits.get(tick.job)
        if up is not None:  # it waits for the tick of the same hour
            minute = int(self.row(up).terms.timetable.interval.split()[0])
            tick_ms = tick.at_ms - tick.at_ms % HOUR_MS + minute * 60_000
            run = replace(run, gates=(replace(run.gates[0], ticks_ms=(tick_ms,)),))
        namespace = tick.job.partition(".")[0]
        return replace(run, namespace=namespace, instances=self.own_plans.get(namespace, run.instances))

    def unfinished(self) -> dict[str, str]:
        """The id of a run of each job that has one."""
        return {run.job: run.id for run in self.driver.table.rows.runs.values()}


def test_ticks_wait_for_room_without_entries_in_the_log_and_other_namespaces_are_on_time() -> None:
    line = Teams(at("03-01 00:30"), ends=None)
    govern(line.driver, pay=policy(unfinished_runs=1), ads=policy())
    for name in ("pay.a", "pay.b", "pay.c", "ads.a"):
        line.add(name)
    line.until("03-01 01:02")
    assert line.unfinished().keys() == {"pay.a", "ads.a"}
    assert Counter(type(codec.decode(data)) for data in line.driver.log)[c.ScheduleTicks] == 2
    table = line.driver.table
    status = with_wait(table, TickFinder().status(table.rows, "p", "pay.b", line.driver.now_ms))
    assert status is not None
    assert mentions(status.message, "p/pay", "unfinished_runs")
    assert not line.scheduler.has_work()
    line.finish(line.unfinished()["pay.a"])
    line.settle()
    assert line.unfinished().keys() == {"pay.b", "ads.a"}
    line.elect()
    line.settle()
    govern(line.driver)
    assert line.scheduler.has_work()
    line.settle()
    assert line.unfinished().keys() == {"pay.b", "pay.c", "ads.a"}


def test_a_tick_that_has_waited_too_long_is_missed_with_the_reason_or_caught_up_p11() -> None:
    line = Teams(at("03-01 00:59"), ends=None)
    govern(line.driver, pay=policy(unfinished_runs=1))
    submit(line.driver, "pay", "in-the-way")
    line.add("pay.plain")
    line.add("pay.urgent", within_ms=60_000)
    line.add("pay.complete", catch_up=True)
    line.until("03-01 01:02")
    line.sleep("03-01 01:59")
    line.until("03-01 02:01")
    assert line.missed("pay.plain") == [("03-01 01:00", "03-01 01:00", 1, MissedReason.OUTAGE)]
    assert line.missed("pay.urgent")[0] == ("03-01 01:00", "03-01 01:00", 1, MissedReason.LATE)
    for job in ("pay.plain", "pay.urgent"):
        assert mentions(line.row(job).missed[0].message, "p/pay", "unfinished_runs")
    for _ in range(5):
        for run_id in line.unfinished().values():
            line.finish(run_id)
        line.settle()
    assert (line.given("pay.plain"), line.given("pay.complete")) == (["03-01 02:00"], ["03-01 01:00", "03-01 02:00"])


def test_runs_that_wait_do_not_take_the_room_of_those_that_they_wait_for() -> None:
    line = Teams(at("03-01 00:59"), ends=None)
    govern(line.driver, pay=policy(unfinished_runs=1))
    line.add("pay.a", up="pay.b")
    line.add("pay.b", up="pay.c")
    line.add("pay.c")
    line.until("03-01 01:00")
    for job in ("pay.c", "pay.b", "pay.a"):
        assert line.unfinished().keys() == {job}
        line.finish(line.unfinished()[job])
        line.settle()


def test_a_later_tick_that_all_runs_wait_for_goes_beyond_the_limit_but_not_beyond_twice_p1() -> None:
    line = Teams(at("03-01 00:59"), ends=None)
    govern(line.driver, pay=policy(unfinished_runs=2), ads=policy())
    for name, up in (("pay.a", "pay.x"), ("pay.b", "pay.y"), ("ads.c", "pay.z")):
        line.add(name, up=up)
    for name in ("pay.unawaited", "pay.x", "pay.y", "pay.z"):
        line.add(name, minute=5)
    line.until("03-01 01:06")
    assert line.unfinished().keys() == {"pay.a", "pay.b", "ads.c", "pay.x", "pay.y"}
    line.finish(line.unfinished()["pay.x"])
    line.until("03-01 01:07")
    assert "pay.z" not in line.unfinished()
    line.ends = RunState.SUCCESS
    for _ in range(4):
        line.end_runs()
        line.settle()
    assert (line.unfinished(), line.given("pay.z"), line.given("pay.unawaited")) == ({}, *[["03-01 01:05"]] * 2)


@pytest.mark.parametrize(
    ("slots", "plan"),
    [(0, task()), (None, task(labels={"zone": "none"})), (None, task(pool="unknown"))],
    ids=["slots", "agent", "pool"],
)
def test_a_namespace_whose_runs_cannot_start_leaves_the_share_for_catching_up_to_others(
    slots: int | None, plan: InstancePlan
) -> None:
    line = Teams(at("03-01 00:30"), ends=None, own_plans={"pay": (plan,)})
    govern(line.driver, pay=policy(slots=slots), web=policy())
    for name in (*(f"pay.{number}" for number in range(6)), "web.a"):
        line.add(name, catch_up=True)
    line.sleep("03-01 05:30")
    line.settle()
    runs = Counter(run.namespace for run in line.driver.table.rows.runs.values())
    assert runs == {"pay": 4, "web": 4}
