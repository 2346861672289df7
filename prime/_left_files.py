"""The warnings about files that a task leaves in its folder, which is deleted when the attempt ends.

The worker (`agent/worker/lost_files.py`) uses the same words. A Python task reports its own files only where no worker
can see them, as in a pod.
"""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False  # `typing` takes longer to import than a short function runs
if TYPE_CHECKING:
    from collections.abc import Collection, Iterator
    from typing import Final

_FOLDER: Final = __file__.rpartition("/")[0]
_TEMPORARY_COPY: Final = "/.prime-job-"  # in the path of a copy of `in/` that the worker cannot see
NAMED_MAX: Final = 5
TEMPORARY: Final = ".tmp"  # how the name of a temporary file begins
OWN_PREFIX: Final = ".prime-"  # of prime's own files, at the top of a task's folder
_CACHES: Final = frozenset({"__pycache__", ".mypy_cache", ".pytest_cache", ".ruff_cache"})
REBUILT: Final = frozenset({".git", ".venv", "node_modules"})  # folders that are not reported, but may be kept
DELETED_WITH_ATTEMPT: Final = "deleted with the attempt's folder"
KEEP: Final = "`keep`"
ABSOLUTE_PATH: Final = "an absolute path"
VOLUME: Final = "a volume"
ARTIFACTS: Final = "use `artifacts`"
ARTIFACTS_IN_OUT: Final = "use `artifacts` with a path in $JOB_DIR/out"


class LeftFiles:
    """The files of the working directory before a task's code runs."""

    def __init__(self) -> None:
        self.root = os.getcwd()  # noqa: PTH109  scripts need not import pathlib
        self._process = os.getpid()
        # The names of the variables are those in `_contract`, because scripts load only this file.
        self._artifacts = os.environ.get("PRIME_ARTIFACTS", "")
        self._allowed = os.environ.get("PRIME_ALLOW", "").split(",")
        is_watched = "PRIME_EDITS_WATCHED" in os.environ and _TEMPORARY_COPY not in self.root
        self._is_silent = is_watched or "PRIME_STARTS_IN_WORKSPACE" in os.environ
        self._reports_edits = "edited_files" not in self._allowed
        self._before = {} if self._is_silent else self._listing()

    def warn(self, other_download: str = "", returned: Collection[str] = ()) -> None:
        """Name the files that have been changed, deleted or created since. returned: real paths."""
        if self._is_silent or os.getpid() != self._process:  # or a child of the task ends
            return
        after = self._listing()
        lasting_place, download = _cures()
        warnings = self._edit_warnings(after, lasting_place) if self._reports_edits else []
        created = (path for path, state in after.items() if state and path not in self._before)
        names = {self._name(path) for path in self._not_kept(created) if path not in returned}
        if names and "new_files" not in self._allowed:
            download += other_download if download else other_download.removeprefix(", or ")
            warnings.append(new_files_warning(names, DELETED_WITH_ATTEMPT, lasting_place, download))
        for warning in warnings:
            sys.stderr.write(f"warning: {warning}\n")

    def _listing(self) -> dict[str, tuple[int, ...]]:
        return dict(_walk(self.root, with_times=self._reports_edits))

    def _edit_warnings(self, after: dict[str, tuple[int, ...]], lasting_place: str) -> list[str]:
        """Return the warnings about earlier files. A file that now lies behind a link is not lost."""
        files = [path for path, state in self._before.items() if state]
        changed = [self._name(path) for path in files if after.get(path) and after[path] != self._before[path]]
        deleted = [self._name(path) for path in files if path not in after and os.path.realpath(path) == path]
        return edit_warnings(changed, deleted, DELETED_WITH_ATTEMPT, lasting_place)

    def _not_kept(self, paths: Iterator[str]) -> Iterator[str]:
        """Return the files that are not artifacts."""
        if not self._artifacts:
            return paths
        from importlib.machinery import SourceFileLoader

        module = type(sys)("_path_patterns")
        SourceFileLoader(module.__name__, f"{_FOLDER}/_path_patterns.py").exec_module(module)
        patterns = module.PathPatterns.of(self._artifacts.split("\n"))
        return (path for path in paths if not patterns.matches(path.removeprefix(f"{self.root}/")))

    def _name(self, path: str) -> str:
        """Return the relative path of a file, or that of the outermost new folder around it."""
        end = ""
        while (above := path.rpartition("/")[0]) != self.root and above not in self._before:
            path = above
            end = "/"
        return path.removeprefix(f"{self.root}/") + end


