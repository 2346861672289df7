"""The task or the steps with which a job calls its functions (docs/design/tasks.md#calls-of-functions)."""

from __future__ import annotations

import inspect
import json
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache
from typing import Any, Final

import prime
from prime._arguments import (
    Source,
    as_template,
    check_keys,
    converts_item,
    escaped,
    is_json,
    params_of,
    sources_of,
    unrendered,
    watch_arguments,
)
from prime._contract import ANNOTATED, CALL, IDLE, NAME_MAX, SECRET, SKIPPED, STORE, TASK_MODULE, VALUES, call_text

Spec = dict[str, Any]
Upstreams = Mapping[str, "str | list[str]"]  # the names of upstream jobs, by the argument that would get their values
_Function = Callable[..., Any]
NOT_CONDITIONAL: Final = "only steps and hooks can be conditional; to exit early, raise prime.Skip in the function"
_PARTITION: Final = {"partition": True}
_OF_STEP: Final = {"for_each", "args", "after", "approval", "when"}  # a step's other keywords are as in YAML
_FOR_IMPORT: Final = ("executor", "config", "env", "secrets")  # a generated step imports the same module


def merge(base: Spec, more: Mapping[str, Any]) -> Spec:
    """Add keys to a spec, and return it. Mappings merge, and lists are joined."""
    for key, value in more.items():
        if isinstance(value, Mapping):
            if not isinstance(base.get(key), dict):
                base[key] = {}
            merge(base[key], value)
        elif isinstance(value, list | tuple) and isinstance(base.get(key), list):
            base[key] = [*base[key], *(one for one in value if one not in base[key])]
        else:
            base[key] = value
    return base


def listed(value: Any) -> list[Any]:
    """Return the values of a keyword that takes one value or a list."""
    return [*value] if isinstance(value, list | tuple) else [value]


def layers(function: object) -> Iterator[object]:
    """Yield a function, and those that its decorators have wrapped."""
    seen = set()
    while function is not None and id(function) not in seen:
        seen.add(id(function))
        yield function
        function = getattr(function, "__wrapped__", None)


def approval_of(keys: Mapping[str, Any]) -> Spec:
    """Return the block `approval` for the keywords of a job or a step. None asks for no approval."""
    return {} if keys.get("approval") is None else {"approval": keys["approval"]}


def constant_items(values: Any) -> tuple[str, str]:
    """Return `for_each.values` for constants or a template, and the form of its items. Raises ValueError."""
    if isinstance(values, str):
        return values, "plain"
    if not isinstance(values, Iterable):
        raise TypeError(f"for_each: expected a list, a step or an upstream job, got {type(values).__name__}")
    if is_json(values := [*values]):
        return escaped(values), "plain"
    from prime._encoding import to_json

    return escaped([*map(to_json, values)]), "tagged"


