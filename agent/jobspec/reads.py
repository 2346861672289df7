"""Which upstream ticks a tick reads, and the inverse. The rules have their numbers from docs/design/reads.md.

A *build* is a job that replaces all its data in each run, such as `dbt build`. In `load -> build -> report`, the report
reads the load *through* the build, and the load is its *source*.

Times are milliseconds since the epoch. All functions raise ValueError if a window cannot be computed.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property, lru_cache
from graphlib import TopologicalSorter
from itertools import chain, islice
from typing import Final, NamedTuple

from agent.jobspec.awaited import affected_ticks, awaited_after_ms, awaited_ticks
from agent.jobspec.coverage.late_ticks import late_ticks, new_periods, reloading_ticks
from agent.jobspec.coverage.rolling import sample_ticks
from agent.jobspec.data_windows import Bounds, DataWindows, last_where
from agent.jobspec.jobspec import TriggerRule, WhenDisabled
from agent.jobspec.python_calls import jobs_read_by_tick
from agent.jobspec.timeline import END_MS, Timeline
from agent.util.text import listed
from agent.util.time_sets import Periods, overlaps
from agent.util.timestamps import timestamp

JobKey = tuple[str, str]
STRICT: Final = frozenset({TriggerRule.ALL_SUCCESS, TriggerRule.NONE_FAILED, TriggerRule.NONE_FAILED_MIN_ONE_SUCCESS})
_BEFORE_ALL_MS: Final = -1  # earlier than any tick
_LATE_MAX: Final = 10_000  # upstream ticks that complete the window of one tick (P12)


class Link(NamedTuple):
    """A dependency on an upstream job.

    Attributes:
        timeline: the ticks of the upstream job. It is empty if the job has no schedule.
        windows: the periods of data of these ticks, or None if they are unknown.
        strict: whether a failed upstream tick prevents the run of the dependent job.
        idle: the spans (after, through) of the upstream ticks that no schedule gives a run, and that have no data.
        disabled: what the dependency says about the ticks that a disabled schedule leaves out, if anything.
        reloads: its windows overlap, and each tick can change the data of its whole window for the dependent job.
    """

    timeline: Timeline
    windows: DataWindows | None = None
    strict: bool = True
    idle: Periods = ()
    disabled: WhenDisabled | None = None
    reloads: bool = False

    @property
    def has_periods(self) -> bool:
        """Whether each upstream tick has the data of its own window."""
        return self.windows is not None and self.windows.has_length and not self.windows.latest

    @property
    def when_disabled(self) -> WhenDisabled:
        """Whether a run waits for the ticks of a disabled schedule. By default it does if each has its own data."""
        needs_each_tick = self.windows is not None and not self.windows.latest
        return self.disabled or (WhenDisabled.WAIT if needs_each_tick else WhenDisabled.MET)

    @property
    def unlimited(self) -> Link:
        """The link to a member as if its key had no dates. Ticks are chosen from it, so that all keys agree."""
        if not self.timeline.limits:
            return self
        timeline = self.timeline.unlimited
        return self._replace(timeline=timeline, windows=self.windows and replace(self.windows, timeline=timeline))


@dataclass(frozen=True)
class Reader:
    """A job together with the upstream jobs that it reads.

    Attributes:
        own: the ticks and windows of the job itself.
        links: its direct dependencies.
        builds: the builds among its dependencies, and the builds that these depend on.
        all_rules: False applies only rule 1, like the releases that knew no builds.
    """

    own: DataWindows
    links: Mapping[JobKey, Link]
    builds: Mapping[JobKey, Reader] = field(default_factory=dict)
    all_rules: bool = True

    @property
    def reads_all_earlier(self) -> bool:
        """Whether each run reads the whole history of its upstream jobs, as with `needs_ticks: latest` (rule 3)."""
        return self.own.latest and self.all_rules

    @property
    def reads_late(self) -> bool:
        """Whether a tick also reads the later ticks that complete its window (rule 2)."""
        return self.own.has_length and self.all_rules

    @property
    def awaits_open_window(self) -> bool:
        """Whether a run waits for the rest of a window that ends after its own time, such as "today"."""
        return bool(self.own.bundle.job.behavior.wait_for_window)

    @cached_property
    def builds_nearest_first(self) -> list[tuple[JobKey, Reader]]:
        """The builds, nearest first. For the report in `staging -> marts -> report`, that is marts and then staging."""
        builds_above = {}
        for key, build in self.builds.items():
            builds_above[key] = [upstream for upstream in build.links if upstream in self.builds]
        downwards = list(TopologicalSorter(builds_above).static_order())
        return [(key, self.builds[key]) for key in reversed(downwards)]

    @cached_property
    def behind_builds(self) -> dict[JobKey, Link]:
        """The scheduled jobs that this job reads through a build, such as the load in `load -> build -> report`."""
        found = {}
        for _build_key, build in self.builds_nearest_first:
            for key, link in build.links.items():
                has_schedule = bool(link.timeline.parts)
                if has_schedule:
                    found[key] = link
        return found

    @cached_property
    def blocking_upstreams(self) -> dict[JobKey, JobKey]:
        """The upstream jobs whose failure blocks this job, each with the direct dependency that leads to it.

        For the report in `load -> build -> report`, that is `{load: build, build: build}`. The load is absent if one
        of the two dependencies accepts failures.
        """
        found = {key: key for key, link in self.links.items() if link.strict}
        for build_key, build in self.builds_nearest_first:
            if build_key not in found:
                continue
            strict_upstreams = [key for key, link in build.links.items() if link.strict]
            through_build = dict.fromkeys(strict_upstreams, found[build_key])
            found = through_build | found  # a path that was found earlier stays
        return found

    @cached_property
    def repeated_reloads(self) -> frozenset[JobKey]:
        """The upstream jobs whose reloads this job repeats by itself, because it has the same rolling window."""
        links = self.behind_builds | dict(self.links)
        return frozenset(key for key, link in links.items() if link.reloads and has_same_windows(self, key))

    @property
    def value_inputs(self) -> list[JobKey]:
        """The dependencies whose returned values this job takes as its `inputs`."""
        inputs = self.own.bundle.job.inputs or ()
        return [(project, name) for project, name in self.links if name in inputs]

    def reads_job(self, key: JobKey) -> bool:
        """Return whether this job reads another one, directly or through builds."""
        return key in self.links or key in self.behind_builds


class Read(NamedTuple):
    """What one tick reads of one upstream job. All ticks are sorted, oldest first.

    Attributes:
        ticks: the upstream ticks that it reads.
        awaited: those of `ticks` that a scheduled run waits for.
        of_window: those of `ticks` with data of the reader's window, or all of them if none has such data. A run
            gets their returned values.
        until_ms: the tick reads no upstream tick that is later than this.
        direct: False if it reads the job through builds.
        late: the ticks after `until_ms` that complete or reload its window. They need not be due yet.
    """

    job: JobKey
    ticks: tuple[int, ...]
    awaited: tuple[int, ...]
    of_window: tuple[int, ...]
    until_ms: int
    direct: bool = True
    late: tuple[int, ...] = ()

    @property
    def with_late(self) -> tuple[int, ...]:
        """All ticks whose change makes the reader's tick stale."""
        return self.ticks + self.late


