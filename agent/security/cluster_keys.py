"""The keys of the cluster, with which agents authenticate each other (P8): a file with a ring of keys.

It has one key per line, 64 hexadecimal digits. Empty lines and lines that begin with `#` are skipped. The first key is
*in use*: this agent listens with it. It tries the other keys to reach agents that listen with another one. A key that
will become the first is followed by the word `next`. `transport.zmq` describes how a ring is used.

To rotate, `prime cluster key rotate` changes the file in three steps. Each step must have reached every agent before
the next one begins:

    K               all use K
    K, N next       N is added: all can reach agents that use it   -> N, K
    N, K            N is in use, agent after agent                 -> N
    N               K is no longer accepted

Agents check the file every few seconds (`watch`). An invalid file changes nothing: the last ring stays.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from agent.security.key_file import KEY_BYTES, KeyFileError, keys_in, read
from agent.util.files import create_private, sync_directory

log = logging.getLogger(__name__)

KEYS_MAX: Final = 4  # each one is a further connection attempt to every agent (P12)
WATCH_S: Final = 2.0
_HEADER: Final = "# Keys of a prime cluster. Every holder is a member. Change them with `prime cluster key rotate`."


@dataclass(frozen=True, slots=True)
class Keys:
    """A ring of keys: 32 bytes each, the one in use first. `repr` shows fingerprints only.

    next: the index of the key that will become the first; 0: there is none.
    """

    keys: tuple[bytes, ...]
    next: int = 0

    def __post_init__(self) -> None:
        """Raise ValueError for no keys, too many, a duplicate or a key of another length."""
        if not 0 < len(self.keys) <= KEYS_MAX:
            raise ValueError(f"a key file must contain 1 to {KEYS_MAX} keys, not {len(self.keys)}")
        if any(len(key) != KEY_BYTES for key in self.keys):
            raise ValueError(f"a key must be {KEY_BYTES} bytes long")
        if len(set(self.keys)) != len(self.keys):
            raise ValueError("the file contains a duplicate key")
        if not 0 <= self.next < len(self.keys):
            raise ValueError("the key marked as next is not in the list")

    def __repr__(self) -> str:
        return f"Keys({', '.join(self.fingerprints)}, next={self.next})"

    @property
    def fingerprints(self) -> tuple[str, ...]:
        """The fingerprint of each key: 16 hexadecimal digits that identify it and do not help to find it."""
        return tuple(fingerprint(key) for key in self.keys)


def fingerprint(key: bytes) -> str:
    """Return the first 16 hexadecimal digits of a key's SHA-256. Secrets use 8 of them to name their key."""
    return hashlib.sha256(key).hexdigest()[:16]


def new_key() -> bytes:
    """Return a new random key."""
    return os.urandom(KEY_BYTES)


def rotated(keys: Keys, fresh: bytes) -> Keys:
    """Return the ring after the next step of a rotation. fresh: the key to add in the first step."""
    if keys.next:
        first = keys.keys[keys.next]
        return Keys((first, *(key for key in keys.keys if key != first)))
    if len(keys.keys) > 1:
        return Keys(keys.keys[:1])
    return Keys((*keys.keys, fresh), next=1)


class KeyRing:
    """The ring in a file, as it was last read. The transport gets `keys`."""

    def __init__(self, path: Path, keys: Keys, mark: tuple[int, ...]) -> None:
        """See `open`."""
        self.path = path
        self.ring = keys
        self._mark = mark

    @classmethod
    def open(cls, path: Path) -> KeyRing:
        """Read the key file. Raises KeyFileError."""
        return cls(path, *_read(path))

    @property
    def keys(self) -> tuple[bytes, ...]:
        """The keys, 32 bytes each, the one in use first."""
        return self.ring.keys

    @property
    def fingerprints(self) -> tuple[str, ...]:
        """See `Keys.fingerprints`."""
        return self.ring.fingerprints

    def reload(self) -> bool:
        """Check the file again. Returns whether the ring has changed.

        Raises KeyFileError if the file has changed and is invalid. The ring stays, and the same file raises no
        second error.
        """
        try:
            mark = _mark(self.path.stat())
        except OSError:
            mark = ()  # reading it raises the reason
        if mark == self._mark:
            return False
        self._mark = mark
        keys, self._mark = _read(self.path)
        before, self.ring = self.ring, keys
        return before.keys != keys.keys


