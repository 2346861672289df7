"""The stop that keeps a job from starting empty while its files exist only in a checkout, or in its applied version.

A project file under `keep` is saved only once a task changes it. Until then, an apply can take it away.
"""

from __future__ import annotations

import glob
import posixpath
import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from functools import cached_property
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from agent.cli.common import REFUSED, fail
from agent.cli.terminal import formatting
from agent.client.errors import suppress_refused
from agent.jobspec.check_names import Check, is_allowed
from agent.jobspec.errors import ArchiveError
from agent.jobspec.file_entries import WHOLE_PROJECT
from agent.jobspec.keep import covers
from agent.project.sent_files import IGNORE_FILE, Fate
from prime._left_files import named

if TYPE_CHECKING:
    from agent.cli import api
    from agent.jobspec.jobspec import JobSpec
    from agent.project.folder import Folder, FolderJob

_PLACEHOLDER: Final = re.compile(r"\.(git)?keep|\.gitignore|readme.*", re.IGNORECASE)  # it lets Git track a folder


def refuse_empty_start(client: api.Client, folder: Folder, jobs: Iterable[FolderJob]) -> None:
    """Exit if an apply would make a job start without files under `keep` that the cluster has never saved."""
    for job in jobs:
        if (spec := job.file.parsed.job) is not None and spec.keep:
            with suppress(ArchiveError):  # the job's checks report it
                _Keeper(client, folder, job, spec).refuse_empty_start()


class _Keeper:
    """A job with `keep`. The cluster is asked only for what a decision needs."""

    def __init__(self, client: api.Client, folder: Folder, job: FolderJob, spec: JobSpec) -> None:
        self._client = client
        self._packer = folder.packer
        self._project = folder.valid_project.name
        self._job = job
        self._spec = spec

    def refuse_empty_start(self) -> None:
        """Exit if no project file is left under one of the job's entries, and that loses something."""
        archives = self._packer.pack(self._job.file.path, self._spec.files or ())[0].values()
        sent = [*self._job.file.assets, *(path for archive in archives for path in archive.listing.files)]
        for entry in self._spec.keep or ():
            if entry == WHOLE_PROJECT or _data_under(entry, sent):
                continue
            tree = self._packer.tree
            here = _data_under(
                entry, (file for path in tree.matches(glob.escape(entry)) for file in tree.files_at(path))
            )
            if self._is_forgotten(entry, here):
                self._refuse(
                    f"{entry}, which exists only in this folder",
                    "to continue from it, upload it with `prime files put PATH`; "
                    "to start empty, move it out of the project",
                )
            if dropped := self._dropped(entry, here):
                self._refuse(
                    f"{named(dropped)}, which it has so far got from the project's files",
                    "to continue from there, upload each path with `prime files put PATH`, from a checkout that has "
                    f"it; to start without it, delete it from this folder and list it in {IGNORE_FILE}",
                )

    def _is_forgotten(self, entry: str, here: Collection[str]) -> bool:
        """Return whether the job begins to keep a path that has files in the checkout, and none on the cluster."""
        if not here or is_allowed(self._spec, Check.UNSENT_FILE) or covers(self._applied_keep, entry):
            return False
        return not _data_under(entry, self._saved)

    def _dropped(self, entry: str, here: Collection[str]) -> list[str]:
        """Return the applied job's files under an entry that were neither saved nor deleted on purpose."""
        unsaved = (path for path in _data_under(entry, self._applied_files) if path not in self._saved)
        return [path for path in unsaved if path in here or self._packer.fate(path, folder=False) is not Fate.LISTED]

    def _refuse(self, what: str, hint: str) -> None:
        text = f"nothing was applied, because {self._spec.name} would start without {what}"
        fail(formatting.cell(text), REFUSED, hint=hint)

    @cached_property
    def _applied_keep(self) -> list[str]:
        with suppress_refused(HTTPStatus.NOT_FOUND):
            return list(self._client.get(("projects", self._project, "jobs", self._spec.name))["spec"].get("keep", ()))
        return []

    @cached_property
    def _applied_files(self) -> list[str]:
        with suppress_refused(HTTPStatus.NOT_FOUND), suppress_refused(HTTPStatus.GONE):
            return self._client.get(("projects", self._project, "jobs", self._spec.name, "code"))["paths"]
        return []

    @cached_property
    def _saved(self) -> set[str]:
        """The namespace's kept paths, and the job's held ones, from which its next run continues."""
        url: Final = ("projects", self._project, "namespaces", self._job.namespace, "files")
        with suppress_refused(HTTPStatus.NOT_FOUND):  # the project is new
            kept = self._client.get(url, consistent=True)
            is_held = self._spec.name in kept["held_jobs"]
            held = self._client.get(url, held=self._spec.name)["files"] if is_held else []
            return {file["path"] for file in (*kept["files"], *held)}
        return set()


def _data_under(entry: str, paths: Iterable[str]) -> set[str]:
    """Return the paths that an entry covers, without the placeholders in its folders."""
    covered = (path for path in paths if covers([entry], path))
    return {path for path in covered if path == entry or not _PLACEHOLDER.fullmatch(posixpath.basename(path))}
