"""The search for one job of a project folder by its name."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import PurePosixPath

from agent.errors import PrimeError
from agent.jobspec.errors import (
    Problem,
    Severity,
    SpecError,
    has_errors,
)
from agent.jobspec.files.job import JobSpec, ParsedJob
from agent.jobspec.partitions import key_problem, member_spec, split_member
from agent.jobspec.yaml_document import nearest
from agent.project.folder import Folder, FolderJob, JobOnDisk
from agent.project.layout import ASSETS
from agent.project.plugin_folder import likely_name
from agent.util.text import listed


class NoSuchJob(PrimeError):
    """The folder has no job of that name. problems: the errors of the files in which no name could be read."""

    def __init__(self, message: str, problems: Collection[Problem]) -> None:
        super().__init__(message)
        self.problems = tuple(problems)


def find_job(folder: Folder, name: str) -> tuple[FolderJob, JobSpec]:
    """Return the job or member of that name in any namespace. Raises NoSuchJob, or SpecError with its problems."""
    jobs = list(folder.jobs())
    # Parsing a spec takes a millisecond. Most specs contain their name as plain text: those with this name come first.
    jobs.sort(key=lambda job: name not in job.file.text)
    names = []
    nameless: dict[str, list[Problem]] = {}
    for job in jobs:
        parsed = job.file.parsed
        known = (parsed.draft.name if parsed.draft is not None else "") or likely_name(job.file.text)
        if known == name:
            problems = _reading_problems(folder, job.file, parsed)
            if parsed.job is None or has_errors(problems):
                raise SpecError(problems)
            from agent.project.checks.implied_keys import with_implied_keys  # slow to import

            job = with_implied_keys(folder, job)
            return job, job.file.parsed.job or parsed.job
        if parsed.draft and parsed.draft.partitions and (member := split_member(name, [known])):
            if invalid := key_problem(member[1]):
                raise NoSuchJob(invalid, ())
            return job, member_spec(find_job(folder, known)[1], member[1])
        if known:
            names.append(known)
        else:
            nameless[folder.shown(job.file.path)] = _reading_problems(folder, job.file, parsed)
    if folder.drop_kept_imports():
        return find_job(folder, name)
    message = f"there is no job {name!r} in {folder.root}{nearest(name, names)}"
    if unknown := [*nameless, *map(folder.shown, folder.unread)]:
        message += f"; it may be defined in a path that could not be read: {listed(unknown)}"
    reasons = [problem for problems in nameless.values() for problem in problems]
    reasons += [problem for problem in folder.problems if problem.file in folder.unread]
    raise NoSuchJob(message, dict.fromkeys(reasons))


def _reading_problems(folder: Folder, file: JobOnDisk, parsed: ParsedJob) -> list[Problem]:
    """Return the problems of a job's text, and its files that cannot be read. Those are not reported as empty too."""
    own = {file.path, *(path for path, _text in file.parents)}
    assets = PurePosixPath(file.path).with_name(ASSETS)
    unread = [
        problem
        for problem in folder.problems
        if problem.severity is Severity.ERROR
        and (problem.file in own or PurePosixPath(problem.file).is_relative_to(assets))
    ]
    files = {problem.file for problem in unread}
    return [*unread, *(problem for problem in parsed.problems if problem.file not in files)]


def has_job(folder: Folder, name: str) -> bool:
    """Return whether the folder has a job of that name, valid or not."""
    try:
        return not find_job(folder, name)[1].partition  # any key gives a member
    except NoSuchJob:
        return False
    except SpecError:
        return True
