"""Lists the ways in which a line of shell can end, by following each program's success and failure through it."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto
from functools import lru_cache
from itertools import pairwise
from typing import Final

from agent.cli.cron.errors import TooComplex
from agent.cli.cron.shell_commands import WRAPPERS
from agent.jobspec.shell.parser import parse
from agent.jobspec.shell.syntax import (
    AndOr,
    Block,
    Command,
    For,
    If,
    Node,
    Not,
    Pipeline,
    Redirected,
    Subshell,
    While,
    Word,
)

INCIDENTAL: Final = frozenset({
    *("", ":", "true", "echo", "printf", "logger", "date", "hostname", "sleep", "cd", ".", "source", "export", "unset"),
    *("umask", "ulimit", "mkdir", "touch", "rm"),
})  # fmt: skip
"""Programs that prepare, log or clean up. They are assumed to succeed."""
TESTS: Final = frozenset({"test", "[", "[[", "read", "which", "cmp", "mountpoint", "ping", "pg_isready", "on_ac_power"})
"""Programs whose exit code answers a question."""
_SHELLS: Final = frozenset({"sh", "dash", "bash", "zsh"})
_JUMPS: Final = frozenset({"eval", "trap", "break", "continue"})
_NOTHING: Final = Command((Word(":"),))
_COMMANDS_MAX: Final = 60
_COMPARISON_WITH_ZERO: Final = re.compile(r"\S+ (?P<variable>\$\S+) (?P<operator>-eq|-ne|-gt|!=|==?) 0(?: \]+)?")
_OPTION: Final = re.compile(r"-.*|[0-9]+|errexit|pipefail")  # or an option's value
_COMMAND_OPTION: Final = re.compile(r"-[a-z]*c|--command")


class Status(Enum):
    """What an exit code stands for."""

    SUCCESS = auto()
    FAILURE = auto()
    FALSE = auto()  # a test was false
    SKIPPED = auto()  # a test was false, so `&&` skipped the work


@dataclass(frozen=True, slots=True)
class State:
    """A shell after some commands.

    Attributes:
        failed: the words of the first program that failed, if any did.
        has_worked: a program has run that is neither a test nor incidental.
        saved: the status that was last saved with `NAME=$?`.
        in_condition: the status is being tested, so `set -e` does not apply.
    """

    status: Status = Status.SUCCESS
    failed: tuple[str, ...] = ()
    has_worked: bool = False
    has_exited: bool = False
    saved: Status | None = None
    errexit: bool = False
    pipefail: bool = False
    in_condition: bool = False

    @property
    def is_success(self) -> bool:
        """Whether the exit code is 0."""
        return self.status is Status.SUCCESS


def outcomes(line: str, *, pipefail: bool = False) -> frozenset[State]:
    """Return each state in which a line can end. Raises TooComplex."""
    return _run(_parsed(line), State(pipefail=pipefail))


def _parsed(line: str) -> Block:
    script = parse(line)
    programs = [command.program for command in script.commands]
    if not script.is_whole or len(programs) > _COMMANDS_MAX or not _JUMPS.isdisjoint(programs):
        raise TooComplex
    return script.body


@lru_cache(maxsize=1 << 14)  # nested parts would otherwise take exponential time
def _run(node: Node, state: State) -> frozenset[State]:
    if state.has_exited:
        return frozenset({state})
    match node:
        case Command():
            ends = _checked(_command(node, state))
        case Block(statements):
            ends = {state}
            for statement in statements:
                ends = _run_all(statement, ends)
        case Pipeline(parts):
            ends = _checked(_pipe(parts, state))
        case AndOr():
            ends = _list(node, state)
        case Not(body):
            ends = {_negated(end) for end in _test(body, state)}
        case Subshell(body):
            ends = _checked(_child(body, state, state))
        case Redirected(body):
            ends = set(_run(body, state))
        case If():
            ends = _if(node, state)
        case While(condition, body):
            ends = _loop(condition, body, state)
        case For(body=body):
            ends = _loop(None, body, state)
        case _:
            raise TooComplex
    return frozenset(ends)


def _run_all(node: Node, states: Iterable[State]) -> set[State]:
    return {end for state in states for end in _run(node, state)}


def _checked(states: Iterable[State]) -> set[State]:
    """Apply `set -e`."""
    return {replace(state, has_exited=True) if _stops(state) else state for state in states}


def _stops(state: State) -> bool:
    return state.errexit and not state.is_success and not state.in_condition


def _test(node: Node, state: State) -> set[State]:
    return {replace(end, in_condition=state.in_condition) for end in _run(node, replace(state, in_condition=True))}


def _negated(state: State) -> State:
    return state if state.has_exited else replace(state, status=Status.FALSE if state.is_success else Status.SUCCESS)


def _if(node: If, state: State) -> set[State]:
    ends = set()
    undecided = {state}
    for condition, branch in zip(node.conditions, node.branches, strict=True):
        tested = {end for one in undecided for end in _test(condition, one)}
        undecided = {one for one in tested if not one.is_success}
        ends |= _run_all(branch, tested - undecided)
    return ends | _run_all(node.otherwise if node.otherwise.statements else _NOTHING, undecided)


def _list(node: AndOr, state: State) -> set[State]:
    """Run `a && b || c`, in which every part but the last is a condition."""
    first, *middle, last = node.parts
    states = _test(first, state)
    for operator, part in zip(node.operators, middle, strict=False):
        states = {end for one in states for end in _and_or(one, operator, part, _test)}
    return {end for one in states for end in _and_or(one, node.operators[-1], last, _run)}


def _and_or(state: State, operator: str, right: Node, run: Callable[[Node, State], Iterable[State]]) -> Iterable[State]:
    if state.is_success == (operator == "&&"):
        return run(right, state)
    if state.status is Status.FALSE and not state.has_worked:
        return [replace(state, status=Status.SKIPPED)]
    return [state]


def _child(node: Node, start: State, parent: State) -> set[State]:
    """Run a part in another process, which cannot end its parent or change the parent's options."""
    return {
        replace(parent, status=end.status, failed=end.failed, has_worked=end.has_worked) for end in _run(node, start)
    }


