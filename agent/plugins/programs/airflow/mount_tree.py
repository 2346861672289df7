"""The tree of `airflow.mounts`: the files of a job, arranged as its table says (docs/design/dags.md)."""

from __future__ import annotations

import fcntl
import hashlib
import os
import posixpath
import shutil
import time
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from prime._dag_contract import DAG_FILE, DECISION_FILE, EARLIER_FILE, VALUES_FILE, Layout

from ..environment import OWN_FILES
from ..reporting import say

CURRENT: Final = "current"  # in the folder of shared trees: the link to the one in use
_NEWEST: Final = "newest-run"  # beside it: has the time of the newest run that has used it
_TURN_S: Final = 0.2  # between two looks at a link that another project uses
_OF_PRIME: Final = frozenset({*OWN_FILES, DAG_FILE, DECISION_FILE, EARLIER_FILE, VALUES_FILE})
_REPLACED_S: Final = 86_400  # for which a shared tree outlasts its use: a task can still work inside it


def is_within(path: str, folder: str) -> bool:
    """Return whether a path is a folder, or lies below it."""
    return f"{path}/".startswith(f"{folder}/")


class Entry(NamedTuple):
    """A path of the tree. file: the applied file there. kept: the place in the kept folder. Neither: a folder.

    is_secret: the place stays free for the link to a secret file.
    """

    path: str
    file: str = ""
    kept: str = ""
    is_secret: bool = False


class Tree:
    """The entries of a table of mounts, each after its folder.

    Args:
        inputs: the folder with the files of the job.
        kept: the folder that lasts. None: kept folders have only their applied files.
        secret_paths: those of the secret files. They hide applied files.

    Attributes:
        roots: the targets, the secret files and the home, without those inside another.
    """

    def __init__(self, layout: Layout, inputs: Path, kept: Path | None, secret_paths: Collection[str]) -> None:
        self._table = layout["mounts"]
        self._keep = layout["keep"] or ()
        self._inputs = inputs
        self._kept = kept
        paths = sorted({layout["home"], *self._table, *secret_paths})
        self.roots = [path for path in paths if not any(path.startswith(f"{other}/") for other in paths)]
        self.entries = [Entry(layout["home"])]
        for target, source in sorted(self._table.items()):
            if not self.kept_place(target):
                self.entries += [Entry(posixpath.dirname(target)), *self._walk(target, source)]
        for path in (one for one in secret_paths if not self.kept_place(one)):
            self.entries = [one for one in self.entries if not is_within(one.path, path)]
            self.entries += [Entry(posixpath.dirname(path)), Entry(path, is_secret=True)]

    def kept_place(self, path: str) -> str:
        """Return where a path is in the kept folder; "" = it is outside."""
        above = (one for one in self.entries if one.kept and is_within(path, one.path))
        return next((one.kept + path.removeprefix(one.path) for one in above), "")

    def _walk(self, path: str, source: str) -> Iterator[Entry]:
        if self._kept is not None and any(is_within(source, folder) for folder in self._keep):
            yield Entry(path, kept=f"{self._kept}/{source}")
            return
        try:
            names = set(os.listdir(f"{self._inputs}/{source}"))  # noqa: PTH208  for each task, and thousands of files
        except NotADirectoryError:
            yield Entry(path, file=f"{self._inputs}/{source}")
            return
        except FileNotFoundError:  # a kept folder without applied files, or one above it
            names = set()
        yield Entry(path)
        above = "" if source == "." else f"{source}/"
        names |= {folder[len(above) :].partition("/")[0] for folder in self._keep if folder.startswith(above)}
        shown_names = names if above else names - _OF_PRIME
        for name in sorted(shown_names):
            if f"{path}/{name}" not in self._table:
                yield from self._walk(f"{path}/{name}", above + name)

    def share(self, folder: Path, created: float, targets: Mapping[str, str]) -> bool:
        """Make this the tree at CURRENT in a folder, unless a later run has been there. Raises OSError.

        Return whether CURRENT has these files. created: when the run of this attempt was created.
        targets: by path, those of the links to secret files.
        """
        entries = [Entry(one.path, kept=targets[one.path]) if one.is_secret else one for one in self.entries]
        digest = hashlib.sha256()
        for path, file, kept, _is_secret in entries:
            content = Path(file).read_bytes() if file else b""
            digest.update(repr((path, kept, len(content), os.access(file, os.X_OK))).encode() + content)
        own = folder / f"tree-{digest.hexdigest()[:32]}"
        current = folder / CURRENT
        newest = folder / _NEWEST
        folder.mkdir(parents=True, exist_ok=True)
        with (folder / "lock").open("a") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            is_own = current.exists() and current.readlink().name == own.name
            if current.exists() and newest.exists() and newest.stat().st_mtime > created + 0.001:
                return is_own
            if not is_own:
                _switch(current, own, entries)
            newest.touch()
            os.utime(newest, (created, created))
        return True


