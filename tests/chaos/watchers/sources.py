"""The systems that watchers read: a queue, a log and a folder. They know nothing of prime, and keep the record."""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, Protocol

from tests.chaos.watchers.oracle import Record

VISIBILITY_S: Final = 45.0  # after which the queue redelivers a message
BATCH: Final = 4


class Reader(Protocol):
    """The process that calls a source."""

    def sleep(self, seconds: float) -> None:
        """Let the time pass. It never returns if the process is killed meanwhile."""


@dataclass(frozen=True)
class Message:
    """A message. A poison one cannot become an event."""

    id: str
    is_poison: bool = False


class Remote:
    """What all sources share: each call takes time, and can fail or hang. errors, hangs: the faults that last."""

    def __init__(self, record: Record, now_s: Callable[[], float], rng: random.Random) -> None:
        self.record, self.now_s, self.rng = record, now_s, rng
        self.errors = self.hangs = 0
        self.folders: list[str] = []  # on the agents' hosts

    def call(self, reader: Reader) -> None:
        """Wait for the answer to one request. Raises ConnectionError."""
        reader.sleep(0.02)
        while self.hangs:
            reader.sleep(5)
        if self.errors:
            raise ConnectionError("the source is down")

    def arrive(self) -> None:
        """Get one more event."""
        raise NotImplementedError


class Messages(Remote):
    """A queue or a log. An operator can remove a poison message from either."""

    def __init__(self, record: Record, now_s: Callable[[], float], rng: random.Random) -> None:
        super().__init__(record, now_s, rng)
        self._all: list[Message] = []
        self._gone: set[str] = set()
        self._hidden_until_s: dict[str, float] = {}
        self.committed = 0

    def arrive(self, *, is_poison: bool = False) -> None:
        """See Remote."""
        message = Message(f"m{len(self._all)}", is_poison)
        self._all.append(message)
        (self.record.poison if is_poison else self.record.required).add(message.id)

    def remove_poison(self) -> None:
        """Delete the poison messages."""
        self._gone |= self.record.poison

    def receive(self, reader: Reader) -> list[Message]:
        """Return visible messages of the queue, and hide them for a while."""
        self.call(reader)
        now_s = self.now_s()
        left = (one for one in self._all if one.id not in self._gone)
        found = [one for one in left if self._hidden_until_s.get(one.id, 0) <= now_s][:BATCH]
        self._hidden_until_s |= {one.id: now_s + VISIBILITY_S for one in found}
        return self._handed(found)

    def delete(self, reader: Reader, message: Message) -> None:
        """Acknowledge a message. Like SQS, the queue sometimes redelivers it anyway."""
        self.call(reader)
        self._acknowledged(message)
        if self.rng.random() > 0.1:
            self._gone.add(message.id)

    def after(self, reader: Reader, position: int, count: int) -> tuple[list[Message], int]:
        """Return messages of the log from a position on, and the position after them."""
        self.call(reader)
        batch = self._all[position : position + count]
        return self._handed([one for one in batch if one.id not in self._gone]), position + len(batch)

    def commit(self, reader: Reader, position: int) -> None:
        """Acknowledge all messages before a position of the log."""
        self.call(reader)
        for message in self._all[self.committed : position]:
            if message.id not in self._gone:
                self._acknowledged(message)
        self.committed = max(self.committed, position)

    def _acknowledged(self, message: Message) -> None:
        self.record.acknowledged.setdefault(message.id, self.now_s())

    def _handed(self, messages: list[Message]) -> list[Message]:
        if not messages:
            self.record.idle_reads.append(self.now_s())
        return messages


@dataclass(frozen=True)
class Version:
    """A version of a file. Its size is unique, so a run's event identifies it.

    Attributes:
        modified_s: as its sender set it, or the time of an object's metadata.
        changed_s: the time of a local file's metadata, or of an object's content.
        generation, checksum, storage_class: only in a bucket.
        inode: only in a folder that tells its files apart by them.
    """

    path: str
    size: int
    modified_s: float
    changed_s: float
    generation: str = ""
    checksum: str = ""
    storage_class: str = ""
    inode: str = ""


class Folder(Remote):
    """Files that arrive, change and vanish. Some arrive with dates long past."""

    def __init__(self, record: Record, now_s: Callable[[], float], rng: random.Random) -> None:
        super().__init__(record, now_s, rng)
        self._files: dict[str, Version] = {}
        self._versions = 0

    def arrive(self) -> None:
        """See Remote."""
        action = self.rng.choice(("add", "add", "add", "change", "delete")) if self._files else "add"
        path = f"/inbox/{self._versions}.csv" if action == "add" else self.rng.choice(sorted(self._files))
        now_s = self.now_s()
        if (old := self._files.pop(path, None)) is not None:
            self.record.required.remove(f"f{old.size}")
            self.record.lasted_s[f"f{old.size}"] = now_s - old.changed_s
        if action != "delete":
            self._versions += 1
            self._files[path] = Version(path, self._versions, now_s - self.rng.choice((0, 0, 10**7)), now_s)
            self.record.required.add(f"f{self._versions}")

    def list(self, reader: Reader) -> list[Version]:
        """Return the files."""
        self.call(reader)
        self.record.idle_reads.append(self.now_s())
        return [*self._files.values()]