class Calls:
    """The calls of one job. Its constructor raises ValueError, TypeError.

    Attributes:
        spec: the keys of the job that call its functions.
        modules: those of its functions.
        tick_inputs: the upstream jobs that a function reads with `prime.Ticks`.
        has_run: whether a function takes the argument `run`.
        warnings: about its items.
        side_steps: the steps whose skip reaches the job's function only because that runs last.
    """

    def __init__(self, job: prime.Job, upstreams: Upstreams, job_named: Callable[[object], str]) -> None:
        """job_named: returns the name of the job that a function defines, or ""."""
        assert job.function is not None
        self._keys = job.keys
        self._upstreams = upstreams
        self._job_named = job_named
        self._functions = _functions(job.function, job.keys.get("steps", ()), upstreams)
        self._sources: dict[str, dict[str, Source]] = {}
        self._steps: dict[str, Spec] = {}
        self._inputs: list[str] = []
        self.warnings: list[str] = []
        *before, last = self._functions
        for name in before:
            try:
                self._add(name, _step_keys(self._functions[name]) or {})
            except (ValueError, TypeError) as error:  # noqa: PERF203  the message names the step
                raise ValueError(f"step {name}: {error}") from None
        own: Spec = {key: job.keys[key] for key in ("for_each", "args", "approval") if key in job.keys}
        if "values" in job.keys.get("task", {}).get("for_each", {}):
            own["for_each"] = ""  # a template, which the keyword `task` replaces
        if (_step_keys(job.function) or {}).get("when") is not None:
            raise ValueError(f"when: {NOT_CONDITIONAL}")
        self._add(last, {**(_step_keys(job.function) or {}), **own})
        needed = self._reaching(self._steps[last]["after"])
        self.spec = self._spec(job.function, last)
        self.side_steps = self._side_steps(last, needed)
        self.modules = [*dict.fromkeys(function.__module__ for function in self._functions.values())]
        every = [source for sources in self._sources.values() for source in sources.values()]
        self.tick_inputs = {name for source in every for name in listed(source.get("ticks", []))}
        self.has_run = any("run" in source for source in every)
        if text := next(filter(None, map(unrendered, every)), ""):
            why = "only variables such as {{ .proj.schema }} are rendered"
            cure = "use `run`, a param or prime.Secret, or write the text inside the function"
            raise ValueError(f"args: {text} would be left as is, because {why}; {cure}")

    def _spec(self, function: _Function, last: str) -> Spec:
        keys = self._keys
        calls = [(self._functions[name], sources) for name, sources in self._sources.items()]
        params = params_of(calls, [*_trigger_params(keys), *_json_params(keys)])
        more = {"description": inspect.getdoc(function), "params": params}
        spec = {key: value for key, value in {**more, "inputs": [*dict.fromkeys(self._inputs)]}.items() if value}
        task = dict(keys.get("task", {}))
        if len(self._steps) == 1 and "steps" not in keys and _step_keys(function) is None:
            own = {key: value for key, value in self._steps[last].items() if key != "after"}
            return {**spec, "task": merge({"name": "python", **own}, task)}
        spec |= {"task": {"window": task.pop("window")}} if "window" in task else {}
        merge(self._steps[last], {"for_each": task.pop("for_each")} if "for_each" in task else {})
        awaited = {name for step in self._steps.values() for name in step.get("after", ())}
        merge(self._steps[last], {"after": [name for name in self._steps if name not in {*awaited, last}]})
        task["task"] = task.pop("name", "python")
        steps = {name: merge(merge({}, task), step) for name, step in self._steps.items()}
        for name in steps.keys() - self._functions.keys():  # a generated step has no item
            for part in steps[name].keys() & {"config", "env"}:
                steps[name][part] = {key: text for key, text in steps[name][part].items() if ".item" not in str(text)}
        return {**spec, "steps": steps}

    def _reaching(self, awaited: Iterable[str]) -> set[str]:
        """Return some steps, and the earlier ones whose skip spreads to them."""
        found = set[str]()
        pending = [*awaited]
        while pending:
            name = pending.pop()
            if name not in found and self._steps[name].get("trigger_rule", "all_success") == "all_success":
                pending += self._steps[name]["after"]
            found.add(name)
        return found

    def _side_steps(self, last: str, needed: set[str]) -> dict[str, _Function]:
        if "steps" not in self.spec or "trigger_rule" in self.spec["steps"][last]:
            return {}
        implied = self._reaching(self._steps[last]["after"]) - needed
        return {name: function for name, function in self._functions.items() if name in implied}

    def _add(self, name: str, keys: Mapping[str, Any]) -> None:
        """Add the step that calls a function."""
        function = self._functions[name]
        others = [other for other in [*self._functions][:-1] if other != name]
        given: dict[str, Source] = {argument: {"job": jobs} for argument, jobs in self._upstreams.items()}
        given |= {other: {"step": other} for other in others}
        if self._keys.get("partitions") and given.setdefault("partition", _PARTITION) is not _PARTITION:
            raise ValueError("partitions: the argument `partition` receives the key; rename the step or upstream job")
        step: Spec = {"after": [self._step_named(one, "after") for one in listed(keys.get("after", []))]}
        reads: Spec = {}
        if "for_each" in keys:
            step["for_each"], source, split = self._items(keys["for_each"], function, keys)
            given.setdefault("item", source)
            reads = {"item": split} if split else {}
        if name == [*self._functions][-1]:
            reads["after"] = step["after"]  # so that an agent does not warn when one of them skips the function
        declared = [*self._keys.get("params", ()), *_trigger_params(self._keys)]
        sources = self._sources[name] = sources_of(function, given, keys.get("args", {}), declared)
        if any("state" in source for source in sources.values()) and not self._keys.get("state"):
            raise ValueError('prime.State requires the `state` keyword with initial values, such as state={"last": ""}')
        if any("partition_secret" in source for source in sources.values()) and not self._keys.get("partitions"):
            raise ValueError("prime.PartitionSecret requires the `partitions` keyword; add it, or use prime.Secret")
        if sources.get("partition") == {"partition": ANNOTATED} and not isinstance(self._keys["partitions"], str):
            check_keys(function, self._keys["partitions"])
        merge(step, self._task(function, sources, reads))
        merge(step, approval_of(keys))
        merge(step, self.condition(keys.get("when")))
        self._steps[name] = merge(step, {key: value for key, value in keys.items() if key not in _OF_STEP})

    def _task(self, function: _Function, sources: Mapping[str, Source], reads: Spec, split: str = "") -> Spec:
        """Return the keys of a step that imports a function, and reads these sources."""
        jobs = [job for one in sources.values() for job in listed(one.get("job", one.get("ticks", [])))]
        steps = [one["step"] for one in sources.values() if "step" in one]
        self._inputs += jobs
        reads = {"jobs": [*dict.fromkeys(jobs)], "steps": steps, **reads}
        templates = [(escaped(name), as_template(source)) for name, source in sources.items()]
        config = {
            "FILE": f"-m {TASK_MODULE}",
            CALL: call_text(importable(function), split, templates),
            VALUES: json.dumps({key: value for key, value in reads.items() if value}),
            **({STORE: self._keys["store"]} if "store" in self._keys else {}),
            **{
                SECRET + name: f"{{{{ toJson .{kind}.{one[kind]} }}}}"
                for name, one in sources.items()
                for kind in ("secret", "partition_secret")
                if kind in one
            },
        }
        return {"skip_exit_code": [SKIPPED], "config": config, "after": [*steps, *filter(None, [reads.get("item")])]}

    def _items(self, written: Any, function: _Function, keys: Mapping[str, Any]) -> tuple[Spec, Source, str]:
        """Return the key `for_each` of a step, the source of its items, and the step that splits the list."""
        is_block = isinstance(written, Mapping) and "values" in written
        block = dict(written) if is_block else {"values": written}
        values = block["values"]
        jobs = [job for jobs in self._upstreams.values() for job in listed(jobs)]
        if not (callable(values) or (isinstance(values, str) and values in (*[*self._functions][:-1], *jobs))):
            if isinstance(values, set | frozenset):
                self.warnings.append("for_each: a set has no stable order for the results; use a list, or sorted()")
            values = [*values] if isinstance(values, Iterator) else values  # it is read twice
            text, form = constant_items(values)
            source = _item_source(form, converts=converts_item(function, None if isinstance(values, str) else values))
            return {**block, "values": escaped([IDLE]) if text == "[]" else text}, source, ""
        job = values if isinstance(values, str) else self._job_named(values)
        is_step = any(values is one or values == name for name, one in [*self._functions.items()][:-1])
        if job and not is_step and job not in jobs:
            raise ValueError(f"for_each: {job} is not upstream of this job; add it to `after` or `needs`")
        source = {"job": job} if job and not is_step else {"step": self._step_named(values, "for_each")}
        (producer,) = source.values()
        split = f"each-{producer}".replace("/", "-")[:NAME_MAX]
        if split not in self._steps:
            place = {key: keys[key] for key in _FOR_IMPORT if key in keys}
            self._steps[split] = merge(self._task(function, {"values": source}, {}, producer), place)
            if "step" in source:  # if the producer is skipped, there is nothing to split
                merge(self._steps[split], self.condition((_step_keys(self._functions[producer]) or {}).get("when")))
        template = f'{{{{ toJson (index .tasks "{split}").outputs.return_value }}}}'
        return {**block, "values": template}, _item_source("split", converts=converts_item(function, None)), split

    def condition(self, when: object) -> Spec:
        """Return the keys for a `when` keyword. A step becomes a template that reads its value, and is awaited."""
        if when is None:
            return {}
        if isinstance(when, bool):
            return {"when": json.dumps(when)}
        if isinstance(when, str) and when not in self._functions:
            return {"when": when}
        if getattr(when, "__name__", "") == "<lambda>":
            raise TypeError("when: a lambda is not supported; write a step that returns a bool, and add it to `steps`")
        if not (isinstance(when, str) or callable(when)):
            raise TypeError(f"when: expected a template or a step that returns a bool, got {type(when).__name__}")
        step = self._step_named(when, "when")
        return {"when": f"{{{{ .tasks.{step}.outputs.return_value }}}}", "after": [step]}

    def _step_named(self, step: object, keyword: str) -> str:
        for name, function in self._functions.items():
            if step is function or step == name:
                return name
        raise ValueError(f"{keyword}: {getattr(step, '__name__', step)} is not a step of this job; add it to `steps`")


