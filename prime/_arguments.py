"""The arguments of a job's functions: the source of each, and the params that they declare.

A source names where a value comes from. `agent/jobspec/python_calls.py` and `_task.py` resolve it for each attempt.
"""

from __future__ import annotations

import ast
import inspect
import json
import re
import sys
import types
import typing
from collections.abc import Callable, Collection, Iterable, Mapping
from datetime import date, datetime
from enum import Enum
from functools import cache
from pathlib import Path
from typing import Any, Final

import prime
from prime import _typed
from prime._contract import ANNOTATED
from prime._habits import equivalent

Source = dict[str, Any]
_TYPES: Final = {str: "string", int: "integer", float: "number", bool: "boolean", date: "date"}
_VARIABLE: Final = re.compile(r"\{\{\s*(\.proj\.\w+|\.GLOBAL__\w+)\s*\}\}")
_OTHER_TEMPLATE: Final = re.compile(
    r"\{\{[^{}]*?\.(proj\b|(?<!\w\.)partition|secret\.|params\.|DSTART|DEND|START_DATE|END_DATE).*?\}\}"
)
_COMPUTED: Final = object()  # a default that is no literal


def sources_of(
    function: Callable[..., Any],
    given: Mapping[str, Source],
    args: Mapping[str, Any],
    declared: Collection[str],
) -> dict[str, Source]:
    """Return the source of each argument. Raises ValueError.

    Args:
        given: the sources that an argument gets by its name: steps, upstream jobs and the item.
        args: the constants.
        declared: the params that the job's keywords declare.
    """
    arguments = _typed.arguments_of(function)
    sources = {}
    takes_any = any(argument.kind is argument.VAR_KEYWORD for argument, _hint in arguments.values())
    named = _named(function)
    if not takes_any and (unknown := sorted(args.keys() - named.keys())):
        raise ValueError(f"args: the function has no argument {unknown[0]!r}")
    for name, (argument, hint) in named.items():
        if argument.kind is argument.POSITIONAL_ONLY:
            raise ValueError(f"the argument {name!r} cannot be passed by name; remove the / after it")
        source = {"run": True} if name == "run" else given.get(name, {})
        source = {"state": True} if hint is prime.State else source
        if name in args and source and "item" not in source:
            raise ValueError(f"args: {name!r} already receives the {next(iter(source))} of that name; rename it")
        if name in args:
            continue
        if "partition" in source:
            sources[name] = _key_source(hint)
        elif source:
            sources[name] = _with_hint(source, name, hint)
        else:
            sources[name] = _own_source(argument, hint, given, declared)
    return sources | {name: _constant(name, value) for name, value in args.items()}


def watch_arguments(function: Callable[..., Any]) -> dict[str, str]:
    """Return what the arguments of a watcher's function receive. Others keep their defaults. Raises ValueError."""
    kinds = {}
    for name, (argument, hint) in _named(function).items():
        if argument.kind is argument.POSITIONAL_ONLY:
            raise ValueError(f"trigger.watch: the argument {name!r} cannot be passed by name; remove the / after it")
        if hint is prime.Secret or hint is prime.State:
            kinds[name] = "secret" if hint is prime.Secret else "state"
        elif argument.default is argument.empty:
            remedy = "annotate it with prime.Secret or prime.State, or give it a default"
            raise ValueError(f"trigger.watch: the argument {name!r} has no value; {remedy}")
    return kinds


def _with_hint(source: Source, name: str, hint: Any) -> Source:
    if (typing.get_origin(hint) or hint) is not prime.Ticks:
        return source
    if "job" not in source:
        raise ValueError(f"the argument {name!r} is not an upstream job, so it has no ticks; remove prime.Ticks")
    return {"ticks": source["job"]}


def _key_source(hint: Any) -> Source:
    """Return the source of the argument `partition`. Raises ValueError if no key can have its annotation."""
    if _typed.converts_key(hint):
        return {"partition": ANNOTATED}
    if hint in (inspect.Parameter.empty, None) or _fits_string(hint):
        return {"partition": True}
    name = hint.__name__ if isinstance(hint, type) else str(hint).removeprefix("typing.")
    raise ValueError(f"`partition` cannot be converted to {name}; annotate it as str, int, date, UUID or an Enum")


def converts_item(function: Callable[..., Any], constants: Iterable[object] | None) -> bool:
    """Return whether a task must convert `item` to its annotation. Raises ValueError for an invalid constant.

    constants: the items, or None if a template or a function gives them.
    """
    _argument, hint = _named(function).get("item", (None, None))
    if constants is None:
        return _typed.item_type(hint) is not None
    converted = [value for value in constants if _typed.item_as(hint, value) is not value]
    return bool(converted)


