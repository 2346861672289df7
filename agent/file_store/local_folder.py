"""The backend of `--local`: a folder in the project, which outlives the private agent of each command.

    index.json       the project's key, and the names of the current manifests
    blobs/           manifests and pieces
    succeeded/JOB    an empty file for each job that has succeeded

Only its owner uses the folder, so the key is not secret here.
"""

from __future__ import annotations

import asyncio
import fcntl
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import msgspec

from agent.file_store.backends import Place, Version
from agent.runtable import commands as c
from agent.runtable.rows.file_rows import Manifests
from agent.security.key_file import KEY_BYTES
from agent.security.keyring import Keyring
from agent.store.blob_references import FILES, blob_references
from agent.store.blobs import name_of
from agent.store.errors import BlobDamaged, BlobMissing
from agent.util.files import write_whole
from prime._contract import LOCAL_INDEX, LOCAL_SUCCESSES


class _Index(msgspec.Struct):
    """kept, held: the names of manifests, by namespace and by job."""

    key: bytes = b""
    kept: dict[str, str] = {}
    held: dict[str, str] = {}

    def version(self, place: Place) -> Version:
        return Version(self.key, Manifests(self.kept.get(place.namespace, ""), self.held.get(place.job, "")))


@dataclass(frozen=True, slots=True)
class _BlobFolder:
    """Blobs as plain files, which several processes can share."""

    path: Path

    def has(self, digest: str) -> bool:
        return (self.path / digest).exists()

    def get(self, digest: str) -> bytes:
        try:
            data = (self.path / digest).read_bytes()
        except FileNotFoundError:
            raise BlobMissing(f"{self.path / digest} is missing") from None
        if name_of(data) != digest:
            raise BlobDamaged(f"{self.path / digest} is damaged")
        return data

    def put(self, data: bytes) -> str:
        self.path.mkdir(parents=True, exist_ok=True)
        write_whole(self.path / (digest := name_of(data)), data)
        return digest


class FolderBackend:
    """See `Backend` for its methods."""

    is_local = True

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.blobs = _BlobFolder(folder / "blobs")
        self.keyring = Keyring([bytes(KEY_BYTES)])

    def version(self, place: Place) -> Version:
        """Return the current version."""
        return self._index().version(place)

    def has_succeeded(self, place: Place) -> bool:
        """Return whether a local run of the job has ever succeeded."""
        return (self._folder / LOCAL_SUCCESSES / place.job).exists()

    def held_jobs(self, place: Place) -> list[str]:
        """Return the jobs that have held changes, in any namespace."""
        del place
        return sorted(self._index().held)

    async def fetch(self, manifest: str) -> None:
        """Do nothing, because there is no other copy."""

    async def commit(self, command: c.SaveFiles, new_blobs: Sequence[str]) -> str:
        """Replace the manifests, and delete the blobs that only the old ones needed."""
        del new_blobs  # they are durable already
        return "ok" if command.after == command.before else await asyncio.to_thread(self._commit, command)

    def _commit(self, command: c.SaveFiles) -> str:
        place = Place(command.project, command.namespace, command.job)
        with (self._folder / "index.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            old = self._index()
            if (old.key or command.key, old.version(place).manifests) != (command.key, command.before):
                return "files_moved"
            kept = _with(old.kept, place.namespace, command.after.kept)
            new = _Index(command.key, kept, _with(old.held, place.job, command.after.held))
            write_whole(self._folder / LOCAL_INDEX, msgspec.json.encode(new), replace=True)
            for digest in self._blobs_of(old) - self._blobs_of(new):
                (self.blobs.path / digest).unlink(missing_ok=True)
        return "ok"

    def _index(self) -> _Index:
        path = self._folder / LOCAL_INDEX
        try:
            return msgspec.json.decode(path.read_bytes(), type=_Index)
        except FileNotFoundError:
            return _Index()
        except msgspec.DecodeError as error:
            raise BlobDamaged(f"{path} is damaged ({error}); restore its folder, or delete it to start over") from None

    def _blobs_of(self, index: _Index) -> set[str]:
        manifests = (*index.kept.values(), *index.held.values())
        found = set(manifests)
        for manifest in manifests:
            with suppress(BlobMissing, BlobDamaged):  # its pieces are useless without it
                found.update(blob_references(FILES, self.blobs.get(manifest)))
        return found


def _with(manifests: dict[str, str], name: str, digest: str) -> dict[str, str]:
    return {one: manifest for one, manifest in (manifests | {name: digest}).items() if manifest}
