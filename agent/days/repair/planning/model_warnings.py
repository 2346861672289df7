"""The warning of a plan that trusts a dbt model to find the rows of old days by itself (docs/design/reads.md)."""

from __future__ import annotations

from collections.abc import Iterable

from agent.days.repair.planning.model_work import ModelAction
from agent.days.repair.planning.planning import Planning
from agent.days.stale import lookback
from agent.days.tables.ledgers import Ledgers
from agent.errors import Refusal
from agent.jobspec.lookback import ticks_before
from agent.lineage import job_links
from agent.lineage.exemptions import trusted_tables, warning_on_trust
from agent.lineage.ledger_sources import News
from agent.lineage.stale_causes import causes_at
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import StaleCause
from agent.service.jobs.models.applied import has_ledger
from agent.store.errors import BlobError
from agent.util.pacing import in_slices


async def warnings_on_trust(planning: Planning, ledgers: Ledgers) -> list[str]:
    """Return the warnings about the dbt jobs below the loads of a finished plan, also if it does not run them."""
    if planning.rules.automatic:  # no user sees the plan of an automatic repair
        return []
    table = planning.table
    loads_by_job: dict[JobKey, dict[JobKey, list[int]]] = {}
    async for load in in_slices(planning.plan.jobs.values()):
        if not load.writing_ticks:
            continue
        for key in job_links.across_builds(table, load.key, job_links.downstreams):
            if has_ledger(table, key) and planning.caller_may_run(key):
                loads_by_job.setdefault(key, {})[load.key] = [tick.tick_ms for tick in load.writing_ticks]
    warnings = []
    for key, loads in sorted(loads_by_job.items()):
        try:
            warnings += await _of_job(planning, ledgers, key, loads)
        except (BlobError, Refusal, ValueError) as error:
            warnings.append(f"cannot check the incremental models of {key[1]} right now: {error}")
    return warnings


async def _of_job(planning: Planning, ledgers: Ledgers, key: JobKey, loads: dict[JobKey, list[int]]) -> list[str]:
    """Return a warning for each load whose planned ticks reach models with `prime_handles_late_rows: true`."""
    reading = await ledgers.read(key, loads)
    if reading is None:
        return []
    flow = reading.job.listing.flow
    # The plan refreshes these, or it lists them as out of date.
    named = {work.model.id for work in planning.plan.models.get(key, ()) if work.action is not ModelAction.BATCHES}
    warnings = []
    for load in loads.keys() & reading.news.loads.keys():
        built = trusted_tables(reading.job, load) & reading.stored.tables.keys()
        tables = [table for table in built if flow.incremental[table].id not in named]
        late = (tick_ms for tick_ms in loads[load] if reading.news.loads[load][tick_ms])
        if tables and (what := _unusual_days(planning, reading.news, load, late)):
            warnings.append(warning_on_trust(reading.job, tables, what))
    return sorted(warnings)


def _unusual_days(planning: Planning, news: News, load: JobKey, late: Iterable[int]) -> str:
    """Return words for the late ticks of a load, unless all are ordinary reloads within its lookback. Else ""."""
    timeline = planning.timeline(load)
    lookback_ms = lookback.length_ms(planning.table, load)
    newest_ms = news.newest_read[load]
    oldest_usual_ms = min(ticks_before(timeline, newest_ms, lookback_ms), default=newest_ms)
    for tick_ms in late:
        causes = set(causes_at(planning.table, load, timeline, tick_ms).values())
        has_old_code = bool(planning.selection.why_extra(load, tick_ms)) and not planning.rules.all_listed
        if has_old_code or StaleCause.REVISION in causes:
            return f"the restated days of {load[1]}"
        if tick_ms < oldest_usual_ms and causes != {StaleCause.LOOKBACK}:  # a job above it can have the lookback
            return f"the old days that {load[1]} loads, such as {planning.plan.day_in_words(load, tick_ms)}"
    return ""