def check_keys(function: Callable[..., Any], keys: Iterable[object]) -> None:
    """Raise ValueError if one of a job's fixed keys cannot be converted to the type of the argument `partition`."""
    _argument, hint = _named(function)["partition"]
    for key in keys:
        _typed.key_as(hint, str(key))


def _fits_string(hint: Any) -> bool:
    origin = typing.get_origin(hint)
    arguments = typing.get_args(hint)
    if origin in (typing.Union, types.UnionType):
        return any(map(_fits_string, arguments))
    if origin is typing.Literal:
        return all(isinstance(choice, str) for choice in arguments)
    if origin is typing.Annotated:
        return _fits_string(arguments[0])
    if meant := getattr(hint, "__supertype__", None) or getattr(hint, "__value__", None):  # NewType, or `type X = ...`
        return _fits_string(meant)
    try:
        return isinstance("", origin or hint)
    except TypeError:  # such as Any, a TypeVar or a protocol
        return True


def _own_source(argument: inspect.Parameter, hint: Any, given: Collection[str], declared: Collection[str]) -> Source:
    """Return the source of an argument that is a secret or can be a param."""
    if hint is prime.Secret:
        return {"secret": argument.name.upper()}
    if hint is prime.PartitionSecret:
        return {"partition_secret": argument.name.upper()}
    kind = _declaration(argument, hint).get("type")
    has_default = argument.default is not argument.empty
    if (kind or argument.name in declared) and _typed.needs_conversion(hint, has_default=has_default):
        return {"param": ANNOTATED}
    if kind is None and not has_default and argument.name not in declared:
        known = f"available inputs: {', '.join(given)}" if given else "the job has no upstream jobs or steps"
        raise ValueError(f"the argument {argument.name!r} has no value ({known}); {_remedy(argument.name)}")
    return {"param": kind or "any"}


def _remedy(name: str) -> str:
    """Return how an argument can get a value. Its name alone creates no dependency, unlike in Dagster."""
    if any(job.name == name for job in prime.DEFINED):
        return f'to pass the result of job {name}, add after="{name}" or needs=["{name}"]'
    if name == "partition":
        return 'to run the job once per key, add partitions="SET" or a list of keys'
    if own := equivalent("argument", name):
        return own
    upstream = f'for the result of an upstream job, rename it after that job or add needs={{"{name}": "JOB"}}'
    return f"{upstream}; otherwise give it a default, a type such as str, dict or prime.Secret, or a value in `args`"


# -- constants ---------------------------------------------------------------------------------------------------------


def _constant(name: str, value: object) -> Source:
    """Return the source of a constant. Raises ValueError."""
    if is_json(value):
        return {"value": value}
    from prime._encoding import to_json

    try:
        return {"tagged": to_json(value)}
    except ValueError as error:
        raise ValueError(f"args: {name}: {error}") from None


def is_json(value: object, depth: int = 0) -> bool:
    """Return whether JSON keeps a value and its types."""
    if type(value) is dict:
        return depth < 32 and all(type(key) is str and is_json(inner, depth + 1) for key, inner in value.items())
    if type(value) is list:
        return depth < 32 and all(is_json(inner, depth + 1) for inner in value)
    if type(value) is int or type(value) is float:
        return abs(value) <= sys.float_info.max
    return value is None or type(value) in (str, bool)


def as_template(value: object) -> str:
    """Return a template that gives a value as JSON. It renders the variables in texts, and leaves other braces."""
    if isinstance(value, dict):
        return f"{{{', '.join(f'{escaped(key)}: {as_template(inner)}' for key, inner in value.items())}}}"
    if isinstance(value, list):
        return f"[{', '.join(map(as_template, value))}]"
    if not isinstance(value, str) or not _VARIABLE.search(value):
        return escaped(value)
    parts = [
        json.dumps(part, ensure_ascii=False) if n % 2 == 0 else part for n, part in enumerate(_VARIABLE.split(value))
    ]
    words = [part for part in parts if part != '""']
    return f"{{{{ toJson {words[0] if len(words) == 1 else '(print ' + ' '.join(words) + ')'} }}}}"


def escaped(value: object) -> str:
    """Return a value as JSON that a template leaves as it is."""
    return json.dumps(value).replace("{{", "{\\u007b")


def unrendered(source: Source) -> str:
    """Return the first text in a constant that looks like a template of prime and stays as it is, or ""."""
    found = _OTHER_TEMPLATE.search(_VARIABLE.sub("", json.dumps(source, ensure_ascii=False)))
    return found[0] if found else ""


# -- params ------------------------------------------------------------------------------------------------------------


