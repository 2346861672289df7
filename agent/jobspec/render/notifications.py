"""The notifications that a job asks for: `behavior.notify`, `behavior.webhook`, and the `alert`s of task and hooks.

A `NotificationTarget` is one event for one endpoint. Its `place`, its key in the job, identifies it, also in a bundle.
Only the bundle stores the parts of an endpoint's address, above all its secrets.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from itertools import chain, islice
from typing import Final
from urllib.parse import urlsplit

from msgspec import UNSET

from agent.jobspec.bundle import Bundle, instance_name
from agent.jobspec.check_names import Check
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.files.channels import CHANNELS, EVENTS, EXPECTED, MAIL, PAGERDUTY, SLACK
from agent.jobspec.instances import task_path, tasks_of
from agent.jobspec.jobspec import EndpointSpec, JobSpec, NotifySpec, SlaMissAlert
from agent.jobspec.render import webhook_body
from agent.jobspec.render.template_context import fixed_context
from agent.jobspec.template import Budget, TemplateError, render
from agent.jobspec.template_lookups import Masked
from agent.jobspec.timing.duration import parse as parse_duration
from agent.jobspec.yaml_document import nearest

SLA_MISS: Final = "sla_miss"
DEADLINES: Final = ("after_tick", "by")  # keys of `config`
MAIL_ADDRESS: Final = re.compile(r"[A-Za-z0-9!#$%&'*+/=?^_`{|}~.-]{1,64}@[A-Za-z0-9.-]{1,253}")
TARGETS_MAX: Final = 100  # per job; the run table accepts no more for a run
TOO_MANY: Final = f"has too many different notifications; the limit for a run is {TARGETS_MAX}"
SHOWN_MAX: Final = 100  # characters of a channel or a host
_SLACK_TOKEN: Final = re.compile(r"xox[a-z][-.][!-~]+")  # of a bot or a user
_HTTP_URL: Final = re.compile(r"https?://[^/]")
_HEADER: Final = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_NOT_OURS: Final = frozenset({"host", "content-length", "transfer-encoding", "connection"})


class NotificationError(Exception):
    """A notification cannot be sent to an endpoint. The message contains no secret."""


class MissingSecret(NotificationError):
    """A notification needs a secret that does not exist. Another try helps once someone has set it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NotificationTarget:
    """One event for one endpoint.

    Attributes:
        on: a value of EVENTS.
        place: its key in the job; unique in the job.
        channel: `scheme://name`; "" = `webhook` is the endpoint.
        instance: "" = the whole run.
        within_s: of sla_miss; None with `auto` = to be learned.
        deadline: of sla_miss: when the run of a tick must be done (`tick_deadlines.py`); "" = it does not count from
            the tick.
    """

    on: str
    place: str
    channel: str = ""
    webhook: EndpointSpec | None = None
    severity: str = ""
    team: str = ""
    instance: str = ""
    within_s: float | None = None
    auto: bool = False
    deadline: str = ""

    @property
    def scheme(self) -> str:
        """The kind of the channel; "" for a webhook."""
        return self.channel.partition("://")[0]

    @property
    def name(self) -> str:
        """The name of the channel, without a `#`."""
        return self.channel.partition("://")[2].removeprefix("#")

    @property
    def has_body(self) -> bool:
        """Whether it is a webhook with its own body."""
        return self.webhook is not None and self.webhook.body is not UNSET

    @property
    def shown(self) -> str:
        """The endpoint in a form that may be shown: of an address only host, port and a hash."""
        text = self.channel if self.webhook is None else self.webhook.url
        digest = hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()[:8]
        if self.webhook is None:
            return text if len(text) <= SHOWN_MAX else f"{text[:SHOWN_MAX]}... {digest}"
        return " ".join(filter(None, ("webhook", _host(text)[:SHOWN_MAX], digest)))


def _host(address: str) -> str:
    if "{{" in address:
        return ""
    try:
        url = urlsplit(address)
        host, port = url.hostname or "", url.port
    except ValueError:
        return ""
    return f"{host}:{port}" if port else host