def _item_source(form: str, *, converts: bool) -> Source:
    return {"item": form, ANNOTATED: True} if converts else {"item": form}


def _functions(own: _Function, steps: object, upstreams: Upstreams) -> dict[str, _Function]:
    """Return the functions of a job by their names. Its own is the last one."""
    if not isinstance(steps, list | tuple) or not all(callable(one) and hasattr(one, "__name__") for one in steps):
        raise TypeError("steps: expected a list of functions; for steps with other tasks, use prime.spec")
    functions: dict[str, _Function] = {}
    for function in (*steps, own):
        name = importable(function).partition(":")[2]
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise ValueError(f"{name} uses `yield`, so calling it would run none of its code; return a value or a list")
        if name in functions:
            raise ValueError(f"steps: duplicate step {name}; list each function once, and omit the job's own function")
        if function is not own and (name in upstreams or name in ("run", "item")):
            raise ValueError(f"steps: {name} is a reserved name or an upstream job; rename the function")
        functions[name] = function
    return functions


def _step_keys(function: _Function) -> dict[str, Any] | None:
    """Return the keywords of `@prime.step`, None if a function does not have that decorator."""
    return next((prime.STEPS[id(one)][1] for one in layers(function) if id(one) in prime.STEPS), None)


def importable(function: _Function, advice: str = "and pass what differs in `args`") -> str:
    """Return `module:name`, by which a task finds a function with all of its decorators."""
    module = getattr(function, "__module__", "")
    name = getattr(function, "__name__", "")
    found = getattr(sys.modules.get(module), name, None)
    outer = found.function if isinstance(found, prime.Job) else found
    if not any(one is function for one in layers(outer)) or _is_in_loop(function):
        remedy = f"define it once at the top level of a module, {advice}"
        decorators = "other decorators must use functools.wraps"
        raise ValueError(f"tasks cannot import the function {name or function!r} by name; {remedy}; {decorators}")
    return f"{module}:{name}"


