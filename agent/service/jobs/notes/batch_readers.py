"""The jobs that read the batches of a cursor: they take the value of a job with state, also through other jobs.

No later run repeats a batch, so such a reader needs all its ticks. `project/followers.py` writes that into functions.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from agent.errors import Refusal
from agent.jobspec.errors import Problem
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import JobSpec, NeedsTicks
from agent.jobspec.needed_ticks import followed_input
from agent.runtable import commands as c
from agent.runtable.rows.audit import By
from agent.runtable.rows.tick_rows import FOR_EVER, TickRecord, TickState
from agent.service.context import Context
from agent.service.jobs.job_validation import warning_at
from agent.util.pacing import in_slices

_NO_FAILURE: Final = frozenset(
    {TickState.NONE, TickState.DUE, TickState.RUNNING, TickState.SKIPPED, TickState.FORGOTTEN}
)
AppliedJob = Callable[[str], Awaitable[JobSpec | None]]  # by its name; None = it is not applied, or cannot be read


class BatchReaders:
    """The readers among the jobs of one apply."""

    def __init__(self, context: Context, project: str, blobs: Mapping[str, JobBlob], applied: AppliedJob) -> None:
        self._context = context
        self._project = project
        self._blobs = blobs
        self._applied = applied
        self._cursors: dict[str, str] = {}  # the results of `_cursor_in`

    async def warnings(self) -> tuple[Problem, ...]:
        """Return a warning for each scheduled reader that has no `needs_ticks`."""
        found: list[Problem] = []
        async for name, blob in in_slices(self._blobs.items()):
            job = blob.job
            has_chosen = job.behavior.needs_ticks or job.state
            if has_chosen or not job.schedule.text:
                continue
            for producer in job.inputs or ():
                if cursor := await self._cursor_in(producer):
                    text = (
                        f"{name} can miss return values from {producer} while {cursor}'s state advances past them; "
                        f"run it `after` {producer} with `needs_ticks: all`, or set `needs_ticks: latest` "
                        "if it only needs the latest value"
                    )
                    found.append(warning_at(blob, "inputs", text))
        return tuple(found)

    async def closed_ticks(self) -> dict[str, tuple[c.SeenTicks, ...]]:
        """Return the old failures of the functions that begin to need all their ticks. Call it before they are stored.

        A reader has failed in March, and its next success has closed that tick. An apply in December must not open it.
        """
        rows = self._context.replica.table.rows
        found = {}
        async for name, blob in in_slices(self._blobs.items()):
            key = f"{self._project}/{name}"
            schedule = rows.schedules.get(key)
            needed_latest = schedule is not None and schedule.terms.whole_function
            needs_all = blob.job.behavior.needs_ticks is NeedsTicks.ALL
            if needed_latest and needs_all and await self._cursor_in(name):
                found[name] = _before_last_success(key, rows.records.get(key, TickRecord()))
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

    async def _cursor_in(self, name: str) -> str:
        """Return the job with state whose batches are in the values of a job, or "". That can be the job itself."""
        chain = []
        while name not in self._cursors:
            chain.append(name)
            job = self._blobs[name].job if name in self._blobs else await self._applied(name)
            has_state = job is not None and bool(job.state)
            self._cursors[name] = name if has_state else ""
            if job is not None and not has_state:
                name = followed_input(self._project, job) or name
        self._cursors.update(dict.fromkeys(chain, self._cursors[name]))
        return self._cursors[name]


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
