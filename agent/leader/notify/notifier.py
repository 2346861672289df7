"""The notifier: the leader delivers events that are due in the table, and proposes each result as a command.

Each endpoint gets one event at a time, and endpoints are served in parallel (`due_requests.py`). If a leader fails
between a delivery and its command, the next one sends the event again under the same key. So an event is delivered at
least once (R23).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

import msgspec

from agent.config.settings import PAGERDUTY_URL, SLACK_URL
from agent.errors import Refusal
from agent.jobspec.files.channels import MAIL, PAGERDUTY, SLACK
from agent.jobspec.render import notifications
from agent.jobspec.render.notifications import NotificationAddress, NotificationError, NotificationTarget
from agent.jobspec.render.run_names import run_name
from agent.leader.due_requests import CONCURRENT_MAX, Busy, DueRequests, Send
from agent.leader.notify import mail, pagerduty, slack, webhook
from agent.leader.notify.notice import NO_CAUSE, Cause, Notice, link_of
from agent.leader.notify.post import DeliveryResult, Message, WebhookClient
from agent.migrations.blobs import load_bundle
from agent.rendering.renderer import Renderer
from agent.replication.replica import Replica
from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.notify import notification_delivery
from agent.runtable.rows.notification_rows import Event, EventKind
from agent.security.keyring import SecretError
from agent.store.errors import StoreError
from agent.util.proxies import Proxy
from agent.util.timestamps import moment

log = logging.getLogger(__name__)

Payload = Message | mail.Mail | slack.SlackPost
Transmit = Callable[[Payload], Awaitable[DeliveryResult]]

REFUSED_WAIT_S: Final = 1.0
UNEXPECTED_ERROR_MS: Final = 60_000
SECRET_CHECKS: Final[Mapping[str, Callable[[str], object]]] = {
    PAGERDUTY: pagerduty.check_secret,
    MAIL: mail.MailServer.parse,
}
"""What raises ValueError for a secret that cannot work, by scheme."""


@dataclass(slots=True)
class Notifier:
    """The deliverer of notifications.

    Args:
        load: returns a blob from any agent.
        pagerduty_url, slack_url: PagerDuty's Events API and Slack's Web API.
        proxy: for all but mail.
        public_url: where users open the console; "" = notifications have no link.
        cause_of: returns what the logs and the upstream jobs add to an event.
    """

    replica: Replica
    renderer: Renderer
    load: Callable[[str], Awaitable[bytes]]
    pagerduty_url: str = PAGERDUTY_URL
    proxy: Proxy | None = None
    slack_url: str = SLACK_URL
    public_url: str = ""
    cause_of: Callable[[Event], Awaitable[Cause]] | None = None

    async def run_forever(self) -> None:
        """Deliver events while this agent leads. Ends when cancelled."""
        open_webhooks = WebhookClient.open(CONCURRENT_MAX, self.proxy)
        async with open_webhooks as webhooks, mail.MailClient.open(CONCURRENT_MAX) as mails:
            slacks = slack.SlackClient(webhooks)

            async def transmit(request: Payload) -> DeliveryResult:
                if isinstance(request, slack.SlackPost):
                    return await slacks.send(request)
                return await (mails.send(request) if isinstance(request, mail.Mail) else webhooks.send(request))

            due = partial(self._due, transmit)
            await DueRequests(self.replica, due, self._next_ms, self._has_failed, self._any_waits).run_forever()

    def _any_waits(self) -> bool:
        return bool(self.replica.table.outbox)

    def _due(self, transmit: Transmit, now_ms: int, busy: Busy[str]) -> Iterator[tuple[str, Send]]:
        for event in notification_delivery.due(self.replica.table, now_ms, self._skip(busy)):
            yield event.endpoint, partial(self._deliver, transmit, event)

    def _next_ms(self, now_ms: int, busy: Busy[str]) -> int | None:
        return notification_delivery.next_check_ms(self.replica.table, now_ms, self._skip(busy))

    def _skip(self, busy: Busy[str]) -> Callable[[str], bool]:
        return lambda endpoint: endpoint in busy.keys or (busy.slow and self._has_failed(endpoint))

    def _has_failed(self, endpoint: str) -> bool:
        row = self.replica.table.rows.endpoints.get(endpoint)
        return row is not None and row.failures > 0

    async def _deliver(self, transmit: Transmit, event: Event, term: int) -> None:
        """Try to deliver an event once, and propose the result."""
        result = await self._try(transmit, event)
        now_ms = self.replica.clock.now_ms()
        command: codec.AnyCommand = c.Delivered(now_ms, event.id, result.wait_ms)
        if result.error:
            command = c.NotDelivered(now_ms, event.id, event.tries, result.error, result.wait_ms, result.final)
            extra = {"event": event.id, "endpoint": event.endpoint, "error": result.error, "final": result.final}
            log.warning("a notification was not delivered", extra=extra)
        while self.replica.leads and self.replica.term == term:
            try:
                await self.replica.propose_in_term(command, term)
            except Refusal as refusal:
                log.warning("the result of a delivery was not accepted", extra={"code": refusal.code})
                await asyncio.sleep(REFUSED_WAIT_S)
            else:
                return

    async def _try(self, transmit: Transmit, event: Event) -> DeliveryResult:
        try:
            return await transmit(await self._request(event))
        except NotificationError as error:
            return DeliveryResult(str(error), final=not isinstance(error, notifications.MissingSecret))
        except msgspec.ValidationError:
            return DeliveryResult("this release cannot read the run's bundle")
        except (StoreError, SecretError) as error:
            return DeliveryResult(f"not sent: {error}")
        except Exception as error:  # a job must not be able to stop the leader
            log.exception("unexpected error in a delivery", extra={"event": event.id})
            message = f"internal error ({type(error).__name__}); see the agent's log"
            return DeliveryResult(message, wait_ms=UNEXPECTED_ERROR_MS)

    async def _request(self, event: Event) -> Payload:
        """Return what to send. Raises what `_read` and `load` raise."""
        sealed = self.renderer.secrets(self.replica.table, event.project, event.namespace)
        data = await self.load(event.bundle)
        secrets = self.renderer.opened(sealed)
        rule, target, name = await self.renderer.in_thread(event.project, _read, data, event, secrets)
        cause = await self.cause_of(event) if self.cause_of is not None else NO_CAUSE
        compose = partial(
            message,
            event,
            rule,
            target,
            now_ms=self.replica.clock.now_ms(),
            pagerduty_url=self.pagerduty_url,
            slack_url=self.slack_url,
            public_url=self.public_url,
            cause=replace(cause, run_name=name),
        )
        return await self.renderer.in_thread(event.project, compose) if rule.has_body else compose()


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
    """Return what to send. Raises NotificationError.

    Args:
        now_ms: the time of sending, which is part of the signature.
        public_url: where users open the console; "" = there is no link.
    """
    if event.problem is not None:
        cause = Cause(event.problem.error, exception=event.problem.exception or "", data=cause.data)
    notice = Notice(event, rule, target, link_of(event, public_url), cause)
    if rule.webhook is not None:
        return webhook.payload(notice, now_ms)
    if rule.scheme == MAIL:
        return mail.payload(notice)
    return slack.payload(notice, slack_url) if rule.scheme == SLACK else pagerduty.payload(notice, pagerduty_url)


def _read(data: bytes, event: Event, secrets: Mapping[str, str]) -> tuple[NotificationTarget, NotificationAddress, str]:
    """Return an event's endpoint and run name. Raises NotificationError, SecretError, msgspec.ValidationError."""
    bundle = load_bundle(data)
    rule = notifications.find(bundle.job, event.place)
    if rule is None:
        raise NotificationError("the run's job does not define this endpoint")
    is_about_own_run = bool(event.run_id) and event.problem is None and event.kind is not EventKind.REPLAY
    name = run_name(bundle, moment(event.scheduled_at_ms)) if is_about_own_run else None
    return rule, notifications.resolve(bundle, rule, secrets), name or ""
