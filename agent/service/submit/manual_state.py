"""Whether a manual run saves the state of its job. It does, unless that would lose rows or load them twice."""

from __future__ import annotations

from collections.abc import Container
from typing import NamedTuple

from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.jobspec.data_windows import DataWindows
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.state_rows import NO_STATE
from agent.runtable.ticks import job_names
from agent.service.jobs.catalog import Catalog
from agent.service.queries import Queries
from agent.store.errors import BlobError
from agent.util.text import listed
from agent.util.timestamps import milliseconds


class Saving(NamedTuple):
    """What a run does with the state.

    Attributes:
        why_not: why it leaves the state as it is; "" = it saves.
        cure: how a job that stores its rows itself can make such a run save; "" = it cannot.
        notes: about followers that miss the value of a run that saves.
    """

    why_not: str = ""
    cure: str = ""
    notes: tuple[str, ...] = ()


class ManualState:
    """The judge of requested runs of jobs with state. Its methods raise Refusal, BlobError."""

    def __init__(self, catalog: Catalog, queries: Queries) -> None:
        self._catalog = catalog
        self._queries = queries

    async def saving(self, bundle: Bundle, at_ms: int, pipeline: Container[JobKey], *, is_manual: bool) -> Saving:
        """Return what a run does with the state.

        Args:
            bundle: that of the run.
            at_ms: its scheduled time.
            pipeline: the jobs that run with it, and so get its value.
            is_manual: False = a webhook or a task has started it, and it always saves.
        """
        job = bundle.job.name
        if is_manual and _has_time_of_data(bundle) and await self._is_in_the_past(bundle, at_ms):
            return Saving(f"a run for later data already saved it; to go back, use `prime job state {job} --set JSON`")
        followers = await self._followers_with_value(bundle)
        missing = [name for name in followers if (bundle.project, name) not in pipeline]
        if not missing:
            return Saving()
        names = listed(missing)
        reaches_a_follower = len(missing) < len(followers)
        is_stored = reaches_a_follower or self._writes_tables(bundle)
        if is_manual and not is_stored:
            return Saving(
                why_not=f"{names} would miss its return value; use `prime job run {job} --downstream` to save it",
                cure="list its tables in `writes` so that manual runs save the state",
            )
        return Saving(notes=(f"this run saves the state of {job}, so {names} will never get its return value",))

    async def _is_in_the_past(self, bundle: Bundle, at_ms: int) -> bool:
        """Return whether a run's data ends before that of the run that last saved the state.

        The run for 30 December has saved. A run for 1 March would set a watermark back by ten months.
        """
        stored = self._catalog.table.rows.states.get(f"{bundle.project}/{bundle.job.name}", NO_STATE)
        if not stored.run or stored.at_ms is None:
            return False
        try:
            saver = await self._queries.run(stored.run)
            saved_until_ms = _end_ms(await self._queries.bundle(saver), saver.scheduled_at_ms)
        except Refusal, BlobError:  # retention has deleted that run, so the time of its saving stands in
            applied = await self._catalog.timing(bundle.project, bundle.job.name)
            saved_until_ms = _end_ms(applied, stored.at_ms)
        return _end_ms(bundle, at_ms) < saved_until_ms

    async def _followers_with_value(self, bundle: Bundle) -> list[str]:
        """Return the names of the jobs that run after a job and take its value."""
        table = self._catalog.table
        key = f"{bundle.project}/{bundle.job.name}"
        found = []
        for follower in job_names.all_followers(table, key):
            project, _, name = follower.partition("/")
            row = self._catalog.applied(project, name)
            if row is None:
                continue
            inputs = (await self._catalog.job_blob(row)).job.inputs or ()
            if any(job_names.meant(table, f"{project}/{producer}") == key for producer in inputs):
                found.append(name)
        return found

    def _writes_tables(self, bundle: Bundle) -> bool:
        """Return whether a job stores its rows itself, so that a second run from the same state would double them."""
        resources = self._catalog.table.rows.resources.get(bundle.project, {}).get(bundle.job.name)
        return resources is not None and bool(resources.destination or resources.destinations)


def _has_time_of_data(bundle: Bundle) -> bool:
    """Return whether a run stands for a time of data. Without a schedule and a window, its time is only a label."""
    schedule = bundle.job.schedule
    has_schedule = bool(schedule.interval or schedule.after)
    has_window = bundle.interval is not None or DataWindows.of(bundle).has_length
    return has_schedule or has_window


def _end_ms(bundle: Bundle, at_ms: int) -> int:
    """Return the end of a run's window, or its time if it has none."""
    if bundle.interval is not None:
        return milliseconds(bundle.interval.end)
    windows = DataWindows.of(bundle)
    return windows.at(at_ms)[1] if windows.has_length else at_ms
