"""The archive of one entry of `files`: its format, and the checks of everything in it (docs/design/data.md).

    prime files 1\\n                              the mark
    one zlib stream of:
        [[path, size, executable, sha256], ...]\\n   the listing as JSON: files by path, then empty folders
        the content of each file, in that order

An empty folder is listed as an empty file whose path ends with a slash, which 0.30.0 rejects. The format cannot express
links, devices, owners or times.
"""

from __future__ import annotations

import hashlib
import zlib
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import combinations
from typing import Annotated, Final

import msgspec

from agent.jobspec.errors import ArchiveError, ArchiveTooLarge
from agent.jobspec.file_entries import is_project, place_of
from agent.jobspec.limits import ARCHIVE_BYTES_MAX, FILES_BYTES_MAX, FILES_MAX, RESERVED, leaves_folder, name_problem
from agent.jobspec.requirements import requirements_in
from agent.jobspec.yaml_document import shorten
from prime._contract import CALL_FILE, LEFT_FILE, VALUES_FOLDER

MARK: Final = b"prime files 1\n"
PIECE_BYTES: Final = 256 * 1024
LISTING_BYTES_MAX: Final = 8 * 1024 * 1024
OWN_PREFIX: Final = ".prime-"  # of the scripts and programs that prime writes into `in/`
LEAVE_OUT: Final = "list unneeded files in .primeignore"
_LEVEL: Final = 6
_EMPTY_DIGEST: Final = hashlib.sha256().hexdigest()


class Member(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, gc=False):
    """A file in an archive. path: below `in/`. digest: the SHA-256 of its content."""

    path: str
    size: Annotated[int, msgspec.Meta(ge=0)]
    executable: bool
    digest: str

    @classmethod
    def folder(cls, path: str) -> Member:
        """Return the row of an empty folder."""
        return cls(f"{path}/", 0, executable=False, digest=_EMPTY_DIGEST)


_decoder: Final = msgspec.json.Decoder(list[Member])


@dataclass(frozen=True, slots=True)
class Listing:
    """What an archive contains. Archives with equal listings unpack to the same files, however they are compressed.

    Attributes:
        files: by path, in the order of the archive.
        folders: the paths of all folders.
        empty_folders: those that are listed for their own sake.
        size: the bytes of all files.
        tops: the names of the files and folders directly in `in/`.
        common: the longest path that all files and empty folders are at or below, "" if there is none.
    """

    files: Mapping[str, Member]
    folders: frozenset[str]
    empty_folders: frozenset[str]
    size: int
    tops: frozenset[str]
    common: str

    @classmethod
    def of(cls, members: Collection[Member]) -> Listing:
        """Return the listing of these files. Raises ArchiveError unless all can be written below one folder."""
        size = sum(member.size for member in members)
        check_amounts(len(members), size)
        files: dict[str, Member] = {}
        folders: set[str] = set()
        empty_folders: set[str] = set()
        for member in members:
            path = member.path
            is_folder = path.endswith("/") and member == Member.folder(path[:-1])
            path = path[:-1] if is_folder else path
            if leaves_folder(path) or not {"", "."}.isdisjoint(path.split("/")):
                raise ArchiveError(f"expected a relative path without '..', '.' and '//', got {shorten(path)}")
            if message := name_problem(path):
                raise ArchiveError(f"the file {shorten(path)} {message}")
            if is_folder:
                empty_folders.add(path)
                folders.add(path)
            elif files.setdefault(path, member) is not member:
                raise ArchiveError(f"the file {shorten(path)} appears twice")
            while (path := path.rpartition("/")[0]) and path not in folders:
                folders.add(path)
            if len(folders) > FILES_MAX:
                raise ArchiveTooLarge(f"the entry contains more than {FILES_MAX} folders; {LEAVE_OUT}")
        if both := folders & files.keys():
            raise ArchiveError(f"{shorten(min(both))} is both a file and a folder")
        paths = [member.path for member in members]
        tops = frozenset(path.partition("/")[0] for path in paths)
        # all others are between these two
        common = min(paths, default="").removesuffix("/")
        last = max(paths, default="")
        while common and common != last and not (common in folders and last.startswith(f"{common}/")):
            common = common.rpartition("/")[0]
        return cls(files, frozenset(folders), frozenset(empty_folders), size, tops, common)

    def collision(self, path: str) -> str | None:
        """Return the file or folder of the archive that leaves no room for another file at a path, or None."""
        if path in self.folders:
            return path
        while path and path not in self.files:
            path = path.rpartition("/")[0]
        return path or None

    def replaced_by(self, assets: Iterable[str]) -> set[str]:
        """Return the files and folders that leave no room for these assets. In the whole project, the assets win."""
        replaced = set(filter(None, (self.collision(_normal(asset)) for asset in assets)))
        if below := tuple(f"{path}/" for path in replaced & self.folders):
            replaced.update(path for path in (*self.files, *self.folders) if path.startswith(below))
        return replaced


