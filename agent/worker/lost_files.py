"""The check for files that a successful task has edited, deleted or created, and that its next run will not find.

The worker compares the attempt's directory, a shared `workdir` and the parents of both before and after an attempt, so
the check covers shell, container and Python tasks alike. Only a Python task's new files in its own folder are left to
`prime/_left_files.py`, which can tell them from those that installing its packages has created.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import msgspec

from agent.jobspec.bundle import Bundle, spec_of
from agent.jobspec.check_names import Check, is_allowed
from agent.jobspec.file_archive import Member
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.workdir import EXECUTORS, supports_workdir
from agent.runtable.rows.model import INSTANCE_FINAL, Instance, InstanceKind, Run
from agent.worker.folder_changes import FileState, Folder, Listing, edits, new_files, records_reads, unread_files
from agent.worker.results.logged_warnings import DELETED_WITH_WORKDIR
from agent.worker.workdir_listing import WorkdirListing, entries_beside
from prime import _left_files as words
from prime._contract import (
    ALLOW,
    COPY_FOLDER,
    EDITS_WATCHED,
    OUTPUTS_FILE,
    STATE_FILE,
    STATE_KEY,
    VALUES_FOLDER,
)

# The names that prime itself uses in each folder
_IN_INPUTS: Final = frozenset({".env", ".secret", VALUES_FOLDER}).__contains__
_IN_EVERY_ATTEMPT: Final = r"in|out|workspace|deployed|deployed\.lock"  # the last two replace those of a lost workdir
_IN_ATTEMPT: Final = re.compile(rf"{_IN_EVERY_ATTEMPT}|\.env|\.secret|\.unhandled-stop|\.volume-\d+").fullmatch
_IN_HOME: Final = re.compile(rf"{_IN_EVERY_ATTEMPT}|\..*").fullmatch  # the directory may be its user's HOME
_OF_BUILDS: Final = re.compile(r"(^|/)([^/]+\.egg-info|build/(lib|lib\.[^/]*|bdist\.[^/]*))/")  # setuptools' copies
_UNKNOWN_STATE: Final = FileState(size=-1, written_ns=0, read_ns=0)  # every file differs from it
_MEANT_AS_STATE: Final = frozenset({STATE_FILE, OUTPUTS_FILE, f"$JOB_DIR/{OUTPUTS_FILE}"})
_HOW_TO_SET_STATE: Final = f'write {{"{STATE_KEY}": {{"KEY": VALUE}}}} to $JOB_DIR/out/{OUTPUTS_FILE}'
_NOT_SHARED: Final = f"{words.DELETED_WITH_ATTEMPT}, because steps share files only with `workdir: shared`"


@dataclass(frozen=True, slots=True)
class LostFiles:
    """The result of the check.

    Attributes:
        error: why the attempt fails although its task succeeded; "" = it does not.
        warnings: for the task's log, without the prefix "warning: ".
    """

    error: str = ""
    warnings: tuple[str, ...] = ()


class CheckNote(msgspec.Struct, array_like=True, frozen=True):
    """The part of a check that is journaled with its attempt. A restarted agent can derive the rest.

    assets: what prime has written to `in/`, except for the job's `files`.
    """

    assets: Listing
    has_own_user: bool


@dataclass(slots=True)
class FileCheck:
    """The check of one attempt. Its methods block, and raise nothing.

    Attributes:
        directory: the attempt's.
        is_python: the task is a Python script or function.
        is_local: it is a process on this host.
        has_own_user: it runs as the user of its namespace.
        deployed, inputs: the job's `files` in `in/`, and all that prime has written there.
        artifacts: the paths of the files that the attempt has stored for download.
        is_final: no other instance of its run will read a file.
        is_hook: the attempt is not one of the job's task or steps.
    """

    job: JobSpec
    directory: str
    is_python: bool = False
    is_local: bool = True
    has_own_user: bool = False
    is_hook: bool = False
    deployed: Mapping[str, Member] = field(default_factory=dict)
    inputs: Listing = field(default_factory=dict)
    workdir: WorkdirListing | None = None
    artifacts: Collection[str] = ()
    is_final: bool = False

    def note(self) -> CheckNote:
        """Return the journal entry from which `resume` continues."""
        assets = {path: state for path, state in self.inputs.items() if path not in self.deployed}
        return CheckNote(assets, self.has_own_user)

    def resume(self, note: CheckNote, deployed: Mapping[str, Member]) -> None:
        """Continue the check of an earlier process. The times of the job's files are unknown, so all are hashed."""
        self.has_own_user = note.has_own_user
        self.deployed = deployed
        self.inputs = note.assets | dict.fromkeys(deployed, _UNKNOWN_STATE)

    def result(self, returned: Collection[str] = ()) -> LostFiles:
        """Return what the attempt has lost. returned: the files in a function's return value."""
        kept = {*returned, *self.artifacts}
        places = [*self._in_attempt(), *self._in_workdir(kept)]
        error = self._edit_error(places)
        if is_allowed(self.job, Check.NEW_FILES):
            return LostFiles(error)
        warnings = []
        for place in places:
            misplaced = _MEANT_AS_STATE.intersection(place.created) if self.job.state else frozenset()
            if misplaced:
                fact = f"writing {words.named(misplaced)} does not change the state, and the data is {place.fate}"
                warnings.append(f"{fact}; {_HOW_TO_SET_STATE}")
            if created := set(place.created) - misplaced:
                warnings.append(words.new_files_warning(created, place.fate, self._lasting_place, place.download))
        return LostFiles(error, tuple(warnings))

    def _edit_error(self, places: Sequence[_Place]) -> str:
        """Return the error about changes to the job's own files, or ""."""
        edited = {path: change for place in places for path, change in place.edited.items()}
        if not edited or is_allowed(self.job, Check.EDITED_FILES):
            return ""
        changed = {path for path, change in edited.items() if change == "changed"}
        deleted = edited.keys() - changed
        return _error(changed, deleted, self._lasting_place)

    @property
    def _lasting_place(self) -> str:
        return words.ABSOLUTE_PATH if self.is_local else words.VOLUME

    def _in_attempt(self) -> Iterator[_Place]:
        """Yield the changes in `in/`, in the attempt's directory and in its parent."""
        has_copy = self.is_python and os.path.lexists(f"{self.directory}/{COPY_FOLDER}/in")  # the task worked there
        if has_copy:
            inputs = Folder(self.directory, (COPY_FOLDER, "in"), _IN_INPUTS)
        else:
            inputs = Folder(f"{self.directory}/in", (), _IN_INPUTS)
        before = self.inputs
        after = inputs.listing() if before else inputs.foreign_entries()
        edited = edits(inputs, self.deployed, before, after)
        if self.is_python:  # installing a local package writes to its folder
            edited = {path: change for path, change in edited.items() if not _OF_BUILDS.search(path)}
        created = set() if self.is_python else new_files(before, after, self.artifacts)
        created.update(self._changed_assets(before, after))
        download = words.ARTIFACTS if self.is_local and not self.workdir else words.ARTIFACTS_IN_OUT
        could_share = len(self.job.steps or ()) > 1 and not self.workdir
        fate = _NOT_SHARED if could_share else words.DELETED_WITH_ATTEMPT
        yield _Place(edited, created, fate, download)

        is_own = _IN_HOME if self.has_own_user else _IN_ATTEMPT
        attempt = Folder(self.directory, (COPY_FOLDER,) if has_copy else (), is_own)
        parent = Folder(self.directory.rpartition("/")[0], (), str.isdigit)  # the numbers are the other attempts
        outside = {f"$JOB_DIR/{path}" for path in new_files({}, attempt.foreign_entries(), self.artifacts)}
        outside.update(f"$JOB_DIR/../{path}" for path in new_files({}, parent.foreign_entries()))
        yield _Place({}, outside, words.DELETED_WITH_ATTEMPT, words.ARTIFACTS_IN_OUT)

    def _changed_assets(self, before: Listing, after: Listing) -> Iterator[str]:
        for path, earlier in before.items():
            state = after.get(path)
            is_written = earlier and state and state.is_written_since(earlier)
            if is_written and path not in self.deployed and not _OF_BUILDS.search(path):
                yield path

    def _in_workdir(self, kept: Collection[str]) -> Iterator[_Place]:
        """Yield the changes in the shared working directory and in its parent."""
        before = self.workdir
        if before is None:
            return
        folder = Folder(str(before.folder))
        after = folder.listing()
        created = new_files(before.entries, after, {*kept, *before.deployed}) if before.is_last else set()
        edited = edits(folder, before.deployed, before.entries, after)
        yield _Place(edited, created, DELETED_WITH_WORKDIR)
        if self.is_final:
            yield _Place({}, self._left_by_earlier_attempts(before, after) - created, DELETED_WITH_WORKDIR)

        outside = new_files(before.beside, entries_beside(before.folder))
        yield _Place({}, {f"../{path}" for path in outside}, DELETED_WITH_WORKDIR, download="")

    def _left_by_earlier_attempts(self, before: WorkdirListing, after: Listing) -> set[str]:
        """Return the files that earlier instances wrote, and that were not meant for a later one.

        Only access times show that. Without them, files that a single task leaves to its hooks are still reported.
        """
        unread = unread_files(before.deployed, before.entries, after)
        follows_single_task = self.is_hook and not self.job.steps
        return unread if unread and (follows_single_task or records_reads(str(before.folder.parent))) else set()


