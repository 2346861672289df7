"""The spec of a job that Python defines: keywords become keys, and each argument of its function gets a source."""

from __future__ import annotations

import builtins
import inspect
import json
import re
import sys
import typing
from collections.abc import Callable, Mapping
from datetime import date
from functools import cache
from pathlib import PurePath
from typing import Any, Final

import prime
from prime import _values
from prime._task import SECRET, SKIPPED

_TYPES: Final = {str: "string", int: "integer", float: "number", bool: "boolean", date: "date"}
_SCHEDULE: Final = {"cron": "interval", "start": "start_date"}
_SHORT: Final = {*_SCHEDULE, "after", "needs", "window", "timezone", "retries", "for_each", "args", "assets"}
_KEYS: Final = {
    *("revision", "revision_since"),
    *("version", "name", "owner", "description", "schedule", "behavior", "task", "hooks", "labels", "dependencies"),
    *("metadata", "params", "files", "inputs", "trigger", "api", "steps", "reads", "writes"),
}
"""The top-level keys of a job.yaml."""
_Spec = dict[str, Any]


def spec_of(job: prime.Job) -> _Spec:
    """Return the keys of a job's job.yaml, without the files of its function. Raises ValueError, TypeError."""
    keys = job.keys
    if unknown := sorted(keys.keys() - _SHORT - _KEYS):
        from difflib import get_close_matches

        near = get_close_matches(unknown[0], _SHORT | _KEYS, 1)
        hint = f"did you mean {near[0]!r}?" if near else f"expected one of {', '.join(sorted(_SHORT))} or a job's key"
        raise ValueError(f"unknown keyword {unknown[0]!r}; {hint}")
    spec: _Spec = {"version": 3, "name": job.name}
    upstreams = _upstreams(keys)
    if job.function is not None:
        _merge(spec, _call(job.function, keys, upstreams))
    elif "args" in keys:
        raise ValueError("args: only a job with a function has arguments")
    if "steps" in keys and (job.function is not None or "for_each" in keys):
        raise ValueError("steps: a job with steps has no function and no for_each; give these to its steps")
    _merge(spec, _timing(job))
    if "retries" in keys:
        _merge(spec, {"behavior": {"retry": {"count": keys["retries"]}}})
    if "for_each" in keys:
        values = keys["for_each"]
        _merge(spec, {"task": {"for_each": {"values": values if isinstance(values, str) else _constant([*values])}}})
    _merge(spec, {key: value for key, value in keys.items() if key in _KEYS})
    _depend(spec, upstreams)
    return spec


def plain(value: object) -> object:
    """Return for `json.dumps` what a keyword may have besides JSON. Raises TypeError."""
    if isinstance(value, date | PurePath):
        return str(value)
    if callable(value):
        return _name_of(value)
    raise TypeError(f"expected values as JSON has them, got {type(value).__name__}")


def _merge(base: _Spec, more: Mapping[str, Any]) -> None:
    """Add keys to a spec. Mappings merge, and lists are joined."""
    for key, value in more.items():
        if isinstance(value, Mapping):
            if not isinstance(base.get(key), dict):
                base[key] = {}
            _merge(base[key], value)
        elif isinstance(value, list | tuple) and isinstance(base.get(key), list):
            base[key] = [*base[key], *(one for one in value if one not in base[key])]
        else:
            base[key] = value


def _constant(value: object) -> str:
    """Return a value as JSON that a template leaves as it is."""
    _values.check(value)
    return json.dumps(value).replace("{{", "{\\u007b")


# -- schedule and upstreams --------------------------------------------------------------------------------------------


@cache
def _by_function() -> dict[int, list[prime.Job]]:
    found: dict[int, list[prime.Job]] = {}
    for job in prime.DEFINED:
        found.setdefault(id(job.function), []).append(job)
    return found


@cache
def _by_name() -> dict[str, prime.Job]:
    return {str(job.name): job for job in prime.DEFINED}


def _name_of(upstream: object) -> str:
    if isinstance(upstream, str):
        return upstream
    jobs = [upstream] if isinstance(upstream, prime.Job) else _by_function().get(id(upstream), [])
    if len(jobs) != 1 or upstream is None:
        what = getattr(upstream, "__name__", type(upstream).__name__)
        raise ValueError(f"expected a job or its name as an upstream, got {what}, which defines {len(jobs)} jobs")
    return jobs[0].name


