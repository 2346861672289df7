"""The keywords of a job that Python defines, as JSON: functions become calls, and jobs become their names.

The command line expands the keywords, as it does for YAML (`agent/jobspec/files/keywords.py`).
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from datetime import date, timedelta
from enum import Enum
from functools import cache
from itertools import islice
from pathlib import PurePath
from typing import Any, Final

import prime
from prime._arguments import is_json
from prime._calls import NOT_CONDITIONAL, Calls, Spec, Upstreams, constant_items, layers, listed, merge, watch_keys
from prime._dag_contract import TIMES_MAX
from prime._habits import equivalent

OF_FUNCTIONS: Final = ("args", "store", "typed_params")
"""The keywords that only a job with a function has."""
_IN_CALLS: Final = (*OF_FUNCTIONS, "for_each", "approval", "task", "steps")


def spec_of(job: prime.Job) -> tuple[Spec, Calls | None]:
    """Return a job's keywords without its assets and the files of its functions, and its calls.

    Raises ValueError, TypeError.
    """
    _check_keywords(job.keys)
    _list_times(job.keys)
    keys = {name: value for name, value in job.keys.items() if name != "assets"}
    upstreams = _upstreams(keys)
    calls = Calls(job, upstreams, _job_named) if job.function is not None else None
    spec: Spec = {"version": 3, "name": job.name}
    merge(spec, _without_function(keys) if calls is None else _with_calls(keys, calls))
    if "after" in keys or "needs" in keys:
        spec["after"] = [*map(_name_of, listed(keys.get("after", [])))]
        spec["needs"] = [name for jobs in upstreams.values() for name in listed(jobs) if name not in spec["after"]]
    spec = {name: _as_json(name, value) for name, value in spec.items()}
    if calls is not None and calls.tick_inputs:
        spec["dependencies"] = _with_tick_inputs(listed(spec.get("dependencies") or []), sorted(calls.tick_inputs))
    return spec, calls


def _check_keywords(keys: Spec) -> None:
    if isinstance(schedule := keys.get("schedule"), str | list | timedelta):
        cron = f"@every {_plain(schedule)}" if isinstance(schedule, timedelta) else schedule
        raise TypeError(f'schedule: write cron={json.dumps(cron, default=_plain)}, with start="YYYY-MM-DD"')
    if not is_json(keys.get("state")):
        raise TypeError(
            "state: expected a dict of strings, numbers, booleans, None, lists and dicts; write dates as strings"
        )
    if keys.get("typed_params", True) is not True:
        cure = "remove the keyword, and the annotations of arguments that should not be params"
        raise ValueError(f"typed_params: arguments are always converted to their annotations; {cure}")
    if "when" in keys:
        raise ValueError(f"when: {NOT_CONDITIONAL}")
    for keyword in keys:
        if own := equivalent("keyword", keyword):
            raise ValueError(f"unknown keyword {keyword!r}; {own}")


def _list_times(keys: Spec) -> None:
    """Replace `times` with a list. A generator can be read only once, and may have no end."""
    if isinstance(times := keys.get("times"), Iterable) and not isinstance(times, str):
        keys["times"] = list(islice(times, TIMES_MAX + 1))


def _with_calls(keys: Spec, calls: Calls) -> Spec:
    """Return the keywords of a job from `prime.job`, with calls in place of its functions."""
    if "run" in keys:
        raise ValueError("run: not allowed on a function; for a shell command, use prime.spec(NAME, run=...)")
    spec = merge(merge({}, calls.spec), {name: value for name, value in keys.items() if name not in _IN_CALLS})
    if isinstance(trigger := spec.get("trigger"), dict) and trigger.get("watch") is not None:
        trigger["watch"] = watch_keys(trigger["watch"])
        calls.modules = [*dict.fromkeys([*calls.modules, trigger["watch"]["function"].partition(":")[0]])]
    if isinstance(spec.get("hooks"), list | tuple):
        spec["hooks"] = [_with_condition(hook, calls) for hook in spec["hooks"]]
    return spec


def _with_condition(hook: object, calls: Calls) -> object:
    """Return a hook whose `when` is a template instead of a step."""
    if not isinstance(hook, Mapping) or not callable(hook.get("when")):
        return hook
    return {**hook, "when": calls.condition(hook["when"])["when"]}


def _without_function(keys: Spec) -> Spec:
    """Return the keywords of a job from `prime.spec`."""
    for keyword in keys.keys() & OF_FUNCTIONS:
        raise ValueError(f"{keyword}: only supported for @prime.job functions")
    if isinstance(trigger := keys.get("trigger"), Mapping) and trigger.get("watch") is not None:
        raise ValueError("trigger.watch: only supported for @prime.job functions")
    steps = keys.get("steps", {})
    tasks = (
        [step.get("task") for step in steps.values() if isinstance(step, Mapping)]
        if isinstance(steps, Mapping)
        else steps
    )
    if any(map(callable, tasks)):
        raise ValueError("steps: prime.spec steps must name a plugin; for functions, write @prime.job(steps=[...])")
    if steps and isinstance(steps, Mapping):
        keys = {**keys, "steps": {name: _with_constant_items(step) for name, step in steps.items()}}
    return dict(_with_constant_items(keys))


def _with_constant_items(keys: Any) -> Any:
    """Return a job or a step whose listed items are constants, as for a function. A string is a template."""
    values = keys.get("for_each") if isinstance(keys, Mapping) else None
    if values is None or isinstance(values, str | Mapping):
        return keys
    if callable(values):
        raise TypeError("for_each: only @prime.job functions can iterate over another job's result; use a template")
    return {**keys, "for_each": constant_items(_as_json("for_each", [*values]))[0]}


def _with_tick_inputs(written: list[Any], jobs: Iterable[str]) -> list[Any]:
    """Return `dependencies` in which a skipped tick of these jobs does not skip the function that gets their ticks."""
    wanted = {name: {"job": name, "trigger_rule": "none_failed_min_one_success"} for name in jobs}
    own = [{**wanted.pop(str(one.get("job")), {}), **one} if isinstance(one, dict) else one for one in written]
    return [*wanted.values(), *own]


def _as_json(keyword: str, value: object) -> Any:
    try:
        return json.loads(json.dumps(value, allow_nan=False, default=_plain))
    except (TypeError, ValueError) as error:
        raise ValueError(f"{keyword}: {error}") from None


def _plain(value: object) -> object:
    """Return for `json.dumps` what a keyword may have besides JSON. Raises TypeError."""
    if isinstance(value, date | PurePath):
        return str(value)
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, timedelta):
        return f"{value.total_seconds():f}".rstrip("0").rstrip(".") + "s"
    if _jobs_of(value):
        return _name_of(value)
    raise TypeError(f"expected JSON-compatible values, got {type(value).__name__}")


# -- upstreams ---------------------------------------------------------------------------------------------------------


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


def _upstreams(keys: Spec) -> Upstreams:
    """Return the names of the upstream jobs by the argument that would get their values."""
    needs = keys.get("needs", [])
    if isinstance(needs, str) or callable(needs):
        needs = [needs]
    named = [*listed(keys.get("after", [])), *(() if isinstance(needs, Mapping) else needs)]
    found: dict[str, str | list[str]] = {}
    for name in map(_name_of, named):
        if (other := found.setdefault(argument := re.sub(r"\W", "_", name), name)) != name:
            raise ValueError(f"needs: {other} and {name} would both be the argument {argument}; name them in a dict")
    if isinstance(needs, Mapping):
        for argument, jobs in needs.items():
            found[argument] = [*map(_name_of, jobs)] if isinstance(jobs, list | tuple) else _name_of(jobs)
    return found


def _job_named(value: object) -> str:
    return _name_of(value) if _jobs_of(value) else ""
