"""The warning that `prime.Skip` in the own function of a job with steps also skips the job's readers.

Up to 0.23.0 such a run was a success, and its readers got `None`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from agent.cli.common import listed
from agent.jobspec.errors import Problem, Severity

if TYPE_CHECKING:
    from agent.cli import api
    from agent.cli.project.job_selection import Selection

_RULES_THAT_ACCEPT_A_SKIP: Final = ("none_failed", "all_done", "all_skipped", "always")


def skip_warnings(client: api.Client, selection: Selection, index: int) -> Iterator[Problem]:
    """Yield a warning for each such job that an apply has just stored, if it has readers. index: that of the apply."""
    importer = selection.folder.importer
    if importer is None:
        return
    skipping = {job.path for result in importer.results.values() for job in result.jobs if job.skips_after_steps}
    for job in selection.changed:
        if job.file.path not in skipping:
            continue
        if readers := _skipped_readers(client, selection, selection.name_of(job), index):
            message = (
                f"if its function raises prime.Skip, the whole run is skipped, and so are its readers "
                f"({listed(readers)}); `return None` lets them run"
            )
            yield Problem(job.file.path, 1, 1, "", message, Severity.WARNING)


def _skipped_readers(client: api.Client, selection: Selection, name: str, index: int) -> list[str]:
    """Return the applied jobs that wait for a job, without those of this apply that run after a skip too."""
    assert selection.folder.project is not None
    project = selection.folder.project.name
    node = f"{project}/{name}"
    graph = client.get(("projects", project, "graph"), job=name, downstream=True, depth=1, min_index=index)
    edges = [edge for edge in graph["edges"] if edge["on"] == node and edge["awaited"]]
    readers = {edge["job"].removeprefix(f"{project}/") for edge in edges}
    for job in selection.jobs:
        if selection.name_of(job) not in readers or (spec := job.file.parsed.job) is None:
            continue
        for dependency in spec.dependencies:
            if dependency.job in (name, node) and dependency.trigger_rule in _RULES_THAT_ACCEPT_A_SKIP:
                readers.discard(spec.name)
    return sorted(readers)
