"""The options with which `backfill`, `repair`, `problems` and `job list` choose jobs."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from typing import Any

import click

from agent.cli.common import F
from agent.cli.completion import applied_jobs
from agent.cli.families import partitions_option

jobs_argument = click.argument("jobs", nargs=-1, metavar="[JOB]...", shell_complete=applied_jobs)


def choice_options(command: F) -> F:
    """Add the options that narrow or widen the named jobs."""
    excepted = "Exclude a job or pattern. Can be repeated."
    options = (
        click.option("--namespace", help="Filter by namespace."),
        click.option("--upstream", is_flag=True, help="Include upstream jobs."),
        click.option("--downstream", is_flag=True, help="Include downstream jobs."),
        click.option("--except", "excepted", multiple=True, shell_complete=applied_jobs, help=excepted, metavar="JOB"),
    )
    for option in reversed(options):
        command = option(command)
    return partitions_option(command)


def take_choice(options: dict[str, Any], project: str = "") -> Any:
    """Remove the choice of jobs from a command's options, and return the keys of a request that it sets.

    project: that of the names without one.
    """
    chosen = {name: options.pop(name) for name in ("namespace", "partitions", "upstream", "downstream")}
    chosen |= {"jobs": within(project, options.pop("jobs")), "except": within(project, options.pop("excepted"))}
    return {name: value for name, value in chosen.items() if value}


def as_query(choice: dict[str, Any]) -> dict[str, Any]:
    """Return a choice as the parameters of a GET."""
    return {name: ",".join(value) if isinstance(value, list) else value for name, value in choice.items()}


def within(project: str, jobs: Sequence[str]) -> list[str]:
    """Return names as `project/job`, if there is a project."""
    return [f"{project}/{job}" if project and "/" not in job else job for job in jobs]


def repair_all_command(request: Mapping[str, Any]) -> str:
    """Return `prime repair --all` with the jobs, days and flags of a request."""
    words = ["prime", "repair", "--all", *request.get("jobs", ())]
    for key in ("project", "namespace", "from", "to"):
        if request.get(key):
            words += [f"--{key}", request[key]]
    for name in request.get("except", ()):
        words += ["--except", name]
    for key in request.get("partitions", ()):
        words += ["--partition", key]
    words += [
        f"--{flag.replace('_', '-')}"
        for flag in ("upstream", "downstream", "older", "full_refresh")
        if request.get(flag)
    ]
    return shlex.join(words)
