"""The errors about the scripts and data that a job uses in the checkout, but that its runs would lack.

A script that opens a missing file fails, but one that loops over `data/*.csv` succeeds with no data.
"""

from __future__ import annotations

import glob
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.checks.job_checks import relocate
from agent.jobspec.checks.mistakes.job_code import JobCode
from agent.jobspec.errors import ArchiveError, Problem
from agent.jobspec.file_entries import KEY
from agent.jobspec.files.job import ParsedJob
from agent.jobspec.files.plugin import BUILTIN
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.keep import covers
from agent.plugins import shipped
from agent.project.checks.checkout import Checkout, may_name_a_path
from agent.project.checks.script_paths.of_job import paths_used_by
from agent.project.folder import Folder, FolderJob
from agent.project.sent_files import IGNORE_FILE, Fate
from agent.util.text import listed

_UNDECIDED: Final = (Fate.SENT, Fate.IGNORED)  # a path in `.primeignore` is left out on purpose
_DATABASES: Final = (".db", ".sqlite", ".sqlite3", ".duckdb")  # opening one does not show whether it is written
_IF_PRIVATE: Final = f"if it is private, list it in {IGNORE_FILE} and upload it with `prime files put`"


def unsent_file_problems(folder: Folder, job: FolderJob, parsed: ParsedJob) -> list[Problem]:
    """Return the findings about paths that a job's scripts read, that exist in the checkout, and that a run lacks."""
    spec = parsed.job
    if spec is None or not may_name_a_path(folder, job, spec):
        return []
    packed, errors = folder.packer.pack(job.file.path, spec.files or ())
    if errors or (checkout := Checkout.of(folder, job, spec, packed)) is None:
        return []
    try:
        findings = _findings(folder, job, checkout)
        problems = [warning_of(Check.UNSENT_FILE, KEY, message, hint) for message, hint in findings]
    except ArchiveError as error:
        problems = [Problem("", 1, 1, KEY, str(error))]
    return [relocate(problem, job.file.path, parsed.positions) for problem in problems]


def _findings(folder: Folder, job: FolderJob, checkout: Checkout) -> Iterator[tuple[str, str]]:
    """Yield a message and a hint for each way in which paths are missing."""
    inputs, updated = checkout.uses.inputs(), checkout.uses.updated()
    if not (lacking := checkout.lacking([*inputs, *updated], _UNDECIDED)):  # the search for `keep` reads all jobs
        return
    parsed = job.file.parsed
    assert parsed.job is not None
    entries = parsed.job.files or ()
    keep = {*(parsed.job.keep or ()), *folder.kept_paths(job.namespace)}
    kept = {path for path, files in lacking.items() if all(covers(keep, file) for file in files)}
    if kept:  # only its owner knows whether this copy or the kept one is current
        hint = f"to continue from it, upload it with `prime files put`; either way, then list it in {IGNORE_FILE}"
        yield f"a run gets the kept version of {listed(sorted(kept))}, if any, and not the one in this folder", hint
    ignored = checkout.lacking(inputs, [Fate.IGNORED]).keys()
    state = {*checkout.lacking(updated, _UNDECIDED), *(path for path in ignored if path.endswith(_DATABASES))} - kept
    if state:
        hint = (
            f"to keep it between runs, set `keep: [{', '.join(sorted(state))}]` and upload the current version with "
            f"`prime files put`; either way, list it in {IGNORE_FILE}"
        )
        yield f"the job keeps data in {listed(sorted(state))}, but a run would start without it", hint
    missing = sorted(checkout.lacking(inputs, _UNDECIDED).keys() - state - kept)
    is_project = not job.file.lists_files or any(folder.packer.is_project(job.file.path, one) for one in entries)
    if missing and is_project and ignored >= set(missing):
        hint = f"to upload it, add {_inclusions(folder, missing)} to {IGNORE_FILE}; {_IF_PRIVATE}"
        yield f"the job uses {listed(missing)}, but a run does not get what Git ignores", hint
    elif missing:
        hint = f"add it to `files`, or use an absolute path; {_IF_PRIVATE}"
        yield f"the job uses {listed(missing)}, but a run gets only the job's `files`", hint


def _inclusions(folder: Folder, paths: Collection[str]) -> str:
    """Return the lines of a `.primeignore` that include some paths, with everything in them."""
    return listed([f"`!/{glob.escape(path)}{'/**' * folder.packer.tree.is_folder(path)}`" for path in paths])


def names_other_files(spec: JobSpec, assets: Mapping[str, bytes]) -> bool:
    """Return whether a job's config and assets read a relative path that is no asset. Its `files` are not read."""
    bundle = Bundle(job=spec, project="", namespace="", plugins={**BUILTIN, **shipped()})
    uses = paths_used_by(JobCode(bundle, assets, ()), ())
    return not {*uses.inputs(), *uses.updated()} <= assets.keys()
