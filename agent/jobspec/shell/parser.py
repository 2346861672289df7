"""Turns tree-sitter's tree of a script into that of `syntax.py`.

The grammar nests lists, pipelines, `!` and redirections differently from bash. In `a && b > log`, for example, it
redirects the whole list. Each statement is therefore flattened into commands and operators, and then grouped again.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from agent.jobspec.shell import syntax
from agent.jobspec.shell.grammar import syntax_tree
from agent.jobspec.shell.syntax import Block, Command, Node, Redirection, Script, Substitution, Word

if TYPE_CHECKING:
    from tree_sitter import Node as Parsed

_DEPTH_MAX: Final = 30  # of nested statements. It bounds the recursion of all code that reads the tree (P12)
_ESCAPE: Final = re.compile(r"\\\n|\\(.)")
_ESCAPE_IN_QUOTES: Final = re.compile(r'\\\n|\\([$`"\\])')
_SYNTAX_IN_WORD: Final = re.compile(r"""[\\"'(`]""")
_OPERATORS: Final = frozenset({"&&", "||", "|", "|&", "!"})
_CHAINS: Final = frozenset({"list", "pipeline", "negated_command", "redirected_statement"})
_REDIRECTIONS: Final = frozenset({"file_redirect", "heredoc_redirect", "herestring_redirect"})
_SUBSTITUTIONS: Final = frozenset({"command_substitution", "process_substitution"})
_COMMANDS: Final = frozenset(
    {"command", "declaration_command", "unset_command", "test_command", "variable_assignments"}
)
_COMPOUNDS: Final = frozenset({
    *("compound_statement", "subshell", "function_definition", "ERROR"),
    *("if_statement", "while_statement", "for_statement", "c_style_for_statement", "case_statement"),
})  # fmt: skip
_STATEMENTS: Final = _CHAINS | _COMMANDS | _COMPOUNDS | {"variable_assignment"}
_EXPRESSIONS: Final = frozenset({"unary_expression", "binary_expression", "parenthesized_expression"})


@lru_cache(maxsize=64)  # several checks read each script, and jobs share their files
def parse(text: str) -> Script:
    """Parse a script as far as possible. Raises nothing."""
    root = syntax_tree(text)
    if root is None:
        return Script(Block(), is_whole=False)
    reader = _Reader(text)
    body = reader.block(root.children)
    return Script(body, is_whole=not (root.has_error or reader.is_too_deep))


