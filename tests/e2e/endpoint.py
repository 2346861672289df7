"""A receiver of webhooks for real agents."""

from __future__ import annotations

import json
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any


class Endpoint(ThreadingHTTPServer):
    """Takes what it is sent, and answers only while it is open: before, whoever asks waits."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.opened = threading.Event()
        self.asked = threading.Semaphore(0)
        self.taken: Counter[tuple[str, str]] = Counter()
        self.runs: dict[tuple[str, str], str] = {}
        self.bodies: dict[str, Any] = {}  # of the path /one, by key
        self.received: list[Any] = []
        self.lock = threading.Lock()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.server_address[1]}"

    def handle_error(self, _request: Any, _client: Any) -> None:
        """Who asked is dead."""


class Handler(BaseHTTPRequestHandler):
    server: Endpoint

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        key = (self.path, self.headers["Idempotency-Key"])
        self.server.asked.release()
        self.server.opened.wait()
        with self.server.lock:
            self.server.taken[key] += 1
            self.server.runs[key] = body.get("run")
            self.server.received.append(body)
            if self.path == "/one":
                self.server.bodies = {**self.server.bodies, key[1]: body}
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_words: object) -> None:
        """Nothing."""


@contextmanager
def taking() -> Iterator[Endpoint]:
    one = Endpoint()
    thread = threading.Thread(target=one.serve_forever)
    thread.start()
    try:
        yield one
    finally:
        one.opened.set()
        one.shutdown()
        thread.join()
        one.server_close()
