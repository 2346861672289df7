"""What a new version of a job means for the data that it has built so far."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from agent.jobspec.bundle import timing_bundle
from agent.jobspec.errors import Problem
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.needed_ticks import past_kind
from agent.runtable.rows.tick_rows import TickRecord, TickState
from agent.runtable.table import Table
from agent.service.jobs.job_validation import warning_at
from agent.service.jobs.notes.schedule_notes import Before

_NO_RECORD: Final = TickRecord()


def former_build_warnings(
    table: Table, project: str, before: Before, blobs: Mapping[str, JobBlob]
) -> Iterator[Problem]:
    """Yield a warning for each build that was just applied as a job which needs all its ticks.

    One build of 10 March has served a backfill of 1 to 9 March. These days have no tick that could turn stale.
    """
    for name, blob in blobs.items():
        old = before.get(name)
        if old is None or not old.terms.can_build:
            continue
        has_built = TickState.SUCCESS in table.rows.records.get(f"{project}/{name}", _NO_RECORD).states.states
        preset = timing_bundle(blob.job, project, "", table.rows.projects[project].presets).preset
        if has_built and not past_kind(blob.job, preset).closes_earlier:
            text = (
                "until now the job needed only its latest tick, so some earlier days may have no run, "
                "and late rows for those days will not reach it or its downstream jobs; "
                f"use `prime backfill {name} --from DAY` to run each day"
            )
            yield warning_at(blob, "behavior.needs_ticks", text)
