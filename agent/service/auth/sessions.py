"""Sessions: the tokens that people and CI jobs get by signing in (docs/design/access.md#sign-on)."""

from __future__ import annotations

import logging
import secrets
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final

from agent.errors import Refusal
from agent.runtable import commands as c
from agent.runtable.handlers.sessions import SESSIONS_MAX, trust_in
from agent.runtable.rows.access_rows import Access
from agent.runtable.rows.audit import ITSELF
from agent.runtable.rows.session_rows import Claims, Session
from agent.security.token_file import SESSION_PREFIX
from agent.service.auth import bindings
from agent.service.auth.caller import Caller
from agent.service.auth.rights import Rights
from agent.service.auth.tokens import RANDOM_BYTES, digest_of
from agent.service.context import Accepted, Context, not_found
from agent.util.timestamps import moment

log = logging.getLogger(__name__)

PERSON_MS: Final = 12 * 3_600_000
CI_MS: Final = 3_600_000
ID_CHARACTERS: Final = 12  # of the digest
SUBJECT_MAX: Final = 1000  # characters; OIDC allows 255, and CI systems exceed that
SHOWN_MAX: Final = 20  # values of claims in a refusal
AGAIN: Final = "sign in again in the web UI or with `prime login`"


@dataclass(frozen=True, slots=True)
class SessionView:
    """A sign-in, without its token.

    - `name`: `ISSUER:NAME`, as in the audit log.
    - `subject`: the provider's claim `sub`.
    - `ci`: whether it was given for a JWT.
    - `grants`: what the bindings give it now.
    """

    id: str
    name: str
    issuer: str
    subject: str
    ci: bool
    grants: list[str]
    created_at: datetime
    expires_at: datetime


@dataclass(frozen=True, slots=True)
class NewSession:
    """A new sign-in. Only this response contains `token`, which is used like any other."""

    token: str
    session: SessionView
    index: int


