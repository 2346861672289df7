"""The dbt models that claim to find all late rows by themselves, and the warning where prime relies on that.

`prime_handles_late_rows: true` has no bound. Many such models look back only some days, and miss an older reload.
"""

from __future__ import annotations

from collections.abc import Collection

from agent.jobspec.tables.dbt_models import EXEMPTION_KEY
from agent.lineage.ledger_sources import DbtJob
from agent.lineage.native_refresh import SELECTED_MAX, run_command
from agent.runtable.indexes.dependencies import JobKey
from agent.util.text import listed


def trusted_tables(job: DbtJob, source: JobKey) -> set[str]:
    """Return the tables below a source whose models stay silent after any reload of it, because they have `true`.

    A model below one without an exemption is not among them. It is out of date with that one.
    """
    flow = job.listing.flow
    reached = (flow.below(job.entrances(source)) & flow.incremental.keys()) - flow.microbatch.keys()
    trusted = {table for table in reached if flow.incremental[table].handles_late_rows}
    without_exemption = (table for table in reached - trusted if flow.incremental[table].looks_back is None)
    return trusted - flow.below(without_exemption)


def warning_on_trust(job: DbtJob, tables: Collection[str], what: str) -> str:
    """Return the warning that some tables may miss `what`, such as `the restated days of orders`."""
    flow = job.listing.flow
    names = listed(sorted(flow.incremental[table].name for table in tables))
    command = refresh_command(job, tables)
    cure = f"after the loads, run `{command}`" if command else "fix its rows manually, since prime never refreshes it"
    return (
        f"{names} in {job.key[1]} may miss {what}, which prime does not check because of `{EXEMPTION_KEY}: true`; "
        f"if a model only looks back a few days, set that period instead, such as `3d`, and {cure}"
    )


def refresh_command(job: DbtJob, tables: Collection[str]) -> str:
    """Return the command that refreshes some tables of a job with their children; "" if prime may refresh none."""
    flow = job.listing.flow
    refreshable = set(filter(flow.permits_refresh, tables))
    topmost = refreshable - flow.strictly_below(refreshable) or refreshable  # a circle has no top
    if not topmost:
        return ""
    selectors = sorted(f"{flow.keeping[table].name}+" for table in topmost)
    # Without a selection, other models would lose their history.
    parts = (selectors[first : first + SELECTED_MAX] for first in range(0, len(selectors), SELECTED_MAX))
    return " --wait && ".join(run_command(job.key, part, flow.keeping[min(topmost)]) for part in parts)
