"""The deletion of a job: its checks, its command, and the notes about what it leaves behind."""

from __future__ import annotations

from dataclasses import dataclass

from agent.errors import Refusal
from agent.lineage import job_links, partitions
from agent.lineage.job_keys import relative_name
from agent.runtable import commands as c
from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import Run
from agent.runtable.table import Table
from agent.service import family_hints, unused_state
from agent.service.auth.caller import Caller
from agent.service.auth.reach import Reach
from agent.service.context import Context, not_found
from agent.service.event_room import open_failure
from agent.service.jobs import generated_watchers
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.notes.schedule_notes import NAMED_MAX
from agent.service.jobs.notes.waiting_runs import still_waiting_notes, unfinished_runs, withdrawal_notes
from agent.service.jobs.publisher_checks import refuse_reading
from agent.service.queries import Queries
from agent.service.schedules.windows import window_terms
from agent.service.unused_state import UnusedStateView
from agent.util.text import listed


@dataclass(frozen=True, slots=True)
class Deletion:
    """A deletion that has passed its checks, with the facts that are gone after it.

    Attributes:
        below: the jobs that depend on the job, or read its tables.
        failed: one of its failed events.
        runs: its unfinished runs.
    """

    command: c.DeleteJob
    below: list[JobKey]
    unused: list[UnusedStateView]
    failed: Run | None
    runs: list[str]

    async def notes(self, context: Context, catalog: Catalog, reach: Reach) -> list[str]:
        """Return the notes of a deletion that has happened."""
        table = catalog.table
        project, name = self.command.project, self.command.job
        after = _defined_below(table, project, name)  # without those that read what it wrote
        notes = [*withdrawal_notes(table, self.runs, ", and finish their steps without retries")]
        notes += [one.note for one in self.unused]
        if dependents := [relative_name(project, key) for key in after]:
            notes.append(f"applied jobs still depend on it: {listed(dependents, NAMED_MAX)}")
        if started := sorted(path.partition("/")[2] for path in table.triggers.after(f"{project}/{name}")):
            notes.append(f"applied jobs still have it in `trigger.success`: {listed(started, NAMED_MAX)}")
        if readers := [relative_name(project, key) for key in self.below if key not in after and catalog.defined(*key)]:
            notes.append(f"new runs of jobs that read its tables will not wait for it: {listed(readers, NAMED_MAX)}")
        if self.failed is not None:
            cure = f"dismiss each one, as in `prime problems dismiss --run {self.failed.id} --reason TEXT`"
            notes.append(f"its failed events stay in `prime problems`, although their alerts may be resolved; {cure}")
        notes += await still_waiting_notes(table, (project, name), reach, context.blobs, catalog.windows)
        return notes


async def prepare_deletion(
    context: Context, catalog: Catalog, queries: Queries, job: JobKey, namespace: str, caller: Caller
) -> Deletion:
    """Check that a job of a namespace can be deleted. Raises Refusal."""
    project, name = job
    table = catalog.table
    row = catalog.definition(project, name)
    if row.namespace != namespace:
        raise not_found("unknown_job", f"job in namespace {namespace} called", name, catalog.jobs(project, namespace))
    family_hints.refuse_member(table.rows, project, name)
    generated_watchers.refuse_watcher(table, project, name)
    refuse_reading(table, project, name)
    refuse_replayed(table, project, name)
    spec = await catalog.applied_spec(project, name)
    window = None if spec is None else window_terms(spec, catalog.project(project).presets)
    members = families.expanded(table.rows, project, [name])
    return Deletion(
        c.DeleteJob(context.now_ms(), project, namespace, name, caller.by(context.agent), window),
        _defined_below(table, project, families.sample(table.rows, project, name)),
        [one for member in members for one in unused_state.of_deletion(table, project, member)],
        await open_failure(table, queries, project, name) if spec and spec.trigger else None,
        unfinished_runs(table, project, [name], Reach.of(caller.rights)),
    )


def refuse_replayed(table: Table, project: str, name: str) -> None:
    """Raise Refusal("job_in_replay") if a backfill or repair would go on starting runs of a deleted job."""
    if any((project, job) in table.replaying.of_jobs for job in families.expanded(table.rows, project, [name])):
        text = f"cannot delete {name} during its backfill or repair"
        raise Refusal("job_in_replay", text, 409, hint="wait for it, or cancel it; `prime replay list` shows it")


def _defined_below(table: Table, project: str, name: str) -> list[JobKey]:
    below = job_links.downstreams(table, (project, name))
    return list(dict.fromkeys(partitions.family_key(table, key) for key in below))