def takes_whole(reader: DataWindows, below: DataWindows, name: str) -> bool:
    """Return whether a reader treats a job without a window as a build, whose newest run has all data.

    A reader with a window does so, unless that job's values are requested tick by tick, as `prime.Ticks`.

    Args:
        reader: the job for which this is decided.
        below: the job that depends directly on that job. That is the reader, or a build between the two.
        name: the name of that job.
    """
    return reader.has_length and name not in jobs_read_by_tick(below.bundle.job)


def doubt_of_build(build: Reader) -> str:
    """Return a warning if a job counts as a build but probably has only one day's data, or else "".

    An example is `clean(orders)` without a window, where `orders` returns the rows of one day.
    """
    job = build.own.bundle.job
    if job.behavior.needs_ticks:  # the user has decided what the job is
        return ""
    partial_inputs = []
    for project, name in build.value_inputs:  # the dependencies whose returned values it takes
        windows = build.links[project, name].windows
        if windows is not None and not windows.latest:  # that job needs all its ticks, so each has a part of the data
            partial_inputs.append(name)
    if not partial_inputs:
        return ""
    return (
        f"{job.name} has no window, so it reads only the latest ticks of {listed(partial_inputs)}; "
        "add a `window`, or set `behavior.needs_ticks: latest` if each run replaces all data"
    )


