"""Mails to a real server on loopback: with and without TLS, and with all that it may refuse."""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path
from urllib.parse import quote

import pytest

from agent.jobspec.render.notifications import NotificationAddress, NotificationTarget
from agent.leader.notify import mail as mail_client
from agent.leader.notify.mail import SUBJECT_CHARACTERS, Mail, MailClient, MailServer
from agent.leader.notify.notifier import message
from agent.leader.notify.post import DeliveryResult
from agent.runtable.rows.notification_rows import Event, EventKind
from tests.api.harness import in_loop
from tests.leader.addresses import reserve
from tests.leader.mail_server import mail_server

SECRET = quote("p@ss/word", safe="")


def mail(
    server: str, to: str = "data@example.com", message_: str = "task failed (exit_code)", job: str = "job"
) -> Mail:
    at_ms = 1_767_323_045_000
    event = Event(
        "5e0f" * 6, EventKind.FAILURE, "e", "p", "0123456789abcdef", "p", "ns", job, "b", at_ms, at_ms, at_ms, at_ms,
        "failed", message=message_,
    )  # fmt: skip
    rule = NotificationTarget(on="failure", place="p", channel=f"mail://{to}", severity="HIGH", team="data")
    made = message(event, rule, NotificationAddress(server, {}), now_ms=0)
    assert isinstance(made, Mail)
    return made


async def send(one: Mail) -> DeliveryResult:
    async with MailClient.open(1) as client:
        return await client.send(one)


