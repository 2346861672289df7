"""The client's connections, direct or through a proxy, and what their failures mean."""

from __future__ import annotations

import ssl
from base64 import b64encode
from collections.abc import Iterator, Mapping
from typing import Final
from urllib.parse import unquote_to_bytes, urlsplit

import urllib3
from urllib3 import exceptions

from agent.client.errors import Unreachable
from agent.client.uploads import FileBody
from agent.util.proxies import Proxy

CONNECT_S: Final = 3.0
PROXY_CONNECT_S: Final = 10.0  # includes the proxy's own name lookup and connection
SENDING_S: Final = 60.0  # for a piece of a file; an agent may first wait for other uploads
PIECE_BYTES: Final = 64 * 1024
PORTS: Final = {"http": 80, "https": 443}
_NO_TUNNEL: Final = "Tunnel connection failed: "  # how http.client begins its error, before the status


class _ProxyFailed(exceptions.HTTPError):
    """The proxy gave no connection to the host, so the request was not sent."""


class Connections:
    """Pools of connections: one for direct requests, and one for each proxy that is used."""

    def __init__(self, ca: str | None, proxies: Mapping[str, Proxy]) -> None:
        """Prepare them, without opening any. ca, proxies: as for `Client`."""
        if ca is None:
            urllib3.disable_warnings(exceptions.InsecureRequestWarning)
        self._ca = ca
        self._proxies = proxies
        self._pools: dict[Proxy | None, urllib3.PoolManager] = {}

    def proxy_for(self, url: str) -> Proxy | None:
        """Return the proxy for requests to a URL, None if they are direct."""
        parts = urlsplit(url)
        proxy = self._proxies.get(parts.scheme)
        return proxy if proxy and proxy.way_to(parts.hostname or "", parts.port or PORTS[parts.scheme]) else None

    def shown(self, host: str) -> str:
        """Return a host for a message, with its proxy and without that proxy's password."""
        proxy = self.proxy_for(host)
        return host if proxy is None else f"{host} through the proxy {_address(proxy)} ({proxy.variable})"

    def request(
        self,
        method: str,
        url: str,
        data: bytes | FileBody | None,
        headers: Mapping[str, str],
        *,
        limit_s: float | None,
        read_s: float,
        stream: bool,
    ) -> urllib3.BaseHTTPResponse:
        """Send one request. Raises urllib3's HTTPError, OSError, and Unreachable if the proxy's URL is not valid."""
        proxy = self.proxy_for(url)
        if proxy not in self._pools:
            self._pools[proxy] = self._new_pool(proxy)
        connect_s = PROXY_CONNECT_S if proxy else CONNECT_S
        if isinstance(data, FileBody):  # urllib3 uses this limit for each write too
            connect_s = SENDING_S
        timeout = urllib3.Timeout(total=limit_s, connect=connect_s, read=read_s)
        try:
            return self._pools[proxy].request(
                method, url, body=data, headers=headers, preload_content=not stream, timeout=timeout, redirect=False
            )
        except (exceptions.ProxyError, exceptions.ProtocolError) as error:
            if proxy is None:
                raise
            raise _of_proxy(error.args[-1]) from error

    def _new_pool(self, proxy: Proxy | None) -> urllib3.PoolManager:
        ca = self._ca or None
        check = "CERT_NONE" if self._ca is None else "CERT_REQUIRED"
        if proxy is None:
            return urllib3.PoolManager(retries=False, ca_certs=ca, cert_reqs=check)
        address = _address(proxy)
        headers = {}
        context = None
        if login := urlsplit(proxy.url).netloc.rpartition("@")[0]:
            pair = unquote_to_bytes(login if ":" in login else f"{login}:")
            headers["Proxy-Authorization"] = f"Basic {b64encode(pair).decode()}"
        if address.startswith("https:"):  # the agents' CA need not be that of the proxy
            context = ssl.create_default_context()
            if ca:
                context.load_verify_locations(ca)
        return urllib3.ProxyManager(
            address, proxy_headers=headers, proxy_ssl_context=context, retries=False, ca_certs=ca, cert_reqs=check
        )


def _address(proxy: Proxy) -> str:
    """Return the URL of a proxy without user and password. Raises Unreachable if it is not valid."""
    try:
        parts = urlsplit(proxy.url)
        rest = parts.path + parts.query + parts.fragment  # with an `@`, what looks like the host is part of a login
        if parts.scheme in PORTS and parts.hostname and parts.port != 0 and "@" not in rest:
            return str(urllib3.util.parse_url(f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"))
    except ValueError:  # its text can contain the password
        pass
    raise Unreachable(
        f"{proxy.variable}: expected the URL of an HTTP proxy, such as http://USER:PASSWORD@proxy.example.com:3128, "
        "with any special characters in the password percent-encoded. To connect directly, add the agent to NO_PROXY"
    )


def _of_proxy(cause: BaseException) -> exceptions.HTTPError:
    """Return the error for a failed request through a proxy.

    urllib3 also raises ProxyError if the connection closes after the request was sent, so only the cause counts.
    """
    if str(cause).startswith(_NO_TUNNEL):
        status = str(cause).removeprefix(_NO_TUNNEL)
        advice = "; add USER:PASSWORD@ to its URL" if status.startswith("407") else ""
        return _ProxyFailed(f"the proxy responded with HTTP {status}{advice}")
    if never_sent(cause):
        return _ProxyFailed(f"cannot connect to the proxy: {short(cause)}")
    if "WRONG_VERSION_NUMBER" in str(cause):
        return _ProxyFailed("the proxy does not use TLS; start its URL with http://")
    return exceptions.ProtocolError("Connection aborted.", cause)


def pieces(response: urllib3.BaseHTTPResponse) -> Iterator[bytes]:
    """Yield a body as it arrives. Some proxies pass it on without chunks, and `stream` would wait for a full piece."""
    if response.chunked:
        yield from response.stream(PIECE_BYTES)
    else:
        yield from iter(lambda: response.read1(PIECE_BYTES), b"")


def never_sent(error: BaseException) -> bool:
    """Return whether the error occurred before the request was sent."""
    unconnected = (exceptions.NewConnectionError, exceptions.ConnectTimeoutError, _ProxyFailed)
    return isinstance(error, unconnected) or _distrusted(error) is not None


def _distrusted(error: BaseException) -> str | None:
    """Return why a certificate was rejected, None for other errors."""
    cause = error.args[0] if error.args else None
    return cause.verify_message if isinstance(cause, ssl.SSLCertVerificationError) else None


def short(error: BaseException) -> str:
    """Return the cause of an error, without class names and object numbers."""
    if isinstance(error, _ProxyFailed):
        return str(error)
    if (distrusted := _distrusted(error)) is not None:
        return f"the TLS certificate is not trusted: {distrusted}; pass the CA certificate with --ca FILE or PRIME_CA"
    cause = error.args[-1] if isinstance(error, exceptions.ProtocolError) else error
    text = str(cause)
    return text.rpartition(": ")[2] if "Connection" in text else text or type(error).__name__
