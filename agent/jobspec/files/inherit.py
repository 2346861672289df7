"""The merging of `this.yaml` files into the documents below them.

Merging works on located nodes, before any value is read from them. So an inherited value keeps its place in its
`this.yaml`, and an explicit `false` or `0` is a value like any other. The nearest document wins:

- scalars fill keys that are absent or null; mappings (`labels`, `config`, `metadata`, ...) merge key by key. In
  `labels`, `config` and `env` a key without a value counts as given;
- a key replaces inherited keys that say the same in another way, as `schedule.after` replaces `interval`;
- a name in `config`, `env` or `secrets` replaces the same inherited name in the other two;
- a job with `steps` inherits the window of `task`, and each step inherits its other keys;
- only shell commands inherit `requirements`;
- what a keyword implies is not inherited by a job that contradicts it, as one with `state` does `needs_ticks: all`;
- of a window a job inherits only the keys that its version has;
- lists of `LIST_KEYS` merge item by item if the items' keys are equal, and other inherited items are appended;
- lists of `UNIONS` keep their own items and append the inherited ones that are new. `files: []`, `allow: []`,
  `secrets: []` and `artifacts: []` inherit none;
- any other list is taken whole, and so are `partitions` and the body of a webhook.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import lru_cache
from typing import Final

from agent.jobspec.check_names import Check
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.files.commands import SHELL, inherited_images
from agent.jobspec.files.keywords import Implied, expand
from agent.jobspec.files.nodes import entry_at, node_at, text_at, with_value, without
from agent.jobspec.yaml_document import Entry, MappingNode, Node, Problems, Scalar, compose, is_null, kind_of
from agent.jobspec.yaml_document import Sequence as SequenceNode

LIST_KEYS: Final = {
    "behavior.notify": ("on",),
    "behavior.webhook": ("on",),
    "behavior.webhook[].endpoints": ("url",),
    "dependencies": ("job", "type", "http.name"),
    "hooks": ("name", "instance"),
}
"""Lists that merge item by item, with the keys that identify an item."""

_CLEARABLE: Final = frozenset(  # `[]` inherits no items
    {"files", "allow", *(f"{holder}{key}" for holder in ("", "task.", "hooks[].") for key in ("secrets", "artifacts"))}
)
UNIONS: Final = _CLEARABLE | {"behavior.notify[].channels"}

_VARIABLE_KEYS: Final = ("config", "env", "secrets")

_WHOLE: Final = ("partitions", "behavior.webhook[].endpoints[].body")  # a mix of two bodies would fit no service

_ALWAYS_INHERITED: Final = ("owner", "edition")  # from the project file, which is not to blame for a job's mistake

NEVER_INHERITED: Final = "name"
"""The key that belongs to one job alone."""

_OF_OTHER_VERSIONS: Final = {"1": ("shift_by", "location"), "2": ("shift_by", "location"), "3": ("offset",)}
"""For each version of a job, the keys that its window does not have."""

_RIVALS: Final[dict[str, dict[str, tuple[str, ...]]]] = {
    "schedule": {
        "after": ("interval", "times", "final"),
        "interval": ("after", "times", "final"),
        "times": ("after", "interval"),
    },
    "task.window": {
        "preset": ("size", "offset", "shift_by", "truncate_to", "location"),
        **dict.fromkeys(("size", "offset", "truncate_to"), ("preset",)),
    },
}
"""For some mappings, the inherited keys that each own key replaces."""


def inherit(node: Node | None, parents: Sequence[tuple[str, str]], problems: Problems) -> Node | None:
    """Merge a job's document with its `this.yaml` files. Return the merged root; raises nothing.

    A root that is not a mapping is returned unchanged.

    Args:
        node: the job's root.
        parents: (file, text) of the `this.yaml` files, nearest first.
        problems: new problems are added here.
    """
    documents = [_parent(text, file) for file, text in parents]
    problems.extend(problem for _parent_node, found in documents for problem in found)
    if not (parents and isinstance(node, MappingNode)):
        return node
    has_steps = node_at(node, "steps") is not None and node_at(node, "task") is None
    job = _window_in_task(node) if has_steps else node
    for parent, _found in documents:
        if parent is not None:
            job = _mappings(job, _window_in_task(parent) if has_steps else parent, "", problems)
    job = _with_window_of_version(job)
    if has_steps:
        job = _with_task_in_steps(job, problems)
    elif (task := node_at(job, "task")) is not None:
        job = with_value(job, "task", _without_foreign_requirements(task, "name", job.position.file))
    problems.extend(inherited_images(job))
    return job


def _window_in_task(document: MappingNode) -> MappingNode:
    """Move a top-level `window` to where it is merged with the `task.window` of other documents."""
    task = node_at(document, "task") or MappingNode({}, document.position)
    if not isinstance(task, MappingNode):
        return document
    window = {key: entry for key, entry in document.entries.items() if key == "window"}
    task = MappingNode(task.entries | window, task.position)
    return MappingNode({**without(document, window).entries, "task": Entry(task.position, task)}, document.position)


def _with_task_in_steps(job: MappingNode, problems: Problems) -> MappingNode:
    """Undo `_window_in_task`, and merge the other inherited keys of `task` into each step."""
    task = job.entries["task"].value
    assert isinstance(task, MappingNode)
    if for_each := entry_at(task, "for_each"):
        message = f"does not apply to the steps in {job.position.file}; set `for_each` on a step"
        problems.add(for_each.position, "task.for_each", message, Severity.WARNING, check=Check.IGNORED_SETTING)
    shared = without(task, {"window", "for_each"})
    defaults = {"task" if key == "name" else key: entry for key, entry in shared.entries.items()}
    steps = job.entries["steps"].value
    if defaults and isinstance(steps, MappingNode):
        entries = {}
        for name, entry in steps.entries.items():
            step = _merge(entry.value, MappingNode(defaults, task.position), "task", problems)
            entries[name] = Entry(entry.position, _without_foreign_requirements(step, "task", job.position.file))
        job = with_value(job, "steps", MappingNode(entries, steps.position))
    window = {key: entry for key, entry in task.entries.items() if key == "window"}
    return MappingNode(without(job, {"task"}).entries | window, job.position)


def _without_foreign_requirements(task: Node, plugin_key: str, own_file: str) -> Node:
    """Remove inherited `requirements` from a task or step that runs no shell command."""
    requirements = node_at(task, "requirements")
    if requirements is None or requirements.position.file == own_file or text_at(task, plugin_key) == SHELL:
        return task
    return without(task, {"requirements"})


def _with_window_of_version(job: MappingNode) -> MappingNode:
    """Remove the inherited or implied keys of a window that are meant for jobs of other versions."""
    task = job.entries.get("task")
    window = task.value.entries.get("window") if task and isinstance(task.value, MappingNode) else None
    if task is None or window is None or not isinstance(window.value, MappingNode):
        return job
    entries = window.value.entries.items()
    inherited = {
        key for key, one in entries if one.position.file != job.position.file or isinstance(one.value, Implied)
    }
    foreign = inherited.intersection(_OF_OTHER_VERSIONS.get(text_at(job, "version"), ()))
    return with_value(job, "task", with_value(task.value, "window", without(window.value, foreign)))


@lru_cache(maxsize=64)
def _parent(text: str, file: str) -> tuple[MappingNode | None, tuple[Problem, ...]]:
    """Compose a `this.yaml` once for all jobs below it. Nodes are never changed, so they can be shared."""
    problems = Problems()
    node = expand(compose(text, file, problems), problems)
    if node is not None and not isinstance(node, MappingNode):
        problems.add(node.position, "", "expected a mapping")
        node = None
    if node is not None and NEVER_INHERITED in node.entries:
        position = node.entries[NEVER_INHERITED].position
        problems.add(position, NEVER_INHERITED, "has no effect, because names are not inherited", Severity.WARNING)
        node = without(node, {NEVER_INHERITED})
    if batch_size := entry_at(node, "behavior.batch_size"):
        message = (
            "cannot be inherited, because it depends on each job's code; set it in the jobs that are safe to batch"
        )
        problems.add(batch_size.position, "behavior.batch_size", message)
    trigger = node.entries["trigger"].value if node is not None and "trigger" in node.entries else None
    for key, entry in trigger.entries.items() if isinstance(trigger, MappingNode) else ():
        if key in ("files", "watch", "success"):
            problems.add(entry.position, f"trigger.{key}", "cannot be inherited; set it in the job that it starts")
    return node, problems.listed()


def _merge(own: Node, inherited: Node, path: str, problems: Problems) -> Node:
    if is_null(inherited) or path in _WHOLE:
        return own
    if isinstance(own, MappingNode) and isinstance(inherited, MappingNode):
        return _mappings(own, inherited, path, problems)
    if isinstance(own, SequenceNode) and isinstance(inherited, SequenceNode):
        if path in LIST_KEYS:
            return _lists(own, inherited, path, problems)
        if path in UNIONS and (own.items or path not in _CLEARABLE):
            return _union(own, inherited)
        return own
    if not (isinstance(inherited, Scalar) and (isinstance(own, Scalar) or path in _ALWAYS_INHERITED)):
        problems.add(inherited.position, path.replace("[]", ""), _mismatch(own))
    return own


def _mismatch(own: Node) -> str:
    kind = "a string" if isinstance(own, Scalar) else kind_of(own)
    place = f"{own.position.file}:{own.position.line}"
    return f"cannot merge this value with {kind} at {place}; both must be the same type"


def _mappings(own: MappingNode, inherited: MappingNode, path: str, problems: Problems) -> MappingNode:
    inherited = _without_rivals(own, inherited, path)
    if path == "schedule" and not own.entries and _is_given(inherited, "interval"):
        message = f'inherits the schedule from {inherited.position.file}; to clear it, set `interval: ""` here'
        problems.add(own.position, path, message, Severity.WARNING)
    entries = dict(own.entries)
    for key, entry in inherited.entries.items():
        entry_here = entries.get(key)
        if entry_here is None or (is_null(entry_here.value) and not _is_free(path)):
            entries[key] = entry
        else:
            merged = _merge(entry_here.value, entry.value, f"{path}.{key}" if path else key, problems)
            entries[key] = Entry(entry_here.position, merged)
    return MappingNode(entries, own.position)


def _is_given(mapping: MappingNode, key: str) -> bool:
    """Return whether a key has a list or a text that is not blank."""
    entry = mapping.entries.get(key)
    return entry is not None and (isinstance(entry.value, SequenceNode) or bool(text_at(mapping, key).strip()))


def _is_free(path: str) -> bool:
    """Return whether the keys of a mapping are chosen by the user."""
    return path in ("labels", "env") or path.endswith((".config", ".env"))


def _without_rivals(own: MappingNode, inherited: MappingNode, path: str) -> MappingNode:
    """Remove inherited keys if the nearer document sets the same thing in another way."""
    if path in _RIVALS:
        given = (key for key in _RIVALS[path] if _is_given(own, key))
        return without(inherited, {rival for key in given for rival in _RIVALS[path][key]})
    if path in ("task", "hooks[]"):
        return _without_variables_of(own, inherited)
    if not path:
        if (task := inherited.entries.get("task")) and isinstance(task.value, MappingNode):
            names = _names_in(own, "env") | _names_in(own, "secrets")
            inherited = with_value(inherited, "task", _without_names(task.value, _VARIABLE_KEYS, names))
        return _without_variables_of(own, _without_contradicted(own, inherited))
    if path == "metadata":
        # `airflow` is another name for `scheduler`.
        for name, alias in (("airflow", "scheduler"), ("scheduler", "airflow")):
            mine, theirs = own.entries.get(alias), inherited.entries.get(name)
            if mine and theirs and isinstance(mine.value, MappingNode) and isinstance(theirs.value, MappingNode):
                inherited = with_value(inherited, name, without(theirs.value, mine.value.entries))
    return inherited


def _without_contradicted(own: MappingNode, inherited: MappingNode) -> MappingNode:
    """Remove what the inherited keywords `window` and `timezone` imply, if the nearer document contradicts it."""
    size = node_at(own, "task.window.size")
    has_no_window = isinstance(size, Scalar) and not size.text and not text_at(own, "task.window.preset")
    if has_no_window or node_at(own, "state") is not None:
        inherited = _without_implied(inherited, ["behavior", "needs_ticks"])
    if node_at(own, "schedule.location") is not None:
        inherited = _without_implied(inherited, ["task", "window", "location"])
    return inherited


def _without_implied(mapping: MappingNode, path: list[str]) -> MappingNode:
    key, *below = path
    value = node_at(mapping, key)
    if below and isinstance(value, MappingNode):
        return with_value(mapping, key, _without_implied(value, below))
    return without(mapping, {key}) if isinstance(value, Implied) else mapping


def _without_variables_of(own: MappingNode, inherited: MappingNode) -> MappingNode:
    """Remove the inherited environment variables that the nearer document sets with a different key."""
    for key in _VARIABLE_KEYS:
        others = [other for other in _VARIABLE_KEYS if other != key]
        inherited = _without_names(inherited, others, _names_in(own, key))
    return inherited


def _names_in(mapping: MappingNode, key: str) -> set[str]:
    """Return the names in a mapping's `config`, `env` or `secrets`."""
    node = mapping.entries[key].value if key in mapping.entries else None
    if isinstance(node, SequenceNode):
        return {item.text for item in node.items if isinstance(item, Scalar)}
    return set(node.entries) if isinstance(node, MappingNode) else set()


