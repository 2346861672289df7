"""Where no request goes, whatever a user's spec says."""

from __future__ import annotations

import asyncio
import socket
from asyncio.selector_events import BaseSelectorEventLoop

import pytest
from yarl import URL

from agent import outbound_http
from agent.jobspec.render.http_dependency import HttpRequest
from agent.leader.http_sensors import get
from agent.leader.notify.post import DeliveryResult, Message, WebhookClient
from agent.outbound_http import ReservedAddress, check, checked_socket, reserved
from agent.util.proxies import Proxy
from tests.api.harness import in_loop
from tests.leader.addresses import closed_port
from tests.leader.proxy_server import proxying
from tests.leader.receivers import receiver


@pytest.mark.parametrize(
    "address",
    [
        "169.254.169.254",
        "fe80::1",
        "fe80::1%eth0",
        "::ffff:169.254.169.254",
        "::169.254.169.254",
        "::ffff:0:169.254.169.254",
        "64:ff9b::a9fe:a9fe",
        "64:ff9b:1::a9fe:a9fe",
        "2002:a9fe:a9fe::1",
        "fd00:ec2::254",
        "fd00:ec2::23",
        "fd20:ce::254",
        "100.100.100.200",
        "0.0.0.0",
        "::",
        "224.0.0.1",
    ],
)
def test_reserved_addresses(address: str) -> None:
    assert reserved(address)


@pytest.mark.parametrize(
    "address", ["127.0.0.1", "10.1.2.3", "8.8.8.8", "2001:db8::1", "::1", "::ffff:10.0.0.1", "64:ff9b::a01:203"]
)
def test_addresses_that_an_endpoint_may_have(address: str) -> None:
    assert not reserved(address)


def test_what_is_no_address_is_a_name_that_is_looked_at_when_it_is_resolved() -> None:
    check(URL("http://169.254.169.254.example/"))
    check(URL("/no/host"))
    with pytest.raises(ReservedAddress):
        check(URL("http://[::ffff:169.254.169.254]:80/"))


@pytest.mark.parametrize("proxy", [None, Proxy("http://127.0.0.1:3128")])
@pytest.mark.parametrize(
    "host",
    [
        *("169.254.169.254", "169.254.169.254.", "0xa9fea9fe", "2852039166", "169.254.43518", "0251.0376.0251.0376"),
        *("[::ffff:a9fe:a9fe]", "[fe80::1%25lo]", "①⑥⑨.254.169.254", "169。254。169。254", "0.0.0.0", "[::]", "0"),
    ],
)
def test_p8_a_reserved_address_is_not_asked_however_it_is_written(
    host: str, proxy: Proxy | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    connected: list[object] = []

    async def connect(_loop: object, _sock: socket.socket, address: object) -> None:
        connected.append(address)  # without the guard, nothing leaves this machine either
        raise ConnectionRefusedError

    monkeypatch.setattr(BaseSelectorEventLoop, "sock_connect", connect)

    async def ask() -> tuple[bool, str]:
        async with outbound_http.session(1, proxy) as session:
            return await get(session, HttpRequest(url=f"http://{host}:1/", headers={}, params={}))

    met, _why = asyncio.run(ask())
    assert not met
    assert connected == []


def test_p8_an_address_is_judged_as_it_is_connected_to() -> None:
    """Whatever was looked at before: a name server may say something else the second time."""
    with pytest.raises(ReservedAddress):
        checked_socket((socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", ("169.254.169.254", 80)))
    checked_socket((socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", ("127.0.0.1", 80))).close()


# -- through a proxy ---------------------------------------------------------------------------------------------------


@in_loop
async def test_an_entry_with_a_port_applies_to_that_port_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    resolve = socket.getaddrinfo  # every name is this host
    monkeypatch.setattr(socket, "getaddrinfo", lambda _host, *rest, **more: resolve("127.0.0.1", *rest, **more))
    async with receiver() as server, proxying(port := int(server.url.rpartition(":")[2])) as proxy:
        async with WebhookClient.open(1, Proxy(proxy.url, (f"hooks.invalid:{port}",))) as client:
            for url in (f"http://hooks.invalid:{port}/a", "http://hooks.invalid/b"):
                assert await client.send(Message(url, {}, b"")) == DeliveryResult()
        assert proxy.asked == ["POST http://hooks.invalid/b HTTP/1.1"]


@in_loop
async def test_requests_go_through_the_proxy_which_alone_resolves_their_names() -> None:
    async with receiver() as server, proxying(int(server.url.rpartition(":")[2])) as proxy:
        async with WebhookClient.open(1, Proxy(proxy.url, ("127.0.0.0/8",))) as client:
            sent = await client.send(Message("http://hooks.invalid/a", {}, b"through"))
            direct = await client.send(Message(f"{server.url}/b", {}, b"direct"))
            without_tls = await client.send(Message("https://hooks.invalid/c", {}, b""))
        assert (sent, direct) == (DeliveryResult(), DeliveryResult())
        assert [*map(len, (server.got["/a"], server.got["/b"]))] == [1, 1]
        assert proxy.asked == ["POST http://hooks.invalid/a HTTP/1.1", "CONNECT hooks.invalid:443 HTTP/1.1"]
        assert "TLS" in without_tls.error


@in_loop
async def test_a_proxy_that_does_not_help_is_named_and_asked_again() -> None:
    async with receiver() as server, proxying(int(server.url.rpartition(":")[2]), refusal=407) as proxy:
        with closed_port() as closed:
            for url, why in (
                (proxy.url, "the proxy refused the request: HTTP 407"),
                (closed, "cannot connect to the proxy"),
            ):
                async with WebhookClient.open(1, Proxy(url)) as client:
                    result = await client.send(Message("https://hooks.invalid/", {}, b""))
                assert result.error.startswith(why)
                assert not result.final
