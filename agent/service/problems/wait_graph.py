"""The waits between ticks, followed up to their roots, and the cause of each root."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from typing import Final

import msgspec

from agent.lineage import job_links
from agent.runtable.rows.gate_rows import GateKind
from agent.runtable.rows.model import Run
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.runs.past import is_needed, tick_before
from agent.runtable.ticks import job_names
from agent.runtable.ticks.job_names import followed_jobs
from agent.runtable.ticks.tick_record import state_of
from agent.runtable.ticks.tick_runs import ENDED_AS, tick_run
from agent.runtable.views.run_progress import ASKING, Progress, progress_of
from agent.service.auth.reach import UNLIMITED, Reach, ask_owner
from agent.service.problems.endings import MOVED, EndedRun, Ending, Endings
from agent.service.problems.job_needs import ON_PURPOSE
from agent.service.problems.open_ticks import KINDS, OpenKind, OpenTickFinder, OpenTicks
from agent.service.problems.run_causes import cause, first_failed
from agent.service.problems.tick_ranges import UNFINISHED, Ticks, job_of, one_tick
from agent.service.problems.waits import is_stuck, strict_gates
from agent.util.pacing import Steps

APART_MAX: Final = 100  # the newest ticks of a range have their own cause; older ones share the last of these (P12)
AHEAD_MAX: Final = 10  # nodes of an upstream, the newest, that ticks without a run can wait for (P12)
UNREAD: Final = "the cause is still being read"
FREED: Final = "could not start, and nothing holds it up any more"
GAVE_UP: Final = "gave up waiting for an input that is still unfinished"
NOT_FOLLOWED: Final = "no run, although a job that it runs after has succeeded"
RUNS_AGAIN: Final = "runs again"
_GONE: Final = "its run is no longer kept"
_WITHOUT_RECORD: Final = {
    TickState.EARLIER: "no run: the schedule began later in this cluster",
    TickState.NONE: "no run yet",
    TickState.FORGOTTEN: "the tick record has no result",
    TickState.FAILED_ELSEWHERE: "another scheduler has reported a failure",
    TickState.STARTED_LATE: "could not start within behavior.start_within",
    TickState.LATE: "could not start within behavior.start_within",
    TickState.OVERLAP_SKIPPED: "skipped by behavior.overlap",
    TickState.OVERLAP_CANCELLED: "cancelled by behavior.overlap",
    TickState.INPUT_SKIPPED: "skipped, because a part of its input was skipped",
    TickState.BLOCKED: "no run: a backfill could not start it",
    TickState.OUTAGE: "the cluster could not create the run in time",
    TickState.DISABLED: "no run: the schedule was disabled at that time",
    TickState.FAILURES: "the schedule had disabled itself after failures",
    TickState.RESTORED: "the cluster was restored, and may have run it before",
    TickState.INVALID: "no run can be made of the job",
}
_WITH_RUN: Final = KINDS.keys() - _WITHOUT_RECORD.keys() - {TickState.FOLLOWED_FAILED}
_HELD_UP: Final = frozenset({TickState.FOLLOWED_FAILED, TickState.BLOCKED})  # without a run, because of other ticks


class Node(msgspec.Struct, gc=False):
    """Ticks in the graph. Nodes refer to each other by their numbers.

    Attributes:
        kind: None = they are not open.
        run_id: of the last tick; "" = none is known.
        ending: how that run ended. If it is unknown, that of the next known run.
        awaited: what they wait for, or have ended for. None = not looked at yet.
        above: those of `awaited` that are at fault. A node without any is a root.
    """

    ticks: Ticks
    kind: OpenKind | None
    run_id: str = ""
    ending: Ending | None = None
    older: bool = False
    ended_run: EndedRun | None = None
    awaited: tuple[int, ...] | None = None
    above: tuple[int, ...] = ()


class WaitGraph:
    """The graph. It grows upwards from the ticks that are added.

    The ticks of a job beyond the reach are *foreign*. They are roots, and have neither a run nor its cause.

    Attributes:
        unread: the runs whose endings it lacks, with the place of each among the ticks of its range, the newest first.
    """

    def __init__(
        self, finder: OpenTickFinder, endings: Endings, reach: Reach = UNLIMITED, apart: int = APART_MAX
    ) -> None:
        """Create an empty graph. apart: how many ticks of a range get a node of their own."""
        self.finder = finder
        self._endings = endings
        self.reach = reach
        self._apart = apart
        self.nodes: list[Node] = []
        self.below: dict[int, list[int]] = {}
        self.unread: dict[EndedRun, int] = {}
        self._ended: dict[str, tuple[int, ...]] = {}  # by job: its open nodes that wait for nothing
        self._open: dict[str, tuple[int, ...]] = {}  # by job: all its open nodes
        self._others: dict[Ticks, tuple[int, ...]] = {}

    def is_foreign(self, key: str) -> bool:
        """Return whether a job is beyond the reach."""
        return not self.reach.has_job(self.finder.table, key)

    def of_job(self, key: str, open_ticks: Iterable[OpenTicks] | None = None) -> tuple[int, ...]:
        """Return the nodes of all open ticks of a job, oldest first. open_ticks: these, if the caller has them."""
        if key in self._open:
            return self._open[key]
        going: list[int] = []
        job_ticks = self.finder.open_ticks(*job_of(key)) if open_ticks is None else open_ticks
        for ticks in job_ticks:
            if ticks.state in UNFINISHED:
                going += self.of_ticks(one_tick(key, ticks.last_ms, ticks.state))
            elif ticks.kind is OpenKind.BLOCKED and ticks.state is not TickState.BLOCKED:  # the backlog of its schedule
                going.append(self._add(Node(ticks, ticks.kind)))
        ended = self._open_ended(key)
        return self._open.setdefault(key, tuple(sorted([*ended, *going], key=self._last_ms) if ended else going))

    def prepare(self, ticks: Ticks) -> Steps[None]:
        """Do in steps what `of_ticks` might do at once for a long chain of waits."""
        if ticks.state in UNFINISHED:
            yield from self.finder.decide(self.finder.tick(ticks))

    def of_ticks(self, ticks: Ticks) -> Sequence[int]:
        """Return the nodes that have some ticks, open or not."""
        found = self._others.get(ticks)
        if found is None:
            found = self._others[ticks] = tuple(self._cover(ticks))
        return found

    def of_waits(self, holders: Iterable[Ticks], run: Run | None) -> tuple[tuple[int, ...], tuple[int, ...]]:
        """Return the nodes of the ticks that a run waits for, and those of them that are at fault."""
        awaited: dict[int, None] = {}
        faulty: dict[int, None] = {}
        for ticks in holders:
            going = ticks.state in UNFINISHED
            stuck = self.finder.unfinished(ticks).held if going else is_stuck(ticks) and self.finder.holds(run, ticks)
            for number in self.of_ticks(ticks):
                awaited[number] = None
                if stuck or self.nodes[number].kind is not None:
                    faulty[number] = None
        return tuple(awaited), tuple(faulty or awaited)

    def awaited(self, number: int) -> tuple[int, ...]:
        """Return all that a node waits for."""
        node = self.nodes[number]
        if node.awaited is None:
            node.awaited, faulty = self._waits_of(node)
            node.above = () if self.is_foreign(node.ticks.key) else faulty
            for above in node.above:
                self.below.setdefault(above, []).append(number)
        return node.awaited

    def above(self, number: int) -> tuple[int, ...]:
        """Return the nodes because of which a node waits, or has ended."""
        self.awaited(number)
        return self.nodes[number].above

    def under(self, number: int) -> Sequence[int]:
        """Return the nodes that a node holds up, among those that were followed."""
        return self.below.get(number, ())

    def cause(self, number: int) -> Ending:
        """Return why a root has no success."""
        node = self.nodes[number]
        state = node.ticks.state
        ending = node.ending
        if self.is_foreign(node.ticks.key):
            why = ask_owner(self.finder.table, job_of(node.ticks.key))
        elif state in UNFINISHED:
            if ending is not None and ending.how:
                return ending
            why = self._doing(node)
        elif state in _WITH_RUN and ending is not None and ending.how:
            if not ending.awaited and ending.previous_ms is None:
                return ending
            how = GAVE_UP if any(self.nodes[one].ticks.state in UNFINISHED for one in self.awaited(number)) else FREED
            return Ending(f"{how} (at that time: {ending.why})", how)
        elif state in _WITH_RUN:
            why = UNREAD if ending is None else _GONE
        elif state is TickState.OUTAGE and self._follows_success(node.ticks):  # also if a repair has left it out
            why = NOT_FOLLOWED
        else:
            why = _WITHOUT_RECORD.get(state, "the tick that it runs after had failed")
        return Ending(why, why)

    def lost_inputs(self, number: int) -> Iterator[Ticks]:
        """Yield the ticks that the run of a root has read, and that have failed since. They hold up a new run."""
        node = self.nodes[number]
        table = self.finder.table
        if node.ending is not None:
            for name, first_ms, last_ms in node.ending.inputs:
                key = job_names.meant(table, name)
                if self.is_foreign(key) or job_of(key) not in job_links.upstreams(table, job_of(node.ticks.key)):
                    continue
                for ticks in self.finder.unsuccessful(key, first_ms, last_ms):
                    if ticks.state in _WITH_RUN and not self._is_rebuilt(ticks):
                        yield ticks
        key = node.ticks.key
        tick_ms = node.ticks.first_ms
        previous_ms = self.finder.timelines.of(key).previous_ms(tick_ms) if is_needed(table, key) else None
        before = None if previous_ms is None else tick_before(table, *job_of(key), tick_ms, previous_ms)
        if before is not None and not before.done and before.state in _WITH_RUN:
            yield one_tick(key, before.tick_ms, before.state)

    def _is_rebuilt(self, ticks: Ticks) -> bool:
        """Return whether a later success stands for some ticks, so that a new run would not wait for them."""
        terms = self.finder.table.rows.schedules[ticks.key].terms
        return (terms.supersedes or terms.whole_function) and self.finder.is_superseded(ticks.key, ticks.last_ms)

    def _follows_success(self, ticks: Ticks) -> bool:
        table = self.finder.table
        above = followed_jobs(table, ticks.key)
        return any(state_of(table, *job_of(key), ticks.last_ms) is TickState.SUCCESS for key in above)

    def _doing(self, node: Node) -> str:
        tick = self.finder.tick(node.ticks)
        if (run := tick.run) is None:
            return _WITHOUT_RECORD[TickState.NONE]
        if not self.reach.has(run.project, run.namespace):
            return MOVED
        if tick.no_tick is not None:
            return f"waits for a time that is no tick of {job_of(tick.no_tick.key)[1]}"
        if node.kind is OpenKind.REPAIRING:
            return RUNS_AGAIN
        if node.kind is OpenKind.FAILED:
            return cause(run)[1]
        if run.claimed:
            return "waits for a repair"
        progress = progress_of(run, self.finder.now_ms)
        if progress is not Progress.WAITING:
            begun = {Progress.RUNNING: "still running", Progress.APPROVAL: ASKING}
            return begun.get(progress, "waits for its turn to start")
        requests = (f"http {gate.plan.name}" for gate in run.gates if gate.waits and gate.plan.kind is GateKind.HTTP)
        sensors = (one.plan.name for one in run.instances if one.plan.sensor is not None and not one.final)
        return f"waits for {next(requests, None) or next(sensors, 'its dependencies')}"

    # -- nodes ---------------------------------------------------------------------------------------------------------

    def _add(self, node: Node) -> int:
        self.nodes.append(node)
        return len(self.nodes) - 1

    def _last_ms(self, number: int) -> int:
        return self.nodes[number].ticks.last_ms

    def _open_ended(self, key: str) -> tuple[int, ...]:
        found = self._ended.get(key)
        if found is None:
            parts = (self._split(ticks, ticks.kind, older=ticks.older) for ticks in self.finder.ended(key))
            found = self._ended[key] = tuple(chain.from_iterable(parts))
        return found

    def _cover(self, ticks: Ticks) -> Iterator[int]:
        if ticks.state in UNFINISHED:
            tick = self.finder.unfinished(ticks)
            run = tick.run if tick.run is not None and self.reach.has(tick.run.project, tick.run.namespace) else None
            node = Node(ticks, tick.kind, run.id if run is not None else "")
            if run is not None and tick.kind is OpenKind.FAILED and (failed := first_failed(run)) is not None:
                node.ended_run = run.id, failed.since_ms  # its group stays the same when the run has ended
                node.ending = self._read(node.ended_run, 0)
            yield self._add(node)
            return
        numbers = self._open_ended(ticks.key)
        after_ms = ticks.first_ms - 1
        for place in range(bisect_left(numbers, ticks.first_ms, key=self._last_ms), len(numbers)):
            own = self.nodes[numbers[place]].ticks
            if own.first_ms > ticks.last_ms:
                break
            yield from self._closed(ticks, after_ms, own.first_ms - 1)
            yield numbers[place]
            after_ms = own.last_ms
        yield from self._closed(ticks, after_ms, ticks.last_ms)

    def _closed(self, ticks: Ticks, after_ms: int, through_ms: int) -> Sequence[int]:
        """Return nodes for a part of some awaited ticks that has no open one."""
        whole = after_ms < ticks.first_ms and through_ms >= ticks.last_ms
        part = ticks if whole else self.finder.timelines.within(ticks.key, after_ms, through_ms, ticks.state)
        if part is None:
            return ()
        if (left := self.finder.without_queued(part)) != [part]:
            return [number for each in left for number in self.of_ticks(each)]
        older = part.last_ms < self.finder.succeeded_ms(part.key)
        return self._split(part, None, older=older) if whole else self.of_ticks(part)

    def _split(self, ticks: Ticks, kind: OpenKind | None, *, older: bool) -> list[int]:
        """Add nodes for a range, oldest first: one for each of its newest ticks, if these can differ in their cause."""
        key = ticks.key
        state = ticks.state
        timelines = self.finder.timelines
        if (state not in _WITH_RUN and state not in _HELD_UP) or self.is_foreign(key):
            return [self._add(Node(ticks, kind, older=older))]
        times = timelines.newest(ticks, self._apart + 1) or (ticks.last_ms,)
        numbers = []
        ending = None
        for place, tick_ms in enumerate(times):
            own = one_tick(key, tick_ms, state)
            if place == len(times) - 1:
                own = Ticks(key, ticks.first_ms, tick_ms, ticks.count - place, state)
            run_id, found, run = self._ending(own, place) if state in _WITH_RUN else ("", None, None)
            ending = found if found is not None and (found.how or ending is None) else ending
            numbers.append(self._add(Node(own, kind, run_id, ending, older, run)))
        return numbers[::-1]

    def _ending(self, ticks: Ticks, place: int) -> tuple[str, Ending | None, EndedRun]:
        """Return the id of the last tick's run, its ending if that is read, and the name under which it is read."""
        table = self.finder.table
        job = job_of(ticks.key)
        run_id, _state = tick_run(table, *job, ticks.last_ms) or ("", None)
        row = table.rows.finished.get(run_id)
        run: EndedRun = (*job, ticks.last_ms, ENDED_AS[ticks.state]) if row is None else (run_id, row.finished_at_ms)
        ending = self._read(run, place)
        return run_id or (ending.run_id if ending is not None else ""), ending, run

    def _read(self, run: EndedRun, place: int) -> Ending | None:
        ending = self._endings.get(run, self.reach)
        if ending is None:
            self.unread[run] = place
        return ending

    # -- waits ---------------------------------------------------------------------------------------------------------

    def _waits_of(self, node: Node) -> tuple[tuple[int, ...], tuple[int, ...]]:
        state = node.ticks.state
        if state in UNFINISHED:
            tick = self.finder.tick(node.ticks)
            return self.of_waits(tick.holders, tick.run)
        before = self.finder.catches_up_with(node.ticks.key) if state is TickState.NONE else None
        if before := before or self.finder.stopped_before(node.ticks):
            awaited, faulty = self.of_waits([before], None)
            ahead = [*self._ahead(node.ticks, before)]
            return tuple(dict.fromkeys((*awaited, *ahead))), tuple(dict.fromkeys((*faulty, *ahead)))
        if state is TickState.FOLLOWED_FAILED:
            return self.of_waits(self.finder.followed(node.ticks), None)
        if state is TickState.BLOCKED:
            above = self._blockers(node.ticks)
            return above, above
        if state is not TickState.UPSTREAM_FAILED or node.ending is None:
            return (), ()
        awaited, _above = self.of_waits(self._ended_for(node, node.ending), None)
        return awaited, tuple(number for number in awaited if self._is_faulty(self.nodes[number]))

    def _blockers(self, ticks: Ticks) -> tuple[int, ...]:
        """Return the open nodes for which a backfill could not start some ticks. These have no run with gates.

        They are those of upstream jobs and sources since the tick before, and later ones of builds. Without any it is
        the newest earlier one, as for a long window, or in the job's own past.
        """
        table = self.finder.table
        after_ms = self.finder.timelines.before_ms(ticks.key, ticks.first_ms)
        earlier: list[int] = []
        for job in job_links.across_builds(table, job_of(ticks.key), job_links.upstreams):
            until_ms = self.finder.now_ms if job_links.may_be_build(table, job) else ticks.last_ms
            earlier += _last_up_to(self.nodes, self.of_job("/".join(job)), until_ms)
        if near := tuple(number for number in earlier if self._last_ms(number) > after_ms):
            return near
        if is_needed(table, ticks.key):
            earlier += _last_up_to(self.nodes, self.of_job(ticks.key), ticks.first_ms - 1)
        return tuple(sorted(earlier, key=self._last_ms)[-1:])

    def _ahead(self, ticks: Ticks, before: Ticks) -> Iterator[int]:
        """Yield the open nodes for which ticks behind a stopped catch-up will wait. before: where it has stopped."""
        table = self.finder.table
        run = self.finder.tick(before).run
        if before.key != ticks.key:
            yield from self._awaited_later(ticks, followed_jobs(table, ticks.key)[0], 0)
        elif run is not None:  # later runs have the same dependencies, and a window of about the same length
            for plan in strict_gates(run):
                key = job_names.meant(table, f"{plan.project}/{plan.job}")
                yield from self._awaited_later(ticks, key, max(plan.ticks_ms) - min(plan.ticks_ms))

    def _awaited_later(self, ticks: Ticks, key: str, back_ms: int) -> Iterator[int]:
        """Yield the open nodes of a job that some ticks will await. back_ms: how far their window reaches back."""
        numbers = () if self.is_foreign(key) else self.of_job(key)
        for number in _last_up_to(self.nodes, numbers, ticks.last_ms):
            at_ms = min(self._last_ms(number), ticks.last_ms)
            timelines = self.finder.timelines
            reader_ms = max(ticks.first_ms, timelines.next_ms(ticks.key, at_ms - 1))
            if reader_ms < timelines.next_ms(key, at_ms + back_ms):
                yield number

    @staticmethod
    def _is_faulty(node: Node) -> bool:
        return node.kind is not None or (is_stuck(node.ticks) and node.ticks.state not in ON_PURPOSE)

    def _ended_for(self, node: Node, ending: Ending) -> Iterator[Ticks]:
        """Yield the ticks for which a run has ended as upstream_failed, as far as they still have no success."""
        table = self.finder.table
        key = node.ticks.key
        tick_ms = node.ticks.first_ms
        if ending.previous_ms is not None:
            before = tick_before(table, *job_of(key), tick_ms, min(ending.previous_ms, tick_ms - 1))
            if before is not None and not before.done:
                yield one_tick(key, before.tick_ms, before.state)
        for upstream, first_ms, last_ms in ending.awaited:
            yield from self.finder.unsuccessful(job_names.meant(table, upstream), first_ms, last_ms)


def _last_up_to(nodes: Sequence[Node], numbers: Sequence[int], at_ms: int) -> Sequence[int]:
    """Return the last AHEAD_MAX of a job's nodes that begin at or before a time."""
    end = bisect_right(numbers, at_ms, key=lambda number: nodes[number].ticks.first_ms)
    return numbers[max(0, end - AHEAD_MAX) : end]


def reach(starts: Iterable[int], edges: Callable[[int], Iterable[int]]) -> Steps[list[int]]:
    """Return some nodes and all that edges lead to from them, the nearest first."""
    found = list(dict.fromkeys(starts))
    seen = set(found)
    for number in found:  # grows in the loop
        for other in edges(number):
            if other not in seen:
                seen.add(other)
                found.append(other)
        yield
    return found
