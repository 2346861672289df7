"""Selects tests by the words of a command: jobs, files, folders, names, levels and changes."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from agent.errors import PrimeError
from agent.jobspec.errors import Problem, Severity, SpecError
from agent.jobspec.partitions import family_of
from agent.jobspec.yaml_document import nearest, shorten
from agent.project.folder import Folder
from agent.testing.case import Case, Scope
from agent.testing.case_files import Suite, read_tests
from agent.testing.sandbox import jobs_of


class NothingNamed(PrimeError):
    """A word names neither a job nor an existing path."""


@dataclass(frozen=True, slots=True)
class Selection:
    """What to test.

    Attributes:
        words: existing files and folders, and names of jobs; () = everything.
        text: a part of `JOB: NAME`, in any case.
        compiled_only: leave out tests that need a run.
    """

    words: tuple[str, ...] = ()
    text: str = ""
    compiled_only: bool = False


@dataclass(frozen=True, slots=True)
class Selected:
    """The selected tests, and the problems of the files that have some."""

    suite: Suite
    cases: Sequence[Case]
    problems: Sequence[Problem]


def select(folder: Folder, selection: Selection) -> Selected:
    """Read the selected tests of a project. Raises NothingNamed."""
    paths = [Path(word) for word in selection.words if Path(word).exists()]
    jobs = {word for word in selection.words if not Path(word).exists()}
    suite = read_tests(folder, paths if paths and not jobs else (None,))  # a test of a job can be in any file
    for word in jobs.difference(suite.index.names):
        if folder.drop_kept_imports():
            return select(folder, selection)
        raise NothingNamed(f"no job, file or folder is named {shorten(word)}{nearest(word, suite.index.names)}")
    below = [folder.name(path) for path in paths]

    def is_named(file: str, job: str) -> bool:
        return (
            not selection.words
            or job in jobs
            or any(place in (".", file) or file.startswith(f"{place}/") for place in below)
        )

    chosen = [case for case in suite.cases if is_named(case.file, case.job)]
    files = {case.file for case in chosen}
    problems = [
        problem
        for problem in suite.problems
        if problem.file in files or is_named(problem.file, suite.index.of_folder(problem.file))
    ]
    text = selection.text.casefold()
    cases = [
        case
        for case in chosen
        if text in f"{case.job}: {case.name}".casefold() and (not selection.compiled_only or case.scope is Scope.NONE)
    ]
    return Selected(suite, cases, sorted(problems, key=lambda problem: problem.severity is Severity.WARNING))


def in_namespaces(chosen: Selected, own: frozenset[str]) -> tuple[Selected, set[str]]:
    """Return the tests whose jobs are all in these namespaces, and the other namespaces that the rest needs."""
    index = chosen.suite.index

    def others(jobs: Iterable[str]) -> set[str]:
        return {index.source(job).namespace for job in jobs if job in index} - own - {""}

    def needed(case: Case) -> set[str]:
        try:
            return others(family_of(job.spec) for job in jobs_of(index, case))
        except SpecError:  # the test reports it
            return others([case.job])

    lacking = [needed(case) for case in chosen.cases]
    cases = [case for case, names in zip(chosen.cases, lacking, strict=True) if not names]
    problems = [problem for problem in chosen.problems if not others([index.of_folder(problem.file)])]
    return Selected(chosen.suite, cases, problems), set[str]().union(*lacking)
