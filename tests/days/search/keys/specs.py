"""The job files of a story about families."""

from __future__ import annotations

import json
from collections import Counter
from typing import Any, Final

from tests.days.search.keys.models import as_dbt_job
from tests.days.search.keys.stories import SET, KeyJob, KeyStory
from tests.days.search.stories import date_of

SKIPPED: Final = 99  # an exit code


def files_of(
    story: KeyStory, keys: list[str], revisions: Counter[str], edits: Counter[str]
) -> dict[str, list[dict[str, Any]]]:
    """Return the files by namespace.

    Args:
        keys: the fixed list, if the story has one.
        revisions: how often each job's code has changed.
        edits: how many of these changes came without a new `revision`.
    """
    files = []
    for job in story.jobs:
        spec = _spec(job, revisions[job.name])
        spec["revision"] -= edits[job.name]
        if not job.shared:
            spec["partitions"] = keys if story.listed else SET
        if story.catches_up and not job.after and job.kind != "build":
            spec["behavior"]["catch_up"] = True
        sent = as_dbt_job(job, spec) if job.incremental else {}
        files.append({"path": f"{job.name}/job.yaml", "yaml": json.dumps(spec), **sent})
    return {"main": files}


def _spec(job: KeyJob, revision: int) -> dict[str, Any]:
    config = {"IMAGE": "none", "WORK": f"{job.name},{revision}"}
    spec: dict[str, Any] = {
        "version": 3,
        "name": job.name,
        "owner": "me",
        "revision": revision + 1,
        "schedule": _schedule(job),
        "behavior": _behavior(job),
        "task": {"name": "container", "executor": "sim", "config": config, "skip_exit_code": [SKIPPED]},
        "writes": [f"w.{job.name}"],
    }
    if job.kind != "build":
        spec["task"]["window"] = {"size": f"{job.period}d"}
    if job.reads == "inferred":
        spec["reads"] = [f"w.{name}" for name in job.above]
    else:
        rule = {"trigger_rule": "all_done"} if job.all_done else {}
        spec["dependencies"] = [{"job": name, **rule} for name in job.above]
    if job.reads == "values":
        spec["inputs"] = job.above
    return spec


def _schedule(job: KeyJob) -> dict[str, str]:
    if job.after:
        return {"after": job.above[0]}
    days = "*" if job.period == 1 else f"2-31/{job.period}"  # day 0 is the 2nd, and no story outlasts the month
    return {"interval": f"0 {job.at} {days} * *", "start_date": date_of(0)}


def _behavior(job: KeyJob) -> dict[str, Any]:
    if job.kind == "build":
        return {"needs_ticks": "latest", "max_active_runs": 1}
    behavior: dict[str, Any] = {"needs_ticks": "all"}
    if job.period > 1:  # its cron leaves a gap at the end of each month
        behavior["expect_gaps"] = True
    if job.lookback:
        behavior["lookback"] = f"{job.lookback}d"
    if job.on_stale or job.kind == "mail":
        behavior["on_stale"] = job.on_stale or "ignore"
    if job.compares:
        behavior["compare_data"] = True
    return behavior
