"""What happens after a task has ended: its changes under `keep` are saved, and any others are held with its job."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from agent.errors import Refusal
from agent.file_store.errors import NotSaveable
from agent.file_store.manifest import Changes, Files, Held, merged, results_of, share_of_limits
from agent.file_store.store import FileStore, Save, View
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.keep import covers
from agent.replication.replica import Replica
from agent.runtable.rows.model import SIDE_KINDS, InstanceState, Run
from agent.security.keyring import SecretError
from agent.store.errors import BlobError, BlobLost, BlobMissing, is_full
from agent.worker.applied_jobs import AppliedJobs
from agent.worker.attempt import LocalAttempt
from agent.worker.file_starts import AGAIN_S, place_of, released
from agent.worker.kept_files import messages, scan
from agent.worker.kept_files.baseline import Baseline
from agent.worker.kept_files.held_folders import HeldFolders
from agent.worker.lost_files import FileCheck, Leftovers
from agent.worker.start.attempt_folder import AttemptFolder
from prime._contract import COPY_FOLDER

log = logging.getLogger(__name__)

NEARLY_FULL: Final = 0.8
_SINGLY_MAX: Final = 50  # if the strays do not fit together, up to this many are tried one by one


class Saved(NamedTuple):
    """The result of a save.

    Attributes:
        error: why the attempt fails without a retry; "" = it does not.
        is_stale: the table had closed the attempt, so nothing was saved.
    """

    error: str = ""
    warning: str = ""
    is_stale: bool = False


class _Scan(NamedTuple):
    """What an attempt has changed.

    Attributes:
        own, strays: the changes under `keep`, and the others.
        unsaveable: why `own` is unknown; "" = it is complete.
        missing: the strays that cannot be stored.
    """

    own: Changes
    unsaveable: str
    strays: Changes
    missing: list[str]


@dataclass(frozen=True, slots=True)
class FileSaves:
    """The saver of one worker. has_peers: a missing blob may still arrive from another agent."""

    replica: Replica
    store: FileStore
    jobs: AppliedJobs
    folders: HeldFolders
    agent: str
    has_peers: bool

    async def save(self, attempt: LocalAttempt, check: FileCheck, left: Leftovers) -> Saved:
        """Save and hold an attempt's changes. It waits for a majority and for disk space, and can be repeated."""
        base = check.baseline_of_task()
        found = await asyncio.to_thread(_scan, base, check.keep, left)
        save = Save(self.store, partial(scan.read_piece, base.folder), attempt.key)
        while True:
            try:
                return await self._save(attempt, check, left, found, save)
            except (Refusal, BlobError, SecretError, NotSaveable, OSError) as error:
                if not self._may_pass(error):
                    return await self._give_up(attempt, check, left, error)
                log.warning("kept files cannot be saved yet", extra={**attempt.fields(), "error": str(error)})
            await asyncio.sleep(AGAIN_S)

    def _may_pass(self, error: Exception) -> bool:
        is_unreachable = self.has_peers and isinstance(error, BlobMissing) and not isinstance(error, BlobLost)
        return isinstance(error, Refusal) or is_unreachable or is_full(error)

    async def _save(self, attempt: LocalAttempt, check: FileCheck, left: Leftovers, found: _Scan, save: Save) -> Saved:
        while (run := self.replica.table.rows.runs.get(attempt.run_id)) is not None:
            view = await self.store.read(place_of(run))
            kept, held = await asyncio.to_thread(self._outcome, attempt, run, view, found, left)
            can_hold = view.held is None and self.replica.table.has_job(*view.place)
            if held and not held.unsaved and can_hold and (newer := await self._newer_choices(run, check.job)):
                with suppress(ValueError):  # they do not cover these changes either
                    kept, held = await asyncio.to_thread(released, kept, held, newer), None
            stored = held if can_hold else view.held
            if (kept, stored) != (view.kept, view.held):
                try:
                    code = await save.commit(view, kept, stored, self.replica.clock_ms())
                except NotSaveable as error:  # a process of the task is still writing
                    found = _Scan({}, str(error) if check.keep else "", {}, left.roots)
                    continue
                if code in ("files_moved", "unknown_job"):
                    continue
                if code != "ok":
                    break
            return await self._conclude(attempt, check, left, kept, held, is_stored=held == stored)
        return Saved(is_stale=True)

    async def _newer_choices(self, run: Run, own: JobSpec) -> JobSpec | None:
        """Return the applied job if its `keep` or `allow` differ from a run's, as in a retry after the user chose."""
        blob = await self.jobs.job((run.project, run.job))
        return blob.job if blob and (blob.job.keep, blob.job.allow) != (own.keep, own.allow) else None

    def _outcome(
        self, attempt: LocalAttempt, run: Run, view: View, found: _Scan, left: Leftovers
    ) -> tuple[Files, Held | None]:
        """Return the namespace's files after an attempt, and what must be held."""
        if view.held is not None and view.held.attempt == attempt.name:  # an earlier process has done the work
            return view.kept, view.held
        kept, cause = view.kept, found.unsaveable
        try:
            kept = merged(view.kept, found.own)
        except NotSaveable as error:
            cause = str(error)
        if not (cause or left.error):
            return kept, None
        changes = found.strays | (found.own if cause else {})
        missing = [*found.missing, *(left.keep if found.unsaveable else ())]
        if share_of_limits(results_of(changes)) > 1:
            changes, missing = {}, [*left.roots, *(left.keep if cause else ())]
        parts = [left.error or f"{run.job} {'finished' if left.is_finished else 'failed'}."]
        parts += [messages.not_saved(cause, run.job)] if cause else []
        if missing:
            parts.append(messages.left_on_agent(missing, self.agent, self.folders.path(attempt.name)))
        next_step = messages.WORK_IS_DONE if is_last_work(run, attempt.instance) else messages.OTHERS_ARE_LEFT
        parts.append(next_step if left.is_finished else messages.NOT_RETRIED)
        return kept, Held(
            attempt=attempt.name,
            run=run.id,
            message=attempt.without_secrets(" ".join(parts)),
            cure=attempt.without_secrets(left.cure),
            new=sorted(left.new),
            edited=sorted(left.edited),
            elsewhere=sorted(left.elsewhere),
            unsaved=list(left.keep) if cause else [],
            changes=changes,
            missing=missing,
            since_ms=self.replica.clock_ms(),
        )

    async def _conclude(
        self,
        attempt: LocalAttempt,
        check: FileCheck,
        left: Leftovers,
        kept: Files,
        held: Held | None,
        *,
        is_stored: bool,
    ) -> Saved:
        if held is None:
            AttemptFolder(Path(check.directory)).mark_checked()
            share = share_of_limits(kept)
            return Saved(warning=messages.nearly_full(kept, share) if share > NEARLY_FULL else "")
        if held.missing or held.elsewhere or not is_stored:
            await self._keep_folder(attempt, check, left)
        if is_stored:
            return Saved(held.message)
        return Saved(f"{held.message} {messages.not_held(self.agent, self.folders.path(attempt.name))}")

    async def _give_up(self, attempt: LocalAttempt, check: FileCheck, left: Leftovers, error: Exception) -> Saved:
        await self._keep_folder(attempt, check, left)
        return Saved(attempt.without_secrets(messages.given_up(error, self.agent, self.folders.path(attempt.name))))

    async def _keep_folder(self, attempt: LocalAttempt, check: FileCheck, left: Leftovers) -> None:
        outside = (path.removeprefix("$JOB_DIR/") for path in left.elsewhere if path.startswith("$JOB_DIR/"))
        sources = [Path(check.directory, name) for name in ("in", COPY_FOLDER, *outside)]
        await asyncio.to_thread(self.folders.take, attempt.name, sources)


