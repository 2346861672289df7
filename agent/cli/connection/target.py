"""Which agents a command asks, and with which token and CA."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from agent.cli.connection import context_file
from agent.cli.connection.context_file import DEFAULT, Context, Contexts
from agent.cli.lazy import CA, CONTEXT, HOST
from agent.errors import ConfigError
from agent.security import token_file

DEFAULT_HOST: Final = "http://127.0.0.1:9100"
PORT: Final = re.compile(r":[0-9]+(/|$)")


@dataclass(frozen=True, slots=True)
class Target:
    """The agents that a command asks.

    Args:
        hosts: their URLs.
        token: "" = none.
        ca: CA certificate file, "" = the system's CAs.
        withheld: the user's token is not sent, because only a file of the project names these hosts.
        local: they belong to `prime dev`, so no proxy is used, whatever their addresses are.
        context: the name of the context that has them, "" = none does.
    """

    hosts: list[str]
    token: str = field(repr=False)
    ca: str
    withheld: bool = False
    local: bool = False
    context: str = ""


def find(options: Mapping[str, str], host_of_folder: Callable[[], str]) -> Target:
    """Return the agents that a command asks. docs/cli.md has the order of the sources. Raises ConfigError.

    Args:
        options: the values of --host, --context and --ca.
        host_of_folder: returns `host` in the project file, "" if there is none.
    """
    contexts = context_file.read()
    chosen = options.get(CONTEXT, "")
    named = options.get(HOST, "")
    if not chosen and not named:
        named = os.environ.get("PRIME_HOST", "")
    context = None
    if chosen or not named:
        context = _context(contexts, chosen or os.environ.get("PRIME_CONTEXT") or contexts.current)
    text = named or (",".join(context.hosts) if context is not None else host_of_folder())
    hosts = read_hosts(text or DEFAULT_HOST, "--host ")
    if context is None and not chosen:
        context = contexts.of(hosts)
    return replace(_target(options, hosts, context, trusted=bool(named)), context=contexts.name_of(context))


def of_environment(options: Mapping[str, str], name: str, text: str) -> Target:
    """Return the agents at the `host` of an environment. Raises ConfigError if the user names another cluster."""
    hosts = read_hosts(text, f"`host` in environment {name}: ")
    target = find(options, lambda: text)
    if not set(target.hosts).isdisjoint(hosts):
        return target
    contexts = context_file.read()
    if options.get(HOST):
        source = "--host"
        cure = "omit it"
    elif not options.get(CONTEXT) and os.environ.get("PRIME_HOST"):
        source = "PRIME_HOST"
        cure = "unset it"
    else:
        source = f"context {target.context}"
        cure = f"use --context {contexts.name_of(contexts.of(hosts)) or DEFAULT}"
    raise ConfigError(f"environment {name} uses {text}, but {source} points to {','.join(target.hosts)}; {cure}")


def of_project(options: Mapping[str, str], text: str) -> Target:
    """Return the agents that a file of the project names, separated by commas. Raises ConfigError.

    They get the user's token only if they are on this machine, or if --host, PRIME_HOST or a context names them too.
    """
    hosts = read_hosts(text)
    named = options.get(HOST) or os.environ.get("PRIME_HOST", "")
    trusted = bool(named) and set(hosts) <= set(read_hosts(named))
    return _target(options, hosts, context_file.read().of(hosts), trusted=trusted)


def _context(contexts: Contexts, name: str) -> Context | None:
    """Return a context by its name, None for the default one."""
    if name != DEFAULT and name not in contexts.by_name:
        names = ", ".join([DEFAULT, *sorted(contexts.by_name)])
        raise ConfigError(f"unknown context {name!r}; choose one with `prime context use` or --context: {names}")
    return contexts.by_name.get(name)


def _target(options: Mapping[str, str], hosts: list[str], context: Context | None, *, trusted: bool) -> Target:
    ca = options.get(CA) or os.environ.get("PRIME_CA") or (context.ca if context is not None else "")
    if context is not None and context.pid:
        return Target(hosts, context.bearer, ca, local=True)
    if context is None and not trusted and not all(map(_on_this_machine, hosts)):
        return Target(hosts, "", ca, withheld=True)
    return Target(hosts, _token(context), ca)


def _token(context: Context | None) -> str:
    """Return the token from PRIME_TOKEN, else from the file PRIME_TOKEN_FILE, else that of the context."""
    if os.environ.get("PRIME_TOKEN"):
        return token_file.check(os.environ["PRIME_TOKEN"].strip(), "PRIME_TOKEN")
    if os.environ.get("PRIME_TOKEN_FILE"):
        return token_file.read(Path(os.environ["PRIME_TOKEN_FILE"]), "PRIME_TOKEN_FILE")
    if context is not None:
        return context.bearer
    default = context_file.token_path()
    return token_file.read(default, "the token") if os.path.exists(default) else ""  # noqa: PTH110  as in `read`


def read_hosts(text: str, where: str = "") -> list[str]:
    """Return the URLs in a list separated by commas. where: names its source. Raises ConfigError."""
    hosts = [agent_url(url.strip()) for url in text.split(",") if url.strip()]
    for host in hosts or [text]:
        if not _is_url(host):
            raise ConfigError(f"{where}{host!r}: expected the URL of an agent, such as {DEFAULT_HOST}")
    return hosts


def agent_url(host: str) -> str:
    """Return the URL of a host. Without a scheme it is http, with the default port unless the host names another."""
    scheme, colon, address = host.rpartition("://")
    address = address.rpartition("@")[2].rstrip("/")  # a password must not be sent or shown
    port = "" if colon or PORT.search(address) else f":{DEFAULT_HOST.rpartition(':')[2]}"
    return f"{scheme or 'http'}://{address}{port}"


def _is_url(host: str) -> bool:
    """Return whether this is a valid URL for an agent."""
    try:
        parts = urlsplit(host)
        return parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0 and " " not in host
    except ValueError:  # invalid port, or invalid address in brackets
        return False


def _on_this_machine(host: str) -> bool:
    from agent.config.settings import is_loopback

    return is_loopback(urlsplit(host).hostname or "")
