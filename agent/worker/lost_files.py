"""The check for files that a task has edited, deleted or created outside `keep`, which its next run would not find.

The worker compares the attempt's directory, a shared `workdir` and the parents of both before and after an attempt, so
the check covers shell, container and Python tasks alike.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

import msgspec

from agent.file_store.manifest import Files
from agent.jobspec.artifacts import patterns_of
from agent.jobspec.bundle import Bundle, spec_of
from agent.jobspec.check_names import Check, is_allowed
from agent.jobspec.file_archive import Member
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.keep import covers, journals_of
from agent.jobspec.render.launch import starts_beside_files
from agent.jobspec.workdir import EXECUTORS, has_workdir, supports_workdir
from agent.runtable.rows.model import INSTANCE_FINAL, Instance, InstanceKind, Run
from agent.worker.folder_changes import (
    FileState,
    Folder,
    Listing,
    each_new_file,
    edits,
    new_files,
    outermost_part,
    records_reads,
    unread_files,
)
from agent.worker.kept_files import layout, messages
from agent.worker.kept_files.baseline import Baseline
from agent.worker.results.logged_warnings import DELETED_WITH_WORKDIR
from agent.worker.workdir_listing import WorkdirListing, entries_beside
from prime import _left_files as words
from prime._contract import ALLOW, COPY_FOLDER, EDITS_WATCHED, VALUES_FOLDER
from prime._path_patterns import PathPatterns

# The names that prime itself uses in each folder
_IN_INPUTS: Final = frozenset({VALUES_FOLDER}).__contains__
_IN_INPUTS_WITH_ENV: Final = frozenset({".env", ".secret", VALUES_FOLDER}).__contains__
_IN_EVERY_ATTEMPT: Final = r"in|out|workspace|deployed(\.lock|\.kept)?"  # the last replace those of a lost workdir
_IN_ATTEMPT: Final = re.compile(rf"{_IN_EVERY_ATTEMPT}|\.env|\.secret|\.unhandled-stop|\.volume-\d+").fullmatch
_IN_HOME: Final = re.compile(rf"{_IN_EVERY_ATTEMPT}|\..*").fullmatch  # the directory may be its user's HOME
_OF_BUILDS: Final = re.compile(r"(^|/)([^/]+\.egg-info|build/(lib|lib\.[^/]*|bdist\.[^/]*))/")  # setuptools' copies
_UNKNOWN_STATE: Final = FileState(size=-1, written_ns=0, read_ns=0)  # every file differs from it
_CLOCK_LAG_MS: Final = 50  # a file's ctime comes from a coarse clock, so it can precede the start of its writer
_NO_ARTIFACTS: Final = PathPatterns.of(())
_NOT_SHARED: Final = f"{words.DELETED_WITH_ATTEMPT}, because steps share files only with `workdir: shared`"


@dataclass(frozen=True, slots=True)
class Leftovers:
    """The result of the check.

    Attributes:
        is_finished: the task has done its work, rather than failed or been stopped.
        keep: the entries under which its changes are to be saved.
        warnings: for the task's log, without the prefix "warning: ".
        error: why the attempt fails without a retry; "" = it does not.
        cure, new, edited, elsewhere: as in `Held`.
        roots: the paths in `new` and `edited`, with each new folder in place of its files.
    """

    is_finished: bool
    keep: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    error: str = ""
    cure: str = ""
    new: Collection[str] = ()
    edited: Collection[str] = ()
    elsewhere: Collection[str] = ()
    roots: list[str] = field(default_factory=list)


class CheckNote(msgspec.Struct, array_like=True, frozen=True):
    """The part of a check that is journaled with its attempt. A restarted agent can derive the rest.

    assets: what prime has written to `in/`, except for the job's `files` outside `keep`.
    kept: the kept files that it started with, whose manifest may be gone by the time it ends.
    """

    assets: Listing
    has_own_user: bool
    kept: bytes = b""


@dataclass(frozen=True, slots=True)
class _Place:
    """The changes in one folder.

    Attributes:
        created: new files, with each new folder in place of its files.
        fate: what happens to the folder.
        download: how its files can become downloads, if at all.
        keepable: each new file, if `keep` can cover this folder.
    """

    edited: Mapping[str, str]
    created: Collection[str]
    fate: str
    download: str = words.ARTIFACTS
    keepable: Collection[str] = ()


@dataclass(slots=True)
class FileCheck:
    """The check of one attempt. Its methods block, and raise nothing.

    Attributes:
        directory: the attempt's.
        is_python: the task is a Python script or function.
        is_local: it is a process on this host.
        has_own_user: it runs as the user of its namespace.
        is_hook: the attempt is not one of the job's task or steps.
        is_shared: it starts in a shared working directory.
        has_env_files: prime has written `.env` and `.secret` to `in/`.
        holds: whatever it leaves without permission is held with its job.
        can_keep: the job could list this attempt's files in `keep`.
        artifacts: the patterns that apply to its `in/`.
        deployed, inputs: the job's `files` in `in/`, and all that prime has written there besides `kept`.
        untouched: whole files and folders at the top of `in/`, with their content, that are known to be unchanged.
        kept: the namespace's files that were laid over its working directory.
        started_at_ms: when the task began, if that is known.
        is_finished: as in `Leftovers`.
        discards_new_files: they are the debris of an interrupted script, and no record of its work.
        exempt: the files that it has stored for download, or returned.
        installed: the paths that installing its packages has created.
        is_final: no other instance of its run will read a file.
    """

    job: JobSpec
    directory: str
    is_python: bool = False
    is_local: bool = True
    has_own_user: bool = False
    is_hook: bool = False
    is_shared: bool = False
    has_env_files: bool = False
    holds: bool = False
    can_keep: bool = False
    artifacts: PathPatterns = _NO_ARTIFACTS
    deployed: Mapping[str, Member] = field(default_factory=dict)
    inputs: Listing = field(default_factory=dict)
    untouched: Listing = field(default_factory=dict)
    kept: Files = field(default_factory=dict)
    workdir: WorkdirListing | None = None
    started_at_ms: int | None = None
    is_finished: bool = True
    discards_new_files: bool = False
    exempt: Collection[str] = ()
    installed: Collection[str] = ()
    is_final: bool = False

    @property
    def keep(self) -> tuple[str, ...]:
        """The entries under which the attempt's changes are saved."""
        return (self.job.keep or ()) if self.holds and self.can_keep else ()

    def note(self) -> CheckNote:
        """Return the journal entry from which `resume` continues."""
        inputs = self.inputs.items()
        assets = {path: state for path, state in inputs if path not in self.deployed or covers(self.keep, path)}
        return CheckNote(assets, self.has_own_user, layout.encoded(self.kept) if self.kept else b"")

    def resume(self, note: CheckNote, deployed: Mapping[str, Member]) -> None:
        """Continue the check of an earlier process. The times of the job's files are unknown, so all are hashed."""
        self.has_own_user = note.has_own_user
        self.deployed = deployed
        self.inputs = dict.fromkeys(deployed, _UNKNOWN_STATE) | note.assets
        self.kept = layout.decoded(note.kept) if note.kept else {}

    def baseline(self) -> Baseline:
        """Return what `in/` started with. If a Python task has made a copy of it, the folder is that copy."""
        is_own = _IN_INPUTS_WITH_ENV if self.has_env_files else _IN_INPUTS
        if self.is_python and os.path.lexists(f"{self.directory}/{COPY_FOLDER}/in"):
            folder = Folder(self.directory, (COPY_FOLDER, "in"), is_own)
        else:
            folder = Folder(f"{self.directory}/in", (), is_own)
        assets = {path for path, state in self.inputs.items() if state and path not in self.deployed}
        kept = {} if self.is_shared else self.kept
        return Baseline(folder, self.inputs, self.deployed, kept, assets.union(self.installed))

    def baseline_of_task(self) -> Baseline:
        """Return what the task's working directory started with."""
        if self.workdir is None:
            return self.baseline()
        return Baseline(Folder(str(self.workdir.folder)), self.workdir.entries, self.workdir.deployed, self.kept)

    def result(self) -> Leftovers:
        """Return what the attempt has left."""
        places = [*self._in_attempt(), *self._in_workdir()]
        edited = {path: change for place in places for path, change in place.edited.items()}
        if is_allowed(self.job, Check.EDITED_FILES):
            edited = {}
        if self.discards_new_files or is_allowed(self.job, Check.NEW_FILES):
            places = []
        if self.is_hook and (unsaved := self._new_under_keep(places)):
            error = (
                f"the hook created {words.named(unsaved)}, but `keep` saves only the changes of tasks and steps; "
                "make the hook a step, or set `allow: [new_files]` if the files are temporary"
            )
            return Leftovers(self.is_finished, error=error)
        if not self.holds:
            return Leftovers(self.is_finished, (), self._warnings(places), self._edit_error(edited))
        if self.is_shared:
            return self._held(edited, [], self._warnings(places))
        return self._held(edited, places, ())

    def _new_under_keep(self, places: list[_Place]) -> list[str]:
        return [path for place in places for path in place.keepable if covers(self.job.keep or (), path)]

    def _held(self, edited: Mapping[str, str], places: list[_Place], warnings: tuple[str, ...]) -> Leftovers:
        created = {path for place in places for path in place.created}
        if not (created or edited):
            return Leftovers(self.is_finished, self.keep, warnings)
        elsewhere = {path for place in places if not place.keepable for path in place.created}
        keep = (self.job.keep or ()) if self.can_keep and not elsewhere else None
        cure = messages.cure(keep, created, edited, has_steps=len(self.job.steps or ()) > 1 and not self.job.keep)
        if self.job.state and (misplaced := messages.MEANT_AS_STATE & created):
            cure = f"Writing {words.named(misplaced)} does not change the state; {messages.HOW_TO_SET_STATE}. {cure}"
        actions = messages.listed_actions({"left": created, **_by_change(edited)})
        how = "finished, but" if self.is_finished else "failed, and"
        loss = "which its next run would not find" if not edited else "and its next run would not see that"
        return Leftovers(
            self.is_finished,
            self.keep,
            warnings,
            f"{self.job.name} {how} {actions}, {loss}. {cure}",
            cure,
            new=[path for place in places for path in place.keepable],
            edited=edited.keys(),
            elsewhere=elsewhere,
            roots=sorted({*edited, *(path.rstrip("/") for path in created - elsewhere)}),
        )

    def _warnings(self, places: list[_Place]) -> tuple[str, ...]:
        warnings = []
        for place in places:
            misplaced = messages.MEANT_AS_STATE.intersection(place.created) if self.job.state else frozenset()
            if misplaced:
                fact = f"writing {words.named(misplaced)} does not change the state, and the data is {place.fate}"
                warnings.append(f"{fact}; {messages.HOW_TO_SET_STATE}")
            if created := set(place.created) - misplaced:
                warnings.append(words.new_files_warning(created, place.fate, self._lasting_place, place.download))
        return tuple(warnings)

    def _edit_error(self, edited: Mapping[str, str]) -> str:
        """Return the error of an attempt that holds nothing, or ""."""
        if not edited:
            return ""
        return (
            f"the task finished, but {messages.listed_actions(_by_change(edited))} in its copy of the job's files, and "
            f"the next run gets the originals again; to keep the changes, use {self._lasting_place}, or set "
            "`allow: [edited_files]` if they are temporary. Its work is done, so it is not retried"
        )

    @property
    def _lasting_place(self) -> str:
        if self.can_keep and not (self.is_hook or self.job.feeds):
            return words.KEEP
        return words.ABSOLUTE_PATH if self.is_local else words.VOLUME

    def _in_attempt(self) -> Iterator[_Place]:
        """Yield the changes in `in/`, in the attempt's directory and in its parent."""
        base = self.baseline()
        before = base.listing
        after = self._listing_of(base.folder) if before else base.folder.foreign_entries()
        suspects = dict.fromkeys(self._touched(base, after), _UNKNOWN_STATE)
        edited = _edits(base, after, before | suspects if suspects else before)
        edited = {path: change for path, change in edited.items() if self._is_lost(path)}
        new = [path for path in each_new_file(before, after) if self._is_lost(path) and path not in self.exempt]
        new = [path for path in new if not self.artifacts.matches(path)]  # one that is too large has its own warning
        download = words.ARTIFACTS if self.is_local and not self.workdir else words.ARTIFACTS_IN_OUT
        could_share = len(self.job.steps or ()) > 1 and not self.workdir
        fate = _NOT_SHARED if could_share else words.DELETED_WITH_ATTEMPT
        yield _Place(edited, {outermost_part(path, before) for path in new}, fate, download, new)
        yield _Place({}, list(self._changed_assets(base, after)), fate, download)

        is_own = _IN_HOME if self.has_own_user else _IN_ATTEMPT
        attempt = Folder(self.directory, base.folder.below[:1], is_own)
        parent = Folder(self.directory.rpartition("/")[0], (), str.isdigit)  # the numbers are the other attempts
        outside = {f"$JOB_DIR/{path}" for path in new_files({}, attempt.foreign_entries(), self.exempt)}
        outside.update(f"$JOB_DIR/../{path}" for path in new_files({}, parent.foreign_entries()))
        yield _Place({}, outside, words.DELETED_WITH_ATTEMPT, words.ARTIFACTS_IN_OUT)

    def _listing_of(self, folder: Folder) -> Listing:
        """Return the listing of `in/`, or of the task's copy of it."""
        is_copy = bool(folder.below)
        if is_copy or not self.untouched:
            return folder.listing()
        rest = replace(folder, is_own=lambda name: name in self.untouched or folder.is_own(name))
        return self.untouched | rest.listing()

    def _touched(self, base: Baseline, after: Listing) -> set[str]:
        """Return the files that may have been edited although their size and time are the same, as after `cp -p`."""
        if self.started_at_ms is None:
            return set()
        paths = (path for path in base.originals if path in after and path not in self.untouched)
        return base.folder.touched_since(filter(self._is_lost, paths), (self.started_at_ms - _CLOCK_LAG_MS) * 1_000_000)

    def _is_lost(self, path: str) -> bool:
        """Return whether a change in `in/` is the task's own, and is not saved."""
        is_installed = self.is_python and (path in self.installed or _OF_BUILDS.search(path))
        return not (is_installed or covers(self.keep, path))

    def _changed_assets(self, base: Baseline, after: Listing) -> Iterator[str]:
        for path in base.assets:
            earlier, state = base.written.get(path), after.get(path)
            if earlier and state and state.is_written_since(earlier) and not _OF_BUILDS.search(path):
                yield path

    def _in_workdir(self) -> Iterator[_Place]:
        """Yield the changes in the shared working directory and in its parent."""
        before = self.workdir
        if before is None:
            return
        base = self.baseline_of_task()
        after = base.folder.listing()
        created = new_files(before.entries, after, {*self.exempt, *base.originals}) if before.is_last else set()
        yield _Place(_edits(base, after, before.entries), created, DELETED_WITH_WORKDIR)
        if self.is_final:
            yield _Place({}, self._left_by_earlier_attempts(base, before, after) - created, DELETED_WITH_WORKDIR)

        outside = new_files(before.beside, entries_beside(before.folder))
        yield _Place({}, {f"../{path}" for path in outside}, DELETED_WITH_WORKDIR, download="")

    def _left_by_earlier_attempts(self, base: Baseline, before: WorkdirListing, after: Listing) -> set[str]:
        """Return the files that earlier instances wrote, and that were not meant for a later one.

        Only access times show that. Without them, files that a single task leaves to its hooks are still reported.
        """
        unread = unread_files(base.originals, before.entries, after)
        follows_single_task = self.is_hook and not self.job.steps
        return unread if unread and (follows_single_task or records_reads(str(before.folder.parent))) else set()


