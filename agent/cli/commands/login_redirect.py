"""The two ways by which the provider's response gets from the browser to `prime login` (RFC 8252)."""

from __future__ import annotations

import queue
import re
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from typing import Final
from urllib.parse import parse_qsl

import click

from agent.cli.common import USAGE, fail
from agent.cli.terminal import formatting

PATH: Final = "/ui/login"
_FIXED_PORT: Final = re.compile(rf"http://(?:127\.0\.0\.1|localhost):([0-9]+){PATH}")
WAIT_MINUTES: Final = 10
RECEIVED: Final = "prime received your provider's response. Close this tab and return to the terminal.\n"
FOREIGN: Final = "This response belongs to another sign-in. Open the address that the terminal shows.\n"


@dataclass(frozen=True, slots=True)
class Way:
    """A way for the response.

    Args:
        redirect: where the provider sends the browser.
        wait: takes the provider's address and the state, and returns the parameters of the response with that state.
    """

    redirect: str
    wait: Callable[[str, str], dict[str, str]]


def _parameters(address: str) -> dict[str, str]:
    """Return the parameters of an address, or of its query alone."""
    return dict(parse_qsl(address.strip().split("?", 1)[-1].partition("#")[0]))


def _on_loopback(port: int) -> str:
    return f"http://127.0.0.1{f':{port}' if port else ''}{PATH}"


@contextmanager
def pasted(redirects: Sequence[str], port: int) -> Iterator[Way]:
    """Have the user paste the response. The console shows it; without one, the browser's address bar does."""
    listed = [] if port else sorted(redirects, key=lambda one: bool(_FIXED_PORT.fullmatch(one)))
    redirect = listed[0] if listed else _on_loopback(port)
    use_console = bool(listed) and not _FIXED_PORT.fullmatch(redirect)

    def wait(_url: str, state: str) -> dict[str, str]:
        if not use_console:
            formatting.note("Your browser will end up on a 127.0.0.1 page that fails to load. Copy its address.")
        response = _parameters(click.prompt("Paste the code" if use_console else "Paste the address", err=True))
        if response.get("state") != state:
            fail("the pasted value is incomplete or belongs to another sign-in; run `prime login` again", USAGE)
        return response

    yield Way(redirect, wait)


def _open_browser(url: str) -> None:
    """Open an address, without this command's output. A browser would keep `$(prime login --print)` waiting."""
    program = "import sys, webbrowser; webbrowser.open(sys.argv[1])"
    subprocess.run([sys.executable, "-I", "-c", program, url], stdout=subprocess.DEVNULL, check=False)


class _Listener(ThreadingTCPServer):
    """A server that waits for one response. Browsers also open connections that they never use."""

    allow_reuse_address = daemon_threads = True

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", port), _Handler)
        self.state: str | None = None
        self.responses: queue.Queue[dict[str, str]] = queue.Queue()

    def wait(self, url: str, state: str) -> dict[str, str]:
        self.state = state
        threading.Thread(target=_open_browser, args=(url,), daemon=True).start()  # some commands wait for its end
        try:
            return self.responses.get(timeout=60 * WAIT_MINUTES)
        except queue.Empty:
            fail(f"sign-in timed out after {WAIT_MINUTES} minutes; for a remote browser, use --paste", USAGE)


class _Handler(BaseHTTPRequestHandler):
    server: _Listener

    def do_GET(self) -> None:
        response = _parameters(self.path)
        expected = self.path.startswith(f"{PATH}?") and response.get("state", "") == self.server.state
        try:
            self.send_response(200 if expected else 404)
            self.send_header("Content-Type", "text/plain; charset=utf-8")
            self.send_header("Cache-Control", "no-store")
            self.end_headers()
            self.wfile.write((RECEIVED if expected else FOREIGN).encode())
        finally:
            if expected:
                self.server.responses.put(response)

    def log_message(self, *_parts: object) -> None:
        """Log nothing: the address contains the code."""


def _listen(redirects: Sequence[str], port: int) -> tuple[_Listener, str]:
    """Return a listener and its address: on this port, else on one of the issuer's redirects, else on any port."""
    if not port:
        for listed in filter(None, map(_FIXED_PORT.fullmatch, redirects)):
            try:
                return _Listener(int(listed[1])), listed[0]
            except OSError as error:  # it may be the address of a console
                formatting.note(
                    f"note: cannot listen on {listed[0]}: {error.strerror}. The provider may reject other ports"
                )
    try:
        listener = _Listener(port)
    except OSError as error:
        fail(f"cannot listen on 127.0.0.1:{port}: {error.strerror}; use another --port, or --paste", USAGE)
    return listener, _on_loopback(listener.server_address[1])


@contextmanager
def received(redirects: Sequence[str], port: int) -> Iterator[Way]:
    """Open the browser, and receive the response on 127.0.0.1. port: 0 = the user has chosen none."""
    listener, redirect = _listen(redirects, port)
    with listener:
        threading.Thread(target=listener.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield Way(redirect, listener.wait)
        finally:
            listener.shutdown()
