"""The use cases for uploads: store one, check those that a request names, and keep them for its run.

See docs/design/data.md#uploads.
"""

from __future__ import annotations

import asyncio
import hashlib
import secrets
from collections.abc import AsyncIterable, AsyncIterator, Iterator, Mapping
from contextlib import AsyncExitStack, contextmanager
from typing import Final

import msgspec

from agent.cluster.value_replication import Values
from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.jobspec.file_params import FileValue, files_in, safe_name
from agent.jobspec.files.params import Value
from agent.jobspec.jobspec import JobSpec, ParamType
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.submit.param_problems import invalid_params
from agent.store.errors import BlobMissing, ValueGone
from agent.util.shares import Shares
from agent.util.text import printable
from agent.util.value_file import Held, Kind
from prime._contract import VALUE_BYTES_MAX

UNCLAIMED_MAX: Final = 100  # of one namespace (P12)
UNCLAIMED_BYTES_MAX: Final = 1024**3
RECEIVING_MAX: Final = 8  # at a time, each with a piece in memory; one namespace gets at most half of them
ORIGINAL_NAME_MAX: Final = 255  # characters, as on most file systems
TURN_WAIT_S: Final = 30.0
AGAIN_S: Final = 60.0  # after a rejection for lack of room
MISSING: Final = "the upload has expired, or does not exist in this namespace; upload the file again"


class Uploads:
    """The use cases."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._turns = Shares(RECEIVING_MAX)
        self._receiving: dict[str, Held] = {}

    @property
    def _values(self) -> Values:
        if self._context.values is None:
            raise Refusal("no_room", "this agent does not store files", 507, retry_after_s=AGAIN_S)
        return self._context.values

    async def store(self, project: str, job: str, name: str, size: int, pieces: AsyncIterable[bytes]) -> FileValue:
        """Store a file for a job's namespace. When this returns, a majority has it on disk (P1). Raises Refusal.

        pieces: of PIECE_BYTES each, except for the last. None is read unless the file is within all limits.
        """
        row = self._catalog.definition(project, job)
        blob = await self._catalog.job_blob(row)
        if not any(param.type is ParamType.FILE for param in blob.job.params.values()):
            hint = "declare one with `type: file`, or with prime.File"
            raise Refusal("invalid", f"job {job} has no file param", 422, hint=hint)
        if size > VALUE_BYTES_MAX:
            text = f"the file has {size} bytes, and the limit for an upload is {VALUE_BYTES_MAX // 2**20} MiB"
            raise Refusal("too_large", text, 413, hint="put it in object storage, and pass its URL as a param")
        origin = project, row.namespace, job
        now_ms = self._context.now_ms()
        new = Held(secrets.token_hex(16), *origin, "", 0, now_ms, size, kind=Kind.UPLOAD, name=safe_name(name))
        if name != new.name:
            new = msgspec.structs.replace(new, original_name=printable(name)[:ORIGINAL_NAME_MAX])
        async with AsyncExitStack() as stack:
            await self._wait_for_turn(stack, f"{project}/{row.namespace}")
            if not any(_may_repeat(new, held) for held in self._values.local.held.values()):
                self._check_quota(new)
            self._receiving[new.id] = new
            stack.callback(self._receiving.pop, new.id)
            with _storing():
                held = await self._receive(new, pieces)
        with _storing():
            await self._values.spread(held)
        return _value_of(held)

    async def _wait_for_turn(self, stack: AsyncExitStack, scope: str) -> None:
        try:
            async with asyncio.timeout(TURN_WAIT_S):
                await stack.enter_async_context(self._turns.place(scope))
        except TimeoutError as error:
            text = "the agent is receiving too many files; try again"
            raise Refusal("overloaded", text, 429, retry_after_s=5) from error

    async def _receive(self, new: Held, pieces: AsyncIterable[bytes]) -> Held:
        """Store a file here, under an ID that depends only on its namespace, name and content."""
        digest = hashlib.sha256(msgspec.json.encode([new.project, new.namespace, new.name]))

        def final_id() -> str:
            return digest.hexdigest()[:32]

        async def hashed() -> AsyncIterator[bytes]:
            async for piece in pieces:
                await asyncio.to_thread(digest.update, piece)
                yield piece
                del piece  # else it would stay in memory while the next one arrives
            if final_id() not in self._values.local.held:
                self._check_quota(new)

        staged = await self._values.local.put(new, hashed())
        return await self._values.rename(staged, final_id())

    def _check_quota(self, new: Held) -> None:
        """Raise Refusal if a namespace has too many uploads that no run has named."""
        known = {**self._receiving, **self._values.local.held, new.id: new}.values()
        waiting = [held for held in known if held.is_unclaimed and held.scope == new.scope]
        if len(waiting) > UNCLAIMED_MAX or sum(held.size for held in waiting) > UNCLAIMED_BYTES_MAX:
            limit = f"{UNCLAIMED_MAX} files or {UNCLAIMED_BYTES_MAX // 2**30} GiB"
            text = f"namespace {new.namespace} would have more than {limit} of uploads that no run has used"
            hint = "start their runs, or wait up to an hour for them to expire"
            raise Refusal("too_many_uploads", text, 429, retry_after_s=AGAIN_S, hint=hint)

    async def resolved(
        self, project: str, namespace: str, job: JobSpec, params: Mapping[str, Value]
    ) -> tuple[dict[str, Value], dict[str, str]]:
        """Return a run's params with the name and size of each upload, and the bundle's `original_names`.

        Raises Refusal if an upload is missing.
        """
        found = await self._find((project, namespace), files_in(job.params, params))
        values = {**params, **{name: _value_of(held).plain() for name, held in found.items()}}
        return values, {name: held.original_name for name, held in found.items() if held.original_name}

    async def claim(self, bundle: Bundle, run_id: str) -> None:
        """Keep a new run's uploads on a majority for `values-keep`, before the run is proposed (P1). Raises Refusal."""
        found = await self._find((bundle.project, bundle.namespace), files_in(bundle.job.params, bundle.params))
        for held in found.values():
            with _storing():
                await self._values.renew(msgspec.structs.replace(held, run=run_id, at_ms=self._context.now_ms()))

    async def _find(self, scope: tuple[str, str], files: Mapping[str, FileValue]) -> dict[str, Held]:
        """Return the uploads of some params. That of another namespace looks like one that does not exist (P8)."""
        found = {}
        for name, file in files.items():
            try:
                held = await self._values.find(file.upload)
            except ValueGone:
                continue
            except BlobMissing as error:
                raise Refusal("unavailable", str(error), 503, retry_after_s=1) from error
            if held.kind is Kind.UPLOAD and held.scope == scope:
                found[name] = held
        if missing := [name for name in files if name not in found]:
            raise invalid_params(dict.fromkeys(missing, MISSING))
        return found


def _may_repeat(new: Held, held: Held) -> bool:
    return held.kind is Kind.UPLOAD and (held.scope, held.name, held.size) == (new.scope, new.name, new.size)


def _value_of(held: Held) -> FileValue:
    return FileValue(held.id, held.name, held.size)


@contextmanager
def _storing() -> Iterator[None]:
    """Turn the errors of the value store into refusals."""
    try:
        yield
    except ValueGone as error:
        hint = "ask an admin to raise values-max or to free disk space"
        raise Refusal("no_room", f"cannot store the file: {error}", 507, retry_after_s=AGAIN_S, hint=hint) from error
    except BlobMissing as error:
        raise Refusal("unavailable", "too few agents are reachable to store the file", 503, retry_after_s=1) from error
