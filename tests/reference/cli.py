"""All commands with their options, for docs/reference/cli.md."""

from __future__ import annotations

import inspect
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

import click

from agent.cli.examples import examples_of
from agent.cli.lazy import CommandOrGroup
from agent.cli.main import cli

_COMMON_FROM: Final = 6  # an option that so many commands have, with the same help, is described once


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
    """Return the options that many commands share, and a section for each command."""
    found = list(walk(cli, click.Context(cli, info_name="prime")))
    uses = Counter(option for command, context in found for option in _options(command, context))
    common: dict[str, str] = {}
    for (name, text), count in uses.most_common():
        if count >= _COMMON_FROM:
            common.setdefault(name, text)

    blocks = ["## Common options", _table(sorted(common.items()))]
    for command, context in found:
        blocks += _section(command, context, common)
    return "\n\n".join(blocks)


def _options(command: click.Command, context: click.Context) -> Iterator[tuple[str, str]]:
    """Yield the name and the help of each option, without those that the command has from `prime` itself."""
    left_out = {"--help"}
    if command is not cli:
        left_out.update(name for option in cli.params for name in option.opts)
    for option in command.get_params(context):
        if isinstance(option, click.Option) and left_out.isdisjoint(option.opts):
            record = option.get_help_record(context)
            if record is not None:
                yield record


def _section(command: click.Command, context: click.Context, common: Mapping[str, str]) -> Iterator[str]:
    level = "##" if isinstance(command, click.Group | CommandOrGroup) else "###"
    yield f"{level} {context.command_path}"
    yield _text(command.help or "")
    if command is cli:
        yield str(cli.epilog)
    yield "    " + " ".join([context.command_path, *command.collect_usage_pieces(context)])

    options = list(_options(command, context))
    own = [(name, text) for name, text in options if common.get(name) != text]
    if own:
        yield _table(own)
    shared = [f"`{name.rpartition(', ')[2]}`" for name, text in options if common.get(name) == text]
    if shared:
        yield f"[Common options](#common-options): {', '.join(shared)}."

    examples = examples_of(context.command_path)
    if examples:
        yield "Examples:"
        yield "\n".join(f"    {example}" for example in examples)


def _table(options: Iterable[tuple[str, str]]) -> str:
    rows = [f"| `{_cell(name)}` | {_cell(text)} |" for name, text in options]
    return "\n".join(["| option | |", "|---|---|", *rows])


def _text(text: str) -> str:
    """A docstring's paragraphs; those that click is told to leave as they are (`\\b`) are blocks."""
    paragraphs = inspect.cleandoc(text).split("\n\n")
    return "\n\n".join(
        re.sub("^", "    ", one.removeprefix("\b\n"), flags=re.MULTILINE) if one.startswith("\b") else one
        for one in paragraphs
    )


def _cell(text: str) -> str:
    return text.replace("|", "\\|")
