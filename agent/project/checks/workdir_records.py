"""The error about a script that remembers its earlier runs in a shared working directory, which each run creates anew.

A new file there never holds its job, because it may be meant for a later step. The script would therefore repeat its
work in every run, and succeed.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase

from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.checks.job_checks import relocate
from agent.jobspec.checks.mistakes.job_code import JobCode
from agent.jobspec.errors import Problem
from agent.jobspec.files import workdir
from agent.jobspec.files.job import ParsedJob
from agent.jobspec.jobspec import TaskSpec
from agent.jobspec.keep import covers, scratch_name_in
from agent.project.checks.job_scripts import code_of
from agent.project.checks.script_paths.of_job import paths_used_in, script_instances
from agent.project.folder import Folder, FolderJob
from agent.project.project_tree import WILDCARD
from agent.project.sent_files import Packed
from agent.util.text import listed
from prime._left_files import REBUILT


def workdir_record_problems(folder: Folder, job: FolderJob, parsed: ParsedJob) -> list[Problem]:
    """Return a finding if a job with `workdir: shared` needs files from its earlier runs."""
    spec = parsed.job
    if spec is None or not spec.workdir:
        return []
    packed, errors = folder.packer.pack(job.file.path, spec.files or ())
    if errors or (code := code_of(folder, job, spec, packed)) is None:
        return []
    sent = [*job.file.assets, *(path for archive in packed.values() for path in archive.listing.files)]
    records = sorted(
        path
        for path in _records(code, packed)
        if not any(fnmatchcase(f"/{file}", f"*/{path}") for file in sent)  # a run that changes such a file is held
        and not covers(folder.kept_paths(job.namespace), path)
    )
    if not records:
        return []
    message = f"the job keeps data in {listed(records)}, but each run starts in a new folder, and would repeat its work"
    hint = (
        f"replace `workdir` with `keep: [{', '.join(records)}]`, and pass other files between steps in $WORKSPACE, "
        "with `behavior.workspace: true`; or use an absolute path"
    )
    return [relocate(warning_of(Check.NEW_FILES, workdir.KEY, message, hint), job.file.path, parsed.positions)]


def _records(code: JobCode, packed: Mapping[str, Packed]) -> Iterator[str]:
    """Yield the paths that one instance reads and then writes, unless another instance or item may share them."""
    archives = [archive.data for archive in packed.values()]
    instances = [(one, paths_used_in([one], code, archives)) for one in script_instances(code.job)]
    for instance, uses in instances:
        if isinstance(instance, TaskSpec) and instance.for_each:
            continue
        for path in filter(_may_last, uses.records()):
            if not any(other.names(path) for _instance, other in instances if other is not uses):
                yield path


def _may_last(pattern: str) -> bool:
    """Return whether a pattern names one file, which is not temporary."""
    return not (WILDCARD.search(pattern) or scratch_name_in(pattern)) and REBUILT.isdisjoint(pattern.split("/"))
