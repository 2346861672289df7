"""A minimal client of the Docker Engine API, just enough to end a container, over `http.client`.

The watchdog uses it, so it needs the standard library only. Each call has its own timeout, so that an engine that hangs
cannot keep the watchdog from killing by other means.
"""

from __future__ import annotations

import http.client
import json
import socket
import ssl
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote, urlsplit

ANSWER_S: Final = 1.0
ANSWER_BYTES_MAX: Final = 4 * 1024 * 1024
_RUNS: Final = ("running", "paused", "restarting")


class EngineSilent(Exception):
    """The engine does not answer, or not in the expected format. Nothing is known about the container."""


@dataclass(frozen=True, slots=True)
class State:
    """The state of a container. status: as the engine reports it; "" = there is no such container."""

    status: str
    stop_signal: str = "SIGTERM"

    @property
    def runs(self) -> bool:
        """Whether its processes may be running."""
        return self.status in _RUNS


class _Unix(http.client.HTTPConnection):
    def __init__(self, path: str) -> None:
        super().__init__("localhost", timeout=ANSWER_S)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)


class Engine:
    """One engine. url: as in DOCKER_HOST; certificates: the directory of its TLS files, "" = no TLS."""

    def __init__(self, url: str, certificates: str = "") -> None:
        """Parse the URL. Raises ValueError for an address that this client does not support."""
        self._parts = urlsplit(url)
        self._certificates = certificates
        if self._parts.scheme not in ("unix", "tcp", "http", "https"):
            raise ValueError(f"{url}: the watchdog cannot use an engine at such an address")

    def look(self, name: str) -> State:
        """Return the state of a container. Raises EngineSilent."""
        status, answer = self._ask("GET", f"/containers/{quote(name)}/json")
        if status == http.client.NOT_FOUND:
            return State("")
        if status != http.client.OK:
            raise EngineSilent(f"{status}: {answer}")
        try:
            return State(str(answer["State"]["Status"]), answer["Config"].get("StopSignal") or "SIGTERM")
        except (KeyError, TypeError, AttributeError) as error:
            raise EngineSilent(f"an answer without {error}") from error

    def kill(self, name: str, signal: str) -> None:
        """Send a signal. The next `look` shows the effect. Raises EngineSilent."""
        self._ask("POST", f"/containers/{quote(name)}/kill?signal={quote(signal)}")

    def discard(self, name: str) -> None:
        """Remove a container that is not running, so that it can never start. Raises EngineSilent."""
        self._ask("DELETE", f"/containers/{quote(name)}?v=1")

    def _ask(self, method: str, path: str) -> tuple[int, Any]:
        try:
            connection = self._connection()
            try:
                connection.request(method, path)
                response = connection.getresponse()
                body = response.read(ANSWER_BYTES_MAX)
                return response.status, json.loads(body) if body.startswith(b"{") else {}
            finally:
                connection.close()
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise EngineSilent(str(error)) from error

    def _connection(self) -> http.client.HTTPConnection:
        if self._parts.scheme == "unix":
            return _Unix(self._parts.path)
        host = self._parts.hostname or "localhost"
        port = self._parts.port or 2375
        if not self._certificates and self._parts.scheme != "https":
            return http.client.HTTPConnection(host, port, timeout=ANSWER_S)
        folder = Path(self._certificates)
        context = ssl.create_default_context(cafile=str(folder / "ca.pem"))
        context.load_cert_chain(folder / "cert.pem", folder / "key.pem")
        return http.client.HTTPSConnection(host, port, timeout=ANSWER_S, context=context)
