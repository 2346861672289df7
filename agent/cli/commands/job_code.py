"""`prime job code`: which code wrote each day of a job."""

from __future__ import annotations

import shlex

import click

from agent.cli import api
from agent.cli.common import USAGE, count, fail, format_option, online, project_name, project_option
from agent.cli.completion import applied_jobs
from agent.cli.families import member_option
from agent.cli.lazy import Command
from agent.cli.terminal import formatting
from agent.cli.terminal.streams import plain
from agent.util.text import listed


@click.command("code", cls=Command)
@click.argument("name", required=False, shell_complete=applied_jobs)
@member_option("name")
@click.option("--diff", type=click.IntRange(0), help="Compare this code version with the applied job.", metavar="N")
@project_option
@format_option
@online
def job_code(client: api.Client, name: str | None, diff: int | None, project: str | None) -> None:
    """Show which code version wrote each day, or which dbt models were built by older code.

    Without NAME, list the jobs with days or models built by older code.
    """
    project = project_name(project)
    if name is None:
        if diff is not None:
            fail(f"--diff requires a job name, as in `prime job code orders --diff {diff}`", USAGE)
        formatting.output(client.get(("projects", project, "old-code")), _show_jobs)
    elif diff is None:
        formatting.output(client.get(("projects", project, "jobs", name, "codes")), _show_codes)
    else:
        formatting.output(client.get(("projects", project, "jobs", name, "code-diff"), code=diff), _show_diff)


def _show_jobs(found: api.OldCodeAnswer) -> None:
    jobs = found["jobs"]
    if not jobs:
        formatting.note("no job has days written by old code")
        return
    if with_days := [job for job in jobs if job["old"]["ticks"]]:
        rows = (
            (_name(job["job"]), job["present"], job["old"]["ticks"], job["old"]["label"] or None) for job in with_days
        )
        formatting.table(("JOB", "CODE", "OLD DAYS", "DATA"), rows)
        formatting.note(f"to rerun a job's old days: {with_days[0]['command']}")
    with_models = [(_name(job["job"]), models) for job in jobs if (models := job["models"])]
    if with_days and with_models:
        click.echo()
    if with_models:
        lines = ((name, models["count"], listed(_model_names(models))) for name, models in with_models)
        formatting.table(("JOB", "OLD MODELS", "NAMES"), lines)
        formatting.note(f"to see a job's models and how to rebuild them: prime job code {with_models[0][0]}")


def _show_models(job: str, found: api.OldModelsView) -> None:
    """Print the dbt models of a job that keep old code."""
    if not found["count"]:
        formatting.note(f"no incremental model of {_name(job)} was built by old code")
        return
    names = _model_names(found)
    rows = []
    for name, model in zip(names, found["models"], strict=True):
        rows.append((name, model["table"], "a refresh" if model["refreshable"] else "a dismissal"))
    formatting.table(("MODEL", "TABLE", "NEEDS"), rows)
    formatting.note(f"{count(found['count'], 'model')} with rows written before a macro or parent model changed")
    if found["readers"]:
        project = job.partition("/")[0]
        formatting.note(f"downstream jobs: {listed([path.removeprefix(f'{project}/') for path in found['readers']])}")
    if found["command"]:
        formatting.note(f"to rebuild them, which drops any rows that are no longer in the source: {found['command']}")
    dismiss = shlex.join(["prime", "problems", "dismiss", _name(job), "--model", names[0], "--reason", "TEXT"])
    formatting.note(f"to accept the rows of a model: {plain(dismiss)}")


def _model_names(found: api.OldModelsView) -> list[str]:
    return [model["id"].split(".", 2)[-1] for model in found["models"]]


def _show_codes(found: api.JobCodesAnswer) -> None:
    if found["models"] is not None:
        _show_models(found["job"], found["models"])
        return
    if not found["recorded"]:
        kinds = "full rebuilds, stateful or unscheduled jobs, or dbt jobs with no built incremental models"
        formatting.note(f"{_name(found['job'])} has no code versions, which are not recorded for {kinds}")
        return
    labels = {found["present"]: " (present)", 0: " (earlier)"}
    are_days = all(code["unit"] == "day" for code in found["codes"] if code["ticks"])
    rows = []
    for code in found["codes"]:
        number = f"{code['code']}{labels.get(code['code'], '')}"
        applied = code["applied_at"] and code["applied_at"].partition("T")[0]
        rows.append((number, applied, code["ticks"], code["label"] or None))
    formatting.table(("CODE", "APPLIED", "DAYS" if are_days else "TICKS", "DATA"), rows)
    if found["command"]:
        old = found["old"]
        formatting.note(f"to rerun {count(old['ticks'], old['unit'])} written by old code: {found['command']}")
    for days in found["overridden"]:
        which = days["label"] or count(days["ticks"], days["unit"])
        formatting.note(f"{which} ran with overridden {', '.join(days['keys'])}; to reload: {days['command']}")


def _show_diff(found: api.CodeDiffAnswer) -> None:
    for title, text in found["texts"].items():
        if not text.startswith("---"):  # it only says why there are no lines
            formatting.exact(plain(title))
        for line in text.split("\n"):
            formatting.exact(line)
    if found["left_out"]:
        formatting.note(f"{found['left_out']} more files and values differ")
    if not found["parts"]:
        formatting.note(f"code {found['code']} is the same as the applied code")


def _name(path: str) -> str:
    return path.partition("/")[2]
