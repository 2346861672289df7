"""The forms that the keywords of an inline job must have before it is lowered, with errors worded for YAML.

Only what the lowering itself reads is checked here. The reader of job.yaml checks the rest afterwards.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping
from itertools import pairwise
from typing import Final, NamedTuple

from agent.jobspec.errors import Position
from agent.jobspec.yaml_document import (
    Entry,
    MappingNode,
    Node,
    Problems,
    Scalar,
    Sequence,
    closest,
    is_null,
    kind_of,
    misleading,
    shorten,
)
from prime._habits import equivalent
from prime._specs import CONTAINER_HINT, ONLY_IN_BEHAVIOR, SPEC_KEYWORDS

KEYWORDS: Final = SPEC_KEYWORDS - {"name"}  # an inline job's name is its key
_CONCURRENT: Final = "steps run concurrently, so order them with `after`: `send: {run: make send, after: build}`"
_MANUAL: Final = "see `prime help reference/project`"
_LITERAL: Final = re.compile(r"true|false|-?(0|[1-9][0-9]{0,17})(\.[0-9]{1,17})?")
_LOOKS_TYPED: Final = re.compile(r"True|TRUE|False|FALSE|-?(0|[1-9][0-9]{0,17})\.[0-9]{1,17}")
_IN_JSON: Final = re.compile(r"(state|params\.\w+\.default|behavior\.webhook.*\.body)[.\[]")  # where types matter
_RUN_KEY: Final = re.compile(r"(steps\.[^.]+\.|hooks\[\d+\]\.)?run")
# These programs rarely take another command as their arguments, unlike `uv run`, `ssh` or `docker run`.
_COMMAND: Final = re.compile(
    r"(\w+=\S* +)*"  # variables for this command
    r"(([\w./-]*bin/)?(python[\d.]*|pip3?|bash|sh|node|Rscript|echo|cd|cp|mv|rm|mkdir|curl|wget|git|psql|dbt) +\S"
    r"|\./\S+\.(sh|py)\b)"
)
_CONTINUES: Final = ("&", "|", ";", "(", " --")


class _Mistake(NamedTuple):
    """A problem at a path below the job's name."""

    position: Position
    path: str
    message: str
    hint: str = ""


class _Form(NamedTuple):
    """The form of a keyword's value. expected: completes "expected ..."."""

    fits: Callable[[Node], bool]
    expected: str
    hint: str = ""


def literal(node: Scalar) -> str | float | bool:
    """Return a scalar as a number or a boolean if that prints back identically, unlike `010`, `1.10` and `yes`."""
    if node.plain and _LITERAL.fullmatch(node.text):
        value: float | bool = json.loads(node.text)
        if json.dumps(value) == node.text:
            return value
    return node.text


def scalar_warning(path: str, node: Scalar) -> str:
    """Return a warning about how a value is written, or "". The job's reader sees only the lowered value."""
    if "${{" in node.text:
        return "the `$` before {{ stays in the text, because prime's templates are written {{ ... }}; remove it"
    if _RUN_KEY.fullmatch(path) and (command := _swallowed_command(node)):
        return f"YAML joins these lines, so {shorten(command)} becomes arguments of the line before it; write `run: |`"
    if not node.plain or misleading(node.text, plain=False):  # the reader reports invisible characters
        return ""
    if _IN_JSON.match(path) and _LOOKS_TYPED.fullmatch(node.text) and isinstance(literal(node), str):
        typed = json.dumps(json.loads(node.text.lower()))
        return f'{node.text} is the string "{node.text}" here; write {typed}, or quote it to keep the string'
    return misleading(node.text, plain=True)


def _swallowed_command(node: Scalar) -> str:
    """Return the first line that looks like a command of its own, but that YAML has joined to the previous one."""
    for first, second in pairwise(line.strip() for line in node.folded_lines):
        are_commands = _COMMAND.match(first) and _COMMAND.match(second)
        is_joined = f"{first} {second}" in node.text  # a `>` block keeps the breaks around more indented lines
        if are_commands and is_joined and not first.endswith(_CONTINUES):
            return second
    return ""


def _is_text(node: Node) -> bool:
    return isinstance(node, Scalar) and not is_null(node)


def _is_mapping(node: Node) -> bool:
    return isinstance(node, MappingNode)


def _is_texts(node: Node) -> bool:
    return all(map(_is_text, node.items)) if isinstance(node, Sequence) else _is_text(node)


def _is_assets(node: Node) -> bool:
    return isinstance(node, MappingNode) and all(_is_text(entry.value) for entry in node.entries.values())


def _is_size(node: Node) -> bool:
    return isinstance(node, Scalar) and isinstance(literal(node), str)