@pytest.fixture
def trusted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Where the server puts its certificate, which this process trusts."""
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "agent.pem"))
    return tmp_path


@pytest.mark.parametrize("implicit_tls", [False, True])
def test_a_mail_arrives_over_tls_with_a_login(trusted: Path, implicit_tls: bool) -> None:
    @in_loop
    async def body() -> None:
        async with mail_server(trusted, implicit_tls=implicit_tls) as server:
            scheme = "smtps" if implicit_tls else "smtp"
            address = f"{scheme}://me:{SECRET}@localhost:{server.port}?from=prime+shop@example.com"
            assert await send(mail(address)) == DeliveryResult()
            (got,) = server.mails
            assert (got["From"], got["To"]) == ("prime+shop@example.com", "data@example.com")
            assert got["Subject"] == "p/job has failed: task failed (exit_code)"
            assert got["Date"] == "Fri, 02 Jan 2026 03:04:05 +0000"
            assert got["Message-ID"] == f"<{'5e0f' * 6}@example.com>"
            text = got.get_content()
            for part in (
                got["Subject"],
                "run 0123456789abcdef",
                "severity HIGH",
                "team data",
                "prime run explain 0123",
            ):
                assert part in text
            assert server.recipients == ["data@example.com"]
            assert server.logins == [(b"me", b"p@ss/word")]
            assert implicit_tls or server.encrypted == [True]

    body()


@in_loop
async def test_a_mail_without_tls_goes_only_where_the_secret_says_so() -> None:
    async with mail_server() as server:
        address = f"smtp://127.0.0.1:{server.port}?from=prime@example.com"
        refused = await send(mail(address))
        assert ("STARTTLS" in refused.error, refused.final, server.mails) == (True, False, [])
        assert await send(mail(f"{address}&tls=no")) == DeliveryResult()
        assert len(server.mails) == 1


@in_loop
async def test_a_certificate_that_nobody_signed_gets_no_password(tmp_path: Path) -> None:
    async with mail_server(tmp_path) as server:
        result = await send(mail(f"smtp://me:{SECRET}@localhost:{server.port}?from=a@b.example"))
        assert ("certificate" in result.error, result.final, server.logins) == (True, False, [])


@pytest.mark.parametrize(
    ("step", "refusal", "final", "part"),
    [
        ("RCPT", "450 4.2.1 <data@example.com> is greylisted", False, "SMTP 450 4.2.1"),
        ("RCPT", "550 5.1.1 no such user", True, "the recipient"),
        ("MAIL", "553 who are you", True, "the sender"),
        ("MAIL", "421 4.3.2 closing", False, "SMTP 421 4.3.2"),
        ("DATA", "452 disk full", False, "SMTP 452"),
        ("DATA", "554 5.7.1 spam", True, "SMTP 554 5.7.1"),
    ],
)
def test_a_4xx_response_is_temporary_and_a_5xx_response_is_final(
    step: str, refusal: str, final: bool, part: str
) -> None:
    @in_loop
    async def body() -> None:
        async with mail_server() as server:
            server.refusals[step] = [refusal]
            one = mail(f"smtp://127.0.0.1:{server.port}?from=prime@example.com&tls=no")
            result = await send(one)
            assert (result.final, part in result.error, server.mails) == (final, True, [])
            assert "example.com" not in result.error
            assert await send(one) == DeliveryResult()

    body()


@in_loop
async def test_a_wrong_password_is_final_and_not_quoted(trusted: Path) -> None:
    async with mail_server(trusted) as server:
        result = await send(mail(f"smtp://me:hidden@localhost:{server.port}?from=a@b.example"))
        assert (result.final, "password" in result.error, "hidden" in result.error) == (True, True, False), result


@in_loop
async def test_a_server_that_hangs_or_is_gone_may_be_tried_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mail_client, "TIMEOUT_S", 0.3)
    async with mail_server() as server:
        server.refusals["DATA"] = ["hang"]
        address = f"smtp://127.0.0.1:{server.port}?from=a@b.example&tls=no"
        async with asyncio.timeout(5):
            slow = await send(mail(address))
        assert ("0.3 s" in slow.error, slow.final) == (True, False)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        gone = await send(mail(f"smtp://127.0.0.1:{closed.getsockname()[1]}?from=a@b.example&tls=no"))
    assert ("refused" in gone.error, gone.final) == (True, False)


@in_loop
async def test_a_reserved_address_gets_no_mail(monkeypatch: pytest.MonkeyPatch) -> None:
    reserve(monkeypatch)
    async with mail_server() as server:
        for host in ("127.0.0.1", "localhost"):
            result = await send(mail(f"smtp://{host}:{server.port}?from=a@b.example&tls=no"))
            assert ("reserved" in result.error, result.final, server.mails) == (True, True, [])


@in_loop
async def test_no_text_of_a_job_or_task_can_add_a_header_or_a_recipient() -> None:
    async with mail_server() as server:
        attack = "x\r\nBcc: eve@example.com\n\x85\u2028\ud800\0.\r\n.\r\nQUIT\r\n" + "\N{SNOWMAN}" * 500
        one = mail(f"smtp://127.0.0.1:{server.port}?from=a@b.example&tls=no", message_=attack, job=attack)
        assert await send(one) == DeliveryResult()
        (got,) = server.mails
        assert "Bcc" not in got
        assert server.recipients == ["data@example.com"]
        assert got["Subject"].startswith("p/x  Bcc: eve@example.com")
        assert len(got["Subject"]) <= SUBJECT_CHARACTERS + 3
        assert max(map(len, server.raw[0].splitlines())) < 1000
        assert "\N{SNOWMAN}" in got.get_content()


@pytest.mark.parametrize(
    ("secret", "part"),
    [
        ("", "expected smtp://"),
        ("hidden", "expected smtp://"),
        ("https://hidden@example.com?from=a@b.example", "expected smtp://"),
        ("smtp://?from=a@b.example", "expected smtp://"),
        ("smtp://example.com:99999?from=a@b.example", "expected smtp://"),
        ("smtp://example.com/hidden?from=a@b.example", "expected smtp://"),
        ("smtp://example.com?from=a@b.example&hidden=1", "expected smtp://"),
        ("smtp://hidden@example.com", "?from="),
        ("smtp://example.com?from=hidden%0d%0aBcc:x@b.example", "?from="),
        ("smtp://me:hidden@example.com?from=a@b.example&tls=no", "tls=no is only allowed"),
        ("smtps://example.com?from=a@b.example&tls=no", "tls=no is only allowed"),
        ("smtp://example.com?from=a@b.example&tls=hidden", "tls"),
    ],
)
def test_a_secret_that_names_no_mail_server_is_final_and_not_quoted(secret: str, part: str) -> None:
    @in_loop
    async def body() -> None:
        result = await send(mail(secret))
        assert (result.final, part in result.error, "hidden" in result.error) == (True, True, False)

    body()


def test_the_port_and_the_sender_have_defaults() -> None:
    server = MailServer.parse("smtp://prime@example.com:pw@mail.example.com")
    assert (server.host, server.port, server.user) == ("mail.example.com", 587, "prime@example.com")
    assert (server.password, server.sender) == ("pw", "prime@example.com")
    assert MailServer.parse("smtps://prime%40example.com:pw@mail.example.com/").port == 465


@in_loop
async def test_only_a_server_that_refuses_passwords_gets_the_advice_of_a_relay(trusted: Path) -> None:
    async with mail_server(trusted) as server:
        one = mail(f"smtp://me:{SECRET}@localhost:{server.port}?from=a@b.example")
        found = {}
        for status in ("550 5.7.30", "535 5.7.139", "534 5.7.9", "535 5.7.8", "454 4.7.0"):
            server.refusals["AUTH"] = [f"{status} no"]
            result = await send(one)
            assert result.error.startswith(f"SMTP {status}: ")
            found[status[:3], mail_client.RELAY in result.error] = result.final
        assert found == {
            ("550", True): True, ("535", True): True, ("534", True): True, ("535", False): True, ("454", False): False
        }  # fmt: skip
        server.not_offered = ("PLAIN", "LOGIN")
        assert mail_client.RELAY in (await send(one)).error
        assert await send(mail(f"smtp://localhost:{server.port}?from=a@b.example")) == DeliveryResult()
        assert server.encrypted == [True]
