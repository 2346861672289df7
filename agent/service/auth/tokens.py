"""Bearer tokens and their grants (P8). The run table stores a hash of each token; the token itself is not stored.

A token has 256 random bits, so a plain SHA-256 is safe against guessing. Slow hashes are only needed for passwords that
people choose.
"""

from __future__ import annotations

import hashlib
import hmac
import re
import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from agent.errors import Refusal
from agent.runtable import commands as c
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.grant_rows import Grant, Token, parse_grant
from agent.service.auth.caller import Caller
from agent.service.auth.isolation import grants_in, refuse_second_team
from agent.service.auth.rights import Rights
from agent.service.auth.unknown_scopes import unknown_scopes
from agent.service.context import Accepted, Context, not_found

PREFIX: Final = "prime_"  # lets people and secret scanners recognise a token
RANDOM_BYTES: Final = 32
LAST: Final = 4  # characters at its end that are shown in lists
NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
GRANTS_MAX: Final = 100  # of one token (P12)
BOOTSTRAP: Final = "bootstrap"  # the name of callers with the bootstrap token
RESERVED: Final = frozenset({BOOTSTRAP, "local", "anonymous"})


@dataclass(frozen=True, slots=True)
class NewToken:
    """A created token. text: the token itself, which is returned only once. notes: about its grants."""

    text: str
    name: str
    row: Token
    index: int
    notes: list[str]


def new_token() -> str:
    """Return a new random token."""
    return PREFIX + secrets.token_urlsafe(RANDOM_BYTES)


def digest_of(text: str) -> str:
    """Return the stored hash of a token: its SHA-256 in hexadecimal."""
    return hashlib.sha256(text.encode(errors="surrogateescape")).hexdigest()


def same(digest: str, other: str) -> bool:
    """Compare two digests in constant time."""
    return hmac.compare_digest(digest, other)


def _rights_of(grants: Sequence[str]) -> Rights:
    if not 1 <= len(grants) <= GRANTS_MAX:
        raise Refusal("invalid", f"expected a role or 1 to {GRANTS_MAX} grants, got {len(grants)}", 422)
    try:
        return Rights.of(map(parse_grant, grants))
    except ValueError as error:
        raise Refusal("invalid", str(error), 422) from error


class Tokens:
    """The use cases for tokens."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def all(self) -> dict[str, Token]:
        """Return all tokens by name, including expired ones."""
        return dict(sorted(self._context.replica.table.rows.tokens.items()))

    def caller(self, text: str) -> Caller | None:
        """Return the owner of a token, None if it is unknown. Raises Refusal("token_expired")."""
        digest = digest_of(text)
        owner: Caller | None = None
        for name, row in self._context.replica.table.rows.tokens.items():
            if same(digest, row.digest):  # no early exit, so that the time does not depend on the token
                owner = Caller(f"token:{name}", name, Rights(row.granted))
        if owner is not None and self.has_expired(owner.name):
            text = f"token {owner.name} has expired; ask an admin for a new one (`prime token new`)"
            raise Refusal("token_expired", text, 401)
        return owner

    def has_expired(self, name: str) -> bool:
        """Return whether a token has expired, by this agent's clock."""
        until_ms = self._context.replica.table.rows.tokens[name].expires_at_ms
        return until_ms is not None and until_ms <= self._context.now_ms()

    @property
    def has_admin(self) -> bool:
        """Whether there is a valid admin token. Those in a restored snapshot may be lost with its server."""
        if self._context.replica.table.rows.awaits_admin:
            return False
        rows = self._context.replica.table.rows.tokens
        return any(row.role is Role.ADMIN and not self.has_expired(name) for name, row in rows.items())

    async def create(
        self, name: str, grants: Sequence[str], caller: Caller, *, expires_in_s: float | None = None
    ) -> NewToken:
        """Create a token. Raises Refusal: "invalid", "exists", "too_many_tokens", "policy_needed"."""
        if not NAME.fullmatch(name) or name in RESERVED:
            text = f"invalid token name {name!r}: use up to 63 letters, digits and '._-', and avoid reserved names"
            raise Refusal("invalid", text, 422)
        token = new_token()
        now_ms = self._context.now_ms()
        until_ms = None if expires_in_s is None else now_ms + round(1000 * expires_in_s)
        rights = _rights_of(grants)
        table = self._context.replica.table
        if table.rows.access.namespaces is None:
            refuse_second_team(table, grants_in(table, now_ms), [rights.grants])
        plain = rights.grants == (Grant(rights.role),) and rights.role is not Role.OPERATOR  # as in every release
        row = Token(
            rights.role, digest_of(token), token[-LAST:], now_ms, caller.name, until_ms, () if plain else rights.grants
        )
        command = c.PutToken if plain else c.PutGrantedToken
        applied = await self._context.propose(command(now_ms, name, row, caller.by(self._context.agent)))
        notes = unknown_scopes(self._context.replica.table, (grant.scope for grant in rights.grants))
        return NewToken(token, name, row, applied.index, notes)

    async def delete(self, name: str, caller: Caller) -> Accepted:
        """Delete a token. Raises Refusal("unknown_token").

        From then on no agent accepts writes with it. An agent that lags behind may still respond to reads for a moment.
        """
        if name not in self.all():
            raise not_found("unknown_token", "token", name, self.all())
        applied = await self._context.propose(
            c.DeleteToken(self._context.now_ms(), name, caller.by(self._context.agent))
        )
        return Accepted(applied.index, names=(name,))
