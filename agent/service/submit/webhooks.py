"""The use case that starts a run for the request of a webhook. Its sender has no token, and proves a secret (P8)."""

from __future__ import annotations

import hashlib
import logging
import re
from collections.abc import Mapping
from typing import Final

import msgspec

from agent.errors import Refusal
from agent.jobspec.files import params
from agent.jobspec.jobspec import EVENT, HEADERS, ParamType, WebhookTriggerSpec
from agent.rendering.renderer import SecretUnread
from agent.runtable import levels
from agent.runtable.rows.model import Origin
from agent.security.keyring import SecretError
from agent.service.auth.caller import Caller
from agent.service.context import Context, RunRequest
from agent.service.jobs.catalog import Catalog
from agent.service.submit.runs import Runs, scoped_key
from agent.service.submit.senders import SENDERS, SIGNED_AGE_MAX_S, Delivery, Sender, signing
from agent.store.errors import BlobError

log: Final = logging.getLogger(__name__)

SECRET_CHARACTERS_MIN: Final = 16  # a right proof is never limited, so only its length keeps a secret from guesses
SENDER: Final = "webhook"
_PLAIN_ID: Final = re.compile(r"[!-~]{1,200}")


class DeliveryView(msgspec.Struct, frozen=True, kw_only=True):
    """The run of an event. It has nothing else, because the sender may not read the job.

    - `duplicate`: an earlier request with the same key has created the run.
    """

    run_id: str
    duplicate: bool


class HandshakeView(msgspec.Struct, frozen=True):
    """The response to a request with which a sender only tries the address. It starts no run.

    - `challenge`: the text that Slack wants back, else empty.
    """

    challenge: str


class Webhooks:
    """The use case."""

    def __init__(self, context: Context, catalog: Catalog, runs: Runs) -> None:
        self._context = context
        self._catalog = catalog
        self._runs = runs

    async def sender_of(self, delivery: Delivery) -> Sender | str:
        """Return the sender whose proof a delivery has, or why it is not proven. That is for the agent's log only."""
        row = self._catalog.applied(delivery.project, delivery.job)
        if row is None:
            return "there is no such job"
        try:
            trigger = (await self._catalog.job_blob(row)).job.trigger
            if not (trigger and trigger.webhook):
                return "the job has no webhook"
            secret = (await self._secret(delivery.project, row.namespace, trigger.webhook.secret)).strip()
        except (BlobError, SecretError) as error:
            return str(error)
        if len(secret) < SECRET_CHARACTERS_MIN:
            return f"the secret {trigger.webhook.secret} is missing, or shorter than {SECRET_CHARACTERS_MIN} characters"
        senders = (*SENDERS, signing(own)) if (own := trigger.webhook.signature) else SENDERS
        sender = next((sender for sender in senders if sender.proves(delivery, secret.encode())), None)
        if sender is not None and not sender.is_recent(delivery, self._context.now_ms() / 1000):
            return f"the timestamp signed by {sender.name} is more than {SIGNED_AGE_MAX_S} s from cluster time"
        return sender or "the secret or signature is wrong"

    async def _secret(self, project: str, namespace: str, name: str) -> str:
        """Return a secret, "" if there is none. It takes no thread of the renderer, which runs are waiting for."""
        renderer = self._context.renderer
        sealed = renderer.secrets(self._context.replica.table, project, namespace)
        try:
            return renderer.opened(sealed).get(name, "")
        except SecretUnread as unread:
            sealed[name] = await renderer.external.read(unread.secret)
            return renderer.opened(sealed)[name]

    async def submit(
        self, delivery: Delivery, sender: Sender, key: str, message_id: str = ""
    ) -> DeliveryView | HandshakeView:
        """Start the run of a proven delivery, or return that of an earlier one (P2). Raises Refusal.

        key: from the headers. An id that the sender has signed replaces it, or else the one in the job's `id_header`.
        message_id: the key if there is no other. Without it, the request is a new event, unless the job sets
        `signature`: such senders put an id in the body.
        """
        try:
            text = delivery.body.decode()
            value = params.read(ParamType.JSON, text)
        except ValueError as error:
            raise Refusal("bad_json", f"body: {error}; send the event as application/json", 400) from None
        event = value if isinstance(value, Mapping) else {}
        if (challenge := sender.handshake(delivery, event)) is not None:
            return HandshakeView(challenge)
        webhook = await self._webhook(delivery)
        values = {EVENT: text}
        if webhook.headers:
            headers = {name: delivery.header(name.lower()).decode(errors="replace") for name in webhook.headers}
            values[HEADERS] = msgspec.json.encode(headers).decode()
        if webhook.id_header:
            key = _named_id(delivery, webhook.id_header) or key
        digest = hashlib.sha256(delivery.body).hexdigest()
        caller = Caller(f"{SENDER}:{delivery.job}", SENDER, address=delivery.address)  # each job has its own keys
        if isinstance(signed := sender.signed_id(delivery, event), str) and signed:
            digest = hashlib.sha256(signed.encode(errors="replace")).hexdigest()  # a retry can have another body
            key = signed if _PLAIN_ID.fullmatch(signed) else f"sha256:{digest}"
        body_key = f"sha256:{digest}"
        if message_id and self._context.replica.table.rows.level < levels.MESSAGE_IDS:
            message_id = body_key  # a retry may reach an agent that ignores the header
        if not key and self._has_key(delivery, caller, body_key):
            key = body_key
        key = key or message_id or (body_key if webhook.signature else "")
        why = f"event {key or body_key}"
        if webhook.id_header and not delivery.header(webhook.id_header.lower()):
            why += "; it lacks the job's id_header"
        request = RunRequest(key=key, body_hash=digest, origin=Origin.EVENT, params=values, why=why)
        done = await self._runs.submit(delivery.project, delivery.job, request, caller)
        assert done.run is not None
        return DeliveryView(run_id=done.run.id, duplicate=done.duplicate)

    def _has_key(self, delivery: Delivery, caller: Caller, key: str) -> bool:
        """Return whether a key is stored. One from before an upgrade or a change of the job holds until it expires."""
        return scoped_key(delivery.project, caller, key) in self._context.replica.table.rows.requests

    async def _webhook(self, delivery: Delivery) -> WebhookTriggerSpec:
        row = self._catalog.job(delivery.project, delivery.job)
        trigger = (await self._catalog.job_blob(row)).job.trigger
        if not (trigger and trigger.webhook):
            raise Refusal("stale", "the job's webhook was removed during the request", 409)
        return trigger.webhook


def _named_id(delivery: Delivery, header: str) -> str:
    """Return the key for the id in a header, "" without that header. A refusal would lose the event."""
    value = delivery.header(header.lower())
    if not value:
        log.warning("an event lacks its id_header", extra={"job": f"{delivery.project}/{delivery.job}"})
        return ""
    text = value.decode(errors="replace")
    return text if _PLAIN_ID.fullmatch(text) else f"sha256:{hashlib.sha256(value).hexdigest()}"