def reads(reader: Reader, tick_ms: int, at_most: int, jobs: Container[JobKey] | None = None) -> list[Read]:
    """Return what a tick reads of each upstream job. A job appears twice if it is read directly and through builds.

    Args:
        reader: the job of the tick.
        tick_ms: the tick.
        at_most: the limit of ticks for one upstream job. Beyond it, the result has only some of them.
        jobs: the upstream jobs of interest, or None for all.
    """
    wanted = [key for key in reader.links if jobs is None or key in jobs]
    found = [_direct_read_within_limit(reader, key, tick_ms, at_most) for key in wanted]
    found = [_with_late(reader, tick_ms, read) for read in found]
    found.extend(sources(reader, tick_ms, at_most, jobs))
    return found


def direct_read(reader: Reader, key: JobKey, tick_ms: int, at_most: int) -> Read:
    """Return what a tick reads of the direct dependency `key` (rules 1 and 2).

    Ticks are chosen in two ways. Take a report on 6 March at 04:00 with the data of 5 March, below an hourly load:

    - By time, it reads the 24 loads up to 6 March at 04:00.
    - By window, it reads the 24 loads with data of 5 March.

    Raises ValueError if the run would have to wait for more than `at_most` ticks.
    """
    link = reader.links[key]
    until_ms = _until_ms(reader, link, tick_ms)
    by_window = _ticks_by_window(reader.own, link.windows, tick_ms, until_ms, at_most)
    of_window = _closest(reader.own, link.windows, tick_ms, by_window)
    # As a report at 02:00 awaits the load of its day at 03:00.
    awaits_later_tick = until_ms != reader.own.timeline.due_ms(tick_ms)
    by_time = () if awaits_later_tick else _ticks_by_time(reader, link, tick_ms, of_window, at_most)
    ticks = tuple(sorted({*by_time, *by_window}))

    if len(ticks) <= at_most:
        return Read(key, ticks, awaited=ticks, of_window=of_window or ticks, until_ms=until_ms)
    if awaits_later_tick or key in reader.value_inputs:
        raise ValueError(f"the window of {timestamp(tick_ms)} has the data of more than {at_most} of its ticks")
    # There are too many ticks, so wait only for the latest ones.
    return Read(key, by_time, awaited=by_time, of_window=by_time, until_ms=until_ms)


def sources(reader: Reader, tick_ms: int, at_most: int, jobs: Container[JobKey] | None = None) -> Iterator[Read]:
    """Yield what a tick reads through builds (rule 4). The arguments are those of `reads`.

    In `load -> build -> report`, the report with the data of 5 March reads the load with the data of 5 March.
    """
    for key, until_ms in _horizons_behind_builds(reader, tick_ms).items():
        is_wanted = jobs is None or key in jobs
        if not is_wanted or key not in reader.behind_builds:  # that has only the jobs with a schedule
            continue
        link = reader.behind_builds[key]
        windows = _source_windows(reader, key)
        if windows is None:  # the windows cannot be compared, so the times of the ticks decide
            after_ms = _by_time_after_ms(reader, link, tick_ms, until_ms)
            ticks = link.timeline.listed(after_ms, until_ms, at_most + 1)
        else:
            ticks = _ticks_by_window(reader.own, windows, tick_ms, until_ms, at_most)
        awaited = ticks if _awaits_source(reader, key) else ()
        yield _with_late(reader, tick_ms, Read(key, ticks, awaited, of_window=ticks, until_ms=until_ms, direct=False))


def horizon(reader: Reader, key: JobKey, tick_ms: int) -> int:
    """Return `horizons` for one upstream job, without visiting a fan-in's other members."""
    if key in reader.links and not reader.builds:
        return _until_ms(reader, reader.links[key], tick_ms)
    return horizons(reader, tick_ms)[key]


def horizons(reader: Reader, tick_ms: int) -> dict[JobKey, int]:
    """Return for each upstream job the time up to which a tick reads its ticks, directly or through builds."""
    found = _horizons_behind_builds(reader, tick_ms)
    for key, link in reader.links.items():
        direct_ms = _until_ms(reader, link, tick_ms)
        indirect_ms = found.get(key, _BEFORE_ALL_MS)
        found[key] = max(direct_ms, indirect_ms)
    return found


