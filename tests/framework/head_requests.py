"""A HEAD request on a bare connection, because HTTP clients discard a body that a server should not have sent."""

import asyncio
from contextlib import closing


async def body_after_head(url):
    """Return the bytes that follow the headers of the response."""
    reader, writer = await asyncio.open_connection(url.host, url.port)
    with closing(writer):
        writer.write(
            f"HEAD {url.raw_path_qs} HTTP/1.1\r\nHost: {url.raw_authority}\r\nConnection: close\r\n\r\n".encode()
        )
        await reader.readuntil(b"\r\n\r\n")
        return await reader.read()
