"""What a job's scripts imply about its files: that it needs the project, and that its logs are artifacts.

The keys are added as one more `this.yaml`, so an agent reads them like any others, and a plan shows them.
"""

from __future__ import annotations

import json
import posixpath
from contextlib import suppress
from dataclasses import replace
from typing import Final

from agent.jobspec.bundle import executor_of
from agent.jobspec.check_names import Check, is_allowed
from agent.jobspec.errors import ArchiveError, PluginError
from agent.jobspec.file_entries import IMPLIED_PROJECT, KEY
from agent.jobspec.files import artifacts
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.keep import covers
from agent.project.checks.checkout import Checkout, may_name_a_path, with_parents
from agent.project.checks.own_programs import own_programs
from agent.project.checks.script_paths.of_job import SCRIPT_PLUGINS
from agent.project.checks.script_paths.uses import Use
from agent.project.folder import Folder, FolderJob
from agent.project.job_bundles import bundle_of
from agent.project.sent_files import Exceptions, Fate

_LEFT_OUT: Final = (Fate.IGNORED, Fate.LISTED)
_LOGS_MAX: Final = 20  # with more names, one pattern stands for them


def with_implied_keys(folder: Folder, job: FolderJob) -> FolderJob:
    """Return a job as it is sent. Its `file` is the same object if nothing is implied."""
    spec = job.file.parsed.job
    if job.has_implied_keys or spec is None or folder.project is None:
        return job
    if not any(instance.name in SCRIPT_PLUGINS for _path, instance in written_instances(spec)):
        return job
    programs = own_programs(folder.root, spec)
    if not (programs or may_name_a_path(folder, job, spec)):
        return job
    job = replace(job, has_implied_keys=True)
    with suppress(ArchiveError, PluginError):  # the job's checks report them
        folder.packer.exceptions.pop(job.file.path, None)
        checkout = _checkout(folder, job)
        if checkout is not None and _needs_project(folder, job, spec, checkout, programs):
            job = _with_key(job, KEY, [IMPLIED_PROJECT])
            checkout = _checkout(folder, job)
        if checkout is not None:
            logs = _logs(folder, job, spec, checkout)
            folder.packer.exceptions[job.file.path] = _exceptions(folder, job, checkout, logs)
            job = _with_key(job, artifacts.KEY, _patterns(logs, checkout)) if logs else job
    return job


def _checkout(folder: Folder, job: FolderJob) -> Checkout | None:
    if (spec := job.file.parsed.job) is None:
        return None
    packed, errors = folder.packer.pack(job.file.path, spec.files or ())
    return None if errors else Checkout.of(folder, job, spec, packed)


def _with_key(job: FolderJob, key: str, values: list[str]) -> FolderJob:
    file = job.file
    return replace(job, file=replace(file, parents=(*file.parents, (file.path, json.dumps({key: values})))))


def _needs_project(folder: Folder, job: FolderJob, spec: JobSpec, checkout: Checkout, programs: set[str]) -> bool:
    """Return whether a job without `files` reads a path that the whole project would bring, or runs its programs."""
    if job.file.lists_files or is_allowed(spec, Check.UNSENT_FILE):
        return False
    first_versions = (path for path in checkout.uses.updated() if covers(spec.keep or (), path))
    lacking = checkout.lacking([*checkout.uses.inputs(), *first_versions], [Fate.SENT])
    is_needed = lacking or programs & checkout.uses.programs or _local_copies(folder, job, checkout)
    return bool(is_needed) and _covers_modules(folder, job)


def _covers_modules(folder: Folder, job: FolderJob) -> bool:
    """Return whether the whole project has all modules of a job's functions. Git may ignore a generated one."""
    archives = folder.packer.pack(job.file.path, job.file.modules)[0].values()
    return all(folder.packer.fate(path, folder=False) is Fate.SENT for one in archives for path in one.listing.files)


def _local_copies(folder: Folder, job: FolderJob, checkout: Checkout) -> set[str]:
    """Return the ignored files that a job reads, if it runs on this machine. Kept files come from their store."""
    patterns = [*checkout.uses.inputs(), *checkout.uses.updated()]
    if not (folder.runs_locally and checkout.lacking(patterns, _LEFT_OUT)):
        return set()
    return set().union(*checkout.lacking(patterns, _LEFT_OUT, folder.kept_paths(job.namespace)).values())


def _logs(folder: Folder, job: FolderJob, spec: JobSpec, checkout: Checkout) -> list[str]:
    """Return the logs that a job only writes, unless it says what becomes of them, or cannot have artifacts."""
    written = (path for path in checkout.uses.only_written() if path.endswith(".log"))
    logs = [path for path in written if not covers(spec.keep or (), path) and artifacts.is_valid(path)]
    is_cleared = artifacts.KEY in job.file.parsed.positions and not spec.artifacts
    if not logs or is_cleared or spec.workdir or is_allowed(spec, Check.NEW_FILES):
        return []
    bundle = bundle_of(folder, job, spec)
    return [] if any(executor_of(bundle, one) == "kubernetes" for _path, one in written_instances(spec)) else logs


def _patterns(logs: list[str], checkout: Checkout) -> list[str]:
    if len(logs) > _LOGS_MAX:
        return ["**/*.log"]
    return logs if checkout.has_one_start else [f"**/{path}" for path in logs]


def _exceptions(folder: Folder, job: FolderJob, checkout: Checkout, logs: list[str]) -> Exceptions:
    """Return how a job's copy of the whole project differs from the usual one.

    It has the ignored folders that the job writes into, as the checkout does, and none of its earlier logs.
    """
    packer = folder.packer
    spec = job.file.parsed.job
    if spec is None or not any(packer.is_project(job.file.path, entry) for entry in spec.files or ()):
        return Exceptions()
    targets = with_parents(map(posixpath.dirname, checkout.uses.patterns[Use.WRITES])) - {""}
    targets -= with_parents(checkout.uses.patterns[Use.MAKES_FOLDER])  # a plain `mkdir` fails if it exists
    folders = (path for pattern in targets for path in checkout.existing(pattern) if packer.tree.is_folder(path))
    old_logs = (path for pattern in logs for path in checkout.existing(pattern) if not packer.tree.is_folder(path))
    return Exceptions(
        added=frozenset(with_parents(_local_copies(folder, job, checkout)) - {""}),
        folders=frozenset(path for path in folders if packer.fate(path, folder=True) in _LEFT_OUT),
        omitted=frozenset(path for path in old_logs if packer.fate(path, folder=False) is Fate.SENT),
    )
