"""Derives the gates of a run from its job's dependencies."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from typing import Final

from msgspec.structs import replace

from agent.errors import Refusal
from agent.jobspec.awaited import affected_ticks, awaited_ticks, with_read_ticks
from agent.jobspec.bundle import Bundle
from agent.jobspec.data_windows import Bounds, DataWindows, read_ticks, reading_ticks
from agent.jobspec.files.project import POKE_INTERVAL, seconds_of
from agent.jobspec.given import HTTP
from agent.jobspec.jobspec import DependencySpec
from agent.jobspec.timeline import Part, Timeline
from agent.lineage import job_links
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.catalog_rows import Project
from agent.runtable.rows.gate_rows import POKE_MS, GateKind, GatePlan
from agent.runtable.rows.replay_rows import ReplayJob
from agent.runtable.runs.gates import GATES_MAX, TICKS_MAX
from agent.runtable.table import Table
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.dependencies import job_key
from agent.util.timestamps import milliseconds

POKE_MS_MIN: Final = 1000  # each response is an entry in the log
INLINE_TICKS_MAX: Final = 1000  # awaited ticks that are computed without a thread: milliseconds, if none is remembered


@dataclass(frozen=True, slots=True, kw_only=True)
class Replayed:
    """The upstream jobs of a job within a replay.

    Args:
        replay: the id of the replay.
        jobs: the upstream jobs with their bundles, as the replay has them.
        alone: whether the runs wait for nothing outside the replay.
        created_ms: when the replay was accepted, None = not yet. Its bundles have the names of that time.
    """

    replay: str = ""
    jobs: Mapping[JobKey, tuple[ReplayJob, Bundle]] = field(default_factory=dict)
    alone: bool = False
    created_ms: int | None = None


@dataclass(frozen=True, kw_only=True)
class Upstreams:
    """Everything needed to compute the gates of a job's runs, read once for all its ticks.

    Args:
        bundle: the bundle of the job.
        keys: the jobs that it depends on, by the names in its dependencies.
        timelines: the ticks of those that its runs wait for.
        every_ms: the time between two requests of an HTTP dependency.
        replayed: the upstream jobs in the same replay.
        windows: those of the upstream jobs, as far as they were read.
    """

    bundle: Bundle
    keys: Mapping[str, JobKey]
    timelines: Mapping[JobKey, Timeline]
    every_ms: int
    replayed: Replayed
    windows: Mapping[JobKey, DataWindows] = field(default_factory=dict)

    @cached_property
    def own(self) -> DataWindows:
        """The windows of the job."""
        return DataWindows.of(self.bundle)

    def inputs(self, upstream: JobKey, tick_ms: int, at_most: int = TICKS_MAX) -> tuple[int, ...]:
        """Return the ticks of an upstream job that a tick awaits or reads. Raises ValueError for too many."""
        ticks = awaited_ticks(self.bundle, self.timelines[upstream], tick_ms, at_most)
        if upstream not in self.windows:
            return ticks
        return with_read_ticks(ticks, self.own, self.windows[upstream], tick_ms, at_most)

    def known_inputs(self, upstream: JobKey, tick_ms: int) -> tuple[int, ...]:
        """Return `inputs`. If there are too many, return what a scheduled run waits for."""
        with suppress(ValueError):
            return self.inputs(upstream, tick_ms)
        with suppress(ValueError):
            return awaited_ticks(self.bundle, self.timelines[upstream], tick_ms, TICKS_MAX)
        return (tick_ms,)

    def reads_several(self, upstream: JobKey, at_ms: int) -> bool:
        """Return whether a run gets the values of more than one tick of an upstream job (`worker/inputs.py`)."""
        windows = self.windows.get(upstream) if self.bundle.job.behavior.wait_for_window else None
        try:
            read = windows and read_ticks(self.own, windows, at_ms)
            ticks = read or awaited_ticks(self.bundle, self.timelines[upstream], at_ms, 1)
        except ValueError:  # more than one; or it has no window, and fails with that reason
            return True
        return len(set(ticks)) > 1

    def below(self, upstream: JobKey, after_ms: int, through_ms: int, until_ms: int) -> list[Bounds]:
        """Return the ticks up to a time that await a span of an upstream job, and those that read it."""
        timeline, windows = self.timelines[upstream], self.windows.get(upstream)
        awaiting = affected_ticks(self.bundle, timeline, after_ms, through_ms, until_ms)
        ticks = timeline.bounds(after_ms, through_ms)
        reading = reading_ticks(self.own, windows, ticks, until_ms) if windows and ticks else None
        return list(dict.fromkeys(filter(None, (awaiting, reading))))

    def gates(
        self, at: datetime, *, strict: bool = True, scheduled: bool = False, ticks_max: int = TICKS_MAX
    ) -> tuple[GatePlan, ...]:
        """Return the gates of a run: ticks of upstream jobs, and HTTP dependencies.

        Args:
            at: the scheduled time of the run.
            strict: whether to raise Refusal("invalid") if a dependency has too many ticks. If not, the run waits only
                for the upstream's run for the same time, as with a job without a schedule.
            scheduled: whether a schedule creates the run. It does not wait for ticks that get no run.
            ticks_max: how many ticks all gates may have together.
        """
        gates: list[GatePlan] = []
        at_ms, ticks_left = milliseconds(at), ticks_max
        for dependency in self.bundle.dependencies:
            if dependency.command is not None:  # an instance of the run, see `runtable.sensors`
                continue
            key = self.keys.get(dependency.job)
            job, _bundle = self.replayed.jobs.get(key, (None, None)) if key is not None else (None, None)
            if self.replayed.alone and job is None:
                continue
            if key is None:
                gates.append(_http(dependency, self.every_ms))
                continue
            try:
                ticks_ms = self._awaited(key, job, at_ms, max(0, ticks_left))
            except ValueError as error:
                if strict:
                    raise Refusal("invalid", f"dependency {dependency.job}: {error}", 422) from error
                ticks_ms = (at_ms,)
            ticks_left -= len(ticks_ms)
            if job is not None and self.replayed.alone:
                ticks_ms = tuple(filter(job.has, ticks_ms))
            plan = _plan(GateKind.TICKS, dependency, key, ticks_ms=ticks_ms)
            plan = replace(plan, disabled=dependency.disabled) if scheduled else plan
            gates.append(plan if job is None else replace(plan, replay=self.replayed.replay))
        return _check_count(gates)

    def _awaited(self, key: JobKey, replayed: ReplayJob | None, at_ms: int, at_most: int) -> tuple[int, ...]:
        """Return the ticks that a run waits for. In a replay it also waits for the replayed ticks that it reads."""
        if self.bundle.job.behavior.wait_for_window:
            return self.inputs(key, at_ms, at_most)
        ticks = awaited_ticks(self.bundle, self.timelines[key], at_ms, at_most)
        if replayed is not None:
            with suppress(ValueError):  # more ticks than a run can wait for
                return tuple(sorted({*ticks, *filter(replayed.has, self.inputs(key, at_ms, at_most))}))
        return ticks


def upstream_keys(table: Table, bundle: Bundle, read_ms: int | None = None) -> dict[str, JobKey]:
    """Return the jobs that a job depends on, by the names in its dependencies.

    read_ms: when the bundle was made, if that was not now.
    """
    own = (bundle.project, bundle.job.name)
    named = (dependency for dependency in bundle.dependencies if dependency.job)
    return {each.job: job_links.meant(table, own, job_key(bundle.project, each), read_ms) for each in named}


async def upstreams_of(
    catalog: Catalog, bundle: Bundle, replayed: Replayed | None = None, *, inputs: bool = False
) -> Upstreams:
    """Read what is needed to compute the gates of a job's runs, and perhaps their inputs. Raises Refusal, BlobError."""
    replayed = replayed or Replayed()
    keys = upstream_keys(catalog.table, bundle, replayed.created_ms)
    timelines: dict[JobKey, Timeline] = {}
    windows: dict[JobKey, DataWindows] = {}
    for key in keys.values():
        if key in replayed.jobs:
            timelines[key] = replayed_timeline(*replayed.jobs[key])
            windows[key] = DataWindows.of(replayed.jobs[key][1], timelines[key])
        elif not replayed.alone:
            timelines[key] = await catalog.timeline(*key)
            if (inputs or bundle.job.behavior.wait_for_window) and catalog.applied(*key) is not None:
                windows[key] = DataWindows.of(await catalog.timing(*key), timelines[key])
    every_ms = _every_ms(catalog, bundle)
    return Upstreams(
        bundle=bundle, keys=keys, timelines=timelines, every_ms=every_ms, replayed=replayed, windows=windows
    )


