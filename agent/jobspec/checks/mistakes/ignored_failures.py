"""The check for the places where `set -e` does not stop a task's own script, so that the task still succeeds."""

from __future__ import annotations

import re
from collections.abc import Container, Iterator
from itertools import pairwise
from typing import Final

from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.checks.mistakes.job_code import STAND_IN, JobCode
from agent.jobspec.checks.mistakes.shell_scripts import script_key_of, shell_scripts
from agent.jobspec.errors import Problem
from agent.jobspec.shell import syntax
from agent.jobspec.shell.parser import parse
from agent.jobspec.shell.syntax import AndOr, Block, Command, Node, Script, children, commands_in, walk

_SUSPECT: Final = re.compile(r"&&|[$<]\(|`|!\s|\bwait\b")  # other scripts need no parsing
_TURNS_ERREXIT_OFF: Final = re.compile(r"\bset\s+(\+\w*e|\+o\s+errexit)")
_READS_STATUS: Final = re.compile(r"\$\{?\?")
# Before `&&`, these are not meant as conditions, unlike `grep`, `git diff` or `git commit`.
_WORK: Final = re.compile(
    r"(python[\d.]*|bash|sh|node|ruby|perl|php|Rscript|java|uv|poetry|make|dbt|psql|mysql|sqlite3|duckdb|pg_dump"
    r"|mysqldump|bq|curl|wget|aws|gsutil|gcloud|rclone|rsync|scp|sftp|spark-submit|[\w./-]+\.(?:sh|py)"
    r"|cp|mv|tar|zip|unzip|gzip|gunzip|git(?= (?:-C \S* )?(?:clone|fetch|pull|push)\b))(?!\S)"
)
_JUMPS: Final = frozenset({"exit", "break", "continue", "return"})
_RARELY_FAILS: Final = frozenset({
    *("date", "pwd", "dirname", "basename", "echo", "printf", "sort", "mktemp", "sleep", "seq", "yes"),
    *("hostname", "id", "nproc", "uname", "whoami"),
    *("", ":", "true", "cd", "for", "case", "local", "export", "set", "shift", "return", "exit"),
})  # fmt: skip
_SEARCHES: Final = frozenset({"grep", "egrep"})  # as the input of a loop, finding nothing is an ordinary result


def ignored_failures(code: JobCode) -> Iterator[Problem]:
    """Yield a warning for each such place. A script with `#!` or `set +e` handles failures itself."""
    for path, spec, name, text in shell_scripts(code):
        if text.startswith("#!") or not _SUSPECT.search(text) or _TURNS_ERREXIT_OFF.search(text):
            continue
        for cause, hint in _causes(text):
            message = f"{cause}, {name} continues and the task can still succeed"
            yield warning_of(Check.IGNORED_FAILURE, script_key_of(code, path, spec), message, hint)


def _causes(text: str) -> Iterator[tuple[str, str]]:
    """Yield the condition under which each failure is ignored, and what to write instead."""
    script = parse(text)
    if not script.is_whole:  # a misread script must not be rejected, and bash reports real syntax errors
        return
    if not _READS_STATUS.search(text):
        yield from _before_and(script.body)
        yield from _negations(script.body)
    yield from _Substitutions(script).causes()
    yield from _bare_waits(script)


def _followed(block: Block) -> list[Node]:
    """Return the statements whose exit code is certainly replaced by that of the next one."""
    return [statement for statement, following in pairwise(block.statements) if not _may_keep_status(following)]


def _may_keep_status(statement: Node) -> bool:
    """Return whether a statement is a bare `exit` or `return`, or an action such as `{{ end }}`."""
    if not isinstance(statement, Command):
        return False
    return statement.values in (["exit"], ["return"]) or statement.program.startswith(STAND_IN)


def _before_and(body: Block) -> Iterator[tuple[str, str]]:
    for statement in _followed(body):
        if not isinstance(statement, AndOr) or _is_conditional(statement):
            continue
        for part in statement.parts[:-1]:
            if isinstance(part, Command) and (work := _WORK.match(" ".join(part.values))):
                yield f"if `{work[0]}` fails before `&&`", "put each command on its own line"
                return


def _is_conditional(statement: AndOr) -> bool:
    """Return whether a list is meant as an `if`, because it has an alternative, a group of commands or a jump."""
    has_group = not all(isinstance(part, Command | syntax.Pipeline) for part in statement.parts)
    jumps = any(command.program in _JUMPS for command in commands_in(statement))
    return "||" in statement.operators or has_group or jumps


