"""Capabilities: the secrets with which attempts call agents. Any agent can check a pod's (docs/design/tasks.md)."""

from __future__ import annotations

import base64
import secrets
from typing import Final

import msgspec

from agent.errors import Refusal
from agent.security.keyring import Keyring, SecretError
from agent.util.ids import AttemptKey
from agent.worker.attempt import LocalAttempt

POD_EXECUTOR: Final = "kubernetes"
# The mask holds back the end of an unfinished line while it can be the beginning of a secret. With these letters, every
# form of a capability begins with U or V, and not with a random letter.
START: Final = "UEE"


def new_capability(attempt: LocalAttempt, keyring: Keyring) -> str:
    """Return a random capability, or for a pod one that names its attempt and has a seal."""
    if attempt.executor != POD_EXECUTOR:
        return START + secrets.token_urlsafe(24)
    try:
        seal = keyring.encrypt("", context=_context(attempt.name))
    except Refusal:  # this agent shares no key with the others, so they leave the check to it
        seal = secrets.token_bytes(24)
    return f"{START}{_encode(msgspec.msgpack.encode(attempt.key))}.{_encode(seal)}"


def attempt_in(capability: str) -> AttemptKey | None:
    """Return the attempt that the capability of a pod claims. None: the text is no such capability."""
    try:
        return msgspec.msgpack.decode(_decode(capability.removeprefix(START).partition(".")[0]), type=AttemptKey)
    except ValueError:
        return None


def is_sealed_for(capability: str, name: str, keyring: Keyring) -> bool:
    """Return whether an agent has made the capability for the attempt with this name, with one of these keys."""
    try:
        keyring.decrypt(_decode(capability.partition(".")[2]), context=_context(name))
    except SecretError, ValueError:
        return False
    return True


def _context(name: str) -> str:
    return f"capability of {name}"  # the name alone is the context of a note that every reader of the pod can see


def _encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def _decode(text: str) -> bytes:
    data = base64.urlsafe_b64decode(f"{text}==")
    if _encode(data) != text:
        raise ValueError("malformed capability")
    return data
