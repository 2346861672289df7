"""The ticks that a tick reads, and the inverse against a look at each tick."""

import json
from dataclasses import replace
from itertools import product

import pytest

from agent.jobspec.jobspec import WhenDisabled
from agent.jobspec.needed_ticks import past_kind, rebuilds_by_default
from agent.jobspec.reads import (
    Link,
    Reader,
    direct_read,
    doubt_of_build,
    horizons,
    readers,
    reads,
    takes_whole,
)
from agent.jobspec.timeline import Timeline
from agent.util.timestamps import timestamp
from prime._contract import CALL, DAG_ROLE, VALUES, call_text
from tests.jobspec.specs import job
from tests.jobspec.windows import DAILY, DAY_MS, JOBS, UNTIL, WEEKLY, at, windows

LOAD, BUILD, MARTS = ("p", "load"), ("p", "build"), ("p", "marts")
EARLY = windows("0 1 * * *", size="1d")
REPORT, NIGHTLY = windows("0 4 * * *", size="1d"), windows("0 3 * * *")
READERS = [*JOBS, NIGHTLY, EARLY, windows("0 1 * * 1", size="1w")]
TICK = at("2026-03-10T04:00")


def on(own, above, key=LOAD, *, strict=True):
    return Reader(own, {key: Link(above.timeline, above, strict)})


def through(own, build, above, *, strict=True):
    return replace(on(own, build, BUILD), builds={BUILD: on(build, above, strict=strict)})


def of_load(reader, tick, at_most=1000):
    (read,) = reads(reader, tick, at_most, {LOAD})
    return read


def times(ticks):
    return [timestamp(tick)[5:16] for tick in ticks]


@pytest.mark.parametrize(("below", "above"), list(product(JOBS, repeat=2)))
def test_a_tick_awaits_the_upstream_ticks_whose_windows_overlap_its_own(below, above):
    for tick in [*below.timeline.within(-1, UNTIL)][::19]:
        (start, end), read = below.at(tick), of_load(on(below, above), tick)
        assert tick <= read.until_ms < below.timeline.next_ms(tick)
        due = above.timeline.within(-1, read.until_ms)
        wanted = {up for up in due if above.at(up)[0] < end and start < above.at(up)[1]}
        assert wanted <= {*read.awaited} == {*read.ticks}
        assert {*read.of_window} == (wanted or {*read.awaited})


