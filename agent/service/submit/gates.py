"""Derives the gates of a run from its job's dependencies."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from typing import Final

from msgspec.structs import replace

from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.files.project import POKE_INTERVAL, seconds_of
from agent.jobspec.given import HTTP
from agent.jobspec.jobspec import DependencySpec
from agent.jobspec.partitions import NARROW_FAN_IN
from agent.jobspec.reads import Link, Reader, direct_read, sources
from agent.jobspec.timeline import Part
from agent.lineage import partitions
from agent.lineage.job_keys import job_named, key_meant
from agent.lineage.readers import Readers, upstream_keys
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.catalog_rows import Project
from agent.runtable.rows.gate_rows import POKE_MS, GateKind, GatePlan, TriggerRule
from agent.runtable.rows.replay_rows import ReplayJob
from agent.runtable.runs.gates import FAN_IN_TICKS_MAX, GATES_MAX, TICKS_MAX, limits
from agent.runtable.table import Table
from agent.service.jobs.catalog import Catalog
from agent.util.timestamps import milliseconds

POKE_MS_MIN: Final = 1000  # each response is an entry in the log
INLINE_TICKS_MAX: Final = 1000  # awaited ticks that are computed without a thread: milliseconds, if none is remembered
_TOO_WIDE: Final = f"it reads too many partition keys, because a run can wait for at most {FAN_IN_TICKS_MAX} ticks"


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
        reader: the job with those that its runs wait for.
        every_ms: the time between two requests of an HTTP dependency.
        replayed: the upstream jobs in the same replay.
        fan_in: the members that it reads as a fan-in, directly or through builds.
        without_keys: the gates for the families that it depends on, but that have no members.
    """

    bundle: Bundle
    keys: Mapping[str, JobKey]
    reader: Reader
    every_ms: int
    replayed: Replayed
    fan_in: frozenset[JobKey] = frozenset()
    without_keys: tuple[GatePlan, ...] = ()

    def reads_several(self, upstream: JobKey, at_ms: int) -> bool:
        """Return whether a run gets the values of more than one tick of an upstream job."""
        try:
            return len(direct_read(self.reader, upstream, at_ms, TICKS_MAX).of_window) > 1
        except ValueError:  # too many; or it has no window, and fails with that reason
            return True

    def gates(
        self, at: datetime, *, strict: bool = True, scheduled: bool = False, ticks_max: int | None = None
    ) -> tuple[GatePlan, ...]:
        """Return the gates of a run: ticks of upstream jobs, and HTTP dependencies.

        Args:
            at: the scheduled time of the run.
            strict: whether to raise Refusal("invalid") if a dependency has too many ticks. If not, the run waits only
                for the upstream's run for the same time, as with a job without a schedule.
            scheduled: whether a schedule creates the run. It waits for its sources, but for no tick without a run.
            ticks_max: how many ticks all gates may have together, if fewer than a run may await.
        """
        gates: list[GatePlan] = []
        at_ms = milliseconds(at)
        ticks_left = ticks_max or limits(is_fan_in=bool(self.fan_in))[1]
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
                if key in self.fan_in and not strict:  # the run must not go ahead with only some of its keys
                    raise Refusal("too_many_gates", _TOO_WIDE, 422, hint=NARROW_FAN_IN) from error
                if strict:
                    raise Refusal("invalid", f"dependency {dependency.job}: {error}", 422) from error
                ticks_ms = (at_ms,)
            ticks_left -= len(ticks_ms)
            if job is not None and self.replayed.alone:
                ticks_ms = tuple(filter(job.has, ticks_ms))
            plan = _from_last_tick(_plan(GateKind.TICKS, dependency, key, ticks_ms=ticks_ms), at_ms)
            plan = replace(plan, fan_in=True) if key in self.fan_in else plan
            plan = replace(plan, on_build=True) if key in self.reader.builds else plan
            plan = replace(plan, disabled=self.reader.links[key].when_disabled) if scheduled else plan
            gates.append(plan if job is None else replace(plan, replay=self.replayed.replay))
        if scheduled and self.reader.builds:
            gates += [*self._of_sources(gates, at_ms)]
        return _check_count(_without_absent_keys([*gates, *self.without_keys]))

    def _awaited(self, key: JobKey, replayed: ReplayJob | None, at_ms: int, at_most: int) -> tuple[int, ...]:
        """Return the ticks that a run waits for. In a replay it also waits for the replayed ticks that it reads."""
        read = direct_read(self.reader, key, at_ms, at_most)
        return read.awaited if replayed is None else tuple(sorted({*read.awaited, *filter(replayed.has, read.ticks)}))

    def _of_sources(self, gates: Sequence[GatePlan], at_ms: int) -> Iterator[GatePlan]:
        """Yield the gates for the ticks that a run reads through builds, as far as the limits of gates allow."""
        own = {(gate.project, gate.job): gate for gate in gates}
        gates_max, ticks_max = limits(is_fan_in=bool(self.fan_in))
        gates_left = gates_max - len(_without_absent_keys(gates))
        ticks_left = ticks_max - sum(len(gate.ticks_ms) for gate in gates)
        for read in sources(self.reader, at_ms, TICKS_MAX):
            ticks = tuple(sorted({*read.awaited} - {*(own[read.job].ticks_ms if read.job in own else ())}))
            if gates_left > 0 and 0 < len(ticks) <= ticks_left:
                gates_left = gates_left - 1
                ticks_left = ticks_left - len(ticks)
                first = own[self.reader.blocking_upstreams[read.job]]
                plan = GatePlan(GateKind.TICKS, *read.job, ticks_ms=ticks, rule=TriggerRule.NONE_FAILED, on_source=True)
                terms = replace(plan, on_failure=first.on_failure, timeout_ms=first.timeout_ms)
                disabled = self.reader.behind_builds[read.job].when_disabled
                yield _from_last_tick(replace(terms, disabled=disabled, fan_in=read.job in self.fan_in), at_ms)


