"""A job without a file of its own: an inline job, or one that Python defines.

The rest of prime sees it as a generated job.yaml, whose keywords are already expanded. `origin` leads a problem in that
text back to what the user wrote.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from functools import cached_property
from itertools import count
from typing import Any, Final, NamedTuple

from agent.jobspec.errors import Position
from agent.jobspec.files.keywords import INSTANCE_KEYWORDS, JOB_KEYWORDS, expand
from agent.jobspec.files.nodes import entry_at, node_at
from agent.jobspec.yaml_document import Entry, MappingNode, Node, Problems, Scalar, Sequence

_TYPED: Final = re.compile(r"([-+.]*[0-9][\w+.-]*|[-+]?\.(inf|nan)|~|null|true|false|yes|no|on|off|)", re.ASCII | re.I)
"""The words that can mean something else in quotes."""
_PLAIN_KEY: Final = re.compile(r"\w[\w./-]*", re.ASCII)
_ESCAPED: Final = re.compile("[\x7f-\x9f\u2028\u2029\ud800-\udfff\ufeff\ufffe\uffff]")  # JSON allows these, YAML not
_LAST_STEP: Final = re.compile(r"(\.?[^.\[]+|\[[0-9]+\]|.)$", re.DOTALL)
_quoted: Final = json.JSONEncoder(ensure_ascii=False).encode


class Origin(NamedTuple):
    """The place of a value as the user wrote it, and its path below the job, such as `cron[1]`."""

    position: Position
    path: str


class KeywordJob:
    """A job as it is written, and with its keywords expanded.

    Attributes:
        problems: those of its keywords, by their written paths. The job's reader finds all others.
    """

    def __init__(self, written: MappingNode) -> None:
        self.written = written
        self.problems = Problems()
        expanded = expand(written, self.problems)
        assert isinstance(expanded, MappingNode)
        self.expanded = expanded
        self._reject_what_optimus_ignores()

    @classmethod
    def of_json(cls, keys: Mapping[str, Any]) -> KeywordJob:
        """Return the job with the keywords that Python has passed on."""
        written = _node_of(keys, count(1))
        assert isinstance(written, MappingNode)
        return cls(written)

    def _reject_what_optimus_ignores(self) -> None:
        """Reject the top-level keys for which a job.yaml only gets a warning, because it may come from Optimus."""
        if notify := entry_at(self.expanded, "notify"):
            message = 'expected a list of channels, such as ["mail://data@example.com"]'
            self.problems.add(notify.position, "notify", message, hint="to choose the events, use behavior.notify")
        if (window := entry_at(self.expanded, "window")) and node_at(self.expanded, "steps") is None:
            message = "expected a size such as 1d, or `incremental`"
            self.problems.add(window.position, "window", message, hint="other window settings go under task.window")

    @cached_property
    def text(self) -> str:
        """Its job.yaml. Comments and the job's place in its file do not affect this text."""
        lines = (f"{_key(key)}: {_flow(entry.value)}\n" for key, entry in self.expanded.entries.items())
        return escaped_for_yaml("".join(lines))

    def origin(self, key: str) -> Origin | None:
        """Return where a key of the job.yaml comes from, or else the nearest key above it. None: the whole job."""
        while key and key not in self._origins:
            key = _LAST_STEP.sub("", key)
        return self._origins.get(key)

    def keyword_for(self, key: str) -> str:
        """Return the keyword that has set a key of the job.yaml under another name, or ""."""
        origin = self.origin(key)
        word = origin.path.rpartition(".")[2].partition("[")[0] if origin is not None else ""
        is_keyword = word in JOB_KEYWORDS or word in INSTANCE_KEYWORDS
        return word if is_keyword and word not in re.split(r"[.\[]", key) else ""

    @cached_property
    def _origins(self) -> dict[str, Origin]:
        """The origin of each key of the job.yaml. Expansion keeps a written node, or uses its keyword's place."""
        by_node: dict[Node, Origin] = {}
        by_place: dict[Position, Origin] = {}
        for path, entry in entries_in(self.written):
            by_node.setdefault(entry.value, Origin(entry.position, path))
            by_place[entry.position] = Origin(entry.position, path)
        found = {path: by_node.get(one.value) or by_place.get(one.position) for path, one in entries_in(self.expanded)}
        return {path: origin for path, origin in found.items() if origin is not None}


def entries_in(node: Node, above: str = "") -> Iterator[tuple[str, Entry]]:
    """Yield the keys and list items below a node at any depth, with their paths."""
    children: dict[str, Entry] = {}
    if isinstance(node, MappingNode):
        children = {f"{above}.{key}" if above else key: entry for key, entry in node.entries.items()}
    elif isinstance(node, Sequence):
        children = {f"{above}[{index}]": Entry(item.position, item) for index, item in enumerate(node.items)}
    for path, entry in children.items():
        yield path, entry
        yield from entries_in(entry.value, path)


def escaped_for_yaml(text: str) -> str:
    """Escape the characters that YAML does not allow in a text whose strings are quoted as in JSON."""
    return _ESCAPED.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def _flow(node: Node) -> str:
    """Return a node as one line of YAML, in which each scalar keeps its spelling and its type."""
    if isinstance(node, Scalar):
        return node.text if node.plain and _TYPED.fullmatch(node.text) else _quoted(node.text)
    if isinstance(node, Sequence):
        return f"[{', '.join(_flow(item) or 'null' for item in node.items)}]"
    return f"{{{', '.join(f'{_key(key)}: {_flow(entry.value)}' for key, entry in node.entries.items())}}}"


def _key(key: str) -> str:
    """Return a key without quotes where possible. After a quoted key, `null` would pass as JSON's empty value."""
    return key if _PLAIN_KEY.fullmatch(key) else _quoted(key)


def _node_of(value: object, lines: Iterator[int]) -> Node:
    """Return a JSON value as a node. lines: gives each node its own place."""
    position = Position("", next(lines), 1)
    if isinstance(value, Mapping):
        nodes = {key: _node_of(item, lines) for key, item in value.items()}
        return MappingNode({key: Entry(node.position, node) for key, node in nodes.items()}, position)
    if isinstance(value, list):
        return Sequence([_node_of(item, lines) for item in value], position)
    if isinstance(value, str):
        return Scalar(value, False, position)
    return Scalar("" if value is None else json.dumps(value), True, position)
