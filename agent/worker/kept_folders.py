"""The folders that last on this agent: made, offered by labels, and given to attempts (docs/design/dags.md).

    KEEP_DIR/NAME/files              what the attempts of one namespace and user get
    KEEP_DIR/NAME/files/.prime-mark  the mark that the run table records

Tasks own all that is in `files`. The agent touches only the mark there, and follows no link.
"""

from __future__ import annotations

import asyncio
import logging
import os
import re
import secrets
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from typing import Final

import msgspec

from agent.errors import Refusal
from agent.migrations.blobs import load_job
from agent.rendering.renderer import Renderer
from agent.replication.replica import Replica
from agent.runtable import commands as c
from agent.runtable.assignment.placement import may_run
from agent.runtable.rows.catalog_rows import tested_project
from agent.runtable.rows.kept_rows import KeptFolder
from agent.runtable.rows.model import Run, policy_of
from agent.store.errors import BlobMissing
from agent.util.files import closing_fd, ignore_umasks, remove_tree, sync_file_system, write_all
from agent.util.kept_names import KEEP, folder_label, folder_name, keys_in, terms_of, uses_folder, volume_label
from agent.worker.attempt import LocalAttempt
from agent.worker.reporter import Network
from agent.worker.start.preparation import Blocked
from executors.base import AttemptSpec, Executor, Keeping
from executors.container_paths import KEEP_DIRECTORY
from prime._contract import KEPT, KEPT_MARK

log = logging.getLogger(__name__)

CHECK_S: Final = 5.0  # between two looks at the marks: mounts come and go
HEAD_START_S: Final = 2.0  # of an agent that already has a folder which the table does not know
_MARK: Final = re.compile(r"[0-9a-f]{32}")


