"""Single sign-on: exchanges the proof of an OIDC provider for a session (docs/design/access.md#sign-on)."""

from __future__ import annotations

import logging
import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from agent.errors import Refusal
from agent.runtable.rows.access_rows import Access, Issuer, client_secret_key
from agent.security import proofs
from agent.security.keyring import SecretError
from agent.security.proofs import ProofError, shown
from agent.security.provider import Challenge, Code, Provider, ProviderError
from agent.service.auth import bindings
from agent.service.auth.sessions import NewSession, Sessions, ci_holder
from agent.service.context import Context, not_found

log = logging.getLogger(__name__)

LOOPBACK: Final = re.compile(r"http://(127\.0\.0\.1|\[::1\]|localhost)(:[0-9]{1,5})?/ui/login")  # RFC 8252, 7.3


class SignOn:
    """The use cases of signing in. Each raises Refusal: "unknown_issuer", "provider_unavailable", "bad_proof"."""

    def __init__(self, context: Context, sessions: Sessions) -> None:
        self._context = context
        self._sessions = sessions
        self._providers: dict[tuple[str, str], Provider] = {}

    @property
    def _access(self) -> Access:
        return self._context.replica.table.rows.access

    @property
    def is_on(self) -> bool:
        """Whether the access file has an issuer."""
        return bool(self._access.issuers)

    def for_people(self) -> dict[str, Issuer]:
        """Return the issuers at which people sign in, by name."""
        return {name: issuer for name, issuer in self._access.issuers.items() if issuer.client_id}

    async def begin(self, name: str, redirect: str) -> Challenge:
        """Begin the sign-in of a person. No agent stores anything, so any agent can complete it (P6)."""
        issuer = self._issuer(name, redirect)
        with _refusing(name):
            return await self._provider(issuer).challenge(issuer.client_id, issuer.scopes, redirect)

    async def with_code(self, name: str, code: Code) -> NewSession:
        """Complete the sign-in of a person. Also raises what `Sessions.start` does."""
        access = self._access
        issuer = self._issuer(name, code.redirect)
        provider = self._provider(issuer)
        with _refusing(name):
            claims, access_token = await provider.redeem(code, issuer.client_id, self._secret(name))
            wanted = {*bindings.bound_claims(access, name), issuer.name_claim or "email"}
            if wanted - {claim for claim, _value in bindings.pairs_of(claims)}:
                try:
                    claims = bindings.with_user_info(claims, await provider.user_info(access_token, claims["sub"]))
                except ProviderError as error:  # the claims of the ID token alone never give more grants
                    log.warning("the provider's user info cannot be read", extra={"error": str(error)})
                    if not bindings.rights_of(access, name, bindings.pairs_of(claims)).grants:
                        raise
        return await self._sessions.start(access, name, claims, ci=False)

    async def with_jwt(self, proof: str) -> NewSession:
        """Sign a CI job in. Also raises what `Sessions.start` does."""
        access = self._access
        return await self._sessions.start(access, *await self._checked(access, proof), ci=True)

    async def holder_of(self, proof: str) -> str:
        """Return the holder of the session that a JWT would give, "" if it would give none. Raises nothing."""
        access = self._access
        try:
            name, claims = await self._checked(access, proof)
        except Refusal:
            return ""
        rights = bindings.rights_of(access, name, bindings.pairs_of(claims))
        return ci_holder(name, rights) if rights.grants else ""

    async def _checked(self, access: Access, proof: str) -> tuple[str, dict[str, Any]]:
        """Return the issuer and the claims of a CI job's JWT. The proof only chooses among the configured issuers."""
        with _refusing(""):
            url, audiences = proofs.addressing(proof)
            same = {name: issuer for name, issuer in access.issuers.items() if issuer.url == url and issuer.audience}
            if not same:
                raise ProofError(f"the access file has no issuer with an `audience` and the URL {shown(url)}")
            if any(one.url == url and one.client_id and one.client_id in audiences for one in access.issuers.values()):
                raise ProofError("it was issued for the interactive sign-in client; use `prime login` instead")
        name = next((name for name, issuer in same.items() if issuer.audience in audiences), next(iter(same)))
        with _refusing(name):
            return name, await self._provider(same[name]).check(proof, same[name].audience)

    def _issuer(self, name: str, redirect: str) -> Issuer:
        issuer = self.for_people().get(name)
        if issuer is None:
            raise not_found("unknown_issuer", "sign-in provider", name, self.for_people())
        if redirect not in issuer.redirects and not LOOPBACK.fullmatch(redirect):
            known = " or ".join(one.removesuffix("login") for one in issuer.redirects)
            advice = f"open the web UI at {known}, or have an admin add it" if known else "have an admin add it"
            raise Refusal("invalid", f"{shown(redirect)} is not among the `redirects` of {name}; {advice}", 422)
        return issuer

    def _provider(self, issuer: Issuer) -> Provider:
        """Return the client of an issuer's provider, and forget those that the access file no longer has."""
        key = issuer.url, issuer.ca
        if key not in self._providers:
            used = {(one.url, one.ca) for one in self._access.issuers.values()}
            self._providers = {known: provider for known, provider in self._providers.items() if known in used}
            self._providers[key] = Provider(issuer.url, issuer.ca, self._context.proxy)
        return self._providers[key]

    def _secret(self, name: str) -> str:
        """Return the client secret of an issuer, "" if it has none."""
        key = client_secret_key(name)
        row = self._context.replica.table.rows.secrets.get(key)
        try:
            return "" if row is None else self._context.keyring.decrypt(row.ciphertext, context=key)
        except SecretError as error:
            log.warning("a client secret cannot be decrypted", extra={"issuer": name, "error": str(error)})
            text = f"this agent cannot decrypt the client secret for {name}; ask an admin to check the agent's log"
            raise Refusal("unavailable", text, 503, retry_after_s=5) from error


@contextmanager
def _refusing(issuer: str) -> Iterator[None]:
    """Turn the errors of proofs and providers into refusals."""
    try:
        yield
    except ProofError as error:
        raise Refusal("bad_proof", f"the credential is not valid: {error}", 403) from error
    except ProviderError as error:
        text = f"provider {issuer} is not available: {error}. Existing sign-ins and tokens still work"
        raise Refusal("provider_unavailable", text, 503, retry_after_s=5) from error
