"""What `prime repair` and `prime backfill` share: show the plan, ask, start it, and wait for its end."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

import click

from agent.cli.commands import replay
from agent.cli.commands.goal_plans import all_left_out, note_left_out, show_plan
from agent.cli.commands.submission import submit_once
from agent.cli.common import RUN_FAILED, USAGE, F, count, fail, format_option, listed, reason_option, with_reason
from agent.cli.project.unapplied import wait_for_dev
from agent.cli.terminal import formatting
from agent.cli.terminal.progress import Progress
from agent.cli.terminal.suggestions import completed
from prime._contract import BATCH_SIZE_MAX

if TYPE_CHECKING:
    from agent.cli import api


PLAN_S: Final = 900.0  # for the largest plan on a busy agent
_QUESTIONS: Final[dict[Literal["older", "full_refresh", "stale"], str]] = {
    "older": (
        "Left out: {runs} of {jobs}, because a later day has run. If the task replaces all its data, old data would "
        "replace new data. If each run writes only its own day, they are safe: set `needs_ticks: all` under "
        "`behavior` in the job, and prime will not ask again."
    ),
    "full_refresh": (  # before "stale", which alone would run dbt without mending the models
        "Left out: {runs} of {jobs}, which would read incremental dbt models that lack data. A full refresh rebuilds "
        "these models, and drops any rows that are no longer in their sources."
    ),
    "stale": (
        "Left out: {runs} of {jobs}, whose task already succeeded. If the task appends rows, a rerun duplicates "
        "them. A task that first deletes the rows of its day is always safe to rerun."
    ),
}


def goal_options(command: F) -> F:
    """Add the options that say how a repair or backfill runs."""
    options = (
        click.option(
            "--stale",
            is_flag=True,
            help="Also rerun successful days that are stale. Append-only tasks may write duplicate rows.",
        ),
        click.option("--older", is_flag=True, help="Also run days older than the job's latest successful day."),
        click.option(
            "--full-refresh",
            is_flag=True,
            help="Rebuild out-of-date incremental dbt models. Drops rows that are no longer in the source.",
        ),
        click.option(
            "--parallel", default=10, show_default=True, type=click.IntRange(1, 100), help="Maximum concurrent runs."
        ),
        click.option(
            "--batch-size",
            type=click.IntRange(1, BATCH_SIZE_MAX),
            help="Lower the jobs' batch_size. With 1, each day runs separately.",
        ),
        click.option("--dry-run", is_flag=True, help="Show the plan without running it."),
        click.option("-y", "--yes", is_flag=True, help="Skip confirmation."),
        click.option(
            "--wait",
            is_flag=True,
            help="Wait for completion. Exit with 1 if a run fails or cannot start, or the plan leaves one out.",
        ),
        click.option("--request-id", help="Idempotency key: repeating the request starts nothing new.", metavar="ID"),
        reason_option,
        format_option,
    )
    for option in reversed(options):
        command = option(command)
    return command


class Outcome(NamedTuple):
    """The last plan of a command, and whether the command must exit with 1."""

    plan: api.RepairPlanView
    has_failed: bool = False


def start(client: api.Client, body: api.RepairBody, **options: Any) -> None:
    """Plan and start a repair or backfill, and exit with 1 if it fails. The arguments are those of `run`."""
    plan, has_failed = run(client, body, ask=_with_answers, **options)
    if has_failed:
        raise SystemExit(RUN_FAILED)
    if options["wait"] and not options["dry_run"] and (undone := plan.get("undone_total")):
        fail(
            f"the plan left out {count(undone, 'run')} that you asked for",
            RUN_FAILED,
            hint="include them as the plan says, or dismiss them",
        )
    repairs_days = "backfill" not in body and "from" in body and "to" in body
    is_complete = not (plan["total"] or plan["open_total"] or plan["under_way_total"])
    if repairs_days and is_complete and not formatting.wants_document():
        formatting.note("hint: to reload days that are complete, replace `repair` with `backfill --again`")


def run(
    client: api.Client,
    body: api.RepairBody,
    *,
    ask: Callable[[api.Client, api.RepairBody, api.RepairPlanAnswer], api.RepairPlanAnswer],
    dry_run: bool,
    yes: bool,
    wait: bool,
    request_id: str | None,
    reason: str,
    stale: bool,
    older: bool,
    full_refresh: bool,
    parallel: int,
    batch_size: int | None,
) -> Outcome:
    """Plan and start a repair or backfill. The arguments after `ask` are those of `goal_options`.

    Args:
        body: its selection. The options and the user's answers are added to it.
        ask: asks in a terminal about the ticks that a plan leaves out, and returns the plan with the answers.
    """
    body |= {"stale": stale, "older": older, "parallel": parallel}
    body |= {"full_refresh": full_refresh, "batch_size": batch_size}
    shown = None
    kind = "backfill" if "backfill" in body else "repair"
    wait_for_dev(client)
    if dry_run or not yes:
        planned = plan_for(client, body)
        if not dry_run and sys.stdin.isatty() and not formatting.wants_document():
            planned = ask(client, body, planned)
        if dry_run or not planned["plan"]["total"]:
            formatting.output(planned, lambda _: show_plan(planned["plan"], kind))
            return Outcome(planned["plan"]) if dry_run else _without_runs(client, body, planned["plan"], wait=wait)
        shown = _confirmed(planned["plan"], kind)
    response = submit_once(lambda key: _start(client, with_reason(body, reason), key), request_id, kind)
    plan = response["plan"]
    started = response["repair"]
    if plan != shown and not response["duplicate"] and not formatting.wants_document():
        if shown is not None:
            formatting.note("the plan changed while you were deciding:")
        show_plan(plan, kind)
    if started is not None and wait:
        formatting.note(f"submitted {kind} {started['id']}")
        response["repair"] = started = replay.until_ended(client, started)
    formatting.output(response, _show)
    if started is None:
        return _without_runs(client, body, plan, wait=wait)
    if not wait:
        return Outcome(plan)
    others_succeed = _wait_for_others(client, body, plan)
    return Outcome(plan, has_failed=not others_succeed or started["state"] != "success")


def _without_runs(client: api.Client, body: api.RepairBody, plan: api.RepairPlanView, *, wait: bool) -> Outcome:
    """Finish a command that has started nothing. A backfill fails if it lacks loads of which prime has no runs."""
    if wait and not _wait_for_others(client, body, plan):
        return Outcome(plan, has_failed=True)
    if plan["unloaded_total"]:
        formatting.note("nothing was started, because prime does not know whether the upstream data exists")
        return Outcome(plan, has_failed=True)
    return Outcome(plan)


def plan_for(client: api.Client, body: api.RepairBody) -> api.RepairPlanAnswer:
    """Return what a request would do now."""
    with _planning(client):
        return client.post(("repair-plans",), body, read_s=PLAN_S)


def _start(client: api.Client, body: api.RepairBody, key: str) -> api.StartedRepairAnswer:
    with _planning(client):
        return client.post(("repairs",), body, key=key, read_s=PLAN_S)


def _planning(client: api.Client) -> Progress:
    """Return the progress of a long request. A short one first finds an agent that responds."""
    if len(client.hosts) > 1:
        client.get(("projects",))
    return Progress("planning", counts=False)


def _with_answers(client: api.Client, body: api.RepairBody, planned: api.RepairPlanAnswer) -> api.RepairPlanAnswer:
    """Ask once about each kind of left-out ticks that an option includes. Put the answers into the request."""
    unasked = dict(_QUESTIONS)
    while flag := next((flag for flag in unasked if _left_out(planned["plan"], flag)), None):
        plan = planned["plan"]
        jobs = dict.fromkeys(tick["job"] for tick in all_left_out(plan) if flag in tick["options"])
        text = unasked.pop(flag).format(runs=count(_left_out(plan, flag), "run"), jobs=listed(list(jobs)))
        formatting.note(click.wrap_text(text, 100))
        option = flag.replace("_", "-")
        if click.confirm(f"Include them (--{option})?", err=True):
            body[flag] = True
            planned = plan_for(client, body)
    return planned


def _left_out(plan: api.RepairPlanView, flag: str) -> int:
    """Return the number of left-out ticks that need an option."""
    if flag == "full_refresh":
        return sum(flag in tick["options"] for tick in all_left_out(plan))
    return plan["older_total"] if flag == "older" else plan["stale_total"]


def _confirmed(plan: api.RepairPlanView, kind: str) -> api.RepairPlanView:
    """Show a plan, and return it once the user has agreed."""
    if formatting.wants_document():
        fail("cannot ask for confirmation with this output format; add --yes or --dry-run", USAGE)
    show_plan(plan, kind)
    if not sys.stdin.isatty():
        fail("nothing was started; add --yes to confirm without a terminal", USAGE)
    if not click.confirm(f"Start {count(plan['total'], 'run')}?", err=True):
        fail("nothing was started", RUN_FAILED)
    return plan


def _show(response: api.StartedRepairAnswer) -> None:
    started = response["repair"]
    if started is None:
        return
    if started["finished_at"] is None:
        click.echo(started["id"])
        formatting.note(
            f"see `prime backfill show {started['id']}`, or stop it with `prime backfill cancel {started['id']}`"
        )
        return
    click.echo(_result(started))
    replay.show_warnings(started)
    if not response["duplicate"]:
        note_left_out(response["plan"], is_backfill=bool(started["backfill"]))


def _result(ended: api.RepairView | api.ReplayView) -> str:
    """Return the last line of a repair, backfill or replay."""
    state = formatting.coloured(ended["state"], formatting.COLOURS.get(ended["state"]))
    runs = count(ended["ticks"], "run")
    if ended["state"] == "success":
        saved = f", {ended['passed']} not run" if ended["passed"] else ""
        outcome = f"{sum(ended['counts'].values())} of {runs} done{saved}"
    else:
        outcome = f"{ended['counts'].get('success', 0)} of {runs} succeeded"
    outcome += formatting.in_executions(ended["executions"], ended["made"])
    return f"{replay.kind_of(ended)} {ended['id']}  {state}  {outcome}; {completed(ended['why'])}"


def _wait_for_others(client: api.Client, body: api.RepairBody, plan: api.RepairPlanView) -> bool:
    """Wait for the repairs and replays that have ticks of a plan. Return whether all of them succeed.

    With `--all`, a failed one is accepted: its failure may be repaired by now, and the final problem list decides.
    """
    results = []
    for other in plan["others"]:
        formatting.note(f"waiting for {other}, which runs some of these days")
        ended = replay.until_ended(client, replay.whole_of(client, client.get(("replays", other))["replay"]))
        click.echo(_result(ended), err=formatting.wants_document())
        results.append(ended["state"])
    if results and any(tick["reason"] == "below" for tick in all_left_out(plan)):
        formatting.note("the plan left out days that depend on others; repair again to see if they can run now")
    if body.get("all") and "failed" in results:
        formatting.note("those failures affect the exit code only if `prime problems` still lists them")
        results = [state for state in results if state != "failed"]
    return all(state == "success" for state in results)