def _is_items(node: Node) -> bool:
    return isinstance(node, Sequence) or (isinstance(node, Scalar) and isinstance(literal(node), str))


_JOBS: Final = _Form(_is_texts, "a job name or a list of job names")
_FORMS: Final[Mapping[str, _Form]] = {
    "after": _JOBS,
    "needs": _JOBS,
    "times": _Form(lambda node: isinstance(node, Sequence), "a list of times"),
    "window": _Form(_is_text, "a size such as 1d, or `incremental`", "other window settings go under task.window"),
    "for_each": _Form(_is_items, "a list, or a template in quotes", "`at_once` goes under task.for_each"),
    "memory": _Form(_is_size, "a size with a unit, such as 512Mi or 4Gi"),
    "assets": _Form(_is_assets, "a mapping of file names to their contents", "list existing files in `files`"),
    "schedule": _Form(_is_mapping, "a mapping", 'for a cron expression, write `cron: "30 2 * * *"`'),
    "task": _Form(_is_mapping, "a mapping such as {name: sql}", "for a shell command, write `run: COMMAND`"),
    "steps": _Form(_is_mapping, "a mapping of step names to steps", _CONCURRENT),
    "owner": _Form(_is_text, "a string"),
    "edition": _Form(_is_text, "2027"),
    "behavior": _Form(_is_mapping, "a mapping"),
    "metadata": _Form(_is_mapping, "a mapping"),
    "dependencies": _Form(lambda node: isinstance(node, Sequence), "a list", "to name jobs, use `after` or `needs`"),
}


def check_job(name: str, entry: Entry, problems: Problems) -> None:
    """Add an error for each part of an inline job that cannot be lowered."""
    for position, path, message, hint in _mistakes(entry):
        problems.add(position, f"jobs.{name}.{path}" if path else f"jobs.{name}", message, hint=hint)


def _mistakes(job: Entry) -> Iterator[_Mistake]:
    if not isinstance(job.value, MappingNode):
        message = f"expected a mapping of keywords, got {kind_of(job.value)}"
        yield _Mistake(job.position, "", message, "write `run: COMMAND` on an indented line below the job's name")
        return
    given = _given(job.value)
    unknown = [key for key in job.value.entries if key not in KEYWORDS]
    for key in unknown:
        yield _Mistake(job.value.entries[key].position, key, f"unknown key {shorten(key)}", _hint_for(key))
    for key, entry in given.items():
        if (form := _FORMS.get(key)) and not form.fits(entry.value):
            yield _Mistake(entry.position, key, f"expected {form.expected}, got {kind_of(entry.value)}", form.hint)
    if not unknown and given.keys().isdisjoint(("run", "task", "steps")):
        yield _Mistake(job.position, "", "the job has nothing to run", "add `run: COMMAND`, `steps` or `task`")
    if "after" in given and "schedule" in given and "after" in _entries(given["schedule"].value):
        yield _Mistake(given["after"].position, "after", "conflicts with schedule.after", "remove one of them")
    for step, entry in _entries(given["steps"].value).items() if "steps" in given else ():
        yield from _step_mistakes(f"steps.{step}", entry)


def _step_mistakes(path: str, step: Entry) -> Iterator[_Mistake]:
    if not isinstance(step.value, MappingNode):
        message = f"expected a mapping, got {kind_of(step.value)}"
        yield _Mistake(step.position, path, message, "write {run: COMMAND}")
        return
    habits = {key: hint for key in step.value.entries if (hint := _habit("step key", key))}
    for key, hint in habits.items():
        yield _Mistake(step.value.entries[key].position, f"{path}.{key}", f"unknown key {shorten(key)}", hint)
    if not habits and _given(step.value).keys().isdisjoint(("run", "task")):
        yield _Mistake(step.position, path, "the step has nothing to run", "add `run: COMMAND` or `task`")


def _hint_for(key: str) -> str:
    """Return what to write in place of an unknown keyword."""
    if own := _habit("job key", key):
        return own
    if key in ONLY_IN_BEHAVIOR:
        return f"move it to behavior.{key}"
    if near := closest(key, sorted(KEYWORDS)):
        return f"did you mean {near!r}?"
    return _MANUAL


def _habit(kind: str, key: str) -> str:
    """Return prime's equivalent of another tool's key in a job or a step, or ""."""
    if key in ("image", "container"):
        return CONTAINER_HINT
    return equivalent(kind, key) or equivalent("task key", key)


def _entries(node: Node) -> Mapping[str, Entry]:
    return node.entries if isinstance(node, MappingNode) else {}


def _given(mapping: MappingNode) -> dict[str, Entry]:
    return {key: entry for key, entry in mapping.entries.items() if not is_null(entry.value)}
