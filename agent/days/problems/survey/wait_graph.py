"""The waits between ticks. Following them upwards leads to the *roots*, the ticks at which a problem begins."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from agent.days.problems.census.waits import ended_without_success, strict_gates
from agent.days.problems.survey.earlier_inputs import may_hold_up
from agent.days.problems.survey.endings import Ending
from agent.days.problems.survey.wait_nodes import Node, WaitNodes
from agent.days.problems.tick_ranges import UNFINISHED, Ticks, one_tick
from agent.lineage import job_links
from agent.lineage.job_keys import path_in, path_of
from agent.lineage.partitions import fans_in
from agent.runtable.rows.gate_rows import WhenDisabled
from agent.runtable.rows.model import Run
from agent.runtable.rows.tick_rows import ON_PURPOSE, TickState
from agent.runtable.runs import past
from agent.runtable.ticks import job_names
from agent.runtable.ticks.job_names import followed_jobs
from agent.util.graphs import breadth_first
from agent.util.pacing import Steps

AHEAD_MAX: Final = 10  # nodes of an upstream, the newest, that ticks without a run can wait for (P12)


class Edges(NamedTuple):
    """The nodes that a node waits for, and those of them that are at fault."""

    awaited: tuple[int, ...] = ()
    faulty: tuple[int, ...] = ()


class WaitGraph(WaitNodes):
    """Nodes with the edges between them. The graph grows upwards on demand. Hidden ticks are always roots."""

    def awaited(self, number: int) -> tuple[int, ...]:
        """Return all nodes that a node waits for. The first call for a node adds its edges to the graph.

        `node.at_fault` gets the awaited nodes that are at fault, and `below` the same edges in reverse. The node of a
        job that the caller may not read gets none, and so is a root.
        """
        node = self.nodes[number]
        if node.awaited is None:
            node.awaited, faulty = self._edges_of(node)
            node.has_faulty_input = bool(faulty)
            if not self.is_hidden_from_caller(node.ticks.path):
                node.at_fault = faulty
            for above in node.at_fault:
                self.below.setdefault(above, []).append(number)
        return node.awaited

    def above(self, number: int) -> tuple[int, ...]:
        """Return the nodes because of which a node waits, or has ended."""
        self.awaited(number)
        return self.nodes[number].at_fault

    def held_up_by(self, number: int) -> Sequence[int]:
        """Return the nodes that a node holds up, among those that were followed."""
        return self.below.get(number, ())

    def of_waits(self, awaited_ticks: Iterable[Ticks], run: Run | None) -> Edges:
        """Return the nodes of the ticks that a run waits for, and those of them that are at fault.

        At fault are the ticks that are open or block the run. If all only take their time, all are at fault.
        """
        awaited: dict[int, None] = {}  # ordered sets
        faulty: dict[int, None] = {}
        for ticks in awaited_ticks:
            if ticks.state in UNFINISHED:
                blocks = self.finder.traced_tick(ticks).is_blocked
            else:
                blocks = ended_without_success(ticks) and self.finder.is_blocked_by(run, ticks)
            for number in self.of_ticks(ticks):
                awaited[number] = None
                if blocks or self.nodes[number].why_open is not None:
                    faulty[number] = None
        return Edges(tuple(awaited), tuple(faulty or awaited))

    def _edges_of(self, node: Node) -> Edges:
        """Find what a node waits for, or what it has ended for. A tick that has failed by itself has no edges."""
        ticks = node.ticks
        if ticks.state in UNFINISHED:
            tick = self.finder.tick(ticks)
            return self.of_waits(tick.awaited_ticks, tick.run)
        if ticks.state is TickState.NONE:  # the schedule has not come to them
            return self._edges_behind_catch_up(ticks)
        if ticks.state is TickState.FOLLOWED_FAILED:  # with `schedule.after`: the followed tick has failed
            awaited, faulty = self.of_waits(self.finder.records.followed(ticks), run=None)
            return Edges(awaited, tuple(number for number in faulty if not self._is_made_up(ticks, number)))
        if ticks.state is TickState.BLOCKED:  # a backfill or repair could not start them
            blockers = self._inferred_blockers(ticks)
            return Edges(awaited=blockers, faulty=blockers)
        # A dependency has ended the run, whose record has been read.
        if ticks.state is TickState.UPSTREAM_FAILED and node.ending is not None:
            awaited, _faulty = self.of_waits(self._ended_for(ticks, node.ending), run=None)
            needed = (number for number in awaited if not self._is_omitted_by(ticks, number))
            blocking = (number for number in needed if _still_blocks(self.nodes[number], node.ending))
            faulty = tuple(number for number in blocking if not self._is_made_up(ticks, number))
            if not faulty and not node.ending.has_cause:  # the run has expired, and may have awaited earlier ticks
                faulty = self._inferred_blockers(ticks)
            return Edges(_unique(awaited + faulty), faulty)
        return Edges()

    def _is_omitted_by(self, reader: Ticks, number: int) -> bool:
        """Return whether a node is a key's dismissed day, which a new run of a fan-in would do without."""
        ticks = self.nodes[number].ticks
        is_dismissed = self.finder.records.is_dismissed(ticks.path, ticks.last_ms)
        return is_dismissed and fans_in(self.finder.table, reader.key, ticks.key)

    def _is_made_up(self, reader: Ticks, number: int) -> bool:
        """Return whether a later success of a build stands for a node, and nothing above it is at fault.

        The rebuild of 4 March fails, and that of 5 March succeeds. The report of 4 March then needs only its own run.
        """
        node = self.nodes[number]
        if not self._is_rebuilt(reader, node.ticks):
            return False
        self.awaited(number)
        return not node.has_faulty_input

    def _is_rebuilt(self, reader: Ticks, ticks: Ticks) -> bool:
        """Return whether some ticks belong to a job that is a build for their reader, and has succeeded since."""
        needs = self.finder.needs(reader.path)
        takes_whole = needs.has_days and ticks.job_name not in needs.read_by_tick
        counts_as_build = job_links.may_be_build if takes_whole else job_links.is_written_build
        is_build = counts_as_build(self.finder.table, ticks.key)
        return is_build and self.finder.records.is_superseded(ticks.path, ticks.last_ms)

    def _edges_behind_catch_up(self, ticks: Ticks) -> Edges:
        """Return the edges of undecided ticks: to the tick that a catch-up has reached, and to their future inputs.

        An open future input is always at fault.
        """
        reached = self.finder.tick_reached_by_catch_up(ticks.path) or self.finder.catch_up_tick_before(ticks)
        if reached is None:  # neither the job nor one that it runs after is catching up
            return Edges()
        awaited, faulty = self.of_waits([reached], run=None)
        inputs = tuple(self._future_inputs(ticks, reached))
        return Edges(_unique(awaited + inputs), _unique(faulty + inputs))

    def _future_inputs(self, ticks: Ticks, reached: Ticks) -> Iterator[int]:
        """Yield the open nodes for which undecided ticks will wait once a catch-up gets past the tick `reached`."""
        table = self.finder.table
        if reached.path != ticks.path:  # the catch-up is that of a job which this one runs after
            followed_job = followed_jobs(table, ticks.path)[0]
            yield from self._awaited_later(ticks, followed_job, window_ms=0)
            return
        run = self.finder.tick(reached).run
        if run is None:  # no gates show what later runs will await
            return
        for plan in strict_gates(run):  # later runs have the same dependencies, and a window of about the same length
            upstream = job_names.meant(table, path_in(plan))
            window_ms = max(plan.ticks_ms) - min(plan.ticks_ms)
            yield from self._awaited_later(ticks, upstream, window_ms)

    def _awaited_later(self, ticks: Ticks, upstream: str, window_ms: int) -> Iterator[int]:
        """Yield the open nodes of an upstream job that will be in the window of one of some ticks.

        If the window reaches back two days, the tick of 5 March will await the load of 3 March, but not of 2 March.
        """
        timelines = self.finder.timelines
        for number in self._newest_open(upstream, ticks.last_ms):
            input_ms = min(self.last_ms(number), ticks.last_ms)
            first_reader_ms = max(ticks.first_ms, timelines.next_ms(ticks.path, input_ms - 1))
            leaves_window_ms = timelines.next_ms(upstream, input_ms + window_ms)
            if first_reader_ms < leaves_window_ms:
                yield number

    def _inferred_blockers(self, ticks: Ticks) -> tuple[int, ...]:
        """Return the open nodes that hold up some ticks which a backfill could not start, or whose runs have expired.

        These ticks have no run whose gates would name them. For a daily tick of 5 March, the blockers are the open
        upstream ticks since that of 4 March, and also later ones of builds. If there are none, the blocker is the
        newest earlier open tick that it may need, of an upstream job or of the job's own past.
        """
        table = self.finder.table
        candidates: list[int] = []
        for upstream in job_links.across_builds(table, ticks.key, job_links.upstreams):
            is_build = job_links.may_be_build(table, upstream)
            until_ms = self.finder.now_ms if is_build else ticks.last_ms
            candidates += self._newest_open(path_of(upstream), until_ms)

        previous_ms = self.finder.timelines.span_start_ms(ticks.path, ticks.first_ms)
        since_previous = tuple(number for number in candidates if self.last_ms(number) > previous_ms)
        if since_previous:
            return since_previous
        if past.job_depends_on_past(table, ticks.path):
            candidates += self._newest_open(ticks.path, ticks.first_ms - 1)
        candidates.sort(key=self.last_ms)
        for number in reversed(candidates):
            if may_hold_up(self.finder, self.nodes[number].ticks, ticks):
                return (number,)
        return ()

    def _newest_open(self, path: str, until_ms: int) -> Sequence[int]:
        """Return the last AHEAD_MAX open nodes of a job that begin at or before a time."""
        numbers = self.of_job(path)
        end = bisect_right(numbers, until_ms, key=lambda number: self.nodes[number].ticks.first_ms)
        start = max(0, end - AHEAD_MAX)
        return numbers[start:end]

    def _ended_for(self, ticks: Ticks, ending: Ending) -> Iterator[Ticks]:
        """Yield the ticks for which a run has ended as upstream_failed, as far as they still have no success."""
        table = self.finder.table
        if not ending.has_cause:  # the run has expired, so assume that it awaited the ticks since its previous one
            after_ms = self.finder.timelines.span_start_ms(ticks.path, ticks.first_ms)
            for upstream in job_links.upstream_paths(table, ticks.path):
                yield from self.finder.records.unsuccessful(upstream, after_ms + 1, ticks.last_ms)
        if ending.previous_ms is not None:  # `depends_on_past` has ended it
            # If their own runs are unread or deleted, the ending is that of a later tick, and names a later time.
            previous_ms = min(ending.previous_ms, ticks.first_ms - 1)
            previous = past.tick_before(table, *ticks.key, ticks.first_ms, previous_ms)
            if previous is not None and not previous.done:
                yield one_tick(ticks.path, previous.tick_ms, previous.state)
        for name, first_ms, last_ms in ending.awaited:  # the dependencies that were not met
            upstream = job_names.meant(table, name)
            yield from self.finder.records.unsuccessful(upstream, first_ms, last_ms)


def _still_blocks(node: Node, reader: Ending) -> bool:
    """Return whether awaited ticks are open, or have ended without a success and their reader cannot do without."""
    if node.why_open is not None:
        return True
    if node.ticks.state is TickState.DISABLED and reader.shut_by is not None:
        return reader.shut_by.plan.disabled is not WhenDisabled.MET
    return ended_without_success(node.ticks) and node.ticks.state not in ON_PURPOSE


def _unique(numbers: Iterable[int]) -> tuple[int, ...]:
    """Return some numbers in their order, each once."""
    return tuple(dict.fromkeys(numbers))


def reachable(starts: Iterable[int], edges: Callable[[int], Iterable[int]]) -> Steps[list[int]]:
    """Return some nodes and all that edges lead to from them, the nearest first."""
    found = []
    for number in breadth_first(starts, edges):
        found.append(number)
        yield
    return found


def open_below(graph: WaitGraph, roots: Sequence[int]) -> Steps[list[int]]:
    """Return the open nodes that some roots hold up, the nearest first."""
    with_roots = yield from reachable(roots, graph.held_up_by)
    below = with_roots[len(roots) :]
    return [number for number in below if graph.nodes[number].why_open is not None]
