"""Requests to addresses from jobs: bounded, and never to a reserved address.

They are webhooks, HTTP dependencies and mail servers. The providers of sign-on are treated in the same way.

An agent can reach addresses that its users may not, above all the one where a cloud gives a host its credentials. So
reserved addresses are refused, whatever name leads to them, and no redirects are followed. Source: OWASP, "Server-Side
Request Forgery Prevention".

Through a proxy (`Proxy`), only the proxy resolves names, so it decides which ones may be reached.
"""

from __future__ import annotations

import asyncio
import ipaddress
import os
import socket
import ssl
from collections.abc import AsyncIterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from functools import partial
from typing import Final

import aiohappyeyeballs
import aiohttp
from aiohttp import AddrInfoType
from aiohttp.abc import AbstractResolver, ResolveResult
from yarl import URL, Query

from agent.util.proxies import Proxy

TIMEOUT_S: Final = 10.0  # for a request, from name resolution to the response
NEXT_ADDRESS_S: Final = 0.25  # after which a connection to the next address of a host is tried too (RFC 8305)
METADATA: Final = frozenset(
    map(
        ipaddress.ip_address,
        (
            *("100.100.100.200", "168.63.129.16", "192.0.0.192"),  # Alibaba, Azure, Oracle's classic one
            *("fd00:ec2::254", "fd00:ec2::23"),  # AWS: hosts, and pods of EKS
            *("fd20:ce::254", "fd00:c1::a9fe:a9fe", "fd00:42::42"),  # Google, Oracle, Scaleway
        ),
    )
)
_IPV4_AT_THE_END: Final = tuple(
    map(
        ipaddress.IPv6Network,
        # compatible and mapped (RFC 4291), translated (RFC 2765), NAT64 (RFC 6052) and that of one network (RFC 8215)
        ("::/96", "::ffff:0:0/96", "::ffff:0:0:0/96", "64:ff9b::/96", "64:ff9b:1::/48"),
    )
)


class ReservedAddress(OSError):
    """The address of a host is reserved."""


def reserved(address: str) -> bool:
    """Whether requests to an IP address are refused.

    That applies to link-local addresses, where clouds keep their metadata, and to addresses that no host has. Raises
    ValueError if the text is not an address.
    """
    ip = ipaddress.ip_address(address.partition("%")[0])
    if isinstance(ip, ipaddress.IPv6Address):
        at_the_end = any(ip in network for network in _IPV4_AT_THE_END)
        inner = ipaddress.IPv4Address(int(ip) & 0xFFFFFFFF) if at_the_end else ip.sixtofour
        if inner is not None:
            return reserved(str(inner))
    return ip.is_link_local or ip.is_multicast or ip.is_unspecified or ip in METADATA


def check(url: URL) -> None:
    """Raise ReservedAddress if the host of a URL is a reserved address. A name is checked when it is resolved."""
    try:  # as the resolver reads it, for which 2852039166 is an address too
        found = socket.getaddrinfo((url.host or "").partition("%")[0].rstrip("."), None, flags=socket.AI_NUMERICHOST)
    except OSError, UnicodeError:  # a name
        return
    if any(reserved(str(at[0])) for *_, at in found):
        raise ReservedAddress("a reserved address")


def why(error: OSError) -> str:
    """Return why a connection failed, without the address, which may contain a secret."""
    if isinstance(error, ReservedAddress):
        return str(error)
    return os.strerror(error.errno) if error.errno is not None and error.errno > 0 else "no such host"


class Resolver(AbstractResolver):
    """The system's resolver without reserved addresses, so that a name cannot lead to one.

    It has its own threads: a name server that hangs must not block the threads that do the agent's disk I/O.
    """

    def __init__(self, threads: int) -> None:
        self._pool = ThreadPoolExecutor(threads, thread_name_prefix="names")

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_UNSPEC
    ) -> list[ResolveResult]:
        """Return the addresses of a host. Raises OSError."""
        look = partial(socket.getaddrinfo, host, port, family, socket.SOCK_STREAM)
        addresses_found = await asyncio.get_running_loop().run_in_executor(self._pool, look)
        addresses = [(str(at[0]), kind, proto) for kind, _type, proto, _name, at in addresses_found]
        if any(reserved(address) for address, _kind, _proto in addresses):
            raise ReservedAddress("its name leads to a reserved address")
        return [
            ResolveResult(hostname=host, host=address, port=port, family=kind, proto=proto, flags=socket.AI_NUMERICHOST)
            for address, kind, proto in addresses
        ]

    async def close(self) -> None:
        """Close the resolver without waiting for running lookups."""
        self._pool.shutdown(wait=False, cancel_futures=True)


def checked_socket(at: AddrInfoType) -> socket.socket:
    """Return a socket for a connection to an address. The address is checked here, whatever its origin.

    Raises ReservedAddress.
    """
    family, kind, protocol, _name, address = at
    if reserved(str(address[0])):
        raise ReservedAddress("a reserved address")
    return socket.socket(family, kind, protocol)


async def connect(resolver: Resolver, host: str, port: int) -> socket.socket:
    """Return a connected socket, for protocols other than HTTP. Raises OSError, and ReservedAddress."""
    found = await resolver.resolve(host, port)
    addresses: list[AddrInfoType] = [
        (at["family"], socket.SOCK_STREAM, at["proto"], "", (at["host"], at["port"])) for at in found
    ]
    return await aiohappyeyeballs.start_connection(
        addresses, happy_eyeballs_delay=NEXT_ADDRESS_S, socket_factory=checked_socket
    )


class Client:
    """A client for requests. Use `session` to open one."""

    def __init__(self, session: aiohttp.ClientSession, proxy: Proxy) -> None:
        self._session = session
        self._proxy = proxy

    @asynccontextmanager
    async def request(
        self, method: str, url: URL, *, headers: Mapping[str, str], params: Query = None, data: bytes | None = None
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Send a request. Redirects are not followed. Raises ReservedAddress, ClientError, OSError, ValueError."""
        check(url)
        way = self._proxy.way_to(url.raw_host or "", url.port)
        async with self._session.request(
            method, url, headers=headers, params=params, data=data, allow_redirects=False, proxy=way
        ) as response:
            yield response


@asynccontextmanager
async def session(
    connections: int, proxy: Proxy | None = None, tls: ssl.SSLContext | None = None
) -> AsyncIterator[Client]:
    """Open a client for requests: one connection per request, no cookies.

    Args:
        connections: the maximum at a time.
        tls: None trusts the system's CAs.
    """
    connector = aiohttp.TCPConnector(
        limit=connections,
        ssl=tls or True,
        resolver=Resolver(connections),
        use_dns_cache=False,
        force_close=True,
        socket_factory=checked_socket,
    )
    async with aiohttp.ClientSession(
        connector=connector,
        timeout=aiohttp.ClientTimeout(total=TIMEOUT_S),
        cookie_jar=aiohttp.DummyCookieJar(),
        headers={"User-Agent": "prime"},
    ) as opened:
        yield Client(opened, proxy or Proxy())
