"""In a simulated year the leader gives runs to the same ticks as a real Airflow 2."""

from __future__ import annotations

import pytest

from agent.leader.schedules.due_ticks import Upcoming, decide, due_ms
from agent.runtable.rows.schedule_rows import Schedule
from agent.service.schedules.terms import terms_of
from agent.util.timestamps import milliseconds
from tests.jobspec.airflow_year import BEGIN, END, NAMES, read_jobs, ticks_of

pytestmark = [pytest.mark.system, pytest.mark.no_cover]  # measured, a year takes three times as long

_JOBS = read_jobs()


@pytest.mark.parametrize("name", NAMES)
def test_each_tick_of_airflow_gets_its_run_when_it_is_due(name: str) -> None:
    row, upcoming, mark_ms = Schedule(terms_of("p", _JOBS[name])), Upcoming(), milliseconds(BEGIN) - 1
    given = []
    while (now_ms := due_ms(row, mark_ms, upcoming)) is not None and now_ms < milliseconds(END):
        decision = decide(row, mark_ms, now_ms, upcoming)
        assert decision is not None
        assert (decision.gives, decision.missed, decision.behind) == (True, (), False)
        given.append(mark_ms := decision.through_ms)
    assert given == list(map(milliseconds, ticks_of(name)))


@pytest.mark.parametrize("name", [name for name, job in _JOBS.items() if job.behavior.catch_up])
def test_a_job_that_catches_up_gets_the_same_runs_at_the_end_of_the_year(name: str) -> None:
    row, upcoming, mark_ms = Schedule(terms_of("p", _JOBS[name])), Upcoming(), milliseconds(BEGIN) - 1
    given = []
    while (decision := decide(row, mark_ms, milliseconds(END) - 1, upcoming)) is not None:
        assert (decision.gives, decision.missed) == (True, ())
        given.append(mark_ms := decision.through_ms)
    assert given == list(map(milliseconds, ticks_of(name)))
