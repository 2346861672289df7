"""Which of a project's paths Git ignores.

The patterns also apply without a repository, as in a downloaded copy. Git itself runs only in a repository, to name its
other lists of patterns and the files that it tracks.
"""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import Final, NamedTuple

from agent.jobspec.errors import ArchiveError
from agent.project.ignore_patterns import IgnoreFile, verdict

GITIGNORE: Final = ".gitignore"
_GIT_S: Final = 60
# Without its monitor, these commands run no program of the repository, so it may have another owner, as in a container.
_GIT: Final = ("git", "-c", "core.fsmonitor=false", "-c", "safe.directory=*")


class _Scope(NamedTuple):
    """What applies in a folder. repository: the top of its work tree, "" = none. files: nearest first."""

    repository: str = ""
    files: tuple[IgnoreFile, ...] = ()


class GitIgnores:
    """Git's view of one project. Paths are absolute, and every method raises ArchiveError."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._scopes: dict[Path, _Scope] = {}
        self._tracked: dict[str, set[str]] = {}

    def matches(self, path: Path, *, folder: bool) -> bool:
        """Return whether a pattern ignores a path itself, or all that a folder can contain."""
        if verdict(self._scope(path.parent).files, path.as_posix(), folder=folder):
            return True
        return folder and self._ignores_itself(path)

    def _ignores_itself(self, folder: Path) -> bool:
        """Return whether a folder has a `.gitignore` of just `*`, as the caches of many tools do."""
        return self._root in folder.parents and any(file.lists_all for file in self._read(folder / GITIGNORE, folder))

    def tracks(self, path: Path) -> bool:
        """Return whether Git tracks a file, or anything in a folder. No pattern applies to such a file."""
        repository = self._scope(path.parent).repository
        if repository and repository not in self._tracked:
            self._tracked[repository] = _tracked_in(repository)
        return bool(repository) and path.as_posix() in self._tracked[repository]

    def _scope(self, folder: Path) -> _Scope:
        if folder not in self._scopes:
            outer = self._outer_scope(folder)
            self._scopes[folder] = outer._replace(files=(*self._read(folder / GITIGNORE, folder), *outer.files))
        return self._scopes[folder]

    def _outer_scope(self, folder: Path) -> _Scope:
        if _is_repository(folder):
            lists = (file for path in _other_lists(folder) for file in self._read(path, folder))
            return _Scope(folder.as_posix(), tuple(lists))
        if folder == self._root and not self._is_part_of_repository():
            return _Scope()
        return self._scope(folder.parent)

    def _is_part_of_repository(self) -> bool:
        """Return whether the project is in a subfolder of a repository. One that ignores all of it does not count."""
        folders = [self._root, *self._root.parents]
        depth = next((depth for depth, folder in enumerate(folders) if _is_repository(folder)), 0)
        return depth > 0 and not any(self.matches(one, folder=True) and not self.tracks(one) for one in folders[:depth])

    def _read(self, path: Path, start: Path) -> list[IgnoreFile]:
        if not os.path.isfile(path):  # noqa: PTH113  never raises
            return []
        name = os.path.relpath(path, self._root)
        try:
            text = path.read_text(encoding="utf-8-sig", errors="surrogateescape")
        except OSError as error:
            raise ArchiveError(f"{name} cannot be read: {error.strerror}") from error
        return [IgnoreFile(start.as_posix(), text, name, skips_invalid=True)]


def _is_repository(folder: Path) -> bool:
    return os.path.isfile(folder / ".git") or os.path.isfile(folder / ".git" / "HEAD")  # noqa: PTH113  never raises


def _other_lists(repository: Path) -> list[Path]:
    """Return the repository's private list of patterns, and the user's. Without a working Git, the usual places."""
    of_user = Path(os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config"), "git", "ignore")  # noqa: PTH111
    try:
        own = _git(repository, "rev-parse", "--git-path", "info/exclude")
        shared = _git(repository, "config", "--path", "--default", str(of_user), "core.excludesFile")
    except OSError, subprocess.SubprocessError:
        return [repository / ".git" / "info" / "exclude", of_user]
    return [repository / own.rstrip("\n"), repository / shared.rstrip("\n")]


def _tracked_in(repository: str) -> set[str]:
    """Return the tracked files, and the folders above them."""
    try:
        names = _git(Path(repository), "ls-files", "-z").split("\0")
    except (OSError, subprocess.SubprocessError) as error:
        reason = os.fsdecode(getattr(error, "stderr", None) or str(error)).strip().partition("\n")[0]
        text = f"`git ls-files` failed in {repository}, so prime cannot tell which files Git ignores ({reason})"
        raise ArchiveError(f"{text}; install or repair Git, or list the job's folders in `files`") from error
    tracked = set()
    for name in names:
        path = name
        while path and path not in tracked:
            tracked.add(path)
            path = path.rpartition("/")[0]
    return {f"{repository.rstrip('/')}/{path}" for path in tracked}


def _git(repository: Path, *words: str) -> str:
    environment = {name: value for name, value in os.environ.items() if name not in ("GIT_DIR", "GIT_WORK_TREE")}
    done = subprocess.run(
        [*_GIT, *words], cwd=repository, env=environment, capture_output=True, check=True, timeout=_GIT_S
    )
    return os.fsdecode(done.stdout)
