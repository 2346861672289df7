"""Which of a run's values reach an instance's code: through templates, the environment or a function's `run`."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

import msgspec

from agent.jobspec.checks import script_reads
from agent.jobspec.checks.rendered_code import Code
from agent.jobspec.jobspec import HookSpec, TaskSpec
from agent.jobspec.python_calls import Kind, module_files, step_kind
from agent.jobspec.statements.ignore_comments import ignored_checks
from agent.jobspec.statements.model import Mark
from prime._contract import CALL_FILE

_WORD: Final = re.compile(r"\w+")


class Reads(NamedTuple):
    """What an instance reads.

    Attributes:
        may_read_more: a function passes `run` on, so only a run shows everything that it reads.
        ignored: the checks that its comments turn off.
    """

    marks: frozenset[Mark]
    may_read_more: bool
    ignored: frozenset[str]


def reads_of(spec: TaskSpec | HookSpec, code: Code, variants: Mapping[Mark, Code], scripts: Mapping[str, str]) -> Reads:
    """Return what an instance reads. `scripts` has those in the job's `files`."""
    marks = {mark for mark, variant in variants.items() if _code_only(variant) != _code_only(code)}
    kind = step_kind(spec.config)
    if kind.kind is not Kind.FUNCTION or not isinstance(spec, TaskSpec):
        texts = {**code.work, **script_reads.reached(code.work, scripts)}
        marks |= script_reads.variables_read(texts)
        return Reads(frozenset(marks), False, ignored_checks("\n".join(texts.values())))
    module = {path: scripts[path] for path in module_files(spec) if path in scripts}
    function = script_reads.function_in("".join(module.values()), kind.function.partition(":")[2])
    takes_run = _takes_run(code)
    of_environment = script_reads.variables_read(module | script_reads.reached(module, scripts))
    if takes_run and (function.reads or function.passes_run):  # the variables may be for other jobs in these modules
        marks |= function.reads | (of_environment & {Mark.KEY})
    else:
        marks |= of_environment
    return Reads(frozenset(marks), (takes_run and function.passes_run) or not module, function.ignored)


def unread_variables(
    spec: TaskSpec | HookSpec, code: Code, variables: Collection[str], scripts: Mapping[str, str]
) -> set[str]:
    """Return those of some environment variables that an instance's config, assets and scripts never name."""
    texts = {name: text for name, text in code.work.items() if name not in variables}
    if isinstance(spec, TaskSpec):
        texts |= {path: scripts[path] for path in module_files(spec) if path in scripts}
    texts |= script_reads.reached(texts, scripts)
    words = {word for name, text in texts.items() for word in _WORD.findall(script_reads.without_comments(name, text))}
    return set(variables) - words


def _code_only(code: Code) -> list[str]:
    return [script_reads.without_comments(name, text) for name, text in code.work.items()]


def _takes_run(code: Code) -> bool:
    """Return whether a function has the argument `run`. One that 0.22.0 has applied has no call file, and may."""
    if CALL_FILE not in code.files:
        return True
    return any("run" in source for source in msgspec.json.decode(code.files[CALL_FILE])["arguments"].values())
