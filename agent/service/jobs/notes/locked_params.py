"""The warning for params that a namespace's operators cannot set, because free text is an override."""

from __future__ import annotations

from collections.abc import Iterable

from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.checks.review import review
from agent.jobspec.cron_entries import names_set
from agent.jobspec.errors import Problem
from agent.jobspec.jobspec import EVENT, HEADERS, JobSpec
from agent.jobspec.python_calls import is_dag
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.table import Table
from agent.service.auth.rights import Rights
from agent.service.jobs.job_validation import placed
from agent.service.jobs.notes.deployment import Deployment
from agent.util.pacing import in_slices
from agent.util.text import listed


async def locked_param_warnings(deployment: Deployment) -> Iterable[Problem]:
    """Warn about each job with free-text params, if someone may run it but not change it."""
    has_operators: dict[str, bool] = {}
    found = []
    async for name, blob in in_slices(deployment.blobs.items()):
        locked = _locked_params(blob.job)
        row = deployment.catalog.applied(deployment.project, name)
        if not locked or row is None:
            continue
        if row.namespace not in has_operators:
            now_ms = deployment.context.now_ms()
            has_operators[row.namespace] = _has_operators(deployment.table, deployment.project, row.namespace, now_ms)
        if has_operators[row.namespace]:
            found += review(blob.job, placed([_warning(blob.job, locked)], blob))
    return found


def _locked_params(job: JobSpec) -> list[str]:
    """Return the free-text params that the job's author has declared for people to set."""
    if is_dag(job):
        return []
    generated = (EVENT, HEADERS) if job.trigger and job.trigger.sends_event else ()
    constants = {*generated, *names_set(job)}
    return [name for name, param in job.params.items() if param.is_free_text and name not in constants]


def _has_operators(table: Table, project: str, namespace: str, now_ms: int) -> bool:
    """Return whether a valid token or a binding has the `operator` role in a namespace, and no higher one."""
    tokens = [token for token in table.rows.tokens.values() if (token.expires_at_ms or now_ms + 1) > now_ms]
    grants = {*(token.granted for token in tokens), *(binding.grants for binding in table.rows.access.bindings)}
    return any(
        rights.allows(Role.OPERATOR, project, namespace) and not rights.allows(Role.USER, project, namespace)
        for rights in map(Rights.of, grants)
    )


def _warning(job: JobSpec, locked: list[str]) -> Problem:
    required = [name for name in locked if job.params[name].must_be_set]
    effect = f"cannot start this job, because it requires {listed(required)}" if required else "get the defaults"
    message = f"operators cannot enter free text, so they cannot set {listed(locked)}, and {effect}"
    hint = "give each one `choices`, a `pattern`, or a type other than string and json"
    return warning_of(Check.LOCKED_PARAMS, f"params.{locked[0]}", message, hint)
