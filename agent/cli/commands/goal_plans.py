"""The plan of a repair or backfill, as tables."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby
from typing import TYPE_CHECKING, Final, NamedTuple

import click

from agent.cli.common import count, show_applied
from agent.cli.terminal import formatting, job_groups
from agent.util.suggested_commands import Argument

if TYPE_CHECKING:
    from agent.cli import api

    Tick = api.RepairedTickView | api.LeftOutTickView

ROWS_MAX: Final = 100  # of each table; beyond that, a row has all ticks of a job with one reason
RISKY_JOBS_MAX: Final = 5  # beside one risk
_CAUSES: Final = {
    "late": "its input was loaded late, reloaded or rebuilt",
    "old_code": "a macro or a parent model changed",
    "changed": "its SQL or materialization changed, or that of an upstream model",
    "revision": "the job has a new revision",
    "interrupted": "its first build or its refresh did not finish",
}
_BATCHES: Final = {  # by what they do with the rows that a reload has removed
    "deleted": "the rows of these days are replaced",
    "kept": "the rows of these days are merged, and removed rows remain; set REPLACE_BATCHES to delete them",
}
_UNKNOWN_BATCHES: Final = "these days are rebuilt, but removed rows may remain"


class _Line(NamedTuple):
    """A tick with its explanation. Successive ticks of a job that have one topic share a row."""

    tick: Tick
    text: str
    topic: str

    @property
    def job(self) -> str:
        """Its job, with the project."""
        return f"{self.tick['project']}/{self.tick['job']}"

    @property
    def family(self) -> str:
        """Its job's family, or else the job."""
        key = self.tick["partition"]
        return self.job.removesuffix(f".{key}") if key else self.job

    def without_key(self, text: str) -> str:
        """Return a text with the members for its key replaced by their families, for comparison with other keys."""
        key = self.tick["partition"]
        return text.replace(f".{key}", "") if key else text

    @property
    def days(self) -> list[str]:
        """Its day, or its first and its last day. Without a window, its time."""
        return (formatting.day(self.tick) or self.tick["scheduled_at"]).split("..")


class RiskWords:
    """The words for the risks of a plan. They name no project if all jobs are in the same one."""

    def __init__(self, plan: api.RepairPlanView) -> None:
        projects = {job.partition("/")[0] for risk in plan["risks"] for job in risk["jobs"]}
        self._prefix = f"{projects.pop()}/" if len(projects) == 1 else ""

    def jobs(self, risk: api.RiskView) -> str:
        """Return the first jobs that have a risk."""
        if groups := risk["grouped_jobs"]:
            return job_groups.names_of(groups, len(risk["jobs"]), self._prefix.removesuffix("/"))
        names = [job.removeprefix(self._prefix) for job in risk["jobs"][:RISKY_JOBS_MAX]]
        more = len(risk["jobs"]) - len(names)
        return ", ".join(names) + (f" and {more} more" if more else "")

    def needs(self, risk: api.RiskView) -> str:
        """Return the options that accept a risk, or "" if the plan has its runs."""
        arguments = [Argument(one["option"], one["value"].removeprefix(self._prefix)) for one in risk["arguments"]]
        options = " ".join(map(str, arguments))
        more = risk["tick_count"] - len(risk["ticks"])
        return f"{options} and {more} more" if more else options


def show_plan(plan: api.RepairPlanView, kind: str) -> None:
    """Print a plan. It shows the days of the data, and the times of ticks that have none."""
    ticks = [*plan["ticks"]]
    left_out = [tick for tick in all_left_out(plan) if not tick["under_way"]]
    for more in plan["more_ticks"]:
        ticks += [*[more["first"]] * (more["count"] - 1), more["last"]]
    _table("JOB", "WHAT", [_Line(tick, _what(tick), topic=_what(tick)) for tick in ticks])
    if plan["ticks"] and left_out:
        click.echo()
    _table("LEFT OUT", "WHY", [_Line(tick, tick["why"], tick["topic"]) for tick in left_out])
    _show_models(plan["models"], is_first=not ticks and not left_out)
    _show_risks(plan, is_first=not ticks and not left_out and not plan["models"])
    formatting.note(_summary(plan, kind))
    if plan["done_total"]:
        formatting.note(f"already loaded: {count(plan['done_total'], 'run')}; use --again to rerun them")
    if plan["under_way_total"]:
        formatting.note(f"already in progress, and not part of this {kind}: {count(plan['under_way_total'], 'run')}")
    show_applied(plan)


def all_left_out(plan: api.RepairPlanView) -> list[api.LeftOutTickView]:
    """Return an entry for each left-out tick. Within a range, the first tick stands for all but the last."""
    ticks = [*plan["left_out"]]
    for more in plan["more_left_out"]:
        ticks += [*[more["first"]] * (more["count"] - 1), more["last"]]
    return ticks


def excluded(plan: api.RepairPlanView) -> int:
    """Return how many left-out ticks need attention."""
    return plan["left_out_total"] - plan["under_way_total"]