def is_last_work(run: Run, name: str) -> bool:
    """Return whether a run's other instances are done, so that marking it would skip no step or post hook."""
    others = (one for one in run.instances if one.plan.name != name and one.items is None and not one.dropped)
    done = (InstanceState.SUCCESS, InstanceState.SKIPPED)
    return all(one.state in done or one.plan.kind in SIDE_KINDS for one in others)


def _scan(base: Baseline, keep: Collection[str], left: Leftovers) -> _Scan:
    try:
        own, unsaveable = scan.changes_under(base, keep) if keep else {}, ""
    except NotSaveable as error:
        own, unsaveable = {}, str(error)
    strays, missing = _strays(base, left.roots)
    return _Scan(own, unsaveable, {path: one for path, one in strays.items() if not covers(keep, path)}, missing)


def _strays(base: Baseline, roots: list[str]) -> tuple[Changes, list[str]]:
    """Return the changes under some paths, and the paths that cannot be stored. A huge download spares the others."""
    try:
        return scan.changes_under(base, roots) if roots else {}, []
    except NotSaveable:
        if not 1 < len(roots) <= _SINGLY_MAX:
            return {}, roots
    parts = [_strays(base, [root]) for root in roots]
    changes = {path: change for found, _missing in parts for path, change in found.items()}
    return changes, [path for _found, missing in parts for path in missing]
