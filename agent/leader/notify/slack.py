"""The channel `slack://`: an incoming webhook, or the Web API with a token, which also reaches people and groups.

The API reports most failures with HTTP 200 and `"ok": false`. A description of a failure contains the error code of
the response and no other part of it. Sources: Slack, "Sending messages using incoming webhooks", "Rate limits" and
the reference of the methods in `SCOPES` (docs.slack.dev).
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final, TypeVar
from urllib.parse import urlencode

import msgspec

from agent.leader.notify.notice import Notice, details_of, explanation, for_people, repair_line, summary
from agent.leader.notify.post import DeliveryResult, Message, WebhookClient
from agent.runtable.rows.notification_rows import EventKind
from agent.util.recent import Recent
from agent.util.text import printable

SLACK_CHARACTERS: Final = 4_000  # per text; Slack advises against more and truncates it at 40,000
LINE_CHARACTERS_MIN: Final = 200  # of a line that is cut to make room for a command
SLACK_PAUSE_MS: Final = 1_000  # a channel accepts one message a second, with short bursts
SLACK_REFUSALS: Final = {
    400: "Slack rejected the message",
    403: "the webhook is not allowed to post to this channel",
    404: "the webhook was removed, or the channel does not exist",
    410: "the channel is archived",
}
SCOPES: Final = {
    "chat.postMessage": "chat:write",
    "users.lookupByEmail": "users:read.email",
    "usergroups.list": "usergroups:read",
    "usergroups.users.list": "usergroups:read",
}
TRANSIENT: Final = frozenset(
    {
        *("ratelimited", "rate_limited", "request_timeout"),
        *("internal_error", "fatal_error", "service_unavailable"),
        *("team_added_to_org", "org_login_required"),  # the workspace is being migrated
    }
)
_NEW_TOKEN: Final = "set the secret to a valid token"  # noqa: S105  a remedy
_INVITE: Final = "check the channel name, and invite the Slack app to it"
REMEDIES: Final = {
    **dict.fromkeys(("invalid_auth", "not_authed", "account_inactive", "token_revoked", "token_expired"), _NEW_TOKEN),
    **dict.fromkeys(("channel_not_found", "not_in_channel"), _INVITE),
    "is_archived": "the channel is archived",
    "users_not_found": "no user in the workspace has this email address",
}
RESPONSE_BYTES_MAX: Final = 8 * 1024**2  # the list of all groups of a workspace comes in one piece
LOOKUP_KEEP_S: Final = 300.0  # Slack allows about 20 lookups of groups in a minute
KEPT_MAX: Final = 1_000  # lookups, and events that only some members have received (P12)
_CODE: Final = re.compile(r"[a-z0-9_]{1,60}")

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class SlackPost:
    """A message for Slack's Web API at `api`. to: `#channel`, `@group`, or the mail address of a person."""

    api: str
    token: str = field(repr=False)
    to: str
    event_id: str
    text: str
    is_plain: bool = False


def payload(notice: Notice, api: str) -> Message | SlackPost:
    """Return the post for the Web API if the secret is a token, or else the request to an incoming webhook.

    The webhook of an app has one fixed channel; a legacy integration uses the requested one. Neither can address people
    by their mail address, so the text names them.
    """
    rule = notice.rule
    address = notice.address
    event_id = notice.event.id
    if address.key:
        to = rule.name if "@" in rule.name and "://#" not in rule.channel else f"#{rule.name}"
        return SlackPost(api, address.key, to, event_id, _text(notice), _is_plain(notice))
    by_mail = "@" in rule.name
    body: dict[str, object] = (
        {"text": _text(notice, f"for {rule.name}")} if by_mail else {"channel": f"#{rule.name}", "text": _text(notice)}
    )
    body |= {"mrkdwn": False} if _is_plain(notice) else {}
    headers = {"Content-Type": "application/json", "Idempotency-Key": event_id}
    return Message(address.url, headers, json.dumps(body).encode(), SLACK_PAUSE_MS, SLACK_REFUSALS)


def _is_plain(notice: Notice) -> bool:
    """Return whether Slack must not format a message. `*`, `_` and `~` in a question or a run name have no escape."""
    return notice.event.kind is EventKind.APPROVAL or bool(notice.cause.run_name)


def _text(notice: Notice, *more: str) -> str:
    """Return the text of a message for Slack. `&`, `<` and `>` are markup there, so they are escaped."""
    link = notice.link if _is_plain(notice) else f"<{notice.link}|Open in the web UI>"
    last_line = f"\n{link}" if notice.link else ""
    shown = for_people(notice)
    lines = [summary(shown), *explanation(shown), ", ".join((*details_of(shown), *more))]
    room = SLACK_CHARACTERS - len(last_line)
    facts = notice.event.problem
    text = "\n".join(lines)[:room] if facts is None else "\n".join(_shortened(lines, room, repair_line(facts)))
    text = "\n".join(map(printable, text.split("\n")))
    return text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;") + last_line


