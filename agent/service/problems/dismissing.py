"""Which ticks a dismissal means: those of groups, those of jobs in a period, or the stale ones from a root."""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import product
from typing import Final

import msgspec

from agent.errors import Refusal
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import FOR_EVER, TickState
from agent.runtable.table import Table
from agent.service.actions.dismissals import Dismissals
from agent.service.auth.caller import Caller
from agent.service.auth.reach import Reach, namespace_of
from agent.service.data_days import DaySpan, JobWindows
from agent.service.problems.failed_events import FailedEvents
from agent.service.problems.open_ticks import OpenTickFinder
from agent.service.problems.problem_views import JobTicksView, ticks_view
from agent.service.problems.problems import Problems
from agent.service.problems.reports import open_below
from agent.service.problems.scopes import Scope
from agent.service.problems.survey import Census, Survey, stale_id, total
from agent.service.problems.tick_ranges import UNFINISHED, Ticks, job_of
from agent.service.problems.wait_graph import WaitGraph, reach
from agent.service.stale.stale_ticks import StaleTicks
from agent.util.pacing import Steps, in_slices, paced

LISTED_MAX: Final = 100  # jobs (P12)

Chosen = dict[str, list[tuple[Ticks, str]]]
"""By job: ticks, each with its kind."""
_NOT_ENDED: Final = UNFINISHED | {TickState.NONE}  # a schedule that is behind has yet to come to them


@dataclass(frozen=True, slots=True, kw_only=True)
class DismissRequest:
    """What to dismiss: groups, or ticks of jobs.

    Attributes:
        project, namespace: of the jobs. Of groups, only the ticks in this place are meant.
        since_ms, until_ms: the first and the last tick of the jobs.
        days: only their ticks with data of these days.
        stale: the jobs are roots, and the ticks that are stale because of them are meant.
        seen: the log index of the list that the operator has seen.
        runs, events: in place of ticks, these failed runs of events, or all those of the jobs.
    """

    problems: Sequence[str] = ()
    project: str | None = None
    namespace: str | None = None
    jobs: Sequence[str] = ()
    since_ms: int | None = None
    until_ms: int | None = None
    days: DaySpan | None = None
    stale: bool = False
    seen: int | None = None
    dry_run: bool = False
    runs: Sequence[str] = ()
    events: bool = False

    @property
    def has_period(self) -> bool:
        """Whether it limits the ticks by their time or their days."""
        return any(limit is not None for limit in (self.since_ms, self.until_ms, self.days))


class DismissalView(msgspec.Struct, frozen=True, kw_only=True):
    """What was dismissed, or would be.

    - `dismissed`: one entry for each job, at most 100 of `jobs`.
    - `unfinished`: how many of the `ticks` have not ended. They are missing again if they end without a success.
    - `still_blocked`: missing ticks that the dismissed ones hold up. A dismissal meets no dependency.
    - `index`: the log index of the dismissal; in a dry run that of the list, for `seen`.
    - `runs`: the failed runs of events.
    """

    dismissed: list[JobTicksView]
    jobs: int
    ticks: int
    unfinished: int
    still_blocked: int
    index: int
    runs: list[str] = []


