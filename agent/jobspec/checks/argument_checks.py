"""The check for shell operators in ARGS, which a `python` or `dbt` task would pass on as ordinary arguments."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping
from typing import Final

from agent.jobspec.checks.config_names import READ_BY
from agent.jobspec.checks.mistakes.job_code import without_actions
from agent.jobspec.environment import environment_of, written_config
from agent.jobspec.errors import Problem
from agent.jobspec.files.plugin import Plugin
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import JobSpec

_ARGS: Final = "ARGS"
_OPERATOR: Final = re.compile(
    r"""
    ^[0-9&]?>>?(?![>=])     # a redirection, but not `>=2.0`
  | ^<<?(?![=<]|\w+>)       # nor `<none>`
  | ^(\|\|?|&&|&$|;)
  | (?<=[\w'"]);$           # as in `--full; python next.py`, but not `--separator=;`
    """,
    re.VERBOSE,
)
_HINT: Final = "to use a shell, write the whole command in `run`, with `requirements` for its packages; or quote it"


def shell_operators(job: JobSpec, plugins: Mapping[str, Plugin]) -> Iterator[Problem]:
    """Yield an error for each ARGS with an unquoted operator. It has a key, but no place yet."""
    for path, spec in written_instances(job):
        plugin = plugins.get(spec.name)
        if plugin is None or _ARGS not in READ_BY.get(plugin.origin, ()):
            continue
        words = _written_words(without_actions(written_config(job, spec).get(_ARGS, "")))
        if operator := next(filter(None, map(_OPERATOR.search, words)), None):
            variable = environment_of(job, spec).get(_ARGS)
            key = variable.key(path) if variable else f"{path}.config.{_ARGS}"
            message = f"no shell reads {_ARGS}, so `{operator[0]}` would be passed to the program as an argument"
            yield Problem("", 1, 1, key, message, hint=_HINT)


def _written_words(text: str) -> list[str]:
    """Return the words into which a task splits a text, but with their quotes and backslashes."""
    lexer = shlex.shlex(text, posix=True)
    lexer.whitespace_split = True
    lexer.commenters = ""
    try:
        ends = [lexer.instream.tell() for _word in lexer]  # type: ignore[attr-defined]  # it is a StringIO
    except ValueError:  # a quote is not closed, perhaps only without the templates; the task reports that
        return []
    return [text[start:end].strip() for start, end in zip((0, *ends), ends, strict=False)]