def _normal(asset: str) -> str:
    return "/".join(part for part in asset.split("/") if part not in ("", "."))


def check_amounts(count: int, size: int) -> None:
    """Raise ArchiveTooLarge if so many files, or so many bytes, are too much for a job."""
    if count > FILES_MAX:
        raise ArchiveTooLarge(f"there are more than {FILES_MAX} files, the limit for a job; {LEAVE_OUT}")
    if size > FILES_BYTES_MAX:
        raise ArchiveTooLarge(f"the files exceed {FILES_BYTES_MAX >> 20} MiB, the limit for a job; {LEAVE_OUT}")


def pack(
    contents: Mapping[str, bytes], executable: Collection[str] = (), empty_folders: Iterable[str] = ()
) -> tuple[bytes, Listing]:
    """Return the archive of files, which are given by their paths below `in/`, and its listing. Raises ArchiveError."""
    paths = sorted(contents)
    members = [
        Member(path, len(contents[path]), path in executable, hashlib.sha256(contents[path]).hexdigest())
        for path in paths
    ]
    members += map(Member.folder, sorted(empty_folders))
    listing = Listing.of(members)
    line = msgspec.json.encode(members)
    _check_listing_size(len(line))
    stream = zlib.compressobj(_LEVEL)
    parts = (line, b"\n", *(contents[path] for path in paths))
    data = b"".join([MARK, *map(stream.compress, parts), stream.flush()])
    check_packed_size(len(data))
    return data, listing


def check_packed_size(size: int) -> None:
    """Raise ArchiveTooLarge if an archive of this size cannot be stored."""
    if size > ARCHIVE_BYTES_MAX:
        limit = f"the limit for an entry is {ARCHIVE_BYTES_MAX >> 20} MiB"
        raise ArchiveTooLarge(f"it is {size} bytes after compression, and {limit}; split it, or {LEAVE_OUT}")


def _check_listing_size(size: int) -> None:
    if size > LISTING_BYTES_MAX:
        raise ArchiveTooLarge(f"its file list exceeds {LISTING_BYTES_MAX >> 20} MiB; {LEAVE_OUT}")


class Unpacker:
    """Reads an archive from its start to its end. It holds the listing and one piece in memory.

    Every method raises ArchiveError for an archive that `pack` cannot have made.
    """

    def __init__(self, pieces: Iterable[bytes]) -> None:
        """Read the listing. pieces: the bytes of the archive. The first piece has the whole mark."""
        self._pieces = iter(pieces)
        self._stream = zlib.decompressobj()
        self._input = next(self._pieces, b"")
        if not self._input.startswith(MARK):
            raise ArchiveError(f"expected an archive that begins with {MARK.decode().strip()!r}")
        self._input = self._input[len(MARK) :]
        self._output = memoryview(b"")
        self.listing = self._read_listing()

    @classmethod
    def of(cls, data: bytes) -> Unpacker:
        """Return the reader of an archive in memory."""
        return cls(data[at : at + PIECE_BYTES] for at in range(0, len(data), PIECE_BYTES))

    def _read_listing(self) -> Listing:
        line = bytearray()
        found = b""
        while not found:
            piece, found, rest = self._next_piece().partition(b"\n")
            line += piece
            _check_listing_size(len(line))
        self._output = memoryview(rest)
        try:
            return Listing.of(_decoder.decode(line))
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise ArchiveError(f"expected a list of [path, size, executable, sha256]: {error}") from error

    def content(self, member: Member) -> Iterator[memoryview]:
        """Yield the content of the next file in pieces. Call it for each file of the listing, in order."""
        left = member.size
        digest = hashlib.sha256()
        while left:
            self._output = self._output or memoryview(self._next_piece())
            piece = self._output[:left]
            self._output = self._output[left:]
            left -= len(piece)
            digest.update(piece)
            yield piece
        if digest.hexdigest() != member.digest:
            raise ArchiveError(f"the content of {shorten(member.path)} does not match its hash")

    def files(self, is_wanted: Callable[[str], bool]) -> Iterator[tuple[str, bytes]]:
        """Read the whole archive, and yield the path and content of each wanted file."""
        for member in self.listing.files.values():
            if is_wanted(member.path):
                yield member.path, b"".join(self.content(member))
            else:
                self.skip(member)

    def skip(self, member: Member) -> None:
        """Check the next file, and keep nothing of it."""
        for _piece in self.content(member):
            pass

    def check(self) -> Listing:
        """Read all files, check that nothing follows them, and return the listing."""
        for member in self.listing.files.values():
            self.skip(member)
        if self._output or self._inflate() or self._stream.unused_data or next(self._pieces, b""):
            raise ArchiveError("the content is longer than the file list declares")
        return self.listing

    def _next_piece(self) -> bytes:
        piece = self._inflate()
        if not piece:
            raise ArchiveError("the content is shorter than the file list declares")
        return piece

    def _inflate(self) -> bytes:
        """Return the next piece of the stream, b"" at its end."""
        while not self._stream.eof:
            try:
                piece = self._stream.decompress(self._input, PIECE_BYTES)
            except zlib.error as error:
                raise ArchiveError(f"decompression failed: {error}") from error
            self._input = self._stream.unconsumed_tail
            if piece or self._stream.eof:
                return piece
            self._input = next(self._pieces, b"")
            if not self._input:
                raise ArchiveError("the data is truncated")
        return b""