@dataclass(frozen=True, slots=True)
class _Place:
    """The changes in one folder.

    Attributes:
        fate: what happens to the folder.
        download: how its files can become downloads, if at all.
    """

    edited: Mapping[str, str]
    created: Collection[str]
    fate: str
    download: str = words.ARTIFACTS


def check_for(bundle: Bundle, instance: Instance, directory: Path, executor: str, user: str) -> FileCheck | None:
    """Return the check of an attempt. None: its files are on another host, or its plugin has a check of its own."""
    plugin = bundle.plugins[spec_of(bundle.job, instance.plan.in_job).name]
    if executor not in EXECUTORS or instance.plan.sensor is not None or not supports_workdir(plugin):
        return None
    return FileCheck(
        bundle.job,
        str(directory),
        is_python=plugin.origin == "python",
        is_local=executor == "process",
        has_own_user=bool(user),
        is_hook=instance.plan.kind is not InstanceKind.TASK,
    )


def python_variables(job: JobSpec, executor: str) -> dict[str, str]:
    """Return the variables that tell a Python task which files it need not report, and what its job allows."""
    variables = {EDITS_WATCHED: "true"} if executor in EXECUTORS else {}
    if allowed := [
        check for check in (Check.EDITED_FILES, Check.NEW_FILES, Check.BATCH_WINDOW) if is_allowed(job, check)
    ]:
        variables[ALLOW] = ",".join(allowed)
    return variables


def has_handovers_left(run: Run) -> bool:
    """Return whether an unfinished instance is followed by another one, which may read the files that it writes."""
    followed: set[str] = set()
    for instance in reversed(run.instances):  # they are in the order in which they run
        if instance.plan.needs_files or instance.plan.name in followed:
            followed.update(instance.plan.after)
    return any(one.plan.name in followed and one.state not in INSTANCE_FINAL for one in run.instances)


def is_final_reader(run: Run, name: str) -> bool:
    """Return whether all other instances that use the run's files have ended. A task's items stand for the task."""
    readers = (instance for instance in run.instances if instance.plan.needs_files and instance.items is None)
    return all(instance.final or instance.plan.name == name for instance in readers)


def _error(changed: Collection[str], deleted: Collection[str], lasting_place: str) -> str:
    actions = [f"{verb} {words.named(paths)}" for verb, paths in (("changed", changed), ("deleted", deleted)) if paths]
    return (
        f"the task finished, but {' and '.join(actions)} in its copy of the job's `files`, and the next run gets the "
        f"originals again; to keep the changes, use {lasting_place}, or set `allow: [edited_files]` if they are "
        "temporary. Its work is done, so it is not retried"
    )
