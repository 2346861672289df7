"""The argument of commands that take a run: an id, the beginning of one, or the name of a job for its latest run."""

from __future__ import annotations

import functools
import inspect
import re
from typing import Any, Final, cast

import click

from agent.cli import api
from agent.cli.commands.days import option_of_a_day, period_of_days, zones_of_job
from agent.cli.common import REFUSED, USAGE, F, fail, job_of, online
from agent.cli.completion import runs_and_jobs
from agent.cli.families import member_option
from agent.cli.option_types import Day, resolved
from agent.cli.terminal import formatting
from agent.client.errors import suppress_refused
from agent.util.ids import ALPHABET, CHARACTERS, PIPELINE

IDS: Final = (
    "A run ID can be shortened to its first 4 or more characters. A job name selects its latest run. "
    "Pipeline IDs begin with p-."
)
SEARCHED: Final = 100  # newest runs of a job in which other projects are looked for
_OF_TICKS: Final[frozenset[api.Origin]] = frozenset({"schedule", "replay", "external"})
_PREFIX: Final = re.compile(rf"[{ALPHABET}]{{4,{CHARACTERS}}}", re.IGNORECASE)


def run_argument(command: F) -> F:
    """Add the argument `RUN_ID`. The command is `on_a_run`."""
    return click.argument("run_id", callback=stripped, shell_complete=runs_and_jobs)(command)


def job_project_option(command: F) -> F:
    """Add `--project` to a command whose argument can be a job name. Run IDs need no project."""
    return click.option("-p", "--project", help="With a job name: its project. Default: from the project file.")(
        command
    )


def stripped(_context: click.Context, _param: click.Parameter, text: str | None) -> str | None:
    """Return the argument without blanks. Exits with code 2 if nothing is left, as from an unset variable."""
    if text is not None and not text.strip():
        fail("the run ID is empty; see `prime run list`", USAGE)
    return text.strip() if text is not None else None


def on_the_run_of_a_tick(command: F) -> F:
    """Do as `on_a_run` for a command that changes the data of a tick. `--day` prefers the tick's run to manual ones."""
    return on_a_run(command, of_tick=True)


def on_a_run(command: F, *, of_tick: bool = False) -> F:
    """Mark a command as `online`. Its `run_id` is an id, also if the user named a job."""

    @functools.wraps(command)
    def wrapped(
        *args: Any, client: api.Client, run_id: str | None, day: Day | None, project: str | None, **kwargs: Any
    ) -> Any:
        if day is not None and not run_id:
            fail("--day requires a job name instead of a run ID", USAGE)
        if run_id and kwargs.get("events"):  # it stays a job's name, and the command finds that job's runs
            if day is not None:
                fail("--events retries the events of all days; remove --day", USAGE)
            run_id = f"{project}/{run_id}" if project and "/" not in run_id else run_id
        elif run_id and day is not None:
            run_id = _of_day(
                client, f"{project}/{run_id}" if project and "/" not in run_id else run_id, day, of_tick=of_tick
            )
        elif run_id:
            run_id = find(client, run_id, project)
        if "project" in inspect.signature(command).parameters:
            kwargs["project"] = project
        return command(*args, client=client, run_id=run_id, **kwargs)

    which = "its latest non-manual run" if of_tick else "its latest run"
    with_day = option_of_a_day("--day", text=f"With a job name: {which} for this data date.")
    return cast("F", with_day(member_option("run_id", "job")(job_project_option(online(wrapped)))))


