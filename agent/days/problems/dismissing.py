"""Which ticks a dismissal means: those of groups, those of jobs in a period, or the stale ones from a root."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain, product
from typing import Final

import msgspec
from msgspec.structs import replace

from agent.days.gaps.dismissed_gaps import DismissedGapsView, view_of, within_days
from agent.days.problems import deployments
from agent.days.problems.dismissed_ticks import Chosen, count_blocked, spans_of, stale_within, ticks_of_groups
from agent.days.problems.failed_callbacks import FailedCallbacks
from agent.days.problems.failed_events import FailedEvents
from agent.days.problems.problem_views import JobTicksView, ticks_view
from agent.days.problems.problems import Problems
from agent.days.problems.removed_keys import with_given_up_readers
from agent.days.problems.scopes import Scope
from agent.days.problems.survey.survey import Census, Survey, total
from agent.days.problems.tick_ranges import LAST_MS, UNFINISHED, Ticks, one_tick
from agent.days.stale.stale_ticks import StaleTicks
from agent.errors import Refusal
from agent.lineage.job_keys import job_of
from agent.lineage.times import Stretch, TimeSpan, intersection
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import FOR_EVER, TickState
from agent.runtable.table import Table
from agent.service.actions.dismissals import Dismissals
from agent.service.auth.caller import Caller
from agent.service.auth.reach import Reach, place_of
from agent.service.data_days import DaySpan
from agent.service.job_groups import JobGroup, job_groups
from agent.service.jobs.catalog import Catalog
from agent.util.pacing import in_slices, paced
from agent.util.time_sets import Periods, union
from agent.util.wording import worded

LISTED_MAX: Final = 100  # jobs (P12)

ByRoot = dict[str, Chosen]
"""Stale ticks under the job that has outdated them, and all others under NOT_STALE. Each entry is one command."""
NOT_STALE: Final = ""
DOUBTFUL: Final = "doubtful"  # the kind of such ticks in a response
_NOT_ENDED: Final = UNFINISHED | {TickState.NONE}  # a schedule that is behind has yet to come to them


@dataclass(frozen=True, slots=True, kw_only=True)
class DismissRequest:
    """What to dismiss: groups, or ticks of jobs.

    Attributes:
        project, namespace: of the jobs. Of groups, only the ticks in this place are meant.
        since_ms, until_ms: the first and the last tick of the jobs.
        days: only their ticks with data of these days.
        stale: the jobs are roots, and the ticks that are stale because of them are meant.
        doubtful: the doubtful ticks of the jobs are meant.
        uncovered: the gaps of the jobs are meant.
        seen: the log index of the list that the operator has seen.
        runs, events: in place of ticks, these failed runs of events, or all those of the jobs.
        callbacks: in place of ticks, the failed callbacks of the jobs.
    """

    problems: Sequence[str] = ()
    project: str | None = None
    namespace: str | None = None
    jobs: Sequence[str] = ()
    since_ms: int | None = None
    until_ms: int | None = None
    days: DaySpan | None = None
    stale: bool = False
    doubtful: bool = False
    uncovered: bool = False
    seen: int | None = None
    dry_run: bool = False
    runs: Sequence[str] = ()
    events: bool = False
    callbacks: bool = False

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
    - `runs`: the failed runs of events, or the runs of failed callbacks.
    - `models`: the ids of the out-of-date dbt models.
    - `uncovered`: the gaps, by job and cause. It has at most 100 entries.
    - `grouped_jobs`: the jobs of `ticks`, grouped as in `ProblemGroupView`.
    """

    dismissed: list[JobTicksView]
    jobs: int
    ticks: int
    unfinished: int
    still_blocked: int
    index: int
    runs: list[str] = []
    models: list[str] = []
    uncovered: list[DismissedGapsView] = []
    grouped_jobs: list[JobGroup] = []

    @staticmethod
    def without_ticks(jobs: int, index: int) -> DismissalView:
        """Return the view of a dismissal of something other than ticks, such as gaps or failed events."""
        return DismissalView(dismissed=[], jobs=jobs, ticks=0, unfinished=0, still_blocked=0, index=index)


