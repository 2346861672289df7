"""Expected ends, and the deadlines that a problem endangers."""

from __future__ import annotations

import asyncio
from typing import cast

from msgspec.structs import replace

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.report.deadlines import deadlines_of
from agent.days.problems.report.expected_ends import End, ExpectedEnds
from agent.days.problems.survey.endings import Endings
from agent.days.problems.survey.wait_graph import WaitGraph
from agent.days.problems.tick_ranges import one_tick
from agent.runtable import commands as c
from agent.runtable.rows.catalog_rows import Dependency, DependencyKind
from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.runtable.rows.schedule_rows import Timetable
from agent.runtable.rows.tick_rows import TickState
from agent.service.context import Context
from agent.util.pacing import paced
from tests.runtable.hourly import HOURLY, Hourly, at, on

MINUTE_MS = 60_000


def graph_of(d: Hourly) -> WaitGraph:
    return WaitGraph(OpenTickFinder(d.table, {}, d.now_ms), Endings(cast(Context, None)))  # it reads no run


def end_of(d: Hourly, job: str, **minutes: int) -> End | None:
    """The expected end of a job's tick 1, with the usual durations of jobs."""
    graph = graph_of(d)
    (node,) = graph.of_ticks(one_tick(f"p/{job}", at(1), TickState.RUNNING))
    ends = ExpectedEnds(graph, {f"p/{name}": MINUTE_MS * usual for name, usual in minutes.items()})
    asyncio.run(paced(ends.compute([node])))
    return ends.of_node[node]


def test_a_tick_ends_its_usual_time_after_the_last_one_that_it_waits_for() -> None:
    d = Hourly().begin("orders", "rates", "report")
    orders = d.accept("orders", 1)
    d.plan()
    d.start("bq2bq", orders)
    began_ms = d.now_ms
    d.failed("rates", 1)
    d.accept("report", 1, on("orders", 1), on("rates", 1))
    d.now_ms += 10 * MINUTE_MS
    assert end_of(d, "orders", orders=30) == (began_ms + 30 * MINUTE_MS, False)
    assert end_of(d, "report", orders=30, rates=5, report=2) == (began_ms + 32 * MINUTE_MS, True)
    assert end_of(d, "report", orders=30, rates=25, report=2) == (d.now_ms + 27 * MINUTE_MS, True)
    assert end_of(d, "report", orders=30, report=2) is None
    assert end_of(d, "orders", orders=8) == (d.now_ms, False)
    assert end_of(d, "orders", orders=2) is None  # far beyond its usual time


def test_nothing_is_expected_below_a_wait_for_an_address() -> None:
    d = Hourly().begin("load", "report")
    d.accept("load", 1, GatePlan(GateKind.HTTP, name="export"))
    d.accept("report", 1, on("load", 1))
    assert end_of(d, "report", load=1, report=1) is None


def test_the_deadline_of_a_tick_below_is_in_danger_before_that_tick_is_due() -> None:
    d = Hourly().begin("load")
    for name, above, minute in (("facts", "load", 20), ("report", "facts", 40)):
        job = replace(d.table.rows.jobs["p"]["load"], dependencies=(Dependency(DependencyKind.JOB, "p", above),))
        terms = replace(HOURLY, timetable=Timetable(f"{minute} * * * *"), deadlines=("5m",) if name == "report" else ())
        assert d.say(c.PutScheduledJobs(d.now_ms, "p", {name: job}, {}, {name: terms})).ok
    d.failed("load", 10)
    graph = graph_of(d)
    (node,) = graph.of_ticks(one_tick("p/load", at(10), TickState.FAILED))
    (deadline,) = asyncio.run(paced(deadlines_of(graph, {"p/load": node})))
    assert (deadline.path, deadline.due_ms) == ("p/report", at(10) + 45 * MINUTE_MS)
    assert [key for key, _tick_ms in deadline.coming] == ["p/facts", "p/report"]
