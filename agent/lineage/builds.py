"""Whether the inputs of a tick have changed since it read them, also through builds (rule 5 of docs/design/reads.md).

Events are ordered by their index in the Raft log. In `load -> build -> report`, the report has the load's data as of
the index at which the build began, however late the report itself has run.
"""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence

from agent.jobspec.python_calls import jobs_read_by_tick
from agent.jobspec.reads import Read, Reader, doubt_of_build, horizons, reads, sources
from agent.jobspec.revisions import kept_through_ms
from agent.jobspec.timeline import Timeline
from agent.lineage import corrections, partitions
from agent.lineage.changes import has_changed_up_to
from agent.lineage.job_keys import record_of
from agent.lineage.ledger_rows import Correction
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import BUILDS_MAX, FOR_EVER, Ranges, TickRecord, TickState
from agent.runtable.runs.gates import TICKS_MAX
from agent.runtable.table import Table
from agent.runtable.ticks.revisions import outdated_after
from agent.runtable.ticks.tick_data import Reading, changed_at
from agent.runtable.ticks.tick_record import state_of
from agent.runtable.ticks.tick_runs import ENDED_AS


def newest_tick(
    table: Table, key: JobKey, timeline: Timeline, states: Container[TickState] = (TickState.SUCCESS,)
) -> int | None:
    """Return the newest tick of a job that is in one of these states, or None."""
    for span in record_of(table, key).states.back_from(FOR_EVER):
        if span.state not in states:
            continue
        bounds = timeline.bounds(span.after_ms, span.through_ms)
        if bounds is not None:
            _first_ms, last_ms = bounds
            return last_ms
    return None


def changed_inputs(table: Table, reader: Reader, tick_ms: int, index: int, end_index: int = FOR_EVER) -> list[JobKey]:
    """Return the upstream jobs whose data has changed since a tick read it, in a run that began at this log index.

    These are direct dependencies with a changed tick, dbt jobs that have corrected a model, and jobs that have changed
    since a build in between began. `table.changed` has the log index of each job's last change.

    Args:
        end_index: the log index at which that run ended. An unchanged run that began later is no change for it.
    """
    found = []
    candidates = {key for key in reader.links if table.changed.get(key, 0) > index}
    if candidates:  # some tick of these jobs has changed, but perhaps none that this tick reads
        direct_reads = [read for read in reads(reader, tick_ms, TICKS_MAX, candidates) if read.direct]
        readings = [Reading(index, end_index)]
        found = [read.job for read in direct_reads if _has_changed(table, reader, read, index, readings, Ranges())]

    found += _corrected_since(table, reader, tick_ms, reader, index)

    starts = _starts_of_builds(table, reader, dict.fromkeys(reader.links, index))
    return found + _changed_since_builds(table, reader, tick_ms, starts)


def read_indexes(table: Table, reader: Reader, index: int) -> dict[JobKey, int]:
    """Return for each job above a reader the log index of the data that a run gets which begins at `index`.

    For a direct dependency, that is `index` itself. For a job behind a build, it is the start of that build's last
    success.
    """
    read_at = dict.fromkeys(reader.links, index)
    _starts_of_builds(table, reader, read_at)  # adds the jobs behind the builds to `read_at`
    return read_at


def readings_of_builds(
    table: Table, reader: Reader, source: JobKey, starts: Mapping[JobKey, int] | None = None
) -> list[Reading]:
    """Return when the successes of the builds between a source and a reader have read that source.

    Args:
        starts: for each build that counts, the log index at which its oldest success of interest began.
    """
    if starts is None:
        starts = dict.fromkeys(reader.builds, 0)
    found = []
    for key, start_index in starts.items():
        if source not in reader.builds[key].links:
            continue
        successes = record_of(table, key).builds
        found += [Reading(began, max(began, ended)) for began, ended in successes if began >= start_index]
        may_have_dropped = len(successes) == BUILDS_MAX and start_index < successes[0][0]
        if may_have_dropped:
            found.append(Reading(start_index, successes[0][0]))
    return found


def lacks_build(
    table: Table, reader: Reader, tick_ms: int, rebuilt: Container[JobKey] = (), written: Container[JobKey] = ()
) -> bool:
    """Return whether a new run of a tick would be stale at once, because a build that it needs is outdated.

    If the load of 5 March has run again since the last build, the report of 5 March lacks a build.

    Args:
        rebuilt: the builds that a plan runs before this tick.
        written: the jobs in which the plan first runs a tick that this tick reads.
    """
    if not reader.builds:
        return False
    read_in_future = dict.fromkeys(reader.links, FOR_EVER)
    starts = _starts_of_builds(table, reader, read_in_future, rebuilt)
    # Only the jobs whose failure would block the reader count.
    needed_starts = {key: index for key, index in starts.items() if key in reader.blocking_upstreams}
    changed = _changed_since_builds(table, reader, tick_ms, needed_starts, written)
    return any(key in reader.blocking_upstreams for key in changed)