@cache
def _definitions() -> dict[object, set[int]]:
    found: dict[object, set[int]] = {}
    for job in prime.DEFINED:
        inner = inspect.unwrap(job.function or job)
        found.setdefault(id(getattr(inner, "__code__", job)), set()).add(id(inner))
    return found


def _is_in_loop(function: _Function) -> bool:
    """Return whether the same `def` has made the functions of several jobs."""
    return len(_definitions().get(id(getattr(inspect.unwrap(function), "__code__", None)), ())) > 1


def _trigger_params(keys: Mapping[str, Any]) -> list[str]:
    """Return the params that the trigger of a job sets."""
    trigger = keys.get("trigger")
    if not isinstance(trigger, Mapping) or trigger.keys().isdisjoint({"webhook", "files", "watch"}):
        return []
    names_headers = isinstance(trigger.get("webhook"), Mapping) and trigger["webhook"].get("headers")
    return ["event", "headers"] if names_headers else ["event"]


def _json_params(keys: Mapping[str, Any]) -> list[str]:
    """Return the params that the keyword `params` declares as JSON."""
    params = keys["params"] if isinstance(keys.get("params"), Mapping) else {}
    return [name for name, param in params.items() if isinstance(param, Mapping) and param.get("type") == "json"]


def watch_keys(written: object) -> Spec:
    """Return `trigger.watch` for a function, or for a dict with a function. Raises ValueError, TypeError."""
    keys = dict(written) if isinstance(written, Mapping) else {"function": written}
    function = keys.get("function")
    if not callable(function) or isinstance(function, prime.Job):
        raise TypeError(f"trigger.watch: expected a function that yields prime.Event, got {type(function).__name__}")
    if not is_json(keys.get("state")):
        raise TypeError("trigger.watch.state: expected a dict of JSON values; write dates as strings")
    name = importable(function, "and write one function for each source")
    arguments = watch_arguments(function)
    if keys.get("state") and "state" not in arguments.values():
        raise TypeError(f"trigger.watch.state: {name} does not use it; add an argument such as `cursor: prime.State`")
    return {**keys, "function": name, "arguments": arguments}
