"""The entries of the job key `files`, read from disk and packed. Each is packed once, however many jobs name it.

A link counts as what it points to, which must be in the project. `.primeignore` files work as `.gitignore` files do.
The whole project also leaves out virtual environments and what Git ignores, unless a `!` pattern includes them.
"""

from __future__ import annotations

import hashlib
import os
import posixpath
import re
import stat
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from agent.jobspec.errors import ArchiveError, ArchiveTooLarge
from agent.jobspec.project_files import OPTIMUS_FILE
from agent.project.ignore_patterns import IgnoreFile, verdict
from agent.util.encoding import NotUtf8, utf8_text

if TYPE_CHECKING:
    from agent.jobspec.file_archive import Listing
    from agent.project.git_ignores import GitIgnores
    from agent.project.passwords import Finding
    from agent.project.project_tree import ProjectTree

IGNORE_FILE: Final = ".primeignore"
NEVER_SENT: Final = frozenset({".git", ".env", ".venv", "__pycache__", ".prime", IGNORE_FILE})  # .prime: of `prime dev`
LEFTOVER: Final = re.compile(r"\.DS_Store|Thumbs\.db|desktop\.ini|\.[_#].*|~\$.*|#.*#|.*~|\..*\.sw[a-p]", re.IGNORECASE)
"""The files that editors and desktops leave behind."""
EXECUTE_BITS: Final = stat.S_IXUSR | stat.S_IXGRP | stat.S_IXOTH
_OF_AGENTS: Final = ("identity.json", "log", "blobs", "attempts-state")  # of `store.data_dir`, which is slow to import
_OF_ENVIRONMENTS: Final = ("pyvenv.cfg", "conda-meta")  # at the top of a virtual environment
_LARGEST_SHOWN: Final = 3

_Rules = tuple[IgnoreFile, ...]
"""The `.primeignore` files that apply, nearest first."""


class Fate(Enum):
    """Whether the upload of the whole project has a path, or why not."""

    SENT = auto()
    PARTLY_SENT = auto()  # a folder that Git ignores, but with tracked or included paths in it
    IGNORED = auto()  # by Git
    LISTED = auto()  # in a `.primeignore`
    EXCLUDED = auto()  # by its name, or as a virtual environment


class Exceptions(NamedTuple):
    """How one job's upload of the whole project differs from the usual one.

    Attributes:
        added: ignored files that it gets anyway, with the folders above them.
        folders: ignored folders that it gets without their content.
        omitted: files that it does not get.
    """

    added: frozenset[str] = frozenset()
    folders: frozenset[str] = frozenset()
    omitted: frozenset[str] = frozenset()


_USUAL: Final = Exceptions()


class _Ignored(ArchiveError):
    """A `.primeignore` lists an entry."""


@dataclass(frozen=True, slots=True)
class Packed:
    """The archive of an entry, with its hash.

    suspects: in a whole folder, the possible passwords by file. They stop only the jobs that use these files.
    ignored: in the whole project, the files and folders that it lacks only because Git ignores them.
    """

    digest: str
    data: bytes = field(repr=False)
    listing: Listing = field(repr=False)
    suspects: Mapping[str, Sequence[Finding]] = field(default_factory=dict, repr=False, compare=False)
    ignored: Sequence[str] = field(default=(), repr=False, compare=False)


