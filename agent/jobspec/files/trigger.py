"""The reader of a job's `trigger`: what starts its runs from outside."""

from __future__ import annotations

import re
from dataclasses import replace

from agent.jobspec.files.node_reader import Reader
from agent.jobspec.jobspec import (
    EVENT,
    JobSpec,
    ParamSpec,
    ParamType,
    SignatureEncoding,
    SignatureSpec,
    TriggerSpec,
    WebhookTriggerSpec,
)

_SECRET_NAME = re.compile(r"[^\s{}]+")
_HEADER = re.compile(r"[A-Za-z0-9_.-]+")
_EVENT = ParamSpec(type=ParamType.JSON, description="the body of the webhook's request")


def with_trigger(job: JobSpec, reader: Reader) -> JobSpec:
    """Return a job with its trigger, and with the param that takes the event."""
    trigger = reader.child("trigger")
    if not trigger.has("webhook"):
        trigger.close()
        return job
    webhook = trigger.child("webhook")
    secret = webhook.required("secret", "the name of a secret, such as SHOP_HOOK", pattern=_SECRET_NAME)
    signature = _signature(webhook.child("signature")) if webhook.has("signature") else None
    webhook.close()
    trigger.close()
    params = {**job.params, EVENT: job.params.get(EVENT, _EVENT)}
    if params[EVENT].type is not ParamType.JSON:
        trigger.problem("webhook", f"its body is the param {EVENT}; give that param the type json, or remove it")
    for name, param in params.items():
        if name != EVENT and param.must_be_set:
            trigger.problem("webhook", f"a webhook sets only the param {EVENT}; give the param {name} a default")
    return replace(
        job, params=params, trigger=TriggerSpec(webhook=WebhookTriggerSpec(secret=secret, signature=signature))
    )


def _signature(reader: Reader) -> SignatureSpec:
    header = reader.required("header", "the name of a header, such as X-Signature", pattern=_HEADER)
    encoding = reader.choice("encoding", SignatureEncoding, SignatureEncoding.HEX)
    reader.close()
    return SignatureSpec(header=header, encoding=encoding)
