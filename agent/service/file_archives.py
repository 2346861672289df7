"""The archives of `files` on an agent: each is received, checked and stored once, however many jobs name it."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final

from agent.errors import Refusal
from agent.jobspec.errors import ArchiveError, ArchiveTooLarge, Problem
from agent.jobspec.file_archive import Listing, Unpacker, check_packed_size
from agent.jobspec.file_entries import is_project
from agent.jobspec.limits import REQUEST_FILES_BYTES_MAX, REQUEST_FILES_MAX
from agent.jobspec.yaml_document import shorten
from agent.runtable import levels
from agent.runtable.rows.catalog_rows import Role
from agent.service.auth.caller import Caller
from agent.service.context import Context, JobFile
from agent.store.blobs import name_of
from agent.store.errors import BlobDamaged, BlobMissing
from agent.util.recent import Recent

log: Final = logging.getLogger(__name__)

CHECKED_MAX: Final = 10_000  # hashes in memory (P12)
LISTED_MAX: Final = 50_000  # files in the listings in memory


class FileArchives:
    """The archives that this agent has checked, and the listings of the most recently used ones."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._checked = Recent[str, bool](CHECKED_MAX)
        self._sent = Recent[tuple[str, str], bool](CHECKED_MAX)  # (principal, hash)
        self._listings = Recent[str, Listing](LISTED_MAX)

    async def receive(
        self, project: str, files: Sequence[JobFile], caller: Caller, *, store: bool
    ) -> dict[str, Listing]:
        """Check the archives that jobs name, and return their listings by hash.

        An archive is either in the request, with any of its jobs, or on this agent's disk. A hash alone is no right
        to the content: a caller who may not read everything must have sent the archive to this agent before.

        Raises Refusal: "files_missing" with a problem for each that the client must send, "invalid_files",
        "too_large", "feature_level".
        """
        sent = {digest: data for file in files for digest, data in file.archives.items()}
        named = {digest: f"{file.path}: files: {shorten(one)}" for file in files for one, digest in file.files.items()}
        listings: dict[str, Listing] = {}
        count = size = 0
        for digest, where in named.items():
            proof = caller.principal, digest
            if digest not in sent and not self._sent.get(proof) and not caller.rights.everywhere(Role.VIEWER):
                continue
            try:
                listing = await self._receive(project, digest, sent.get(digest), store=store)
            except BlobMissing, BlobDamaged:
                continue
            except ArchiveTooLarge as error:
                raise Refusal("too_large", f"{where}: {error}", 413) from error
            except ArchiveError as error:
                raise Refusal("invalid_files", f"{where}: its archive is invalid: {error}", 422) from error
            listings[digest] = listing
            if digest in sent:
                self._sent.put(proof, value=True)
            count = count + len(listing.files) + len(listing.folders)
            size = size + listing.size
            if count > REQUEST_FILES_MAX or size > REQUEST_FILES_BYTES_MAX:
                limit = f"{REQUEST_FILES_MAX} files and folders, and {REQUEST_FILES_BYTES_MAX >> 20} MiB"
                raise Refusal("too_large", f"a request's archives are limited to {limit}; send fewer jobs", 413)
        if missing := [digest for digest in named if digest not in listings]:
            problems = [Problem("", 0, 0, f"archives.{digest}", f"is missing: {named[digest]}") for digest in missing]
            text = f"this agent is missing {len(missing)} of the archives; repeat the request with them in `archives`"
            raise Refusal("files_missing", text, 409, problems=problems)
        if store and self._context.replica.table.rows.level < levels.WHOLE_PROJECTS:
            for what in _newer_content(files, listings):
                self._context.replica.refuse_newer(levels.WHOLE_PROJECTS, what)
        return listings

    async def _receive(self, project: str, digest: str, sent: bytes | None, *, store: bool) -> Listing:
        blobs = self._context.blobs
        listing = self._listings.get(digest)
        if sent is not None:  # before the cache, because the bytes are the proof that the caller has the archive
            check_packed_size(len(sent))
            if await asyncio.to_thread(name_of, sent) != digest:
                raise ArchiveError(f"its SHA-256 checksum does not match {digest}")
        if listing is not None and self._checked.get(digest) and blobs.are_recent([digest]):
            return self._remember(digest, listing)
        data = await asyncio.to_thread(blobs.get, digest) if sent is None else sent
        check_packed_size(len(data))
        if not self._checked.get(digest):
            listing = await self._context.renderer.in_thread(project, lambda: Unpacker.of(data).check())
            log.info("checked an archive", extra={"blob": digest, "files": len(listing.files), "bytes": listing.size})
            self._checked.put(digest, value=True)
        if store:  # also renews the age of a stored one, so that it is not deleted before a job refers to it
            await asyncio.to_thread(blobs.put, data)
        if listing is None:
            listing = await asyncio.to_thread(_listing_of, data)
        return self._remember(digest, listing)

    async def contents(
        self, digests: Iterable[str], paths: Collection[str], sent: Mapping[str, bytes] | None = None
    ) -> dict[str, bytes]:
        """Return those of some files that these archives have, by path. Raises BlobError.

        sent: the checked archives of a request, which may not be stored.
        """
        found: dict[str, bytes] = {}
        if not paths:
            return found
        for digest in digests:
            if sent and digest in sent:
                found |= await asyncio.to_thread(_contents_of, sent[digest], paths)
            elif wanted := (await self.listing(digest)).files.keys() & paths:
                found |= await asyncio.to_thread(_contents_of, await self._context.load(digest), wanted)
        return found

    async def listing(self, digest: str) -> Listing:
        """Return the listing of an archive that a job or a run names. Raises BlobError."""
        listing = self._listings.get(digest)
        if listing is None:
            listing = await asyncio.to_thread(_listing_of, await self._context.load(digest))
        return self._remember(digest, listing)

    def _remember(self, digest: str, listing: Listing) -> Listing:
        return self._listings.put(digest, listing, weight=1 + len(listing.files) + len(listing.folders))


def _newer_content(files: Sequence[JobFile], listings: Mapping[str, Listing]) -> Iterator[str]:
    """Yield what a 0.30.0 worker could not unpack."""
    for file in files:
        for entry, digest in file.files.items():
            listing = listings[digest]
            yield from (f"{file.path}: the empty folder {shorten(path)}" for path in sorted(listing.empty_folders))
            replaced = listing.replaced_by(file.assets) if is_project(entry) else ()
            yield from (f"{file.path}: an asset in place of {shorten(path)}" for path in sorted(replaced))


def _listing_of(data: bytes) -> Listing:
    return Unpacker.of(data).listing


def _contents_of(data: bytes, paths: Collection[str]) -> dict[str, bytes]:
    return dict(Unpacker.of(data).files(paths.__contains__))
