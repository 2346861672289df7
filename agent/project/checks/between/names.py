"""The check that the jobs of a project have different names."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from agent.jobspec.errors import (
    Position,
    Problem,
)
from agent.jobspec.files.job import ParsedJob
from agent.jobspec.watchers import SUFFIX


def duplicate_names(jobs: Iterable[tuple[str, ParsedJob]], taken: Mapping[str, str] | None = None) -> Iterator[Problem]:
    """Yield a problem for each name that another job of the project has.

    jobs: with the paths of their files. taken: the paths of further jobs, by name.
    """
    listed_jobs = list(jobs)
    drafts = ((path, parsed.draft) for path, parsed in listed_jobs if parsed.draft is not None)
    names = {job.name + SUFFIX: f"the watcher of {path}" for path, job in drafts if job.trigger and job.trigger.watcher}
    names |= taken or {}
    for path, parsed in listed_jobs:
        name = parsed.draft.name if parsed.draft is not None else ""
        if name and name in names:
            at = parsed.positions.get("name", Position(path, 1, 1))
            message = f"the name {name} is taken by {names[name]}; job names must be unique within a project"
            yield Problem(*at, "name", message)
        names.setdefault(name, path)
