"""Which values of the context the actions of a template can print, found without rendering it."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

from agent.jobspec.template import nodes

_PATHS_MAX: Final = 16  # of one value (P12)
_KEYS_MAX: Final = 8  # of one path

Paths = frozenset[tuple[str, ...]]
"""Places in the context: `.a.b` is ("a", "b"). An element of a list has the path of the list."""


class Printed(NamedTuple):
    """An action, and the values whose text it can print."""

    source: nodes.Source
    action: nodes.Action
    paths: Paths


def printed(trees: nodes.Trees, name: str, opaque: Collection[str]) -> Iterator[Printed]:
    """Yield the printing actions of the template `name`, and of those that it calls. Each is followed once.

    opaque: the functions whose result does not count as the text of their arguments.
    """
    root: Paths = frozenset({()})
    called = {name}
    scope = _Scope(trees[name].source, root, {"$": root}, opaque)
    pending = [(node, scope) for node in reversed(trees[name].nodes)]
    while pending:
        node, scope = pending.pop()
        if isinstance(node, nodes.Action):
            paths = scope.pipeline(node.pipeline)
            if not node.pipeline.declares:
                yield Printed(scope.source, node, paths)
        elif isinstance(node, nodes.Branch):
            paths = scope.pipeline(node.pipeline)
            inner = scope if node.keyword == "if" else scope._replace(dot=paths)
            pending += ((child, scope) for child in reversed(node.otherwise or ()))
            pending += ((child, inner) for child in reversed(node.body))
        elif isinstance(node, nodes.Invoke) and node.name in trees and node.name not in called:
            called.add(node.name)
            tree = trees[node.name]
            dot = scope.pipeline(node.pipeline) if node.pipeline else frozenset()
            inner = _Scope(tree.source, dot, {"$": dot}, opaque)
            pending += ((child, inner) for child in reversed(tree.nodes))


class _Scope(NamedTuple):
    """The cursor and the variables at a node. A variable has the value of its last assignment in the text."""

    source: nodes.Source
    dot: Paths
    variables: dict[str, Paths]
    opaque: Collection[str]

    def pipeline(self, pipeline: nodes.Pipeline) -> Paths:
        paths: Paths = frozenset()
        for command in pipeline.commands:
            paths = self._command(command, paths)
        self.variables.update(dict.fromkeys(pipeline.declares[:-1], frozenset()))  # the index of a range
        self.variables.update(dict.fromkeys(pipeline.declares[-1:], paths))
        return paths

    def _command(self, command: nodes.Command, piped: Paths) -> Paths:
        first, *arguments = command.arguments
        if not isinstance(first, nodes.Identifier):
            return self._operand(first)
        if first.name in self.opaque:
            return frozenset()
        if first.name == "index" and arguments:
            keys = tuple(key.value for key in arguments[1:] if isinstance(key, nodes.String))
            return _below(self._operand(arguments[0]), keys)
        return frozenset(sorted(piped.union(*map(self._operand, arguments)))[:_PATHS_MAX])

    def _operand(self, operand: nodes.Operand) -> Paths:
        if isinstance(operand, nodes.Field):
            return _below(self.dot, operand.path)
        if isinstance(operand, nodes.Variable):
            return _below(self.variables.get(operand.name, frozenset()), operand.path)
        if isinstance(operand, nodes.Chain):
            return _below(self._operand(operand.operand), operand.path)
        if isinstance(operand, nodes.Pipeline):
            return self.pipeline(operand)
        return self.dot if isinstance(operand, nodes.Dot) else frozenset()


def _below(paths: Paths, keys: tuple[str, ...]) -> Paths:
    return frozenset((*path, *keys)[:_KEYS_MAX] for path in paths)
