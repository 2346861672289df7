"""The entries of the job key `files`, read from disk and packed. Each is packed once, however many jobs name it.

A link counts as what it points to, which must be in the project. `.primeignore` files work as `.gitignore` files do.
"""

from __future__ import annotations

import hashlib
import os
import re
import stat
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from agent.jobspec.errors import ArchiveError, ArchiveTooLarge
from agent.jobspec.project_files import OPTIMUS_FILE
from agent.util.encoding import NotUtf8, utf8_text
from prime._path_patterns import NAMED_CLASS

if TYPE_CHECKING:
    from pathspec import GitIgnoreSpec

    from agent.jobspec.file_archive import Listing
    from agent.project.passwords import Finding

IGNORE_FILE: Final = ".primeignore"
NEVER_SENT: Final = frozenset({".git", ".env", ".venv", "__pycache__", ".prime", IGNORE_FILE})  # .prime: of `prime dev`
LEFTOVER: Final = re.compile(r"\.DS_Store|Thumbs\.db|desktop\.ini|\.[_#].*|~\$.*|#.*#|.*~|\..*\.sw[a-p]", re.IGNORECASE)
"""The files that editors and desktops leave behind."""
PATTERNS_MAX: Final = 10_000  # in one `.primeignore`: each is tried on every file (P12)
STARS_MAX: Final = 6  # in one pattern, where `**` counts as one: each multiplies the time of a match
EXECUTE_BITS: Final = stat.S_IXUSR | stat.S_IXGRP | stat.S_IXOTH
_OF_AGENTS: Final = ("identity.json", "log", "blobs", "attempts-state")  # of `store.data_dir`, which is slow to import
# see `_exact`
_FOLDER = "/\0d"
_FILE = "/\0f"
_EITHER = "/\0?"
_PATTERN: Final = re.compile(r"(!?)((?:\\.|[^\\])*?)(/?) *")

_Rules = tuple[tuple[str, "GitIgnoreSpec"], ...]
"""The `.primeignore` files that apply, nearest first. Each has the path of its folder, with a final slash."""


class _Ignored(ArchiveError):
    """A `.primeignore` lists an entry."""


@dataclass(frozen=True, slots=True)
class Packed:
    """The archive of an entry, with its hash.

    suspects: in a whole folder, the possible passwords by file. They stop only the jobs that use these files.
    """

    digest: str
    data: bytes = field(repr=False)
    listing: Listing = field(repr=False)
    suspects: Mapping[str, Sequence[Finding]] = field(default_factory=dict, repr=False, compare=False)


