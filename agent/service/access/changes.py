"""The differences between two access files, for the admin who applies one and for the audit log."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final

import msgspec

from agent.project.access_file import keys_of
from agent.runtable.rows.access_rows import Access

AUDIT_CHARACTERS_MAX: Final = 2000  # P12
_UNSHOWN: Final = frozenset({"client_secret", "ca"})  # only that they change is reported


class AccessChangeView(msgspec.Struct, frozen=True):
    """A change of one entry of the access file.

    - `effect`: added, changed or removed.
    - `kind`: issuer, binding or namespace.
    - `name`: of a binding: its issuer and claims.
    - `details`: one text for each key that differs.
    """

    effect: str
    kind: str
    name: str
    details: list[str]

    def __str__(self) -> str:
        return f"{self.effect} {self.kind} {self.name}" + (f" ({'; '.join(self.details)})" if self.details else "")


def changes_between(old: Access, new: Access, new_secrets: Collection[str] = ()) -> list[AccessChangeView]:
    """Return what differs. The order of entries means nothing. new_secrets: issuers that get another client secret."""
    before = _entries(old)
    after = _entries(new)
    for name in new_secrets:
        after["issuer", name]["client_secret"] = True  # differs from what the old file shows
    found = []
    for entry in {**after, **before}:
        if entry not in after:
            found.append(AccessChangeView("removed", *entry, []))
        elif before.get(entry) != after[entry]:
            effect = "changed" if entry in before else "added"
            found.append(AccessChangeView(effect, *entry, list(_details(before.get(entry, {}), after[entry]))))
    return found


def _entries(access: Access) -> dict[tuple[str, str], dict[str, Any]]:
    """Return the keys of each entry by its kind and name. Bindings with the same claims add up."""
    entries = {("issuer", name): keys_of(issuer) for name, issuer in access.issuers.items()}
    for binding in access.bindings:
        name = " ".join(
            (binding.issuer, *(f"{claim}={_text(value)}" for claim, value in sorted(binding.claims.items())))
        )
        keys = entries.setdefault(("binding", name), {"grants": []})
        keys["grants"] = sorted({*keys["grants"], *map(str, binding.grants)})
    for scope, policy in (access.namespaces or {}).items():
        keys = entries["namespace", scope] = keys_of(policy)
        for executor in ("kubernetes", "docker"):
            keys |= {f"{executor}.{key}": value for key, value in keys.pop(executor, {}).items()}
    return entries


def _details(old: Mapping[str, object], new: Mapping[str, object]) -> Iterator[str]:
    for key in {**new, **old}:
        if key not in new:
            yield f"{key} removed"
        elif old.get(key) == new[key]:
            continue
        elif key in _UNSHOWN:
            yield f"{key} set"
        else:
            yield f"{key} {_text(old[key])} -> {_text(new[key])}" if key in old else f"{key} {_text(new[key])}"


def _text(value: object) -> str:
    return json.dumps(value, ensure_ascii=False)


def audit_text(verb: str, changes: Collection[AccessChangeView]) -> str:
    """Return the entry of the audit log."""
    text = f"{verb} access: {', '.join(map(str, changes))}"
    if len(text) <= AUDIT_CHARACTERS_MAX:
        return text
    return f"{text[:AUDIT_CHARACTERS_MAX]} ... ({len(changes)} changes in total)"