class Sessions:
    """The use cases for sessions."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._rights: dict[tuple[str, Claims], Rights] = {}
        self._rights_by: Access | None = None  # the access file that gave them

    def caller(self, text: str) -> Caller | None:
        """Return the owner of a token, None if it is unknown. Raises Refusal("token_expired", "no_grants")."""
        session = self._context.replica.table.rows.sessions.get(digest_of(text))
        if session is None:
            return None
        if session.expires_at_ms <= self._context.now_ms():
            raise Refusal("token_expired", f"the session for {session.name} has expired; {AGAIN}", 401)
        rights = self._rights_of(session)
        if not rights.grants:
            text = f"{session.name} no longer matches any access binding; ask an admin, or {AGAIN}"
            raise Refusal("no_grants", text, 401)
        return Caller(_principal(session.issuer, session.subject), session.name, rights)

    def holder_of(self, token: str) -> str:
        """Return the holder of the session that has this token, "" if there is none."""
        session = self._context.replica.table.rows.sessions.get(digest_of(token))
        return "" if session is None else session.holder

    def all(self) -> list[SessionView]:
        """Return the sessions that have not expired, the newest first."""
        return [self._view(digest, session) for digest, session in reversed(self._valid().items())]

    async def start(self, access: Access, issuer: str, claims: Mapping[str, Any], *, ci: bool) -> NewSession:
        """Start a session for checked claims. Raises Refusal: "no_grants", "bad_proof", "stale", "too_many_sessions".

        access: the file by which they were checked.
        """
        subject = claims["sub"]
        pairs = bindings.pairs_of(claims)
        if len(subject) > SUBJECT_MAX or not subject.isprintable():
            raise Refusal("bad_proof", f"the `sub` claim must be at most {SUBJECT_MAX} printable characters", 403)
        name = bindings.name_of(access, issuer, pairs)
        kept = bindings.needed(access, issuer, pairs)
        rights = bindings.rights_of(access, issuer, kept)
        if not rights.grants:
            why = _what_was_sent(kept, bindings.withheld(access, issuer, pairs))
            text = f"{name} does not match any access binding; ask an admin. {why}"
            raise Refusal("no_grants", text, 403)
        holder = ci_holder(issuer, rights) if ci else digest_of(f"{issuer}:{subject}")
        token = SESSION_PREFIX + secrets.token_urlsafe(RANDOM_BYTES)
        now_ms = self._context.now_ms()
        until_ms = now_ms + (CI_MS if ci else PERSON_MS)
        session = Session(issuer, subject, name, kept, ci, holder[: 2 * ID_CHARACTERS], now_ms, until_ms)
        trust = trust_in(access, issuer)
        assert trust is not None
        applied = await self._context.propose(c.StartSession(now_ms, digest_of(token), session, trust))
        return NewSession(token, self._view(digest_of(token), session), applied.index)

    async def end(self, token: str) -> Accepted:
        """End the session that has this token, if there is one."""
        table = self._context.replica.table
        digest = digest_of(token)
        session = table.rows.sessions.get(digest)
        if session is None:
            return Accepted(table.rows.index)
        applied = await self._context.propose(c.EndSessions(self._context.now_ms(), (digest,), "", ITSELF))
        log.info("signed out", extra={"who": session.name})
        return Accepted(applied.index, names=(digest[:ID_CHARACTERS],))

    async def revoke(self, who: str, caller: Caller) -> Accepted:
        """End the session with this id, or all of the person with this name. Raises Refusal("unknown_session")."""
        valid = self._valid()
        persons = {(session.issuer, session.subject) for session in valid.values() if session.name == who}
        found = {
            digest: session
            for digest, session in valid.items()
            if digest[:ID_CHARACTERS] == who or (session.issuer, session.subject) in persons
        }
        if not found:
            raise not_found("unknown_session", "session for", who, {session.name for session in valid.values()})
        what = f"delete sessions of {who}" if persons else f"delete session/{who} of {next(iter(found.values())).name}"
        command = c.EndSessions(self._context.now_ms(), tuple(found), what, caller.by(self._context.agent))
        applied = await self._context.propose(command)
        return Accepted(applied.index, names=tuple(digest[:ID_CHARACTERS] for digest in found))

    def _valid(self) -> dict[str, Session]:
        sessions = self._context.replica.table.rows.sessions
        now_ms = self._context.now_ms()
        return {digest: session for digest, session in sessions.items() if session.expires_at_ms > now_ms}

    def _rights_of(self, session: Session) -> Rights:
        """Return what the present bindings give a session. The result is kept until the access file changes."""
        access = self._context.replica.table.rows.access
        key = (session.issuer, session.claims)
        if access is not self._rights_by or len(self._rights) > SESSIONS_MAX:
            self._rights = {}
            self._rights_by = access
        if key not in self._rights:
            self._rights[key] = bindings.rights_of(access, *key)
        return self._rights[key]

    def _view(self, digest: str, session: Session) -> SessionView:
        return SessionView(
            digest[:ID_CHARACTERS],
            session.name,
            session.issuer,
            session.subject,
            session.ci,
            list(map(str, self._rights_of(session).grants)),
            moment(session.created_at_ms),
            moment(session.expires_at_ms),
        )


def _what_was_sent(kept: Claims, withheld: list[str]) -> str:
    if withheld:
        return (
            f"The provider left out `{withheld[0]}`, as Entra ID does for a person with more than 200 groups. Have it "
            "send only the groups that are assigned to the application, or bind `roles`"
        )
    sent = ", ".join(bindings.printable(f"{claim}={value}") for claim, value in kept[:SHOWN_MAX]) or "none"
    return f"Relevant claims from the provider: {sent}"


def ci_holder(issuer: str, rights: Rights) -> str:
    """Return the holder of a CI job's session. A repository can make a subject for each branch, but no grants."""
    return digest_of(f"{issuer} {' '.join(map(str, rights.grants))}")


def _principal(issuer: str, subject: str) -> str:
    """Return the same text for all sessions of a person. A subject can contain the separators of request keys."""
    return f"session:{issuer}:{digest_of(subject)[:32]}"
