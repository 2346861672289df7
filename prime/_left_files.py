"""The warning about files that a Python task leaves in its folder, which is deleted when the attempt ends."""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False  # `typing` takes longer to import than a short function runs
if TYPE_CHECKING:
    from collections.abc import Collection, Iterator
    from typing import Final

_FOLDER: Final = __file__.rpartition("/")[0]
NAMED_MAX: Final = 5
SCRATCH: Final = (".tmp", ".prime-", "__pycache__")  # how the names begin that get no warning


class LeftFiles:
    """The files of the working directory before a task's code runs."""

    def __init__(self) -> None:
        self._root = os.getcwd()  # noqa: PTH109  scripts need not import pathlib
        self._process = os.getpid()
        self._is_shared = "PRIME_STARTS_IN_WORKSPACE" in os.environ  # `_contract.WORKDIR`; scripts load only this file
        self._artifacts = os.environ.get("PRIME_ARTIFACTS", "")  # `_contract.ARTIFACTS`
        self._before = {} if self._is_shared else dict(_walk(self._root))

    def warn(self, other_cure: str = "", returned: Collection[str] = ()) -> None:
        """Name the files that have been written since, or the new folders with them. returned: real paths."""
        if os.getpid() != self._process:  # a child of the task ends
            return
        if self._is_shared:  # the worker watches a `workdir`, because it knows whether later steps follow
            return
        changed = (path for path, state in _walk(self._root) if state and self._before.get(path) != state)
        names = sorted({self._name(path) for path in self._not_kept(changed) if path not in returned})
        if names:
            more = f" and {len(names) - NAMED_MAX} more" if len(names) > NAMED_MAX else ""
            verb, them = ("is", "it") if len(names) == 1 else ("are", "them")
            what = f"{', '.join(names[:NAMED_MAX])}{more} {verb} deleted with the attempt's folder"
            sys.stderr.write(f"warning: {what}; to keep {them}, {_cure()}{other_cure}\n")

    def _not_kept(self, paths: Iterator[str]) -> Iterator[str]:
        """Return the files that are not artifacts."""
        if not self._artifacts:
            return paths
        from importlib.machinery import SourceFileLoader

        module = type(sys)("_path_patterns")
        SourceFileLoader(module.__name__, f"{_FOLDER}/_path_patterns.py").exec_module(module)
        patterns = module.PathPatterns.of(self._artifacts.split("\n"))
        return (path for path in paths if not patterns.matches(path.removeprefix(f"{self._root}/")))

    def _name(self, path: str) -> str:
        """Return the relative path of a file, or that of the outermost new folder around it."""
        end = ""
        while (above := path.rpartition("/")[0]) != self._root and above not in self._before:
            path = above
            end = "/"
        return path.removeprefix(f"{self._root}/") + end


def _cure() -> str:
    """Return how a task can keep a file. No artifacts are collected from a container's working directory."""
    if os.environ.get("JOB_DIR") != "/data":
        return "use `artifacts` or an absolute path"
    if "KUBERNETES_SERVICE_HOST" in os.environ:
        return "use a volume"
    return "use a volume, or `artifacts` with a path in $JOB_DIR/out"


def _walk(root: str) -> Iterator[tuple[str, tuple[int, ...]]]:
    """Yield each file with its time and size, and each folder or link with ()."""
    pending = [root]
    for folder in pending:  # grows in the loop
        try:
            for entry in [entry for entry in os.scandir(folder) if not entry.name.startswith(SCRATCH)]:
                status = entry.stat() if entry.is_file(follow_symlinks=False) else None
                pending += [entry.path] if entry.is_dir(follow_symlinks=False) else []
                yield entry.path, (status.st_mtime_ns, status.st_size) if status else ()
        except OSError:  # noqa: PERF203  the task has deleted or closed the folder, and a warning must not fail it
            continue
