"""The inputs that have failed after the run of a root had read them. They would hold up a new run of that root."""

from __future__ import annotations

from collections.abc import Iterator

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.survey.endings import Ending
from agent.days.problems.survey.wait_graph import WaitGraph
from agent.days.problems.survey.wait_nodes import APART_MAX, ENDED_BY_RUN
from agent.days.problems.tick_ranges import Ticks, one_tick
from agent.lineage import job_links
from agent.lineage.job_keys import job_of, path_of
from agent.lineage.partitions import family_key, fans_in
from agent.runtable.rows.tick_rows import WITHOUT_RUN, TickState
from agent.runtable.runs import past
from agent.runtable.ticks import job_names
from agent.runtable.ticks.tick_data import is_stale


def lost_inputs(graph: WaitGraph, number: int) -> Iterator[Ticks]:
    """Yield the failed ticks that a new run of a root would wait for: of its upstream jobs, then of its own past."""
    node = graph.nodes[number]
    if node.ending is not None and node.ending.has_cause:  # the record of its run has been read, and names its inputs
        yield from _of_upstreams(graph, node.ticks.path, node.ending)
    elif node.ending is not None or node.ticks.state in WITHOUT_RUN:  # its run has expired, or it never had one
        yield from dismissed_inputs(graph, node.ticks)
    previous = _failed_previous_tick(graph.finder, node.ticks)
    if previous is not None:
        yield previous


def dismissed_inputs(graph: WaitGraph, readers: Ticks) -> Iterator[Ticks]:
    """Yield one by one the dismissed ticks that new runs of some ticks would wait for.

    The reload of 4 March fails, and the user dismisses it. That day's report is stale, and cannot run without it. A
    report below a build needs that day only to become fresh, and only if its dismissed data is stale. It also needs
    the build's later ticks, which rewrite all days.
    """
    finder = graph.finder
    after_ms = finder.timelines.span_start_ms(readers.path, readers.first_ms)
    direct = job_links.upstreams(finder.table, readers.key)
    for key in job_links.across_builds(finder.table, readers.key, job_links.upstreams):
        if key not in direct and graph.is_hidden_from_caller(path_of(key)):  # only a direct input may be named (P8)
            continue
        through_ms = finder.now_ms if job_links.is_written_build(finder.table, key) else readers.last_ms
        for tick in _dismissed_within(graph, readers.path, path_of(key), after_ms, through_ms):
            keeps_readers_stale = readers.state is TickState.STALE and is_stale(finder.table, *key, tick.last_ms)
            if key in direct or keeps_readers_stale:
                yield tick


def _dismissed_within(graph: WaitGraph, reader: str, path: str, after_ms: int, through_ms: int) -> Iterator[Ticks]:
    """Yield one by one the dismissed ticks of a job in a span whose runs have ended, or whose values a reader lacks."""
    finder = graph.finder
    record = finder.records.of_applied_job(path)
    if record is None or record.dismissed.is_empty:
        return
    for span in record.states.within(after_ms, through_ms):
        has_ended = span.state in ENDED_BY_RUN or span.state is TickState.FORGOTTEN
        is_needed = has_ended or _lacks_value(finder, reader, path, span.state)
        ticks = finder.timelines.within(path, *span) if is_needed else None
        if ticks is None:
            continue
        for tick_ms in finder.timelines.newest(ticks, APART_MAX):
            if finder.records.is_only_dismissed(path, tick_ms):
                yield one_tick(path, tick_ms, ticks.state)


def _of_upstreams(graph: WaitGraph, path: str, ending: Ending) -> Iterator[Ticks]:
    """Yield the ticks that a run of a job has read and that are failed now, if the job still depends on them."""
    finder = graph.finder
    for name, first_ms, last_ms in ending.inputs:
        upstream = job_names.meant(finder.table, name)
        if graph.is_hidden_from_caller(upstream):
            continue
        if upstream not in job_links.upstream_paths(finder.table, path):
            continue
        for ticks in finder.records.unsuccessful(upstream, first_ms, last_ms):
            # Its run has ended without a success, and no later success stands for it.
            if ticks.state in ENDED_BY_RUN and not _is_rebuilt(finder, ticks):
                yield ticks
            elif _lacks_value(finder, path, upstream, ticks.state):
                yield from _dismissed_within(graph, path, upstream, ticks.first_ms - 1, ticks.last_ms)


def _lacks_value(finder: OpenTickFinder, reader: str, upstream: str, state: TickState) -> bool:
    """Return whether a member takes the values of its key's unloaded history. A dismissal cannot provide those."""
    if state is not TickState.NEW_PARTITION:
        return False
    table = finder.table
    key = job_of(upstream)
    _project, family = family_key(table, key)
    can_do_without = fans_in(table, job_of(reader), key) or job_links.may_be_build(table, key)
    return family in finder.needs(reader).inputs and not can_do_without


def _is_rebuilt(finder: OpenTickFinder, ticks: Ticks) -> bool:
    """Return whether a later success stands for some ticks, so that a new run would not wait for them."""
    terms = finder.table.rows.schedules[ticks.path].terms
    # It has `needs_ticks: latest`, or has no window.
    replaces_all_data = terms.supersedes or terms.whole_function
    return replaces_all_data and finder.records.is_superseded(ticks.path, ticks.last_ms)


def _failed_previous_tick(finder: OpenTickFinder, ticks: Ticks) -> Ticks | None:
    """Return the tick before a range, if the job has `depends_on_past` and that tick's run had no success."""
    path = ticks.path
    if not past.job_depends_on_past(finder.table, path):
        return None
    previous_ms = finder.timelines.of(path).previous_ms(ticks.first_ms)
    if previous_ms is None:
        return None
    previous = past.tick_before(finder.table, *ticks.key, ticks.first_ms, previous_ms)
    # Nothing failed comes before it: there is no such tick, its task is done, or it has no ended run.
    if previous is None or previous.done or previous.state not in ENDED_BY_RUN:
        return None
    return one_tick(path, previous.tick_ms, previous.state)
