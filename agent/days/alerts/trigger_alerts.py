"""The `problem` alerts that concern no tick: jobs and watchers that are not working, and failed events."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from agent.days.alerts import day_sets
from agent.days.alerts.announcements import Place, Subscriptions, announced, announcement_key
from agent.days.alerts.event_jobs import EventJobs
from agent.days.alerts.reconciler import Reconciler, retried_later
from agent.days.alerts.source import NAMED_MAX, TEXT_MAX, Draft, Finding, Source
from agent.days.alerts.waits import Waits
from agent.days.findings import Sources
from agent.days.problems.failed_events import FailedEvent, FailedEvents
from agent.days.problems.failing_jobs import failing_paths, failing_views, last_failure
from agent.days.problems.problem_views import FailingJobView
from agent.days.problems.problems import PATIENCE_S
from agent.days.problems.scopes import ALL_JOBS
from agent.days.problems.stuck_runs import stuck_runs
from agent.days.problems.survey.cause_patterns import common_patterns
from agent.days.problems.survey.endings import Ending, RunEnd
from agent.lineage.job_keys import job_of, path_in
from agent.runtable.indexes.change_list import Follower
from agent.runtable.rows.model import Origin, RunState
from agent.runtable.rows.notification_rows import (
    FAILING_JOBS,
    TRIGGERED_EVENTS,
    Announcement,
    EventKind,
    ProblemFacts,
    Told,
)
from agent.service.auth.caller import ANONYMOUS
from agent.service.jobs.catalog import Catalog
from agent.service.submit.tick_alerts import TickAlerts
from agent.util.pacing import paced
from agent.util.time_sets import Periods
from agent.util.timestamps import milliseconds

REREAD_MS: Final = 600_000  # the failed events are also read this often, because retention deletes runs
EVENTS_AWAITED: Final = 20  # causes for which one look waits; the others are read in the background


class _Relapse(NamedTuple):
    """The first failure after a success of a job with `trigger.success`, whose earlier failures are still open."""

    ended_ms: int
    ending: Ending


@dataclass(slots=True, kw_only=True, eq=False)
class _Failure(Finding):
    """One job's failures with one cause. `named` is the job that people know, which for a watcher is its target."""

    place: Place
    named: str
    what: str
    why: str
    ending: Ending
    command: str = ""
    advice: Sequence[str] = ()
    events: Sequence[FailedEvent] = ()
    relapse: _Relapse | None = None

    @property
    def relapsed_ms(self) -> int:
        return self.relapse.ended_ms if self.relapse else 0


class _Failures(Source[_Failure]):
    """The failures of one kind in a namespace. `undecided` has the events that are being retried or examined."""

    causes_change = True

    def __init__(
        self,
        kind: str,
        findings: Sequence[_Failure],
        undecided: Mapping[str, Sequence[int]],
        failed_events: FailedEvents,
    ) -> None:
        self._failed_events = failed_events
        self._kind = kind
        self._undecided = undecided
        self.findings = findings

    def adopt(self, _row: Announcement) -> Iterable[Told]:
        return ()  # 0.27.0 had no such alerts

    def in_progress(self, job: str, _days: Periods) -> Periods:
        return day_sets.at_times(self._undecided.get(job, ()))

    def relapsed_ms(self, findings: Sequence[_Failure]) -> int:
        return max((finding.relapsed_ms for finding in findings), default=0)

    async def draft(self, endpoint: str, findings: Sequence[_Failure]) -> Draft:
        first = findings[0]
        jobs = sorted({finding.named for finding in findings})
        is_single = len(jobs) == 1
        what = first.what if is_single else _OF_SEVERAL[self._kind]
        why, ending = first.why, first.ending
        if relapse := max(findings, key=lambda finding: finding.relapsed_ms).relapse:
            what = f"{what}, again after a success"
            why, ending = relapse.ending.why_text, relapse.ending
        has_error = why != ending.error_line  # for a watcher, the error is the reason
        advice = list(first.advice) if is_single else [f"see `prime problems -p {first.place[0]}`"]
        if events := [event for finding in findings for event in finding.events]:
            advice.append(await self._failed_events.newest_names(events))
        facts = ProblemFacts(
            key=announcement_key(endpoint, first.cause, first.root, first.oldest_ms),
            kind=self._kind,
            why=f"{what}: {why}"[:TEXT_MAX],
            error=ending.output if has_error else "",
            exception=ending.exception if has_error else "",
            since_ms=min(finding.oldest_ms for finding in findings),
            ticks=0,
            jobs=tuple(jobs[:NAMED_MAX]),
            job_count=len(jobs),
            blocked=(),
            blocked_count=0,
            command=first.command if is_single else "",
            advice=tuple(advice),
        )
        return Draft(facts, first.cause, first.root, first.oldest_ms)


