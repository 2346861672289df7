"""The argument of commands that take a run: an id, the beginning of one, or the name of a job for its latest run."""

from __future__ import annotations

import functools
import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click

from agent.cli.common import REFUSED, USAGE, fail, job_of, online
from agent.cli.completion import runs_and_jobs
from agent.cli.terminal import formatting
from agent.client_errors import Refused
from agent.util.ids import ALPHABET, CHARACTERS, PIPELINE

if TYPE_CHECKING:
    from agent.cli import api

F = TypeVar("F", bound=Callable[..., Any])
IDS: Final = (
    "A run id can be shortened to its first 4 or more characters. The name of a job stands for its latest run. "
    "The ids of pipelines begin with p-."
)
SEARCHED: Final = 100  # newest runs of a job in which other projects are looked for
_PREFIX: Final = re.compile(rf"[{ALPHABET}]{{4,{CHARACTERS}}}", re.IGNORECASE)


def run_argument(command: F) -> F:
    """Add the argument `RUN_ID`. The command is `on_a_run`."""
    return click.argument("run_id", callback=stripped, shell_complete=runs_and_jobs)(command)


def stripped(_context: click.Context, _param: click.Parameter, text: str | None) -> str | None:
    """Return the argument without blanks. Exits with code 2 if nothing is left, as from an unset variable."""
    if text is not None and not text.strip():
        fail("the run id is empty; `prime run list` shows the ids", USAGE)
    return text.strip() if text is not None else None


def on_a_run(command: F) -> F:
    """Mark a command as `online`. Its `run_id` is an id, also if the user named a job."""

    @functools.wraps(command)
    def wrapped(*args: Any, client: api.Client, run_id: str | None, **kwargs: Any) -> Any:
        return command(*args, client=client, run_id=run_id and find(client, run_id), **kwargs)

    return online(wrapped)  # type: ignore[return-value]  # the same command with more options


def find(client: api.Client, text: str) -> str:
    """Return the id that the user's text stands for. Exits with code 4 if it can mean two runs, or none.

    The beginning of an id stays as it is: the agent completes it.
    """
    if text.lower().startswith(PIPELINE) or (len(text) == CHARACTERS and _PREFIX.fullmatch(text)):
        return text.lower()
    latest = _latest(client, text)
    if latest is None:
        return text.lower()
    job = f"{latest['project']}/{latest['job']}"
    if _PREFIX.fullmatch(text) and (other := _begins_so(client, text)):
        fail(
            f"{text!r} is a job, and the run {other} begins so: use {other}, or {job} for the job's latest run", REFUSED
        )
    formatting.note(f"run {latest['id']} is the latest of {job}")
    return latest["id"]


def _latest(client: api.Client, text: str) -> api.RunView | None:
    """Return the latest run of the job `JOB` or `PROJECT/JOB`. None: there is none, but the text may begin an id."""
    project, name = job_of(text)
    response = client.get(("runs",), job=name, project=project or None, limit=1 if project else SEARCHED)
    runs = response["runs"]
    projects = sorted({run["project"] for run in runs})
    if len(projects) > 1:
        fail(f"several projects have a job {name!r}: use {' or '.join(f'{one}/{name}' for one in projects)}", REFUSED)
    if not runs and not _PREFIX.fullmatch(text) and "notes" in response:  # older agents send no notes
        none = f"the job {name} has no runs yet, or none is kept; `prime job run {name}` starts one"
        fail("; ".join(response["notes"]) or none, REFUSED)
    return runs[0] if runs else None


def _begins_so(client: api.Client, text: str) -> str | None:
    """Return the id of the run that begins with the text, None if there is none."""
    try:
        return client.get(("runs", text))["run"]["id"]
    except Refused as error:
        if error.code != "unknown_run":
            raise
        return None
