"""`prime repair --all`: one plan for all that is listed, the questions about its risks, and what is left."""

from __future__ import annotations

import copy
from typing import TYPE_CHECKING, Any, Final

import click

from agent.cli.commands import goals, problems
from agent.cli.commands.goal_plans import RiskWords
from agent.cli.commands.job_choice import as_query, repair_all_command
from agent.cli.common import RUN_FAILED, count
from agent.cli.terminal import formatting

if TYPE_CHECKING:
    from agent.cli import api

ROUNDS_MAX: Final = 4  # of further plans, because the runs that one option adds can need another option
_SELECTING: Final = ("project", "namespace", "jobs", "partitions", "except", "upstream", "downstream", "from", "to")


def start(client: api.Client, body: api.RepairBody, **options: Any) -> None:
    """Plan and start the repair, and show what it leaves. options: those of `goals.goal_options`.

    With `--wait` it exits with 0 only if `prime problems --strict` would, for the same jobs and days.
    """
    outcome = goals.run(client, body, ask=_with_answers, **options)
    _advise_on_options(client, body, outcome.plan, has_started=not options["dry_run"])

    has_waited = options["wait"] and not options["dry_run"]
    selection = {key: value for key, value in body.items() if key in _SELECTING and value}
    listed = problems.listed(client, as_query(selection))
    if has_waited and listed["findings"]:
        _show_rest(listed)
        raise SystemExit(RUN_FAILED)
    if not formatting.wants_document():
        problems.show_unrepairable(listed)
    if outcome.has_failed:
        raise SystemExit(RUN_FAILED)


def _show_rest(listed: api.ProblemsAnswer) -> None:
    """Print all that is listed after the repair. Beside a document, only its totals go to stderr."""
    if formatting.wants_document():
        formatting.note(f"still listed: {problems.summary(listed)}; see `prime problems`")
        return
    click.echo("\nstill listed:")
    problems.show(listed, whole=False)


def _with_answers(client: api.Client, body: api.RepairBody, planned: api.RepairPlanAnswer) -> api.RepairPlanAnswer:
    """Ask about each risk that needs an option, and add the accepted options to the request. The default is no."""
    asked: set[tuple[str, str]] = set()
    while risk := _first_unasked(planned["plan"], asked):
        asked.add((risk["risk"], risk["needs"]))
        words = RiskWords(planned["plan"])
        formatting.note(f"Left out for {words.jobs(risk)}: {risk['description']}.")
        if click.confirm(f"Add {words.needs(risk)}?", default=False, err=True):
            _accept(body, risk)
            planned = goals.plan_for(client, body)
    return planned


def _first_unasked(plan: api.RepairPlanView, asked: set[tuple[str, str]]) -> api.RiskView | None:
    """Return the first risk of a plan that needs an option, and that the user has not been asked about."""
    for risk in _unaccepted(plan):
        if (risk["risk"], risk["needs"]) not in asked:
            return risk
    return None


def _unaccepted(plan: api.RepairPlanView) -> list[api.RiskView]:
    """Return the risks because of which a plan leaves work out."""
    return [risk for risk in plan["risks"] if risk["option"] is not None]


def _accept(body: api.RepairBody, risk: api.RiskView) -> None:
    """Add the option that a risk needs to a request."""
    if risk["option"] == "older":
        body["older"] = True
    elif risk["option"] == "full_refresh":
        body["full_refresh"] = True
    named: list[api.RepairTickBody] = [
        {"project": tick["project"], "job": tick["job"], "scheduled_at": tick["scheduled_at"]} for tick in risk["ticks"]
    ]
    body["ticks"] = [*body["ticks"], *named]


def _advise_on_options(
    client: api.Client, body: api.RepairBody, plan: api.RepairPlanView, *, has_started: bool
) -> None:
    """Print the command that also runs what a plan leaves out, with all options that this needs."""
    running = {(tick["job"], tick["scheduled_at"]) for tick in plan["ticks"]} if has_started else set()
    still_to_name = [tick for tick in body["ticks"] if (tick["job"], tick["scheduled_at"]) not in running]
    wider = copy.deepcopy(body)
    named_ticks: dict[str, None] = {}  # the options of each risk, as an ordered set
    unnamed_count = 0
    for _ in range(ROUNDS_MAX):
        risks = _unaccepted(plan)
        if not risks:
            break
        for risk in risks:
            _accept(wider, risk)
            if risk["ticks"]:
                named_ticks[risk["needs"]] = None
        unnamed_count = sum(risk["tick_count"] - len(risk["ticks"]) for risk in risks)
        if unnamed_count:  # further rounds would make the command too long
            break
        plan = goals.plan_for(client, wider)["plan"]
    if wider == body:
        return
    own_ticks = [f"--tick {_as_argument(tick)}" for tick in still_to_name]
    command = " ".join((repair_all_command(wider), *own_ticks, *named_ticks))
    formatting.note(f"to run what was left out, if you accept the risks: {command}")
    if unnamed_count:
        formatting.note(f"that command omits {count(unnamed_count, 'more run')}, and prints a follow-up command")


def _as_argument(tick: api.RepairTickBody) -> str:
    """Return a named tick as `--tick` takes it."""
    job = f"{tick['project']}/{tick['job']}" if tick.get("project") else tick["job"]
    return f"{job}@{tick['scheduled_at']}"
