"""The checks of ARGS, which a `python` or `dbt` task passes to its program as ordinary arguments."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping
from typing import Final

from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.checks.mistakes.job_code import without_actions
from agent.jobspec.checks.sql_warnings import NO_TEXT
from agent.jobspec.environment import environment_of, written_config
from agent.jobspec.errors import Problem
from agent.jobspec.files.plugin import Plugin
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.render.instance_scripts import ARGS, READ_ARGS
from agent.jobspec.template import Budget, parse_or_empty
from agent.jobspec.template.flow import printed
from agent.jobspec.template_lookups import SECRET_ROOTS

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


def argument_problems(job: JobSpec, plugins: Mapping[str, Plugin]) -> Iterator[Problem]:
    """Yield a problem for each ARGS with an unquoted operator or a secret. It has a key, but no place yet."""
    for path, spec in written_instances(job):
        plugin = plugins.get(spec.name)
        if plugin is None or plugin.origin not in READ_ARGS:
            continue
        text = written_config(job, spec).get(ARGS, "")
        variable = environment_of(job, spec).get(ARGS)
        key = variable.key(path) if variable else f"{path}.config.{ARGS}"
        if operator := next(filter(None, map(_OPERATOR.search, _written_words(without_actions(text)))), None):
            message = f"no shell reads {ARGS}, so `{operator[0]}` would be passed to the program as an argument"
            yield Problem("", 1, 1, key, message, hint=_HINT)
        if _prints_secret(text):
            message = f"{ARGS} contains a secret, and other users of the host can see a program's arguments with `ps`"
            read = "env_var('NAME')" if plugin.origin == "dbt" else 'os.environ["NAME"]'
            yield warning_of(Check.SECRET_IN_ARGS, key, message, f"write `secrets: [NAME]`, and read it with {read}")


def _prints_secret(text: str) -> bool:
    actions = printed(parse_or_empty(text, ARGS, Budget()).trees, ARGS, NO_TEXT - {"urlquery"})
    return any(path and path[0] in SECRET_ROOTS for action in actions for path in action.paths)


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