class KeptFolders:
    """The keeper of one agent's folders.

    Attributes:
        labels: those by which the agent gets the work that needs a folder.
        on_changed: called when `labels` has changed.
    """

    def __init__(
        self,
        replica: Replica,
        renderer: Renderer,
        network: Network | None,
        executors: Mapping[str, Executor],
        agent_id: str,
        root: Path | None,
    ) -> None:
        """Create a keeper. root: the keep directory; None = this agent has none."""
        self._replica = replica
        self._renderer = renderer
        self._network = network
        self._executors = executors
        self._agent_id = agent_id
        self._root = root
        self._errors: dict[str, str] = {}  # by key, why its folder could not be made
        self._of_tests: dict[str, Path] = {}
        self._archives = lru_cache(1024)(self._read_archives)
        self.labels: dict[str, str] = {}
        self.on_changed: Callable[[], None] = lambda: None

    # -- marks and labels --------------------------------------------------------------------------------------------

    async def run_forever(self) -> None:
        """Make the folders that work waits for, and keep `labels` true. Ends when cancelled."""
        while True:
            seen = self._concerns()
            self._errors = {}
            await asyncio.gather(*map(self._make, seen[0]))
            await self._refresh()
            with suppress(TimeoutError):
                async with asyncio.timeout(CHECK_S if seen[0] or self._replica.table.rows.kept else None):
                    while self._concerns() == seen:
                        await asyncio.shield(self._replica.changed_if(self._first_uses))

    def _concerns(self) -> tuple[list[str], object]:
        """Return the keys whose mark this agent is to write, and all else of the table that `labels` depends on."""
        rows = self._replica.table.rows
        moved = [key for key, row in rows.kept.items() if row.agent == self._agent_id and not row.written]
        return [*moved, *self._first_uses()], (dict(rows.kept), rows.access)

    def _first_uses(self) -> list[str]:
        """Return the keys without a row for which work waits that this agent could run."""
        table = self._replica.table
        found = set[str]()
        if (me := table.rows.agents.get(self._agent_id)) is None or self._root is None:
            return []
        for need, queues in table.waiting.needs.items():
            if not need.constraints:
                continue
            for key in keys_in(dict(need.constraints)):
                others = tuple(label for label in need.constraints if label != folder_label(key))
                if key not in table.rows.kept and may_run(me, need._replace(constraints=others)):
                    runs = (table.rows.runs[next(iter(queue.keys))[0]] for queue in queues.values())
                    found |= {key} & {f"{run.project}/{run.namespace}" for run in runs}  # a job can name any label
        return sorted(found)

    def _name(self, key: str) -> str:
        policy = policy_of(self._replica.table.rows, *key.split("/"))
        return folder_name(key, policy.run_as if policy is not None else "")

    def _files(self, key: str) -> Path | None:
        return None if self._root is None else self._root / self._name(key) / "files"

    async def _make(self, key: str) -> None:
        """Write a mark and have it recorded. Of several agents that try this for a first use, one wins."""
        files = self._files(key)
        rows = self._replica.table.rows
        if files is None:
            self._errors[key] = "it is ephemeral and has no --keep-dir"
            return
        if len(rows.agents) > 1 and key not in rows.kept and not await asyncio.to_thread(_read_mark, files):
            await asyncio.sleep(HEAD_START_S)
        if key not in self._concerns()[0]:
            return
        row = self._replica.table.rows.kept.get(key)
        try:
            mark = await asyncio.to_thread(_write_mark, files, row.mark if row is not None else "")
        except OSError as error:
            self._errors[key] = str(error)
            return
        code = await self._record(key, KeptFolder(mark, self._agent_id, written=True), row)
        if code == "table_full":
            self._errors[key] = "the cluster has reached its limit of kept folders"
        elif (winner := self._replica.table.rows.kept.get(key)) is not None and winner.mark != mark:
            await asyncio.to_thread(_remove_unused, files)

    async def _record(self, key: str, row: KeptFolder, before: KeptFolder | None) -> str:
        """Propose a row, unless it has changed meanwhile. Return the code of the result."""
        command = c.SetKeptFolder(self._replica.clock_ms(), key, row, before.mark if before is not None else "")
        try:
            return (await self._replica.propose(command)).code
        except Refusal as refusal:
            log.info("the mark of a kept folder is not recorded yet", extra={"folder": key, "error": refusal.message})
            return refusal.code

    async def _refresh(self) -> None:
        """Compare the marks on the disk with those of the table, and delete the folders of tests that have ended."""
        rows = dict(self._replica.table.rows.kept)
        folders = {key: files for key, row in rows.items() if row.written and (files := self._files(key))}
        seen = await asyncio.to_thread(_with_marks, folders, rows) if folders else []
        pods = [one for one in self._executors.values() if isinstance(one, Keeping)]
        labels = {folder_label(key)[0]: why for key, why in self._errors.items()} | dict(map(folder_label, seen))
        labels |= dict(volume_label(template) for one in pods for template in one.keeping_templates)
        if labels != self.labels:
            self.labels = labels
            self.on_changed()
        self._of_tests |= {key: folders[key].parent for key in seen if tested_project(key.partition("/")[0])}
        for key in self._of_tests.keys() - rows.keys():
            if not await asyncio.to_thread(remove_tree, folder := self._of_tests.pop(key)):
                log.warning("the kept folder of a test cannot be deleted", extra={"path": str(folder)})

    # -- attempts ----------------------------------------------------------------------------------------------------

    async def give(self, attempt: LocalAttempt, run: Run, spec: AttemptSpec) -> AttemptSpec:
        """Return the start of an attempt with its folder, if it needs one. Raises Blocked, StoreError, OSError."""
        if not (key := _key_of(attempt, run)) or KEEP not in spec.environment:
            return spec
        if isinstance(self._executors.get(attempt.executor), Keeping):
            row = await self._row_for_pod(key)
            files = Path(self._name(key), "files")
        elif found := await self._found(key):
            row, files = found
            if attempt.executor != "process":
                await asyncio.to_thread(_open_to_containers, files, attempt.user)
        else:
            raise Blocked(f"{self._gone(key)}; the instance waits for an agent that has it")
        place = str(files) if attempt.executor == "process" else KEEP_DIRECTORY
        terms = terms_of(place, row.mark, await self._applied_ms(run), is_new=not row.written)
        warm = spec.warm and replace(spec.warm, own_variables=sorted({*spec.warm.own_variables, KEPT}))
        return replace(spec, keep=files, environment={**spec.environment, KEPT: terms}, warm=warm)

    async def _found(self, key: str) -> tuple[KeptFolder, Path] | None:
        """Return the row and the folder, if this agent sees the recorded mark now."""
        row = self._replica.table.rows.kept.get(key)
        files = self._files(key)
        if row is None or files is None or not row.written:
            return None
        return (row, files) if await asyncio.to_thread(_read_mark, files) == row.mark else None

    async def _row_for_pod(self, key: str) -> KeptFolder:
        """Return the row whose mark a pod checks, or writes. The agent does not see its volume. Raises Blocked."""
        if key not in self._replica.table.rows.kept:
            await self._record(key, KeptFolder(secrets.token_hex(16), "", written=False), None)
        row = self._replica.table.rows.kept.get(key)
        if row is None or (row.agent and not row.written):
            raise Blocked(f"the mark of the kept folder of {key} is not recorded yet; the instance is tried again")
        return row

    async def _applied_ms(self, run: Run) -> int:
        """Return a time by which the files of a run are ordered among those of other applies; 0 = before all."""
        job = self._replica.table.rows.jobs.get(run.project, {}).get(run.job)
        if job is None or job.namespace != run.namespace:
            return 0
        try:
            applied = await asyncio.to_thread(self._archives, job.spec)
        except BlobMissing:
            if self._network is None:
                raise
            await self._network.fetch_whole("job", job.spec)
            applied = await asyncio.to_thread(self._archives, job.spec)
        if applied == (await asyncio.to_thread(self._renderer.bundle, run.bundle)).files:
            return job.updated_at_ms
        return run.created_at_ms if run.created_at_ms < job.updated_at_ms else 0

    def _read_archives(self, digest: str) -> object:
        return load_job(self._renderer.blobs.get(digest)).files

    async def close(self, attempt: LocalAttempt, run: Run, *, succeeded: bool) -> str:
        """Make durable what an attempt has written. Return why its files are lost; "" = they are not."""
        if not (key := _key_of(attempt, run)):
            return ""
        if isinstance(self._executors.get(attempt.executor), Keeping):
            row = self._replica.table.rows.kept.get(key)
            if succeeded and row is not None and row == KeptFolder(row.mark, "", written=False):
                await self._record(key, msgspec.structs.replace(row, written=True), row)
            return ""
        if not (found := await self._found(key)):
            return f"{self._gone(key)}, so the files of this attempt may be lost"
        try:
            await asyncio.to_thread(sync_file_system, found[1].parent)
        except OSError as error:
            return f"the kept folder of {key} on {self._agent_id} cannot be written to disk: {error}"
        return ""

    def _gone(self, key: str) -> str:
        return f"the kept folder of {key} on {self._agent_id} is gone or was replaced"


