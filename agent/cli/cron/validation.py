"""Runs the checks of `prime job validate` on an import, so that it never writes a project that cannot be applied."""

from __future__ import annotations

import tempfile
from collections import defaultdict
from dataclasses import replace
from pathlib import Path

from agent.cli.cron.errors import CannotImport, StaysInCron
from agent.cli.cron.jobs import Conversion
from agent.cli.cron.project_file import Project, project_text
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.project_files import PRIME_FILE
from agent.project.checks.offline_checks import validate
from agent.project.folder import load_folder


def validated(conversion: Conversion, project: Project) -> Conversion:
    """Return a conversion without the jobs that prime rejects. Raises CannotImport.

    A job allows the named checks that it trips, because they guess at mistakes, and its command is the one cron ran.
    """
    if not conversion.jobs:
        return conversion
    by_job = defaultdict(list)
    for problem in _problems(project_text(project, conversion.jobs)):
        name = problem.file.partition("#")[2]
        if _is_fatal(problem) and "notify" in problem.key:
            raise CannotImport(f"--notify: {problem.message}", problem.hint)
        if _is_fatal(problem) and not name:
            raise CannotImport(f"the project would be invalid: {problem.message}", "import the crontab in parts")
        by_job[name].append(problem)

    result = Conversion(staying=dict(conversion.staying))
    for job in conversion.jobs:
        if error := next(filter(_is_fatal, by_job[job.name]), None):
            result.staying[job.entry.number] = StaysInCron(f"prime rejects the job: {error.message}", error.hint)
            continue
        checks = {str(problem.check) for problem in by_job[job.name] if problem.check}
        result.jobs.append(replace(job, allow=tuple(sorted(checks))))
        result.secrets |= {name: conversion.secrets[name] for name in job.settings.secrets}
    return result


def _is_fatal(problem: Problem) -> bool:
    return problem.severity is Severity.ERROR and not problem.check


def _problems(text: str) -> list[Problem]:
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, PRIME_FILE).write_text(text, encoding="utf-8")
        return validate(load_folder(Path(folder))).problems
