"""The merging of `this.yaml` files into the documents below them.

Merging works on located nodes, before any value is read from them. So an inherited value keeps its place in its
`this.yaml`, and an explicit `false` or `0` is a value like any other. The nearest document wins:

- scalars fill keys that are absent or null; mappings (`labels`, `config`, `metadata`, ...) merge key by key. In
  `labels`, `config` and `env` a key without a value counts as given;
- a key replaces inherited keys that say the same in another way, as `schedule.after` replaces `interval`;
- a name in `config`, `env` or `secrets` replaces the same inherited name in the other two;
- a job with `steps` inherits only the window of `task`. Steps that call functions inherit its other keys;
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
from agent.jobspec.yaml_document import Entry, MappingNode, Node, Problems, Scalar, compose, is_null
from agent.jobspec.yaml_document import Sequence as SequenceNode
from prime._contract import VALUES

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
    has_steps = isinstance(node, MappingNode) and "steps" in node.entries and "task" not in node.entries
    if has_steps and parents:
        node = _window_in_task(node)
    for file, text in parents:
        parent, found = _parent(text, file)
        problems.extend(found)
        if isinstance(node, MappingNode) and isinstance(parent, MappingNode):
            node = _mappings(node, parent, "", problems)
    if not (parents and isinstance(node, MappingNode)):
        return node
    node = _with_window_of_version(node)
    return _window_at_top(_with_task_in_calls(node, problems)) if has_steps else node


def _window_in_task(job: Node | None) -> MappingNode:
    """Move the window of a job with steps to where it is merged with the `task.window` of its this.yaml files."""
    assert isinstance(job, MappingNode)
    task = MappingNode({key: entry for key, entry in job.entries.items() if key == "window"}, job.position)
    return MappingNode({**_without(job, {"window"}).entries, "task": Entry(job.position, task)}, job.position)


def _with_task_in_calls(job: MappingNode, problems: Problems) -> MappingNode:
    """Merge the inherited keys of `task` into each step that calls a function, as a job with one function has them."""
    steps = job.entries["steps"].value
    task = _without(job.entries["task"].value, {"name", "window", "for_each"})
    if isinstance(steps, MappingNode):
        for name, entry in steps.entries.items():
            if _text_at(entry.value, f"config.{VALUES}"):
                steps = _with(steps, name, _merge(entry.value, task, "task", problems))
    if (approval := task.entries.get("approval")) and not _has_approval(steps):
        message = (
            f"does not apply to the steps in {job.position.file}, which will start without approval; "
            "set `approval` on a step"
        )
        problems.add(approval.position, "task.approval", message, Severity.WARNING, check=Check.IGNORED_SETTING)
    return _with(job, "steps", steps)


def _has_approval(steps: Node) -> bool:
    entries = steps.entries.values() if isinstance(steps, MappingNode) else ()
    return any(isinstance(step.value, MappingNode) and "approval" in step.value.entries for step in entries)


def _window_at_top(job: MappingNode) -> MappingNode:
    """Undo `_window_in_task`. The other inherited keys of `task` are meant for other jobs."""
    task = job.entries["task"].value
    assert isinstance(task, MappingNode)
    window = {key: entry for key, entry in task.entries.items() if key == "window"}
    return MappingNode({**_without(job, {"task"}).entries, **window}, job.position)


def _with_window_of_version(job: MappingNode) -> MappingNode:
    """Remove the inherited keys of a window that are meant for jobs of other versions."""
    task = job.entries.get("task")
    window = task.value.entries.get("window") if task and isinstance(task.value, MappingNode) else None
    if task is None or window is None or not isinstance(window.value, MappingNode):
        return job
    inherited = {key for key, entry in window.value.entries.items() if entry.position.file != job.position.file}
    foreign = inherited.intersection(_OF_OTHER_VERSIONS.get(_text_at(job, "version"), ()))
    return _with(job, "task", _with(task.value, "window", _without(window.value, foreign)))


def _with(mapping: Node, key: str, value: Node) -> MappingNode:
    assert isinstance(mapping, MappingNode)
    return MappingNode({**mapping.entries, key: Entry(mapping.entries[key].position, value)}, mapping.position)


def _without(mapping: Node, keys: Collection[str]) -> MappingNode:
    assert isinstance(mapping, MappingNode)
    return MappingNode({key: entry for key, entry in mapping.entries.items() if key not in keys}, mapping.position)


@lru_cache(maxsize=64)
def _parent(text: str, file: str) -> tuple[MappingNode | None, tuple[Problem, ...]]:
    """Compose a `this.yaml` once for all jobs below it. Nodes are never changed, so they can be shared."""
    problems = Problems()
    node = compose(text, file, problems)
    if node is not None and not isinstance(node, MappingNode):
        problems.add(node.position, "", "expected a mapping")
        node = None
    if node is not None and NEVER_INHERITED in node.entries:
        position = node.entries[NEVER_INHERITED].position
        problems.add(position, NEVER_INHERITED, "has no effect, because names are not inherited", Severity.WARNING)
        node = _without(node, {NEVER_INHERITED})
    if node is not None and _text_at(node, "behavior.batch_size"):
        message = (
            "cannot be inherited, because it depends on each job's code; set it in the jobs that are safe to batch"
        )
        problems.add(node.entries["behavior"].position, "behavior.batch_size", message)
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
    if not isinstance(own, type(inherited)):
        problems.add(inherited.position, path.replace("[]", ""), _mismatch(own))
    return own


def _mismatch(own: Node) -> str:
    kind = {Scalar: "a string", SequenceNode: "a list", MappingNode: "a mapping"}[type(own)]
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
    return entry is not None and (isinstance(entry.value, SequenceNode) or bool(_text_at(mapping, key).strip()))


def _is_free(path: str) -> bool:
    """Return whether the keys of a mapping are chosen by the user."""
    return path in ("labels", "env") or path.endswith((".config", ".env"))


def _without_rivals(own: MappingNode, inherited: MappingNode, path: str) -> MappingNode:
    """Remove inherited keys if the nearer document sets the same thing in another way."""
    if path in _RIVALS:
        given = (key for key in _RIVALS[path] if _is_given(own, key))
        return _without(inherited, {rival for key in given for rival in _RIVALS[path][key]})
    if path in ("task", "hooks[]"):
        return _without_variables_of(own, inherited)
    if not path:
        if (task := inherited.entries.get("task")) and isinstance(task.value, MappingNode):
            names = _names_in(own, "env") | _names_in(own, "secrets")
            inherited = _with(inherited, "task", _without_names(task.value, _VARIABLE_KEYS, names))
        return _without_variables_of(own, inherited)
    if path == "metadata":
        # `airflow` is another name for `scheduler`.
        for name, alias in (("airflow", "scheduler"), ("scheduler", "airflow")):
            mine, theirs = own.entries.get(alias), inherited.entries.get(name)
            if mine and theirs and isinstance(mine.value, MappingNode) and isinstance(theirs.value, MappingNode):
                inherited = _with(inherited, name, _without(theirs.value, mine.value.entries))
    return inherited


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
            mapping = _with(mapping, key, _without(node, names))
        elif isinstance(node, SequenceNode):
            items = [item for item in node.items if not (isinstance(item, Scalar) and item.text in names)]
            mapping = _with(mapping, key, SequenceNode(items, node.position))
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
    return tuple(_text_at(item, key) for key in LIST_KEYS[path])


def _text_at(node: Node | None, key: str) -> str:
    for name in key.split("."):
        entry = node.entries.get(name) if isinstance(node, MappingNode) else None
        node = entry.value if entry else None
    return node.text if isinstance(node, Scalar) and not is_null(node) else ""