def _key_of(attempt: LocalAttempt, run: Run) -> str:
    """Return `project/namespace` if an attempt needs the kept folder, else "". A job cannot choose another one."""
    instance = run.instance(attempt.instance)
    key = f"{run.project}/{run.namespace}"
    return key if instance is not None and uses_folder(key, instance.plan.constraints) else ""


# -- the disk; all of these block --------------------------------------------------------------------------------------


def _with_marks(folders: Mapping[str, Path], rows: Mapping[str, KeptFolder]) -> list[str]:
    return [key for key, files in folders.items() if _read_mark(files) == rows[key].mark]


def _read_mark(files: Path) -> str:
    """Return the mark of a folder; "" = it has none that can be read."""
    with suppress(OSError):
        with closing_fd(os.open(files / KEPT_MARK, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)) as fd:
            text = os.read(fd, 64).decode(errors="replace")
        if _MARK.fullmatch(text) and not files.is_symlink():
            return text
    return ""


def _write_mark(files: Path, mark: str) -> str:
    """Make a folder unless it exists, and return its durable mark. mark: "" = the one that it has, else a new one."""
    for folder in (files.parents[1], files.parent, files):
        folder.mkdir(mode=0o700, exist_ok=True)
    if files.is_symlink():
        raise OSError(f"{files} is a link; mount or move the folder there")
    new = files.with_name(f"mark-{secrets.token_hex(8)}")
    fd = os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644)
    try:
        os.fchmod(fd, 0o644)
        write_all(fd, (mark or secrets.token_hex(16)).encode())
        os.fsync(fd)
        if mark:
            new.replace(files / KEPT_MARK)
        else:
            with suppress(FileExistsError):  # of an earlier cluster, or of another agent on a shared mount
                os.link(new, files / KEPT_MARK)
    finally:
        os.close(fd)
        new.unlink(missing_ok=True)
    sync_file_system(files.parent)
    if not (found := _read_mark(files)):
        raise OSError(f"{files / KEPT_MARK} is damaged; remove it")
    return found


def _remove_unused(files: Path) -> None:
    """Remove a folder that has nothing but its mark."""
    with suppress(OSError):
        if [file.name for file in files.iterdir()] == [KEPT_MARK]:
            (files / KEPT_MARK).unlink()
            files.rmdir()
            files.parent.rmdir()


def _open_to_containers(files: Path, user: str) -> None:
    """Let any user of a container write to a folder. The folder above it keeps the users of this host out.

    user: that of the policy. Once a local task has given it the folder, that stays closed to all others.
    """
    with suppress(OSError):  # a container has taken the folder, or the file system has no ACLs
        if not user or files.stat().st_uid == os.geteuid():
            files.chmod(0o777)
            ignore_umasks(files)
