"""The checks of a job that need its project's folder. Agents do not have it, so the CLI runs them for every command."""

from __future__ import annotations

from typing import NamedTuple

from agent.jobspec.checks.review import review
from agent.jobspec.errors import Problem
from agent.project.checks.implied_keys import with_implied_keys
from agent.project.checks.python_syntax import syntax_problems
from agent.project.checks.task_inputs import input_warnings
from agent.project.checks.unsent_dotenv import unsent_dotenv_warnings
from agent.project.checks.unsent_files import unsent_file_problems
from agent.project.checks.workdir_records import workdir_record_problems
from agent.project.folder import Folder, FolderJob
from agent.project.job_bundles import packing_problems, with_models


class OnDisk(NamedTuple):
    """A job as it is sent, with its implied keys and dbt models, and the problems that its folder shows."""

    job: FolderJob
    problems: list[Problem]


def check_on_disk(folder: Folder, job: FolderJob, *, elsewhere: bool) -> OnDisk:
    """Compare a job with the files around it, and apply its `allow` list.

    elsewhere: the job is for an agent, whose Python may be newer than this one.
    """
    job, problems = with_models(with_implied_keys(folder, job))
    parsed = job.file.parsed
    problems += packing_problems(folder, job)
    if parsed.draft is None or folder.project is None:
        return OnDisk(job, problems)
    problems += input_warnings(folder, job, parsed)
    problems += unsent_dotenv_warnings(folder, job, parsed)
    problems += unsent_file_problems(folder, job, parsed)
    problems += workdir_record_problems(folder, job, parsed)
    problems += syntax_problems(folder, job, parsed.draft, elsewhere=elsewhere)
    return OnDisk(job, review(parsed.draft, problems))
