"""The note with the values that an attempt's log must not show, for the agent that continues the copy of that log.

A secret may have changed since the attempt began. The journal and a pod therefore keep the values of the start,
encrypted like stored secrets (docs/design/access.md#masking). An empty note means that there is nothing to mask.
"""

from __future__ import annotations

import base64
from collections.abc import Sequence
from typing import Final

import msgspec

from agent.errors import Refusal
from agent.security.keyring import Keyring, SecretError

UNKNOWN: Final = "?"  # a note without the values


def note_of(values: Sequence[str], keyring: Keyring, attempt_name: str) -> str:
    """Return the note with these values. It is valid for this attempt only."""
    if not values:
        return ""
    try:
        return base64.b64encode(keyring.encrypt(msgspec.json.encode(values).decode(), context=attempt_name)).decode()
    except Refusal:  # this agent shares no key with the others
        return UNKNOWN


def values_in(note: str, keyring: Keyring, attempt_name: str) -> tuple[str, ...] | None:
    """Return the values of a note. None: they are unknown, for example because its key has been dropped since."""
    if not note:
        return ()
    try:
        return msgspec.json.decode(keyring.decrypt(base64.b64decode(note), context=attempt_name), type=tuple[str, ...])
    except SecretError, ValueError:
        return None
