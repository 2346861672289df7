"""Derives the gates of a run from its job's dependencies."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Final

from msgspec.structs import replace

from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.jobspec.files.project import POKE_INTERVAL, seconds_of
from agent.jobspec.given import HTTP
from agent.jobspec.jobspec import DependencySpec, JobSpec
from agent.jobspec.ticks import awaited_ticks
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.catalog_rows import Project
from agent.runtable.rows.gate_rows import POKE_MS, GateKind, GatePlan
from agent.runtable.rows.replay_rows import ReplayJob
from agent.runtable.runs.gates import GATES_MAX, TICKS_MAX
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.dependencies import job_key
from agent.util.timestamps import milliseconds

POKE_MS_MIN: Final = 1000  # each response is an entry in the log


@dataclass(frozen=True, slots=True, kw_only=True)
class Replayed:
    """The upstream jobs of a job within a replay.

    Args:
        replay: the id of the replay.
        jobs: the upstream jobs with their specs, as the replay has them.
        alone: whether the runs wait for nothing outside the replay.
    """

    replay: str = ""
    jobs: Mapping[JobKey, tuple[ReplayJob, JobSpec]] = field(default_factory=dict)
    alone: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Upstreams:
    """Everything needed to compute the gates of a job's runs, read once for all its ticks.

    Args:
        bundle: the bundle of the job.
        specs: the specs of the applied jobs that it depends on.
        every_ms: the time between two requests of an HTTP dependency.
        replayed: the upstream jobs in the same replay.
    """

    bundle: Bundle
    specs: Mapping[JobKey, JobSpec]
    every_ms: int
    replayed: Replayed

    def gates(self, at: datetime, *, strict: bool = True, scheduled: bool = False) -> tuple[GatePlan, ...]:
        """Return the gates of a run: ticks of upstream jobs, and HTTP dependencies.

        Args:
            at: the scheduled time of the run.
            strict: whether to raise Refusal("invalid") if a dependency has too many ticks. If not, the run waits only
                for the upstream's run for the same time, as with a job without a schedule.
            scheduled: whether a schedule creates the run. It does not wait for ticks that get no run.
        """
        gates: list[GatePlan] = []
        ticks_left = TICKS_MAX
        for dependency in self.bundle.dependencies:
            if dependency.command is not None:  # an instance of the run, see `runtable.sensors`
                continue
            key = job_key(self.bundle.project, dependency) if dependency.job else None
            job, spec = self.replayed.jobs.get(key, (None, None)) if key is not None else (None, None)
            if self.replayed.alone and job is None:
                continue
            if key is None:
                gates.append(_http(dependency, self.every_ms))
                continue
            try:
                ticks = awaited_ticks(self.bundle, spec or self.specs.get(key), at, ticks_left)
            except ValueError as error:
                if strict:
                    raise Refusal("invalid", f"dependency {dependency.job}: {error}", 422) from error
                ticks = [at]
            ticks_left -= len(ticks)
            ticks_ms = tuple(milliseconds(tick) for tick in ticks)
            if job is not None and self.replayed.alone:
                ticks_ms = tuple(filter(job.has, ticks_ms))
            plan = _plan(GateKind.TICKS, dependency, key, ticks_ms=ticks_ms)
            plan = replace(plan, disabled=dependency.disabled) if scheduled else plan
            gates.append(plan if job is None else replace(plan, replay=self.replayed.replay))
        return _check_count(gates)


async def upstreams_of(catalog: Catalog, bundle: Bundle, replayed: Replayed | None = None) -> Upstreams:
    """Read what is needed to compute the gates of a job's runs. Raises Refusal, BlobError."""
    replayed = replayed or Replayed()
    specs: dict[JobKey, JobSpec] = {}
    for dependency in () if replayed.alone else bundle.dependencies:
        key = job_key(bundle.project, dependency) if dependency.job else None
        row = catalog.applied(*key) if key is not None and key not in replayed.jobs else None
        if key is not None and row is not None:
            specs[key] = (await catalog.with_ticks(key[0], await catalog.job_blob(row))).job
    return Upstreams(bundle=bundle, specs=specs, every_ms=_every_ms(catalog, bundle), replayed=replayed)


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
    upstreams = await upstreams_of(catalog, bundle, replayed)
    return await asyncio.to_thread(
        upstreams.gates, at, strict=strict, scheduled=scheduled
    )  # takes a second for thousands of ticks


def run_gates(catalog: Catalog, bundle: Bundle, runs: Mapping[JobKey, str]) -> tuple[GatePlan, ...]:
    """Return the gates of a run in a pipeline: other runs of the pipeline, and HTTP dependencies.

    runs: the ids of the pipeline's runs, by job.
    """
    gates: list[GatePlan] = []
    for dependency in bundle.dependencies:
        if dependency.http is not None:
            gates += _http_of_pipeline(catalog, bundle, dependency)
        elif dependency.job and (key := job_key(bundle.project, dependency)) in runs:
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