def has_same_windows(reader: Reader, key: JobKey) -> bool:
    """Return whether each tick of an upstream job is read by a tick with the very same window, as with `after`."""
    own = reader.own
    upstream = (reader.links.get(key) or reader.behind_builds[key]).windows
    own_ticks = sample_ticks(own)
    if upstream is None or not own_ticks:
        return False
    timeline = own.timeline.unlimited.regular

    def has_twin(upstream_ms: int) -> bool:
        nearest = filter(None, (timeline.latest_ms(upstream_ms), timeline.next_ms(upstream_ms)))
        twins = (tick_ms for tick_ms in nearest if own.at(tick_ms) == upstream.at(upstream_ms))
        return any(horizon(reader, key, tick_ms) >= upstream_ms for tick_ms in twins)

    return all(map(has_twin, sample_ticks(upstream, own_ticks[0] - 1)))


def readers(reader: Reader, key: JobKey, after_ms: int, through_ms: int, until_ms: int) -> list[Bounds]:
    """Return the ticks of a job that read some ticks of an upstream job. This is the inverse of `reads`.

    Args:
        reader: the downstream job.
        key: the upstream job.
        after_ms, through_ms: the upstream ticks are those after the first time, and up to the second.
        until_ms: later downstream ticks are left out.

    Returns:
        Pairs of a first and a last downstream tick. A tick between the two may read none of the upstream ticks.
    """
    found: list[Bounds] = []
    if key in reader.links:  # a direct dependency
        link = reader.links[key]
        found += _readers_by_time(reader, link, after_ms, through_ms, until_ms)
        found += _readers_by_window(reader, link, after_ms, through_ms, until_ms)
    if key in reader.behind_builds:  # read through a build; both can hold
        source_ticks = reader.behind_builds[key].timeline.bounds(after_ms, through_ms)
        if source_ticks is not None:
            found += _readers_of_source(reader, key, source_ticks, until_ms)
    found += early_readers(reader, key, after_ms, through_ms, until_ms)
    return list(dict.fromkeys(found))


def early_readers(reader: Reader, key: JobKey, after_ms: int, through_ms: int, until_ms: int) -> list[Bounds]:
    """Return the ticks of a job that have some upstream ticks among their `late` ones. The arguments are as above.

    The weekly load of Monday 9 March has the data of 2 to 8 March, and the daily reports of 3 to 8 March ran before it.
    """
    own = reader.own
    link = reader.links.get(key) or reader.behind_builds.get(key)
    upstream = _late_windows(reader, key)
    if link is None or upstream is None:
        return []
    changed = link.timeline.bounds(after_ms, through_ms)
    if changed is None:
        return []
    first_ms, last_ms = changed
    # Through a build, even a tick that is due after them can be too early, if that build is not.
    latest_ms = until_ms if key in reader.behind_builds else min(until_ms, first_ms - 1)
    sees_reloads = _sees_reloads(reader, key, link)
    periods = upstream.periods_of(changed) if sees_reloads else new_periods(upstream, link.idle, changed)

    def is_early(tick_ms: int) -> bool:
        if sees_reloads:  # every tick with its data counts, and there can be thousands
            return _has_ended(own, tick_ms)
        late = (late_ms for read in reads(reader, tick_ms, _LATE_MAX, {key}) for late_ms in read.late)
        return any(first_ms <= late_ms <= last_ms for late_ms in late)

    found = []
    for span in _ticks_with_data_of(own, periods, latest_ms):
        for tick_ms in own.timeline.within(span[0] - 1, span[1]):
            if key not in reader.links and _horizons_behind_builds(reader, tick_ms)[key] >= first_ms:
                break  # this tick and the later ones are among the other `readers`
            if is_early(tick_ms):
                found.append((tick_ms, tick_ms))
    return own.timeline.joined(found)


# -- rules 1 and 2: direct dependencies --------------------------------------------------------------------------------


