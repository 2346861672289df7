"""The warning that `prime.Skip` in the own function of a job with steps also skips the job's readers.

Up to 0.23.0 such a run was a success, and its readers got `None`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from agent.cli.common import listed
from agent.jobspec.errors import Problem, Severity

if TYPE_CHECKING:
    from agent.cli import api
    from agent.cli.project.job_selection import Selection

_RULES_THAT_ACCEPT_A_SKIP: Final = ("none_failed", "all_done", "all_skipped", "always")


def skipping_jobs(selection: Selection) -> dict[str, str]:
    """Return the file of each changed job whose function can skip the run after its steps, by job name."""
    importer = selection.folder.importer
    if importer is None:
        return {}
    skipping = {job.path for result in importer.results.values() for job in result.jobs if job.skips_after_steps}
    return {selection.name_of(job): job.file.path for job in selection.changed if job.file.path in skipping}


def applied_downstreams(client: api.Client, selection: Selection, index: int) -> dict[str, list[str]]:
    """Return the jobs that wait for each of `skipping_jobs` after the apply with this log index."""
    project = selection.folder.valid_project.name
    found = {}
    for name in skipping_jobs(selection):
        graph = client.get(("projects", project, "graph"), job=name, downstream=True, depth=1, min_index=index)
        edges = [edge for edge in graph["edges"] if edge["on"] == f"{project}/{name}" and edge["awaited"]]
        found[name] = [edge["job"].removeprefix(f"{project}/") for edge in edges]
    return found


def skip_warnings(selection: Selection, downstreams: Mapping[str, Sequence[str]]) -> Iterator[Problem]:
    """Yield a warning for each of `skipping_jobs` whose downstream jobs would be skipped with it."""
    for name, path in skipping_jobs(selection).items():
        if readers := _skipped_readers(selection, name, downstreams.get(name, ())):
            message = (
                f"if its function raises prime.Skip, the whole run is skipped, and so are its downstream jobs "
                f"({listed(readers)}); use `return None` to let them run"
            )
            yield Problem(path, 1, 1, "", message, Severity.WARNING)


def _skipped_readers(selection: Selection, name: str, downstreams: Sequence[str]) -> list[str]:
    """Return a job's downstream jobs, except the selected ones that also run after a skip."""
    node = f"{selection.folder.valid_project.name}/{name}"
    readers = set(downstreams)
    for job in selection.jobs:
        if selection.name_of(job) not in readers or (spec := job.file.parsed.job) is None:
            continue
        for dependency in spec.dependencies:
            if dependency.job in (name, node) and dependency.trigger_rule in _RULES_THAT_ACCEPT_A_SKIP:
                readers.discard(spec.name)
    return sorted(readers)
