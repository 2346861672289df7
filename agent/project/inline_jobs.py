"""The jobs under `jobs` in a prime.yaml. They use the keywords of `prime.spec`, and are lowered by the same code.

The rest of prime sees each as a generated job.yaml with the path `prime.yaml#NAME`. `origin` leads a problem in that
text back to the line that the user wrote.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final, NamedTuple

from agent.jobspec.errors import Position, Problem, Severity
from agent.jobspec.project_files import inline_path
from agent.jobspec.yaml_document import Entry, MappingNode, Node, Problems, Scalar, Sequence, is_null
from agent.project.inline_forms import check_job, literal, scalar_warning
from agent.project.jobs_files import Defined, as_yaml
from prime._specs import KeywordError, keyword_warnings, lacking, spec_of_keywords

_ALWAYS_TEXT: Final = ("after", "needs", "assets")  # the lowering reads these, and `after: 2024` names a job
_MARKER: Final = "prime_marks_this_value"
_PROBES_MAX: Final = 2000  # each lowers the job again, and `times` can list many more values
_LAST_STEP: Final = re.compile(r"(\.?[^.\[]+|\[[0-9]+\]|.)$", re.DOTALL)


class Origin(NamedTuple):
    """The place of a value in prime.yaml, and its path there, such as `jobs.export.cron`."""

    position: Position
    key: str


@dataclass(frozen=True)
class InlineJob:
    """An entry of `jobs` whose value is a mapping of keywords."""

    name: str
    entry: Entry

    @cached_property
    def keywords(self) -> dict[str, Any]:
        """The arguments of the equivalent `prime.spec` call."""
        assert isinstance(self.entry.value, MappingNode)
        keywords = {"name": self.name}
        for key, entry in self.entry.value.entries.items():
            if not is_null(entry.value) or key == "window":  # `window: null` opts out of an inherited window
                keywords[key] = _value(entry.value, as_text=key in _ALWAYS_TEXT)
        return keywords

    def lowered(self, problems: Problems) -> Defined | None:
        """Return the job as a job.yaml, or None after adding an error to `problems`."""
        try:
            spec = spec_of_keywords(self.keywords)
        except KeywordError as error:
            problems.add(*self._written(error.key), error.message, hint=error.hint)
            return None
        for keyword, message in keyword_warnings(self.keywords):
            problems.add(*self._written(keyword), message, Severity.WARNING)
        for path, entry in self._entries.items():
            if isinstance(entry.value, Scalar) and (message := scalar_warning(path, entry.value)):
                problems.add(*self._written(path), message, Severity.WARNING)
        return Defined(
            path=inline_path(self.name),
            line=self.entry.position.line,
            text=as_yaml(spec),
            assets={path: text.encode() for path, text in sorted(self.keywords.get("assets", {}).items())},
            spec=spec,
            lacks=tuple(lacking(self.keywords)),
            has_command="run" in self.keywords,
            timezone=str(self.keywords.get("timezone", "")),
        )

    def origin(self, key: str) -> Origin:
        """Return where a key of the generated job.yaml comes from, or else the nearest key above it."""
        while key:
            for lowered, written in self._sources.items():
                if lowered == key or lowered.startswith((f"{key}.", f"{key}[")):
                    return self._written(written.removesuffix(lowered[len(key) :]))
            if key in self._entries:
                break
            key = _LAST_STEP.sub("", key)
        return self._written(key)

    def asset_origin(self, asset: str, line: int) -> Origin:
        """Return where a line of an asset is. Only a `|` block keeps its lines; other texts get the key's place."""
        position, key = self._written(f"assets.{asset}")
        entry = self._entries.get(f"assets.{asset}")
        if entry is not None and isinstance(entry.value, Scalar) and entry.value.is_block:
            position = position._replace(line=entry.value.position.line + line)
        return Origin(position, key)

    def _written(self, path: str) -> Origin:
        """Return the origin of a path below the job's name, or else of the nearest path above it."""
        while path and path not in self._entries:
            path = _LAST_STEP.sub("", path)
        if not path:
            return Origin(self.entry.position, f"jobs.{self.name}")
        return Origin(self._entries[path].position, f"jobs.{self.name}.{path}")

    @cached_property
    def _entries(self) -> dict[str, Entry]:
        return dict(_entries_in(self.entry.value))

    @cached_property
    def _sources(self) -> dict[str, str]:
        """The path of the written value behind each value of the generated job.yaml."""
        sources: dict[str, str] = {}
        written = [path for path, _value in _leaves(self.keywords)]
        for path in written[:_PROBES_MAX]:
            for lowered in lowered_paths(self.keywords, path):
                sources.setdefault(lowered, path)
        return sources


def read_inline_jobs(entries: Mapping[str, Entry]) -> tuple[dict[str, tuple[InlineJob, Defined]], tuple[Problem, ...]]:
    """Return the jobs that could be lowered by their paths, and the problems of all jobs. Raises nothing."""
    jobs = {}
    problems = Problems()
    for name, entry in entries.items():
        own = Problems()
        check_job(name, entry, own)
        job = InlineJob(name, entry)
        if not own.refused and (defined := job.lowered(own)) is not None:
            jobs[defined.path] = job, defined
        problems.extend(own.listed())
    return jobs, problems.listed()


def lowered_paths(keywords: Mapping[str, Any], path: str) -> list[str]:
    """Return the keys of a job.yaml that the value at a path ends up in, by lowering with a marker in its place."""
    try:
        spec = spec_of_keywords(_marked(keywords, path))
    except KeywordError:  # the lowering depends on this value
        return []
    return [lowered for lowered, value in _leaves(spec) if isinstance(value, str) and _MARKER in value]


def _value(node: Node, *, as_text: bool) -> Any:
    """Return a node as JSON. as_text: numbers and booleans stay strings."""
    if isinstance(node, MappingNode):
        return {key: _value(entry.value, as_text=as_text) for key, entry in node.entries.items()}
    if isinstance(node, Sequence):
        return [_value(item, as_text=as_text) for item in node.items]
    if is_null(node):
        return None
    return node.text if as_text else literal(node)


def _entries_in(node: Node, above: str = "") -> Iterator[tuple[str, Entry]]:
    """Yield the keys and list items below a node at any depth, with their paths."""
    children: dict[str, Entry] = {}
    if isinstance(node, MappingNode):
        children = {_child(above, key): entry for key, entry in node.entries.items()}
    elif isinstance(node, Sequence):
        children = {f"{above}[{index}]": Entry(item.position, item) for index, item in enumerate(node.items)}
    for path, entry in children.items():
        yield path, entry
        yield from _entries_in(entry.value, path)


def _leaves(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the scalars in a JSON value, with their paths."""
    if isinstance(value, dict):
        for key, item in value.items():
            yield from _leaves(item, _child(path, key))
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from _leaves(item, f"{path}[{index}]")
    else:
        yield path, value


def _marked(value: Any, target: str, path: str = "") -> Any:
    """Return a JSON value with the marker at one path."""
    if path == target:
        return _MARKER
    if not target.startswith(path):
        return value
    if isinstance(value, dict):
        return {key: _marked(item, target, _child(path, key)) for key, item in value.items()}
    if isinstance(value, list):
        return [_marked(item, target, f"{path}[{index}]") for index, item in enumerate(value)]
    return value


def _child(path: str, key: str) -> str:
    return f"{path}.{key}" if path else key
