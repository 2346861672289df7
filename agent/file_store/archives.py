"""Kept files as a tar archive, the form in which users upload and download them. The functions block."""

from __future__ import annotations

import tarfile
from collections.abc import Mapping
from functools import partial
from typing import IO, Final

from agent.file_store.errors import NotSaveable
from agent.file_store.manifest import BYTES_MAX, ENTRIES_MAX, LIMITS, PIECE_BYTES, Entry, Files, Kind, file_entry
from agent.file_store.store import View
from agent.jobspec.file_entries import WHOLE_PROJECT
from agent.jobspec.keep import kept_path
from prime._left_files import named

ARCHIVE_BYTES_MAX: Final = BYTES_MAX + ENTRIES_MAX * 8 * tarfile.BLOCKSIZE  # with the headers of the members
_LATEST_S: Final = 2**33
_TYPES: Final = {Kind.FILE: tarfile.REGTYPE, Kind.FOLDER: tarfile.DIRTYPE, Kind.LINK: tarfile.SYMTYPE}


def write_archive(view: View, files: Mapping[str, Entry], into: IO[bytes]) -> None:
    """Write some files of a view. Raises BlobError, OSError."""
    for path, entry in sorted(files.items()):
        member = tarfile.TarInfo(path)
        member.type = _TYPES[entry.kind]
        member.size, member.mode, member.mtime = entry.size, entry.mode, entry.modified_ns / 1e9
        member.linkname = entry.content if entry.kind is Kind.LINK else ""
        into.write(member.tobuf())
        into.writelines(view.content(entry))
        into.write(bytes(-entry.size % tarfile.BLOCKSIZE))
    into.write(bytes(2 * tarfile.BLOCKSIZE))


class Upload:
    """An uncompressed archive from a user. Creating it raises NotSaveable, ValueError and tarfile.TarError."""

    def __init__(self, file: IO[bytes]) -> None:
        self._archive = tarfile.TarFile(fileobj=file)
        self._members: dict[str, tarfile.TarInfo] = {}
        size = 0
        for count, member in enumerate(self._archive):
            size += member.size
            if count >= ENTRIES_MAX or size > BYTES_MAX:
                raise NotSaveable(f"a namespace can keep {LIMITS}")
            self._members[kept_path(member.name)] = member
        self._members.pop(WHOLE_PROJECT, None)
        self.files: Files = {path: self._entry(member) for path, member in self._members.items()}

    def read_piece(self, path: str, position: int) -> bytes:
        """Return one piece of a file."""
        content = self._content(self._members[path])
        content.seek(position * PIECE_BYTES)
        return content.read(PIECE_BYTES)

    def _entry(self, member: tarfile.TarInfo) -> Entry:
        if member.isdir():
            return Entry(Kind.FOLDER, member.mode & 0o777 | 0o700)
        if member.issym() and member.linkname and "\0" not in member.linkname:
            return Entry(Kind.LINK, content=member.linkname)
        if not member.isreg():
            raise NotSaveable(f"{named([member.name])} is not a file, a folder or a symbolic link")
        modified_ns = int(min(max(0, member.mtime), _LATEST_S) * 1e9)
        pieces = iter(partial(self._content(member).read, PIECE_BYTES), b"")
        return file_entry(pieces, member.mode | 0o400, modified_ns)

    def _content(self, member: tarfile.TarInfo) -> IO[bytes]:
        content = self._archive.extractfile(member)
        assert content is not None
        return content