def _direct_read_within_limit(reader: Reader, key: JobKey, tick_ms: int, at_most: int) -> Read:
    """Return what a tick reads of a direct dependency, with fewer ticks instead of an error if there are too many.

    It first leaves out the ticks of the window. If there are still too many, only the reader's own time counts.
    """
    try:
        return direct_read(reader, key, tick_ms, at_most)
    except ValueError:
        pass
    try:
        ticks = _ticks_by_time(reader, reader.links[key], tick_ms, (), at_most)
    except ValueError:
        ticks = (tick_ms,)
    return Read(key, ticks, awaited=ticks, of_window=ticks, until_ms=tick_ms)


def _comparable(own: DataWindows, upstream: DataWindows | None) -> DataWindows | None:
    """Return the windows of an upstream job if they can overlap the reader's, because both cover time. Else None."""
    if upstream is None:
        return None
    return upstream if own.has_length and upstream.has_length else None


def _ticks_by_window(
    own: DataWindows, upstream: DataWindows | None, tick_ms: int, until_ms: int, at_most: int
) -> tuple[int, ...]:
    """Return the upstream ticks up to `until_ms` whose windows overlap the window of the reader's tick.

    The result has up to `at_most + 1` ticks, so that the caller can see that the limit is exceeded.
    """
    upstream = _comparable(own, upstream)
    if upstream is None:  # a window is unknown, or has no length
        return ()
    start_ms, end_ms = own.at(tick_ms)
    spans = upstream.spans_overlapping(start_ms, end_ms, until_ms)
    ticks = (upstream.timeline.listed(first_ms - 1, last_ms, at_most + 1) for first_ms, last_ms in spans)
    return tuple(islice(chain.from_iterable(ticks), at_most + 1))


def _closest(
    own: DataWindows, upstream: DataWindows | None, tick_ms: int, by_window: tuple[int, ...]
) -> tuple[int, ...]:
    """Return the upstream ticks whose values a tick gets, of those with data of its window.

    After a change of the time zone, a day overlaps the former day before it. If the upstream tick of the same time
    has the very same window, the ticks of other eras and the added ones would only double its rows.
    """
    if upstream is None or not (upstream.timeline.added or upstream.bundle.former_windows):
        return by_window
    has_twin = tick_ms in by_window and upstream.at(tick_ms) == own.at(tick_ms)
    if not has_twin:
        return by_window
    if upstream.timeline.added_at(tick_ms):
        return (tick_ms,)
    era = next(era for era in upstream.eras if tick_ms <= era.through_ms)
    in_era = (at_ms for at_ms in by_window if era.after_ms < at_ms <= era.through_ms)
    return tuple(at_ms for at_ms in in_era if not upstream.timeline.added_at(at_ms))


def _ticks_by_time(
    reader: Reader, link: Link, tick_ms: int, of_window: tuple[int, ...], at_most: int
) -> tuple[int, ...]:
    """Return the upstream ticks that a tick awaits because of their times. Raises ValueError as `direct_read`.

    The time of an added tick says little about its data. If one of two ticks is added, their windows decide.
    """
    own = reader.own
    added = own.timeline.added_at(tick_ms)
    if added is None:
        regular = _awaited(own, link.timeline.unlimited.regular, tick_ms, at_most)
        regular = _within_key_dates(own, link, tick_ms, regular)
        if not link.timeline.added:
            return regular
        return tuple(sorted({*regular, *filter(link.timeline.added_at, of_window)}))
    if link.timeline.added_at(tick_ms):  # one backfill has added both
        return (tick_ms,)
    if _comparable(own, link.windows):
        return of_window
    return awaited_ticks(own.bundle, link.timeline.regular, added.usual_ms, at_most)


@lru_cache(maxsize=32)
def _awaited(own: DataWindows, upstream: Timeline, tick_ms: int, at_most: int) -> tuple[int, ...]:
    """Cache `awaited_ticks`, which is the same for all members of a family."""
    return awaited_ticks(own.bundle, upstream, tick_ms, at_most)


@lru_cache(maxsize=256)
def _affected(own: DataWindows, upstream: Timeline, after_ms: int, through_ms: int, until_ms: int) -> Bounds | None:
    """Cache `affected_ticks`, which is the same for all members of a family."""
    return affected_ticks(own.bundle, upstream, after_ms, through_ms, until_ms)


