"""The argument of `prime cluster snapshot`: a file or a store, on this host or at a URL."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import IO
from urllib.parse import urlsplit

from agent.backup import catalog, newest, snapshot
from agent.backup.restore import PIECE_BYTES
from agent.backup.snapshot_file import SnapshotError
from agent.backup.snapshot_store import SnapshotStore, StoredFile
from agent.cli.common import USAGE, fail
from agent.cli.terminal import formatting
from agent.client.errors import Unreachable
from agent.util.files import sync_directory
from agent.util.timestamps import timestamp


def _store_at(place: str) -> SnapshotStore:
    try:
        return SnapshotStore(place)
    except ValueError as error:  # the message leaves the URL out, which may have a password
        fail(f"cannot use the snapshot store: {error}", USAGE)


def _is_local_file(place: str) -> bool:
    return "://" not in place and not Path(place).is_dir()


# -- reading -----------------------------------------------------------------------------------------------------------


def existing(place: str) -> Path | StoredFile | SnapshotStore:
    """Return the file or the store that an argument names. Raises BackupStoreAway."""
    if _is_local_file(place):
        return Path(place)
    store = _store_at(place)
    return StoredFile(store, "") if store.is_file() else store


def newest_in(place: Path | StoredFile | SnapshotStore) -> tuple[StoredFile, snapshot.Contents]:
    """Return the newest sound snapshot of a store, and warn of damaged ones. Raises as `newest.newest_sound`."""
    if not isinstance(place, SnapshotStore):
        fail(f"--newest requires a folder or a store, got {place}", USAGE)
    return newest.newest_sound(place, lambda text: formatting.note(f"warning: {text}"))


def show_store(store: SnapshotStore) -> None:
    """List the snapshots of a store without reading them. Raises RecoveryError, BackupStoreAway."""
    snapshots = [
        {
            "snapshot": str(generation.file_of(entry)),
            "saved_at": timestamp(entry.name.time_ms),
            "index": entry.name.index,
            "origin": str(entry.name.origin),
            "verified": entry.counts,
        }
        for generation in newest.generations_in(store)
        for entry in generation.entries
    ]
    lines = [f"{one['snapshot']}{'' if one['verified'] else '  (not verified)'}" for one in snapshots]
    formatting.output({"snapshots": snapshots}, "\n".join(lines))


# -- saving ------------------------------------------------------------------------------------------------------------


def save(place: str, pieces: Iterable[bytes]) -> tuple[str, snapshot.Contents]:
    """Check a snapshot and keep it. Returns where it is, and its contents.

    Raises Unreachable if the agent's bytes are not sound, SnapshotError if the store changes them, BackupStoreAway.
    """
    if _is_local_file(place):
        return place, _save_file(Path(place), pieces)
    store = _store_at(place)
    names_file = _has_extension(place) and not store.is_folder()
    try:
        with tempfile.TemporaryFile() as copy:  # a store gets only a sound snapshot, whose table decides its name
            contents = _received(pieces, copy)
            copy.seek(0)
            checked = iter(partial(copy.read, PIECE_BYTES), b"")
            file = _put_file(place, checked) if names_file else _add(store, contents, checked)
    except OSError as error:
        fail(f"cannot write the snapshot to a temporary file: {error.strerror or error}; set TMPDIR", USAGE)
    return str(file), contents


def _put_file(url: str, pieces: Iterable[bytes]) -> StoredFile:
    folder, _slash, name = url.rpartition("/")
    store = _store_at(f"{folder}/")
    store.write_verified(name, pieces)
    return StoredFile(store, name)


def _add(store: SnapshotStore, contents: snapshot.Contents, pieces: Iterable[bytes]) -> StoredFile:
    """Add a manual snapshot to the folder of its generation."""
    name = catalog.Name(contents.header.index, 0, contents.header.time_ms // 1000, catalog.Origin.MANUAL)
    path = f"{catalog.folder_of(contents.table.rows)}/{name}"
    store.write_receipt(path, store.write_verified(path, pieces), len(contents.lacking))
    return StoredFile(store, path)


def _has_extension(place: str) -> bool:
    return "." in urlsplit(place).path.rpartition("/")[2]


def _save_file(file: Path, pieces: Iterable[bytes]) -> snapshot.Contents:
    temporary = file.with_name(f"{file.name}.{os.getpid()}.tmp")
    try:
        with os.fdopen(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600), "wb") as opened:
            contents = _received(pieces, opened)
            opened.flush()
            os.fsync(opened.fileno())
        temporary.replace(file)
        sync_directory(file.absolute().parent)
    except OSError as error:
        fail(f"cannot write {file}: {error.strerror or error}", USAGE)
    finally:
        temporary.unlink(missing_ok=True)
    return contents


def _received(pieces: Iterable[bytes], into: IO[bytes]) -> snapshot.Contents:
    """Write a snapshot to a file, and check it on the way."""

    def written() -> Iterator[bytes]:
        for piece in pieces:
            into.write(piece)
            yield piece

    try:
        return snapshot.read(written())
    except SnapshotError as error:
        raise Unreachable(f"the snapshot was incomplete or damaged, so it was discarded: {error}") from error