def value_ticks_of_build(table: Table, reader: Reader, tick_ms: int, key: JobKey, awaited: Sequence[int]) -> list[int]:
    """Return the ticks of the build `key` whose returned values a tick of the reader gets.

    These are the `awaited` ticks, but the build's newest success replaces those without a usable value. If the build
    failed on 5 March and succeeded on 6 March, a repaired report of 5 March gets the value of 6 March.
    """
    link = reader.links[key]
    newest_ms = newest_tick(table, key, link.timeline)
    if newest_ms is None:  # the build has never succeeded
        return list(awaited)
    if not awaited:  # no tick of the build falls into the reader's period
        is_absent_key = link.timeline.limits and not reader.own.bundle.job.partition
        return [] if is_absent_key else [newest_ms]
    _project, name = key
    # A reader that accepts failures, or takes the values tick by tick, must see a failed tick as it is.
    sees_failures = not link.strict or name in jobs_read_by_tick(reader.own.bundle.job)

    def is_replaced(build_tick_ms: int) -> bool:
        """Return whether the reader gets the build's newest success instead of this awaited tick."""
        state = state_of(table, *key, build_tick_ms)
        if state is TickState.SUCCESS:
            is_last = build_tick_ms == awaited[-1]  # only the last success must be newer than the reader's sources
            return is_last and _is_value_outdated(table, reader, tick_ms, key, build_tick_ms)
        if state not in ENDED_AS:  # it has no finished run
            return True
        return build_tick_ms <= newest_ms and not sees_failures  # its run has ended without success

    return sorted({newest_ms if is_replaced(at_ms) else at_ms for at_ms in awaited})


def check_stands_in(reader: Reader, key: JobKey) -> None:
    """Raise ValueError unless the value of one tick of the build `key` can replace that of another tick.

    It cannot if the build makes its value from that of a daily job, directly or through other builds. The value of
    6 March then lacks the rows of 5 March.
    """
    contributors = {key}  # the jobs whose values go into the value of the build
    for build_key, build in reader.builds_nearest_first:
        if build_key not in contributors:
            continue
        if doubt := doubt_of_build(build):
            raise ValueError(f"the value of another tick cannot be used, because {doubt}")
        contributors.update(build.value_inputs)


def _is_value_outdated(table: Table, reader: Reader, tick_ms: int, key: JobKey, build_tick_ms: int) -> bool:
    """Return whether the value that a tick of the build `key` has returned lacks data that the reader's tick needs.

    It does if a source has changed since the run of that tick began. The record finds that start by the run's end.
    """
    end_index = changed_at(table, key, (build_tick_ms,))
    # As for a reader that began right after that tick had ended.
    starts = _starts_of_builds(table, reader, {key: end_index + 1})
    return bool(_changed_since_builds(table, reader, tick_ms, starts))


def _starts_of_builds(
    table: Table, reader: Reader, read_at: dict[JobKey, int], rebuilt: Container[JobKey] = ()
) -> dict[JobKey, int]:
    """Return for each build above a reader the log index at which the run began whose data the reader gets.

    Take `staging -> marts -> report`, and a report that began at index 90. It has read the last success of marts that
    ended before 90. If that began at 70, it has read the last success of staging that ended before 70.

    Args:
        read_at: the index at which the reader reads each direct dependency, or FOR_EVER for a run in the future.
            This function adds the jobs behind the builds.
        rebuilt: the builds that will run again before such a future run. Their start is FOR_EVER too.
    """
    starts: dict[JobKey, int] = {}
    for key, build in reader.builds_nearest_first:
        read_index = read_at.get(key)
        if read_index is None:  # none of the dependencies in `read_at` leads to this build
            continue
        if read_index == FOR_EVER and key in rebuilt:
            starts[key] = FOR_EVER
        else:
            starts[key] = _last_start(record_of(table, key), read_index)
        _note_reads(read_at, build, starts[key])
    return starts


def _note_reads(read_at: dict[JobKey, int], build: Reader, index: int) -> None:
    """Note in `read_at` that a build has read its dependencies at a log index. The earliest read of a job counts."""
    for key in build.links:
        read_at[key] = min(index, read_at.get(key, FOR_EVER))