def _upstreams(keys: _Spec) -> dict[str, str | list[str]]:
    """Return the names of the upstream jobs by the argument that would get their values."""
    needs = keys.get("needs", [])
    if isinstance(needs, str) or callable(needs):
        needs = [needs]
    listed = [*([keys["after"]] if "after" in keys else []), *(() if isinstance(needs, Mapping) else needs)]
    found: dict[str, str | list[str]] = {}
    for name in map(_name_of, listed):
        if (other := found.setdefault(argument := re.sub(r"\W", "_", name), name)) != name:
            raise ValueError(f"needs: {other} and {name} would both be the argument {argument}; name them in a dict")
    for argument, jobs in needs.items() if isinstance(needs, Mapping) else ():
        found[argument] = [*map(_name_of, jobs)] if isinstance(jobs, list | tuple) else _name_of(jobs)
    return found


def _names(upstreams: Mapping[str, str | list[str]]) -> list[str]:
    return [*dict.fromkeys(name for jobs in upstreams.values() for name in ([jobs] if isinstance(jobs, str) else jobs))]


def _depend(spec: _Spec, upstreams: Mapping[str, str | list[str]]) -> None:
    """Add a dependency for each upstream job. Keys that the keyword `dependencies` has for it take precedence."""
    wanted = {name: {"job": name} for name in _names(upstreams)}
    if wanted:
        written = [
            {**wanted.pop(one.get("job", ""), {}), **one} if isinstance(one, Mapping) else one
            for one in json.loads(json.dumps(spec.get("dependencies", []), default=plain))
        ]
        spec["dependencies"] = [*wanted.values(), *written]


def _windowed(job: prime.Job) -> _Spec | None:
    """Return the keywords that decide a job's window: its own, or those of the job that it runs after."""
    seen, zone = set(), _Spec()
    while job.name not in seen:
        seen.add(job.name)
        zone = zone or {key: value for key, value in job.keys.items() if key == "timezone"}
        if "window" in job.keys:
            return {"window": job.keys["window"], **zone} if job.keys["window"] is not None else None
        if "window" in job.keys.get("task", ()) or "after" not in job.keys:
            break
        job = _by_name().get(_name_of(job.keys["after"]), job)
    return None


def _timing(job: prime.Job) -> _Spec:
    keys, windowed = job.keys, _windowed(job)
    schedule = {key: keys[short] for short, key in _SCHEDULE.items() if short in keys}
    if "after" in keys:
        schedule["after"] = _name_of(keys["after"])
    elif "timezone" in keys:
        schedule["location"] = keys["timezone"]
    spec: _Spec = {"schedule": schedule} if schedule else {}
    size, zone = (windowed or {}).get("window"), (windowed or keys).get("timezone")
    window = {"preset": size} if size == "incremental" else {"size": size, "location": zone}
    if window := {key: value for key, value in window.items() if value is not None}:
        spec |= {"window": window} if "steps" in keys else {"task": {"window": window}}
    return spec | ({"behavior": {"needs_ticks": "all", "wait_for_window": True}} if windowed else {})


# -- arguments ---------------------------------------------------------------------------------------------------------


