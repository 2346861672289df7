"""The use case: what is wrong, and what repairs it. Every list, page and metric of open ticks comes from here."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Final, NamedTuple

from agent.days.gaps.finder import GapFinder
from agent.days.problems.census.job_needs import JobNeeds
from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.deployments import stale_roots
from agent.days.problems.freshness import is_too_old
from agent.days.problems.held_jobs import HeldJobs
from agent.days.problems.problem_views import ProblemReport
from agent.days.problems.report.changed_jobs import ChangedJobs
from agent.days.problems.report.expected_ends import UsualDurations
from agent.days.problems.report.gap_entries import GapEntries
from agent.days.problems.report.reports import AffectedBy, Reports
from agent.days.problems.report.stale_entries import StaleTables
from agent.days.problems.scopes import Scope
from agent.days.problems.survey.endings import EndedRun, Endings
from agent.days.problems.survey.root_causes import general_cause
from agent.days.problems.survey.survey import Census, Survey, part_of, stale_id, take_census, take_survey
from agent.days.problems.survey.wait_graph import WaitGraph, open_below
from agent.days.problems.tick_ranges import Ticks
from agent.days.stale.stale_ticks import StaleTicks
from agent.errors import Refusal
from agent.runtable import levels
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.table import Table
from agent.service.auth.reach import UNLIMITED, Reach
from agent.service.context import Context, not_found
from agent.service.data_days import DataDayFinder
from agent.service.jobs.catalog import Catalog
from agent.util.clock import loop_time
from agent.util.pacing import Steps, paced

# A result is used again for so many times as long as it took, so it costs 5 % of a processor.
REUSE_TIME_FACTOR: Final = 20
KEPT_S: Final = 1.0  # and for so long while nothing changes; deadlines pass without a change
CHEAP_S: Final = 0.02  # a result that costs less than this is computed again after each change
PATIENCE_S: Final = 1.0  # a list waits no longer for causes
READS_MAX: Final = 200  # runs that a list waits for
READS_PARTIAL: Final = 40  # runs that it waits for if more than READS_MAX are unread: it lacks causes anyway
ACTION_PATIENCE_S: Final = 20.0  # the same for an action on a group, which needs all causes
ROUNDS_MAX: Final = 3  # the cause of one run can lead to another run
SURVEYS_MAX: Final = 50  # in memory, one for each reach (P12)


class Basis(NamedTuple):
    """What a result is computed from: the run table at a log index, and the causes of failures read by then."""

    log_index: int
    causes_read: int = 0  # always 0 for a result that does not depend on causes


class Matches(NamedTuple):
    """The ticks that a text selects, by job. by_display_text: those whose cause has the text only in `why_text`."""

    ticks: dict[JobKey, list[Ticks]]
    by_display_text: dict[JobKey, list[Ticks]]


@dataclass(frozen=True, slots=True)
class Kept[T]:
    """A result to use again.

    Attributes:
        basis: what was known when its computation began.
        at_s, took_s: when the computation ended, and its processor time.
    """

    result: T
    basis: Basis
    at_s: float
    took_s: float

    def serves(self, now: Basis, min_index: int, reuse_factor: int) -> bool:
        """Return whether the result can be used again: for a moment if nothing has changed, or if it was costly.

        Args:
            now: the basis that a new result would have.
            min_index: the log index that a result must include.
            reuse_factor: with 20, a result that took 0.1 s is used for 2 s.
        """
        index = self.basis.log_index
        if is_too_old(self.at_s, index):  # a consistent read takes no result from before its start
            return False
        age_s = loop_time() - self.at_s
        if self.basis == now and age_s < KEPT_S:
            return True
        if index < min_index or self.took_s <= CHEAP_S:  # it lacks a required change, or a new one is cheap
            return False
        return age_s < reuse_factor * self.took_s


class Problems:
    """The open and the stale ticks of all jobs. Its methods raise Refusal unless they are `available`."""

    def __init__(
        self, context: Context, catalog: Catalog, stale: StaleTicks, affected_by: AffectedBy, stale_tables: StaleTables
    ) -> None:
        self._context = context
        self._catalog = catalog
        self._stale = stale
        self._needs = JobNeeds(context, catalog)
        self.endings = Endings(context)
        self.held_jobs = HeldJobs(catalog)
        self.gaps = GapFinder(context, catalog)
        self.gap_entries = GapEntries(catalog, self.gaps)
        self.data_days = DataDayFinder(context, catalog)
        self.reports = Reports(
            UsualDurations(context), ChangedJobs(context, catalog), self.data_days, affected_by, stale_tables
        )
        self._census: Kept[Census] | None = None
        self._surveys: dict[Reach, Kept[Survey]] = {}
        self._counting = asyncio.Lock()
        self._surveying = asyncio.Lock()

    @property
    def available(self) -> bool:
        """Whether the cluster keeps tick records. It does not while an agent is older than the previous release."""
        return self._context.replica.is_recent

    async def finder(self, *, all_needs: bool = True, draft: Table | None = None) -> OpenTickFinder:
        """Return the finder of open ticks for one request. Raises Refusal if the release of an agent is too old.

        The finder must know whether a job needs all its ticks or only the latest. With `all_needs`, that is read from
        the spec of every job. Otherwise it is read only where it decides which ticks are a problem. `draft` takes
        the place of the run table.
        """
        self._context.replica.refuse_newer(levels.PREVIOUS)
        needs = await self._needs.read(every=all_needs)
        return OpenTickFinder(draft or self._context.replica.table, needs, self._context.now_ms())

    async def census(self, min_index: int = 0, reuse_factor: int = REUSE_TIME_FACTOR) -> Census:
        """Return the open and the stale ticks, without causes. However many ask, they are found only now and then.

        Args:
            min_index: the log index that it must include.
            reuse_factor: a result is used again for so many times as long as it took.
        """
        async with self._counting:
            index = self._context.replica.applied_index
            basis = Basis(index)
            if self._census is None or not self._census.serves(basis, min_index, reuse_factor):
                began_s = time.thread_time()
                finder = await self.finder(all_needs=False)
                census = await paced(take_census(finder, index))
                self._census = Kept(census, basis, loop_time(), time.thread_time() - began_s)
            return self._census.result

    async def survey(
        self, min_index: int = 0, patience_s: float = PATIENCE_S, reads: int = READS_MAX, reach: Reach = UNLIMITED
    ) -> Survey:
        """Return the open ticks with their roots and groups.

        Args:
            min_index: as for `census`.
            patience_s, reads: for how long, and for how many runs, it waits for causes that are not read yet.
            reach: it has only the ticks of these jobs, and the ticks that these wait for.
        """
        until_s = loop_time() + patience_s
        survey = await self._surveyed(min_index, reach, fresh=False)
        for _ in range(ROUNDS_MAX):  # the cause of one run can lead to further runs
            unread = unread_runs(survey.graph)
            read_before = self.endings.count
            can_read_all = len(unread) <= reads
            # If the result will lack causes anyway, wait only for a few.
            awaited_count = reads if can_read_all else min(reads, READS_PARTIAL)
            await self.endings.read(unread, awaited_count, until_s - loop_time())
            if not unread or self.endings.count == read_before:  # all causes are known, or none has arrived in time
                break
            survey = await self._surveyed(min_index, reach, fresh=True, census=survey.census)
            reads = max(0, reads - len(unread))
        return survey

    async def _surveyed(self, min_index: int, reach: Reach, *, fresh: bool, census: Census | None = None) -> Survey:
        """Return a kept or a new survey, without waiting for unread causes.

        Args:
            fresh: a kept survey serves only if nothing has changed since, however costly it was.
            census: the one to use for a new survey. By default that is the caller's part of the present one.
        """
        async with self._surveying:
            read_count = self.endings.count
            now = Basis(self._context.replica.applied_index, read_count)
            kept = self._surveys.get(reach)
            # A kept survey serves for this many times as long as its computation took.
            reuse_factor = 0 if fresh else REUSE_TIME_FACTOR
            if kept is not None and kept.serves(now, min_index, reuse_factor):
                return kept.result

            began_s = time.thread_time()
            if census is None:
                whole = await self.census(min_index)
                census = await part_of(whole, reach)
            survey = await paced(take_survey(census, self.endings, reach))
            self._forget_old_surveys(now)
            took_s = time.thread_time() - began_s
            self._surveys[reach] = Kept(survey, Basis(census.index, read_count), loop_time(), took_s)
            return survey

    def _forget_old_surveys(self, now: Basis) -> None:
        """Free the memory of the surveys that no request would use again, and leave space for one more."""
        usable = [
            (reach, kept)
            for reach, kept in self._surveys.items()
            if kept.serves(now, min_index=0, reuse_factor=REUSE_TIME_FACTOR)
        ]
        self._surveys = dict(usable[-(SURVEYS_MAX - 1) :])

    async def report(
        self, scope: Scope, only: str | None = None, limit: int = 20, min_index: int = 0, reach: Reach = UNLIMITED
    ) -> ProblemReport:
        """Return what is wrong with some jobs. Raises Refusal for an unknown project, namespace, job or problem.

        Args:
            only: the id of the one group to show.
            limit: groups of each sort.
            min_index: a log index that this agent has applied, which it must include; 0 = none.
            reach: as for `survey`.
        """
        self.check(scope, reach)
        if min_index:  # the caller must also see which ticks its change has made stale
            min_index = await self.newest_index()
        survey = await self.survey(min_index, reach=reach)
        if only is not None:
            _check_ids(survey, [only])
        await asyncio.sleep(0)  # freeing the previous survey took milliseconds, so other tasks go first
        return await self.reports.of(survey, scope, only, limit)

    async def newest_index(self) -> int:
        """Return the present log index, once the stale ticks follow from all results so far."""
        await self._stale.catch_up()
        return self._context.replica.applied_index

    def check(self, scope: Scope, reach: Reach) -> None:
        """Raise Refusal if the caller has no such project, namespace or job. An empty report would look healthy."""
        table = self._context.replica.table
        reach.require_namespace(table, scope.project, scope.namespace)
        if scope.job is None:
            return
        projects = self._catalog.projects() if scope.project is None else [scope.project]
        jobs_by_project = [reach.jobs_of(table, project) for project in projects]
        if not any(scope.job in jobs for jobs in jobs_by_project):
            raise not_found("unknown_job", "job", scope.job, chain.from_iterable(jobs_by_project))

    async def complete(self, ids: Collection[str] = (), reach: Reach = UNLIMITED) -> Survey:
        """Return the present survey with all causes, for an action on the groups `ids`.

        The cause of a failed run is read from its record and its log, which takes time. Groups of stale ticks need no
        causes, so the first survey waits for none. Raises Refusal("unknown_problem", "causes_unread").
        """
        index = await self.newest_index()
        survey = await self.survey(index, patience_s=0, reads=0, reach=reach)  # with the causes known so far
        if survey.unread and not _are_all_stale(survey.census, ids):
            survey = await self._with_all_causes(survey, index, reach)
        _check_ids(survey, ids)
        return survey

    async def _with_all_causes(self, survey: Survey, index: int, reach: Reach) -> Survey:
        """Repeat a survey until no cause is unread, since each can lead to more runs. Raises Refusal if too slow."""
        until_s = loop_time() + ACTION_PATIENCE_S
        while survey.unread and loop_time() < until_s:
            read_before = self.endings.count
            reads = ROUNDS_MAX * survey.unread + READS_MAX  # enough for all, also for those that they lead to
            survey = await self.survey(index, until_s - loop_time(), reads, reach)
            if self.endings.count == read_before:  # no further cause has arrived
                break
        if survey.unread:
            text = f"the causes of {survey.unread} failed runs are still being determined; try again, or select by job"
            raise Refusal("causes_unread", text, 503, retry_after_s=5)
        return survey

    async def select(self, ids: Collection[str], reach: Reach = UNLIMITED) -> dict[JobKey, list[Ticks]]:
        """Return the ticks of some groups by job: open roots with the open ticks that they hold up, or stale ticks.

        Raises Refusal as `complete`.
        """
        survey = await self.complete(ids, reach)
        by_job = await _with_ticks_below(survey.graph, await paced(_selected_roots(survey, ids)))
        for root in stale_roots(survey.census, ids):
            for ticks in survey.census.marked_and_stale(root):
                by_job.setdefault(ticks.key, []).append(ticks)
        return by_job

    async def match(self, text: str, reach: Reach = UNLIMITED) -> Matches:
        """Return the roots whose own cause has a text, in any case, with the open ticks that they hold up.

        Raises Refusal as `complete`.
        """
        survey = await self.complete((), reach)
        by_fixed_wording, by_display_text = await paced(_matching_roots(survey, text.casefold()))
        return Matches(
            await _with_ticks_below(survey.graph, sorted((*by_fixed_wording, *by_display_text))),
            await _with_ticks_below(survey.graph, by_display_text),
        )


def unread_runs(graph: WaitGraph) -> list[EndedRun]:
    """Return the failed runs of a graph whose causes are not read yet, in the order in which to read them.

    The newest run of each range of ticks comes first, because older ticks can borrow its cause. `graph.unread` has for
    each run the number of newer ticks in its range.
    """
    return sorted(graph.unread, key=graph.unread.__getitem__)


async def _with_ticks_below(graph: WaitGraph, roots: Sequence[int]) -> dict[JobKey, list[Ticks]]:
    """Return some roots and the open ticks that they hold up, by job."""
    below = await paced(open_below(graph, roots))
    by_job: dict[JobKey, list[Ticks]] = {}
    for number in (*roots, *below):
        node = graph.nodes[number]
        if node.why_open is not None and not graph.is_hidden_from_caller(node.ticks.path):
            by_job.setdefault(node.ticks.key, []).append(node.ticks)
    return by_job


def _selected_roots(survey: Survey, ids: Collection[str]) -> Steps[Sequence[int]]:
    """Return the roots that one of some ids selects."""
    roots = []
    for number, group in survey.group_of.items():
        if group.is_selected(number, ids):
            roots.append(number)
        yield
    return roots


def _matching_roots(survey: Survey, text: str) -> Steps[tuple[list[int], list[int]]]:
    """Return the roots whose cause has a lowercase text in its fixed wording, and those with it only on display."""
    by_fixed_wording, by_display_text = [], []
    for number in survey.group_of:
        cause = general_cause(survey.graph, number)
        lines = (cause.output, cause.exception, cause.group_line)
        if any(text in f"{cause.why}: {line}".casefold() for line in lines):
            by_fixed_wording.append(number)
        elif any(text in f"{cause.why_text}: {line}".casefold() for line in lines):
            by_display_text.append(number)
        yield
    return by_fixed_wording, by_display_text


def _are_all_stale(census: Census, ids: Collection[str]) -> bool:
    """Return whether there are ids, and each names a group of stale ticks."""
    stale_ids = set(map(stale_id, census.stale_by))
    return bool(ids) and all(stale_roots(census, [each]) for each in set(ids) - stale_ids)


def _check_ids(survey: Survey, ids: Collection[str]) -> None:
    """Raise Refusal("unknown_problem") if one of some ids names no group of a survey."""
    if not ids:
        return
    known = set(map(stale_id, survey.census.stale_by))
    for group in survey.groups.values():
        known |= group.ids
    for each in dict.fromkeys(ids):
        if each not in known and not stale_roots(survey.census, [each]):
            text = f"there is no problem {each!r}: it was resolved, or its ID changed; see `prime problems`"
            raise Refusal("unknown_problem", text, 404)
