"""The writer of an attempt's artifacts into one file, within the limits and without secrets."""

from __future__ import annotations

import os
import stat
import unicodedata
from collections.abc import Callable, Collection, Iterator
from typing import IO, Final, NamedTuple

from crc32c import crc32c

from agent.util.artifact_pack import Manifest, OmittedFile, PackedFile
from agent.util.files import open_if
from agent.worker.artifacts.search import UNREADABLE, Match, SearchCutShort, may_read
from executors.masking import Masker, long_values
from executors.privileges import User

FILES_MAX: Final = 1000
BYTES_MAX: Final = 256 * 1024 * 1024
PATH_BYTES_MAX: Final = 1024
OMITTED_MAX: Final = 100  # that the manifest lists
_READ_BYTES: Final = 256 * 1024
_NOT_IN_PATHS: Final = frozenset({"Cc", "Cf", "Cs", "Zl", "Zp"})  # they control a terminal, or are not UTF-8
_END: Final = b"\xff"  # is in no secret, so that an end that merely resembles the beginning of one is not masked
_TOO_MANY: Final = f"an attempt keeps at most {FILES_MAX} files"
_TOO_LARGE: Final = f"an attempt keeps at most {BYTES_MAX >> 20} MiB"
_NO_ROOM: Final = "the agent's disk is too full"


class _Omitted(Exception):
    """A file is not stored. The message is the reason."""


class Withheld(NamedTuple):
    """A file, and the value of a secret in it. The value is "" if the file has changed meanwhile."""

    path: str
    secret: str


