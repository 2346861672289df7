"""The keywords of a job, such as `cron` and `run`: short forms of the keys that they stand for.

Every kind of file goes through `expand`, before `inherit.py` merges it with others. It works on located nodes, so each
value keeps its spelling and its place.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final, TypeGuard

from agent.jobspec.errors import Severity
from agent.jobspec.files.commands import SHELL, read_command
from agent.jobspec.files.item_lists import as_values
from agent.jobspec.files.nodes import entry_at, node_at, text_at, with_value, without
from agent.jobspec.jobspec import INCREMENTAL
from agent.jobspec.yaml_document import Entry, MappingNode, Node, Problems, Scalar, Sequence, is_null, kind_of

JOB_KEYWORDS: Final = {
    "run": "task.config.SCRIPT",
    "requirements": "task.requirements",
    "cron": "schedule.interval",
    "times": "schedule.times",
    "start": "schedule.start_date",
    "timezone": "schedule.location",
    "window": "task.window.size",
    "after": "schedule.after",
    "needs": "dependencies",
    "retries": "behavior.retry.count",
    "retry_delay": "behavior.retry.delay",
    "timeout": "task.timeout",
    "notify": "behavior.notify",
    "for_each": "task.for_each.values",
    "approval": "task.approval",
    "pool": "metadata.scheduler.pool",
    "memory": "metadata.resource.request.memory",
    "lookback": "behavior.lookback",
    "on_stale": "behavior.on_stale",
    "check_rows": "behavior.check_rows",
    "compare_data": "behavior.compare_data",
    "expect_gaps": "behavior.expect_gaps",
    "batch_size": "behavior.batch_size",
}
"""The key that each keyword sets. `_Expansion` has a method for those that do more."""
INSTANCE_KEYWORDS: Final = {"run": "config.SCRIPT", "retries": "retry.count", "retry_delay": "retry.delay"}
"""The same for the keywords of a step or a hook."""
IN_SECONDS: Final = ("retry_delay", "lookback", "every", "patience", "settle")
"""The keywords, and the keys of a watcher, for which a number means seconds."""

_OF_ONE_TASK: Final = ("run", "for_each", "approval")
_OF_WINDOW: Final = ("size", "preset", "shift_by", "offset", "truncate_to")
_NUMBER: Final = re.compile(r"-?[0-9]+(\.[0-9]+)?")
_MEANT_AS_SECONDS_MIN: Final = 3600  # a smaller `lookback` is probably meant as days, hours or ticks
_JOB_NAMES: Final = "a job name or a list of job names"


class Implied(Scalar):
    """A value that follows from a keyword. A written key replaces it without a warning."""

    __slots__ = ()


def expand(document: Node | None, problems: Problems) -> Node | None:
    """Return a job or a `this.yaml` with keys in place of its keywords. Raises nothing."""
    if not isinstance(document, MappingNode):
        return document
    keywords = keywords_in(document)
    job = _Expansion(without(document, keywords) if keywords else document, "", problems)
    job.expand_instances()
    job.expand_watcher()
    for name, entry in keywords.items():
        if name == "window" or not is_null(entry.value):
            job.expand(name, entry)
    if "timezone" in keywords and not is_null(keywords["timezone"].value):
        job.expand_timezone(keywords["timezone"])
    return job.node


def window_path(job: Node | None) -> str:
    """Return the path of a job's window."""
    return "task.window" if node_at(job, "steps") is None else "window"


def keywords_in(document: Node | None) -> dict[str, Entry]:
    """Return the top-level keywords of a job or a `this.yaml`."""
    entries = document.entries if isinstance(document, MappingNode) else {}
    return {name: entry for name, entry in entries.items() if name in JOB_KEYWORDS and _is_keyword(name, entry)}


def _is_keyword(name: str, entry: Entry) -> bool:
    """Return false for the long forms of `window` and `notify`, which Optimus files can have at the top level."""
    if name == "notify":
        return _is_texts(entry.value) or is_null(entry.value)
    return name != "window" or isinstance(entry.value, Scalar)


