"""Where the file store keeps its blobs, and the names of its current manifests."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from agent.replication.replica import Replica
from agent.runtable import commands as c
from agent.runtable.handlers.kept_files import manifests_of
from agent.runtable.rows.file_rows import Manifests, files_secret
from agent.security.keyring import Keyring
from agent.store.blob_references import FILES
from agent.store.blobs import BlobStore


class Place(NamedTuple):
    """A namespace, and the job whose held changes are of interest, if any."""

    project: str
    namespace: str
    job: str = ""


class Version(NamedTuple):
    """What a place has at one moment. key: the project's key, encrypted as a secret; empty until the first save."""

    key: bytes
    manifests: Manifests


class Blobs(Protocol):
    """The part of `BlobStore` that the file store uses."""

    def has(self, digest: str) -> bool:
        """Return whether a blob is here."""

    def get(self, digest: str) -> bytes:
        """Return a blob. Raises BlobMissing, BlobDamaged."""

    def put(self, data: bytes) -> str:
        """Store a blob durably, and return its name. Raises BlobError."""


class Backend(Protocol):
    """The run table of a cluster, or the folder of local runs."""

    @property
    def is_local(self) -> bool:
        """Whether it serves `--local`, where nothing is applied and runs end with their command."""

    @property
    def blobs(self) -> Blobs:
        """The blobs on this disk."""

    @property
    def keyring(self) -> Keyring:
        """Encrypts the keys of projects."""

    def version(self, place: Place) -> Version:
        """Return the current version."""

    def has_succeeded(self, place: Place) -> bool:
        """Return whether a run of the job has ever succeeded."""

    def held_jobs(self, place: Place) -> list[str]:
        """Return the namespace's jobs that have held changes."""

    async def fetch(self, manifest: str) -> None:
        """Get whatever is missing or damaged of a manifest and its pieces from other agents. Raises BlobError."""

    async def commit(self, command: c.SaveFiles, new_blobs: Sequence[str]) -> str:
        """Apply a command once its new blobs are durable (P1), and return its code. Raises Refusal."""


class Peers(Protocol):
    """The blobs of the other agents."""

    async def fetch_whole(self, kind: str, digest: str, *, read: bool = False) -> None:
        """Fetch a blob with all that it references. read: also check them for damage. Raises BlobError."""

    async def spread(self, digests: Sequence[str]) -> None:
        """Store local blobs on a majority of the voters. Raises Refusal."""


@dataclass(frozen=True, slots=True)
class TableBackend:
    """The backend of a cluster. peers: None = the agent is alone."""

    replica: Replica
    blobs: BlobStore
    keyring: Keyring
    peers: Peers | None = None
    is_local = False

    def version(self, place: Place) -> Version:
        """See `Backend`."""
        table = self.replica.table
        secret = table.rows.secrets.get(files_secret(place.project))
        return Version(secret.ciphertext if secret else b"", manifests_of(table, *place))

    def has_succeeded(self, place: Place) -> bool:
        """See `Backend`."""
        return f"{place.project}/{place.job}" in self.replica.table.rows.first_successes

    def held_jobs(self, place: Place) -> list[str]:
        """See `Backend`."""
        table = self.replica.table
        held = (path.partition("/") for path in sorted(table.rows.held_files))
        return [job for project, _, job in held if project == place.project and table.has_job(*place[:2], job)]

    async def fetch(self, manifest: str) -> None:
        """See `Backend`."""
        if self.peers is not None:
            await self.peers.fetch_whole(FILES, manifest, read=True)

    async def commit(self, command: c.SaveFiles, new_blobs: Sequence[str]) -> str:
        """See `Backend`."""
        if self.peers is not None:
            await self.peers.spread(new_blobs)
        return (await self.replica.propose(command)).code
