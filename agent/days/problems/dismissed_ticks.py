"""The ticks of a dismissal: those that groups and periods mean, the spans to store, and the effect on other ticks."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from agent.days.problems.survey.survey import Census, Survey, total
from agent.days.problems.survey.wait_graph import open_below, reachable
from agent.days.problems.tick_ranges import Ticks, Timelines
from agent.lineage.times import TimeSpan
from agent.runtable.rows.tick_rows import TickState
from agent.util.pacing import Steps
from agent.util.time_sets import union

Chosen = dict[str, list[tuple[Ticks, str]]]
"""By job: ranges of ticks, each with its kind."""
Spans = dict[str, list[TimeSpan]]
"""By job: the spans that a dismissal stores."""


def ticks_of_groups(survey: Survey, ids: Sequence[str]) -> Steps[Chosen]:
    """Return the open roots of some groups, and the open ticks below them that no other root holds up.

    A group is one problem, and its roots are the ticks at which it begins. `ids` selects the groups.
    """
    graph = survey.graph
    roots = []
    other_roots = []
    for number, group in survey.group_of.items():
        if group.is_selected(number, ids):
            roots.append(number)
        else:
            other_roots.append(number)
    held_by_others = set((yield from reachable(other_roots, graph.held_up_by)))
    below = yield from open_below(graph, roots)

    chosen = Chosen()
    for number in (*roots, *below):
        node = graph.nodes[number]
        if node.why_open is not None and number not in held_by_others:
            chosen.setdefault(node.ticks.path, []).append((node.ticks, node.why_open))
        yield
    return chosen


def stale_within(census: Census, root: str, spans: Mapping[str, list[TimeSpan]]) -> Steps[Chosen]:
    """Return the ticks that are stale because of the job `root`, and are in one of their own job's spans."""
    chosen = Chosen()
    for path, ranges in census.stale_by[root].items():
        for ticks in ranges:
            for span in spans.get(path, ()):
                for part in census.finder.timelines.cut_to(ticks, [span]):
                    chosen.setdefault(path, []).append((part, TickState.STALE))
                yield
    return chosen


def spans_of(timelines: Timelines, chosen: Chosen) -> Steps[Spans]:
    """Return the spans of some ticks. Those of successive ticks are joined, so they take one range of the record."""
    by_job = Spans()
    for path, with_kinds in chosen.items():
        spans = []
        for ticks, _kind in with_kinds:
            spans.append((timelines.span_start_ms(path, ticks.first_ms), ticks.last_ms))
            yield
        by_job[path] = [TimeSpan(*span) for span in union(spans)]
    return by_job


def count_blocked(survey: Survey, dismissed: Mapping[str, Collection[Ticks]]) -> Steps[int]:
    """Return how many other open ticks wait for the dismissed ticks of some jobs."""
    graph = survey.graph
    dismissed_nodes = []
    for path, ranges in dismissed.items():
        for number in survey.nodes.get(path, ()):
            tick_ms = graph.last_ms(number)
            if any(ticks.has(tick_ms) for ticks in ranges):
                dismissed_nodes.append(number)
            yield
    below = yield from open_below(graph, dismissed_nodes)
    return total(graph.ticks_of(below))
