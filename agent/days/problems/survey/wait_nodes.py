"""The nodes of the graph of waits: ranges of ticks, cut so that each has one cause."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

import msgspec

from agent.days.problems.census.open_kinds import OpenKind, OpenTicks
from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.census.waits import ended_without_success
from agent.days.problems.survey.endings import EndedRun, Ending, Endings, ForgottenRun, RunEnd
from agent.days.problems.survey.excluded_ticks import split_by_exclusion
from agent.days.problems.survey.run_causes import first_failed
from agent.days.problems.tick_ranges import UNFINISHED, Ticks, one_tick
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.ticks.tick_runs import ENDED_AS, tick_run
from agent.service.auth.reach import UNLIMITED, Reach

APART_MAX: Final = 100  # the newest ticks of a range have their own cause; older ones share the last of these (P12)
ENDED_BY_RUN: Final = frozenset(
    {
        TickState.FAILED,
        TickState.FAILED_AFTER_TASK,
        TickState.MARKED_FAILED,
        TickState.LOST,
        TickState.CANCELLED,
        TickState.CANCELLED_AFTER_TASK,
        TickState.UPSTREAM_FAILED,
    }
)
"""The states whose cause is in the record of the tick's run."""
_WITH_OWN_CAUSE: Final = ENDED_BY_RUN | {TickState.FOLLOWED_FAILED, TickState.BLOCKED}


class Node(msgspec.Struct, gc=False):
    """Ticks in the graph. Nodes refer to each other by their numbers.

    Attributes:
        why_open: None = they are not open.
        run_id: of the last tick; "" = none is known.
        run_scope: the project and the namespace of that run, if known.
        ending: how that run ended. If it is unknown, that of the next known run.
        run_to_read: the key by which `Endings` finds how that run ended.
        awaited: what they wait for, or have ended for. None = not looked at yet.
        has_faulty_input: one of `awaited` is at fault.
        at_fault: these nodes, unless its job is hidden. A node without any is a root.
    """

    ticks: Ticks
    why_open: OpenKind | None
    run_id: str = ""
    run_scope: tuple[str, str] | None = None
    ending: Ending | None = None
    run_to_read: EndedRun | None = None
    awaited: tuple[int, ...] | None = None
    has_faulty_input: bool = False
    at_fault: tuple[int, ...] = ()

    @property
    def is_closed(self) -> bool:
        """Whether the ticks have ended without a success, and yet are not open."""
        return self.why_open is None and ended_without_success(self.ticks)


