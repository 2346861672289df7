"""Shell completion for jobs, runs and replays. Without an agent it only knows the jobs of the folder."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, MutableMapping
from typing import TYPE_CHECKING, Final

from agent.client.errors import ClientError

if TYPE_CHECKING:
    import click

    from agent.cli import api

LIMIT_S: Final = 2.0  # a user does not wait longer for a completion
RUNS: Final = 100  # number of latest runs that are searched
BREAK: Final = re.compile(r"[:=]+")


def join_words(environment: MutableMapping[str, str]) -> None:
    """Join the words that bash splits at `:` and `=`: it passes `--host http://h` as `--host http : //h`."""
    from click.shell_completion import split_arg_string

    words = split_arg_string(environment["COMP_WORDS"])
    current = int(environment["COMP_CWORD"])
    words += [""] * (current + 1 - len(words))
    joined: list[str] = []
    goes_on = False
    for word in words[: current + 1]:
        is_break = BREAK.fullmatch(word) is not None
        if word == "=" and joined[-1].startswith("--"):
            joined.append("")  # the value follows, as after a blank
            goes_on = True
        elif joined and (is_break or goes_on):
            joined[-1] += word
            goes_on = is_break
        else:
            joined.append(word)
    environment["COMP_WORDS"] = shlex.join(joined)
    environment["COMP_CWORD"] = str(len(joined) - 1)


def folder_jobs(_ctx: click.Context, _param: click.Parameter, incomplete: str) -> list[str]:
    """Return the names of the jobs in the current project folder."""
    from pathlib import Path

    from agent.project.folder import load_project
    from agent.project.layout import find_folder

    root = find_folder(Path.cwd())
    if root is None:
        return []
    folder = load_project(root)
    folder.importer = None  # a key press must not run the project's code
    parsed = [job.file.parsed.job for job in folder.jobs()]
    return sorted({spec.name for spec in parsed if spec is not None and spec.name.startswith(incomplete)})


def applied_jobs(ctx: click.Context, _param: click.Parameter, incomplete: str) -> list[str]:
    """Return the names of the project's applied jobs. Without an agent, return the jobs of the folder."""
    from agent.cli.common import folder_here

    with ctx.scope(cleanup=False):
        folder = folder_here()
        project = ctx.params.get("project") or (folder.project.name if folder and folder.project else None)
        response = _get_or_none(lambda client: client.get(("projects", str(project), "jobs"))) if project else None
    if response is None:
        return folder_jobs(ctx, _param, incomplete)
    names = (name for job in response["jobs"] for name in (job["family"], job["name"]) if name)
    return [name for name in dict.fromkeys(names) if name.startswith(incomplete)]


def run_ids(ctx: click.Context, _param: click.Parameter, incomplete: str) -> list[str]:
    """Return the ids of the latest runs."""
    with ctx.scope(cleanup=False):
        response = _get_or_none(lambda client: client.get(("runs",), limit=RUNS))
    runs = response["runs"] if response is not None else []
    return [run["id"] for run in runs if run["id"].startswith(incomplete.lower())]


def runs_and_jobs(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Return the names of applied jobs, which stand for their latest runs, and the ids of the latest runs."""
    return [*applied_jobs(ctx, param, incomplete), *run_ids(ctx, param, incomplete)]


def instances(ctx: click.Context, _param: click.Parameter, incomplete: str) -> list[str]:
    """Return the task and the hooks of the run named earlier on the command line."""
    from agent.cli.common import job_of

    run_id = ctx.params.get("run_id") or next(iter(ctx.args), None)  # click stops at an option without its value
    if not run_id:
        return []
    with ctx.scope(cleanup=False):
        project, job = job_of(run_id)
        runs = _get_or_none(lambda client: client.get(("runs",), job=job, project=project or None, limit=1)["runs"])
        run = runs[0] if runs else _get_or_none(lambda client: client.get(("runs", str(run_id)))["run"])
    members = run["instances"] if run is not None else []
    return [member["name"] for member in members if member["name"].startswith(incomplete)]


def replay_ids(ctx: click.Context, _param: click.Parameter, incomplete: str) -> list[str]:
    """Return the ids of the latest replays."""
    with ctx.scope(cleanup=False):
        response = _get_or_none(lambda client: client.get(("replays",), limit=RUNS))
    replays = response["replays"] if response is not None else []
    return [replay["id"] for replay in replays if replay["id"].startswith(incomplete.lower())]


def _get_or_none[T](request: Callable[[api.Client], T]) -> T | None:
    """Return an agent's response, or None on an error: a message would appear in the middle of the user's typing."""
    from agent.cli.common import make_client

    try:
        client = make_client()
        client.limit_s = LIMIT_S
        client.known = None  # no time to look for other agents
        return request(client)
    except ClientError, SystemExit:
        return None
