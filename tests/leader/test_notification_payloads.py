"""What Slack and PagerDuty are sent keeps to what they say that they take. The facts here are from their documents:

Slack     docs.slack.dev: "Sending messages using incoming webhooks", "Rate limits", "chat.postMessage", "Formatting
          message text"; its changelog of 2016-05-17 has the statuses
PagerDuty developer.pagerduty.com: "Events API v2"; github.com/PagerDuty/api-schema, reference/events-v2/openapiv3.json
"""

from __future__ import annotations

import html
import json
from datetime import date, datetime
from typing import Any

import msgspec
import pytest

from agent.jobspec.data_windows import DataDays
from agent.jobspec.jobspec import EndpointSpec
from agent.jobspec.render.notifications import NotificationAddress, NotificationTarget
from agent.leader.notify.mail import Mail
from agent.leader.notify.notice import Cause
from agent.leader.notify.notifier import message
from agent.leader.notify.pagerduty import PAGERDUTY_REFUSALS
from agent.leader.notify.post import AGAIN, Message
from agent.leader.notify.slack import SLACK_REFUSALS, SlackPost
from agent.runtable.notify.notification_delivery import MESSAGE_MAX
from agent.runtable.rows.notification_rows import Event, EventKind, NamedJobs
from tests.runtable.announcing import announcement
from tests.runtable.builders import mentions

LONGEST = "n" * 220  # of a project, a job, an instance
ROUTING_KEY = "e93facc04764012d7bfb002500d5d1a6"
SLACK = NotificationAddress("https://hooks.slack.com/services/T/B/x", {})
PAGERDUTY = NotificationAddress("", {}, ROUTING_KEY)


def event(kind: EventKind = EventKind.FAILURE, message: str = "exit_code", name: str = "job") -> Event:
    at_ms = 1_767_323_045_000
    made = Event(
        "5e0f" * 6, kind, "e", "p", "0123456789abcdef", name, "ns", name, "b", at_ms, at_ms, at_ms, at_ms, "failed",
        instance=name, attempt=3, message=message,
    )  # fmt: skip
    return (
        msgspec.structs.replace(made, problem=announcement("k").facts)
        if kind in ("problem", "doubtful", "stale")
        else made
    )


def wish(channel: str, severity: str = "", team: str = "") -> NotificationTarget:
    return NotificationTarget(on="failure", place="p", channel=channel, severity=severity, team=team)


def sent(made: Message) -> Any:
    assert made.headers["Content-Type"] == "application/json"
    return json.loads(made.body)


# -- PagerDuty ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", EventKind)
@pytest.mark.parametrize("severity", ["", "CRITICAL", "high", "ERROR", "Warning", "LOW", "info", "urgent", "x" * 9999])
def test_an_event_for_pagerduty_has_its_required_fields_and_allowed_values(kind: EventKind, severity: str) -> None:
    made = message(
        event(kind, "\N{SNOWMAN}" * MESSAGE_MAX, LONGEST), wish("pagerduty://#x", severity), PAGERDUTY, now_ms=0
    )
    assert made.url == "https://events.pagerduty.com/v2/enqueue"
    assert len(made.body) < 512 * 1024
    body = sent(made)
    assert body["routing_key"] == ROUTING_KEY
    assert body["event_action"] == ("resolve" if kind is EventKind.RESOLVED else "trigger")
    assert 1 <= len(body["dedup_key"]) <= 255
    assert body.keys() <= {"routing_key", "event_action", "dedup_key", "payload", "client", "client_url", "links"}
    if kind is EventKind.RESOLVED:  # it needs no more than the key of what it ends
        return
    payload = body["payload"]
    required, optional = {"summary", "severity", "source"}, {"timestamp", "component", "group", "class"}
    assert required <= payload.keys() <= required | optional | {"custom_details"}
    assert payload["severity"] in {"critical", "error", "warning", "info"}
    assert 1 <= len(payload["summary"]) <= 1024
    assert datetime.fromisoformat(payload["timestamp"]).utcoffset() is not None
    assert all(isinstance(payload[key], str) for key in required | optional)
    assert isinstance(payload["custom_details"], dict)


def test_what_ends_an_incident_has_the_key_that_began_it_and_other_events_have_their_own() -> None:
    keys = {
        kind: sent(message(event(kind), wish("pagerduty://#x"), PAGERDUTY, now_ms=0))["dedup_key"] for kind in EventKind
    }
    assert keys.pop(EventKind.RESOLVED) == keys[EventKind.FAILURE]
    assert len(set(keys.values())) == 3  # the run, the problem, and the id of the one event here


# -- Slack -------------------------------------------------------------------------------------------------------------