@dataclass(frozen=True, slots=True)
class NotificationAddress:
    """The resolved address of a notification.

    Attributes:
        url: "" = that of the service.
        key: the key or token of the service, or the one that signs the body of a webhook.
        context: what the templates of a webhook's own body read, besides the event.
    """

    url: str
    headers: dict[str, str]
    key: str = ""
    context: Mapping[str, object] = field(default_factory=dict, repr=False, compare=False)


def targets_of(job: JobSpec) -> Iterator[NotificationTarget]:
    """Yield all notifications of a job, in its order.

    Those that cannot be sent are left out, and `problems` reports them. If there are more than TARGETS_MAX, exactly
    one more is returned. Each endpoint may be the target of each alert, so there may be very many (P12).
    """
    endpoints = list(islice(_endpoints(job), TARGETS_MAX + 1))
    once = (target for target in endpoints if target.on != SLA_MISS)
    slas = (alert for target in endpoints if target.on == SLA_MISS for alert in _slas(job, target))
    return islice(endpoints if len(endpoints) > TARGETS_MAX else chain(once, slas), TARGETS_MAX + 1)


def find(job: JobSpec, place: str) -> NotificationTarget | None:
    """Return the target with this place, or None."""
    return next((target for target in targets_of(job) if target.place == place), None)


def _endpoints(job: JobSpec) -> Iterator[NotificationTarget]:
    for number, notify in enumerate(job.behavior.notify):
        for at, channel in enumerate(notify.channels):
            target = NotificationTarget(
                on=EVENTS.get(notify.on, ""),
                place=f"behavior.notify[{number}].channels[{at}]",
                channel=channel,
                severity=notify.severity,
                team=notify.team,
            )
            if target.on and not _channel_problem(channel):
                yield target
    for number, webhook in enumerate(job.behavior.webhook):
        for at, endpoint in enumerate(webhook.endpoints):
            if webhook.on in EVENTS:
                place = f"behavior.webhook[{number}].endpoints[{at}]"
                yield NotificationTarget(on=EVENTS[webhook.on], place=place, webhook=endpoint)


def _slas(job: JobSpec, target: NotificationTarget) -> Iterator[NotificationTarget]:
    """Yield the SLAs of an endpoint.

    These are the one of its own entry (for a webhook those of all entries in the job), and those of the alerts.
    """
    for number, notify in enumerate(job.behavior.notify):
        own = target.webhook is not None or target.place.startswith(f"behavior.notify[{number}].")
        within_s = _duration(notify)
        if own and within_s is not None:
            yield replace(target, place=f"{target.place} for behavior.notify[{number}]", within_s=within_s)
        if not own:
            continue
        for key, deadline in _deadlines(notify):
            place = f"{target.place} for behavior.notify[{number}].config.{key}"
            yield replace(target, place=place, deadline=deadline)
    for key, instance, alert in _alerts(job):
        if not (alert.team and target.team) or alert.team == target.team:
            yield replace(
                target,
                place=f"{target.place} for {key}",
                instance=instance,
                within_s=alert.duration_threshold_s,
                auto=alert.auto_threshold,
                severity=alert.severity or target.severity,
                team=alert.team or target.team,
            )


def _duration(notify: NotifySpec) -> float | None:
    if notify.on != SLA_MISS or "duration" not in notify.config:
        return None
    try:
        return parse_duration(notify.config["duration"]).total_seconds()
    except ValueError:  # `job.py` has reported it; the rest of the job is checked anyway
        return None


def _deadlines(notify: NotifySpec) -> Iterator[tuple[str, str]]:
    """Yield (key, deadline) for the deadlines of an entry that count from the tick."""
    if notify.on != SLA_MISS:
        return
    for key in DEADLINES:
        if notify.config.get(key):
            yield key, notify.config[key]


def deadlines_of(job: JobSpec) -> tuple[str, ...]:
    """Return the deadlines of a job that count from the tick, each once."""
    return tuple(dict.fromkeys(target.deadline for target in targets_of(job) if target.deadline))


