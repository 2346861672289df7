"""Single sign-on over HTTP (P8): which proofs count, what a session may do, and when it ends."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import hmac
import json
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import aiohttp
import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from jwt.algorithms import RSAAlgorithm
from jwt.utils import base64url_encode
from yarl import URL

from agent.api.access_policy import Access, RateLimiter
from agent.api.server import sse
from agent.runtable.rows.access_rows import Binding, Issuer
from agent.runtable.table import Table
from agent.service.auth.caller import Caller
from tests.api.harness import Prime, in_loop, prime
from tests.api.provider import LOGIN, REDIRECT, FakeProvider, binding, code_body, fake_provider, new_key, put_access
from tests.api.tokens import RUNS, TOKENS, bearer

pytestmark = pytest.mark.system


ME, SESSIONS = "/api/v1/me", "/api/v1/sessions"
CONSOLE = "https://prime.example.com/prime/ui/login"
HOUR_MS = 3_600_000
BAD_PROOF = (403, "bad_proof")
PAY = binding("staff", "operator@p/n", groups="pay")
MAIN = binding("ci", "user@p/n", repository_id="42", ref="main")


@dataclass
class Site:
    """An agent on loopback, and one provider for people and for CI."""

    agent: Prime
    provider: FakeProvider
    admin: dict[str, str]

    async def apply(self, *bindings: Binding, **issuers: Issuer | None) -> None:
        url = self.provider.url
        usual = {"staff": Issuer(url, "prime", redirects=(CONSOLE,)), "ci": Issuer(url, audience="prime-ci")}
        await put_access(self.agent, {name: one for name, one in (usual | issuers).items() if one}, *bindings)

    async def person(self, **claims: Any) -> dict[str, str]:
        new = await self.agent.ok("POST", f"{LOGIN}/code", code_body(self.provider.proof(**claims)))
        return bearer(new["token"])

    def job_proof(self, **claims: Any) -> dict[str, str]:
        usual = {"aud": "prime-ci", "sub": "repo:pay", "repository_id": 42, "ref": "main", "email": None}
        return {"jwt": self.provider.proof(**usual | claims)}

    async def job(self) -> dict[str, str]:
        return bearer((await self.agent.ok("POST", f"{LOGIN}/jwt", self.job_proof()))["token"])

    async def me(self, headers: dict[str, str]) -> tuple[str, list[str]]:
        found = await self.agent.ok("GET", ME, headers=headers)
        return found["name"], found["grants"]


@asynccontextmanager
async def site(root: Path, access: Access | None = None) -> AsyncIterator[Site]:
    async with prime(root, access=access) as agent, fake_provider() as provider:
        await agent.apply()
        admin = bearer((await agent.ok("POST", TOKENS, {"name": "boss", "role": "admin"}))["token"])
        found = Site(agent, provider, admin)
        await found.apply(PAY, MAIN)
        yield found


def bad_proofs(provider: FakeProvider, audience: str) -> dict[str, str]:
    """Proofs with one fault each. The provider gets an RSA key, whose public part is the secret of one."""
    key, now = rsa.generate_private_key(65537, 2048), int(time.time())
    provider.more_keys = [{**RSAAlgorithm.to_jwk(key.public_key(), True), "kid": "rsa"}]
    valid = {"aud": audience, "repository_id": "42", "ref": "main"}
    claims = provider.claims(**valid)
    signed = b".".join(base64url_encode(json.dumps(part).encode()) for part in ({"alg": "HS256", "kid": "rsa"}, claims))
    public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    head, _claims, signature = provider.proof(**valid).split(".")
    changes: dict[str, dict[str, Any]] = {
        "expired": {"exp": now - 120},
        "endless": {"exp": None},
        "early": {"nbf": now + 600},
        "other issuer": {"iss": f"{provider.url}/"},
        "other audience": {"aud": "other"},
        "the audience of the other kind": {"aud": "prime" if audience == "prime-ci" else "prime-ci"},
        "no audience": {"aud": None},
        "no subject": {"sub": None},
        "empty subject": {"sub": ""},
        "subject with a line break": {"sub": "a\nb"},
    }
    return {
        "": jwt.encode(claims, jwt.Key.load(key, "RS256"), "RS256", {"kid": "rsa"}),
        **{fault: provider.proof(**valid | change) for fault, change in changes.items()},
        "foreign key": jwt.encode(claims, jwt.Key.load(new_key(), "ES256"), "ES256", {"kid": "k1"}),
        "unknown key": jwt.encode(
            claims, jwt.Key.load(new_key(), "ES256"), "ES256", {"kid": "x", "jku": f"{provider.url}/foreign"}
        ),
        "unsigned": jwt.encode(claims, None, "none", {"kid": "k1"}),
        "HS256 with the public key": (signed + b"." + base64url_encode(hmac.digest(public, signed, "sha256"))).decode(),
        "changed": f"{head}.{provider.proof(**valid, sub='boss').split('.')[1]}.{signature}",
        "no JWT": "a.b.c",
    }


@in_loop
async def test_p8_only_a_valid_proof_gives_a_session(tmp_path: Path) -> None:
    for audience, path in (("prime", f"{LOGIN}/code"), ("prime-ci", f"{LOGIN}/jwt")):
        async with site(tmp_path / audience) as s:
            for fault, proof in bad_proofs(s.provider, audience).items():
                status, answer = await s.agent.call(
                    "POST", path, code_body(proof) if "code" in path else {"jwt": proof}
                )
                assert (status, answer.get("code")) == ((403, "bad_proof") if fault else (201, None)), fault
                assert proof not in str(answer)
            assert len(s.agent.replica.table.rows.sessions) == 1
            assert (s.provider.asked["/keys"], s.provider.asked["/foreign"]) == (1, 0)


@in_loop
async def test_a_code_counts_only_for_its_own_sign_in_client_and_provider(tmp_path: Path) -> None:
    async with site(tmp_path) as s:
        proof = s.provider.proof
        s.provider.discovery = {"authorization_response_iss_parameter_supported": True}
        for iss in ("", "https://other.example.com"):
            assert await s.agent.refused("POST", f"{LOGIN}/code", code_body(proof(), iss=iss)) == (403, "bad_proof")
        assert s.provider.asked["/token"] == 0
        for wrong in (proof(nonce="other"), proof(nonce=None), proof(aud=["prime", "x"], azp="x")):
            sent = code_body(wrong, iss=s.provider.url)
            assert await s.agent.refused("POST", f"{LOGIN}/code", sent) == (403, "bad_proof")
        await s.agent.ok("POST", f"{LOGIN}/code", code_body(proof(), iss=s.provider.url))


@in_loop
async def test_a_challenge_has_pkce_and_leads_only_to_known_addresses(tmp_path: Path) -> None:
    async with site(tmp_path) as s:
        assert await s.agent.ok("GET", LOGIN) == {"issuers": [{"name": "staff", "redirects": [CONSOLE]}]}
        for redirect in (CONSOLE, REDIRECT):
            found = await s.agent.ok("POST", f"{LOGIN}/challenge", {"issuer": "staff", "redirect": redirect})
            query = URL(found["url"]).query
            assert query["code_challenge"].encode() == base64url_encode(
                hashlib.sha256(found["verifier"].encode()).digest()
            )
            assert (query["state"], query["redirect_uri"]) == (found["state"], redirect)
            proof = s.provider.proof(nonce=query["nonce"])  # this provider ignores PKCE
            for seen in (query["nonce"], query["code_challenge"]):
                assert await s.agent.refused("POST", f"{LOGIN}/code", code_body(proof, verifier=seen)) == BAD_PROOF
            await s.agent.ok("POST", f"{LOGIN}/code", code_body(proof, verifier=found["verifier"]))
        for redirect in ("https://x.example/ui/login", "http://127.0.0.1.example/ui/login", f"{REDIRECT}/../x"):
            sent = {"issuer": "staff", "redirect": redirect}
            assert await s.agent.refused("POST", f"{LOGIN}/challenge", sent) == (422, "invalid")
            assert await s.agent.refused("POST", f"{LOGIN}/code", code_body("c", **sent)) == (422, "invalid")
        sent = {"issuer": "ci", "redirect": REDIRECT}
        assert await s.agent.refused("POST", f"{LOGIN}/challenge", sent) == (404, "unknown_issuer")


@pytest.mark.parametrize("methods", [[], ["client_secret_post"]])
@in_loop
async def test_a_client_secret_goes_to_the_provider_alone(tmp_path: Path, methods: list[str]) -> None:
    async with site(tmp_path) as s:
        s.provider.discovery = {"token_endpoint_auth_methods_supported": methods}
        await put_access(s.agent, {"staff": Issuer(s.provider.url, "prime", True)}, PAY, secret="canary+1")
        begun = await s.agent.ok("POST", f"{LOGIN}/challenge", {"issuer": "staff", "redirect": REDIRECT})
        await s.person()
        basic = "Basic " + base64.b64encode(b"prime:canary%2B1").decode()
        sent = s.provider.redeemed
        assert (sent["Authorization"], sent.get("client_secret")) == ((None, "canary+1") if methods else (basic, None))
        assert "canary" not in str(begun)


@in_loop
async def test_a_client_secret_that_is_refused_in_the_header_is_sent_in_the_form(tmp_path: Path) -> None:
    async with site(tmp_path) as s:
        await put_access(s.agent, {"staff": Issuer(s.provider.url, "prime", True)}, PAY, secret="a+b/c=")
        s.provider.form_secret = "a+b/c="
        assert await s.me(await s.person()) == ("staff:ana@example.com", ["operator@p/n"])
        s.provider.form_secret = "another"
        refusal = await s.agent.refused("POST", f"{LOGIN}/code", code_body(s.provider.proof()))
        assert (refusal, s.provider.asked["/token"]) == ((503, "provider_unavailable"), 4)


@in_loop
async def test_a_person_whose_groups_the_provider_leaves_out_is_told_the_cure(tmp_path: Path) -> None:
    async with site(tmp_path) as s:
        s.provider.user_info = {"sub": "u1"}
        cases: list[dict[str, Any]] = [{"_claim_names": {"groups": "src1"}}, {"hasgroups": True}, {}]
        for claims in cases:
            proof = s.provider.proof(groups=None, **claims)
            refusal = await (await s.agent.client.post(f"{LOGIN}/code", json=code_body(proof))).json()
            assert (refusal["code"], "`roles`" in refusal["detail"]) == ("no_grants", bool(claims))


@in_loop
async def test_a_binding_that_a_pull_request_can_match_is_applied_with_a_warning(tmp_path: Path) -> None:
    async with site(tmp_path) as s:
        text = f"""issuers: {{ci: {{url: "{s.provider.url}", audience: prime-ci}}}}
