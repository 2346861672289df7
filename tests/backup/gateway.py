"""A gateway on loopback in front of an S3 server, which a test can fill, slow down or let change data."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

import urllib3

from tests.framework.waiting import WAIT_S

_ERROR = "<Error><Code>{}</Code><Message>refused by the test</Message></Error>"
_OWN_HEADERS = ("connection", "content-length", "transfer-encoding", "date", "server")


@dataclass
class Gateway:
    """The gateway's state.

    Attributes:
        refused: the error codes with which it refuses requests, by their method.
        flips_bits: whether it changes the snapshots that are read.
        holds: for each next read of a snapshot that must wait: the events of its arrival and of its release.
        prefix: it denies requests outside this prefix of the bucket, like an IAM policy.
        part_sizes: of all multipart uploads so far.
    """

    url: str = ""
    refused: dict[str, str] = field(default_factory=dict)
    flips_bits: bool = False
    holds: list[tuple[threading.Event, threading.Event]] = field(default_factory=list)
    prefix: str = ""
    part_sizes: list[int] = field(default_factory=list)

    def refusal(self, method: str, path: str) -> str | None:
        """Return the error code for a request, if it is refused."""
        url = urlsplit(path)
        key = url.path[1:].partition("/")[2] or dict(parse_qsl(url.query)).get("prefix", "")
        return self.refused.get(method) if key.startswith(self.prefix) else "AccessDenied"

    @contextmanager
    def holding_a_read(self) -> Iterator[None]:
        """Enter the block when a snapshot is about to be read, and let that read wait until its end."""
        arrived, released = threading.Event(), threading.Event()
        self.holds.append((arrived, released))
        try:
            assert arrived.wait(WAIT_S)
            yield
        finally:
            released.set()


@contextmanager
def gateway(endpoint: str) -> Iterator[Gateway]:
    """Run a gateway to the server at this URL."""
    state = Gateway()
    pool = urllib3.PoolManager(retries=False, maxsize=8)

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def handle(self) -> None:
            with suppress(ConnectionError):  # the agent was killed
                super().handle()

        def forward(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            if code := state.refusal(self.command, self.path):
                self.respond(HTTPStatus.FORBIDDEN, {}, _ERROR.format(code).encode())
                return
            if "partNumber=" in self.path:
                state.part_sizes.append(len(body))
            reads_snapshot = self.command == "GET" and self.path.endswith(".snapshot")
            if reads_snapshot and state.holds:
                arrived, released = state.holds.pop()
                arrived.set()
                released.wait()
            got = pool.request(self.command, endpoint + self.path, body=body, headers=dict(self.headers))
            data = got.data
            if reads_snapshot and state.flips_bits and got.status < HTTPStatus.BAD_REQUEST:
                data = data[:-1] + bytes([data[-1] ^ 1])
            self.respond(got.status, dict(got.headers), data)

        def respond(self, status: int, headers: dict[str, str], data: bytes) -> None:
            self.send_response(status)
            for name, value in headers.items():
                if name.lower() not in _OWN_HEADERS:
                    self.send_header(name, value)
            self.send_header("Content-Length", headers.get("Content-Length", str(len(data))))
            self.end_headers()
            if self.command != "HEAD":  # the client would take a body for the next response
                self.wfile.write(data)

        def log_message(self, *_arguments: object) -> None:
            """Log nothing."""

    for method in ("GET", "HEAD", "PUT", "POST", "DELETE"):
        setattr(Handler, f"do_{method}", Handler.forward)
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as http, pool:
        threading.Thread(target=http.serve_forever, args=(0.05,), daemon=True).start()
        state.url = f"http://127.0.0.1:{http.server_port}"
        try:
            yield state
        finally:
            http.shutdown()
