"""The spec of a job that Python or a prime.yaml defines: its keywords become the keys of a job.yaml."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable, Mapping
from datetime import date, timedelta
from functools import cache
from itertools import islice
from pathlib import PurePath
from typing import Any, Final

import prime
from prime._arguments import is_json
from prime._calls import (
    NOT_CONDITIONAL,
    RETRY,
    Calls,
    Spec,
    Upstreams,
    approval_of,
    constant_items,
    files_keys,
    layers,
    listed,
    merge,
    retry_of,
    watch_keys,
)
from prime._dag_contract import TIMES_MAX
from prime._habits import equivalent

_SCHEDULE: Final = {"cron": "interval", "times": "times", "start": "start_date"}
_OF_TASK: Final = ("for_each", "approval")
_OF_BEHAVIOR: Final = ("on_stale", "lookback", "check_rows", "compare_data", "expect_gaps", "batch_size")
_OF_ATTEMPTS: Final = ("timeout", "pool", "memory")
_OTHERS: Final = ("after", "needs", "window", "timezone", "args", "assets", "store", "typed_params", "run", "notify")
_OF_FUNCTIONS: Final = ("args", "store", "typed_params")
_SHORT: Final = {*_SCHEDULE, *RETRY, *_OF_TASK, *_OF_BEHAVIOR, *_OF_ATTEMPTS, *_OTHERS}
_KEYS: Final = {
    *("revision", "revision_since", "requires_prime", "state", "partitions", "run_name"),
    *("version", "name", "owner", "description", "schedule", "behavior", "task", "hooks", "labels", "dependencies"),
    *("metadata", "params", "files", "inputs", "trigger", "api", "steps", "reads", "writes"),
    *("env", "secrets", "workdir", "volumes", "artifacts", "edition", "allow"),
}
"""The top-level keys of a job.yaml."""
SPEC_KEYWORDS: Final = frozenset(_SHORT | _KEYS).difference(_OF_FUNCTIONS)
"""The keywords of a job without a function."""
ONLY_IN_BEHAVIOR: Final = {
    *("catch_up", "depends_on_past", "disable_after", "keep_logs", "max_active_runs", "max_active_steps"),
    *("needs_ticks", "on_agent_lost", "overlap", "queue_timeout", "start_within", "starts_disabled"),
    *("wait_for_window", "webhook", "workspace"),
}
"""The keys below `behavior` that have no keyword."""
_MEANT_AS_SECONDS_MIN: Final = 3600  # a smaller number as `lookback` is rather meant as days, hours or ticks
_SHELL: Final = "shell"
CONTAINER_HINT: Final = (
    'to use an image, replace `run` with a `task` of {"name": "container", "config": {"IMAGE": ..., "COMMAND": ...}}'
)


class KeywordError(ValueError):
    """An invalid keyword, worded so that it suits Python and YAML. key: its path, such as `steps.build.run`."""

    def __init__(self, key: str, message: str, hint: str = "") -> None:
        super().__init__(f"{key}: {message}; {hint}" if hint else f"{key}: {message}")
        self.key = key
        self.message = message
        self.hint = hint


def spec_of(job: prime.Job) -> tuple[Spec, Calls | None]:
    """Return the keys of a job's job.yaml without the files of its functions, and its calls.

    Raises ValueError, TypeError.
    """
    keys = job.keys
    _check_keywords(keys)
    upstreams = _upstreams(keys)
    if job.function is not None and "run" in keys:
        raise KeywordError("run", "not allowed on a function", "for a shell command, use prime.spec(NAME, run=...)")
    calls = Calls(job, upstreams, _job_named) if job.function is not None else None
    return _spec(job.name, keys, upstreams, calls), calls


def spec_of_keywords(keys: Spec) -> Spec:
    """Return the job.yaml keys of an inline job, whose keywords have valid names and forms. Raises KeywordError."""
    return _spec(keys["name"], keys, _upstreams(keys), None)


def _spec(name: str, keys: Spec, upstreams: Upstreams, calls: Calls | None) -> Spec:
    own = calls.spec if calls is not None else _without_function(keys)
    spec = merge({"version": 3, "name": name}, _timing(keys, has_steps="steps" in own))
    merge(spec, _attempt_defaults(keys, own))
    merge(spec, own)
    if behavior := _behavior(keys):
        merge(spec, {"behavior": behavior})
    merge(spec, {key: value for key, value in keys.items() if key in _KEYS and key not in ("task", "steps")})
    if isinstance(trigger := spec.get("trigger"), dict) and trigger.get("watch") is not None:
        if calls is None:
            raise KeywordError("trigger.watch", "only supported for @prime.job functions")
        trigger["watch"] = watch_keys(trigger["watch"])
        calls.modules = [*dict.fromkeys([*calls.modules, trigger["watch"]["function"].partition(":")[0]])]
    if isinstance(trigger, dict) and "files" in trigger:
        trigger["files"] = files_keys(trigger["files"])
    if isinstance(spec.get("hooks"), list | tuple):
        spec["hooks"] = [_with_command(hook, f"hooks[{index}]", "name") for index, hook in enumerate(spec["hooks"])]
        if calls is not None:
            spec["hooks"] = [_with_condition(hook, calls) for hook in spec["hooks"]]
    _depend(spec, upstreams, calls.tick_inputs if calls is not None else ())
    return spec


def _with_command(instance: Any, path: str, plugin_key: str) -> Any:
    """Return a task, a step or a hook in which `run` has become the script of a `shell` task.

    Args:
        path: its place in errors, "" for the job's own task.
        plugin_key: the key that names its plugin.
    """
    if not isinstance(instance, Mapping) or instance.get("run") is None:
        return instance
    key = f"{path}.run" if path else "run"
    command = instance["run"]
    config = instance.get("config") or {}
    if isinstance(command, list | tuple):
        raise KeywordError(key, "expected a string, got a list", "write one command per line in a multiline string")
    if (plugin := instance.get(plugin_key)) not in (None, _SHELL):
        hint = "to name a hook, set `instance`" if path.startswith("hooks[") and plugin != "container" else ""
        message = f"runs a shell command on the agent's host, so it cannot be combined with the {plugin} plugin"
        raise KeywordError(key, message, hint or CONTAINER_HINT)
    if not isinstance(config, Mapping):
        raise KeywordError(f"{path or 'task'}.config", "expected a mapping of strings")
    if "SCRIPT" in config:
        raise KeywordError(key, "conflicts with config.SCRIPT", "remove one of them")
    if "IMAGE" in config:
        raise KeywordError(key, "runs on the agent's host, so config.IMAGE would be ignored", CONTAINER_HINT)
    others = {name: value for name, value in instance.items() if name != "run"}
    return {**others, plugin_key: _SHELL, "config": {"SCRIPT": command, **config}}


def _step(name: str, written: Any) -> Any:
    """Return a step without a function, with its keywords as the keys of a job.yaml."""
    if not isinstance(written, Mapping):
        return written
    step = _with_command(written, f"steps.{name}", "task")
    keys = {key: value for key, value in step.items() if key not in RETRY}
    if isinstance(keys.get("after"), str | int):
        keys["after"] = [keys["after"]]
    return merge(retry_of(step), keys)


def _with_condition(hook: object, calls: Calls) -> object:
    """Return a hook whose `when` is a template instead of a step."""
    if not isinstance(hook, Mapping) or not callable(hook.get("when")):
        return hook
    return {**hook, "when": calls.condition(hook["when"])["when"]}


def lacking(keys: Spec) -> list[str]:
    """Return what a job takes from the job in its keyword `after`."""
    if not listed(keys.get("after", [])) or "window" in keys.get("task", ()) or keys.get("window", "") is None:
        return []
    return [what for keyword, what in (("window", "window"), ("timezone", "time zone")) if keyword not in keys]


def _behavior(keys: Spec) -> Spec:
    """Return the keys below `behavior` that have a keyword. A number as `lookback` is in seconds."""
    behavior = {keyword: keys[keyword] for keyword in _OF_BEHAVIOR if keys.get(keyword) is not None}
    if type(behavior.get("lookback")) in (int, float):
        behavior["lookback"] = f"{behavior['lookback']}s"
    if channels := _channels(keys.get("notify")):
        behavior["notify"] = [{"on": "problem", "channels": channels}]
    return retry_of(keys) | behavior


def _channels(notify: object) -> list[str]:
    channels = [] if notify is None else listed(notify)
    if not all(isinstance(channel, str) for channel in channels):
        expected = 'expected a list of channels, such as ["mail://data@example.com"]'
        raise KeywordError("notify", expected, "to choose the events, set `notify` under `behavior`")
    return channels


def _attempt_defaults(keys: Spec, own: Spec) -> Spec:
    """Return the job.yaml keys for `timeout`, `pool` and `memory`. own: the job's task or steps."""
    spec: Spec = {}
    if (timeout := keys.get("timeout")) is not None:
        if isinstance(steps := own.get("steps"), Mapping):
            spec["steps"] = {name: {"timeout": timeout} for name in steps}
        else:
            spec["task"] = {"timeout": timeout}
    if (pool := keys.get("pool")) is not None:
        merge(spec, {"metadata": {"scheduler": {"pool": pool}}})
    if (memory := keys.get("memory")) is not None:
        if not isinstance(memory, str):  # 512 would mean bytes
            raise TypeError(f'memory: expected a string with a unit, such as "512Mi" or "4Gi", got {memory!r}')
        merge(spec, {"metadata": {"resource": {"request": {"memory": memory}}}})
    return spec


