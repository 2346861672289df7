"""`prime approval list`, `prime run approve` and `prime run reject`."""

from __future__ import annotations

from collections.abc import Sequence

import click

from agent.cli import api
from agent.cli.commands.named_run import find, job_project_option
from agent.cli.common import (
    REFUSED,
    USAGE,
    fail,
    format_option,
    limit_option,
    list_format_option,
    listed,
    online,
    reason_option,
    with_reason,
)
from agent.cli.completion import instances, runs_and_jobs
from agent.cli.lazy import LazyGroup
from agent.cli.terminal import formatting
from prime._contract import APPROVE, REJECT

LIMIT_MAX = 5000  # of the route
SHOWN = 200  # characters of a question in the list

runs_argument = click.argument("runs", nargs=-1, required=True, metavar="RUN...", shell_complete=runs_and_jobs)
instance_option = click.option(
    "--instance", shell_complete=instances, help="The instance to answer, if several are waiting."
)


@click.group(cls=LazyGroup)
def approval() -> None:
    """View approval requests. Answer them with `prime run approve` or `prime run reject`."""


@approval.command("list")
@click.option("-p", "--project", help="Filter by project.")
@limit_option("-L", default=1000, maximum=LIMIT_MAX)
@list_format_option
@online
def list_approvals(client: api.Client, project: str | None, limit: int) -> None:
    """List pending approval requests, oldest first. Use `prime run show` for the full text, options and params."""
    formatting.output(client.get(("approvals",), project=project, limit=limit), _show_list)


def _show_list(response: api.ApprovalsAnswer) -> None:
    if not response["approvals"]:
        click.echo("nothing is waiting for approval")
        return
    rows = [
        (
            one["run"],
            f"{one['project']}/{one['job']}",
            formatting.tick(one["scheduled_at"], one["data"]),
            one["instance"],
            listed(one["by"]) or "any operator",
            one["until"],
            one["text"] if len(one["text"]) <= SHOWN else f"{one['text'][:SHOWN]}...",
        )
        for one in response["approvals"]
    ]
    formatting.table(["RUN", "JOB", "TICK", "INSTANCE", "BY", "UNTIL", "QUESTION"], rows)
    if response["total"] > len(rows):
        formatting.note(f"showing the oldest {len(rows)} of {response['total']}")


def show_questions(client: api.Client, run: api.RunView) -> None:
    """Print the open questions of a run in full, with the commands that answer them."""
    if not any(map(formatting.asks, run["instances"])):
        return
    found = client.get(("approvals",), run=run["id"])["approvals"]
    for one in found:
        who = formatting.cell(listed(one["by"]) or "any operator")
        click.echo(f"\n{one['instance']} is {formatting.ASKING} by {who}, until {formatting.cell(one['until'])}:")
        for line in one["text"].splitlines():
            click.echo(f"  {formatting.cell(line)}")
        for name, param in one["params"].items():
            click.echo(f"param {formatting.cell(name)}: {formatting.inline_json(param)}")
        named = f"{run['id']} --instance {one['instance']}" if len(found) > 1 else run["id"]
        if one["options"] == [APPROVE, REJECT]:
            click.echo(f"decide with `prime run approve {named}` or `prime run reject {named}`")
        else:
            click.echo(f"options: {formatting.inline_json(one['options'])}")
            click.echo(f"decide with `prime run approve {named} --option TEXT`")


@click.command()
@runs_argument
@instance_option
@click.option("--option", "options", multiple=True, help="For a DAG: choose this option. Can be repeated.")
@click.option("--param", multiple=True, help="For a DAG: set a form field. Can be repeated.", metavar="NAME=VALUE")
@reason_option
@job_project_option
@format_option
@online
def approve(
    client: api.Client,
    runs: tuple[str, ...],
    instance: str | None,
    options: tuple[str, ...],
    param: tuple[str, ...],
    reason: str,
    project: str | None,
) -> None:
    """Approve each run's pending request; see `prime approval list`."""
    from agent.cli.commands.submission import params_of

    body: api.DecisionBody = {"options": [*options], "params": params_of(param)}
    _decide(client, runs, project, instance, with_reason(body, reason))


@click.command()
@runs_argument
@instance_option
@reason_option
@job_project_option
@format_option
@online
def reject(client: api.Client, runs: tuple[str, ...], instance: str | None, reason: str, project: str | None) -> None:
    """Reject each run's pending request, so the step does not start. `prime run retry` asks again."""
    body: api.DecisionBody = {"options": [REJECT]}
    _decide(client, runs, project, instance, with_reason(body, reason))


def _decide(
    client: api.Client, runs: Sequence[str], project: str | None, instance: str | None, body: api.DecisionBody
) -> None:
    """Answer the question of each run. All are looked at first, so that a wrong id changes nothing."""
    run_ids = dict.fromkeys(find(client, text.strip(), project) for text in runs)
    questions = {one["run"]: one for one in (_question(client, run_id, instance) for run_id in run_ids)}
    answers = [(one, _options(one, body["options"])) for one in questions.values()]
    decided = []
    for one, options in sorted(answers, key=lambda each: each[0]["may_decide"]):  # a refusal comes before any change
        sent: api.DecisionBody = {**body, "options": options, "attempt": one["attempt"]}
        response = client.post(("runs", one["run"], "instances", one["instance"], "decision"), sent)
        decided.append(response["run"])
        for note in response["notes"]:
            formatting.note(f"note: run {one['run']}: {note}")
        if not formatting.wants_document():
            click.echo(formatting.cell(f"{one['run']} {one['instance']}: {listed(options)} ({one['text'][:SHOWN]})"))
    formatting.output({"runs": decided}, lambda _document: None)


def _question(client: api.Client, run_id: str, instance: str | None) -> api.ApprovalView:
    found = client.get(("approvals",), run=run_id, limit=LIMIT_MAX, consistent=True)["approvals"]
    if not found:
        fail(f"run {run_id} is not {formatting.ASKING}; see `prime run show {run_id}`", REFUSED)
    chosen = [one for one in found if instance in (None, one["instance"])]
    if len(chosen) != 1:
        names = listed([one["instance"] for one in found])
        fail(f"choose one of run {run_id}'s approval requests with --instance: {names}", USAGE)
    return chosen[0]


def _options(question: api.ApprovalView, given: Sequence[str]) -> Sequence[str]:
    """Return the options to send. Without any, approve; a form with a single button needs no choice."""
    offered = question["options"]
    chosen = given or (offered if len(offered) == 1 else [APPROVE])
    if not set(chosen) <= set(offered):
        command = f"prime run approve {question['run']} --option TEXT"
        fail(f"{question['instance']} accepts only {formatting.inline_json(offered)}; use `{command}`", USAGE)
    return chosen
