"""The channel `mail://`. The address of the server is a secret that users set.

Descriptions of a failure contain the status codes of a response, but not its text: it may quote the user name.
Sources: RFC 5321 (SMTP), 3207 (STARTTLS), 3463 (enhanced status codes), 4954 (login), 3834 (automatic messages).
"""

from __future__ import annotations

import asyncio
import re
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from email.message import EmailMessage
from email.utils import format_datetime
from typing import TYPE_CHECKING, Final

from yarl import URL

from agent import outbound_http
from agent.jobspec.render.notifications import MAIL_ADDRESS
from agent.leader.notify.notice import Notice, details_of, explanation, for_people, subject_of, summary
from agent.leader.notify.post import DeliveryResult
from agent.outbound_http import ReservedAddress, Resolver
from agent.runtable.rows.notification_rows import EventKind
from agent.util.text import printable
from agent.util.timestamps import moment

if TYPE_CHECKING:
    from aiosmtplib import SMTP

TIMEOUT_S: Final = 30.0  # for a mail: servers delay strangers on purpose, and search the content before they accept it
QUIT_S: Final = 2.0
SUBJECT_CHARACTERS: Final = 200
LOGIN_NEEDED: Final = 530
PORTS: Final = {"smtp": 587, "smtps": 465}
SHAPE: Final = "smtp://USER:PASSWORD@HOST:587?from=ADDRESS"
RELAY: Final = "prime does not support OAuth, so use an SMTP relay: docs/reference/notifications.md"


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


def payload(notice: Notice) -> Mail:
    """Return the mail about an event."""
    event = notice.event
    shown = for_people(notice)
    lines = [printable(line) for line in (summary(shown), "", *explanation(shown), *details_of(shown))]
    if notice.link:
        lines += ["", notice.link]
    if event.run_id and event.kind not in {EventKind.REPLAY, EventKind.APPROVAL}:
        lines += ["", f"prime run explain {event.run_id}"]
    subject = printable(subject_of(notice))
    if len(subject) > SUBJECT_CHARACTERS:
        subject = f"{subject[:SUBJECT_CHARACTERS]}..."
    return Mail(notice.address.url, notice.rule.name, event.id, event.at_ms, subject, "\n".join(lines))


@dataclass(frozen=True, slots=True)
class MailServer:
    """A mail server. implicit_tls: TLS from the first byte. plain: no TLS at all; otherwise STARTTLS."""

    host: str
    port: int
    sender: str
    user: str = field(default="", repr=False)
    password: str = field(default="", repr=False)
    implicit_tls: bool = False
    plain: bool = False

    @classmethod
    def parse(cls, text: str) -> MailServer:
        """Read `smtp://USER:PASSWORD@HOST:PORT?from=ADDRESS`. Raises ValueError, which quotes nothing of it."""
        try:
            url = URL(text)
            host, port = url.host, url.explicit_port
        except ValueError:
            host = None
        if host is None or url.scheme not in PORTS or url.path not in {"", "/"} or url.query.keys() - {"from", "tls"}:
            raise ValueError(f"expected {SHAPE}, with special characters percent-encoded")
        user = url.user or ""
        password = url.password or ""
        plain = url.query.get("tls") == "no"
        sender = url.query.get("from", user).replace(" ", "+")  # a + in a query is a space
        if not MAIL_ADDRESS.fullmatch(sender):
            raise ValueError("the sender is missing or invalid; add ?from=ADDRESS")
        if plain and (password or url.scheme == "smtps"):
            raise ValueError("tls=no is only allowed for smtp:// without a password")
        if not plain and "tls" in url.query:
            raise ValueError("tls can only be set to no")
        return cls(host, port or PORTS[url.scheme], sender, user, password, url.scheme == "smtps", plain)


class NotOffered(Exception):
    """The mail server lacks an extension of SMTP."""


class MailClient:
    """A client that opens a connection for each mail."""

    def __init__(self, resolver: Resolver) -> None:
        self._resolver = resolver

    @classmethod
    @asynccontextmanager
    async def open(cls, connections: int) -> AsyncIterator[MailClient]:
        """connections: the maximum at a time."""
        resolver = Resolver(connections)
        try:
            yield cls(resolver)
        finally:
            await resolver.close()

    async def send(self, mail: Mail) -> DeliveryResult:
        """Try once. Raises only CancelledError."""
        from aiosmtplib import SMTPException

        try:
            server = MailServer.parse(mail.server)
        except ValueError as error:
            return DeliveryResult(f"the mail server secret is invalid: {error}", final=True)
        client = None
        try:
            async with asyncio.timeout(TIMEOUT_S):
                client = await self._client(server)
                await _log_in(client, server)
                await client.send_message(_composed(mail, server.sender))
            with suppress(SMTPException, OSError):  # the server has the mail already
                await client.quit(timeout=QUIT_S)
        except (NotOffered, SMTPException, OSError, ValueError) as error:
            return _failure(error)
        finally:
            if client is not None:
                client.close()
        return DeliveryResult()

    async def _client(self, server: MailServer) -> SMTP:
        """Return a client with a socket that is connected to the server. Raises OSError."""
        from aiosmtplib import SMTP

        tls = None if server.plain else await asyncio.to_thread(ssl.create_default_context)
        connection = await outbound_http.connect(self._resolver, server.host, server.port)
        return SMTP(
            hostname=server.host,
            local_hostname=_own_name(connection),
            timeout=TIMEOUT_S,
            use_tls=server.implicit_tls,
            start_tls=False,
            tls_context=tls,
            sock=connection,
        )


