"""The HTTP socket itself: TLS with certificates that change, and how much of an agent strangers can take (P8, P12)."""

from __future__ import annotations

import asyncio
import json
import shutil
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
from aiohttp import web

from agent.api.server import http_server
from agent.api.server.connection_limits import ConnectionLimiter
from agent.api.server.listener import Listener, build_waiting_app
from agent.api.tls import Certificate
from agent.errors import ConfigError
from tests.api.harness import in_loop
from tests.framework import certificates

ASKED = b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n"


@asynccontextmanager
async def opened(certificate: Certificate | None = None, connections_max: int = 100) -> AsyncIterator[Listener]:
    """A door, and an application behind it."""
    door = Listener.open("127.0.0.1:0", "--http", certificate, connections_max)
    try:
        await door.show(build_waiting_app(lambda: "it waits"))
        yield door
    finally:
        await door.close()


@asynccontextmanager
async def connected(
    door: Listener, ca: Path | None = None
) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    """A connection, which is closed at the end."""
    host, port = door.here.split(":")
    context = ssl.create_default_context(cafile=ca) if ca is not None else None
    reader, writer = await asyncio.open_connection(host, int(port), ssl=context)
    try:
        yield reader, writer
    finally:
        writer.close()
        with suppress(ConnectionError):  # the agent was first
            await writer.wait_closed()


