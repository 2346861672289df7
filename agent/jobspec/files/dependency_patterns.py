"""Dependencies whose `job` is a pattern. A job is stored with one dependency for each job that matches."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from agent.jobspec.errors import Position
from agent.jobspec.files.node_reader import Reader
from agent.jobspec.job_patterns import is_pattern, matching
from agent.jobspec.jobspec import DependencySpec
from agent.jobspec.yaml_document import MappingNode, Problems, Scalar, compose

JobNames = Callable[[], Collection[str]]
"""Returns the names of a project's jobs. It is called only for a job with a pattern."""

MATCHES_MAX: Final = 100  # `runtable.runs.gates.GATES_MAX`
_NAME: Final = re.compile(r"""^name:[ \t]*(?:"([^"\n]*)"|'([^'\n]*)'|([^\s#"']+))[ \t]*(?:#.*)?$""", re.MULTILINE)
_KEY: Final = re.compile(r"dependencies\[([0-9]+)\](.*)", re.DOTALL)


@dataclass(slots=True)
class Patterns:
    """Resolves the patterns of one job.

    Attributes:
        matches: all jobs that a pattern has matched.
        added: the pattern by which the job depends on each job that it does not name.
    """

    names: JobNames = tuple
    matches: set[str] = field(default_factory=set)
    added: dict[str, str] = field(default_factory=dict)
    _origins: list[int] = field(default_factory=list)  # the written index of each dependency

    def resolve(self, job: str, written: Sequence[tuple[Reader, DependencySpec]]) -> list[DependencySpec]:
        """Return the written dependencies of a job, with the matches in the place of each pattern.

        A pattern leaves out the job itself, and jobs that have their own entry or match an earlier pattern.
        """
        named = {dependency.job for _reader, dependency in written}
        resolved = []
        for index, (reader, dependency) in enumerate(written):
            made = [dependency]
            if is_pattern(dependency.job):
                new = [name for name in self._matches(job, reader, dependency.job) if name not in named]
                named.update(new)
                self.added |= dict.fromkeys(new, dependency.job)
                made = [replace(dependency, job=name) for name in new]
            resolved += made
            self._origins += [index] * len(made)
        if self.added and len(resolved) > MATCHES_MAX:
            reader = next(reader for reader, dependency in written if is_pattern(dependency.job))
            text = f"the job would have {len(resolved)} dependencies, above the limit of {MATCHES_MAX}"
            reader.problem("job", f"{text}; split them among intermediate jobs, and depend on those")
        return resolved

    def _matches(self, job: str, reader: Reader, pattern: str) -> list[str]:
        found = [name for name in matching(pattern, self.names()) if name != job]
        if not found:
            reader.problem("job", f"no other job in this project matches {pattern}; correct the pattern or remove it")
        self.matches.update(found)
        return found

    def placed(self, positions: dict[str, Position]) -> dict[str, Position]:
        """Return the positions of a job's values, with the numbers that its dependencies have now."""
        if not self.matches:
            return positions
        placed: dict[str, Position] = {}
        for key, position in positions.items():
            if found := _KEY.fullmatch(key):
                numbers = (number for number, origin in enumerate(self._origins) if origin == int(found[1]))
                placed |= {f"dependencies[{number}]{found[2]}": position for number in numbers}
            else:
                placed[key] = position
        return placed


def written_name(text: str) -> str:
    """Return the name in a job's file, "" if it has none. Most files need no parsing for that."""
    if len(found := _NAME.findall(text)) == 1:
        return next(filter(None, found[0]), "")
    root = compose(text, "", Problems())
    entry = root.entries.get("name") if isinstance(root, MappingNode) else None
    return entry.value.text if entry is not None and isinstance(entry.value, Scalar) else ""