def _edits(base: Baseline, after: Listing, before: Listing) -> dict[str, str]:
    """Return the deployed and kept files that were "changed" or "deleted".

    If a database's writer was killed, even a query replays the kept journal into it. That does not count.
    """
    found = edits(base.folder, base.originals, before, after)
    for path in list(found):
        replayed = [journal for journal in journals_of(path) if journal in base.present and journal not in after]
        for recovered in (path, *replayed) if replayed else ():
            found.pop(recovered, None)
    return found


def _by_change(edited: Mapping[str, str]) -> dict[str, list[str]]:
    return {verb: [path for path, change in edited.items() if change == verb] for verb in ("changed", "deleted")}


def check_for(
    bundle: Bundle, instance: Instance, directory: Path, executor: str, user: str, *, job_can_keep: bool
) -> FileCheck | None:
    """Return the check of an attempt. None: its files are on another host, or its plugin has a check of its own.

    job_can_keep: see `why_unable_to_keep`, which looks at every step and is too slow to call for each of them.
    """
    spec = spec_of(bundle.job, instance.plan.in_job)
    plugin = bundle.plugins[spec.name]
    if executor not in EXECUTORS or instance.plan.sensor is not None or not supports_workdir(plugin):
        return None
    is_python = plugin.origin == "python"
    is_hook = instance.plan.kind is not InstanceKind.TASK
    patterns = patterns_of(bundle.job, spec) if executor == "process" else ()
    starts_in_inputs = is_python or starts_beside_files(bundle, spec)
    return FileCheck(
        bundle.job,
        str(directory),
        is_python=is_python,
        is_local=executor == "process",
        has_own_user=bool(user),
        is_hook=is_hook,
        is_shared=has_workdir(bundle),
        has_env_files=bool(bundle.discards_files) or not starts_in_inputs,
        holds=not (is_hook or bundle.discards_files or bundle.job.feeds),
        can_keep=executor == "process" and starts_in_inputs and job_can_keep,
        artifacts=PathPatterns.of(patterns) if patterns else _NO_ARTIFACTS,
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