class _Expansion:
    """A job, a step or a hook, to which the keys for its keywords are added. path: its place in problems."""

    def __init__(self, node: MappingNode, path: str, problems: Problems) -> None:
        self.node = node
        self._path = path
        self._problems = problems

    def expand_instances(self) -> None:
        """Expand the keywords of a job's steps and hooks. Beside steps, a `task` can still hold the job's window."""
        if isinstance(steps := node_at(self.node, "steps"), MappingNode):
            entries = {
                name: Entry(entry.position, self._instance(entry.value, f"steps.{name}.", "task"))
                for name, entry in steps.entries.items()
            }
            self.node = with_value(self.node, "steps", MappingNode(entries, steps.position))
            if isinstance(task := node_at(self.node, "task"), MappingNode) and task.entries.keys() == {"window"}:
                self.node = _put(without(self.node, {"task"}), ["window"], task.entries["window"])
        if isinstance(hooks := node_at(self.node, "hooks"), Sequence):
            items = [self._instance(hook, f"hooks[{index}].", "name") for index, hook in enumerate(hooks.items)]
            self.node = with_value(self.node, "hooks", Sequence(items, hooks.position))

    def expand_watcher(self) -> None:
        """Give a unit to each duration of a job's watcher that is a number."""
        trigger = node_at(self.node, "trigger")
        for kind in ("files", "watch"):
            if trigger is not None and isinstance(keys := node_at(trigger, kind), MappingNode):
                entries = {key: Entry(one.position, _with_unit(key, one.value)) for key, one in keys.entries.items()}
                trigger = with_value(trigger, kind, MappingNode(entries, keys.position))
                self.node = with_value(self.node, "trigger", trigger)

    def _instance(self, node: Node, path: str, plugin_key: str) -> Node:
        if not isinstance(node, MappingNode):
            return node
        instance = _Expansion(without(node, INSTANCE_KEYWORDS), path, self._problems)
        for name, key in INSTANCE_KEYWORDS.items():
            if name == "run" and (run := entry_at(node, name)):
                instance._run(run, "", plugin_key)
            elif entry := entry_at(node, name):
                instance._set(name, key, entry, _with_unit(name, entry.value))
        if isinstance(after := node_at(node, "after"), Scalar):
            instance.node = with_value(instance.node, "after", Sequence([after], after.position))
        if (for_each := entry_at(node, "for_each")) and not isinstance(for_each.value, MappingNode):
            instance.node = without(instance.node, {"for_each"})
            instance._for_each("for_each.values", for_each)
        return instance.node

    def expand(self, name: str, entry: Entry) -> None:
        """Add the keys for one keyword of a job."""
        steps = node_at(self.node, "steps")
        match name:
            case _ if steps is not None and name in _OF_ONE_TASK:
                self._reject(name, entry, "not allowed on a job with steps", "set it on one of the steps")
            case "timeout" | "requirements" if steps is not None:
                self._give_to_steps(name, entry, steps)
            case "run":
                self._run(entry, "task.", "name")
            case "window":
                self._window(entry)
            case "timezone":
                pass  # it depends on the other keywords
            case "after" | "needs":
                self._upstreams(name, entry)
            case "notify":
                self._notify(entry)
            case "for_each" if isinstance(entry.value, MappingNode):
                self._set(name, "task.for_each", entry, entry.value)
            case "for_each":
                self._for_each(JOB_KEYWORDS[name], entry)
            case "memory" if _is_number(entry.value):  # it would mean bytes
                self._reject(name, entry, f"expected a size with a unit, such as 512Mi or 4Gi, got {entry.value.text}")
            case "lookback" if _is_number(entry.value) and float(entry.value.text) < _MEANT_AS_SECONDS_MIN:
                self._reject(name, entry, f"{entry.value.text} would mean seconds", 'add a unit, such as "3d" or "6h"')
            case _:
                self._set(name, JOB_KEYWORDS[name], entry, _with_unit(name, entry.value))

    def _run(self, run: Entry, prefix: str, plugin_key: str) -> None:
        """Make a command the script of a `shell` task. prefix: the path of that task."""
        task = node_at(self.node, "task") if prefix else self.node
        command = read_command(run, task, plugin_key, f"{self._path}run", self._problems)
        stand_in = _implied("true", run)  # so that an error is not followed by "nothing to run"
        self._set("run", prefix + plugin_key, run, _implied(SHELL, run))
        self._set("run", f"{prefix}config.SCRIPT", run, command or stand_in)

    def _for_each(self, path: str, for_each: Entry) -> None:
        try:
            values = as_values(for_each.value)
        except ValueError as error:
            self._reject("for_each", for_each, str(error))
        else:
            self._set("for_each", path, for_each, values)

    def _give_to_steps(self, name: str, entry: Entry, steps: Node) -> None:
        """Make a keyword the default of the steps that it suits."""
        if not isinstance(steps, MappingNode):
            return
        suited = {
            key: Entry(step.position, _put(step.value, [name], entry))
            for key, step in steps.entries.items()
            if isinstance(step.value, MappingNode) and (name == "timeout" or text_at(step.value, "task") in ("", SHELL))
        }
        if name == "requirements" and not suited:
            self._reject(name, entry, "applies to steps with `run`, but the job has none", "remove it")
        self.node = with_value(self.node, "steps", MappingNode(steps.entries | suited, steps.position))

    def _window(self, entry: Entry) -> None:
        """Set a window whose every period must be loaded. Null blanks each key that the job could inherit."""
        window = window_path(self.node)
        if is_null(entry.value):
            if not (text_at(self.node, f"{window}.size") or text_at(self.node, f"{window}.preset")):
                for key in _OF_WINDOW:
                    self._set("window", f"{window}.{key}", entry, Implied("", False, entry.position))
            return
        assert isinstance(entry.value, Scalar)
        self._set("window", f"{window}.{'preset' if entry.value.text == INCREMENTAL else 'size'}", entry, entry.value)
        if node_at(self.node, "state") is None:
            self._set("window", "behavior.needs_ticks", entry, _implied("all", entry))

    def expand_timezone(self, entry: Entry) -> None:
        """Set the time zone of a job's schedule, and of its window, where it outranks an inherited `location`."""
        self._set("timezone", JOB_KEYWORDS["timezone"], entry, entry.value)
        window = window_path(self.node)
        has_schedules_zone = text_at(self.node, f"{window}.preset") and node_at(self.node, "schedule.after") is None
        if (
            isinstance(entry.value, Scalar)
            and text_at(self.node, "version") not in ("1", "2")
            and not has_schedules_zone
        ):
            self._set("timezone", f"{window}.location", entry, Implied(entry.value.text, False, entry.value.position))

    def _upstreams(self, name: str, entry: Entry) -> None:
        """Add a dependency on each job that has none. The first job in `after` starts the runs, which implies one."""
        if not _is_texts(entry.value):
            self._reject(name, entry, f"expected {_JOB_NAMES}, got {kind_of(entry.value)}")
            return
        jobs = _items(entry.value)
        if name == "after" and jobs:
            if node_at(self.node, JOB_KEYWORDS[name]) is not None:
                self._reject(name, entry, "conflicts with schedule.after", "remove one of them")
                return
            self._set(name, JOB_KEYWORDS[name], entry, jobs.pop(0))
        written = node_at(self.node, "dependencies")
        named = {text_at(item, "job") for item in written.items} if isinstance(written, Sequence) else set()
        new = {job.text: job for job in jobs if isinstance(job, Scalar) and job.text not in named}
        if new:
            items: list[Node] = [_mapping({"job": job}, job) for job in new.values()]
            self._set(name, "dependencies", entry, Sequence(items, entry.position))

    def _notify(self, entry: Entry) -> None:
        if channels := _items(entry.value):
            item = _mapping({"on": _implied("problem", entry), "channels": Sequence(channels, entry.position)}, entry)
            self._set("notify", JOB_KEYWORDS["notify"], entry, Sequence([item], entry.position))

    def _set(self, name: str, path: str, keyword: Entry, value: Node) -> None:
        """Add the value of a keyword at a path. A value that is written there wins, and lists are joined."""
        written = node_at(self.node, path)
        if written is not None and not isinstance(value, Implied) and _replaces(written, value):
            self._warn(name, keyword, f"has no effect, because {path} is also set; remove one of them")
        self.node = _put(self.node, path.split("."), Entry(keyword.position, value))

    def _reject(self, name: str, entry: Entry, message: str, hint: str = "") -> None:
        self._problems.add(entry.position, self._path + name, message, hint=hint)

    def _warn(self, name: str, entry: Entry, message: str) -> None:
        self._problems.add(entry.position, self._path + name, message, Severity.WARNING)