def _within_key_dates(own: DataWindows, link: Link, tick_ms: int, ticks: tuple[int, ...]) -> tuple[int, ...]:
    """Return those of some upstream ticks that a member has, if its key's dates overlap the reader's window.

    A member without a window runs once more after its key's last load, and reads that load however old it is.
    """
    limits = link.timeline.limits
    if limits is None:
        return ticks
    if own.bundle.job.partition and not own.has_length:
        return awaited_ticks(own.bundle, link.timeline.regular, tick_ms, len(ticks))
    period = _key_period(own, link)
    if period is not None and not overlaps(period, *own.at(tick_ms)):
        return ()
    return tuple(at_ms for at_ms in ticks if limits[0] < at_ms <= limits[1])


def _key_period(own: DataWindows, link: Link) -> Periods | None:
    """Return the time of a member's data, or None if its key has no dates or the windows cannot be compared."""
    upstream = _comparable(own, link.windows)
    limits = link.timeline.limits
    if limits is None or upstream is None or upstream.latest or own.latest:
        return None
    first_ms = link.timeline.next_ms(_BEFORE_ALL_MS)
    if first_ms is None:
        return ()
    last_ms = link.timeline.latest_ms(END_MS) if limits[1] < END_MS else None
    return ((upstream.at(first_ms)[0], END_MS if last_ms is None else upstream.at(last_ms)[1]),)


def _until_ms(reader: Reader, link: Link, tick_ms: int) -> int:
    """Return the time up to which a tick reads the ticks of a direct dependency.

    That is usually its own time. But a report on 6 March at 02:00 waits for the load of its day at 03:00, and the
    result is then 03:00. That load must be due before the report's next tick (rule 2).
    """
    own = reader.own
    due_ms = own.timeline.due_ms(tick_ms)
    link = link.unlimited
    upstream = _comparable(own, link.windows)
    if upstream is None or not reader.reads_late:
        return due_ms

    start_ms, end_ms = own.at(tick_ms)
    if end_ms > due_ms and not reader.awaits_open_window:  # as with "today": its author expects only a part of the data
        return due_ms
    last_due_ms = link.timeline.regular.latest_ms(due_ms)
    if last_due_ms is not None:
        _loaded_from_ms, loaded_until_ms = upstream.at(last_due_ms)
        if loaded_until_ms >= end_ms:  # the upstream ticks that are due cover the whole window
            return due_ms

    length_ms = end_ms - start_ms
    next_tick_ms = own.timeline.regular.next_ms(due_ms) or due_ms + length_ms  # the last tick of a schedule has no next
    deadline_ms = min(next_tick_ms, END_MS) - 1
    with_end_of_window = upstream.overlapping(end_ms - 1, end_ms, deadline_ms)
    if with_end_of_window is None:  # no upstream tick completes the window in time
        return due_ms
    completing_tick_ms, _last_ms = with_end_of_window
    return max(due_ms, completing_tick_ms)


def _late_windows(reader: Reader, key: JobKey) -> DataWindows | None:
    """Return the windows of an upstream job if its later ticks can complete the window of a reader's tick."""
    link = reader.links.get(key) or reader.behind_builds.get(key)
    if link is None or not reader.reads_late:
        return None
    upstream = _comparable(reader.own, link.windows)
    if upstream is None or upstream.latest or reader.own.latest:  # a job that replaces all its data has no periods
        return None
    return upstream


def _with_late(reader: Reader, tick_ms: int, read: Read) -> Read:
    """Return a read with the later upstream ticks that complete or reload the window of the reader's tick (rule 2)."""
    upstream = _late_windows(reader, read.job)
    if upstream is None or not _has_ended(reader.own, tick_ms):
        return read
    window = reader.own.at(tick_ms)
    link = reader.links[read.job] if read.direct else reader.behind_builds[read.job]
    if _sees_reloads(reader, read.job, link):
        return read._replace(late=reloading_ticks(upstream, window, read.until_ms, _LATE_MAX))
    return read._replace(late=late_ticks(upstream, link.idle, window, read.until_ms, _LATE_MAX))


def _has_ended(own: DataWindows, tick_ms: int) -> bool:
    """Return whether a tick's window is over when it is due. With "today", its author expects only part of the data."""
    return own.at(tick_ms)[1] <= own.timeline.due_ms(tick_ms)