class Dismissing:
    """The use case."""

    def __init__(self, problems: Problems, dismissals: Dismissals, stale: StaleTicks, events: FailedEvents) -> None:
        self._problems = problems
        self._dismissals = dismissals
        self._stale = stale
        self._events = events

    async def dismiss(self, request: DismissRequest, caller: Caller) -> DismissalView:
        """Dismiss the caller's ticks. Raises Refusal, also as `Problems.complete` and `Dismissals.dismiss`."""
        _check(request, caller)
        scopes = [Scope(request.project, request.namespace, job) for job in request.jobs or (None,)]
        readable = Reach.of(caller.rights)
        for scope in scopes:
            self._problems.check(scope, readable)
        if request.runs or request.events:
            return await self._dismiss_events(request, scopes, caller)
        if request.problems:
            survey = await self._problems.complete(request.problems, readable)
            roots = [root for root in survey.census.stale_by if stale_id(root) in request.problems]
            if request.stale and not roots and any(each in survey.groups for each in request.problems):
                raise Refusal("invalid", "stale: expected ids of stale ticks, got a problem with missing ticks", 422)
            chosen = await paced(_of_groups(survey, request.problems))
        else:
            survey = await self._problems.survey(await self._problems.newest_index(), reach=readable)
            roots = _named(survey.census, scopes, survey.census.stale_by) if request.stale else []
            chosen = {} if request.stale else await self._of_jobs(survey.census, scopes, request)
        finder = survey.census.finder
        index = survey.census.index
        parts = {"": chosen} | {root: await self._stale_from(survey.census, root, request) for root in roots}
        if request.problems:
            parts = {root: _within(finder.table, scopes[0], part) for root, part in parts.items()}
        parts = _allowed(survey.graph, parts, caller)
        seen = index if request.seen is None else min(index, request.seen)
        if not request.dry_run:
            for root, part in parts.items():
                if part:
                    spans = await paced(_spans(finder, part))
                    index = (await self._dismissals.dismiss(spans, caller, seen_index=seen, root=root)).index
        listed = heapq.nsmallest(LISTED_MAX, {key for part in parts.values() for key in part})
        return await paced(_view(survey, parts.values(), index, await self._problems.data_days.of_jobs(listed)))

    async def _period(self, key: str, request: DismissRequest, now_ms: int) -> tuple[int, int]:
        """Return the first and the last time of a job that a request means. They cross if there is none."""
        first_ms = NEVER + 1 if request.since_ms is None else request.since_ms
        last_ms = now_ms if request.until_ms is None else request.until_ms
        if request.days is None:
            return first_ms, last_ms
        ticks = (await self._problems.data_days.of_jobs([key])).ticks(key, request.days, now_ms)
        return (max(first_ms, ticks[0]), min(last_ms, ticks[1])) if ticks else (FOR_EVER, NEVER)

    async def _of_jobs(self, census: Census, scopes: Sequence[Scope], request: DismissRequest) -> Chosen:
        chosen = Chosen()
        async for key in in_slices(_named(census, scopes, census.open)):
            period = await self._period(key, request, FOR_EVER if request.days is None else census.finder.now_ms)
            for ticks in census.open[key]:
                if (part := census.finder.timelines.cut(ticks, *period)) is not None:
                    chosen.setdefault(key, []).append((part, ticks.kind))
        return chosen

    async def _dismiss_events(self, request: DismissRequest, scopes: Sequence[Scope], caller: Caller) -> DismissalView:
        if request.runs:
            events = await self._events.named(request.runs, caller)
        else:
            events, _index = await self._events.of(scopes, caller, await self._problems.newest_index())
        index = await self._events.dismiss(events, caller, dry_run=request.dry_run)
        jobs = len({(one.project, one.job) for one in events})
        runs = [one.run_id for one in events]
        return DismissalView(dismissed=[], jobs=jobs, ticks=0, unfinished=0, still_blocked=0, index=index, runs=runs)

    async def _stale_from(self, census: Census, root: str, request: DismissRequest) -> Chosen:
        """Return the ticks that are stale because of a job's ticks in the period of a request."""
        if not request.has_period:
            return {key: [(ticks, TickState.STALE) for ticks in found] for key, found in census.stale_by[root].items()}
        first_ms, last_ms = await self._period(root, request, census.finder.now_ms)
        spans = await self._stale.below(root, first_ms - 1, last_ms) if first_ms <= last_ms else {}
        return await paced(_stale_within(census, root, spans))


def _check(request: DismissRequest, caller: Caller) -> None:
    period = request.has_period
    if not caller.why.strip() and not request.dry_run:
        raise Refusal("invalid", "reason: expected a text that says why these ticks need no repair", 422)
    if (request.runs or request.events) and any((request.problems, period, request.stale)):
        raise Refusal("invalid", "expected either failed events or ticks, got keys of both", 422)
    if request.runs and any((request.events, request.jobs, request.namespace)):
        raise Refusal("invalid", "expected either runs, or the events of jobs, got both", 422)
    if request.runs:
        return
    if request.problems and (request.jobs or period):
        raise Refusal("invalid", "expected either problems, or jobs and a period, got both", 422)
    if not request.problems and (request.project is None or not (request.jobs or request.namespace or period)):
        raise Refusal("invalid", "expected problems, or a project with jobs, a namespace or a period", 422)
    if request.since_ms is not None and request.until_ms is not None and request.since_ms > request.until_ms:
        raise Refusal("invalid", "since: expected a time that is not after `until`", 422)


