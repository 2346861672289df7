"""What the files of an open write-ahead log contain."""

from collections.abc import Iterator

from consensus.disk import wal_format as form
from consensus.disk.wal import Wal
from consensus.disk.wal_scan import _read_whole, read_records, snapshot_name, survey


def records_of(wal: Wal, from_index: int) -> Iterator[tuple[int, bytes]]:
    """The records from an index on, read as an agent reads them at its start."""
    return read_records(wal.disk, survey(wal.disk, wal._directory).segments, from_index)


def snapshot_of(wal: Wal) -> tuple[int, bytes] | None:
    """The index and the payload of the newest sound snapshot."""
    if not wal.snapshots:
        return None
    index = wal.snapshots[-1]
    content = _read_whole(wal.disk, wal._directory / snapshot_name(index))
    return index, content[form.SNAPSHOT_HEADER_BYTES : -form.SNAPSHOT_TRAILER_BYTES]
