"""Routes for open and stale ticks, grouped by cause, and for their dismissal."""

from __future__ import annotations

from dataclasses import replace
from datetime import date
from functools import partial
from typing import Annotated, Final

import msgspec
from aiohttp import web

from agent.api import views
from agent.api.routes.cluster import silent_ms
from agent.api.schemas import schema as s
from agent.api.server.auth import caller, reach
from agent.api.server.routing import Routes, Within, context_of
from agent.days.findings import Question
from agent.days.problems.dismissing import DismissalView, DismissRequest
from agent.days.problems.problem_views import ProblemReport
from agent.days.problems.scopes import Scope
from agent.errors import Refusal
from agent.runtable.indexes import families
from agent.service.data_days import DaySpan
from agent.util.timestamps import milliseconds

Names = Annotated[tuple[s.Name, ...], msgspec.Meta(max_length=1000)]
ROUTES: Final = Routes()


class ProblemsQuery(s.JobChoiceQuery, frozen=True):
    """Whose problems. Default: those of all jobs.

    - `jobs`, `except`, `upstream`, `downstream`: as for the list of jobs.
    - `from`, `to`: only ticks with data of these days, both included, and failed events of these days in UTC.
    - `problem`: the id of one group. Its lists then have up to 1,000 jobs, and else 10.
    - `limit`: of the entries of each kind, such as the groups of missing ticks or the failed events.
    """

    project: s.Name | None = None
    namespace: s.Name | None = None
    job: s.Name | None = None
    problem: s.Name | None = None
    limit: Annotated[int, msgspec.Meta(ge=1, le=200)] = 20
    first: date | None = msgspec.field(default=None, name="from")
    last: date | None = msgspec.field(default=None, name="to")


_OLD_DEFAULTS: Final = (
    "The first jobs, as `project/job`, that keep an earlier release's defaults until they are applied. Not a finding."
)


class ProblemsAnswer(ProblemReport, frozen=True, kw_only=True):
    __doc__ = ProblemReport.__doc__

    meta: s.MetaView
    backup_failure: Annotated[str | None, msgspec.Meta(description="Why backups are failing. Not a finding.")] = None
    old_defaults: Annotated[tuple[str, ...], msgspec.Meta(description=_OLD_DEFAULTS)] = ()
    old_defaults_count: int = 0


class DismissBody(s.Request, frozen=True):
    """Which ticks need no repair, and why. Either `problems`, or `project` with any of the keys after it.

    - `problems`: ids of groups. It means their roots and the ticks that nothing else holds up, or their stale ticks.
      `project` and `namespace` narrow these ticks. `jobs` and a period are refused, and `stale` without stale ticks.
    - `namespace`, `jobs`: their missing ticks.
    - `since`, `until`: only ticks in this period, both included. `from`, `to`: the same by days of data.
    - `stale`: the ticks that are stale because of these ticks, instead of missing ones.
    - `doubtful`: their doubtful ticks, instead of missing ones. The accepted counts then count as usual.
    - `uncovered`: their present gaps, instead of missing ticks. Only `from` and `to` narrow them, and `seen` does not.
    - `seen`: the `index` of the list that the user has seen. A newer result of one of the ticks refuses the request.
    - `runs`: in place of ticks, these failed runs of events. `events`: all those of `namespace` or `jobs`.
    - `callbacks`: in place of ticks, the failed callbacks of the DAGs in `namespace` or `jobs`.
    - `models`: in place of ticks, these out-of-date dbt models of one job, each as `[+]NAME[+]`.
    """

    reason: s.Words = ""
    problems: Names = ()
    project: s.Name | None = None
    namespace: s.Name | None = None
    jobs: Names = ()
    since: s.Moment | None = None
    until: s.Moment | None = None
    stale: bool = False
    seen: Annotated[int, msgspec.Meta(ge=0, le=2**53)] | None = None
    dry_run: bool = False
    runs: Names = ()
    events: bool = False
    callbacks: bool = False
    doubtful: bool = False
    uncovered: bool = False
    models: Annotated[tuple[Annotated[str, msgspec.Meta(max_length=500)], ...], msgspec.Meta(max_length=100)] = ()
    first: date | None = msgspec.field(default=None, name="from")
    last: date | None = msgspec.field(default=None, name="to")


