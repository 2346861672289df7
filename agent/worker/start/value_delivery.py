"""The copies of values into the directory of an attempt: those that it reads, and the one that its pod returns."""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
from collections.abc import AsyncIterable, Callable, Mapping, Sequence
from typing import IO

from agent.cluster.value_replication import Values
from agent.jobspec.file_params import FileValue, path_of
from agent.store.blobs import BlobStore
from agent.store.disk_budget import RESERVE_BYTES
from agent.store.errors import ValueGone
from agent.util.value_file import BYTES_MAX, gone_value, header_of, span_of
from agent.worker.results.output_collector import VALUE
from agent.worker.start.attempt_folder import AttemptFolder
from agent.worker.start.inputs import Source


async def deliver(sources: Sequence[Source], folder: AttemptFolder, blobs: BlobStore, values: Values) -> None:
    """Write the files of the values that an attempt reads. That of a gone value has the cause.

    Raises OSError, BlobError.
    """
    await _need_room(sum(source.size for source in sources), folder, values)
    for number, source in enumerate(sources):
        blob = await asyncio.to_thread(_deliver_if_small, source, number, folder, blobs)
        if blob is None:
            continue
        with await _open(folder.new_value, number) as file:
            try:
                await _write(values.content(blob, source.position), file)
            except ValueGone as error:
                file.seek(0)
                file.truncate()
                by_code = (header := header_of(blob)) is not None and header.by_code
                ticks = {"of_tick": source.of_tick, "for_tick": source.for_tick}
                file.write(gone_value(str(error), source.run, by_code=by_code, **ticks))


async def deliver_uploads(files: Mapping[str, FileValue], folder: AttemptFolder, values: Values) -> list[str]:
    """Copy the files of a run's params, and return a message for each that is gone. Raises OSError, BlobMissing."""
    await _need_room(sum(file.size for file in files.values()), folder, values)
    gone = []
    for name, file in files.items():
        path = path_of(name, file)
        try:
            held = await values.find(file.upload)
            with await _open(folder.new_upload, path) as copy:
                await _write(values.read(held, 0, held.size), copy)
        except ValueGone as error:
            await asyncio.to_thread((folder.directory / "in" / path).unlink, missing_ok=True)
            gone.append(f"params.{name}: the upload {file.name} is gone: {error}")
    return gone


def _deliver_if_small(source: Source, number: int, folder: AttemptFolder, blobs: BlobStore) -> bytes | None:
    """Write a value that is wholly in its blob, and return None. Return the blob of any other value. Blocks.

    Most values are small, and each change of threads costs more than their copy.
    """
    blob = blobs.get(source.blob)
    header = header_of(blob)
    assert header is not None
    if header.gone or header.url or header.held is not None:
        return blob
    offset, size = span_of(header, blob, source.position)
    with folder.new_value(number) as file:
        file.write(blob[offset : offset + size])
    return None


async def receive_value(pieces: AsyncIterable[bytes], size: int, folder: AttemptFolder, values: Values) -> None:
    """Write `out/value` of a pod. It gets its name when it is complete and durable. Raises OSError."""
    partial = folder.directory / "out" / f"{VALUE}.part"
    for missing in (folder.directory.parent, partial.parent):  # after an adoption
        await asyncio.to_thread(missing.mkdir, 0o700, parents=True, exist_ok=True)
    await _need_room(size, folder, values)
    try:
        with await _open(partial.open, "xb") as file:  # fails beside another request of the pod
            try:
                await _write(pieces, file)
                await asyncio.to_thread(os.fsync, file.fileno())
                if file.tell() != size:
                    raise OSError(errno.EIO, "the value is incomplete")
                await asyncio.to_thread(partial.replace, partial.with_name(VALUE))
            finally:
                partial.unlink(missing_ok=True)
    except FileExistsError:  # or it is left from before a restart; the pod tries again
        await asyncio.to_thread(partial.unlink, missing_ok=True)
        raise


async def _open[T](opener: Callable[[T], IO[bytes]], argument: T) -> IO[bytes]:
    """Open a file in a thread. A cancellation cannot stop the thread, so it waits for the file and closes it."""
    opening = asyncio.ensure_future(asyncio.to_thread(opener, argument))
    try:
        return await asyncio.shield(opening)
    except asyncio.CancelledError:
        await asyncio.wait({opening})
        if opening.exception() is None:
            opening.result().close()
        raise


async def _write(pieces: AsyncIterable[bytes], file: IO[bytes]) -> None:
    async for piece in pieces:
        await asyncio.to_thread(file.write, piece)
    await asyncio.to_thread(file.flush)


async def _need_room(size: int, folder: AttemptFolder, values: Values) -> None:
    """Raise OSError unless the disk has room for large files, and for the log beside them."""
    if size > BYTES_MAX:
        await values.local.give_way(size)
        if (await asyncio.to_thread(shutil.disk_usage, folder.directory)).free < size + RESERVE_BYTES[0]:
            raise OSError(errno.ENOSPC, f"too little space for values of {size} bytes")
