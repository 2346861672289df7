"""Airflow's Variables as the tasks of DAGs read and write them. A written one is a secret of the task's namespace."""

from __future__ import annotations

import asyncio
from typing import Final

from msgspec.structs import replace

from agent.errors import Refusal
from agent.jobspec.instances import tasks_of
from agent.jobspec.python_calls import step_kind
from agent.rendering.external_secrets import ExternalSecret
from agent.runtable import commands as c
from agent.runtable import levels
from agent.runtable.rows.catalog_rows import secret_key
from agent.runtable.rows.model import Run
from agent.security.keyring import SecretError
from agent.service.context import Context, SuppressRefusal
from agent.service.jobs.catalog import sealed_secret
from agent.service.schedules.captured_status import before_takeover, handed_back_ms
from prime._dag_contract import CONNECTION, VARIABLE

COUNT_MAX: Final = 1000  # of a namespace's Variables (P12): each task has all of them in its environment
BYTES_MAX: Final = 512 * 1024


async def read(context: Context, run: Run, name: str) -> str | None:
    """Return the present value of a Variable for a run; None = no secret has it. Raises Refusal."""
    await require_dag(context, run)
    renderer = context.renderer
    opened = renderer.opened(renderer.secrets(context.replica.table, run.project, run.namespace))
    try:
        return await renderer.in_thread(run.project, opened.get, VARIABLE + name)
    except SecretError as error:
        raise Refusal("not_compilable", str(error), 409) from error


def key_of(context: Context, run: Run, name: str) -> str | None:
    """Return the key with which a Variable was imported or written; None = its secret serves every such key."""
    return stored_key(context, run.project, run.namespace, VARIABLE + name) or None


def stored_key(context: Context, project: str, namespace: str, name: str) -> str:
    """Return the key of the Variable or the id of the Connection in a secret that a namespace gets; "" = not known."""
    secrets = context.replica.table.rows.secrets
    places = (secret_key(project, own, name) for own in (namespace, ""))
    return next((secrets[place].key for place in places if place in secrets), "")


def is_of_trial(context: Context, project: str, namespace: str, name: str) -> bool:
    """Return whether a secret was last written by a DAG that has never been enabled."""
    table = context.replica.table
    secret = table.rows.secrets.get(secret_key(project, namespace, name))
    off = before_takeover(table, project, secret.job) if secret is not None and secret.job else None
    return off is not None and handed_back_ms(off) is None


async def keys(context: Context, run: Run) -> dict[str, str]:
    """Return the `stored_key` of each Variable and Connection of a run, by the name of its secret. Raises Refusal."""
    await require_dag(context, run)
    secrets = context.renderer.secrets(context.replica.table, run.project, run.namespace)
    names = sorted(name for name in secrets if name.startswith((VARIABLE, CONNECTION)))
    return {name: stored_key(context, run.project, run.namespace, name) for name in names}


async def write(context: Context, run: Run, name: str, value: str | None, key: str = "") -> None:
    """Set a Variable of a run's namespace, or delete it if the value is None. Raises Refusal.

    A DAG can write in every run. So the audit list gets no entry, and blocked instances do not use up their attempts.
    key: as the task has written it. Keys such as `a-b` and `a.b` have one name, and only the first gets it.
    """
    await require_dag(context, run)
    if key and key_of(context, run, name) not in (None, key):
        if value is None:  # as in Airflow, which has no such Variable
            return
        raise _collision(context, run, name)
    with SuppressRefusal("exists"):  # another task was faster
        await _write(context, run, name, value, key)
        return
    raise _collision(context, run, name)


def _collision(context: Context, run: Run, name: str) -> Refusal:
    text = f"its secret {VARIABLE}{name} has the Variable {key_of(context, run, name)} already"
    return Refusal("exists", f"{text}; use keys that differ in a digit or a letter from A to Z", 409)


async def _write(context: Context, run: Run, name: str, value: str | None, key: str) -> None:
    table = context.replica.table
    name = VARIABLE + name
    if isinstance(context.renderer.secrets(table, run.project, run.namespace).get(name), ExternalSecret):
        text = f"{name} has an external source, which prime cannot change; use another Variable"
        raise Refusal("not_allowed", text, 403)
    if value is not None:
        secret = sealed_secret(context, run.project, run.namespace, name, value, key)
        if table.rows.level >= levels.VARIABLE_WRITERS:
            secret = replace(secret, job=run.job)
        _check_room(context, run, name, len(secret.ciphertext))
        await context.propose(
            c.PutSecret(secret.updated_at_ms, run.project, run.namespace, name, secret, unblocks=False)
        )
        return
    if name in context.renderer.secrets(table, run.project, ""):
        cure = f"delete it there, and set it with `prime secret set --namespace {run.namespace}`"
        raise Refusal("not_allowed", f"{name} belongs to the whole project, so a task cannot delete it; {cure}", 403)
    with SuppressRefusal("unknown_secret"):  # as in Airflow; the request may also be a repetition
        await context.propose(c.DeleteSecret(context.now_ms(), run.project, run.namespace, name))


async def require_dag(context: Context, run: Run) -> None:
    """Raise Refusal unless a run is that of a DAG, whose tasks get all Variables at their start anyway."""
    await context.fetch_missing([run.bundle])
    job = (await asyncio.to_thread(context.renderer.bundle, run.bundle)).job
    if not any(step_kind(task.config).of_dag for task in tasks_of(job).values()):
        raise Refusal(
            "not_allowed", f"only the tasks of Airflow's DAGs have Variables and assets, and {run.job} is no DAG", 403
        )


def _check_room(context: Context, run: Run, name: str, size: int) -> None:
    """Raise Refusal if a value would take the Variables of a namespace beyond their limits."""
    secrets = context.replica.table.rows.secrets
    prefix = secret_key(run.project, run.namespace, VARIABLE)
    sizes = {key: len(secret.ciphertext) for key, secret in secrets.items() if key.startswith(prefix)}
    before = sizes.pop(secret_key(run.project, run.namespace, name), 0)
    is_too_large = size > before and sum(sizes.values()) + size > BYTES_MAX
    if is_too_large or (not before and len(sizes) >= COUNT_MAX):
        limits = f"at most {COUNT_MAX} Variables with {BYTES_MAX} bytes in all"
        raise Refusal("too_large", f"the namespace {run.namespace} can have {limits}; delete some", 413)
