"""`prime job validate`: the checks of a project folder and its jobs, without an agent."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cache
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from agent.jobspec.checks.dry_run import unrelated
from agent.jobspec.checks.job_checks import (
    relocate,
)
from agent.jobspec.checks.job_findings import DryRun, Surroundings, findings_of
from agent.jobspec.errors import (
    Problem,
    Severity,
    has_errors,
    in_text_order,
)
from agent.jobspec.files.job import JobSpec
from agent.jobspec.files.plugin import BUILTIN
from agent.jobspec.files.pools import pools_of
from agent.jobspec.files.project import project_positions
from agent.jobspec.instances import named_jobs, plugins_named, written_instances
from agent.jobspec.project_files import OPTIMUS_FILE
from agent.jobspec.render.resources import Resources
from agent.plugins import with_shipped
from agent.project.checks.between.names import duplicate_names
from agent.project.checks.disk_checks import check_on_disk
from agent.project.folder import Folder, FolderJob
from agent.project.job_bundles import bundle_of, source_of
from agent.project.plugin_folder import likely_name

_BATCH_JOBS: Final = 50


@dataclass(slots=True)
class Report:
    """The result of `validate`."""

    jobs: int = 0
    problems: list[Problem] = field(default_factory=list)

    def of(self, severity: Severity) -> list[Problem]:
        """Return the problems of one severity."""
        return [problem for problem in self.problems if problem.severity is severity]


class CheckedJob(NamedTuple):
    """A job as it is sent, with its own problems and what it reads and writes."""

    job: FolderJob
    problems: list[Problem]
    resources: Resources


def validate(
    folder: Folder, below: Path | None = None, *, elsewhere: bool = False, jobs: Iterable[FolderJob] | None = None
) -> Report:
    """Check the project, its presets and plugins, and every job. The report has all problems of all files.

    below: check only the jobs in this folder, or this one file. Of other files, only errors are reported then.
    elsewhere: an agent may have plugins that the folder does not have.
    jobs: those to check, if the caller has read them.
    """
    checked = check_jobs(folder, jobs_below(folder, below) if jobs is None else jobs, elsewhere=elsewhere)
    problems = [problem for one in checked for problem in one.problems]
    problems += duplicate_names((one.job.file.path, one.job.file.parsed) for one in checked)
    keepers = [one for one in checked if (spec := one.job.file.parsed.job) and spec.keep]
    if folder.project is not None and (len(keepers) > 1 or any(map(_has_links, checked))):
        problems += _between(folder, checked, problems, is_whole=below is None, elsewhere=elsewhere)
    # Unreadable files are known only now. An error in a this.yaml is reported once, not for each job below it.
    own = [problem for problem in folder_problems(folder) if below is None or _concerns(problem, folder, below)]
    return Report(len(checked), list(dict.fromkeys([*own, *problems])))


def _has_links(checked: CheckedJob) -> bool:
    """Return whether a job involves other jobs. Most small projects have none, and save importing those checks."""
    spec = checked.job.file.parsed.draft
    return spec is not None and bool(checked.resources.sources or spec.partitions or any(named_jobs(spec)))


def _between(
    folder: Folder, checked: Sequence[CheckedJob], earlier: Sequence[Problem], *, is_whole: bool, elsewhere: bool
) -> list[Problem]:
    """Return the problems between jobs. is_whole: no path limits the check. elsewhere: as for `validate`."""
    from agent.project.checks.folder_links import FolderLinks, dependency_problems

    files = [one.job.file for one in checked]
    unreadable = {likely_name(file.text) for file in files if file.parsed.draft is None}
    links = FolderLinks(folder, [(one.job, one.resources) for one in checked])
    problems = links.errors(is_complete=is_whole and not (elsewhere or unreadable))
    if is_whole:
        by_path = [(file.path, file.parsed) for file in files]
        problems += dependency_problems(folder.valid_project.name, by_path, unreadable)
    if elsewhere:  # the agent finds the rest, among all the jobs that it has
        return problems
    valid = (one.job.file.parsed.job for one in checked if not has_errors(one.problems))
    problems += links.shared_table_errors([spec.name for spec in valid if spec and spec.partitions])
    if is_whole and not has_errors([*earlier, *problems]):
        problems += links.warnings()
    return problems


def jobs_below(folder: Folder, below: Path | None) -> Iterable[FolderJob]:
    """Return the jobs in a folder or file, or all. The other files of a project have none."""
    return () if _is_other(folder, below) else folder.jobs(below)


def _concerns(problem: Problem, folder: Folder, below: Path) -> bool:
    """Return whether a problem matters to a check of one path."""
    return problem.severity is Severity.ERROR or problem.file == folder.name(below) or problem in folder.ignored


def folder_problems(folder: Folder) -> list[Problem]:
    """Return the problems of the folder's own files. One that concerns a key of the project file gets its place."""
    problems = list(folder.problems)
    file = folder.project_file
    if not any(_lacks_place(problem, file) for problem in problems):
        return problems
    positions = project_positions(folder.read(folder.root / file), file)
    return [relocate(problem, file, positions) if _lacks_place(problem, file) else problem for problem in problems]