def test_a_message_for_slack_is_text_of_a_length_that_it_shows_whole() -> None:
    text = "<!channel> & " * 99
    made = message(event(EventKind.RETRY, text, LONGEST), wish("slack://#x", "s" * 9999), SLACK, now_ms=0)
    assert made.url == SLACK.url
    body = sent(made)
    assert body["channel"] == "#x"
    unescaped = body["text"].replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&")
    assert 1 <= len(unescaped) <= 4_000
    assert len(body["text"]) <= 40_000
    assert "<" not in body["text"], "it would be a mention, or a link"
    assert unescaped.startswith(f"{LONGEST}/{LONGEST} ({LONGEST}) will be tried again: <!channel> & ")


def test_a_message_for_a_person_says_whom_it_is_for_since_no_webhook_finds_people_by_their_mail() -> None:
    body = sent(message(event(), wish("slack://me@example.org"), SLACK, now_ms=0))
    assert body.keys() == {"text"}
    assert body["text"].endswith(", for me@example.org")


def test_slack_is_sent_one_message_a_second_and_pagerduty_as_many_as_it_takes() -> None:
    assert message(event(), wish("slack://#x"), SLACK, now_ms=0).pause_ms == 1000
    assert message(event(), wish("pagerduty://#x"), PAGERDUTY, now_ms=0).pause_ms == 0


def test_what_is_said_of_a_refusal_is_of_statuses_that_no_other_try_would_change() -> None:
    assert SLACK_REFUSALS.keys() == {400, 403, 404, 410}
    assert PAGERDUTY_REFUSALS.keys() == {400}
    assert not AGAIN & (SLACK_REFUSALS.keys() | PAGERDUTY_REFUSALS.keys())


# -- missed ticks ------------------------------------------------------------------------------------------------------


def missed(kind: EventKind = EventKind.MISSED, ticks: int = 3, message: str = "") -> Event:
    told = event(kind, message)
    hours_ms = 3_600_000 * (ticks - 1)
    return msgspec.structs.replace(
        told, run_id="", instance="", reason="outage", ticks=ticks, last_tick_ms=told.scheduled_at_ms + hours_ms
    )


def test_missed_ticks_are_told_with_the_command_that_runs_them() -> None:
    replay = "prime replay create --project job job 2026-01-02T03:04:05Z 2026-01-02T05:04:05Z"
    webhook = NotificationTarget(on="missed", place="p", webhook=EndpointSpec(url="https://x"))
    body = json.loads(message(missed(), webhook, NotificationAddress("https://x", {}), now_ms=0).body)
    assert (body["run"], body["event"], body["reason"]) == (None, "missed", "outage")
    assert body["missed"] == {
        "from": "2026-01-02T03:04:05Z",
        "to": "2026-01-02T05:04:05Z",
        "count": 3,
        "replay": replay,
    }
    text = sent(message(missed(), wish("slack://#x"), SLACK, now_ms=0))["text"]
    assert replay in text
    assert mentions(text, 3, "outage")
    one = sent(message(missed(ticks=1, message="no plugin x"), wish("slack://#x"), SLACK, now_ms=0))["text"]
    assert mentions(one, "no plugin x")


def test_a_range_of_missed_ticks_has_one_incident_which_its_replay_resolves() -> None:
    def key(told: Event) -> str:
        return str(sent(message(told, wish("pagerduty://#x"), PAGERDUTY, now_ms=0))["dedup_key"])

    assert key(missed()) == key(missed(ticks=9)) == key(missed(EventKind.RESOLVED))
    assert key(missed()) != key(event())


# -- exit codes and links ----------------------------------------------------------------------------------------------

CONSOLE = "https://prime.example.com"
TOKEN = NotificationAddress("", {}, "xoxb-1")


def to_webhook(told: Event, public_url: str = CONSOLE) -> Any:
    webhook = NotificationTarget(on="failure", place="p", webhook=EndpointSpec(url="https://x"))
    return sent(message(told, webhook, NotificationAddress("https://x", {}), now_ms=0, public_url=public_url))


@pytest.mark.parametrize("kind", [EventKind.FAILURE, EventKind.RETRY, EventKind.SLA_MISS])
def test_every_channel_gets_exit_code_item_and_link(kind: EventKind) -> None:
    told = msgspec.structs.replace(event(kind), failed="sql.1", exit_code=42, item="12345678901234567890")
    body = to_webhook(told)
    assert (body["exit_code"], body["failed_instance"], body["item"]) == (42, "sql.1", 12345678901234567890)
    link = body["url"]
    mail, post, hook, page = (
        message(told, wish(channel), address, now_ms=0, public_url=CONSOLE)
        for channel, address in (
            ("mail://a@b", SLACK),
            ("slack://#x", TOKEN),
            ("slack://#x", SLACK),
            ("pagerduty://#x", PAGERDUTY),
        )
    )
    assert isinstance(mail, Mail)
    assert isinstance(post, SlackPost)
    for text in (mail.subject, post.text, sent(hook)["text"], sent(page)["payload"]["summary"]):
        assert mentions(text, 42, 12345678901234567890)
    assert link in mail.text.splitlines()
    assert post.text == sent(hook)["text"]
    assert f"<{link}|" in post.text
    assert [one["href"] for one in sent(page)["links"]] == [link]
    assert sent(page)["payload"]["custom_details"] == body


