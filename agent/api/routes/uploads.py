"""The route that receives the file of a param (docs/reference/params.md#files)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Annotated, Final

import msgspec
from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

from agent.api.schemas import schema as s
from agent.api.server.routing import BODY_WAIT_S, LATE_BODY, LATE_BODY_S, Routes, Within, context_of
from agent.errors import Refusal
from agent.util.clock import loop_time
from agent.util.value_file import PIECE_BYTES

READ_BYTES: Final = 256 * 1024
ROUTES: Final = Routes()


class UploadQuery(s.Request, frozen=True):
    """`name`: the file's name. Unsafe characters become `_`, and a long name is shortened."""

    name: Annotated[str, msgspec.Meta(min_length=1, max_length=1000)]


class UploadAnswer(s.View, frozen=True):
    """A stored file. Pass this object as the value of a file param, within an hour."""

    upload: str
    name: str
    size: int


@ROUTES.operate(
    "/api/v1/projects/{project}/jobs/{job}/uploads",
    "uploadFile",
    Within.JOB,
    refusals=(408, 411, 413, 415, 422, 507),
    binary_body=True,
    query_of_write=UploadQuery,
)
async def upload(request: web.Request) -> UploadAnswer:
    """Upload a file for a job's file param; the body is the file itself, and repeating the request is safe."""
    info = request.match_info
    size = body_size(request)
    uploads = context_of(request).service.runs.uploads
    file = await uploads.store(info["project"], info["job"], request.query["name"], size, body_pieces(request, size))
    return UploadAnswer(upload=file.upload, name=file.name, size=file.size)


def body_size(request: web.Request) -> int:
    """Return the size of the file. Raises Refusal unless the body is the plain file, with a known length."""
    hint = "send the file itself as the body, as with `curl --data-binary @FILE`"
    if request.content_type.startswith("multipart/"):
        raise Refusal("media_type", "an upload cannot be a multipart form", 415, hint=hint)
    if request.headers.get("Content-Encoding", "identity").strip().lower() != "identity":
        raise Refusal("content_encoding", "an upload cannot have a Content-Encoding", 415, hint=hint)
    if request.content_length is None:
        raise Refusal("length_required", "an upload needs a Content-Length", 411, hint=hint)
    return request.content_length


async def body_pieces(request: web.Request, size: int) -> AsyncIterator[bytes]:
    """Yield the body in the pieces of a value, so that it is never in memory as a whole (P12). Raises Refusal."""
    began_s = loop_time()
    for offset in range(0, size, PIECE_BYTES):
        yield await _read(request, min(PIECE_BYTES, size - offset))
    if loop_time() - began_s >= LATE_BODY_S:
        await request.app[LATE_BODY](request)


async def _read(request: web.Request, size: int) -> bytes:
    piece = bytearray()
    try:
        async with asyncio.timeout(BODY_WAIT_S):
            while len(piece) < size:  # `readexactly` would raise aiohttp's buffer limit to twice this size
                part = await request.content.read(min(READ_BYTES, size - len(piece)))
                if not part:
                    raise Refusal("bad_body", "the upload is shorter than its Content-Length", 400)
                piece += part
    except TimeoutError as error:
        raise Refusal("body_timeout", f"the upload has stalled for {BODY_WAIT_S:.0f} seconds", 408) from error
    except (HttpProcessingError, web.RequestPayloadError, ConnectionError) as error:
        raise Refusal("bad_body", f"the upload was interrupted: {' '.join(str(error).split())}", 400) from error
    return bytes(piece)
