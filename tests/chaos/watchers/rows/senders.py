"""An inbox in a folder or a bucket, and senders that write as the real programs do. They know nothing of prime."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from itertools import count
from typing import Final

from tests.chaos.watchers.oracle import Record
from tests.chaos.watchers.rows.oracle import Ledger, name_in
from tests.chaos.watchers.rows.stories import Delivery, Place, Writer
from tests.chaos.watchers.sources import Reader, Remote, Version

MARCH_S: Final = 1_772_323_200  # 2026-03-01, when each story begins
OLD_S: Final = 60 * 86_400
STALLS_S: Final = (2, 20, 100)  # for which a temporary file lies unchanged
# The masks of inotify(7)
MODIFY, CLOSE_WRITE, OPEN, MOVED_FROM, MOVED_TO, CREATE = 0x2, 0x8, 0x20, 0x40, 0x80, 0x100
MOVE_SELF, IS_FOLDER = 0x800, 0x4000_0000

Listener = Callable[[str | int, int, int, str], None]  # gets a folder or an inode, a mask, a cookie and a name
Steps = Iterator[float]  # yields how long to wait before it goes on


@dataclass
class Content:
    """A file. A writer that has it open keeps writing to it after a rename."""

    rows: list[str] = field(default_factory=list)
    modified_s: float = 0.0
    changed_s: float = 0.0
    writers: int = 0
    storage_class: str = "STANDARD"
    inode: int = field(default_factory=count(1).__next__)


class Inbox(Remote):
    """The files by path. Its clock shows calendar time."""

    def __init__(
        self, record: Record, now_s: Callable[[], float], rng: random.Random, place: Place, behind_s: float
    ) -> None:
        super().__init__(record, lambda: MARCH_S + now_s(), rng)
        self._place, self._behind_s = place, behind_s
        self.is_bucket = is_bucket = place is Place.BUCKET
        self.listeners: list[Listener] = []
        self.top = "gs://drop" if is_bucket else "/data"
        self.root = f"{self.top}/inbox"
        self.folders = [] if is_bucket else [self.root]
        self.files: dict[str, Content] = {}
        self.ledger = Ledger()
        self._readers: list[Reader] = []

    def arrive(self) -> None:
        """Do nothing, because each sender keeps its own time."""

    def list(self, reader: Reader) -> list[Version]:
        """Return the files."""
        self.call(reader)
        self.ledger.listings.append((self.now_s(), reader not in self._readers))
        self._readers = [reader]
        return [self.version(path) for path in self.files if path.startswith(f"{self.root}/")]

    def version(self, path: str) -> Version:
        """Return what `stat` or a listing says about a file."""
        file = self.files[path]
        size = sum(map(len, file.rows))
        if not self.is_bucket:
            times = file.modified_s - self._behind_s, file.changed_s - self._behind_s
            return Version(path, size, *times, inode=str(file.inode))
        checksum = ",".join(file.rows)
        return Version(path, size, file.changed_s, file.modified_s, str(file.modified_s), checksum, file.storage_class)

    def has_writer(self, path: str) -> bool | None:
        """Return what a lease says about a file, which only its owner on its host can take."""
        return self.files[path].writers > 0 if self._place is Place.OWN and path in self.files else None

    def open(self, path: str) -> Content:
        """Create a file, or truncate it."""
        is_new = path not in self.files
        self._make_folders(path)
        file = self.files.setdefault(path, Content())
        file.rows, file.writers = [], file.writers + 1
        file.modified_s = file.changed_s = self.now_s()
        for mask in (CREATE, OPEN) if is_new else (OPEN, MODIFY):
            self._tell(file, mask)
        self._note_change(path)
        return file

    def append(self, path: str, file: Content, rows: list[str]) -> None:
        """Write to a file that was opened at a path."""
        file.rows += rows
        file.modified_s = file.changed_s = self.now_s()
        self._tell(file, MODIFY)
        self._note_change(path)

    def close(self, file: Content) -> None:
        """Close a file."""
        file.writers -= 1
        self._tell(file, CLOSE_WRITE)

    def write(self, path: str, rows: list[str]) -> None:
        """Write a whole file at once."""
        file = self.open(path)
        self.append(path, file, rows)
        self.close(file)

    def edit_metadata(self, path: str, *, is_rewritten: bool) -> None:
        """Change a file's permissions or storage class, if it is still there."""
        if file := self.files.get(path):
            file.changed_s = self.now_s()
            if is_rewritten:
                file.modified_s, file.storage_class = self.now_s(), "NEARLINE"

    def move(self, old: str, new: str, *, by_job: bool = False) -> None:
        """Rename a file, if it is still there. A bucket can only copy and delete."""
        if old == new or old not in self.files:
            return
        self._make_folders(new)
        file = self.files[old]
        self._tell(file, MOVED_FROM, by_job=by_job)
        del self.files[old]
        file.changed_s = self.now_s()
        self.files[new] = replace(file, modified_s=self.now_s()) if self.is_bucket else file
        self._tell(file, MOVED_TO, by_job=by_job)
        self._tell(file, MOVE_SELF, by_job=by_job)
        if not by_job:
            self._note_change(new)

    def _make_folders(self, path: str) -> None:
        folder = path.rpartition("/")[0]
        if not self.is_bucket and folder.startswith(self.root) and folder not in self.folders:
            self._make_folders(folder)
            self.folders.append(folder)
            parent, _slash, name = folder.rpartition("/")
            for listener in self.listeners if self._place is not Place.NFS else ():
                listener(parent, CREATE | IS_FOLDER, 0, name)

    def _tell(self, file: Content, mask: int, *, by_job: bool = False) -> None:
        """Tell the watches of a file and of its folder what has happened on this host."""
        if self.is_bucket or (self._place is Place.NFS and not by_job):
            return
        places = [path.rpartition("/") for path, other in self.files.items() if other is file and mask != MOVE_SELF]
        for listener in self.listeners:
            for folder, _slash, name in places:
                listener(folder, mask, file.inode, name)
            listener(file.inode, mask, 0, "")

    def _note_change(self, path: str) -> None:
        self.ledger.changes.setdefault(name_in(path), []).append(self.now_s())

    def send(self, delivery: Delivery, *, is_resend: bool) -> Steps:
        """Deliver a file. A resend has two more rows."""
        rows = [f"{delivery.name}:{number}" for number in range(5 if is_resend else 3)]
        self.ledger.delivered[delivery.name] = rows
        path = self.path_of(delivery)
        folder, _slash, name = path.rpartition("/")
        stall_s = self.rng.choice(STALLS_S)
        match delivery.writer:
            case Writer.ATOMIC:
                self.write(f"{path}.tmp", rows)
                self.move(f"{path}.tmp", path)
            case Writer.IN_PLACE:
                file = self.open(path)
                for row in rows:
                    yield self.rng.uniform(1, 8)
                    self.append(path, file, [row])
                    if delivery.stall_s and row == rows[0]:
                        self.ledger.paused[delivery.name] = self.now_s()
                        yield delivery.stall_s
                self.close(file)
            case Writer.RSYNC:
                modified_s = self.now_s() - OLD_S if delivery.is_old else None
                yield from self._staged(f"{folder}/.{name}.Xq3f9a", path, rows, 5, modified_s)
            case Writer.RCLONE:
                yield from self._staged(f"{path}.4c1a97e0.partial", path, rows, stall_s)
            case Writer.BROWSER:
                yield from self._staged(f"{path}.crdownload", path, rows, stall_s)
            case Writer.EXCEL:
                self.write(f"{folder}/~${name}", [f"{delivery.name}:opened by Ann"])
                yield from self._staged(f"{folder}/{delivery.name}.tmp", path, rows, stall_s)
                self.files.pop(f"{folder}/~${name}", None)
            case Writer.SPARK:
                staged = f"{folder}/_temporary/0/task_0001_m_000000/{name}"
                self.write(staged, rows)
                yield stall_s
                self.move(staged, path)

    def _staged(self, draft: str, path: str, rows: list[str], stall_s: float, modified_s: float | None = None) -> Steps:
        file = self.open(draft)
        self.append(draft, file, rows[:1])
        yield stall_s
        self.append(draft, file, rows[1:])
        self.close(file)
        file.modified_s = modified_s or file.modified_s
        self.move(draft, path)

    def path_of(self, delivery: Delivery) -> str:
        """Return a delivery's final path."""
        name = delivery.name
        return f"{self.root}/{name}/part-{name}.csv" if delivery.writer is Writer.SPARK else f"{self.root}/{name}.csv"
