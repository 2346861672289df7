"""When the inputs of a tick were read, if builds lie in between (rule 5 of docs/design/reads.md)."""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import Final

from agent.jobspec.python_calls import jobs_read_by_tick
from agent.jobspec.reads import Read, Reader, doubt_of_build, reads, sources
from agent.jobspec.revisions import kept_through_ms
from agent.jobspec.timeline import Timeline
from agent.lineage.changes import has_changed_up_to
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import BUILDS_MAX, FOR_EVER, TickRecord, TickState
from agent.runtable.runs.gates import TICKS_MAX
from agent.runtable.table import Table
from agent.runtable.ticks.tick_data import changed_at
from agent.runtable.ticks.tick_record import state_of
from agent.runtable.ticks.tick_runs import ENDED_AS

_NO_RECORD: Final = TickRecord()


def newest_tick(
    table: Table, key: JobKey, timeline: Timeline, states: Container[TickState] = (TickState.SUCCESS,)
) -> int | None:
    """Return the newest tick of a job that has one of some states, or None."""
    spans = (span for span in _record(table, key).states.back_from(FOR_EVER) if span.state in states)
    return next((ticks[1] for span in spans if (ticks := timeline.bounds(*span[:2]))), None)


def changed_inputs(table: Table, reader: Reader, tick_ms: int, index: int) -> list[JobKey]:
    """Return the jobs whose data has changed after a tick has read it. index: at which its work began."""
    jobs = {key for key in reader.links if table.changed.get(key, 0) > index}
    direct = (read for read in (reads(reader, tick_ms, TICKS_MAX, jobs) if jobs else ()) if read.direct)
    found = [read.job for read in direct if _has_changed(table, reader, read, index)]
    return [*found, *_outdating(table, reader, tick_ms, _began(table, reader, dict.fromkeys(reader.links, index)))]


def lacks_build(
    table: Table, reader: Reader, tick_ms: int, rebuilt: Container[JobKey] = (), written: Container[JobKey] = ()
) -> bool:
    """Return whether a new run of a tick would be stale at once, because a build that it needs is outdated.

    Args:
        rebuilt: the builds that run before it.
        written: the jobs of which a tick that it reads runs before these.
    """
    if not reader.builds:
        return False
    began = _began(table, reader, dict.fromkeys(reader.links, FOR_EVER), rebuilt)
    needed = {key: index for key, index in began.items() if key in reader.needed}
    return any(key in reader.needed for key in _outdating(table, reader, tick_ms, needed, written))


def value_ticks_of_build(table: Table, reader: Reader, tick_ms: int, key: JobKey, awaited: Sequence[int]) -> list[int]:
    """Return the ticks of a build whose values a tick gets: the awaited ones, or the newest success in their place.

    That stands for an earlier tick without a success, and for one that began before the reader's sources changed.
    A reader that accepts failures or takes `prime.Ticks` sees how each tick has ended.
    """
    newest_ms = newest_tick(table, key, reader.links[key].timeline)
    sees_ends = not reader.links[key].strict or key[1] in jobs_read_by_tick(reader.own.bundle.job)
    if newest_ms is None:
        return [*awaited]

    def counts(at_ms: int) -> bool:
        state = state_of(table, *key, at_ms)
        if state is not TickState.SUCCESS:
            return state in ENDED_AS and (sees_ends or at_ms > newest_ms)
        began = _began(table, reader, {key: changed_at(table, key, (at_ms,)) + 1})
        return at_ms != awaited[-1] or not _outdating(table, reader, tick_ms, began)

    return sorted({at_ms if counts(at_ms) else newest_ms for at_ms in awaited}) or [newest_ms]


def check_stands_in(reader: Reader, key: JobKey) -> None:
    """Raise ValueError if the value of a build is made of one day's value, so that no tick can stand for another."""
    carried = {key}
    for one, build in reader.upwards:
        if one in carried:
            if doubt := doubt_of_build(build):
                raise ValueError(f"the value of another tick cannot be used, because {doubt}")
            carried.update(build.valued)


def _record(table: Table, key: JobKey) -> TickRecord:
    return table.rows.records.get("/".join(key), _NO_RECORD)


def _began(
    table: Table, reader: Reader, read_at: dict[JobKey, int], rebuilt: Container[JobKey] = ()
) -> dict[JobKey, int]:
    """Return for each build the log index at which the run began whose data is read. read_at: of the first ones."""
    began: dict[JobKey, int] = {}
    for key, build in reader.upwards:
        if (index := read_at.get(key)) is None:
            continue
        began[key] = index if index == FOR_EVER and key in rebuilt else _last_start(_record(table, key), index)
        read_at |= {above: min(began[key], read_at.get(above, FOR_EVER)) for above in build.links}
    return began


def _last_start(record: TickRecord, index: int) -> int:
    """Return when the last success of a build began that ended before a log index. A full list may have dropped it."""
    unknown = index if len(record.builds) == BUILDS_MAX else 0
    return next((start for start, end in reversed(record.builds) if end < index), unknown)


def _outdating(
    table: Table, reader: Reader, tick_ms: int, began: dict[JobKey, int], written: Container[JobKey] = ()
) -> list[JobKey]:
    """Return the jobs that have changed after the builds below them began, and the builds with a later revision."""
    read_at: dict[JobKey, int] = {}
    for key, index in began.items():
        read_at |= {above: min(index, read_at.get(above, FOR_EVER)) for above in reader.builds[key].links}
    jobs = {key for key, index in read_at.items() if table.changed.get(key, 0) > index}
    behind = sources(reader, tick_ms, TICKS_MAX, jobs) if jobs else ()
    return [
        *(key for key, index in read_at.items() if key in written and index < FOR_EVER),
        *(read.job for read in behind if _has_changed(table, reader, read, read_at[read.job])),
        *(key for key, index in began.items() if _is_revised(_record(table, key), index, reader, tick_ms)),
    ]


def _has_changed(table: Table, reader: Reader, read: Read, index: int) -> bool:
    if reader.reads_all_earlier:
        return has_changed_up_to(table, read.job, read.until_ms, index)
    return changed_at(table, read.job, read.ticks) > index


def _is_revised(build: TickRecord, index: int, reader: Reader, tick_ms: int) -> bool:
    return index < build.revised_index and tick_ms > kept_through_ms(reader.own.timeline, build.revisions[-1].since)