def _call(function: Callable[..., Any], keys: _Spec, upstreams: Mapping[str, str | list[str]]) -> _Spec:
    """Return the keys with which a task calls a function."""
    target, arguments, args = _importable(function), _arguments(function), keys.get("args", {})
    takes_any = any(argument.kind is argument.VAR_KEYWORD for argument, _hint in arguments.values())
    if not takes_any and (unknown := sorted(args.keys() - arguments.keys())):
        raise ValueError(f"args: the function has no argument {unknown[0]!r}")
    call: _Spec = {"function": target, "args": dict(args), "inputs": {}, "ticks": [], "secrets": [], "params": {}}
    config, params = {"FILE": "-m prime._task"}, {}
    for name, (argument, hint) in arguments.items():
        if argument.kind in (argument.VAR_POSITIONAL, argument.VAR_KEYWORD):
            continue
        if argument.kind is argument.POSITIONAL_ONLY:
            raise ValueError(f"the argument {name!r} cannot be passed by its name; remove the / behind it")
        if name == "run":
            call["run"] = True
        elif name in upstreams:
            call["inputs"][name] = upstreams[name]
            call["ticks"] += [name] if (typing.get_origin(hint) or hint) is prime.Ticks else []
        elif name in args:
            continue
        elif name == "item" and ("for_each" in keys or "for_each" in keys.get("task", ())):
            config["PRIME_ITEM"] = "{{ toJson .item }}"
        elif hint is prime.Secret:
            call["secrets"].append(name)
            config[SECRET + name] = f"{{{{ toJson .secret.{name.upper()} }}}}"
        elif param := _param(argument, hint):
            params[name], call["params"][name] = param, param["type"]
            config["PRIME_PARAMS"] = "{{ toJson .params }}"
        elif argument.default is argument.empty:
            known = f"the upstream jobs are {', '.join(upstreams)}" if upstreams else "the job has no upstream"
            remedy = "give it a default, a type such as str or prime.Secret, or a value in `args`"
            raise ValueError(f"the argument {name!r} has no value ({known}); {remedy}")
    config["PRIME_CALL"] = _constant({key: value for key, value in call.items() if value})
    more = {"description": inspect.getdoc(function), "params": params, "inputs": _names(call["inputs"])}
    task = {"name": "python", "skip_exit_code": [SKIPPED], "config": config}
    return {"task": task, **{key: value for key, value in more.items() if value}}


def _importable(function: Callable[..., Any]) -> str:
    """Return `module:name`, by which a task finds a function."""
    module, name = getattr(function, "__module__", ""), getattr(function, "__name__", "")
    found = getattr(sys.modules.get(module), name, None)
    if (found.function if isinstance(found, prime.Job) else found) is not function or _is_in_loop(function):
        remedy = "define it once at the top level of a module, and pass what differs in `args`"
        raise ValueError(f"a task cannot import the function {name or function!r} by its name; {remedy}")
    return f"{module}:{name}"


@cache
def _definitions() -> dict[object, set[int]]:
    found: dict[object, set[int]] = {}
    for job in prime.DEFINED:
        found.setdefault(id(getattr(inspect.unwrap(job.function or job), "__code__", job)), set()).add(id(job.function))
    return found


def _is_in_loop(function: Callable[..., Any]) -> bool:
    """Return whether the same `def` has made the functions of several jobs."""
    return len(_definitions().get(id(getattr(inspect.unwrap(function), "__code__", None)), ())) > 1


@cache
def _arguments(function: Callable[..., Any]) -> dict[str, tuple[inspect.Parameter, Any]]:
    """Return the arguments of a function by name, each with its annotation."""
    options: dict[str, Any] = {}
    if sys.version_info >= (3, 14):  # it would evaluate names that exist only for type checkers
        from annotationlib import Format

        options["annotation_format"] = Format.STRING
    names = _Names({**vars(builtins), **getattr(inspect.unwrap(function), "__globals__", {})})
    arguments = inspect.signature(function, **options).parameters
    return {name: (argument, _evaluated(argument.annotation, names)) for name, argument in arguments.items()}


class _Names(dict[str, Any]):
    """The names of a module. One that is imported only for type checkers stands for any type."""

    def __missing__(self, _name: str) -> object:
        return object


def _evaluated(annotation: object, names: _Names) -> object:
    if not isinstance(annotation, str):
        return annotation
    try:
        return eval(annotation, {}, names)  # noqa: S307  as `typing.get_type_hints`, which gives up at one unknown name
    except (AttributeError, SyntaxError, TypeError):
        return prime.Ticks if re.match(r"(prime\.)?Ticks\b", annotation) else None


def _param(argument: inspect.Parameter, hint: Any) -> _Spec | None:
    """Return the param for an argument, None if its annotation gives none."""
    if argument.default is None:
        return None
    if argument.default is argument.empty and (typing.get_origin(hint) or hint) in (dict, list):
        return {"type": "json"}
    choices = typing.get_args(hint) if typing.get_origin(hint) is typing.Literal else ()
    kinds = {type(choice) for choice in choices} or [hint]
    kind = next((name for known, name in _TYPES.items() if [*kinds] == [known]), None)
    if kind is None:
        return None
    default = {} if argument.default is argument.empty else {"default": argument.default}
    return {"type": kind, **({"choices": [*choices]} if choices else {}), **default}
