"""Reads texts with whichever release is importable. As a program, it maps JSON on stdin to JSON on stdout."""

from __future__ import annotations

import contextlib
import importlib
import io
import json
import sys
from datetime import UTC, date, datetime

import click
import msgspec

from agent.cli import common
from agent.cli.commands.days import day_option
from agent.config import types
from agent.jobspec.files import params
from agent.jobspec.files.job import dump_job, parse_job
from agent.jobspec.jobspec import ParamType

IS_EARLIER = hasattr(common, "read_clock")


def _job(text: str) -> object:
    job = parse_job(text, "job.yaml").job
    return job and {"stored": msgspec.to_builtins(job), "yaml": dump_job(job)}


def _day(text: str) -> str:
    command = click.command()(day_option(lambda day: day))
    day = command.main([f"--day={text}"], standalone_mode=False)
    return day.isoformat() if isinstance(day, date) else repr(day)


def _period(name: str, text: str) -> object:
    """Return --since or --until. An age is returned as its length, in whole minutes."""
    module = common if IS_EARLIER else importlib.import_module("agent.cli.option_types")
    with click.Context(click.Command("prime")):
        value = text if IS_EARLIER else module.TIME.read(text, name)
        found = module.period_of_ticks(**{"since": None, "until": None, name: value})[name]
    is_age = text[-1] in "dhms"
    return (datetime.now(UTC) - datetime.fromisoformat(found)).total_seconds() / 60 if is_age else found


READERS = {
    "job": _job,
    "--day": _day,
    "--since": lambda text: _period("since", text),
    "--until": lambda text: _period("until", text),
    "time setting": types.TIME.read,
    "size setting": types.SIZE.read,
    "boolean setting": types.YES.read,
    "boolean param": lambda text: params.read(ParamType.BOOLEAN, text),
    "date param": lambda text: params.read(ParamType.DATE, text),
}


def read(reader: str, text: str) -> object:
    """Return the value of a text as JSON has it, None if the text is rejected."""
    with contextlib.suppress(ValueError, SystemExit), contextlib.redirect_stderr(io.StringIO()):
        return json.loads(json.dumps(READERS[reader](text)))
    return None


if __name__ == "__main__":
    assert IS_EARLIER
    json.dump([read(*case) for case in json.load(sys.stdin)], sys.stdout)
