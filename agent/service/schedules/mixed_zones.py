"""The warning for a job whose days were loaded in two time zones.

A task that replaces its window's rows is unaffected. A task that overwrites one partition per day loses or duplicates
the hours between the two midnights. Only the user knows which kind of task it is.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from agent.jobspec.bundle import Bundle
from agent.jobspec.coverage.gaps import days_of, has_window, is_judged
from agent.jobspec.coverage.seams import window_of
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.intervals import rule_of
from agent.jobspec.needed_ticks import past_kind
from agent.jobspec.timeline import Bounds, Timeline, WindowRule
from agent.jobspec.timing.cron import load_location
from agent.leader.schedules.timelines import timeline_of
from agent.lineage import job_links
from agent.runtable.rows.tick_rows import WITHOUT_RUN
from agent.runtable.table import Table
from agent.service.day_options import period_option
from agent.service.schedules.windows import corrected_ticks
from agent.util.time_sets import Periods, common, union, without


class MixedZones(NamedTuple):
    """Days that were loaded in a former time zone.

    Attributes:
        ticks: the spans (after, through) of their ticks.
        end_ms: where their data ends.
        can_reload: whether `backfill --again` moves all of them to the present zone.
    """

    ticks: Periods
    end_ms: int
    can_reload: bool
    warning: str


def zone_edit_warning(table: Table, windows: DataWindows | None) -> str:
    """Return a warning if the latest edit of a job's window moved its days to another time zone, or else ""."""
    if windows is None or not has_window(windows.bundle):
        return ""
    bundle = windows.bundle
    record = table.rows.records.get(f"{bundle.project}/{bundle.job.name}")
    former = record.windows[-1].terms if record is not None and record.windows else None
    if former is None or former.location == rule_of(bundle).spec.location:
        return ""
    mixed = mixed_zones(table, bundle)
    return "" if mixed is None else mixed.warning


def mixed_zones(table: Table, bundle: Bundle, planned: Periods = ()) -> MixedZones | None:
    """Return the days that a scheduled job ran in a former time zone. planned: ticks that are about to run there."""
    if not has_window(bundle) or rule_of(bundle).is_incremental:
        return None
    try:
        return _mixed_zones(table, bundle, planned)
    except ValueError:  # this host lacks the former time zone, which must not block the edit that replaces it
        return None


def _mixed_zones(table: Table, bundle: Bundle, planned: Periods) -> MixedZones | None:
    path = f"{bundle.project}/{bundle.job.name}"
    present = rule_of(bundle)
    timeline = timeline_of(table, bundle.project, bundle.job.name).regular
    states = table.rows.records[path].states.within()
    with_runs = union(planned, ((span.after_ms, span.through_ms) for span in states if span.state not in WITHOUT_RUN))
    series = list(_in_other_zones(timeline, present, with_runs))
    if not series:
        return None

    edges: list[int] = []
    for rule, bounds in series:
        for tick_ms in bounds:
            edges += (*window_of(timeline, rule, tick_ms), *window_of(timeline, present, tick_ms))
    ticks = union((first_ms - 1, last_ms) for _rule, (first_ms, last_ms) in series)
    movable = corrected_ticks(table, path, timeline, present, again=True, finds_gaps=is_judged(bundle))
    can_reload = not any(timeline.bounds(*span) for span in without(ticks, movable))

    zone = load_location(present.spec.location)
    warning = (
        f"earlier days were loaded in a time zone other than {zone.key}; if the task overwrites one file or partition "
        "per day, the hours between the two midnights are lost or duplicated"
    )
    if can_reload:
        days = period_option(*days_of((min(edges), max(edges)), zone))
        older = " --older" if past_kind(bundle.job, bundle.preset).may_need_older else ""
        warning += f" until you reload all of those days: `prime backfill {path} {days} --again --downstream{older}`"
        if job_links.downstreams(table, (bundle.project, bundle.job.name)):  # they start while rows are still moving
            warning += f"; if downstream jobs read across partitions, then repeat it with `--except {path}`"
    else:
        warning += "; the schedule changed too, so reloads keep the old zone: check the days around this edit yourself"
    return MixedZones(ticks, max(edges), can_reload, warning)


def _in_other_zones(timeline: Timeline, present: WindowRule, spans: Periods) -> Iterator[tuple[WindowRule, Bounds]]:
    """Yield each series of ticks whose window would differ in the present zone. From Berlin to Paris, none does."""
    for after_ms, through_ms, rule in timeline.eras(present):
        if rule.spec.location == present.spec.location:
            continue
        moved = rule._replace(spec=replace(rule.spec, location=present.spec.location))
        for span in common(spans, ((after_ms, through_ms),)):
            bounds = timeline.bounds(*span)
            if bounds and any(
                window_of(timeline, rule, at_ms) != window_of(timeline, moved, at_ms) for at_ms in bounds
            ):
                yield rule, bounds
