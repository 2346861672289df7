"""The options --environment and --switch-environment, and the check that a cluster has the same environment."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import click

from agent.cli.common import REFUSED, RUN_FAILED, F, environment_name, fail, folder_here, show_problems
from agent.cli.lazy import ENVIRONMENT, IMAGE, SharedOption
from agent.cli.terminal import formatting

if TYPE_CHECKING:
    from agent.cli import api
    from agent.cli.connection.own_namespaces import Own
    from agent.project.folder import Folder, FolderJob

SWITCH: Final = "prime.switch"  # key in the context that all commands share


def environment_option(command: F) -> F:
    """Add `--environment NAME` for a command that uses its values. Only such a command reads PRIME_ENVIRONMENT."""
    text = "Use the values of this environment in environments.yaml. Default: PRIME_ENVIRONMENT."
    options: list[click.Parameter] = command.__dict__.setdefault("__click_params__", [])
    options[:] = [option for option in options if option.name != "environment"]  # that of `online`
    options.append(SharedOption("--environment", envvar="PRIME_ENVIRONMENT", help=text, metavar="NAME"))
    return command


def take_dev_environment() -> None:
    """Choose the environment `dev` if the folder has it and the user has chosen none. Make any client first."""
    from agent.project.environments import DEV, read_environments

    meta = click.get_current_context().meta
    folder = folder_here()
    if ENVIRONMENT not in meta and folder is not None and DEV in read_environments(folder)[0]:
        meta[ENVIRONMENT] = DEV
        formatting.note(f"note: using the {DEV} environment, as `prime dev` does; --environment '' uses none")


def applying_options(command: F) -> F:
    """Add `--environment NAME`, `--switch-environment` and `--image IMAGE`."""
    switch = click.option(
        "--switch-environment",
        is_flag=True,
        callback=lambda context, _option, value: context.meta.update({SWITCH: value}),
        expose_value=False,
        help="Allow changing or removing the environment the project was applied with.",
    )
    image = click.option(
        "--image",
        envvar="PRIME_TASK_IMAGE",
        metavar="IMAGE",
        callback=lambda context, _option, value: context.meta.update({IMAGE: value}),
        expose_value=False,
        help="Image for Python, SQL, dbt and Airflow tasks that do not set one. Default: PRIME_TASK_IMAGE.",
    )
    return environment_option(switch(image(command)))


def switches() -> bool:
    """Return whether the command has --switch-environment."""
    return bool(click.get_current_context().meta.get(SWITCH))


def show_unexpanded(folder: Folder) -> None:
    """Print the warnings about `${NAME}` in the values of an optimus.yaml."""
    from agent.jobspec.errors import Code

    show_problems([problem for problem in folder.problems if problem.code is Code.NOT_EXPANDED], folder)


def refuse_unused(folder: Folder, jobs: Sequence[FolderJob] | None) -> None:
    """Exit if nothing reads a variable of the command's environment. jobs: all of the folder, if they are read."""
    from agent.project.unused_variables import unused_variables

    if folder.environment and (errors := unused_variables(folder, jobs, folder.environment)):
        show_problems(errors, folder)
        fail(f"the environment {folder.environment} has errors", RUN_FAILED)


def refuse_other(applied: api.ProjectView | None, folder: Folder, own: Own, *, switch: bool) -> None:
    """Exit with the code of a refusal if an apply would change the project's environment and may not (as agents do)."""
    project = folder.valid_project.name
    theirs = applied["environment"] if applied else ""
    ours = folder.environment
    had_schedules = applied is None or applied.get("schedules", True)  # 0.30.0 sends none
    if own is not None and theirs == ours and had_schedules != folder.has_schedules:
        fail(f"changing `schedules` of environment {ours!r} requires the grant user@{project}", REFUSED)
    if theirs == ours:
        return
    if own is not None:
        cure = f"use --environment {theirs}" if theirs else "omit --environment"
        fail(f"{_differing(project, theirs, ours)}; {cure}. Switching requires the grant user@{project}", REFUSED)
    if theirs and not switch:
        cure = f"use --environment {theirs}, or add --switch-environment to replace its values"
        fail(f"{_differing(project, theirs, ours)}; {cure}", REFUSED)


def refuse_run(applied: api.ProjectView | None) -> None:
    """Exit with the code of a refusal if a run would get other values than those of the command's environment."""
    name = environment_name()
    if applied is not None and (theirs := applied["environment"]) != name:
        cure = "choose the right cluster" if theirs else f"first run `prime job apply --environment {name}`"
        fail(f"{_differing(applied['name'], theirs, name)}; {cure}", REFUSED)


def _differing(project: str, theirs: str, ours: str) -> str:
    there, here = (f"environment {name!r}" if name else "no environment" for name in (theirs, ours))
    return f"project {project} uses {there} in this cluster, but this command uses {here}"
