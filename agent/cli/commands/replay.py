"""`prime replay`: run a job again for its past ticks."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any, Final, cast

import click

from agent.cli.api_choices import REPLAY_STATES, REPROCESS
from agent.cli.commands.days import note_data, start_and_end, zones_of_job
from agent.cli.commands.lost_work import warn_of_lost_work
from agent.cli.commands.submission import applied_names, applied_params, config_of, param_option, submit_once
from agent.cli.common import (
    RUN_FAILED,
    F,
    format_option,
    limit_option,
    list_format_option,
    listed,
    online,
    project_name,
    project_option,
    reason_option,
    show_applied,
    with_reason,
)
from agent.cli.completion import applied_jobs, replay_ids
from agent.cli.families import member_option
from agent.cli.lazy import LazyGroup
from agent.cli.option_types import TICK_TIME
from agent.cli.project.unapplied import note_difference, wait_for_dev
from agent.cli.terminal import formatting, job_groups
from agent.cli.terminal.progress import TickProgress
from agent.cli.terminal.streams import INTERRUPTED

if TYPE_CHECKING:
    from agent.cli import api

    Progress = api.ReplayView | api.RepairView | api.ReplayedJobView

LISTED_MAX: Final = 1000  # more than a cluster keeps
PART_JOBS: Final = 200  # of a backfill or repair in one replay
IDS: Final = "An id can be shortened to its first 6 or more characters."

replay_argument = click.argument(
    "replay_id", metavar="ID", callback=lambda _ctx, _param, text: text.lower(), shell_complete=replay_ids
)


@click.group(cls=LazyGroup, epilog=IDS)
def replay() -> None:
    """Rerun a job's past ticks, a few at a time."""


@replay.command()
@click.argument("name", metavar="JOB", shell_complete=applied_jobs)
@click.argument("start", type=TICK_TIME)
@click.argument("end", type=TICK_TIME, required=False)
@member_option("name")
@click.option("--downstream", is_flag=True, help="Also run all downstream jobs, in dependency order.")
@click.option("--parallel", default=1, show_default=True, type=click.IntRange(1, 100), help="Maximum concurrent runs.")
@click.option("--reverse", is_flag=True, help="Start with the last tick.")
@click.option("--stop-on-failure", is_flag=True, help="Stop creating runs after the first failure.")
@click.option(
    "--reprocess",
    default="completed",
    show_default=True,
    type=click.Choice(REPROCESS),
    help="Which previously run ticks to rerun: none, those whose last run failed, or all.",
)
@click.option("--ignore-dependencies", is_flag=True, help="Do not wait for the job's dependencies.")
@click.option(
    "--config",
    "--job-config",
    "job_config",
    multiple=True,
    help="Override a task config value. Can be repeated.",
    metavar="NAME=VALUE",
)
@param_option
@click.option("--dry-run", is_flag=True, help="Show the plan without running it.")
@click.option("--request-id", help="Idempotency key: repeating the request returns the same replay.", metavar="ID")
@reason_option
@click.option("--wait", is_flag=True, help="Wait for completion. The exit code reflects the result.")
@project_option
@format_option
@online
def create(
    client: api.Client,
    name: str,
    ignore_dependencies: bool,  # noqa: FBT001  click gives flags so
    job_config: tuple[str, ...],
    param: tuple[str, ...],
    dry_run: bool,  # noqa: FBT001  click gives flags so
    request_id: str | None,
    reason: str,
    wait: bool,  # noqa: FBT001
    project: str | None,
    **request: Any,
) -> None:
    """Run JOB for each of its ticks from START to END, both inclusive.

    START and END are RFC 3339 times or dates. A date means the whole day in the schedule's time zone. END defaults to
    START. --downstream also reruns the downstream ticks that depend on the replayed ones.
    """
    project = project_name(project)
    job_url: Final = ("projects", project, "jobs", name)
    wait_for_dev(client)
    note_difference(client, project, name)
    config = config_of(job_config, "--config", applied_names(client.get(job_url))) if job_config else {}
    request |= start_and_end(request["start"], request["end"], zones_of_job(client, project, name, "schedule"))
    body: api.ReplayBody = {
        **cast("api.ReplayBody", request),
        "project": project,
        "job": name,
        "check_dependencies": not ignore_dependencies,
        "config": config,
        "params": applied_params(client, project, name, param),
    }
    if dry_run:
        plan = client.post(("replay-plans",), body)
        note_data(tick for tick in plan["ticks"] if (tick["project"], tick["job"]) == (project, name))
        formatting.output(plan, _show_plan)
        return
    response = submit_once(
        lambda key: client.post(("replays",), with_reason(body, reason), key=key), request_id, "replay"
    )
    note_data(response["replay"]["jobs"][:1])
    _after(client, response, wait=wait, new=True)