def keyword_warnings(keys: Spec) -> list[tuple[str, str]]:
    """Return the keywords that probably do not mean what their author expects, each with a warning."""
    lookback = keys.get("lookback", "")
    if type(lookback) in (int, float) and lookback < _MEANT_AS_SECONDS_MIN:
        return [("lookback", f'{lookback} means {lookback} seconds; write it with a unit, such as "3d" or "6h"')]
    return []


def _check_keywords(keys: Spec) -> None:
    if isinstance(schedule := keys.get("schedule"), str | list | timedelta):
        cron = f"@every {plain(schedule)}" if isinstance(schedule, timedelta) else schedule
        raise TypeError(f'schedule: write cron={json.dumps(cron, default=plain)}, with start="YYYY-MM-DD"')
    if not is_json(keys.get("state")):
        raise TypeError(
            "state: expected a dict of strings, numbers, booleans, None, lists and dicts; write dates as strings"
        )
    if not isinstance(keys.get("typed_params", False), bool):
        raise TypeError(f"typed_params: expected True or False, got {keys['typed_params']!r}")
    if "when" in keys:
        raise ValueError(f"when: {NOT_CONDITIONAL}")
    if unknown := sorted(keys.keys() - _SHORT - _KEYS):
        raise ValueError(f"unknown keyword {unknown[0]!r}; {_hint_for(unknown[0])}")


