"""From the claims of a proof to a name and to grants, by the bindings of the access file."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from agent.runtable.rows.access_rows import Access
from agent.runtable.rows.session_rows import Claims
from agent.service.auth.rights import Rights

DEPTH_MAX: Final = 4  # of nested claims
SPARE_CHARACTERS: Final = 1000  # of a session, for values that no binding names yet
NAME_MAX: Final = 200


def pairs_of(claims: Mapping[str, Any]) -> Claims:
    """Return each value of each claim as a text. Nested claims get names with dots.

    An address is left out unless the provider marks it as verified: it may be that of another person.
    """
    pairs = dict.fromkeys(pair for name, value in claims.items() for pair in _pairs(name, value, DEPTH_MAX))
    verified = ("email_verified", "true") in pairs
    return tuple(pair for pair in pairs if verified or pair[0] != "email")


def with_user_info(claims: Mapping[str, Any], user_info: Mapping[str, Any]) -> dict[str, Any]:
    """Return the claims of an ID token, completed from the user info. An address keeps its own `email_verified`."""
    source = claims if {"email", "email_verified"} <= claims.keys() or "email" not in user_info else user_info
    return {**user_info, **claims, "email": source.get("email"), "email_verified": source.get("email_verified")}


def _pairs(name: str, value: object, depth: int) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict) and depth:
        for key, inner in value.items():
            yield from _pairs(f"{name}.{key}", inner, depth - 1)
    claimed = value if isinstance(value, list) else [value]
    for one in claimed:
        if isinstance(one, str | int):
            yield name, str(one).lower() if isinstance(one, bool) else str(one)


def bound_claims(access: Access, issuer: str) -> set[str]:
    """Return the names of the claims that the bindings of an issuer use."""
    return {name for binding in access.bindings if binding.issuer == issuer for name in binding.claims}


def withheld(access: Access, issuer: str, pairs: Claims) -> list[str]:
    """Return the claims of the bindings for which the provider has sent only a reference (OIDC Core, 5.6.2).

    Entra ID does that with the groups of a person who has too many.
    """
    sent = {name for name, _value in pairs}
    referred = {name.removeprefix("_claim_names.") for name in sent} | ({"groups"} if "hasgroups" in sent else set())
    return sorted((referred - sent) & bound_claims(access, issuer))


def needed(access: Access, issuer: str, pairs: Claims) -> Claims:
    """Return what a session stores: the values that bindings name, and a few other values of the same claims.

    With those, a new binding for another group applies without a new sign-in.
    """
    named = {pair for binding in access.bindings if binding.issuer == issuer for pair in binding.claims.items()}
    names = bound_claims(access, issuer)
    kept = []
    spare = SPARE_CHARACTERS
    for name, value in pairs:
        if (name, value) in named:
            kept.append((name, value))
        elif name in names and len(name) + len(value) <= spare and value.isprintable():
            kept.append((name, value))
            spare -= len(name) + len(value)
    return tuple(kept)


def rights_of(access: Access, issuer: str, pairs: Claims) -> Rights:
    """Return the grants of all bindings of an issuer whose claims all match."""
    held = set(pairs)
    matching = (one for one in access.bindings if one.issuer == issuer and one.claims and one.claims.items() <= held)
    return Rights.of(grant for binding in matching for grant in binding.grants)


def name_of(access: Access, issuer: str, pairs: Claims) -> str:
    """Return `ISSUER:NAME`. No token and no other issuer has such a name, since their names have no colon.

    By default the name is a verified address, else `sub`. At many providers, people can choose their other claims.
    """
    values = dict(reversed(pairs))
    claim = access.issuers[issuer].name_claim or "email"
    return f"{issuer}:{printable(values.get(claim) or values['sub'])}"


def printable(text: str) -> str:
    """Return a short text without control characters, for terminals and logs."""
    return "".join(character if character.isprintable() else "?" for character in text[:NAME_MAX])
