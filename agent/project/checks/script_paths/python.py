"""Finds the paths in Python code, following its variables, arguments and defaults."""

from __future__ import annotations

import ast
import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice, product
from typing import Final

from agent.project.checks.script_paths.shell import add_shell_paths
from agent.project.checks.script_paths.uses import UNKNOWN, Need, PathUses, Use, is_relative, looks_like_path

_Values = tuple[str, ...]
"""The texts that an expression can have."""
_NOT_KNOWN: Final[_Values] = (UNKNOWN,)
_VALUES_MAX: Final = 16
_DEPTH_MAX: Final = 30
_LENGTH_MAX: Final = 1024
_GLOBAL: Final = ""  # the scope of module variables, attributes, dictionary keys, options and environment variables

_KEEPS_PATH: Final = frozenset(
    {"str", "fspath", "abspath", "realpath", "normpath", "expanduser", "resolve", "absolute"}
)
_BUILDS_PATH: Final = frozenset({"Path", "PurePath", "join", "joinpath", "dirname", "with_name", *_KEEPS_PATH})
_LISTS: Final = frozenset({"listdir", "scandir", "walk", "iterdir"})
_TAKES_PATHS: Final = frozenset({"open", "exists", "isdir", "isfile"})
_TESTS: Final = frozenset({"exists", "isfile", "is_file"})
_OPENS: Final = re.compile(r"open|(?:read|load)\w*")
_WRITES_LAST: Final = re.compile(r"copy\w*|move|rename|replace|symlink|urlretrieve|download\w*")
_WRITES: Final = re.compile(r"touch|symlink_to|basicConfig|(?:write|save|dump|to_|export)\w*|\w+(?:Handler|Writer)")
_IGNORES_PATHS: Final = re.compile(
    r"print|debug|info|warning|error|exception|echo|exit|\w+(?:Error|Exception)|add_argument|option|get|getenv|job|step"
    r"|getLogger|format|split|(?:starts|ends)with|remove|unlink|rmtree"
)


def add_python_paths(uses: PathUses, statements: Iterable[ast.stmt], environment: Mapping[str, str]) -> None:
    """Record the paths in the statements of all modules that a job runs."""
    code = _Code(statements, environment)
    folders = [path for scope, call in code.calls if _name_of(call.func) == "chdir" for path in code.paths(scope, call)]
    uses.leaves_project |= not all(map(is_relative, folders))  # the order of the calls is not known
    uses.add(folders, Use.ENTERS)
    if any(_name_of(call.func) in ("extractall", "unpack_archive") for _scope, call in code.calls):
        uses.unpack()
    for scope, call in sorted(code.calls, key=lambda found: _writes_after_loading(found[1])):
        if (name := _name_of(call.func)) not in code.functions and name not in _BUILDS_PATH:
            _add_call(uses, code, scope, call)


def _writes_after_loading(call: ast.Call) -> tuple[bool, int]:
    """Return a guess of when a call runs. A script tests for its state first, wherever it defines that function."""
    return _name_of(call.func) not in _TESTS, call.lineno


def _add_call(uses: PathUses, code: _Code, scope: str, call: ast.Call) -> None:
    name = _name_of(call.func)
    if name in ("remove", "unlink"):
        uses.replace(code.paths(scope, call), is_removal=True)
    if _IGNORES_PATHS.fullmatch(name) or name == "chdir":
        return
    owner = code.owner(scope, call)
    arguments = [code.values(scope, node) for node in (*call.args, *(keyword.value for keyword in call.keywords))]
    paths = [path for values in (owner, *arguments) for path in values]
    if _runs_a_shell(call):
        was_away = uses.leaves_project
        for command in arguments[0]:
            add_shell_paths(uses, command, {})
        uses.leaves_project = was_away
    elif name in ("glob", "iglob", "rglob"):
        root = [code.values(scope, keyword.value) for keyword in call.keywords if keyword.arg == "root_dir"]
        uses.add(_joined([*filter(None, [owner, *root]), *[("**",)] * (name == "rglob"), *arguments[:1]], "/"))
    elif name in ("mkdir", "makedirs"):
        uses.add(paths, Use.MAKES_FOLDER)
    elif name in _LISTS:
        uses.add(f"{path}/*" for path in paths)
    elif _WRITES_LAST.fullmatch(name):
        uses.add(path for values in (owner, *arguments[:-1]) for path in values if looks_like_path(path))
        uses.add((path for values in arguments[-1:] for path in values), Use.WRITES)
    elif _WRITES.fullmatch(name) or any(re.fullmatch(r"[wax][bt+]*", mode) for mode in paths):
        uses.add(paths, Use.WRITES)
        if any(re.fullmatch(r"a[bt+]*", mode) for mode in paths):
            uses.need_earlier(paths, Need.APPENDS)
        else:
            uses.replace(paths)
    else:
        uses.add(path for path in paths if name in _TAKES_PATHS or looks_like_path(path))
        if name in _TESTS or _OPENS.fullmatch(name):
            uses.need_earlier(paths, Need.TESTS if name in _TESTS else Need.OPENS)