async def _log_in(client: SMTP, server: MailServer) -> None:
    """Make a connection ready for a mail. Raises NotOffered, SMTPException, OSError."""
    await client.connect()
    await client.ehlo()
    if not (server.plain or server.implicit_tls):
        _require(client, "STARTTLS")
        await client.starttls()
        await client.ehlo()
    if server.password:
        _require(client, "AUTH")
        if not client.supported_auth_methods:
            raise NotOffered(f"the mail server does not support password authentication; {RELAY}")
        await client.login(server.user, server.password)


def _require(client: SMTP, extension: str) -> None:
    if not client.supports_extension(extension):
        raise NotOffered(f"the mail server does not support {extension}")


def _own_name(connection: socket.socket) -> str:
    """Return the name for EHLO: that of this host if it has a domain, else the address (RFC 5321, 4.1.3)."""
    name = socket.gethostname()
    address: str = connection.getsockname()[0]
    return name if "." in name else f"[IPv6:{address}]" if ":" in address else f"[{address}]"


def _composed(mail: Mail, sender: str) -> EmailMessage:
    message = EmailMessage()
    message["From"] = sender
    message["To"] = mail.to
    message["Subject"] = mail.subject
    message["Date"] = format_datetime(moment(mail.at_ms))
    message["Message-ID"] = f"<{mail.event_id}@{sender.partition('@')[2]}>"  # the same in every try
    message["Auto-Submitted"] = "auto-generated"  # so that no absence note is sent back
    message.set_content(mail.text)
    return message


def _failure(error: Exception) -> DeliveryResult:
    from aiosmtplib import SMTPException, SMTPRecipientsRefused, SMTPResponseException

    if isinstance(error, SMTPRecipientsRefused):
        error = error.recipients[0]
    if isinstance(error, SMTPResponseException):
        return _refusal(error.code, error.message, type(error).__name__)
    cause = error.__cause__ if isinstance(error.__cause__, OSError) else error
    if isinstance(cause, ReservedAddress):
        return DeliveryResult(f"the mail server address is not allowed: {cause}", final=True)
    if isinstance(error, TimeoutError):
        return DeliveryResult(f"the mail server did not accept the email within {TIMEOUT_S:g} s")
    if isinstance(cause, ssl.SSLError):
        return DeliveryResult("the mail server has an invalid certificate, or does not use TLS")
    if isinstance(error, NotOffered):
        return DeliveryResult(str(error))
    if isinstance(error, SMTPException):
        return DeliveryResult(f"no valid response from the mail server: {type(error).__name__}")
    if isinstance(error, OSError):
        return DeliveryResult(f"cannot connect to the mail server: {outbound_http.why(error)}")
    return DeliveryResult(f"the email is invalid: {type(error).__name__}", final=True)


_REFUSED: Final = {
    "SMTPAuthenticationError": "the login",
    "SMTPSenderRefused": "the sender",
    "SMTPRecipientRefused": "the recipient",
    "SMTPDataError": "the email",
}
"""What a mail server has refused, by the type of the error."""
_LOGINS: Final = {
    "550 5.7.30": f"the mail server has disabled password authentication; {RELAY}",  # Microsoft 365
    "535 5.7.139": f"password authentication is disabled for this user, or the password is wrong; {RELAY}",
    "534": f"the mail server requires an app password or another authentication method; {RELAY}",
    "535": "the mail server rejected the username or password",
}
"""Why a login has failed, by the status with or without its enhanced code."""


def _refusal(code: int, text: str, kind: str) -> DeliveryResult:
    """Return the result for a response: 4xx is temporary, 5xx is final."""
    enhanced = re.match(r"[245]\.\d{1,3}\.\d{1,3}\b", text)
    status = f"{code} {enhanced[0]}" if enhanced else str(code)
    reason = f"the mail server rejected {_REFUSED.get(kind, 'the connection')}"
    if kind == "SMTPAuthenticationError":
        reason = _LOGINS.get(status) or _LOGINS.get(str(code), reason)
    elif code == LOGIN_NEEDED:
        reason = "the mail server requires a login or TLS; add a username and password to the secret, and remove tls=no"
    return DeliveryResult(f"SMTP {status}: {reason}", final=code >= 500)
