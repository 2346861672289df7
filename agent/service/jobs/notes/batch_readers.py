"""The jobs that read the batches of a cursor: they take the value of a job with state, also through other jobs.

No later run repeats a batch, so such a reader needs all its ticks. `project/followers.py` writes that into functions.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from agent.errors import Refusal
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import NeedsTicks
from agent.project.checks.between.inputs import cursor_in
from agent.runtable import commands as c
from agent.runtable.rows.audit import By
from agent.runtable.rows.tick_rows import FOR_EVER, TickRecord, TickState
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.linked_jobs import LinkedJobs

_NO_FAILURE: Final = frozenset(
    {TickState.NONE, TickState.DUE, TickState.RUNNING, TickState.SKIPPED, TickState.FORGOTTEN}
)


class BatchReaders:
    """The readers among the jobs of one apply."""

    def __init__(self, context: Context, catalog: Catalog, project: str) -> None:
        self._context = context
        self._catalog = catalog
        self._project = project

    async def closed_ticks(
        self, blobs: Sequence[JobBlob], namespaces: Mapping[str, str]
    ) -> dict[str, tuple[c.SeenTicks, ...]]:
        """Return the old failures of the jobs that begin to need all their ticks. Call it before they are stored.

        A reader has failed in March, and its next success has closed that tick. An apply in December must not open it.
        """
        rows = self._context.replica.table.rows
        project = self._project
        needing_all = (blob.job.name for blob in blobs if blob.job.behavior.needs_ticks is NeedsTicks.ALL)
        schedules = {name: rows.schedules.get(f"{project}/{name}") for name in needing_all}
        switching = [name for name, schedule in schedules.items() if schedule and schedule.terms.whole_function]
        with_entries = (blob.job.name for blob in blobs if blob.job.schedule.entries)
        splitting = [name for name in with_entries if (schedule := schedules[name]) and schedule.terms.can_build]
        if not (switching or splitting):
            return {}
        jobs = await LinkedJobs(self._catalog, project).before_apply(blobs, namespaces)
        keys = {name: f"{project}/{name}" for name in switching if cursor_in(jobs, name)}
        keys |= {name: f"{project}/{name}" for name in splitting}
        found = {name: _before_last_success(key, rows.records.get(key, TickRecord())) for name, key in keys.items()}
        return {name: spans for name, spans in found.items() if spans}

    async def keep_closed(self, closed: Mapping[str, tuple[c.SeenTicks, ...]], by: By) -> tuple[str, ...]:
        """Dismiss the result of `closed_ticks`, and return a note for each job."""
        context = self._context
        why = "a later success superseded them before `needs_ticks: all` was set"
        notes = []
        for name, spans in closed.items():
            try:
                await context.propose(c.DismissTicks(context.now_ms(), spans, context.replica.applied_index, why, by))
                fate = f"stay closed, and their rows may be missing; see `prime run list --job {name} --state failed`"
            except Refusal as refusal:
                fate = f"appear in `prime problems`, because they could not be dismissed: {refusal.message}"
            notes.append(f"{name} now has `needs_ticks: all`. Its earlier failures {fate}")
        return tuple(notes)


def _before_last_success(key: str, record: TickRecord) -> tuple[c.SeenTicks, ...]:
    """Return the ticks of a job that have ended without a success, and are older than its last success."""
    found = []
    has_later_success = False
    for span in record.states.back_from(FOR_EVER):
        if span.state is TickState.SUCCESS:
            has_later_success = True
        elif has_later_success and span.state not in _NO_FAILURE:
            found.append(c.SeenTicks(key, span.after_ms, span.through_ms, span.state))
    return tuple(found)
