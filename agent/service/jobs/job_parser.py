"""Parses the job files of a request, with the jobs that patterns in their dependencies can match."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cache

from agent.jobspec.files.job import JOB_NAME, ParsedJob, names_in, parse_job
from agent.runtable.table import Table
from agent.service.auth.caller import Caller
from agent.service.auth.reach import Reach
from agent.service.context import JobFile

JobParser = Callable[[JobFile], ParsedJob]


def parser_of(table: Table, project: str, files: Sequence[JobFile], caller: Caller) -> JobParser:
    """Return a function that parses one of these files. It blocks, and can run in a thread.

    The command line sends the matches in its folder, because one apply can take several requests and delete jobs.
    Without them, patterns match the applied jobs that the caller may read, and the jobs of the request.
    """
    applied = list(Reach.of(caller.rights).definitions_of(table, project))

    @cache
    def known() -> set[str]:
        return names_in(file.text for file in files).union(applied)

    def parse(file: JobFile) -> ParsedJob:
        sent = set(filter(JOB_NAME.fullmatch, file.matches))
        return parse_job(file.text, file.path, file.parents, lambda: sent or known())

    return parse
