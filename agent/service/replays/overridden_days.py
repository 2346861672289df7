"""Days that were written with overridden config or params. They count as successful, but users should see them.

The tick record does not store overrides, so they are read from the bundles of the runs in the history.
"""

from __future__ import annotations

import asyncio
import shlex
from collections import defaultdict
from contextlib import suppress
from typing import Final

import msgspec

from agent.jobspec import bundle as bundles
from agent.jobspec.cron_entries import names_set
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.files import params
from agent.leader.schedules.timelines import timeline_of
from agent.lineage.job_keys import path_of, present_path, record_of
from agent.lineage.times import Stretch, joined_ranges
from agent.migrations.blobs import load_bundle
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.model import Run, RunState
from agent.runtable.rows.replay_rows import ReplayJob
from agent.runtable.rows.tick_rows import TickState
from agent.service.auth.reach import Reach
from agent.service.context import Context
from agent.service.jobs.code.days import RANGES_MAX, WrittenDays, days_of
from agent.service.replays.request import text_of
from agent.store.errors import BlobError
from agent.store.history.history import History
from agent.store.history.listing import RunFilter
from agent.store.run_records import run_of
from agent.util.text import listed, printable
from agent.util.timestamps import moment
from prime._dbt_contract import OWN_CONFIG

SEARCHED_MAX: Final = 1000  # successful runs of each origin (P12)
_PAGE: Final = 50
_KEYS_MAX: Final = 20  # in one note


class OverriddenDaysView(WrittenDays, frozen=True):
    """Consecutive ticks whose latest successful runs had overrides. The other fields are those of `WrittenDays`.

    - `keys`: what was overridden, such as `config DRY_RUN` or `param region`. Values are never included.
    - `command`: reloads these ticks without the overrides.
    """

    keys: list[str]
    command: str


def override_notes(job: ReplayJob, bundle: bundles.Bundle) -> tuple[str, ...]:
    """Return a note about the keys that a replay overrides, if there are any."""
    keys = _overridden_keys(bundle)
    if not keys:
        return ()
    command = _reload_command(job.job, Stretch(job.first_ms, job.stretches[-1][1]))
    return (
        f"this replay overrides {listed(keys, _KEYS_MAX)}. Its successful days count as loaded, whatever they wrote. "
        f"To reload the whole range without overrides: {command}",
    )


async def overridden_days(
    context: Context, key: JobKey, windows: DataWindows | None, reach: Reach
) -> list[OverriddenDaysView]:
    """Return a job's most recent ranges of overridden ticks, oldest first. Raises ValueError."""
    ticks_by_bundle = defaultdict[str, list[Stretch]](list)
    for run in await _latest_successes(context, key):
        if run.bundle and reach.has(run.project, run.namespace):
            ticks_by_bundle[run.bundle].append(Stretch(run.scheduled_at_ms, run.scheduled_at_ms))
    ticks_by_keys = defaultdict[tuple[str, ...], list[Stretch]](list)
    for digest, ticks in ticks_by_bundle.items():
        with suppress(BlobError):  # retention has deleted it
            if keys := _overridden_keys(load_bundle(await context.load(digest))):
                ticks_by_keys[keys] += ticks

    _project, name = key
    timeline = timeline_of(context.replica.table, *key)
    ranges = [(span, keys) for keys, ticks in ticks_by_keys.items() for span in joined_ranges(sorted(ticks), timeline)]
    views = []
    for span, keys in sorted(ranges)[-RANGES_MAX:]:
        days = msgspec.structs.asdict(days_of([span], timeline, windows))
        views.append(OverriddenDaysView(**days, keys=list(keys), command=_reload_command(name, span)))
    return views


async def _latest_successes(context: Context, key: JobKey) -> list[Run]:
    """Return the run that last wrote each successful tick of a job, including runs from before a rename."""
    project, name = key
    table = context.replica.table
    record = record_of(table, key)
    unwritten = context.replica.history_writer.runs.values()  # read first, so that none is missed on its way to disk
    runs = [run for run in unwritten if run.state is RunState.SUCCESS and run.origin in TICK_ORIGINS]
    for job in {name, *(former.name for former in record.names)}:
        runs += await asyncio.to_thread(_successes, context.replica.history, project, job)
    runs.sort(key=lambda run: run.finished_at_ms or 0)
    latest = {run.scheduled_at_ms: run for run in runs if present_path(table, run) == path_of(key)}
    return [run for tick_ms, run in latest.items() if record.states.at(tick_ms) is TickState.SUCCESS]


def _successes(history: History, project: str, job: str) -> list[Run]:
    """Read a job's most recent successful runs from disk. Their instances are dropped to save memory."""
    runs: list[Run] = []
    for origin in TICK_ORIGINS:
        selection = RunFilter(project=project, job=job, state=RunState.SUCCESS, origin=origin)
        cursor = None
        for _ in range(SEARCHED_MAX // _PAGE):
            rows, cursor = history.list(selection, _PAGE, cursor)
            runs += (msgspec.structs.replace(run_of(row), instances=[]) for row in rows)
            if cursor is None:
                break
    return runs


def _overridden_keys(bundle: bundles.Bundle) -> tuple[str, ...]:
    defaults = params.defaults(bundle.job.params)
    keys = [f"config {key}" for key in bundle.overrides.keys() - OWN_CONFIG]
    given = {name: value for name, value in bundle.params.items() if name not in names_set(bundle.job)}
    keys += [f"param {name}" for name, value in given.items() if value != defaults.get(name)]
    return tuple(sorted(map(printable, keys)))


def _reload_command(job: str, ticks: Stretch) -> str:
    """Return a replay of exactly these ticks. A backfill selects whole days, and could rerun other ticks too."""
    times = (text_of(moment(at_ms).replace(microsecond=0)) for at_ms in ticks)
    return shlex.join(["prime", "replay", "create", job, *dict.fromkeys(times)])