async def upstreams_of_job(catalog: Catalog, project: str, name: str) -> Upstreams:
    """Return `upstreams_of` for an applied job, with its inputs. Raises Refusal, BlobError."""
    bundle = await catalog.timing(project, name)
    bundle = dataclasses.replace(bundle, upstreams=catalog.inferred_upstreams(project, name))
    return await upstreams_of(catalog, bundle, inputs=True)


def replayed_timeline(job: ReplayJob, bundle: Bundle) -> Timeline:
    """Return the ticks of a job as a replay has them. It can run those of the present timetable for an earlier time."""
    timeline = bundle.timeline
    for first_ms, last_ms in job.stretches if bundle.timetables and not job.timetables else ():
        timeline = timeline.overlaid(Part(bundle.job.schedule, first_ms - 1, last_ms))
    return timeline


async def ticks_gates(
    catalog: Catalog,
    bundle: Bundle,
    at: datetime,
    *,
    strict: bool = True,
    scheduled: bool = False,
    replayed: Replayed | None = None,
) -> tuple[GatePlan, ...]:
    """Return the gates of one run. Raises BlobError, and Refusal like `Upstreams.gates`."""
    return await gates_at(await upstreams_of(catalog, bundle, replayed), at, strict=strict, scheduled=scheduled)