def _alerts(job: JobSpec) -> Iterator[tuple[str, str, SlaMissAlert]]:
    """Yield (key, instance, alert) for each alert."""
    for name, task in tasks_of(job).items():
        for at, alert in enumerate(task.alert.sla_miss):
            yield f"{task_path(task)}.alert.sla_miss[{at}]", name, alert
    for number, hook in enumerate(job.hooks):
        for at, alert in enumerate(hook.alert.sla_miss):
            yield f"hooks[{number}].alert.sla_miss[{at}]", instance_name(job, hook), alert


# -- problems ----------------------------------------------------------------------------------------------------------


def problems(job: JobSpec) -> Iterator[Problem]:
    """Yield the notifications that the job asks for and that would never be sent. The problems have no place yet."""
    for number, notify in enumerate(job.behavior.notify):
        key = f"behavior.notify[{number}]"
        yield from _unknown_event(key, notify.on)
        for at, channel in enumerate(notify.channels):
            if problem := _channel_problem(channel):
                yield _silent(f"{key}.channels[{at}]", f"nothing is sent to this channel: {problem}")
        if not notify.channels:
            yield _silent(key, "has no effect, because `channels` is empty", is_valid_in_optimus=True)
        timed = "duration" in notify.config or any(_deadlines(notify))
        if notify.on == SLA_MISS and not timed and not any(_alerts(job)):
            yield _silent(key, "has no deadline; set config.duration, or alert.sla_miss on the task or a hook")
        if job.schedule.text:
            continue
        for name, _deadline in _deadlines(notify):
            yield _silent(f"{key}.config.{name}", "has no effect: the job has no schedule.interval")
    for number, webhook in enumerate(job.behavior.webhook):
        yield from _unknown_event(f"behavior.webhook[{number}]", webhook.on)
    found = list(targets_of(job))
    if len(found) > TARGETS_MAX:
        yield Problem("", 1, 1, "behavior", TOO_MANY)
        return
    covered = {target.place.partition(" for ")[2] for target in found}
    for key, _instance, alert in _alerts(job):
        if key not in covered:
            message = "sends nothing; add `on: sla_miss` to behavior.notify or behavior.webhook"
            yield _silent(key, message, is_valid_in_optimus=bool(alert.team))


def _silent(key: str, message: str, *, is_valid_in_optimus: bool = False) -> Problem:
    return Problem("", 1, 1, key, message, Severity.WARNING, check=Check.SILENT_ALERT, only_warns=is_valid_in_optimus)


def _channel_problem(channel: str) -> str:
    """Return why nothing can be sent to a channel, "" if something can."""
    scheme, _colon, name = channel.partition("://")
    if scheme in ("http", "https"):
        return f"{EXPECTED}; to post to a URL, use `behavior.webhook`"
    if scheme not in CHANNELS:
        return EXPECTED
    if scheme == MAIL and not MAIL_ADDRESS.fullmatch(name):
        return "expected one email address, such as mail://data@example.com"
    return ""


def _unknown_event(key: str, on: str) -> Iterator[Problem]:
    if on not in EVENTS:
        yield _silent(f"{key}.on", f"unknown event {on!r}, so nothing is sent{nearest(on, EVENTS)}")


def unresolved(
    bundle: Bundle, secrets: Mapping[str, str], file: str, check: Callable[[NotificationTarget], None] | None = None
) -> list[Problem]:
    """Return a warning for each notification that lacks a secret, or whose template cannot be rendered.

    All of them together may take as many steps as one text (P12). More is an error.

    check: raises NotificationError if the value of a channel's secret cannot work.
    """
    found: dict[str, Problem] = {}
    budget = Budget()
    for target in targets_of(bundle.job):
        key = target.place.partition(" for ")[0]
        try:
            address = resolve(bundle, target, secrets, budget)
            if target.has_body:
                for event in webhook_body.trial_events(target.on):
                    own_body(target, address, event, budget)
            if check is not None and target.webhook is None:
                check(target)
        except NotificationError as error:
            if budget.used_up:
                return [*found.values(), Problem(file, 1, 1, key, str(error))]
            found.setdefault(key, Problem(file, 1, 1, key, str(error), Severity.WARNING))
    return list(found.values())


