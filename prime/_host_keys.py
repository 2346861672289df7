"""The check of an SFTP server against `trigger.files.host_key`, which happens before any credentials are sent."""

from __future__ import annotations

import re
from base64 import b64decode, b64encode
from collections.abc import Collection
from hashlib import sha256
from importlib import import_module
from typing import Any, Final, NamedTuple

_ALGORITHMS: Final = {  # with which a server can prove that it has a key of each type
    "ssh-ed25519": ("ssh-ed25519",),
    "ecdsa-sha2-nistp256": ("ecdsa-sha2-nistp256",),
    "ecdsa-sha2-nistp384": ("ecdsa-sha2-nistp384",),
    "ecdsa-sha2-nistp521": ("ecdsa-sha2-nistp521",),
    "ssh-rsa": ("rsa-sha2-512", "rsa-sha2-256", "ssh-rsa"),
}
_FINGERPRINT: Final = re.compile(r"(SHA256:[A-Za-z0-9+/]{43})=?")
_PUBLIC_KEY: Final = re.compile(rf"(?:[^@\s]\S* +)?({'|'.join(_ALGORITHMS)}) +(AAAA[A-Za-z0-9+/]+=*)(?: .*)?")


class HostKey(NamedTuple):
    """A key that a server may have. type: "" if only the fingerprint is known."""

    fingerprint: str
    type: str


def parse_host_key(text: str) -> HostKey:
    """Return the key in a line of `known_hosts` or a `.pub` file, or for a SHA256 fingerprint. Raises ValueError."""
    if found := _FINGERPRINT.fullmatch(text.strip()):
        return HostKey(found[1], "")
    if (found := _PUBLIC_KEY.fullmatch(text.strip())) and len(found[2]) % 4 == 0:
        return HostKey(_fingerprint(b64decode(found[2])), found[1])
    raise ValueError("expected the server's public key, such as `ssh-ed25519 AAAA...`, or its `SHA256:...` fingerprint")


def _fingerprint(key: bytes) -> str:
    return "SHA256:" + b64encode(sha256(key).digest()).decode().rstrip("=")


def connection_options(texts: Collection[str]) -> dict[str, Any]:
    """Return the options with which fsspec connects only to a server that has one of these keys."""
    keys = [parse_host_key(text) for text in texts]

    def check(_policy: object, _client: object, host: str, key: Any) -> None:
        fingerprint = _fingerprint(key.asbytes())
        if all(fingerprint != known.fingerprint for known in keys):
            cure = "ask the server's operator whether its key has changed, and only then update `host_key`"
            raise ConnectionError(f"{host} has the unexpected {key.get_name()} host key {fingerprint}; {cure}")

    policy = type("KnownKeys", (import_module("paramiko").MissingHostKeyPolicy,), {"missing_host_key": check})
    types = {key.type for key in keys}
    if "" in types:
        return {"host_key_policy": policy}
    # A server usually has keys of several types, and presents only the one that the client prefers.
    others = [algorithm for kind, algorithms in _ALGORITHMS.items() if kind not in types for algorithm in algorithms]
    return {"host_key_policy": policy, "disabled_algorithms": {"keys": others}}
