"""The key `files` in an apply: whether the archives fit their jobs, and which files have changed."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from agent.jobspec.checks.job_checks import relocate
from agent.jobspec.errors import Problem
from agent.jobspec.file_entries import KEY
from agent.jobspec.files.job import ParsedJob
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.requirements import requirements_keys
from agent.jobspec.yaml_document import shorten
from agent.service.context import JobFile
from agent.service.file_archives import FileArchives
from agent.service.file_changes import Comparison
from agent.store.errors import BlobError
from agent.util.text import listed

NAMED_MAX: Final = 10  # changed files that a note lists


def unmatched_archives(file: JobFile, parsed: ParsedJob) -> list[Problem]:
    """Return an error for each entry of a job's `files` without an archive in the request, and for the reverse."""
    if parsed.job is None:
        return []
    of_requirements = requirements_keys(parsed.job)
    if unsent := [key for entry, key in of_requirements.items() if entry not in file.files]:
        message = "the request does not include this file; apply the job with prime 0.31 or later"
        return [relocate(Problem(file.path, 1, 1, key, message), file.path, parsed.positions) for key in unsent]
    entries = (*(parsed.job.files or ()), *of_requirements)
    messages = [f"{entry}: the request has no archive for it" for entry in entries if entry not in file.files]
    if other := sorted(file.files.keys() - set(entries)):
        messages.append(f"the request has an archive for {shorten(other[0])}, which is not an entry of the job")
    return [relocate(Problem(file.path, 1, 1, KEY, message), file.path, parsed.positions) for message in messages]


async def keep_unchanged(
    archives: FileArchives, blobs: Sequence[JobBlob], applied: Mapping[str, JobBlob]
) -> tuple[list[JobBlob], tuple[str, ...]]:
    """Return the jobs with the applied archives of unchanged entries, and notes that name the changed files.

    applied: the applied jobs by name.
    """
    comparison = Comparison(archives)
    kept = []
    paths: dict[str, set[str]] = {}  # by kind of change
    for blob in blobs:
        before = applied[blob.job.name].files if blob.job.name in applied else None
        if not before or not blob.files or before == blob.files:
            kept.append(blob)
            continue
        files = await comparison.without_repacked(before, blob.files)
        kept.append(msgspec.structs.replace(blob, files=files))
        try:
            changes = await comparison.changes(before, files)
        except BlobError:  # the apply replaces the missing archive
            continue
        for change in changes:
            paths.setdefault(change.kind, set()).add(change.path)
    return kept, tuple(f"files {kind}: {listed(sorted(paths[kind]), NAMED_MAX)}" for kind in sorted(paths))
