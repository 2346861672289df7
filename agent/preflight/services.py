"""Checks of what an agent connects to: engines, database, log archive and the store of backups."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from agent.api.server.listener import Listener
from agent.backup.snapshot_file import SnapshotError
from agent.backup.snapshot_store import SnapshotStore
from agent.config.sources import LoadedSettings
from agent.errors import ConfigError
from agent.executor_registry import executors_of
from agent.preflight.findings import Finding, Level, nearest_existing
from agent.store.archive import Archive
from agent.store.errors import ArchiveAway, BackupStoreAway, MirrorError
from agent.store.run_records import run_of
from executors.base import Checkable, Executor
from executors.docker_engine.docker_context import adopt_context
from executors.errors import EngineUnreachable, ExecutorError


def engine(settings: LoadedSettings, name: str, *, connect: bool) -> Iterator[Finding]:
    """Create an executor as the agent does. connect: whether to try its engine too."""
    where = f"executor {name}"
    try:
        executor = executors_of(replace(settings.config, executors=(name,)))[name]
    except ConfigError as error:
        yield Finding(where, f"the agent would not start: {error}")
        return
    if not connect or name == "process":  # `host.local_tasks` checks that one, because its `open` creates folders
        return
    adopt_context(os.environ, only_without_default=True)
    is_wanted = "executors" in settings.used or bool(settings.config.docker_network)
    with asyncio.Runner() as runner:
        try:
            runner.run(executor.open())
            yield from (Finding(where, message) for message in runner.run(_problems(executor)))
        except EngineUnreachable as error:
            text = f"{error}. If no job needs it, leave {name} out of --executors"
            yield Finding(where, text, Level.WARNING if is_wanted else Level.NOTE)
        except ExecutorError as error:
            yield Finding(where, str(error))
        finally:
            runner.run(executor.close())


async def _problems(executor: Executor) -> list[str]:
    """Return why attempts would fail on an engine that responds. Raises ExecutorError."""
    found = await executor.check() if isinstance(executor, Checkable) else []
    if (host := await executor.callback_host()) is not None:
        try:
            await Listener.open(f"{host}:0", "the address at which its tasks reach the agent,").close()
        except ConfigError as error:
            found.append(f"{error}; it must be an address of this host")
    return found


def database(settings: LoadedSettings) -> Iterator[Finding]:
    """Try what the mirror does in the database."""
    from agent.store.mirror.mirror import Mirror  # only an agent with a database needs its libraries

    try:
        Mirror(settings.config.database, run_of).check()
    except MirrorError as error:
        yield Finding(settings.where("database"), f"{error}; check the URL and permissions: docs/reference/storage.md")


def archive(settings: LoadedSettings) -> Iterator[Finding]:
    """Store an output in the archive, and remove it."""
    try:
        Archive(settings.config.log_archive, "", 1).check()
    except ArchiveAway as error:
        text = "the agent must be able to write, read and delete there: docs/install.md#logs-and-disk-space"
        yield Finding(settings.where("log_archive"), f"{error}; {text}")


def backups(settings: LoadedSettings, *, connect: bool) -> Iterator[Finding]:
    """Check that backups would outlast the data's disk. connect: whether to store a file and remove it too."""
    config = settings.config
    where = settings.where("backup_to")
    folder = config.backup_folder
    if folder is not None and folder.exists() and _disk_of(folder) == _disk_of(config.data_dir):
        text = "one failure would lose both, and backups can fill the disk; use another disk or a bucket"
        yield Finding(where, f"{folder} is on the same disk as the data directory; {text}")
    if not connect:
        return
    try:
        SnapshotStore(config.backup_to).check()
    except (BackupStoreAway, SnapshotError) as error:
        text = "the agent must be able to list, write, read and delete there: docs/backup.md#scheduled-backups"
        yield Finding(where, f"{error}; {text}")


def _disk_of(path: Path) -> int:
    return nearest_existing(path).stat().st_dev
