"""Reading and replacing a namespace's files, which are encrypted in pieces so that a save stores only new ones."""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Callable, Iterator, Mapping
from compression import zstd
from dataclasses import dataclass, field
from typing import Final

import msgspec
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from agent.file_store.backends import Backend, Blobs, Place, Version
from agent.file_store.errors import NotSaveable
from agent.file_store.manifest import Entry, Files, Held
from agent.runtable import commands as c
from agent.runtable.rows.audit import ITSELF, By
from agent.runtable.rows.file_rows import Manifests, files_secret
from agent.security.cluster_keys import new_key
from agent.store.blob_references import SealedManifest
from agent.store.blobs import YOUNG_MS, name_of
from agent.store.errors import BlobDamaged, BlobMissing
from agent.util.clock import loop_time
from agent.util.ids import AttemptKey
from prime._left_files import named

_NONCE_BYTES: Final = 12
_REUSE_S: Final = YOUNG_MS / 1000 / 2  # a sweep deletes the pieces that no manifest has named for twice as long

type ReadPiece = Callable[[str, int], bytes]
"""Returns one piece of a new file, by its path and the piece's position."""


def no_new_pieces(path: str, _position: int) -> bytes:
    """The `ReadPiece` of a save that only moves or deletes files."""
    raise AssertionError(f"no manifest has the pieces of {path}")


@dataclass(frozen=True, slots=True)
class _Cipher:
    """AES-256-GCM with a project's key, and a random nonce before each ciphertext."""

    key: bytes = field(repr=False)

    def encrypt(self, data: bytes) -> bytes:
        nonce = os.urandom(_NONCE_BYTES)
        return nonce + AESGCM(self.key).encrypt(nonce, data, None)

    def decrypt(self, data: bytes) -> bytes:
        view = memoryview(data)
        return AESGCM(self.key).decrypt(view[:_NONCE_BYTES], view[_NONCE_BYTES:], None)


@dataclass(frozen=True, slots=True)
class View:
    """A place at one moment.

    Attributes:
        cipher: None until the project's first save.
        pieces: the blob of each piece of `kept` and `held`, by the hash of its content.
    """

    place: Place
    version: Version
    blobs: Blobs
    cipher: _Cipher | None = None
    kept: Files = field(default_factory=dict)
    held: Held | None = None
    pieces: Mapping[str, str] = field(default_factory=dict)

    def content(self, entry: Entry) -> Iterator[bytes]:
        """Yield the content of a file. Blocks; raises BlobMissing, BlobDamaged."""
        for piece in entry.pieces:
            assert self.cipher is not None
            yield self.cipher.decrypt(self.blobs.get(self.pieces[piece]))


class FileStore:
    """The files of all namespaces. Its methods raise BlobError, SecretError and Refusal."""

    def __init__(self, backend: Backend) -> None:
        self.backend = backend

    async def read(self, place: Place, *, with_content: bool = False) -> View:
        """Return the current files. with_content: make sure that their pieces are on this disk."""
        while True:
            version = self.backend.version(place)
            try:
                return await self._read(place, version, with_content=with_content)
            except BlobMissing:
                if self.backend.version(place) == version:  # otherwise a sweep has deleted what a save replaced
                    raise

    async def fetch(self, place: Place) -> None:
        """Replace the blobs of a place that are missing or damaged on this disk (P9)."""
        for manifest in filter(None, msgspec.structs.astuple(self.backend.version(place).manifests)):
            await self.backend.fetch(manifest)

    async def drop(self, place: Place, now_ms: int, by: By, what: str) -> str:
        """Delete the held changes of a place's job, or else all kept files, and return the table's code.

        Nothing is read, so this works even if the files or their key are lost.
        """
        key, before = self.backend.version(place)
        after = Manifests(before.kept if place.job else "")
        return await self.backend.commit(c.SaveFiles(now_ms, *place, key, before, after, None, by, what), ())

    async def _read(self, place: Place, version: Version, *, with_content: bool) -> View:
        if not version.key:
            return View(place, version, self.backend.blobs)
        try:
            return await asyncio.to_thread(self._open, place, version, with_content=with_content)
        except BlobMissing, BlobDamaged:
            await self.fetch(place)
        return await asyncio.to_thread(self._open, place, version, with_content=with_content)

    def _open(self, place: Place, version: Version, *, with_content: bool) -> View:
        blobs = self.backend.blobs
        cipher = _Cipher(bytes.fromhex(self.backend.keyring.decrypt(version.key, context=files_secret(place.project))))
        pieces: dict[str, str] = {}

        def load(digest: str) -> object:
            sealed = msgspec.msgpack.decode(blobs.get(digest), type=SealedManifest)
            hashes, content = json.loads(zstd.decompress(cipher.decrypt(sealed.ciphertext)))
            pieces.update(zip(hashes, sealed.blobs, strict=True))
            return content

        manifests = version.manifests
        kept = msgspec.convert(load(manifests.kept), dict[str, Entry]) if manifests.kept else {}
        held = msgspec.convert(load(manifests.held), Held) if manifests.held else None
        if with_content and (absent := next((blob for blob in pieces.values() if not blobs.has(blob)), None)):
            raise BlobMissing(f"blob {absent} of the kept files is missing")
        return View(place, version, blobs, cipher, kept, held, pieces)


