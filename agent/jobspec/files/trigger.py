"""The reader of a job's `trigger`: what starts its runs from outside."""

from __future__ import annotations

import re
from dataclasses import replace
from functools import partial

from msgspec import UNSET

from agent.jobspec.files.node_reader import Reader
from agent.jobspec.files.watcher_keys import check_watched_job, read_files_trigger, read_watch_trigger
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
_WATCHED_EVENT = ParamSpec(type=ParamType.JSON, description="the event that started the run")
_HEADERS = ParamSpec(type=ParamType.JSON, description="the named headers of the webhook's request")
_CREDENTIAL = re.compile("token|secret|auth|signature|cookie", re.IGNORECASE)
HEADERS_MAX = 20  # P12


def with_trigger(job: JobSpec, reader: Reader) -> JobSpec:
    """Return a job with its trigger, and with the param that takes the event."""
    keys = reader.child("trigger")
    trigger = TriggerSpec(
        webhook=_webhook(keys.child("webhook")) if keys.has("webhook") else UNSET,
        files=read_files_trigger(keys) if keys.has("files") else UNSET,
        watch=read_watch_trigger(keys) if keys.has("watch") else UNSET,
        success=_success(keys) if keys.has("success") else UNSET,
    )
    keys.close()
    if trigger == TriggerSpec():
        return job
    first, *others = [key for key in ("files", "watch", "success") if keys.has(key)] or [""]
    for key in others:
        keys.problem(key, f"conflicts with `{first}`; a job can have only one of `files`, `watch` and `success`")
    params = dict(job.params)
    if trigger.webhook:
        sent = {EVENT: _EVENT, HEADERS: _HEADERS} if trigger.webhook.headers else {EVENT: _EVENT}
        _add_params(job, params, sent, keys, "webhook", "webhook")
    if trigger.watcher:
        _add_params(job, params, {EVENT: _WATCHED_EVENT}, keys, first, "watcher")
        check_watched_job(job, reader, first)
    if trigger.watcher and trigger.watcher.ordered and trigger.webhook:
        keys.problem("webhook", "conflicts with `ordered`, because a webhook's events cannot wait for their turn")
    if trigger.success:
        for name in (name for name, param in params.items() if param.must_be_set):
            keys.problem("success", f"this trigger sets no params; {_make_optional(job, name)}")
    return replace(job, params=params, trigger=trigger)


def _add_params(
    job: JobSpec, params: dict[str, ParamSpec], sent: dict[str, ParamSpec], keys: Reader, key: str, sender: str
) -> None:
    """Add the params that a trigger sets, and report those that it would leave without a value."""
    for name, implied in sent.items():
        if params.setdefault(name, implied).type is not ParamType.JSON:
            cure = "declare it as `type: json`, or in Python, remove the argument's annotation"
            keys.problem(key, f"the {sender} sets the {name} param to any JSON value; {cure}")
    for name, param in params.items():
        if name not in sent and param.must_be_set:
            keys.problem(key, f"a {sender} sets only {' and '.join(sent)}; {_make_optional(job, name)}")


def _make_optional(job: JobSpec, name: str) -> str:
    rejects_default = job.params[name].type is ParamType.FILE or name == job.behavior.one_per
    return f"make the {name} param optional" if rejects_default else f"give the {name} param a default"


def _success(keys: Reader) -> tuple[str, ...]:
    written = keys.texts("success")
    names = (written,) if isinstance(written, str) else written
    if not (names and all(names)):
        keys.problem("success", "expected one or more job names, such as [early, late]")
    return tuple(dict.fromkeys(filter(None, names)))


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
