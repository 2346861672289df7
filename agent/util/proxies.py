"""The rule for which requests go through an HTTP proxy: for the setting `no-proxy` and the variable `NO_PROXY`."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

PORT_MAX: Final = 65535
_ALWAYS_DIRECT: Final = ("localhost", "127.0.0.0/8", "::1", "0.0.0.0", "::")  # noqa: S104  all mean this host
_WITH_PORT: Final = re.compile(r"(\[.*\]|[^:]*):([0-9]{1,5})")
_NAME: Final = re.compile(r"[\w-]+(\.[\w-]+)*")


@dataclass(frozen=True, slots=True)
class Proxy:
    """An HTTP proxy, and the hosts that are reached without it. This host always is.

    Args:
        url: "" means that there is none. It can contain a password.
        direct: names, addresses and networks, each with or without a port. Invalid entries match nothing.
        variable: the environment variable that names the proxy, "" for a setting.
    """

    url: str = field(default="", repr=False)
    direct: tuple[str, ...] = ()
    variable: str = ""

    def way_to(self, host: str, port: int | None) -> str | None:
        """Return the URL of the proxy for requests to a host, None for a direct connection. Resolves no name."""
        if not self.url:
            return None
        entries = filter(None, map(_read, (*_ALWAYS_DIRECT, *self.direct)))
        return None if any(entry.covers(host, port) for entry in entries) else self.url


def from_environment(environment: Mapping[str, str]) -> dict[str, Proxy]:
    """Return the proxy for each scheme that has one. A variable in lower case hides its twin, even if it is empty."""

    def chosen(name: str) -> str:
        return name if name in environment else name.upper()

    direct = tuple(environment.get(chosen("no_proxy"), "").replace(",", " ").split())
    found = {}
    for scheme in ("http", "https"):
        variable = chosen(f"{scheme}_proxy")
        if url := environment.get(variable, "").strip():
            found[scheme] = Proxy(url if "://" in url else f"http://{url}", direct, variable)
    return found


def is_entry(text: str) -> bool:
    """Return whether a text is valid in `Proxy.direct`."""
    return _read(text) is not None


@dataclass(frozen=True, slots=True)
class _Entry:
    """An entry of `Proxy.direct`. hosts: a network, a domain with its subdomains, or `*`. port: None = any."""

    hosts: ipaddress.IPv4Network | ipaddress.IPv6Network | str
    port: int | None

    def covers(self, host: str, port: int | None) -> bool:
        if self.port not in (None, port):
            return False
        try:
            address = ipaddress.ip_address(host.strip("[]").partition("%")[0])
        except ValueError:
            return isinstance(self.hosts, str) and (self.hosts == "*" or f".{_name(host)}".endswith(f".{self.hosts}"))
        if isinstance(self.hosts, str):
            return self.hosts == "*"
        mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
        return address in self.hosts or (mapped is not None and mapped in self.hosts)


def _read(text: str) -> _Entry | None:
    """Return an entry, None if the text is not one."""
    hosts = text.strip()
    port = None
    if found := _WITH_PORT.fullmatch(hosts):
        hosts = found[1]
        port = int(found[2])
        if not 0 < port <= PORT_MAX:
            return None
    with suppress(ValueError):
        return _Entry(ipaddress.ip_network(re.sub(r"^\[(.*)\]", r"\1", hosts), strict=False), port)
    if hosts == "*":
        return _Entry(hosts, port)
    domain = _name(hosts.lstrip("*."))
    return _Entry(domain, port) if _NAME.fullmatch(domain) else None


def _name(host: str) -> str:
    """Return one spelling of a name: lower case, ASCII, without a final dot."""
    name = host.lower().rstrip(".")
    with suppress(UnicodeError):
        return name if name.isascii() else name.encode("idna").decode()
    return name