async def watch(
    ring: KeyRing, use: Callable[[Sequence[bytes]], None], hurry: asyncio.Event | None = None, every_s: float = WATCH_S
) -> None:
    """Pass the keys to `use` whenever the file has changed. Ends when cancelled.

    hurry: set it to check the file now (SIGHUP). A problem with the file is logged once.
    """
    hurry = hurry or asyncio.Event()
    while True:
        with suppress(TimeoutError):
            async with asyncio.timeout(every_s):
                await hurry.wait()
        hurry.clear()
        try:
            if ring.reload():
                use(ring.keys)
                log.info("the cluster's keys have changed", extra={"keys": ring.fingerprints})
        except KeyFileError as error:
            log.warning("the cluster's key file is invalid; keeping the previous keys", extra={"error": str(error)})


# -- the file ----------------------------------------------------------------------------------------------------------


def parse(text: str, where: str) -> Keys:
    """Return the ring in the text of a key file. where: the file's name, for messages. Raises KeyFileError."""
    keys: list[bytes] = []
    following = 0
    for place, key, is_next in keys_in(text, where):
        if is_next:
            if following or not keys:
                raise KeyFileError(f"{place}: `next` must follow exactly one key, and not the first one")
            following = len(keys)
        keys.append(key)
    try:
        return Keys(tuple(keys), following)
    except ValueError as error:
        raise KeyFileError(f"{where}: {error}") from error


def dump(keys: Keys, comments: Sequence[str] = (_HEADER,)) -> str:
    """Return the text of a key file. comments: its first lines."""
    lines = [key.hex() + (" next" if at == keys.next > 0 else "") for at, key in enumerate(keys.keys)]
    return "\n".join([*comments, *lines, ""])


def create(path: Path, keys: Keys) -> None:
    """Create a key file durably, with mode 0600. Raises KeyFileError, also if it exists: it is never overwritten."""
    try:
        create_private(path, dump(keys))
    except FileExistsError as error:
        raise KeyFileError(
            f"{path} already exists and may be a cluster's key; choose another name, or remove it yourself"
        ) from error
    except OSError as error:
        raise KeyFileError(f"cannot create {path}: {error.strerror or error}") from error


def replace(path: Path, keys: Keys) -> None:
    """Replace the keys in a key file, completely or not at all. Owner and comments stay. Raises KeyFileError."""
    path = path.resolve()  # keeps a link to it
    temporary = path.with_name(f"{path.name}.{os.urandom(8).hex()}.tmp")
    try:
        owner = path.stat()
        comments = [line for line in path.read_text().splitlines() if line.startswith("#")]
        create_private(temporary, dump(keys, comments))
        try:
            if owner.st_uid != os.geteuid():  # only root can do that; the group of one's own file does not matter
                os.chown(temporary, owner.st_uid, owner.st_gid)
            temporary.rename(path)
        except OSError:
            temporary.unlink()
            raise
        sync_directory(path.parent)
    except OSError as error:
        raise KeyFileError(f"cannot write {path}: {error.strerror or error}") from error


def _read(path: Path) -> tuple[Keys, tuple[int, ...]]:
    """Return the ring and a mark that shows whether the file changes later."""
    missing = f"; create one with `prime cluster key new --out {path}` on one host, and copy it to the others"
    text, status = read(path, "rotate the key", missing)
    return parse(text, str(path)), _mark(status)


def _mark(status: os.stat_result) -> tuple[int, ...]:
    return (status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns)