async def status(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> int:
    """Of the answer to a question whether it lives. The connection stays."""
    writer.write(ASKED)
    head = await reader.readuntil(b"\r\n\r\n")
    await reader.readexactly(int(head.lower().partition(b"content-length: ")[2].partition(b"\r")[0]))
    return int(head.split()[1])


async def ask(door: Listener, ca: Path) -> int:
    async with connected(door, ca) as connection:
        return await status(*connection)


@pytest.mark.parametrize("turns", range(5))
@in_loop
async def test_a_request_that_is_sent_before_the_application_changes_is_answered(turns: int) -> None:
    async with opened() as door:
        host, port = door.here.split(":")
        with socket.create_connection((host, int(port))) as asking:
            asking.setblocking(False)
            asking.send(ASKED)
            for _ in range(turns):  # of the loop, in one of which the server accepts
                await asyncio.sleep(0)
            await door.show(build_waiting_app(lambda: "it still waits"))
            async with asyncio.timeout(20):
                assert (await asyncio.get_running_loop().sock_recv(asking, 100)).startswith(b"HTTP/1.1 200 ")


@in_loop
async def test_who_is_told_to_wait_asks_again_on_a_new_connection() -> None:
    """The old one would end under his next question, when the agent has more to say: was that done or not?"""
    async with opened() as door, connected(door) as (reader, writer):
        writer.write(ASKED.replace(b"/healthz", b"/api/v1/cluster"))
        async with asyncio.timeout(30):
            answer = await reader.read()  # up to its end
        assert answer.startswith(b"HTTP/1.1 503 ")


@in_loop
async def test_a_renewed_certificate_counts_from_the_next_connection_on(tmp_path: Path) -> None:
    first, key = certificates.make(tmp_path)
    kept = Path(shutil.copy(first, tmp_path / "kept.pem"))
    async with opened(Certificate(first, key)) as door:
        assert door.scheme == "https"
        async with connected(door, kept) as before:
            assert await status(*before) == 200
            certificates.make(tmp_path)
            assert await ask(door, first) == 200
            with pytest.raises(ssl.SSLCertVerificationError):
                await ask(door, kept)
            assert await status(*before) == 200, "who is connected stays"


@in_loop
async def test_a_certificate_that_is_half_replaced_is_not_in_use(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    first, key = certificates.make(tmp_path)
    kept = Path(shutil.copy(first, tmp_path / "kept.pem"))
    other, other_key = certificates.make(tmp_path, "other")
    async with opened(Certificate(first, key)) as door:
        other.replace(first)
        for _ in range(2):
            assert await ask(door, kept) == 200
        assert [one.levelname for one in caplog.records if hasattr(one, "error")] == ["WARNING"]
        other_key.replace(key)
        assert await ask(door, first) == 200
        key.unlink()
        assert await ask(door, first) == 200


def test_files_that_cannot_be_used_are_refused_with_the_reason(tmp_path: Path) -> None:
    good, key = certificates.make(tmp_path)
    _other, other_key = certificates.make(tmp_path, "other")
    locked, locked_key = certificates.make(tmp_path, "locked", password=b"secret")
    for pair, reason in (
        ((good, other_key), "cannot be used"),
        ((locked, locked_key), "password"),
        ((tmp_path / "none.pem", key), "No such file"),
        ((key, key), "cannot be used"),
    ):
        with pytest.raises(ConfigError, match=reason):
            Certificate(*pair)
    key.chmod(0o644)
    with pytest.raises(ConfigError, match="chmod o="):
        Certificate(good, key)


def test_a_certificate_that_is_too_old_is_said(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    Certificate(*certificates.make(tmp_path, days=-1))
    assert (caplog.records[0].levelname, "expired" in caplog.text) == ("WARNING", True)
    assert "good_until" in caplog.records[0].__dict__


@in_loop
async def test_p12_one_address_gets_half_of_all_connections(tmp_path: Path) -> None:
    async with opened(connections_max=4) as door, connected(door) as first:
        assert await status(*first) == 200
        async with connected(door) as second, connected(door) as third:
            assert await status(*second) == 200
            head, body = (await third[0].read()).split(b"\r\n\r\n")
            assert b" 503 " in head.splitlines()[0]
            assert b"Retry-After: 1" in head.splitlines()
            assert json.loads(body)["code"] == "too_many_connections"
        answered = b""
        while answered != b"200":  # the agent hears in its own time that the second has left
            async with connected(door) as (reader, _writer):
                _writer.write(ASKED)
                answered = (await reader.readline()).split()[1]


@in_loop
async def test_p12_who_says_nothing_under_tls_has_a_place_as_well(tmp_path: Path) -> None:
    certificate, key = certificates.make(tmp_path)
    held = Certificate(certificate, key)
    async with opened(held, connections_max=2) as door, connected(door), connected(door) as (reader, _writer):
        assert await reader.read() == b""


def test_p12_places_are_counted_in_all_and_given_back() -> None:
    crowd = ConnectionLimiter(4)
    assert [crowd.enter(host) for host in ("a", "a", "b")] == [""] * 3
    assert "your address" in crowd.enter("a")
    assert "your address" in crowd.enter("b")
    assert crowd.enter("c") == "", "two addresses cannot keep out a third one"
    assert "4 connections" in crowd.enter("d")
    crowd.leave("a")
    assert crowd.enter("d") == ""
    for host in ("a", "b", "c", "d"):
        crowd.leave(host)
    assert len(crowd) == 0


@pytest.mark.parametrize("sent", [b"", b"GET /healthz HTTP/1.1\r\nHost: loc"])
@pytest.mark.parametrize("before", [0, 1])
@in_loop
async def test_p12_a_request_that_does_not_come_to_its_end_is_not_waited_for(
    monkeypatch: pytest.MonkeyPatch, sent: bytes, before: int
) -> None:
    monkeypatch.setattr(http_server, "HEAD_WAIT_S", 0.2)
    async with opened() as door, connected(door) as (reader, writer):
        for _ in range(before):
            assert await status(reader, writer) == 200
        if before and not sent:
            return  # it may ask again when it likes
        writer.write(sent)
        assert await reader.read() == b""


@in_loop
async def test_a_connection_stays_open_though_its_last_request_was_answered_before_its_body_came(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Else a balancer that keeps connections sends its next request into one that closes."""
    monkeypatch.setattr(http_server, "HEAD_WAIT_S", 0.1)
    async with opened() as door, connected(door) as (reader, writer):
        writer.write(ASKED.replace(b"\r\n\r\n", b"\r\nContent-Length: 10\r\n\r\n"))
        head = await reader.readuntil(b"\r\n\r\n")
        await reader.readexactly(int(head.lower().partition(b"content-length: ")[2].partition(b"\r")[0]))
        for half in (b"12345", b"67890"):
            writer.write(half)
            await writer.drain()
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.5):  # the time for a head is over by then
                await reader.read()
        assert await status(reader, writer) == 200


@pytest.mark.parametrize("host", ["[::]", "*"])
@in_loop
async def test_one_socket_serves_ipv4_and_ipv6_and_tells_their_clients_apart(host: str) -> None:
    """P12: limits count by address, and IPv4 addresses in their IPv6 form are all in one network."""
    clients = []

    async def note(request: web.Request) -> web.Response:
        clients.append(request.remote)
        return web.Response()

    app = web.Application()
    app.router.add_get("/healthz", note)
    door = Listener.open(f"{host}:0", "--http")
    try:
        await door.show(app)
        for address in ("127.0.0.1", "::1"):
            reader, writer = await asyncio.open_connection(address, int(door.here.rpartition(":")[2]))
            assert await status(reader, writer) == 200
            writer.close()
            await writer.wait_closed()
    finally:
        await door.close()
    assert clients == ["127.0.0.1", "::1"]