def _show_plan(plan: api.PlanAnswer) -> None:
    rows = [
        (
            f"{tick['project']}/{tick['job']}",
            formatting.day(tick),
            tick["scheduled_at"],
            tick["window"]["start"],
            tick["window"]["end"],
            "run" if tick["run"] else "skip",
            tick["why"],
        )
        for tick in plan["ticks"]
    ]
    formatting.table(["JOB", "DATA", "TICK", "WINDOW FROM", "TO", "WHAT", "WHY"], rows)
    runs = sum(tick["run"] for tick in plan["ticks"])
    extent = "" if len(rows) == plan["total"] else f", the first {len(rows)} are shown"
    ticks = "1 tick" if plan["total"] == 1 else f"{plan['total']} ticks"
    formatting.note(f"{ticks}{extent}: {runs} would be run, {len(rows) - runs} skipped")
    show_applied(plan)
    if plan["refused"]:
        formatting.note(f"note: this replay would currently be rejected: {plan['refused']}")


def list_options(command: F) -> F:
    """Add the options that filter a list of replays, backfills or repairs."""
    options = (
        click.option("-p", "--project", help="Filter by project."),
        click.option("--job", shell_complete=applied_jobs, help="Filter by job."),
        click.option("--state", type=click.Choice(REPLAY_STATES), help="Filter by state."),
        limit_option(default=20, maximum=LISTED_MAX),
    )
    for option in reversed(options):
        command = option(command)
    return command


@replay.command("list")
@list_options
@list_format_option
@online
def list_replays(client: api.Client, **selection: Any) -> None:
    """List replays, backfills and repairs, newest first."""
    show_list(client, selection, of_goals=False)


def show_list(client: api.Client, selection: dict[str, Any], *, of_goals: bool) -> None:
    """Print the replays that `list_options` select. of_goals: only backfills and repairs."""
    limit = selection["limit"]
    selection["limit"] = LISTED_MAX if of_goals else limit
    response = client.get(("replays",), **selection)
    if any(map(_needs_grouping, response["replays"])):
        response = client.get(("replays",), **selection, grouped=True)
    response["replays"] = [one for one in response["replays"] if one["repair"] or not of_goals][:limit]
    if not response["replays"] and selection["project"]:  # an unknown project is an error, not an empty list
        url: Final = ("projects", selection["project"])
        client.get((*url, "jobs", selection["job"])) if selection["job"] else client.get(url)
    table = _show_goals if of_goals else _show_replays
    filtered = bool(selection["job"] or selection["state"])
    formatting.output(response, lambda _: table(response, filtered=filtered))


def _show_goals(response: api.ReplaysAnswer, *, filtered: bool) -> None:
    rows = [
        (
            *(one["id"], kind_of(one), _jobs(one), _days(one) or next(map(formatting.day, one["jobs"]), None)),
            *(one["state"], f"{_ran(one)}/{one['ticks']}", _bad(one) or None, one["created_at"], one["requested_by"]),
        )
        for one in response["replays"]
    ]
    formatting.table(["ID", "KIND", "JOB", "DATA", "STATE", "DONE", "FAILED", "CREATED", "BY"], rows)
    if not rows:
        formatting.note("no backfills or repairs match" if filtered else "there are no backfills or repairs")