def params_of(
    calls: Iterable[tuple[Callable[..., Any], Mapping[str, Source]]],
    of_json: Collection[str],
) -> dict[str, Any]:
    """Return the params that the annotations of a job's functions declare. Raises ValueError.

    A param has a default only if that is the same literal in every function. Else each function keeps its own,
    and templates get the value that it has now.

    of_json: the params that a trigger or the job's keywords declare as JSON.
    """
    now: dict[str, list[object]] = {}
    uses: dict[str, list[tuple[dict[str, Any], object]]] = {}
    for function, sources in calls:
        for name, (argument, hint) in _named(function).items():
            if "param" in sources[name]:
                declared = _declaration(argument, hint)
                if name in of_json and (not declared or declared.get("multiple")):
                    declared = {"type": "json"}
                uses.setdefault(name, []).append((declared, _default(function, argument, hint)))
                now.setdefault(name, []).append(_typed.plain(argument.default))
    params = {}
    for name, each in uses.items():
        declarations = [declared for declared, _ in each if declared]
        defaults = [default for _, default in each]
        if any(declared != declarations[0] for declared in declarations):
            raise ValueError(f"the steps share the param {name}; give it one type in all of them, or rename one")
        if not declarations:
            continue
        params[name] = dict(declarations[0])
        if any(default is inspect.Parameter.empty for default in defaults):
            continue
        is_shared = len({repr(default) for default in defaults}) == 1 and defaults[0] not in (None, _COMPUTED)
        params[name] |= (
            {"default": defaults[0]} if is_shared and params[name]["type"] != "json" else {"required": False}
        )
        if "default" not in params[name] and len({*map(repr, now[name])}) == 1 and _fits(params[name], now[name][0]):
            params[name]["template_default"] = now[name][0]
    return params


def _fits(param: Mapping[str, Any], value: object) -> bool:
    """Return whether a param can have a value, which JSON can then have too."""
    if param.get("multiple"):
        return isinstance(value, list) and all(_fits({**param, "multiple": False}, one) for one in value)
    if param["type"] == "datetime":
        return isinstance(value, datetime)
    kind = next((name for known, name in _TYPES.items() if type(value) is known), None)
    has_type = kind == param["type"] or (kind, param["type"]) == ("integer", "number")
    is_finite = kind == "date" or is_json(value)
    return has_type and is_finite and value in param.get("choices", [value])


def _declaration(argument: inspect.Parameter, hint: Any) -> dict[str, Any]:
    """Return the type and the choices of the param that an annotation declares, {} if it declares none."""
    return _typed.declaration(hint, has_default=argument.default is not argument.empty)


def _default(function: Callable[..., Any], argument: inspect.Parameter, hint: Any) -> object:
    """Return an argument's default if its `def` has it as a literal, else _COMPUTED. An optional one needs none."""
    if argument.default is argument.empty:
        return None if _typed.unwrapped(hint)[1] else argument.default
    is_literal = _is_literal(_written_default(function, argument), argument.default)
    return _typed.plain(argument.default) if is_literal and _typed.unwrapped(hint)[0] is not prime.File else _COMPUTED


def _is_literal(node: ast.expr | None, value: object) -> bool:
    """Return whether a default is a literal, an enum member, or a list of them.

    A `datetime(...)` is none, because as a param it would get another time zone than the function gives it.
    """
    if isinstance(node, ast.List | ast.Tuple) and isinstance(value, list | tuple):
        return len(node.elts) == len(value) and all(map(_is_literal, node.elts, value))
    if isinstance(value, Enum):
        return isinstance(node, ast.Attribute) and node.attr == value.name
    if isinstance(node, ast.Call) and type(value) is date and ast.unparse(node.func).endswith("date"):
        return len(node.args) == 3 and all(isinstance(part, ast.Constant) for part in node.args)
    return isinstance(node.operand if isinstance(node, ast.UnaryOp) else node, ast.Constant)


def _written_default(function: Callable[..., Any], argument: inspect.Parameter) -> ast.expr | None:
    code = getattr(inspect.unwrap(function), "__code__", None)
    return _written_defaults(code.co_filename).get((code.co_firstlineno, argument.name)) if code else None


@cache
def _written_defaults(file: str) -> dict[tuple[int, str], ast.expr | None]:
    """Return the defaults in a file, by the first line of their function and the name of their argument."""
    try:
        tree = ast.parse(Path(file).read_bytes())
    except (OSError, SyntaxError):  # a function of a package without its source
        return {}
    found: dict[tuple[int, str], ast.expr | None] = {}
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            line = min(part.lineno for part in (node, *node.decorator_list))
            written = node.args
            pairs = (
                *zip(reversed(written.args), reversed(written.defaults), strict=False),
                *zip(written.kwonlyargs, written.kw_defaults, strict=True),
            )
            found |= {(line, argument.arg): default for argument, default in pairs}
    return found


# -- signatures --------------------------------------------------------------------------------------------------------


def _named(function: Callable[..., Any]) -> dict[str, tuple[inspect.Parameter, Any]]:
    """Return the arguments of a function without `*args` and `**kwargs`."""
    variadic = inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD
    return {name: pair for name, pair in _typed.arguments_of(function).items() if pair[0].kind not in variadic}
