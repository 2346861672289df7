"""Byte ranges of downloads, and what a client gets if their content cannot be read."""

from contextlib import asynccontextmanager

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from agent.api.server import downloads, problems
from agent.errors import Refusal
from tests.api.harness import in_loop, refusal
from tests.framework.head_requests import body_after_head

DATA = b"0123456789"


@asynccontextmanager
async def serving(data=DATA, readable=None):
    """Serve data one byte at a time. Only the first `readable` bytes can be read."""

    async def read(offset, size):
        for at in range(offset, offset + size):
            if at == readable:
                raise Refusal("gone", "the value has expired", 410)
            yield data[at : at + 1]

    async def handle(request):
        return await downloads.send(request, downloads.Content(len(data), "v1", read), {})

    app = web.Application(middlewares=[problems.middleware])
    app.router.add_get("/", handle)
    async with TestClient(TestServer(app)) as client:
        yield client


@pytest.mark.parametrize(
    ("asked", "sent", "body"),
    [
        ("4-", "4-9", b"456789"),
        ("0-0", "0-0", b"0"),
        ("2-4", "2-4", b"234"),
        ("8-99999999999999999999999", "8-9", b"89"),
        ("-3", "7-9", b"789"),
        ("-30", "0-9", DATA),
    ],
)
@in_loop
async def test_a_range_gets_its_bytes(asked, sent, body):
    async with serving() as client:
        response = await client.get("/", headers={"Range": f"bytes={asked}", "If-Range": '"v1"'})
        assert (response.status, response.headers["Content-Range"]) == (206, f"bytes {sent}/10")
        assert await response.read() == body


@pytest.mark.parametrize(
    ("data", "headers"),
    [
        (DATA, {}),
        (DATA, {"Range": "bytes=4-", "If-Range": '"v0"'}),
        (DATA, {"Range": "bytes=0-1,4-5"}),
        (DATA, {"Range": "bytes=5-2"}),
        (DATA, {"Range": "rows=1-"}),
        (b"", {"Range": "bytes=0-"}),
    ],
)
@in_loop
async def test_everything_is_sent_unless_one_range_of_this_version_is_requested(data, headers):
    async with serving(data) as client:
        response = await client.get("/", headers=headers)
        assert (response.status, await response.read()) == (200, data)
        assert (response.headers["Accept-Ranges"], response.headers["ETag"]) == ("bytes", '"v1"')


@in_loop
async def test_a_range_after_the_end_is_rejected_with_the_size():
    async with serving() as client:
        response = await client.get("/", headers={"Range": "bytes=10-"})
        assert await refusal(response) == (416, "range_not_satisfiable")
        assert response.headers["Content-Range"] == "bytes */10"


@in_loop
async def test_head_gets_the_whole_size_and_no_body():
    async with serving() as client:
        response = await client.head("/", headers={"Range": "bytes=4-"})
        assert (response.status, response.content_length) == (200, 10)
        assert await body_after_head(client.make_url("/")) == b""


@in_loop
async def test_a_failed_read_never_looks_like_a_complete_download():
    async with serving(readable=4) as client:
        with pytest.raises(aiohttp.ClientPayloadError):
            await (await client.get("/")).read()
        assert await refusal(await client.get("/", headers={"Range": "bytes=4-"})) == (410, "gone")
