"""A mail server on a loopback port, which keeps what it is sent and refuses what a test wants it to refuse."""

from __future__ import annotations

import asyncio
import email
import email.policy
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from email.message import EmailMessage
from pathlib import Path
from typing import Any

from aiosmtpd.smtp import SMTP, AuthResult, Envelope, Session

from tests.framework import certificates


@dataclass
class MailServer:
    """refusals: of a step (AUTH, MAIL, RCPT, DATA), one for each time; "" accepts, "hang" never responds."""

    port: int = 0
    mails: list[EmailMessage] = field(default_factory=list)
    recipients: list[str] = field(default_factory=list)
    raw: list[bytes] = field(default_factory=list)
    logins: list[tuple[bytes, bytes]] = field(default_factory=list)
    encrypted: list[bool] = field(default_factory=list)
    refusals: dict[str, list[str]] = field(default_factory=dict)
    not_offered: tuple[str, ...] = ()  # kinds of login

    async def auth_XOAUTH2(self, _server: SMTP, _arguments: list[str]) -> AuthResult:  # noqa: N802
        return AuthResult(success=False, handled=False)

    async def _refusal(self, step: str) -> str:
        left = self.refusals.get(step, [])
        answer = left.pop(0) if left else ""
        if answer == "hang":
            await asyncio.Event().wait()
        return answer

    async def handle_MAIL(  # noqa: N802  aiosmtpd's names
        self, _server: SMTP, _session: Session, envelope: Envelope, address: str, options: list[str]
    ) -> str:
        if refusal := await self._refusal("MAIL"):
            return refusal
        envelope.mail_from = address
        envelope.mail_options.extend(options)
        return "250 OK"

    async def handle_RCPT(  # noqa: N802
        self, _server: SMTP, _session: Session, envelope: Envelope, address: str, _options: list[str]
    ) -> str:
        if refusal := await self._refusal("RCPT"):
            return refusal
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, _server: SMTP, session: Session, envelope: Envelope) -> str:  # noqa: N802
        if refusal := await self._refusal("DATA"):
            return refusal
        assert isinstance(envelope.content, bytes)
        self.raw.append(envelope.content)
        self.mails.append(email.message_from_bytes(envelope.content, policy=email.policy.default))
        self.recipients += envelope.rcpt_tos
        self.encrypted.append(session.ssl is not None)
        return "250 OK"

    def authenticate(self, _server: SMTP, _session: Session, _envelope: Envelope, _mechanism: str, data: Any) -> Any:
        self.logins.append((data.login, data.password))
        if refusals := self.refusals.get("AUTH"):
            return AuthResult(success=False, handled=False, message=refusals[0])
        return AuthResult(success=data.password == b"p@ss/word", handled=False)


@asynccontextmanager
async def mail_server(folder: Path | None = None, *, implicit_tls: bool = False) -> AsyncIterator[MailServer]:
    """folder: where to put the certificate, `agent.pem`; None: no TLS."""
    one, loop = MailServer(), asyncio.get_running_loop()
    tls = None
    if folder is not None:
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        tls.load_cert_chain(*certificates.make(folder))

    def connection() -> SMTP:
        return SMTP(
            one,
            hostname="mail.example",
            loop=loop,
            tls_context=None if implicit_tls else tls,
            authenticator=one.authenticate,
            auth_exclude_mechanism=one.not_offered,
            auth_require_tls=not implicit_tls,
        )

    server = await loop.create_server(connection, "127.0.0.1", 0, ssl=tls if implicit_tls else None)
    one.port = server.sockets[0].getsockname()[1]
    try:
        yield one
    finally:
        server.close()