class Packer:
    """The writer of one pack. Its methods block.

    Attributes:
        limits_reached: why files were omitted that more room would have kept.
        withheld: the first text file that was omitted because it contains a secret.
        withheld_paths: all such files.
    """

    def __init__(
        self,
        pack: IO[bytes],
        secrets: Collection[str],
        user: User | None,
        room_bytes: int,
        check: Callable[[], None],
        *,
        keep: Callable[[str, Iterator[bytes]], None] | None = None,
    ) -> None:
        """Start a pack.

        Args:
            pack: it is emptied.
            secrets: the values to mask.
            check: see `Search`.
            keep: gets the path and content of each text file with a secret, except for logs. Such a file is omitted.
                Without it, all text is masked.
        """
        pack.truncate(pack.seek(0))
        self._pack = pack
        self._user = user
        self._room_bytes = room_bytes
        self._check = check
        self._keep = keep
        self._secrets = sorted(secrets)
        in_utf16 = ["\0".join(secret) for secret in secrets]  # such a file has NULs, so it is omitted
        self._masker = Masker((*secrets, *in_utf16))
        self._binary_masker = Masker(long_values((*secrets, *in_utf16)))  # random bytes contain short values by chance
        self.withheld: Withheld | None = None
        self.withheld_paths: set[str] = set()
        self._paths: set[str] = set()
        self.manifest = Manifest()
        self.limits_reached: set[str] = set()

    def add(self, match: Match) -> None:
        """Store a file, or note why it is omitted. Raises SearchCutShort, and OSError if the pack cannot be written."""
        start = self._pack.tell()
        try:
            self._check_name(match)
            is_masked = self._copy(match)
        except (_Omitted, SearchCutShort) as error:
            self._pack.truncate(self._pack.seek(start))
            self._omit(match.path, str(error))
            if isinstance(error, SearchCutShort):
                raise
        else:
            self._paths.add(match.path)
            self.manifest.files.append(PackedFile(match.path, start, self._pack.tell() - start, is_masked))

    def omit_rest(self, limit: str) -> None:
        """Note that the search has ended early."""
        self.limits_reached.add(limit)
        self._omit("the rest", limit)

    def finish(self) -> int:
        """Complete the pack, and return its size. Raises OSError."""
        self.manifest.files.sort(key=lambda file: file.path)
        self._pack.write(self.manifest.trailer())
        self._pack.flush()
        return self._pack.tell()

    def _omit(self, path: str, reason: str) -> None:
        if reason in (_TOO_MANY, _TOO_LARGE, _NO_ROOM):
            self.limits_reached.add(reason)
        if len(self.manifest.omitted) >= OMITTED_MAX:
            self.manifest.more_omitted += 1
            return
        shown = self._masked(os.fsencode(path))[:PATH_BYTES_MAX].decode(errors="replace")
        shown = "".join(one if _is_plain(one) else ascii(one)[1:-1] for one in shown)
        self.manifest.omitted.append(OmittedFile(shown, reason))

    def _check_name(self, match: Match) -> None:
        encoded = os.fsencode(match.path)
        if match.obstacle:
            raise _Omitted(match.obstacle)
        if len(self.manifest.files) >= FILES_MAX:
            raise _Omitted(_TOO_MANY)
        if len(encoded) > PATH_BYTES_MAX:
            raise _Omitted(f"its path is longer than {PATH_BYTES_MAX} bytes")
        if not all(map(_is_plain, match.path)):
            raise _Omitted("its path has a control character, or is not UTF-8")
        if self._masked(encoded) != encoded:
            raise _Omitted("its path contains a secret")
        if any(_collide(match.path, other) for other in self._paths):
            raise _Omitted("its path is taken by a file in another folder of the attempt")

    def _masked(self, data: bytes) -> bytes:
        if not self._secrets:
            return data
        return (self._masker.feed(data + _END) + self._masker.finish()).removesuffix(_END)

    def _copy(self, match: Match) -> bool:
        """Append a file to the pack, and return whether it was masked."""
        if not self._secrets:
            for piece in self._pieces(match):
                self._pack.write(piece)
            return False
        start = self._pack.tell()
        is_masked, is_text = self._filter(match, self._masker, self._pack.write)
        if not is_masked:
            return False
        if not is_text:
            self._pack.truncate(self._pack.seek(start))
            if self._filter(match, self._binary_masker, self._pack.write)[0]:
                raise _Omitted("it contains a secret, and only text can be masked")
            return False
        if self._keep is None or match.path.endswith(".log"):
            return True
        if self.withheld is None:
            self.withheld = Withheld(match.path, "")  # the search for the value may run out of time
            found = (one for one in self._secrets if self._filter(match, Masker([one]), len)[0])
            self.withheld = Withheld(match.path, next(found, ""))
        self.withheld_paths.add(match.path)
        self._keep(match.path, self._pieces(match))
        raise _Omitted("it contains a secret, and masking would change its data")

    def _filter(self, match: Match, masker: Masker, write: Callable[[bytes], object]) -> tuple[bool, bool]:
        """Write a file with its secrets masked. Return whether that changed it, and whether it is text."""
        original, stored = _Digest(), _Digest()
        is_text = True
        try:
            for piece in self._pieces(match):
                is_text = is_text and b"\0" not in piece
                original.add(piece)
                write(stored.add(masker.feed(piece)))
        finally:
            rest = (masker.feed(_END) + masker.finish()).removesuffix(_END)  # also resets it for the next file
        write(stored.add(rest))
        return vars(original) != vars(stored), is_text

    def _pieces(self, match: Match) -> Iterator[bytes]:
        """Yield a file up to the size that it has when it is opened, because another process may keep writing."""
        try:
            found = open_if(self._is_readable_file, match.path.rpartition("/")[2], match.folder)
            if found is None:
                raise _Omitted(UNREADABLE)
            with os.fdopen(found, "rb", buffering=0) as file:
                left = os.fstat(found).st_size
                if self._pack.tell() + left > BYTES_MAX:
                    raise _Omitted(_TOO_LARGE)
                if self._pack.tell() + left > self._room_bytes:
                    raise _Omitted(_NO_ROOM)
                while left > 0 and (piece := file.read(min(left, _READ_BYTES))):
                    self._check()
                    left -= len(piece)
                    yield piece
        except PermissionError:
            raise _Omitted(UNREADABLE) from None
        except OSError as error:
            raise _Omitted(f"it cannot be read: {error.strerror}") from error

    def _is_readable_file(self, status: os.stat_result) -> bool:
        return stat.S_ISREG(status.st_mode) and may_read(self._user, status)


def packed(
    new_packer: Callable[[set[str]], Packer], matches: Callable[[], Iterator[Match]], secrets: Callable[[], set[str]]
) -> Packer:
    """Return a packer with all matches. Raises OSError, and what `secrets` raises.

    A step that starts meanwhile can write another secret into a shared folder. The packing then starts over.
    """
    while True:
        sought = secrets()
        packer = new_packer(sought)
        try:
            for match in matches():
                packer.add(match)
        except SearchCutShort as error:
            packer.omit_rest(str(error))
        if secrets() <= sought:
            return packer


class _Digest:
    """The length and checksum of a stream."""

    def __init__(self) -> None:
        self.size = 0
        self.checksum = 0

    def add(self, data: bytes) -> bytes:
        """Count the next bytes, and return them."""
        self.size += len(data)
        self.checksum = crc32c(data, self.checksum)
        return data


def _is_plain(character: str) -> bool:
    return unicodedata.category(character) not in _NOT_IN_PATHS


def _collide(one: str, other: str) -> bool:
    """Return whether two files cannot be in one folder tree."""
    return one == other or one.startswith(f"{other}/") or other.startswith(f"{one}/")
