"""The senders of webhooks: how each proves the secret, names a delivery, and tries the address.

Sources: GitHub, "Validating webhook deliveries"; GitLab, "Webhooks"; Stripe, "Receive Stripe events"; Slack, "Verifying
requests from Slack" and "url_verification"; the specification of Standard Webhooks 1.0.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from agent.jobspec.jobspec import SignatureEncoding, SignatureSpec

SIGNED_AGE_MAX_S: Final = 300  # as in the senders' own libraries
KEY_HEADERS: Final = ("Idempotency-Key", "X-GitHub-Delivery")
MESSAGE_ID_HEADERS: Final = ("X-Shopify-Webhook-Id", "X-Amz-Sns-Message-Id")  # these yield to the stored key of a body


@dataclass(frozen=True, slots=True, kw_only=True)
class Delivery:
    """One request to a webhook. headers: by their names in lower case."""

    project: str
    job: str
    body: bytes = field(repr=False)
    headers: Mapping[str, bytes] = field(repr=False)
    address: str

    def header(self, name: str) -> bytes:
        """Return a header, empty if there is none."""
        return self.headers.get(name, b"")


Event = Mapping[str, Any]  # the body if it is an object, else empty


@dataclass(frozen=True, slots=True)
class Sender:
    """A kind of sender.

    Attributes:
        proves: whether a delivery has the proof of a secret.
        signed_time: the time of sending in seconds since the epoch; None = the proof covers none.
        signed_id: the id of the event, if the proof covers one. It is the key of the delivery.
        handshake: for a request that only tries the address, the text to respond with; None = it is an event.
    """

    name: str
    proves: Callable[[Delivery, bytes], bool]
    signed_time: Callable[[Delivery], bytes] | None = None
    signed_id: Callable[[Delivery, Event], object] = lambda _delivery, _event: None
    handshake: Callable[[Delivery, Event], str | None] = lambda _delivery, _event: None

    def is_recent(self, delivery: Delivery, now_s: float) -> bool:
        """Return whether a delivery was signed a moment ago, so that a captured one soon becomes useless."""
        if self.signed_time is None:
            return True
        text = self.signed_time(delivery)
        return text.isdigit() and len(text) < 20 and abs(now_s - int(text)) <= SIGNED_AGE_MAX_S


def _among(expected: bytes, *given: bytes) -> bool:
    """Return whether one of the given texts is right. Its duration reveals neither that text nor its length."""
    digest = hashlib.sha256(expected).digest()
    return any(hmac.compare_digest(hashlib.sha256(text).digest(), digest) for text in given)


def _hex(secret: bytes, *parts: bytes) -> bytes:
    return hmac.digest(secret, b"".join(parts), "sha256").hex().encode()


def _decoded(text: bytes) -> bytes:
    """Return what a text in base64 stands for, empty if it is none."""
    with suppress(ValueError):
        return base64.b64decode(text + b"=" * (-len(text) % 4), validate=True)
    return b""


def _github(delivery: Delivery, secret: bytes) -> bool:
    return _among(b"sha256=" + _hex(secret, delivery.body), delivery.header("x-hub-signature-256"))


def _stripe_values(delivery: Delivery, name: bytes) -> list[bytes]:
    pairs = (part.strip().partition(b"=") for part in delivery.header("stripe-signature").split(b","))
    return [value for key, _equals, value in pairs if key == name]


def _stripe_time(delivery: Delivery) -> bytes:
    return next(iter(_stripe_values(delivery, b"t")), b"")


def _stripe(delivery: Delivery, secret: bytes) -> bool:
    return _among(_hex(secret, _stripe_time(delivery), b".", delivery.body), *_stripe_values(delivery, b"v1"))


def _slack_time(delivery: Delivery) -> bytes:
    return delivery.header("x-slack-request-timestamp")


def _slack(delivery: Delivery, secret: bytes) -> bool:
    expected = b"v0=" + _hex(secret, b"v0:", _slack_time(delivery), b":", delivery.body)
    return _among(expected, delivery.header("x-slack-signature"))


def _standard_header(delivery: Delivery, name: str) -> bytes:
    return delivery.header(f"webhook-{name}") or delivery.header(f"svix-{name}")


def _standard(delivery: Delivery, secret: bytes) -> bool:
    """The key is the secret's base64 after `whsec_`. Some senders use the secret itself."""
    signed = b".".join((_standard_header(delivery, "id"), _standard_header(delivery, "timestamp"), delivery.body))
    keys = filter(None, (_decoded(secret.removeprefix(b"whsec_")), secret))
    given = _standard_header(delivery, "signature").split()
    return any(_among(b"v1," + base64.b64encode(hmac.digest(key, signed, "sha256")), *given) for key in keys)


def _authorization(delivery: Delivery, secret: bytes) -> bool:
    scheme, _space, text = delivery.header("authorization").partition(b" ")
    given = {b"bearer": text.strip(), b"basic": _decoded(text.strip()).partition(b":")[2]}
    return _among(secret, given.get(scheme.lower(), b""))


def signing(signature: SignatureSpec) -> Sender:
    """Return the sender that signs the body as a job describes it."""

    def proves(delivery: Delivery, secret: bytes) -> bool:
        given = delivery.header(signature.header.lower()).removeprefix(b"sha256=")
        as_hex = given.lower() if signature.encoding is SignatureEncoding.HEX else _decoded(given).hex().encode()
        return _among(_hex(secret, delivery.body), as_hex)

    return Sender(signature.header, proves)


SENDERS: Final = (
    Sender(
        "Stripe",
        _stripe,
        _stripe_time,
        signed_id=lambda _delivery, event: event.get("id"),
    ),
    Sender(
        "Slack",
        _slack,
        _slack_time,
        signed_id=lambda _delivery, event: event.get("event_id"),
        handshake=lambda _delivery, event: (
            str(event.get("challenge", "")) if event.get("type") == "url_verification" else None
        ),
    ),
    Sender(
        "Standard Webhooks",
        _standard,
        lambda delivery: _standard_header(delivery, "timestamp"),
        signed_id=lambda delivery, _event: _standard_header(delivery, "id").decode(errors="replace"),
    ),
    Sender(
        "GitHub",
        _github,
        handshake=lambda delivery, _event: "" if delivery.header("x-github-event") == b"ping" else None,
    ),
    Sender("GitLab", lambda delivery, secret: _among(secret, delivery.header("x-gitlab-token"))),
    Sender("Authorization", _authorization),
)
