"""Notes about the steps that the runs of a backfill, repair or replay have skipped."""

from __future__ import annotations

from collections import Counter
from typing import Final

from agent.runtable import codec
from agent.runtable.rows.model import RunState
from agent.runtable.rows.replay_rows import Replay
from agent.runtable.runs import conditions
from agent.runtable.views.result_warnings import skip_warning
from agent.service.auth.reach import Reach
from agent.service.queries import Queries
from agent.store.history.history import RunFilter
from agent.util.skip_notes import conditional_skips

RUNS_MAX: Final = 500  # that one request reads (P12)


async def notes_on_skips(queries: Queries, replay: Replay, reach: Reach) -> list[str]:
    """Return the conditional skips and the skipped functions in the newest runs of a finished replay."""
    if not replay.final or not _may_have_skips(replay):
        return []
    page = await queries.page(RunFilter(), RUNS_MAX, replay=replay)
    skips = Counter[tuple[str, str]]()
    warnings: dict[str, str] = {}
    for run in page.runs:
        if not reach.has(run.project, run.namespace):
            continue
        job = run.job.removesuffix(f".{run.partition}") if run.partition else run.job
        skips.update((job, step) for step in conditions.skipped_in(run))
        for instance in run.instances:
            if warning := skip_warning(run, instance):
                warnings[job] = f"{job}: {warning}"
    notes = [*warnings.values(), *conditional_skips(skips)]
    if notes and page.next_cursor is not None:
        notes.append(f"only the newest {RUNS_MAX} runs were checked for skipped steps")
    return notes


def _may_have_skips(replay: Replay) -> bool:
    """Return False if reading the runs is certainly unnecessary."""
    if replay.counts.get(RunState.SKIPPED):
        return True
    return any(plan.conditional for job in replay.plan.jobs for plan in codec.run_of(job).instances)