def edit_warnings(changed: Collection[str], deleted: Collection[str], fate: str, lasting_place: str) -> list[str]:
    """Return the warnings about the job's own files. fate: what happens to their folder."""
    facts = [f"changes to {named(changed)} are {fate}"] if changed else []
    facts += [f"{named(deleted)} will be back in the next run, because only a copy is {fate}"] if deleted else []
    cure = f"to keep such changes, use {lasting_place}; if they are temporary, set `allow: [edited_files]`"
    return [f"{fact}; {cure}" for fact in facts]


def new_files_warning(paths: Collection[str], fate: str, lasting_place: str, download: str) -> str:
    """Return the warning about new files. download: what turns them into downloads; "" = nothing does."""
    verb, them = ("is", "it") if len(paths) == 1 else ("are", "them")
    cures = [f"to keep {them} for later runs, use {lasting_place}"]
    if download:
        cures.append(f"to only download {them}, {download}")
    return f"{named(paths)} {verb} {fate}; {'; '.join(cures)}; for temporary files, set `allow: [new_files]`"


def named(paths: Collection[str]) -> str:
    """Return the first few paths for a message. No name can add a line to it."""
    names = [path if path.isprintable() else ascii(path) for path in sorted(paths)[:NAMED_MAX]]
    more = f" and {len(paths) - NAMED_MAX} more" if len(paths) > NAMED_MAX else ""
    return ", ".join(names) + more


def is_disposable(entry: os.DirEntry[str], *, is_at_top: bool, dir_fd: int | None = None) -> bool:
    """Return whether losing a file or folder loses no data. dir_fd: the descriptor that was scanned, if any."""
    is_rebuilt = entry.name in REBUILT and not entry.is_file(follow_symlinks=False)
    return is_rebuilt or is_scratch_name(entry.name, is_at_top=is_at_top) or is_sqlite_scratch(entry.path, dir_fd)


def is_scratch_name(name: str, *, is_at_top: bool) -> bool:
    """Return whether a name is that of a cache, of prime's own file, or of a temporary one: `.tmp-1`, not `.tmpl`."""
    if name.startswith(TEMPORARY):
        return not name.removeprefix(TEMPORARY)[:1].isalpha()
    return name in _CACHES or (is_at_top and name.startswith(OWN_PREFIX))


def is_sqlite_scratch(path: str, dir_fd: int | None = None) -> bool:
    """Return whether a file is the index of a WAL, or an empty WAL. Even a query creates both, so they are a pair."""
    if not path.endswith(("-shm", "-wal")):
        return False
    database = path.rpartition("-")[0]
    try:
        os.lstat(f"{database}-shm", dir_fd=dir_fd)
        wal = os.lstat(f"{database}-wal", dir_fd=dir_fd)
    except OSError:
        return False
    return path.endswith("-shm") or wal.st_size == 0


def _cures() -> tuple[str, str]:
    """Return how a task can keep a file for later runs, and for download. A container's folder yields no artifacts."""
    if os.environ.get("JOB_DIR") != "/data":
        return KEEP, ARTIFACTS
    return VOLUME, "" if "KUBERNETES_SERVICE_HOST" in os.environ else ARTIFACTS_IN_OUT


def _walk(root: str, *, with_times: bool) -> Iterator[tuple[str, tuple[int, ...]]]:
    """Yield each file with its time and size, or with zeros, and each folder or link with ()."""
    pending = [root]
    for folder in pending:  # grows in the loop
        try:
            for entry in [entry for entry in os.scandir(folder) if not is_disposable(entry, is_at_top=folder == root)]:
                pending += [entry.path] if entry.is_dir(follow_symlinks=False) else []
                if not entry.is_file(follow_symlinks=False):
                    yield entry.path, ()
                else:
                    yield entry.path, (entry.stat().st_mtime_ns, entry.stat().st_size) if with_times else (0, 0)
        except OSError:  # noqa: PERF203  the task has deleted or closed the folder, and a warning must not fail it
            continue
