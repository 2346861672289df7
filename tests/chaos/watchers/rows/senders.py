"""An inbox in a folder or a bucket, and senders that write as the real programs do. They know nothing of prime."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from itertools import count
from typing import Final

from tests.chaos.watchers.oracle import Record
from tests.chaos.watchers.rows.oracle import Ledger, name_in
from tests.chaos.watchers.rows.stories import Delivery, Writer
from tests.chaos.watchers.sources import Reader, Remote, Version

MARCH_S: Final = 1_772_323_200  # 2026-03-01, when each story begins
OLD_S: Final = 60 * 86_400
STALLS_S: Final = (2, 20, 100)  # for which a temporary file lies unchanged

Steps = Iterator[float]  # yields how long to wait before it goes on


@dataclass
class Content:
    """A file. A writer that has it open keeps writing to it after a rename."""

    rows: list[str] = field(default_factory=list)
    modified_s: float = 0.0
    changed_s: float = 0.0
    writes: int = 0
    inode: int = field(default_factory=count().__next__)


class Inbox(Remote):
    """The files by path. Its clock shows calendar time, and the ledger gets each change that a watcher could see."""

    def __init__(self, record: Record, now_s: Callable[[], float], rng: random.Random, *, is_bucket: bool) -> None:
        super().__init__(record, lambda: MARCH_S + now_s(), rng)
        self.is_bucket = is_bucket
        self.top = "gs://drop" if is_bucket else "/data"
        self.root = f"{self.top}/inbox"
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
            return Version(path, size, file.modified_s, file.changed_s)
        return Version(path, size, file.changed_s, file.modified_s, str(file.modified_s), ",".join(file.rows))

    def write(self, path: str, rows: list[str], modified_s: float | None = None) -> Content:
        """Create a file, or truncate it and write to it."""
        file = self.files.setdefault(path, Content())
        file.rows = []
        self.append(path, file, rows)
        file.modified_s = modified_s or file.modified_s
        return file

    def append(self, path: str, file: Content, rows: list[str]) -> None:
        """Write to a file that was opened at a path."""
        file.rows += rows
        file.writes += 1
        file.modified_s = file.changed_s = self.now_s()
        self._note_change(path)

    def edit_metadata(self, path: str) -> None:
        """Change a file's permissions or storage class, if it is still there."""
        if path in self.files:
            self.files[path].changed_s = self.now_s()
            self._note_change(path)

    def move(self, old: str, new: str) -> None:
        """Rename a file, if it is still there. A bucket can only copy and delete."""
        if old == new or old not in self.files:
            return
        file = self.files.pop(old)
        file.changed_s = self.now_s()
        self.files[new] = replace(file, modified_s=self.now_s()) if self.is_bucket else file
        self._note_change(new)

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
                file = self.write(path, [])
                for row in rows:
                    yield self.rng.uniform(1, 8)
                    self.append(path, file, [row])
                    if delivery.stall_s and row == rows[0]:
                        paused_s = self.now_s()
                        yield delivery.stall_s
                if delivery.stall_s and self.files.get(path) is not file:
                    self.ledger.moved_while_open[delivery.name] = paused_s, self.now_s()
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
        file = self.write(draft, rows[:1])
        yield stall_s
        self.append(draft, file, rows[1:])
        file.modified_s = modified_s or file.modified_s
        self.move(draft, path)

    def path_of(self, delivery: Delivery) -> str:
        """Return a delivery's final path."""
        name = delivery.name
        return f"{self.root}/{name}/part-{name}.csv" if delivery.writer is Writer.SPARK else f"{self.root}/{name}.csv"