class Packer:
    """The reader of the entries of one project. It keeps each result, so it does not see later changes on disk.

    Attributes:
        project_file: the name of the project's file, for messages.
        password_exemptions: the possible passwords that it accepts.
    """

    def __init__(self, root: Path, project_file: str = OPTIMUS_FILE) -> None:
        self.project_file = project_file
        self.password_exemptions: Collection[str] = ()
        self._root = root.resolve()
        self._packed: dict[tuple[Path, str], Packed | str] = {}
        self._rules: dict[str, _Rules] = {}

    def pack(self, job: str, entries: Iterable[str]) -> tuple[dict[str, Packed], list[str]]:
        """Return the archives of a job by entry, and a message for each entry that has none.

        job: the name of the job's file in the project.
        """
        packed = {}
        messages = []
        for entry in entries:
            result = self.pack_entry(job, entry)
            if isinstance(result, str):
                messages.append(f"{entry}: {result}{self._other_start(job, entry)}")
            else:
                packed[entry] = result
        return packed, messages

    def pack_entry(self, job: str, entry: str) -> Packed | str:
        """Return the archive of an entry, or why it has none."""
        start = self.start(job, entry)
        if start not in self._packed:
            try:
                self._packed[start] = self._pack(*start)
            except ArchiveError as error:
                self._packed[start] = str(error)
        return self._packed[start]

    def paths(self, job: str, entries: Iterable[str]) -> Iterator[Path]:
        """Yield the paths whose change can change these entries: files, folders and `.primeignore` files.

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

    def _other_start(self, job: str, entry: str) -> str:
        """Return a hint if an entry does not exist, but would with `./` added or removed."""
        other = entry.removeprefix("./") if entry.startswith("./") else f"./{entry}"
        exists = [os.path.lexists(Path(*self.start(job, one))) for one in (entry, other or ".")]
        return f"; did you mean {other!r}?" if exists == [False, True] else ""

    def _pack(self, base: Path, place: str) -> Packed:
        from agent.jobspec.file_archive import pack

        files = [(path, status) for path, status in self._walk(base, place) if stat.S_ISREG(status.st_mode)]
        contents = {}
        executable = set()
        prefix = os.path.join(base, "")  # noqa: PTH118
        for path, status in files:
            name = path.removeprefix(prefix).replace(os.sep, "/")
            contents[name] = self._read(path)
            if status.st_mode & EXECUTE_BITS:
                executable.add(name)
        _refuse_captures(contents)
        suspects = self._suspects(base, place, contents)
        data, listing = pack(contents, executable)
        return Packed(hashlib.sha256(data).hexdigest(), data, listing, suspects)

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

    def _walk(self, base: Path, place: str) -> Iterator[tuple[str, os.stat_result]]:
        """Yield the folders and files of an entry. Raises ArchiveError, at a limit before anything is read."""
        from agent.jobspec.file_archive import LEAVE_OUT, check_amounts
        from agent.jobspec.limits import FILES_MAX

        top = str(base / place)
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
            pending += [(*child, rules, (*above, identity)) for child in self._children(path, direct, rules)]

    def _children(self, folder: str, direct: str, rules: _Rules) -> list[tuple[str, str]]:
        try:
            with os.scandir(direct) as found:
                children = [(os.path.join(folder, one.name), one.path) for one in found]  # noqa: PTH118
            kept = [(path, own) for path, own in children if not _is_left_out(path, rules, folder=os.path.isdir(own))]  # noqa: PTH112
        except OSError as error:
            raise self._unreadable(folder, error) from error
        return sorted(kept, reverse=True)  # the same error comes first on every disk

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
            self._rules[folder] = ((path.removesuffix(IGNORE_FILE), self._parse(path)),) if os.path.isfile(path) else ()  # noqa: PTH113
        return self._rules[folder]

    def _patterns(self, path: str) -> list[str]:
        """Return the patterns of a `.primeignore`. Raises ArchiveError if matching them could take very long."""
        lines = utf8_text(self._read(path), self._name(path)).splitlines()
        patterns = [line for line in lines if line.strip() and not line.startswith("#")]
        if len(patterns) > PATTERNS_MAX:
            what = f"expected at most {PATTERNS_MAX} patterns, got {len(patterns)}"
            raise ArchiveError(f"{self._name(path)}: {what}; list folders instead of their files")
        for pattern in patterns:
            if len(re.findall(r"\*+", pattern)) > STARS_MAX:
                raise ArchiveError(f"{self._name(path)}: {pattern!r} has more than {STARS_MAX} wildcards; simplify it")
            if NAMED_CLASS.search(pattern):
                problem = f"{pattern!r} uses a class such as [:digit:], which is not supported"
                raise ArchiveError(f"{self._name(path)}: {problem}; list the characters, as in [0-9]")
        return patterns

    def _parse(self, path: str) -> GitIgnoreSpec:
        from pathspec import GitIgnoreSpec

        try:
            return GitIgnoreSpec.from_lines(map(_exact, self._patterns(path)))
        except NotUtf8 as error:
            raise ArchiveError(str(error)) from error
        except ArchiveError:
            raise
        except (ValueError, re.error) as error:
            raise ArchiveError(
                f"{self._name(path)} has an invalid pattern; check its brackets and backslashes"
            ) from error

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


def _exact(line: str) -> str:
    """Return a line of `.primeignore` as a pattern that matches a path only if a mark of its kind is appended.

    git matches each pattern against a path alone, and never enters an ignored folder. pathspec also matches everything
    below a match, so that `!lib` would bring back `lib/target` and `lib/a.log`. With the mark it cannot.
    """
    found = _PATTERN.fullmatch(line)
    if found is None or not found[2] or line.startswith("#"):
        return ""
    negation, pattern, slash = found.groups()
    pattern = f"{pattern}/*" if pattern.endswith("/**") else pattern if "/" in pattern else f"**/{pattern}"
    return f"{negation}{pattern}{_FOLDER if slash else _EITHER}"


def _is_data_dir(folder: str) -> bool:
    """Return whether an agent keeps its data in this folder, whatever its name (P8)."""
    return all(os.path.exists(os.path.join(folder, name)) for name in _OF_AGENTS)  # noqa: PTH110, PTH118


def _is_left_out(path: str, rules: _Rules, *, folder: bool) -> bool:
    """Return whether a file or folder is left out. The nearest `.primeignore` with a matching pattern decides."""
    name = os.path.basename(path)  # noqa: PTH119
    if name in NEVER_SENT or LEFTOVER.fullmatch(name):
        return True
    for above, spec in rules:
        listed = spec.check_file(path.removeprefix(above) + (_FOLDER if folder else _FILE)).include
        if listed is not None:
            return listed
    return False
