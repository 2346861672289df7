"""A project's folder, compared with the paths that one job's scripts use."""

from __future__ import annotations

import glob
import posixpath
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import islice, product
from typing import Final

from agent.jobspec.environment import written_config
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.keep import covers
from agent.project.checks.job_scripts import code_of
from agent.project.checks.script_paths.of_job import paths_used_by
from agent.project.checks.script_paths.uses import PathUses, Use
from agent.project.folder import Folder, FolderJob
from agent.project.project_tree import WILDCARD
from agent.project.sent_files import Fate, Packed

_NAMES_MAX: Final = 100  # beyond that, parsing is faster than comparing them
_ENTERED_MAX: Final = 100  # working directories that are tried for each path (P12)
_COMPUTED_NAME: Final = re.compile(r"""[*?[\\`]|[^\s"'=]["']*(\$|\{\{)""")  # as in `*.csv` or `data_$DAY`
_PLACEHOLDER: Final = re.compile(r"\..*|readme.*", re.IGNORECASE)  # it lets Git track a folder whose data it ignores


class Checkout:
    """The paths of a job in its project's folder. Methods raise ArchiveError if a list of ignored paths is unusable."""

    def __init__(self, folder: Folder, uses: PathUses, files: Iterable[str], folders: Iterable[str]) -> None:
        """files, folders: what the job's runs get."""
        self.uses = uses
        self._packer = folder.packer
        self._tree = folder.packer.tree
        self._project_file = folder.project_file
        self._sent = with_parents({*files, *folders})
        scripts = sorted(map(glob.escape, with_parents(uses.folders)))
        entered = islice(product(sorted(uses.patterns[Use.ENTERS]), scripts), _ENTERED_MAX)
        self._starts = [*scripts, *(posixpath.join(start, inner) for inner, start in entered)]

    @classmethod
    def of(cls, folder: Folder, job: FolderJob, spec: JobSpec, packed: Mapping[str, Packed]) -> Checkout | None:
        """Return the paths of a job with these archives, or None if only an agent has one of its plugins."""
        if (code := code_of(folder, job, spec, packed)) is None:
            return None
        uses = paths_used_by(code, [archive.data for archive in packed.values()])
        listings = [archive.listing for archive in packed.values()]
        files = (*job.file.assets, *(path for listing in listings for path in listing.files))
        return cls(folder, uses, files, (path for listing in listings for path in listing.empty_folders))

    @property
    def has_one_start(self) -> bool:
        """Whether every path is relative to the top of the project."""
        return self._starts == [""]

    def existing(self, pattern: str) -> Iterator[str]:
        """Yield the matches of a pattern, which may be relative to a script or to any folder above one."""
        for start in self._starts:
            yield from self._tree.matches(posixpath.join(start, pattern))

    def lacking(
        self, patterns: Iterable[str], fates: Collection[Fate], kept: Collection[str] = ()
    ) -> dict[str, set[str]]:
        """Return the paths for some patterns that a run lacks, each with its files that have one of these fates.

        kept: the entries of `keep`, whose paths a run has.
        """
        found: dict[str, set[str]] = {}
        for pattern in patterns:
            for path in self._unsent(pattern):
                if files := {one for one in self._files(path, fates) if not covers(kept, one)}:
                    folder = posixpath.dirname(path)
                    stands_for_all = WILDCARD.search(pattern) and folder not in self._sent
                    found.setdefault(folder if stands_for_all else path, set()).update(files)
        return found

    def _files(self, path: str, fates: Collection[Fate]) -> Iterator[str]:
        for file in self._tree.files_at(path):
            if file not in self._sent and file != self._project_file and self._packer.fate(file, folder=False) in fates:
                yield file

    def _unsent(self, pattern: str) -> set[str]:
        """Return the matches that a run lacks, unless it has all those from one of the possible starts."""
        unsent: set[str] = set()
        for start in self._starts:
            matches = self._tree.matches(posixpath.join(start, pattern))
            lacking = {path for path in matches if path not in self._sent or self._is_hollow(path)}
            if matches and not lacking:
                return set()
            unsent |= lacking
        return unsent

    def _is_hollow(self, path: str) -> bool:
        """Return whether a run gets a folder without any of its data."""
        if not self._tree.is_folder(path):
            return False
        sent = (file for file in self._tree.files_at(path) if file in self._sent)
        return all(_PLACEHOLDER.fullmatch(posixpath.basename(file)) for file in sent)


def may_name_a_path(folder: Folder, job: FolderJob, spec: JobSpec) -> bool:
    """Return whether a job may use anything in the project, or write a log. This is faster than parsing its code."""
    if spec.files or job.file.assets:
        return True
    texts = [text for _path, instance in written_instances(spec) for text in written_config(spec, instance).values()]
    text = "\n".join([*texts, *(param.default or "" for param in spec.params.values())]).lower()
    if ".log" in text or _COMPUTED_NAME.search(text):
        return True
    names = folder.packer.tree.names()
    return len(names) > _NAMES_MAX or any(name.lower().lstrip(".").partition(".")[0] in text for name in names)


def with_parents(paths: Iterable[str]) -> set[str]:
    """Return relative paths with all folders above them. The top folder is ""."""
    found = {""}
    for path in paths:
        above = path
        while above not in found:
            found.add(above)
            above = posixpath.dirname(above)
    return found