def files_problems(listings: Mapping[str, Listing], assets: Collection[str]) -> Iterator[str]:
    """Yield a message for each reason why these entries cannot be in one `in/` folder, with these assets.

    Hundreds of jobs may name one large folder, so this looks up their few own paths in it, and not the reverse.

    listings: by entry.
    """
    try:
        check_amounts(sum(len(one.files) for one in listings.values()), sum(one.size for one in listings.values()))
    except ArchiveTooLarge as error:
        yield str(error)
        return
    for entry, listing in listings.items():
        rivals = () if is_project(entry) else assets
        yield from (f"{entry}: {message}" for message in _entry_problems(place_of(entry), listing, rivals))
    for (entry, one), (other_entry, other) in combinations(listings.items(), 2):
        both = _both(one.files, other.files) or _both(one.folders, other.files) or _both(one.files, other.folders)
        if both:
            yield f"{entry} and {other_entry} both contain {shorten(f'in/{min(both)}')}; keep one, or rename the file"


def _both(one: Collection[str], other: Collection[str]) -> list[str]:
    fewer, more = sorted((one, other), key=len)
    return list(filter(more.__contains__, fewer))


def _entry_problems(place: str, listing: Listing, assets: Collection[str]) -> Iterator[str]:
    if not listing.tops:
        yield "it contains no files, or all of them are excluded; see .primeignore"
    elif place and not f"{listing.common}/".startswith(f"{place}/"):
        yield f"expected only files at or below {shorten(place)} in its archive"
    for name in () if requirements_in(place) else sorted(listing.tops):
        if name in (*RESERVED, LEFT_FILE, CALL_FILE, VALUES_FOLDER) or name.startswith(OWN_PREFIX):
            yield f"prime itself writes {shorten(f'in/{name}')}; rename the file, or {LEAVE_OUT}"
    for asset in sorted(assets):
        if path := listing.collision(_normal(asset)):
            yield f"{shorten(f'in/{path}')} collides with the asset {shorten(asset)}; keep one, or rename it"


@dataclass(frozen=True, slots=True)
class FileChange:
    """A file that differs between two versions of a job. None: that version does not have it."""

    path: str
    before: Member | None
    after: Member | None

    @property
    def kind(self) -> str:
        """The word for it: added, removed or changed."""
        return "added" if self.before is None else "removed" if self.after is None else "changed"


def changed_files(before: Iterable[Listing], after: Iterable[Listing]) -> list[FileChange]:
    """Return the files and empty folders that differ between two sets of archives, sorted by path."""
    old, new = ({row.path: row for listing in side for row in _rows(listing)} for side in (before, after))
    paths = sorted(path for path in old.keys() | new.keys() if old.get(path) != new.get(path))
    return [FileChange(path, old.get(path), new.get(path)) for path in paths]


def _rows(listing: Listing) -> Iterator[Member]:
    yield from listing.files.values()
    yield from map(Member.folder, listing.empty_folders)
