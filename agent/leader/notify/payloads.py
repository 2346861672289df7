"""The payloads of notifications: (event, rule, target) -> a POST, a post for Slack's API or a mail. No I/O.

docs/reference/notifications.md has the formats.

Sources: Slack, "Sending messages using incoming webhooks", "Rate limits" and "chat.postMessage" (docs.slack.dev);
PagerDuty, "Events API v2" (developer.pagerduty.com) and its schema (github.com/PagerDuty/api-schema).
"""

from __future__ import annotations

import hashlib
import hmac
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import quote

from agent.config.settings import PAGERDUTY_URL, SLACK_URL
from agent.jobspec.render.notifications import MAIL, SLACK, NotificationAddress, NotificationTarget
from agent.runtable.rows.notification_rows import PROBLEM_GONE, Event, EventKind, ProblemFacts
from agent.runtable.views.explain_gates import replay_command
from agent.util.text import NAMES_MAX
from agent.util.timestamps import timestamp

SEVERITIES: Final = {
    "critical": "critical",
    "high": "critical",
    "error": "error",
    "warning": "warning",
    "low": "warning",
    "info": "info",
}
SLACK_CHARACTERS: Final = 4_000  # per text; Slack advises against more and truncates it at 40,000
SLACK_PAUSE_MS: Final = 1_000  # a channel accepts one message a second, with short bursts
SLACK_REFUSALS: Final = {
    400: "Slack does not accept this message",
    403: "the webhook may not post to this channel",
    404: "the webhook was removed, or there is no such channel",
    410: "the channel is archived",
}
SUMMARY_CHARACTERS: Final = 1_024  # PagerDuty's limit
PAGERDUTY_REFUSALS: Final = {400: "the secret is not an integration key, or PagerDuty does not accept this event"}
SUBJECT_CHARACTERS: Final = 200  # of a mail
LABEL_CHARACTERS: Final = 100  # of a severity and a team, as they are sent
_TEXTS: Final = {
    EventKind.FAILURE: "has failed",
    EventKind.SUCCESS: "has succeeded",
    EventKind.RETRY: "will be tried again",
    EventKind.SLA_MISS: "is late",
    EventKind.REPLAY: "is replayed",
    EventKind.RESOLVED: "has succeeded after it had failed",
}