def _show_replays(response: api.ReplaysAnswer, *, filtered: bool) -> None:
    rows = [
        (
            replay["id"],
            _jobs(replay),
            replay["state"],
            replay["start"],
            replay["end"],
            f"{_ran(replay)}/{replay['ticks']}",
            _bad(replay) or None,
            replay["created_at"],
            replay["requested_by"],
            _days(replay) or next(map(formatting.day, replay["jobs"]), None),
        )
        for replay in response["replays"]
    ]
    formatting.table(["REPLAY", "JOB", "STATE", "FROM", "TO", "DONE", "FAILED", "CREATED", "BY", "DATA"], rows)
    if not rows:
        formatting.note("no replays match" if filtered else "there are no replays")


def _jobs(replay: api.ReplayView) -> str:
    """Return the first job of a replay and the number of others. Those of a repair need not depend on the first."""
    first = f"{replay['project']}/{replay['job']}"
    others = len(replay["jobs"]) - 1
    return f"{first} and {others} {'more' if replay['repair'] else 'downstream'}" if others > 0 else first


def _days(replay: api.ReplayView) -> str:
    """Return the days of a backfill, "" for another replay."""
    days = replay["backfill"]
    return "..".join(dict.fromkeys((days["from"], days["to"]))) if days else ""


def _ran(progress: Progress) -> int:
    """Return the number of runs that have ended."""
    return sum(progress["counts"].values())


def _ended(progress: Progress) -> int:
    """Return the number of ticks that need no more work, including those that got no run."""
    return _ran(progress) + progress["passed"]


def _bad(progress: Progress) -> int:
    return sum(progress["counts"].get(state, 0) for state in ("failed", "upstream_failed"))


def _counted(progress: Progress) -> str:
    return ", ".join(f"{number} {name}" for name, number in sorted(progress["counts"].items()))


@replay.command(epilog=IDS)
@replay_argument
@format_option
@online
def show(client: api.Client, replay_id: str) -> None:
    """Show the progress of a backfill, repair or replay, what it is waiting for, and its notifications."""
    response = client.get(("replays", replay_id))
    formatting.output(response, lambda _: _show(client, response["replay"]))
    if not formatting.wants_document():
        formatting.show_notifications(response)
        show_applied(response)


@replay.command("wait", epilog=IDS)
@replay_argument
@format_option
@online
def wait_for(client: api.Client, replay_id: str) -> None:
    """Wait for a backfill, repair or replay to finish. The exit code reflects the result."""
    _after(client, client.get(("replays", replay_id)), wait=True)


@replay.command(epilog=IDS)
@replay_argument
@click.option("--assume-stopped", is_flag=True, help="Confirm that any work on a lost agent has stopped.")
@click.option("--wait", is_flag=True, help="Wait for the runs to stop.")
@reason_option
@format_option
@online
def cancel(client: api.Client, replay_id: str, assume_stopped: bool, wait: bool, reason: str) -> None:  # noqa: FBT001
    """Cancel a backfill, repair or replay, with its unfinished runs."""
    body: api.CancelReplayBody = {"assume_stopped": assume_stopped}
    response = client.post(("replays", replay_id, "cancel"), with_reason(body, reason))
    if wait:
        until_ended(client, whole_of(client, response["replay"]))
    final = client.get(("replays", response["replay"]["id"]))["replay"] if wait else response["replay"]
    formatting.output({"replay": final} if wait else response, lambda _: _show(client, final))


@replay.command(epilog=IDS)
@replay_argument
@click.option("--failed", is_flag=True, help="Also retry failed runs.")
@click.option("--latest", is_flag=True, help="Use the currently applied jobs instead of the original versions.")
@click.option("--wait", is_flag=True, help="Wait for completion. The exit code reflects the result.")
@reason_option
@format_option
@online
def resume(client: api.Client, replay_id: str, reason: str, *, failed: bool, latest: bool, wait: bool) -> None:
    """Resume a stopped backfill, repair or replay by starting its remaining and cancelled runs.

    If the jobs have changed since it started, prime tells you and, in a terminal, asks which version to use.
    """
    body: api.ResumeReplayBody = {"failed": failed}
    wait_for_dev(client)
    if latest or (sys.stdin.isatty() and _wants_latest(client, replay_id)):
        body["latest"] = True
    response = client.post(("replays", replay_id, "resume"), with_reason(body, reason))
    show_applied(response)
    _after(client, response, wait=wait)


