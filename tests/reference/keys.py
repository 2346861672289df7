"""The tables of keys in docs/reference, from `agent.schema`."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from agent.schema.keys import Description, descriptions_of, keys_of

JOB: Final = keys_of("job")
PROJECT: Final = keys_of("project")

_HEAD: Final = "| key | value | default | meaning |\n|---|---|---|---|"
_NO_EFFECT: Final = "no effect: "
_SAME_AS: Final = re.compile(r"as `(\S+)`")  # the whole description of a key that works as another one does
_TRIGGER_RULES: Final = JOB["hooks[].trigger_rule"].value


def table(kind: str) -> Callable[[str], str]:
    """Return a part with all keys of a kind of file, in the order of their descriptions."""
    described_first = dict.fromkeys([*descriptions_of(kind), *keys_of(kind)])
    paths = [path for path in described_first if path in keys_of(kind)]
    return lambda _now: "\n\n".join([*_effective(kind, paths), *_ineffective(kind)])


def job_tables(_now: str) -> str:
    """Return a section for each block of a job file."""
    sections: dict[str, list[str]] = defaultdict(list)
    for path in JOB:
        block, dot, _rest = path.partition(".")
        sections[block if dot else "Top-level keys"].append(path)

    blocks: list[str] = []
    for title, paths in sections.items():
        blocks += [f"## {title}", *_effective("job", paths)]
    rules = _TRIGGER_RULES.replace(" ", ", ")
    blocks += ["## Trigger rules", f"A [`trigger_rule`](tasks.md#what-runs-when) is one of {rules}."]
    blocks += ["## Ignored keys", *_ineffective("job")]
    return "\n\n".join(blocks)


def _description(kind: str, path: str) -> Description:
    if path not in descriptions_of(kind):
        raise LookupError(f"the key {path} has no description; add it to agent/schema/{kind}.toml")
    return descriptions_of(kind)[path]


def _effective(kind: str, paths: Iterable[str]) -> Iterator[str]:
    """Yield a table of keys. Those that work as in another block get no row, but a sentence below the table."""
    rows: list[str] = []
    shared: dict[tuple[str, str], list[str]] = defaultdict(list)
    for path in paths:
        text = _description(kind, path).text
        if same := _SAME_AS.fullmatch(text):
            block, other_block, name = _shared_key(path, same[1])
            shared[block, other_block].append(f"`{name}`")
        elif not text.startswith(_NO_EFFECT):
            rows.append(_row(kind, path))

    if rows:
        yield "\n".join([_HEAD, *rows])
    for (block, other_block), names in shared.items():
        place = f"in `{other_block}`" if other_block else "at the top level"
        distinct = list(dict.fromkeys(names))
        subject = "this key works" if len(distinct) == 1 else "these keys work"
        yield f"In `{block}`, {subject} the same as {place}: {', '.join(distinct)}."


def _shared_key(path: str, other_path: str) -> tuple[str, str, str]:
    """Return the blocks of two paths that end alike, and the key that both blocks have.

    `hooks[].alert.team` and `task.alert.team` give `hooks[]`, `task` and `alert`.
    """
    block = path.split(".")
    other_block = other_path.split(".")
    name = ""
    while len(block) > 1 and block[-1:] == other_block[-1:]:
        name = block.pop()
        other_block.pop()
    if not name:
        raise ValueError(f"{path} is described as {other_path}, which has another name; give it its own description")
    return ".".join(block), ".".join(other_block), name


def _row(kind: str, path: str) -> str:
    key = keys_of(kind)[path]
    description = _description(kind, path)
    mark = "†" if description.of == "Optimus" else ""

    value = key.value if key.schema else "several forms"
    if value == _TRIGGER_RULES:
        value = "[rule](#trigger-rules)"

    meaning = description.text.removeprefix("required; ")
    default = f"`{key.default}`" if key.default else ""
    if key.needed or meaning != description.text:
        default = "required"
    return f"| `{path}`{mark} | {value} | {default} | {meaning} |"


def _ineffective(kind: str) -> Iterator[str]:
    """Yield a table of the keys that are accepted but have no effect, with a row for each reason."""
    by_reason: dict[str, list[str]] = defaultdict(list)
    for path in keys_of(kind):
        text = _description(kind, path).text
        if text.startswith(_NO_EFFECT):
            by_reason[text.removeprefix(_NO_EFFECT)].append(f"`{path}`")
    if by_reason:
        rows = [f"| {', '.join(paths)} | {reason} |" for reason, paths in by_reason.items()]
        yield "\n".join(["| ignored key | note |", "|---|---|", *rows])