def _put(mapping: MappingNode, path: list[str], entry: Entry) -> MappingNode:
    """Return a mapping with a default at a path. What is not a mapping on the way stays, for the reader to report."""
    key, *below = path
    present = mapping.entries.get(key)
    if present is None or is_null(present.value):
        present = Entry(entry.position, MappingNode({}, entry.position)) if below else entry
    elif not below:
        present = Entry(present.position, _joined(present.value, entry.value))
    if below and isinstance(present.value, MappingNode):
        present = Entry(present.position, _put(present.value, below, entry))
    return MappingNode({**mapping.entries, key: present}, mapping.position)


def _joined(written: Node, default: Node) -> Node:
    if isinstance(written, Sequence) and isinstance(default, Sequence):
        texts = set(_texts(default))
        others = (item for item in written.items if not (isinstance(item, Scalar) and item.text in texts))
        return Sequence([*default.items, *others], written.position)
    if isinstance(written, MappingNode) and isinstance(default, MappingNode):
        for key, entry in default.entries.items():
            written = _put(written, [key], entry)
    return written


def _replaces(written: Node, value: Node) -> bool:
    """Return whether nothing of a keyword's value remains beside a written one."""
    if isinstance(written, Scalar) and isinstance(value, Scalar):
        return written.text != value.text
    return type(written) is not type(value)


def _mapping(values: Mapping[str, Node], place: Node | Entry) -> MappingNode:
    return MappingNode({key: Entry(place.position, value) for key, value in values.items()}, place.position)


def _implied(word: str, keyword: Entry) -> Implied:
    return Implied(word, True, keyword.position)


def _with_unit(name: str, value: Node) -> Node:
    return Scalar(f"{value.text}s", False, value.position) if name in IN_SECONDS and _is_number(value) else value


def _is_number(node: Node) -> TypeGuard[Scalar]:
    return isinstance(node, Scalar) and node.plain and _NUMBER.fullmatch(node.text) is not None


def _is_texts(node: Node) -> bool:
    return all(isinstance(item, Scalar) and not is_null(item) for item in _items(node))


def _items(node: Node) -> list[Node]:
    """Return the values of a keyword that takes one value or a list."""
    return [*node.items] if isinstance(node, Sequence) else [node]


def _texts(node: Sequence) -> Iterator[str]:
    return (item.text for item in node.items if isinstance(item, Scalar))