def _within(table: Table, scope: Scope, chosen: Chosen) -> Chosen:
    return {key: ticks for key, ticks in chosen.items() if scope.has(table, key)}


def _allowed(graph: WaitGraph, parts: dict[str, Chosen], caller: Caller) -> dict[str, Chosen]:
    """Return the ticks of the jobs of which the caller is an operator. Raises Refusal if only others are chosen."""
    table = graph.finder.table
    own = Reach.of(caller.rights, Role.OPERATOR)
    if own.everywhere:
        return parts
    found = {root: {key: part[key] for key in part if own.has_job(table, key)} for root, part in parts.items()}
    first = next((key for part in parts.values() for key in part), None)
    if first is not None and not any(found.values()):
        caller.rights.require(Role.OPERATOR, job_of(first)[0], namespace_of(table, job_of(first)))
    return found


def _named(census: Census, scopes: Sequence[Scope], keys: Iterable[str]) -> list[str]:
    names = {each.job for each in scopes}
    scope = Scope(scopes[0].project, scopes[0].namespace)
    found = (key for key in keys if scope.has(census.finder.table, key))
    return [key for key in found if None in names or key.partition("/")[2] in names]


def _of_groups(survey: Survey, ids: Sequence[str]) -> Steps[Chosen]:
    """Return the roots of groups, and the ticks that nothing else holds up."""
    graph = survey.graph
    chosen = Chosen()
    roots = [number for number, group in survey.group_of.items() if group.is_selected(number, ids)]
    others = (number for number, group in survey.group_of.items() if not group.is_selected(number, ids))
    kept = set((yield from reach(others, graph.under)))
    for number in (*roots, *(yield from open_below(graph, roots))):
        node = graph.nodes[number]
        if node.kind is not None and number not in kept:
            chosen.setdefault(node.ticks.key, []).append((node.ticks, node.kind))
        yield
    return chosen


def _stale_within(census: Census, root: str, spans: Mapping[str, list[tuple[int, int]]]) -> Steps[Chosen]:
    chosen = Chosen()
    for key, of_job in census.stale_by[root].items():
        for ticks, (after_ms, through_ms) in product(of_job, spans.get(key, ())):
            times = max(after_ms, ticks.first_ms - 1), min(through_ms, ticks.last_ms)
            if (part := census.finder.timelines.within(key, *times, ticks.state)) is not None:
                chosen.setdefault(key, []).append((part, TickState.STALE))
            yield
    return chosen


def _spans(finder: OpenTickFinder, chosen: Chosen) -> Steps[dict[str, list[tuple[int, int]]]]:
    """Return the spans of some ticks. Those of successive ticks are one, so that they take one range of the record."""
    found: dict[str, list[tuple[int, int]]] = {}
    for key, of_job in chosen.items():
        spans = found[key] = []
        for ticks, _kind in sorted(of_job, key=lambda each: each[0].first_ms):
            after_ms = finder.timelines.before_ms(key, ticks.first_ms)
            spans.append((spans.pop()[0] if spans and spans[-1][1] == after_ms else after_ms, ticks.last_ms))
            yield
    return found


def _view(survey: Survey, parts: Iterable[Chosen], index: int, windows: JobWindows) -> Steps[DismissalView]:
    by_job: dict[str, dict[Ticks, str]] = {}
    for part in parts:
        for key, of_job in part.items():
            by_job.setdefault(key, {}).update(of_job)
    graph = survey.graph
    own = list[int]()
    for key, kinds in by_job.items():
        for number in survey.nodes.get(key, ()):
            tick_ms = graph.nodes[number].ticks.last_ms
            own += [number] if any(ticks.first_ms <= tick_ms <= ticks.last_ms for ticks in kinds) else []
            yield
    below = yield from open_below(graph, own)
    table = survey.census.finder.table
    listed = sorted(by_job.items())[:LISTED_MAX]
    return DismissalView(
        dismissed=[
            ticks_view(table, kinds, kinds[max(kinds, key=lambda one: one.last_ms)], windows) for _key, kinds in listed
        ],
        jobs=len(by_job),
        ticks=sum(map(total, by_job.values())),
        unfinished=total(ticks for kinds in by_job.values() for ticks in kinds if ticks.state in _NOT_ENDED),
        still_blocked=total(graph.nodes[number].ticks for number in below),
        index=index,
    )
