"""The executor of templates: trees and a context to text.

Generators walk the structures on an explicit stack. So neither nesting nor a template that calls itself can overflow
Python's stack. Only parentheses recurse, and the parser limits those. Three limits protect the agent (P12): the depth
of template calls, the number of steps, and the length of the text.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable, Mapping, Sequence
from typing import NamedTuple

from agent.jobspec.template import nodes
from agent.jobspec.template.budget import Budget
from agent.jobspec.template.dialects import GO, Dialect
from agent.jobspec.template.errors import TemplateError, ValueRefused
from agent.jobspec.template.functions import AND, FUNCTIONS, OR, Function, Type
from agent.jobspec.template.gofmt import TEXT_MAX, sprint, too_long
from agent.jobspec.template.gotime import GoTime
from agent.jobspec.template.literals import go_quote, printable
from agent.jobspec.template.methods import METHODS
from agent.jobspec.template.quoting import to_json
from agent.jobspec.template.values import (
    Omitted,
    Params,
    StringList,
    Value,
    from_context,
    is_nil,
    is_omitted,
    sorted_keys,
    type_name,
)

DEPTH_MAX = 1_000
"""The maximum depth of template calls. Go allows 100,000."""

_KEYS_A_STEP = 8  # keys of a map that can be sorted in the time of a step

_Place = nodes.Node | nodes.Operand | nodes.Command
_Walk = Generator["_Walk"]


class _Missing:
    """The placeholder for the final argument of a pipeline's first command, which has none."""


_MISSING = _Missing()


class _BreakLoop(Exception):
    pass


class _ContinueLoop(Exception):
    pass


def execute(
    trees: nodes.Trees,
    name: str,
    context: Mapping[str, object],
    budget: Budget,
    *,
    as_json: bool = False,
    dialect: Dialect = GO,
) -> str:
    """Return the text of the template `name`, not trimmed. Raises TemplateError if it cannot be rendered.

    as_json: print lists and maps as JSON, which can be read again, and not as Go does.
    """
    run = _Run(trees, budget, dialect, as_json=as_json)
    _drive(_Frame(run, trees[name], context, depth=0).whole(context))
    return printable("".join(run.output))


class Piece(NamedTuple):
    """A part of a rendered text. action: the one that printed it, if any. arguments: those of its last function."""

    text: str
    source: nodes.Source
    action: nodes.Action | None = None
    arguments: Sequence[Value] = ()


def pieces(
    trees: nodes.Trees, name: str, context: Mapping[str, object], budget: Budget, dialect: Dialect
) -> list[Piece]:
    """Return the same text as `execute`, divided by what printed it. Raises TemplateError."""
    run = _Run(trees, budget, dialect)
    run.printed = {}
    _drive(_Frame(run, trees[name], context, depth=0).whole(context))
    return [run.printed.get(index) or Piece(text, trees[name].source) for index, text in enumerate(run.output)]


def evaluate_action(
    trees: nodes.Trees, name: str, action: nodes.Action, context: Mapping[str, object], budget: Budget, dialect: Dialect
) -> Value:
    """Return the value that an action of the template `name` would print. Raises TemplateError."""
    return _Frame(_Run(trees, budget, dialect), trees[name], context, depth=0).value_of(action, context)


def _drive(walk: _Walk) -> None:
    """Run a walk and those it yields, innermost first. A break or continue moves outwards to the next range."""
    stack = [walk]
    signal: Exception | None = None
    while stack:
        try:
            inner = stack[-1].throw(signal) if signal is not None else next(stack[-1])
        except StopIteration:
            stack.pop()
            signal = None
        except (_BreakLoop, _ContinueLoop) as passed:
            stack.pop()
            signal = passed
        else:
            stack.append(inner)
            signal = None


def _size(text: str) -> int:
    """Return the maximum memory of a text: Python stores a character in one to four bytes."""
    return len(text) if text.isascii() else 4 * len(text)


