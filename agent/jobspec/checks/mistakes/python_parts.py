"""Reads Python files: what each top-level function calls and imports, and how it uses environment variables."""

from __future__ import annotations

import ast
import posixpath
from collections.abc import Collection, Iterator, Mapping

from agent.jobspec.checks.mistakes.script_parts import VARIABLES, Access, Part, module_paths, paths_in


def python_parts(file: str, tree: ast.Module) -> tuple[Part, ...]:
    """Split a module, so that the code of one job does not count against the other jobs in the same file."""
    required = _formatted_names(tree) - _tested_names(tree)
    parts = []
    shared: list[ast.AST] = []
    for statement in tree.body:
        if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef) and _is_called_by_name(statement):
            parts.append(_python_part(file, statement.name, [statement.args, *statement.body], required))
        elif isinstance(statement, ast.ClassDef):
            parts.append(_python_part(file, statement.name, [statement], required))
        else:
            shared.append(statement)
    return (_python_part(file, "", shared, required), *parts)


def _is_called_by_name(function: ast.FunctionDef | ast.AsyncFunctionDef) -> bool:
    """Return whether a function runs only if it is named. Another library's decorator may register it as a command."""
    decorators = (node.func if isinstance(node, ast.Call) else node for node in function.decorator_list)
    return all(_name_of(decorator) in ("job", "step") for decorator in decorators)


def _python_part(file: str, definition: str, roots: Collection[ast.AST], required: Collection[str]) -> Part:
    nodes = [node for root in roots for node in ast.walk(root)]
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    strings = "\n".join(filter(None, (_string(node) for node in nodes if node not in docstrings)))
    renamed = {node.name for node in nodes if isinstance(node, ast.alias) and node.asname}
    arguments = {one.arg for root in roots if isinstance(root, ast.arguments) for one in (*root.args, *root.kwonlyargs)}
    others = (node for node in nodes if not (isinstance(node, ast.Name | ast.arg) and _name_of(node) in arguments))
    return Part(
        file,
        definition,
        names=frozenset(map(_name_of, others)) | renamed,
        commands=strings,
        words=paths_in(strings),
        imports=frozenset(path for node in nodes for path in _imported(file, node)),
        sourced=frozenset({""} if any(map(_sets_anything, nodes)) else ()),
        variables=_python_accesses(nodes, required),
    )


def _sets_anything(node: ast.AST) -> bool:
    """Return whether code sets variables whose names are only known in a run.

    A plain `load_dotenv()` does not, because prime never uploads the file that it looks for.
    """
    match node:
        case ast.Call(func=ast.Attribute(value=holder, attr="update")):
            return _name_of(holder) == "environ"
        case ast.Call(func=ast.Attribute(value=holder, attr="setdefault"), args=[name, *_]):
            return _name_of(holder) == "environ" and not _string(name)
        case ast.Subscript(value=holder, slice=name, ctx=ast.Store()):
            return _name_of(holder) == "environ" and not _string(name)
        case ast.Call():
            names_file = bool(node.args) or "dotenv_path" in map(_name_of, node.keywords)
            return _name_of(node.func) == "load_dotenv" and names_file
        case _:
            return False


def _imported(file: str, node: ast.AST) -> Iterator[str]:
    folders: tuple[str, ...] = ("", "src", posixpath.dirname(file))
    modules = []
    if isinstance(node, ast.Import):
        modules = [alias.name for alias in node.names]
    elif isinstance(node, ast.ImportFrom):
        modules = [".".join(filter(None, (node.module, alias.name))) for alias in node.names]
        folders = (posixpath.join(file, *[".."] * node.level),) if node.level else folders
    return (path for module in modules for path in module_paths(module, folders) if not path.endswith("__main__.py"))


def _python_accesses(nodes: list[ast.AST], required: Collection[str]) -> dict[str, Access]:
    parents = {child: node for node in nodes for child in ast.iter_child_nodes(node)}
    found: dict[str, set[Access | None]] = {}
    for node in nodes:
        if isinstance(node, ast.keyword) and node.arg in VARIABLES:  # as in dict(os.environ, PROJECT=name)
            found.setdefault(node.arg, set()).add(Access.SETS)
        elif _string(node) in VARIABLES:
            found.setdefault(_string(node), set()).add(_python_access(node, parents, required))
    ranked = (Access.NEEDS, Access.SETS, Access.DEFAULTS)  # the last one wins
    return {name: access for access in ranked for name, accesses in found.items() if access in accesses}


def _python_access(name: ast.AST, parents: Mapping[ast.AST, ast.AST], required: Collection[str]) -> Access | None:
    """Return how the code around a variable's quoted name uses it. required: the names that must not be None."""
    parent = parents[name]
    match parent:
        case ast.Subscript(ctx=ast.Store()) | ast.Dict():
            return Access.SETS
        case ast.Subscript(value=holder) if _name_of(holder) == "environ":
            return Access.DEFAULTS if _catches_key_error(parent, parents) else Access.NEEDS
        case ast.Compare(comparators=[holder]) if _name_of(holder) == "environ":
            return Access.DEFAULTS
        case ast.keyword(arg="envvar"):  # an option of Click or Typer
            return Access.DEFAULTS
        case ast.Call() if _reads_environment(parent.func):
            has_default = len(parent.args) + len(parent.keywords) > 1
            return Access.DEFAULTS if has_default or _may_be_none(parents[parent], required) else Access.NEEDS
        case _:
            return None


def _catches_key_error(node: ast.AST, parents: Mapping[ast.AST, ast.AST]) -> bool:
    """Return whether a node is in the body of a `try` statement that names KeyError."""
    while (parent := parents.get(node)) is not None:
        if isinstance(parent, ast.Try) and node in parent.body:
            caught = (name for handler in parent.handlers if handler.type for name in ast.walk(handler.type))
            if "KeyError" in map(_name_of, caught):
                return True
        node = parent
    return False


def _may_be_none(user: ast.AST, required: Collection[str]) -> bool:
    """Return whether the code that gets the result of `os.getenv` may be prepared for None."""
    if isinstance(user, ast.Assign):
        return _name_of(user.targets[0]) not in required
    return not isinstance(user, ast.FormattedValue | ast.BinOp)


def _formatted_names(tree: ast.Module) -> set[str]:
    """Return the names that become part of a string or a path."""
    users = (node for node in ast.walk(tree) if isinstance(node, ast.FormattedValue | ast.BinOp))
    return {node.id for user in users for node in ast.iter_child_nodes(user) if isinstance(node, ast.Name)}


def _tested_names(tree: ast.Module) -> set[str]:
    """Return the names that a condition examines."""
    tests = [node.test for node in ast.walk(tree) if isinstance(node, ast.If | ast.IfExp)]
    tests += (node for node in ast.walk(tree) if isinstance(node, ast.BoolOp))
    return {_name_of(node) for test in tests for node in ast.walk(test)}


def _reads_environment(function: ast.AST) -> bool:
    is_method = isinstance(function, ast.Attribute) and _name_of(function.value) == "environ"
    return is_method or _name_of(function) == "getenv"


def _name_of(node: ast.AST) -> str:
    """Return the last name of `a` or `a.b`, or the keyword of an argument, or "" for any other node."""
    if isinstance(node, ast.Attribute):
        return node.attr
    if isinstance(node, ast.keyword):
        return node.arg or ""
    return node.id if isinstance(node, ast.Name) else ""


def _string(node: ast.AST) -> str:
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else ""
