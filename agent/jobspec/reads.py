"""Which ticks a tick reads, and the inverse. The rules have their numbers from docs/design/reads.md.

Times are milliseconds since the epoch. All functions raise ValueError if a window cannot be computed.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from graphlib import TopologicalSorter
from typing import Final, NamedTuple

from agent.jobspec.awaited import affected_ticks, awaited_after_ms, awaited_ticks
from agent.jobspec.data_windows import Bounds, DataWindows, last_where
from agent.jobspec.jobspec import TriggerRule
from agent.jobspec.python_calls import jobs_read_by_tick
from agent.jobspec.timeline import END_MS, Timeline
from agent.util.text import listed
from agent.util.timestamps import timestamp

JobKey = tuple[str, str]
STRICT: Final = frozenset({TriggerRule.ALL_SUCCESS, TriggerRule.NONE_FAILED, TriggerRule.NONE_FAILED_MIN_ONE_SUCCESS})


class Link(NamedTuple):
    """A dependency on a job. windows: None = they are unknown. strict: it accepts no failure."""

    timeline: Timeline
    windows: DataWindows | None = None
    strict: bool = True


@dataclass(frozen=True)
class Reader:
    """A job with the jobs above it.

    Attributes:
        links: its own dependencies.
        builds: those among them that are builds, and the builds above these, each with its own dependencies.
        all_rules: False = only rule 1 holds, because some agent has an earlier release.
    """

    own: DataWindows
    links: Mapping[JobKey, Link]
    builds: Mapping[JobKey, Reader] = field(default_factory=dict)
    all_rules: bool = True

    @property
    def reads_all_earlier(self) -> bool:
        """Whether a tick reads every upstream tick up to `Read.until_ms` (rule 3)."""
        return self.own.latest and self.all_rules

    @cached_property
    def upwards(self) -> list[tuple[JobKey, Reader]]:
        """The builds, each before those that it depends on."""
        above = {key: [one for one in build.links if one in self.builds] for key, build in self.builds.items()}
        return [(key, self.builds[key]) for key in reversed([*TopologicalSorter(above).static_order()])]

    @cached_property
    def behind(self) -> dict[JobKey, Link]:
        """The scheduled jobs that it reads through a build: its sources, and further builds."""
        return {key: link for _key, build in self.upwards for key, link in build.links.items() if link.timeline.parts}

    @cached_property
    def needed(self) -> dict[JobKey, JobKey]:
        """The jobs to which a way of strict dependencies leads, each with the first job of that way."""
        found = {key: key for key, link in self.links.items() if link.strict}
        for key, build in self.upwards:
            if key in found:
                found = {above: found[key] for above, link in build.links.items() if link.strict} | found
        return found

    @property
    def valued(self) -> list[JobKey]:
        """The dependencies whose values it gets."""
        return [key for key in self.links if key[1] in (self.own.bundle.job.inputs or ())]

    def reads_job(self, key: JobKey) -> bool:
        """Return whether it reads a job, directly or through builds."""
        return key in self.links or key in self.behind


class Read(NamedTuple):
    """What a tick reads of one job. All ticks are in order.

    Attributes:
        awaited: those of `ticks` that a scheduled run waits for.
        of_window: those with data of the reader's window, or all if there are none.
        until_ms: it reads no later tick.
        direct: False = it reads them through builds.
    """

    job: JobKey
    ticks: tuple[int, ...]
    awaited: tuple[int, ...]
    of_window: tuple[int, ...]
    until_ms: int
    direct: bool = True


def takes_whole(reader: DataWindows, below: DataWindows, function: str) -> bool:
    """Return whether a function without a window is a build for a reader.

    below: the job that depends on the function, which is the reader or one of its builds.
    """
    return reader.has_length and function not in jobs_read_by_tick(below.bundle.job)


def doubt_of_build(build: Reader) -> str:
    """Return why a function that is a build by default may have the data of one tick only, with the cure, or ""."""
    job = build.own.bundle.job
    names = [key[1] for key in build.valued if (above := build.links[key].windows) and not above.latest]
    if job.behavior.needs_ticks or not names:
        return ""
    return (
        f"{job.name} has no window, but gets only the newest ticks of {listed(names)} as its input; "
        "give it a `window`, or write `behavior.needs_ticks: latest` if each run replaces all data"
    )


def reads(reader: Reader, tick_ms: int, at_most: int, jobs: Container[JobKey] | None = None) -> list[Read]:
    """Return what a tick reads. A job comes twice if it is read directly and through builds.

    Args:
        at_most: of a job with more ticks, only those by time count, or else the time of the tick.
        jobs: None = all.
    """
    wanted = (key for key in reader.links if jobs is None or key in jobs)
    return [*(_limited(reader, key, tick_ms, at_most) for key in wanted), *sources(reader, tick_ms, at_most, jobs)]


def direct_read(reader: Reader, key: JobKey, tick_ms: int, at_most: int) -> Read:
    """Return what a tick reads of a job that it depends on. Raises ValueError if it would await too many ticks."""
    own = reader.own
    link = reader.links[key]
    until_ms = _until_ms(reader, link, tick_ms)
    by_time = awaited_ticks(own.bundle, link.timeline, tick_ms, at_most) if until_ms == tick_ms else ()
    of_window = _overlapping(own, link.windows, tick_ms, until_ms, at_most)
    ticks = tuple(sorted({*by_time, *of_window}))
    waits = own.bundle.job.behavior.wait_for_window
    if len(ticks) <= at_most:
        return Read(key, ticks, ticks if waits else by_time, of_window or ticks, until_ms)
    if waits:
        raise ValueError(f"the window of {timestamp(tick_ms)} has the data of more than {at_most} of its ticks")
    return Read(key, by_time, by_time, by_time, until_ms)


def value_ticks(reader: Reader, read: Read) -> tuple[int, ...]:
    """Return the ticks of a direct read whose values a run gets."""
    return read.of_window if reader.own.bundle.job.behavior.wait_for_window else read.awaited


def sources(reader: Reader, tick_ms: int, at_most: int, jobs: Container[JobKey] | None = None) -> Iterator[Read]:
    """Yield what a tick reads through builds (rule 4). The arguments are those of `reads`."""
    for key, until_ms in _through_builds(reader, tick_ms).items():
        if key not in reader.behind or not (jobs is None or key in jobs):
            continue
        link = reader.behind[key]
        windows = _source_windows(reader, key)
        if windows is not None:
            ticks = _overlapping(reader.own, windows, tick_ms, until_ms, at_most)
        else:
            ticks = link.timeline.listed(_by_time_after_ms(reader, link, tick_ms, until_ms), until_ms, at_most + 1)
        both_need_all = link.windows is not None and not (link.windows.latest or reader.own.latest)
        yield Read(key, ticks, ticks if both_need_all and key in reader.needed else (), ticks, until_ms, direct=False)


def horizons(reader: Reader, tick_ms: int) -> dict[JobKey, int]:
    """Return for each job the time after which a tick reads none of its ticks."""
    found = _through_builds(reader, tick_ms)
    for key, link in reader.links.items():
        found[key] = max(found.get(key, -1), _until_ms(reader, link, tick_ms))
    return found


def readers(reader: Reader, key: JobKey, after_ms: int, through_ms: int, until_ms: int) -> list[Bounds]:
    """Return the ticks up to a time that have some of a job's ticks in `Read.ticks`. This is the inverse of `reads`.

    after_ms, through_ms: the span of these ticks. Between the bounds of a result, a tick may read none of them.
    """
    found: list[Bounds | None] = []
    if key in reader.links:
        found += _direct_readers(reader, reader.links[key], after_ms, through_ms, until_ms)
    if key in reader.behind and (ticks := reader.behind[key].timeline.bounds(after_ms, through_ms)):
        found.append(_readers_of_source(reader, key, ticks, until_ms))
    return list(dict.fromkeys(filter(None, found)))


# -- rules 1 and 2 -----------------------------------------------------------------------------------------------------


def _limited(reader: Reader, key: JobKey, tick_ms: int, at_most: int) -> Read:
    ticks: tuple[int, ...] = (tick_ms,)
    with suppress(ValueError):
        return direct_read(reader, key, tick_ms, at_most)
    with suppress(ValueError):
        ticks = awaited_ticks(reader.own.bundle, reader.links[key].timeline, tick_ms, at_most)
    return Read(key, ticks, ticks, ticks, tick_ms)


def _comparable(own: DataWindows, above: DataWindows | None) -> DataWindows | None:
    """Return the windows of an upstream job if both jobs have the data of periods."""
    return above if above is not None and own.has_length and above.has_length else None


def _overlapping(
    own: DataWindows, above: DataWindows | None, tick_ms: int, until_ms: int, at_most: int
) -> tuple[int, ...]:
    """Return the upstream ticks up to a time with data of a tick's window, at most one beyond the limit."""
    windows = _comparable(own, above)
    found = windows and windows.overlapping(*own.at(tick_ms), until_ms)
    return windows.timeline.listed(found[0] - 1, found[1], at_most + 1) if windows and found else ()


