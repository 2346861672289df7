"""The warnings about readers that late rows would not reach (docs/design/repairs.md)."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from datetime import timedelta
from typing import Final

from agent.jobspec.instances import tasks_of
from agent.jobspec.jobspec import JobSpec, NeedsTicks, OnStale
from agent.jobspec.lookback import DAY_MS, length_ms
from agent.jobspec.needed_ticks import ReadThrough, past_kind
from agent.jobspec.tables import dbt_models
from agent.jobspec.tables.dbt_models import EXEMPTION_KEY, Incremental, Model
from agent.lineage.listing import Listing, identity
from agent.migrations.old_repairs import with_old_repairs
from agent.project.checks.between.job_set import Finding, JobSet, warning
from agent.runtable.indexes.dependencies import JobKey
from agent.util.text import listed

_BATCH_MS: Final = {"hour": DAY_MS // 24, "day": DAY_MS, "month": 28 * DAY_MS, "year": 365 * DAY_MS}
_Direction = Callable[[JobKey], list[JobKey]]


def late_row_warnings(jobs: JobSet) -> Iterator[Finding]:
    """Warn about the readers that would miss late rows. Either the load or the reader must be a checked job."""
    load_of = _loads_above(jobs)
    for reader in jobs.visible(load_of):
        if reader != load_of[reader] and (reader in jobs.checked or load_of[reader] in jobs.checked):
            with suppress(ValueError):  # a wrong list of models has its own message
                yield from _below_lookback(jobs, reader, load_of)
    for build, checked in _builds_nearby(jobs).items():
        yield from _of_build_between(jobs, build, checked)


# -- below a lookback --------------------------------------------------------------------------------------------------


def _loads_above(jobs: JobSet) -> dict[JobKey, JobKey]:
    """Map each job whose ticks a lookback outdates each night to one job with that key, preferably a checked one.

    Below a job with `compare_data`, ticks stay stale only if rows have really arrived late.
    """
    loads = [key for key, job in jobs.jobs.items() if job.spec.behavior.lookback and job.spec.schedule.text]
    found: dict[JobKey, JobKey] = {}
    for load in sorted(loads, key=lambda load: (load not in jobs.checked, load)):
        found[load] = load
        queue = [load]
        for key in queue:  # grows in the loop
            if jobs.jobs[key].spec.behavior.compare_data:
                continue
            for reader in jobs.downstreams(key):
                if reader not in found and _turns_stale(jobs.jobs[reader].spec):
                    found[reader] = load
                    queue.append(reader)
    return found


def _below_lookback(jobs: JobSet, reader: JobKey, changing: Mapping[JobKey, JobKey]) -> list[Finding]:
    """Return the warnings about a reader of a load with `lookback`. `changing` has all jobs with late rows."""
    load = changing[reader]
    behavior = jobs.jobs[reader].spec.behavior
    cause = f"the lookback of {jobs.name_of(load)}"
    texts = []
    if not (behavior.on_stale or behavior.lookback or _is_built_for_readers(jobs, reader)):
        texts.append(
            f"{cause} makes past days of {jobs.name_of(reader)} stale on every run; in that job, set "
            "`behavior.on_stale: run` to rerun them, or `ignore` to keep their results. "
            f"With `compare_data` in {jobs.name_of(load)}, only days with late rows stay stale"
        )
    if models := _late_models(jobs, reader, changing):
        period = _lookback_of(jobs.jobs[load].spec)
        texts.append(
            f"{listed(models)} in {jobs.name_of(reader)} will miss the late rows that {jobs.name_of(load)} fetches; "
            f"set `compare_data` in {jobs.name_of(load)} so that only rows that actually arrive late need a repair. "
            "To pick them up without a repair, make each model microbatch and do not set `INCREMENTAL: show`, "
            f"give it `meta: {{{EXEMPTION_KEY}: {period}}}` if it already looks back that far, "
            "or set `INCREMENTAL: refresh`"
        )
    if reader in jobs.checked:
        return [warning(reader, "behavior", text) for text in texts]
    return [warning(load, "behavior.lookback", text) for text in texts]


def _lookback_of(load: JobSpec) -> str:
    """Return the lookback of a load as a period in whole days or hours, such as `3d`."""
    lookback_ms = _lookback_ms(load)
    days, rest_ms = divmod(lookback_ms, DAY_MS)
    return f"{math.ceil(lookback_ms / _BATCH_MS['hour'])}h" if rest_ms else f"{days}d"


def _lookback_ms(load: JobSpec) -> int:
    return length_ms(load.behavior.lookback or "")


def _is_built_for_readers(jobs: JobSet, key: JobKey) -> bool:
    """Return whether a job is a written build that runs without a key, because a reader has `on_stale: run`."""
    return _is_written_build(jobs.jobs[key].spec) and _any_runs_when_stale(jobs, key, jobs.downstreams)


def _late_models(jobs: JobSet, key: JobKey, changing: Mapping[JobKey, JobKey]) -> list[str]:
    """Return the names of a dbt job's models that would miss the late rows of the `changing` jobs."""
    job = jobs.jobs[key]
    if not job.models or not _is_written_build(job.spec):
        return []
    graph = dbt_models.decode(job.models)
    flow = Listing(key[0], graph).flow
    sources: set[str] = set()
    for upstream in jobs.upstreams(key):
        if upstream in changing and not jobs.jobs[upstream].spec.behavior.compare_data:
            written = map(identity, jobs.jobs[upstream].writes)
            sources |= flow.entrances.intersection(written) or flow.entrances  # unknown tables can be any
    lookback_ms = _lookback_ms(jobs.jobs[changing[key]].spec)
    mode = dbt_models.mode_of_job(with_old_repairs(job.spec), graph)
    models = [flow.incremental[table] for table in flow.below(sources) & flow.incremental.keys()]
    return sorted(model.name for model in models if _misses_late_rows(model, mode, lookback_ms))