def _of_day(client: api.Client, text: str, day: Day, *, of_tick: bool) -> str:
    """Return the id of a job's latest run with the data of a day. Exits if the day has runs of several ticks."""
    project, name = job_of(text)
    day = resolved(day, zones_of_job(client, project, name))
    query: api.ListRunsQuery = {"job": name, "project": project or None, "limit": SEARCHED}
    query |= period_of_days(day, day)
    response = client.get(("runs",), **query)
    runs = response["runs"]
    while response["next_cursor"] and len(runs) < SEARCHED:
        response = client.get(("runs",), **query | {"cursor": response["next_cursor"]})
        runs += response["runs"]
    _refuse_ambiguous(runs, name)
    if not runs and project and not response["notes"]:  # those before a rename have the former name
        of_day = client.get(("projects", project, "jobs", name, "ticks"), day=str(day), limit=1, next=0)["of_day"]
        runs = [client.get(("runs", tick["run"]))["run"] for tick in of_day[:SEARCHED] if tick["run"]]
    if not runs:
        none = f"job {name} has no recorded run for {day}; see `prime job ticks {name}`"
        fail("; ".join(response["notes"]) or none, REFUSED)
    latest = {run["scheduled_at"]: run for run in reversed(runs)}
    ticks = {run["scheduled_at"] for run in runs if run["origin"] in _OF_TICKS}
    if len(ticks) > 1 or len({*map(formatting.day, runs)}) > 1:  # a manual run is one more run of the same data
        shown = [
            f"  {run['id']}  {formatting.tick(at, run['data'])}  {run['state']}" for at, run in sorted(latest.items())
        ]
        more = [f"  ...; see `prime run list {text} --day {day}`"] if response["next_cursor"] else []
        fail("\n".join([f"{name} ran for several ticks that cover {day}; choose a run ID:", *shown, *more]), USAGE)
    job = f"{runs[0]['project']}/{name}"
    own = next((run for run in runs if run["origin"] in _OF_TICKS), runs[0]) if of_tick else runs[0]
    if own is not runs[0]:
        passed = f"the later manual run {runs[0]['id']} does not count as the scheduled run and is left unchanged"
        formatting.note(f"run {own['id']} is the scheduled run of {job} for {formatting.day(own) or day}; {passed}")
        return own["id"]
    formatting.note(f"run {runs[0]['id']} is the latest run of {job}, for {formatting.day(runs[0]) or day}")
    return runs[0]["id"]


def _refuse_ambiguous(runs: list[api.RunView], name: str) -> None:
    # Runs from before a rename have the former name.
    if any(run["partition"] and not name.endswith(f".{run['partition']}") for run in runs):
        fail(f"{name} runs once per partition key; choose a single partition, such as {runs[0]['job']}", REFUSED)
    projects = sorted({run["project"] for run in runs})
    if len(projects) > 1:
        fail(f"{name!r} is in several projects; use {' or '.join(f'{one}/{name}' for one in projects)}", REFUSED)


def find(client: api.Client, text: str, project: str | None = None) -> str:
    """Return the id that the user's text stands for. Exits with code 4 if it can mean two runs, or none.

    The beginning of an id stays as it is: the agent completes it. project: used instead of the current folder's.
    """
    if text.lower().startswith(PIPELINE) or (len(text) == CHARACTERS and _PREFIX.fullmatch(text)):
        return text.lower()
    latest = _latest(client, text, project)
    if latest is None:
        return text.lower()
    job = f"{latest['project']}/{latest['job']}"
    if _PREFIX.fullmatch(text) and (other := _begins_so(client, text)):
        fail(f"{text!r} matches both a job and a run ID: use {other}, or {job} for the job's latest run", REFUSED)
    formatting.note(
        f"run {latest['id']} is the latest run of {job}" + (f", for {day}" if (day := formatting.day(latest)) else "")
    )
    return latest["id"]


def _latest(client: api.Client, text: str, default_project: str | None) -> api.RunView | None:
    """Return the latest run of the job `JOB` or `PROJECT/JOB`. None: there is none, but the text may begin an id."""
    project, _slash, name = text.rpartition("/")
    project = project or default_project or job_of(text)[0]
    response = client.get(("runs",), job=name, project=project or None, limit=1 if project else SEARCHED)
    runs = response["runs"]
    _refuse_ambiguous(runs, name)
    if not runs and not _PREFIX.fullmatch(text):
        none = f"job {name} has no recorded runs; `prime job run {name}` starts one"
        fail("; ".join(response["notes"]) or none, REFUSED)
    return runs[0] if runs else None


def _begins_so(client: api.Client, text: str) -> str | None:
    """Return the id of the run that begins with the text, None if there is none."""
    with suppress_refused("unknown_run"):
        return client.get(("runs", text))["run"]["id"]
    return None
