"""The tree of a shell script. Nodes compare by identity."""

from __future__ import annotations

import posixpath
from collections.abc import Iterator
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, eq=False)
class Substitution:
    """A command inside a word. opener: `$(`, a backtick, `<(` or `>(`."""

    text: str
    opener: str
    body: Block

    @property
    def is_file(self) -> bool:
        """Whether it stands for a file, instead of for the command's output."""
        return self.opener in ("<(", ">(")


@dataclass(frozen=True, slots=True, eq=False)
class Word:
    """A word. value: without its quotes and escapes, but with its variables and substitutions as they are written."""

    value: str
    substitutions: tuple[Substitution, ...] = ()


@dataclass(frozen=True, slots=True, eq=False)
class Redirection:
    """`> TARGET` or the like, without its file descriptor. The target of `<<` and `<<<` is the text itself."""

    operator: str
    target: Word

    @property
    def reads_file(self) -> bool:
        """Whether the target is a file that the command reads."""
        return self.operator == "<"

    @property
    def writes_file(self) -> bool:
        """Whether the target is a file that the command writes."""
        return self.operator in (">", ">>", ">|", "&>", "&>>")


@dataclass(frozen=True, slots=True, eq=False)
class Command:
    """A simple command, which may lack a program. `export`, `[` and `[[` count as programs."""

    words: tuple[Word, ...] = ()
    assignments: tuple[Word, ...] = ()
    redirections: tuple[Redirection, ...] = ()

    @property
    def values(self) -> list[str]:
        """The program and its arguments."""
        return [word.value for word in self.words]

    @property
    def program(self) -> str:
        """The name of the program without its folder, or ""."""
        return posixpath.basename(self.words[0].value) if self.words else ""

    @property
    def substitutions(self) -> list[Substitution]:
        """The substitutions in all its parts."""
        words = (*self.assignments, *self.words, *(redirection.target for redirection in self.redirections))
        return [substitution for word in words for substitution in word.substitutions]


@dataclass(frozen=True, slots=True, eq=False)
class Block:
    """Statements that run one after another."""

    statements: tuple[Node, ...] = ()


@dataclass(frozen=True, slots=True, eq=False)
class AndOr:
    """Statements with `&&` or `||` between them."""

    parts: tuple[Node, ...]
    operators: tuple[str, ...]


@dataclass(frozen=True, slots=True, eq=False)
class Pipeline:
    """Statements with `|` between them."""

    parts: tuple[Node, ...]


@dataclass(frozen=True, slots=True, eq=False)
class Not:
    """`! BODY`."""

    body: Node


@dataclass(frozen=True, slots=True, eq=False)
class Background:
    """`BODY &`."""

    body: Node


@dataclass(frozen=True, slots=True, eq=False)
class Subshell:
    """`(BODY)`."""

    body: Node


@dataclass(frozen=True, slots=True, eq=False)
class Redirected:
    """A compound statement with redirections, which `command` holds."""

    body: Node
    command: Command


@dataclass(frozen=True, slots=True, eq=False)
class If:
    """`if`, with a condition and a branch for itself and for each `elif`."""

    conditions: tuple[Block, ...]
    branches: tuple[Block, ...]
    otherwise: Block


@dataclass(frozen=True, slots=True, eq=False)
class While:
    """`while CONDITION; do BODY; done`. The condition of `until` is negated."""

    condition: Node
    body: Block


@dataclass(frozen=True, slots=True, eq=False)
class For:
    """A `for` loop. header: its words before `do`, as if `for` were a program."""

    header: Command
    body: Block


@dataclass(frozen=True, slots=True, eq=False)
class Case:
    """A `case` statement without its patterns. header: as in `For`."""

    header: Command
    branches: tuple[Block, ...]


@dataclass(frozen=True, slots=True, eq=False)
class Function:
    """The definition of a function. span: its place in the script."""

    name: str
    body: Node
    span: slice


Node = (
    Command | Block | AndOr | Pipeline | Not | Background | Subshell | Redirected | If | While | For | Case | Function
)


@dataclass(frozen=True, slots=True, eq=False)
class Script:
    """A parsed script. is_whole: False if parts are missing or misread, for example after a syntax error."""

    body: Block
    is_whole: bool

    @property
    def commands(self) -> list[Command]:
        """All its simple commands."""
        return commands_in(self.body)


def children(node: Node) -> tuple[Node, ...]:
    """Return the nodes directly below a node, in the order of the text."""
    match node:
        case Command():
            return tuple(substitution.body for substitution in node.substitutions)
        case Block(parts) | AndOr(parts) | Pipeline(parts):
            return parts
        case Redirected(first, second) | While(first, second) | For(first, second):
            return (first, second)
        case If(conditions, branches, otherwise):
            return (*(block for pair in zip(conditions, branches, strict=True) for block in pair), otherwise)
        case Case(header, branches):
            return (header, *branches)
        case _:
            return (node.body,)


def walk(node: Node) -> Iterator[Node]:
    """Yield a node and all nodes below it, including those in substitutions."""
    pending = [node]
    while pending:
        node = pending.pop()
        yield node
        pending += reversed(children(node))


def commands_in(node: Node) -> list[Command]:
    """Return the simple commands at any depth. A command comes before those in its substitutions."""
    return [one for one in walk(node) if isinstance(one, Command)]
