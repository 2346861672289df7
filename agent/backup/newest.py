"""The snapshots in a store, and the choice of the newest sound one for a restore."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from agent.backup import snapshot
from agent.backup.catalog import Entry
from agent.backup.restore import RecoveryError
from agent.backup.snapshot_file import SnapshotError
from agent.backup.snapshot_store import SnapshotStore, StoredFile, Tally
from agent.util.timestamps import timestamp


@dataclass(frozen=True, slots=True)
class Generation:
    """The complete snapshots of one generation of one cluster, oldest first. There is at least one."""

    folder: StoredFile
    entries: list[Entry]

    def file_of(self, entry: Entry) -> StoredFile:
        """Return the file of one of its snapshots."""
        return StoredFile(self.folder.store, f"{self.folder.path}/{entry.name}".lstrip("/"))


def generations_in(store: SnapshotStore) -> list[Generation]:
    """Return the generations that have snapshots. Raises RecoveryError if there is none, and BackupStoreAway."""
    found = []
    for folder in store.generations():
        complete = [entry for entry in store.entries(folder) if entry.is_complete]
        if complete:
            found.append(Generation(StoredFile(store, folder), complete))
    if not found:
        expected = "pass a snapshot file, or the location in the backup-to setting"
        raise RecoveryError(f"no snapshots found in {store.url}; {expected}")
    return found


def newest_sound(store: SnapshotStore, skipped: Callable[[str], None]) -> tuple[StoredFile, snapshot.Contents]:
    """Return the newest snapshot that passes all checks, and its contents.

    skipped: called with a message for each damaged snapshot that is newer than the result.

    Raises RecoveryError if the store has no or several generations, SnapshotError if no snapshot is sound, and
    BackupStoreAway. An older snapshot never replaces one that only cannot be read now.
    """
    generation, *others = generations_in(store)
    if others:
        raise RecoveryError(_choices(store, [generation, *others]))
    for entry in reversed(generation.entries):
        file = generation.file_of(entry)
        try:
            return file, snapshot.read(store.read(file.path))
        except SnapshotError as error:
            if _is_as_saved(file):
                advice = "use the release that saved it, or name an older snapshot"
                raise SnapshotError(f"cannot read {file}, although the file is intact: {error}; {advice}") from error
            skipped(f"skipped {file}: {error}")
    raise SnapshotError(f"no valid snapshot found in {generation.folder}")


def _is_as_saved(file: StoredFile) -> bool:
    receipt = file.store.receipt(file.path)
    return receipt is not None and receipt.sha256 == Tally(file.store.read(file.path)).sha256


def _choices(store: SnapshotStore, generations: list[Generation]) -> str:
    lines = [f"{store.url} contains snapshots from several clusters or generations; pass one of these instead:"]
    for generation in generations:
        newest = timestamp(generation.entries[-1].name.time_ms)
        lines.append(f"  {generation.folder}  ({len(generation.entries)} saved, the newest at {newest})")
    return "\n".join(lines)