class _Reader:
    """Reads the nodes of one script."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._depth = 0
        self.is_too_deep = False

    def _source(self, node: Parsed) -> str:
        return self._text[node.start_byte : node.end_byte]

    # Statements

    def block(self, nodes: Iterable[Parsed]) -> Block:
        """Return the statements among some nodes, without keywords, separators and comments."""
        if self._depth == _DEPTH_MAX:
            self.is_too_deep = True
            return Block()
        self._depth += 1
        statements: list[Node] = []
        for node in nodes:
            if node.type in _STATEMENTS:
                statements.append(_and_or(self._flattened(node)))
            elif node.type == "&" and statements and not isinstance(statements[-1], syntax.Background):
                statements[-1] = syntax.Background(statements[-1])
        self._depth -= 1
        return Block(tuple(statements))

    def _flattened(self, statement: Parsed) -> list[Node | str]:
        """Return a statement's commands and operators. A redirection belongs to the command before it."""
        items: list[Node | str] = []
        pending = [statement]
        while pending:
            node = pending.pop()
            if node.type in _CHAINS:
                pending += reversed(node.children)
            elif node.type in _OPERATORS:
                items.append(node.type)
            elif node.type in _REDIRECTIONS:
                before = items.pop() if items and not isinstance(items[-1], str) else Command()
                assert not isinstance(before, str)
                items.append(_joined(before, self._command([node])))
                pending += reversed(_rest_of_line(node))
            elif node.type in _STATEMENTS:
                items.append(self._statement(node))
        return items

    def _statement(self, node: Parsed) -> Node:
        parts = node.children
        match node.type:
            case "variable_assignment":
                return Command(assignments=(self._word(node),))
            case "declaration_command":
                return Command(tuple(map(self._word, parts)))
            case "compound_statement" if parts[0].type == "((":
                return Command((Word("(("), self._word(node)))
            case kind if kind in _COMPOUNDS:
                return self._compound(node)
            case _:
                return self._command(parts)

    def _compound(self, node: Parsed) -> Node:
        parts = node.children
        match node.type:
            case "subshell":
                return syntax.Subshell(self.block(parts))
            case "function_definition":
                name = next(self._source(part) for part in parts if part.is_named)
                return syntax.Function(name, self.block(parts), slice(node.start_byte, node.end_byte))
            case "if_statement":
                return self._if(node)
            case "while_statement":
                condition = self.block(parts)
                is_until = parts[0].type == "until"
                return syntax.While(syntax.Not(condition) if is_until else condition, self._loop_body(node))
            case "for_statement" | "c_style_for_statement":
                header = [part for part in parts[:-1] if part.type not in (";", "comment")]
                return syntax.For(Command(tuple(map(self._word, header))), self._loop_body(node))
            case "case_statement":
                branches = (self.block(part.children) for part in parts if part.type == "case_item")
                return syntax.Case(Command(tuple(map(self._word, parts[:2]))), tuple(branches))
            case _:
                return self.block(parts)

    def _if(self, node: Parsed) -> syntax.If:
        conditions = []
        branches = []
        for clause in (node, *(part for part in node.children if part.type == "elif_clause")):
            parts = clause.children
            then = next((at for at, part in enumerate(parts) if part.type == "then"), len(parts))
            conditions.append(self.block(parts[:then]))
            branches.append(self.block(parts[then:]))
        otherwise = [inner for part in node.children if part.type == "else_clause" for inner in part.children]
        return syntax.If(tuple(conditions), tuple(branches), self.block(otherwise))

    def _loop_body(self, node: Parsed) -> Block:
        return self.block(node.children[-1].children)

    # Simple commands

    def _command(self, parts: Sequence[Parsed]) -> Command:
        words: list[Word] = []
        assignments = []
        redirections = []
        pending = list(reversed(parts))
        while pending:
            part = pending.pop()
            if part.type == "variable_assignment":
                assignments.append(self._word(part))
            elif part.type in _REDIRECTIONS:
                redirection, later_parts = self._redirection(part)
                redirections.append(redirection)
                pending += reversed(later_parts)
            elif part.type in _EXPRESSIONS or part.type in _CHAINS or part.type == "command":  # inside `[ ... ]`
                pending += reversed(part.children)
            else:
                words.append(self._word(part))
        return Command(tuple(words), tuple(assignments), tuple(redirections))

    def _redirection(self, node: Parsed) -> tuple[Redirection, list[Parsed]]:
        """Return a redirection, and the command's later arguments and redirections, which the grammar puts into it."""
        operator, *parts = (part for part in node.children if part.type != "file_descriptor")
        if node.type != "heredoc_redirect":
            return Redirection(operator.type, self._word(parts[0]) if parts else Word("")), parts[1:]
        bodies = [part for part in parts if part.type == "heredoc_body"]
        text = Word("".join(map(self._source, bodies)), tuple(self._substitutions(bodies)))
        later = [*node.children_by_field_name("argument"), *node.children_by_field_name("redirect")]
        return Redirection(operator.type, text), later

    # Words

    def _word(self, node: Parsed) -> Word:
        source = self._source(node)
        if not _SYNTAX_IN_WORD.search(source):
            return Word(source)
        has_commands = "(" in source or "`" in source
        return Word(self._value(node), tuple(self._substitutions([node])) if has_commands else ())

    def _value(self, node: Parsed) -> str:
        match node.type:
            case "word":
                return _ESCAPE.sub(r"\1", self._source(node))
            case "raw_string" | "ansi_c_string":
                return self._source(node).removeprefix("$")[1:-1]
            case "string":
                return self._quoted_value(node)
            case "concatenation" | "command_name" | "variable_assignment":
                return self._joined_value(node)
            case _:
                return self._source(node)

    def _joined_value(self, node: Parsed) -> str:
        """Return the value of a word with several parts. Inner assignments stay as written, because they can nest."""
        return "".join(
            self._source(part) if part.type == "variable_assignment" else self._value(part) for part in node.children
        )

    def _quoted_value(self, node: Parsed) -> str:
        pieces = []
        position = node.start_byte + 1
        for part in node.named_children:
            if part.type != "string_content":
                pieces += [_ESCAPE_IN_QUOTES.sub(r"\1", self._text[position : part.start_byte]), self._source(part)]
                position = part.end_byte
        return "".join([*pieces, _ESCAPE_IN_QUOTES.sub(r"\1", self._text[position : node.end_byte - 1])])

    def _substitutions(self, nodes: Sequence[Parsed]) -> Iterator[Substitution]:
        pending = list(reversed(nodes))
        while pending:
            node = pending.pop()
            if node.type in _SUBSTITUTIONS:
                yield Substitution(self._source(node).lstrip(), node.children[0].type, self.block(node.children))
            else:
                pending += reversed(node.children)


def _rest_of_line(redirection: Parsed) -> list[Parsed]:
    """Return the commands and operators after `<<END`, which the grammar makes part of the here-document."""
    if redirection.type != "heredoc_redirect":
        return []
    return [part for part in redirection.children if part.type in _OPERATORS or part.type in _STATEMENTS]


def _joined(statement: Node, later: Command) -> Node:
    """Return a statement with the redirections and arguments that follow it."""
    if isinstance(statement, syntax.Redirected):
        return syntax.Redirected(statement.body, _extended(statement.command, later))
    return _extended(statement, later) if isinstance(statement, Command) else syntax.Redirected(statement, later)


def _extended(command: Command, later: Command) -> Command:
    return replace(command, words=command.words + later.words, redirections=command.redirections + later.redirections)


def _and_or(items: Iterable[Node | str]) -> Node:
    pipelines: list[list[Node | str]] = [[]]
    operators = []
    for item in items:
        if isinstance(item, str) and item in ("&&", "||"):
            operators.append(item)
            pipelines.append([])
        else:
            pipelines[-1].append(item)
    parts = tuple(map(_pipeline, pipelines))
    return syntax.AndOr(parts, tuple(operators)) if operators else parts[0]


def _pipeline(items: Sequence[Node | str]) -> Node:
    parts = tuple(item for item in items if not isinstance(item, str))
    node = parts[0] if len(parts) == 1 else syntax.Pipeline(parts)
    return syntax.Not(node) if "!" in items else node
