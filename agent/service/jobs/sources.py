"""The stored files of jobs, from which a large apply and a rollback read them (docs/design/deployments.md)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from itertools import batched
from typing import Final

import msgspec

from agent.errors import Refusal
from agent.security.keyring import SecretError
from agent.service.auth.caller import Caller
from agent.service.context import Context, JobFile
from agent.service.file_archives import FileArchives
from agent.store.blobs import name_of
from agent.store.errors import BlobError

RECEIPT_MS: Final = 30 * 60_000  # retention keeps unreferenced blobs for twice as long
LOADED_AT_ONCE: Final = 200  # jobs with their assets


class Source(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """A `JobFile` whose assets and archives are stored, and named by their hashes."""

    path: str
    text: str
    assets: dict[str, str] = {}
    parents: list[tuple[str, str]] = []
    executable: list[str] = []
    files: dict[str, str] = {}
    matches: list[str] = []
    ignored: list[str] = []  # only while it is staged


class _Receipt(msgspec.Struct, frozen=True):
    at_ms: int
    sources: dict[str, list[str]]


def source_of(file: JobFile, assets: dict[str, str]) -> Source:
    """Return the stored form of a job's files. assets: their hashes, by path."""
    return Source(
        file.path, file.text, assets, [*file.parents], sorted(file.executable), {**file.files}, [*file.matches]
    )


def encoded(source: Source) -> bytes:
    """Return the blob of a source."""
    return msgspec.json.encode(source, order="deterministic")


async def load_sources(context: Context, digests: Sequence[str]) -> AsyncIterator[list[JobFile]]:
    """Yield stored jobs, a few at a time. Their archives are then on this agent too. Raises BlobError."""

    def read(some: Iterable[str]) -> list[JobFile]:
        return [_file(context, msgspec.json.decode(context.blobs.get(digest), type=Source)) for digest in some]

    for some in batched(digests, LOADED_AT_ONCE, strict=False):
        try:
            files = await asyncio.to_thread(read, some)
        except BlobError:  # another agent has stored them
            for digest in some:
                source = msgspec.json.decode(await context.load(digest), type=Source)
                await context.fetch_missing(source.assets.values())
            files = await asyncio.to_thread(read, some)
        await context.fetch_missing({digest for file in files for digest in file.files.values()})
        yield files


def _file(context: Context, source: Source) -> JobFile:
    assets = {path: context.blobs.get(digest) for path, digest in source.assets.items()}
    return JobFile(
        source.path,
        source.text,
        assets,
        source.parents,
        source.executable,
        source.files,
        matches=source.matches,
        ignored=source.ignored,
    )


async def stage(
    context: Context, archives: FileArchives, project: str, files: Mapping[str, Sequence[JobFile]], caller: Caller
) -> bytes:
    """Store some jobs of a large apply, by namespace, and return their receipt. Nothing is applied. Raises Refusal.

    The receipt is sealed, because a hash alone is no right to a blob (P8).
    """
    every = [file for some in files.values() for file in some]
    listings = await archives.receive(project, every, caller, store=True)

    def hashes(file: JobFile) -> dict[str, str]:
        return {path: name_of(data) for path, data in file.assets.items()}

    def encode(some: Sequence[JobFile]) -> list[bytes]:
        return [
            encoded(msgspec.structs.replace(source_of(file, hashes(file)), ignored=[*file.ignored])) for file in some
        ]

    await context.store([data for file in every for data in file.assets.values()], also=listings)
    sources = {name: await context.store(await asyncio.to_thread(encode, some)) for name, some in files.items()}
    receipt = msgspec.json.encode(_Receipt(context.now_ms(), sources)).decode()
    return context.keyring.encrypt(receipt, context=_sealed_for(project, caller))


def redeem(context: Context, project: str, receipts: Iterable[bytes], caller: Caller) -> dict[str, list[str]]:
    """Return the sources that a caller has staged, by namespace. Raises Refusal("invalid_receipt")."""
    refusal = Refusal("invalid_receipt", "a receipt has expired, or belongs to another apply; apply again", 422)
    sources: dict[str, list[str]] = {}
    for sealed in receipts:
        try:
            text = context.keyring.decrypt(sealed, context=_sealed_for(project, caller))
        except SecretError:
            raise refusal from None
        receipt = msgspec.json.decode(text, type=_Receipt)
        if context.now_ms() > receipt.at_ms + RECEIPT_MS:
            raise refusal
        for namespace, digests in receipt.sources.items():
            sources.setdefault(namespace, []).extend(digests)
    return sources


def _sealed_for(project: str, caller: Caller) -> str:
    return f"receipt of {caller.principal} for {project}"
