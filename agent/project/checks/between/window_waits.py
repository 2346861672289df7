"""The warnings about a job whose window has data of upstream ticks that it does not wait for."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import cache
from typing import Final, NamedTuple

from agent.jobspec.bundle import Bundle
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.jobspec import NeedsTicks
from agent.jobspec.needed_ticks import rebuilds_by_default
from agent.jobspec.reads import JobKey, Link, Reader, doubt_of_build, reads, takes_whole
from agent.project.checks.between.job_set import Finding, JobSet, warning
from agent.runtable.runs.gates import TICKS_MAX
from agent.util.text import listed
from agent.util.timestamps import milliseconds, timestamp

TRIED: Final = 2  # ticks of each job
SETTLED: Final = timedelta(days=400)  # after the start of a job, when its window has upstream ticks all through
_HOUR_MS: Final = 3_600_000  # by which days can differ
_EARLIEST: Final = "2025-01-01"


class _Lack(NamedTuple):
    """A tick, and an upstream tick with data of its window that it does not wait for."""

    tick_ms: int
    above_ms: int


def wait_warnings(jobs: JobSet) -> Iterator[Finding]:
    """Warn about each job that can run before its upstream jobs have loaded its whole window."""

    @cache
    def windows_of(key: JobKey) -> DataWindows | None:
        timing = jobs.timing(key)
        try:
            return _endless(timing) if timing.job.schedule.interval else None
        except ValueError:  # a wrong window has its own message
            return None

    @cache
    def direct(key: JobKey) -> Reader:
        own = windows_of(key)
        assert own is not None
        above = {upstream: windows_of(upstream) for upstream in jobs.visible(jobs.upstreams(key))}
        return Reader(own, {upstream: Link(one.timeline, one) for upstream, one in above.items() if one is not None})

    known: dict[Hashable, _Lack | None] = {}
    for key in jobs.checked:
        if jobs.upstreams(key) and windows_of(key) is not None:
            reader = _with_builds(direct(key), direct)
            for message in (*_unawaited(reader, known), *_undeclared_builds(reader)):
                yield warning(key, "task.window", message)


def _endless(bundle: Bundle) -> DataWindows:
    """Return the windows of a job as if it had no end, so that the result does not depend on today's date."""
    return DataWindows.of(replace(bundle, job=replace(bundle.job, schedule=replace(bundle.job.schedule, end_date=""))))


def _with_builds(reader: Reader, direct: Callable[[JobKey], Reader]) -> Reader:
    builds = dict[JobKey, Reader]()
    line = [reader]
    for below in line:  # grows in the loop
        for key in (key for key in below.links if key not in builds):
            job = direct(key).own.bundle.job
            by_default = rebuilds_by_default(job) and takes_whole(reader.own, below.own, key[1])
            if (by_default or job.behavior.needs_ticks is NeedsTicks.LATEST) and not job.state:
                builds[key] = direct(key)
                line.append(direct(key))
    return replace(reader, builds=builds)


def _undeclared_builds(reader: Reader) -> Iterator[str]:
    """Yield warnings if a job needs all its ticks, and an upstream job only its latest one, by default.

    A job with state has no choice, and its next run does the work of a failed one.
    """
    if reader.own.latest:
        return
    yield from filter(None, map(doubt_of_build, reader.builds.values()))
    others = {key: link.windows for key, link in reader.links.items() if key not in reader.builds}
    names = [key[1] for key, windows in others.items() if windows and windows.latest and not windows.bundle.job.state]
    if names:
        yield (
            f"this job needs every tick, but a later successful run hides a failed tick of {listed(names)}; "
            "in those jobs, set `behavior.needs_ticks: latest` if each run replaces all data, or `all` otherwise"
        )


