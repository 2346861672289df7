"""`params_from`: a request that starts with the params of an earlier run. They count as if the caller had sent them."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.jobspec.files.params import as_given, defaults
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.python_calls import has_sources, is_dag
from agent.runtable.rows.model import Origin
from agent.runtable.ticks import job_names
from agent.service.auth.caller import Caller
from agent.service.context import Context, RunRequest
from agent.service.queries import Queries
from agent.util.text import listed
from prime._dag_runs import DATES

_OF_ONE_DAG_RUN: Final = ("run_id", DATES)


async def with_earlier_params(
    context: Context, queries: Queries, project: str, blob: JobBlob, request: RunRequest, caller: Caller
) -> tuple[RunRequest, list[str]]:
    """Return a request with the params of the run that it names, and notes about what is not reused. Raises Refusal.

    The request's own params win, and null selects the param's default.
    """
    if not request.params_from:
        return request, []
    job = blob.job
    run = await queries.run(request.params_from, caller.rights)
    path = job_names.meant(context.replica.table, f"{run.project}/{run.job}")
    if path != f"{project}/{job.name}":
        text = f"params_from: run {run.id} belongs to {path}, not to {project}/{job.name}"
        raise Refusal("invalid", text, 422, hint="choose a run of the same job")
    if run.origin is Origin.EXTERNAL:
        raise Refusal("invalid", f"params_from: run {run.id} was imported, so it has no params", 422)
    bundle = await queries.bundle(run)
    usual = defaults(job.params)
    reused = {
        name: as_given(job.params[name], value)
        for name, value in bundle.params.items()
        if name in job.params.keys() - request.params.keys() and (name, value) not in usual.items()
    }
    if is_dag(job):
        reused = {name: value for name, value in reused.items() if name not in _OF_ONE_DAG_RUN}
    own = {name: value for name, value in request.params.items() if value is not None or name not in job.params}
    notes = []
    if removed := sorted(bundle.params.keys() - job.params.keys()):
        notes.append(f"the job no longer has these params of run {run.id}: {listed(removed)}")
    if omitted := _note_on_omitted(run.id, bundle, blob, request):
        notes.append(omitted)
    if overrides := [*sorted(bundle.overrides.keys() - request.config.keys()), *bundle.own_assets]:
        notes.append(f"run {run.id} overrode {listed(overrides)}; only its params are reused")
    return replace(request, params=reused | own), notes


def _note_on_omitted(run_id: str, earlier: Bundle, blob: JobBlob, request: RunRequest) -> str:
    """Return a note about the params that an earlier run did not store, if they may get another value now.

    A function keeps any default that is not a literal. It can be computed in each run, or change with the code.
    """
    job = blob.job
    omitted = (earlier.job.params.keys() & job.params.keys()) - earlier.params.keys() - request.params.keys()
    with_new_default = omitted & defaults(job.params).keys()
    names = omitted if has_sources(job) else with_new_default
    if not names:
        return ""
    note = f"run {run_id} stored no value for {listed(sorted(names))}, so today's defaults apply"
    if with_new_default or blob.files != earlier.files:
        return f"warning: {note}; the job has changed since, so pass the earlier values if they differ"
    return note
