"""What a new version of a job means for the data that it has built so far."""

from __future__ import annotations

from agent.jobspec.errors import Problem
from agent.lineage.job_keys import record_of
from agent.runtable.rows.tick_rows import TickState
from agent.service.jobs.code.days import kind_of
from agent.service.jobs.job_validation import warning_at
from agent.service.jobs.notes.deployment import Deployment


async def former_build_warnings(deployment: Deployment) -> list[Problem]:
    """Return a warning for each build that was just applied as a job which needs all its ticks.

    One build of 10 March has served a backfill of 1 to 9 March. These days have no tick that could turn stale.
    """
    table = deployment.table
    warnings = []
    for name, blob in deployment.blobs.items():
        old = deployment.replaced.schedules.get(name)
        if old is None or not old.terms.can_build or blob.job.schedule.entries:
            continue
        has_built = TickState.SUCCESS in record_of(table, (deployment.project, name)).states.states
        if has_built and not kind_of(blob.job, table.rows.projects[deployment.project].presets).closes_earlier:
            text = (
                "the job previously had `needs_ticks: latest`, so some earlier days may have no run, "
                "and late rows for those days will not reach it or its downstream jobs; "
                f"use `prime backfill {name} --from DAY` to run each day"
            )
            warnings.append(warning_at(blob, "behavior.needs_ticks", text))
    return warnings