def _shortened(lines: Sequence[str], room: int, command: str) -> list[str]:
    """Cut the longest lines until all fit in `room` characters, but never the line `command`.

    A cut command could repair the wrong days. A very long one therefore exceeds `room`, which is only Slack's advice.
    """
    lengths = sorted(len(line) for line in lines if line != command)
    left = room - sum(len(line) for line in lines if line == command) - (len(lines) - 1)
    while lengths and lengths[0] * len(lengths) <= left:  # the shortest line needs no more than its share
        left -= lengths.pop(0)
    if not lengths:
        return list(lines)
    longest = max(left // len(lengths), LINE_CHARACTERS_MIN)
    return [line if line == command or len(line) <= longest else f"{line[: longest - 1]}…" for line in lines]


class _Status(msgspec.Struct):
    ok: bool
    error: str = ""


class _Object(msgspec.Struct):
    id: str
    handle: str = ""


class _User(msgspec.Struct):
    user: _Object


class _Groups(msgspec.Struct):
    usergroups: list[_Object]


class _Members(msgspec.Struct):
    users: list[str]


class _Failure(Exception):
    """A request to Slack has failed."""

    def __init__(self, error: str, *, final: bool, wait_ms: int = 0) -> None:
        super().__init__(error)
        self.result = DeliveryResult(error, final, wait_ms)


class SlackClient:
    """A client that remembers lookups, and the members of a group who have an event. Both may be lost without harm."""

    def __init__(self, webhooks: WebhookClient) -> None:
        """webhooks: sends the requests."""
        self._webhooks = webhooks
        # (token's hash, to) -> (until, ids)
        self._lookups = Recent[tuple[bytes, str], tuple[float, Sequence[str]]](KEPT_MAX)
        self._reached = Recent[str, set[str]](KEPT_MAX)  # by event

    async def send(self, post: SlackPost) -> DeliveryResult:
        """Try once. Raises only CancelledError."""
        key = (hashlib.sha256(post.token.encode()).digest(), post.to)
        now_s = asyncio.get_running_loop().time()
        try:
            until_s, receivers = self._lookups.get(key) or (now_s, ())
            if until_s <= now_s:
                receivers = await self._look_up(post)
                self._lookups.put(key, (now_s + LOOKUP_KEEP_S, receivers))
            await self._post_to_each(post, receivers)
        except _Failure as failure:
            if failure.result.final:  # the next try follows a repair, which may have changed the receivers
                self._lookups.drop(key)
            return failure.result
        return DeliveryResult(wait_ms=SLACK_PAUSE_MS)

    async def _look_up(self, post: SlackPost) -> Sequence[str]:
        """Return the channel, or the ids of the users, to post to. Raises _Failure."""
        if post.to.startswith("#"):
            return (post.to,)
        if not post.to.startswith("@"):
            return ((await self._call(post, "users.lookupByEmail", _User, email=post.to)).user.id,)
        groups = (await self._call(post, "usergroups.list", _Groups)).usergroups
        group = next((group for group in groups if group.handle == post.to.lstrip("@")), None)
        if group is None:
            raise _Failure("Slack has no user group with this handle; use an email address for a person", final=True)
        members = (await self._call(post, "usergroups.users.list", _Members, usergroup=group.id)).users
        if not members:
            raise _Failure("the user group has no members", final=True)
        return members

    async def _post_to_each(self, post: SlackPost, receivers: Sequence[str]) -> None:
        """Post to the receivers that lack the event, even if Slack refuses some of them. Raises _Failure."""
        reached = self._reached.put(post.event_id, self._reached.get(post.event_id) or set())
        refused: list[_Failure] = []
        for receiver in (receiver for receiver in receivers if receiver not in reached):
            arguments = {"channel": receiver, "text": post.text, "as_user": "true", "unfurl_links": "false"}
            arguments |= {"mrkdwn": "false"} if post.is_plain else {}
            try:
                await self._call(post, "chat.postMessage", _Status, **arguments)
            except _Failure as failure:
                if not failure.result.final or len(receivers) == 1:
                    raise
                refused.append(failure)
            else:
                reached.add(receiver)
        if refused:
            raise _Failure(f"{len(refused)} of {len(receivers)} members were not notified: {refused[0]}", final=True)
        self._reached.drop(post.event_id)

    async def _call(self, post: SlackPost, method: str, shape: type[T], **arguments: str) -> T:
        """Call a method of the API, and return its response. Raises _Failure."""
        headers = {"Authorization": f"Bearer {post.token}", "Content-Type": "application/x-www-form-urlencoded"}
        request = Message(f"{post.api.rstrip('/')}/{method}", headers, urlencode(arguments, errors="replace").encode())
        result, body = await self._webhooks.exchange(request, RESPONSE_BYTES_MAX)
        if result.error:
            raise _Failure(f"Slack's {method}: {result.error}", final=result.final, wait_ms=result.wait_ms)
        try:
            status = msgspec.json.decode(body, type=_Status)
            if status.ok:
                return msgspec.json.decode(body, type=shape)
        except ValueError, msgspec.DecodeError, RecursionError:
            error = f"Slack's {method}: the response is not from the Slack API; check the agents' slack-url and proxy"
            raise _Failure(error, final=False) from None
        code = status.error if _CODE.fullmatch(status.error) else "an unknown error"
        remedy = f"give the Slack app the {SCOPES[method]} scope" if code == "missing_scope" else REMEDIES.get(code)
        error = f"Slack's {method}: {code}" + (f"; {remedy}" if remedy else "")
        raise _Failure(error, final=code not in TRANSIENT, wait_ms=result.wait_ms)
