"""The results of importing jobs files, kept for `prime dev`, `job exec` and `prime test`.

Apply, plan and validate never use them, because an import can also read a database or the clock.
"""

# ruff: noqa: PTH116, PTH208  each jobs file has hundreds of paths

from __future__ import annotations

import hashlib
import json
import os
import stat
import time
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from agent.project import children

KEEP_S: Final = 3600
_COARSE_NS: Final = 20_000_000  # by which the times of files can be behind the clock
_OF_A_SHELL: Final = frozenset({"_", "PWD", "OLDPWD", "SHLVL"})


@dataclass
class Found:
    """What child processes have found out about a jobs file.

    Attributes:
        result: that of `prime/_collect.py`.
        begin_ns: the time at which its import began.
        importable: the modules that a task can import, each with the hashes of the task's files.
        state: the hash of the state of the result's sources; "" until it is kept.
        was_concurrent: whether other files were imported at the same time.
    """

    result: dict[str, Any]
    begin_ns: int
    importable: list[str] = field(default_factory=list)
    state: str = ""
    was_concurrent: bool = False


class KeptImports:
    """The kept results of one project, for one reading of its folder. A cache that cannot be used only costs time.

    Attributes:
        is_read: false = all files are imported, and their results are only written.
        was_used: whether a kept result was returned.
    """

    def __init__(self, root: Path, named: Collection[str] = (), *, is_read: bool = True) -> None:
        """named: the jobs whose files are always imported."""
        self._named = named
        self.is_read = is_read
        self.was_used = False
        self._folder = _folder()
        self._stamps: dict[str, tuple[str, int]] = {}
        variables = sorted(pair for pair in children.own_variables().items() if pair[0] not in _OF_A_SHELL)
        own = [_stamp(str(path)) for path in sorted(children.PLUGINS.parents[1].glob("prime/*.py"))]
        self._common = _hash((root, variables, os.environ.get(children.INTERPRETER), own))

    def get(self, key: object) -> Found | None:
        """Return the result of an import with this key, if it is recent and none of its sources has changed."""
        if self._folder is None or not self.is_read:
            return None
        try:
            found = Found(**json.loads((self._folder / _hash((self._common, key))).read_bytes()))
        except OSError, ValueError, TypeError:
            return None
        prefixes = tuple(f"{job['spec']['name']}." for job in found.result["jobs"])
        is_named = any(f"{name}.".startswith(prefixes) for name in self._named)  # a job, or one of its members
        if is_named or not 0 <= time.time_ns() - found.begin_ns < KEEP_S * 10**9:
            return None
        paths = found.result["sources"]
        self._stamps |= {path: _stamp(path) for path in paths if path not in self._stamps}
        if found.state != _hash([self._stamps[path][0] for path in paths]):
            return None
        self.was_used = True
        return found

    def put(self, key: object, found: Found | None) -> None:
        """Replace the result of a key, and delete the old ones of all projects. None: its import has failed."""
        if self._folder is None:
            return
        file = self._folder / _hash((self._common, key))
        with suppress(OSError):
            file.unlink(missing_ok=True)
            if found is None:
                return
            stamps = [*map(_stamp, found.result["sources"])]
            if any(change_ns > found.begin_ns - _COARSE_NS for _state, change_ns in stamps):
                return  # the import may have read an earlier version
            found.state = _hash([state for state, _change_ns in stamps])
            self._folder.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._folder.mkdir(mode=0o700, exist_ok=True)
            with file.open("xb") as new:  # a part of it is no valid JSON
                new.write(json.dumps(vars(found)).encode())
            for other in self._folder.iterdir():
                if time.time() - other.stat().st_mtime > KEEP_S:
                    other.unlink()


def _folder() -> Path | None:
    """Return the folder of the results, in this user's part of the cache of packages; None = there is no cache."""
    try:
        from agent.config.task_environment import shared_python_cache
        from executors.local.python_tools import PythonCache
    except ImportError:  # on Windows
        return None
    cache = shared_python_cache(os.environ)
    return PythonCache(Path(cache).absolute(), 0).folder(None) / "imports" if cache else None


def _hash(value: object) -> str:
    return hashlib.sha256(ascii(value).encode()).hexdigest()


def _stamp(path: str) -> tuple[str, int]:
    """Return the state of a source, and the time of its last change. Editors change a folder's time with each save."""
    try:
        status = os.stat(path)
        if not stat.S_ISDIR(status.st_mode):
            return f"{status.st_ino} {status.st_size} {status.st_mtime_ns} {status.st_ctime_ns}", status.st_ctime_ns
        if path.endswith("/"):
            return _hash(sorted({*os.listdir(path)} - {"__pycache__"})), status.st_ctime_ns
    except OSError, ValueError:
        return "", 0
    return "folder", 0