def build(entries: Iterable[Entry], folder: Path, *, links: bool) -> None:
    """Make entries below a folder that lacks them. links: files may be hard links. Raises OSError."""
    for entry in entries:
        _make(entry, f"{folder}{entry.path}", links=links)


def build_in_container(entries: Iterable[Entry], volumes: Collection[str]) -> None:
    """Make entries at their own paths, over the files of the image. Raises OSError.

    volumes: the folders from the executor. Nothing is changed on any other volume.
    """
    lines = Path("/proc/self/mountinfo").read_text(errors="replace").splitlines()
    points = sorted({line.split()[4].replace("\\040", " ") for line in lines}, reverse=True)
    own = {"/", *volumes} - {"/data", "/data/in", "/airflow/xcom"}
    for entry in entries:
        place = Path(entry.path)
        if entry.kept and place.resolve() == Path(entry.kept):  # the image has the link
            continue
        real = str(place.parent.resolve() / place.name)
        replaces = bool(entry.file or entry.kept or entry.is_secret)
        touched = [next((one for one in points if is_within(real, one)), "/")]
        touched += [one for one in points if replaces and is_within(one, real)]
        if foreign := {*touched} - own:
            raise OSError(f"the container has a volume at {min(foreign)}")
        if place.is_symlink() or place.is_file():
            place.unlink()
        elif replaces and place.exists():
            shutil.rmtree(place)
        place.parent.mkdir(parents=True, exist_ok=True)
        _make(entry, entry.path, links=False)


def _switch(current: Path, own: Path, entries: Collection[Entry]) -> None:
    new = own.with_name("new")
    link = own.with_name("link")
    if not own.exists():
        shutil.rmtree(new, ignore_errors=True)
        build(entries, new, links=False)
        for file in (Path(f"{new}{entry.path}") for entry in entries if entry.file):
            file.chmod(file.stat().st_mode & 0o555)  # a change would reach only the tasks of this agent
            with file.open("rb") as written:
                os.fsync(written)
        new.rename(own)
    with suppress(FileNotFoundError):
        os.utime(current)
    link.unlink(missing_ok=True)
    link.symlink_to(own.name)
    link.replace(current)
    for old in own.parent.glob("tree-*"):
        if old != own and old.stat().st_mtime < time.time() - _REPLACED_S:
            shutil.rmtree(new, ignore_errors=True)
            shutil.rmtree(old.rename(new), ignore_errors=True)  # half a tree must not keep its name


def take_turn(folder: Path, project: str) -> None:
    """Wait until no task of another project uses a folder of shared trees, and hold it until this process ends.

    A project and each of its tests have the same link, but other files and kept folders. Raises OSError.
    """
    folder.mkdir(parents=True, exist_ok=True)
    in_use = os.open(folder / "in-use", os.O_RDWR | os.O_CREAT, 0o666)
    if _try_turn(folder, project, in_use):
        return
    say("airflow.mounts: waiting for other tasks, because the project and its tests share this host's symlinks")
    while not _try_turn(folder, project, in_use):
        time.sleep(_TURN_S)


def _try_turn(folder: Path, project: str, in_use: int) -> bool:
    user = folder / "project"
    with (folder / "lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not user.exists() or user.read_text() != project:
            try:
                fcntl.flock(in_use, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return False
            (folder / _NEWEST).unlink(missing_ok=True)  # so the tree of the other project goes, however new it is
            user.write_text(project)
        fcntl.flock(in_use, fcntl.LOCK_SH)
    return True


def _make(entry: Entry, place: str, *, links: bool) -> None:
    if entry.is_secret:
        return
    if entry.kept:
        Path(place).symlink_to(entry.kept)
    elif not entry.file:
        Path(place).mkdir(parents=True, exist_ok=True)
    elif not (links and _linked(entry.file, place)):
        shutil.copyfile(entry.file, place)
        if os.access(entry.file, os.X_OK):
            Path(place).chmod(0o755)


def _linked(file: str, place: str) -> bool:
    try:
        os.link(file, place)
    except OSError:  # another file system, or one without hard links
        return False
    return True
