"""Audit entries: who changed what, for runs, replays, events and everything else."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Final

import msgspec

AUDIT_MAX: Final = 100  # entries that `added` keeps (P12)
MARK_ENDED: Final = "mark success: "  # begins the entry of an ended run that was marked successful
MARK_FAILED: Final = "mark failed: "  # the same of a successful run that was marked failed
EVENT_DISMISSED: Final = "dismissed: "  # begins the note that closes the failed run of an event
EVENT_REPEATED: Final = "retried as run "  # the same, if a new run has taken its place
EVENT_AWAITED: Final = "the task that started this run has got its result"  # the same, of such a run
CALLBACK_DISMISSED: Final = "callback dismissed: "  # begins the note that closes the failed callback of a DAG
BY_TASK: Final = "task:"  # begins the name of a caller that is a task
CHANGES_MAX: Final = 1000  # entries that belong to no run, replay or event
OVERRIDES_MAX: Final = 1000  # entries about overrides, in addition to these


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


class Override(msgspec.Struct, array_like=True, gc=False, frozen=True):
    """The part of a command that says who has changed the code of its runs, and in which keys."""

    by: By
    what: str


def because(what: str, why: str) -> str:
    """Return the text of an entry with the reason that the operator gave, if any."""
    return f"{what}: {why}" if why else what


def added(audit: tuple[Audit, ...], entry: Audit, most: int = AUDIT_MAX) -> tuple[Audit, ...]:
    """Append an entry and return the newest ones."""
    return (*audit, entry)[-most:]


def with_override(entries: tuple[Audit, ...], override: Override | None, now_ms: int) -> tuple[Audit, ...]:
    """Append the entry of an override, if there is one.

    In a full list, the caller with the most entries loses its oldest one. A flood thus displaces only its own entries.
    """
    if override is None:
        return entries
    by = override.by
    entries = (*entries, Audit(now_ms, by.who, by.via, override.what, by.address))
    if len(entries) <= OVERRIDES_MAX:
        return entries
    callers = [entry.who for entry in entries]
    ((busiest, _count),) = Counter(callers).most_common(1)  # of equal ones, the first
    at = callers.index(busiest)
    return entries[:at] + entries[at + 1 :]


def differences(old: Mapping[str, int], new: Mapping[str, int]) -> str:
    """Return the values that differ, as text; "" = none."""
    return ", ".join(f"{name} {value} -> {new[name]}" for name, value in old.items() if new[name] != value)
