"""The tree of a parsed template.

`str(node)` is the node as in Go's messages, and `position` is its place in the text.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

import msgspec

from agent.jobspec.template.literals import WHITE_SPACE, Number, go_quote


@dataclass(frozen=True, slots=True)
class Source:
    """The text in which nodes have their places."""

    name: str
    text: str

    def place(self, position: int) -> tuple[int, int]:
        """Return the line (from 1) of a character, and its byte in that line (from 0)."""
        start = self.text.rfind("\n", 0, position) + 1
        return 1 + self.text.count("\n", 0, position), len(self.text[start:position].encode("utf-8", "surrogateescape"))


class _Placed(msgspec.Struct, frozen=True):
    position: int


class Dot(_Placed, frozen=True):
    def __str__(self) -> str:
        return "."


class Nil(_Placed, frozen=True):
    def __str__(self) -> str:
        return "nil"


class Bool(_Placed, frozen=True):
    value: bool

    def __str__(self) -> str:
        return "true" if self.value else "false"


class NumberLiteral(_Placed, frozen=True):
    value: Number

    def __str__(self) -> str:
        return self.value.text


class String(_Placed, frozen=True):
    quoted: str
    value: str

    def __str__(self) -> str:
        return self.quoted


class Field(_Placed, frozen=True):
    """`.a.b`: fields of the cursor."""

    path: tuple[str, ...]

    def __str__(self) -> str:
        return "".join(f".{name}" for name in self.path)


class Variable(_Placed, frozen=True):
    """`$x.a`: a variable, and fields of it."""

    name: str
    path: tuple[str, ...]

    def __str__(self) -> str:
        return ".".join((self.name, *self.path))


class Identifier(_Placed, frozen=True):
    """A function's name."""

    name: str

    def __str__(self) -> str:
        return self.name


class Chain(_Placed, frozen=True):
    """`(pipeline).a.b` or `function.a`: fields of a value."""

    operand: Pipeline | Identifier
    path: tuple[str, ...]

    def __str__(self) -> str:
        operand = f"({self.operand})" if isinstance(self.operand, Pipeline) else str(self.operand)
        return ".".join((operand, *self.path))


class Command(_Placed, frozen=True):
    """One stage of a pipeline: a value, or a function and its arguments."""

    arguments: tuple[Operand, ...]

    def __str__(self) -> str:
        return " ".join(f"({item})" if isinstance(item, Pipeline) else str(item) for item in self.arguments)


class Pipeline(_Placed, frozen=True):
    """Commands, each of which gets the value of the one before.

    `declares` are the variables that get the last value.
    """

    declares: tuple[str, ...]
    assigns: bool
    commands: tuple[Command, ...]

    def __str__(self) -> str:
        declared = f"{', '.join(self.declares)} {'=' if self.assigns else ':='} " if self.declares else ""
        return declared + " | ".join(str(command) for command in self.commands)


Operand = Dot | Nil | Bool | NumberLiteral | String | Field | Variable | Identifier | Chain | Pipeline


class Text(_Placed, frozen=True):
    text: str


class Action(_Placed, frozen=True):
    """`{{pipeline}}`: printed, unless it declares variables."""

    pipeline: Pipeline

    def __str__(self) -> str:
        return f"{{{{{self.pipeline}}}}}"


class Break(_Placed, frozen=True):
    """`{{break}}`."""


class Continue(_Placed, frozen=True):
    """`{{continue}}`."""


class Branch(_Placed, frozen=True):
    """`if`, `with` or `range`, as `keyword` says. `otherwise` is None if there is no else."""

    keyword: str
    pipeline: Pipeline
    body: tuple[Node, ...]
    otherwise: tuple[Node, ...] | None


class Invoke(_Placed, frozen=True):
    """`{{template "name" pipeline}}`."""

    name: str
    pipeline: Pipeline | None

    def __str__(self) -> str:
        argument = "" if self.pipeline is None else f" {self.pipeline}"
        return f"{{{{template {go_quote(self.name)}{argument}}}}}"


Node = Text | Action | Break | Continue | Branch | Invoke


def walk(body: Sequence[Node]) -> Iterator[Node]:
    """Yield the nodes, and those in their branches, in the order of the text."""
    pending = list(reversed(body))
    while pending:
        node = pending.pop()
        yield node
        if isinstance(node, Branch):
            pending += reversed((*node.body, *(node.otherwise or ())))


@dataclass(frozen=True, slots=True)
class Tree:
    """One named template: its nodes, and the text they come from."""

    name: str
    source: Source
    nodes: tuple[Node, ...]

    @property
    def empty(self) -> bool:
        """Whether it contains only space. Such a definition never replaces another."""
        return all(isinstance(node, Text) and not node.text.strip(WHITE_SPACE) for node in self.nodes)


Trees = Mapping[str, Tree]
