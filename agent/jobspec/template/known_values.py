"""Which operands of a template are certain to be a value of the context, found without rendering it.

`flow.py` finds everything that an action might print, which suits a check for injection. A check that can reject a job
needs the opposite: here an operand has a path only if it is exactly that value.
"""

from __future__ import annotations

from collections import ChainMap
from collections.abc import Iterator
from typing import NamedTuple

from agent.jobspec.template import nodes

Path = tuple[str, ...]
"""A place in the context: `.a.b` and `index .a "b"` are ("a", "b")."""


class Call(NamedTuple):
    """A function and its arguments, including one that is piped into it from the start of a pipeline."""

    function: str
    arguments: tuple[nodes.Operand, ...]


class Use(NamedTuple):
    """The pipeline of an action or a branch, with the cursor and the variables that it sees.

    Attributes:
        prints: its result is written to the output.
        is_conditional: it is inside an `if`, `with` or `range`.
    """

    source: nodes.Source
    pipeline: nodes.Pipeline
    dot: Path | None
    variables: ChainMap[str, Path | None]
    prints: bool = False
    is_conditional: bool = False

    def path(self, operand: nodes.Operand) -> Path | None:
        """Return the place of an operand's value in the context, or None if it is computed or unknown."""
        match operand:
            case nodes.Dot():
                return self.dot
            case nodes.Field():
                return _below(self.dot, operand.path)
            case nodes.Variable():
                return _below(self.variables.get(operand.name), operand.path)
            case nodes.Chain():
                return _below(self.path(operand.operand), operand.path)
            case nodes.Pipeline(commands=[nodes.Command(arguments=[only])]):
                return self.path(only)
            case nodes.Pipeline(commands=[nodes.Command(arguments=[nodes.Identifier(name="index"), holder, *keys])]):
                names = tuple(key.value for key in keys if isinstance(key, nodes.String))
                return _below(self.path(holder), names) if len(names) == len(keys) else None
            case _:
                return None

    def calls(self) -> Iterator[Call]:
        """Yield the function calls of the pipeline, including those in parentheses."""
        pending = [self.pipeline]
        for pipeline in pending:  # grows in the loop
            start = nodes.Pipeline(pipeline.position, (), assigns=False, commands=pipeline.commands[:1])
            for number, command in enumerate(pipeline.commands):
                first, *arguments = command.arguments
                pending += (operand for operand in command.arguments if isinstance(operand, nodes.Pipeline))
                if isinstance(first, nodes.Identifier):
                    yield Call(first.name, (*arguments, start) if number == 1 else tuple(arguments))


def uses(trees: nodes.Trees, name: str) -> Iterator[Use]:
    """Yield the pipelines of the template `name` and of those that it calls, in order. Each is followed once.

    Variables change as the walk goes on, so resolve an operand before taking the next pipeline.
    """
    called = {name}
    start = Use(trees[name].source, nodes.Pipeline(0, (), assigns=False, commands=()), (), ChainMap({"$": ()}))
    pending = [(node, start) for node in reversed(trees[name].nodes)]
    while pending:
        node, outer = pending.pop()
        if isinstance(node, nodes.Action):
            use = outer._replace(pipeline=node.pipeline)
            yield use._replace(prints=not node.pipeline.declares)
            _bind(use, use.path(node.pipeline))
        elif isinstance(node, nodes.Branch):
            use = outer._replace(pipeline=node.pipeline, variables=outer.variables.new_child())
            yield use
            value = None if node.keyword == "range" else use.path(node.pipeline)
            _bind(use, value)
            otherwise = use._replace(is_conditional=True)
            body = otherwise if node.keyword == "if" else otherwise._replace(dot=value)
            pending += ((child, otherwise) for child in reversed(node.otherwise or ()))
            pending += ((child, body) for child in reversed(node.body))
        elif isinstance(node, nodes.Invoke) and node.name in trees and node.name not in called:
            called.add(node.name)
            dot = outer.path(node.pipeline) if node.pipeline else None
            inner = outer._replace(source=trees[node.name].source, dot=dot, variables=ChainMap({"$": dot}))
            pending += ((child, inner) for child in reversed(trees[node.name].nodes))


def _bind(use: Use, value: Path | None) -> None:
    """Record the variables that a pipeline sets. A reassigned variable is unknown, because a branch may not run."""
    for name in use.pipeline.declares:
        if use.pipeline.assigns:
            for scope in use.variables.maps:
                scope[name] = None
        else:
            use.variables[name] = value


def _below(path: Path | None, keys: Path) -> Path | None:
    return None if path is None else (*path, *keys)