class Save:
    """One change of the store. If a commit fails, the next one reuses the pieces that it has stored.

    Args:
        writer: the attempt that saves; None = a user does.
        by, what: for the audit log.
    """

    def __init__(
        self, store: FileStore, read: ReadPiece, writer: AttemptKey | None = None, by: By = ITSELF, what: str = ""
    ) -> None:
        self._backend = store.backend
        self._read = read
        self._writer = writer
        self._by = by
        self._what = what
        self._cipher: _Cipher | None = None
        self._stored: dict[str, str] = {}
        self._began_s = 0.0

    async def commit(self, view: View, kept: Files, held: Held | None, now_ms: int) -> str:
        """Replace what a view shows, and return the table's code. After "files_moved", read again and repeat.

        Raises NotSaveable if a file changes meanwhile, and whatever `FileStore` and reading a piece raise.
        """
        cipher = view.cipher or self._cipher or _Cipher(new_key())
        if cipher != self._cipher or loop_time() - self._began_s > _REUSE_S:
            self._cipher, self._stored, self._began_s = cipher, {}, loop_time()
        key = view.version.key or self._backend.keyring.encrypt(
            cipher.key.hex(), context=files_secret(view.place.project)
        )
        before = view.version.manifests

        def store() -> Manifests:
            return Manifests(
                "" if not kept else before.kept if kept == view.kept else self._store(view, kept, kept),
                "" if held is None else before.held if held == view.held else self._store(view, held, held.files),
            )

        after = await asyncio.to_thread(store)
        manifests = {after.kept, after.held} - {"", before.kept, before.held}
        command = c.SaveFiles(now_ms, *view.place, key, before, after, self._writer, self._by, self._what)
        return await self._backend.commit(command, [*self._stored.values(), *sorted(manifests)])

    def _store(self, view: View, content: Files | Held, files: Files) -> str:
        """Store a manifest and the new pieces of its files, and return its name."""
        assert self._cipher is not None
        pieces = {}
        for path, entry in files.items():
            for position, piece in enumerate(entry.pieces):
                pieces[piece] = view.pieces.get(piece) or self._stored.get(piece) or self._put(path, position, piece)
        text = json.dumps([list(pieces), msgspec.to_builtins(content)])  # msgspec rejects names that are not UTF-8
        sealed = SealedManifest(tuple(pieces.values()), self._cipher.encrypt(zstd.compress(text.encode())))
        return self._backend.blobs.put(msgspec.msgpack.encode(sealed))

    def _put(self, path: str, position: int, piece: str) -> str:
        assert self._cipher is not None
        data = self._read(path, position)
        if name_of(data) != piece:
            raise NotSaveable(f"{named([path])} changed after the task had ended")
        self._stored[piece] = self._backend.blobs.put(self._cipher.encrypt(data))
        return self._stored[piece]