class WaitNodes:
    """The nodes of one graph. They are created on demand, and a node's number is its index in `nodes`.

    A job that the caller may not read is *hidden*. Its nodes are built like any others, and then redacted.

    Attributes:
        unread: the runs whose endings are lacking, each with the number of newer ticks in its range.
        below: the nodes that each node holds up. `WaitGraph` adds them.
    """

    def __init__(
        self, finder: OpenTickFinder, endings: Endings, reach: Reach = UNLIMITED, apart: int = APART_MAX
    ) -> None:
        """Begin without nodes. The newest `apart` ticks of a range will each get a node of their own."""
        self.finder = finder
        self.reach = reach
        self.nodes: list[Node] = []
        self.unread: dict[EndedRun, int] = {}
        self.below: dict[int, list[int]] = {}
        self._endings = endings
        self._own_nodes_max = apart
        self._ended_by_job: dict[str, tuple[int, ...]] = {}
        self._open_by_job: dict[str, tuple[int, ...]] = {}
        self._by_ticks: dict[Ticks, tuple[int, ...]] = {}

    def is_hidden_from_caller(self, path: str) -> bool:
        """Return whether the caller may not read a job."""
        return not self.reach.has_job(self.finder.table, path)

    def path_of(self, number: int) -> str:
        """Return the job of a node, as `project/job`."""
        return self.nodes[number].ticks.path

    def last_ms(self, number: int) -> int:
        """Return the time of the last tick of a node."""
        return self.nodes[number].ticks.last_ms

    def ticks_of(self, numbers: Iterable[int]) -> list[Ticks]:
        """Return the ranges of some nodes."""
        return [self.nodes[number].ticks for number in numbers]

    def of_job(self, path: str, open_ticks: Iterable[OpenTicks] | None = None) -> tuple[int, ...]:
        """Return the nodes of all open ticks of a job, oldest first. A caller that has these ticks passes them."""
        if path in self._open_by_job:
            return self._open_by_job[path]
        if open_ticks is None:
            open_ticks = self.finder.open_ticks(path)

        numbers: list[int] = []
        for ticks in open_ticks:
            left_by_repair = ticks.state is TickState.BLOCKED  # it could not start them, so they count as ended
            if ticks.state in UNFINISHED:  # each unfinished tick is listed alone
                numbers += self.of_ticks(one_tick(path, ticks.last_ms, ticks.state))
            elif ticks.kind is OpenKind.BLOCKED and not left_by_repair:  # without a run, behind a blocked catch-up
                numbers.append(self._add(Node(ticks, ticks.kind)))
        ended = self._ended_nodes(path)  # all its other open ticks
        if ended:
            numbers = sorted([*ended, *numbers], key=self.last_ms)
        return self._open_by_job.setdefault(path, tuple(numbers))

    def of_ticks(self, ticks: Ticks) -> Sequence[int]:
        """Return the nodes that cover a range, whether its ticks are open or not."""
        numbers = self._by_ticks.get(ticks)
        if numbers is None:
            is_unfinished = ticks.state in UNFINISHED
            numbers = (self._add_unfinished(ticks),) if is_unfinished else tuple(self._cover_ended(ticks))
            self._by_ticks[ticks] = numbers
        return numbers

    def _add(self, node: Node) -> int:
        """Add a node, and return its number."""
        self._redact(node)
        self.nodes.append(node)
        return len(self.nodes) - 1

    def _redact(self, node: Node) -> None:
        """Remove the run ID, messages and log lines that the caller may not read (P8). Every node passes here."""
        is_hidden = self.is_hidden_from_caller(node.ticks.path)
        if is_hidden or (node.run_scope is not None and not self.reach.has(*node.run_scope)):
            node.run_id = ""
        if node.ending is not None and (is_hidden or not node.ending.is_within(self.reach)):
            node.ending = node.ending.redacted()

    def _add_unfinished(self, ticks: Ticks) -> int:
        """Add the node of a tick that runs or waits.

        If a part of its run has failed, the node gets that cause now. So its group stays the same when the run ends.
        """
        tick = self.finder.traced_tick(ticks)
        run = tick.run
        if run is None:
            return self._add(Node(ticks, tick.why_open))
        node = Node(ticks, tick.why_open, run.id, (run.project, run.namespace))
        failed = first_failed(run) if tick.why_open is OpenKind.FAILED else None
        if failed is not None:
            node.run_to_read = RunEnd(run.id, failed.since_ms)
            node.ending = self._known_ending(node.run_to_read, newer_count=0)
        return self._add(node)

    def _ended_nodes(self, path: str) -> tuple[int, ...]:
        """Return the nodes of the open ticks of a job that wait for nothing, oldest first."""
        if path not in self._ended_by_job:
            numbers = []
            for ticks in self.finder.ended(path):
                numbers += self._add_range(ticks, ticks.kind)
            self._ended_by_job[path] = tuple(numbers)
        return self._ended_by_job[path]

    def _cover_ended(self, ticks: Ticks) -> Iterator[int]:
        """Yield the nodes for a range without unfinished runs: the job's open nodes, and others for the rest.

        A run awaits 1 to 5 March, and only 3 March is open. The result is a node for 1 and 2 March, the open node of 3
        March, and a node for 4 and 5 March.
        """
        open_nodes = self._ended_nodes(ticks.path)
        first = bisect_left(open_nodes, ticks.first_ms, key=self.last_ms)
        covered_ms = ticks.first_ms - 1
        for index in range(first, len(open_nodes)):
            number = open_nodes[index]
            open_ticks = self.nodes[number].ticks
            if open_ticks.first_ms > ticks.last_ms:
                break
            yield from self._cover_closed(ticks, covered_ms, open_ticks.first_ms - 1)
            yield number
            covered_ms = open_ticks.last_ms
        yield from self._cover_closed(ticks, covered_ms, ticks.last_ms)

    def _cover_closed(self, ticks: Ticks, after_ms: int, through_ms: int) -> Sequence[int]:
        """Return the nodes for a part of a range in which no tick is open. Ticks queued in a backfill get none."""
        is_whole_range = after_ms < ticks.first_ms and through_ms >= ticks.last_ms
        closed = (
            ticks if is_whole_range else self.finder.timelines.within(ticks.path, after_ms, through_ms, ticks.state)
        )
        if closed is None:
            return ()
        parts = self.finder.lacking.without_queued(closed)
        if is_whole_range and parts == [closed]:  # nothing is cut off, so create the nodes here
            return self._add_range(closed, why_open=None)
        numbers: list[int] = []
        for part in parts:
            numbers += self.of_ticks(part)  # a smaller range can have its nodes already
        return numbers

    def _add_range(self, ticks: Ticks, why_open: OpenKind | None) -> list[int]:
        """Add the nodes of a range, and return them oldest first.

        Ticks that can differ in their cause get a node each, up to the limit, and the older rest shares one. A tick
        whose run is unread or deleted borrows the ending of the next later one.
        """
        path = ticks.path
        state = ticks.state
        if state not in _WITH_OWN_CAUSE:  # the state itself is the cause, as for missed ticks
            return [self._add(Node(part, why_open)) for part in split_by_exclusion(self.finder, ticks)]

        newest_first = self.finder.timelines.newest(ticks, self._own_nodes_max + 1) or (ticks.last_ms,)
        numbers = []
        later_ending = None
        for newer_count, tick_ms in enumerate(newest_first):
            if tick_ms == newest_first[-1]:  # the oldest node takes the rest of the range
                part = Ticks(path, ticks.first_ms, tick_ms, ticks.count - newer_count, state)
            else:
                part = one_tick(path, tick_ms, state)
            node = Node(part, why_open)
            if state in ENDED_BY_RUN:
                self._fill_in_run(node, newer_count)
            has_cause = node.ending is not None and node.ending.has_cause
            if not has_cause and later_ending is not None:
                node.ending = later_ending
            later_ending = node.ending
            numbers.append(self._add(node))
        return numbers[::-1]

    def _fill_in_run(self, node: Node, newer_count: int) -> None:
        """Give a node the ended run of its last tick, and the ending of that run if it has been read.

        An ending says how a run has failed. `newer_count` is the number of newer ticks in the range, whose runs are
        read first.
        """
        table = self.finder.table
        ticks = node.ticks
        project, job = ticks.key
        run_id, _state = tick_run(table, project, job, ticks.last_ms) or ("", None)
        finished = table.rows.finished.get(run_id)
        if finished is None:  # only the history knows it
            node.run_to_read = ForgottenRun(project, job, ticks.last_ms, ENDED_AS[ticks.state])
        else:
            node.run_to_read = RunEnd(run_id, finished.finished_at_ms)
        node.ending = self._known_ending(node.run_to_read, newer_count)
        if node.ending is not None:
            run_id = run_id or node.ending.run_id
            node.run_scope = node.ending.scope
        node.run_id = run_id

    def _known_ending(self, run: EndedRun, newer_count: int) -> Ending | None:
        """Return how a run has ended. If that has not been read yet, note the run in `unread` and return None.

        `newer_count` is the number of newer ticks in the run's range. Runs with fewer are read first.
        """
        ending = self._endings.get(run)
        if ending is None:
            self.unread[run] = newer_count
        return ending
