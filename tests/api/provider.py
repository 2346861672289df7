"""An OIDC provider on loopback that signs whatever a test wants. tests/e2e/console has a real one."""

from __future__ import annotations

import ssl
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

import jwt
from aiohttp import web
from aiohttp.test_utils import TestServer
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm

from agent.runtable import commands as c
from agent.runtable.rows.access_rows import Access, Binding, Issuer, client_secret_key
from agent.runtable.rows.audit import By
from agent.runtable.rows.catalog_rows import Secret
from agent.runtable.rows.grant_rows import parse_grant
from agent.security.provider import nonce_of
from tests.api.harness import Prime

LOGIN = "/api/v1/login"
REDIRECT = "http://127.0.0.1:5000/ui/login"


def new_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


@dataclass
class FakeProvider:
    """Its token endpoint takes an ID token as the code, and returns it.

    Attributes:
        more_keys, discovery: are added to its keys, and to its discovery document.
        form_secret: if set, the client must send it in the form.
        asked: counts the requests by path.
        redeemed: the form and the header `Authorization` of the last request for tokens.
    """

    url: str = ""
    keys: dict[str, ec.EllipticCurvePrivateKey] = field(default_factory=lambda: {"k1": new_key()})
    more_keys: list[Any] = field(default_factory=list)
    discovery: dict[str, Any] = field(default_factory=dict)
    user_info: dict[str, Any] | None = None
    down: bool = False
    form_secret: str = ""
    asked: Counter[str] = field(default_factory=Counter)
    redeemed: dict[str, Any] = field(default_factory=dict)

    def claims(self, **changes: Any) -> dict[str, Any]:
        """Valid claims of a person in the group `pay`, with changes. None removes a claim."""
        now = int(time.time())
        usual = {"iss": self.url, "aud": "prime", "sub": "u1", "iat": now, "exp": now + 600, "nonce": nonce_of("v")}
        usual |= {"email": "ana@example.com", "email_verified": True, "groups": ["pay"]}
        return {name: value for name, value in (usual | changes).items() if value is not None}

    def proof(self, kid: str = "k1", **changes: Any) -> str:
        key = jwt.Key.load(self.keys.get(kid) or new_key(), "ES256")
        return jwt.encode(self.claims(**changes), key, "ES256", {"kid": kid})

    async def respond(self, request: web.Request) -> web.Response:
        self.asked[request.path] += 1
        if self.down:
            return web.Response(status=503, text="maintenance")
        if request.path == "/keys":
            keys = [{**ECAlgorithm.to_jwk(key.public_key(), True), "kid": kid} for kid, key in self.keys.items()]
            return web.json_response({"keys": [*self.more_keys, *keys]})
        if request.path == "/token":
            self.redeemed = {**await request.post(), "Authorization": request.headers.get("Authorization")}
            if self.form_secret and self.redeemed.get("client_secret") != self.form_secret:
                return web.json_response({"error": "unauthorized_client"}, status=403)
            return web.json_response({"id_token": self.redeemed["code"], "access_token": "a"})
        if request.path == "/me":
            return web.json_response(self.user_info or {}, status=200 if self.user_info else 500)
        paths = {"jwks_uri": "keys", "authorization_endpoint": "auth", "token_endpoint": "token"}
        urls = {name: f"{self.url}/{path}" for name, path in {**paths, "userinfo_endpoint": "me"}.items()}
        return web.json_response({"issuer": self.url, **urls, **self.discovery})


@asynccontextmanager
async def fake_provider(tls: ssl.SSLContext | None = None) -> AsyncIterator[FakeProvider]:
    provider, app = FakeProvider(), web.Application()
    app.router.add_route("*", "/{path:.*}", provider.respond)
    server = TestServer(app)
    await server.start_server(ssl=tls)
    provider.url = str(server.make_url("")).rstrip("/")
    try:
        yield provider
    finally:
        await server.close()


def binding(issuer: str, grant: str, **claims: str) -> Binding:
    return Binding(issuer, claims, (parse_grant(grant),))


async def put_access(agent: Prime, issuers: dict[str, Issuer], *bindings: Binding, secret: str = "") -> None:
    """Store an access file. secret: that of the issuer `staff`."""
    context, access = agent.service.context, Access(issuers, bindings, None, agent.replica.table.rows.access.revision)
    sealed = Secret(context.keyring.encrypt(secret, context=client_secret_key("staff")), 0)
    secrets = {"staff": sealed} if secret else {}
    await context.propose(c.PutAccess(context.now_ms(), access=access, client_secrets=secrets, what="apply", by=By()))


def code_body(proof: str, **changes: str) -> dict[str, str]:
    return {"issuer": "staff", "redirect": REDIRECT, "code": proof, "verifier": "v", **changes}
