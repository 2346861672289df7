"""The checks of a proof: a JWT in which an OIDC provider states who a person or a CI job is (P8).

ProofError
└── UnknownKey    no known key of the provider has made the signature
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from jwt import PyJWK

ALGORITHMS: Final = {"RSA": "RS256", "EC": "ES256"}  # by key type. With HS256, a public key would be the secret
RSA_BITS_MIN: Final = 2048
KEYS_MAX: Final = 100
LEEWAY_S: Final = 60  # by which the clocks of provider and agent may differ
SHOWN_MAX: Final = 200  # characters of a foreign value in a message
OTHER_NAMES: Final = {"https://accounts.google.com": "accounts.google.com"}  # Google documents both values of `iss`
_PUBLIC: Final = frozenset({"kty", "kid", "n", "e", "crv", "x", "y"})


class ProofError(Exception):
    """A proof is not valid. The message does not contain the proof."""


class UnknownKey(ProofError):
    """No known key has made the signature. The provider may have a new key."""


def shown(value: object) -> str:
    """Return a value from outside for a message: quoted, on one line and short."""
    return repr(value)[:SHOWN_MAX]


def signing_keys(document: Mapping[str, Any]) -> list[PyJWK]:
    """Return the keys of a JWK set that can check a proof."""
    import jwt

    listed = document.get("keys")
    if not isinstance(listed, list):
        return []
    keys = []
    for one in listed[:KEYS_MAX]:
        algorithm = ALGORITHMS.get(str(one.get("kty"))) if isinstance(one, dict) else None
        if algorithm is None or one.get("alg", algorithm) != algorithm or one.get("use", "sig") != "sig":
            continue
        with suppress(jwt.PyJWTError, ValueError, TypeError):  # one damaged key leaves the others usable
            key = jwt.PyJWK({name: value for name, value in one.items() if name in _PUBLIC}, algorithm)
            if key.key.key_size >= RSA_BITS_MIN if algorithm == "RS256" else one.get("crv") == "P-256":
                keys.append(key)
    return keys


def addressing(proof: str) -> tuple[object, list[object]]:
    """Return the issuer and the audiences that a proof claims, unchecked. Raises ProofError."""
    claims = _unchecked(proof)["payload"]
    audience = claims.get("aud")
    return claims.get("iss"), audience if isinstance(audience, list) else [audience]


def check(proof: str, keys: Sequence[PyJWK], issuer: str, audience: str) -> dict[str, Any]:
    """Return the claims of a proof, after checking its signature, issuer, audience and times. Raises ProofError."""
    import jwt

    header = _unchecked(proof)["header"]
    algorithm = header.get("alg")
    key_id = header.get("kid")
    if algorithm not in ALGORITHMS.values():
        raise ProofError(f"expected an RS256 or ES256 signature, got {shown(algorithm)}")
    for key in keys:
        if key.algorithm_name != algorithm or key_id not in (None, key.key_id):
            continue
        try:
            claims: dict[str, Any] = jwt.decode(
                proof,
                key,
                [key.algorithm_name],
                {"require": ["exp", "iat", "sub"]},
                audience=audience,
                issuer=[issuer, OTHER_NAMES.get(issuer, issuer)],
                leeway=LEEWAY_S,
            )
        except jwt.InvalidSignatureError:
            continue
        except jwt.ExpiredSignatureError:
            raise ProofError("token expired; get a new one, or check the provider's and agent's clocks") from None
        except jwt.ImmatureSignatureError:
            raise ProofError("the token is not valid yet; check the provider's and agent's clocks") from None
        except jwt.InvalidIssuerError:
            raise ProofError(f"expected issuer {issuer!r}, got {shown(addressing(proof)[0])}") from None
        except jwt.InvalidAudienceError:
            raise ProofError(f"expected audience {audience!r}, got {shown(addressing(proof)[1])}") from None
        except (jwt.PyJWTError, TypeError, OverflowError) as error:  # PyJWT 2.10 lets the last two through
            raise ProofError(str(error)) from None
        if not claims["sub"]:
            raise ProofError("the `sub` claim is empty")
        return claims
    raise UnknownKey(f"the signing key is not a known key of {issuer}; if the key is new, retry in a minute")


def _unchecked(proof: str) -> dict[str, Any]:
    import jwt

    try:
        return jwt.decode_complete(proof, options={"verify_signature": False})
    except jwt.PyJWTError, ValueError, RecursionError:
        raise ProofError("expected a JWT: three base64url parts separated by dots") from None