class Dismissing:
    """The use case."""

    def __init__(
        self,
        catalog: Catalog,
        problems: Problems,
        dismissals: Dismissals,
        stale: StaleTicks,
        events: FailedEvents,
        callbacks: FailedCallbacks,
    ) -> None:
        self._catalog = catalog
        self._problems = problems
        self._dismissals = dismissals
        self._stale = stale
        self._events = events
        self._callbacks = callbacks

    async def dismiss(self, request: DismissRequest, caller: Caller) -> DismissalView:
        """Dismiss the ticks or failed events that a request means, as far as the caller is their operator.

        Raises Refusal, also as `Problems.complete` and `Dismissals.dismiss`.
        """
        _check(request, caller)
        jobs = request.jobs or (None,)  # None = any job
        scopes = [Scope(request.project, request.namespace, job) for job in jobs]
        readable = Reach.of(caller.rights)
        for scope in scopes:
            self._problems.check(scope, readable)
        if request.uncovered:
            return await self._dismiss_gaps(request, caller)
        if request.callbacks:
            return await self._dismiss_callbacks(request, scopes, caller)
        if request.runs or request.events:
            return await self._dismiss_events(request, scopes, caller)
        if request.doubtful:
            return await self._dismiss_doubts(request, caller)

        if request.problems:
            survey = await self._problems.complete(request.problems, readable)
            by_root = await self._of_problems(survey, request)
        else:
            survey = await self._problems.survey(await self._problems.newest_index(), reach=readable)
            by_root = await self._of_jobs(survey.census, request)
        if NOT_STALE in by_root:
            named = [(request.project or "", name) for name in request.jobs]
            read_job = self._catalog.readers().of_job
            by_root[NOT_STALE] = await with_given_up_readers(survey.census, read_job, by_root[NOT_STALE], named)
        by_root = _allowed(survey.census.finder.table, by_root, caller)

        index = survey.census.index
        if not request.dry_run:
            index = await self._store(survey.census, by_root, request.seen, caller)
        return await self._view(survey, by_root, index)

    async def _of_problems(self, survey: Survey, request: DismissRequest) -> ByRoot:
        """Return the ticks of the groups that a request names, within its project and namespace.

        Open ticks are under the key NOT_STALE, and stale ones under the job that has outdated them.
        """
        census = survey.census
        stale_roots = deployments.stale_roots(census, request.problems)
        names_open_ticks = any(group_id in survey.groups for group_id in request.problems)
        if request.stale and names_open_ticks and not stale_roots:
            raise Refusal(
                "invalid", worded("stale: expected IDs of stale ticks, got a problem with missing ticks"), 422
            )

        by_root = {NOT_STALE: await paced(ticks_of_groups(survey, request.problems))}
        for root in stale_roots:
            by_root[root] = await self._stale_from(census, root, request)
        place = Scope(request.project, request.namespace)
        return _only_jobs(by_root, partial(place.has, census.finder.table))

    async def _of_jobs(self, census: Census, request: DismissRequest) -> ByRoot:
        """Return the open ticks of the jobs and the period of a request, or with `stale` those that they outdated."""
        finder = census.finder
        if request.stale:
            roots = _requested_jobs(finder.table, request, census.stale_by)
            return {root: await self._stale_from(census, root, request) for root in roots}

        latest_ms = FOR_EVER if request.days is None else finder.now_ms
        chosen = Chosen()
        async for path in in_slices(_requested_jobs(finder.table, request, census.open)):
            periods = await self._periods(path, request, latest_ms)
            for ticks, period in product(census.open[path], periods):
                part = finder.timelines.cut(ticks, *period)
                if part is not None:
                    chosen.setdefault(path, []).append((part, ticks.kind))
        return {NOT_STALE: chosen}

    async def _stale_from(self, census: Census, root: str, request: DismissRequest) -> Chosen:
        """Return the ticks that are stale because of the ticks that the job `root` has in the period of a request."""
        if not request.has_period:  # all that the job has outdated
            chosen = Chosen()
            for path, ranges in census.stale_by[root].items():
                chosen[path] = [(ticks, TickState.STALE) for ticks in ranges]
            return chosen
        readers: dict[str, list[TimeSpan]] = {}
        for period in await self._periods(root, request, census.finder.now_ms):
            for path, spans in (await self._stale.below(root, *period.as_span())).items():
                readers[path] = [TimeSpan(*span) for span in union(readers.get(path, ()), spans)]
        return await paced(stale_within(census, root, readers))

    async def _periods(self, path: str, request: DismissRequest, latest_ms: int) -> list[Stretch]:
        """Return the times of a job's ticks that a request means, by its times and its days.

        Without an end, they end at `latest_ms`. After a change of the window, the ticks of one day can lie on both
        sides of a tick with the data of another day.
        """
        first_ms = NEVER + 1 if request.since_ms is None else request.since_ms
        last_ms = latest_ms if request.until_ms is None else request.until_ms
        of_days = [Stretch(NEVER, FOR_EVER)]
        if request.days is not None:
            windows = await self._problems.data_days.of_jobs([path])
            of_days = [Stretch(*span) for span in windows.spans(path, request.days, latest_ms)]
        return intersection(of_days, [Stretch(first_ms, last_ms)])

    async def _store(self, census: Census, by_root: ByRoot, seen: int | None, caller: Caller) -> int:
        """Propose the dismissals, and return the log index of the last one.

        They are refused if a tick has changed since the census, or since the list with the log index `seen`.
        """
        index = census.index
        seen_index = _index_seen(census, seen)
        for root, chosen in by_root.items():
            if chosen:
                spans = await paced(spans_of(census.finder.timelines, chosen))
                accepted = await self._dismissals.dismiss(spans, caller, seen_index=seen_index, root=root)
                index = accepted.index
        return index

    async def _view(self, survey: Survey, by_root: ByRoot, index: int) -> DismissalView:
        """Return the response for some dismissed ticks. A range that is stale for two roots counts once."""
        kinds_by_job: dict[str, dict[Ticks, str]] = {}
        for chosen in by_root.values():
            for path, with_kinds in chosen.items():
                kinds_by_job.setdefault(path, {}).update(with_kinds)

        listed_jobs = heapq.nsmallest(LISTED_MAX, kinds_by_job)
        windows = await self._problems.data_days.of_jobs(listed_jobs)
        entries = []
        for path in listed_jobs:
            kinds = kinds_by_job[path]
            newest = max(kinds, key=LAST_MS)
            entries.append(ticks_view(survey.census.finder.table, kinds, kinds[newest], windows))

        ranges = list(chain.from_iterable(kinds_by_job.values()))
        return DismissalView(
            dismissed=entries,
            jobs=len(kinds_by_job),
            grouped_jobs=job_groups(survey.census.finder.table, sorted(kinds_by_job)),
            ticks=total(ranges),
            unfinished=total(ticks for ticks in ranges if ticks.state in _NOT_ENDED),
            still_blocked=await paced(count_blocked(survey, kinds_by_job)),
            index=index,
        )

    async def _dismiss_doubts(self, request: DismissRequest, caller: Caller) -> DismissalView:
        """Accept the row counts of the doubtful ticks that the jobs of a request have in its period."""
        survey = await self._problems.survey(await self._problems.newest_index(), reach=Reach.of(caller.rights))
        census = survey.census
        chosen = Chosen()
        async for path in in_slices(_requested_jobs(census.finder.table, request, census.doubts)):
            periods = await self._periods(path, request, census.finder.now_ms)
            for doubt in census.doubts[path]:
                if any(period.has(doubt.tick_ms) for period in periods):
                    tick = one_tick(path, doubt.tick_ms, TickState.SUCCESS)
                    chosen.setdefault(path, []).append((tick, DOUBTFUL))
        by_root = _allowed(census.finder.table, {NOT_STALE: chosen}, caller)

        index = census.index
        allowed = chain.from_iterable(by_root[NOT_STALE].values())
        ticks = [(tick.path, tick.last_ms) for tick, _kind in allowed]
        if ticks and not request.dry_run:
            seen_index = _index_seen(census, request.seen)
            index = await self._dismissals.dismiss_doubts(ticks, caller, seen_index)
        return await self._view(survey, by_root, index)

    async def _dismiss_gaps(self, request: DismissRequest, caller: Caller) -> DismissalView:
        """Accept the gaps that the jobs of a request have now, within its days."""
        index = await self._problems.newest_index()
        table = self._dismissals.table
        readable = Reach.of(caller.rights)
        paths = _requested_jobs(table, request, table.rows.records)
        found = await self._problems.gaps.find([path for path in paths if readable.has_job(table, job_of(path))])
        periods: dict[str, Periods] = {}
        views: list[DismissedGapsView] = []
        async for path in in_slices(_operated(table, sorted(found), caller)):
            for gaps in found[path]:
                if chosen := within_days(table, path, gaps, request.days):
                    periods[path] = union(periods.get(path, ()), chosen)
                    views.append(view_of(path, gaps, chosen, request.days))
        if periods and not request.dry_run:
            index = await self._dismissals.dismiss_gaps(periods, caller)
        return replace(DismissalView.without_ticks(len(periods), index), uncovered=views[:LISTED_MAX])

    async def _dismiss_callbacks(
        self, request: DismissRequest, scopes: Sequence[Scope], caller: Caller
    ) -> DismissalView:
        """Dismiss the failed callbacks of the DAGs in some scopes."""
        await self._problems.newest_index()  # this agent may lag behind the list that the user has seen
        callbacks = await self._callbacks.of(scopes, caller)
        index = await self._callbacks.dismiss(callbacks, caller, dry_run=request.dry_run)
        jobs = {(one.view.project, one.view.job) for one in callbacks}
        return replace(DismissalView.without_ticks(len(jobs), index), runs=[one.view.run for one in callbacks])

    async def _dismiss_events(self, request: DismissRequest, scopes: Sequence[Scope], caller: Caller) -> DismissalView:
        """Dismiss the failed runs of events that a request names, or else all of those in some scopes."""
        if request.runs:
            events = await self._events.named(request.runs, caller)
        else:
            events, _index = await self._events.of(scopes, caller, await self._problems.newest_index())
        index = await self._events.dismiss(events, caller, dry_run=request.dry_run)
        jobs = {(event.project, event.job) for event in events}
        return replace(DismissalView.without_ticks(len(jobs), index), runs=[event.run_id for event in events])


