"""The channel `pagerduty://`.

Sources: PagerDuty, "Events API v2" (developer.pagerduty.com) and its schema (github.com/PagerDuty/api-schema).
"""

from __future__ import annotations

import hashlib
import json
from typing import Final

from agent.leader.notify.notice import Notice, described, summary
from agent.leader.notify.post import Message
from agent.runtable.rows.notification_rows import PROBLEM_GONE, Event, EventKind
from agent.util.timestamps import timestamp

SEVERITIES: Final = {
    "critical": "critical",
    "high": "critical",
    "error": "error",
    "warning": "warning",
    "low": "warning",
    "info": "info",
}
KEY_CHARACTERS: Final = 32
SUMMARY_CHARACTERS: Final = 1_024  # PagerDuty's limit
PAGERDUTY_REFUSALS: Final = {400: "the secret is not an integration key, or PagerDuty rejected the event"}


def check_secret(value: str) -> None:
    """Raise ValueError if a secret cannot be an integration key."""
    if len(value) != KEY_CHARACTERS:
        raise ValueError(f"expected an integration key of {KEY_CHARACTERS} characters")


def payload(notice: Notice, url: str) -> Message:
    """Return an event for PagerDuty.

    The failures of a run share one incident, which its success resolves. So do the events about a range of missed
    ticks, which a replay resolves, and those about a problem. Every other event has its own incident.
    """
    event = notice.event
    link = notice.link
    resolves = event.kind is EventKind.RESOLVED or (event.problem is not None and event.state == PROBLEM_GONE)
    sent: dict[str, object] = {
        "routing_key": notice.address.key,
        "event_action": "resolve" if resolves else "trigger",
        "dedup_key": _incident(event),
    }
    if not resolves:
        is_question = event.kind is EventKind.APPROVAL  # nothing has failed
        detail, severity = (event.message, "info") if is_question else (notice.cause.error_line, "error")
        sent["payload"] = {
            "summary": ": ".join(filter(None, (summary(notice), detail)))[:SUMMARY_CHARACTERS],
            "source": f"prime/{event.project}/{event.job}",
            "severity": SEVERITIES.get(notice.rule.severity.lower(), severity),
            "timestamp": timestamp(event.at_ms),
            "component": event.job,
            "group": event.project,
            "class": str(event.kind),
            "custom_details": described(notice),
        }
        if link:
            sent["links"] = [{"href": link, "text": "Open in the web UI"}]
    return Message(url, {"Content-Type": "application/json"}, json.dumps(sent).encode(), refusals=PAGERDUTY_REFUSALS)


def _incident(event: Event) -> str:
    """Return the key of the incident that an event belongs to."""
    if event.problem is not None:
        return f"prime/problem/{event.problem.key}"
    if event.ticks:
        ticks = f"{event.project}/{event.job}/{event.scheduled_at_ms}"
        return f"prime/missed/{hashlib.sha256(ticks.encode(errors='surrogatepass')).hexdigest()[:24]}"
    failing = event.kind in (EventKind.FAILURE, EventKind.RESOLVED)
    return f"prime/{event.project}/{event.run_id}" if failing else f"prime/{event.id}"