def _last_start(record: TickRecord, index: int) -> int:
    """Return the log index at which a build began its last successful run that ended before `index`, or 0 if none did.

    The record keeps only the newest runs. If it may have dropped that run, the build counts as up to date at `index`.
    """
    for start_index, end_index in reversed(record.builds):
        if end_index < index:
            return start_index
    may_have_dropped = len(record.builds) == BUILDS_MAX
    return index if may_have_dropped else 0


def _changed_since_builds(
    table: Table, reader: Reader, tick_ms: int, starts: dict[JobKey, int], written: Container[JobKey] = ()
) -> list[JobKey]:
    """Return the jobs because of which the builds above a tick have outdated data for it.

    Args:
        starts: the log index at which each build began, or FOR_EVER if it will run again first.
        written: the jobs in which a plan is about to change a tick that this tick reads.
    """
    read_at: dict[JobKey, int] = {}
    for key, index in starts.items():
        _note_reads(read_at, reader.builds[key], index)

    # Sources that are about to change, while their build does not run again.
    found = [key for key, index in read_at.items() if key in written and index < FOR_EVER]

    # Sources that have changed since their build began.
    candidates = {key for key, index in read_at.items() if table.changed.get(key, 0) > index}
    if candidates:
        for read in sources(reader, tick_ms, TICKS_MAX, candidates):
            readings = readings_of_builds(table, reader, read.job, starts)
            if _has_changed(table, reader, read, read_at[read.job], readings, _omitted(table, reader, read.job)):
                found.append(read.job)

    # dbt jobs that have corrected models since the build below them began.
    for key, index in starts.items():
        found += _corrected_since(table, reader, tick_ms, reader.builds[key], index)

    # Builds whose own code has a new revision.
    revised = [key for key, index in starts.items() if _is_revised(record_of(table, key), index, reader, tick_ms)]
    return found + _without_later_keys(table, reader, tick_ms, revised)


def _without_later_keys(table: Table, reader: Reader, tick_ms: int, builds: list[JobKey]) -> list[JobKey]:
    """Return some builds without the members that have no data yet, and whose keys begin after a fan-in's tick."""
    unbuilt = [key for key in builds if not record_of(table, key).builds and _fans_in(table, reader, key)]
    if not unbuilt:
        return builds
    until_ms = horizons(reader, tick_ms)
    later = {key for key in unbuilt if reader.builds[key].own.timeline.latest_ms(until_ms[key]) is None}
    return [key for key in builds if key not in later]


def _omitted(table: Table, reader: Reader, source: JobKey) -> Ranges:
    """Return a source's dismissed ticks if a fan-in reads it, and else none. No rebuild may ever include them."""
    dismissed = record_of(table, source).dismissed
    if dismissed.is_empty or _fans_in(table, reader, source):
        return dismissed
    return Ranges()


def _fans_in(table: Table, reader: Reader, upstream: JobKey) -> bool:
    return partitions.fans_in(table, (reader.own.bundle.project, reader.own.bundle.job.name), upstream)


def _corrected_since(table: Table, reader: Reader, tick_ms: int, below: Reader, index: int) -> list[JobKey]:
    """Return the dbt jobs that have corrected days of the reader's tick, after `below` read them at a log index.

    `below` is the reader itself, or a build above it.
    """
    below_key = (below.own.bundle.project, below.own.bundle.job.name)

    def outdates_tick(correction: Correction) -> bool:
        """Return whether a correction came after the read, and is of tables and days that the tick gets."""
        if correction.index <= index or not corrections.concerns(table, correction, below_key):
            return False
        return corrections.has_days(reader.own, tick_ms, correction.days)

    builds = [key for key in below.links if key in reader.builds]
    return [key for key in builds if any(map(outdates_tick, corrections.corrections_of(table, key)))]


def _has_changed(
    table: Table, reader: Reader, read: Read, index: int, readings: Sequence[Reading], omitted: Ranges
) -> bool:
    """Return whether an upstream tick that the reader has read, and does not omit, got other data after a log index."""
    if reader.reads_all_earlier:  # it rebuilds all its data, so a change of any older tick counts
        return has_changed_up_to(table, read.job, read.until_ms, index, readings, omitted)
    ticks = [tick_ms for tick_ms in read.with_late if not omitted.covers(tick_ms)]
    return changed_at(table, read.job, ticks, readings) > index


def _is_revised(build: TickRecord, start_index: int, reader: Reader, tick_ms: int) -> bool:
    """Return whether a build got a new `revision` after its run began, and that revision concerns the reader's tick.

    With `revision_since: 2026-03-05`, it concerns the ticks from 5 March on.
    """
    since = outdated_after(build, start_index)
    return since is not None and tick_ms > kept_through_ms(reader.own.timeline, since)