def _lacks_place(problem: Problem, file: str) -> bool:
    return problem.file == file and bool(problem.key) and (problem.line, problem.column) == (1, 1)


def _is_other(folder: Folder, path: Path | None) -> bool:
    """Return whether a path is optimus.yaml, the presets or a plugin. Its problems were found when it was read."""
    if path is None or not path.is_file() or not folder.is_project:
        return False
    preset_path = folder.project.preset_path if folder.project is not None else ""
    return folder.name(path) in {OPTIMUS_FILE, preset_path, *(name for name, _text in folder.plugin_files)}


def check_jobs(folder: Folder, jobs: Iterable[FolderJob], *, elsewhere: bool = False) -> list[CheckedJob]:
    """Check each job against its folder. Outside a project, plugins and variables are not checked.

    Each stage handles a batch of jobs, so that its code stays in the CPU's caches. That saves a sixth of the time.

    elsewhere: as for `validate`.
    """
    checked = []
    remaining = iter(jobs)
    while batch := list(islice(remaining, _BATCH_JOBS)):
        for job in batch:
            _ = job.file.parsed
        on_disk = [check_on_disk(folder, job, elsewhere=elsewhere) for job in batch]
        checked += [_check(folder, job, problems, elsewhere=elsewhere) for job, problems in on_disk]
    return checked


def _check(folder: Folder, job: FolderJob, on_disk: Sequence[Problem], *, elsewhere: bool) -> CheckedJob:
    problems, resources = findings_of(source_of(folder, job), _surroundings(folder, job, elsewhere=elsewhere))
    if not job.file.text:  # an unreadable file is reported once, and not also as an empty text
        unreadable = {problem.file for problem in folder.problems}
        problems = [problem for problem in problems if problem.file not in unreadable]
    if on_disk:  # an error there explains the others at its key, such as a missing list of dbt models
        problems = in_text_order([*on_disk, *unrelated(problems, on_disk)], job.file.path)
    return CheckedJob(job, problems, resources)


def _surroundings(folder: Folder, job: FolderJob, *, elsewhere: bool) -> Surroundings | None:
    spec = job.file.parsed.draft
    if spec is None or folder.project is None:
        return None
    only_on_agent = set(plugins_named(spec).values()).difference(BUILTIN, folder.plugins) if elsewhere else ()
    return Surroundings(
        plugins=with_shipped(folder.plugins),
        unseen_plugins=folder.broken_plugins.union(only_on_agent),
        presets=folder.presets if _presets_are_read(folder) else None,
        executors=_executors(spec),
        pools=pools_of(folder.project.config)[0],
        dry_run=DryRun(bundle_of=lambda job_spec, _assets: bundle_of(folder, job, job_spec), now=datetime.now(UTC)),
    )


def _presets_are_read(folder: Folder) -> bool:
    """Return whether all presets are known: their file exists without errors, or none is named."""
    if not has_errors(folder.problems):
        return True
    file = folder.name(folder.root / folder.valid_project.preset_path)
    return not any(
        problem.severity is Severity.ERROR and (problem.file == file or problem.key == "project.preset_path")
        for problem in folder.problems
    )


def _executors(spec: JobSpec) -> Collection[str] | None:
    """Return the executors known here. None: the job names none, which saves the search."""
    if not any(instance.executor for _path, instance in written_instances(spec)):
        return None
    return _installed_executors()


@cache
def _installed_executors() -> Collection[str]:
    from importlib.metadata import entry_points

    from agent.executor_registry import GROUP

    return {point.name for point in entry_points(group=GROUP)}