bindings: [{{issuer: ci, claims: {{repository_id: "42", ref: main}}, grants: [operator@p]}}]"""
        plan = await s.agent.service.access.apply("access.yaml", text, {}, Caller())
        assert [(one.line, one.key) for one in plan.warnings] == [(2, "bindings[0].claims")]
        assert (await s.me(await s.job()))[1] == ["operator@p"]


@in_loop
async def test_bindings_decide_on_every_request(tmp_path: Path) -> None:
    async with site(tmp_path) as s:
        ana = await s.person(groups=["pay", "later"], realm={"roles": ["lead"]})
        assert await s.me(ana) == ("staff:ana@example.com", ["operator@p/n"])
        assert await s.agent.refused("GET", SESSIONS, headers=ana) == (403, "not_allowed")
        nested = Binding("staff", {"realm.roles": "lead"}, binding("", "user@q").grants)
        await s.apply(binding("staff", "viewer@*", groups="later"), binding("ci", "admin@*", groups="pay"), nested)
        assert (await s.me(ana))[1] == ["viewer@*"]  # no binding had the nested claim when she signed in
        assert (await s.me(await s.person(realm={"roles": ["lead"]})))[1] == ["user@q"]
        await s.apply(MAIN)
        assert await s.agent.refused("GET", ME, headers=ana) == (401, "no_grants")
        assert await s.agent.refused("POST", f"{LOGIN}/code", code_body(s.provider.proof())) == (403, "no_grants")
        assert await s.agent.refused("POST", f"{LOGIN}/jwt", s.job_proof(ref="branch")) == (403, "no_grants")


@in_loop
async def test_claims_that_the_id_token_lacks_come_from_the_user_info(tmp_path: Path) -> None:
    async with site(tmp_path) as s:
        sent = code_body(s.provider.proof(groups=None))
        assert await s.agent.refused("POST", f"{LOGIN}/code", sent) == (503, "provider_unavailable")
        assert await s.me(await s.person(email=None)) == ("staff:u1", ["operator@p/n"])
        s.provider.user_info = {"sub": "another", "groups": ["pay"]}
        assert await s.agent.refused("POST", f"{LOGIN}/code", sent) == (403, "bad_proof")
        s.provider.user_info["sub"] = "u1"
        assert (await s.me(await s.person(groups=None)))[1] == ["operator@p/n"]


@in_loop
async def test_an_address_counts_only_if_the_provider_has_verified_that_address(tmp_path: Path) -> None:
    boss, other = "boss@example.com", "other@example.com"
    async with site(tmp_path) as s:
        await s.apply(PAY, binding("staff", "admin@*", email=boss))
        for token, info, name in (
            ((boss, None), (boss, None), "u1"),  # Entra ID
            ((boss, None), (boss, True), boss),  # Okta
            ((boss, "true"), (None, None), boss),
            ((boss, False), (boss, True), "u1"),
            ((boss, None), (other, True), other),
            ((boss, None), (None, True), "u1"),
            ((None, True), (boss, None), "u1"),
        ):
            given = {"sub": "u1", "email": info[0], "email_verified": info[1]}
            s.provider.user_info = {claim: value for claim, value in given.items() if value is not None}
            found, grants = await s.me(await s.person(email=token[0], email_verified=token[1]))
            assert (found, "admin@*" in grants) == (f"staff:{name}", name == boss), (token, info)


@in_loop
async def test_the_id_token_of_a_person_is_no_proof_of_a_job(tmp_path: Path) -> None:
    async with site(tmp_path) as s:
        assert await s.agent.refused("POST", f"{LOGIN}/jwt", s.job_proof(aud=["prime", "prime-ci"])) == BAD_PROOF
        await s.agent.ok("POST", f"{LOGIN}/jwt", s.job_proof(aud=["", "vault", "prime-ci"]))


@in_loop
async def test_a_person_is_named_and_cannot_pass_for_another(tmp_path: Path) -> None:
    async with site(tmp_path) as s:
        named = Issuer(s.provider.url, "prime", name_claim="nick")
        await s.apply(PAY, MAIN, binding("staff", "admin@*", email="boss@example.com"))
        unverified = await s.person(sub="u2", email="boss@example.com", email_verified=False, preferred_username="boss")
        assert await s.me(unverified) == ("staff:u2", ["operator@p/n"])
        ana, again, job = await s.person(), await s.person(), await s.job()
        path, key = "/api/v1/projects/p/jobs/hello/runs", {"Idempotency-Key": "k", "Prime-User": "boss"}
        runs = [(await s.agent.ok("POST", path, {}, headers=who | key))["run"] for who in (ana, again, job)]
        assert [run["requested_by"] for run in runs] == ["staff:ana@example.com"] * 2 + ["ci:repo:pay"]
        assert runs[0]["id"] == runs[1]["id"] != runs[2]["id"]
        await s.agent.ok(
            "PUT", "/api/v1/projects/p/secrets/S", {"value": "v"}, headers=await s.person(email="boss@example.com")
        )
        assert s.agent.replica.table.rows.changes[-1].who == "staff:boss@example.com"
        await s.apply(PAY, staff=named)
        assert (await s.me(await s.person(nick="boss\x1b[2K")))[0] == "staff:boss?[2K"
        sent = {"name": "staff:ana", "role": "user"}
        assert (await s.agent.refused("POST", TOKENS, sent, headers=s.admin))[1] == "invalid"


@in_loop
async def test_the_table_has_neither_token_nor_claims_that_no_binding_uses(tmp_path: Path) -> None:
    async with site(tmp_path) as s:
        groups = [*(f"group-{number}" for number in range(150)), "pay"]
        ana = await s.person(phone="canary", groups=groups)
        dump = s.agent.replica.table.dump()
        assert b"canary" not in dump
        assert b"group-149" not in dump
        assert ana["Authorization"][-20:].encode() not in dump
        assert (await s.me(ana))[1] == ["operator@p/n"]
        assert Table.load([dump]).rows.sessions == s.agent.replica.table.rows.sessions


@in_loop
async def test_a_person_has_twelve_hours_and_a_job_one(tmp_path: Path) -> None:
    async with site(tmp_path) as s:
        ana, job, clock_ms = await s.person(), await s.job(), s.agent.replica.clock_ms
        for hours, statuses in ((0.9, [200, 200]), (1, [200, 401]), (11.9, [200, 401]), (12, [401, 401])):
            s.agent.replica.clock_ms = lambda ahead=int(hours * HOUR_MS): clock_ms() + ahead  # type: ignore[misc]  # binds the hours
            assert [(await s.agent.call("GET", ME, headers=who))[0] for who in (ana, job)] == statuses
            assert (await s.agent.ok("GET", SESSIONS, headers=s.admin))["total"] == statuses.count(200)


@in_loop
async def test_a_session_ends_by_logout_by_its_id_or_with_all_of_its_person(tmp_path: Path) -> None:
    async with site(tmp_path) as s:
        everyone = [await s.person(), await s.person(), await s.person(), await s.person(email="new@example.com")]
        everyone.append(await s.job())

        async def valid() -> list[bool]:
            return [(await s.agent.call("GET", ME, headers=who))[0] == 200 for who in everyone]

        for _ in range(2):
            await s.agent.ok("POST", "/api/v1/logout", {"token": everyone[0]["Authorization"].split()[1]})
        assert await valid() == [False, True, True, True, True]
        listed = await s.agent.ok("GET", f"{SESSIONS}?name=ana&limit=1", headers=s.admin)
        assert listed["total"] == 2
        await s.agent.ok("DELETE", f"{SESSIONS}?who={listed['sessions'][0]['id']}", headers=s.admin)
        assert await valid() == [False, True, False, True, True]
        revoke = f"{SESSIONS}?who=staff:ana@example.com"
        await s.agent.ok("DELETE", revoke, headers=s.admin)
        assert await valid() == [False, False, False, False, True]
        assert await s.agent.refused("DELETE", revoke, headers=s.admin) == (404, "unknown_session")
        entries = [one for one in s.agent.replica.table.rows.changes if "staff:ana@example.com" in one.what]
        assert [one.who for one in entries] == ["boss", "boss"]


@in_loop
async def test_the_streams_of_a_revoked_session_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sse, "HEARTBEAT_S", 0.05)
    async with site(tmp_path) as s:
        headers = await s.person() | {"Accept": "text/event-stream"}
        async with s.agent.client.get("/api/v1/changes", headers=headers) as stream:
            assert await stream.content.readline()
            await s.agent.ok("DELETE", f"{SESSIONS}?who=staff:ana@example.com", headers=s.admin)
            with suppress(aiohttp.ClientPayloadError):
                await stream.read()
        assert await s.agent.refused("GET", "/api/v1/changes", headers=headers) == (401, "bad_token")


@in_loop
async def test_a_read_that_waits_for_a_newer_table_is_judged_by_that_table(tmp_path: Path) -> None:
    async with site(tmp_path) as s:
        ana = await s.person()
        path = f"{RUNS}?min_index={s.agent.replica.applied_index + 1}"
        reading = asyncio.create_task(s.agent.refused("GET", path, headers=ana))
        await s.agent.ok("GET", "/healthz")  # the read is waiting by now
        await s.apply(MAIN)
        assert await reading == (401, "no_grants")


@in_loop
async def test_while_the_provider_is_down_only_people_cannot_sign_in(tmp_path: Path) -> None:
    async with site(tmp_path) as s:
        ana = await s.person()
        s.provider.down = True
        asked = s.provider.asked.total()
        for who in (ana, s.admin, await s.job()):
            await s.agent.ok("GET", RUNS, headers=who)
        assert s.provider.asked.total() == asked
        status, problem = await s.agent.call("POST", f"{LOGIN}/code", code_body(s.provider.proof()))
        assert (status, problem["code"]) == (503, "provider_unavailable")
        assert s.provider.url in problem["detail"]


@in_loop
async def test_with_an_issuer_an_agent_on_loopback_needs_a_token_too(tmp_path: Path) -> None:
    async with site(tmp_path) as s:
        assert await s.agent.refused("GET", RUNS) == (401, "token_wanted")
        ana = await s.person()
        await s.apply(staff=None, ci=None)
        await s.agent.ok("GET", RUNS)
        await s.apply(PAY)
        assert await s.agent.refused("GET", RUNS, headers=ana) == (401, "bad_token")  # it ended with its issuer


@in_loop
async def test_p12_the_routes_for_signing_in_have_a_rate_limit(tmp_path: Path) -> None:
    async with site(tmp_path, replace(Access(), logins=RateLimiter(1, 1000.0, lambda: 0.0))) as s:
        requests = [
            ("GET", LOGIN, None),
            ("POST", f"{LOGIN}/challenge", {"issuer": "staff", "redirect": REDIRECT}),
            ("POST", f"{LOGIN}/code", code_body(s.provider.proof())),
            ("POST", f"{LOGIN}/jwt", s.job_proof()),
            ("POST", "/api/v1/logout", {"token": "t"}),
        ]
        for request in requests:
            await s.agent.ok(*request)
            assert await s.agent.refused(*request) == (429, "too_many_requests")
        assert s.provider.asked["/token"] == 1


@in_loop
async def test_strangers_at_the_same_address_keep_no_job_from_signing_in_or_out(tmp_path: Path) -> None:
    async with site(tmp_path, replace(Access(), logins=RateLimiter(1, 1000.0, lambda: 0.0))) as s:
        junk = [{"jwt": "a.b.c"}, s.job_proof(repository_id=7), s.job_proof(kid="foreign")]
        assert [(await s.agent.call("POST", f"{LOGIN}/jwt", one))[0] for one in junk] == [403, 429, 429]
        assert [(await s.agent.call("POST", "/api/v1/logout", {"token": one}))[0] for one in "ab"] == [200, 429]
        job = await s.job()
        await s.agent.ok("POST", "/api/v1/logout", {"token": job["Authorization"].split()[1]})
        assert await s.agent.refused("GET", ME, headers=job) == (401, "bad_token")
