"""A proxy that records one CLI's conversation with an agent, and plays the agent's part back to another CLI.

Both CLIs therefore see the same responses, even for a command that changes the cluster or races with a run.
"""

from __future__ import annotations

import json
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs

import urllib3

KEY = "Idempotency-Key"
RANDOM_KEY = re.compile(r"[0-9a-f-]{32,}")


@dataclass(frozen=True)
class Request:
    """route: the method and the path. fields: the query, the body and the idempotency key, by dotted name."""

    route: str
    fields: dict[str, object]

    @property
    def is_read(self) -> bool:
        return self.route.startswith("GET ")

    def extends(self, earlier: Request) -> bool:
        """Return whether this is the same request, apart from additional fields."""
        return self.route == earlier.route and earlier.fields.items() <= self.fields.items()


def flattened(value: object, name: str) -> dict[str, object]:
    """Return the leaves of a JSON value. A list's length is a leaf too, so a longer list is a change."""
    if isinstance(value, list):
        value = {"length": len(value), **dict(enumerate(value))}
    if not isinstance(value, dict):
        return {name: value}
    return {path: leaf for key, part in value.items() for path, leaf in flattened(part, f"{name}.{key}").items()}


class Recorder(ThreadingHTTPServer):
    """The proxy. A request that is not in the recording goes to the agent."""

    def __init__(self, agent_url: str) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.agent = urllib3.connection_from_url(agent_url, retries=False, maxsize=4, timeout=90)
        self.exchanges: list[tuple[Request, urllib3.BaseHTTPResponse]] = []
        self._recording: list[tuple[Request, urllib3.BaseHTTPResponse]] = []

    def begin(self, *, plays_back: bool) -> None:
        """Begin a command. plays_back: it gets the responses of the previous command."""
        self._recording = self.exchanges if plays_back else []
        self.exchanges = []

    def recorded_response(self, request: Request) -> urllib3.BaseHTTPResponse | None:
        """Return the first unused response to this request."""
        for earlier, response in list(self._recording):
            if request.extends(earlier):
                self._recording.remove((earlier, response))
                return response
        return None


class _Handler(BaseHTTPRequestHandler):
    server: Recorder
    disable_nagle_algorithm = True

    def respond(self) -> None:
        exchanges = self.server.exchanges
        body = self.rfile.read(int(self.headers.get("Content-Length", "0")))
        request = self._parsed(body)
        response = self.server.recorded_response(request)
        if response is None:
            response = self.server.agent.urlopen(self.command, self.path, body or None, dict(self.headers))
        exchanges.append((request, response))
        self.send_response(response.status)
        self.send_header("Content-Type", response.headers.get("Content-Type", ""))
        self.send_header("Content-Length", str(len(response.data)))
        self.end_headers()
        self.wfile.write(response.data)

    do_GET = do_POST = do_PUT = do_DELETE = respond  # noqa: N815  the names that the base class looks for

    def _parsed(self, body: bytes) -> Request:
        path, _mark, query = self.path.partition("?")
        fields = {f"query.{name}": values for name, values in parse_qs(query, keep_blank_values=True).items()}
        fields |= flattened(json.loads(body or "{}"), "body")
        if KEY in self.headers:
            fields[KEY] = RANDOM_KEY.sub("random", self.headers[KEY])
        return Request(f"{self.command} {path}", fields)

    def log_message(self, *args: object) -> None:
        """Keep quiet."""


@contextmanager
def recording(agent_url: str) -> Iterator[Recorder]:
    """Serve a recorder in front of an agent."""
    with Recorder(agent_url) as recorder, recorder.agent:
        thread = threading.Thread(target=recorder.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield recorder
        finally:
            recorder.shutdown()
            thread.join()