async def gates_at(upstreams: Upstreams, at: datetime, *, strict: bool, scheduled: bool) -> tuple[GatePlan, ...]:
    """Return `Upstreams.gates`. Many ticks are computed in a thread."""
    try:
        return upstreams.gates(at, scheduled=scheduled, ticks_max=INLINE_TICKS_MAX)
    except Refusal:  # more ticks, or an error that comes again
        return await asyncio.to_thread(upstreams.gates, at, strict=strict, scheduled=scheduled)


def run_gates(catalog: Catalog, bundle: Bundle, runs: Mapping[JobKey, str]) -> tuple[GatePlan, ...]:
    """Return the gates of a run in a pipeline: other runs of the pipeline, and HTTP dependencies.

    runs: the ids of the pipeline's runs, by job.
    """
    gates: list[GatePlan] = []
    keys = upstream_keys(catalog.table, bundle)
    for dependency in bundle.dependencies:
        if dependency.http is not None:
            gates += _http_of_pipeline(catalog, bundle, dependency)
        elif dependency.job and (key := keys[dependency.job]) in runs:
            gates.append(_plan(GateKind.RUN, dependency, key, run_id=runs[key]))
    return _check_count(gates)


def _http_of_pipeline(catalog: Catalog, bundle: Bundle, dependency: DependencySpec) -> tuple[GatePlan, ...]:
    """Return the gate of an HTTP dependency. In a test it is met or times out at once."""
    assert dependency.http is not None
    name = f"{HTTP}{dependency.http.name}"
    if name not in bundle.given:
        return (_http(dependency, _every_ms(catalog, bundle)),)
    if not bundle.given[name]:
        return ()
    never = _plan(GateKind.TICKS, dependency, (bundle.project, name), ticks_ms=(0,))
    return (replace(never, timeout_ms=1),)


def _check_count(gates: list[GatePlan]) -> tuple[GatePlan, ...]:
    if len(gates) > GATES_MAX:
        raise Refusal("invalid", f"a run can wait for at most {GATES_MAX} dependencies, got {len(gates)}", 422)
    return tuple(gates)


def _plan(
    kind: GateKind, dependency: DependencySpec, key: JobKey, *, ticks_ms: tuple[int, ...] = (), run_id: str = ""
) -> GatePlan:
    timeout_ms = None if kind is GateKind.RUN else max(1, int(dependency.timeout_s * 1000))
    return GatePlan(kind, *key, run_id, ticks_ms, "", dependency.trigger_rule, dependency.on_failure, timeout_ms)


def _http(dependency: DependencySpec, every_ms: int) -> GatePlan:
    assert dependency.http is not None
    return replace(_plan(GateKind.HTTP, dependency, ("", "")), name=dependency.http.name, every_ms=every_ms)


def _every_ms(catalog: Catalog, bundle: Bundle) -> int:
    """Return the time between two requests of an HTTP dependency."""
    every_s = seconds_of(catalog.projects().get(bundle.project, Project()).config, POKE_INTERVAL)
    return POKE_MS if every_s is None else max(POKE_MS_MIN, round(every_s * 1000))
