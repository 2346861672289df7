"""What `repair --old-code` selects beside the missing and stale ticks: the successes of other code, and dbt jobs."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Final

from agent.days.problems.tick_ranges import Timelines
from agent.days.repair.selection.request import Selection
from agent.errors import Refusal
from agent.jobspec.timeline import Timeline
from agent.lineage.job_keys import path_of, record_of
from agent.lineage.times import Stretch, intersection
from agent.runtable.rows.code_rows import EARLIER, Codes
from agent.runtable.rows.tick_rows import TickRecord
from agent.service.code_records import is_recorded_job
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.code.days import written_ticks
from agent.service.jobs.models.applied import has_ledger
from agent.util.pacing import in_slices
from agent.util.text import listed

TICKS_MAX: Final = 100_000  # of one repair (P12)


async def add_old_code(selection: Selection, catalog: Catalog, timelines: Timelines, *, full_refresh: bool) -> None:
    """Select the successes of old code within the selected periods of each job. Raises Refusal, BlobError.

    The old code of a dbt model belongs to no day, and only `full_refresh` replaces it.
    """
    room = TICKS_MAX
    without_days = []
    with_models = []
    async for key, periods in in_slices(list(selection.periods.items())):
        row = catalog.applied(*key)
        if has_ledger(catalog.table, key):
            with_models.append(key)
            continue
        is_relevant = record_of(catalog.table, key).codes or key in selection.named_jobs
        if row is None or not is_relevant:
            continue
        if not await is_recorded_job(catalog, key, row):
            without_days.append(key[1])
            continue
        found = _old_ticks(record_of(catalog.table, key), timelines.of(path_of(key)), periods, room + 1)
        ticks = dict(islice(found, room + 1))
        room -= len(ticks)
        if room < 0:
            text = f"more than {TICKS_MAX} ticks ran old code; choose fewer jobs, or fewer days with --from and --to"
            raise Refusal("too_large", text, 413)
        if ticks:
            selection.extra.setdefault(key, {}).update(ticks)
    if full_refresh:
        selection.with_old_models = set(with_models) - selection.excepted
    elif with_models:
        names = listed([name for _project, name in with_models])
        selection.notes.append(f"{names}: dbt models keep their old code, unless you add --full-refresh")
    if without_days:
        selection.notes.append(
            f"{listed(without_days)}: old code is only tracked for jobs that load data by day; "
            "to reload any other job, increase its `revision`"
        )


def _old_ticks(
    record: TickRecord, timeline: Timeline, periods: list[Stretch], at_most: int
) -> Iterator[tuple[int, str]]:
    """Yield the successes of old code within some periods, each with the reason for its run."""
    codes = Codes.unpacked(record.codes)
    for number, written in written_ticks(record, codes, timeline):
        if number == codes.present:
            continue
        why = "it was written by earlier code" if number == EARLIER else f"it was written by code version {number}"
        for period in intersection(periods, [Stretch(written.first_ms, written.last_ms)]):
            yield from ((tick_ms, why) for tick_ms in timeline.listed(*period.as_span(), at_most))