def _sees_reloads(reader: Reader, key: JobKey, link: Link) -> bool:
    """Return whether the reader's past ticks become stale when the rolling window of a job covers their days again."""
    return link.reloads and key not in reader.repeated_reloads


def _readers_by_time(reader: Reader, link: Link, after_ms: int, through_ms: int, until_ms: int) -> list[Bounds]:
    """Return the ticks up to `until_ms` that await a span of upstream ticks because of their times."""
    timeline = reader.own.timeline
    reads_last_load = reader.own.bundle.job.partition and not reader.own.has_length  # see `_within_key_dates`
    upstream = link.timeline if reads_last_load else link.timeline.unlimited
    bounds = _affected(
        reader.own, upstream.regular, after_ms, through_ms, timeline.latest_ms(until_ms) or _BEFORE_ALL_MS
    )
    if bounds is not None and (period := _key_period(reader.own, link)) is not None:
        dated = _ticks_with_data_of(reader.own, period, bounds[1])
        bounds = timeline.bounds(max(bounds[0], dated[0][0]) - 1, dated[-1][1]) if dated else None
    if bounds is not None:
        first_ms, last_ms = bounds
        last_awaits_later_tick = _until_ms(reader, link, last_ms) > last_ms
        if last_awaits_later_tick:  # such a tick reads only by its window (rule 2), so leave it out
            bounds = timeline.regular.bounds(first_ms - 1, last_ms - 1)
    added = _added_readers_by_time(reader, link, after_ms, through_ms, until_ms)
    return timeline.spans([bounds] if bounds else [], added)


def _added_readers_by_time(reader: Reader, link: Link, after_ms: int, through_ms: int, until_ms: int) -> Iterator[int]:
    """Yield the added ticks up to `until_ms` that await a span of upstream ticks, if no windows can be compared."""
    own = reader.own
    if _comparable(own, link.windows):
        return
    for tick in own.timeline.added_within(_BEFORE_ALL_MS, until_ms):
        if link.timeline.added_at(tick.tick_ms):
            reads_span = after_ms < tick.tick_ms <= through_ms
        else:
            by_time = _ticks_by_time(reader, link, tick.tick_ms, (), _LATE_MAX) if tick.usual_ms > after_ms else ()
            reads_span = any(after_ms < at_ms <= through_ms for at_ms in by_time)
        if reads_span:
            yield tick.tick_ms


def _readers_by_window(reader: Reader, link: Link, after_ms: int, through_ms: int, until_ms: int) -> list[Bounds]:
    """Return the ticks up to `until_ms` that read a span of upstream ticks because of their windows.

    A tick that was due before the whole span cannot have read it, unless it has waited for it (rule 2).
    """
    own = reader.own
    upstream = _comparable(own, link.windows)
    if upstream is None:  # a window is unknown, or has no length
        return []
    upstream_ticks = link.timeline.bounds(after_ms, through_ms)
    if upstream_ticks is None:
        return []

    earliest_ms, _latest_ms = upstream_ticks
    found = []
    periods = upstream.periods_of(upstream_ticks)
    for tick in own.timeline.added_within(_BEFORE_ALL_MS, min(earliest_ms - 1, until_ms)):
        has_same_data = overlaps(periods, tick.start_ms, tick.end_ms)
        if has_same_data and _until_ms(reader, link, tick.tick_ms) >= earliest_ms:
            found.append((tick.tick_ms, tick.tick_ms))
    tick_before_ms = own.timeline.regular.latest_ms(earliest_ms - 1)
    if tick_before_ms and _until_ms(reader, link, tick_before_ms) >= earliest_ms:
        earliest_ms = tick_before_ms  # it was due before the span, but has waited for it

    for first_ms, last_ms in _ticks_with_data_of(own, periods, until_ms):
        if bounds := own.timeline.bounds(max(first_ms, earliest_ms) - 1, last_ms):
            found.append(bounds)
    return found


def _ticks_with_data_of(own: DataWindows, periods: Periods, until_ms: int) -> list[Bounds]:
    """Return the reader's ticks up to `until_ms` whose windows overlap some periods."""
    spans = (own.spans_overlapping(*period, until_ms) for period in periods)
    return own.timeline.joined(chain.from_iterable(spans))


# -- rule 4: sources behind builds -------------------------------------------------------------------------------------


