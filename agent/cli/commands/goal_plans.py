"""The plan of a repair or backfill, as tables."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import TYPE_CHECKING, Final

import click

from agent.cli.common import count, show_applied
from agent.cli.terminal import formatting

if TYPE_CHECKING:
    from agent.cli import api

ROWS_MAX: Final = 100  # of each table
_TIME: Final = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z")


def show_plan(plan: api.RepairPlanView, kind: str) -> None:
    """Print a plan. That of a backfill shows the days of the data in place of the times of ticks."""
    left_out, by_days = [tick for tick in plan["left_out"] if not tick["under_way"]], kind == "backfill"
    _table("JOB", "WHAT", list(_rows(plan["ticks"], list(map(_what, plan["ticks"])), by_days=by_days)), by_days=by_days)
    if plan["ticks"] and left_out:
        click.echo()
    whys = [tick["why"] for tick in left_out]
    _table("LEFT OUT", "WHY", list(_rows(left_out, whys, by_days=by_days)), by_days=by_days)
    formatting.note(_summary(plan, kind))
    if plan.get("done_total"):
        formatting.note(f"loaded already: {count(plan['done_total'], 'tick')}; --again runs these too")
    if plan["under_way_total"]:
        formatting.note(f"not missing, and under way without a {kind}: {count(plan['under_way_total'], 'tick')}")
    show_applied(plan)


def excluded(plan: api.RepairPlanView) -> int:
    """Return how many left-out ticks need attention."""
    return plan["left_out_total"] - plan["under_way_total"]


def _summary(plan: api.RepairPlanView, kind: str) -> str:
    left_out = count(excluded(plan), "tick")
    if plan["total"]:
        left = f"; {excluded(plan)} left out" if excluded(plan) else ""
        return f"{count(plan['total'], 'tick')} of {count(plan['jobs'], 'job')} to run{left}"
    if plan["open_total"] or (kind == "backfill" and excluded(plan)):
        return f"nothing to run: the plan leaves out {left_out}"
    return "nothing to run" if kind == "backfill" else "nothing to repair: no selected tick is missing"


def _what(tick: api.RepairedTickView) -> str:
    kept = tick["keeps"]
    action = tick["action"].replace("_", " ")
    keeps = f", keeping {', '.join(kept) if len(kept) <= 3 else count(len(kept), 'instance')}" if kept else ""
    return f"{action}{keeps}: {tick['why']}{'; the job has changed since' if tick['changed'] else ''}"


def _table(first: str, last: str, rows: Sequence[tuple[object, ...]], *, by_days: bool) -> None:
    if rows:
        formatting.table([first, "TICKS", "DATA FROM" if by_days else "FROM", "TO", last], rows[:ROWS_MAX])
    if len(rows) > ROWS_MAX:
        formatting.note(f"and {count(len(rows) - ROWS_MAX, 'more line')}; -o json shows the ticks")


def _rows(
    ticks: Sequence[api.RepairedTickView | api.LeftOutTickView], texts: Sequence[str], *, by_days: bool
) -> Iterator[tuple[object, ...]]:
    """Yield one row for successive ticks of a job whose texts differ only in times. It has the first text."""
    ends = ((tick["data_from"], tick["data_to"]) if by_days else (tick["scheduled_at"],) * 2 for tick in ticks)
    rows = (
        (f"{tick['project']}/{tick['job']}", first, last, text)
        for tick, (first, last), text in zip(ticks, ends, texts, strict=True)
    )
    for _alike, group in groupby(rows, key=lambda row: (row[0], _TIME.sub("", row[3]))):
        jobs, firsts, lasts, whys = zip(*group, strict=True)
        yield jobs[0], len(jobs), firsts[0], lasts[-1], whys[0] + (" (for the first tick)" if len({*whys}) > 1 else "")
