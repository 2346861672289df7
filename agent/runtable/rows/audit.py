"""Audit entries: who changed what, for runs, replays, events and everything else."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

AUDIT_MAX: Final = 100  # entries that `added` keeps (P12)
MARK_ENDED: Final = "mark success: "  # begins the entry of an ended run that was marked successful
MARK_FAILED: Final = "mark failed: "  # the same of a successful run that was marked failed
CHANGES_MAX: Final = 1000  # entries that belong to no run, replay or event


class Audit(msgspec.Struct, array_like=True, gc=False, frozen=True):
    """One change: who, when, through which agent and from which address ("" = unknown)."""

    at_ms: int
    who: str
    via: str
    what: str
    address: str = ""


class By(msgspec.Struct, array_like=True, gc=False, frozen=True):
    """The origin of a command: who, through which agent and from which address. who: "" = the cluster itself."""

    who: str = ""
    via: str = ""
    address: str = ""


ITSELF: Final = By()


def because(what: str, why: str) -> str:
    """Return the text of an entry with the reason that the operator gave, if any."""
    return f"{what}: {why}" if why else what


def added(audit: tuple[Audit, ...], entry: Audit, most: int = AUDIT_MAX) -> tuple[Audit, ...]:
    """Append an entry and return the newest ones."""
    return (*audit, entry)[-most:]


def differences(old: Mapping[str, int], new: Mapping[str, int]) -> str:
    """Return the values that differ, as text; "" = none."""
    return ", ".join(f"{name} {value} -> {new[name]}" for name, value in old.items() if new[name] != value)
