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

    Tick = api.RepairedTickView | api.LeftOutTickView

ROWS_MAX: Final = 100  # of each table; beyond that, a row has all ticks of a job with one reason
_TIME: Final = re.compile(r"\d{4}-\d\d-\d\d(T[\d:.]+Z| \d\d:\d\d)?")


def show_plan(plan: api.RepairPlanView, kind: str) -> None:
    """Print a plan. It shows the days of the data, and the times of ticks that have none."""
    ticks = [*plan["ticks"]]
    left_out = [tick for tick in all_left_out(plan) if not tick["under_way"]]
    for more in plan.get("more_ticks", ()):
        ticks += [*[more["first"]] * (more["count"] - 1), more["last"]]
    _table("JOB", "WHAT", ticks, list(map(_what, ticks)))
    if plan["ticks"] and left_out:
        click.echo()
    _table("LEFT OUT", "WHY", left_out, [tick["why"] for tick in left_out])
    formatting.note(_summary(plan, kind))
    if plan.get("done_total"):
        formatting.note(f"loaded already: {count(plan['done_total'], 'tick')}; --again runs these too")
    if plan["under_way_total"]:
        formatting.note(f"not missing, and under way without a {kind}: {count(plan['under_way_total'], 'tick')}")
    show_applied(plan)


def all_left_out(plan: api.RepairPlanView) -> list[api.LeftOutTickView]:
    """Return an entry for each left-out tick. Within a range, the first tick stands for all but the last."""
    ticks = [*plan["left_out"]]
    for more in plan.get("more_left_out", ()):
        ticks += [*[more["first"]] * (more["count"] - 1), more["last"]]
    return ticks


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


def _table(first: str, last: str, ticks: Sequence[Tick], texts: Sequence[str]) -> None:
    if rows := list(_rows(ticks, texts)):
        start = "DATA FROM" if any(map(formatting.day, ticks)) else "FROM"
        formatting.table([first, "TICKS", start, "TO", last], rows)


def _rows(ticks: Sequence[Tick], texts: Sequence[str]) -> Iterator[tuple[object, ...]]:
    """Yield one row for successive ticks of a job whose texts differ only in times. It has the first text."""
    periods = ((formatting.day(tick) or tick["scheduled_at"]).split("..") for tick in ticks)
    rows = (
        (f"{tick['project']}/{tick['job']}", period[0], period[-1], text)
        for tick, period, text in zip(ticks, periods, texts, strict=True)
    )
    groups = [(kind, [*group]) for kind, group in groupby(rows, key=lambda row: (row[0], _TIME.sub("", row[3])))]
    if len(groups) > ROWS_MAX:
        merged: dict[tuple[str, str], list[tuple[str, str, str, str]]] = {}
        for kind, group in groups:
            merged.setdefault(kind, []).extend(group)
        groups = [*merged.items()]
    for _kind, group in groups:
        jobs, firsts, lasts, whys = zip(*group, strict=True)
        yield jobs[0], len(jobs), firsts[0], lasts[-1], whys[0] + (" (for the first tick)" if len({*whys}) > 1 else "")