def _without_names(mapping: MappingNode, keys: Collection[str], names: Collection[str]) -> MappingNode:
    """Remove some names from the mappings and lists at these keys."""
    for key in mapping.entries.keys() & keys:
        node = mapping.entries[key].value
        if isinstance(node, MappingNode):
            mapping = with_value(mapping, key, without(node, names))
        elif isinstance(node, SequenceNode):
            items = [item for item in node.items if not (isinstance(item, Scalar) and item.text in names)]
            mapping = with_value(mapping, key, SequenceNode(items, node.position))
    return mapping


def _lists(own: SequenceNode, inherited: SequenceNode, path: str, problems: Problems) -> SequenceNode:
    items = list(own.items)
    positions = {_identity(item, path): index for index, item in reversed(list(enumerate(items)))}
    for item in inherited.items:
        identity = _identity(item, path)
        index = positions.get(identity) if any(identity) else None
        if index is None:
            items.append(item)
        else:
            items[index] = _merge(items[index], item, f"{path}[]", problems)
    return SequenceNode(items, own.position)


def _union(own: SequenceNode, inherited: SequenceNode) -> SequenceNode:
    texts = {item.text for item in own.items if isinstance(item, Scalar)}
    added = [item for item in inherited.items if not (isinstance(item, Scalar) and item.text in texts)]
    return SequenceNode([*own.items, *added], own.position)


def _identity(item: Node, path: str) -> tuple[str, ...]:
    """Return what identifies an item of a list: the texts of its keys."""
    return tuple(text_at(item, key) for key in LIST_KEYS[path])
