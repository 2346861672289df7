"""The files that a task changes or adds in its copy of the project, which ends with its attempt."""

from __future__ import annotations

import os
import stat
import zlib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final, NamedTuple

from prime._dag_contract import DELETED_WITH_HOME

SCRATCH: Final = ("__pycache__", "*.pyc", ".*_cache", ".ipynb_checkpoints", ".venv", "*.egg-info", "uncommitted")
"""What tools leave behind in any folder. The last one is of Great Expectations."""
OF_DBT: Final = ("target", "logs", "dbt_packages", "dbt_internal_packages", "package-lock.yml", ".user.yml")
OF_AIRFLOW: Final = ("logs", "airflow.cfg", "unittests.cfg", "webserver_config.py")  # in AIRFLOW_HOME
NAMED_MAX: Final = 10
ADDED_MAX: Final = 1000  # the search stops at this many files


class _File(NamedTuple):
    """A file or a link. status: changes with every write. content: a checksum, or the target of a link."""

    status: tuple[int, int, int]
    content: int | str | None


class Changes(NamedTuple):
    """Paths in the project. changed: applied files that differ or are gone."""

    changed: list[str]
    added: list[str]


class Listing:
    """The names of the files in some folders before a task. Links, such as to kept folders, are not followed."""

    def __init__(self, folders: Sequence[Path], scratch: Sequence[str]) -> None:
        """folders: the last one is the home."""
        self._roots = {str(folder): OF_AIRFLOW if folder == folders[-1] else () for folder in folders}
        self._scratch = (*SCRATCH, *(pattern.removeprefix("./").strip("/") for pattern in scratch))
        self._statuses = {(root, path): _status(found) for root, path, found in self._walk()}

    def added(self) -> list[str]:
        """Return the files that are new."""
        added = set()
        for root, path, _found in self._walk():
            if (root, path) not in self._statuses:
                added.add(path)
            if len(added) == ADDED_MAX:
                break
        return sorted(added)

    def _walk(self) -> Iterator[tuple[str, str, os.stat_result]]:
        """Yield root, path and status of each file and link that matters. prime's own begin with a dot at the top."""
        pending = [(root, "", (".*", *own)) for root, own in self._roots.items()]
        while pending:
            root, above, left_out = pending.pop()
            with suppress(OSError), os.scandir(f"{root}/{above}") as listing:  # the task has removed or closed it
                entries = {entry.name: entry for entry in listing}
                left_out += OF_DBT if "dbt_project.yml" in entries else ()
                for name, entry in entries.items():
                    if _matches(name, (*left_out, *self._scratch)) or _matches(above + name, self._scratch):
                        continue
                    if entry.is_dir(follow_symlinks=False):
                        pending.append((root, f"{above}{name}/", ()))
                    else:
                        yield root, above + name, entry.stat(follow_symlinks=False)


class ProjectCopy(Listing):
    """The files of the project and of AIRFLOW_HOME before a task, with checksums of their contents."""

    def __init__(self, folders: Sequence[Path], scratch: Sequence[str]) -> None:
        """folders: the last one is the home."""
        super().__init__(folders, scratch)
        self._before = {place: _File(status, _content("/".join(place))) for place, status in self._statuses.items()}

    def changes(self) -> Changes:
        """Return what differs now. A file that was written with the content that it had is no change."""
        changed = {path for (root, path), file in self._before.items() if _differs(f"{root}/{path}", file)}
        return Changes(sorted(changed), self.added())


def is_scratch(path: str, scratch: Sequence[str]) -> bool:
    """Return whether tools or the key `scratch` explain the change of an applied file. path: from the home."""
    patterns = (*SCRATCH, *OF_DBT, *(pattern.removeprefix("./").strip("/") for pattern in scratch))
    names = path.split("/")
    paths = ("/".join(names[: depth + 1]) for depth in range(len(names)))
    return any(_matches(one, patterns) for one in (*names, *paths))


def _matches(name: str, patterns: Sequence[str]) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns)


def _status(found: os.stat_result) -> tuple[int, int, int]:
    return found.st_ino, found.st_size, found.st_ctime_ns


def _content(path: str) -> int | str | None:
    """Return the checksum of a file or the target of a link; None for anything else."""
    with suppress(OSError):
        if stat.S_ISLNK(mode := os.lstat(path).st_mode):
            return os.readlink(path)  # noqa: PTH115  a text
        if stat.S_ISREG(mode):
            with Path(path).open("rb") as file:
                checksum = 0
                while piece := file.read(1 << 20):
                    checksum = zlib.crc32(piece, checksum)
                return checksum
    return None


def _differs(path: str, before: _File) -> bool:
    try:
        status = _status(os.lstat(path))
    except OSError:
        return True
    return status != before.status and (status[1] != before.status[1] or _content(path) != before.content)


def sentence(verb: str, paths: Sequence[str]) -> str:
    """Return the message about files that a task has `changed` or `added`."""
    named = _named(paths)
    return f"the task has {verb} {named} in its own copy of the project, which no other task sees; {_cure(paths)}"


def sentence_of_run(paths: Sequence[str]) -> str:
    """Return the message about applied files that have changed in a shared home."""
    return f"this run has changed {_named(paths)} in its copy of the project, which no other run sees; {_cure(paths)}"


def sentence_of_shared_home(paths: Sequence[str]) -> str:
    """Return the message about new files in a shared home."""
    verb, them = ("is", "it") if len(paths) == 1 else ("are", "them")
    cure = f"to keep {them}, use a folder listed in airflow.keep; to silence this warning, use airflow.scratch"
    return f"{_named(paths)} {verb} {DELETED_WITH_HOME}; {cure}"


def _named(paths: Sequence[str]) -> str:
    more = f" and {len(paths) - NAMED_MAX} more" if len(paths) > NAMED_MAX else ""
    return ", ".join(paths[:NAMED_MAX]) + more


def _cure(paths: Sequence[str]) -> str:
    cure = "in the project file, list the folder in airflow.keep, or the file in airflow.scratch if it may vanish"
    if any("/" not in path for path in paths):
        return f"Airflow's home itself cannot be kept, so write into a folder such as data; {cure}"
    return cure
