"""The checks of the keyword `run`, which stands for a `shell` task on the agent's host."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from agent.jobspec.errors import Problem
from agent.jobspec.files.nodes import node_at, text_at
from agent.jobspec.yaml_document import Entry, MappingNode, Node, Problems, Scalar, Sequence, kind_of, shorten
from prime._habits import CONTAINER_HINT

SHELL: Final = "shell"
# These programs rarely take another command as their arguments, unlike `uv run`, `ssh` or `docker run`.
_COMMAND: Final = re.compile(
    r"(\w+=\S* +)*"  # variables for this command
    r"(([\w./-]*bin/)?(python[\d.]*|pip3?|bash|sh|node|Rscript|echo|cd|cp|mv|rm|mkdir|curl|wget|git|psql|dbt) +\S"
    r"|\./\S+\.(sh|py)\b)"
)
_CONTINUES: Final = ("&", "|", ";", "(", " --")


class Command(Scalar):
    """A script that was written as `run`. Its job must not inherit an image."""

    __slots__ = ()


def read_command(run: Entry, task: Node | None, plugin_key: str, path: str, problems: Problems) -> Command | None:
    """Return the script for a `run`, or None after adding an error.

    Args:
        task: the other keys of its task, step or hook.
        plugin_key: the key that names the plugin there.
        path: that of `run` in problems.
    """
    for message, hint in _errors(run.value, task, plugin_key, is_hook=path.startswith("hooks[")):
        problems.add(run.position, path, message, hint=hint)
        return None
    assert isinstance(run.value, Scalar)
    if swallowed := _swallowed_command(run.value):
        message = f"YAML joins these lines, so {shorten(swallowed)} becomes arguments of the line before it"
        problems.add(run.position, path, message, hint="write `run: |` to run each line as a command")
    return Command(run.value.text, run.value.plain, run.value.position, run.value.is_block)


def _errors(run: Node, task: Node | None, plugin_key: str, *, is_hook: bool) -> Iterator[tuple[str, str]]:
    """Yield each message with its hint."""
    if not isinstance(run, Scalar):
        yield f"expected a string, got {kind_of(run)}", "write one command per line in a multiline string"
    if not isinstance(task, MappingNode | None):
        yield "conflicts with `task`", "remove one of them"
    if (plugin := text_at(task, plugin_key)) not in ("", SHELL):
        message = f"runs a shell command on the agent's host, so it cannot be combined with the {plugin} plugin"
        yield message, "to name a hook, set `instance`" if is_hook and plugin != "container" else CONTAINER_HINT
    if node_at(task, "config.SCRIPT") is not None:
        yield "conflicts with config.SCRIPT", "remove one of them"
    if node_at(task, "config.IMAGE") is not None:
        yield "runs on the agent's host, so config.IMAGE would be ignored", CONTAINER_HINT


def _swallowed_command(node: Scalar) -> str:
    """Return the first line that looks like a command of its own, but that YAML has joined to the previous one."""
    for first, second in pairwise(line.strip() for line in node.folded_lines):
        are_commands = _COMMAND.match(first) and _COMMAND.match(second)
        is_joined = f"{first} {second}" in node.text  # a `>` block keeps the breaks around more indented lines
        if are_commands and is_joined and not first.endswith(_CONTINUES):
            return second
    return ""


def inherited_images(job: Node | None) -> Iterator[Problem]:
    """Yield an error for each `run` of a merged job that would start on the host, although it inherits an image."""
    for path, instance in _instances(job):
        script = node_at(instance, "config.SCRIPT")
        image = node_at(instance, "config.IMAGE")
        if isinstance(script, Command) and image is not None and image.position.file != script.position.file:
            message = f"`run` uses the agent's host, so the IMAGE from {image.position.file} would be ignored"
            hint = "set config.COMMAND to use the image, or write a `shell` task with a SCRIPT"
            yield Problem(*script.position, f"{path}.config.SCRIPT", message, hint=hint)


def _instances(job: Node | None) -> Iterator[tuple[str, Node | None]]:
    yield "task", node_at(job, "task")
    if isinstance(steps := node_at(job, "steps"), MappingNode):
        yield from ((f"steps.{name}", entry.value) for name, entry in steps.entries.items())
    if isinstance(hooks := node_at(job, "hooks"), Sequence):
        yield from ((f"hooks[{index}]", hook) for index, hook in enumerate(hooks.items))
