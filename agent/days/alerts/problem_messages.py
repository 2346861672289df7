"""The content of a `problem` message."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from agent.days.alerts.source import NAMED_MAX, TEXT_MAX, named_jobs
from agent.days.problems.problem_views import JobTicksView, ProblemGroupView
from agent.days.problems.scopes import JOBS_MAX
from agent.days.problems.survey.groups import Group
from agent.days.problems.survey.survey import Survey
from agent.days.problems.tick_ranges import Ticks
from agent.runtable.notify.notification_delivery import MESSAGE_MAX
from agent.runtable.rows.notification_rows import ProblemFacts
from agent.util.suggested_commands import Argument, SuggestedCommand, positional
from agent.util.table_names import short_name
from agent.util.timestamps import milliseconds, timestamp


def oldest_root(survey: Survey, group: Group) -> Ticks:
    """Return the oldest root of a group."""
    return min((survey.graph.nodes[number].ticks for number in group.roots), key=lambda one: (one.first_ms, one.path))


def lasting_command(view: ProblemGroupView) -> SuggestedCommand | None:
    """Return a problem's command with job names instead of its ID, which may change before the message is read."""
    if view.remedy is None or view.root_jobs > JOBS_MAX:
        return view.remedy
    days = [root.data.first for root in view.roots if root.data]
    since = Argument("since", timestamp(milliseconds(view.since)))
    if len(days) == len(view.roots):
        since = Argument("from", str(min(days)))
    return view.remedy.replacing("problem", (*positional(*_names(view.roots)), since))


def problem_facts(view: ProblemGroupView, key: str) -> ProblemFacts:
    """Return what a message says about a problem."""
    return ProblemFacts(
        key=key,
        kind=view.kind,
        why=_why(view, view.why),
        why_text=_why(view, view.why_text),
        error=view.output,
        exception=view.exception,
        since_ms=milliseconds(view.since),
        ticks=view.root_ticks,
        jobs=_names(view.roots),
        job_count=view.root_jobs,
        blocked=_names(view.blocks),
        blocked_count=view.blocked_jobs,
        grouped_jobs=named_jobs(view.grouped_roots),
        grouped_blocked=named_jobs(view.grouped_blocks),
        command=str(lasting_command(view) or ""),
        advice=(*_affected(view), *view.advice),
    )


def _why(view: ProblemGroupView, cause: str) -> str:
    return (f"step {view.step}: {cause}" if view.step else view.exclusion or cause)[:MESSAGE_MAX]


def _affected(view: ProblemGroupView) -> Iterator[str]:
    """Yield a note on the tables of a failed dbt job."""
    names = [short_name(name, view.roots[0].project)[:TEXT_MAX] for name in view.tables[:NAMED_MAX]]
    if view.models and names:
        more = view.table_count - len(names)
        yield f"affected tables: {', '.join(names)}{f' and {more} more' if more else ''}"


def _names(jobs: Sequence[JobTicksView]) -> tuple[str, ...]:
    return tuple(f"{each.project}/{each.job}" for each in jobs[:NAMED_MAX])