class Packer:
    """The reader of the entries of one project. It keeps each result, so it does not see later changes on disk.

    Attributes:
        project_file: the name of the project's file, for messages.
        password_exemptions: the possible passwords that it accepts.
        exceptions: by the name of a job's file.
    """

    def __init__(self, root: Path, project_file: str = OPTIMUS_FILE) -> None:
        self.project_file = project_file
        self.password_exemptions: Collection[str] = ()
        self.exceptions: dict[str, Exceptions] = {}
        self._root = root.resolve()
        self._packed: dict[tuple[Path, str, Exceptions], Packed | str] = {}
        self._rules: dict[str, _Rules] = {}
        self._fates = {"": Fate.SENT}

    @cached_property
    def tree(self) -> ProjectTree:
        """The project's folder, without what is never uploaded."""
        from agent.project.project_tree import ProjectTree

        return ProjectTree(self._root, lambda path: _has_excluded_name(path) or _is_environment(path))

    @cached_property
    def _git(self) -> GitIgnores:
        from agent.project.git_ignores import GitIgnores

        return GitIgnores(self._root)

    def pack(self, job: str, entries: Iterable[str]) -> tuple[dict[str, Packed], list[str]]:
        """Return the archives of a job by entry, and a message for each entry that has none.

        job: the name of the job's file in the project.
        """
        packed = {}
        messages = []
        for entry in entries:
            result = self.pack_entry(job, entry)
            if isinstance(result, str):
                messages.append(f"{entry}: {result}{self._advice(job, entry)}")
            else:
                packed[entry] = result
        return packed, messages

    def pack_entry(self, job: str, entry: str) -> Packed | str:
        """Return the archive of an entry, or why it has none."""
        key = *self.start(job, entry), self.exceptions.get(job, _USUAL) if self.is_project(job, entry) else _USUAL
        if key not in self._packed:
            try:
                self._packed[key] = self._pack(*key)
            except ArchiveError as error:
                self._packed[key] = str(error)
        return self._packed[key]

    def is_project(self, job: str, entry: str) -> bool:
        """Return whether an entry is the whole project. So is `./` in a job at its top."""
        return self.start(job, entry) == (self._root, "")

    def paths(self, job: str, entries: Iterable[str]) -> Iterator[Path]:
        """Yield the paths whose change can change these entries: files, folders and lists of ignored paths.

        Some of them may not exist. No content is read. The paths of an entry end at its first error.
        """
        for entry in entries:
            base, place = self.start(job, entry)
            yield base / place
            yield from (folder / IGNORE_FILE for folder in self._above(base / place, base))
            with suppress(ArchiveError):
                for path, status in self._walk(base, place):
                    yield Path(path)
                    if stat.S_ISDIR(status.st_mode) and self._rules_in(path):
                        yield Path(path, IGNORE_FILE)

    def has_files(self, job: str, entry: str) -> bool:
        """Return whether an entry would send a file. One that cannot be read counts, so that `pack` reports it."""
        base, place = self.start(job, entry)
        try:
            self._rules_above(base, place)
        except ArchiveError:  # it is left out
            return False
        try:
            return any(stat.S_ISREG(status.st_mode) for _path, status in self._walk(base, place))
        except ArchiveError:
            return os.path.lexists(base / place)

    def is_ignored(self, job: str, entry: str) -> bool:
        """Return whether a `.primeignore` lists an entry, or a folder above it."""
        try:
            self._rules_above(*self.start(job, entry))
        except _Ignored:
            return True
        except ArchiveError:  # `pack` reports it
            return False
        return False

    def start(self, job: str, entry: str) -> tuple[Path, str]:
        """Return the folder at which an entry starts, and its path from there."""
        from agent.jobspec.file_entries import OF_JOB, place_of

        return (self._root / job).parent.resolve() if entry.startswith(OF_JOB) else self._root, place_of(entry)

    def _advice(self, job: str, entry: str) -> str:
        """Return a hint if a job never listed an entry, or if the entry would exist with `./` added or removed."""
        from agent.jobspec.file_entries import IMPLIED_PROJECT

        if entry == IMPLIED_PROJECT:
            return ". A job that uses the project's files gets all of them; to upload less, list its paths in `files`"
        other = entry.removeprefix("./") if entry.startswith("./") else f"./{entry}"
        exists = [os.path.lexists(Path(*self.start(job, one))) for one in (entry, other or ".")]
        return f"; did you mean {other!r}?" if exists == [False, True] else ""

    def fate(self, path: str, *, folder: bool) -> Fate:
        """Return what becomes of a path, relative to the project, if the whole project is sent. Raises ArchiveError."""
        if path not in self._fates:
            self._fates[path] = self._judge(path, folder=folder)
        return self._fates[path]

    def _judge(self, path: str, *, folder: bool) -> Fate:
        place = self._root / path
        above = self.fate(posixpath.dirname(path), folder=True)
        if _has_excluded_name(path):
            return Fate.EXCLUDED
        if above not in (Fate.SENT, Fate.PARTLY_SENT):
            return above
        rules = self._rules_from_top(posixpath.dirname(path))
        if (listed := verdict(rules, place.as_posix(), folder=folder)) is not None:
            return Fate.LISTED if listed else Fate.SENT
        if folder and _is_environment(str(place)):
            return Fate.EXCLUDED
        if above is Fate.SENT and not self._git.matches(place, folder=folder):
            return self._fate_of_target(place, folder=folder)
        if self._git.tracks(place):
            return Fate.PARTLY_SENT if folder and not place.is_symlink() else Fate.SENT
        is_entered = folder and any(rule.includes_below(place.as_posix()) for rule in rules)
        return Fate.PARTLY_SENT if is_entered else Fate.IGNORED

    def _rules_from_top(self, folder: str) -> _Rules:
        """Return the rules that apply in a folder, which is relative to the project."""
        own = self._rules_in(f"{self._root}/{folder}".removesuffix("/"))
        return (*own, *self._rules_from_top(posixpath.dirname(folder))) if folder else own

    def _fate_of_target(self, place: Path, *, folder: bool) -> Fate:
        """Return the fate of a path that no pattern matches. A link must not bring along a file that Git ignores."""
        if not os.path.islink(place):  # noqa: PTH114  never raises
            return Fate.SENT
        target = Path(os.path.realpath(place))
        if not target.exists() or self._root not in target.parents:  # `pack` reports it
            return Fate.SENT
        is_ignored = self.fate(target.relative_to(self._root).as_posix(), folder=folder) is Fate.IGNORED
        return Fate.IGNORED if is_ignored else Fate.SENT

    def _pack(self, base: Path, place: str, exceptions: Exceptions) -> Packed:
        from agent.jobspec.file_archive import pack

        prefix = os.path.join(base, "")  # noqa: PTH118
        files: dict[str, os.stat_result] = {}
        folders = set(exceptions.folders)
        ignored: list[str] = []
        try:
            for path, status in self._walk(base, place, exceptions, ignored):
                name = path.removeprefix(prefix).replace(os.sep, "/")
                if stat.S_ISREG(status.st_mode):
                    files[name] = status
                elif path != str(base / place) or (place and not os.listdir(path)):  # noqa: PTH208
                    folders.add(name)
            contents = {name: self._read(prefix + name) for name in files}
            _refuse_captures(contents)
            suspects = self._suspects(base, place, contents)
            executable = {name for name, status in files.items() if status.st_mode & EXECUTE_BITS}
            data, listing = pack(contents, executable, folders.difference(map(posixpath.dirname, (*files, *folders))))
        except ArchiveTooLarge as error:
            raise ArchiveTooLarge(f"{error}{_largest(place, files)}") from error
        suspects = {name: findings for name, findings in suspects.items() if name not in exceptions.added}
        return Packed(hashlib.sha256(data).hexdigest(), data, listing, suspects, ignored)

    def _suspects(self, base: Path, place: str, contents: Mapping[str, bytes]) -> dict[str, list[Finding]]:
        """Return the possible passwords by file. Raises ArchiveError if one is in a listed file or a dbt profile."""
        from agent.project.passwords import PROFILES, about_passwords, find_passwords

        folder = base.relative_to(self._root) if base.is_relative_to(self._root) else Path()
        suspects = {}
        refused = []
        for name, content in contents.items():
            found = find_passwords((folder / name).as_posix(), content)
            if findings := [finding for finding in found if finding.exemption not in self.password_exemptions]:
                suspects[name] = findings
                refused += findings if place or Path(name).name == PROFILES else []
        if refused:
            raise ArchiveError(about_passwords(refused, self.project_file))
        return suspects

    def _walk(
        self, base: Path, place: str, exceptions: Exceptions = _USUAL, ignored: list[str] | None = None
    ) -> Iterator[tuple[str, os.stat_result]]:
        """Yield the folders and files of an entry. Raises ArchiveError, at a limit before anything is read.

        ignored: receives the paths that are left out because of Git.
        """
        from agent.jobspec.file_archive import LEAVE_OUT, check_amounts
        from agent.jobspec.limits import FILES_MAX

        top = str(base / place)
        is_project = top == str(self._root)
        pending = [(top, top, self._rules_above(base, place), tuple[tuple[int, int], ...]())]
        files = folders = size = 0
        while pending:
            path, direct, rules, above = pending.pop()  # direct: the same without links above it, which cost time
            status, direct = self._status(path, direct, base, resolve=path == top)
            yield path, status
            if stat.S_ISREG(status.st_mode):
                files = files + 1
                size = size + status.st_size
                check_amounts(files, size)
                continue
            if (identity := (status.st_dev, status.st_ino)) in above:
                raise ArchiveError(f"{self._name(path)} is a symlink to a parent folder; remove it, or {LEAVE_OUT}")
            if _is_data_dir(direct):
                raise ArchiveError(f"{self._name(path)} is an agent's data directory and contains keys; {LEAVE_OUT}")
            if (folders := folders + 1) > FILES_MAX:
                raise ArchiveTooLarge(f"the entry contains more than {FILES_MAX} folders; {LEAVE_OUT}")
            rules = (*self._rules_in(path), *rules)
            for child, own in self._children(path, direct):
                is_folder = os.path.isdir(own)  # noqa: PTH112  never raises
                if is_project:
                    is_sent = self._is_in_project(child, exceptions, ignored, folder=is_folder)
                else:
                    is_sent = not _is_left_out(child, rules, folder=is_folder)
                if is_sent:
                    pending.append((child, own, rules, (*above, identity)))

    def _is_in_project(self, path: str, exceptions: Exceptions, ignored: list[str] | None, *, folder: bool) -> bool:
        name = path[len(str(self._root)) :].lstrip(os.sep).replace(os.sep, "/")
        if name in exceptions.added or name in exceptions.omitted:
            return name in exceptions.added
        fate = self.fate(name, folder=folder)
        if fate is Fate.IGNORED and ignored is not None:
            ignored.append(name)
        return fate in (Fate.SENT, Fate.PARTLY_SENT)

    def _children(self, folder: str, direct: str) -> list[tuple[str, str]]:
        try:
            with os.scandir(direct) as found:
                children = [(os.path.join(folder, one.name), one.path) for one in found]  # noqa: PTH118
        except OSError as error:
            raise self._unreadable(folder, error) from error
        return sorted(children, reverse=True)  # the same error comes first on every disk

    def _status(self, path: str, direct: str, base: Path, *, resolve: bool) -> tuple[os.stat_result, str]:
        """Return the status of a file or folder, and its path without links. resolve: `direct` may have some above."""
        try:
            status = os.lstat(direct)
            if resolve or stat.S_ISLNK(status.st_mode):
                real = Path(direct := os.path.realpath(direct))
                if not (real.is_relative_to(self._root) or real.is_relative_to(base)):
                    text = f"{self._name(path)} resolves to {real}, outside the project; copy it into the project"
                    raise ArchiveError(text)
                status = os.stat(direct)  # noqa: PTH116
        except FileNotFoundError as error:
            raise ArchiveError(self._missing(path)) from error
        except OSError as error:
            raise self._unreadable(path, error) from error
        if not (stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode)):
            raise ArchiveError(f"{self._name(path)} is a pipe, a socket or a device; list it in {IGNORE_FILE}")
        return status, direct

    def _missing(self, path: str) -> str:
        name = self._name(path)
        if os.path.islink(path):  # noqa: PTH114
            return f"{name} is a broken symlink; remove it, or list it in {IGNORE_FILE}"
        if re.search(r"[*?]", name):
            return f"{name} does not exist; specify a file or folder, not a pattern"
        rule = f"paths are relative to {self.project_file}, or to the job's folder with a ./ prefix"
        return f"{name} does not exist; {rule}"

    def _above(self, path: Path, base: Path) -> Sequence[Path]:
        """Return the folders above a path whose rules apply to it, from the top down."""
        top = self._root if base.is_relative_to(self._root) else base  # a namespace can be outside the project
        return [folder for folder in reversed(path.parents) if folder.is_relative_to(top)]

    def _rules_above(self, base: Path, place: str) -> _Rules:
        """Return the rules of the folders above an entry. Raises ArchiveError if they leave the entry out."""
        path = base / place
        rules = _Rules()
        steps = [*self._above(path, base), path]
        for folder, below in zip(steps, steps[1:], strict=False):  # noqa: RUF007
            rules = (*self._rules_in(str(folder)), *rules)
            if folder.is_relative_to(base) and _is_data_dir(str(folder)):
                raise ArchiveError(
                    f"{self._name(str(below))} cannot be uploaded, because it is in an agent's data directory"
                )
            if folder.is_relative_to(base) and _is_left_out(str(below), rules, folder=below.is_dir()):
                if _is_left_out(str(below), (), folder=False):
                    raise ArchiveError(f"{self._name(str(below))} cannot be uploaded: its name is always excluded")
                raise _Ignored(f"{self._name(str(below))} cannot be uploaded, because it is listed in {IGNORE_FILE}")
        return rules

    def _rules_in(self, folder: str) -> _Rules:
        """Return the rules of a folder's own `.primeignore`."""
        if folder not in self._rules:
            path = os.path.join(folder, IGNORE_FILE)  # noqa: PTH118
            self._rules[folder] = (self._parse(folder, path),) if os.path.isfile(path) else ()  # noqa: PTH113
        return self._rules[folder]

    def _parse(self, folder: str, path: str) -> IgnoreFile:
        try:
            return IgnoreFile(folder, utf8_text(self._read(path), self._name(path)), self._name(path))
        except NotUtf8 as error:
            raise ArchiveError(str(error)) from error

    def _read(self, path: str) -> bytes:
        try:
            with open(path, "rb", buffering=0) as file:  # noqa: PTH123
                return file.readall()
        except OSError as error:
            raise self._unreadable(path, error) from error

    def _unreadable(self, path: str, error: OSError) -> ArchiveError:
        return ArchiveError(f"{self._name(path)} cannot be read: {error.strerror or error}")

    def _name(self, path: str) -> str:
        """Return a path from the project's folder, as a text that can be printed."""
        return os.fsencode(Path(os.path.relpath(path, self._root)).as_posix()).decode(errors="replace")