@pytest.mark.parametrize(
    ("told", "page"),
    [
        (event(EventKind.SUCCESS), "runs/0123456789abcdef"),
        (msgspec.structs.replace(event(), failed="sql.1"), "runs/0123456789abcdef?instance=sql.1"),
        (event(EventKind.RETRY), "runs/0123456789abcdef?instance=job/3"),
        (event(EventKind.REPLAY), "replays/0123456789abcdef"),
        (missed(), "jobs/job/job"),
        (msgspec.structs.replace(event(EventKind.SLA_MISS), run_id=""), "jobs/job/job"),
    ],
)
def test_the_link_leads_to_the_page_of_what_the_event_is_about(told: Event, page: str) -> None:
    assert to_webhook(told)["url"] == to_webhook(told, f"{CONSOLE}/")["url"] == f"{CONSOLE}/ui/{page}"
    assert to_webhook(told, "")["url"] is None


def test_a_long_message_for_slack_keeps_its_link_and_an_item_stays_text() -> None:
    told = msgspec.structs.replace(event(), item='"<!channel>"')
    text = sent(message(told, wish("slack://#x", "s" * 9999), SLACK, now_ms=0, public_url=CONSOLE))["text"]
    assert text.count("<") == 1
    assert text.splitlines()[-1].startswith(f"<{CONSOLE}/ui/runs/")


@pytest.mark.parametrize(
    ("name", "to"), [("#a", "#a"), ("a", "#a"), ("#a@b", "#a@b"), ("@team", "@team"), ("a@b.org", "a@b.org")]
)
def test_a_token_posts_to_a_channel_a_group_or_a_person(name: str, to: str) -> None:
    post = message(event(), wish(f"slack://{name}"), TOKEN, now_ms=0)
    assert isinstance(post, SlackPost)
    assert (post.api, post.to) == ("https://slack.com/api", to)
    assert TOKEN.key not in repr(post)


def test_a_mail_about_a_problem_has_its_error_its_blocked_jobs_and_its_command() -> None:
    mail = message(
        event(EventKind.PROBLEM), wish("mail://a@example.com"), NotificationAddress("smtp://x", {}), now_ms=0
    )
    assert isinstance(mail, Mail)
    assert all(text in mail.text for text in ("no <table>", "p/a, p/b and 23 more", "prime repair p/load"))


def test_every_channel_names_the_day_of_the_data_before_the_tick() -> None:
    cause = Cause(data=DataDays("2026-01-01", date(2026, 1, 1), date(2026, 1, 1)))
    webhook = NotificationTarget(on="failure", place="p", webhook=EndpointSpec(url="https://x"))
    mail, slack, page, hook = (
        message(event(), rule, SLACK, now_ms=0, cause=cause)
        for rule in (wish("mail://a@b"), wish("slack://#x"), wish("pagerduty://#x"), webhook)
    )
    for text in (mail.subject, sent(slack)["text"].splitlines()[0], sent(page)["payload"]["summary"]):
        assert ("2026-01-01" in text, "2026-01-02" in text) == (True, False)
    assert sent(hook)["data"] == {"label": "2026-01-01", "from": "2026-01-01", "to": "2026-01-01"}
    text = sent(message(event(EventKind.PROBLEM), wish("slack://#x"), SLACK, now_ms=0, cause=cause))["text"]
    assert ("2026-01-01" in text, "2026-01-02" in text) == (True, False)


def slack_text(**facts: Any) -> str:
    problem = event(EventKind.PROBLEM)
    assert problem.problem is not None
    problem = msgspec.structs.replace(problem, problem=msgspec.structs.replace(problem.problem, **facts))
    return str(sent(message(problem, wish("slack://#a"), SLACK, now_ms=0, public_url="https://prime.example"))["text"])


def test_slack_names_a_family_once() -> None:
    keys = tuple(f"p/load.store{number}" for number in range(10))
    text = slack_text(
        jobs=keys,
        job_count=10,
        grouped_jobs=(NamedJobs("p/load", 10, "10 keys"),),
        grouped_blocked=(NamedJobs("p/daily", 2, "bonn, kiel"), NamedJobs("p/total")),
    )
    assert text.startswith("p/load (10 keys) (")
    assert "blocks: p/daily (bonn, kiel), p/total and 22 more" in text.splitlines()


@pytest.mark.parametrize("jobs", [10, 20])
def test_slack_shortens_other_lines_and_never_the_repair_command(jobs: int) -> None:
    names = tuple(f"p/{LONGEST}{number}" for number in range(20))
    command = f"prime repair {' '.join(names[:jobs])} --from 2026-03-01"
    text = slack_text(jobs=names, job_count=20, blocked=names, command=command, advice=("read this first",))
    assert {f"repair: {command}", "note: read this first"} <= set(text.splitlines())
    assert text.endswith("|Open in the web UI>")
    assert len(html.unescape(text)) <= max(4000, len(command) + 600)
