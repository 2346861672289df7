"""The windows of a job's past ticks, between the applied specs and the tick record (docs/design/gaps.md)."""

from __future__ import annotations

from collections.abc import Mapping

from agent.jobspec.bundle import Bundle, timing_bundle
from agent.jobspec.coverage.gaps import has_window
from agent.jobspec.coverage.present_windows import ALL_TICKS, corrected_spans, for_new_runs, irreplaceable_spans
from agent.jobspec.intervals import rule_of
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.revisions import kept_through_ms
from agent.jobspec.timeline import Timeline, WindowRule
from agent.leader.schedules.timelines import own_windows
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import TickRecord, TickState
from agent.runtable.rows.window_rows import WindowTerms
from agent.runtable.table import Table
from agent.util.time_sets import Periods, union, without

Presets = Mapping[str, Mapping[str, str]]


def terms_of_rule(rule: WindowRule) -> WindowTerms:
    """Return a window in the form of the run table."""
    spec = rule.spec
    return WindowTerms(
        rule.version, spec.size, spec.offset, spec.shift_by, spec.truncate_to, spec.location, rule.lookback_ms
    )


def window_terms(job: JobSpec, presets: Presets) -> WindowTerms | None:
    """Return the window that the past ticks of a job keep when it changes, or None if it has none to keep."""
    bundle = timing_bundle(job, "", "", presets)
    return terms_of_rule(rule_of(bundle)) if has_window(bundle) else None


def timeline_for_new_runs(
    table: Table, path: str, timeline: Timeline, present: WindowRule, *, again: bool, finds_gaps: bool
) -> Timeline:
    """Return a job's timeline with the windows that its ticks get in a new run. See `corrected_ticks`."""
    if not timeline.windows:
        return timeline
    corrected = corrected_ticks(table, path, timeline, present, again=again, finds_gaps=finds_gaps)
    return for_new_runs(timeline, present, corrected)


def corrected_ticks(
    table: Table, path: str, timeline: Timeline, present: WindowRule, *, again: bool, finds_gaps: bool
) -> Periods:
    """Return the spans of the past ticks that get the present window in a new run. Raises ValueError.

    Args:
        again: the user asks to repeat successful ticks, so those of another hour or zone move too.
        finds_gaps: the job has gap detection. Without it, ticks that ran at another hour keep their windows, because
            nothing would report the time that a new window leaves out.
    """
    record = table.rows.records[path]
    before_schedule = record.states.within(NEVER, table.rows.schedules[path].since_ms)
    never_run = union((span.after_ms, span.through_ms) for span in before_schedule if span.state is TickState.NONE)
    reloaded = ALL_TICKS if again else union(never_run, _revised(record, timeline))
    loaded = without(reloaded, never_run)
    kept = irreplaceable_spans(timeline, present, loaded) if finds_gaps else loaded
    return corrected_spans(timeline, present, reloaded, without(reloaded, kept))


def _revised(record: TickRecord, timeline: Timeline) -> Periods:
    """Return the spans of the ticks of former schedules that a later revision has outdated."""
    spans = []
    for revision in record.revisions:
        # A revision from before the schedule was shifted asks for the days as they were then.
        ends = [part.through_ms for part in timeline.parts if part.through_ms <= revision.until_ms]
        spans.append((kept_through_ms(timeline, revision.since), max(ends, default=NEVER)))
    return union(spans)


def corrections_of(table: Table, bundle: Bundle) -> Periods:
    """Return the spans of the past ticks to which a bundle gives the present window in place of their own."""
    record = table.rows.records.get(f"{bundle.project}/{bundle.job.name}")
    if record is None or not record.windows or not has_window(bundle):
        return ()
    present = rule_of(bundle)
    recorded = Timeline(windows=own_windows(record.windows))
    return without(_with_former_windows(recorded, present), _with_former_windows(bundle.timeline, present))


def _with_former_windows(timeline: Timeline, present: WindowRule) -> Periods:
    return union((era.after_ms, era.through_ms) for era in timeline.eras(present) if era.rule != present)