def _refuse_captures(contents: Mapping[str, bytes]) -> None:
    """Raise ArchiveError if one of these files is a capture of Airflow."""
    from agent.project.capture_marks import NEVER_SENT, is_capture

    for name, content in contents.items():
        if is_capture(content):
            raise ArchiveError(f"{name} {NEVER_SENT}")


def _largest(place: str, files: Mapping[str, os.stat_result]) -> str:
    """Return the end of a message, which names the largest files and folders at the top of an entry."""
    from agent.jobspec.limits import FILES_MAX

    depth = place.count("/") + 2 if place else 1
    is_count = len(files) > FILES_MAX
    amounts = Counter[str]()
    for name, status in files.items():
        amounts["/".join(name.split("/")[:depth])] += 1 if is_count else status.st_size
    largest = (
        f"{name} ({amount} files)" if is_count else f"{name} ({amount / 2**20:.1f} MiB)"
        for name, amount in amounts.most_common(_LARGEST_SHOWN)
    )
    return f". The largest paths found are {', '.join(largest)}" if files else ""


def _is_environment(folder: str) -> bool:
    return any(os.path.exists(os.path.join(folder, name)) for name in _OF_ENVIRONMENTS)  # noqa: PTH110, PTH118


def _has_excluded_name(path: str) -> bool:
    name = os.path.basename(path)  # noqa: PTH119
    return name in NEVER_SENT or bool(LEFTOVER.fullmatch(name))


def _is_data_dir(folder: str) -> bool:
    """Return whether an agent keeps its data in this folder, whatever its name (P8)."""
    return all(os.path.exists(os.path.join(folder, name)) for name in _OF_AGENTS)  # noqa: PTH110, PTH118


def _is_left_out(path: str, rules: _Rules, *, folder: bool) -> bool:
    """Return whether a file or folder is left out. The nearest `.primeignore` with a matching pattern decides."""
    return _has_excluded_name(path) or bool(verdict(rules, path, folder=folder))