_OF_SEVERAL: Final = {FAILING_JOBS: "they are not working", TRIGGERED_EVENTS: "some of their events failed"}


class TriggerAlerts:
    """A part of the loop in `problem_alerts.py`."""

    def __init__(self, sources: Sources, catalog: Catalog, alerts: TickAlerts) -> None:
        self._sources = sources
        self._context = sources.context
        self._endings = sources.problems.endings
        self._alerts = alerts
        self._subscriptions = Subscriptions(catalog, EventKind.PROBLEM)
        self._event_jobs = EventJobs(catalog)
        self._run_changes = Follower()
        self._events: list[FailedEvent] = []
        self._success_ms: dict[str, int] = {}  # the last success before some of these events, by their run
        self._read_at: tuple[int, int] | None = None  # the `job_changes` and the period of REREAD_MS

    async def look(self, waits: Waits) -> None:
        """Compare the failures of triggered jobs with their announcements."""
        has_webhooks = bool(await self._event_jobs.with_webhooks())
        table = self._context.replica.table
        open_alerts = [row for rows in announced(table, EventKind.PROBLEM).values() for row in rows]
        may_fail = table.rows.triggered or has_webhooks or stuck_runs(table, self._context.now_ms())
        if not may_fail and not any(row.facts.kind in _OF_SEVERAL for row in open_alerts):
            return
        undecided: dict[str, list[int]] = {}
        for run in table.rows.runs.values():  # before the failed events are read, so that no retry is missed
            if run.origin is Origin.EVENT and (run.retried or run.repeats):
                undecided.setdefault(path_in(run), []).append(run.scheduled_at_ms)
        found = {FAILING_JOBS: await self._of_jobs(waits), TRIGGERED_EVENTS: await self._of_events(waits, undecided)}
        subscribers = await self._subscriptions.among({one.root for some in found.values() for one in some})
        for kind, failures in found.items():
            await _group(failures)
            rows = [row for row in open_alerts if row.facts.kind == kind]
            for place in sorted({*subscribers, *((row.project, row.namespace) for row in rows)}):
                own = [failure for failure in failures if failure.place == place]
                source = _Failures(
                    kind, own, undecided if kind == TRIGGERED_EVENTS else {}, self._sources.failed_events
                )
                with retried_later(waits, place):
                    await Reconciler(self._context, self._alerts, waits, place, source).reconcile(
                        subscribers.get(place, {}), [row for row in rows if (row.project, row.namespace) == place]
                    )

    async def _of_jobs(self, waits: Waits) -> list[_Failure]:
        table = self._context.replica.table
        now_ms = self._context.now_ms()
        runs = {path: last_failure(table, path) for path in failing_paths(table, now_ms)}
        found = []
        for view in await failing_views(table, self._endings, list(runs), now_ms):
            path = f"{view.project}/{view.job}"
            ending = self._endings.get(runs[path]) if view.run else Ending(key=view.why)
            if ending is None:
                waits.look_again()
            days = {path: day_sets.ALL_DAYS}
            found.append(
                _Failure(
                    cause=FAILING_JOBS,  # one alert lasts until the job works again, whatever else goes wrong
                    root=path,
                    jobs=[] if ending is None else [path],
                    wrong=days,
                    idle=days,
                    oldest_ms=milliseconds(view.since),
                    place=(view.project, view.namespace),
                    named=f"{view.project}/{view.watcher_of or view.job}",
                    what=_what_fails(view),
                    why=view.why,
                    ending=ending or Ending(),
                    advice=[f"see `{view.command}`"],
                )
            )
        return found

    async def _of_events(self, waits: Waits, undecided: dict[str, list[int]]) -> list[_Failure]:
        """Return the failed events by job and cause. Those whose cause is still unknown are added to `undecided`."""
        events = await self._failed_events()
        runs = [RunEnd(event.run_id, event.ended_ms) for event in events]
        await self._endings.read(runs, EVENTS_AWAITED, PATIENCE_S)
        by_cause: dict[tuple[str, str], list[tuple[FailedEvent, Ending]]] = {}
        for event, run in zip(events, runs, strict=True):
            path = f"{event.project}/{event.job}"
            ending = self._endings.get(run)
            if ending is None:
                waits.look_again()
                undecided.setdefault(path, []).append(event.received_ms)
            else:  # the rest of an error often quotes the event, and would give each event its own alert
                cause = f"{ending.key}/{ending.exception.partition(':')[0]}"[:TEXT_MAX]
                by_cause.setdefault((path, cause), []).append((event, ending))
        return [
            _event_failure(path, cause, failed, await self._relapse(path, failed))
            for (path, cause), failed in by_cause.items()
        ]

    async def _relapse(self, path: str, failed: Sequence[tuple[FailedEvent, Ending]]) -> _Relapse | None:
        """Return the latest relapse among a job's failures.

        A file or message that succeeds says nothing about the others, so only `trigger.success` has relapses.
        """
        row = self._context.replica.table.rows.triggered.get(path)
        if row is None or not row.starts.success or len(failed) == 1:
            return None
        failed = sorted(failed, key=lambda pair: pair[0].created_ms)
        oldest, newest = failed[0][0], failed[-1][0]
        if newest.run_id not in self._success_ms:
            self._success_ms[newest.run_id] = await self._sources.failed_events.last_success_ms(newest)
        success_ms = self._success_ms[newest.run_id]
        if success_ms <= oldest.created_ms:
            return None
        event, ending = next(pair for pair in failed if pair[0].created_ms > success_ms)
        return _Relapse(event.ended_ms or event.created_ms, ending)

    async def _failed_events(self) -> list[FailedEvent]:
        """Return the failed events of the triggered jobs, oldest first. The history is read only if they may differ."""
        table = self._context.replica.table
        changed = self._run_changes.take(table.run_changes)
        read_at = (table.job_changes, self._context.now_ms() // REREAD_MS)
        if read_at != self._read_at or changed is None or self._concern_events(changed):
            self._read_at = None  # in case reading fails
            events, _index = await self._sources.failed_events.of([ALL_JOBS], ANONYMOUS, table.rows.index)
            self._events = events[::-1]
            self._success_ms = {}
            self._read_at = read_at
        problems, _others = await self._event_jobs.split(self._events)
        return problems

    def _concern_events(self, run_ids: set[str]) -> bool:
        finished = self._context.replica.table.rows.finished
        rows = (finished[run_id] for run_id in run_ids if run_id in finished)
        has_new = any(row.origin is Origin.EVENT and row.state is RunState.FAILED for row in rows)
        return has_new or any(event.run_id in run_ids for event in self._events)


def _what_fails(view: FailingJobView) -> str:
    subject = "its watcher" if view.watcher_of else "the job"
    if view.disabled:
        return "the job failed and was disabled"
    return f"{subject} is failing" if view.run else f"{subject} cannot start"


def _event_failure(
    path: str, cause: str, failed: Sequence[tuple[FailedEvent, Ending]], relapse: _Relapse | None
) -> _Failure:
    oldest, ending = failed[0]
    days = {path: day_sets.at_times(event.received_ms for event, _ending in failed)}
    return _Failure(
        cause=cause,
        root=path,
        jobs=[path],
        wrong=days,
        idle=days,
        oldest_ms=oldest.received_ms,
        place=(oldest.project, oldest.namespace),
        named=path,
        what="an event failed" if len(failed) == 1 else f"{len(failed)} events failed",
        why=ending.why_text,
        ending=ending,
        command=f"prime run retry {path} --events",
        advice=["add --latest if you have fixed the job", f"to list the events: `prime problems --job {path}`"],
        events=[event for event, _ending in failed],
        relapse=relapse,
    )


async def _group(failures: Sequence[_Failure]) -> None:
    """Let the jobs whose errors have the same pattern share an alert, as when a server that they all use is down."""
    endings = [failure.ending for failure in failures]
    lines = [ending.group_line if ending.output_explains else ending.key for ending in endings]
    names = [job_of(failure.named)[1] for failure in failures]
    patterns = await paced(common_patterns(list(zip(names, lines, strict=True))))
    for failure, pattern in zip(failures, patterns, strict=True):
        failure.group = "/".join((failure.cause, failure.ending.key, *pattern))