def note_left_out(plan: api.RepairPlanView, *, is_backfill: bool) -> None:
    """Say what finished work has left undone. After a repair, a tick that a later run covers is not missing."""
    if is_backfill:
        undone = excluded(plan)
    else:
        covered = [tick for tick in all_left_out(plan) if tick["reason"] == "superseded" and not tick["under_way"]]
        undone = excluded(plan) - len(covered)
    if undone:
        rest = "the plan above says why" if is_backfill else "`prime problems` shows what is still missing"
        formatting.note(f"the plan leaves out {count(undone, 'run')}; {rest}")


def _summary(plan: api.RepairPlanView, kind: str) -> str:
    left_out = count(excluded(plan), "run")
    if plan["total"]:
        left = f"; {excluded(plan)} left out" if excluded(plan) else ""
        executions = formatting.in_executions(plan["executions"], plan["total"])
        return f"{count(plan['total'], 'run')} of {count(plan['jobs'], 'job')} planned{executions}{left}"
    if plan["open_total"] or (kind == "backfill" and excluded(plan)):
        return f"nothing to run: the plan leaves out {left_out}"
    return "nothing to run" if kind == "backfill" else "nothing to repair: no selected day is missing"


def _what(tick: api.RepairedTickView) -> str:
    kept = tick["keeps"]
    action = tick["action"].replace("_", " ")
    keeps = f", keeping {', '.join(kept) if len(kept) <= 3 else count(len(kept), 'instance')}" if kept else ""
    return f"{action}{keeps}: {tick['why']}{'; the job has changed since' if tick['changed'] else ''}"


def _show_models(models: Sequence[api.PlannedModelView], *, is_first: bool) -> None:
    """Print each incremental dbt model that a plan changes or leaves out of date. is_first: no table precedes it."""
    if not models:
        return
    if not is_first:
        click.echo()
    rows = []
    for model in models:
        spans = ["..".join(dict.fromkeys((days["from"], days["to"]))) for days in model["days"]]
        job = f"{model['project']}/{model['job']}"
        rows.append((model["table"], job, ", ".join(spans) or "all", _what_of_model(model)))
    formatting.table(["MODEL", "JOB", "DAYS", "WHAT"], rows)


def _show_risks(plan: api.RepairPlanView, *, is_first: bool) -> None:
    """Print the risks of `repair --all`, each with the option that it needs. is_first: no table precedes them."""
    if not plan["risks"]:
        return
    if not is_first:
        click.echo()
    words = RiskWords(plan)
    rows = [(risk["description"], words.jobs(risk), words.needs(risk) or None) for risk in plan["risks"]]
    formatting.table(["RISK", "JOBS", "NEEDS"], rows)


def _what_of_model(model: api.PlannedModelView) -> str:
    """Return what a plan does for a model and why, or else what the user can do."""
    if model["action"] == "batches":
        return _BATCHES.get(model["removed_rows"] or "", _UNKNOWN_BATCHES)
    cause = _CAUSES.get(model["cause"] or "", model["cause"])
    if model["action"] == "refresh":
        return f"full refresh: {cause}"
    cure = "use --full-refresh to rebuild it"
    if not model["refreshable"]:
        cure = "it or an upstream model has `full_refresh: false`, is built by several steps, or runs on dbt 2"
    return f"stays out of date: {cause}; {cure}"


def _table(first: str, last: str, lines: Sequence[_Line]) -> None:
    """Print ticks as a table with these titles of its first and last column."""
    if not lines:
        return
    has_days = any(formatting.day(line.tick) for line in lines)
    titles = [first, "RUNS", "DATA FROM" if has_days else "FROM", "TO", last]
    formatting.table(titles, [_row(group) for group in _groups(lines)])


def _groups(lines: Sequence[_Line]) -> list[list[_Line]]:
    """Return the successive ticks of each job and topic. With many rows or several keys, group all of a family."""
    groups = [list(group) for _kind, group in groupby(lines, key=lambda line: (line.job, line.topic))]
    keys = {line.tick["partition"] for line in lines} - {None}
    if len(groups) <= ROWS_MAX and len(keys) <= 1:
        return groups
    return job_groups.grouped(lines, lambda line: (line.family, line.without_key(line.topic)))


def _row(group: Sequence[_Line]) -> tuple[object, ...]:
    """Return the row for some ticks of a job. It has the explanation of the first."""
    first = group[0]
    text = first.text
    if any(line.text != text for line in group):
        text += " (likewise for the others)"
    keys = [line.tick["partition"] for line in group]
    name = job_groups.label(first.job, keys)
    if len(group) == len(set(keys)) and first.tick.get("covers_all_days"):
        return name, len(group), "all days", None, text
    by_time = sorted(group, key=lambda line: line.tick["scheduled_at"])
    return name, len(group), by_time[0].days[0], by_time[-1].days[-1], text
