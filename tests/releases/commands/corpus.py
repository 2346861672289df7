"""The command lines to compare: those in `corpus.txt`, and variants that are derived from each command's options."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from functools import cache
from itertools import takewhile
from pathlib import Path

import click

from agent.cli.lazy import SHARED
from agent.cli.main import cli
from tests.reference.cli import walk
from tests.releases.interface import released

Line = tuple[str, ...]
SAMPLES = {
    "day": ("2026-03-03", "20260303"),
    "time": ("2026-03-03", "20260303", "2026-03-03T02:00:00Z", "2026-03-03T07:30:00+05:30"),
    "seconds": ("40",),
    "integer": ("0", "2"),
    "integer range": ("0", "2"),
}
TEXT_SAMPLES = {
    "--config": ("A=b", "A="),
    "--job-config": ("A=b", "A="),
    "--param": ("country=fr", "country="),
    "--namespace": ("sales",),
    "--instance": ("shell",),
    "--job": ("load",),
    "--except": ("report",),
    "--reason": ("a reason",),
    "--request-id": ("key",),
}
WAITING = {"--watch", "--wait", "--follow", "--debug"}  # these might never end
COMMON = {*SHARED, "--output"}  # all commands share their code, so `corpus.txt` covers them once


@cache
def commands() -> dict[Line, click.Command]:
    """Return the commands that can be run, by their words."""
    return {
        tuple(filter(str.islower, context.command_path.split()[1:])): command  # without placeholders
        for command, context in walk(cli, click.Context(cli, info_name="prime"))
        if not isinstance(command, click.Group) or command.invoke_without_command
    }


def command_of(line: Line) -> Line:
    """Return the words of a line that name its command."""
    return max((name for name in commands() if line[: len(name)] == name), key=len)


def written_lines() -> list[Line]:
    """Return the lines of `corpus.txt`."""
    texts = Path(__file__).with_name("corpus.txt").read_text().splitlines()
    return [line for text in texts if (line := tuple(shlex.split(text, comments=True)))]


def all_lines() -> list[Line]:
    """Return the written lines, with the variants after each command's first line."""
    interface = released()
    seen = set()
    lines = []
    for line in written_lines():
        lines.append(line)
        if command_of(line) not in seen:
            seen.add(command_of(line))
            lines += [*_with_empty_arguments(line), *_with_each_option(line, interface)]
    return lines


def _with_empty_arguments(line: Line) -> Iterator[Line]:
    before_options = list(takewhile(lambda word: not word.startswith("-"), line))
    for place in range(len(command_of(line)), len(before_options)):
        yield (*line[:place], "", *line[place + 1 :])


def _with_each_option(line: Line, interface: set[str]) -> Iterator[Line]:
    name = command_of(line)
    for option in commands()[name].params:
        flag = max(option.opts, key=len)
        if flag in WAITING | COMMON or f"option prime {' '.join(name)} {flag}" not in interface:
            continue
        if option.is_flag:
            yield (*line, flag)
            continue
        samples = getattr(option.type, "choices", None) or SAMPLES.get(option.type.name) or TEXT_SAMPLES.get(flag, ())
        yield from ((*line, flag, value) for value in ("", *samples))
