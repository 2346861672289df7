"""The tables of keys in docs/reference, from `agent.schema`."""

from __future__ import annotations

import itertools
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from agent.schema.keys import descriptions_of, keys_of

_HEAD: Final = "| key | value | default | of | what it is |\n|---|---|---|---|---|"
JOB: Final = keys_of("job")
PROJECT: Final = keys_of("project")


def table(kind: str) -> Callable[[str], str]:
    """One table with all keys of a kind of file, in the order of their descriptions."""
    paths = dict.fromkeys([*descriptions_of(kind), *keys_of(kind)])
    return lambda _now: "\n".join([_HEAD, *_rows(kind, (path for path in paths if path in keys_of(kind)))])


def tables(kind: str) -> Callable[[str], str]:
    """A table for each part of a kind of file."""
    return lambda _now: "\n".join(_tables(kind))


def _tables(kind: str) -> Iterator[str]:
    yield f"## At the top\n\n{_HEAD}"
    yield from _rows(kind, (path for path in keys_of(kind) if "." not in path))
    inner = [path for path in keys_of(kind) if "." in path]
    parts = list(dict.fromkeys(map(_part, inner)))
    for part, paths in itertools.groupby(sorted(inner, key=lambda path: parts.index(_part(path))), key=_part):
        yield f"\n## {part}\n\n{_HEAD}"
        yield from _rows(kind, paths)


def _part(path: str) -> str:
    return path.partition(".")[0]


def _rows(kind: str, paths: Iterable[str]) -> Iterator[str]:
    """Yield a row for each key. Keys that are only described as "as `task.KEY`" share one row at the end."""
    shared: dict[tuple[str, str, str], list[str]] = defaultdict(list)
    for path in paths:
        key, description = keys_of(kind)[path], descriptions_of(kind).get(path)
        if description is None:
            raise LookupError(f"the key {path} has no description; add it to agent/schema/{kind}.toml")
        if same := re.fullmatch(r"as `(task\.window|task|hooks\[\])\.(\S+)`", description.text):
            model, name = same.groups()
            shared[path.removesuffix(name), description.of, model].append(f"`{name}`")
            continue
        default = "needed" if key.needed else f"`{key.default}`" if key.default else ""
        value = key.value if key.schema or description.text.startswith("no effect") else "several forms"
        yield f"| `{path}` | {value} | {default} | {description.of} | {description.text} |"
    for (prefix, of, model), names in shared.items():
        yield f"| `{prefix}…` | | | {of} | as in `{model}`: {', '.join(names)} |"