def _until_ms(reader: Reader, link: Link, tick_ms: int) -> int:
    """Return the time of a tick, or the later upstream tick that completes its window (rule 2)."""
    own = reader.own
    above = _comparable(reader.own, link.windows)
    if above is None or not (reader.all_rules and own.bundle.job.behavior.wait_for_window):
        return tick_ms
    start_ms, end_ms = own.at(tick_ms)
    last_ms = link.timeline.latest_ms(tick_ms)
    if last_ms is not None and above.at(last_ms)[1] >= end_ms:
        return tick_ms
    before_ms = min(own.timeline.next_ms(tick_ms) or tick_ms + end_ms - start_ms, END_MS)  # a last tick has no next
    found = above.overlapping(end_ms - 1, end_ms, before_ms - 1)
    return tick_ms if found is None else max(tick_ms, found[0])


def _direct_readers(reader: Reader, link: Link, after_ms: int, through_ms: int, until_ms: int) -> list[Bounds | None]:
    """Return the ticks that read a span by time, and those that read it by their windows."""
    own = reader.own
    above = _comparable(reader.own, link.windows)
    by_time = affected_ticks(own.bundle, link.timeline, after_ms, through_ms, until_ms)
    if by_time and _until_ms(reader, link, by_time[1]) > by_time[1]:
        by_time = own.timeline.bounds(by_time[0] - 1, by_time[1] - 1)
    ticks = None if above is None else link.timeline.bounds(after_ms, through_ms)
    if above is None or ticks is None:
        return [by_time]
    before_ms = own.timeline.latest_ms(ticks[0] - 1)
    first_ms = before_ms if before_ms and _until_ms(reader, link, before_ms) >= ticks[0] else ticks[0]
    found = own.overlapping(above.at(ticks[0])[0], above.at(ticks[1])[1], until_ms)
    return [by_time, found and own.timeline.bounds(max(found[0], first_ms) - 1, found[1])]


