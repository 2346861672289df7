"""Parses one line of shell into its lists, pipelines, conditions and loops. Redirections are dropped."""

from __future__ import annotations

import re
from collections import deque
from dataclasses import dataclass
from typing import Final

_TOKENS_MAX: Final = 120  # which also bounds the depth of the recursion
_PARENTHESES: Final = r"\((?:[^()]|\((?:[^()]|\([^()]*\))*\))*\)"
# The groups are atomic instead of possessive, because Python 3.11.2 matches too much with (?:...)++.
_WORD: Final = rf"""(?>(?:\\.|[$<>]{_PARENTHESES}|`[^`]*`|'[^']*'
    |"(?>(?:\\.|\${_PARENTHESES}|[^"\\])*)"|[^\s;&|()`<>\\"'])+)"""
_TOKEN: Final = re.compile(
    rf"""\s*+(?:\#.*
    | [0-9]*+&?[<>]++[&|]?\s*+{_WORD}
    | (?P<token>&&|\|\||\|&?|[;()]|\[\[\s.*?\s\]\]|{_WORD}))""",
    re.VERBOSE,
)
_OPERATORS: Final = frozenset({"&&", "||", "|", "|&", ";", "(", ")", ""})
_CLOSERS: Final = frozenset({")", "}", "then", "elif", "else", "fi", "do", "done", ""})
_UNSUPPORTED: Final = frozenset({"case", "function", "eval", "trap", "break", "continue"})


class TooComplex(Exception):
    """The line is invalid, is very long, or uses syntax that this parser does not know."""


@dataclass(frozen=True, slots=True)
class Command:
    """A simple command. words: as they were written, with their quotes."""

    words: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Pair:
    """Two parts that are joined by `;`, `&&`, `||` or `|`."""

    left: Node
    operator: str
    right: Node


@dataclass(frozen=True, slots=True)
class Not:
    """`! BODY`."""

    body: Node


@dataclass(frozen=True, slots=True)
class Subshell:
    """`(BODY)`."""

    body: Node


@dataclass(frozen=True, slots=True)
class If:
    """`if CONDITION; then THEN; else OTHERWISE; fi`."""

    condition: Node
    then: Node
    otherwise: Node


@dataclass(frozen=True, slots=True)
class Loop:
    """A `while` loop, or a `for` loop if there is no condition."""

    condition: Node | None
    body: Node


Node = Command | Pair | Not | Subshell | If | Loop
_NOTHING: Final = Command((":",))


def parse_line(line: str) -> Node:
    """Parse a line. Raises TooComplex."""
    parser = _Parser(line)
    return parser.list_until("")


class _Parser:
    def __init__(self, line: str) -> None:
        self._tokens: deque[str] = deque()
        line = line.rstrip()
        position = 0
        while position < len(line):
            found = _TOKEN.match(line, position)
            if found is None or len(self._tokens) > _TOKENS_MAX:
                raise TooComplex
            if found["token"]:
                self._tokens.append(found["token"])
            position = found.end()

    def _peek(self) -> str:
        return self._tokens[0] if self._tokens else ""

    def _take(self, *expected: str) -> str:
        """Remove and return the next token if it is one of these, and otherwise return ""."""
        return self._tokens.popleft() if self._tokens and self._peek() in expected else ""

    def _expect(self, token: str) -> None:
        if self._peek() != token:
            raise TooComplex
        self._take(token)

    def list_until(self, closer: str) -> Node:
        node = self._list()
        self._expect(closer)
        return node

    def _list(self) -> Node:
        node = self._and_or()
        while self._take(";") and self._peek() not in _CLOSERS:
            node = Pair(node, ";", self._and_or())
        return node

    def _and_or(self) -> Node:
        node = self._pipeline()
        while operator := self._take("&&", "||"):
            node = Pair(node, operator, self._pipeline())
        return node

    def _pipeline(self) -> Node:
        is_negated = self._take("!")
        node = self._command()
        while self._take("|", "|&"):
            node = Pair(node, "|", self._command())
        return Not(node) if is_negated else node

    def _command(self) -> Node:
        if self._peek() in _UNSUPPORTED:
            raise TooComplex
        match self._take("(", "{", "if", "for", "while", "until"):
            case "(":
                return Subshell(self.list_until(")"))
            case "{":
                return self.list_until("}")
            case "if":
                return self._if()
            case "for":
                self._words()
                self._expect(";")
                self._expect("do")
                return Loop(None, self.list_until("done"))
            case "while":
                return Loop(self.list_until("do"), self.list_until("done"))
            case "until":
                return Loop(Not(self.list_until("do")), self.list_until("done"))
        return Command(self._words() or _NOTHING.words)

    def _if(self) -> If:
        condition, then = self.list_until("then"), self._list()
        if self._take("elif"):
            return If(condition, then, self._if())
        otherwise = self._list() if self._take("else") else _NOTHING
        self._expect("fi")
        return If(condition, then, otherwise)

    def _words(self) -> tuple[str, ...]:
        words = []
        while self._peek() not in _OPERATORS:
            words.append(self._tokens.popleft())
        return tuple(words)
