"""Gives root the files of an agent that ran as the user of its tasks. Neither that agent nor its tasks may be running.

The tasks keep their caches, workspaces and kept folders. If their home was the agent's folder, their own files move to
a new home. Repeating an interrupted takeover completes it.
"""

from __future__ import annotations

import errno
import os
import shutil
import stat
import subprocess
from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from agent.config.settings import AgentConfig
from agent.util.files import create_private, remove_tree
from executors.privileges import PASSABLE, open_to_pass

AGENTS_NAMES: Final = (
    *("agent.json", "agent.tmp", "attempts", "attempts-programs", "attempts-state", "before-*", "blobs"),
    *("bootstrap.token", "callback-port-*", "clock.json", "cluster.key", "differs", "ephemeral", "fetched"),
    *("first-start", "history.db*", "identity.json", "incoming", "journal.db*", "keep", "log", "logs", "lost+found"),
    *("params.db*", "promises", "python-cache", "recovered", "recovering", "removed-logs", "secret.key*", "tests"),
    *("values", "watchdog.*", "withheld", "workspaces"),
)
"""What an agent keeps in its data directory."""
LOGINS: Final = (
    ".aws/config",
    ".aws/credentials",
    ".config/gcloud/application_default_credentials.json",
    ".docker/config.json",
    ".kube/config",
    ".pgpass",
)
"""What an agent reads from its home, to reach registries, clusters, buckets and databases."""


def key_files(config: AgentConfig) -> list[Path]:
    """Return the files that the settings name, and that only the agent may read or change."""
    named = (config.cluster_key, config.secret_key, config.bootstrap_token, config.tls_key, config.secret_sources)
    return [Path(name) for name in named if name]


def is_taken(folder: Path) -> bool:
    """Return whether the takeover of an agent's home is complete."""
    status = folder.stat()
    return (status.st_uid, stat.S_IMODE(status.st_mode)) == (0, PASSABLE)


def take_settings(config: AgentConfig, folder: Path, uid: int) -> None:
    """Give root a user's key files, and its settings folder with all that is in it. Raises OSError."""
    for file in key_files(config):
        if file.exists() and file.stat().st_uid == uid:
            os.chown(file, 0, 0)
    if not folder.exists():
        return
    if folder.stat().st_uid == uid:
        folder.chmod(0o700)
    for entry in (*folder.iterdir(), folder):
        _give_to_root(entry, uid, ())


def take_data(config: AgentConfig, uid: int, agent_home: Path, task_home: Path, moved_from: Path | None) -> None:
    """Give root the data of an agent that ran as a user. Raises OSError.

    Args:
        agent_home: the agent's home from now on. It gets a copy of the logins in `task_home`.
        moved_from: the agent's folder that was the tasks' home. Their files move to `task_home`, which must exist.
    """
    folders = [folder for folder in dict.fromkeys((config.data_dir, agent_home)) if folder.exists()]
    for folder in folders:
        folder.chmod(0o700)
        os.chown(folder, 0, 0)
    if moved_from is not None:
        for entry in list(_tasks_entries(config, uid, moved_from, task_home)):
            _move(entry, task_home / entry.name)
    _copy_logins(task_home, agent_home)
    keep = Path(config.keep_dir or config.data_dir / "keep")
    spared = (
        str(task_home),
        f"{config.data_dir}/attempts/*/*/*",
        f"{config.data_dir}/workspaces/*/files",
        f"{config.data_dir}/workspaces/*/volumes/*",
        f"{config.python_cache_dir}/*",
        f"{keep}/*/files",
    )
    for entry in (*(entry for folder in folders for entry in folder.iterdir()), config.python_cache_dir):
        _give_to_root(entry, uid, spared)
    for folder in folders:
        open_to_pass(folder)


def _tasks_entries(config: AgentConfig, uid: int, folder: Path, task_home: Path) -> Iterator[Path]:
    """Yield the entries of the agent's folder that tasks have created."""
    urls = (config.database, config.log_archive, config.backup_to)
    named = [*key_files(config), config.data_dir, config.python_cache_dir, task_home]
    named += map(Path, filter(None, (config.keep_dir, config.tls_cert)))
    named += (Path("/", urlsplit(url).path.lstrip("/")) for url in urls if url.startswith(("/", "sqlite:", "file:")))
    in_use = [path.relative_to(folder).parts[0] for path in named if folder in path.parents]
    patterns = [*in_use, *(f"{name}-{suffix}" for name in in_use for suffix in ("wal", "shm", "journal"))]
    patterns += AGENTS_NAMES if folder == config.data_dir else ("before-*", "lost+found")
    for entry in folder.iterdir():
        is_mount = entry.is_dir() and entry.is_mount()  # on an overlay, every file looks like a mount
        if entry.lstat().st_uid != uid or is_mount or os.path.lexists(task_home / entry.name):
            continue
        if not any(fnmatchcase(entry.name, pattern) for pattern in patterns):
            yield entry


def _move(entry: Path, target: Path) -> None:
    """Move an entry, and leave a link for scripts that name its full path.

    Hidden entries get no link, because root's programs would load their settings and code from there.
    """
    try:
        entry.rename(target)
    except OSError as error:
        if error.errno == errno.EBUSY:  # a mounted file
            return
        if error.errno != errno.EXDEV:
            raise
        partial = target.with_name(".moving")
        remove_tree(partial)
        partial.mkdir(mode=0o700)
        done = subprocess.run(("cp", "-a", entry, partial), capture_output=True, text=True, check=False)
        if done.returncode:
            raise OSError(done.stderr.strip()) from error
        (partial / entry.name).rename(target)
        partial.rmdir()
        if entry.is_dir(follow_symlinks=False):
            shutil.rmtree(entry)
        else:
            entry.unlink()
    if not entry.name.startswith("."):
        entry.symlink_to(target)


def _copy_logins(task_home: Path, agent_home: Path) -> None:
    for name in LOGINS:
        source, target = task_home / name, agent_home / name
        if source.is_file() and not os.path.lexists(target):
            (agent_home / Path(name).parent).mkdir(mode=0o700, parents=True, exist_ok=True)
            create_private(target, source.read_bytes())


def _give_to_root(path: Path, uid: int, spared: tuple[str, ...]) -> None:
    """Give root a user's file or folder, without following links. A folder comes last, which marks it as done."""
    if not os.path.lexists(path) or path.lstat().st_uid != uid or any(map(path.full_match, spared)):
        return
    if path.is_dir(follow_symlinks=False):
        for entry in path.iterdir():
            _give_to_root(entry, uid, spared)
    try:
        os.chown(path, 0, 0, follow_symlinks=False)
    except OSError as error:
        if error.errno != errno.EROFS:  # tasks cannot change a read-only mount either
            raise