# -- addresses ---------------------------------------------------------------------------------------------------------


def resolve(
    bundle: Bundle, target: NotificationTarget, secrets: Mapping[str, str], budget: Budget | None = None
) -> NotificationAddress:
    """Return the address of a notification, with its headers and key. Raises NotificationError.

    Args:
        secrets: by name, or `Masked`.
        budget: None = that of one text.
    """
    budget = budget or Budget()
    if target.webhook is None:
        _name, secret = secret_of(target, secrets)
        is_key = target.scheme == PAGERDUTY or (target.scheme == SLACK and _SLACK_TOKEN.fullmatch(secret))
        return NotificationAddress("", {}, secret) if is_key else NotificationAddress(secret, {})
    headers = {}
    context = fixed_context(bundle, secrets)
    for name, text in target.webhook.headers.items():
        if name.lower() in _NOT_OURS or not _HEADER.fullmatch(name):
            raise NotificationError(f"the header {name} cannot be set by a job")
        value = _rendered(text, context, f"the header {name}", budget)
        if any(ord(character) < 32 or ord(character) == 127 for character in value):
            raise NotificationError(f"the value of the header {name} has a line break or another control character")
        headers[name] = value
    url = _rendered(target.webhook.url, context, "the url", budget)
    return NotificationAddress(url, headers, secrets.get("WEBHOOK_SECRET", ""), context)


def own_body(
    target: NotificationTarget, address: NotificationAddress, event: Mapping[str, object], budget: Budget | None = None
) -> bytes:
    """Return the body of a webhook that has its own, for the fields of an event. Raises NotificationError."""
    assert target.webhook is not None
    try:
        return webhook_body.rendered(target.webhook.body, address.context, event, budget or Budget())
    except webhook_body.BodyError as error:
        raise (MissingSecret if error.lacks_secret else NotificationError)(str(error)) from None


def secret_of(target: NotificationTarget, secrets: Mapping[str, str]) -> tuple[str, str]:
    """Return name and value of the secret of a channel, or else of all channels of its kind. Raises NotificationError.

    In Optimus the key of a PagerDuty service is `notify_<service>`. For a service such as `slack` that is the name of
    another channel's secret, which PagerDuty must not get.
    """
    general = CHANNELS[target.scheme].secret
    channel = re.sub("[^A-Za-z0-9]", "_", target.name).upper()
    in_optimus = (f"NOTIFY_{channel}",) if target.scheme == PAGERDUTY else ()
    own = (f"{general}_{channel}", *in_optimus)
    for name in (name for name in (*own, general) if name in secrets):
        value = secrets[name].strip()
        is_token = _SLACK_TOKEN.fullmatch(value)
        if name in in_optimus and (is_token or "://" in value):
            continue
        if target.scheme == SLACK and not (is_token or _HTTP_URL.match(value) or isinstance(secrets, Masked)):
            raise unusable(target, name, "expected a bot token (xoxb-...) or the URL of an incoming webhook")
        return name, value
    raise MissingSecret(
        f"{target.channel} cannot be notified: there is no secret {general} (nor {' or '.join(own)}); "
        "set it with `prime secret set`"
    )


def unusable(target: NotificationTarget, name: str, why: str) -> NotificationError:
    """Return the error about a channel whose secret has a value that cannot work."""
    return NotificationError(
        f"{target.shown} cannot be notified with the secret {name}: {why}; set it again with `prime secret set`"
    )


def _rendered(text: str, context: Mapping[str, object], what: str, budget: Budget) -> str:
    if "{{" not in text:
        return text.strip()
    try:
        return render(text, context, {}, name=what, budget=budget)
    except TemplateError as error:
        if budget.used_up:
            raise NotificationError(f"{what} cannot be rendered: the webhooks' templates take too many steps") from None
        # A key that is not in the text itself may be derived from a secret.
        named = f": there is no {error.key}" if error.key is not None and error.key in text else ""
        kind = MissingSecret if webhook_body.lacks_secret(error, text) else NotificationError
        raise kind(f"{what} cannot be rendered{named}") from None