def _without_absent_keys(gates: Sequence[GatePlan]) -> list[GatePlan]:
    """Drop the gates of keys whose dates lie outside the run's window. If no key is left, one stays to skip the run."""
    kept = [gate for gate in gates if gate.ticks_ms or not gate.fan_in]
    if any(gate.fan_in and not gate.on_source for gate in kept):
        return kept
    return kept + [gate for gate in gates if gate.fan_in and not gate.ticks_ms][:1]


def _of_empty_families(table: Table, bundle: Bundle) -> tuple[GatePlan, ...]:
    empty = (one for one in bundle.job.dependencies if partitions.members_read(table, bundle, one.job) == {})
    return tuple(replace(_plan(GateKind.TICKS, one, job_named(bundle.project, one.job)), fan_in=True) for one in empty)


def _fanned_in(table: Table, bundle: Bundle, upstreams: Iterable[JobKey]) -> frozenset[JobKey]:
    own = key_meant(table, f"{bundle.project}/{bundle.job.name}")
    return frozenset(key for key in upstreams if partitions.fans_in(table, own, key))


def _from_last_tick(plan: GatePlan, at_ms: int) -> GatePlan:
    """Return a gate whose timeout counts from its last tick, if that is due after the run."""
    later_ms = max(plan.ticks_ms[-1:], default=at_ms) - at_ms
    return replace(plan, timeout_ms=plan.timeout_ms + later_ms) if plan.timeout_ms and later_ms > 0 else plan


async def upstreams_of(
    catalog: Catalog, bundle: Bundle, replayed: Replayed | None = None, readers: Readers | None = None
) -> Upstreams:
    """Read what is needed to compute the gates and the inputs of a job's runs. Raises Refusal, BlobError.

    readers: those of a task that reads many jobs.
    """
    replayed = replayed or Replayed()
    without_keys = _of_empty_families(catalog.table, bundle)
    bundle = partitions.resolved(catalog.table, bundle)
    keys = upstream_keys(catalog.table, bundle, replayed.created_ms)
    outside = {name: key for name, key in keys.items() if not (replayed.alone or key in replayed.jobs)}
    reader = await (readers or catalog.readers()).of_bundle(bundle, outside)
    if replayed.jobs:
        inside = {key: replayed_link(*job) for key, job in replayed.jobs.items()}
        reader = dataclasses.replace(reader, links={**reader.links, **inside})
    return Upstreams(
        bundle=bundle,
        keys=keys,
        reader=reader,
        every_ms=_every_ms(catalog, bundle),
        replayed=replayed,
        fan_in=_fanned_in(catalog.table, bundle, (*reader.links, *reader.behind_builds)),
        without_keys=without_keys,
    )


def replayed_link(job: ReplayJob, bundle: Bundle) -> Link:
    """Return the ticks of a job as a replay has them. It can run those of the present timetable for an earlier time."""
    timeline = bundle.timeline
    if bundle.timetables and not (job.timetables or job.added):
        for first_ms, last_ms in job.stretches:
            timeline = timeline.overlaid(Part(bundle.job.schedule, first_ms - 1, last_ms))
    return Link(timeline, DataWindows.of(bundle, timeline))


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
    """Return `Upstreams.gates`. Many ticks or keys are computed in a thread."""
    if len(upstreams.fan_in) <= GATES_MAX:
        with suppress(Refusal):  # more ticks, or an error that comes again
            return upstreams.gates(at, scheduled=scheduled, ticks_max=INLINE_TICKS_MAX)
    return await asyncio.to_thread(upstreams.gates, at, strict=strict, scheduled=scheduled)


def run_gates(catalog: Catalog, bundle: Bundle, runs: Mapping[JobKey, str]) -> tuple[GatePlan, ...]:
    """Return the gates of a run in a pipeline: other runs of the pipeline, and HTTP dependencies.

    runs: the ids of the pipeline's runs, by job.
    """
    gates = list(_of_empty_families(catalog.table, bundle))
    bundle = partitions.resolved(catalog.table, bundle)
    keys = upstream_keys(catalog.table, bundle)
    fan_in = _fanned_in(catalog.table, bundle, keys.values())
    for dependency in bundle.dependencies:
        if dependency.http is not None:
            gates += _http_of_pipeline(catalog, bundle, dependency)
        elif dependency.job and (key := keys[dependency.job]) in runs:
            gates.append(replace(_plan(GateKind.RUN, dependency, key, run_id=runs[key]), fan_in=key in fan_in))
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
    gates_max, _ticks_max = limits(is_fan_in=any(gate.fan_in for gate in gates))
    if len(gates) > gates_max:
        raise Refusal("invalid", f"a run can wait for at most {gates_max} dependencies, got {len(gates)}", 422)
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
