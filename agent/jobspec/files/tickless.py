"""The keys that conflict with `@continuous` or `trigger.success`, whose runs have no ticks and wait for nothing."""

from __future__ import annotations

from agent.jobspec.files.node_reader import Reader
from agent.jobspec.jobspec import CONTINUOUS, JobSpec, Overlap
from agent.jobspec.python_calls import is_dag


def check_tickless(job: JobSpec, reader: Reader) -> None:
    """Report the keys that conflict with how a job starts."""
    if job.schedule.continuous:
        _check_continuous(job, reader)
    elif job.trigger and job.trigger.success:
        _check_success(job, reader.child("trigger"))


def has_window(job: JobSpec) -> bool:
    """Return whether a job sets a window. Without one, a job of version 3 gets an empty window."""
    window = job.task.window
    return window is not None and bool(window.size or window.preset)


def _check_success(job: JobSpec, trigger: Reader) -> None:
    if has_window(job):
        cure = "remove the window, or use `after` to process each day"
        trigger.problem("success", f"conflicts with a window, because one run can stand for several successes; {cure}")
    if job.dependencies:
        why = "its runs wait for nothing and receive no upstream results"
        cure = "remove them, or remove the trigger and use `after`"
        trigger.problem("success", f"conflicts with `dependencies`, `needs` and `after`, because {why}; {cure}")
    if job.behavior.overlap is Overlap.SKIP:
        trigger.problem("success", "conflicts with `overlap: skip`, which would drop a success; use `overlap: queue`")


def _check_continuous(job: JobSpec, reader: Reader) -> None:
    behavior = job.behavior
    conflicts = {
        "a window": has_window(job) and not is_dag(job),
        "dependencies": job.dependencies,
        "partitions": job.partitions,
        "a trigger": job.trigger,
        "`catch_up`": behavior.catch_up,
        "`depends_on_past`": behavior.depends_on_past,
        "`start_within`": behavior.start_within_s,
        "`max_active_runs` above 1": (behavior.max_active_runs or 1) > 1,
    }
    schedule = reader.child("schedule")
    for what, is_set in conflicts.items():
        if is_set:
            why = "each run starts as soon as the previous one finishes"
            schedule.problem("interval", f"a {CONTINUOUS} job cannot have {what}, because {why}; remove one of them")
    for name, param in job.params.items():
        if param.must_be_set:
            schedule.problem("interval", f"a {CONTINUOUS} job needs a default for each param; give {name} one")
