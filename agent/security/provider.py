"""The client of one OIDC provider: its endpoints, its keys, and the authorization code flow with PKCE (RFC 7636).

Every address comes from the configured URL and its discovery document, never from a proof.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
import logging
import secrets
import ssl
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote, urlencode

import aiohttp
import msgspec
from yarl import URL

from agent import outbound_http
from agent.request_errors import describe
from agent.security import proofs
from agent.security.proofs import ProofError, UnknownKey, shown
from agent.util.clock import loop_time
from agent.util.proxies import Proxy

if TYPE_CHECKING:
    from jwt import PyJWK

log = logging.getLogger(__name__)

DISCOVERY: Final = "/.well-known/openid-configuration"
LOOPBACK: Final = frozenset({"127.0.0.1", "::1", "localhost"})
FRESH_S: Final = 3600.0  # after this time, endpoints and keys are read again
REFRESH_S: Final = 60.0  # an unknown key has the keys read at most once in this time
PROBE_S: Final = 5.0  # the same for an ID token's key, for the endpoints when a sign-in begins, and without keys
KEYS_KEPT_S: Final = 24 * 3600.0  # for how long keys are used while the provider is down
REQUESTS_MAX: Final = 16  # at a time (P12)
RESPONSE_BYTES_MAX: Final = 1024 * 1024
_WRONG_CLIENT: Final = ("invalid_client", "unauthorized_client")


class ProviderError(Exception):
    """The provider cannot be reached, or its response cannot be used."""


class _Refused(ProviderError):
    """The provider has rejected a request, perhaps for its credentials."""


class _Discovery(msgspec.Struct, frozen=True):
    """The used part of a discovery document. That of a CI system has only issuer and keys."""

    issuer: str
    jwks_uri: str
    authorization_endpoint: str = ""
    token_endpoint: str = ""
    userinfo_endpoint: str = ""
    token_endpoint_auth_methods_supported: tuple[str, ...] = ()
    authorization_response_iss_parameter_supported: bool = False


@dataclass(frozen=True, slots=True)
class Challenge:
    """A sign-in that has begun. The client opens `url`, and keeps the rest until the provider sends it back."""

    url: str
    state: str
    verifier: str


@dataclass(frozen=True, slots=True)
class Code:
    """An authorization code with the verifier of its `Challenge`. iss: the parameter that came with it (RFC 9207)."""

    code: str
    redirect: str
    verifier: str
    iss: str = ""


class _Cache[T]:
    """A value from the provider. Callers share one request, and its failure."""

    def __init__(self, read: Callable[[], Awaitable[T]], clock: Callable[[], float]) -> None:
        self._read = read
        self._clock = clock
        self._lock = asyncio.Lock()
        self._value: tuple[float, T] | None = None
        self._failure: tuple[float, str] | None = None

    def known(self, age_s: float) -> T | None:
        """Return the value if it is younger than this."""
        return self._value[1] if self._value is not None and self._clock() - self._value[0] < age_s else None

    async def get(self, age_s: float, pause_s: float) -> T:
        """Return a value younger than `age_s`. Raises ProviderError, for `pause_s` after a failure."""
        if (value := self.known(age_s)) is not None:
            return value
        async with self._lock:
            if (value := self.known(age_s)) is not None:
                return value
            if self._failure is not None and self._clock() - self._failure[0] < pause_s:
                raise ProviderError(self._failure[1])
            try:
                value = await self._read()
            except ProviderError as error:
                log.warning("the sign-on provider is not available", extra={"error": str(error)})
                self._failure = (self._clock(), str(error))
                raise
            self._value = (self._clock(), value)
            self._failure = None
            return value


class Provider:
    """One provider, as one agent sees it. Its methods raise ProviderError, and ProofError."""

    def __init__(self, url: str, ca: str, proxy: Proxy, clock: Callable[[], float] = loop_time) -> None:
        """Create the client, without a request. ca: certificates in PEM, "" = the system's CAs."""
        self._url = url
        self._proxy = proxy
        self._tls = ssl.create_default_context(cadata=ca) if ca else None
        self._discovery = _Cache(self._discover, clock)
        self._keys = _Cache(self._read_keys, clock)
        self._requests = asyncio.Semaphore(REQUESTS_MAX)

    async def challenge(self, client_id: str, scopes: Sequence[str], redirect: str) -> Challenge:
        """Begin a sign-in. Ask the provider first, so that the browser is not sent there during an outage."""
        endpoint = _endpoint(await self._discovery.get(PROBE_S, PROBE_S), "authorization_endpoint")
        state = secrets.token_urlsafe(32)
        verifier = secrets.token_urlsafe(32)
        query = {
            "response_type": "code",
            "client_id": client_id,
            "redirect_uri": redirect,
            "scope": " ".join(dict.fromkeys(("openid", *scopes))),
            "state": state,
            "nonce": nonce_of(verifier),
            "code_challenge": _hashed(verifier),
            "code_challenge_method": "S256",
        }
        return Challenge(str(endpoint.update_query(query)), state, verifier)

    async def redeem(self, code: Code, client_id: str, secret: str) -> tuple[dict[str, Any], str]:
        """Exchange a code. Returns the checked claims of the ID token, and the access token for `user_info`."""
        found = await self._discovery.get(FRESH_S, PROBE_S)
        if code.iss != self._url and (code.iss or found.authorization_response_iss_parameter_supported):
            raise ProofError(f"expected a code from {self._url}, got one from {shown(code.iss)}")
        form = {"code": code.code, "redirect_uri": code.redirect, "code_verifier": code.verifier}
        tokens = await self._tokens(found, {**form, "grant_type": "authorization_code"}, client_id, secret)
        if not isinstance(tokens.get("id_token"), str):
            raise ProviderError(f"{found.token_endpoint} sent no ID token; allow the `openid` scope for the client")
        claims = await self.check(tokens["id_token"], client_id, PROBE_S)  # the code cannot be used again later
        if claims.get("nonce") != nonce_of(code.verifier):
            raise ProofError("the nonce belongs to another sign-in")
        if claims.get("azp", client_id) != client_id:
            raise ProofError(f"the token was issued to client {shown(claims['azp'])}, not to {client_id!r}")
        return claims, str(tokens.get("access_token", ""))

    async def _tokens(self, found: _Discovery, form: dict[str, str], client_id: str, secret: str) -> dict[str, Any]:
        """Send a request for tokens. A secret goes into a header, or into the form if the provider refuses that.

        Providers list what any client may use, not what this one may. Some also do not decode the header as RFC 6749
        demands.
        """
        url = _endpoint(found, "token_endpoint")
        methods = found.token_endpoint_auth_methods_supported
        with_client = {**form, "client_id": client_id, **({"client_secret": secret} if secret else {})}
        if not secret or (methods and "client_secret_basic" not in methods):
            return await self._request(url, {}, with_client)
        pair = f"{quote(client_id, safe='')}:{quote(secret, safe='')}"
        try:
            return await self._request(
                url, {"Authorization": f"Basic {base64.b64encode(pair.encode()).decode()}"}, form
            )
        except _Refused:
            with suppress(ProviderError, ProofError):  # the first error counts: that request may have used the code up
                return await self._request(url, {}, with_client)
            raise

    async def user_info(self, access_token: str, subject: str) -> dict[str, Any]:
        """Return the claims that the provider gives only on request, {} if it has no endpoint for that."""
        found = await self._discovery.get(FRESH_S, PROBE_S)
        if not found.userinfo_endpoint or not access_token:
            return {}
        claims = await self._request(_endpoint(found, "userinfo_endpoint"), {"Authorization": f"Bearer {access_token}"})
        if claims.get("sub") != subject:
            raise ProofError("the provider's user info belongs to a different user")
        return claims

    async def check(self, proof: str, audience: str, refresh_s: float = REFRESH_S) -> dict[str, Any]:
        """Return the claims of a valid proof of this provider. An unknown key has keys older than `refresh_s` read."""
        kept = self._keys.known(KEYS_KEPT_S)
        try:
            keys = await self._keys.get(FRESH_S, PROBE_S if kept is None else REFRESH_S)
        except ProviderError:
            if kept is None:
                raise
            keys = kept
        try:
            return proofs.check(proof, keys, self._url, audience)
        except UnknownKey:
            return proofs.check(proof, await self._keys.get(refresh_s, refresh_s), self._url, audience)

    async def _discover(self) -> _Discovery:
        url = URL(self._url.rstrip("/") + DISCOVERY)
        try:
            found = msgspec.convert(await self._request(url, {}), _Discovery)
        except msgspec.ValidationError as error:
            raise ProviderError(f"{url} is not a discovery document: {error}") from None
        if found.issuer != self._url:
            raise ProviderError(f"the issuer is {shown(found.issuer)}; set `url` in the access file to that value")
        return found

    async def _read_keys(self) -> list[PyJWK]:
        url = _endpoint(await self._discovery.get(REFRESH_S, PROBE_S), "jwks_uri")
        return proofs.signing_keys(await self._request(url, {}))

    async def _request(
        self, url: URL, headers: Mapping[str, str], form: Mapping[str, str] | None = None
    ) -> dict[str, Any]:
        """GET a JSON object, or POST a form for one."""
        try:
            async with asyncio.timeout(outbound_http.TIMEOUT_S), self._requests:
                status, body = await self._send(url, {**headers, "Accept": "application/json"}, form)
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise ProviderError(f"{url}: {describe(error)}") from None
        failure = _Refused if status in {400, 401, 403} else ProviderError
        try:
            document = msgspec.json.decode(body, type=dict[str, Any])
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            raise failure(f"{url}: the response (HTTP {status}) is not a JSON object") from None
        if status == 200:
            return document
        said = shown(": ".join(str(document[key]) for key in ("error", "error_description") if key in document))
        if form is not None and document.get("error") == "invalid_grant":
            raise ProofError(f"the provider rejected the code ({said}); sign in again")
        advice = "; check `client_id` and `client_secret`" if document.get("error") in _WRONG_CLIENT else ""
        raise failure(f"{url}: HTTP {status} {said}{advice}")

    async def _send(self, url: URL, headers: dict[str, str], form: Mapping[str, str] | None) -> tuple[int, bytes]:
        method = "GET"
        data = None
        body = bytearray()
        if form is not None:
            method = "POST"
            data = urlencode(form).encode()
            headers["Content-Type"] = "application/x-www-form-urlencoded"
        async with (
            outbound_http.session(1, self._proxy, self._tls) as client,
            client.request(method, url, headers=headers, data=data) as response,
        ):
            async for piece in response.content.iter_any():
                body += piece
                if len(body) > RESPONSE_BYTES_MAX:
                    raise ProviderError(f"{url}: the response exceeds {RESPONSE_BYTES_MAX} bytes")
            return response.status, bytes(body)


def nonce_of(verifier: str) -> str:
    """Return the nonce of a sign-in. It ties the ID token to the verifier, also at a provider that ignores PKCE."""
    return _hashed(f"nonce {verifier}")


def _hashed(text: str) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(text.encode()).digest()).decode().rstrip("=")


def _endpoint(found: _Discovery, name: str) -> URL:
    """Return an address of the provider. It needs TLS, unless it and the provider are on this host."""
    text = getattr(found, name)
    try:
        url = URL(text)
    except ValueError:
        url = URL()
    local = url.scheme == "http" and {url.host, URL(found.issuer).host} <= LOOPBACK
    if not (url.host and (url.scheme == "https" or local)):
        raise ProviderError(f"expected an https URL for `{name}` in the discovery document, got {shown(text)}")
    return url
