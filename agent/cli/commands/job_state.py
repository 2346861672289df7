"""`prime job state`, and the state of `prime job exec` and of local runs."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any

import click

from agent.cli.common import RUN_FAILED, USAGE, fail, format_option, online, project_name, project_option, reason_option
from agent.cli.completion import applied_jobs
from agent.cli.families import member_option
from agent.cli.lazy import Command
from agent.cli.terminal import formatting
from agent.cli.terminal.streams import plain

if TYPE_CHECKING:
    from agent.cli import api
    from agent.jobspec.bundle import Bundle
    from agent.jobspec.jobspec import JobSpec
    from agent.worker.results.output_collector import CollectedOutputs


@click.command("state", cls=Command)
@click.argument("name", shell_complete=applied_jobs)
@member_option("name")
@click.option("--set", "changes", help="Update these keys, leaving the others unchanged.", metavar="JSON")
@click.option("--reset", is_flag=True, help="Reset all keys to their initial values.")
@reason_option
@project_option
@format_option
@online
def job_state(
    client: api.Client, name: str, *, changes: str | None, reset: bool, reason: str, project: str | None
) -> None:
    """Show a job's persistent state, or change it while no run is using it."""
    if reset and changes is not None:
        fail("use either --set or --reset", USAGE)
    if (reset or changes is not None) != bool(reason.strip()):
        fail("changing the state requires --set or --reset, plus --reason for the audit log", USAGE)
    given = _object("--set", changes)
    project = project_name(project)
    found = client.get(("projects", project, "jobs", name, "state"), consistent=True)
    if reason.strip():
        value = {} if reset else found["value"] | given
        body: api.StateValueBody = {"value": value, "version": found["version"], "reason": reason}
        found = client.put(("projects", project, "jobs", name, "state"), body)
    formatting.output(found, _show)


def _show(found: api.StateValueAnswer) -> None:
    click.echo(formatting.inline_json(found["value"]))
    writer = f"run {found['run']}" if found["run"] else "a user"
    origin = f"set by {writer} at {found['updated_at']}" if found["version"] else "the initial values"
    formatting.note(f"version {found['version']}, {origin}")


def _object(option: str, text: str | None) -> dict[str, Any]:
    import msgspec

    try:
        return {} if text is None else msgspec.json.decode(text, type=dict[str, Any])
    except (ValueError, RecursionError) as error:
        fail(plain(f'{option}: expected a JSON object such as {{"last": 7}}: {error}'), USAGE)


def starting_from(bundle: Bundle, loaded: dict[str, Any], text: str | None) -> Bundle:
    """Return the bundle of `job exec`, whose job begins with the state of --from-run and --state."""
    if feeds := bundle.job.feeds:
        first = first_state(replace(bundle.job, state=feeds.state), {}, text)
        return replace(bundle, job=replace(bundle.job, feeds=replace(feeds, state=first)))
    first = first_state(bundle.job, loaded, text)
    return replace(bundle, job=replace(bundle.job, state=first)) if bundle.job.state else bundle


def first_state(job: JobSpec, loaded: dict[str, Any], text: str | None) -> dict[str, Any]:
    """Return a job's initial state, updated with a loaded state and then with --state. Exits if --state is invalid."""
    from agent.jobspec import state

    if not job.state:
        return {} if text is None else fail(f"--state: job {job.name} declares no `state`", USAGE)
    try:
        return state.changed(state.present(job, loaded), _object("--state", text))
    except ValueError as error:
        fail(plain(f"--state: {error}"), USAGE)


def show_new_state(before: dict[str, Any], written: CollectedOutputs, *, is_item: bool) -> None:
    """Print the state after a successful `job exec`. Exit with an error if a run would refuse its changes."""
    from agent.jobspec import state

    try:
        changes = state.changes_in(written.data, dropped=written.dropped)
        if changes and is_item:
            fail(f"a `for_each` item {state.READ_ONLY}", RUN_FAILED)
        click.echo(f"state: {formatting.inline_json(state.changed(before, changes))}")
    except ValueError as error:
        fail(plain(str(error)), RUN_FAILED)
