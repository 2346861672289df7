"""Finds and reads the test files of a project folder."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from agent.jobspec.errors import Problem, has_errors
from agent.project.folder import Folder, FolderJob
from agent.project.layout import ASSETS, project_files
from agent.testing.case import Case
from agent.testing.case_checks import CaseChecks
from agent.testing.case_reader import NO_JOB, parse_cases
from agent.testing.job_index import JobIndex
from agent.testing.members import for_members

SUFFIX: Final = ".test.yaml"
_ALMOST: Final = re.compile(r".+\.tests?\.ya?ml(\.txt)?", re.IGNORECASE)


@dataclass(slots=True)
class Suite:
    """The tests of a project folder.

    Attributes:
        files: the number of files that were read.
        problems: those of the test files. If there is an error, `cases` is incomplete.
    """

    index: JobIndex
    cases: list[Case] = field(default_factory=list)
    files: int = 0
    problems: list[Problem] = field(default_factory=list)


def find_test_files(folder: Folder, below: Path | None = None) -> Iterator[Path]:
    """Yield the test files of a project in order. Assets, hidden folders and other projects have none.

    below: only those in this folder, or this one file.
    """
    if below is not None and below.is_file():
        if below.name.endswith(SUFFIX):
            yield below
        return
    root = str(folder.root.resolve())
    for directory, folders, files in os.walk((below or folder.root).resolve()):
        if directory != root and project_files(Path(directory)):
            folders.clear()
            continue
        folders[:] = sorted(name for name in folders if name != ASSETS and not name.startswith("."))
        for name in sorted(files):
            if name.endswith(SUFFIX):
                yield Path(directory, name)
            elif _ALMOST.fullmatch(name) and not name.startswith("."):
                right = name[: name.lower().rindex(".test")] + SUFFIX
                folder.ignore(Path(directory, name), f"is ignored; rename it to {right}")


def read_tests(
    folder: Folder, places: Iterable[Path | None] = (None,), jobs: Iterable[FolderJob] | None = None
) -> Suite:
    """Read the tests below some places of a project folder, and check them against their jobs. None: all tests.

    jobs: those that the caller has read. Others are then read only if a test names one.
    """
    suite = Suite(JobIndex(folder, jobs))
    checks = CaseChecks(suite.index)
    known = frozenset(folder.problems)
    paths = dict.fromkeys(path.resolve() for place in places for path in find_test_files(folder, place))
    for path in paths:
        name = folder.name(path)
        own_job = suite.index.of_folder(name)
        why = "" if own_job else suite.index.why_no_job(name)
        no_job = f"fix this folder's job first: {why}" if why else NO_JOB
        cases, problems = parse_cases(folder.read(path), name, suite.index, own_job, no_job, suite.index.needs_time)
        if not has_errors(problems):
            problems += [problem for case in cases for problem in checks.problems(case)]
        suite.cases += [for_members(suite.index, case) for case in cases]
        suite.problems += problems
        suite.files += 1
    suite.problems += [problem for problem in folder.problems if problem not in known]
    return suite