def _pipe(parts: Sequence[Node], state: State) -> set[State]:
    states = _child(parts[0], state, state)
    for part in parts[1:]:
        if isinstance(part, Command) and _is_search(part.values):  # as in `mount | grep -q data`
            states = _child(part, state, state)
        else:
            states = {_piped(first, end) for first in states for end in _child(part, first, state)}
    return states


def _piped(left: State, right: State) -> State:
    return replace(right, status=left.status) if right.pipefail and right.is_success else right


def _loop(condition: Node | None, body: Node, state: State) -> set[State]:
    """Return the states after any number of rounds. A `for` loop is assumed to have at least one."""
    reached = {replace(state, status=Status.SUCCESS)} if condition else set(_run(body, state))
    waiting = list(reached)
    ends = set()
    while waiting:
        before = waiting.pop()
        if condition is None:
            ends.add(before)
            entering = {before}
        else:
            tested = _test(condition, before)
            entering = {one for one in tested if one.is_success and not one.has_exited}
            ends |= {one if one.has_exited else replace(one, status=before.status) for one in tested - entering}
        new = _run_all(body, entering) - reached
        reached |= new
        waiting += new
    return ends


def _command(command: Command, state: State) -> set[State]:
    """Run a simple command, which may be one of the shell's own."""
    words = tuple(command.values)
    program = command.program
    succeeded = replace(state, status=Status.SUCCESS)
    if program == "exit":
        return {replace(state, status=_exit_status(words[1:], state), has_exited=True)}
    if program == "exec":
        started = Command(command.words[1:])
        return {replace(end, has_exited=True) for end in _command(started, state)} if words[1:] else {succeeded}
    if program == "false":
        return {replace(state, status=Status.FAILURE)}
    if program == "set":
        return {_with_options(succeeded, words)}
    if program == "" and any(assignment.value.endswith("=$?") for assignment in command.assignments):
        return {replace(succeeded, saved=state.status)}
    if program in ("", "echo", "printf"):
        ends = _substitutions(command, succeeded)
        return ends if program == "" else {replace(end, status=Status.SUCCESS) for end in ends}
    return _program(words, state)


