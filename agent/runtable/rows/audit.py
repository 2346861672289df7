"""Audit entries: who changed what, for runs, replays, events and everything else."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from enum import StrEnum
from typing import Final, NamedTuple

import msgspec

AUDIT_MAX: Final = 100  # entries that `added` keeps (P12)
MARK_ENDED: Final = "mark success: "  # begins the entry of an ended run that was marked successful
MARK_FAILED: Final = "mark failed: "  # the same of a successful run that was marked failed
BY_TASK: Final = "task:"  # begins the name of a caller that is a task
BY_WATCHER: Final = "watcher:"  # begins the requester of a run that a watcher has started
BY_SUCCESS: Final = "success:"  # the same for `trigger.success`, followed by the upstream `JOB/RUN`
BY_APPLY: Final = "job apply"  # who disables a new job that has `starts_disabled`
CHANGES_MAX: Final = 1000  # entries that belong to no run, replay or event
OVERRIDES_MAX: Final = 1000  # entries about overrides, in addition to these


class Action(StrEnum):
    """The actions that prime looks for in the audit log. The action of any other entry is its first word."""

    RUN = "run"
    CANCEL = "cancel"
    CLEAR = "clear"
    RETRY = "retry"
    MARK = "mark"
    LIMITS = "limits"
    NOTE = "note"
    EVENT_DISMISSED = "event_dismissed"
    EVENT_REPEATED = "event_repeated"
    EVENT_AWAITED = "event_awaited"
    CALLBACK_DISMISSED = "callback_dismissed"


CLOSING_NOTES: Final = {
    Action.EVENT_DISMISSED: "dismissed: ",
    Action.EVENT_REPEATED: "retried as run ",
    Action.EVENT_AWAITED: "the task that started this run has got its result",
    Action.CALLBACK_DISMISSED: "callback dismissed: ",
}
"""The actions that close a failed event or callback. Each is stored as a note with this prefix."""

_ESCAPE: Final = " "  # starts an operator's note that has such a prefix; every release strips all other notes
_ON_INSTANCE: Final = re.compile(r"(?:decide|mark(?! all unfinished | success: | failed: )) (\S+) (.*)", re.DOTALL)


class ParsedAudit(NamedTuple):
    """The parts of an entry, such as `mark load failed: bad rows`.

    Attributes:
        argument: all that follows the action and the instance (`failed: bad rows`).
        instance: the one that was marked or decided (`load`), or "".
        reason: the end of the argument that says why (`bad rows`), or "".
    """

    action: str
    argument: str
    instance: str = ""
    reason: str = ""


class Audit(msgspec.Struct, array_like=True, gc=False, frozen=True):
    """One change: who, when, through which agent and from which address ("" = unknown)."""

    at_ms: int
    who: str
    via: str
    what: str
    address: str = ""

    def parse(self) -> ParsedAudit:
        """Split the stored text of any release into its parts. No other code may interpret `what`."""
        first_word, _space, argument = self.what.partition(" ")
        action = first_word.rstrip(":,")
        if action == Action.NOTE:
            return _parse_note(argument)
        _before, _colon, reason = self.what.partition(": ")
        if self.what.startswith("cancel, as "):
            reason = argument.removeprefix("as ")
        instance = ""
        if match := _ON_INSTANCE.match(self.what):
            instance, argument = match.groups()
        return ParsedAudit(action, argument, instance, reason)

    @property
    def text(self) -> str:
        """The entry for display, with an operator's note as it was typed."""
        parsed = self.parse()
        return because(Action.NOTE, parsed.argument) if parsed.action == Action.NOTE else self.what


def _parse_note(note: str) -> ParsedAudit:
    for action, prefix in CLOSING_NOTES.items():
        if note.startswith(prefix):
            return ParsedAudit(action, note.removeprefix(prefix))
    return ParsedAudit(Action.NOTE, note.removeprefix(_ESCAPE))


def escape_note(note: str) -> str:
    """Return the stored form of an operator's note, which no release mistakes for one of `CLOSING_NOTES`."""
    return note if _parse_note(note).action == Action.NOTE else _ESCAPE + note


def closing_actions(audit: Sequence[Audit]) -> set[str]:
    """Return the actions in `CLOSING_NOTES` that still apply, because only notes follow them. A retry voids them."""
    found = set[str]()
    for entry in reversed(audit):
        action = entry.parse().action
        if action in CLOSING_NOTES:
            found.add(action)
        elif action != Action.NOTE:
            break
    return found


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
