"""The key `files` in an apply: whether the archives fit their jobs, and which files have changed."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import PurePosixPath
from typing import Final

import msgspec

from agent.jobspec.checks.job_checks import relocate
from agent.jobspec.errors import Problem
from agent.jobspec.file_entries import KEY, place_of
from agent.jobspec.files.job import ParsedJob
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.requirements import requirements_keys
from agent.jobspec.yaml_document import shorten
from agent.service.context import JobFile
from agent.service.file_archives import FileArchives
from agent.service.file_changes import Comparison
from agent.service.jobs.job_validation import invalid, placed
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


async def dropped_files(
    comparison: Comparison, ignored: Collection[str], blob: JobBlob, applied: JobBlob | None
) -> list[Problem]:
    """Return an error if a job would lose files of its applied version merely because Git ignores them."""
    entries = blob.files or {}
    if not (ignored and applied and applied.files) or all(map(place_of, entries)):
        return []
    try:
        changes = await comparison.changes(applied.files, entries)
    except BlobError:  # the apply replaces the missing archive
        return []
    removed = (PurePosixPath(change.path) for change in changes if change.after is None)
    lost = sorted({str(one) for path in removed for one in (path, *path.parents) if str(one) in ignored})
    if not lost:
        return []
    message = f"the applied job has {listed(lost, NAMED_MAX)}, which Git ignores, so this apply would remove it"
    hint = "list each path in .primeignore to remove it, or with a leading `!` to keep uploading it"
    return [*placed([Problem(blob.path, 1, 1, KEY, message, hint=hint)], blob)]


async def refuse_dropped_files(
    archives: FileArchives, ignored: Collection[str], blobs: Iterable[JobBlob], applied: Mapping[str, JobBlob]
) -> None:
    """Raise Refusal("spec_invalid") with the `dropped_files` of a request's jobs. applied: by name."""
    comparison = Comparison(archives)
    problems = []
    for blob in blobs:
        problems += await dropped_files(comparison, ignored, blob, applied.get(blob.job.name))
    if problems:
        raise invalid(problems)


async def keep_unchanged(
    archives: FileArchives, blobs: Sequence[JobBlob], applied: Mapping[str, JobBlob], now_ms: int
) -> tuple[list[JobBlob], tuple[str, ...]]:
    """Return the jobs with the applied archives of unchanged entries, and notes that name the changed files.

    applied: the applied jobs by name.
    now_ms: the time for the files of each job in which any has changed.
    """
    comparison = Comparison(archives)
    kept = []
    paths: dict[str, set[str]] = {}  # by kind of change
    for blob in blobs:
        if not blob.files:
            kept.append(blob)
            continue
        old = applied.get(blob.job.name)
        before = (old.files or {}) if old else {}
        files = await comparison.without_repacked(before, blob.files)
        files_ms = old.files_ms if old and files == before else now_ms
        kept.append(msgspec.structs.replace(blob, files=files, files_ms=files_ms))
        if not before:
            continue
        try:
            changes = await comparison.changes(before, files)
        except BlobError:  # the apply replaces the missing archive
            continue
        for change in changes:
            paths.setdefault(change.kind, set()).add(change.path)
    return kept, tuple(f"files {kind}: {listed(sorted(paths[kind]), NAMED_MAX)}" for kind in sorted(paths))