def _program(words: tuple[str, ...], state: State) -> set[State]:
    program = posixpath.basename(words[0])
    if program in INCIDENTAL:
        return {replace(state, status=Status.SUCCESS)}
    if _is_test(words):
        return {
            replace(state, status=Status.SUCCESS if is_true else Status.FALSE) for is_true in _answers(words, state)
        }
    if program in WRAPPERS | _SHELLS and (position := _script_position(words)):
        start = State(failed=state.failed, has_worked=state.has_worked)
        return _child(_parsed(words[position]), _with_options(start, words[:position]), state)
    return _work(words, state)


def _work(words: tuple[str, ...], state: State) -> set[State]:
    is_retry = state.failed == words and not any("$" in word for word in words)
    succeeded = replace(state, status=Status.SUCCESS, failed=() if is_retry else state.failed, has_worked=True)
    ends = {succeeded, replace(succeeded, status=Status.FAILURE, failed=state.failed or words)}
    if "-exec" in words[:-1] and ";" in words:  # find ignores the exit code
        started = words[words.index("-exec") + 1 :]
        if posixpath.basename(started[0]) not in INCIDENTAL:
            ends.add(replace(succeeded, failed=state.failed or started))
    return ends


def _substitutions(command: Command, state: State) -> set[State]:
    states = {state}
    for word in (*command.assignments, *command.words):
        for substitution in word.substitutions:
            states = {end for one in states for end in _child(substitution.body, one, one)}
    return states


def _is_test(words: Sequence[str]) -> bool:
    return posixpath.basename(words[0]) in TESTS or _is_search(words) or _only_locks(words)


def _only_locks(words: Sequence[str]) -> bool:
    """Return whether a command is `flock` on a file descriptor, as in `flock -n 9 || exit 0`."""
    return posixpath.basename(words[0]) == "flock" and all(map(_OPTION.fullmatch, words[1:]))


def _is_search(words: Sequence[str]) -> bool:
    """Return whether a command is `grep -q`."""
    is_quiet = any(re.fullmatch(r"-[A-Za-z]*q[A-Za-z]*|--quiet", word) for word in words)
    return is_quiet and posixpath.basename(words[0]) == "grep"


def _answers(words: Sequence[str], state: State) -> set[bool]:
    """Return the possible results of a test. Only one is possible if it examines an exit code."""
    found = _COMPARISON_WITH_ZERO.fullmatch(" ".join(words))
    status = _status_in(found["variable"], state) if found else None
    if found is None or status is None:
        return {True, False}
    return {(status is Status.SUCCESS) == (found["operator"] in ("-eq", "=", "=="))}


def _status_in(variable: str, state: State) -> Status | None:
    return state.status if variable == "$?" else state.saved


def _exit_status(arguments: Sequence[str], state: State) -> Status:
    code = arguments[0] if arguments else "$?"
    if code.startswith("$"):
        return _status_in(code, state) or Status.SUCCESS
    return Status.SUCCESS if code == "0" else Status.FAILURE


def _with_options(state: State, words: Sequence[str]) -> State:
    """Apply the options of `set`, or those that a shell is started with."""
    for previous, word in pairwise(["", *words]):
        if re.fullmatch(r"[-+][a-z]*e[a-z]*", word):
            state = replace(state, errexit=word.startswith("-"))
        elif word in ("errexit", "pipefail"):
            is_on = previous.startswith("-")
            state = replace(state, errexit=is_on) if word == "errexit" else replace(state, pipefail=is_on)
    return state


def _script_position(words: Sequence[str]) -> int:
    """Return the position of the script in a command such as `timeout 60 sh -c SCRIPT`, or 0."""
    names = [posixpath.basename(word) for word in words]
    for position, word in enumerate(words[:-1]):
        if _COMMAND_OPTION.fullmatch(word):
            operands = [name for name in names[:position] if not _OPTION.fullmatch(name)]
            if _SHELLS.intersection(operands[-1:]) or operands[-2:-1] == ["flock"]:  # flock FILE -c
                return position + 1
    return 0
