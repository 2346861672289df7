"""The examples in help texts are commands that exist, with options that exist."""

from __future__ import annotations

import shlex
from pathlib import Path

import click
import pytest

from agent.cli.examples import EXAMPLES
from agent.cli.main import cli
from tests.cli.terminal import prime

LINES = [(path, line) for path, lines in EXAMPLES.items() for line in lines]


@pytest.mark.parametrize(("path", "line"), LINES)
def test_an_example_is_a_valid_command(path: str, line: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """click parses it as it parses a user's command line, but does not run it."""
    monkeypatch.chdir(tmp_path)
    for file in ("production.env", ".env", "token"):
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
