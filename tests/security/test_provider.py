"""The client of an OIDC provider: when it reads keys, which it accepts, and which providers it trusts."""

from __future__ import annotations

import asyncio
import ssl
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from jwt.algorithms import ECAlgorithm, RSAAlgorithm

from agent.security.proofs import ProofError, UnknownKey, check, signing_keys
from agent.security.provider import FRESH_S, KEYS_KEPT_S, PROBE_S, REFRESH_S, Code, Provider, ProviderError
from agent.util.proxies import Proxy
from tests.api.harness import in_loop
from tests.api.provider import REDIRECT, FakeProvider, fake_provider, new_key
from tests.framework import certificates


@in_loop
async def test_unknown_keys_are_read_once_a_minute_and_withdrawn_ones_are_dropped() -> None:
    async with fake_provider() as fake:
        now_s = 0.0
        provider = Provider(fake.url, "", Proxy(), lambda: now_s)
        old = fake.proof()
        await provider.check(old, "prime")
        fake.keys["k2"] = new_key()
        with pytest.raises(UnknownKey):
            await provider.check(fake.proof("k2"), "prime")
        now_s += REFRESH_S
        checks = (provider.check(fake.proof(f"k{number}"), "prime") for number in range(2, 12))
        results = await asyncio.gather(*checks, return_exceptions=True)
        assert [type(result) for result in results] == [dict] + [UnknownKey] * 9
        assert fake.asked["/keys"] == 2
        del fake.keys["k1"]
        now_s += FRESH_S
        with pytest.raises(UnknownKey):
            await provider.check(old, "prime")


@in_loop
async def test_a_code_is_not_lost_to_a_key_that_the_provider_has_just_created() -> None:
    async with fake_provider() as fake:
        now_s = 0.0
        provider = Provider(fake.url, "", Proxy(), lambda: now_s)
        await provider.check(fake.proof(), "prime")
        fake.keys["k2"], now_s = new_key(), PROBE_S
        claims, _access_token = await provider.redeem(Code(fake.proof("k2"), REDIRECT, "v"), "prime", "")
        assert claims["sub"] == "u1"


def test_only_google_may_leave_out_the_scheme_of_its_name() -> None:
    fake = FakeProvider()
    keys = signing_keys({"keys": [{**ECAlgorithm.to_jwk(fake.keys["k1"].public_key(), True), "kid": "k1"}]})
    assert check(fake.proof(iss="accounts.google.com"), keys, "https://accounts.google.com", "prime")["sub"] == "u1"
    for name in ("id.example.com", "accounts.google.com"):
        with pytest.raises(ProofError):
            check(fake.proof(iss=name), keys, "https://id.example.com", "prime")


@in_loop
async def test_a_provider_that_is_down_is_rarely_asked_and_its_keys_last_for_a_day() -> None:
    async with fake_provider() as fake:
        now_s = 0.0
        provider = Provider(fake.url, "", Proxy(), lambda: now_s)
        await provider.check(fake.proof(), "prime")
        fake.down, now_s = True, FRESH_S
        fake.asked.clear()
        for _ in range(3):
            await provider.check(fake.proof(), "prime")
            with pytest.raises(ProviderError):
                await provider.check(fake.proof("k2"), "prime")
            with pytest.raises(ProviderError):
                await provider.challenge("prime", (), REDIRECT)
        assert fake.asked.total() == 1
        now_s = KEYS_KEPT_S
        with pytest.raises(ProviderError):
            await provider.check(fake.proof(), "prime")
        fake.down, now_s = False, now_s + PROBE_S
        await provider.check(fake.proof(), "prime")


@pytest.mark.parametrize(
    "changes",
    [
        {"issuer": "https://other.example.com"},
        {"jwks_uri": None},
        {"authorization_endpoint": ""},
        {"authorization_endpoint": "javascript:alert(1)"},
        {"authorization_endpoint": "http://id.example.com/auth"},
        {"authorization_endpoint": "https://[x"},
        {"padding": "x" * 2**20},
    ],
    ids=lambda changes: str(changes)[:50],
)
@in_loop
async def test_a_wrong_discovery_document_is_refused(changes: dict[str, Any]) -> None:
    async with fake_provider() as fake:
        fake.discovery = changes
        with pytest.raises(ProviderError):
            await Provider(fake.url, "", Proxy()).challenge("prime", (), REDIRECT)


@in_loop
async def test_a_provider_with_its_own_ca_needs_that_ca(tmp_path: Path) -> None:
    (certificate, key), tls = certificates.make(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    async with fake_provider(tls) as fake:
        assert (await Provider(fake.url, certificate.read_text(), Proxy()).check(fake.proof(), "prime"))["sub"] == "u1"
        with pytest.raises(ProviderError, match="certificate"):
            await Provider(fake.url, "", Proxy()).check(fake.proof(), "prime")


def test_only_strong_public_keys_for_signatures_are_used() -> None:
    good = ECAlgorithm.to_jwk(new_key().public_key(), True)
    others = [
        RSAAlgorithm.to_jwk(rsa.generate_private_key(65537, 1024).public_key(), True),
        ECAlgorithm.to_jwk(ec.generate_private_key(ec.SECP384R1()).public_key(), True),
        {"kty": "oct", "k": "c2VjcmV0"},
        {**good, "use": "enc"},
        {**good, "alg": "HS256"},
        {**good, "x": 1},
        {"kty": "RSA"},
        "text",
    ]
    assert [key.key_id for key in signing_keys({"keys": [*others, {**good, "kid": "good"}]})] == ["good"]
    assert signing_keys({"keys": 1}) == []