def _wants_latest(client: api.Client, replay_id: str) -> bool:
    """Ask which version of its jobs a replay is to use, if they have changed."""
    changed = client.get(("replays", replay_id))["changed"]
    if not changed:
        return False
    formatting.note(f"these jobs have changed since {replay_id} began: {listed(changed)}")
    return click.confirm("Use their current versions (--latest) instead of the original ones?", default=True, err=True)


def _after(
    client: api.Client, response: api.AcceptedReplayAnswer | api.ReplayAnswer, *, wait: bool, new: bool = False
) -> None:
    """Print a replay, or wait for its end first. new: it was just created, so its id is printed at once."""
    if not wait:
        formatting.output(
            response, lambda _: _show_id(response["replay"]) if new else _show(client, response["replay"])
        )
        return
    if new:
        formatting.note(f"submitted replay {response['replay']['id']}")
    whole = until_ended(client, whole_of(client, response["replay"]))
    final = client.get(("replays", response["replay"]["id"]))["replay"] if "replays" in whole else whole
    formatting.output({"replay": final}, lambda _: _show(client, final))
    if whole["state"] != "success":
        raise SystemExit(RUN_FAILED)


def whole_of(client: api.Client, replay: api.ReplayView) -> api.ReplayView | api.RepairView:
    """Return the repair or backfill that a replay is part of, else the replay."""
    return client.get(("repairs", replay["id"]))["repair"] if replay["repair"] else replay


def kind_of(replay: api.ReplayView | api.RepairView) -> str:
    """Return what to call a replay, or the whole of a repair."""
    if replay["backfill"]:
        return "backfill"
    return "repair" if "replays" in replay or replay["repair"] else "replay"


def show_warnings(repair: api.RepairView) -> None:
    """Print the warnings of a finished repair or backfill."""
    for warning in repair["warnings"]:
        formatting.note(f"warning: {formatting.cell(warning)}")


def _show_id(replay: api.ReplayView) -> None:
    replay_id = replay["id"]
    click.echo(replay_id)
    formatting.note(f"see `prime replay show {replay_id}`, or its runs with `prime run list --replay {replay_id}`")


def _status(replay: api.ReplayView | api.RepairView) -> str:
    executions = formatting.in_executions(replay["executions"], replay["made"])
    return f"{replay['made']} started{executions}; {replay['why']}" if executions else replay["why"]


def until_ended[Whole: "api.ReplayView | api.RepairView"](client: api.Client, replay: Whole) -> Whole:
    """Wait for the end of a replay or a whole repair, and return it. Shows its progress. Ctrl-C leaves it running."""
    replay_id = replay["id"]
    is_repair = "replays" in replay

    def poll() -> api.ReplayView | api.RepairView:
        if is_repair:
            return client.poll(("repairs", replay_id, "wait"), progress.every_s)["repair"]
        return client.poll(("replays", replay_id, "wait"), progress.every_s)["replay"]

    try:
        with TickProgress(_ended(replay), replay["ticks"]) as progress:
            while replay["finished_at"] is None:
                replay = cast("Whole", client.patient(poll))
                if replay["finished_at"] is None:
                    progress.show(_ended(replay), _bad(replay), _status(replay))
    except KeyboardInterrupt:
        command = "prime backfill" if is_repair else "prime replay"
        formatting.note(
            f"\nthe {kind_of(replay)} continues; see `{command} show {replay_id}`, "
            f"or cancel it with `{command} cancel {replay_id}`"
        )
        raise SystemExit(INTERRUPTED) from None
    warn_of_lost_work(client, replay)
    return replay


def _needs_grouping(replay: api.ReplayView) -> bool:
    return formatting.groups_families() and any(job["family"] for job in replay["jobs"])


