"""The job files of a story."""

from __future__ import annotations

from typing import Any

from tests.days.search.conditions import AUDIT, conditional_steps
from tests.days.search.file_kinds import file_of
from tests.days.search.oracle import Code, Warehouse
from tests.days.search.stories import HOOKS, ITEMS, SKIP_EXIT_CODE, Job, Story, date_of


def files_of(story: Story, warehouse: Warehouse) -> dict[str, list[dict[str, Any]]]:
    """Return the files of each namespace, with the present code of each job."""
    files: dict[str, list[dict[str, Any]]] = {}
    for job in story.jobs:
        if job.name in warehouse.pruned:
            continue
        spec = _spec(job.without_inputs(warehouse.pruned), warehouse)
        if story.alerts:
            spec["behavior"]["notify"] = [{"on": "problem", "channels": ["slack://#data"]}]
        files.setdefault(job.namespace, []).append(file_of(spec, story.files))
    return files


def _spec(job: Job, warehouse: Warehouse) -> dict[str, Any]:
    revisions = warehouse.revisions[job.name]
    spec: dict[str, Any] = {"version": 3, "name": job.name, "owner": "me", "revision": len(revisions) + 1}
    if revisions and revisions[-1]:
        spec["revision_since"] = date_of(revisions[-1])
    if job.kind == "event":
        spec["trigger"] = {"webhook": {"secret": "HOOK"}}
    else:
        spec["schedule"] = _schedule(job)
    spec["behavior"] = _behavior(job)
    spec["dependencies"] = [{"job": name} for name in job.above]
    if job.values:
        spec["inputs"] = job.above
    if job.compares:
        spec["writes"] = [f"w.{job.name}"]
        spec["behavior"]["compare_data"] = True
    if job.kind == "cursor":
        spec["state"] = {"last": -1}
    return spec | _work(job, warehouse.code(job))


def _schedule(job: Job) -> dict[str, str]:
    if job.after:
        return {"after": job.above[0]}
    weekday = "MON" if job.weekly else "*"
    return {"interval": f"{job.at % 1 * 60:.0f} {int(job.at)} * * {weekday}", "start_date": date_of(0)}


def _behavior(job: Job) -> dict[str, Any]:
    if job.kind in ("cursor", "event"):
        return {}
    if job.kind == "build":
        return {"needs_ticks": "latest", "max_active_runs": 1}
    behavior: dict[str, Any] = {"needs_ticks": "all"}
    if job.lookback:
        behavior["lookback"] = f"{job.lookback}d"
    if job.on_stale or job.kind == "mail":
        behavior["on_stale"] = job.on_stale or "ignore"
    return behavior


def _work(job: Job, code: Code) -> dict[str, Any]:
    """Return the task or the steps of a job, with its window."""

    def container(role: str, **config: str) -> dict[str, Any]:
        work = f"{job.name},{code.revisions},{code.edit},{role}"
        return {"executor": "sim", "config": {"IMAGE": "none", "WORK": work, **config}}

    window = {"window": {"size": "1w" if job.weekly else f"{1 + job.rolls}d"}} if job.has_days else {}
    if job.shape == "steps":
        store = container(
            "store", FETCHED="{{ .tasks.fetch.outputs.rows }}", FETCHED_BY="{{ .tasks.fetch.outputs.code }}"
        )
        steps = {"fetch": container("fetch"), "store": store | {"after": ["fetch"]}}
        if job.conditional:
            steps |= conditional_steps(store, container(AUDIT))
        work: dict[str, Any] = {"steps": {name: {"task": "container", **step} for name, step in steps.items()}}
        if job.stages:
            setup, teardown = ({"name": "container", "instance": kind, "hooktype": kind} for kind in HOOKS)
            work["hooks"] = [setup | container("setup"), teardown | container("teardown")]
        return work | window
    task = container("task")
    if job.skips:
        task["skip_exit_code"] = [SKIP_EXIT_CODE]
    if job.shape == "items":
        task = container("{{ .item }}") | {"for_each": {"values": ITEMS}}
    if job.kind == "cursor":
        task = container("task", LAST="{{ .state.last }}")
    if job.kind == "event":
        task = container("task", NUMBER="{{ .params.event.number }}")
    return {"task": {"name": "container", **task, **window}}
