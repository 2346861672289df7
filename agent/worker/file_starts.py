"""What happens before a task starts: its job's held changes are settled, and it gets the kept files."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from agent.errors import Refusal
from agent.file_store.backends import Place, Version
from agent.file_store.errors import NotSaveable
from agent.file_store.manifest import Change, Files, Held, merged
from agent.file_store.store import FileStore, Save, View, no_new_pieces
from agent.jobspec.artifacts import patterns_of
from agent.jobspec.check_names import Check, is_allowed
from agent.jobspec.instances import tasks_of
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.keep import covers, overlaps
from agent.replication.replica import Replica
from agent.runtable.rows.file_rows import Manifests
from agent.runtable.rows.model import InstanceKind, Run
from agent.security.keyring import SecretError
from agent.store.errors import BlobLost
from agent.worker.applied_jobs import AppliedJobs
from agent.worker.attempt import LocalAttempt
from agent.worker.folder_changes import Folder
from agent.worker.kept_files import messages
from agent.worker.kept_files.baseline import Baseline
from agent.worker.kept_files.layout import Access, lay, lay_once, without_shadowed
from agent.worker.lost_files import FileCheck
from agent.worker.start.deployed_files import Workdir
from prime._left_files import named
from prime._path_patterns import PathPatterns

log = logging.getLogger(__name__)

AGAIN_S: Final = 1.0


def place_of(run: Run) -> Place:
    """Return where the files of a run's job are."""
    return Place(run.project, run.namespace, run.job)


@dataclass(frozen=True, slots=True)
class FileStarts:
    """Its methods raise ValueError with the reason why an attempt cannot start, and BlobError and OSError."""

    replica: Replica
    store: FileStore
    jobs: AppliedJobs

    async def release(self, attempt: LocalAttempt, run: Run) -> None:
        """Save or drop a job's held changes, as its applied version says. Hooks are never held back."""
        instance = run.instance(attempt.instance)
        assert instance is not None
        if instance.plan.kind is not InstanceKind.TASK or attempt.adopted:
            return
        place = place_of(run)
        while self.store.backend.version(place).manifests.held:
            with self._explaining():
                view = await self.store.read(place)
            blob = await self.jobs.job((run.project, run.job))
            if view.held is None or blob is None:
                return
            with self._explaining():
                kept = await asyncio.to_thread(released, view.kept, view.held, blob.job)
            save = Save(self.store, no_new_pieces, attempt.key)
            try:
                code = await save.commit(view, kept, None, self.replica.clock_ms())
            except Refusal as refusal:
                log.warning("held changes cannot be released yet", extra={**attempt.fields(), "code": refusal.code})
                await asyncio.sleep(AGAIN_S)
            else:
                if code == "stale":
                    raise ValueError("the attempt was closed before it began")

    async def fetch(self, attempt: LocalAttempt, run: Run) -> None:
        """Replace the blobs of an attempt's files that are missing or damaged on this disk."""
        if attempt.file_check is not None:
            with self._explaining():
                await self.store.fetch(Place(run.project, run.namespace))

    async def give(self, check: FileCheck, run: Run) -> None:
        """Lay the kept files over an attempt's `in/`."""
        place = Place(run.project, run.namespace)
        if not self._has_files(check.job, place):
            return
        with self._explaining():
            view = await self.store.read(place, with_content=True)

        def give() -> None:
            check.kept = without_shadowed(_wanted(check.job, view.kept), check.baseline())
            lay(check.baseline(), view, Access(any_user=not check.is_local))

        with self._explaining():
            await asyncio.to_thread(give)

    async def give_shared(self, check: FileCheck, run: Run, workdir: Path, access: Access) -> None:
        """Lay the kept files over a shared working directory, if this is the first attempt to use it."""
        place = Place(run.project, run.namespace)
        view = View(place, Version(b"", Manifests()), self.store.backend.blobs)
        if self._has_files(check.job, place):
            with self._explaining():
                view = await self.store.read(place, with_content=True)

        def give() -> Files:
            folder = Folder(str(workdir))
            return lay_once(Baseline(folder, {}, Workdir(workdir).deployed_files(), view.kept), view, access)

        with self._explaining():
            check.kept = await asyncio.to_thread(give)

    @contextmanager
    def _explaining(self) -> Iterator[None]:
        """Turn the reasons why an attempt can never get its files into a ValueError that says what to do."""
        try:
            yield
        except (BlobLost, SecretError, ValueError) as error:
            text = str(error) if isinstance(error, ValueError) else messages.unreadable(error)
            text = messages.for_local_run(text) if self.store.backend.is_local else text
            raise ValueError(text.removesuffix(".")) from error

    def _has_files(self, job: JobSpec, place: Place) -> bool:
        return bool(self.store.backend.version(place).manifests.kept and (job.keep or job.files != ()))


def _wanted(job: JobSpec, kept: Files) -> Files:
    """Return the files that a job's tasks start with. With `files: []`, those are only the ones that it keeps."""
    return {path: entry for path, entry in kept.items() if covers(job.keep or (), path)} if job.files == () else kept


def released(kept: Files, held: Held, job: JobSpec) -> Files:
    """Return the kept files with the held changes that a job now keeps. Raises ValueError if they must stay held."""
    keep = job.keep or ()
    artifacts = PathPatterns.of(pattern for task in tasks_of(job).values() for pattern in patterns_of(job, task))
    new = [path for path in (*held.new, *held.unsaved) if not covers(keep, path) and not artifacts.matches(path)]
    new = [] if is_allowed(job, Check.NEW_FILES) or job.workdir else [*new, *held.elsewhere]
    edited = [] if is_allowed(job, Check.EDITED_FILES) else [path for path in held.edited if not covers(keep, path)]
    if new or edited:
        raise ValueError(messages.undecided(job.name, held, [*new, *edited], held.cure))
    if missing := [path for path in held.missing if overlaps(keep, path)]:
        raise ValueError(messages.unreleasable(job.name, held, f"prime could not store {named(missing)}"))
    try:
        return merged(kept, {path: _held_change(kept, held, path) for path in held.changes if covers(keep, path)})
    except NotSaveable as error:
        raise ValueError(messages.unreleasable(job.name, held, error)) from error


def _held_change(kept: Files, held: Held, path: str) -> Change:
    """Return the change to a held path. An uploaded copy differs only in its time or mode, and is no conflict.

    Two saves that have collided still conflict, because equal counters can hide a lost update.
    """
    change, current = held.changes[path], kept.get(path)
    if current is None or change.after is None or covers(held.unsaved, path):
        return change
    is_copy = (current.kind, current.content) == (change.after.kind, change.after.content)
    return Change(current, change.after) if is_copy else change