@pytest.mark.parametrize("build", [None, NIGHTLY], ids=["direct", "through a build"])
@pytest.mark.parametrize("below", READERS)
def test_the_inverse_has_the_first_and_the_last_tick_that_reads_a_tick(below, build):
    until = at("2026-04-08T00:00")
    for above in (*JOBS[:4], NIGHTLY):
        reader = on(below, above) if build is None else through(below, build, above)
        read = {tick: of_load(reader, tick).with_late for tick in below.timeline.within(-1, until)}
        ups = [*above.timeline.within(-1, until)]
        for up in ups[:: 1 + len(ups) // 5]:
            wanted, found = {tick for tick in read if up in read[tick]}, readers(reader, LOAD, up - 1, up, until)
            assert {tick for bounds in found for tick in bounds} <= wanted
            assert all(any(first <= tick <= last for first, last in found) for tick in wanted)


def test_a_tick_awaits_its_day_although_that_is_due_later():
    reader, tick = on(EARLY, DAILY), at("2026-03-10T01:00")
    read = of_load(reader, tick)
    assert times(read.awaited) == times(read.of_window) == ["03-10T02:00"]
    assert horizons(reader, tick) == {LOAD: at("2026-03-10T02:00")}
    assert times(of_load(replace(reader, all_rules=False), tick).awaited) == ["03-09T02:00"]
    assert times(of_load(on(EARLY, WEEKLY), tick + 3 * DAY_MS).awaited) == ["03-11T03:00"], "none after its next tick"


@pytest.mark.parametrize(("behavior", "last"), [({}, "03-10T02:00"), ({"wait_for_window": True}, "03-11T02:00")])
def test_a_window_that_ends_after_its_tick_is_awaited_only_on_request(behavior, last):
    today = windows("0 4 * * *", behavior=behavior, size="1d", shift_by="1d")
    assert times(of_load(on(today, DAILY), TICK).awaited) == [last]


def test_beyond_the_limit_a_run_waits_only_for_the_ticks_by_time_unless_it_needs_their_values():
    weekly, tick = windows("0 3 * * 3", size="1w"), at("2026-03-11T03:00")
    assert [len(of_load(on(weekly, DAILY), tick, at_most).ticks) for at_most in (9, 8, 6)] == [9, 7, 1]
    assert len(direct_read(on(weekly, DAILY), LOAD, tick, 8).awaited) == 7
    with_values = replace(weekly, bundle=replace(weekly.bundle, job=replace(weekly.bundle.job, inputs=("load",))))
    with pytest.raises(ValueError, match="more than 8"):
        direct_read(on(with_values, DAILY), LOAD, tick, 8)
    assert len(of_load(on(with_values, DAILY), tick, 8).ticks) == 7


@pytest.mark.parametrize(
    ("above", "written", "expected"),
    [
        (DAILY, None, WhenDisabled.WAIT),
        (DAILY, WhenDisabled.MET, WhenDisabled.MET),
        (NIGHTLY, None, WhenDisabled.MET),
        (NIGHTLY, WhenDisabled.WAIT, WhenDisabled.WAIT),
        (None, None, WhenDisabled.MET),
    ],
)
def test_a_disabled_job_is_awaited_by_default_if_it_needs_every_tick(above, written, expected):
    assert Link(Timeline(), above, disabled=written).when_disabled is expected


def test_the_sources_of_a_tick_are_those_of_its_window_that_the_awaited_build_reads():
    hourly = windows("0 * * * *", size="1h")
    assert times(of_load(through(REPORT, NIGHTLY, hourly), TICK).awaited)[::23] == ["03-09T01:00", "03-10T00:00"]
    assert of_load(through(REPORT, windows("0 1 * * *"), DAILY), TICK).ticks == ()
    young = windows("0 1 * * *", "2026-05-01")
    assert times(of_load(through(REPORT, young, DAILY), TICK).awaited) == ["03-10T02:00"]


def test_a_source_is_not_awaited_by_a_latest_job_or_across_a_dependency_that_accepts_failures():
    latest = through(windows("0 4 * * *"), NIGHTLY, DAILY)
    lenient = replace(through(REPORT, NIGHTLY, DAILY), links=on(REPORT, NIGHTLY, BUILD, strict=False).links)
    assert (latest.reads_all_earlier, lenient.reads_all_earlier) == (True, False)
    for reader in (latest, lenient, through(REPORT, NIGHTLY, DAILY, strict=False)):
        assert (times(of_load(reader, TICK).ticks), of_load(reader, TICK).awaited) == (["03-10T02:00"], ())


def test_builds_in_a_row_are_transparent_and_a_job_without_ticks_is_no_source():
    marts, manual = windows("30 3 * * *"), ("p", "manual")
    build = Reader(NIGHTLY, {**on(NIGHTLY, DAILY).links, manual: Link(Timeline())})
    reader = replace(on(REPORT, marts, MARTS), builds={BUILD: build, MARTS: on(marts, NIGHTLY, BUILD)})
    found = [(read.job, times(read.awaited)) for read in reads(reader, TICK, 10)]
    assert found == [(MARTS, ["03-10T03:30"]), (BUILD, []), (LOAD, ["03-10T02:00"])]
    assert (reader.reads_job(LOAD), reader.reads_job(manual), reader.blocking_upstreams[LOAD]) == (True, False, MARTS)


def scheduled(interval, config, **keys):
    schedule, step = {"start_date": "2026-03-01", "interval": interval}, {"task": "shell", "config": config}
    return job(
        json.dumps({"version": 3, "name": "job", "owner": "me", "schedule": schedule, "steps": {"a": step}} | keys)
    )


def test_a_function_is_a_build_for_a_reader_with_a_window_that_does_not_take_each_of_its_ticks():
    sources = [('"a"', '{"ticks": "each"}'), ('"b"', '{"job": "whole"}'), ('"c"', '{"ticks": ["x", "y"]}')]
    config = {CALL: call_text("jobs:a", "", sources), VALUES: "{}"}
    below = replace(REPORT, bundle=replace(REPORT.bundle, job=scheduled("@daily", config)))
    assert [takes_whole(REPORT, below, name) for name in ("whole", "each", "y")] == [True, False, False]
    assert not takes_whole(NIGHTLY, below, "whole")
    assert rebuilds_by_default(below.bundle.job)
    assert not rebuilds_by_default(scheduled("@daily", config, window={"size": "1d"}))


@pytest.mark.parametrize("interval", ["@daily", "@hourly", "*/30 * * * *"])
def test_a_dag_without_intervals_needs_all_its_ticks(interval):
    kind = past_kind(scheduled(interval, {DAG_ROLE: "task a"}))
    assert (kind.closes_earlier, kind.is_dated, kind.may_need_older) == (False, True, True)
    assert not past_kind(scheduled(interval, {DAG_ROLE: "task a"}, behavior={"needs_ticks": "latest"})).is_dated


@pytest.mark.parametrize(
    ("behavior", "inputs", "above", "doubted"),
    [
        ({}, ("load",), REPORT, True),
        ({}, (), REPORT, False),
        ({}, ("load",), NIGHTLY, False),
        ({"needs_ticks": "latest"}, ("load",), REPORT, False),
    ],
)
def test_a_build_by_default_is_doubted_if_it_takes_the_value_of_a_day(behavior, inputs, above, doubted):
    own = windows("0 5 * * *", behavior=behavior)
    own = replace(own, bundle=replace(own.bundle, job=replace(own.bundle.job, inputs=inputs)))
    assert ("load" in doubt_of_build(on(own, above))) is doubted


def test_a_source_with_unknown_windows_is_read_by_time_and_not_awaited():
    build = Reader(NIGHTLY, {LOAD: Link(DAILY.timeline)})
    read = of_load(replace(on(REPORT, NIGHTLY, BUILD), builds={BUILD: build}), TICK)
    assert (times(read.ticks), read.awaited) == (["03-10T02:00"], ())


def test_nothing_is_read_of_a_job_before_its_first_tick():
    young = windows("0 2 * * *", "2026-05-01", size="1d")
    for reader in (on(EARLY, young), through(NIGHTLY, NIGHTLY, young), through(REPORT, NIGHTLY, young)):
        assert of_load(reader, TICK).ticks == ()
        assert readers(reader, LOAD, TICK - DAY_MS, TICK, TICK) == []


def test_a_tick_has_no_readers_before_they_are_due():
    loaded = at("2026-03-10T02:00")
    for reader in (on(REPORT, DAILY), through(REPORT, NIGHTLY, DAILY)):
        assert readers(reader, LOAD, loaded - 1, loaded, loaded) == []