def _misses_late_rows(model: Model, mode: Incremental, lookback_ms: int) -> bool:
    """Return whether an incremental model would be out of date after the reloads of a source with this lookback."""
    if model.kind == dbt_models.MICROBATCH:
        own_lookback_ms = model.batching.lookback * _BATCH_MS[model.batching.size]
        return mode is Incremental.SHOW and own_lookback_ms <= lookback_ms
    is_refreshed = mode is Incremental.REFRESH and model.full_refresh is not False
    looks_back_enough = (model.looks_back or timedelta(0)) >= timedelta(milliseconds=lookback_ms)
    return not (model.handles_late_rows or looks_back_enough or is_refreshed)


# -- a build between two jobs with `on_stale: run` ---------------------------------------------------------------------


def _builds_nearby(jobs: JobSet) -> dict[JobKey, JobKey]:
    """Map the written builds that concern the checked jobs to one of those, if possible to themselves."""
    found: dict[JobKey, JobKey] = {}
    for key, spec in jobs.checked_specs():
        found[key] = key
        for direction in (jobs.upstreams, jobs.downstreams) if _runs_when_stale(spec) else ():
            for neighbour in _across_builds(jobs, key, direction):
                found.setdefault(neighbour, key)
    return {key: found[key] for key in jobs.visible(found) if _is_written_build(jobs.jobs[key].spec)}


def _of_build_between(jobs: JobSet, build: JobKey, checked: JobKey) -> Iterator[Finding]:
    """Warn at the job `checked` if automatic repairs need a build whose spec speaks against that."""
    if not _any_runs_when_stale(jobs, build, jobs.upstreams) or not _is_built_for_readers(jobs, build):
        return
    spec = jobs.jobs[build].spec
    if spec.behavior.when_stale is OnStale.IGNORE:
        effect = (
            "its `on_stale: ignore` leaves its downstream jobs stale after every upstream change; "
            "remove that key, or give its downstream jobs `on_stale: wait` or `ignore`"
        )
    elif any(task.approval for task in tasks_of(spec).values()):
        effect = (
            "each automatic repair can rerun it and request approval again; "
            "remove the approval, or give its downstream jobs `on_stale: wait`"
        )
    elif spec.behavior.when_stale is OnStale.WAIT and spec.behavior.on_stale:  # the user has written the default
        effect = (
            "it can rerun automatically despite its `on_stale: wait`; "
            "remove that key, or give its downstream jobs `on_stale: wait` too"
        )
    else:
        return
    place = "between two jobs that repair themselves (`on_stale: run` or `lookback`)"
    text = f"{jobs.name_of(build)} rebuilds all its data {place}, so {effect}"
    yield warning(checked, "behavior", text)


# -- kinds of jobs -----------------------------------------------------------------------------------------------------


def _across_builds(jobs: JobSet, key: JobKey, direction: _Direction) -> list[JobKey]:
    """Return the neighbours of a job in one direction, and the jobs beyond each neighbour that may be a build."""
    found = direction(key)
    seen = {key, *found}
    for job in found:  # grows in the loop
        if _may_be_build(jobs.jobs[job].spec):
            beyond = [other for other in direction(job) if other not in seen]
            seen.update(beyond)
            found += beyond
    return found


def _any_runs_when_stale(jobs: JobSet, build: JobKey, direction: _Direction) -> bool:
    return any(_runs_when_stale(jobs.jobs[key].spec) for key in _across_builds(jobs, build, direction))


def _may_be_build(job: JobSpec) -> bool:
    return bool(job.schedule.text) and past_kind(job).read_through is not ReadThrough.NO_READER


def _is_written_build(job: JobSpec) -> bool:
    return job.behavior.needs_ticks is NeedsTicks.LATEST and _may_be_build(job)


def _runs_when_stale(job: JobSpec) -> bool:
    """Return whether a scheduled job has `on_stale: run` or a `lookback`."""
    return job.behavior.when_stale is OnStale.RUN and bool(job.schedule.text)


def _turns_stale(job: JobSpec) -> bool:
    """Return whether a job has ticks that become stale when their input changes."""
    return bool(job.schedule.text) and not job.state and job.behavior.when_stale is not OnStale.IGNORE
