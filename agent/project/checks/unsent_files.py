"""The warning about the scripts and data that a job uses in the checkout, but that its `files` do not include.

A script that opens a missing file fails, but one that loops over `data/*.csv` succeeds with no data.
"""

from __future__ import annotations

import glob
import os
import posixpath
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import islice
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.checks.job_checks import relocate
from agent.jobspec.checks.mistakes.job_code import JobCode
from agent.jobspec.environment import written_config
from agent.jobspec.errors import Problem
from agent.jobspec.file_entries import WHOLE_PROJECT
from agent.jobspec.files.job import ParsedJob
from agent.jobspec.files.plugin import BUILTIN
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import JobSpec
from agent.plugins import shipped
from agent.project.checks.job_scripts import code_of
from agent.project.checks.script_paths.of_job import paths_used_by
from agent.project.folder import Folder, FolderJob
from agent.util.text import listed

_ENTRIES_MAX: Final = 100  # beyond that, parsing is faster than comparing their names
_COMPUTED_NAME: Final = re.compile(r"""[*?[\\`]|[^\s"'=]["']*(\$|\{\{)""")  # as in `*.csv` or `data_$DAY`


def unsent_file_warnings(folder: Folder, job: FolderJob, parsed: ParsedJob) -> list[Problem]:
    """Return a warning if a job's scripts use paths that exist in the project's folder, but that a run will lack."""
    spec = parsed.job
    if spec is None or WHOLE_PROJECT in (spec.files or ()):
        return []
    if not (spec.files or job.file.assets or _may_name_a_file(folder, spec)):
        return []
    packed, errors = folder.packer.pack(job.file.path, spec.files or ())
    if errors or (code := code_of(folder, job, spec, packed)) is None:
        return []
    uses = paths_used_by(code, [archive.data for archive in packed.values()])
    if not (patterns := uses.inputs()):
        return []
    sent = {*job.file.assets, *(path for archive in packed.values() for path in archive.listing.files)}
    checkout = _Checkout(folder, job, sent, uses.folders)
    missing = {entry for pattern in patterns for entry in checkout.left_behind(pattern)}
    if not missing:
        return []
    message = f"the job uses {listed(sorted(missing))}, but a run gets only the job's `files`"
    hint = "add its inputs to `files` unless they hold secrets, or use absolute paths"
    return [relocate(warning_of(Check.UNSENT_FILE, "files", message, hint), job.file.path, parsed.positions)]


def _may_name_a_file(folder: Folder, spec: JobSpec) -> bool:
    """Return whether a job's own keys may name anything at the top of the project. This is faster than parsing."""
    texts = [text for _path, instance in written_instances(spec) for text in written_config(spec, instance).values()]
    text = "\n".join([*texts, *(param.default or "" for param in spec.params.values())]).lower()
    with os.scandir(folder.root) as entries:
        stems = [entry.name.lower().lstrip(".").partition(".")[0] for entry in islice(entries, _ENTRIES_MAX)]
    return len(stems) == _ENTRIES_MAX or any(stem in text for stem in stems) or bool(_COMPUTED_NAME.search(text))


def names_other_files(spec: JobSpec, assets: Mapping[str, bytes]) -> bool:
    """Return whether a job's config and assets use a relative path that is no asset. Its `files` are not read."""
    bundle = Bundle(job=spec, project="", namespace="", plugins={**BUILTIN, **shipped()})
    return not set(paths_used_by(JobCode(bundle, assets, ()), ()).inputs()) <= assets.keys()


class _Checkout:
    """A project's folder, compared with the files that one job's runs get."""

    def __init__(self, folder: Folder, job: FolderJob, sent: Collection[str], script_folders: Iterable[str]) -> None:
        self._folder = folder
        self._job = job.file.path
        self._sent = _with_parents(sent)
        self._starts = list(map(glob.escape, _with_parents(script_folders)))

    def left_behind(self, pattern: str) -> set[str]:
        """Return what `files` lacks for a pattern, which may be relative to a script or to any folder above one."""
        missing: set[str] = set()
        for start in self._starts:
            matches = set(self._matches(posixpath.normpath(posixpath.join(start, pattern))))
            if matches and matches <= self._sent:
                return set()
            missing |= matches - self._sent - {self._folder.project_file}
        return {path for path in missing if self._folder.packer.has_files(self._job, path)}

    def _matches(self, pattern: str) -> Iterator[str]:
        """Yield the paths that match a pattern. A folder that is missing altogether stands for all its matches."""
        for path in glob.iglob(pattern, root_dir=self._folder.root, recursive=True):  # noqa: PTH207  allows `a**`
            if path != pattern and (folder := posixpath.dirname(path)) not in self._sent:
                yield folder
                return
            yield path


def _with_parents(paths: Iterable[str]) -> set[str]:
    """Return relative paths with all folders above them. The top folder is ""."""
    found = {""}
    for path in paths:
        above = path
        while above not in found:
            found.add(above)
            above = posixpath.dirname(above)
    return found
