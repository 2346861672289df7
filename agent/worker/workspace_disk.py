"""The folders of workspaces on this agent's disk. All functions block.

    workspaces/NAME/run     the id of the last run that has used it
    workspaces/NAME/user    the user of the run's namespace when the workspace was made, if it had one
    workspaces/NAME/files   what the instances find at $WORKSPACE
    workspaces/NAME/deployed with `workdir`, the version of the job's files there (`start/deployed_files.py`)
    workspaces/NAME/listing-*.prime with `workdir`, its contents before an instance (`workdir_listing.py`)
    workspaces/NAME/secrets what its attempts have received, encrypted (`start/workspace_secrets.py`)
    workspaces/NAME/volumes the further folders that its containers share, such as Airflow's home
    workspaces/NAME.old     a workspace that is being deleted

Only the agent's user can enter `NAME`, and the executor `process` lets the user of its tasks pass.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import Final

from agent.util.files import ignore_umasks, remove_tree, sync_file_system

OLD: Final = ".old"
BLOCK_BYTES: Final = 512  # the unit of `st_blocks`


def volumes_beside(files: Path) -> Path:
    """Return the directory with the volumes of a workspace. It is outside `files`, where tasks could put links."""
    return files.with_name("volumes")


class WorkspaceDisk:
    """The directory with all workspaces of an agent."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def files(self, name: str) -> Path:
        """Return the folder that the instances share. Touches no disk."""
        return self._root / name / "files"

    def found(self) -> dict[str, str]:
        """Return all workspaces, each with the id of its run; "" = none. Raises OSError."""
        folders = self._root.iterdir() if self._root.is_dir() else ()
        return {folder.name: "" if folder.suffix == OLD else self._noted(folder.name, "run") for folder in folders}

    def _noted(self, name: str, file: str) -> str:
        try:
            return (self._root / name / file).read_text(errors="replace")
        except FileNotFoundError, NotADirectoryError:
            return ""

    def exists(self, name: str) -> bool:
        """Return whether the folder is the one that `open` has made. A task's `mkdir -p` can make another."""
        return self.files(name).is_dir() and not self.files(name).is_symlink() and bool(self._noted(name, "run"))

    def has_other_user(self, name: str, user: str) -> bool:
        """Return whether a workspace was made when its namespace had another user. user: "" = none."""
        return self.exists(name) and self._noted(name, "user") != user

    def open(self, name: str, run_id: str, *, any_user: bool, user: str = "") -> None:
        """Make a workspace unless it exists, and note its run. Raises OSError.

        any_user: containers use it, whose users are not known. user: that of the run's namespace; "" = none.
        """
        files = self.files(name)
        for folder in (self._root, files.parent, files):
            folder.mkdir(mode=0o700, exist_ok=True)
        noted = self._noted(name, "run")
        if user and not noted:
            files.with_name("user").write_text(user)
        if any_user and not (user and noted):  # a local task closes it to all but the user of its namespace
            with contextlib.suppress(OSError):  # a container has taken the folder, or the file system has no ACLs
                files.chmod(0o777)
                ignore_umasks(files)
        if noted != run_id:
            new = files.with_name("run.new")
            new.write_text(run_id)
            new.replace(files.with_name("run"))

    def size(self, name: str) -> int | None:
        """Return the disk space of a workspace, as far as the agent can read it; None if it is on another disk."""
        try:
            device = self._root.parent.stat().st_dev
            if (self._root / name).stat().st_dev != device:
                return None
        except OSError:
            return 0
        size = 0
        folders = [str(self._root / name)]
        while folders:
            with contextlib.suppress(OSError), os.scandir(folders.pop()) as entries:  # a task may change them meanwhile
                for entry in entries:
                    status = entry.stat(follow_symlinks=False)
                    if status.st_dev == device:
                        size += status.st_blocks * BLOCK_BYTES
                        folders += [entry.path] if entry.is_dir(follow_symlinks=False) else []
        return size

    def sync(self, name: str) -> None:
        """Write the files to disk, so that a power cut cannot undo a successful instance. Raises OSError."""
        sync_file_system(self._root / name / "run")

    def discard(self, name: str) -> str:
        """Rename a workspace, so that no attempt finds a part of it. Return the name to `remove`. Raises OSError."""
        if name.endswith(OLD):
            return name
        with contextlib.suppress(FileNotFoundError):
            (self._root / name).rename(self._root / f"{name}{OLD}")
        return f"{name}{OLD}"

    def remove(self, name: str) -> bool:
        """Delete a discarded workspace as far as the agent's user may. Return whether it is gone."""
        return remove_tree(self._root / name)