# -- rule 4 ------------------------------------------------------------------------------------------------------------


def _through_builds(reader: Reader, tick_ms: int) -> dict[JobKey, int]:
    """Return for each job above a build the time up to which the awaited ticks of the builds read it."""
    found: dict[JobKey, int] = {}
    for key, build in reader.upwards:
        direct_ms = _until_ms(reader, reader.links[key], tick_ms) if key in reader.links else -1
        at_ms = max(direct_ms, found.get(key, -1))
        built_ms = build.own.timeline.latest_ms(at_ms)
        for above, link in build.links.items():
            found[above] = max(found.get(above, -1), at_ms if built_ms is None else _until_ms(build, link, built_ms))
    return found


def _source_windows(reader: Reader, key: JobKey) -> DataWindows | None:
    """Return the windows by which the ticks of a job behind a build are chosen; None = they are chosen by time."""
    return None if key in reader.builds or reader.own.latest else _comparable(reader.own, reader.behind[key].windows)


def _by_time_after_ms(reader: Reader, link: Link, tick_ms: int, until_ms: int) -> int:
    last_ms = link.timeline.latest_ms(until_ms)
    return -1 if last_ms is None else awaited_after_ms(reader.own.bundle, tick_ms, last_ms)


def _readers_of_source(reader: Reader, key: JobKey, ticks: Bounds, until_ms: int) -> Bounds | None:
    timeline = reader.own.timeline
    link = reader.behind[key]

    def is_too_early(tick_ms: int) -> bool:
        return _through_builds(reader, tick_ms)[key] < ticks[0]

    def reaches_back(tick_ms: int) -> bool:
        return _by_time_after_ms(reader, link, tick_ms, _through_builds(reader, tick_ms)[key]) < ticks[1]

    if (above := _source_windows(reader, key)) is not None:
        found = reader.own.overlapping(above.at(ticks[0])[0], above.at(ticks[1])[1], until_ms)
    else:
        found = timeline.bounds(-1, last_where(timeline, reaches_back, until_ms))
    if found is None or not is_too_early(found[0]):
        return found
    return timeline.bounds(last_where(timeline, is_too_early, found[1]), found[1])
