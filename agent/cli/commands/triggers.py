"""How `prime job list` and `prime job show` present triggered jobs and their watchers."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from agent.cli.terminal import formatting
from agent.cli.terminal.formatting import cell

if TYPE_CHECKING:
    from agent.cli import api

Watchers = Mapping[str, "api.WatcherView"]  # by the job that each one starts


def watchers_of(client: api.Client, jobs: Sequence[api.JobView]) -> Watchers:
    """Return the watchers of some jobs of one project. Without any, it sends no request."""
    watched = [job["name"] for job in jobs if (trigger := job.get("trigger")) and trigger["watcher"]]
    if not watched:
        return {}
    only = watched[0] if len(watched) == 1 else None
    found = client.get(("projects", jobs[0]["project"], "watchers"), job=only)["watchers"]
    return {watcher["job"]: watcher for watcher in found if watcher["job"] in watched}


def schedule_of(job: api.JobView, watchers: Watchers) -> str | None:
    """Return what starts a job, other than a request."""
    trigger = job.get("trigger")  # older agents do not send it
    if not trigger:
        return job["interval"] or None
    if job["name"] in watchers:
        return f"watch {watchers[job['name']]['source']}"
    if trigger["success"]:
        return ", or ".join(filter(None, (job["interval"], f"on success of {' or '.join(trigger['success'])}")))
    return "@continuous"


def state_of(job: api.JobView, watchers: Watchers) -> str | None:
    """Return the state of a job's watcher, or whether its trigger is enabled. None if it has no trigger."""
    trigger = job.get("trigger")
    if not trigger:
        return None
    if job["name"] in watchers:
        return watchers[job["name"]]["state"]
    return "disabled" if trigger["disabled"] else "enabled"


def show_watchers(watchers: Watchers) -> None:
    """Print a table of watchers."""
    rows = [
        (one["job"], one["state"], one["source"], one["last_check_at"], one["last_event_at"], _remark(one))
        for one in watchers.values()
    ]
    formatting.table(["JOB", "STATE", "WATCHES", "LAST CHECK", "LAST EVENT", "NOTE"], rows)
    if not rows:
        formatting.note("none of these jobs has `trigger.files` or `trigger.watch`")
    note_deliveries(watchers)


def note_deliveries(watchers: Watchers) -> None:
    """Print to stderr how many files each watcher has waiting, and its warnings."""
    for job, watcher in watchers.items():
        if waiting := watcher.get("waiting"):  # older agents send neither
            formatting.note(f"{job}: {waiting:,} {'file is' if waiting == 1 else 'files are'} waiting for a run")
        for warning in watcher.get("warnings", ()):
            formatting.note(f"warning: {job}: {cell(warning['message'])}")


def _remark(watcher: api.WatcherView) -> str | None:
    if watcher["state"] == "failing" and watcher["run"]:
        return f"see `prime run logs {watcher['watcher']}`"
    return watcher["blocked"] or watcher["note"]


def comments(job: api.JobView, watchers: Watchers) -> Iterator[str]:
    """Yield the lines about a job's trigger for `job show`."""
    from agent.cli.commands.schedule import reason_of

    trigger = job.get("trigger")
    if target := job.get("watcher_of"):
        yield f"generated as the watcher of {target}; to change it, change that job"
    if trigger and trigger["disabled"]:
        yield f"disabled: {reason_of(trigger['disabled'])}"
    watcher = watchers.get(job["name"])
    if watcher is None:
        return
    yield f"watcher {watcher['watcher']}: {watcher['state']}" + (f", run {watcher['run']}" if watcher["run"] else "")
    event = watcher["last_event_at"] and f"{cell(watcher['last_event_at'])} (run {watcher['last_event_run']})"
    yield f"last check {cell(watcher['last_check_at'] or 'unknown')}, last event {event or 'none'}"
    if watcher["blocked"]:
        yield f"blocked since {cell(watcher['blocked_since'])}: {watcher['blocked']}"
    elif remark := _remark(watcher):
        yield remark
