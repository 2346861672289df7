"""The keys that a continuous job cannot have, because its runs have no ticks and wait for nothing."""

from __future__ import annotations

from agent.jobspec.files.node_reader import Reader
from agent.jobspec.jobspec import CONTINUOUS, JobSpec
from agent.jobspec.python_calls import is_dag


def check_continuous(job: JobSpec, reader: Reader) -> None:
    """Report the keys that conflict with `@continuous`."""
    if not job.schedule.continuous:
        return
    behavior = job.behavior
    conflicts = {
        "a window": job.task.window is not None and not is_dag(job),
        "dependencies": job.dependencies,
        "partitions": job.partitions,
        "a trigger": job.trigger,
        "`catch_up`": behavior.catch_up,
        "`depends_on_past`": behavior.depends_on_past,
        "`start_within`": behavior.start_within_s,
        "`disable_after`": behavior.disable_after,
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
