"""The findings of the `problem` event: one for each root job of each problem.

An endpoint hears of the roots that affect a job which names it, and sees them as that job's namespace does.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from agent.days.alerts import day_sets
from agent.days.alerts.announcements import Subscribers, announcement_key
from agent.days.alerts.missing_inputs import backfilled_ticks, lacks_input, reads_any, repaired_ticks
from agent.days.alerts.open_alerts import told_of
from agent.days.alerts.problem_messages import oldest_root, problem_facts
from agent.days.alerts.source import PATIENCE_MS, Draft, Finding, Source, needs_of
from agent.days.problems.census.open_kinds import OpenKind
from agent.days.problems.report.remedies import remedy_of
from agent.days.problems.report.reports import Reports
from agent.days.problems.scopes import ALL_JOBS, JOBS_MAX
from agent.days.problems.survey.causes import Cause
from agent.days.problems.survey.excluded_ticks import Excluded
from agent.days.problems.survey.groups import UNFINISHED_KIND, Group
from agent.days.problems.survey.root_causes import general_cause
from agent.days.problems.survey.survey import Survey, total
from agent.days.problems.survey.wait_graph import WaitGraph, open_below
from agent.days.problems.tick_ranges import Ticks
from agent.days.problems.wait_notes import jobs_without_agent
from agent.lineage.job_keys import job_of, record_of
from agent.runtable.rows.notification_rows import Announcement, Told
from agent.runtable.ticks import job_names
from agent.service.data_days import JobWindows
from agent.util.pacing import Steps, paced
from agent.util.time_sets import Periods, union


@dataclass(slots=True, kw_only=True, eq=False)
class _Missing(Finding):
    """A finding with its root nodes in the survey. Its `group` is the ID of their problem."""

    nodes: Sequence[int]


class MissingSource(Source[_Missing]):
    """The problems in a survey. `with_follow_ups` contains the jobs that also have `on: stale`."""

    causes_change = True

    def __init__(self, reports: Reports, survey: Survey, with_follow_ups: Subscribers) -> None:
        self._reports = reports
        self._survey = survey
        self._finder = survey.census.finder
        self._with_follow_ups = with_follow_ups
        self._undecided = dict[str, list[Ticks]]()  # by job

    def find(self) -> Steps[None]:
        """Compute the findings."""
        graph = self._survey.graph
        nodes_by_cause = dict[tuple[str, str], list[int]]()
        for group in sorted(self._survey.groups.values(), key=lambda group: group.id != group.alert_id):
            undecided = is_undecided(graph, group)
            for number in group.roots:
                if undecided:
                    self._undecided.setdefault(graph.path_of(number), []).append(graph.nodes[number].ticks)
                elif group.excluded is not Excluded.SILENTLY or group.holds_up_others:
                    nodes_by_cause.setdefault((group.alert_id, graph.path_of(number)), []).append(number)
                yield
        found = []
        without_agent = yield from jobs_without_agent(self._finder.table)
        for (cause, root), nodes in nodes_by_cause.items():
            group = self._survey.group_of[nodes[0]]
            jobs = yield from affected_jobs(graph, group, nodes)
            days = {root: day_sets.of_ticks(self._finder.timelines, graph.ticks_of(nodes))}
            finding = _Missing(cause=cause, root=root, jobs=jobs, wrong=days, idle=days, group=group.id, nodes=nodes)
            endings = [general_cause(graph, number) for number in nodes]
            finding.is_expired = endings[0].cause is Cause.GONE or any(ending.lacks_log for ending in endings)
            never_ran = group.kind in (OpenKind.UPSTREAM_FAILED, OpenKind.MISSED)
            hides_its_blocker = group.kind == OpenKind.BLOCKED and graph.is_hidden_from_caller(root)
            may_await = never_ran or hides_its_blocker
            awaits_input = may_await and reads_any(self._finder, root, days[root], repaired_ticks)
            may_rebuild = never_ran and root not in without_agent
            is_rebuilding = may_rebuild and self._is_rebuilding(root, max(map(graph.last_ms, nodes)))
            if awaits_input or is_rebuilding or all(map(self._finder.superseding_repair, graph.ticks_of(nodes))):
                finding.patience_ms = PATIENCE_MS
            found.append(finding)
            yield
        self.findings = found

    def _is_rebuilding(self, job: str, tick_ms: int) -> bool:
        """Return whether a later tick is under way and in no trouble, and its success would close an earlier one."""
        finder = self._finder
        needs = finder.needs(job)
        if needs.takes_only_followed_value:  # it misses nothing once its cursor has fetched those rows later
            schedules = finder.table.rows.schedules
            followed = (one for one in job_names.followed_jobs(finder.table, job) if one in schedules)
            if any(schedules[one].terms.has_state and self._is_rebuilding(one, tick_ms) for one in followed):
                return True
        if not needs.kind.closes_earlier:
            return False
        later = (ticks for ticks in finder.unfinished_ticks(job) if ticks.last_ms > tick_ms)
        return any(finder.traced_tick(ticks).why_open is None for ticks in later)

    def adopt(self, row: Announcement) -> Iterator[Told]:
        """Yield the jobs that the message named, or its whole cause if that list was truncated."""
        named = {job_names.meant(self._finder.table, job) for job in row.facts.jobs}
        is_truncated = row.facts.job_count > len(named)
        unlisted = named.union(self._undecided if is_truncated else ())
        for finding in self.findings:
            group = self._survey.groups[finding.group]
            ids_in_0_26 = group.last_line_ids if row.facts.exception is None else ()
            if row.problem in (group.id, group.alert_id, *ids_in_0_26) and (is_truncated or finding.root in named):
                unlisted.discard(finding.root)
                yield from told_of([finding])
        for job in unlisted:  # these may be in a repair, or have another cause by now
            anchor = day_sets.at_times([row.root_ms])
            yield Told(row.problem, job, job, union(anchor, self.in_progress(job, day_sets.ALL_DAYS)))

    def in_progress(self, job: str, _days: Periods) -> Periods:
        """Return the days in a repair or backfill, and those whose cause is still being read."""
        ranges = (*self._undecided.get(job, ()), *backfilled_ticks(self._finder, job))
        return day_sets.of_ticks(self._finder.timelines, ranges)

    def unfixed(self, job: str, days: Periods) -> Periods:
        """Return the days that are missing for any reason, or in progress."""
        missing = day_sets.of_ticks(self._finder.timelines, self._survey.census.open.get(job, ()))
        return union(missing, self.in_progress(job, days))

    def is_blocked(self, job: str, days: Periods, in_command: Mapping[str, Periods]) -> bool:
        """Return whether an input of the days is missing, or is a stale build that needs an operator."""
        return lacks_input(self._finder, job, days, self._stale_builds, in_command)

    @cached_property
    def _stale_builds(self) -> set[str]:
        """The full rebuilds in open `stale` alerts that are still stale. Others are stale for a moment every night."""
        table = self._finder.table
        rows = (row for row in table.rows.announced.values() if row.facts.kind == "stale")
        builds = {told.job for row in rows for told in row.told if told.days == day_sets.ALL_DAYS}
        return {job for job in builds if not record_of(table, job_of(job)).stale.is_empty}

    def follows_up(self, job: str) -> bool:
        """Return whether the job has `on: stale`. Other receivers have never seen a key opened twice."""
        return job in self._with_follow_ups

    async def needs(self, findings: Sequence[_Missing]) -> set[str]:
        """Return the command's verb and options, and the problem's ID unless the command simply names the root jobs."""
        group = self._part_of_group(findings)
        below = await paced(open_below(self._survey.graph, group.roots))
        command = (await paced(remedy_of(self._survey, group, below, JobWindows()))).command
        if command is None or group.excluded is Excluded.SILENTLY:
            return set()
        needs = needs_of(command)
        if "problem" not in command.option_names or len(findings) > JOBS_MAX:
            needs.add(group.id)
        return needs

    async def draft(self, endpoint: str, findings: Sequence[_Missing]) -> Draft:
        """Describe the problem as if it had no other roots."""
        group = self._part_of_group(findings)
        group_of = self._survey.group_of | dict.fromkeys(group.roots, group)
        survey = replace(self._survey, groups=self._survey.groups | {group.id: group}, group_of=group_of)
        (view,) = (await self._reports.of(survey, ALL_JOBS, group.id, 1)).problems
        root = oldest_root(survey, group)
        key = announcement_key(endpoint, group.id, root.path, root.first_ms)
        return Draft(problem_facts(view, key), group.id, root.path, root.first_ms)

    def _part_of_group(self, findings: Sequence[_Missing]) -> Group:
        survey = self._survey
        whole = survey.groups[findings[0].group]
        roots = [number for finding in findings for number in finding.nodes if survey.group_of[number] is whole]
        return replace(whole, roots=roots, tick_count=total(survey.graph.ticks_of(roots)))


def is_undecided(graph: WaitGraph, group: Group) -> bool:
    """Return whether a problem is being repaired, or its cause has not been read yet."""
    return group.kind == OpenKind.REPAIRING or general_cause(graph, group.roots[0]).cause is Cause.UNREAD


def affected_jobs(graph: WaitGraph, group: Group, roots: Sequence[int]) -> Steps[list[str]]:
    """Return the jobs with ticks that are open because of some roots. A repair that only queues does not count."""
    own = () if group.excluded is Excluded.SILENTLY else roots
    nodes = (graph.nodes[number] for number in (*own, *(yield from open_below(graph, roots))))
    unaffected = (None, OpenKind.REPAIRING) if group.kind == UNFINISHED_KIND else (None,)
    return list(dict.fromkeys(node.ticks.path for node in nodes if node.why_open not in unaffected))
