"""The environment that a project was applied with. It keeps the values of one place from reaching another."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from agent.errors import Refusal
from agent.runtable import commands as c
from agent.service.context import Context, SuppressRefusal, one_line

if TYPE_CHECKING:
    from agent.runtable.apply import Applied

OTHER: Final = "other_environment"


def environment_of(context: Context, project: str) -> str:
    """Return the environment of a project, "" if it has none."""
    return context.replica.table.rows.environments.get(project, "")


async def store_settings(context: Context, command: c.PutProject, whole: c.PutProject | c.Deploy) -> Applied:
    """Propose a command with a project's settings. Raises Refusal("other_environment") with both environments."""
    if command.environment and one_line(command.environment, "environment") != command.environment:
        raise Refusal("invalid", f"environment: expected a single-line name, got {command.environment!r}", 422)
    with SuppressRefusal(OTHER):
        return await context.propose(whole)
    theirs = environment_of(context, command.project)
    ours = f"for {command.environment!r}" if command.environment else "for no environment"
    text = f"project {command.project} uses environment {theirs!r}, but these settings are {ours}"
    raise Refusal(OTHER, f"{text}; apply it with that environment, or switch the project to another", 409)


def refuse_first(context: Context, project: str, environment: str) -> None:
    """Raise Refusal("other_environment") if the settings of one namespace would give a project its environment."""
    if environment and not environment_of(context, project):
        text = f"project {project} has no environment; first apply the whole project with {environment!r}"
        raise Refusal(OTHER, text, 409)