def _runs_a_shell(call: ast.Call) -> bool:
    """Return whether a call's first argument is a shell command that starts in the script's working directory."""
    options = {keyword.arg: keyword.value for keyword in call.keywords}
    if not call.args or "cwd" in options:
        return False
    shell = options.get("shell")
    return _name_of(call.func) in ("system", "popen") or (isinstance(shell, ast.Constant) and shell.value is True)


class _Code:
    """The calls in some code, and what its names are bound to. The order of statements is ignored."""

    def __init__(self, statements: Iterable[ast.stmt], environment: Mapping[str, str]) -> None:
        nodes = [node for statement in statements for node in _scoped(statement)]
        self.calls = [(scope, node) for scope, node in nodes if isinstance(node, ast.Call)]
        self.functions = {
            _called_as(node, scope): node.args for scope, node in nodes if isinstance(node, ast.FunctionDef)
        }
        self._known: dict[tuple[str, str], _Values] = {(_GLOBAL, name): (text,) for name, text in environment.items()}
        self._bound: dict[tuple[str, str], list[tuple[str, ast.expr]]] = {}
        self._class_attributes = {one for _scope, node in nodes if isinstance(node, ast.ClassDef) for one in node.body}
        self._depth = 0
        for scope, node in nodes:
            for key, value in self._bindings(scope, node):
                self._bound.setdefault(key, []).append((scope, value))

    def _bindings(self, scope: str, node: ast.AST) -> Iterator[tuple[tuple[str, str], ast.expr]]:
        """Yield the scope and name of each variable that a node sets, with its value."""
        match node:
            case (
                ast.Assign(targets=[target, *_], value=value)
                | ast.AnnAssign(target=target, value=ast.expr() as value)
                | ast.For(target=target, iter=value)
                | ast.comprehension(target=target, iter=value)
            ):
                is_local = isinstance(target, ast.Name) and node not in self._class_attributes
                yield (scope if is_local else _GLOBAL, _name_of(target)), value
            case ast.Dict():
                entries = zip(node.keys, node.values, strict=True)
                yield from (((_GLOBAL, _text(key)), value) for key, value in entries if _text(key))
            case ast.FunctionDef(args=args):
                defaults = zip(reversed(args.args), reversed(args.defaults), strict=False)
                yield from (((_called_as(node, scope), parameter.arg), default) for parameter, default in defaults)
            case ast.Call(func=func) if (name := _name_of(func)) in self.functions:
                parameters = [one.arg for one in self.functions[name].args if one.arg not in ("self", "cls")]
                yield from (((name, one), value) for one, value in zip(parameters, node.args, strict=False))
                yield from (((name, keyword.arg or ""), keyword.value) for keyword in node.keywords)
            case ast.Call(func=ast.Attribute(attr="add_argument" | "option"), args=[*_, last]):
                option = _text(last).lstrip("-").replace("-", "_")
                yield from (((_GLOBAL, option), one.value) for one in node.keywords if one.arg == "default")

    def owner(self, scope: str, call: ast.Call) -> _Values:
        """Return the values of the object whose method is called, or () for a function."""
        if not isinstance(call.func, ast.Attribute) or _name_of(call.func.value) in ("os", "path", "glob", "pathlib"):
            return ()
        return self.values(scope, call.func.value)

    def paths(self, scope: str, call: ast.Call) -> _Values:
        """Return the values of a call's object and positional arguments."""
        return (*self.owner(scope, call), *(value for node in call.args for value in self.values(scope, node)))

    def values(self, scope: str, node: ast.expr) -> _Values:
        """Return the texts and paths that an expression can have. A `Path` starts with `./`, to look like one."""
        self._depth += 1
        values = _NOT_KNOWN if self._depth > _DEPTH_MAX else self._evaluate(scope, node)
        self._depth -= 1
        return tuple(value for value in dict.fromkeys(values) if len(value) <= _LENGTH_MAX)[:_VALUES_MAX]

    def _evaluate(self, scope: str, node: ast.expr) -> _Values:  # noqa: PLR0911  one for each kind of expression
        match node:
            case ast.Constant(value=str(text)):
                return (text,)
            case ast.Name(id="__file__"):
                return (f"./{UNKNOWN}",)
            case (
                ast.Attribute(value=path, attr="parent")
                | ast.Subscript(value=ast.Attribute(value=path, attr="parents"))
            ):
                return _parents(self.values(scope, path))
            case ast.Name(id=name):
                return self._variable(scope if (scope, name) in self._bound else _GLOBAL, name)
            case ast.Attribute(attr=name) | ast.Subscript(slice=ast.Constant(value=str(name))):
                return self._variable(_GLOBAL, name)
            case ast.FormattedValue(value=value):
                return self.values(scope, value)
            case ast.JoinedStr(values=parts):
                return _joined([self.values(scope, part) for part in parts], "")
            case ast.BinOp(op=ast.Add() | ast.Div()):
                sides = [self.values(scope, node.left), self.values(scope, node.right)]
                return _joined(sides, "/" if isinstance(node.op, ast.Div) else "")
            case ast.BoolOp(values=choices) | ast.List(elts=choices) | ast.Tuple(elts=choices):
                return tuple(value for choice in choices for value in self.values(scope, choice))
            case ast.IfExp():
                return (*self.values(scope, node.body), *self.values(scope, node.orelse))
            case ast.Call():
                return self._result(scope, node)
            case _:
                return _NOT_KNOWN

    def _result(self, scope: str, call: ast.Call) -> _Values:
        name = _name_of(call.func)
        if name in ("cwd", "getcwd"):
            return (".",)
        if name in ("get", "getenv") and call.args:
            value = self._variable(_GLOBAL, _text(call.args[0]))
            return self.values(scope, call.args[1]) if value == _NOT_KNOWN and call.args[1:] else value
        if name not in _BUILDS_PATH:
            return _NOT_KNOWN
        parts = [*filter(None, [self.owner(scope, call)]), *(self.values(scope, part) for part in call.args)]
        if name in ("dirname", "with_name") and parts:
            parts[0] = _parents(parts[0])
        paths = _joined(parts, "/")
        return paths if name == "str" else tuple(f"./{path}" if is_relative(path) else path for path in paths)

    def _variable(self, scope: str, name: str) -> _Values:
        if (scope, name) not in self._known:
            self._known[scope, name] = _NOT_KNOWN  # if it refers to itself
            bound = self._bound.get((scope, name), ())
            values = (value for where, node in bound for value in self.values(where, node))
            self._known[scope, name] = tuple(islice(values, _VALUES_MAX)) or _NOT_KNOWN
        return self._known[scope, name]


def _scoped(statement: ast.stmt) -> Iterator[tuple[str, ast.AST]]:
    """Yield each node of a statement after the name of the function or class that contains it."""
    pending: list[tuple[str, ast.AST]] = [(_GLOBAL, statement)]
    for scope, node in pending:  # grows in the loop
        yield scope, node
        inner = _called_as(node, scope) if isinstance(node, ast.FunctionDef | ast.ClassDef) else scope
        pending += ((inner, child) for child in ast.iter_child_nodes(node))


def _called_as(definition: ast.FunctionDef | ast.ClassDef, scope: str) -> str:
    """Return the name that calls a definition. A constructor has the name of its class."""
    return scope if definition.name == "__init__" else definition.name


def _joined(parts: Sequence[_Values], separator: str) -> _Values:
    return tuple(separator.join(choice) for choice in islice(product(*parts), _VALUES_MAX))


def _parents(paths: _Values) -> _Values:
    return tuple((posixpath.dirname(path) or ".") if is_relative(path) else UNKNOWN for path in paths)


def _name_of(node: ast.AST) -> str:
    return node.attr if isinstance(node, ast.Attribute) else node.id if isinstance(node, ast.Name) else ""


def _text(node: ast.AST | None) -> str:
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else ""
