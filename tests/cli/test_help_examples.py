"""Help texts list every command, and their examples are commands that exist, with options that exist."""

from __future__ import annotations

import shlex
from pathlib import Path

import click
import pytest

from agent.cli.examples import EXAMPLES
from agent.cli.lazy import CommandOrGroup
from agent.cli.main import cli
from agent.cli.summaries import summaries_of
from tests.cli.terminal import prime
from tests.reference.cli import walk

LINES = [(path, line) for path, lines in EXAMPLES.items() for line in lines]


@pytest.mark.parametrize(("path", "line"), LINES)
def test_an_example_is_a_valid_command(path: str, line: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """click parses it as it parses a user's command line, but does not run it."""
    monkeypatch.chdir(tmp_path)
    for file in ("production.env", ".env", "token", "token.json"):
        (tmp_path / file).touch()
    (tmp_path / "jobs/load").mkdir(parents=True)
    (tmp_path / "jobs/load/job.yaml").touch()
    words = shlex.split(line.partition(" <")[0], comments=True)[1:]
    assert " ".join(words).startswith(path)
    command: click.Command = cli
    context = click.Context(cli, info_name="prime")
    while isinstance(command, click.Group) and words and not words[0].startswith("-"):
        name, found, words = command.resolve_command(context, words)
        assert found is not None
        command = found
        if isinstance(command, click.Group):
            context = click.Context(command, info_name=name, parent=context)
    with command.make_context("example", words, parent=context):
        pass  # closes the files


@pytest.mark.parametrize("path", EXAMPLES)
def test_help_shows_them(path: str) -> None:
    shown = prime(*path.split(), "--help").out
    assert f"\nExamples:\n  {EXAMPLES[path][0]}\n" in shown


def test_each_group_lists_all_its_commands_with_one_whole_line() -> None:
    _root, *commands = walk(cli, click.Context(cli, info_name="prime"))
    for command, context in commands:
        group = command.group if isinstance(command, CommandOrGroup) else command
        if not isinstance(group, click.Group):
            continue
        summaries = summaries_of(context.command_path)
        assert sorted(summaries) == sorted(group.list_commands(context)), "see agent/cli/summaries.py"
        context.terminal_width = 78
        shown = command.get_help(context)
        assert [summary for summary in summaries.values() if f"  {summary}\n" not in f"{shown}\n"] == []


def test_the_first_help_names_the_everyday_commands_of_groups() -> None:
    shown = prime("--help").out
    assert "prime job apply" in shown
    assert "prime secret set" in shown
    assert "Commands:\n  apply " in prime("job", "--help").out
