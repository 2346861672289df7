"""The reader of `behavior.lookback`, and the keys that contradict it or `behavior.on_stale`."""

from __future__ import annotations

from collections.abc import Iterator

from agent.jobspec import lookback
from agent.jobspec.errors import Severity
from agent.jobspec.files.node_reader import Reader
from agent.jobspec.instances import tasks_of
from agent.jobspec.jobspec import JobSpec, NeedsTicks, OnStale
from agent.jobspec.python_calls import is_dag


def read_lookback(behavior: Reader) -> str:
    """Return the lookback in its stored form, or "" if it is absent or invalid."""
    text = behavior.string("lookback", "")
    if not text:
        return ""
    try:
        return lookback.normalised(text)
    except ValueError as error:
        behavior.problem("lookback", str(error))
        return ""


def check_on_stale(job: JobSpec, reader: Reader) -> None:
    """Report why the ticks of a job cannot run again by themselves, if it asks for that."""
    behavior = job.behavior
    if not behavior.lookback and not behavior.on_stale:
        return
    key = "lookback" if behavior.lookback else "on_stale"
    if contradiction := next(_contradictions(job), ""):
        reader.child("behavior").problem(key, contradiction)
    if behavior.on_stale is OnStale.IGNORE and job.revision:
        message = "outdates no tick of this job, because of `on_stale: ignore`; use `prime backfill --again`"
        reader.problem("revision", message, Severity.WARNING)


def _contradictions(job: JobSpec) -> Iterator[str]:
    """Yield what speaks against the `lookback` or `on_stale` of a job, each with its cure."""
    behavior = job.behavior
    if is_dag(job):
        yield "a DAG cannot have this key; remove it, and run stale days with `prime repair --stale`"
    if behavior.when_stale is not OnStale.RUN:
        return
    if job.state:
        yield (
            "contradicts `state`, with which each run continues the last one and none is repeated; "
            "remove this key, or give it to a job that reads this one's table"
        )
    if any(task.approval for task in tasks_of(job).values()):
        yield "contradicts `approval`, because each automatic run would ask again; remove one of the two"
    if not job.schedule.text:
        yield "only the ticks of a schedule can run again; write schedule.interval or schedule.after, or remove the key"
    if not behavior.lookback:
        return
    if behavior.on_stale in (OnStale.WAIT, OnStale.IGNORE):
        yield f"runs earlier ticks again, which contradicts `on_stale: {behavior.on_stale}`; write `on_stale: run`"
    if behavior.depends_on_past:
        yield "contradicts `depends_on_past`, under which a reload outdates all later ticks; remove one of the two"
    if behavior.needs_ticks is NeedsTicks.LATEST:
        yield (
            "contradicts `needs_ticks: latest`, under which each run replaces all data; "
            "remove this key, or write `needs_ticks: all` if each run loads its own window"
        )
    if all(task.latest_only for task in tasks_of(job).values()):
        yield "contradicts `latest_only`, which would skip each reload of an earlier day; remove one of the two"
