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
    return behavior.converted("lookback", lambda: lookback.normalised(text)) or ""


def check_on_stale(job: JobSpec, reader: Reader) -> None:
    """Report why the ticks of a job cannot run again by themselves, if it asks for that."""
    behavior = job.behavior
    if not behavior.lookback and not behavior.on_stale:
        return
    key = "lookback" if behavior.lookback else "on_stale"
    if contradiction := next(_contradictions(job), ""):
        reader.child("behavior").problem(key, contradiction)
    if job.schedule.entries and job.revision:
        reader.problem("revision", "has no effect, because no repair reruns entries with `params`", Severity.WARNING)
    elif behavior.on_stale is OnStale.IGNORE and job.revision:
        message = "does not mark this job's ticks stale, because of `on_stale: ignore`; use `prime backfill --again`"
        reader.problem("revision", message, Severity.WARNING)


def _contradictions(job: JobSpec) -> Iterator[str]:
    """Yield what speaks against the `lookback` or `on_stale` of a job, each with its cure."""
    behavior = job.behavior
    if is_dag(job):
        yield "is not supported for DAGs; remove this key, and rerun stale days with `prime repair --stale`"
    if behavior.when_stale is not OnStale.RUN:
        return
    if job.state:
        yield (
            "conflicts with `state`, where each run continues from the last and is never rerun; "
            "remove this key, or set it on a downstream job that reads this job's table"
        )
    if any(task.approval for task in tasks_of(job).values()):
        yield "conflicts with `approval`, because each automatic rerun would need approval; remove one of them"
    if not job.schedule.text:
        yield "requires a schedule; set schedule.interval or schedule.after, or remove the key"
    if not behavior.lookback:
        return
    if behavior.on_stale in (OnStale.WAIT, OnStale.IGNORE):
        yield f"reruns earlier ticks, which conflicts with `on_stale: {behavior.on_stale}`; set `on_stale: run`"
    if behavior.depends_on_past:
        yield "conflicts with `depends_on_past`, where a reload makes all later ticks stale; remove one of them"
    if behavior.needs_ticks is NeedsTicks.LATEST:
        yield (
            "conflicts with `needs_ticks: latest`, where each run replaces all data; "
            "remove this key, or set `needs_ticks: all` if each run loads its own window"
        )
    if all(task.latest_only for task in tasks_of(job).values()):
        yield "conflicts with `latest_only`, which would skip every reload of an earlier day; remove one of them"