def _check(request: DismissRequest, caller: Caller) -> None:
    """Raise Refusal("invalid") if a request lacks its reason, selects nothing, or selects in two ways at once."""
    if not caller.why.strip() and not request.dry_run:
        raise Refusal("invalid", worded("reason: explain why these ticks need no repair"), 422)
    means_events = request.runs or request.events
    means_ticks = request.problems or request.has_period or request.stale
    has_times = request.since_ms is not None or request.until_ms is not None
    means_others = (means_events, request.problems, request.stale, request.doubtful, request.callbacks)
    if request.uncovered and (has_times or any(means_others)):
        raise Refusal("invalid", "uncovered: can only be combined with jobs, a namespace or days", 422)
    if request.doubtful and any((means_events, request.problems, request.stale)):
        raise Refusal("invalid", "doubtful: can only be combined with jobs, a namespace or a period", 422)
    if request.callbacks and any((means_events, means_ticks, request.doubtful)):
        raise Refusal("invalid", "callbacks: can only be combined with jobs or a namespace, not ticks or events", 422)
    if means_events and means_ticks:
        raise Refusal("invalid", "expected either failed events or ticks, got both", 422)
    if request.runs:
        if request.events or request.jobs or request.namespace:
            raise Refusal("invalid", "select failed events by run or by job, not both", 422)
        return
    if request.problems:
        if request.jobs or request.has_period:
            raise Refusal("invalid", "select either by problem ID or by job and period, not both", 422)
        return
    is_limited = request.jobs or request.namespace or request.has_period
    if request.project is None or not is_limited:
        raise Refusal("invalid", "expected problems, or a project with jobs, a namespace or a period", 422)
    if request.since_ms is not None and request.until_ms is not None and request.since_ms > request.until_ms:
        raise Refusal("invalid", "since: must not be later than `until`", 422)