def _negations(body: Block) -> Iterator[tuple[str, str]]:
    for node in walk(body):
        for statement in _followed(node) if isinstance(node, Block) else ():
            if any(isinstance(last, syntax.Not) for last in _last_statements(statement)):
                hint = "write `if COMMAND; then exit 1; fi` to fail when it succeeds, or `COMMAND || true` to ignore it"
                yield "whatever the result of a command after `!`", hint


def _last_statements(node: Node) -> Iterator[Node]:
    """Yield the statements whose exit code can become that of a compound one, without stopping the script."""
    match node:
        case Block(statements) | AndOr(statements):
            inner = statements[-1:]
        case syntax.If(branches=branches, otherwise=otherwise):
            inner = (*branches, otherwise)
        case syntax.Case(branches=branches):
            inner = branches
        case syntax.For(body=body) | syntax.While(body=body) | syntax.Redirected(body=body):
            inner = (body,)
        case _:
            inner = ()
            yield node
    for statement in inner:
        yield from _last_statements(statement)


def _bare_waits(script: Script) -> Iterator[tuple[str, str]]:
    """Report `wait` without arguments, unless the script has ended its jobs or has asked for their exit codes."""
    waits = [command.values[1:] for command in script.commands if command.program == "wait"]
    jobs = [node for node in walk(script.body) if isinstance(node, syntax.Background)]
    kills = any(command.program in ("kill", "pkill") for command in script.commands)
    if waits and not any(waits) and not kills and _first_fallible(*jobs):
        hint = 'write `COMMAND & pid=$!` and then `wait "$pid"` for each one'
        yield "if a background command fails before a `wait` without arguments", hint


class _Substitutions:
    """Finds the substitutions of a script whose exit code is lost."""

    def __init__(self, script: Script) -> None:
        self._script = script
        self._stopping: dict[str, str] = {}  # the result of `_stops_early` for each function
        for function in (node for node in walk(script.body) if isinstance(node, syntax.Function)):
            self._stopping[function.name] = self._stops_early(function.body)
        self._waits = any(command.values == ["wait", "$!"] for command in script.commands)

    def causes(self) -> Iterator[tuple[str, str]]:
        """Yield the same as `_causes`."""
        for command in self._script.commands:
            for word in command.words if command.program == "export" else ():
                if program := _first_fallible(*(one.body for one in word.substitutions)):
                    name = word.value.partition("=")[0]
                    hint = f"write `{name}=$(...)`, and `export {name}` on the next line"
                    yield f"if `{program}` fails in `export {name}=$(...)`", hint
            for redirection in command.redirections:
                files = (one.body for one in redirection.target.substitutions if one.is_file and redirection.reads_file)
                if not self._waits and (program := _first_fallible(*files, exempt=_RARELY_FAILS | _SEARCHES)):
                    yield f"if `{program}` fails in `< <(...)`", "write its output to a file first, and read that"
        for command in _untested_commands(self._script.body):
            for substitution in command.substitutions if command.words else ():
                if not substitution.is_file and (program := self._stops_early(substitution.body)):
                    hint = 'assign it on a line of its own, as in `name=$(...)`, and then use "$name"'
                    yield f"if `{program}` fails in `$(...)` and the later commands there are skipped", hint

    def _stops_early(self, node: Node) -> str:
        """Return a program whose failure would skip other commands of a statement, or ""."""
        match node:
            case Command():
                return self._stopping.get(node.program, "")
            case Block(statements) if program := _first_fallible(*statements[:-1]):
                return program
            case syntax.For(body=body) | syntax.While(body=body):
                return _first_fallible(body)
        return next(filter(None, map(self._stops_early, _untested_children(node))), "")


def _first_fallible(*nodes: Node, exempt: Container[str] = _RARELY_FAILS) -> str:
    """Return the first program whose failure would end one of these statements, or ""."""
    programs = (command.program for node in nodes for command in _untested_commands(node))
    return next((program for program in programs if program not in exempt), "")


def _untested_commands(node: Node) -> Iterator[Command]:
    if isinstance(node, Command):
        yield node
    for child in _untested_children(node):
        yield from _untested_commands(child)


def _untested_children(node: Node) -> tuple[Node, ...]:
    """Return the nodes below a node without its conditions, in which `set -e` does not apply."""
    match node:
        case AndOr(parts):
            return parts[-1:]
        case syntax.If(branches=branches, otherwise=otherwise):
            return (*branches, otherwise)
        case syntax.While(body=body):
            return (body,)
        case syntax.Not():
            return ()
        case _:
            return children(node)
