"""The fan-ins whose runs would wait for more keys or ticks than a run can (docs/reference/partitions.md#limits).

Only a change of the fan-in itself is rejected. A reader must never keep its upstream job from getting new keys.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Iterable

from agent.errors import Refusal
from agent.jobspec.partitions import NARROW_FAN_IN
from agent.jobspec.reads import Reader
from agent.lineage import job_links, partitions
from agent.project.checks.between.fan_in_capacity import awaited_by_next_run
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.runs.gates import FAN_IN_GATES_MAX, FAN_IN_TICKS_MAX
from agent.runtable.table import Table
from agent.service.jobs.catalog import Catalog
from agent.util.pacing import in_slices


async def check_width(catalog: Catalog, applied: Collection[JobKey], grown: Collection[JobKey]) -> list[str]:
    """Return a warning for each fan-in that can no longer get its next run. Raises Refusal if it is being applied.

    Args:
        applied: the jobs that a command stores.
        grown: a member of each family whose keys change.
    """
    warnings = []
    async for reader, limit in _too_wide(catalog, [*applied, *grown]):
        text = f"each run of {reader[1]} would wait for more than {limit}"
        if reader in applied:
            raise Refusal("too_many_gates", text, 422, hint=NARROW_FAN_IN)
        warnings.append(f"warning: {text}, so it cannot run until its owner changes it; {NARROW_FAN_IN}")
    return warnings


async def _too_wide(catalog: Catalog, changed: Collection[JobKey]) -> AsyncIterator[tuple[JobKey, str]]:
    """Yield the fan-ins among these jobs or downstream of them that exceed a limit, each with that limit."""
    table = catalog.table
    below = (key for job in changed for key in job_links.across_builds(table, job, job_links.downstreams))
    one_per_family = {partitions.family_key(table, key): key async for key in in_slices([*changed, *below])}
    async for job, key in in_slices(one_per_family.items()):
        upstreams = job_links.across_builds(table, key, job_links.upstreams)
        is_fan_in = any(partitions.fans_in(table, key, upstream) for upstream in upstreams)
        reader = await catalog.readers().of_job(key) if is_fan_in else None
        if reader is not None and (limit := await _exceeded_limit(table, reader, upstreams)):
            yield job, limit


async def _exceeded_limit(table: Table, reader: Reader, upstreams: Iterable[JobKey]) -> str:
    gates = ticks = 0
    async for upstream in in_slices(upstreams):
        awaited = awaited_by_next_run(reader, upstream, table.rows.time_ms)
        gates += bool(awaited)
        ticks += awaited
        if gates > FAN_IN_GATES_MAX:
            return f"{FAN_IN_GATES_MAX} jobs"
        if ticks > FAN_IN_TICKS_MAX:
            return f"{FAN_IN_TICKS_MAX} ticks"
    return ""