def _only_jobs(by_root: ByRoot, is_kept: Callable[[str], bool]) -> ByRoot:
    """Return the ticks of those jobs that pass a test."""
    kept = ByRoot()
    for root, chosen in by_root.items():
        kept[root] = {path: ranges for path, ranges in chosen.items() if is_kept(path)}
    return kept


def _index_seen(census: Census, of_list: int | None) -> int:
    """Return the log index after which a tick must not have changed, for its dismissal to be accepted.

    That is the index of the census, or that of the list which the operator has seen, if this is older.
    """
    return census.index if of_list is None else min(census.index, of_list)


def _allowed(table: Table, by_root: ByRoot, caller: Caller) -> ByRoot:
    """Return the ticks of the jobs of which the caller is an operator. Raises Refusal if only others are chosen."""
    operated = Reach.of(caller.rights, Role.OPERATOR)
    if operated.everywhere:
        return by_root
    allowed = _only_jobs(by_root, partial(operated.has_job, table))
    first_job = next(chain.from_iterable(by_root.values()), None)
    if first_job is not None and not any(allowed.values()):
        caller.rights.require(Role.OPERATOR, *place_of(table, job_of(first_job)))  # always raises here
    return allowed


def _operated(table: Table, paths: Sequence[str], caller: Caller) -> list[str]:
    """Return those of some jobs of which the caller is an operator. Raises Refusal if there are only others."""
    return list(_allowed(table, {NOT_STALE: {path: [] for path in paths}}, caller)[NOT_STALE])


def _requested_jobs(table: Table, request: DismissRequest, paths: Iterable[str]) -> list[str]:
    """Return those of some jobs that are in the project and the namespace of a request, and among its jobs if any."""
    keys = None
    if request.jobs and request.project is not None:  # `_check` has refused jobs without a project
        keys = frozenset((request.project, name) for name in request.jobs)
    scope = Scope(request.project, request.namespace, keys=keys)
    return [path for path in paths if scope.has(table, path)]