def _horizons_behind_builds(reader: Reader, tick_ms: int) -> dict[JobKey, int]:
    """Return for each job behind a build the time up to which a tick reads its ticks.

    A report on 6 March at 04:00 awaits the build at 03:00. That build has read the loads up to 03:00, so the result
    for the load is 03:00. If several paths lead to a job, the latest time counts.
    """
    found: dict[JobKey, int] = {}
    for build_key, build in reader.builds_nearest_first:  # so the builds below this one are in `found`
        horizon_ms = found.get(build_key, _BEFORE_ALL_MS)
        if build_key in reader.links:
            direct_ms = _until_ms(reader, reader.links[build_key], tick_ms)
            horizon_ms = max(horizon_ms, direct_ms)

        build_tick_ms = build.own.timeline.latest_ms(horizon_ms)
        for key, link in build.links.items():
            # Before the first tick of the build, the time of its reader stands in.
            until_ms = horizon_ms if build_tick_ms is None else _until_ms(build, link, build_tick_ms)
            found[key] = max(found.get(key, _BEFORE_ALL_MS), until_ms)
    return found


def _awaits_source(reader: Reader, key: JobKey) -> bool:
    """Return whether a scheduled run also waits for a job behind its build, as a daily report does for its load.

    Both jobs must need each of their ticks, and no dependency between them may accept failures.
    """
    source = reader.behind_builds[key].windows
    if source is None:  # the windows of that job are unknown
        return False
    if source.latest or reader.own.latest:  # one of the two needs only its latest tick
        return False
    return key in reader.blocking_upstreams


def _source_windows(reader: Reader, key: JobKey) -> DataWindows | None:
    """Return the windows by which a reader chooses the ticks of a job behind a build, or None if it chooses by time.

    Windows mean nothing if one of the two jobs replaces all its data in each run.
    """
    if key in reader.builds or reader.own.latest:
        return None
    return _comparable(reader.own, reader.behind_builds[key].windows)


def _by_time_after_ms(reader: Reader, link: Link, tick_ms: int, until_ms: int) -> int:
    """Return the time after which a tick reads the ticks of a source, if it chooses them by time.

    That is one length of the reader's window before the source's last tick up to `until_ms`. With a window of one day
    and a last tick on 6 March at 02:00, the result is 5 March at 02:00.
    """
    last_ms = link.timeline.unlimited.latest_ms(until_ms)
    if last_ms is None:
        return _BEFORE_ALL_MS
    return awaited_after_ms(reader.own.bundle, tick_ms, last_ms)


def _readers_of_source(reader: Reader, key: JobKey, source_ticks: Bounds, until_ms: int) -> list[Bounds]:
    """Return the reader's ticks up to `until_ms` that read some ticks of the job `key` through builds.

    In `load -> build -> report`, the load with the data of 5 March is read by the report with the data of 5 March. But
    if the build that this report awaits was due before that load, the report has not read it.
    """
    timeline = reader.own.timeline
    first_source_ms, last_source_ms = source_ticks

    def is_too_early(tick_ms: int) -> bool:
        """Return whether the build that a tick awaits was due before all the source ticks."""
        horizon_ms = _horizons_behind_builds(reader, tick_ms)[key]
        return horizon_ms < first_source_ms

    def reaches_back(tick_ms: int) -> bool:
        """Return whether the period that a tick reads by time begins before the last source tick."""
        horizon_ms = _horizons_behind_builds(reader, tick_ms)[key]
        after_ms = _by_time_after_ms(reader, reader.behind_builds[key], tick_ms, horizon_ms)
        return after_ms < last_source_ms

    source = _source_windows(reader, key)
    if source is None:  # the reader chooses these ticks by time, not by window
        last_reaching_ms = last_where(timeline, reaches_back, until_ms)
        reaching = timeline.bounds(_BEFORE_ALL_MS, last_reaching_ms)
        candidates = [reaching] if reaching else []
    else:
        candidates = _ticks_with_data_of(reader.own, source.periods_of(source_ticks), until_ms)

    found = []
    for first_ms, last_ms in candidates:
        after_ms = last_where(timeline, is_too_early, last_ms) if is_too_early(first_ms) else first_ms - 1
        if bounds := timeline.bounds(after_ms, last_ms):
            found.append(bounds)
    return found