@ROUTES.read("/api/v1/problems", "listProblems", Within.FILTERED, refusals=(409,))
async def _list(request: web.Request, sent: ProblemsQuery) -> ProblemsAnswer:
    """List missing and stale ticks by cause, with what they block and a repair command."""
    context = context_of(request)
    newest = context.service.context.replica.applied_index if sent.consistent else sent.min_index
    table = context.service.context.replica.table
    projects = table.rows.projects if sent.project is None else [sent.project]
    if sent.job and not sent.jobs and any(f"{project}/{sent.job}" in table.rows.families for project in projects):
        sent = msgspec.structs.replace(sent, job=None, jobs=sent.job)  # a family stands for several jobs
    scope = Scope(sent.project, sent.namespace, sent.job)
    if (choice := sent.choice(sent.project)) is not None:
        scope = Scope(job=sent.job, keys=frozenset(choice.keys(table, reach(request))))
    question = Question(
        scope=replace(scope, days=DaySpan.of(sent.first, sent.last)),
        caller=caller(request),
        problem=sent.problem,
        limit=sent.limit,
        min_index=newest,
        silent_agents=partial(silent_ms, context),
    )
    report = await context.service.findings.report(question)
    meta = views.meta(context)
    meta = msgspec.structs.replace(meta, outdated=report.index < meta.applied_index)
    failure = context.backups.state.failure if context.backups else None
    old = await _with_old_defaults(request, scope)
    return ProblemsAnswer(
        **msgspec.structs.asdict(report),
        meta=meta,
        backup_failure=failure.cause if failure else None,
        old_defaults=tuple(old[: sent.limit]),
        old_defaults_count=len(old),
    )


async def _with_old_defaults(request: web.Request, scope: Scope) -> list[str]:
    """Return the jobs in a scope, as `project/job`, whose next apply may need `--accept-defaults`."""
    service = context_of(request).service
    table = service.context.replica.table
    paths = []
    for project in reach(request).projects_of(table):
        if scope.project in (None, project):
            changes = await service.applier.old_defaults.of_project(project, reach(request))
            paths += [f"{project}/{name}" for name, of_job in changes.items() if of_job]
    return [path for path in paths if scope.has(table, path)]


def _members_or_job(request: web.Request, project: str, name: str) -> list[str]:
    """Return a visible family's members, or else the name itself. An empty list would select every job."""
    table = context_of(request).service.context.replica.table
    members = families.members(table.rows, project, name)
    return members if members and reach(request).has_job(table, (project, members[0])) else [name]


@ROUTES.operate("/api/v1/problems/dismiss", "dismissTicks", Within.FILTERED, refusals=(409, 413, 422))
async def _dismiss(request: web.Request, sent: DismissBody) -> DismissalView:
    """Dismiss missing or stale ticks, gaps or failed events."""
    service = context_of(request).service
    await service.queries.catch_up("up-to-date list of missing ticks")
    wanted = DismissRequest(
        problems=sent.problems,
        project=sent.project,
        namespace=sent.namespace,
        jobs=[job for name in sent.jobs for job in _members_or_job(request, sent.project or "", name)],
        since_ms=None if sent.since is None else milliseconds(sent.since),
        until_ms=None if sent.until is None else milliseconds(sent.until),
        days=DaySpan.of(sent.first, sent.last),
        stale=sent.stale,
        doubtful=sent.doubtful,
        uncovered=sent.uncovered,
        seen=sent.seen,
        dry_run=sent.dry_run,
        runs=sent.runs,
        events=sent.events,
        callbacks=sent.callbacks,
    )
    if sent.models and sent.callbacks:
        raise Refusal("invalid", "expected either `models` or `callbacks`, got both", 422)
    if sent.models and sent.uncovered:
        raise Refusal("invalid", "expected either `models` or `uncovered`, got both", 422)
    if sent.models:
        return await service.outdated_models.dismiss(wanted, sent.models, caller(request).stating(sent.reason))
    return await service.dismissing.dismiss(wanted, caller(request).stating(sent.reason))