def _hint_for(keyword: str) -> str:
    """Return what to write in place of an unknown keyword."""
    from difflib import get_close_matches

    if keyword == "image":
        return CONTAINER_HINT
    if own := equivalent("keyword", keyword):
        return own
    if keyword in ONLY_IN_BEHAVIOR:
        return f'write behavior={{"{keyword}": ...}}'
    if near := get_close_matches(keyword, _SHORT | _KEYS, 1):
        return f"did you mean {near[0]!r}?"
    return f"expected one of {', '.join(sorted(_SHORT))} or a job.yaml key"


def _without_function(keys: Spec) -> Spec:
    """Return the task or the steps of a job from `prime.spec`."""
    for keyword in keys.keys() & _OF_FUNCTIONS:
        raise ValueError(f"{keyword}: only supported for @prime.job functions")
    steps = keys.get("steps", {})
    tasks = (
        [step.get("task") for step in steps.values() if isinstance(step, Mapping)]
        if isinstance(steps, Mapping)
        else steps
    )
    if any(map(callable, tasks)):
        raise ValueError("steps: prime.spec steps must name a plugin; for functions, write @prime.job(steps=[...])")
    if "steps" in keys:
        for keyword in sorted(keys.keys() & {*_OF_TASK, "run"}):
            raise KeywordError(keyword, "not allowed on a job with steps", "set it on one of the steps")
    spec = {"task": {"for_each": {"values": _plain_items(keys["for_each"])}}} if "for_each" in keys else {}
    merge(spec, {"task": approval} if (approval := approval_of(keys)) else {})
    merge(spec, {key: keys[key] for key in ("task", "steps") if key in keys})
    if keys.get("run") is not None:
        if not isinstance(task := spec.get("task", {}), Mapping):
            raise KeywordError("run", "conflicts with `task`", "remove one of them")
        spec["task"] = _with_command({**task, "run": keys["run"]}, "", "name")
    if "steps" in keys and isinstance(steps, Mapping):
        spec["steps"] = {name: _step(name, step) for name, step in steps.items()}
    return spec


def _plain_items(values: Any) -> str:
    if callable(values):
        raise TypeError("for_each: only @prime.job functions can iterate over another job's result; use a template")
    return constant_items(values if isinstance(values, str) else json.loads(json.dumps([*values], default=plain)))[0]


