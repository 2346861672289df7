"""`prime schedule`, and the commands of `prime job` for schedules."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import datetime, timedelta
from itertools import batched, starmap, zip_longest
from typing import Any, Final

import click

from agent.cli import api
from agent.cli.common import (
    USAGE,
    count,
    fail,
    format_option,
    limit_option,
    list_format_option,
    listed,
    online,
    project_name,
    project_option,
    show_applied,
)
from agent.cli.completion import applied_jobs
from agent.cli.families import applied_families, member_option, members_of, partitions_option
from agent.cli.lazy import Command, LazyGroup
from agent.cli.option_types import TIME, TIME_OR_EMPTY, Time, duration_type, period_of_ticks
from agent.cli.terminal import formatting, job_groups

BATCH: Final = 1000  # jobs in one request
PAGE_MAX: Final = 1000  # schedules in one response


@click.group(cls=LazyGroup)
def schedule() -> None:
    """View job schedules. Change them with `job enable` and `job disable`."""


@schedule.command("list")
@click.option("-p", "--project", help="Filter by project.")
@click.option("--namespace", help="Filter by namespace.")
@click.option("--state", type=click.Choice(["enabled", "disabled"]), help="Filter by state.")
@click.option(
    "--due", type=duration_type(), help="Only schedules due now or within this duration (2h), sorted by time."
)
@limit_option(default=1000, maximum=1_000_000)
@list_format_option
@online
def list_schedules(client: api.Client, due: float | None, limit: int, **selection: Any) -> None:
    """List schedules with their state, last tick and next tick.

    LATE shows how long a due tick has been waiting for its run.
    """
    found: list[api.ScheduleView] = []
    cursor: str | None = ""
    reads_all = due is not None
    while cursor is not None and (len(found) < limit or reads_all):
        size = PAGE_MAX if reads_all else min(PAGE_MAX, limit - len(found))
        response = client.get(("schedules",), **selection, due_within=due, limit=size, cursor=cursor or None)
        found += response["schedules"]
        cursor = response["next_cursor"]
        reads_all |= formatting.groups_families() and any(one["family"] for one in response["schedules"])
    if due is not None:
        found.sort(key=lambda one: datetime.fromisoformat(one["due_tick"] or str(one["next_tick"])))
    filtered = due is not None or any(selection.values())
    formatting.output(
        {"schedules": found[:limit]},
        lambda _: _show_schedules(found, limit, filtered=filtered, more=cursor is not None),
    )


def _show_schedules(found: list[api.ScheduleView], limit: int, *, filtered: bool, more: bool) -> None:
    groups = job_groups.grouped(found, _likeness)
    formatting.table(
        ["JOB", "STATE", "LAST TICK", "NEXT TICK", "LATE", "LAST DATA", "NEXT DATA", "REASON"],
        map(_row, groups[:limit]),
    )
    if not found:
        formatting.note("no schedules match" if filtered else "no applied job has a schedule")
    if elsewhere := sum(status["reason"] == "not_taken_over" for status in found):
        formatting.note(f"{count(elsewhere, 'job')} still on another scheduler; see `prime job enable --help`")
    if len(groups) > limit or more:
        formatting.note("there are more schedules; use --limit or a filter")


def _likeness(status: api.ScheduleView) -> tuple[object, ...]:
    """Return what the members of a family must have in common to share a row."""
    name = (formatting.groups_families() and status["family"]) or status["job"]
    return status["project"], name, status["reason"], status["next_tick"], status["late_s"] >= 1


def _row(group: Sequence[api.ScheduleView]) -> list[object]:
    status = group[0]
    job = job_groups.label(f"{status['project']}/{status['job']}", [one["partition"] for one in group])
    days = [data and data["label"] for data in (status["last_data"], status["next_data"])]
    return [job, status["state"], status["last_tick"], next_of(status), _late(status), *days, reason_of(status) or None]


def next_of(status: api.ScheduleView) -> str | None:
    """Return the next tick of a schedule, or else `after JOB` or `@continuous`."""
    has_no_time = status["state"] == "enabled" and status["interval"].startswith(("after ", "@continuous"))
    return status["interval"] if has_no_time else status["next_tick"]


def _late(status: api.ScheduleView) -> str | None:

    from agent.jobspec.timing import duration

    return duration.format(timedelta(seconds=int(status["late_s"]))) if status["late_s"] >= 1 else None


def reason_of(status: api.ScheduleView | api.PauseView) -> str:
    """Return why a schedule is disabled, or why it gives no run; else ""."""
    if status["reason"] == "disabled":
        return f"{status['message']} ({status['disabled_by']}, {formatting.cell(status['disabled_at'])})"
    if status["reason"] == "not_taken_over":
        return "another scheduler runs it" + (f": {status['message']}" if status["message"] else "")
    return status["message"]


# -- of `prime job` ----------------------------------------------------------------------------------------------------


def show_ticks(response: api.TicksAnswer) -> None:
    """Print the newest ticks of a job with their runs, or why they have none, and the next ticks."""
    rows = [
        (
            _ticks_of(tick),
            tick["run"],
            formatting.ASKING if tick["asking"] else tick["state"],
            formatting.day(tick),
            ": ".join(filter(None, (tick["reason"], tick["message"]))) or None,
        )
        for tick in response["past"]
    ]
    formatting.table(["TICK", "RUN", "STATE", "DATA", "REASON"], rows)
    status = response["schedule"]
    if status is None:
        click.echo("the job has no ticks, because it has no cron schedule; `prime run list JOB` shows its runs")
        return
    if status["due_tick"] is not None and status["late_s"] >= 1:
        why = f": {status['message']}" if status["message"] else ""
        formatting.advice(
            f"due since {formatting.tick(status['due_tick'], status['due_data'])}, {_late(status)} late{why}"
        )
    if status["state"] == "disabled":
        click.echo(f"disabled: {reason_of(status)}")
    else:
        from agent.jobspec.cron_entries import shown

        times = starmap(formatting.tick, zip_longest(response["next"], response["next_data"]))
        params = map(shown, response.get("next_params", []))
        ticks = (f"{tick} {own}".rstrip() for tick, own in zip_longest(times, params, fillvalue=""))
        following = ", ".join(ticks) or formatting.cell(next_of(status) or "no more ticks")
        why = f"; {status['message']}" if status["message"] and status["due_tick"] is None else ""
        formatting.advice(f"next: {following}{why}")


@click.command("ticks", cls=Command)
@click.argument("name", metavar="JOB", shell_complete=applied_jobs)
@member_option("name")
@click.option("--since", help="Only ticks at or after this time: RFC 3339, a date, or an age (36h).", type=TIME)
@click.option("--until", help="Only ticks up to this time. A date includes that day.", type=TIME)
@click.option("--at", help="Only this tick, or the ticks on this date.", type=TIME_OR_EMPTY)
@click.option(
    "-L", "--limit", default=20, show_default=True, type=click.IntRange(1, 1000), help="Maximum number of ranges."
)
@project_option
@format_option
@online
def tick_record(client: api.Client, name: str, limit: int, project: str | None, **period: Time | None) -> None:
    """Show which of JOB's past ticks have data, newest first.

    Consecutive ticks with the same state share a line. Tick results are retained longer than runs.
    """
    times = period_of_ticks(**period)
    response = client.get(("projects", project_name(project), "jobs", name, "record"), **times, limit=limit)
    formatting.output(response, _show_record)


def _show_record(response: api.RecordAnswer) -> None:
    rows = []
    for each in response["ranges"]:
        flags = ["stale"] * each["stale"] + ["dismissed"] * each["dismissed"]
        state = ", ".join((formatting.ASKING if each["asking"] == each["count"] else each["state"], *flags))
        rows.append((_ticks_of(each), state, each["run"], formatting.day(each), each["why"] or None))
    formatting.table(["TICKS", "STATE", "RUN", "DATA", "WHY"], rows)
    if not rows:
        formatting.note("the job has no past ticks in this period")
    if response["more"]:
        formatting.note("there are older ticks; use --until or --limit")
    if not response["complete"]:
        formatting.note("results from before the upgrade are still being recorded")
    for old in response["timetables"][-6:-1]:
        when = f"after {old['after']}" if old["after"] else f"{old['interval']} ({old['location']})"
        had = f"was {when}" if old["after"] or old["interval"] else "was off"
        formatting.note(f"until {formatting.cell(old['until'])} the schedule {had}")


def _ticks_of(tick: api.TickView | api.TickRangeView) -> str:
    first = formatting.cell(tick["first"])
    last = formatting.cell(tick["last"])
    return first if tick["count"] == 1 else f"{first} to {last} ({tick['count']})"


@click.command(cls=Command)
@click.argument("names", metavar="[JOB]...", nargs=-1, shell_complete=applied_jobs)
@click.option("--all", "every", is_flag=True, help="All jobs in the project or --namespace.")
@click.option("--namespace", help="With --all: filter by namespace.")
@click.option("--reason", help="With --all: enable the jobs that were disabled with this reason.", metavar="TEXT")
@click.option("--ignore-capture", is_flag=True, help="Enable DAGs that the imported capture shows unpaused or running.")
@partitions_option
@project_option
@online
def enable(
    client: api.Client,
    names: tuple[str, ...],
    *,
    every: bool,
    namespace: str | None,
    reason: str | None,
    ignore_capture: bool,
    partitions: list[str],
    project: str | None,
) -> None:
    """Enable job schedules and unpause DAGs.

    --all enables the jobs that `disable --all` stopped or, if there are none, those that were never enabled.

    This also takes over jobs from another scheduler. They start at their next tick or, with catch_up, after the last
    run that scheduler reported. A DAG without catchup first runs the latest tick since that run. --all leaves out DAGs
    that were paused in every imported capture of Airflow.
    """
    if reason is not None and not every:
        fail("--reason requires --all", USAGE)
    project = project_name(project)
    url: Final = ("projects", project, "schedules", "enable")
    names = _selected(client, project, names, namespace, partitions, every=every)
    body: api.EnableBody = {"jobs": (), "skip_paused": every, "ignore_capture": ignore_capture}
    if reason is not None or (every and not client.has_older_agent()):
        body |= {"all": True, "reason": reason}
    _change("enable", names, lambda jobs: client.post(url, {**body, "jobs": jobs}), at_once="all" in body)


@click.command(cls=Command)
@click.argument("names", metavar="[JOB]...", nargs=-1, shell_complete=applied_jobs)
@click.option("--reason", required=True, help="Why the schedules are stopped.", metavar="TEXT")
@click.option("--cancel-queued", is_flag=True, help="Cancel the runs whose work has not begun.")
@click.option("--external", is_flag=True, help="Another scheduler runs the jobs from now on.")
@click.option("--all", "every", is_flag=True, help="All jobs in the project or --namespace.")
@click.option("--namespace", help="With --all: filter by namespace.")
@partitions_option
@project_option
@online
def disable(
    client: api.Client,
    names: tuple[str, ...],
    reason: str,
    cancel_queued: bool,  # noqa: FBT001
    external: bool,  # noqa: FBT001
    every: bool,  # noqa: FBT001
    namespace: str | None,
    partitions: list[str],
    project: str | None,
) -> None:
    """Disable job schedules. Existing runs continue, and you can still start manual runs and replays.

    DAGs are paused, even if unscheduled. A paused DAG ignores asset updates, and holds runs requested by tasks or the
    Airflow API. --all skips the jobs that are already disabled.
    """
    project = project_name(project)
    names = _selected(client, project, names, namespace, partitions, every=every)
    url: Final = ("projects", project, "schedules", "disable")
    body: api.DisableBody = {"jobs": (), "reason": reason}
    if external:
        body["external"] = True
    if cancel_queued:
        body["cancel_queued"] = True
    if every and not client.has_older_agent():
        body["all"] = True
    _change("disable", names, lambda jobs: client.post(url, {**body, "jobs": jobs}), at_once="all" in body)


def _selected(
    client: api.Client, project: str, names: tuple[str, ...], namespace: str | None, keys: list[str], *, every: bool
) -> tuple[str, ...]:
    """Return the named jobs, or with --all the DAGs and scheduled jobs. Exits with code 2 if neither is given."""
    if every == bool(names) or (namespace is not None and not every):
        fail("expected either job names or --all, which --namespace can restrict", USAGE)
    if keys:
        return tuple(job["name"] for job in members_of(client, project, names, keys, namespace) if job["interval"])
    if names:
        return names
    jobs = client.get(("projects", project, "jobs"), namespace=namespace)["jobs"]
    for family in applied_families(client, project):  # new keys inherit their family's state
        if namespace in (None, family["namespace"]):
            jobs.append(client.get(("projects", project, "jobs", family["name"]))["job"])
    switched = (job for job in jobs if job["interval"] or job["dag"] or job["trigger"])
    return tuple(job["name"] for job in switched if not job["watcher_of"])


def _change(
    verb: str, names: Sequence[str], send: Callable[[Sequence[str]], api.AppliedView], *, at_once: bool
) -> None:
    """Send the names. at_once: in one request, because the agent chooses among them."""
    changed = []
    for some in batched(names, len(names) + 1 if at_once else BATCH, strict=False):
        response = send(some)
        show_applied(response)
        changed += response["names"]
    click.echo(f"{verb}d {count(len(changed), 'schedule')}" + (f": {listed(changed)}" if changed else ""))


@click.command(cls=Command)
@click.argument("old", shell_complete=applied_jobs)
@click.argument("new")
@project_option
@online
def rename(client: api.Client, old: str, new: str, project: str | None) -> None:
    """Rename an applied job. Its schedule continues, and `run list` includes its earlier runs."""
    show_applied(client.post(("projects", project_name(project), "jobs", old, "rename"), {"name": new}))
    click.echo(f"renamed {old} to {new}")