def _unawaited(reader: Reader, known: dict[Hashable, _Lack | None]) -> Iterator[str]:
    """Yield a warning for each cure, if a job does not wait for all upstream ticks with data of its window.

    known: the results for other jobs, most of which have the same windows and schedules.
    """

    def lack_of(job: Reader, key: JobKey) -> _Lack | None:
        way = (key, *job.links, *job.builds) if job.builds else job.links[key]
        if (case := (job.own, job.awaits_open_window, way)) not in known:
            known[case] = _example(job, key)
        return known[case]

    alone = Reader(reader.own, reader.links)
    by_cure = dict[str, dict[str, _Lack]]()
    for key in filter(lambda key: _has_days(reader, reader.links[key]), reader.links):
        if lack := lack_of(alone, key):
            by_cure.setdefault("schedule this job later", {})[key[1]] = lack
    behind_builds = () if reader.own.latest else reader.behind_builds
    for key in filter(lambda key: _has_days(reader, reader.behind_builds[key]), behind_builds):
        if lack := lack_of(reader, key):
            builds = listed([name for _project, name in reader.builds])
            by_cure.setdefault(f"schedule {builds} after these ticks, and before this job", {})[key[1]] = lack
    for cure, lacking in by_cure.items():
        name, lack = next(iter(lacking.items()))
        yield (
            f"runs do not wait for all ticks of {listed(lacking)} that have data in this window (the run at "
            f"{timestamp(lack.tick_ms)} misses {name} {timestamp(lack.above_ms)}); {cure}"
        )


def _has_days(reader: Reader, link: Link) -> bool:
    """Return whether each tick of an upstream job has its own part of the data that a job reads."""
    above = link.windows
    return above is not None and not above.latest and all((above.has_length, reader.own.has_length))


def _example(reader: Reader, key: JobKey) -> _Lack | None:
    """Return what a job lacks of another one: through its builds if it has any, or else directly."""
    own = reader.own
    above = (reader.behind_builds if reader.builds else reader.links)[key].windows
    assert above is not None
    jobs = (own, above, *(build.own for build in reader.builds.values()))
    start = max(_EARLIEST, *(each.bundle.job.schedule.start_date for each in jobs))
    try:
        tick_ms: int | None = milliseconds(datetime.fromisoformat(start).replace(tzinfo=UTC) + SETTLED)
        for _ in range(TRIED):
            tick_ms = tick_ms and own.timeline.next_ms(tick_ms)
            if tick_ms and (lacking_ms := _first_lacking(reader, key, above, tick_ms)):
                return _Lack(tick_ms, lacking_ms)
    except ValueError, OverflowError:  # a window that leaves the calendar, or a circle; other checks report these
        return None
    return None


def _first_lacking(reader: Reader, key: JobKey, above: DataWindows, tick_ms: int) -> int | None:
    """Return the first upstream tick with data of a tick's window that it does not await, or None.

    Later ticks count only up to the one that completes the window, and only if the upstream is due in each window:
    an hourly job that reads a daily table means its last day.
    """
    read = reads(reader, tick_ms, TICKS_MAX, {key})[-1]
    start_ms, end_ms = reader.own.at(tick_ms)
    completing = above.overlapping(end_ms - 1, end_ms, tick_ms + 2 * (end_ms - start_ms)) if end_ms <= tick_ms else None
    is_part = completing is not None and _gap_ms(above, completing[0]) <= end_ms - start_ms + _HOUR_MS
    found = above.overlapping(start_ms, end_ms, max(read.until_ms, completing[0] if completing and is_part else 0))
    if found is None:
        return None
    if above.timeline.count(found[0] - 1, found[1]) > TICKS_MAX:  # no run can wait for them all
        return None
    return min({*above.timeline.listed(found[0] - 1, found[1], TICKS_MAX)} - {*read.awaited}, default=None)


def _gap_ms(windows: DataWindows, tick_ms: int) -> int:
    """Return the time from a tick to the next one."""
    return (windows.timeline.next_ms(tick_ms) or tick_ms) - tick_ms