def plain(value: object) -> object:
    """Return for `json.dumps` what a keyword may have besides JSON. Raises TypeError."""
    if isinstance(value, date | PurePath):
        return str(value)
    if isinstance(value, timedelta):
        return f"{value.total_seconds():f}".rstrip("0").rstrip(".") + "s"
    if callable(value):
        return _name_of(value)
    raise TypeError(f"expected JSON-compatible values, got {type(value).__name__}")


# -- schedule and upstreams --------------------------------------------------------------------------------------------


@cache
def _by_function() -> dict[int, list[prime.Job]]:
    found: dict[int, list[prime.Job]] = {}
    for job in prime.DEFINED:
        found.setdefault(id(job.function), []).append(job)
    return found


def _jobs_of(value: object) -> list[prime.Job]:
    if isinstance(value, prime.Job):
        return [value]
    return next((jobs for one in layers(value) if (jobs := _by_function().get(id(one)))), [])


def _name_of(upstream: object) -> str:
    if isinstance(upstream, str):
        return upstream
    if len(jobs := _jobs_of(upstream)) != 1:
        what = getattr(upstream, "__name__", type(upstream).__name__)
        hint = "name a function that defines one job" if callable(upstream) else "write after=load, not after=load()"
        found = f"{what}, which defines {len(jobs)} jobs"
        raise ValueError(f"expected a job or its name as an upstream, got {found}; {hint}")
    return jobs[0].name


def _upstreams(keys: Spec) -> dict[str, str | list[str]]:
    """Return the names of the upstream jobs by the argument that would get their values."""
    needs = keys.get("needs", [])
    if isinstance(needs, str) or callable(needs):
        needs = [needs]
    named = [*listed(keys.get("after", [])), *(() if isinstance(needs, Mapping) else needs)]
    found: dict[str, str | list[str]] = {}
    for name in map(_name_of, named):
        if (other := found.setdefault(argument := re.sub(r"\W", "_", name), name)) != name:
            raise KeywordError(
                "needs", f"{other} and {name} would both be the argument {argument}", "name them in a dict"
            )
    if isinstance(needs, Mapping):
        for argument, jobs in needs.items():
            found[argument] = [*map(_name_of, jobs)] if isinstance(jobs, list | tuple) else _name_of(jobs)
    return found


def _job_named(value: object) -> str:
    return _name_of(value) if _jobs_of(value) else ""


def _depend(spec: Spec, upstreams: Upstreams, tick_inputs: Collection[str]) -> None:
    """Add a dependency for each upstream job. Keys that the keyword `dependencies` has for it take precedence.

    A skipped tick does not skip a function that gets a list of ticks.
    """
    wanted = {name: {"job": name} for jobs in upstreams.values() for name in listed(jobs)}
    for name in tick_inputs:
        wanted[name]["trigger_rule"] = "none_failed_min_one_success"
    if wanted:
        written = [
            {**wanted.pop(str(one.get("job", "")), {}), **one} if isinstance(one, Mapping) else one
            for one in json.loads(json.dumps(spec.get("dependencies", []), default=plain))
        ]
        spec["dependencies"] = [*wanted.values(), *written]


def _timing(keys: Spec, *, has_steps: bool) -> Spec:
    """Return the schedule and the window. `agent/project/followers.py` adds what a job with `after` inherits."""
    schedule = {key: keys[short] for short, key in _SCHEDULE.items() if short in keys}
    if isinstance(times := schedule.get("times"), Iterable) and not isinstance(times, str):
        schedule["times"] = list(islice(times, TIMES_MAX + 1))  # a generator may have no end
        if not isinstance(times, list):
            keys["times"] = schedule["times"]  # a generator can be read only once
    if after := listed(keys.get("after", [])):
        schedule["after"] = _name_of(after[0])
    elif "timezone" in keys:
        schedule["location"] = keys["timezone"]
    spec: Spec = {"schedule": schedule} if schedule else {}
    size = keys.get("window")
    window = {"preset": size} if size == "incremental" else {"size": size, "location": keys.get("timezone")}
    if window := {key: value for key, value in window.items() if value is not None}:
        spec |= {"window": window} if has_steps else {"task": {"window": window}}
    needs = {} if "state" in keys else {"needs_ticks": "all"}
    return spec | ({"behavior": {**needs, "wait_for_window": True}} if size is not None else {})
