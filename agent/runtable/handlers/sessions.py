"""The commands about sign-ins (docs/design/access.md#sign-on)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Final

from agent.runtable import commands as c
from agent.runtable.handlers.catalog import record_change
from agent.runtable.rows.access_rows import Access
from agent.runtable.rows.model import TableImage
from agent.runtable.rows.session_rows import Session
from agent.runtable.table import Table

SESSIONS_MAX: Final = 10_000  # they do not count for `bytes_max`, so they take no room from runs (P12)
OF_PERSON_MAX: Final = 100  # each tab of the console has one
OF_CI_MAX: Final = 2_000


def start(table: Table, cmd: c.StartSession) -> str:
    """Add a session, and remove the expired ones.

    A holder at its limit loses its oldest session. In a full table the holder with the most sessions does, so none can
    crowd out another. The audit log gets no entry: those of CI would soon displace all others.
    """
    rows = table.rows
    new = cmd.session
    if trust_in(rows.access, new.issuer) != cmd.trust:
        return "stale"
    end_where(rows, lambda session: session.expires_at_ms <= cmd.time_ms)
    held = Counter(session.holder for session in rows.sessions.values())
    loser = None
    if held[new.holder] >= (OF_CI_MAX if new.ci else OF_PERSON_MAX):
        loser = new.holder
    elif len(rows.sessions) >= SESSIONS_MAX:
        held[new.holder] += 1
        loser = max(held, key=lambda holder: (held[holder], holder == new.holder))
        if held[loser] == 1:
            return "too_many_sessions"
    if loser is not None:
        del rows.sessions[next(digest for digest, session in rows.sessions.items() if session.holder == loser)]
    rows.sessions[cmd.digest] = new
    return "ok"


def end(table: Table, cmd: c.EndSessions) -> str:
    """Remove those of the sessions that exist."""
    for digest in cmd.digests:
        table.rows.sessions.pop(digest, None)
    record_change(table, cmd.by, cmd.what)
    return "ok"


def end_untrusted(rows: TableImage, old: Access) -> None:
    """Remove the sessions of issuers that a new access file has removed or replaced."""
    changed = {name for name in old.issuers if trust_in(old, name) != trust_in(rows.access, name)}
    end_where(rows, lambda session: session.issuer in changed)


def end_where(rows: TableImage, is_over: Callable[[Session], bool]) -> None:
    """Remove the sessions that meet a condition."""
    for digest in [digest for digest, session in rows.sessions.items() if is_over(session)]:
        del rows.sessions[digest]


def trust_in(access: Access, name: str) -> tuple[str, str, str] | None:
    """Return the values of an issuer against which proofs are checked, None if there is no such issuer."""
    issuer = access.issuers.get(name)
    return None if issuer is None else (issuer.url, issuer.client_id, issuer.audience)