class _Run:
    """One rendering: its templates, its output and its budget."""

    def __init__(self, trees: nodes.Trees, budget: Budget, dialect: Dialect, *, as_json: bool = False) -> None:
        self.dialect = dialect
        self.trees = trees
        self.as_json = as_json
        self.spend = budget.spend
        self.output: list[str] = []
        self.printed: dict[int, Piece] | None = None  # by position in `output`, if the caller wants them
        self.last_arguments: Sequence[Value] = ()
        self._written = 0

    def write(self, text: str) -> None:
        self._written += len(text) if text.isascii() else len(text.encode("utf-8", "surrogateescape"))
        if self._written > TEXT_MAX:
            raise too_long()
        self.spend(len(text), steps=0)
        self.output.append(text)

    def read(self, raw: object) -> Value:
        """Return a value of the context. Each read scans a text with characters outside ASCII, and costs steps."""
        value = from_context(raw)
        if isinstance(value, str) and not value.isascii():
            self.spend(len(value), steps=0)
        return value


class _Frame:
    """One call of one template: its variables, and the current node for error messages."""

    def __init__(self, run: _Run, tree: nodes.Tree, dot: Value, depth: int) -> None:
        self._run = run
        self._tree = tree
        self._depth = depth
        self._variables: list[tuple[str, Value]] = [("$", dot)]
        self._node: _Place = nodes.Text(0, "")

    def _error(self, message: str, key: str | None = None, known: Iterable[str] = ()) -> TemplateError:
        source = self._tree.source
        line, column = source.place(self._node.position)
        context = "" if isinstance(self._node, nodes.Text | nodes.Branch) else f" at <{self._node}>"
        where = f"template: {source.name}:{line}:{column}: executing {go_quote(self._tree.name)}{context}"
        text = f"{where}: {message}"
        return TemplateError(text, name=source.name, line=line, column=column, message=message, key=key, known=known)

    # Structures

    def whole(self, dot: Value) -> _Walk:
        """Walk the tree with which a rendering begins. Collecting its templates costs steps as well."""
        try:
            self._run.spend(len(self._run.trees), steps=0)
        except ValueRefused as refused:
            raise self._error(refused.message) from refused
        yield self.walk(self._tree.nodes, dot)

    def walk(self, body: Sequence[nodes.Node], dot: Value) -> _Walk:
        for node in body:
            self._node = node
            try:
                self._run.spend()
                if isinstance(node, nodes.Text):
                    self._run.write(node.text)
                    continue
                if isinstance(node, nodes.Action):
                    self._act(node, dot)
                    continue
            except ValueRefused as refused:
                raise self._error(refused.message, refused.key) from refused
            match node:
                case nodes.Break():
                    raise _BreakLoop
                case nodes.Continue():
                    raise _ContinueLoop
                case nodes.Invoke():
                    yield self._invoke(node, dot)
                case nodes.Branch() if node.keyword == "range":
                    yield self._range(node, dot)
                case _:
                    yield self._branch(node, dot)

    def value_of(self, node: nodes.Action, dot: Value) -> Value:
        """Return the value of one action."""
        return self._pipeline(node.pipeline, dot)

    def _act(self, node: nodes.Action, dot: Value) -> None:
        value = self._pipeline(node.pipeline, dot)
        if not node.pipeline.declares:
            self._node = node
            if self._run.as_json and isinstance(value, list | tuple | Mapping):
                value = to_json(self._run.spend, value)
            value = self._run.dialect.printed(value)
            self._run.write(value if isinstance(value, str) else sprint([value], self._run.spend))
            if self._run.printed is not None:
                piece = Piece(self._run.output[-1], self._tree.source, node, self._run.last_arguments)
                self._run.printed[len(self._run.output) - 1] = piece

    def _branch(self, node: nodes.Branch, dot: Value) -> _Walk:
        mark = len(self._variables)
        value = self._pipeline(node.pipeline, dot)
        if self._is_true(value):
            yield self.walk(node.body, value if node.keyword == "with" else dot)
        elif node.otherwise is not None:
            yield self.walk(node.otherwise, dot)
        del self._variables[mark:]

    def _is_true(self, value: Value) -> bool:
        try:
            return self._run.dialect.truth(value)
        except ValueRefused as refused:
            raise self._error(refused.message) from refused

    def _range(self, node: nodes.Branch, dot: Value) -> _Walk:
        before = len(self._variables)
        value = self._pipeline(node.pipeline, dot)
        mark = len(self._variables)
        empty = True
        for index, element in self._elements(node, value):
            empty = False
            self._set_loop_variables(node.pipeline, index, element)
            try:
                yield self.walk(node.body, element)
            except _ContinueLoop:
                continue
            except _BreakLoop:
                break
            finally:
                del self._variables[mark:]
        if empty and node.otherwise is not None:
            yield self.walk(node.otherwise, dot)
        del self._variables[before:]

    def _elements(self, node: nodes.Branch, value: Value) -> Generator[tuple[Value, Value]]:
        """Yield index and element for each turn of a loop."""
        try:
            if isinstance(value, int) and not isinstance(value, bool):
                if len(node.pipeline.declares) > 1:
                    raise self._error(f"can't use {value} to iterate over more than one variable")
                pairs: Iterable[tuple[Value, Value]] = ((None, number) for number in range(value))
            elif isinstance(value, Mapping):
                self._run.spend(steps=len(value) // _KEYS_A_STEP)
                pairs = ((key, self._run.read(value[key])) for key in sorted_keys(value))
            elif isinstance(value, StringList):
                pairs = enumerate(value)
            elif isinstance(value, list | tuple):
                pairs = enumerate(map(self._run.read, value))
            elif is_nil(value):
                pairs = ()
            else:
                raise self._error(f"range can't iterate over {sprint([value], self._run.spend)}")
            for pair in pairs:
                self._run.spend()
                yield pair
        except ValueRefused as refused:
            raise self._error(refused.message, refused.key) from refused

    def _set_loop_variables(self, pipeline: nodes.Pipeline, index: Value, element: Value) -> None:
        values = (element,) if len(pipeline.declares) == 1 else (index, element)
        for offset, (name, value) in enumerate(zip(pipeline.declares, values, strict=False)):
            if pipeline.assigns:
                self._assign(name, value)
            else:
                self._variables[len(self._variables) - len(pipeline.declares) + offset] = (name, value)

    def _invoke(self, node: nodes.Invoke, dot: Value) -> _Walk:
        tree = self._run.trees.get(node.name)
        if tree is None:
            raise self._error(f"template {go_quote(node.name)} not defined", key=node.name)
        if self._depth == DEPTH_MAX:
            raise self._error(f"exceeded maximum template depth ({DEPTH_MAX})")
        argument = None if node.pipeline is None else self._pipeline(node.pipeline, dot)
        yield _Frame(self._run, tree, argument, self._depth + 1).walk(tree.nodes, argument)

    # Variables

    def _assign(self, name: str, value: Value) -> None:
        for at in range(len(self._variables) - 1, -1, -1):
            if self._variables[at][0] == name:
                self._variables[at] = (name, value)
                return
        raise self._error(f"undefined variable: {name}", key=name)

    def _lookup(self, name: str) -> Value:
        for distance, (known, value) in enumerate(reversed(self._variables)):
            if known == name:
                self._run.spend(distance)
                return value
        raise self._error(f"undefined variable: {name}", key=name)

    # Pipelines

    def _pipeline(self, pipeline: nodes.Pipeline, dot: Value) -> Value:
        self._node = pipeline
        final: Value | _Missing = _MISSING
        try:
            for command in pipeline.commands:
                final = self._command(command, dot, final)
        except ValueRefused as refused:
            raise self._error(refused.message, refused.key) from refused
        assert not isinstance(final, _Missing), "the parser refuses a pipeline without commands"
        for name in pipeline.declares:
            if pipeline.assigns:
                self._assign(name, final)
            else:
                self._variables.append((name, final))
        return final

    def _command(self, command: nodes.Command, dot: Value, final: Value | _Missing) -> Value:
        first, *arguments = command.arguments
        self._node = first
        match first:
            case nodes.Identifier():
                return self._function(first, command, arguments, dot, final)
            case nodes.Field() | nodes.Chain():
                return self._field_operand(first, arguments, dot, final)
            case nodes.Variable() if first.path:
                return self._field_operand(first, arguments, dot, final)
        if arguments or final is not _MISSING:
            raise self._error(f"can't give argument to non-function {first}")
        if isinstance(first, nodes.Nil):
            raise self._error("nil is not a command")
        return self._operand(first, dot)

    def _operand(self, operand: nodes.Operand, dot: Value) -> Value:
        """Return the value of an operand that is not an argument with a fixed type."""
        assert not isinstance(operand, nodes.Nil), "a literal nil is refused, or an argument, before it gets here"
        self._node = operand
        match operand:
            case nodes.Dot():
                return dot
            case nodes.Bool() | nodes.String():
                return operand.value
            case nodes.NumberLiteral():
                return self._number(operand)
            case nodes.Pipeline():
                return self._pipeline(operand, dot)
            case nodes.Identifier():
                return self._function(operand, operand, [], dot, _MISSING)
            case nodes.Variable() if not operand.path:
                return self._lookup(operand.name)
            case _:
                return self._field_operand(operand, (), dot, _MISSING)

    def _number(self, literal: nodes.NumberLiteral) -> Value:
        number = literal.value
        if number.is_float:
            return number.floating
        if number.integer is None:
            raise self._error(f"{number.text} overflows int")
        return number.integer

    # Fields

    def _field_operand(
        self,
        operand: nodes.Field | nodes.Chain | nodes.Variable,
        arguments: Sequence[nodes.Operand],
        dot: Value,
        final: Value | _Missing,
    ) -> Value:
        """Return the value of a chain of fields. The last one may be a method, which gets the arguments."""
        self._node = operand
        match operand:
            case nodes.Field():
                value = dot
            case nodes.Variable():
                value = self._lookup(operand.name)
            case _:
                value = self._operand(operand.operand, dot)
        *path, last = operand.path
        for at, name in enumerate(path):
            value = self._field(value, name, nested=at > 0)
        if isinstance(value, GoTime) and last in METHODS:
            return self._apply(METHODS[last], last, operand, arguments, dot, final, receiver=(value,))
        return self._field(value, last, nested=bool(path), has_arguments=bool(arguments) or final is not _MISSING)

    def _field(self, receiver: Value, name: str, *, nested: bool, has_arguments: bool = False) -> Value:
        if isinstance(receiver, GoTime) and name in METHODS:
            return self._apply(METHODS[name], name, self._node, (), None, _MISSING, receiver=(receiver,))
        if isinstance(receiver, Omitted):
            raise receiver.refusal()
        if receiver is None:
            missing = f"nil data; no entry for key {go_quote(name)}"
            raise self._error(f"nil pointer evaluating interface {{}}.{name}" if nested else missing, key=name)
        if not isinstance(receiver, Mapping):
            found = "interface {}" if nested else type_name(receiver)
            raise self._error(f"can't evaluate field {name} in type {found}", key=name)
        if has_arguments:
            raise self._error(f"{name} is not a method but has arguments", key=name)
        if is_omitted(receiver, name):
            if self._run.dialect.reads_omitted:
                return Omitted(name)
            guarded = f"{{{{ with index .params {go_quote(name)} }}}}{{{{ . }}}}{{{{ end }}}}"
            cure = f"the param is optional, so read it with index, as in {guarded}, or give it a default"
            raise self._error(f"map has no entry for key {go_quote(name)}; {cure}", key=name)
        if name not in receiver:
            # Other mappings, such as secrets, must not be asked for their keys.
            known = receiver if type(receiver) in (dict, Params) else ()
            raise self._error(f"map has no entry for key {go_quote(name)}", key=name, known=known)
        return self._run.read(receiver[name])

    # Functions

    def _function(
        self,
        identifier: nodes.Identifier,
        place: nodes.Command | nodes.Identifier,
        arguments: Sequence[nodes.Operand],
        dot: Value,
        final: Value | _Missing,
    ) -> Value:
        self._node = identifier
        name = identifier.name
        if name in (AND, OR):
            return self._short_circuit(name, arguments, dot, final)
        return self._apply(self._run.dialect.functions[name], name, place, arguments, dot, final)

    def _count(self, function: Function, name: str, arguments: Sequence[nodes.Operand], final: Value | _Missing) -> int:
        """Return the number of arguments, if the function accepts as many."""
        given = len(arguments) + (final is not _MISSING)
        wanted = len(function.parameters)
        if function.rest is not None and given < wanted:
            raise self._error(f"wrong number of args for {name}: want at least {wanted} got {len(arguments)}", key=name)
        if function.rest is None and given != wanted:
            raise self._error(f"wrong number of args for {name}: want {wanted} got {given}", key=name)
        return given

    def _apply(
        self,
        function: Function,
        name: str,
        place: _Place,
        arguments: Sequence[nodes.Operand],
        dot: Value,
        final: Value | _Missing,
        receiver: tuple[Value, ...] = (),
    ) -> Value:
        given = self._count(function, name, arguments, final)
        types = [*function.parameters, *[function.rest or Type.ANY] * (given - len(function.parameters))]
        values = [self._argument(argument, type_, dot) for argument, type_ in zip(arguments, types, strict=False)]
        if not isinstance(final, _Missing):
            values.append(self._checked(final, types[given - 1]))
        return self._call(function, name, [*receiver, *values], place)

    def _call(self, function: Function, name: str, values: Sequence[Value], place: _Place) -> Value:
        try:
            self._run.spend(sum(len(value) for value in values if isinstance(value, str | list | tuple)))
            result = function.call(self._run.spend, *values) if function.pays else function.call(*values)
        except ValueRefused as refused:
            self._node = place
            raise self._error(f"error calling {name}: {refused.message}", refused.key or name) from refused
        self._run.last_arguments = values
        self._run.spend(_size(result) if isinstance(result, str) else 0)
        return result

    def _short_circuit(
        self, name: str, arguments: Sequence[nodes.Operand], dot: Value, final: Value | _Missing
    ) -> Value:
        self._count(FUNCTIONS[name], name, arguments, final)
        values: list[Value] = []
        for argument in arguments:
            values.append(self._argument(argument, Type.REFLECT, dot))
            if self._is_true(values[-1]) == (name == OR):
                break
        else:
            if not isinstance(final, _Missing):
                values.append(final)
        return FUNCTIONS[name].call(*values)

    def _argument(self, operand: nodes.Operand, wanted: Type, dot: Value) -> Value:
        self._node = operand
        self._run.spend()
        match operand:
            case nodes.Nil() if not wanted.nillable:
                raise self._error(f"cannot assign nil to {wanted}")
            case nodes.Nil():
                return StringList() if wanted is Type.STRINGS else None
            case nodes.Bool() | nodes.NumberLiteral() | nodes.String():
                return self._literal(operand, wanted)
        value = self._operand(operand, dot)
        typed = wanted not in (Type.ANY, Type.REFLECT)
        if value is None and typed and isinstance(operand, nodes.Field | nodes.Chain):
            raise self._error(f"wrong type for value; expected {wanted}; got interface {{}}")
        return self._checked(value, wanted)

    def _literal(self, operand: nodes.Bool | nodes.NumberLiteral | nodes.String, wanted: Type) -> Value:
        """Return a literal as a parameter of a type. An untyped number fits an int if its value does."""
        match wanted:
            case Type.STRING if not isinstance(operand, nodes.String):
                raise self._error(f"expected string; found {operand}")
            case Type.INT:
                if not isinstance(operand, nodes.NumberLiteral) or operand.value.integer is None:
                    raise self._error(f"expected integer; found {operand}")
                return operand.value.integer
            case Type.TIME | Type.STRINGS:
                raise self._error(f"can't handle {operand} for arg of type {wanted}")
        return self._number(operand) if isinstance(operand, nodes.NumberLiteral) else operand.value

    def _checked(self, value: Value, wanted: Type) -> Value:
        """Return the value, if it has the type."""
        if wanted in (Type.ANY, Type.REFLECT):
            return value
        if is_nil(value) and wanted is Type.STRINGS:
            return StringList()
        if isinstance(value, Omitted):
            raise value.refusal()
        if value is None:
            raise self._error(f"invalid value; expected {wanted}")
        if wanted is Type.STRINGS and isinstance(value, list | tuple):
            return value
        if type_name(value) != wanted.value:
            raise self._error(f"wrong type for value; expected {wanted}; got {type_name(value)}")
        return value
