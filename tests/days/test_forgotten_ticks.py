"""Backfills and repairs of days whose results a full tick record has forgotten."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import Ranges, Span, TickState
from agent.util.timestamps import moment
from tests.days.oracle import DAY, LOAD
from tests.days.project import FIRST_MS, Project
from tests.days.warehouse.timetables import HOUR

pytestmark = pytest.mark.system

FIRST, SECOND = (day * DAY + LOAD.at for day in (1, 2))
FIRST_TICK_MS, SECOND_TICK_MS = (round(FIRST_MS + tick * HOUR) for tick in (FIRST, SECOND))
SECOND_FORGOTTEN = Span(FIRST_TICK_MS, SECOND_TICK_MS, TickState.FORGOTTEN)


def as_in_0_28(record):
    return replace(record, states=record.states.put(SECOND_FORGOTTEN._replace(after_ms=NEVER)))


def among_successes(record):
    return replace(record, states=record.states.put(SECOND_FORGOTTEN), trimmed=True)


def among_failures(record):
    missing = Ranges().put(SECOND_FORGOTTEN._replace(state=TickState.FAILED))
    return replace(among_successes(record), forgotten_missing=missing)


@pytest.mark.parametrize(
    ("forget", "is_loaded"), [(as_in_0_28, True), (among_failures, True), (among_successes, False)]
)
@pytest.mark.parametrize("is_named", [False, True])
def test_a_backfill_or_named_tick_loads_a_forgotten_day_only_if_it_may_be_missing(forget, is_loaded, is_named):
    async def story(project):
        await project.apply()
        await project.backfill(0, 0)
        await project.backfill(2, 2)
        table = project.cluster.table
        ((path, record),) = table.rows.records.items()
        table.put_record(path, forget(record))

        tick = {"project": path.partition("/")[0], "job": "load", "scheduled_at": moment(SECOND_TICK_MS).isoformat()}
        loaded = await (project.repair(ticks=[tick]) if is_named else project.backfill(1, 2))
        assert loaded == ([("load", SECOND)] if is_loaded else [])
        assert all("duplicated" in tick["why"] for tick in project.plan["ticks"])
        assert await project.problems() == (0, 0)

    Project((LOAD,)).play(story)


@pytest.mark.parametrize("is_trimmed", [False, True])
def test_each_of_several_backfills_loads_its_part_of_the_oldest_forgotten_days(is_trimmed):
    async def story(project):
        await project.apply()
        await project.backfill(3, 3)
        table = project.cluster.table
        ((path, record),) = table.rows.records.items()
        oldest = Span(NEVER, SECOND_TICK_MS + DAY * HOUR, TickState.FORGOTTEN)
        table.put_record(path, replace(record, states=record.states.put(oldest), trimmed=is_trimmed))

        for day in range(3):
            assert await project.backfill(day, day) == [("load", FIRST + day * DAY)]

    Project((LOAD,)).play(story)
