"""The share of each entry in the totals of a report. A tick that several entries have counts for the first one."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain

from agent.days.problems.survey.wait_graph import WaitGraph
from agent.days.problems.tick_ranges import ByJob, Ticks, Timelines
from agent.days.stale.tick_links import parts
from agent.runtable.rows.tick_rows import Ranges, Span
from agent.util.pacing import Steps, in_slices


class Tally:
    """Counts each selected tick once."""

    def __init__(self, timelines: Timelines, selected: ByJob) -> None:
        """Begin to count. `selected` has the ticks of the total, each job's oldest first."""
        self._timelines = timelines
        self._selected = selected
        self._counted_nodes: set[int] = set()
        self._counted_times: dict[str, Ranges] = {}

    async def add_nodes(self, graph: WaitGraph, numbers: Iterable[int]) -> int:
        """Return how many selected open ticks some nodes have, without the nodes of earlier calls."""
        new_nodes = set(numbers) - self._counted_nodes
        self._counted_nodes |= new_nodes
        nodes = in_slices(graph.nodes[number] for number in new_nodes)
        return sum([self._count_selected(node.ticks) async for node in nodes if node.why_open is not None])

    def add_ranges(self, by_job: ByJob) -> Steps[int]:
        """Return how many selected ticks some ranges have, without the ticks of earlier calls.

        If an earlier call had 1 to 3 March of a daily job, the range from 2 to 5 March adds two ticks.
        """
        count = 0
        for ticks in chain.from_iterable(by_job.values()):
            counted = self._counted_times.get(ticks.path, Ranges())
            uncounted = parts(counted, ticks.first_ms - 1, ticks.last_ms, inside=False)
            count += sum(map(self._count_selected, self._timelines.cut_to(ticks, uncounted)))
            self._counted_times[ticks.path] = counted.put(Span(ticks.first_ms - 1, ticks.last_ms, ticks.state))
            yield
        return count

    def _count_selected(self, ticks: Ticks) -> int:
        """Return how many ticks of a range are between the first and the last selected tick of their job."""
        selected = self._selected.get(ticks.path)
        if not selected:
            return 0
        part = self._timelines.cut(ticks, selected[0].first_ms, selected[-1].last_ms)
        return 0 if part is None else part.count