@dataclass(frozen=True, slots=True)
class Message:
    """A POST request. headers and url may contain secrets.

    pause_ms: how long to wait before the next request to this endpoint. refusals: the meaning of response statuses
    there.
    """

    url: str = field(repr=False)
    headers: dict[str, str] = field(repr=False)
    body: bytes = field(repr=False)
    pause_ms: int = 0
    refusals: Mapping[int, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Mail:
    """A mail about an event. Its texts contain printable characters only, so none can begin another header.

    server: the secret with the address of the mail server.
    """

    server: str = field(repr=False)
    to: str
    event_id: str
    at_ms: int
    subject: str
    text: str


@dataclass(frozen=True, slots=True)
class SlackPost:
    """A message for Slack's Web API at `api`. to: `#channel`, `@group`, or the mail address of a person."""

    api: str
    token: str = field(repr=False)
    to: str
    event_id: str
    text: str


@dataclass(frozen=True, slots=True)
class Cause:
    """Why an event has happened, beyond what the run table knows.

    Attributes:
        error: the masked last line of the failed attempt, which may be that of an upstream job.
        upstream: what holds up the run; "" = nothing.
    """

    error: str = ""
    upstream: str = ""


NO_CAUSE: Final = Cause()
Payload = Message | Mail | SlackPost


def message(
    event: Event,
    rule: NotificationTarget,
    target: NotificationAddress,
    *,
    now_ms: int,
    pagerduty_url: str = PAGERDUTY_URL,
    slack_url: str = SLACK_URL,
    public_url: str = "",
    cause: Cause = NO_CAUSE,
) -> Payload:
    """Return what to send.

    Args:
        now_ms: the time of sending, which is part of the signature.
        public_url: where users open the console; "" = there is no link.
    """
    link = _link(event, public_url)
    cause = cause if event.problem is None else Cause(event.problem.error)
    if rule.webhook is not None:
        return _webhook(event, rule, target, now_ms, link, cause)
    if rule.scheme == MAIL:
        return _mail(event, rule, target, link, cause)
    if rule.scheme == SLACK and target.key:
        to = rule.name if "@" in rule.name and "://#" not in rule.channel else f"#{rule.name}"
        return SlackPost(slack_url, target.key, to, event.id, _slack_text(event, _details(event, rule), link, cause))
    if rule.scheme == SLACK:
        body = json.dumps(_slack(event, rule, link, cause)).encode()
        headers = {"Content-Type": "application/json", "Idempotency-Key": event.id}
        return Message(target.url, headers, body, SLACK_PAUSE_MS, SLACK_REFUSALS)
    body = json.dumps(_pagerduty(event, rule, target.key, link, cause)).encode()
    return Message(pagerduty_url, {"Content-Type": "application/json"}, body, refusals=PAGERDUTY_REFUSALS)


def _link(event: Event, public_url: str) -> str:
    """Return the page of the console for an event: the overview, its replay, its run with the log, or its job."""
    if not public_url:
        return ""
    console = f"{public_url.rstrip('/')}/ui"
    if event.problem is not None:
        return f"{console}/"
    if not event.run_id:
        return f"{console}/jobs/{quote(event.project, safe='')}/{quote(event.job, safe='')}"
    if event.kind is EventKind.REPLAY:
        return f"{console}/replays/{event.run_id}"
    log = f"{event.instance}/{event.attempt}" if event.kind is EventKind.RETRY else event.failed
    return f"{console}/runs/{event.run_id}" + (f"?instance={quote(log)}" if log else "")


def described(event: Event, rule: NotificationTarget, link: str, cause: Cause = NO_CAUSE) -> dict[str, object]:
    """Return an event as JSON for a webhook. Fields may be added, but never removed or given another meaning."""
    return {
        "id": event.id,
        "event": str(event.kind),
        "at": timestamp(event.at_ms),
        "project": event.project,
        "namespace": event.namespace,
        "job": event.job,
        "run": event.run_id or None,
        "scheduled_at": timestamp(event.scheduled_at_ms),
        "state": event.state,
        "reason": event.reason or None,
        "instance": event.instance or None,
        "attempt": event.attempt or None,
        "message": event.message or None,
        "severity": rule.severity[:LABEL_CHARACTERS] or None,
        "team": rule.team[:LABEL_CHARACTERS] or None,
        "missed": _missed(event),
        "exit_code": event.exit_code,
        "failed_instance": event.failed or None,
        "item": json.loads(event.item) if event.item else None,
        "url": link or None,
        "error": cause.error or None,
        "upstream": cause.upstream or None,
        "problem": None if event.problem is None else _problem(event.problem),
    }


def _problem(facts: ProblemFacts) -> dict[str, object]:
    return {
        "key": facts.key,
        "kind": facts.kind,
        "why": facts.why,
        "ticks": facts.ticks,
        "jobs": facts.jobs,
        "job_count": facts.job_count,
        "blocked": facts.blocked,
        "blocked_count": facts.blocked_count,
        "command": facts.command or None,
        "advice": facts.advice,
    }


def _missed(event: Event) -> dict[str, object] | None:
    """Return the missed ticks of an event, and the command that runs them; None = it is about something else."""
    if not event.ticks:
        return None
    first_ms, last_ms = event.scheduled_at_ms, event.last_tick_ms
    return {
        "from": timestamp(first_ms),
        "to": timestamp(last_ms),
        "count": event.ticks,
        "replay": replay_command(f"{event.project}/{event.job}", first_ms, last_ms),
    }


def signature(key: str, timestamp: str, body: bytes) -> str:
    """Return the value of `X-Prime-Signature`: HMAC-SHA256, in hexadecimal, of the timestamp, a dot and the body."""
    return "v1=" + hmac.new(key.encode(), timestamp.encode() + b"." + body, hashlib.sha256).hexdigest()


def _webhook(
    event: Event, rule: NotificationTarget, target: NotificationAddress, now_ms: int, link: str, cause: Cause
) -> Message:
    body = json.dumps(described(event, rule, link, cause)).encode()
    timestamp = str(now_ms // 1000)
    ours = {
        "Content-Type": "application/json",
        "Idempotency-Key": event.id,
        "X-Prime-Timestamp": timestamp,
        **({"X-Prime-Signature": signature(target.key, timestamp, body)} if target.key else {}),
    }
    names = {name.lower() for name in ours} | {"x-prime-signature"}
    given = {name: value for name, value in target.headers.items() if name.lower() not in names}
    return Message(target.url, {**given, **ours}, body)


def _summary(event: Event, cause: Cause) -> str:
    if event.problem is not None:
        return _problem_summary(event.problem, gone=event.state == PROBLEM_GONE)
    what = f"{event.project}/{event.job}" + (f" ({event.instance})" if event.instance else "")
    if cause.upstream and event.kind is EventKind.FAILURE:
        return f"{what} did not start, because of {cause.upstream}"
    runs = f"{event.ticks} scheduled runs" if event.ticks > 1 else "a scheduled run"
    text = f"has missed {runs} ({event.reason})" if event.kind is EventKind.MISSED else _TEXTS[event.kind]
    if event.exit_code:
        text += f" {'with' if event.kind is EventKind.FAILURE else 'after'} exit code {event.exit_code}"
    if event.item:
        text += f" for the item {event.item}"
    text += f": {event.message}" if event.message else ""
    return f"{what} {text}" + (f"; it waits for {cause.upstream}" if cause.upstream else "")


def _problem_summary(facts: ProblemFacts, *, gone: bool) -> str:
    jobs = _some(facts.jobs[:NAMES_MAX], facts.job_count)
    if gone:
        return f"the problem of {jobs} is gone ({facts.why})"
    ticks = f"{facts.ticks} ticks" if facts.ticks > 1 else "1 tick"
    return f"problem of {jobs}: {ticks} {facts.kind.replace('_', ' ')} ({facts.why})"


def _some(names: Sequence[str], count: int) -> str:
    return ", ".join(names) + (f" and {count - len(names)} more" if count > len(names) else "")


def _lines(event: Event, cause: Cause) -> list[str]:
    """Return the lines below the summary: the error, and for a problem what it blocks and what repairs it."""
    facts = event.problem
    if facts is not None and event.state == PROBLEM_GONE:
        return []
    lines = [f"error: {cause.error}"] if cause.error else []
    if facts is not None:
        lines += [f"blocks: {_some(facts.blocked, facts.blocked_count)}"] if facts.blocked else []
        lines += [f"repair: {facts.command}"] if facts.command else []
        lines += [f"note: {advice}" for advice in facts.advice]
    return lines


def _details(event: Event, rule: NotificationTarget) -> list[str]:
    missed = _missed(event)
    details = [f"run {event.run_id}"] if event.run_id else []
    details += [f"{'scheduled at' if event.problem is None else 'since'} {timestamp(event.scheduled_at_ms)}"]
    details += [f"last at {missed['to']}", f"to run them: {missed['replay']}"] if missed is not None else []
    details += [f"severity {rule.severity}"] if rule.severity else []
    details += [f"team {rule.team}"] if rule.team else []
    return details


def _mail(event: Event, rule: NotificationTarget, target: NotificationAddress, link: str, cause: Cause) -> Mail:
    summary = _printable(_summary(event, cause))
    lines = [summary, "", *map(_printable, (*_lines(event, cause), *_details(event, rule)))]
    if link:
        lines += ["", link]
    if event.run_id and event.kind is not EventKind.REPLAY:
        lines += ["", f"prime run explain {event.run_id}"]
    subject = summary if len(summary) <= SUBJECT_CHARACTERS else f"{summary[:SUBJECT_CHARACTERS]}..."
    return Mail(target.url, rule.name, event.id, event.at_ms, subject, "\n".join(lines))


def _printable(text: str) -> str:
    """Return a text as one line: line ends and other control characters become spaces."""
    return "".join(character if character.isprintable() else " " for character in text)


def _slack_text(event: Event, details: list[str], link: str, cause: Cause) -> str:
    """Return the text of a message for Slack. `&`, `<` and `>` are markup there, so they are escaped."""
    last_line = f"\n<{link}|Open in the console>" if link else ""
    lines = (_summary(event, cause), *_lines(event, cause), ", ".join(details))
    text = "\n".join(lines)[: SLACK_CHARACTERS - len(last_line)]
    return text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;") + last_line


def _slack(event: Event, rule: NotificationTarget, link: str, cause: Cause) -> dict[str, object]:
    """Return a message for an incoming webhook of Slack.

    The webhook of an app has one fixed channel; a legacy integration uses the requested one. Neither can address people
    by their mail address, so the text names them.
    """
    by_mail = "@" in rule.name
    text = _slack_text(event, [*_details(event, rule), *([f"for {rule.name}"] if by_mail else [])], link, cause)
    return {"text": text} if by_mail else {"channel": f"#{rule.name}", "text": text}


def _pagerduty(event: Event, rule: NotificationTarget, key: str, link: str, cause: Cause) -> dict[str, object]:
    """Return an event for PagerDuty.

    The failures of a run share one incident, which its success resolves. So do the events about a range of missed
    ticks, which a replay resolves, and those about a problem. Every other event has its own incident.
    """
    resolves = event.kind is EventKind.RESOLVED or (event.problem is not None and event.state == PROBLEM_GONE)
    sent: dict[str, object] = {
        "routing_key": key,
        "event_action": "resolve" if resolves else "trigger",
        "dedup_key": _incident(event),
    }
    if not resolves:
        sent["payload"] = {
            "summary": ": ".join(filter(None, (_summary(event, cause), cause.error)))[:SUMMARY_CHARACTERS],
            "source": f"prime/{event.project}/{event.job}",
            "severity": SEVERITIES.get(rule.severity.lower(), "error"),
            "timestamp": timestamp(event.at_ms),
            "component": event.job,
            "group": event.project,
            "class": str(event.kind),
            "custom_details": described(event, rule, link, cause),
        }
        if link:
            sent["links"] = [{"href": link, "text": "Open in the console"}]
    return sent


def _incident(event: Event) -> str:
    """Return the key of the incident that an event belongs to."""
    if event.problem is not None:
        return f"prime/problem/{event.problem.key}"
    if event.ticks:
        ticks = f"{event.project}/{event.job}/{event.scheduled_at_ms}"
        return f"prime/missed/{hashlib.sha256(ticks.encode(errors='surrogatepass')).hexdigest()[:24]}"
    failing = event.kind in (EventKind.FAILURE, EventKind.RESOLVED)
    return f"prime/{event.project}/{event.run_id}" if failing else f"prime/{event.id}"