def _name(job: api.ReplayedJobView) -> str:
    keys = job["keys"]
    return f"{job['project']}/{job['job']}" + (f" ({keys['total']} keys)" if keys else "")


def _show(client: api.Client, replay: api.ReplayView) -> None:
    if _needs_grouping(replay):
        replay = client.get(("replays", replay["id"]), grouped=True)["replay"]
    state = formatting.coloured(replay["state"], formatting.COLOURS.get(replay["state"]))
    subject = f"{replay['project']}/{replay['job']}"
    if replay["repair"]:  # its first job is only one of many
        subject = " ".join(filter(None, (", ".join(sorted({job["project"] for job in replay["jobs"]})), _days(replay))))
    click.echo(f"{kind_of(replay)} {replay['id']}  {subject}  {state}")
    if replay["repair"]:
        _show_jobs_of_repair(replay)
    else:
        _show_jobs_of_replay(replay)
    for job in replay["jobs"]:
        if (keys := job["keys"]) and keys["attention"]:
            click.echo(f"{job['job']} failed for {job_groups.attention(keys)}")
    if executions := formatting.in_executions(replay["executions"], replay["made"]):
        click.echo(f"started: {replay['made']} runs{executions}")
    asking = replay["asking"]
    running = ", ".join(run_id for run_id in replay["runs"] if run_id not in asking) or "none"
    waiting = f"; {formatting.ASKING}: {', '.join(asking)}" if asking else ""
    click.echo(f"ended: {_counted(replay) or 'none yet'}; running: {running}{waiting}")
    until = (
        f", until {formatting.cell(replay['until'])} at most"
        if replay["until"] and replay["finished_at"] is None
        else ""
    )
    formatting.advice(f"{replay['why']}{until}")
    if replay["repair"] and (replay["repair"] != replay["id"] or len(replay["jobs"]) >= PART_JOBS):
        click.echo(f"this is one part of the {kind_of(replay)} {replay['repair']}; cancel and resume act on all parts")
    formatting.show_audit(_with_kind(entry, kind_of(replay)) for entry in replay["audit"])
    if replay["repair"] and replay["finished_at"] and replay["executions"]:
        show_warnings(client.get(("repairs", replay["id"]))["repair"])


def _with_kind(entry: api.AuditView, kind: str) -> api.AuditView:
    """Return an audit entry that names a backfill as such, although it is stored as a repair."""
    if entry["action"] != "repair":
        return entry
    reason = entry["argument"]
    return {**entry, "what": f"{kind}: {reason}" if reason else kind}


def _show_jobs_of_repair(repair: api.ReplayView) -> None:
    """Print the progress of each job of a repair or backfill, with its days. A job without a window has times."""
    rows = []
    for job in repair["jobs"]:
        times = "..".join(dict.fromkeys((job["start"], job["end"])))
        days = formatting.day(job) or times
        rows.append((_name(job), days, job["ticks"], job["made"], job["passed"], _counted(job) or None))
    formatting.table(["JOB", "DATA", "PLANNED", "RUNS", "SKIPPED", "ENDED"], rows)
    click.echo(f"at most {repair['parallel']} in parallel; by {repair['requested_by']}")


def _show_jobs_of_replay(replay: api.ReplayView) -> None:
    """Print the progress of each job of a plain replay, and the options of its request."""
    options = [
        f"{replay['parallel']} in parallel",
        *(["in reverse order"] if replay["reverse"] else []),
        *(["stops on failure"] if replay["stop_on_failure"] else []),
        f"reprocess {replay['reprocess']}",
        *(["waits for dependencies"] if replay["check_dependencies"] else []),
    ]
    formatting.table(
        ["JOB", "DATA", "FROM", "TO", "TICKS", "RUNS", "SKIPPED", "ENDED"],
        [
            (
                _name(job),
                formatting.day(job),
                job["start"],
                job["end"],
                job["ticks"],
                job["made"],
                job["passed"],
                _counted(job) or None,
            )
            for job in replay["jobs"]
        ],
    )
    click.echo(f"{', '.join(options)}; by {replay['requested_by']}")
