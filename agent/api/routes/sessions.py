"""Routes for single sign-on: signing in and out, and the sessions."""

from __future__ import annotations

import logging
from collections.abc import Awaitable
from typing import Annotated, Any, Final

import msgspec
from aiohttp import web

from agent.api import views
from agent.api.schemas import schema as s
from agent.api.server import auth
from agent.api.server.routing import Routes, catch_up, context_of
from agent.errors import Refusal
from agent.security.provider import Challenge, Code
from agent.service.auth.sessions import NewSession, SessionView

log = logging.getLogger(__name__)

BODY_BYTES_MAX: Final = 64 * 1024
_SIGN_IN: Final[dict[str, Any]] = {"headers": {"Cache-Control": "no-store"}, "body_bytes_max": BODY_BYTES_MAX}
Text = Annotated[str, msgspec.Meta(min_length=1, max_length=4096)]
ROUTES: Final = Routes()


class IssuerView(s.View, frozen=True):
    """A provider at which people sign in. `redirects` are the addresses of the console that it accepts."""

    name: str
    redirects: list[str]


class IssuersAnswer(s.View, frozen=True):
    """The providers at which people sign in, in the order of the access file."""

    issuers: list[IssuerView]


class ChallengeBody(s.Request, frozen=True):
    """A sign-in to begin. `redirect` is one of the issuer's `redirects`, or `http://127.0.0.1:PORT/ui/login`."""

    issuer: s.Name
    redirect: Text


class CodeBody(ChallengeBody, frozen=True):
    """A sign-in to complete. The client must first check that the provider has sent the `state` of its challenge.

    - `code`, `iss`: the parameters with which the provider has sent the browser back.
    - `verifier`: that of the challenge.
    """

    code: Text
    verifier: Text
    iss: str = ""


class JwtBody(s.Request, frozen=True):
    """The JWT that a CI system has given to its job."""

    jwt: str


class LogoutBody(s.Request, frozen=True):
    """The token of the session to end."""

    token: Text


class SessionsQuery(s.ReadQuery, frozen=True):
    """Which sessions to list. `name` is a part of their names."""

    name: str = ""
    limit: Annotated[int, msgspec.Meta(ge=1, le=10_000)] = 200


class RevokeQuery(s.Request, frozen=True):
    """The id of one session, or a name for all sessions of that person."""

    who: Text


class SessionsAnswer(s.View, frozen=True):
    """Sessions, the newest first. `total` also counts those beyond the limit."""

    sessions: list[SessionView]
    total: int


async def _prepare(request: web.Request, holder: str = "") -> None:
    """Limit the rate (P12), and wait for the newest table (P6). Without a leader, no code is used up.

    holder: of a valid JWT or token. It has its own limit, because behind a proxy it shares its address with strangers.
    """
    auth.limit_logins(request, holder)
    await catch_up(context_of(request).service.context.replica)


@ROUTES.public("GET", "/api/v1/login", "listIssuers")
async def _issuers(request: web.Request) -> IssuersAnswer:
    """List SSO providers."""
    auth.limit_logins(request)
    issuers = context_of(request).service.sign_on.for_people()
    return IssuersAnswer(
        issuers=[IssuerView(name=name, redirects=list(one.redirects)) for name, one in issuers.items()]
    )


@ROUTES.public("POST", "/api/v1/login/challenge", "beginLogin", refusals=(422,), **_SIGN_IN)
async def _begin(request: web.Request, sent: ChallengeBody) -> Challenge:
    """Start an interactive sign-in."""
    await _prepare(request)
    return await context_of(request).service.sign_on.begin(sent.issuer, sent.redirect)


@ROUTES.public("POST", "/api/v1/login/code", "loginWithCode", status=201, refusals=(409, 422), **_SIGN_IN)
async def _with_code(request: web.Request, sent: CodeBody) -> NewSession:
    """Exchange an authorization code for a twelve-hour token."""
    await _prepare(request)
    code = Code(sent.code, sent.redirect, sent.verifier, sent.iss)
    return await _logged(request, context_of(request).service.sign_on.with_code(sent.issuer, code))


@ROUTES.public("POST", "/api/v1/login/jwt", "loginWithJwt", status=201, refusals=(409,), **_SIGN_IN)
async def _with_jwt(request: web.Request, sent: JwtBody) -> NewSession:
    """Exchange a CI job's JWT for a one-hour token."""
    sign_on = context_of(request).service.sign_on
    await _prepare(request, await sign_on.holder_of(sent.jwt))
    return await _logged(request, sign_on.with_jwt(sent.jwt))


async def _logged(request: web.Request, signing_in: Awaitable[NewSession]) -> NewSession:
    """Log the result of a sign-in, and count a refusal."""
    try:
        new = await signing_in
    except Refusal as refusal:
        context_of(request).metrics.turned_away(refusal.code)
        log.info("sign-in refused", extra={"code": refusal.code, "error": refusal.message, "address": request.remote})
        raise
    session = {"who": new.session.name, "subject": new.session.subject, "session": new.session.id}
    log.info("signed in", extra={**session, "address": request.remote})
    return new


@ROUTES.public("POST", "/api/v1/logout", "logout", body_bytes_max=BODY_BYTES_MAX)
async def _logout(request: web.Request, sent: LogoutBody) -> s.AppliedView:
    """End the current session."""
    sessions = context_of(request).service.sessions
    await _prepare(request, sessions.holder_of(sent.token))
    return views.applied(await sessions.end(sent.token))


@ROUTES.admin("GET", "/api/v1/sessions", "listSessions")
async def _list(request: web.Request, parameters: SessionsQuery) -> SessionsAnswer:
    """List active sessions."""
    found = [one for one in context_of(request).service.sessions.all() if parameters.name in one.name]
    return SessionsAnswer(sessions=found[: parameters.limit], total=len(found))


@ROUTES.admin("DELETE", "/api/v1/sessions", "deleteSessions")
async def _revoke(request: web.Request, parameters: RevokeQuery) -> s.AppliedView:
    """Revoke one session, or all of a user's sessions."""
    return views.applied(await context_of(request).service.sessions.revoke(parameters.who, auth.caller(request)))
