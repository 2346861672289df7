"""The reader of a job's `trigger`: what starts its runs from outside."""

from __future__ import annotations

import re
from dataclasses import replace
from functools import partial

from msgspec import UNSET

from agent.jobspec.files.node_reader import Reader
from agent.jobspec.jobspec import (
    EVENT,
    HEADERS,
    JobSpec,
    ParamSpec,
    ParamType,
    SignatureEncoding,
    SignatureSpec,
    TriggerSpec,
    WebhookTriggerSpec,
)
from agent.jobspec.yaml_document import shorten

_SECRET_NAME = re.compile(r"[^\s{}]+")
_HEADER = re.compile(r"[A-Za-z0-9_.-]+")
_EVENT = ParamSpec(type=ParamType.JSON, description="the body of the webhook's request")
_HEADERS = ParamSpec(type=ParamType.JSON, description="the named headers of the webhook's request")
_CREDENTIAL = re.compile("token|secret|auth|signature|cookie", re.IGNORECASE)
HEADERS_MAX = 20  # P12


def with_trigger(job: JobSpec, reader: Reader) -> JobSpec:
    """Return a job with its trigger, and with the param that takes the event."""
    trigger = reader.child("trigger")
    if not trigger.has("webhook"):
        trigger.close()
        return job
    webhook = _webhook(trigger.child("webhook"))
    trigger.close()
    sent = {EVENT: _EVENT, HEADERS: _HEADERS} if webhook.headers else {EVENT: _EVENT}
    params = dict(job.params)
    for name, implied in sent.items():
        if params.setdefault(name, implied).type is not ParamType.JSON:
            trigger.problem("webhook", f"the webhook sets the {name} param; declare it as `type: json`, or remove it")
    for name, param in params.items():
        if name not in sent and param.must_be_set:
            trigger.problem("webhook", f"a webhook sets only {' and '.join(sent)}; give the {name} param a default")
    return replace(job, params=params, trigger=TriggerSpec(webhook=webhook))


def _webhook(reader: Reader) -> WebhookTriggerSpec:
    secret = reader.required("secret", "a secret name, such as SHOP_HOOK", pattern=_SECRET_NAME)
    signature = _signature(reader.child("signature")) if reader.has("signature") else None
    check = partial(_check_readable, signature=signature)
    id_header = reader.string("id_header", "")
    if id_header:
        reader.converted("id_header", lambda: check(id_header))
    headers = reader.strings("headers")
    reader.check_items("headers", check)
    if len(headers) > HEADERS_MAX:
        reader.problem("headers", f"expected at most {HEADERS_MAX} headers, got {len(headers)}")
    reader.close()
    return WebhookTriggerSpec(
        secret=secret, signature=signature, id_header=id_header or UNSET, headers=headers or UNSET
    )


def _check_readable(header: str, signature: SignatureSpec | None) -> None:
    """Raise ValueError unless a header may be stored with a run, where each viewer can read it."""
    if not _HEADER.fullmatch(header):
        raise ValueError(f"expected a header name, such as X-Shopify-Topic, got {shorten(header)}")
    is_proof = signature is not None and header.lower() == signature.header.lower()
    if is_proof or _CREDENTIAL.search(header):
        raise ValueError(f"the header {header} can contain a credential, and any viewer can read events; remove it")


def _signature(reader: Reader) -> SignatureSpec:
    header = reader.required("header", "a header name, such as X-Signature", pattern=_HEADER)
    encoding = reader.choice("encoding", SignatureEncoding, SignatureEncoding.HEX)
    reader.close()
    return SignatureSpec(header=header, encoding=encoding)
