"""All commands with their options, for docs/reference/cli.md."""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterator

import click

from agent.cli.examples import examples_of
from agent.cli.lazy import CommandOrGroup
from agent.cli.main import cli


def walk(command: click.Command, context: click.Context) -> Iterator[tuple[click.Command, click.Context]]:
    """A command and all below it, each with a context that knows its full name."""
    yield command, context
    command = command.group if isinstance(command, CommandOrGroup) else command
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            below = command.get_command(context, name)
            assert below is not None
            yield from walk(below, click.Context(below, info_name=name, parent=context))


def commands(_now: str) -> str:
    """A section for each command."""
    found = walk(cli, click.Context(cli, info_name="prime"))
    return "\n".join(_section(command, context) for command, context in found)


def _section(command: click.Command, context: click.Context) -> str:
    level = "##" if isinstance(command, click.Group | CommandOrGroup) else "###"
    usage = " ".join([context.command_path, *command.collect_usage_pieces(context)])
    told = {"--help"} if command is cli else {"--help", *(name for one in cli.params for name in one.opts)}
    options = [
        one for one in command.get_params(context) if isinstance(one, click.Option) and told.isdisjoint(one.opts)
    ]
    records = [record for one in options if (record := one.get_help_record(context)) is not None]
    table = [f"| `{_cell(name)}` | {_cell(text)} |" for name, text in records]
    head = ["", "| option | |", "|---|---|"] if table else []
    name = f"{level} {context.command_path}"
    examples = [f"    {example}" for example in examples_of(context.command_path)]
    examples = ["", "Examples:", "", *examples] if examples else []
    return "\n".join(
        [
            name,
            "",
            _text(command.help or "") + (f"\n\n{cli.epilog}" if command is cli else ""),
            "",
            f"    {usage}",
            *head,
            *table,
            *examples,
            "",
        ]
    )


def _text(text: str) -> str:
    """A docstring's paragraphs; those that click is told to leave as they are (`\\b`) are blocks."""
    paragraphs = inspect.cleandoc(text).split("\n\n")
    return "\n\n".join(
        re.sub("^", "    ", one.removeprefix("\b\n"), flags=re.MULTILINE) if one.startswith("\b") else one
        for one in paragraphs
    )


def _cell(text: str) -> str:
    return text.replace("|", "\\|")
