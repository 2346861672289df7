"""The event `problem`: one message for each problem, and one when it is gone.

An endpoint gets the problems that include an open tick of a job which names it. It sees them as the job's namespace
does. The id of a problem follows its cause, so it changes during a retry, or while a log is out of reach. An
announcement therefore has an anchor too, one root tick. It stands for the problem with that id, or with that root.
An announcement of 0.26.0, which grouped failures by their last lines, stands for all problems that it would include.

A job that also has `on: stale` gets a follow-up when the command in the message no longer repairs the problem.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from agent.days.alerts.alert_causes import reach_of_alerts
from agent.days.alerts.announcements import (
    Place,
    Subscribers,
    Subscriptions,
    announce,
    announcement_key,
    endpoints_of,
    new_announcement,
)
from agent.days.alerts.ending_alerts import ENDING_KINDS
from agent.days.alerts.level23.doubt_alerts import OldDoubtAlerts
from agent.days.alerts.missing_inputs import backfilled_ticks
from agent.days.alerts.missing_source import affected_jobs, is_undecided
from agent.days.alerts.problem_messages import lasting_command, oldest_root, problem_facts
from agent.days.alerts.source import Draft
from agent.days.problems.census.open_kinds import OpenKind
from agent.days.problems.problems import REUSE_TIME_FACTOR, Problems
from agent.days.problems.scopes import ALL_JOBS
from agent.days.problems.survey.excluded_ticks import Excluded
from agent.days.problems.survey.groups import Group
from agent.days.problems.survey.survey import Survey
from agent.days.problems.tick_ranges import Ticks
from agent.days.tables.doubts import Doubts
from agent.errors import Refusal
from agent.runtable import levels
from agent.runtable.rows.notification_rows import Announcement, EventKind
from agent.runtable.ticks import job_names
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.submit.tick_alerts import TickAlerts
from agent.store.errors import StoreError
from agent.util.clock import loop_time
from agent.util.pacing import Steps, in_slices, paced
from agent.util.suggested_commands import SuggestedCommand, stored_option_names

log: Final = logging.getLogger("agent.service.alerts.problem_alerts")


@dataclass(frozen=True, slots=True)
class _Wanted:
    """A problem of which an endpoint should know. job: the `project/job` that names the endpoint."""

    group: Group
    endpoint: str
    job: str
    place: str


class OldProblemAlerts:
    """The rules. What it remembers may be lost without harm."""

    def __init__(
        self, context: Context, catalog: Catalog, problems: Problems, alerts: TickAlerts, judge: Doubts
    ) -> None:
        self._context = context
        self._problems = problems
        self._alerts = alerts
        self._subscriptions = Subscriptions(catalog, EventKind.PROBLEM)
        self._doubts = OldDoubtAlerts(context, catalog, problems, alerts, judge)
        self._term = 0
        self._seen: set[str] = set()  # the keys of the messages that the last look would have sent
        self._with_follow_ups = Subscriptions(catalog, EventKind.STALE)
        self._new_commands: dict[str, str] = {}  # by key, of the follow-ups that the last check would have sent
        self._follow_up_s = 0.0  # the earliest time of the next check

    async def look(self) -> bool:
        """Propose each difference that the last look has found too. Return whether another look is needed."""
        replica = self._context.replica
        seen = set[str]()
        term = replica.term
        if term != self._term:
            self._term, self._seen = term, set()
        census = await self._problems.census()
        places = await self._subscriptions.among(census.open)
        announced: dict[Place, dict[str, Announcement]] = {place: {} for place in places}
        for key, row in replica.table.rows.announced.items():
            if _is_about_ticks(row):
                announced.setdefault((row.project, row.namespace), {})[key] = row
        surveys = {}
        for place, rows in announced.items():
            try:
                survey = await self._problems.survey(reach=reach_of_alerts(*place))
                await self._reconcile(survey, places.get(place, {}), rows, seen, term)
                surveys[place] = survey
            except (Refusal, StoreError) as error:
                log.warning("a problem was not announced", extra={"namespace": "/".join(place), "error": str(error)})
        self._seen = seen
        await self._doubts.reconcile(census.doubts, term)
        if loop_time() >= self._follow_up_s:
            began_s = time.thread_time()
            await self._follow_up(surveys, term)
            self._follow_up_s = loop_time() + REUSE_TIME_FACTOR * (time.thread_time() - began_s)
        return bool(self._seen or self._new_commands)

    async def _follow_up(self, surveys: dict[Place, Survey], term: int) -> None:
        """Send the new command of each announced problem whose old one no longer works, if two checks agree on it."""
        table = self._context.replica.table
        rows = {key: row for key, row in table.rows.announced.items() if _is_about_ticks(row)}
        job_by_key = {key: job_names.meant(table, f"{row.project}/{row.job}") for key, row in rows.items()}
        subscribers = await self._with_follow_ups.among(job_by_key.values())
        indexes = {place: await paced(_Index.of(surveys[place])) for place in subscribers if place in surveys}
        confirmed, self._new_commands = self._new_commands, {}
        async for key, row in in_slices(rows.items()):
            place = (row.project, row.namespace)
            if place not in indexes or job_by_key[key] not in subscribers[place]:
                continue
            try:
                if updated := await self._with_new_command(indexes[place], row):
                    self._new_commands[key] = updated.facts.command
                    if confirmed.get(key) == updated.facts.command:
                        await announce(self._context, key, updated, term)
            except (Refusal, StoreError) as error:
                log.warning("a follow-up was not sent", extra={"job": job_by_key[key], "error": str(error)})

    async def _with_new_command(self, index: _Index, row: Announcement) -> Announcement | None:
        """Return an announcement with its current facts, or None if its command is still the next thing to type."""
        survey = index.survey
        groups = index.groups_of(row)
        if survey.unread or not groups or any(group.kind == OpenKind.REPAIRING for group in groups):
            return None
        group = groups[-1]  # the one with its anchor
        if group.excluded is Excluded.SILENTLY:
            return None
        (view,) = (await self._problems.reports.of(survey, ALL_JOBS, group.id, 1)).problems
        facts = problem_facts(view, row.facts.key, with_exception=row.facts.exception is not None)
        command = lasting_command(view)
        if command is None or facts.command == row.facts.command:
            return None
        if not group.closed and _has_only_grown(row, command):
            return None
        root = oldest_root(survey, group)
        return replace(row, facts=facts, root=root.path, root_ms=root.first_ms)

    async def _reconcile(
        self, survey: Survey, subscribers: Subscribers, rows: dict[str, Announcement], seen: set[str], term: int
    ) -> None:
        """Make the announcements of a namespace match its problems. seen: the keys of due messages are added."""
        known = set()
        index = await paced(_Index.of(survey))
        async for key, row in in_slices(rows.items()):
            groups = index.groups_of(row)
            known |= {(row.endpoint, group.alert_id) for group in groups}
            if groups and (moved := index.moved(row, groups)) != row:
                await announce(self._context, key, moved, term)
            elif not (groups or survey.unread or index.is_open(row)):
                seen.add(key)
                if key in self._seen:
                    await announce(self._context, key, None, term)
        for wanted in await paced(_wanted(survey, subscribers)):
            if (wanted.endpoint, wanted.group.alert_id) not in known:
                root = oldest_root(survey, wanted.group)
                key = announcement_key(wanted.endpoint, wanted.group.id, root.path, root.first_ms)
                seen.add(key)
                if key in self._seen:
                    await announce(self._context, key, await self._announcement(survey, wanted, root, key), term)

    async def _announcement(self, survey: Survey, wanted: _Wanted, root: Ticks, key: str) -> Announcement:
        (view,) = (await self._problems.reports.of(survey, ALL_JOBS, wanted.group.id, 1)).problems
        facts = problem_facts(view, key, with_exception=self._context.replica.table.rows.level >= levels.EXCEPTIONS)
        draft = Draft(facts, wanted.group.id, root.path, root.first_ms)
        return await new_announcement(self._alerts, wanted.endpoint, wanted.place, wanted.job, draft)


@dataclass(frozen=True, slots=True)
class _Index:
    """The groups of a survey by each of their ids, and its roots by job."""

    survey: Survey
    by_id: dict[str, Group]
    roots: dict[str, list[tuple[Ticks, Group]]]
    by_last_line_id: dict[str, list[Group]]

    @classmethod
    def of(cls, survey: Survey) -> Steps[_Index]:
        index = cls(survey, {}, {}, {})
        for number, group in survey.group_of.items():
            ticks = survey.graph.nodes[number].ticks
            index.roots.setdefault(ticks.path, []).append((ticks, group))
            if group.excluded is not Excluded.SILENTLY:  # it can inherit the id of a problem that was resolved
                index.by_id[group.id] = group
                index.by_id.setdefault(group.former_ids.get(number, group.id), group)
            yield
        for group in survey.groups.values():
            for last_line_id in group.last_line_ids if group.excluded is Excluded.NO else ():
                index.by_last_line_id.setdefault(last_line_id, []).append(group)
            yield
        return index

    def groups_of(self, row: Announcement) -> list[Group]:
        """Return the groups that an announcement stands for: first the one with its id, last that with its root."""
        groups = (self.by_id.get(row.problem), *self._split_from(row), self._with_root(row))
        return [group for group in groups if group is not None]

    def _split_from(self, row: Announcement) -> list[Group]:
        """Return the groups with the id by which 0.26.0 knew the problem of an announcement."""
        return self.by_last_line_id.get(row.problem, []) if row.facts.exception is None else []

    def moved(self, row: Announcement, groups: Sequence[Group]) -> Announcement:
        """Return an announcement with the id and the anchor that its problem has now."""
        is_split = len({group.id for group in groups}) > 1 and bool(self._split_from(row))  # only its old id finds all
        if groups[0].kind != OpenKind.REPAIRING and not self.survey.unread and not is_split:
            row = replace(row, problem=groups[0].id)
        if self._with_root(row) is None:
            root = oldest_root(self.survey, groups[0])
            row = replace(row, root=root.path, root_ms=root.first_ms)
        return row

    def is_open(self, row: Announcement) -> bool:
        """Return whether the anchor of an announcement is open or in a backfill. It need not be a root any more."""
        census = self.survey.census
        key = self._job(row)
        found = (*census.open.get(key, ()), *backfilled_ticks(census.finder, key))
        return any(ticks.first_ms <= row.root_ms <= ticks.last_ms for ticks in found)

    def _with_root(self, row: Announcement) -> Group | None:
        found = self.roots.get(self._job(row), ())
        return next((group for ticks, group in found if ticks.first_ms <= row.root_ms <= ticks.last_ms), None)

    def _job(self, row: Announcement) -> str:
        return job_names.meant(self.survey.census.finder.table, row.root)


def _is_about_ticks(row: Announcement) -> bool:
    return row.facts.event is EventKind.PROBLEM and row.facts.kind not in ENDING_KINDS


def _has_only_grown(row: Announcement, now: SuggestedCommand) -> bool:
    """Return whether the oldest tick in a message is still missing, and its repair needs no further option."""
    sent = row.facts
    options = now.option_names - {"problem"}
    has_same_anchor = row.root_ms == sent.since_ms and row.root in sent.jobs
    return has_same_anchor and options.issubset(stored_option_names(sent.command))


def _wanted(survey: Survey, subscribers: Subscribers) -> Steps[list[_Wanted]]:
    """Return each problem with each of its endpoints. One that is being repaired, or is not read yet, is left out."""
    graph = survey.graph
    found = dict[tuple[str, str], _Wanted]()
    if subscribers:
        for group in sorted(survey.groups.values(), key=lambda group: group.id != group.alert_id):
            if is_undecided(graph, group):
                continue
            for key in (yield from affected_jobs(graph, group, group.roots)):
                for endpoint, place in endpoints_of(survey.census.finder.table, key, subscribers.get(key, ())):
                    found.setdefault((group.alert_id, endpoint), _Wanted(group, endpoint, key, place))
                yield
    return list(found.values())
