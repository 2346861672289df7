"""How `prime problems` shows the dbt models that are out of date, and their dismissal."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import click

from agent.cli import api
from agent.cli.common import count
from agent.cli.terminal import formatting
from agent.cli.terminal.suggestions import completed
from agent.util.text import listed

_NAMES_MAX: Final = 50
_CAUSES: Final = {
    "late": "a source was loaded late or reloaded",
    "changed": "its SQL or materialization changed, or that of an upstream model",
    "revision": "built before the job's new revision",
    "interrupted": "a first build or a refresh did not finish",
}
_LATE_FOR_ALL_DAYS: Final = "its input changed for all days, for example through an upstream full refresh"


def lines_of(response: api.ProblemsAnswer, effects: Mapping[str, Sequence[str]]) -> Iterator[str]:
    """Yield a paragraph for each command that mends some models. effects: lines on what waits for each command."""
    models = response["outdated_models"]
    by_command: dict[str, list[api.OutdatedModelView]] = {}
    for model in models:
        by_command.setdefault(model["refresh_command"] or model["command"], []).append(model)
    for command, group in by_command.items():
        yield ""
        yield from _paragraph(group, effects.get(command, ()))
    if more := response["outdated_model_count"] - len(models):
        yield f"\n{count(more, 'more model')} out of date; `prime table list --problems` lists all"


def _paragraph(models: Sequence[api.OutdatedModelView], effects: Sequence[str]) -> Iterator[str]:
    first = models[0]
    state = formatting.coloured("out of date", "yellow")
    yield f"{count(len(models), 'incremental model')} {state} in the job {first['job']}"
    by_cause: dict[str, list[str]] = {}
    for model in models:
        by_cause.setdefault(_why(model), []).append(model["id"])
    for why, ids in by_cause.items():
        yield f"  {_names(ids)}: {why}"
    readers = {key.removeprefix(f"{first['project']}/") for model in models for key in model["readers"]}
    if readers:
        yield f"  readers   {listed(sorted(readers))}"
    yield from effects
    if first["refreshable"]:
        yield f"  repair    {completed(first['command'])}"
        yield "  note      a full refresh drops any rows that are no longer in the source; the plan lists the models"
        if effects:
            yield "  note      afterwards, `prime problems` shows whether anything is left to repair"
    elif refresh := first["refresh_command"]:
        yield f"  refresh   {completed(formatting.cell(refresh))}"
        yield "  note      a full refresh drops any rows that are no longer in the source"
        yield "  note      afterwards, `prime problems` shows which downstream jobs to repair"
    else:
        yield f"  dismiss   {completed(formatting.cell(first['command']))}"
        yield "  note      prime never refreshes a model that has `full_refresh: false`, or that several steps build"
        yield "  note      correct its rows yourself or accept them, and then dismiss it"


def _why(model: api.OutdatedModelView) -> str:
    text = _CAUSES.get(model["cause"], model["cause"])
    if model["first"] is None:
        return _LATE_FOR_ALL_DAYS if model["cause"] == "late" else text
    if model["first"] == model["last"]:
        return f"{text}, so rows of {model['first']} may be missing or wrong"
    return f"{text}, so some rows between {model['first']} and {model['last']} may be missing or wrong"


def _names(ids: Sequence[str]) -> str:
    return formatting.cell(listed([node.split(".", 2)[-1] for node in ids], _NAMES_MAX))


def show_dismissed(response: api.DismissalView, *, dry_run: bool) -> None:
    """Print the result of `problems dismiss --model`."""
    ids = response["models"]
    if not ids:
        click.echo("no such models are out of date or have old code; nothing was dismissed")
        return
    click.echo(f"{'would dismiss' if dry_run else 'dismissed'} {count(len(ids), 'model')}: {_names(ids)}")
    formatting.note("note: downstream jobs keep their data; if you corrected any rows, backfill them with --again")
