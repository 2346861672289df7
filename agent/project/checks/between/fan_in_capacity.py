"""The warning for a fan-in that supports fewer keys than a set can have (docs/reference/partitions.md#limits)."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import suppress

from agent.jobspec.partitions import KEYS_MAX, NARROW_FAN_IN
from agent.jobspec.reads import Link, Reader, reads
from agent.project.checks.between.job_set import Finding, JobSet, LinkedJob, warning
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.runs.gates import FAN_IN_GATES_MAX, FAN_IN_TICKS_MAX
from agent.util.text import listed
from agent.util.timestamps import milliseconds


def capacity_warnings(jobs: JobSet) -> Iterator[Finding]:
    """Warn about each fan-in that would stop running before the sets that it reads are full."""
    for key in jobs.checked:
        own_set = _named_set(jobs.jobs[key])
        growing = [upstream for upstream in jobs.upstreams(key) if _named_set(jobs.jobs[upstream]) not in (own_set, ())]
        capacity = _capacity(jobs, key, growing) if growing else KEYS_MAX
        if capacity < KEYS_MAX:
            names = listed(sorted(family for _project, family in growing))
            text = f"this job can read at most {capacity} keys of {names}, and cannot run if there are more"
            yield warning(key, "dependencies", text, NARROW_FAN_IN)


def _named_set(job: LinkedJob) -> tuple[str, ...]:
    """Return what identifies a family's set of keys, or () unless keys can be added to it."""
    name = job.spec.partitions
    return (job.bundle.project, job.bundle.namespace, name) if isinstance(name, str) else ()


def _capacity(jobs: JobSet, key: JobKey, families: Collection[JobKey]) -> int:
    """Return how many keys a fan-in can read, if each of these families has that many."""
    ticks_per_key = 0
    for family in families:
        with suppress(ValueError):  # a wrong window has its own message
            windows = jobs.windows(family)
            of_one_key = Reader(jobs.windows(key), {family: Link(windows.timeline, windows)})
            ticks_per_key += awaited_by_next_run(of_one_key, family, milliseconds(jobs.now))
    return min(FAN_IN_GATES_MAX // len(families), FAN_IN_TICKS_MAX // max(1, ticks_per_key))


def awaited_by_next_run(reader: Reader, upstream: JobKey, now_ms: int) -> int:
    """Return how many ticks of an upstream job the next run of a job waits for."""
    tick_ms = reader.own.timeline.next_ms(now_ms)
    if tick_ms is None:
        return 0
    return len({at_ms for read in reads(reader, tick_ms, FAN_IN_TICKS_MAX, {upstream}) for at_ms in read.awaited})
