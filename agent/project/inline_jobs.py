"""The jobs under `jobs` in a prime.yaml. Each becomes a generated job.yaml with the path `prime.yaml#NAME`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final

from agent.jobspec.errors import Position, Problem
from agent.jobspec.files.nodes import entry_at, without
from agent.jobspec.project_files import inline_path
from agent.jobspec.yaml_document import Entry, MappingNode, Problems, Scalar, curly_quotes, is_null, kind_of
from agent.project.jobs_files import Defined
from agent.project.keyword_jobs import KeywordJob, entries_in

_ASSETS: Final = "assets"


@dataclass(frozen=True, slots=True)
class InlineJob:
    """An entry of `jobs`."""

    name: str
    entry: Entry
    defined: Defined

    def origin(self, key: str) -> tuple[Position, str]:
        """Return the place in prime.yaml of a key of the generated job.yaml, and its path there."""
        assert self.defined.keywords is not None
        origin = self.defined.keywords.origin(key)
        if origin is None or origin.position == self.entry.position:
            return self.entry.position, f"jobs.{self.name}"
        return origin.position, f"jobs.{self.name}.{origin.path}"

    def asset_origin(self, asset: str, line: int) -> tuple[Position, str]:
        """Return the same for a line of an asset. Only a `|` block keeps its lines; other texts get the key's place."""
        path = f"{_ASSETS}.{asset}"
        entry = dict(entries_in(self.entry.value)).get(path)
        if entry is None:
            return self.origin("")
        position = entry.position
        if isinstance(entry.value, Scalar) and entry.value.is_block:
            position = position._replace(line=entry.value.position.line + line)
        return position, f"jobs.{self.name}.{path}"


def read_inline_jobs(entries: Mapping[str, Entry]) -> tuple[dict[str, InlineJob], tuple[Problem, ...]]:
    """Return the jobs whose keywords are valid by their paths, and the problems of all jobs. Raises nothing."""
    jobs = {}
    problems = Problems()
    for name, entry in entries.items():
        own = Problems()
        defined = _defined(name, entry, own)
        if defined is not None and not own.refused:
            jobs[defined.path] = InlineJob(name, entry, defined)
        problems.extend(replace(one, key=f"jobs.{name}{one.key and '.'}{one.key}") for one in own.listed())
    return jobs, problems.listed()


def _defined(name: str, entry: Entry, problems: Problems) -> Defined | None:
    job = entry.value
    if not isinstance(job, MappingNode):
        hint = "write `run: COMMAND` on an indented line below the job's name"
        problems.add(entry.position, "", f"expected a mapping of keywords, got {kind_of(job)}", hint=hint)
        return None
    if "name" in job.entries:
        hint = "a job's name is its key under `jobs`; for a longer title, use `description`"
        problems.add(job.entries["name"].position, "name", "unknown key 'name'", hint=hint)
    implied = {"version": Scalar("3", True, entry.position), "name": Scalar(name, False, entry.position)}
    entries = {key: Entry(entry.position, value) for key, value in implied.items()}
    entries |= {key: one for key, one in without(job, {_ASSETS}).entries.items() if key not in implied or _is_set(one)}
    keywords = KeywordJob(MappingNode(entries, entry.position))
    problems.extend(keywords.problems.listed())
    assets = _assets(job, problems)
    if not keywords.text.isascii():
        _reject_curly_quotes(job, problems)
    return Defined(inline_path(name), entry.position.line, keywords.text, assets, keywords=keywords)


def _is_set(entry: Entry) -> bool:
    return not is_null(entry.value)


def _assets(job: MappingNode, problems: Problems) -> dict[str, bytes]:
    """Return the files of the keyword `assets`, which takes the place of a job's `assets` folder."""
    entry = entry_at(job, _ASSETS)
    if entry is None:
        return {}
    files = entry.value.entries if isinstance(entry.value, MappingNode) else {"": entry}
    texts = {path: one.value.text for path, one in files.items() if isinstance(one.value, Scalar) and _is_set(one)}
    if not isinstance(entry.value, MappingNode) or len(texts) < len(files):
        message = "expected a mapping of file names to their contents"
        problems.add(entry.position, _ASSETS, message, hint="list existing files in `files`")
    return {path: text.encode() for path, text in sorted(texts.items())}


def _reject_curly_quotes(job: MappingNode, problems: Problems) -> None:
    """Reject the values in curly quotes. The job's reader cannot, because it gets every text in real quotes."""
    for path, entry in entries_in(job):
        text = entry.value.text if isinstance(entry.value, Scalar) and entry.value.plain else ""
        if (message := curly_quotes(text)) and path.rpartition(".")[2] != "description":
            problems.add(entry.position, path, message)
